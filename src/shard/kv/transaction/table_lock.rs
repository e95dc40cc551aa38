//! Table locks, which keep writers out during a schema change, and the lock of the catalog.
//!
//! Tables are locked first and the catalog last, so that a wait for a writer does not block changes of other tables. A wait ends
//! with a timeout, an interrupt or a deadlock; a lock that is held on only some tablets is then released. `txn/fence.rs` has the
//! tablets' side of the protocol.

use super::{
    Transaction,
    commit::log_undelivered,
    fence_calls::{self, FenceRequest, lock_timeout},
};
use crate::{
    base::{
        boxed::boxed,
        features::Feature,
        ids::{TableId, TabletId, TransactionId},
    },
    catalog::Catalog,
    error::{Effect, Error, Result},
    kv::Kv,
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
    /// Other transactions may hold and take KEY SHARE locks of its rows.
    pub spares_key_share: bool,
    /// New writers do not queue behind it while it waits for a long transaction.
    pub yields: bool,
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
    let (was_exclusive, was_sparing) = (transaction.has_locked_table(table), transaction.spares_key_share(table));
    if (was_exclusive || was_held && fencing.is_shared) && (fencing.spares_key_share || !was_sparing) {
        return Ok(());
    }
    let has_modes = transaction.kv.router().is_enabled(Feature::ObjectLocks);
    let spares_key_share = fencing.spares_key_share && has_modes;
    // Yielding would release the lock that the transaction has.
    let fencing = Fencing { spares_key_share, yields: fencing.yields && has_modes && !was_held, ..fencing };
    // Before the first call, so that the lock is also released if this future is dropped.
    transaction.table_locks.entry(table).or_insert(transaction.statement);
    if !was_exclusive {
        transaction.shared_tables.insert(table);
    }
    transaction.lock_tablets.extend(tablets);
    let (kv, id) = (&transaction.kv, transaction.id);
    let expected = kv.router().expecting(was_held);
    let request = FenceRequest { router: kv.router(), transaction: id, table, fencing, expected, tablets };
    let taking = future::or(async { Err(interrupt.await) }, Box::pin(request.take()));
    let taken = match timeout {
        None => taking.await,
        Some(timeout) => kv.router().env().timeout(timeout, taking).await.unwrap_or_else(|| Err(lock_timeout())),
    };
    if taken.is_ok() && !fencing.is_shared {
        transaction.shared_tables.remove(&table);
    }
    if taken.is_ok() {
        match spares_key_share {
            true => transaction.sparing_tables.insert(table),
            false => transaction.sparing_tables.remove(&table),
        };
    }
    // After a failed upgrade the transaction still relies on the weaker lock.
    if taken.is_err() && !was_held {
        transaction.shared_tables.remove(&table);
        unlock(kv, id, &transaction.lock_tablets, Some(table)).await;
        transaction.table_locks.remove(&table);
    }
    taken
}

/// Makes sure that nobody has written to the tables that a transaction changes since it locked them. A tablet that has
/// another leader since has lost the lock.
pub(super) async fn check_still_held(transaction: &Transaction, before: &Catalog) -> Result<()> {
    let (kv, mut by_tablets) = (&transaction.kv, BTreeMap::<Vec<TabletId>, Vec<TableId>>::new());
    for table in transaction.table_locks.keys().copied().filter(|table| before.table(*table).is_some()) {
        let tablets = Vec::from_iter(kv.tablets_for_change(Some(table), before));
        by_tablets.entry(tablets).or_default().push(table);
    }
    for (tablets, tables) in by_tablets {
        let confirmed = fence_calls::confirm(kv.router(), transaction.id, &tables, &tablets).await;
        confirmed.map_err(|error| error.with_effect(Effect::NotDone))?;
    }
    Ok(())
}

/// Releases the table locks of a transaction, that of one table or all.
pub(super) async fn unlock(kv: &Kv, transaction: TransactionId, tablets: &BTreeSet<TabletId>, only: Option<TableId>) {
    let tablets = Vec::from_iter(tablets.iter().copied());
    if let Err(error) = boxed(fence_calls::release(kv.router(), transaction, &tablets, only)).await {
        log_undelivered(&error, format_args!("a lock of transaction {transaction} could not be released"));
    }
}

/// Releases the table locks that statements from `first` on have taken.
pub(super) async fn unlock_since(transaction: &mut Transaction, first: u32) {
    let since = transaction.table_locks.iter().filter(|(table, by)| **by >= first || **table == CATALOG);
    for table in since.map(|(table, _)| *table).collect::<Vec<_>>() {
        unlock(&transaction.kv, transaction.id, &transaction.lock_tablets, Some(table)).await;
        transaction.table_locks.remove(&table);
    }
}
