//! The gaps of a tree: key ranges in which scans have found only dead entries. Later scans seek past them.
//!
//! They are a cache in memory. No version is removed, so lookups, conflict checks, `latest` and compaction see all as before.
//!
//! Invariants: in a gap, no key is live at `since` or has a later or undecided version, so every write cuts its key out. The gaps of
//! an index are ordered and disjoint. An index is named by the first eight bytes of its keys.

use super::trace::Trace;
use crate::base::{hash::HashMap, time::Timestamp};
use crate::storage::lsm::head::{common_bytes, head_of};
use crate::storage::lsm::memtable::{MemoryCursor, Memtable};
use crate::storage::lsm::retention::Gone;
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::{ops::Range, rc::Rc};

/// The memory of one tree's gaps.
const BYTES_MAX: usize = 256 << 10;
/// An index is crowded with so many gaps, or with so many bytes while half of the tree's memory is in use.
const CROWDED_GAPS: usize = 768;
const CROWDED_BYTES: usize = BYTES_MAX / 16;
/// Up to so many adjacent gaps stay apart. One joined gap would be too new for a reader that is a single delete behind.
const CHAIN_MAX: usize = 12;
/// After so many splits without a scan, a write keeps only one side of a gap, so that refilling a table stays cheap.
const SPLITS_MAX: u32 = 256;
/// After so many writes without a scan that meets them, the gaps of an index are forgotten in the written partitions.
const WRITES_MAX: u64 = 1 << 16;
/// So many are enough, if the next scan then repeats at most `FORGOTTEN_ENTRIES` steps.
const WRITES_MIN: u64 = 1 << 12;
const FORGOTTEN_ENTRIES: u64 = 32;
/// The assumed entries of the narrow side of a split.
const NARROW_ENTRIES: u64 = 4;
/// A tree counts as idle after so many scans over gaps without a write.
const IDLE_SCANS: u32 = 4;
/// The end of an index's name is its partition.
pub const PARTITION_BITS: u32 = u16::BITS;

/// A reader's snapshot and the number of the tree's state that it holds, or the least of each that a gap is valid for.
#[derive(Clone, Copy)]
pub struct Moment {
    pub snapshot: Timestamp,
    /// An earlier state may have rows that compaction had removed when the gap was found.
    pub state: u64,
}

/// The keys in `start..end`.
#[derive(Clone)]
pub struct Gap {
    start: Vec<u8>,
    end: Vec<u8>,
    since: Moment,
    /// An estimate of the steps that it saves. Only a margin has none.
    entries: u64,
    /// Evictions since its last use.
    age: u32,
    /// A short scan has stepped over the entries that it saves, and no cut or compaction can have removed them since.
    is_met: bool,
}

/// Adjacent gaps that serve a reader, in the direction of its scan.
pub struct Chain<'a> {
    pub near: &'a [u8],
    pub far: &'a [u8],
    pub entries: u64,
    /// The first snapshot that all of them serve.
    pub since: Timestamp,
    /// One of its gaps is known to save steps, so a seek past it is no waste.
    pub is_met: bool,
}

impl Gap {
    pub fn new(start: &[u8], end: &[u8], since: Moment, entries: u64) -> Gap {
        Gap { start: start.to_vec(), end: end.to_vec(), since, entries, age: 0, is_met: false }
    }

    pub fn start(&self) -> &[u8] {
        &self.start
    }

    fn is_margin(&self) -> bool {
        self.entries == 0
    }

    fn bytes(&self) -> usize {
        size_of::<Gap>() + self.start.capacity() + self.end.capacity()
    }

    fn serves(&self, reader: Moment) -> bool {
        self.since.snapshot <= reader.snapshot && self.since.state <= reader.state
    }

    /// The order of eviction.
    fn rank(&self) -> (u64, &[u8]) {
        // A margin in use saves a step too.
        (self.entries.max(1).checked_shr(self.age).unwrap_or(0), &self.start)
    }

    /// Its bounds in the order in which a scan meets them.
    fn bounds(&self, forward: bool) -> (&[u8], &[u8]) {
        if forward { (&self.start, &self.end) } else { (&self.end, &self.start) }
    }

