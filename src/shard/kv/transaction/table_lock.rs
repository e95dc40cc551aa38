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
        ids::{TableId, TabletId, TransactionId},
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
    ops::RangeInclusive,
    pin::pin,
    time::Duration,
};

/// The lock that serialises changes of the catalog: no table has this id.
pub(super) const CATALOG: TableId = TableId(0);

/// How long a cancelled statement waits for the release of a lock that it has not got. Its rollback does the rest.
const CANCELLED_RELEASE_MAX: Duration = Duration::from_millis(200);

/// The tables that a transaction has locked or created, and those that it holds as a writer without having written.
#[derive(Default)]
pub(super) struct TableLocks {
    locks: BTreeMap<TableId, TableLock>,
    /// The tablets that were asked for any of the locks.
    tablets: BTreeSet<TabletId>,
    /// The tables of [`Transaction::use_table`], each with the statement that holds it.
    uses: BTreeMap<TableId, u32>,
}

#[derive(Default)]
struct TableLock {
    /// The first statement that asked for it.
    statement: u32,
    /// It is granted, and no other transaction can hold it too.
    is_exclusive: bool,
    /// Other transactions may lock the rows with KEY SHARE.
    spares_key_share: bool,
    /// It was asked for again while it was held, so earlier statements may have relied on it.
    is_relocked: bool,
}

impl TableLocks {
    /// Whether no table is locked. Uses do not count.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    pub fn contains(&self, table: TableId) -> bool {
        self.locks.contains_key(&table)
    }

    pub fn is_exclusive(&self, table: TableId) -> bool {
        self.locks.get(&table).is_some_and(|lock| lock.is_exclusive)
    }

    pub fn spares_key_share(&self, table: TableId) -> bool {
        self.locks.get(&table).is_some_and(|lock| lock.spares_key_share)
    }

    /// The tablets that may have any of the locks.
    pub fn tablets(&self) -> &BTreeSet<TabletId> {
        &self.tablets
    }

    /// The tables that statements from `first` on have locked, without the catalog.
    pub fn since(&self, first: u32) -> Vec<TableId> {
        let since = self.locks.iter().filter(|(table, lock)| lock.statement >= first && **table != CATALOG);
        since.map(|(table, _)| *table).collect()
    }

    /// See [`Transaction::note_new_table`].
    pub fn add_created(&mut self, table: TableId, statement: u32) {
        self.locks.insert(table, TableLock { statement, is_exclusive: true, ..TableLock::default() });
    }

    /// Forgets a lock without telling the tablets.
    pub fn remove(&mut self, table: TableId) {
        self.locks.remove(&table);
    }

    /// See [`Transaction::invalidate_table_locks`].
    pub fn invalidate(&mut self, tables: &[TableId]) {
        self.locks.retain(|table, lock| !tables.contains(table) || lock.is_relocked);
    }

    /// Releases the lock of one table, or all. If the future is dropped, the locks stay on record.
    pub async fn release(&mut self, kv: &Kv, transaction: TransactionId, only: Option<TableId>) {
        unlock(kv, transaction, &self.tablets, only).await;
        self.locks.retain(|table, _| only.is_some_and(|only| only != *table));
    }

    pub fn is_used(&self, table: TableId) -> bool {
        self.uses.contains_key(&table)
    }

    pub fn note_use(&mut self, table: TableId, statement: u32) {
        self.uses.entry(table).or_insert(statement);
    }

    /// Follows the rollback of some statements.
    pub fn forget_uses(&mut self, statements: &RangeInclusive<u32>) {
        self.uses.retain(|_, statement| !statements.contains(statement));
    }
}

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
    let was_held = transaction.table_locks.contains(table);
    transaction.table_locks.locks.entry(table).and_modify(|lock| lock.is_relocked = true);
    let (was_exclusive, was_sparing) = (transaction.has_locked_table(table), transaction.spares_key_share(table));
    if (was_exclusive || was_held && fencing.is_shared) && (fencing.spares_key_share || !was_sparing) {
        return Ok(());
    }
    // Yielding would release the lock that the transaction has.
    let fencing = Fencing { yields: fencing.yields && !was_held, ..fencing };
    // Before the first call, so that the lock is also released if this future is dropped.
    let locks = &mut transaction.table_locks;
    locks.tablets.extend(tablets);
    let lock =
        locks.locks.entry(table).or_insert(TableLock { statement: transaction.statement, ..TableLock::default() });
    let (kv, id) = (&transaction.kv, transaction.id);
    let expected = if was_held { Expected::Open } else { Expected::Nothing };
    let request = FenceRequest { router: kv.router(), transaction: id, table, fencing, expected, tablets };
    let (mut interrupt, mut is_interrupted) = (pin!(interrupt), false);
    let interrupted = async {
        let error = interrupt.as_mut().await;
        is_interrupted = true;
        Err(error)
    };
    let taking = future::or(interrupted, Box::pin(request.take()));
    let taken = match timeout {
        None => taking.await,
        Some(timeout) => kv.router().env().timeout(timeout, taking).await.unwrap_or_else(|| Err(lock_timeout())),
    };
    match &taken {
        Ok(()) => {
            lock.is_exclusive |= !fencing.is_shared;
            lock.spares_key_share = fencing.spares_key_share;
        }
        // After a failed upgrade the transaction still relies on the weaker lock.
        Err(_) if was_held => {}
        Err(_) => {
            let overdue = async {
                if !is_interrupted {
                    interrupt.await;
                }
                kv.router().env().sleep(CANCELLED_RELEASE_MAX).await;
            };
            future::or(locks.release(kv, id, Some(table)), overdue).await;
        }
    }
    taken
}

/// Waits for the end of the transactions that have written to a table or locked its rows. It keeps nobody out.
/// `session` has the transaction and process id of a statement that waits for this, for deadlock detection and `pg_blocking_pids`.
pub async fn await_table_writers(kv: &Kv, table: TableId, session: Option<(TransactionId, i32)>) -> Result<()> {
    let (mut waiter, tablets) = (Transaction::begin(kv), kv.tablets_for_change(Some(table), &kv.router().catalog()));
    let _link = session.map(|(transaction, process_id)| {
        waiter.set_session(process_id);
        kv.link(transaction, waiter.id)
    });
    // So that the requests are withdrawn if this future is dropped.
    waiter.table_locks.locks.insert(table, TableLock::default());
    waiter.table_locks.tablets.extend(&tablets);
    let request = || calls::AwaitWriters { table, transaction: waiter.id, spares_key_share: false };
    super::all(tablets.iter().map(|&tablet| kv.router().call(tablet, request())).collect()).await?;
    waiter.table_locks.remove(table);
    Ok(())
}

/// Makes sure that nobody has written to the tables that a transaction changes since it locked them. A tablet that has
/// another leader since has lost the lock.
pub(super) async fn check_still_held(transaction: &Transaction, before: &Catalog) -> Result<()> {
    let (kv, mut by_tablets) = (&transaction.kv, BTreeMap::<Vec<TabletId>, Vec<TableId>>::new());
    for table in transaction.table_locks.locks.keys().copied().filter(|table| before.table(*table).is_some()) {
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
    let locks = &mut transaction.table_locks;
    for table in locks.contains(CATALOG).then_some(CATALOG).into_iter().chain(locks.since(first)) {
        locks.release(&transaction.kv, transaction.id, Some(table)).await;
    }
}
