//! When rows were last deleted, so that a recheck can tell an updated row from another row that has taken its key.
//!
//! The tree cannot tell: a delete and an insert in one transaction leave a single version. So the leader keeps the latest commit time
//! for each of a few groups of storages and of keys. It may suspect a row that was not deleted, but never misses one.

use super::{Failure, KeyState, Transactions, pending::key_hash};
use crate::base::{ids::IndexId, key, time::Timestamp};

const GROUPS: usize = u64::BITS as usize;

/// The groups of a row's storage and key. `None` for an index entry.
fn groups_of(key: &[u8]) -> Option<(usize, usize)> {
    let (storage, index, ..) = key::split(key)?;
    (index == IndexId::PRIMARY).then(|| (storage.0 as usize % GROUPS, key_hash(key) as usize % GROUPS))
}

/// The groups in which a transaction has deleted rows, as bits.
#[derive(Clone, Copy, Default)]
pub struct Deleted {
    storages: u64,
    keys: u64,
}

impl Deleted {
    /// Any row, as for a transaction of an earlier leader.
    pub const UNKNOWN: Deleted = Deleted { storages: u64::MAX, keys: u64::MAX };

    pub fn add(&mut self, key: &[u8]) {
        if let Some((storage, key)) = groups_of(key) {
            self.storages |= 1 << storage;
            self.keys |= 1 << key;
        }
    }
}

/// The time of the latest committed delete in each group.
pub struct Deletions {
    storages: [Timestamp; GROUPS],
    keys: [Timestamp; GROUPS],
}

impl Deletions {
    /// Any row may have been deleted up to `start`.
    pub fn since(start: Timestamp) -> Deletions {
        Deletions { storages: [start; GROUPS], keys: [start; GROUPS] }
    }

    /// Must be called before a reader can see the commit.
    #[inline]
    pub fn note(&mut self, deleted: Deleted, at: Timestamp) {
        raise(&mut self.storages, deleted.storages, at);
        raise(&mut self.keys, deleted.keys, at);
    }
}

#[inline]
fn raise(times: &mut [Timestamp; GROUPS], mut groups: u64, at: Timestamp) {
    while groups != 0 {
        let time = &mut times[groups.trailing_zeros() as usize];
        *time = at.max(*time);
        groups &= groups - 1;
    }
}

/// Marks those of some locked rows as skipped that may have been deleted after the snapshot, here or before their partition moved.
pub fn find_deleted(
    transactions: &Transactions,
    snapshot: Timestamp,
    keys: &[Vec<u8>],
) -> Result<Vec<KeyState>, Failure> {
    transactions.check_accepts()?;
    let times = &transactions.0.state.borrow().deletions;
    let has_stayed = |key: &[u8]| {
        groups_of(key).is_some_and(|(storage, key)| times.storages[storage].min(times.keys[key]) <= snapshot)
            && transactions.check_place(key, snapshot).is_ok()
    };
    Ok(keys.iter().map(|key| if has_stayed(key) { KeyState::Locked } else { KeyState::Skipped }).collect())
}