    /// Guesses its entries before and after a key. Serial keys split a gap near one bound again and again.
    fn entries_around(&self, key: &[u8]) -> (u64, u64) {
        match common_bytes(&self.start, key).cmp(&common_bytes(key, &self.end)) {
            Ordering::Greater => (self.entries.min(NARROW_ENTRIES), self.entries),
            Ordering::Less => (self.entries, self.entries.min(NARROW_ENTRIES)),
            Ordering::Equal => (self.entries.div_ceil(2), self.entries.div_ceil(2)),
        }
    }
}

/// Makes `bound` the key, or the first possible key after it.
pub fn set_bound(bound: &mut Vec<u8>, key: &[u8], is_after: bool) {
    bound.clear();
    bound.reserve_exact(key.len() + 1);
    bound.extend_from_slice(key);
    bound.extend(is_after.then_some(0_u8));
}

/// The index of the first keys that a scan from this bound can meet.
pub fn index_at(bound: &[u8], forward: bool) -> u64 {
    let is_first_of_index = bound.len() <= 8 && bound.last().is_some_and(|last| *last != 0);
    head_of(bound, 0) - u64::from(!forward && is_first_of_index)
}

/// What the names of an index's partitions have in common.
pub fn without_partition(index: u64) -> u64 {
    index >> PARTITION_BITS
}

/// The gaps of one index.
#[derive(Default)]
struct IndexGaps {
    gaps: Vec<Gap>,
    /// Since the last scan that used a gap.
    writes: u64,
    /// Since the last scan that met a dead entry. One that opens behind a gap does not show that the gap still has any.
    splits: u32,
}

impl IndexGaps {
    fn find(&self, key: &[u8]) -> Option<usize> {
        // A queue is mostly written behind all its gaps.
        let (_, earlier) = self.gaps.split_last().filter(|(last, _)| key < last.end.as_slice())?;
        let at = earlier.partition_point(|gap| gap.end.as_slice() <= key);
        (self.gaps[at].start.as_slice() <= key).then_some(at)
    }

    /// The gap in which a scan from this bound begins.
    fn find_from(&self, bound: &[u8], forward: bool) -> Option<usize> {
        if forward {
            return self.find(bound);
        }
        let at = self.gaps.partition_point(|gap| gap.end.as_slice() < bound);
        (self.gaps.get(at)?.start.as_slice() < bound).then_some(at)
    }

    /// Whether a gap begins where the one before it ends.
    fn is_adjacent(&self, next: usize) -> bool {
        (1..self.gaps.len()).contains(&next) && self.gaps[next - 1].end == self.gaps[next].start
    }

    /// The adjacent gaps around one.
    fn chain(&self, at: usize) -> Range<usize> {
        let is_break = |next: &usize| !self.is_adjacent(*next);
        (1..=at).rev().find(is_break).unwrap_or(0)..(at + 1..self.gaps.len()).find(is_break).unwrap_or(self.gaps.len())
    }

    /// Takes a key out of the gap that has it.
    fn cut(&mut self, at: usize, key: &[u8]) {
        // A margin is useful only beside its gap. Otherwise serial inserts would leave a piece between any two keys.
        let [wants_before, wants_after] = [at, at + 1].map(|next| !self.gaps[at].is_margin() || self.is_adjacent(next));
        let gap = &mut self.gaps[at];
        let (before, after) = gap.entries_around(key);
        gap.is_met = false;
        let has_before = wants_before && gap.start != key;
        let has_after = wants_after && gap.end.split_last() != Some((&0, key));
        if has_before && has_after && self.splits < SPLITS_MAX {
            let first = Gap::new(&gap.start, key, gap.since, before);
            set_bound(&mut gap.start, key, true);
            (gap.entries, self.splits) = (after, self.splits + 1);
            self.gaps.insert(at, first);
        } else if has_after && (!has_before || after >= before) {
            set_bound(&mut gap.start, key, true);
        } else if has_before {
            set_bound(&mut gap.end, key, false);
        } else {
            self.gaps.remove(at);
        }
    }

