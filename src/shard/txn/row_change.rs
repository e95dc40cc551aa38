//! Locks, reads and writes one row for an open transaction, with a single lookup in the tree.
//!
//! Under the row's lock, and with no commit of it pending, the newest version answers all three questions: whether the snapshot is
//! too old, what the row holds, and whether the write conflicts.
//!
//! If another transaction holds the row, the statement first tries its change on the row that it sees. As in PostgreSQL, it waits only
//! if it would change that row, and for the mode which that change needs.

use super::{Failure, ReadView, TableUse, Transactions, Writer, buffer::Own, write_lock::WriteLock};
use crate::{
    base::{boxed::boxed, lock_mode::LockMode, time::Timestamp, write::Write},
    storage::lsm::{Newest, Resolution, ValueRef},
};
use std::{ops::ControlFlow, time::Duration};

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
    /// The change is tried before the lock even if the row is free. A newer version then matters only to a statement that would write.
    pub looks_first: bool,
}

/// The row that a statement sees.
enum Row {
    /// The newest version in the tree.
    Newest(Newest, Option<ValueRef>),
    Copy(Option<Vec<u8>>),
}

impl RowChange<'_> {
    /// Locks the row, and buffers the writes that `change` makes of it. If there are none, it releases the lock. Only the last
    /// call of `change` counts.
    pub async fn run<R>(
        &mut self,
        tables: &[TableUse],
        mut change: impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> crate::Result<R>,
    ) -> Result<R, Failure> {
        let transactions = self.transactions;
        transactions.admit(&self.writer, tables).await?;
        transactions.0.lsm.throttle().await;
        let free = if self.looks_first { None } else { self.try_read(LockMode::of_write(false))? };
        let row = match free {
            Some(row) => row,
            None => match boxed(self.look_and_read(&mut change)).await? {
                ControlFlow::Continue(row) => row,
                ControlFlow::Break(reply) => return Ok(reply),
            },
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

    /// Locks and reads the row, or breaks with the reply of a change that needs no lock.
    async fn look_and_read<R>(
        &mut self,
        change: &mut impl FnMut(Option<&[u8]>, &mut Vec<Write>) -> crate::Result<R>,
    ) -> Result<ControlFlow<R, Row>, Failure> {
        let (transactions, mut writes) = (self.transactions, Vec::new());
        if self.looks_first || self.writer.patience != Some(Duration::ZERO) && self.lock().is_contended().await? {
            let view = self.view(if self.is_latest { Timestamp::MAX } else { self.snapshot });
            let found = transactions.get_with(&view, self.key, |row| change(Some(row), &mut writes)).await?;
            let reply = found.unwrap_or_else(|| change(None, &mut writes))?;
            if writes.is_empty() {
                transactions.unlock(&self.writer, self.key);
                self.move_snapshot(self.snapshot)?;
                return boxed(self.check_owned()).await.map(|()| ControlFlow::Break(reply));
            }
        }
        let mode = self.lock().mode_for(&writes);
        Ok(ControlFlow::Continue(match self.try_read(mode)? {
            Some(row) => row,
            None => Row::Copy(boxed(self.read(mode)).await?),
        }))
    }

    fn lock(&self) -> WriteLock<'_> {
        WriteLock { transactions: self.transactions, writer: &self.writer, key: self.key }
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
    fn try_read(&mut self, mode: LockMode) -> Result<Option<Row>, Failure> {
        let (transactions, key) = (self.transactions, self.key);
        if self.lock().try_acquire(mode)?.is_some() {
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
    async fn read(&mut self, mode: LockMode) -> Result<Option<Vec<u8>>, Failure> {
        let transactions = self.transactions;
        self.lock().acquire(mode).await?;
        let locked_at = transactions.lock(&self.writer, self.key, self.snapshot, self.may_move).await?;
        self.move_snapshot(locked_at)?;
        let value = transactions.get(&self.view(self.snapshot), self.key).await?;
        self.check_owned().await.map(|()| value)
    }

    /// Fails unless this tablet owned the row that was read.
    async fn check_owned(&self) -> Result<(), Failure> {
        let (transactions, keys) = (self.transactions, [self.key.to_vec()]);
        transactions.check_read(&self.view(self.snapshot), &keys).await?;
        if self.is_latest {
            // The key may have moved to another tablet later than this one's clock, and have been written there.
            transactions.check_read(&self.view(Timestamp::MAX), &keys).await?;
        }
        Ok(())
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
