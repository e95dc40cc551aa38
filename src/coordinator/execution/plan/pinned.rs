//! Keeps the queries within a DDL statement from relying on an outdated catalog.
//!
//! A DDL statement runs on a pinned version (`ddl/conflicts.rs`), but its routines may run for long, and read at later snapshots. If
//! another transaction has changed what they are about to use, they fail with an error that makes the whole statement run again.

use crate::{
    base::ids::TableId,
    catalog::{Catalog, Object, Sequence},
    coordinator::state::connection::Connection,
    error::Result,
    kv::concurrent_change,
    sql::{
        access::Need,
        statement::{Body, Statement},
    },
};
use std::sync::Arc;

/// The pinned version and the newest one, if they differ.
pub fn outdated(connection: &Connection) -> Option<(Arc<Catalog>, Arc<Catalog>)> {
    let change = connection.catalog_change().filter(|change| change.pinned().is_some())?;
    let newest = connection.core.shard.catalog();
    (change.base.version() < newest.version()).then(|| (change.base.clone(), newest))
}

/// Fails if a statement's tables, views or routines have changed since the pinned version, or one of its roles has lost privileges.
pub(crate) fn check_statement(connection: &Connection, statement: &Statement) -> Result<()> {
    let Some((old, new)) = outdated(connection) else { return Ok(()) };
    if matches!(statement.body, Body::Utility(_)) && statement.needs.is_empty() {
        return Ok(());
    }
    let has_lost = |role| new.has_withdrawn_from(&old, role);
    let is_replaced = |object: Object| new.has_replaced(&old, object.oid());
    let is_unmet = |need: &Need| match *need {
        Need::ThroughView(owner, object, _) => owner.is_some_and(has_lost) || is_replaced(object),
        Need::Superuser(owner, _) => owner.is_some_and(has_lost),
        Need::Named(object, _) => is_replaced(object),
        Need::Routine { oid, .. } => new.has_replaced(&old, oid),
        Need::Table(..) | Need::Column(..) | Need::BuiltIn(_) => false,
    };
    let role = connection.actor(&old).role;
    run_again_if(
        role != connection.actor(&new).role
            || has_lost(role)
            || statement.needs.iter().any(is_unmet)
            || statement.dependencies.iter().any(|(table, _)| has_changed_table(&old, &new, *table)),
    )
}

/// Its types and routines count too: later rows may have a label that an enum lacks in `old`.
fn has_changed_table(old: &Catalog, new: &Catalog, table: TableId) -> bool {
    let version = |catalog: &Catalog| catalog.table(table).map(|table| table.version);
    let used = old.edges_of(table.0).into_iter().map(|edge| edge.on.oid).filter(|oid| *oid != table.0);
    let types_within = |oid: u32| old.type_of_oid(oid).into_iter().flat_map(move |it| old.types_within(it));
    version(old) != version(new)
        || used.flat_map(|oid| types_within(oid).chain([oid])).any(|oid| new.has_replaced(old, oid))
}

/// Fails if a sequence was altered since the pinned version. Its old counter would repeat the values of the new one.
pub(crate) fn check_sequence(connection: &Connection, sequence: &Sequence) -> Result<()> {
    run_again_if(outdated(connection).is_some_and(|(old, new)| new.has_replaced(&old, sequence.oid)))
}

fn run_again_if(is_outdated: bool) -> Result<()> {
    if is_outdated { Err(concurrent_change().with_stale_catalog()) } else { Ok(()) }
}
