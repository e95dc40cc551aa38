//! The key ranges of a tree that hold no row, so that a scan can seek past them.
//!
//! Invariant: in a range, the newest version of every key, apart from aborted ones, is a committed delete at or before the range's
//! `since`. A deleted key range counts as such a delete.
//!
//! Tombstones stay until the horizon has passed them, and every poll of a queue would step over those of all finished jobs. For
//! example, jobs 1 to 9,000 are deleted while a report holds an old snapshot. The first poll steps over them, and publishes the range
//! from job 1 to job 9,001 (`dead_run.rs`). The next poll meets job 1 and seeks to job 9,001. The report ignores the range, because
//! its snapshot is before `since`.
//!
//! Only a write or a load can break the invariant, and both cut their keys out first. No range has an open version, so commits,
//! rollbacks and savepoints change nothing here. Compaction never makes a key live. A range removes no version, so losing one costs
//! only time.
//!
//! Compaction does remove rows together with their tombstones. A range that is found afterwards may then have too early a `since` for
//! a cursor that still holds the earlier SSTables. So a range also has the number of the tree's state in which it was found.

use crate::base::{key::successor, time::Timestamp};
use std::{
    cell::{Cell, RefCell},
    ops::Range,
};

/// The ranges of one tree, and their memory.
const RANGES_MAX: usize = 1024;
const BYTES_MAX: usize = 256 << 10;
/// An eviction drops one in so many ranges, so that most new ranges need none.
const EVICTED_SHARE: usize = 4;
/// A delete leaves a tombstone and the row below it.
const ENTRIES_PER_WRITE: u64 = 2;
/// After so many scans that have used a range, without a write between them, the tree counts as idle.
const IDLE_SCANS: u32 = 4;

/// The keys from `start` up to `end`, which is not among them.
pub type Keys = Range<Vec<u8>>;

/// What a cursor reads: a snapshot, in one state of the tree's memtables and SSTables.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub snapshot: Timestamp,
    pub state: u64,
}

#[derive(Debug)]
struct DeadRange {
    keys: Keys,
    /// It serves the cursors that are at least as late, in both their snapshot and their state.
    since: Moment,
    /// The estimated steps of a scan over it.
    entries: u64,
    /// The values of `List::writes` when it was found, and of `List::uses` when a scan last used it.
    found_at: u64,
    used_at: u64,
}

impl DeadRange {
    fn serves(&self, reader: Moment) -> bool {
        reader.snapshot >= self.since.snapshot && reader.state >= self.since.state
    }

    fn bytes(&self) -> usize {
        size_of::<DeadRange>() + self.keys.start.capacity() + self.keys.end.capacity()
    }

    /// `None` if there is no key between the bounds.
    fn part(&self, start: &[u8], end: &[u8]) -> Option<DeadRange> {
        (start < end).then(|| DeadRange { keys: start.to_vec()..end.to_vec(), ..*self })
    }
}

/// The keys ahead of a scan that have not been written since its cursor opened.
pub struct Claim {
    pub keys: Keys,
    pub forward: bool,
}

impl Claim {
    /// Keeps the keys that the scan passes before a written one.
    pub fn cut(&mut self, key: &[u8]) {
        if *self.keys.start <= *key && *key < *self.keys.end {
            match self.forward {
                true => self.keys.end = key.to_vec(),
                false => self.keys.start = successor(key),
            }
        }
    }
}

/// Names a registered [`Claim`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClaimId(u64);

/// The dead ranges of one tree, and the claims of its open scans.
#[derive(Default)]
pub struct DeadRanges {
    list: RefCell<List>,
    state: Cell<u64>,
}

#[derive(Default)]
struct List {
    /// Sorted and disjoint.
    ranges: Vec<DeadRange>,
    /// One at most for each cursor.
    claims: Vec<(ClaimId, Claim)>,
    last_claim: u64,
    /// The result of the last search. Successive searches are mostly for neighbouring keys.
    hint: usize,
    /// Two clocks: the keys that were written while there were ranges, and the seeks past ranges.
    writes: u64,
    uses: u64,
    scans_since_write: u32,
}

