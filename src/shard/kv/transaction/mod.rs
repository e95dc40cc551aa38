//! A distributed transaction, as its coordinating core sees it.
//!
//! Writes and row locks are kept by the tablets that own the keys (see `txn`). [`Transaction`] routes reads and writes to them and
//! keeps what is needed to end the transaction. Writes are grouped into numbered statements, which are the unit of rollback.
//!
//! Invariants:
//! - A tablet is recorded before the first call that could leave a write or a lock there. So every method but `commit` may be
//!   cancelled by dropping its future, after which the caller rolls back, wholly or to a savepoint.
//! - A change of the catalog commits on the newest version, and only if no change since its own conflicts with it (`catalog_copy.rs`).

mod after_lock;
mod by_core;
mod catalog_change;
mod catalog_copy;
mod catalog_locks;
mod commit;
mod deferred_row;
mod fence_calls;
mod inner_reads;
mod load;
mod lock;
mod moves;
mod one_round;
mod ordered;
mod read;
mod read_set;
mod recheck_locks;
mod refresh;
mod retire;
mod scan;
mod second_phase;
mod serializable;
mod table_lock;
#[cfg(test)]
mod tests;
mod undo_task;
mod unrouted;
mod write;

pub use after_lock::{AfterLock, FullScans, WatchedReads};
pub use catalog_copy::{CatalogChange, concurrent_change};
pub use catalog_locks::{CatalogAccess, CatalogLocks};
pub(super) use commit::Forgettable;
pub use commit::outcome_unknown;
pub use deferred_row::DeferredRow;
pub use inner_reads::InnerReads;
pub use load::{InFlight, Loader};
pub use ordered::is_conflict;
pub use read_set::{Mark, ReadSet};
pub use recheck_locks::{LockPass, RecheckLocks};
pub use retire::retired_storage;
pub use scan::Scan;
pub(super) use second_phase::Unconfirmed;
pub use serializable::Recorder;
pub use table_lock::{Fencing, await_table_writers};
pub use undo_task::UndoTask;
pub use unrouted::write_unrouted;
pub use write::WriteBatch;

use self::{catalog_copy::CatalogCopy, table_lock::TableLocks};
use super::{Kv, Registration};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{DatabaseId, TableId, TabletId, TransactionId},
        join::join_all,
        limits,
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, Table, system_tablet},
    cluster::Mode,
    env::TaskClass,
    error::{Error, Result},
    rpc::calls,
    txn::{Decision, Snapshot, TableUse, TableUses, stale_snapshot},
};
use futures_lite::future;
use std::{cell::RefCell, collections::BTreeSet, mem::take, ops::RangeInclusive, rc::Rc, sync::Arc, time::Duration};

/// An isolation level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Each statement has its own snapshot: see [`Transaction::drop_snapshot`].
    ReadCommitted,
    #[default]
    Snapshot,
    /// Its reads are validated at the commit (`serializable.rs`).
    Serializable,
}

/// An open transaction. Dropping it rolls it back in the background.
pub struct Transaction {
    kv: Kv,
    id: TransactionId,
    /// Keeps the tablets from taking the transaction for an orphan. `None` once it has begun to end.
    registration: Option<Registration>,
    /// Taken by the first read or write.
    snapshot: Option<Rc<Snapshot>>,
    /// The only database that it uses, if that is known. Its snapshots then hold back no other.
    pub database: Option<DatabaseId>,
    /// Its key-value client may keep it open for many calls.
    pub is_block: bool,
    reads: ReadSet,
    /// Tablets that hold writes, and so take part in the commit.
    participants: BTreeSet<TabletId>,
    /// Tablets that may hold locks. Those that are not participants only learn that the transaction has ended.
    contacted: BTreeSet<TabletId>,
    /// Number of the running statement.
    statement: u32,
    /// Earlier attempts at that statement, by their numbers: rolled back but for their locks (`refresh.rs`).
    earlier_attempts: Option<RangeInclusive<u32>>,
    /// A statement that has failed in its only call, and the tablet of that call unless it has undone the statement by itself.
    failed_call: Option<(u32, Option<TabletId>)>,
    savepoints: Vec<Savepoint>,
    catalog_change: Option<CatalogCopy>,
    /// Holds the layout lock and the id slot of that change (`catalog_locks.rs`).
    layout_holder: Option<Box<Transaction>>,
    table_locks: TableLocks,
    /// What an interrupted rollback has left running. The next rollback waits for it.
    pub undoing: UndoTask,
    /// The version of the catalog under which the participants last had all its writes (`moves.rs`).
    placed_under: u64,
    level: Level,
    /// The last statement that has begun to change the catalog.
    catalog_statement: u32,
    /// See [`Transaction::rely_on_names`].
    relies_on_names: bool,
    /// What its writes send as [`TableUses::planned_with`].
    pub planned_with: u32,
    deferred: RefCell<Option<Box<DeferredRow>>>,
}

