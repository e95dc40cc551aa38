//! The keys of the provisional versions in a tree, so that a commit or a rollback changes only those keys in the gaps and other caches of
//! scans. Without them it must end every gap whose condition overlaps its time, such as that of an idle transaction's many writes.
//!
//! Invariant: each key of an open version after `floor` is listed under that version, or its index is.

use super::{gaps::index_of, layers::BYTES_MAX};
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::{Provisional, Resolution};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// A version with more gives up the keys of its largest index. So many rows are no short queue.
const VERSION_BYTES_MAX: usize = 32 << 10;

/// What one version, or several, have written.
#[derive(Default)]
struct Written {
    keys: Vec<Box<[u8]>>,
    /// The indexes whose keys are not listed.
    indexes: Vec<RangeInclusive<u64>>,
    bytes: usize,
}

fn key_bytes(key: &[u8]) -> usize {
    size_of::<Box<[u8]>>() + key.len()
}

impl Written {
    fn add_key(&mut self, key: &[u8]) {
        // A batch is in the order of its keys.
        if self.indexes.last().is_some_and(|last| last.contains(&index_of(key))) {
            return;
        }
        self.keys.push(key.into());
        self.bytes += key_bytes(key);
        if self.bytes > VERSION_BYTES_MAX {
            let by_index = self.keys.chunk_by(|one, other| index_of(one) == index_of(other));
            let largest = by_index.max_by_key(|keys| keys.iter().map(|key| key_bytes(key)).sum::<usize>());
            let index = largest.map_or(0, |keys| index_of(&keys[0]));
            self.add_indexes(index..=index);
        }
    }

    fn add_indexes(&mut self, indexes: RangeInclusive<u64>) {
        let unlisted = self.keys.extract_if(.., |key| indexes.contains(&index_of(key)));
        self.bytes -= unlisted.map(|key| key_bytes(&key)).sum::<usize>();
        self.keys.shrink_to_fit();
        self.bytes += size_of_val(&indexes);
        self.indexes.push(indexes);
    }

    /// Whether it has all its keys in this index.
    fn lists(&self, index: u64) -> bool {
        !self.indexes.iter().any(|indexes| indexes.contains(&index))
    }

    fn sorted(mut self) -> Written {
        self.keys.sort_unstable();
        self.keys.dedup();
        self.indexes.sort_unstable_by_key(|indexes| (*indexes.start(), *indexes.end()));
        self.indexes.dedup();
        self
    }
}

/// The keys of one tree's provisional versions, by timestamp.
#[derive(Default)]
pub struct SpilledKeys {
    versions: BTreeMap<Timestamp, Written>,
    floor: Timestamp,
    bytes: usize,
    /// The number of the last decision whose keys were taken.
    taken: u64,
}

/// An entry of `SpilledKeys::versions` without its keys. The nodes of a B-tree may be half empty.
const VERSION_BYTES: usize = 2 * size_of::<(Timestamp, Written)>();

impl SpilledKeys {
    /// The tree was opened with versions up to `floor`.
    pub fn after(floor: Timestamp) -> SpilledKeys {
        SpilledKeys { floor, ..SpilledKeys::default() }
    }

