//! Which rows were deleted lately, so that a recheck can tell an updated row from another row that has taken its key.
//!
//! The tree cannot tell: a delete and an insert in one transaction leave a single version. So the leader lists the hashes of deleted keys
//! with their commit times. Where it has no list, it suspects all rows of a group of storages. It never misses a deleted row.

use super::{Failure, KeyState, Transactions, pending::key_hash};
use crate::base::{
    hash::HashSet,
    ids::{IndexId, StorageId},
    key,
    time::Timestamp,
};
use std::num::NonZeroU64;

const GROUPS: usize = u64::BITS as usize;
/// The deletes that a tablet lists, at 16 bytes each, and those of one transaction.
const LISTED_MAX: usize = 16 << 10;
const LISTED_PER_TRANSACTION_MAX: usize = 4 << 10;

fn group_of(storage: StorageId) -> usize {
    storage.0 as usize % GROUPS
}

/// The hash of a row's key, with the group of its storage in the lowest bits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct RowHash(NonZeroU64);

impl RowHash {
    /// `None` for an index entry.
    fn of(key: &[u8]) -> Option<RowHash> {
        let (storage, IndexId::PRIMARY, ..) = key::split(key)? else { return None };
        NonZeroU64::new(((key_hash(key) | 1) << GROUPS.ilog2()) | group_of(storage) as u64).map(RowHash)
    }

    fn group(self) -> usize {
        self.0.get() as usize % GROUPS
    }
}

/// The rows that a transaction has deleted. A single one takes no allocation.
#[derive(Default)]
pub struct Deleted {
    first: Option<RowHash>,
    others: Vec<RowHash>,
    /// The groups in which it may have deleted any row, as bits.
    unlisted: u64,
}

impl Deleted {
    /// Any row, as for a transaction of an earlier leader.
    pub const UNKNOWN: Deleted = Deleted { first: None, others: Vec::new(), unlisted: u64::MAX };

    /// Any row of one storage.
    pub fn within(storage: StorageId) -> Deleted {
        Deleted { unlisted: 1 << group_of(storage), ..Deleted::default() }
    }

    /// The keys without a value.
    #[inline]
    pub fn among<'w>(changes: impl Iterator<Item = (&'w [u8], Option<&'w [u8]>)>) -> Deleted {
        let mut deleted = Deleted::default();
        changes.filter(|(_, value)| value.is_none()).for_each(|(key, _)| deleted.add(key));
        deleted
    }

    pub fn add(&mut self, key: &[u8]) {
        let Some(row) = RowHash::of(key) else { return };
        if self.first.is_none() {
            self.first = Some(row);
        } else if self.others.len() < LISTED_PER_TRANSACTION_MAX {
            self.others.push(row);
        } else {
            self.unlisted |= 1 << row.group();
        }
    }
}

#[derive(Clone)]
struct Group {
    /// Any row may have been deleted up to this time.
    unlisted_until: Timestamp,
    /// In the order of their commits here, which is not quite that of their times.
    listed: Vec<(RowHash, Timestamp)>,
}

/// The committed deletes of a tablet.
pub struct Deletions {
    start: Timestamp,
    /// Empty before the first delete.
    groups: Vec<Group>,
    listed: usize,
}

impl Deletions {
    /// Any row may have been deleted up to `start`.
    pub fn since(start: Timestamp) -> Deletions {
        Deletions { start, groups: Vec::new(), listed: 0 }
    }

    /// Must be called before a reader can see the commit.
    #[inline]
    pub fn note(&mut self, deleted: Deleted, at: Timestamp) {
        if deleted.first.is_some() || deleted.unlisted != 0 {
            self.add(deleted, at);
        }
    }

    fn add(&mut self, Deleted { first, others, mut unlisted }: Deleted, at: Timestamp) {
        if self.groups.is_empty() {
            self.groups = vec![Group { unlisted_until: self.start, listed: Vec::new() }; GROUPS];
        }
        for row in first.into_iter().chain(others).filter(|row| unlisted & (1 << row.group()) == 0) {
            if self.listed == LISTED_MAX {
                self.make_room();
            }
            self.groups[row.group()].listed.push((row, at));
            self.listed += 1;
        }
        while unlisted != 0 {
            let until = &mut self.groups[unlisted.trailing_zeros() as usize].unlisted_until;
            *until = at.max(*until);
            unlisted &= unlisted - 1;
        }
    }

    /// Drops the older half of the longest list, so that a busy queue does not displace the deletes of other tables.
    fn make_room(&mut self) {
        let Some(group) = self.groups.iter_mut().max_by_key(|group| group.listed.len()) else { return };
        let count = group.listed.len() / 2;
        group.unlisted_until = group.listed.drain(..count).fold(group.unlisted_until, |until, (_, at)| until.max(at));
        group.listed.shrink_to_fit();
        self.listed -= count;
    }

    /// For each key, whether its row may have been deleted after the snapshot.
    fn after(&self, snapshot: Timestamp, keys: &[Vec<u8>]) -> Vec<bool> {
        let rows = Vec::from_iter(keys.iter().map(|key| RowHash::of(key)));
        let until = |row: &RowHash| self.groups.get(row.group()).map_or(self.start, |group| group.unlisted_until);
        let mut stayed: HashSet<RowHash> =
            rows.iter().flatten().copied().filter(|row| until(row) <= snapshot).collect();
        let asked = rows.iter().flatten().fold(0_u64, |groups, row| groups | (1 << row.group()));
        let groups = self.groups.iter().enumerate().filter(|(number, _)| asked & (1 << *number) != 0);
        for (row, _) in groups.flat_map(|(_, group)| &group.listed).filter(|(_, at)| *at > snapshot) {
            stayed.remove(row);
        }
        rows.iter().map(|row| row.is_none_or(|row| !stayed.contains(&row))).collect()
    }
}

/// Marks those of some locked rows as skipped that may have been deleted after the snapshot, here or before their partition moved.
pub fn find_deleted(
    transactions: &Transactions,
    snapshot: Timestamp,
    keys: &[Vec<u8>],
) -> Result<Vec<KeyState>, Failure> {
    transactions.check_accepts()?;
    let is_deleted = transactions.0.state.borrow().deletions.after(snapshot, keys);
    let state = |(key, is_deleted): (&Vec<u8>, bool)| {
        if is_deleted || transactions.check_place(key, snapshot).is_err() {
            KeyState::Skipped
        } else {
            KeyState::Locked
        }
    };
    Ok(keys.iter().zip(is_deleted).map(state).collect())
}
