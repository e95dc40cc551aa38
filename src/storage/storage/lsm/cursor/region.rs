//! A region: the gaps in one key range of an index, with a summary of them. An index may have millions of gaps. A write moves only those
//! of one region in memory, and a flush or a commit skips the regions that it cannot change.
//!
//! Invariant: its gaps lie within its bounds. The summary may overstate what it has, and only steps depend on it.

use super::budget::{Charge, GapBudget};
use super::index_gaps::{Gap, IndexGaps};
use super::packs::Packs;
use super::undecided::{Condition, NOTICES_APART, Own, Undecided, refresh};
use crate::{
    base::time::Timestamp,
    storage::lsm::{
        cleanup::KEY_MAX,
        retention::{Provisional, WriterSet},
    },
};
use std::rc::Rc;

/// A region is counted again once its estimate has grown by a quarter and so many bytes.
const UNCOUNTED_BYTES: usize = 1 << 10;
/// A join takes time for each gap of the region, so it waits for one new condition among so many.
const GAPS_PER_JOINED_CONDITION: usize = 16;
/// So many gaps of a region are not joined; see [`IndexGaps::join_undecided`].
const SPARED_GAPS: usize = 96;
/// Evicted gaps are packed if those of their region save a step for so many bytes.
const PACKED_BYTES_PER_STEP: usize = 256;

/// The gaps in one key range of an index.
pub struct Region {
    /// Its first key. It is empty at the start of the index.
    pub start: Vec<u8>,
    /// The key behind it, or `None` at the end of the index.
    pub end: Option<Vec<u8>>,
    pub known: IndexGaps,
    /// The gaps with a condition.
    conditions: usize,
    /// Those of them that are new since the last join.
    new_conditions: usize,
    /// The transactions on which they depend.
    writers: WriterSet,
    /// The notices of decisions that it has been left out of.
    skipped_notices: usize,
    /// The oldest snapshot of a gap that a scan has met.
    oldest_met: Timestamp,
    /// What the last count found, and an estimate of the growth since.
    charge: Charge,
    count_at: usize,
}

impl Region {
    /// One without gaps that covers a whole index.
    pub fn new(budget: &Rc<GapBudget>) -> Region {
        Region::of(Vec::new(), None, IndexGaps::default(), budget)
    }

    fn of(start: Vec<u8>, end: Option<Vec<u8>>, known: IndexGaps, budget: &Rc<GapBudget>) -> Region {
        let (charge, oldest_met) = (Charge::new(budget), Timestamp::MAX);
        let (conditions, new_conditions, writers, skipped_notices, count_at) = Default::default();
        let mut region = Region {
            start,
            end,
            known,
            conditions,
            new_conditions,
            writers,
            skipped_notices,
            oldest_met,
            charge,
            count_at,
        };
        region.count();
        region
    }

    /// A copy of what it has within other bounds.
    pub fn copy_within(&self, start: &[u8], end: Option<&[u8]>) -> Region {
        let (start, end) = (start.max(&self.start), end.into_iter().chain(self.end.as_deref()).min());
        let gaps = self.known.gaps.iter().filter_map(|gap| gap.within(start, end)).collect();
        let known = IndexGaps { gaps, ..self.known };
        let copy = Region::of(start.to_vec(), end.map(<[u8]>::to_vec), known, self.charge.budget());
        Region { new_conditions: copy.conditions, skipped_notices: self.skipped_notices, ..copy }
    }

    pub fn bytes(&self) -> usize {
        self.charge.bytes()
    }

    pub fn len(&self) -> usize {
        self.known.gaps.len()
    }

    pub fn is_empty(&self) -> bool {
        self.known.gaps.is_empty()
    }

    pub fn conditions(&self) -> usize {
        self.conditions
    }

    /// The start of its first gap and the end of its last.
    pub fn span(&self) -> Option<(&[u8], &[u8])> {
        Some((&self.known.gaps.first()?.start, &self.known.gaps.last()?.end))
    }

    /// Whether it ends before the first key that a scan meets from this bound on, or a backward scan begins behind it.
    #[inline]
    pub fn precedes(&self, bound: &[u8], forward: bool) -> bool {
        self.end.as_deref().is_some_and(|end| if forward { end <= bound } else { end < bound })
    }

    /// Whether it begins behind that key.
    #[inline]
    pub fn follows(&self, bound: &[u8], forward: bool) -> bool {
        !self.start.is_empty() && if forward { bound < &self.start[..] } else { bound <= &self.start[..] }
    }

