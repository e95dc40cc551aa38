//! Key ranges in which a transaction has found no row, because its buffer deletes them. Its later scans seek past those.
//!
//! They are no gaps, because the rows are live in the tree. They belong to the buffer, and become gaps or row lists when that is spilled.
//!
//! Invariant: the tree cuts each key out that gains a version, or counts the version as unseen while it is open. The buffer cuts each key
//! out that gets a value or is rolled back.

use super::gaps::index_of;
use super::index_gaps::{Gap, Reader};
use super::row_lists::RowList;
use super::undecided::{Condition, Undecided};
use super::{eviction::key_cost, spilled_keys::Decisions, trace::WriteMark};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::head::{head_of, long_head_of, storage_of};
use crate::storage::lsm::{Lsm, Provisional, View};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::ops::{Range, RangeInclusive};
use std::rc::Rc;

/// Each write of a value searches the indexes of its buffer.
const INDEXES_MAX: usize = 16;
/// After so many searches by writes without a scan, ranges cost the writers more than they would save a poll.
const IDLE_WRITES_MAX: u32 = 8192;
/// The memory of one index, beyond which a cut ends its range. Any further range has buffered deletes, so the buffer bounds them.
const BYTES_MAX: usize = 64 << 10;
/// A scan's new range is discarded after so many writes to the tree for each of its deletes, and a few more.
const REPLAYED_PER_DELETE: usize = 16;
const REPLAYED_WRITES: usize = 64;

/// The readers for which some ranges are empty.
#[derive(Clone, Debug)]
pub struct Readers {
    /// The oldest snapshot, and the spilled versions that they see.
    pub view: View,
    /// The oldest statement.
    pub statement: u32,
    pub unseen: Unseen,
}

/// What a key range may have besides the versions that a reader sees.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unseen {
    /// Some are committed, so no later snapshot finds the range empty.
    pub has_commits: bool,
    /// If there may be any, the number of a decision up to which all commits are known.
    pub decision: Option<u64>,
}

impl Unseen {
    pub fn add(&mut self, other: Unseen) {
        self.has_commits |= other.has_commits;
        self.decision = self.decision.into_iter().chain(other.decision).min();
    }
}

impl Readers {
    fn include(&self, other: &Readers, provisional: &Provisional) -> bool {
        let (oldest, snapshot) = (self.view.snapshot, other.view.snapshot);
        (oldest == snapshot || oldest < snapshot && !self.unseen.has_commits)
            && self.statement <= other.statement
            && self.view.own == other.view.own
            && !self.unseen.decision.is_some_and(|decision| provisional.may_have_committed_by(snapshot, decision))
    }
}

/// The empty ranges of one buffer in one index.
#[derive(Debug)]
pub struct Ranges {
    pub index: u64,
    readers: Readers,
    /// The end of each range by its start. No two overlap.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
    /// Has the first 16 bytes of all their keys, which spares most writes the search.
    heads: RangeInclusive<u128>,
    bytes: usize,
    /// The writes that have searched them since a scan last looked them up.
    idle_writes: u32,
    /// Once the tree has dropped them, they stay empty.
    pub is_dropped: bool,
}

fn range_bytes(start: &[u8], end: &[u8]) -> usize {
    2 * size_of::<Vec<u8>>() + key_cost(start.len()) + key_cost(end.len())
}

impl Ranges {
    fn new(readers: Readers, Range { start, end }: Range<Vec<u8>>) -> Ranges {
        let (heads, bytes) = (long_head_of(&start, 0)..=long_head_of(&end, 0), range_bytes(&start, &end));
        Ranges {
            index: index_of(&start),
            readers,
            ends: [(start, end)].into(),
            heads,
            bytes,
            idle_writes: 0,
            is_dropped: false,
        }
    }

    fn drop_all(&mut self) {
        (self.ends, self.bytes, self.is_dropped) = (BTreeMap::new(), 0, true);
    }

