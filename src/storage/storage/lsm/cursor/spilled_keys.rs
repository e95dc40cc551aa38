//! The keys of the provisional versions in a tree, so that a commit or a rollback changes only those keys in the gaps and other caches of
//! scans. Without them it must end every gap that it may have written, such as one that was joined to an idle transaction's many writes.
//!
//! Invariant: each key of an open version after `floor` is listed under that version, or its index is, or its transaction's [`Evicted`]
//! has the version and the index.

use super::{
    eviction::{BYTES_MAX, key_cost},
    gaps::index_of,
};
use crate::base::time::Timestamp;
use crate::storage::lsm::retention::{Provisional, Resolution, WriterSet};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// A version with more gives up the keys of its largest index. So many rows are no short queue.
const VERSION_BYTES_MAX: usize = 32 << 10;
/// More indexes of one [`Evicted`] become one range.
const EVICTED_INDEXES_MAX: usize = 32;

/// What one version, or several, have written.
#[derive(Default)]
struct Written {
    keys: Vec<Box<[u8]>>,
    /// The indexes whose keys are not listed.
    indexes: Vec<RangeInclusive<u64>>,
    bytes: usize,
}

fn key_bytes(key: &[u8]) -> usize {
    size_of::<Box<[u8]>>() + key_cost(key.len())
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

/// The indexes in which one transaction's keys were evicted, each with the newest version that has lost some.
#[derive(Clone, Default)]
struct Evicted(Vec<(RangeInclusive<u64>, Timestamp)>);

impl Evicted {
    fn add(&mut self, indexes: RangeInclusive<u64>, version: Timestamp) {
        let (mut first, mut last, mut newest) = (*indexes.start(), *indexes.end(), version);
        let is_full = self.0.len() == EVICTED_INDEXES_MAX && self.0.iter().all(|(known, _)| *known != indexes);
        for (known, at) in self.0.extract_if(.., |(known, _)| is_full || *known == indexes) {
            (first, last, newest) = (first.min(*known.start()), last.max(*known.end()), newest.max(at));
        }
        self.0.push((first..=last, newest));
    }
}

/// About the most that each may keep, so that all fit into the budget.
fn fair_share(sizes: impl Iterator<Item = usize> + Clone, budget: usize) -> usize {
    let mut share = budget;
    while sizes.clone().map(|size| size.min(share)).sum::<usize>() > budget {
        share = share / 8 * 7;
    }
    share
}

/// The keys of one tree's provisional versions, by timestamp.
#[derive(Default)]
pub struct SpilledKeys {
    versions: BTreeMap<Timestamp, (WriterSet, Written)>,
    evicted: BTreeMap<WriterSet, Evicted>,
    floor: Timestamp,
    bytes: usize,
    /// The number of the last decision whose keys were taken.
    taken: u64,
}

/// An entry of `SpilledKeys::versions` without its keys. The nodes of a B-tree may be half empty.
const VERSION_BYTES: usize = 2 * size_of::<(Timestamp, WriterSet, Written)>();

impl SpilledKeys {
    /// The tree was opened with versions up to `floor`.
    pub fn after(floor: Timestamp) -> SpilledKeys {
        SpilledKeys { floor, ..SpilledKeys::default() }
    }

    fn add(&mut self, (version, writer): (Timestamp, WriterSet), add: impl FnOnce(&mut Written)) {
        if version <= self.floor {
            return;
        }
        let (_, written) = self.versions.entry(version).or_insert_with(|| {
            self.bytes += VERSION_BYTES;
            (writer, Written::default())
        });
        self.bytes -= written.bytes;
        add(written);
        self.bytes += written.bytes;
        if self.bytes > BYTES_MAX {
            while self.bytes > BYTES_MAX / 4 * 3 {
                self.evict();
            }
        }
    }

    /// Transactions get equal shares of the memory, and so do the indexes of each. The oldest keys beyond a share are evicted.
    fn evict(&mut self) {
        // The entry of a version goes with its last key.
        let cost = |key: &[u8], keys: usize| key_bytes(key) + VERSION_BYTES.div_ceil(keys);
        let mut usage = BTreeMap::<WriterSet, (usize, BTreeMap<u64, usize>)>::new();
        for (writer, Written { keys, bytes, .. }) in self.versions.values() {
            let (total, by_index) = usage.entry(*writer).or_default();
            *total += VERSION_BYTES + bytes;
            keys.iter().for_each(|key| *by_index.entry(index_of(key)).or_default() += cost(key, keys.len()));
        }
        let share = fair_share(usage.values().map(|(total, _)| *total), BYTES_MAX / 8 * 5);
        let large = usage.into_iter().filter(|(_, (total, _))| *total > share);
        let mut large = BTreeMap::from_iter(
            large.map(|(writer, (_, sums))| (writer, (fair_share(sums.values().copied(), share), sums))),
        );
        self.versions.retain(|version, (writer, written)| {
            let Some((share, sums)) = large.get_mut(writer) else { return true };
            let (keys, mut lost) = (written.keys.len(), std::mem::take(&mut written.indexes));
            written.keys.retain(|key| {
                let index = index_of(key);
                let Some(sum) = sums.get_mut(&index).filter(|sum| **sum > *share) else { return true };
                *sum -= cost(key, keys);
                lost.push(index..=index);
                false
            });
            lost.into_iter().for_each(|indexes| self.evicted.entry(*writer).or_default().add(indexes, *version));
            written.keys.shrink_to_fit();
            written.bytes = written.keys.iter().map(|key| key_bytes(key)).sum();
            !written.keys.is_empty()
        });
        self.bytes = self.versions.values().map(|(_, written)| VERSION_BYTES + written.bytes).sum();
    }

    /// Frees the oldest versions if they are decided. A follower's tree gets no notice of decisions, so it never takes them.
    pub fn forget_decided(&mut self, provisional: &Provisional) {
        while let Some(oldest) = self.versions.first_entry()
            && provisional.get(*oldest.key()) != Some(Resolution::Open)
        {
            let (version, (_, written)) = oldest.remove_entry();
            (self.floor, self.bytes) = (self.floor.max(version), self.bytes - VERSION_BYTES - written.bytes);
        }
    }

    pub fn note_key(&mut self, version: Timestamp, writer: WriterSet, key: &[u8]) {
        self.add((version, writer), |written| written.add_key(key));
    }

    /// The version has unknown keys in these indexes.
    pub fn note_indexes(&mut self, version: Timestamp, indexes: RangeInclusive<u64>, provisional: &Provisional) {
        self.add((version, provisional.writers().of(version)), |written| written.add_indexes(indexes));
    }

    /// Removes the decided versions, and returns what they have written.
    pub fn take_decided(&mut self, provisional: &Provisional) -> Decisions {
        let (mut committed, mut undone) = (Written::default(), Written::default());
        let is_decided = |version: &Timestamp, _: &mut _| provisional.get(*version) != Some(Resolution::Open);
        for (version, (_, mut written)) in self.versions.extract_if(.., is_decided) {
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
        let (writers, mut evicted) = (provisional.writers_decided_after(after), Vec::new());
        self.evicted.retain(|writer, versions| {
            evicted.extend(writer.may_overlap(writers).then(|| versions.clone()));
            !provisional.writers().still_open(*writer).is_empty()
        });
        Decisions { committed: committed.sorted(), undone: undone.sorted(), evicted, floor: self.floor, writers, after }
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
    /// Those of the decided transactions.
    evicted: Vec<Evicted>,
    floor: Timestamp,
    pub writers: WriterSet,
    /// The number of the last decision of the notice before.
    pub after: u64,
}

impl Decisions {
    /// The newest version whose keys in this index the tree may have forgotten.
    fn floor_of(&self, index: u64) -> Timestamp {
        let evicted = self.evicted.iter().flat_map(|it| &it.0).filter(|(indexes, _)| indexes.contains(&index));
        evicted.fold(self.floor, |floor, (_, newest)| floor.max(*newest))
    }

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
        if checked >= self.after && self.committed.lists(index) { self.floor_of(index) } else { Timestamp::MAX }
    }

    /// Whether [`Decisions::undone`] has the keys in this index of all versions from `first` on that were rolled back after the
    /// decision `checked`.
    pub fn lists_undone(&self, first: Timestamp, index: u64, checked: u64) -> bool {
        checked >= self.after && self.undone.lists(index) && first > self.floor_of(index)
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
    use crate::{base::ids::TransactionId, storage::lsm::tests::row_key};

    /// A scan that was open during a commit may record its condition after the notice.
    #[test]
    fn a_notice_lists_only_the_commits_since_the_last_one() {
        let (mut spilled, mut provisional, key) = (SpilledKeys::default(), Provisional::default(), row_key(1, 0));
        spilled.note_key(Timestamp(5), WriterSet::UNKNOWN, &key);
        provisional.set(Timestamp(5), Resolution::Committed(Timestamp(6)));
        let [first, second] = [(); 2].map(|()| spilled.take_decided(&provisional));
        assert!(first.has_committed(&key) && !second.has_committed(&key) && spilled.bytes() == 0);
        let listed =
            [(&first, 0), (&second, 0), (&second, 1)].map(|(it, checked)| it.listed_after(index_of(&key), checked));
        assert_eq!(listed, [Timestamp::MIN, Timestamp::MAX, Timestamp::MIN]);
        assert_eq!([0, 1].map(|checked| second.lists_undone(Timestamp(7), index_of(&key), checked)), [false, true]);
    }

    #[test]
    fn a_transaction_gets_no_more_memory_for_writing_many_indexes() {
        let (mut spilled, mut provisional) = (SpilledKeys::default(), Provisional::default());
        for version in (10..40).map(Timestamp) {
            provisional.open(version, TransactionId(version.0.min(11)));
            let tables = if version.0 == 10 { 1..2 } else { 2..102 };
            let keys =
                tables.clone().flat_map(|table| (0..500 / tables.len() as u64).map(move |row| row_key(table, row)));
            keys.for_each(|key| spilled.note_key(version, provisional.writers().of(version), &key));
        }
        assert!(spilled.bytes() <= BYTES_MAX && spilled.evicted.len() == 1);
        provisional.set(Timestamp(10), Resolution::Committed(Timestamp(50)));
        assert_eq!(spilled.take_decided(&provisional).committed().count(), 500);
    }

    #[test]
    fn many_evicted_indexes_become_one_range_with_their_newest_version() {
        let mut evicted = Evicted::default();
        let indexes = (0..EVICTED_INDEXES_MAX as u64).map(|number| 10 + 2 * number);
        indexes.clone().chain(indexes).for_each(|index| evicted.add(index..=index, Timestamp(1000 - index)));
        assert_eq!((evicted.0.len(), &evicted.0[1]), (EVICTED_INDEXES_MAX, &(12..=12, Timestamp(988))));
        evicted.add(5..=6, Timestamp(7));
        assert_eq!(evicted.0, [(5..=72, Timestamp(990))]);
    }

    /// A rollback to a savepoint comes first. A follower may also miss more decisions than the tree remembers.
    #[test]
    fn a_commit_has_the_indexes_of_its_evicted_versions() {
        for missed in [0, 100] {
            let (mut spilled, mut provisional) = (SpilledKeys::default(), Provisional::default());
            let [loaded, listed, other] = [1, 2, 3].map(|table| index_of(&row_key(table, 0)));
            let versions = Vec::from_iter((10..3000).map(Timestamp));
            versions.iter().for_each(|version| provisional.open(*version, TransactionId(1)));
            spilled.note_indexes(versions[0], loaded..=loaded, &provisional);
            versions.iter().for_each(|at| spilled.note_key(*at, provisional.writers().of(*at), &row_key(2, at.0)));
            let others = Vec::from_iter((5000..5000 + missed).map(Timestamp));
            others.iter().for_each(|version| provisional.open(*version, TransactionId(2)));
            provisional.set_all(&versions[2900..], Resolution::Aborted);
            spilled.take_decided(&provisional);
            provisional.set_all(&versions[..2900], Resolution::Committed(Timestamp(4000)));
            others.iter().for_each(|version| provisional.set(*version, Resolution::Aborted));
            let decisions = spilled.take_decided(&provisional);
            let lacks_keys = [loaded, listed, other].map(|index| decisions.listed_after(index, 1) >= versions[0]);
            assert_eq!((lacks_keys, spilled.evicted.len()), ([true, true, false], 0));
        }
    }
}
