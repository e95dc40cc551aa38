//! The locks that the attempts of the running statement hold.
//!
//! An attempt keeps the locks of the earlier ones, which therefore precede its snapshot. It may take others as well, and only after
//! those can it read outdated rows (`granted.rs`).

use crate::base::{
    hash::{self, HashSet},
    ids::TableId,
    lock_mode::{LockMode, RowLockMode},
};

/// Further locks count as new each time.
const LOCKS_MAX: usize = 1 << 16;

/// A hash of a lock's target and mode.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct LockId(u64);

impl LockId {
    pub fn of_row(key: &[u8], mode: RowLockMode) -> LockId {
        LockId(hash::bytes(key) ^ mode as u64)
    }

    pub fn of_table(table: TableId, mode: LockMode) -> LockId {
        LockId(hash::bytes(&table.0.to_le_bytes()) ^ mode as u64)
    }
}

#[derive(Default)]
pub(crate) struct StatementLocks {
    held: HashSet<LockId>,
    /// The same locks in the order of their grants, with their statement numbers.
    grants: Vec<(u32, LockId)>,
}

impl StatementLocks {
    /// Returns whether the lock is new.
    pub fn insert(&mut self, lock: LockId, statement: u32) -> bool {
        let is_new = !self.held.contains(&lock);
        if is_new && self.grants.len() < LOCKS_MAX {
            self.held.insert(lock);
            self.grants.push((statement, lock));
        }
        is_new
    }

    /// Forgets the locks from a statement number on.
    pub fn remove_since(&mut self, first: u32) {
        while let Some((_, lock)) = self.grants.pop_if(|(statement, _)| *statement >= first) {
            self.held.remove(&lock);
        }
    }
}
