//! What follows for a transaction's snapshot from the explicit locks and the table locks that it is granted.
//!
//! Applications lock, and then read what the lock's previous holder has committed. So after a client's statement that was granted a
//! lock, the snapshot moves forward if all that the transaction has read is unchanged (`kv/transaction/refresh.rs`). If only that
//! statement's own reads have changed, it runs once more. `session/after_lock.rs` decides when either is allowed.
//!
//! Not every routine can run again: it may commit or change the schema. But a transaction that has read nothing has not used its
//! snapshot yet, so it takes a new one as soon as a routine is granted an advisory lock or a table lock.
//!
//! If the snapshot stays, a locked table may have rows that it does not show. An index that the transaction builds has the entries
//! of those rows, so its statements do not read that index.

use super::connection::Connection;
use crate::{
    base::ids::TableId,
    error::Result,
    kv::{AfterLock, CatalogChange, Level, Mark},
};
use std::collections::BTreeMap;

/// The locks that a session was granted since its snapshot was last considered.
#[derive(Default)]
pub struct Granted {
    is_pending: bool,
    /// The running statement was granted a lock without SKIP LOCKED, whose result is not meant to be complete anyway.
    is_exact: bool,
    /// Where the transaction stood before the client's statement; `None` if that has begun the transaction.
    before: Option<Mark>,
    has_run_again: bool,
    /// The tables that were locked after the snapshot was taken, and whether they are known to have changed in between.
    tables: BTreeMap<TableId, bool>,
}

impl Granted {
    /// Whether a lock was granted that the snapshot has not followed.
    pub fn is_pending(&self) -> bool {
        self.is_pending
    }

    /// The snapshot does not follow the locks so far.
    pub fn dismiss(&mut self) {
        (self.is_pending, self.is_exact) = (false, false);
    }

    pub(super) fn start_statement(&mut self, before: Option<Mark>) {
        (self.before, self.has_run_again) = (before, false);
    }

    /// The snapshot is later than all locks so far, or the transaction has ended.
    pub(super) fn clear(&mut self) {
        self.dismiss();
        self.tables.clear();
    }

    /// The oids of the transaction's own indexes whose entries do not match its snapshot.
    pub(super) fn outdated_indexes(&self, change: &CatalogChange) -> Vec<u32> {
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

impl Connection {
    /// Records an explicit lock. Under READ COMMITTED the next statement has a new snapshot anyway.
    pub fn note_lock(&mut self, skips_locked: bool) {
        if self.settings.level() != Level::ReadCommitted {
            self.granted.is_pending = true;
            self.granted.is_exact |= !skips_locked;
        }
    }

    /// Records the lock of a table.
    pub(super) fn note_table_lock(&mut self, table: TableId) {
        self.note_lock(false);
        if self.granted.is_pending && self.kv().is_some_and(|kv| kv.snapshot().is_some()) {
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
        if cancel.race(open.kv.follow_lock(None, open.made == made)).await? == AfterLock::Moved {
            open.made = made;
        }
        Ok(())
    }

    /// Moves the snapshot past the locks that were granted. Returns true if the client's statement must run again for that, which
    /// needs `may_run_again`. With `is_last` the transaction commits after the statement.
    pub async fn follow_locks(&mut self, may_run_again: bool, is_last: bool) -> Result<bool> {
        let (made, cancel) = (self.made_by_now(), self.cancel.clone());
        let Granted { is_exact, before, has_run_again, .. } = self.granted;
        self.granted.dismiss();
        let Some(open) = self.transaction.as_mut().filter(|open| !open.failed) else { return Ok(false) };
        let mark = before.unwrap_or_default();
        // A schema change is undone only together with its transaction, and a write to a multi-leader table not at all.
        let can_undo = (is_last && before.is_none() || !open.kv.has_defined_since(mark)) && open.deferred.is_empty();
        let again_from = (may_run_again && is_exact && !has_run_again && can_undo).then_some(mark);
        if is_last && (again_from.is_none() || open.kv.has_read_nothing()) {
            return Ok(false);
        }
        let outcome = cancel.race(open.kv.follow_lock(again_from, open.made == made)).await?;
        match outcome {
            AfterLock::Moved => {
                open.made = made;
                self.granted.clear();
            }
            AfterLock::RunAgain => {
                self.granted.has_run_again = true;
                return Ok(true);
            }
            AfterLock::Stays => self.check_own_indexes().await?,
        }
        Ok(false)
    }

    /// Lets statements read the transaction's own indexes on the locked tables that have not changed since its snapshot.
    pub async fn check_own_indexes(&mut self) -> Result<()> {
        let Some((kv, change)) = self.transaction.as_ref().and_then(|it| Some((&it.kv, it.kv.catalog_change()?)))
        else {
            return Ok(());
        };
        let unchecked = self.granted.tables.iter().filter(|(_, has_changed)| !**has_changed).map(|(table, _)| *table);
        let indexed: Vec<TableId> = unchecked.filter(|table| own_indexes(change, *table).next().is_some()).collect();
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
