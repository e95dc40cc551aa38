//! The gaps of a tree: key ranges in which scans have found only dead entries. Later scans seek past them.
//!
//! They are a cache in memory. No version is removed, so lookups, conflict checks, `latest` and compaction see all as before.
//!
//! An index is named by the first eight bytes of its keys.

use super::budget::{GapBudget, Holder};
use super::eviction::RandomEviction;
use super::index_gaps::{Chain, Gap, IndexGaps, Moment, Reader};
use super::layers::{Layer, Layers};
use super::loaded_keys::visit_small_indexes;
use super::packs::Packs;
use super::undecided::{Own, Undecided, holds, outlasts, refresh};
use super::{
    piles::Piles, region::Region, regions::Regions, row_lists::RowLists, spilled_keys::SpilledKeys, trace::Trace,
    tracked_ranges::TrackedRanges,
};
use crate::base::time::Timestamp;
use crate::storage::lsm::head::head_of;
use crate::storage::lsm::manifest::edit::TableMeta;
use crate::storage::lsm::memtable::{MemoryCursor, Memtable};
use crate::storage::lsm::retention::{Gone, Resolution, Retention};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::{ops::RangeInclusive, rc::Rc};

/// From so many gaps on, an index takes only those that a scan clearly needs, because scans at random places would fill it.
pub const MANY_GAPS: usize = 1600;
/// After so many writes without a scan that meets them, the gaps of a region are forgotten in the written partitions.
const WRITES_MAX: u64 = 1 << 16;
/// So many are enough, if the next scan then repeats at most `FORGOTTEN_ENTRIES` steps.
const WRITES_MIN: u64 = 1 << 12;
const FORGOTTEN_ENTRIES: u64 = 32;
/// After so many new gaps with a condition, the adjacent ones are joined, because every poll follows their chain.
const CONDITIONS_MAX: usize = 256;
/// A tree counts as idle after so many scans over gaps without a write.
const IDLE_SCANS: u32 = 4;
/// The end of an index's name is its partition.
pub const PARTITION_BITS: u32 = u16::BITS;

/// The index of the first keys that a scan from this bound can meet.
pub fn index_at(bound: &[u8], forward: bool) -> u64 {
    let is_first_of_index = bound.len() <= 8 && bound.last().is_some_and(|last| *last != 0);
    head_of(bound, 0) - u64::from(!forward && is_first_of_index)
}

/// What the names of an index's partitions have in common.
pub fn without_partition(index: u64) -> u64 {
    index >> PARTITION_BITS
}

/// The index of a key, whatever its partition.
#[inline]
pub fn index_of(key: &[u8]) -> u64 {
    without_partition(head_of(key, 0))
}

/// The known dead key ranges of one tree, by index.
pub struct Gaps {
    layers: RefCell<Layers>,
    /// What the shared layer has evicted.
    pub(super) packs: RefCell<Packs>,
    /// Has the bit of each index with gaps or packs, so that most others need no lookup.
    filter: Cell<u64>,
    /// The gaps that have gained a condition since those were last joined, and may still have it.
    conditions: Cell<usize>,
    /// The keys of the last batch of undecided versions that have got gaps of their own.
    split_keys: Cell<usize>,
    pub trace: Trace,
    pub piles: Piles,
    pub row_lists: RowLists,
    pub empty_ranges: TrackedRanges,
    pub spilled_keys: RefCell<SpilledKeys>,
    retention: Rc<Retention>,
    pub budget: Rc<GapBudget>,
    eviction: RandomEviction,
    idle_scans: Cell<u32>,
    /// The writes that have passed the filter.
    writes: Cell<u64>,
}

#[inline]
pub fn bit_of(index: u64) -> u64 {
    1 << (index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58)
}

impl Gaps {
    /// The tree has versions up to `newest`.
    pub fn new(retention: Rc<Retention>, newest: Timestamp, budget: Rc<GapBudget>) -> Gaps {
        Gaps {
            layers: RefCell::default(),
            packs: Packs::new(&budget).into(),
            filter: Cell::new(0),
            conditions: Cell::new(0),
            split_keys: Cell::new(0),
            trace: Trace::default(),
            piles: Piles::new(retention.clone(), budget.clone()),
            row_lists: RowLists::new(retention.clone()),
            empty_ranges: TrackedRanges::default(),
            spilled_keys: SpilledKeys::after(newest).into(),
            retention,
            budget,
            eviction: RandomEviction::default(),
            idle_scans: Cell::new(0),
            writes: Cell::new(0),
        }
    }