impl DeadRanges {
    /// The number of the tree's current state.
    #[inline]
    pub fn state(&self) -> u64 {
        self.state.get()
    }

    /// The tree has other memtables, SSTables or deleted ranges now.
    pub fn note_new_state(&self) {
        self.state.update(|state| state + 1);
    }

    /// A key gets a version, provisional or not.
    #[inline]
    pub fn note_write(&self, key: &[u8]) {
        let mut list = self.list.borrow_mut();
        if !list.ranges.is_empty() || !list.claims.is_empty() {
            list.cut(key);
        }
    }

    /// Versions enter the tree in bulk. `touches` tells whether they may have a key between two bounds, both included.
    pub fn note_load(&self, touches: impl Fn(&[u8], &[u8]) -> bool) {
        let mut list = self.list.borrow_mut();
        list.ranges.retain(|range| !touches(&range.keys.start, &range.keys.end));
        list.claims.retain(|(_, claim)| !touches(&claim.keys.start, &claim.keys.end));
    }

    /// From now on, writes and loads cut the claim.
    pub fn register(&self, claim: Claim) -> ClaimId {
        let mut list = self.list.borrow_mut();
        list.last_claim += 1;
        let id = ClaimId(list.last_claim);
        list.claims.push((id, claim));
        id
    }

    /// What is left of a claim. `None` if a load has ended it.
    pub fn release(&self, id: ClaimId) -> Option<Claim> {
        let claims = &mut self.list.borrow_mut().claims;
        let place = claims.iter().position(|(other, _)| *other == id)?;
        Some(claims.swap_remove(place).1)
    }

    /// Adds a range for which the invariant holds now. It replaces what it overlaps: the scan that found it could not use that.
    pub fn publish(&self, keys: Keys, since: Moment, entries: u64) {
        let mut list = self.list.borrow_mut();
        let place = list.remove(&keys.start, &keys.end);
        let range = DeadRange { keys, since, entries, found_at: list.writes, used_at: list.uses };
        list.ranges.insert(place, range);
        list.enforce_bounds();
    }

    /// If the key is in a range that serves the reader, returns the far bound of that range and of those adjacent to it, and their
    /// entries. An ascending scan goes on at the bound, and a descending one before it.
    #[inline]
    pub fn follow(&self, key: &[u8], reader: Moment, forward: bool) -> Option<(Vec<u8>, u64)> {
        let mut list = self.list.borrow_mut();
        if list.ranges.is_empty() { None } else { list.follow(key, reader, forward) }
    }

    /// Counts a scan that has used a range, and tells whether the tree is idle.
    pub fn count_scan(&self) -> bool {
        let scans = &mut self.list.borrow_mut().scans_since_write;
        *scans = scans.saturating_add(1);
        *scans >= IDLE_SCANS
    }

    /// The keys of each range, and the bytes of all.
    #[cfg(test)]
    pub fn contents(&self) -> (Vec<Keys>, usize) {
        let ranges = &self.list.borrow().ranges;
        (ranges.iter().map(|range| range.keys.clone()).collect(), ranges.iter().map(DeadRange::bytes).sum())
    }

    /// How many are registered.
    #[cfg(test)]
    pub fn claims(&self) -> usize {
        self.list.borrow().claims.len()
    }
}

impl List {
    /// The place of the first range that ends after the key.
    fn search(&mut self, key: &[u8]) -> usize {
        let is_before = |range: &DeadRange| *range.keys.end <= *key;
        let (before, rest) = self.ranges.split_at(self.hint.min(self.ranges.len()));
        self.hint = match before.last().is_none_or(is_before) && !rest.first().is_some_and(is_before) {
            true => before.len(),
            false => self.ranges.partition_point(is_before),
        };
        self.hint
    }

    /// The place of the range that has the key.
    fn find(&mut self, key: &[u8]) -> Option<usize> {
        let place = self.search(key);
        self.ranges.get(place).is_some_and(|range| *range.keys.start <= *key).then_some(place)
    }

