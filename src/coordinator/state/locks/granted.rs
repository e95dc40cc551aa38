//! What follows for a transaction's snapshot from the explicit locks and the table locks that it is granted.
//!
//! Applications lock, and then read what the lock's previous holder has committed. So after a client's statement that was granted a
//! lock, the snapshot moves forward if all that the transaction has read is unchanged (`kv/transaction/refresh.rs`). If only that
//! statement's own reads have changed, it runs again. `session/after_lock.rs` decides when either is allowed.
//!
//! Not every routine can run again: it may commit, or be a trigger of COPY. But a transaction that has read nothing has not used its
//! snapshot yet, so it takes a new one as soon as a routine is granted an advisory lock or a table lock. Otherwise such a statement
//! fails with 40001 if it has read outdated rows after its lock (`kv/transaction/after_lock.rs`).
//!
//! If the snapshot stays, a locked table may have rows that it does not show. An index that the transaction builds has the entries
//! of those rows, so its statements do not read that index.

use super::statement_locks::{LockId, StatementLocks};
use crate::{
    base::{boxed::boxed, ids::TableId, lock_mode::LockMode, sqlstate::SqlState},
    coordinator::state::connection::Connection,
    error::{Effect, Error, Result},
    kv::{AfterLock, CatalogChange, FullScans, Level, Mark, WatchedReads},
    txn::stale_snapshot,
};
use std::collections::BTreeMap;

/// After so many further attempts only table locks make a statement run again. One that locks a generated id takes a new lock each
/// time, and would never end beside a busy table.
const RERUNS_MAX: u32 = 4;

/// The locks that a session was granted since its snapshot was last considered.
#[derive(Default)]
pub struct Granted {
    is_pending: bool,
    /// The running statement was granted a lock without SKIP LOCKED, whose result is not meant to be complete anyway.
    is_exact: bool,
    /// It was granted a table lock.
    has_table_lock: bool,
    /// It was granted an explicit lock, which may guard any table.
    guards_any_table: bool,
    /// No statement of a routine has begun since its last lock.
    is_new: bool,
    /// Where the transaction stood before the client's statement; `None` if that has begun the transaction.
    before: Option<Mark>,
    /// How often the statement has run again because of its locks.
    reruns: u32,
    locks: Option<Box<StatementLocks>>,
    /// One of the statement's locks may be later than the snapshot.
    has_later_lock: bool,
    /// The tables that were locked after the snapshot was taken, and whether they are known to have changed in between.
    tables: BTreeMap<TableId, bool>,
}

impl Granted {
    /// Whether a lock was granted that the snapshot has not followed.
    pub fn is_pending(&self) -> bool {
        self.is_pending
    }

    fn dismiss(&mut self) {
        (self.is_pending, self.is_exact, self.is_new) = (false, false, false);
        (self.has_table_lock, self.guards_any_table) = (false, false);
    }

    /// Whether [`Connection::watch_reads`] is due.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether the statement runs again because of its locks.
    pub fn has_run_again(&self) -> bool {
        self.reruns > 0
    }

    /// Precedes a statement of the client, or the deferred triggers.
    pub fn start_statement(&mut self, before: Option<Mark>) {
        (self.before, self.reruns) = (before, 0);
        (self.is_new, self.locks) = (false, None);
    }

    /// Follows LOCK TABLE. Unlike the lock of a schema change, it may guard other tables.
    pub fn note_explicit_table_lock(&mut self) {
        self.guards_any_table |= self.is_new;
    }

    /// The locks from a statement number on were released.
    pub(crate) fn note_release(&mut self, first: u32) {
        self.locks.iter_mut().for_each(|locks| locks.remove_since(first));
    }

    /// The snapshot is later than all locks so far.
    pub(crate) fn clear(&mut self) {
        self.dismiss();
        self.tables.clear();
        self.has_later_lock = false;
    }

    /// The oids of the transaction's own indexes whose entries do not match its snapshot.
    pub(crate) fn outdated_indexes(&self, change: &CatalogChange) -> Vec<u32> {
        self.tables.keys().flat_map(|table| own_indexes(change, *table)).collect()
    }
}

