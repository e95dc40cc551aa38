//! Which tables a DDL statement locks, and in which modes.

use super::early_sample;
use crate::{
    base::{
        boxed::boxed,
        ids::TableId,
        lock_mode::{LockMode, LockWait},
    },
    catalog::Catalog,
    coordinator::execution::Execution,
    error::Result,
    kv::Fencing,
    sql::{
        access::{Scope, dropped_tables},
        define::Define,
        syntax::table_change::AlterTable,
    },
};

/// Locks one of the [`tables_changed`] by a statement. If it `may_sample`, a concurrent build need not keep writers out yet.
pub async fn lock_for_statement(
    execution: &mut Execution<'_>,
    define: &Define,
    table: TableId,
    may_sample: bool,
) -> Result<()> {
    let mode = match define {
        Define::CreateIndex(create) if may_sample && early_sample::is_needed(execution, create) => {
            LockMode::ShareUpdateExclusive
        }
        Define::CreateIndex(create) if create.concurrently => return lock_yielding(execution, table, true).await,
        // SHARE would let a second transaction change the table's descriptor at the same time.
        Define::CreateIndex(_) | Define::CreateTable(_) => LockMode::ShareRowExclusive,
        Define::AlterTable { table: altered, .. } if *altered != table => LockMode::ShareRowExclusive,
        Define::AlterTable { actions, .. } => actions.iter().map(mode_of).max().unwrap_or(LockMode::AccessExclusive),
        // It keeps writers out of each table only when it gets to it.
        Define::Reindex(reindex) if reindex.concurrently => LockMode::ShareUpdateExclusive,
        Define::Reindex(_) => LockMode::Exclusive,
        Define::AlterIndex { .. } => LockMode::ShareUpdateExclusive,
        _ => LockMode::AccessExclusive,
    };
    lock_in(execution, table, mode).await
}

/// An action with SHARE UPDATE EXCLUSIVE runs beside writers, so it may change the table only with `annotate_table`.
fn mode_of(action: &AlterTable) -> LockMode {
    match action {
        // The table gets a new version, so no delete under the old options commits afterwards.
        AlterTable::SetParameters { set, reset } if super::expiry::is_named(set, reset) => LockMode::ShareRowExclusive,
        AlterTable::ValidateConstraint(_) | AlterTable::SetParameters { .. } | AlterTable::SetReplication { .. } => {
            LockMode::ShareUpdateExclusive
        }
        AlterTable::AddForeignKey(_) | AlterTable::SetTriggers { .. } => LockMode::ShareRowExclusive,
        _ => LockMode::AccessExclusive,
    }
}

/// Locks a table in a mode, and waits for it.
pub async fn lock_in(execution: &mut Execution<'_>, table: TableId, mode: LockMode) -> Result<()> {
    boxed(execution.connection.lock_table_in(table, mode, LockWait::Wait)).await
}

/// Takes SHARE UPDATE EXCLUSIVE, and keeps writers out from a moment at which no long transaction has written to the table.
pub async fn lock_yielding(execution: &mut Execution<'_>, table: TableId, spares_key_share: bool) -> Result<()> {
    lock_in(execution, table, LockMode::ShareUpdateExclusive).await?;
    let connection = &mut *execution.connection;
    let (cancel, timeout) = (connection.cancel.clone(), connection.settings.limits().lock);
    let fencing = Fencing { spares_key_share, yields: true, ..Fencing::default() };
    boxed(connection.open_transaction().kv.fence_table(table, fencing, timeout, cancel.requested())).await
}

/// The existing tables that a statement changes.
pub fn tables_changed(define: &Define, catalog: &Catalog, scope: Scope<'_>) -> Vec<TableId> {
    let own = scope.database;
    let mut tables: Vec<TableId> = match define {
        Define::CreateDatabase { .. }
        | Define::CreateSchema { .. }
        | Define::Edit(_)
        | Define::AlterMissingTable { .. } => Vec::new(),
        Define::Access(statement) => dropped_tables(statement, catalog, scope),
        Define::DropDatabase { name, .. } => {
            let database = catalog.database(name).filter(|database| database.id != own);
            let schemas = database.into_iter().flat_map(|database| catalog.schemas(database.id));
            schemas.flat_map(|schema| catalog.tables_of(schema.id)).collect()
        }
        Define::Truncate { tables, .. } => tables.clone(),
        Define::CreateIndex(create) => vec![create.table],
        Define::CreateTable(create) => create.steps.iter().filter_map(AlterTable::parent).collect(),
        Define::AlterTable { table, actions } => {
            actions.iter().filter_map(AlterTable::parent).chain([*table]).collect()
        }
        Define::Reindex(reindex) => reindex.tables.clone(),
        Define::AlterIndex { table, .. } => Vec::from_iter(*table),
    };
    // Always in the same order, so that two who change the same tables do not block each other.
    tables.sort_unstable();
    tables.dedup();
    tables
}
