//! Prepares the text of a client's statement, with a plan from the core's cache (`state/shared/plan_cache.rs`) or a new one.

use super::{
    Session,
    literals::{self, Miss},
    prepared::Prepared,
};
use crate::{
    base::boxed::boxed,
    coordinator::{
        execution::plan::CachedPlan,
        state::shared::plan_cache::{Found, PlanHit, PlanKey},
    },
    error::Result,
    sql::{
        parse::{Parsed, Script, Tree},
        statement::Body,
    },
};

/// What the plan cache had for a simple query.
pub(super) type ScriptPlan = std::result::Result<PlanHit, Miss>;

/// The statement of a Parse message or of PREPARE. For `fixes_clock` see [`crate::sql::BindContext::fixes_clock`].
pub(super) async fn prepare(session: &mut Session, text: &str, oids: &[u32], fixes_clock: bool) -> Result<Prepared> {
    let key = PlanKey::of(&session.connection, text, oids, fixes_clock);
    // The match ends before any wait, so that the future needs no room for a statement.
    let miss = match cached(session, key.as_ref(), text, oids, fixes_clock) {
        Ok(mut prepared) => {
            accept(session, prepared.parsed())?;
            prepared.declare(session, oids);
            return Ok(prepared);
        }
        Err(miss) => miss,
    };
    let parsed = boxed(session.parse_one(text)).await?;
    accept(session, &parsed)?;
    let mut prepared = boxed(plan(session, (key, miss), parsed, oids, fixes_clock)).await?;
    prepared.declare(session, oids);
    Ok(prepared)
}

/// A simple query that need not be parsed, because the cache has its only statement.
pub(super) fn cached_script(session: &mut Session, text: &str) -> Option<Script> {
    let key = PlanKey::of(&session.connection, text, &[], false)?;
    let found = find(session, &key, text, true);
    let script = found.as_ref().ok().map(|found| Script::of_one(found.parsed().clone()));
    session.script_plan = Some(found.map(|found| PlanHit::new(key, found)));
    script
}

/// A statement of a simple query. The client learns its columns only when it has started, so a new plan may change them.
pub(super) async fn prepare_simple(session: &mut Session, parsed: &Parsed, is_alone: bool) -> Result<Prepared> {
    let miss = match session.script_plan.take().unwrap_or(Err(Miss::Plain)) {
        Ok(hit) => match hit.plan_of(&session.connection, parsed).and_then(|found| adopt(session, found, false)) {
            Some(prepared) => return Ok(prepared),
            None => Miss::Plain,
        },
        Err(miss) => miss,
    };
    let key = if is_alone { PlanKey::of(&session.connection, parsed.script_text(), &[], false) } else { None };
    boxed(plan(session, (key, miss), parsed.clone(), &[], false)).await
}

/// Fails in a failed transaction, and sends the parser's notices. The binder raises none.
pub(super) fn accept(session: &mut Session, parsed: &Parsed) -> Result<()> {
    session.check_not_failed(parsed)?;
    parsed.notices().for_each(|notice| session.connection.notice(notice));
    Ok(())
}

#[inline]
fn cached(
    session: &Session,
    key: Option<&PlanKey<'_>>,
    text: &str,
    oids: &[u32],
    fixes_clock: bool,
) -> std::result::Result<Prepared, Miss> {
    // A named statement runs often enough to pay for a plan of its own.
    let found = find(session, key.ok_or(Miss::Plain)?, text, oids.is_empty() && !fixes_clock)?;
    adopt(session, found, fixes_clock).ok_or(Miss::Plain)
}

#[inline]
fn find(session: &Session, key: &PlanKey<'_>, text: &str, may_be_generic: bool) -> std::result::Result<Found, Miss> {
    let core = &session.connection.core;
    match core.plans.get(core, key) {
        Some(plan) => Ok(Found { plan, literals: None }),
        None if may_be_generic => literals::find(&session.connection, key, text),
        None => Err(Miss::Plain),
    }
}

fn adopt(session: &Session, found: Found, fixes_clock: bool) -> Option<Prepared> {
    let mut plan = CachedPlan::from_shared(&session.connection, &found.plan, fixes_clock)?;
    let literals = found.literals.map(|(parsed, values)| {
        plan.stand_for(parsed);
        values
    });
    session.connection.core.metrics.plan_hits.increment();
    Some(Prepared::from_shared(session, plan, &found.plan, literals))
}

async fn plan(
    session: &Session,
    (key, miss): (Option<PlanKey<'_>>, Miss),
    parsed: Parsed,
    oids: &[u32],
    fixes_clock: bool,
) -> Result<Prepared> {
    let connection = &session.connection;
    connection.core.metrics.plan_misses.increment();
    let prepared = Prepared::of(session, CachedPlan::new(connection, parsed, oids, fixes_clock).await?)?;
    if let Some(key) = key.filter(|_| is_cached_kind(&prepared))
        && let Some((parsed, statement)) = prepared.plan().to_share()
        && !connection.core.plans.offer(connection, &key, || prepared.shared_plan(parsed.clone(), statement.clone()))
        && miss == Miss::RecurringShape
    {
        boxed(literals::learn(session, &key, &parsed, &statement)).await?;
    }
    Ok(prepared)
}

/// Other statements seldom recur, name objects of their session, or may contain a password. EXPLAIN shows current estimates.
fn is_cached_kind(prepared: &Prepared) -> bool {
    match &prepared.plan().last().body {
        Body::Utility(utility) => utility.is_transaction_control(),
        Body::Define(_) | Body::Explain(_) => false,
        _ => !matches!(prepared.parsed().tree(), Tree::Routine(_)),
    }
}