/// The oids of the indexes that a transaction has built over a table's committed rows.
fn own_indexes(change: &CatalogChange, id: TableId) -> impl Iterator<Item = u32> {
    let committed = change.base.table(id).map(|table| (table.storage, table.next_index));
    let indexes = change.current.table(id).into_iter().flat_map(move |table| {
        let first = committed.filter(|(storage, _)| *storage == table.storage).map(|(_, first)| first);
        table.indexes.iter().filter(move |index| first.is_some_and(|first| index.id >= first))
    });
    indexes.map(|index| index.oid)
}

/// Makes a statement run again, or fails one that cannot.
fn outdated_reads() -> Error {
    stale_snapshot()
        .with_detail("Rows that the statement has read were changed before it got its lock.")
        .with_hint("Run the transaction again, or use READ COMMITTED.")
}

impl Connection {
    /// `None` stands for a lock that the session did not hold.
    fn note_grant(&mut self, lock: Option<LockId>) {
        let statement = self.kv().map_or(0, |kv| kv.statement());
        let is_new = lock.is_none_or(|lock| self.granted.locks.get_or_insert_default().insert(lock, statement));
        self.granted.has_later_lock |= is_new;
    }

    /// Records a row lock, or with `None` a new advisory lock. Under READ COMMITTED the next statement has a new snapshot anyway.
    pub fn note_lock(&mut self, lock: Option<LockId>, skips_locked: bool) {
        if self.settings.level() != Level::ReadCommitted {
            if self.granted.reruns < RERUNS_MAX {
                self.note_grant(lock);
            }
            self.granted.is_pending = true;
            self.granted.is_exact |= !skips_locked;
            self.granted.is_new |= !skips_locked;
            self.granted.guards_any_table |= !skips_locked;
        }
    }

    /// Records the lock of a table.
    pub(crate) fn note_table_lock(&mut self, table: TableId, mode: LockMode) {
        if self.settings.level() == Level::ReadCommitted {
            return;
        }
        self.note_grant(Some(LockId::of_table(table, mode)));
        let granted = &mut self.granted;
        (granted.is_pending, granted.is_exact, granted.is_new, granted.has_table_lock) = (true, true, true, true);
        if self.kv().is_some_and(|kv| kv.snapshot().is_some()) {
            self.granted.tables.entry(table).or_insert(false);
        }
    }

    /// Follows a routine's lock: replaces a snapshot at which nothing was read. The client's statement still ends with
    /// [`Connection::follow_locks`].
    pub async fn renew_unused_snapshot(&mut self) -> Result<()> {
        if !self.granted.is_pending || !self.kv().is_some_and(|kv| kv.snapshot().is_some() && kv.has_read_nothing()) {
            return Ok(());
        }
        let (made, cancel) = (self.made_by_now(), self.cancel.clone());
        let open = self.open_transaction();
        if cancel.race(open.kv.follow_lock(None, FullScans::None, open.made == made)).await? == AfterLock::Moved {
            open.made = made;
            (self.granted.is_new, self.granted.guards_any_table) = (false, false);
        }
        Ok(())
    }

    /// Precedes the first statement of a volatile routine after a lock.
    pub async fn watch_reads(&mut self) -> Result<()> {
        self.granted.is_new = false;
        if !self.granted.has_later_lock {
            return Ok(());
        }
        let (made, cancel) = (self.made_by_now(), self.cancel.clone());
        let open = self.open_transaction();
        cancel.race(open.kv.watch_reads(open.made == made)).await
    }

    /// Fails as stale if the running statement has read outdated rows after a lock, and earlier statements have read none.
    pub async fn check_reads_after_lock(&mut self) -> Result<()> {
        match self.transaction.as_mut().and_then(|open| open.kv.take_watched_reads()) {
            Some(watched) => boxed(self.check_watched(watched, self.granted.guards_any_table)).await,
            None => Ok(()),
        }
    }