    /// The chain from `first` on.
    fn follow(&mut self, first: usize, reader: Moment, forward: bool) -> Option<Chain<'_>> {
        if !self.gaps[first].serves(reader) {
            return None;
        }
        self.writes = 0;
        let (mut last, mut entries, mut since, mut is_met) = (first, 0_u64, Timestamp::MIN, false);
        loop {
            self.gaps[last].age = 0;
            entries = entries.saturating_add(self.gaps[last].entries);
            since = since.max(self.gaps[last].since.snapshot);
            is_met |= self.gaps[last].is_met;
            let next = if forward { last + 1 } else { last.wrapping_sub(1) };
            if !self.is_adjacent(last.max(next)) || !self.gaps[next].serves(reader) {
                let (near, far) = (self.gaps[first].bounds(forward).0, self.gaps[last].bounds(forward).1);
                return Some(Chain { near, far, entries, since, is_met });
            }
            last = next;
        }
    }

    /// Adds a gap in place of what it overlaps.
    fn add(&mut self, new: Gap) {
        let from = self.gaps.partition_point(|gap| gap.end <= new.start);
        let to = self.gaps.partition_point(|gap| gap.start < new.end);
        let rest = |gap: &Gap, start: &[u8], end: &[u8]| {
            let entries = gap.entries.saturating_sub(new.entries).max(u64::from(!gap.is_margin()));
            (start < end).then(|| Gap::new(start, end, gap.since, entries))
        };
        let before = self.gaps[from..to].first().and_then(|gap| rest(gap, &gap.start, &new.start));
        let after = self.gaps[from..to].last().and_then(|gap| rest(gap, &new.end, &gap.end));
        self.gaps.splice(from..to, before.into_iter().chain([new]).chain(after));
        self.shorten_chain(from);
        (self.writes, self.splits) = (0, 0);
    }

    /// Joins adjacent gaps around one until at most `CHAIN_MAX` are left, besides the margins at their ends.
    fn shorten_chain(&mut self, at: usize) {
        let chain = self.chain(at);
        let from = chain.start + usize::from(self.gaps[chain.start].is_margin());
        let to = chain.end - usize::from(self.gaps[chain.end - 1].is_margin());
        for to in (from + CHAIN_MAX + 1..=to).rev() {
            let first = from + cheapest_join(&self.gaps[from..to]);
            let second = self.gaps.remove(first + 1);
            let gap = &mut self.gaps[first];
            gap.since.snapshot = gap.since.snapshot.max(second.since.snapshot);
            gap.since.state = gap.since.state.max(second.since.state);
            gap.is_met |= second.is_met;
            (gap.end, gap.entries, gap.age) = (second.end, gap.entries.saturating_add(second.entries), 0);
        }
    }
}

/// The first of the two neighbours to join. A reader between their times loses the older one, which matters the less, the more
/// entries are too new for that reader anyway.
fn cheapest_join(chain: &[Gap]) -> usize {
    let loss = |at: &usize| {
        let (first, second) = (&chain[*at], &chain[at + 1]);
        let (older, newer) = match first.since.snapshot.cmp(&second.since.snapshot) {
            Ordering::Less => (first, second),
            Ordering::Greater => (second, first),
            Ordering::Equal => return 0,
        };
        let later = chain.iter().filter(|gap| gap.since.snapshot > newer.since.snapshot);
        older.entries.saturating_mul(256) / later.map(|gap| gap.entries).fold(1, u64::saturating_add)
    };
    (0..chain.len() - 1).min_by_key(loss).unwrap_or(0)
}

/// The known dead key ranges of one tree, by index.
#[derive(Default)]
pub struct Gaps {
    indexes: RefCell<HashMap<u64, IndexGaps>>,
    /// Has the bit of each index with gaps, so that most others need no lookup.
    filter: Cell<u64>,
    /// At least their memory: it is only counted exactly when it passes the bound.
    bytes: Cell<usize>,
    pub trace: Trace,
    idle_scans: Cell<u32>,
    /// The writes that have passed the filter.
    writes: Cell<u64>,
}

#[inline]
fn bit_of(index: u64) -> u64 {
    1 << (index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58)
}