    /// A reader of the tree's current state.
    #[inline]
    pub fn reader(&self, snapshot: Timestamp, own: &Rc<[Timestamp]>) -> Reader {
        Reader { moment: Moment { snapshot, state: self.trace.state() }, own: Own::new(own.clone(), &self.retention) }
    }

    /// Whether no index has gaps.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.filter.get() == 0
    }

    /// The shared gaps of one index, up to [`MANY_GAPS`].
    pub fn count_in(&self, index: u64) -> usize {
        self.layers.borrow().shared.indexes.get(&index).map_or(0, |regions| regions.count_up_to(MANY_GAPS))
    }

    /// All that an eviction can shrink, except the packs.
    pub(super) fn holders(&self) -> Vec<Holder> {
        let mut holders = self.piles.holders();
        holders.extend(self.layers.borrow_mut().all().flat_map(|layer| layer.indexes.values().map(Regions::holder)));
        holders
    }

    /// Evicts from each of those what it has beyond its share at a level, as long as that `is_needed`.
    pub(super) fn shrink_to(&self, level: usize, is_needed: impl Fn() -> bool) {
        let share_of = |holder: Holder| if is_needed() { holder.share(level) } else { usize::MAX };
        self.piles.shrink_to(share_of);
        let shrink = |layer: &mut Layer, mut packs: Option<&mut Packs>| {
            layer.indexes.retain(|_, regions| {
                regions.shrink_to(share_of(regions.holder()), &self.eviction, packs.as_deref_mut());
                !regions.is_empty()
            });
        };
        let mut layers = self.layers.borrow_mut();
        shrink(&mut layers.shared, Some(&mut self.packs.borrow_mut()));
        // Their plain gaps are only copies, so they are not packed.
        layers.of_transactions().for_each(|layer| shrink(layer, None));
    }

    /// The memory of its packs.
    pub fn packed_bytes(&self) -> usize {
        self.packs.borrow().holder().bytes
    }

    /// Unpacks the gaps around a key. Tells whether there were any.
    pub fn unpack(&self, key: &[u8]) -> bool {
        if !self.packs.borrow().has_around(key) {
            return false;
        }
        // An eviction afterwards could pack them again before the scan has used them.
        self.budget.enforce();
        let (mut layers, provisional) = (self.layers.borrow_mut(), self.retention.provisional.borrow());
        for gap in std::iter::from_fn(|| self.packs.borrow_mut().take_around(key)).flatten() {
            layers.add(gap, None, &provisional, &self.budget);
        }
        true
    }

    /// False if the key's index has no gaps.
    #[inline]
    pub fn may_have(&self, key: &[u8]) -> bool {
        !self.is_empty() && self.filter.get() & bit_of(head_of(key, 0)) != 0
    }

    /// A flush or a compaction may have removed the entries up to the horizon, and those of dropped tables.
    pub fn note_new_sstables(&self, gone: &Gone, horizon_of: impl Fn(&[u8]) -> Timestamp) {
        self.packs.borrow_mut().note_new_sstables(gone, &horizon_of);
        self.change_all(|name, region| match name.to_be_bytes() {
            prefix if gone.has(&prefix) => region.retain(|_| false),
            prefix => region.note_new_sstables(horizon_of(&prefix)),
        });
        self.piles.forget_gone(gone);
        self.row_lists.forget_ended();
        self.spilled_keys.borrow_mut().forget_decided(&self.retention.provisional.borrow());
    }

    /// The next state gains versions whose keys are not passed on one by one. `touches` tells whether any may lie between two keys.
    /// `version` is their timestamp, if all have the same.
    fn note_load(&self, version: Option<Timestamp>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        let undecided = version.and_then(|version| self.undecided(version));
        let provisional = self.retention.provisional.borrow();
        self.layers.borrow_mut().all().for_each(|layer| layer.note_load(undecided, &touches, &provisional));
        self.packs.borrow_mut().forget(&touches, |gap| touches(&gap.start, &gap.end));
        self.change_all(|_, _| ());
        self.piles.note_load(undecided, &touches);
        self.empty_ranges.visit_all(|ranges| ranges.note_load(undecided, &touches));
        self.row_lists.note_load(version, touches);
    }

    #[inline]
    fn undecided(&self, version: Timestamp) -> Option<Undecided> {
        let provisional = self.retention.provisional.borrow();
        (provisional.get(version) == Some(Resolution::Open)).then(|| Undecided::of(version, false, &provisional))
    }

    /// Cuts the keys of the last commits out of the gaps, or forgets the gaps that they may have given rows, and shows each to `lost`.
    /// The piles, layers and row lists that a decision has ended go too.
    pub fn forget_decided(&self, lost: impl Fn(&Gap)) {
        let provisional = self.retention.provisional.borrow();
        let decisions = self.spilled_keys.borrow_mut().take_decided(&provisional);
        self.piles.forget_decided(&decisions);
        self.empty_ranges.visit_all(|ranges| ranges.note_decisions(&decisions, &provisional));
        self.row_lists.note_rollback(&decisions);
        self.row_lists.forget_ended();
        self.layers.borrow_mut().forget_decided(&provisional);
        for layer in self.layers.borrow_mut().all().filter(|layer| !layer.indexes.is_empty()) {
            layer.note_rollback(&decisions, &provisional);
            layer.cut_committed(&decisions, &lost);
        }
        self.change_all(|name, region| {
            if region.conditions() > 0 && region.takes_notice(decisions.writers) {
                region.retain(|gap| {
                    let holds = outlasts(&mut gap.condition, &decisions, without_partition(name), &provisional);
                    if !holds {
                        lost(gap);
                    }
                    holds
                });
            }
        });
    }

    fn note_unlisted(&self, version: Timestamp, indexes: RangeInclusive<u64>) {
        self.spilled_keys.borrow_mut().note_indexes(version, indexes, &self.retention.provisional.borrow());
    }

    /// The rows of an ingested SSTable become readable.
    pub fn note_ingested(&self, table: &TableMeta) {
        let span = (table.smallest(), table.largest());
        self.trace.note_load(Some(span));
        for version in table.provisionals() {
            self.note_unlisted(*version, index_of(span.0)..=index_of(span.1));
        }
        self.note_load(table.single_provisional(), |first, last| table.overlaps(first, last));
    }

    /// A loaded memtable is installed.
    pub fn note_bulk(&self, memtable: &Rc<Memtable>) {
        let [mut first, mut last] = [(); 2].map(|()| MemoryCursor::new(memtable.clone()));
        first.seek(&[], Timestamp::MAX);
        last.seek_before(None);
        self.trace.note_load(first.entry().zip(last.entry()).map(|(first, last)| (first.key, last.key)));
        // Otherwise it has no entries, and stands for an ingested SSTable until its flush.
        let Some(version) = memtable.bulk() else { return };
        let (undecided, row_lists) = (self.note_batch(version), self.row_lists.wanting(version));
        let large = visit_small_indexes(memtable, |key, is_put| {
            self.note_write(key, &undecided);
            row_lists.inspect(|lists| lists.note_write(key, version, is_put));
        });
        if !large.is_empty() {
            large.iter().for_each(|index| self.note_unlisted(version, *index..=*index));
            self.note_load(Some(version), |first, last| {
                let indexes = index_of(first)..=index_of(last);
                large.iter().any(|index| indexes.contains(index)) && memtable.touches(first, last)
            });
        }
    }

    /// Extends a range over the adjacent gaps in which its ends lie.
    pub fn extend_range(&self, first: &mut Vec<u8>, last: &mut Vec<u8>) {
        let indexes = &self.layers.borrow().shared.indexes;
        for (bound, forward) in [(first, false), (last, true)] {
            let find = |forward| {
                let index = &indexes.get(&head_of(bound, 0))?.at(bound, forward)?.known;
                Some((index, index.find_from(bound, forward)?))
            };
            if let Some((index, at)) = find(true).or_else(|| find(false)) {
                let chain = index.chain(at);
                bound.clone_from(if forward { &index.gaps[chain.end - 1].end } else { &index.gaps[chain.start].start });
            }
        }
    }

    /// A cleanup has removed the dead entries of some ranges up to the horizon, which turns their gaps into margins. A scan that opens
    /// behind a gap cannot notice that, and would ask for the cleanup again and again.
    pub fn note_cleanup(&self, ranges: &[(Vec<u8>, Vec<u8>)], horizon_of: impl Fn(&[u8]) -> Timestamp) {
        let overlaps = |start: &[u8], end: &[u8]| ranges.iter().any(|(first, last)| **first < *end && *start < **last);
        let is_emptied = |gap: &Gap, horizon: Timestamp| {
            gap.condition.is_none()
                && gap.since.snapshot <= horizon
                && ranges.iter().any(|(first, last)| *first <= gap.start && gap.end <= *last)
        };
        let horizon_at = |key: &[u8]| horizon_of(&head_of(key, 0).to_be_bytes());
        self.packs.borrow_mut().forget(overlaps, |gap| is_emptied(gap, horizon_at(&gap.start)));
        self.change_all(|name, region| {
            if region.span().is_some_and(|(start, end)| overlaps(start, end)) {
                let horizon = horizon_of(&name.to_be_bytes());
                let emptied = region.known.gaps.iter_mut().filter(|gap| is_emptied(gap, horizon));
                emptied.for_each(|gap| (gap.entries, gap.is_met) = (0, false));
            }
        });
    }

    /// These are all provisional versions of one transaction now.
    pub fn note_own_versions(&self, own: &Rc<[Timestamp]>) {
        self.layers.borrow_mut().note_own_versions(Own::new(own.clone(), &self.retention));
    }

    /// A batch with this timestamp is written. Returns what [`Gaps::note_write`] needs to know of it.
    #[inline]
    pub fn note_batch(&self, version: Timestamp) -> Option<Undecided> {
        self.undecided(version).inspect(|_| self.split_keys.set(0))
    }

    /// A key of that batch is written.
    #[inline]
    pub fn note_write(&self, key: &[u8], undecided: &Option<Undecided>) {
        self.trace.note_write(key);
        self.empty_ranges.note_write(key, undecided);
        if let Some(version) = undecided {
            self.spilled_keys.borrow_mut().note_key(version.newest, version.writers, key);
        }
        if self.may_have(key) {
            self.cut(key, undecided);
        }
        if self.piles.has(key) {
            self.piles.note_write(key, *undecided, |owner| self.layers.borrow().versions_of(owner));
        }
    }

    #[inline(never)]
    fn cut(&self, key: &[u8], undecided: &Option<Undecided>) {
        self.writes.update(|writes| writes + 1);
        if self.writes.get().is_multiple_of(WRITES_MIN / 2) {
            self.layers.borrow_mut().all().for_each(forget_unscanned);
            self.change_all(|_, _| ());
        }
        self.packs.borrow_mut().note_write(key);
        // The later writes of a large statement add their version to whole gaps, which costs less.
        let (may_split, mut has_condition) = (self.split_keys.get() < CONDITIONS_MAX, false);
        for Layer { indexes, own } in self.layers.borrow_mut().all() {
            let Some(regions) = indexes.get_mut(&head_of(key, 0)) else { continue };
            self.idle_scans.set(0);
            regions.change_at(key, |region| {
                // The queue is as short as before, and the next poll may come only when the transaction has written all.
                region.known.writes += u64::from(undecided.is_none());
                let Some(at) = region.known.find(key) else { return };
                has_condition |= match undecided {
                    // Both parts have the condition, and no scan joins them again.
                    None => region.cut(at, key),
                    Some(version) => {
                        refresh(&mut region.known.gaps[at].condition, &self.retention.provisional.borrow());
                        region.note_undecided((at, key), *version, own, may_split)
                    }
                };
            });
        }
        if has_condition {
            self.split_keys.update(|keys| keys + 1);
            self.count_condition();
        }
        self.budget.enforce();
    }

    fn count_condition(&self) {
        self.conditions.update(|conditions| conditions + 1);
        if self.conditions.get() >= CONDITIONS_MAX {
            self.conditions.set(0);
            let (mut layers, provisional) = (self.layers.borrow_mut(), self.retention.provisional.borrow());
            layers.all().for_each(|layer| layer.change_all(|_, region, own| region.join_undecided(own, &provisional)));
        }
    }

    /// Adds a gap that this reader has found, or a margin.
    pub fn add(&self, gap: Gap, reader: Option<&Reader>) {
        let (index, has_condition) = (head_of(&gap.start, 0), gap.condition.is_some());
        self.layers.borrow_mut().add(gap, reader, &self.retention.provisional.borrow(), &self.budget);
        if has_condition {
            self.count_condition();
        }
        self.filter.update(|filter| filter | bit_of(index));
        self.budget.enforce();
    }

    /// Adds the gaps that a scan has found, without the keys that were written while it was open. Some may no longer hold.
    ///
    /// The known gaps are not cut again. They have had those writes, or come from a later scan that found the keys dead.
    pub fn add_found<'a>(
        &self,
        found: impl Iterator<Item = Gap>,
        missed: impl Iterator<Item = &'a [u8]>,
        reader: &Reader,
    ) {
        let (mut missed, provisional) = (missed.peekable(), self.retention.provisional.borrow());
        let found = found.filter_map(|mut gap| holds(&mut gap.condition, &provisional).then_some(gap));
        if missed.peek().is_none() {
            return found.for_each(|gap| self.add(gap, Some(reader)));
        }
        let mut own = IndexGaps::default();
        found.for_each(|gap| own.add(gap));
        for key in missed {
            if let Some(at) = own.find(key) {
                own.cut(at, key);
            }
        }
        own.gaps.into_iter().for_each(|gap| self.add(gap, Some(reader)));
    }

    /// A short scan has met entries in the gap that has this key. Tells whether the gap begins there and lacks a margin.
    pub fn note_met(&self, key: &[u8]) -> bool {
        let mut lacks_margin = false;
        for layer in self.layers.borrow_mut().all() {
            if let Some(region) = layer.indexes.get_mut(&head_of(key, 0)).and_then(|regions| regions.at_mut(key, true))
                && let Some(at) = region.known.find(key)
            {
                region.note_met(at);
                lacks_margin |= region.known.gaps[at].start == key && !region.known.is_adjacent(at);
            }
        }
        lacks_margin
    }

    /// If the key lies in a gap for this reader, calls `pass` with the chain from that gap on.
    pub fn follow(&self, key: &[u8], reader: &Reader, forward: bool, pass: impl FnOnce(Chain<'_>)) -> bool {
        let mut layers = self.layers.borrow_mut();
        let Some(region) = layers.of_reader(head_of(key, 0), (key, true), reader.owner()) else { return false };
        let index = &mut region.known;
        let found = index
            .find(key)
            .and_then(|first| index.follow(first, reader, &self.retention.provisional.borrow(), forward));
        let Some(chain) = found else { return false };
        pass(chain);
        index.splits = 0;
        true
    }

    /// Whether the key lies alone between two of this reader's gaps.
    pub fn encloses(&self, key: &[u8], reader: &Reader) -> bool {
        self.layers
            .borrow_mut()
            .of_reader(head_of(key, 0), (key, true), reader.owner())
            .is_some_and(|region| region.known.gap_behind_enclosed(key).is_some())
    }

    /// See [`IndexGaps::follow_single_keys`].
    pub fn follow_single_keys(
        &self,
        keys: (&[u8], usize),
        reader: &Reader,
        forward: bool,
        each: impl FnMut(&Chain<'_>),
    ) {
        if let Some(region) = self.layers.borrow_mut().of_reader(head_of(keys.0, 0), (keys.0, true), reader.owner()) {
            region.known.follow_single_keys(keys, reader, &self.retention.provisional.borrow(), forward, each);
        }
    }

    /// See [`IndexGaps::absorb_margins`].
    pub fn absorb_margins(&self, range: (&[u8], &[u8])) {
        let names = head_of(range.0, 0)..=head_of(range.1, 0);
        for layer in self.layers.borrow_mut().all() {
            let indexes = layer.indexes.iter_mut().filter(|(name, _)| names.contains(name));
            let regions = indexes.flat_map(|(_, regions)| regions.within(range.0, range.1));
            regions.for_each(|region| region.known.absorb_margins(range));
        }
    }

    /// Calls `look` with the start of the first gap behind a key in its index. If that gap begins directly behind the key, it also
    /// gets the chain from there on.
    pub fn next_after<T>(
        &self,
        key: &[u8],
        reader: &Reader,
        look: impl FnOnce(&[u8], Option<Chain<'_>>) -> T,
    ) -> Option<T> {
        let (mut layers, name) = (self.layers.borrow_mut(), head_of(key, 0));
        let place_in = |region: &Region| region.known.gaps.partition_point(|gap| gap.start.as_slice() <= key);
        let mut region = layers.of_reader(name, (key, true), reader.owner())?;
        let mut at = place_in(region);
        if at == region.len() {
            let end = region.end.clone()?;
            region = layers.of_reader(name, (&end, true), reader.owner())?;
            at = place_in(region);
        }
        let index = &mut region.known;
        if index.gaps.get(at)?.start.split_last() == Some((&0, key))
            && let Some(chain) = index.follow(at, reader, &self.retention.provisional.borrow(), true)
        {
            return Some(look(chain.near, Some(chain)));
        }
        Some(look(&index.gaps[at].start, None))
    }

    /// If a scan from this bound begins in a gap for this reader: what `pass` makes of the chain from there on.
    pub fn follow_from<T>(
        &self,
        bound: &[u8],
        reader: &Reader,
        forward: bool,
        pass: impl FnOnce(Chain<'_>) -> T,
    ) -> Option<T> {
        let name = Some(index_at(bound, forward)).filter(|name| self.filter.get() & bit_of(*name) != 0)?;
        let mut layers = self.layers.borrow_mut();
        let index = &mut layers.of_reader(name, (bound, forward), reader.owner())?.known;
        index.follow(index.find_from(bound, forward)?, reader, &self.retention.provisional.borrow(), forward).map(pass)
    }

    /// Counts a scan that used gaps, and tells whether several have run since the last write to an index with gaps.
    pub fn count_scan(&self) -> bool {
        self.idle_scans.update(|scans| scans.saturating_add(1));
        self.idle_scans.get() >= IDLE_SCANS
    }

    /// Shows `change` each region of each layer with the name of its index; see [`Regions::change_all`].
    fn change_all(&self, mut change: impl FnMut(u64, &mut Region)) {
        let (mut filter, mut conditions) = (0, 0);
        for layer in self.layers.borrow_mut().all() {
            layer.change_all(|name, region, _| {
                change(name, region);
                conditions += region.conditions();
            });
            filter = layer.indexes.keys().fold(filter, |filter, index| filter | bit_of(*index));
        }
        self.filter.set(filter | self.packs.borrow().filter());
        self.conditions.update(|most| most.min(conditions));
        self.budget.enforce();
    }
}

/// Forgets the gaps that cost the writes more than they would save the next scan.
fn forget_unscanned(layer: &mut Layer) {
    // The regions at the same place in the partitions of an index count together, because a hash table spreads its writes over them.
    let mut groups = BTreeMap::<(u64, usize), Vec<&mut Region>>::new();
    for (name, regions) in &mut layer.indexes {
        for (place, region) in regions.iter_mut().enumerate().filter(|(_, region)| region.known.writes > 0) {
            groups.entry((without_partition(*name), place)).or_default().push(region);
        }
    }
    for group in groups.into_values() {
        let writes: u64 = group.iter().map(|region| region.known.writes).sum();
        let saves_little = || {
            let mut gaps = group.iter().flat_map(|region| &region.known.gaps);
            gaps.try_fold(FORGOTTEN_ENTRIES, |left, gap| left.checked_sub(gap.entries)).is_some()
        };
        if writes >= WRITES_MAX || writes >= WRITES_MIN && saves_little() {
            group.into_iter().for_each(|region| region.retain(|_| false));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_over_many_partitions_drop_only_small_gaps_that_no_scan_meets() {
        let now = Moment { snapshot: Timestamp(1), state: 0 };
        let reader = Reader { moment: now, own: Own::default() };
        let key = |partition: u64, number: u64| [(partition % 16).to_be_bytes(), number.to_be_bytes()].concat();
        for (entries, is_polled, stay) in [(2, false, false), (2, true, true), (10, false, true)] {
            let gaps = Gaps::new(Rc::default(), Timestamp::MIN, Rc::new(GapBudget::new(Default::default(), 0)));
            (0..16)
                .for_each(|partition| gaps.add(Gap::new(&key(partition, 0), &key(partition, 5), now, entries), None));
            for write in 0..2 * WRITES_MIN {
                gaps.note_write(&key(write, 7), &None);
                assert!(!is_polled || gaps.follow(&key(write, 1), &reader, true, |_| ()));
            }
            assert_eq!(gaps.may_have(&key(0, 1)), stay, "{entries} entries");
        }
    }
}