    /// Adds a gap, and extends the bounds over it.
    pub fn add(&mut self, gap: Gap) {
        if self.follows(&gap.start, true) {
            self.start.clone_from(&gap.start);
        }
        if self.precedes(&gap.end, false) {
            self.end = Some(gap.end.clone());
        }
        // It may also divide another in two.
        let most = 2 * gap.bytes();
        gap.condition.iter().for_each(|condition| self.note_conditions(1, condition.versions.writers));
        self.known.add(gap);
        self.grow(most);
    }

    /// Takes a key out of the gap at this place. Tells whether that has a condition.
    pub fn cut(&mut self, at: usize, key: &[u8]) -> bool {
        let gap = &self.known.gaps[at];
        let (part, has_condition) = (gap.part_bytes(key), gap.condition.is_some());
        self.known.cut(at, key);
        self.note_conditions(usize::from(has_condition), WriterSet::default());
        self.grow(part);
        has_condition
    }

    /// See [`IndexGaps::note_undecided`].
    pub fn note_undecided(
        &mut self,
        (at, key): (usize, &[u8]),
        version: Undecided,
        own: &Own,
        may_split: bool,
    ) -> bool {
        let part = self.known.gaps[at].part_bytes(key) + size_of::<Condition>();
        let has_split = self.known.note_undecided((at, key), version, own, may_split);
        self.note_conditions(1, version.writers);
        self.grow(if has_split { 2 * part } else { part });
        has_split
    }

    /// So many gaps have gained a condition.
    pub fn note_conditions(&mut self, gaps: usize, writers: WriterSet) {
        self.conditions += gaps;
        self.new_conditions += gaps;
        self.writers = self.writers | writers;
    }

    /// Whether its conditions must be checked now that these transactions are decided. The regions take turns by their lengths.
    pub fn takes_notice(&mut self, decided: WriterSet) -> bool {
        let is_due = self.skipped_notices >= NOTICES_APART / 2 + self.len() % NOTICES_APART;
        let takes = is_due || self.writers.may_overlap(decided);
        self.skipped_notices = if takes { 0 } else { self.skipped_notices + 1 };
        takes
    }

    /// A scan has met entries in the gap at this place.
    pub fn note_met(&mut self, at: usize) {
        let gap = &mut self.known.gaps[at];
        (gap.is_met, self.oldest_met) = (true, self.oldest_met.min(gap.since.snapshot));
    }

    /// A flush or a compaction may have removed the entries up to the horizon.
    pub fn note_new_sstables(&mut self, horizon: Timestamp) {
        if self.oldest_met <= horizon {
            self.known.gaps.iter_mut().for_each(|gap| gap.is_met &= gap.since.snapshot > horizon);
            self.count();
        }
    }

    /// Its gaps have gained about so many bytes.
    #[inline]
    fn grow(&mut self, bytes: usize) {
        self.charge.set(self.charge.bytes() + bytes);
        if self.charge.bytes() > self.count_at {
            self.count();
        }
    }

    pub fn retain(&mut self, stays: impl FnMut(&mut Gap) -> bool) {
        self.known.gaps.retain_mut(stays);
        self.count();
    }

    /// Makes the summary exact.
    #[inline(never)]
    fn count(&mut self) {
        debug_assert!(self.span().is_none_or(|(start, end)| !self.follows(start, true) && !self.precedes(end, false)));
        let gaps = &mut self.known.gaps;
        gaps.shrink_to(2 * gaps.len() + 4);
        let bounds = self.start.capacity() + self.end.as_ref().map_or(0, Vec::capacity);
        let mut bytes = size_of::<Region>() + bounds + (gaps.capacity() - gaps.len()) * size_of::<Gap>();
        (self.conditions, self.writers, self.oldest_met) = (0, WriterSet::default(), Timestamp::MAX);
        for gap in gaps {
            bytes += gap.bytes();
            if let Some(condition) = &gap.condition {
                (self.conditions, self.writers) = (self.conditions + 1, self.writers | condition.versions.writers);
            }
            self.oldest_met = if gap.is_met { self.oldest_met.min(gap.since.snapshot) } else { self.oldest_met };
        }
        self.new_conditions = self.new_conditions.min(self.conditions);
        self.count_at = bytes + bytes / 4 + UNCOUNTED_BYTES;
        self.charge.set(bytes);
    }