impl Gaps {
    /// Whether no index has gaps.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.filter.get() == 0
    }

    /// The gaps of one index.
    pub fn count_in(&self, index: u64) -> usize {
        self.indexes.borrow().get(&index).map_or(0, |index| index.gaps.len())
    }

    /// Whether an index has its share of the memory, so that more gaps in it would soon evict others.
    pub fn is_crowded(&self, index: u64) -> bool {
        let (indexes, bytes) = (self.indexes.borrow(), |it: &IndexGaps| it.gaps.iter().map(Gap::bytes).sum::<usize>());
        indexes.get(&index).is_some_and(|own| {
            own.gaps.len() >= CROWDED_GAPS
                || self.bytes.get() > BYTES_MAX / 2
                    && bytes(own) >= CROWDED_BYTES
                    && indexes.values().map(bytes).sum::<usize>() > BYTES_MAX / 2
        })
    }

    /// False if the key's index has no gaps.
    #[inline]
    pub fn may_have(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.filter.get() & bit_of(head_of(key, 0)) != 0
    }

    /// A flush or a compaction may have removed the entries up to the horizon, and those of dropped tables.
    pub fn note_new_sstables(&self, gone: &Gone, horizon_of: impl Fn(&[u8]) -> Timestamp) {
        self.retain(|gap| {
            gap.is_met = gap.is_met && gap.since.snapshot > horizon_of(&gap.start);
            !gone.has(&gap.start)
        });
    }

    /// The next state gains versions that bypass the active memtable. They lie between the pairs of keys in `spans`, and `touches`
    /// tells whether any may lie between two other keys.
    pub fn note_load<'a>(
        &self,
        spans: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
        touches: impl Fn(&[u8], &[u8]) -> bool,
    ) {
        self.trace.note_load(spans);
        self.retain(|gap| !touches(&gap.start, &gap.end));
    }

    /// The same for the versions of a loaded memtable.
    pub fn note_bulk(&self, memtable: &Rc<Memtable>) {
        let [mut first, mut last] = [(); 2].map(|()| MemoryCursor::new(memtable.clone()));
        first.seek(&[], Timestamp::MAX);
        last.seek_before(None);
        let span = first.entry().zip(last.entry()).map(|(first, last)| (first.key, last.key));
        self.note_load(span, |first, last| memtable.touches(first, last));
    }

    /// Extends a range over the adjacent gaps in which its ends lie.
    pub fn extend_range(&self, first: &mut Vec<u8>, last: &mut Vec<u8>) {
        let indexes = self.indexes.borrow();
        for (bound, forward) in [(first, false), (last, true)] {
            if let Some(index) = indexes.get(&head_of(bound, 0))
                && let Some(at) = index.find(bound).or_else(|| index.find_from(bound, false))
            {
                let chain = index.chain(at);
                bound.clone_from(if forward { &index.gaps[chain.end - 1].end } else { &index.gaps[chain.start].start });
            }
        }
    }

    /// A cleanup has removed the dead entries of some ranges up to the horizon, which turns their gaps into margins. A scan that opens
    /// behind a gap cannot notice that, and would ask for the cleanup again and again.
    pub fn note_cleanup(&self, ranges: &[(Vec<u8>, Vec<u8>)], horizon_of: impl Fn(&[u8]) -> Timestamp) {
        self.retain(|gap| {
            let is_covered = ranges.iter().any(|(first, last)| *first <= gap.start && gap.end <= *last);
            if is_covered && gap.since.snapshot <= horizon_of(&gap.start) {
                (gap.entries, gap.is_met) = (0, false);
            }
            true
        });
    }

    /// A version of a key is written.
    #[inline]
    pub fn note_write(&self, key: &[u8]) {
        self.trace.note_write(key);
        if self.may_have(key) {
            self.cut(key);
        }
    }

    #[inline(never)]
    fn cut(&self, key: &[u8]) {
        self.writes.update(|writes| writes + 1);
        if self.writes.get().is_multiple_of(WRITES_MIN / 2) {
            self.forget_unscanned();
        }
        let mut indexes = self.indexes.borrow_mut();
        let Some(index) = indexes.get_mut(&head_of(key, 0)) else { return };
        self.idle_scans.set(0);
        index.writes += 1;
        if let Some(at) = index.find(key) {
            let most = index.gaps[at].bytes() + 2 * key.len();
            index.cut(at, key);
            drop(indexes);
            self.grow(most);
        }
    }

    /// Forgets the gaps that cost the writes more than they would save the next scan.
    fn forget_unscanned(&self) {
        let mut sums = BTreeMap::<u64, (u64, u64)>::new();
        for (name, index) in self.indexes.borrow().iter().filter(|(_, index)| index.writes > 0) {
            let (writes, entries) = sums.entry(without_partition(*name)).or_default();
            *writes += index.writes;
            *entries = index.gaps.iter().map(|gap| gap.entries).fold(*entries, u64::saturating_add);
        }
        sums.retain(|_, &mut (writes, entries)| {
            writes >= WRITES_MAX || writes >= WRITES_MIN && entries <= FORGOTTEN_ENTRIES
        });
        if !sums.is_empty() {
            self.indexes
                .borrow_mut()
                .retain(|name, index| index.writes == 0 || !sums.contains_key(&without_partition(*name)));
            self.retain(|_| true);
        }
    }

    pub fn add(&self, gap: Gap) {
        // It may also divide another in two.
        let (index, most) = (head_of(&gap.start, 0), 2 * gap.bytes());
        self.indexes.borrow_mut().entry(index).or_default().add(gap);
        self.filter.update(|filter| filter | bit_of(index));
        self.grow(most);
    }

    /// Adds the gaps that a scan has found, without the keys that were written while it was open.
    ///
    /// The known gaps are not cut again. They have had those writes, or come from a later scan that found the keys dead.
    pub fn add_found<'a>(&self, found: impl Iterator<Item = Gap>, missed: impl Iterator<Item = &'a [u8]>) {
        let mut missed = missed.peekable();
        if missed.peek().is_none() {
            return found.for_each(|gap| self.add(gap));
        }
        let mut own = IndexGaps::default();
        found.for_each(|gap| own.add(gap));
        for key in missed {
            if let Some(at) = own.find(key) {
                own.cut(at, key);
            }
        }
        own.gaps.into_iter().for_each(|gap| self.add(gap));
    }

    /// A short scan has met entries in the gap that has this key. Tells whether the gap begins there and lacks a margin.
    pub fn note_met(&self, key: &[u8]) -> bool {
        let mut indexes = self.indexes.borrow_mut();
        let Some(index) = indexes.get_mut(&head_of(key, 0)) else { return false };
        let Some(at) = index.find(key) else { return false };
        index.gaps[at].is_met = true;
        index.gaps[at].start == key && !index.is_adjacent(at)
    }

    /// If the key lies in a gap for this reader, calls `pass` with the chain from that gap on.
    pub fn follow(&self, key: &[u8], reader: Moment, forward: bool, pass: impl FnOnce(Chain<'_>)) -> bool {
        let mut indexes = self.indexes.borrow_mut();
        let Some(index) = indexes.get_mut(&head_of(key, 0)) else { return false };
        let found = index.find(key).and_then(|first| index.follow(first, reader, forward));
        let Some(chain) = found else { return false };
        pass(chain);
        index.splits = 0;
        true
    }

    /// Calls `look` with the start of the first gap behind a key in its index. If that gap begins directly behind the key, it also
    /// gets the chain from there on.
    pub fn next_after<T>(
        &self,
        key: &[u8],
        reader: Moment,
        look: impl FnOnce(&[u8], Option<Chain<'_>>) -> T,
    ) -> Option<T> {
        let mut indexes = self.indexes.borrow_mut();
        let index = indexes.get_mut(&head_of(key, 0))?;
        let at = index.gaps.partition_point(|gap| gap.start.as_slice() <= key);
        if index.gaps.get(at)?.start.split_last() == Some((&0, key))
            && let Some(chain) = index.follow(at, reader, true)
        {
            return Some(look(chain.near, Some(chain)));
        }
        Some(look(&index.gaps[at].start, None))
    }

    /// If a scan from this bound begins in a gap for this reader: the far bound and the entries of the adjacent gaps from there on.
    pub fn follow_from(&self, bound: &[u8], reader: Moment, forward: bool) -> Option<(Vec<u8>, u64)> {
        let name = Some(index_at(bound, forward)).filter(|name| self.filter.get() & bit_of(*name) != 0)?;
        let mut indexes = self.indexes.borrow_mut();
        let index = indexes.get_mut(&name)?;
        let chain = index.follow(index.find_from(bound, forward)?, reader, forward)?;
        Some((chain.far.to_vec(), chain.entries))
    }

    /// Counts a scan that used gaps, and tells whether several have run since the last write to an index with gaps.
    pub fn count_scan(&self) -> bool {
        self.idle_scans.update(|scans| scans.saturating_add(1));
        self.idle_scans.get() >= IDLE_SCANS
    }

    fn grow(&self, bytes: usize) {
        self.bytes.update(|sum| sum + bytes);
        if self.bytes.get() > BYTES_MAX {
            self.retain(|_| true);
            while self.bytes.get() > BYTES_MAX / 4 * 3 {
                self.evict();
            }
        }
    }

    /// Forgets the quarter that is worth least.
    fn evict(&self) {
        let least = {
            let indexes = self.indexes.borrow();
            let mut all = Vec::from_iter(indexes.values().flat_map(|it| &it.gaps));
            let quarter = all.len() / 4;
            all.select_nth_unstable_by(quarter, |left, right| left.rank().cmp(&right.rank()));
            all[quarter].clone()
        };
        self.retain(|gap| {
            let stays = gap.rank() > least.rank();
            // Its margin may go, and the scan that meets it again finds that anew.
            (gap.age, gap.is_met) = (gap.age.saturating_add(1), false);
            stays
        });
    }

    fn retain(&self, mut stays: impl FnMut(&mut Gap) -> bool) {
        let mut indexes = self.indexes.borrow_mut();
        indexes.retain(|_, index| {
            index.gaps.retain_mut(&mut stays);
            index.gaps.shrink_to(2 * index.gaps.len());
            !index.gaps.is_empty()
        });
        self.filter.set(indexes.keys().fold(0, |filter, index| filter | bit_of(*index)));
        self.bytes.set(indexes.values().flat_map(|index| &index.gaps).map(Gap::bytes).sum());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::ids::StorageId, storage::lsm::tests::row_key};

    #[test]
    fn memory_is_bounded_and_a_gap_in_use_stays() {
        let (gaps, now) = (Gaps::default(), Moment { snapshot: Timestamp(1), state: 0 });
        let key = |number: u64| [[1; 8], number.to_be_bytes()].concat();
        gaps.add(Gap::new(&key(0), &key(5), now, 1000));
        for number in 1..10_000 {
            gaps.add(Gap::new(&key(10 * number), &key(10 * number + 5), now, 10));
            gaps.note_write(&key(10 * number + 2));
            assert!(gaps.follow(&key(1), now, true, |_| ()));
        }
        gaps.retain(|_| true);
        assert!((BYTES_MAX / 4..=BYTES_MAX).contains(&gaps.bytes.get()));
        (0..WRITES_MAX + WRITES_MIN).for_each(|_| gaps.note_write(&key(7)));
        assert!(!gaps.may_have(&key(1)));
    }

    #[test]
    fn the_indexes_that_fill_the_memory_are_crowded_whatever_their_keys() {
        let now = Moment { snapshot: Timestamp(1), state: 0 };
        for (indexes, padding, each, is_crowded) in
            [(1, 0, 500, false), (1, 0, 800, true), (4, 0, 200, false), (4, 0, 700, true), (1, 500, 700, true)]
        {
            let gaps = Gaps::default();
            let key = |index: u64, at: u64| [&index.to_be_bytes()[..], &at.to_be_bytes(), &vec![0; padding]].concat();
            gaps.add(Gap::new(&key(9, 0), &key(9, 5), now, 1 << 60));
            for (at, index) in (0..each).flat_map(|at| (0..indexes).map(move |index| (at, index))) {
                gaps.add(Gap::new(&key(index, 10 * at), &key(index, 10 * at + 5), now, 1000 + at));
            }
            assert!((0..indexes).all(|index| gaps.is_crowded(index) == is_crowded), "{indexes} of {each} gaps");
            assert!(gaps.count_in(9) == 1 && !gaps.is_crowded(9));
        }
    }

    #[test]
    fn the_gaps_of_a_dropped_table_go_with_the_next_flush() {
        let (gaps, now) = (Gaps::default(), Moment { snapshot: Timestamp(1), state: 0 });
        (1..3).for_each(|table| gaps.add(Gap::new(&row_key(table, 0), &row_key(table, 5), now, 10)));
        gaps.note_new_sstables(&Gone { storages: [StorageId(1)].into(), ..Gone::default() }, |_| Timestamp::MIN);
        assert_eq!([1, 2].map(|table| gaps.count_in(head_of(&row_key(table, 0), 0))), [0, 1]);
    }

    #[test]
    fn writes_over_many_partitions_drop_only_small_gaps_that_no_scan_meets() {
        let now = Moment { snapshot: Timestamp(1), state: 0 };
        let key = |partition: u64, number: u64| [(partition % 16).to_be_bytes(), number.to_be_bytes()].concat();
        for (entries, is_polled, stay) in [(2, false, false), (2, true, true), (10, false, true)] {
            let gaps = Gaps::default();
            (0..16).for_each(|partition| gaps.add(Gap::new(&key(partition, 0), &key(partition, 5), now, entries)));
            for write in 0..2 * WRITES_MIN {
                gaps.note_write(&key(write, 7));
                assert!(!is_polled || gaps.follow(&key(write, 1), now, true, |_| ()));
            }
            assert_eq!(gaps.may_have(&key(0, 1)), stay, "{entries} entries");
        }
    }
}