    /// The error of a failed attempt. If that has read outdated rows after a lock, these may be the cause, and it is stale instead.
    pub async fn stale_if_outdated(&mut self, error: Error) -> Error {
        let is_of_data = !error.is_retryable()
            && !error.has_lost_leader()
            && error.effect() == Effect::NotDone
            && error.state() != SqlState::LOCK_NOT_AVAILABLE;
        if !is_of_data {
            return error;
        }
        self.check_reads_after_lock().await.err().filter(Error::is_stale_snapshot).unwrap_or(error)
    }

    /// Without `of_any_table` only the reads of locked tables count, or a job that empties and refills tables from a busy one would
    /// never succeed.
    async fn check_watched(&mut self, watched: WatchedReads, of_any_table: bool) -> Result<()> {
        let (Some(kv), catalog) = (self.kv(), self.core.shard.catalog()) else { return Ok(()) };
        let locked = Vec::from_iter(self.granted.tables.keys().filter_map(|id| Some(catalog.table(*id)?.storage)));
        let (only, mark) = ((!of_any_table).then_some(&locked[..]), self.granted.before.unwrap_or_default());
        if !self.cancel.race(kv.has_missed_commits(watched, only, mark)).await? {
            return Ok(());
        }
        self.open_transaction().kv.reads_mut().allow_further_reads();
        self.granted.reruns += 1;
        Err(outdated_reads())
    }

    /// Moves the snapshot past the locks that were granted. Fails as stale if the client's statement must run again for that. Without
    /// `may_run_again` it does so only for outdated reads after a lock. With `is_last` the transaction commits after the statement.
    pub async fn follow_locks(&mut self, may_run_again: bool, is_last: bool) -> Result<()> {
        let (made, cancel) = (self.made_by_now(), self.cancel.clone());
        let Granted { is_exact, has_table_lock, guards_any_table, before, reruns, .. } = self.granted;
        self.granted.dismiss();
        let Some(open) = self.transaction.as_mut().filter(|open| !open.failed) else { return Ok(()) };
        let watched = open.kv.take_watched_reads();
        let again_from = (may_run_again && is_exact && reruns == 0 && open.pending.deferred.is_empty())
            .then(|| before.unwrap_or_default());
        let full_scans = match (is_exact && !is_last, has_table_lock) {
            (false, _) => FullScans::None,
            (true, false) => FullScans::Aggregated,
            (true, true) => FullScans::All,
        };
        if !is_last || again_from.is_some() && !open.kv.has_read_nothing() {
            match cancel.race(open.kv.follow_lock(again_from, full_scans, open.made == made)).await? {
                AfterLock::Moved => {
                    open.made = made;
                    self.granted.clear();
                    return Ok(());
                }
                AfterLock::RunAgain => {
                    self.granted.reruns += 1;
                    return Err(outdated_reads());
                }
                AfterLock::Stays => {}
            }
        }
        if let Some(watched) = watched {
            self.check_watched(watched, guards_any_table || again_from.is_some()).await?;
        }
        if is_last { Ok(()) } else { self.check_own_indexes().await }
    }

    /// The snapshot does not follow the locks so far.
    pub async fn keep_snapshot(&mut self) -> Result<()> {
        self.granted.dismiss();
        self.transaction.iter_mut().for_each(|open| open.kv.forget_statement_locks());
        self.check_own_indexes().await
    }

    /// Lets statements read the transaction's own indexes on the locked tables that have not changed since its snapshot.
    pub async fn check_own_indexes(&mut self) -> Result<()> {
        let Some((kv, change)) = self.transaction.as_ref().and_then(|it| Some((&it.kv, it.kv.catalog_change()?)))
        else {
            return Ok(());
        };
        let unchecked = self.granted.tables.iter().filter(|(_, has_changed)| !**has_changed).map(|(table, _)| *table);
        let indexed: Vec<TableId> = unchecked.filter(|table| own_indexes(&change, *table).next().is_some()).collect();
        for table in indexed {
            if self.cancel.race(kv.is_table_unchanged(table)).await? {
                self.granted.tables.remove(&table);
            } else {
                self.granted.tables.insert(table, true);
            }
        }
        Ok(())
    }
}
