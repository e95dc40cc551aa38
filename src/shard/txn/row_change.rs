//! Locks, reads and writes one row for an open transaction, with a single lookup in the tree.
//!
//! Under the row's lock, and with no commit of it pending, the newest version answers all three questions: whether the snapshot is
//! too old, what the row holds, and whether the write conflicts.

use super::{
    Failure, ReadView, TableUse, Transactions, Writer,
    buffer::Own,
    write::{Tried, take_lock},
};
use crate::{
    base::{boxed::boxed, lock_mode::LockMode, time::Timestamp, write::Write},
    storage::lsm::{Newest, Resolution, ValueRef},
};

/// A statement's change of one row.
pub struct RowChange<'a> {
    pub transactions: &'a Transactions,
    pub writer: Writer,
    pub key: &'a [u8],
    /// The statement's snapshot. [`RowChange::run`] may move it forward.
    pub snapshot: Timestamp,
    /// See [`Transactions::lock`].
    pub may_move: bool,
    /// The snapshot may be old, and the latest row is to be changed.
    pub is_latest: bool,
}

/// The row that a statement sees.
enum Row {
    /// The newest version in the tree.
    Newest(Newest, Option<ValueRef>),
    Copy(Option<Vec<u8>>),
}

impl RowChange<'_> {
    /// Locks the row, and buffers the writes that `change` makes of it. If there are none, it releases the lock.
    pub async fn run<R>(
        &mut self,
        tables: &[TableUse],
        change: impl FnOnce(Option<&[u8]>, &mut Vec<Write>) -> crate::Result<R>,
    ) -> Result<R, Failure> {
        let transactions = self.transactions;
        transactions.admit(&self.writer, tables).await?;
        transactions.0.lsm.throttle().await;
        let row = match self.try_read()? {
            Some(row) => row,
            None => Row::Copy(boxed(self.read()).await?),
        };
        let mut writes = Vec::new();
        let (reply, newest) = match row {
            Row::Newest(newest, value) => (change(value.as_deref(), &mut writes)?, newest),
            Row::Copy(value) => (change(value.as_deref(), &mut writes)?, Newest::Unknown),
        };
        if writes.is_empty() {
            transactions.unlock(&self.writer, self.key);
            return Ok(reply);
        }
        transactions.check_writes(&writes)?;
        let first = if writes[0].key == self.key { newest } else { Newest::Unknown };
        transactions.write_admitted(&self.writer, writes, first).await.map_err(Failure::interrupted)?;
        Ok(reply)
    }

    /// Precedes [`RowChange::run`] for FOR UPDATE. That takes the lock of an update first, and holding it while waiting for a holder of
    /// KEY SHARE would deadlock with that holder's own update.
    pub(crate) async fn lock_for_update(&self, tables: &[TableUse]) -> Result<(), Failure> {
        let (transactions, mode) = (self.transactions, LockMode::of_write(true));
        transactions.admit(&self.writer, tables).await?;
        loop {
            transactions.check_open(&self.writer)?;
            let obstacle = take_lock(&mut transactions.0.state.borrow_mut(), &self.writer, self.key, mode)?;
            let Some(obstacle) = obstacle else { return Ok(()) };
            transactions.wait_for(&self.writer, obstacle).await?;
        }
    }

    fn view(&self, snapshot: Timestamp) -> ReadView {
        ReadView {
            transaction: Some(self.writer.transaction),
            statement: self.writer.statement,
            ..ReadView::at(snapshot)
        }
    }

    fn move_snapshot(&mut self, locked_at: Timestamp) -> Result<(), Failure> {
        self.snapshot = if self.is_latest { self.transactions.move_to_now(&self.writer)? } else { locked_at };
        Ok(())
    }

    /// Locks and reads the row, unless that needs a wait.
    fn try_read(&mut self) -> Result<Option<Row>, Failure> {
        let (transactions, key) = (self.transactions, self.key);
        if !matches!(transactions.try_lock(&self.writer, key)?, Tried::Done(())) {
            return Ok(None);
        }
        let (newest, value) = transactions.0.lsm.newest_value_cached(key)?;
        if !is_committed(transactions, newest) {
            return Ok(None);
        }
        self.move_snapshot(transactions.snapshot_for_locked(&self.writer, newest, self.snapshot, self.may_move)?)?;
        transactions.admit_snapshot(self.snapshot)?;
        let is_owned_at = |snapshot| transactions.try_check_read(&self.view(snapshot), key);
        if !is_owned_at(self.snapshot)? || self.is_latest && !is_owned_at(Timestamp::MAX)? {
            return Ok(None);
        }
        let mut state = transactions.0.state.borrow_mut();
        Ok(Some(match self.writer.open(&mut state)?.buffer.get(key, self.writer.statement) {
            Own::Nothing => Row::Newest(newest, value),
            Own::Deleted => Row::Copy(None),
            Own::Value(own) => Row::Copy(Some(own.to_vec())),
        }))
    }

    /// The same with waits.
    async fn read(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let (transactions, keys) = (self.transactions, [self.key.to_vec()]);
        let locked_at = transactions.lock(&self.writer, self.key, self.snapshot, self.may_move).await?;
        self.move_snapshot(locked_at)?;
        let value = transactions.get(&self.view(self.snapshot), self.key).await?;
        transactions.check_read(&self.view(self.snapshot), &keys).await?;
        if self.is_latest {
            // The key may have moved to another tablet later than this one's clock, and have been written there.
            transactions.check_read(&self.view(Timestamp::MAX), &keys).await?;
        }
        Ok(value)
    }
}

/// Whether the newest version of a key is known, and belongs to no open transaction.
pub(super) fn is_committed(transactions: &Transactions, newest: Newest) -> bool {
    match newest {
        Newest::Version { at, .. } => {
            transactions.0.retained.retention.provisional.borrow().get(at) != Some(Resolution::Open)
        }
        Newest::Absent => true,
        Newest::Unknown => false,
    }
}
