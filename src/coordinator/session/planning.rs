//! Prepares the text of a client's statement, with a plan from the core's cache (`state/shared/plan_cache.rs`) or a new one.

use super::{Session, prepared::Prepared};
use crate::{
    base::boxed::boxed,
    coordinator::{
        execution::plan::CachedPlan,
        state::shared::plan_cache::{PlanHit, PlanKey, SharedPlan},
    },
    error::Result,
    sql::{
        parse::{Parsed, Script, Tree},
        plan::Body,
    },
};
use std::rc::Rc;

/// The statement of a Parse message or of PREPARE. For `fixes_clock` see [`crate::sql::BindContext::fixes_clock`].
pub(super) async fn prepare(session: &mut Session, text: &str, oids: &[u32], fixes_clock: bool) -> Result<Prepared> {
    let key = PlanKey::of(&session.connection, text, oids, fixes_clock);
    let mut prepared = match key.as_ref().and_then(|key| cached(session, key, fixes_clock)) {
        Some(prepared) => accept(session, prepared.parsed()).map(|()| prepared)?,
        None => {
            let parsed = boxed(session.parse_one(text)).await?;
            accept(session, &parsed)?;
            boxed(plan(session, key, parsed, oids, fixes_clock)).await?
        }
    };
    prepared.declare(session, oids);
    Ok(prepared)
}

/// A simple query that need not be parsed, because the cache has its only statement.
pub(super) fn cached_script(session: &mut Session, text: &str) -> Option<Script> {
    let (core, key) = (&session.connection.core, PlanKey::of(&session.connection, text, &[], false)?);
    let shared = core.plans.get(core, &key)?;
    let script = Script::of_one(Parsed::clone(&shared.parsed));
    session.script_plan = Some(PlanHit::new(key, shared));
    Some(script)
}

/// A statement of a simple query. The client learns its columns only when it has started, so a new plan may change them.
pub(super) async fn prepare_simple(session: &mut Session, parsed: &Parsed, is_alone: bool) -> Result<Prepared> {
    let shared = session.script_plan.take().and_then(|hit| hit.plan_of(&session.connection, parsed));
    if let Some(prepared) = shared.and_then(|shared| adopt(session, &shared, false)) {
        return Ok(prepared);
    }
    let key = if is_alone { PlanKey::of(&session.connection, parsed.script_text(), &[], false) } else { None };
    boxed(plan(session, key, parsed.clone(), &[], false)).await
}

/// Fails in a failed transaction, and sends the parser's notices. The binder raises none.
pub(super) fn accept(session: &mut Session, parsed: &Parsed) -> Result<()> {
    session.check_not_failed(parsed)?;
    parsed.notices().for_each(|notice| session.connection.notice(notice));
    Ok(())
}

fn cached(session: &Session, key: &PlanKey<'_>, fixes_clock: bool) -> Option<Prepared> {
    let core = &session.connection.core;
    adopt(session, &core.plans.get(core, key)?, fixes_clock)
}

fn adopt(session: &Session, shared: &Rc<SharedPlan>, fixes_clock: bool) -> Option<Prepared> {
    let plan = CachedPlan::from_shared(&session.connection, shared, fixes_clock)?;
    session.connection.core.metrics.plan_hits.increment();
    Some(Prepared::from_shared(session, plan, shared))
}

async fn plan(
    session: &Session,
    key: Option<PlanKey<'_>>,
    parsed: Parsed,
    oids: &[u32],
    fixes_clock: bool,
) -> Result<Prepared> {
    let connection = &session.connection;
    connection.core.metrics.plan_misses.increment();
    let prepared = Prepared::of(session, CachedPlan::new(connection, parsed, oids, fixes_clock).await?)?;
    if let Some(key) = key.filter(|_| is_cached_kind(&prepared))
        && let Some((parsed, statement)) = prepared.plan().to_share()
    {
        connection.core.plans.offer(connection, key, || prepared.shared_plan(parsed, statement));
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