    /// See [`IndexGaps::join_undecided`].
    pub fn join_undecided(&mut self, own: &Own, provisional: &Provisional) {
        if self.new_conditions > 0 && self.new_conditions * GAPS_PER_JOINED_CONDITION >= self.len() {
            self.known.gaps.iter_mut().for_each(|gap| refresh(&mut gap.condition, provisional));
            self.known.join_undecided(own, SPARED_GAPS);
            self.new_conditions = 0;
            self.count();
        }
    }

    /// Frees so many bytes or a quarter, whichever is more, as far as it can without evicting a gap that is worth more than this.
    /// If there are `packs`, they get the evicted gaps that are worth it.
    pub fn evict(&mut self, worth_max: u64, bytes: usize, packs: Option<&mut Packs>) {
        let target = self.bytes().saturating_sub(bytes.max(self.bytes() / 4));
        // That costs no scan a step, and frees up to half.
        self.known.absorb_margins((&[], KEY_MAX));
        self.known.gaps.shrink_to_fit();
        self.count();
        let mut owed = self.bytes().saturating_sub(target);
        let is_worth_packing = packs.is_some() && self.is_worth_packing();
        let is_packed = |gap: &Gap| is_worth_packing && gap.condition.is_none();
        let evicted = self.known.gaps.extract_if(.., |gap| {
            // A few gaps at a time would make small packs, which save little memory.
            let goes = (owed > 0 || is_packed(gap)) && gap.worth() <= worth_max;
            owed = owed.saturating_sub(if goes { gap.bytes() } else { 0 });
            goes
        });
        let (packed, lost): (Vec<_>, Vec<_>) = evicted.partition(is_packed);
        self.charge.budget().note_lost(lost.iter().map(Gap::bytes).sum());
        // The margin of a gap may have gone, and the scan that meets the gap again finds that anew.
        let keeps_margins = lost.is_empty();
        for gap in &mut self.known.gaps {
            (gap.age, gap.is_met) = (gap.age.saturating_add(1), gap.is_met && keeps_margins);
        }
        self.known.gaps.shrink_to_fit();
        self.count();
        if let Some(packs) = packs {
            packs.add(packed);
        }
    }

    /// Margins alone save less time than it takes to unpack them.
    fn is_worth_packing(&self) -> bool {
        let plain = || self.known.gaps.iter().filter(|gap| gap.condition.is_none());
        let entries = plain().map(|gap| gap.entries).fold(0, u64::saturating_add);
        entries >= (plain().map(Gap::bytes).sum::<usize>() / PACKED_BYTES_PER_STEP) as u64
    }

    #[inline]
    pub fn is_too_large(&self) -> bool {
        self.len() > self.charge.budget().region_gaps()
    }

    /// Gives up the later half of its gaps. A scan takes a few steps at the new bound, and the fewest where no chain goes on.
    pub fn split(&mut self) -> Region {
        let (known, middle) = (&self.known, self.len() / 2);
        let cost = |next: &usize| (known.is_adjacent(*next), known.is_close(*next), next.abs_diff(middle));
        let next = (middle - middle / 4..middle + middle / 4).min_by_key(cost).unwrap_or(middle);
        let bound = known.gaps[next - 1].end.clone();
        let later = IndexGaps { gaps: self.known.gaps.split_off(next), ..self.known };
        let later = Region::of(bound.clone(), self.end.replace(bound), later, self.charge.budget());
        self.known.gaps.shrink_to_fit();
        let new_conditions = self.new_conditions.min(later.conditions);
        self.count();
        Region { new_conditions, skipped_notices: self.skipped_notices, ..later }
    }

    /// Whether the next region begins where it ends, and the two are better off as one.
    pub fn should_take(&self, next: &Region) -> bool {
        let is_small = self.len() + next.len() <= self.charge.budget().region_gaps() / 2;
        (is_small || self.is_empty() || next.is_empty()) && self.end.as_ref() == Some(&next.start)
    }

    /// Extends it over a later region, which is left without gaps.
    pub fn take(&mut self, later: &mut Region) {
        self.end = later.end.take();
        self.known.gaps.append(&mut later.known.gaps);
        self.known.writes = self.known.writes.min(later.known.writes);
        self.conditions += later.conditions;
        self.writers = self.writers | later.writers;
        self.skipped_notices = self.skipped_notices.max(later.skipped_notices);
        self.new_conditions += later.new_conditions;
        self.oldest_met = self.oldest_met.min(later.oldest_met);
        self.grow(later.bytes());
    }
}
