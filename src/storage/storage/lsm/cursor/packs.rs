//! The evicted gaps of a tree, in packs. A scan that steps over entries in the range of a pack gets its gaps back.
//!
//! Invariants: the packs are disjoint, and each gets every write into its range. Unpacked gaps may overlap them, because they get the
//! same writes.

use super::budget::{Charge, GapBudget, Holder};
use super::gaps::bit_of;
use super::index_gaps::{Gap, IndexGaps};
use super::pack::Pack;
use crate::base::time::Timestamp;
use crate::storage::lsm::{head::head_of, retention::Gone};
use std::{collections::BTreeMap, ops::Bound, rc::Rc};

/// A scan unpacks so many gaps at a time, at most.
const PACK_GAPS: usize = 64;
/// After so many writes, their keys are cut out and the pack is encoded again.
const LISTED_WRITES: u64 = 64;
/// After so many without a scan, it is forgotten.
const WRITES_MAX: u64 = 1 << 12;
/// A pack is idle after so many ticks of the budget.
const IDLE_TICKS: u64 = 10;

/// The packs of one tree.
pub struct Packs {
    /// By the end of their last gap.
    packs: BTreeMap<Vec<u8>, Pack>,
    charge: Charge,
    /// Has the bit of each index with packs, and perhaps others.
    filter: u64,
    /// The key at which the next eviction begins.
    hand: Vec<u8>,
    /// See [`Holder::age`].
    age: usize,
}

/// The memory of a pack. The nodes of a B-tree may be half empty.
fn bytes_of(end: &[u8], pack: &Pack) -> usize {
    2 * size_of::<(Vec<u8>, Pack)>() + end.len() + pack.heap_bytes()
}

impl Packs {
    pub fn new(budget: &Rc<GapBudget>) -> Packs {
        Packs { packs: BTreeMap::new(), charge: Charge::new(budget), filter: 0, hand: Vec::new(), age: 0 }
    }

    /// See `Gaps::filter`.
    pub fn filter(&self) -> u64 {
        if self.packs.is_empty() { 0 } else { self.filter }
    }

    pub fn holder(&self) -> Holder {
        Holder { bytes: self.charge.bytes(), age: self.age }
    }

    /// The end of the first pack that has keys in `start..end`.
    fn first_within(&self, start: &[u8], end: &[u8]) -> Option<&Vec<u8>> {
        let next = self.packs.range::<[u8], _>((Bound::Excluded(start), Bound::Unbounded)).next();
        next.filter(|(_, pack)| start < end && &pack.start[..] < end).map(|(end, _)| end)
    }

    /// The end of the first pack that has this key, or lies directly beside it.
    fn first_around(&self, key: &[u8]) -> Option<&Vec<u8>> {
        let next = self.packs.range::<[u8], _>((Bound::Included(key), Bound::Unbounded)).next();
        next.filter(|(_, pack)| pack.start.strip_suffix(&[0]).unwrap_or(&pack.start) <= key).map(|(end, _)| end)
    }

    /// Whether there is such a pack.
    pub fn has_around(&self, key: &[u8]) -> bool {
        self.filter() & bit_of(head_of(key, 0)) != 0 && self.first_around(key).is_some()
    }

    /// Removes the pack with this end, and returns its gaps.
    fn take(&mut self, end: &[u8]) -> IndexGaps {
        let Some(pack) = self.packs.remove(end) else { return IndexGaps::default() };
        self.charge.set(self.charge.bytes() - bytes_of(end, &pack));
        pack.unpack()
    }

    /// The same for a scan that has come to this key; see [`Packs::first_around`].
    pub fn take_around(&mut self, key: &[u8]) -> Option<Vec<Gap>> {
        let end = self.first_around(key)?.clone();
        self.age = 0;
        Some(self.take(&end).gaps)
    }

    /// Packs gaps between which no pack lies.
    fn store(&mut self, IndexGaps { gaps, writes, .. }: IndexGaps) {
        let length = gaps.len().div_ceil(gaps.len().div_ceil(PACK_GAPS).max(1)).max(1);
        for part in gaps.chunks(length) {
            let (end, pack) = (part[part.len() - 1].end.clone(), Pack::new(part, writes, self.charge.budget().ticks()));
            debug_assert!(self.first_within(&pack.start, &end).is_none());
            self.filter = self.filter() | bit_of(head_of(&pack.start, 0));
            self.charge.set(self.charge.bytes() + bytes_of(&end, &pack));
            self.packs.insert(end, pack);
        }
    }

    /// Adds ordered gaps of one index. They take the place of the packed gaps that they overlap.
    pub fn add(&mut self, gaps: Vec<Gap>) {
        let Some((first, last)) = gaps.first().zip(gaps.last()) else { return };
        if self.first_within(&first.start, &last.end).is_none() {
            return self.store(IndexGaps { gaps, ..IndexGaps::default() });
        }
        let mut group = IndexGaps::default();
        for gap in gaps {
            if group.gaps.last().is_some_and(|last| self.first_within(&last.end, &gap.start).is_some()) {
                self.store(std::mem::take(&mut group));
            }
            while let Some(end) = self.first_within(&gap.start, &gap.end).cloned() {
                group.gaps.append(&mut self.take(&end).gaps);
            }
            group.add(gap);
        }
        self.store(group);
    }

    /// A key gains a version, committed or not.
    pub fn note_write(&mut self, key: &[u8]) {
        let next = self.packs.range_mut::<[u8], _>((Bound::Excluded(key), Bound::Unbounded)).next();
        let Some((end, pack)) = next.filter(|(_, pack)| &pack.start[..] <= key) else { return };
        let (others, writes) = (self.charge.bytes() - pack.heap_bytes(), pack.note_write(key));
        self.charge.set(others + pack.heap_bytes());
        if writes.is_multiple_of(LISTED_WRITES) {
            let end = end.clone();
            self.retain_in(&end, |_| writes < WRITES_MAX);
        }
    }