#[derive(Clone)]
struct Savepoint {
    /// The first statement after it.
    statement: u32,
    catalog_change: Option<Rc<CatalogChange>>,
}

impl Transaction {
    /// Begins a transaction. In a cluster its snapshot may miss recent commits of other nodes unless the caller has brought the
    /// clock up to date; [`Transaction::begin_current`] does that.
    pub fn begin(kv: &Kv) -> Transaction {
        let registration = kv.begin_transaction();
        Transaction::empty(kv, registration.id(), Some(registration))
    }

    /// Begins a transaction that sees every commit that was acknowledged before this call, on any node.
    pub async fn begin_current(kv: &Kv) -> Result<Transaction> {
        if !kv.control().is_clock_current() {
            kv.control().catch_up().await?;
        }
        Ok(Transaction::begin(kv))
    }

    fn empty(kv: &Kv, id: TransactionId, registration: Option<Registration>) -> Transaction {
        Transaction {
            kv: kv.clone(),
            id,
            registration,
            snapshot: None,
            database: None,
            is_block: false,
            reads: ReadSet::default(),
            participants: BTreeSet::new(),
            contacted: BTreeSet::new(),
            statement: 0,
            earlier_attempts: None,
            failed_call: None,
            savepoints: Vec::new(),
            catalog_change: None,
            layout_holder: None,
            table_locks: TableLocks::default(),
            undoing: UndoTask::default(),
            placed_under: kv.router().catalog_version(),
            level: Level::Snapshot,
            catalog_statement: 0,
            relies_on_names: false,
            planned_with: 0,
            deferred: RefCell::new(None),
        }
    }

    /// Its id, unique in the cluster.
    pub fn id(&self) -> TransactionId {
        self.id
    }

    /// Names its session in lists of locks.
    pub fn set_session(&self, process_id: i32) {
        self.registration.iter().for_each(|registration| registration.set_session(process_id));
    }

    /// Its isolation level.
    pub fn level(&self) -> Level {
        self.level
    }

    /// Sets the isolation level, before its first read.
    #[inline]
    pub fn set_level(&mut self, level: Level) {
        if std::mem::replace(&mut self.level, level) != level {
            self.reads.recorder =
                if level == Level::Serializable { Recorder::recording() } else { Recorder::default() };
        }
    }

    /// Number of the running statement; 0 before the first.
    pub fn statement(&self) -> u32 {
        self.statement
    }

    /// Numbers the statement that is about to write.
    pub fn begin_statement(&mut self) {
        self.statement += 1;
    }

    /// The tablets that hold its writes.
    pub fn participants(&self) -> &BTreeSet<TabletId> {
        &self.participants
    }

    /// Whether the row of its last statement is still at the coordinator (`deferred_row.rs`).
    #[inline]
    pub fn has_deferred_row(&self) -> bool {
        self.deferred.borrow().is_some()
    }

    /// Commits: with one log record if one tablet holds all writes, otherwise in two phases. After an error nothing of the
    /// transaction is left, unless the error is 40003: then the outcome is unknown. The future must be run to its end.
    pub async fn commit(mut self) -> Result<()> {
        self.check_leaders()?;
        let _registration = self.registration.take();
        if self.relies_on_names {
            // Only now: reads of a transaction with participants fail on any new leader.
            self.participants.extend(self.contacted.get(&system_tablet(&self.kv.router().catalog())));
        }
        match self.catalog_change {
            // Boxed: every commit would have to have room for it.
            Some(_) => boxed(catalog_change::commit(&mut self)).await,
            None if self.has_deferred_row() => boxed(deferred_row::commit(&mut self)).await.map(drop),
            None => commit::commit_writes(&self).await.map(drop),
        }
    }