    fn cut(&mut self, key: &[u8]) {
        (self.writes, self.scans_since_write) = (self.writes + 1, 0);
        self.claims.iter_mut().for_each(|(_, claim)| claim.cut(key));
        if self.find(key).is_some() {
            self.remove(key, &successor(key));
            self.enforce_bounds();
        }
    }

    /// Takes the keys from `start` up to `end` out of all ranges, and returns the place of a range with those keys.
    fn remove(&mut self, start: &[u8], end: &[u8]) -> usize {
        let first = self.search(start);
        let count = self.ranges[first..].iter().take_while(|range| *range.keys.start < *end).count();
        let overlapped = &self.ranges[first..first + count];
        let mut before = overlapped.first().and_then(|range| range.part(&range.keys.start, start));
        let mut after = overlapped.last().and_then(|range| range.part(end, &range.keys.end));
        if let (1, Some(before), Some(after)) = (count, &mut before, &mut after) {
            // Where the entries of a divided range lie is not known.
            (before.entries, after.entries) = (before.entries / 2, after.entries / 2);
        }
        let place = first + usize::from(before.is_some());
        self.ranges.splice(first..first + count, before.into_iter().chain(after));
        place
    }

    fn follow(&mut self, key: &[u8], reader: Moment, forward: bool) -> Option<(Vec<u8>, u64)> {
        let mut place = self.find(key).filter(|place| self.ranges[*place].serves(reader))?;
        let mut entries = self.ranges[place].entries;
        self.uses += 1;
        self.ranges[place].used_at = self.uses;
        while let Some(next) = self.adjacent(place, forward).filter(|next| self.ranges[*next].serves(reader)) {
            entries += self.ranges[next].entries;
            self.ranges[next].used_at = self.uses;
            let lower = place.min(next);
            place = if self.try_join(lower) { lower } else { next };
        }
        let keys = &self.ranges[place].keys;
        Some((if forward { keys.end.clone() } else { keys.start.clone() }, entries))
    }

    /// The place of the next range in a direction, if no key lies between the two.
    fn adjacent(&self, place: usize, forward: bool) -> Option<usize> {
        let lower = if forward { place } else { place.checked_sub(1)? };
        let [first, second] = self.ranges[lower..].first_chunk()?;
        (first.keys.end == second.keys.start).then_some(if forward { lower + 1 } else { lower })
    }

    /// Joins a range with the adjacent one after it, if both are old enough for their size.
    ///
    /// A joined range has the later `since`. If each job joined the range of all earlier ones at once, a poll that is one delete
    /// behind would step over them all. So two ranges wait for as many writes as they have keys. A poll that is d writes behind then
    /// takes O(d) steps, and the n finished jobs of a queue have O(log n) ranges.
    fn try_join(&mut self, place: usize) -> bool {
        let (first, second) = (&self.ranges[place], &self.ranges[place + 1]);
        let (entries, found_at) = (first.entries + second.entries, first.found_at.max(second.found_at));
        if entries > (self.writes - found_at) * ENTRIES_PER_WRITE {
            return false;
        }
        let since = Moment {
            snapshot: first.since.snapshot.max(second.since.snapshot),
            state: first.since.state.max(second.since.state),
        };
        let end = self.ranges.remove(place + 1).keys.end;
        let joined = &mut self.ranges[place];
        (joined.keys.end, joined.since, joined.entries, joined.found_at) = (end, since, entries, found_at);
        true
    }

    /// Evicts the ranges that were used least recently, and among those the smallest. Equals go together, which ends the upkeep of a
    /// range that a reload of its keys cuts into ever more parts.
    fn enforce_bounds(&mut self) {
        let rank = |range: &DeadRange| (range.used_at, range.entries);
        while self.ranges.len() > RANGES_MAX || self.ranges.iter().map(DeadRange::bytes).sum::<usize>() > BYTES_MAX {
            let mut ranks = Vec::from_iter(self.ranges.iter().map(rank));
            let last_evicted = *ranks.select_nth_unstable(self.ranges.len() / EVICTED_SHARE).1;
            self.ranges.retain(|range| rank(range) > last_evicted);
        }
    }
}
