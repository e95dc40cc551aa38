//! Table locks, which keep writers out during a schema change, and the lock of the catalog.
//!
//! Tables are locked first and the catalog last, so that a wait for a writer does not block changes of other tables. A wait ends
//! with a timeout, an interrupt or a deadlock; a lock that is held on only some tablets is then released. `txn/fence.rs` has the
//! tablets' side of the protocol.

use super::{Transaction, all, commit::log_undelivered};
use crate::{
    base::{
        ids::{TableId, TabletId, TransactionId},
        sqlstate::SqlState,
    },
    catalog::Catalog,
    error::{Effect, Error, Result},
    kv::Kv,
    rpc::calls,
    txn::Expected,
};
use futures_lite::future;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The lock that serialises changes of the catalog: no table has this id.
pub(super) const CATALOG: TableId = TableId(0);

/// The tables that a transaction has locked or created, each with the statement that did so.
pub(super) type TableLocks = BTreeMap<TableId, u32>;

/// How a table is locked against writers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fencing {
    /// Other transactions may lock it in the same way.
    pub is_shared: bool,
    /// It fails with 55P03 instead of waiting for open writers.
    pub no_wait: bool,
}

/// Locks a table on these tablets, unless the transaction has its lock.
pub(super) async fn acquire(
    transaction: &mut Transaction,
    (table, fencing): (TableId, Fencing),
    tablets: &[TabletId],
    timeout: Option<Duration>,
    interrupt: impl Future<Output = Error>,
) -> Result<()> {
    let was_held = transaction.table_locks.contains_key(&table);
    match was_held {
        true => transaction.relocked_tables.insert(table),
        false => transaction.relocked_tables.remove(&table),
    };
    if transaction.has_locked_table(table) || was_held && fencing.is_shared {
        return Ok(());
    }
    // Before the first call, so that the lock is also released if this future is dropped.
    transaction.table_locks.entry(table).or_insert(transaction.statement);
    transaction.shared_tables.insert(table);
    transaction.lock_tablets.extend(tablets);
    let (kv, id) = (&transaction.kv, transaction.id);
    let expected = kv.router().expecting(was_held);
    let taking = future::or(async { Err(interrupt.await) }, take(kv, (table, fencing), (id, expected), tablets));
    let taken = match timeout {
        None => taking.await,
        Some(timeout) => kv.router().env().timeout(timeout, taking).await.unwrap_or_else(|| Err(lock_timeout())),
    };
    if taken.is_ok() && !fencing.is_shared {
        transaction.shared_tables.remove(&table);
    }
    // After a failed upgrade the transaction still relies on the shared lock.
    if taken.is_err() && !was_held {
        transaction.shared_tables.remove(&table);
        unlock(kv, id, &transaction.lock_tablets, Some(table)).await;
        transaction.table_locks.remove(&table);
    }
    taken
}

/// Takes a lock on these tablets.
async fn take(
    kv: &Kv,
    (table, fencing): (TableId, Fencing),
    (transaction, expected): (TransactionId, Expected),
    tablets: &[TabletId],
) -> Result<()> {
    let mut holders = BTreeSet::new();
    let ask = |tablets: &[TabletId]| {
        let call = |tablet: TabletId| async move {
            match fencing.is_shared {
                true => kv.router().call(tablet, calls::LockTableShared { table, transaction }).await,
                false => kv.router().call(tablet, calls::LockTable { table, transaction, expected }).await,
            }
        };
        all(tablets.iter().copied().map(call).collect())
    };
    // The first tablet decides who comes first, so that no two have half of them each.
    let (first, others) = tablets.split_at(1);
    for some in [first, others] {
        holders.extend(ask(some).await?.into_iter().flatten());
    }
    if !holders.is_empty() {
        if fencing.no_wait {
            return Err(lock_timeout());
        }
        admit_writers(kv, table, transaction, tablets, &holders).await?;
        drain(kv, table, transaction, tablets).await?;
        // A holder that has released the table by rolling back to a savepoint is still open, and must not come back.
        admit_writers(kv, table, transaction, tablets, &BTreeSet::new()).await?;
    }
    // Each holder has left the core where it was found by now. It may have gone on to others before, and is perhaps still
    // committing there.
    drain(kv, table, transaction, tablets).await
}

/// Sets which transactions may write to the table on these tablets in spite of the lock.
async fn admit_writers(
    kv: &Kv,
    table: TableId,
    transaction: TransactionId,
    tablets: &[TabletId],
    holders: &BTreeSet<TransactionId>,
) -> Result<()> {
    let request = || calls::AdmitWriters { table, transaction, holders: holders.iter().copied().collect() };
    all(tablets.iter().map(|&tablet| kv.router().call(tablet, request())).collect()).await.map(drop)
}

/// Waits until nobody else writes to the table on these tablets. Fails if the lock is not held on one.
async fn drain(kv: &Kv, table: TableId, transaction: TransactionId, tablets: &[TabletId]) -> Result<()> {
    let request = || calls::DrainWriters { table, transaction };
    all(tablets.iter().map(|&tablet| kv.router().call(tablet, request())).collect()).await.map(drop)
}

/// Makes sure that nobody has written to the tables that a transaction changes since it locked them. A tablet that has
/// another leader since has lost the lock.
pub(super) async fn check_still_held(transaction: &Transaction, before: &Catalog) -> Result<()> {
    let kv = &transaction.kv;
    for table in transaction.table_locks.keys().copied().filter(|table| before.table(*table).is_some()) {
        let tablets = Vec::from_iter(kv.tablets_for_change(Some(table), before));
        drain(kv, table, transaction.id, &tablets).await.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(())
}

/// Releases the table locks of a transaction, that of one table or all.
pub(super) async fn unlock(kv: &Kv, transaction: TransactionId, tablets: &BTreeSet<TabletId>, only: Option<TableId>) {
    let request = || calls::UnlockTable { transaction, only };
    let calls = tablets.iter().map(|&tablet| kv.router().call(tablet, request())).collect();
    if let Err(error) = all(calls).await {
        log_undelivered(&error, format_args!("a lock of transaction {transaction} could not be released"));
    }
}

fn lock_timeout() -> Error {
    Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}

/// Releases the table locks that statements from `first` on have taken.
pub(super) async fn unlock_since(transaction: &mut Transaction, first: u32) {
    let since = transaction.table_locks.iter().filter(|(table, by)| **by >= first || **table == CATALOG);
    for table in since.map(|(table, _)| *table).collect::<Vec<_>>() {
        unlock(&transaction.kv, transaction.id, &transaction.lock_tablets, Some(table)).await;
        transaction.table_locks.remove(&table);
    }
}
