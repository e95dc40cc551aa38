//! The row locks and table locks that a session's statements ask for, under its lock timeout and its cancel flag.

pub mod advisory;
pub mod granted;
pub mod lease;
pub mod statement_locks;

use super::connection::Connection;
use crate::{
    base::{
        boxed::boxed,
        ids::TableId,
        limits::LOCKS_BEFORE_CHANGE_MAX,
        lock_mode::{LockMode, LockWait, RowLockMode},
        sqlstate::SqlState,
    },
    catalog::Table,
    error::{Error, Result},
    kv::{Fencing, KeyState, Level, LockTarget},
    txn::{LockRequest, ReadView, Snapshot, TableUse},
};
use std::rc::Rc;

impl Connection {
    /// Locks user keys of a table until the transaction ends, and tells what became of each. A key that has changed since the
    /// snapshot makes the statement stale, except that KEY SHARE only minds deletes.
    pub async fn lock_rows(
        &mut self,
        table: &Table,
        keys: Vec<Vec<u8>>,
        mode: RowLockMode,
        wait: LockWait,
    ) -> Result<Vec<KeyState>> {
        let request = self.lock_request(mode, wait);
        let states = self.request_row_locks(table, &keys, request).await?;
        if wait == LockWait::NoWait && states.contains(&KeyState::Skipped) {
            let message = format!("could not obtain lock on row in relation \"{}\"", table.name);
            return Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, message));
        }
        Ok(states)
    }

    /// What a locking clause asks of the tablets.
    pub(crate) fn lock_request(&mut self, mode: RowLockMode, wait: LockWait) -> LockRequest {
        let open = self.open_transaction();
        // A row that has changed since the statement began was locked at some time during it.
        let is_fresh = !open.has_queried || open.kv.level() == Level::ReadCommitted;
        let skips_changed = wait == LockWait::SkipLocked && is_fresh;
        LockRequest { mode: mode.into(), waits: wait == LockWait::Wait, skips_changed, is_covered: false }
    }

    /// Sends such a request. One that does not wait takes exactly one statement number.
    pub(crate) async fn request_row_locks(
        &mut self,
        table: &Table,
        keys: &[Vec<u8>],
        request: LockRequest,
    ) -> Result<Vec<KeyState>> {
        let is_key_share = request.mode == LockMode::from(RowLockMode::KeyShare);
        let (cancel, timeout) = (self.cancel.clone(), self.lock_timeout());
        let open = self.open_transaction();
        loop {
            let is_covered =
                open.kv.has_locked_table(table.id) && (is_key_share || !open.kv.spares_key_share(table.id));
            let request = LockRequest { is_covered, ..request };
            let tables = match open.kv.table_use(table) {
                Some(used) if is_key_share => vec![used, TableUse::key_share(table.id)],
                used => Vec::from_iter(used),
            };
            match cancel.race(open.kv.lock_rows(tables, keys, request, timeout)).await {
                // Too many row locks escalate to a lock of the table.
                Err(error)
                    if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED && request.waits && !request.is_covered =>
                {
                    boxed(open.kv.lock_table(table.id, timeout, cancel.requested())).await?;
                }
                states => return states,
            }
        }
    }

    /// Locks rows that the statement may go on to change, in the order given. Past a bound it only waits for them and checks their
    /// versions, so that a large change does not come to lock its table. The writes lock the rows that they change.
    pub async fn lock_before_change(&mut self, table: &Table, keys: &[Vec<u8>], mode: RowLockMode) -> Result<()> {
        let (cancel, timeout) = (self.cancel.clone(), self.lock_timeout());
        let Some(used) = self.open_transaction().kv.table_use(table) else { return Ok(()) };
        let open = self.open_transaction();
        let is_covered = open.locks_before_change >= LOCKS_BEFORE_CHANGE_MAX;
        let request = LockRequest { mode: mode.into(), waits: true, skips_changed: false, is_covered };
        match cancel.race(open.kv.lock_rows_in_order(vec![used], keys, request, timeout)).await {
            Err(error) if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED && !is_covered => {
                open.locks_before_change = LOCKS_BEFORE_CHANGE_MAX;
                boxed(self.lock_before_change(table, keys, mode)).await
            }
            locked => locked.map(|()| open.locks_before_change += keys.len()),
        }
    }

    /// See [`kv::Transaction::outlast_writers`](crate::kv::Transaction::outlast_writers).
    pub async fn outlast_writers(&mut self, table: &Table, keys: &[Vec<u8>]) -> Result<bool> {
        let (cancel, timeout) = (self.cancel.clone(), self.lock_timeout());
        let Some(used) = self.open_transaction().kv.table_use(table) else { return Ok(true) };
        cancel.race(self.open_transaction().kv.outlast_writers(vec![used], keys, timeout)).await
    }

    /// Releases the locks that only earlier attempts at the statement took. If it is cancelled, the statement's rollback does that.
    pub async fn release_unused_locks(&mut self) -> Result<()> {
        let Some(open) = self.transaction.as_mut().filter(|open| open.kv.has_unused_locks()) else { return Ok(()) };
        let releasing = async {
            open.kv.release_unused_locks().await;
            Ok(())
        };
        boxed(self.cancel.race(releasing)).await
    }

    /// For a statement that keeps meeting changed rows: gives up its row locks, and keeps other writers out of its tables instead.
    pub async fn lock_contended_tables(&mut self) -> Result<()> {
        let (cancel, timeout) = (self.cancel.clone(), self.lock_timeout());
        let tables = self.contended.take().unwrap_or_default();
        self.release_unused_locks().await?;
        let kv = &mut self.open_transaction().kv;
        for table in tables {
            kv.begin_statement();
            kv.lock_table(table, timeout, cancel.requested()).await?;
        }
        Ok(())
    }

    /// A view of everything that is committed by now, and of the transaction's writes so far. It can be read while the snapshot exists.
    pub async fn latest_view(&mut self) -> Result<(ReadView, Rc<Snapshot>)> {
        let cancel = self.cancel.clone();
        cancel.race(self.open_transaction().kv.latest_view()).await
    }

    /// For a schema change: waits until no other transaction has written to the table or locked it; they then wait for this one.
    pub async fn lock_table(&mut self, table: TableId) -> Result<()> {
        // Boxed: every schema change would have to have room for it.
        boxed(self.lock_table_in(table, LockMode::AccessExclusive, LockWait::Wait)).await
    }

    /// Locks a table until the transaction ends. The lock of its name excludes other such locks. Writers take none, so a mode that
    /// conflicts with theirs also fences the table.
    pub async fn lock_table_in(&mut self, table: TableId, mode: LockMode, wait: LockWait) -> Result<()> {
        let (cancel, timeout, waits) = (self.cancel.clone(), self.settings.limits().lock, wait == LockWait::Wait);
        let committed = self.core.shard.catalog().table(table).map(|table| table.name.clone());
        let not_available = || {
            let message = format!("could not obtain lock on relation \"{}\"", committed.as_deref().unwrap_or_default());
            Error::new(SqlState::LOCK_NOT_AVAILABLE, message)
        };
        let kv = &mut self.open_transaction().kv;
        let is_own = committed.is_none() && kv.has_locked_table(table);
        if !is_own && !cancel.race(kv.lock_name(LockTarget::Table(table), (mode, waits), timeout)).await? {
            return Err(not_available());
        }
        let is_news = !kv.has_locked_table(table);
        if mode.conflicts_with(LockMode::RowExclusive) {
            let spares_key_share = !mode.conflicts_with(LockMode::RowShare);
            let fencing =
                Fencing { is_shared: mode == LockMode::Share, no_wait: !waits, spares_key_share, yields: false };
            match kv.fence_table(table, fencing, timeout, cancel.requested()).await {
                Err(error) if !waits && error.state() == SqlState::LOCK_NOT_AVAILABLE => return Err(not_available()),
                fenced => fenced?,
            }
        }
        if is_news {
            self.note_table_lock(table, mode);
        }
        Ok(())
    }
}
