//! Deferred constraints: SET CONSTRAINTS, and the checks before a commit.

use super::{Pipeline, event_queue::EventQueue, events};
use crate::{
    base::sqlstate::SqlState,
    catalog::{Catalog, Table, constraint::Deferral},
    coordinator::{execution::Execution, state::transaction::checkpoint::Checkpoint},
    error::{Error, Result},
    kv::Level,
};

/// How often they are run while other transactions keep changing the same rows.
const TRIES_MAX: usize = 100;

/// Runs all deferred checks and triggers of the transaction. After an error it must be rolled back.
pub async fn run_deferred(execution: &mut Execution<'_>) -> Result<()> {
    if execution.state.depth == 0 {
        let mark = execution.connection.mark();
        execution.connection.granted.start_statement(Some(mark));
    }
    run_pending(execution, true).await?;
    // A procedure commits before its statement ends.
    execution.connection.check_reads_after_lock().await
}

async fn run_pending(execution: &mut Execution<'_>, is_commit: bool) -> Result<()> {
    if execution.connection.transaction.as_ref().is_none_or(|open| open.pending.constraints.is_empty()) {
        return Ok(());
    }
    // At the COMMIT of a procedure no statement around the checks can run again.
    let runs_again = is_commit && execution.connection.settings.level() == Level::ReadCommitted;
    if execution.state.depth > 0 && !runs_again {
        return attempt(execution, is_commit).await;
    }
    for _ in 1..TRIES_MAX {
        // The state is that of the last statement, which may have used other tables.
        execution.state.admission.renew(execution.connection);
        execution.state.tables_in_use.clear();
        let start = Checkpoint::of(execution.connection);
        let Err(error) = attempt(execution, is_commit).await else { return Ok(()) };
        let error = if is_commit { execution.connection.stale_if_outdated(error).await } else { error };
        if !error.is_stale_snapshot() {
            return Err(error);
        }
        // The session does not retry COMMIT, so the checks are retried here, as a statement would be.
        if error.is_stale_catalog() {
            execution.connection.refresh_catalog().await?;
        }
        start.restore(execution.connection).await?;
        start.undo_definitions(execution.connection).await?;
        if !execution.connection.refresh_snapshot(start.mark).await? {
            return Err(error);
        }
    }
    attempt(execution, is_commit).await
}

async fn attempt(execution: &mut Execution<'_>, is_commit: bool) -> Result<()> {
    let mut pipeline = Pipeline::without_statement(execution);
    loop {
        let statement = pipeline.output.claim(execution);
        let deferred = &mut execution.connection.open_transaction().pending.constraints;
        let Some(events) = deferred.take(is_commit, statement).await? else {
            return if is_commit { execution.connection.check_reads_after_lock().await } else { Ok(()) };
        };
        let mut queue = EventQueue::new(execution.connection.core.shard.scratch().budget());
        events.into_iter().try_for_each(|event| queue.push(event))?;
        events::run(execution, &mut pipeline, queue).await?;
        execution.connection.cancel.check()?;
        execution.connection.core.shard.env().yield_if_needed().await;
    }
}

/// SET CONSTRAINTS. Each name may have a schema; no names mean ALL.
pub async fn set_constraints(
    execution: &mut Execution<'_>,
    names: &[(Option<String>, String)],
    is_deferred: bool,
) -> Result<()> {
    execution.connection.check_unrestricted("set constraints")?;
    let mut oids = Vec::from_iter(names.is_empty().then_some(None));
    for (schema, name) in names {
        for (oid, deferral) in constraints_named(execution, schema.as_deref(), name)? {
            if is_deferred && !deferral.is_deferrable() {
                return Err(Error::new(
                    SqlState::WRONG_OBJECT_TYPE,
                    format!("constraint \"{name}\" is not deferrable"),
                ));
            }
            oids.push(Some(oid));
        }
    }
    let budget = execution.connection.core.shard.scratch().budget().clone();
    let open = execution.connection.open_transaction();
    open.kv.begin_statement();
    oids.into_iter()
        .try_for_each(|oid| open.pending.constraints.set_mode(oid, is_deferred, open.kv.statement(), &budget))?;
    if is_deferred { Ok(()) } else { run_pending(execution, false).await }
}

/// All constraints of a name in the first schema that has any.
fn constraints_named(execution: &Execution<'_>, schema: Option<&str>, name: &str) -> Result<Vec<(u32, Deferral)>> {
    let (connection, catalog) = (&*execution.connection, execution.connection.catalog());
    let catalog: &Catalog = &catalog;
    let path = connection.with_scope(catalog, |scope| scope.search_path.to_vec());
    let searched = schema.map_or(path, |schema| vec![schema.to_owned()]);
    let mut schemas: Vec<_> =
        searched.iter().filter_map(|it| catalog.resolve_schema(connection.database, it)).map(|it| it.id).collect();
    match schema {
        Some(schema) if schemas.is_empty() => {
            return Err(Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist")));
        }
        Some(_) => {}
        None => {
            schemas.insert(0, crate::catalog::TEMPORARY_SCHEMA);
        }
    }
    for schema in schemas {
        let all = catalog.tables().filter(|table| table.schema == schema).flat_map(|table| constraints_of(table));
        let found: Vec<_> =
            all.filter(|(other, ..)| *other == name).map(|(_, oid, deferral)| (oid, deferral)).collect();
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("constraint \"{name}\" does not exist")))
}

/// Names, the oids that events carry, and deferrability.
fn constraints_of(table: &Table) -> impl Iterator<Item = (&str, u32, Deferral)> {
    let primary = table.primary_key.iter().map(|key| (&*key.name, key.oid, Deferral::NotDeferrable));
    let checks = table.checks.iter().map(|check| (&*check.name, check.oid, Deferral::NotDeferrable));
    let unique = table.indexes.iter().filter(|index| index.constraint).map(|it| (&*it.name, it.oid, it.deferral));
    let foreign = table.foreign_keys.iter().map(|key| (&*key.name, key.oid, key.deferral));
    let triggers = table.triggers.iter().filter(|it| it.is_constraint).map(|it| (&*it.name, it.oid, it.deferral));
    primary.chain(checks).chain(unique).chain(foreign).chain(triggers)
}

/// Fails with 55006 if a deferred check or trigger of a table is pending, since those hold values of its present columns.
pub fn check_no_pending_events(execution: &Execution<'_>, table: &Table, command: &str) -> Result<()> {
    if !execution.connection.transaction.as_ref().is_some_and(|open| open.pending.constraints.has_events_of(table.id)) {
        return Ok(());
    }
    let message = format!("cannot {command} \"{}\" because it has pending trigger events", table.name);
    Err(Error::new(SqlState::OBJECT_IN_USE, message).with_hint("Run SET CONSTRAINTS ALL IMMEDIATE first."))
}