    fn around(&self, key: &[u8]) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.ends.range::<[u8], _>((Unbounded, Included(key))).next_back().filter(|(_, end)| key < end.as_slice())
    }

    fn take_around(&mut self, key: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let start = self.around(key)?.0.clone();
        self.ends.remove_entry(&start).inspect(|(start, end)| self.bytes -= range_bytes(start, end))
    }

    fn insert(&mut self, start: Vec<u8>, end: Vec<u8>) {
        if start < end {
            self.bytes += range_bytes(&start, &end);
            self.ends.insert(start, end);
        }
    }

    fn cut(&mut self, key: &[u8]) {
        if self.heads.contains(&long_head_of(key, 0))
            && let Some((start, end)) = self.take_around(key)
            && self.bytes <= BYTES_MAX
        {
            self.insert(start, key.to_vec());
            self.insert(successor(key), end);
        }
    }

    /// The tree gains a version of this key. A cut for an open one would cost the next poll a step for each row of an idle transaction.
    pub fn note_write(&mut self, key: &[u8], undecided: &Option<Undecided>) {
        if !self.heads.contains(&long_head_of(key, 0)) {
            return;
        }
        match self.unseen(*undecided) {
            Some(_) if self.readers.unseen.decision.is_some() => {}
            Some(version) => {
                self.idle_writes += 1;
                // With unseen versions, each of their polls in a cluster needs the timestamp oracle.
                if self.idle_writes >= IDLE_WRITES_MAX || self.around(key).is_some() {
                    self.note_unseen(version);
                }
            }
            None if self.idle_writes >= IDLE_WRITES_MAX => self.drop_all(),
            None => {
                self.idle_writes += 1;
                self.cut(key);
            }
        }
    }

    /// The tree gains versions in bulk, between any two keys that they `touch`. Such a range ends unless their `version` is open and unseen.
    pub fn note_load(&mut self, version: Option<Undecided>, touches: impl Fn(&[u8], &[u8]) -> bool) {
        match self.unseen(version) {
            Some(version) if self.ends.iter().any(|(start, end)| touches(start, end)) => self.note_unseen(version),
            Some(_) => {}
            None => {
                let touched = self.ends.extract_if(.., |start, end| touches(start, end));
                self.bytes -= touched.map(|(start, end)| range_bytes(&start, &end)).sum::<usize>();
            }
        }
    }

    /// The open version, unless their readers see it.
    fn unseen(&self, version: Option<Undecided>) -> Option<Undecided> {
        version.filter(|version| self.readers.view.own.binary_search(&version.newest).is_err())
    }

    fn note_unseen(&mut self, version: Undecided) {
        self.readers.unseen.decision.get_or_insert(version.checked);
    }

    /// Cuts the committed keys out if they had unseen versions, so that they serve later snapshots too.
    pub fn note_decisions(&mut self, decisions: &Decisions, provisional: &Provisional) {
        let Some(checked) = self.readers.unseen.decision else { return };
        let listed_after = decisions.listed_after(self.index, checked);
        if !Undecided::any(checked, provisional).may_have_commit_up_to(listed_after, provisional) {
            decisions.committed().for_each(|key| self.cut(key));
            self.readers.unseen.decision = Some(provisional.last_decision());
        }
    }

    /// Takes over the ranges of a reader that they serve, and joins those that overlap.
    fn add(&mut self, mut found: Ranges) {
        found.readers.unseen.add(self.readers.unseen);
        self.readers = found.readers;
        self.heads = *self.heads.start().min(found.heads.start())..=*self.heads.end().max(found.heads.end());
        for (mut start, mut end) in found.ends {
            if let Some((first, last)) = self.take_around(&start) {
                (start, end) = (first, end.max(last));
            }
            for (first, last) in self.ends.extract_if(start.clone()..end.clone(), |_, _| true) {
                self.bytes -= range_bytes(&first, &last);
                end = end.max(last);
            }
            self.insert(start, end);
        }
    }

    /// Their gaps for a reader that sees the spilled buffer, which had so many `writes`.
    fn gaps(&self, reader: &Reader, writes: usize, provisional: &Provisional) -> impl Iterator<Item = Gap> {
        let seen = |version: &Timestamp| Undecided::of(*version, true, provisional);
        let unseen = self.readers.unseen.decision.map(|checked| Undecided::any(checked, provisional));
        let own = &reader.own.versions;
        let versions = own.first().map(|first| seen(first).with(own.last().map(seen)).with(unseen));
        let condition = versions.map(|versions| Condition::new(versions, &reader.own));
        let entries = writes.div_ceil(self.ends.len().max(1)) as u64;
        self.ends.iter().filter(|(start, end)| head_of(start, 0) == head_of(end, 0)).filter_map(move |(start, end)| {
            Some(Gap { condition: Some(condition.clone()?), ..Gap::new(start, end, reader.moment, entries) })
        })
    }

    /// The row lists of the first and the last. A scan follows only the list that it comes to first.
    fn row_lists(&self, view: &View, provisional: &Provisional) -> impl Iterator<Item = RowList> {
        let (mut ranges, checked) = (self.ends.iter(), self.readers.unseen.decision.unwrap_or_default());
        let outer = ranges.next().into_iter().chain(ranges.next_back());
        outer.map(move |(start, end)| RowList::empty(view.clone(), start.clone()..end.clone(), checked, provisional))
    }
}