    fn add(&mut self, version: Timestamp, add: impl FnOnce(&mut Written)) {
        if version <= self.floor {
            return;
        }
        let written = self.versions.entry(version).or_insert_with(|| {
            self.bytes += VERSION_BYTES;
            Written::default()
        });
        self.bytes -= written.bytes;
        add(written);
        self.bytes += written.bytes;
        while self.bytes > BYTES_MAX {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some((version, written)) = self.versions.pop_first() {
            (self.floor, self.bytes) = (self.floor.max(version), self.bytes - VERSION_BYTES - written.bytes);
        }
    }

    /// Frees the oldest versions if they are decided. A follower's tree gets no notice of decisions, so it never takes them.
    pub fn forget_decided(&mut self, provisional: &Provisional) {
        let is_decided = |version: &Timestamp| provisional.get(*version) != Some(Resolution::Open);
        while self.versions.keys().next().is_some_and(is_decided) {
            self.forget_oldest();
        }
    }

    pub fn note_key(&mut self, version: Timestamp, key: &[u8]) {
        self.add(version, |written| written.add_key(key));
    }

    /// The version has unknown keys in these indexes.
    pub fn note_indexes(&mut self, version: Timestamp, indexes: RangeInclusive<u64>) {
        self.add(version, |written| written.add_indexes(indexes));
    }

    /// Removes the decided versions, and returns what they have written.
    pub fn take_decided(&mut self, provisional: &Provisional) -> Decisions {
        let (mut committed, mut undone) = (Written::default(), Written::default());
        let is_decided = |version: &Timestamp, _: &mut Written| provisional.get(*version) != Some(Resolution::Open);
        for (version, mut written) in self.versions.extract_if(.., is_decided) {
            self.bytes -= VERSION_BYTES + written.bytes;
            let all = match provisional.get(version) {
                Some(Resolution::Committed(_)) => &mut committed,
                Some(Resolution::Aborted) => &mut undone,
                // It was decided without notice, as on a follower, and its outcome is forgotten.
                Some(Resolution::Open) | None => {
                    self.floor = self.floor.max(version);
                    continue;
                }
            };
            all.keys.append(&mut written.keys);
            all.indexes.append(&mut written.indexes);
        }
        let after = std::mem::replace(&mut self.taken, provisional.last_decision());
        Decisions { committed: committed.sorted(), undone: undone.sorted(), floor: self.floor, after }
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// What the versions have written that were decided since the last notice.
pub struct Decisions {
    committed: Written,
    undone: Written,
    floor: Timestamp,
    after: u64,
}

impl Decisions {
    pub fn committed(&self) -> impl Iterator<Item = &[u8]> {
        self.committed.keys.iter().map(|key| &key[..])
    }

    /// The keys of the versions that were rolled back.
    pub fn undone(&self) -> impl Iterator<Item = &[u8]> {
        self.undone.keys.iter().map(|key| &key[..])
    }

    pub fn has_committed(&self, key: &[u8]) -> bool {
        self.committed.keys.binary_search_by(|listed| listed[..].cmp(key)).is_ok()
    }

    /// In this index, [`Decisions::committed`] has the keys of all later versions that were committed after the decision `checked`.
    pub fn listed_after(&self, index: u64, checked: u64) -> Timestamp {
        if checked >= self.after && self.committed.lists(index) { self.floor } else { Timestamp::MAX }
    }

    /// Whether [`Decisions::undone`] has the keys in this index of all versions from `first` on that were rolled back after the
    /// decision `checked`.
    pub fn lists_undone(&self, first: Timestamp, index: u64, checked: u64) -> bool {
        checked >= self.after && self.undone.lists(index) && first > self.floor
    }
}

/// How many of a transaction's versions are still open, if it has rolled back the others and not all.
pub fn kept_by_rollback(own: &[Timestamp], provisional: &Provisional) -> Option<usize> {
    let is_open = |version: &Timestamp| provisional.get(*version) == Some(Resolution::Open);
    let kept = own.iter().rposition(is_open)? + 1;
    (kept < own.len() && own[..kept].iter().all(is_open)).then_some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::lsm::tests::row_key;

    /// A scan that was open during a commit may record its condition after the notice.
    #[test]
    fn a_notice_lists_only_the_commits_since_the_last_one() {
        let (mut spilled, mut provisional, key) = (SpilledKeys::default(), Provisional::default(), row_key(1, 0));
        spilled.note_key(Timestamp(5), &key);
        provisional.set(Timestamp(5), Resolution::Committed(Timestamp(6)));
        let [first, second] = [(); 2].map(|()| spilled.take_decided(&provisional));
        assert!(first.has_committed(&key) && !second.has_committed(&key) && spilled.bytes() == 0);
        let listed =
            [(&first, 0), (&second, 0), (&second, 1)].map(|(it, checked)| it.listed_after(index_of(&key), checked));
        assert_eq!(listed, [Timestamp::MIN, Timestamp::MAX, Timestamp::MIN]);
        assert_eq!([0, 1].map(|checked| second.lists_undone(Timestamp(7), index_of(&key), checked)), [false, true]);
    }
}
