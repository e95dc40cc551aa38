//! Shares one generic plan among the statements that differ only in their literals.
//!
//! When a [`Shape`] recurs with a new text, the session plans that text as usual, and once more with parameters for its literals. It
//! keeps the second plan if both are alike (`execution/plan/generic.rs`). Later statements of that shape are not parsed: they take
//! that plan, with their literals as parameters that the client does not see.
//!
//! Such a statement keeps the client's text. The statistics views show that, and any further plan is made from it.

use super::{Session, prepared::Prepared};
use crate::{
    coordinator::{
        execution::{
            plan::{CachedPlan, generic},
            program,
        },
        state::{
            connection::Connection,
            shared::plan_cache::{Found, GenericPlan, PlanKey, ShapeEntry, ShapeLookup},
        },
    },
    error::Result,
    sql::{
        bind::{
            constants,
            literal_values::{LiteralReader, declared_oid},
        },
        parse::{
            Parsed,
            literal_roles::{Role, roles, with_parameters},
            shape::Shape,
        },
        program::ReadProgram,
        statement::Statement,
    },
};
use std::rc::Rc;

/// Why a text has to be planned.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Miss {
    Plain,
    /// Its plan is to be passed to [`learn`].
    RecurringShape,
}

/// The generic plan for a text whose own key is not in the cache.
pub(super) fn find(connection: &Connection, key: &PlanKey<'_>, text: &str) -> std::result::Result<Found, Miss> {
    if connection.settings.planner().forces_custom_plans() {
        return Err(Miss::Plain);
    }
    let mut shape = Shape::of(text).ok_or(Miss::Plain)?;
    match connection.core.plans.get_shape(&connection.core, key, &mut shape) {
        ShapeLookup::Found(plan) => apply(connection, &plan, &shape).ok_or(Miss::Plain),
        ShapeLookup::Due => Err(Miss::RecurringShape),
        ShapeLookup::Nothing => Err(Miss::Plain),
    }
}

fn apply(connection: &Connection, plan: &GenericPlan, shape: &Shape<'_>) -> Option<Found> {
    // Without the program nothing would notice that these values select many rows.
    if let Some(program) = program::of(&plan.shared.statement).filter(|program| program.may_prove_long())
        && let is_stale = connection.settings.consistency().max_staleness.is_some()
        && (is_stale || program.is_paused())
        && needs_program(&plan.shared.statement, program)
        && (is_stale || !program.is_due())
    {
        return None;
    }
    let values = plan.reader.read(shape, connection.settings.style())?;
    let parsed = Rc::new(plan.shared.parsed.stand_in(shape.text)?);
    Some(Found { plan: plan.shared.clone(), literals: Some((parsed, values)) })
}

/// Whether `statement` is a generic plan that suits these literals only as long as its row program runs.
#[inline]
pub(super) fn depends_on_program(prepared: &Prepared, statement: &Statement) -> bool {
    prepared.parsed().is_stand_in()
        && !statement.parameters.is_empty()
        && program::of(statement).is_some_and(|program| program.may_prove_long() && needs_program(statement, program))
}

fn needs_program(statement: &Statement, program: &ReadProgram) -> bool {
    !(program.chain.groups_rows() && generic::is_exact_total(statement))
}

/// Makes the entry for the shape of a text that has just got the plan `own`. It fails only if the statement is cancelled.
pub(super) async fn learn(session: &Session, key: &PlanKey<'_>, parsed: &Rc<Parsed>, own: &Statement) -> Result<()> {
    let (connection, core) = (&session.connection, &session.connection.core);
    let Some(mut shape) = Shape::of(parsed.script_text()).filter(Shape::agrees_with_parser) else { return Ok(()) };
    if matches!(core.plans.get_shape(core, key, &mut shape), ShapeLookup::Due) {
        let entry = entry_of(session, &shape, parsed, own).await;
        connection.cancel.check()?;
        core.plans.insert_shape(connection, key, &shape, entry.unwrap_or_else(ShapeEntry::refused));
        // This text also counts for the narrowed shape.
        core.plans.get_shape(core, key, &mut shape);
    }
    Ok(())
}

/// `None` if the shape can have no generic plan.
async fn entry_of(session: &Session, shape: &Shape<'_>, parsed: &Rc<Parsed>, own: &Statement) -> Option<ShapeEntry> {
    let (connection, fibers) = (&session.connection, session.connection.preemptible());
    let narrowed = |may_vary: Vec<bool>| may_vary.contains(&true).then_some(ShapeEntry::Narrowed(may_vary));
    let roles = fibers.run(|| Ok(roles(parsed, shape))).await.ok()?;
    if roles.contains(&Role::Fixed) {
        return narrowed(roles.iter().map(|role| *role != Role::Fixed).collect());
    }
    generic::suits_all_values(own).then_some(())?;
    let oids = Vec::from_iter(shape.literals.iter().map(|literal| declared_oid(literal.kind)));
    let tree = session.parse_one(&with_parameters(shape, &roles)).await.ok()?;
    let prepared = Prepared::of(session, CachedPlan::new(connection, tree, &oids, false).await.ok()?).ok()?;
    let (_, statement) = prepared.plan().to_share().filter(|(_, it)| it.parameters.len() == roles.len())?;
    let free = fibers.run(|| Ok(generic::free_parameters(&statement))).await.ok()?;
    if free.contains(&false) {
        return narrowed(free);
    }
    (generic::suits_all_values(&statement) && generic::is_like(&statement, own)).then_some(())?;
    let reader = LiteralReader::new(&roles, &statement.parameters, constants::checked(&statement))?;
    let mut shared = prepared.shared_plan(parsed.clone(), statement);
    // The literals of this text stay in its script, its statement and its tree.
    shared.bytes += 3 * shape.text.len();
    Some(ShapeEntry::Generic(Rc::new(GenericPlan { shared: Rc::new(shared), reader })))
}