/// Those of one buffer, with the index that was added first in front.
#[derive(Debug, Default)]
pub struct EmptyRanges(Vec<Rc<RefCell<Ranges>>>);

impl EmptyRanges {
    /// The transaction writes a value, or rolls a write back.
    #[inline]
    pub fn cut(&self, key: &[u8]) {
        self.0.iter().for_each(|ranges| ranges.borrow_mut().cut(key));
    }

    /// The ranges of an index, if they are empty for this reader.
    fn of(&self, index: u64, reader: &Readers, lsm: &Lsm) -> Option<RefMut<'_, Ranges>> {
        let mut ranges = self.0.iter().map(|ranges| ranges.borrow_mut()).find(|ranges| ranges.index == index)?;
        if ranges.is_dropped || !ranges.readers.include(reader, &lsm.retention().provisional.borrow()) {
            return None;
        }
        ranges.idle_writes = 0;
        Some(ranges)
    }

    /// If the key lies in a range that is empty for the reader: what `pass` makes of its bounds. The reader gains what it has unseen.
    pub fn follow<T>(
        &self,
        key: &[u8],
        reader: &mut Readers,
        lsm: &Lsm,
        pass: impl FnOnce(Range<&[u8]>) -> Option<T>,
    ) -> Option<T> {
        let ranges = self.of(index_of(key), reader, lsm)?;
        let (start, end) = ranges.around(key)?;
        pass(start..end).inspect(|_| reader.unseen.add(ranges.readers.unseen))
    }

    /// Adds a range with so many deletes, without the keys that the tree has gained since its scan was `opened`.
    pub fn add(&mut self, (range, deletes): (Range<Vec<u8>>, usize), reader: &Readers, opened: WriteMark, lsm: &Lsm) {
        let (index, storage) = (index_of(&range.start), storage_of(&range.start));
        if index_of(&range.end) != index {
            return;
        }
        let mut found = Ranges::new(reader.clone(), range);
        if !opened.replay(lsm, storage, REPLAYED_WRITES + REPLAYED_PER_DELETE * deletes, |key| found.cut(key)) {
            return;
        }
        if let Some(mut known) = self.of(index, reader, lsm) {
            return known.add(found);
        }
        self.0.retain(|ranges| ranges.borrow().index != index && !ranges.borrow().is_dropped);
        if self.0.len() == INDEXES_MAX {
            self.0.remove(0);
        }
        self.0.push(lsm.engine().cleanup.gaps.empty_ranges.track(found));
    }

    /// The buffer is about to be spilled, and its transaction has spilled the versions `own` so far. The tree must get no other write
    /// before [`SpilledRanges::hand_over`].
    pub fn into_spilled(self, own: &[Timestamp]) -> SpilledRanges {
        let all = self.0.into_iter().filter_map(Rc::into_inner).map(RefCell::into_inner);
        SpilledRanges(all.filter(|ranges| *ranges.readers.view.own == *own).collect())
    }
}

/// Empty ranges that the versions of their own buffer do not cut.
pub struct SpilledRanges(Vec<Ranges>);

impl SpilledRanges {
    /// The tree has the buffer's so many `writes` now, and `own` are all versions of the transaction.
    pub fn hand_over(self, own: &Rc<[Timestamp]>, writes: usize, lsm: &Lsm) {
        let (gaps, provisional) = (&lsm.engine().cleanup.gaps, lsm.retention().provisional.borrow());
        for ranges in self.0 {
            let snapshot = ranges.readers.view.snapshot;
            if ranges.readers.unseen.has_commits {
                let view = View { snapshot, own: own.clone() };
                ranges.row_lists(&view, &provisional).for_each(|list| gaps.row_lists.replace(list));
            } else {
                let reader = gaps.reader(snapshot, own);
                gaps.add_found(ranges.gaps(&reader, writes, &provisional), std::iter::empty(), &reader);
            }
        }
    }
}