    /// The same for a transaction that has not changed the catalog. Returns the commit timestamp, or the snapshot's if there was
    /// nothing to commit.
    pub async fn commit_rows(mut self) -> Result<Timestamp> {
        if self.catalog_change.is_some() {
            return Err(Error::internal("a change of the catalog is committed as one of rows"));
        }
        self.check_leaders()?;
        let _registration = self.registration.take();
        commit::commit_writes(&self).await
    }

    /// Fails with 40001 if it may have left writes with a leader on this node that has stepped down since.
    fn check_leaders(&self) -> Result<()> {
        let router = self.kv.router();
        if self.id.0 > router.tablets().clock().shared().deposed().0
            || self.participants.iter().all(|tablet| router.topology().pool_of(*tablet).mode != Mode::Leader)
        {
            return Ok(());
        }
        let message = "a tablet has got another leader during the transaction";
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again."))
    }

    /// Discards the writes and releases all locks.
    pub async fn rollback(mut self) {
        let _registration = self.registration.take();
        self.abort().await;
    }

    /// The same, but once `interrupt` resolves the rest is done in the background. A tablet may have no leader for long.
    pub async fn rollback_until(mut self, interrupt: Boxed<'_, ()>) {
        let _registration = self.registration.take();
        self.abort_until(interrupt).await;
    }

    async fn abort(&mut self) {
        *self.deferred.get_mut() = None;
        self.undoing.finish().await;
        commit::decide(&self.kv, self.id, &self.known_at(), Decision::Abort, true).await;
        self.participants.clear();
        self.contacted.clear();
        catalog_change::undo(self).await;
    }

    async fn abort_until(&mut self, interrupt: Boxed<'_, ()>) {
        if until(boxed(self.abort()), interrupt).await.is_none() {
            self.abort_in_background(None);
        }
    }

    fn abort_in_background(&mut self, registration: Option<Registration>) {
        let mut rest = Transaction::empty(&self.kv, self.id, None);
        (rest.participants, rest.contacted) = (take(&mut self.participants), take(&mut self.contacted));
        (rest.table_locks, rest.catalog_change) = (take(&mut self.table_locks), self.catalog_change.take());
        (rest.layout_holder, rest.undoing) = (self.layout_holder.take(), take(&mut self.undoing));
        let aborting = async move {
            rest.abort().await;
            drop(registration);
        };
        self.kv.router().env().spawn(TaskClass::Query, aborting).detach();
    }

