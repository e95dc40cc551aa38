//! The lock of a key that a statement is going to write.
//!
//! Another transaction holds a key through the lock table, or through an open version once it has spilled (`spill.rs`).
//!
//! Invariant: a writer that waits for a key keeps only those modes of it that its earlier writes and explicit locks need. Any other
//! mode would deadlock with the holder's next write of that key.

use super::{
    Failure, Transactions,
    buffer::Own,
    locks::Acquired,
    pending::{Pending, key_hash},
    row_locks::key_share_marker,
    state::State,
    write::{Obstacle, Writer},
};
use crate::{
    base::{
        ids::{IndexId, TransactionId},
        key,
        lock_mode::{LockMode, LockModes},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    storage::lsm::{Newest, Resolution},
};
use std::iter::once;

/// A statement's request for the lock of one key.
#[derive(Clone, Copy)]
pub struct WriteLock<'a> {
    pub transactions: &'a Transactions,
    pub writer: &'a Writer,
    pub key: &'a [u8],
}

impl WriteLock<'_> {
    /// The mode that these writes need of the key.
    pub fn mode_for(self, writes: &[Write]) -> LockMode {
        LockMode::of_write(writes.iter().any(|write| write.value().is_none() && write.key == self.key))
    }

    /// Whether another open transaction holds the key in any mode.
    pub async fn is_contended(self) -> Result<bool, Failure> {
        let (hash, strongest) = (key_hash(self.key), LockMode::of_write(true));
        let is_other = |holder: TransactionId| holder != self.writer.transaction;
        let is_locked = self.transactions.0.state.borrow().locks.holders_against(hash, strongest).any(is_other);
        Ok(is_locked || self.foreign_version().await?.is_some())
    }

    /// Takes the lock, once no other transaction has an uncommitted write of the key.
    pub async fn acquire(self, mode: LockMode) -> Result<(), Failure> {
        loop {
            let obstacle = match self.try_acquire(mode)? {
                None => self.foreign_version().await?.map(Obstacle::Version),
                obstacle => obstacle,
            };
            let Some(obstacle) = obstacle else { return Ok(()) };
            self.wait_for(obstacle).await?;
        }
    }

    /// Takes the lock in the lock table, or gives what to wait for.
    #[inline]
    pub(super) fn try_acquire(self, mode: LockMode) -> Result<Option<Obstacle>, Failure> {
        let mut state = self.transactions.0.state.borrow_mut();
        self.writer.open(&mut state)?;
        take_lock(&mut state, self.writer, self.key, mode)
    }

    /// Waits for an obstacle. The caller must take the lock and check the newest version again afterwards.
    pub(super) async fn wait_for(self, obstacle: Obstacle) -> Result<(), Failure> {
        if matches!(obstacle, Obstacle::Lock(..) | Obstacle::Version(_)) {
            self.transactions.unlock(self.writer, self.key);
        }
        self.transactions.wait_for(self.writer, obstacle).await
    }

    /// The newest version of the key, if it belongs to another open transaction.
    async fn foreign_version(self) -> Result<Option<Timestamp>, Failure> {
        let provisional = &self.transactions.0.retained.retention.provisional;
        if provisional.borrow().is_empty() {
            return Ok(None);
        }
        let Newest::Version { at, .. } = self.transactions.newest(self.key).await? else { return Ok(None) };
        let is_own = self.writer.open(&mut self.transactions.0.state.borrow_mut())?.own.binary_search(&at).is_ok();
        let is_open = provisional.borrow().get(at) == Some(Resolution::Open);
        Ok((is_open && !is_own).then_some(at))
    }

    /// For an insert that has met a lock: fails if the key has a value and its holders have only locked it.
    pub(super) async fn check_duplicate(self) -> Result<(), Failure> {
        let WriteLock { transactions, writer, key } = self;
        let newest = transactions.newest(key).await?;
        let is_pending = transactions.busy(once(key), None, false).is_some();
        let mut state = transactions.0.state.borrow_mut();
        let is_live = matches!(newest, Newest::Version { live: true, .. });
        if !is_live || is_pending || is_buffered(&state, key) {
            return Ok(());
        }
        let open = writer.open(&mut state)?;
        if transactions.check_place(key, open.snapshot)?.is_none() {
            transactions.check(key, newest, open.snapshot, true, &open.own)?;
        }
        Ok(())
    }
}

/// Whether a write is that of a row, and not of an index entry.
#[inline]
pub(super) fn is_row(write: &Write) -> bool {
    key::split(&write.key).is_none_or(|(_, index, ..)| index == IndexId::PRIMARY)
}

/// Locks the rows that get a new primary key. Their index entries are written first, and the holder of a row may need those.
pub(super) async fn lock_moved_rows(
    transactions: &Transactions,
    writer: &Writer,
    writes: &[Write],
) -> Result<(), Failure> {
    for write in writes.iter().filter(|write| write.kind == WriteKind::Delete && is_row(write)) {
        WriteLock { transactions, writer, key: &write.key }.acquire(mode_of(write)).await?;
        transactions.0.env.yield_if_needed().await;
    }
    Ok(())
}

/// Whether an open transaction has a write of the key in its buffer.
pub(super) fn is_buffered(state: &State, key: &[u8]) -> bool {
    let writes = |holder| state.open.get(&holder).is_some_and(|open| open.buffer.newest(key) != Own::Nothing);
    state.locks.holders_against(key_hash(key), LockMode::RowShare).any(writes)
}

/// The mode in which a write locks its key.
pub(super) fn mode_of(write: &Write) -> LockMode {
    LockMode::of_write(write.value().is_none())
}

/// Takes a key's lock in a mode, or gives what to wait for.
pub(super) fn acquire(
    state: &mut State,
    writer: &Writer,
    key: &[u8],
    mode: LockMode,
) -> Result<Option<Obstacle>, Failure> {
    let hash = key_hash(key);
    let acquired = state.locks.acquire(hash, writer.transaction, mode);
    let open = writer.open(state)?;
    open.log_for_undo(writer.statement, key);
    match acquired {
        Acquired::Busy => return Ok(Some(Obstacle::Lock(hash, mode))),
        Acquired::Taken => open.claims.push(hash),
        Acquired::Held => {}
    }
    state.note_grants();
    Ok(None)
}

/// The same, and then gives the commit of an earlier holder that is still under way.
pub(super) fn take_lock(
    state: &mut State,
    writer: &Writer,
    key: &[u8],
    mode: LockMode,
) -> Result<Option<Obstacle>, Failure> {
    if let Some(obstacle) = acquire(state, writer, key, mode)? {
        return Ok(Some(obstacle));
    }
    let others = |pending: &Pending| pending.transaction != Some(writer.transaction);
    let mut pending = state.pending.on_key(key, others);
    if pending.is_none() && mode == LockMode::AccessExclusive && !state.pending.is_empty() {
        pending = state.pending.on_key(&key_share_marker(key), others);
    }
    Ok(pending.map(|pending| Obstacle::Commit(pending.gate())))
}

/// Leaves an open transaction these modes of a lock, if it holds that.
pub(super) fn reduce_lock(state: &mut State, transaction: TransactionId, hash: u64, kept: LockModes) {
    // Under a table lock most keys are not locked at all, and each would search all claims.
    if state.locks.modes_of(hash, transaction) == kept {
        return;
    }
    let Some(open) = state.open.get_mut(&transaction) else { return };
    let Some(claim) = open.claims.iter().rposition(|claim| *claim == hash) else { return };
    if kept.is_empty() {
        open.claims.swap_remove(claim);
    }
    state.locks.reduce(hash, transaction, kept);
    state.note_grants();
}
