//! The keys of the provisional versions in a tree, so that their commit cuts only those keys out of the gaps, piles and empty ranges.
//! Without them it must end every one whose condition overlaps its time, such as that of an idle transaction's many writes.
//!
//! Invariant: each key of an open version after `floor` is listed under that version, or its index is.

use super::{gaps::index_of, layers::BYTES_MAX};
use crate::base::time::Timestamp;
use crate::storage::lsm::memtable::{MemoryCursor, Memtable};
use crate::storage::lsm::retention::{Provisional, Resolution};
use std::{collections::BTreeMap, ops::RangeInclusive, rc::Rc};

/// A version with more gives up the keys of its largest index. So many rows are no short queue.
const VERSION_BYTES_MAX: usize = 32 << 10;
/// A larger load lists only its indexes.
const LOADED_KEYS_MAX: usize = 512;

/// What one version, or some commits, have written.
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
}

/// See the module.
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
            (self.floor, self.bytes) = (version, self.bytes - VERSION_BYTES - written.bytes);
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

    /// The version has unknown keys from `first` to `last`.
    pub fn note_span(&mut self, version: Timestamp, (first, last): (&[u8], &[u8])) {
        self.add(version, |written| written.add_indexes(index_of(first)..=index_of(last)));
    }

    /// A loaded memtable is installed, whose keys lie in `span`.
    pub fn note_bulk(&mut self, memtable: &Rc<Memtable>, span: (&[u8], &[u8])) {
        if memtable.len() > LOADED_KEYS_MAX {
            return memtable.provisionals().into_iter().for_each(|version| self.note_span(version, span));
        }
        let mut cursor = MemoryCursor::new(memtable.clone());
        cursor.seek(&[], Timestamp::MAX);
        while let Some(entry) = cursor.entry() {
            self.note_key(entry.timestamp, entry.key);
            cursor.advance();
        }
    }

    /// Removes the decided versions, and returns what the committed ones have written.
    pub fn take_commits(&mut self, provisional: &Provisional) -> Commits {
        let after = std::mem::replace(&mut self.taken, provisional.last_decision());
        let mut commits = Commits { keys: Vec::new(), indexes: Vec::new(), floor: self.floor, after };
        let is_decided = |version: &Timestamp, _: &mut Written| provisional.get(*version) != Some(Resolution::Open);
        for (version, mut written) in self.versions.extract_if(.., is_decided) {
            self.bytes -= VERSION_BYTES + written.bytes;
            if provisional.get(version) != Some(Resolution::Aborted) {
                commits.keys.append(&mut written.keys);
                commits.indexes.append(&mut written.indexes);
            }
        }
        commits.keys.sort_unstable();
        commits.keys.dedup();
        commits.indexes.sort_unstable_by_key(|indexes| (*indexes.start(), *indexes.end()));
        commits.indexes.dedup();
        commits
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// What the commits since the last notice of decisions have written.
pub struct Commits {
    /// In order.
    pub keys: Vec<Box<[u8]>>,
    indexes: Vec<RangeInclusive<u64>>,
    floor: Timestamp,
    after: u64,
}

impl Commits {
    /// In this index, `keys` has those of all later versions that were committed after the decision `checked`.
    pub fn listed_after(&self, index: u64, checked: u64) -> Timestamp {
        let is_listed = checked >= self.after && !self.indexes.iter().any(|indexes| indexes.contains(&index));
        if is_listed { self.floor } else { Timestamp::MAX }
    }

    pub fn has(&self, key: &[u8]) -> bool {
        self.keys.binary_search_by(|listed| listed[..].cmp(key)).is_ok()
    }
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
        let [first, second] = [(); 2].map(|()| spilled.take_commits(&provisional));
        assert!(first.has(&key) && !second.has(&key) && spilled.bytes() == 0);
        let listed =
            [(&first, 0), (&second, 0), (&second, 1)].map(|(it, checked)| it.listed_after(index_of(&key), checked));
        assert_eq!(listed, [Timestamp::MIN, Timestamp::MAX, Timestamp::MIN]);
    }
}