    /// Sets a savepoint and returns its position among those that are set.
    pub fn savepoint(&mut self) -> Result<usize> {
        if self.savepoints.len() >= limits::SAVEPOINTS_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many savepoints in a transaction")
                .with_hint("RELEASE those that are not needed any more."));
        }
        self.savepoints.push(Savepoint { statement: self.statement + 1, catalog_change: self.catalog_change() });
        Ok(self.savepoints.len() - 1)
    }

    /// Removes a savepoint and those after it. What was written since stays.
    pub fn release_savepoint(&mut self, position: usize) {
        self.savepoints.truncate(position);
        if position == 0 {
            self.reads.forget_undoable();
        }
    }

    /// Discards the writes, locks and catalog changes since a savepoint, and the later savepoints. The savepoint itself stays.
    /// Returns false if `interrupt` resolves first. The caller must then roll back again before it goes on, as after an error.
    pub async fn rollback_to_savepoint(&mut self, position: usize, interrupt: Boxed<'_, ()>) -> Result<bool> {
        let savepoint = self.savepoints.get(position).ok_or_else(|| Error::internal("there is no such savepoint"))?;
        let statements = savepoint.statement..=self.statement;
        self.savepoints.truncate(position + 1);
        self.table_locks.forget_uses(&statements);
        self.reads.note_rollback(*statements.start());
        self.undo_until(statements, interrupt).await
    }

    /// Undoes the statements since the newest savepoint. Returns false if `interrupt` resolves first.
    async fn undo_until(&mut self, statements: RangeInclusive<u32>, interrupt: Boxed<'_, ()>) -> Result<bool> {
        let undoing = async {
            self.undoing.finish().await;
            self.undo_statements(statements, false).await?;
            if let Some(savepoint) = self.savepoints.last().cloned() {
                catalog_change::undo_to_savepoint(self, savepoint).await;
            }
            Ok(true)
        };
        until(boxed(undoing), interrupt).await.unwrap_or(Ok(false))
    }

    /// Undoes the statements after `mark` with their changes of the catalog, so that [`Transaction::refresh`] can let them run again.
    /// `before` is the transaction's copy of the catalog at the mark. Row locks and table locks stay for the next attempt.
    /// If this future is dropped, the caller must roll back, as after an error.
    pub async fn undo_definitions(&mut self, mark: Mark, before: Option<Rc<CatalogChange>>) -> Result<()> {
        let first = mark.next_statement();
        self.undo_statements(first..=self.statement, true).await?;
        if let Some(CatalogChange { base, current, .. }) = self.catalog_change().as_deref() {
            let is_created = |table: TableId| base.table(table).is_none() && current.table(table).is_some();
            for table in self.table_locks.since(first).into_iter().filter(|table| is_created(*table)) {
                self.table_locks.remove(table);
            }
        }
        let savepoint = Savepoint { statement: self.statement + 1, catalog_change: before };
        catalog_change::undo_to_savepoint(self, savepoint).await;
        self.catalog_statement = first - 1;
        Ok(())
    }

    /// After a failed statement: releases what was written and locked since the last savepoint, or since the beginning, so that
    /// other transactions need not wait for the client. The caller must roll back before it goes on, wholly or to a savepoint.
    /// It waits for the tablets only until `interrupt` resolves.
    pub async fn release_after_failure(&mut self, interrupt: Boxed<'_, ()>) {
        let Some(savepoint) = self.savepoints.last() else { return self.abort_until(interrupt).await };
        let statements = savepoint.statement..=self.statement;
        if let Err(error) = self.undo_until(statements, interrupt).await {
            tracing::warn!(%error, "writes of a failed statement stay until their transaction ends");
        }
    }

    /// Every tablet that may know the transaction.
    fn known_at(&self) -> Vec<TabletId> {
        self.participants.union(&self.contacted).copied().collect()
    }

    /// Whether it can go on after a failed statement.
    pub fn has_savepoint(&self) -> bool {
        !self.savepoints.is_empty()
    }

    /// Ends the running statement, which has left something on this tablet at most. Undoing it then takes no call of the others.
    pub fn note_only_call_failed(&mut self, tablet: Option<TabletId>) {
        self.failed_call = Some((self.statement, tablet));
    }

    /// Discards the writes of some statements, and their locks unless these are to be kept.
    async fn undo_statements(&self, statements: RangeInclusive<u32>, keep_locks: bool) -> Result<()> {
        self.deferred.borrow_mut().take_if(|row| statements.contains(&row.statement));
        let call = || calls::Rollback { transaction: self.id, statements: statements.clone(), keep_locks };
        let tablets = match self.failed_call {
            _ if statements.is_empty() && !keep_locks => Vec::new(),
            Some((statement, tablet)) if statements == (statement..=statement) => Vec::from_iter(tablet),
            _ => self.known_at(),
        };
        all(tablets.into_iter().map(|tablet| self.kv.router().call(tablet, call())).collect()).await.map(drop)
    }

    /// Waits until no other transaction that has written to the table is open; writers then wait until this one ends. The wait
    /// fails after `timeout` (55P03), or with the error that `interrupt` resolves to.
    pub async fn lock_table(
        &mut self,
        table: TableId,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<()> {
        self.fence_table(table, Fencing::default(), timeout, interrupt).await
    }

    /// The same with options.
    pub async fn fence_table(
        &mut self,
        table: TableId,
        fencing: Fencing,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<()> {
        let tablets = Vec::from_iter(self.kv.tablets_for_change(Some(table), &self.kv.router().catalog()));
        table_lock::acquire(self, (table, fencing), &tablets, timeout, interrupt).await
    }

    /// Whether it keeps all other transactions from writing to a table. No other can name a temporary one.
    pub fn has_locked_table(&self, table: TableId) -> bool {
        table.is_temporary() || self.table_locks.is_exclusive(table)
    }

    /// Whether it has locked a table with [`Fencing::spares_key_share`].
    pub fn spares_key_share(&self, table: TableId) -> bool {
        self.table_locks.spares_key_share(table)
    }

    /// Records a table that the running statement has created. Nobody else can see it, so it counts as locked.
    pub fn note_new_table(&mut self, table: TableId) {
        if !table.is_temporary() {
            self.table_locks.add_created(table, self.statement);
        }
    }

    /// Makes the next [`Transaction::lock_table`] of these tables ask every tablet again, because new tablets lack the locks.
    /// A lock of an earlier statement is not taken anew, which would hide that it has lapsed: the commit fails instead.
    pub fn invalidate_table_locks(&mut self, tables: &[TableId]) {
        self.table_locks.invalidate(tables);
    }

    /// What tablets must check before they take writes to a table: its version, unless this transaction has locked it.
    pub fn table_use(&self, table: &Table) -> Option<TableUse> {
        (!self.has_locked_table(table.id)).then(|| TableUse::of(table))
    }

    /// The tables of a call that reads the rows which it writes or locks. Under READ COMMITTED its statement runs again if another
    /// transaction's lock of one of them has ended since the snapshot.
    pub fn reading_tables(&self, uses: Vec<TableUse>) -> TableUses {
        let follows_locks =
            self.level == Level::ReadCommitted && uses.iter().any(|used| !self.table_locks.is_used(used.table));
        TableUses { uses, follows_locks, planned_with: self.planned_with }
    }

    /// The same for writes that the coordinator has computed. If it has read nothing, another attempt would write the same.
    fn written_tables(&self, uses: Vec<TableUse>) -> TableUses {
        if self.reads.is_empty() { TableUses::planned(uses, self.planned_with) } else { self.reading_tables(uses) }
    }

    /// Begins an exclusive change of the catalog: see [`CatalogLocks::begin`].
    pub async fn lock_catalog(
        &mut self,
        timeout: Option<Duration>,
        interrupt: impl Future<Output = Error>,
    ) -> Result<()> {
        CatalogLocks(self).begin(CatalogAccess::Exclusive, timeout, interrupt).await
    }

    /// Its change of the catalog, once it has begun one.
    #[inline]
    pub fn catalog_change(&self) -> Option<Rc<CatalogChange>> {
        self.catalog_change.as_ref().map(|copy| copy.get(&self.kv))
    }

    /// The catalog with the changes of this transaction. Keys are routed by it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog_change().map_or_else(|| self.kv.router().catalog(), |change| change.current.clone())
    }

    /// The copy of the catalog that the commit installs on every core.
    pub fn catalog_mut(&mut self) -> Result<&mut Catalog> {
        let change = self.catalog_change.as_mut().map(CatalogCopy::get_mut);
        let change = change.ok_or_else(|| Error::internal("the catalog is changed without its lock"))?;
        Ok(Arc::make_mut(&mut change.current))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let Some(registration) = self.registration.take() else { return };
        let holds_nothing = self.participants.is_empty()
            && self.contacted.is_empty()
            && self.table_locks.is_empty()
            && self.layout_holder.is_none()
            && self.undoing.is_finished();
        if !holds_nothing {
            self.abort_in_background(Some(registration));
        }
    }
}

/// The tablet that owns a key. There is none if its table or index was dropped after the statement was planned.
fn route(catalog: &Catalog, key: &[u8]) -> Result<TabletId> {
    catalog.tablet_of_key(key).ok_or_else(|| stale_snapshot().with_stale_catalog())
}

/// The result of `work`, unless `interrupt` resolves first.
async fn until<T>(work: Boxed<'_, T>, interrupt: Boxed<'_, ()>) -> Option<T> {
    let interrupted = async {
        interrupt.await;
        None
    };
    future::or(async { Some(work.await) }, interrupted).await
}

/// Awaits all calls at the same time; fails with the first error, after all have answered.
pub(super) async fn all<T, F: Future<Output = Result<T>>>(calls: Vec<F>) -> Result<Vec<T>> {
    join_all(calls.into_iter().map(Box::pin).collect()).await.into_iter().collect()
}
