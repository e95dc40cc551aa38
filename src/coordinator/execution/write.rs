//! The writes of a statement: in batches or as a bulk load, under its lock timeout, and cancelled with it.

use super::Execution;
use crate::{
    base::{
        ids::TabletId,
        lock_mode::LockMode,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Table, put_own_entries_first},
    coordinator::state::connection::Connection,
    error::{Error, Result},
    kv::{InFlight, Loader, WriteBatch, outcome_unknown},
    sql::modify::Layout,
};
use futures_lite::future;
use std::{collections::BTreeMap, rc::Rc};

/// Rows made between two chances for others.
pub const ROWS_BETWEEN_YIELDS: usize = 16;

/// An empty batch of writes to a table.
pub fn batch_for(connection: &mut Connection, table: &Table) -> WriteBatch {
    let transaction = &connection.open_transaction().kv;
    WriteBatch::new(transaction.catalog(), transaction.table_use(table).into_iter().collect())
}

/// Adds writes to a batch, and sends those for a tablet of which there are enough.
pub async fn route_writes(execution: &mut Execution<'_>, batch: &mut WriteBatch, writes: Vec<Write>) -> Result<()> {
    let mut writes = writes.into_iter();
    while let Some(first) = writes.next() {
        let (tablet, entries) =
            (batch.tablet_of(&first)?, put_own_entries_first(batch.catalog(), &first, writes.as_mut_slice()));
        for write in std::iter::once(first).chain(writes.by_ref().take(entries)) {
            if batch.push_to(tablet, write) {
                send_writes(execution, batch, Some(tablet)).await?;
            }
        }
    }
    Ok(())
}

/// Sends what a statement has left. If that is all of an implicit transaction and goes to one tablet, it commits in the same hop.
pub async fn deliver_writes(execution: &mut Execution<'_>, batch: &mut WriteBatch) -> Result<()> {
    if execution.may_commit_in_call() && try_commit(execution, batch).await? {
        execution.connection.end_committed_transaction();
        return Ok(());
    }
    send_in_row_order(execution, batch).await
}

/// Commits the transaction with a batch in one hop. After false nothing has happened.
async fn try_commit(execution: &mut Execution<'_>, batch: &mut WriteBatch) -> Result<bool> {
    let (cancel, router) = (execution.connection.cancel.clone(), execution.connection.core.shard.router().clone());
    let check = || cancel.check();
    let committed = cancel.race_commit(&router, execution.transaction().commit_in_one_hop(batch, Some(&check))).await;
    committed.map(|at| at.is_some()).map_err(|error| execution.connection.named(outcome_unknown(error)))
}

/// For a change that has found no rows: waits for the locks of its table and holds it, as its first write would have.
pub async fn hold_table(execution: &mut Execution<'_>, table: &Table) -> Result<()> {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    let is_current =
        cancel.race(execution.transaction().use_table(table, LockMode::RowExclusive, lock_timeout)).await?;
    if is_current { Ok(()) } else { Err(crate::txn::stale_snapshot()) }
}

/// Sends all writes, and waits for their locks in their order. No fragment of the transaction may be writing meanwhile.
pub async fn send_in_row_order(execution: &mut Execution<'_>, batch: &mut WriteBatch) -> Result<()> {
    static NO_LINES: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    send_lines(execution, batch, &NO_LINES).await
}

/// The same, where an error about one of these keys names its line of the input.
pub async fn send_lines(
    execution: &mut Execution<'_>,
    batch: &mut WriteBatch,
    lines: &BTreeMap<Vec<u8>, u64>,
) -> Result<()> {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    // Boxed: every statement would have to have room for it.
    let sent = cancel.race(Box::pin(execution.transaction().send_in_row_order(batch, lock_timeout))).await;
    sent.map_err(|error| match error.key().and_then(|key| lines.get(key)) {
        Some(line) => execution.connection.named(error.with_row(*line)),
        None => execution.connection.named(error),
    })
}

/// Sends the writes for one tablet, or for all.
pub async fn send_writes(execution: &mut Execution<'_>, batch: &mut WriteBatch, only: Option<TabletId>) -> Result<()> {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    let sent = cancel.race(execution.transaction().send(batch, only, lock_timeout)).await;
    sent.map_err(|error| execution.connection.named(error))
}

/// An empty bulk load of a table.
pub fn loader_for(connection: &mut Connection, table: &Table) -> Loader {
    let transaction = &connection.open_transaction().kv;
    Loader::new(transaction.catalog(), transaction.table_use(table).into_iter().collect())
}

/// Sends the packs that are full.
pub async fn send_packs(execution: &mut Execution<'_>, loader: &mut Loader) -> Result<()> {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    let sent = cancel.race(loader.send_full(execution.transaction(), lock_timeout)).await;
    sent.map_err(|error| execution.connection.named(error))
}

/// Sends what is left, and waits until all of it is checked and kept.
pub async fn end_load(execution: &mut Execution<'_>, loader: &mut Loader) -> Result<()> {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    // A load without rows takes no snapshot.
    let transaction =
        if loader.is_empty() { &mut execution.connection.open_transaction().kv } else { execution.transaction() };
    let finished = cancel.race(loader.finish(transaction, lock_timeout)).await;
    finished.map_err(|error| execution.connection.named(error))
}

/// Ends the load of a statement that has failed; returns the error to answer with.
pub async fn fail_load(execution: &mut Execution<'_>, flight: &Rc<InFlight>, error: Error) -> Error {
    let Connection { transaction, cancel, core, .. } = &mut *execution.connection;
    if let Some(open) = transaction {
        flight.clone().abort(&mut open.kv);
        future::or(open.kv.undoing.finish(), cancel.rollback_overdue(core.shard.router())).await;
    }
    match error.key().map(<[u8]>::to_vec) {
        Some(key) if error.state() == SqlState::DEADLOCK_DETECTED => after_deadlock(execution, error, key).await,
        _ => error,
    }
}

/// Two large loads of the same keys deadlock if each comes first on another tablet. The victim has released its keys. If the other
/// load commits, the error is a duplicate key, as it would be had the victim come second everywhere. Inserting the key waits for that.
async fn after_deadlock(execution: &mut Execution<'_>, deadlock: Error, key: Vec<u8>) -> Error {
    let (cancel, lock_timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
    let writes = vec![Write { key, kind: WriteKind::Insert(Vec::new()) }];
    // If it can be written, that is rolled back with the rest of the statement.
    let written = cancel.race(execution.transaction().write(Vec::new(), writes, lock_timeout)).await;
    match written.map_err(|error| execution.connection.named(error)) {
        Err(error) if error.state().is_duplicate_key() => match deadlock.row() {
            Some(row) => error.with_row(row),
            None => error,
        },
        _ => deadlock,
    }
}

/// The layout of a table as a catalog has it.
pub fn layout<'a>(catalog: &Catalog, table: &'a Table) -> Result<Layout<'a>> {
    let keyspace = catalog.keyspace(table.keyspace);
    Ok(Layout::new(table, keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?))
}