    fn retain_in(&mut self, end: &[u8], stays: impl FnMut(&Gap) -> bool) {
        let mut known = self.take(end);
        known.gaps.retain(stays);
        self.store(known);
    }

    /// Forgets the gaps that `go`, in the packs whose first and last bound are `concerned`.
    pub fn forget(&mut self, concerned: impl Fn(&[u8], &[u8]) -> bool, goes: impl Fn(&Gap) -> bool) {
        let ends = self.packs.iter().filter(|(end, pack)| concerned(&pack.start, end)).map(|(end, _)| end.clone());
        Vec::from_iter(ends).iter().for_each(|end| self.retain_in(end, |gap| !goes(gap)));
    }

    /// See `Gaps::note_new_sstables`.
    pub fn note_new_sstables(&mut self, gone: &Gone, horizon_of: impl Fn(&[u8]) -> Timestamp) {
        self.packs.retain(|end, pack| {
            let prefix = head_of(&pack.start, 0).to_be_bytes();
            let is_gone = gone.has(&prefix);
            pack.horizon = Some(horizon_of(&prefix));
            self.charge.set(self.charge.bytes() - if is_gone { bytes_of(end, pack) } else { 0 });
            !is_gone
        });
    }

    /// Evicts idle packs until it has freed so many bytes. Returns what it has freed.
    pub fn evict_idle(&mut self, wanted: usize) -> usize {
        let (now, mut freed) = (self.charge.budget().ticks(), 0);
        let mut idle = self.packs.extract_if(.., |_, pack| pack.packed_at + IDLE_TICKS <= now);
        while freed < wanted
            && let Some((end, pack)) = idle.next()
        {
            freed += bytes_of(&end, &pack);
        }
        self.charge.set(self.charge.bytes() - freed);
        freed
    }

    /// Evicts packs in the order of their keys, until it has no more than so many bytes; see [`Pack::chances`].
    pub fn shrink_to(&mut self, bytes_max: usize) {
        let has_no_chance = |pack: &mut Pack| pack.chances.checked_sub(1).map(|left| pack.chances = left).is_none();
        self.age += 1;
        while self.charge.bytes() > bytes_max {
            let hand = std::mem::take(&mut self.hand);
            if let Some((end, pack)) = self.packs.extract_if(hand.., |_, pack| has_no_chance(pack)).next() {
                self.charge.set(self.charge.bytes() - bytes_of(&end, &pack));
                self.hand = end;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::lsm::cursor::index_gaps::Moment;
    use crate::storage::lsm::tests::{Random, row_key};
    use std::collections::BTreeSet;

    fn packs() -> Packs {
        Packs::new(&Rc::new(GapBudget::new(Default::default(), 0)))
    }

    fn gap(rows: std::ops::Range<u64>, entries: u64) -> Gap {
        Gap::new(&row_key(1, rows.start), &row_key(1, rows.end), Moment { snapshot: Timestamp(1), state: 0 }, entries)
    }

    #[test]
    fn packs_have_the_keys_of_the_added_gaps_that_were_not_written_since() {
        const ROWS: u64 = 2000;
        for seed in 1..=20 {
            let (mut packs, mut random, mut dead) = (packs(), Random(seed), BTreeSet::new());
            for _ in 0..30 {
                let (mut gaps, mut end, spacing) = (Vec::new(), random.below(ROWS), 1 << random.below(9));
                while end < ROWS && !random.one_in(100) {
                    let start = end + random.below(spacing);
                    end = start + 1 + random.below(4);
                    dead.extend(start..end);
                    gaps.push(gap(start..end, 2));
                }
                packs.add(gaps);
                for row in std::iter::repeat_with(|| random.below(ROWS)).take(200) {
                    dead.remove(&row);
                    packs.note_write(&row_key(1, row));
                }
            }
            let mut known = IndexGaps::default();
            for row in 0..2 * ROWS {
                while let Some(gaps) = packs.take_around(&row_key(1, row)) {
                    gaps.into_iter().for_each(|gap| known.add(gap));
                }
                assert_eq!(known.find(&row_key(1, row)).is_some(), dead.contains(&row), "seed {seed}, row {row}");
            }
            assert_eq!((packs.holder().bytes, packs.filter()), (0, 0));
        }
    }

    #[test]
    fn only_writes_into_its_range_end_a_pack() {
        for (row, writes, stays) in [(5, WRITES_MAX - 1, true), (5, WRITES_MAX, false), (10, WRITES_MAX, true)] {
            let mut packs = packs();
            packs.add(vec![gap(0..10, 20)]);
            (0..writes).for_each(|_| packs.note_write(&row_key(1, row)));
            assert!(packs.has_around(&row_key(1, 1)) == stays && packs.holder().bytes < 2 << 10, "{row}, {writes}");
        }
    }

    #[test]
    fn the_packs_that_save_least_are_evicted_first() {
        let mut packs = packs();
        [(0, 1000), (10, 8), (20, 100_000)]
            .into_iter()
            .for_each(|(row, steps)| packs.add(vec![gap(row..row + 5, steps)]));
        for stay in [[true, false, true], [false, false, true], [false; 3]] {
            packs.shrink_to(packs.holder().bytes - 1);
            assert_eq!([1, 11, 21].map(|row| packs.has_around(&row_key(1, row))), stay);
        }
    }
}
