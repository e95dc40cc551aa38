//! SKIP LOCKED for a change that commits in one step (`row_commit.rs`), and therefore takes no lock.

use super::{Broken, Transactions, pending::key_hash, row_locks::key_share_marker};
use crate::{
    base::{lock_mode::LockMode, time::Timestamp},
    storage::lsm::{Newest, Resolution},
};

/// The locking clause of a statement that has found its rows at a snapshot.
#[derive(Clone, Copy)]
pub struct Claim {
    pub mode: LockMode,
    pub snapshot: Timestamp,
}

/// What a [`Claim`] finds.
pub enum RowState {
    /// The row could be locked now, and is as it was at the snapshot.
    Free,
    /// Another transaction holds the row, or has changed it since the snapshot.
    Taken,
    /// The statement needs a transaction to find out.
    Unknown,
}

impl Claim {
    /// [`Claim::state`] of a row that may be on the disk.
    pub async fn read_state(self, transactions: &Transactions, key: &[u8]) -> RowState {
        let state = self.state(transactions, key);
        if matches!(state, RowState::Unknown) && transactions.newest(key).await.is_ok() {
            return self.state(transactions, key);
        }
        state
    }

    /// It holds until the caller yields.
    pub fn state(self, transactions: &Transactions, key: &[u8]) -> RowState {
        if transactions.check_accepts().is_err() || !matches!(transactions.check_place(key, self.snapshot), Ok(None)) {
            return RowState::Unknown;
        } else if transactions.is_broken(Broken::ClaimsTakenRows) {
            return RowState::Free;
        }
        let state = transactions.0.state.borrow();
        // Such a commit may have been acknowledged before the statement began, so it is no reason to skip the row.
        if state.pending.on_key(key, |pending| pending.proposed <= self.snapshot).is_some() {
            return RowState::Unknown;
        }
        let is_locked = state.locks.holders_against(key_hash(key), self.mode).next().is_some();
        if is_locked || state.pending.newest_commit(key).is_some() {
            return RowState::Taken;
        }
        let is_pending = |key: &[u8]| state.pending.on_key(key, |_| true).is_some();
        if !state.pending.is_empty() && (is_pending(key) || is_pending(&key_share_marker(key))) {
            return RowState::Unknown;
        }
        let Ok(Newest::Version { at, live }) = transactions.0.lsm.newest_cached(key) else { return RowState::Unknown };
        let resolution = transactions.0.retained.retention.provisional.borrow().get(at);
        match resolution.unwrap_or(Resolution::Committed(at)) {
            Resolution::Open => RowState::Taken,
            Resolution::Committed(at) if at > self.snapshot => RowState::Taken,
            Resolution::Committed(_) if live => RowState::Free,
            Resolution::Committed(_) | Resolution::Aborted => RowState::Unknown,
        }
    }
}
