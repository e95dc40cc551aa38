//! Ranges of keys that were deleted at once: one entry each, however many keys lie there.
//!
//! A range deletes all versions of its keys that are older than it, for everybody who sees as late as that; what is written in
//! the same step as the range stays. It is kept with the memtable that was written then, later in the manifest, and with both in
//! what readers hold. A tree without any costs them a branch. Compaction leaves out what nobody can see for a range
//! (`compaction::keep`) and notes in the tables that it writes which ranges they are rid of. A range is forgotten when no table
//! may have anything left that it deletes (`manifest::edit`).
//!
//! Invariant: of the keys of a range, nothing is written after it that counts as older. So when its memtable has become tables,
//! all that it deletes is in tables.

use super::cursor::Range;
use super::lookup::{Lookup, Version};
use super::retention::{Provisional, Resolution};
use crate::base::time::Timestamp;
use std::cmp::Reverse;
use std::ops::Bound;
use std::rc::Rc;

/// All keys from `start` to `end`, which is not among them, deleted at a time. No two ranges of a tree have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedRange {
    pub start: Box<[u8]>,
    pub end: Box<[u8]>,
    pub at: Timestamp,
}

impl DeletedRange {
    /// Whether a user key lies in it.
    #[inline]
    pub fn has(&self, key: &[u8]) -> bool {
        *self.start <= *key && *key < *self.end
    }

    /// Whether any key of `smallest..=largest` may lie in it.
    pub fn touches(&self, smallest: &[u8], largest: &[u8]) -> bool {
        *self.start <= *largest && *smallest < *self.end
    }
}

/// Deleted ranges, the latest first. Nearly always none.
#[derive(Clone, Default)]
pub struct Deleted(Vec<Rc<DeletedRange>>);

impl Deleted {
    /// From ranges in any order; some may be there twice.
    pub fn new(ranges: impl Iterator<Item = Rc<DeletedRange>>) -> Deleted {
        let mut ranges: Vec<_> = ranges.collect();
        ranges.sort_by_key(|range| Reverse(range.at));
        ranges.dedup_by_key(|range| range.at);
        Deleted(ranges)
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// When the last one was.
    pub fn last(&self) -> Option<Timestamp> {
        self.0.first().map(|range| range.at)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Rc<DeletedRange>> {
        self.0.iter()
    }

    /// When a range with this key was deleted last, up to a time.
    #[cold]
    #[inline(never)]
    pub fn last_over(&self, key: &[u8], until: Timestamp) -> Option<Timestamp> {
        self.0.iter().find(|range| range.at <= until && range.has(key)).map(|range| range.at)
    }

    /// Whether a version of a key that counts as written at a time was deleted with a range.
    #[inline]
    pub fn hides(&self, key: &[u8], at: Timestamp) -> bool {
        !self.is_empty() && self.last_over(key, Timestamp::MAX) > Some(at)
    }

    /// Those that matter to a walk over a range of keys at a snapshot.
    pub fn seen_in(&self, walked: &Range, snapshot: Timestamp) -> Deleted {
        let is_met = |range: &&Rc<DeletedRange>| {
            let begins_before = match &walked.1 {
                Bound::Unbounded => true,
                Bound::Included(last) | Bound::Excluded(last) => *range.start <= **last,
            };
            let ends_behind = match &walked.0 {
                Bound::Unbounded => true,
                Bound::Included(first) | Bound::Excluded(first) => **first < *range.end,
            };
            range.at <= snapshot && begins_before && ends_behind
        };
        Deleted(self.0.iter().filter(is_met).cloned().collect())
    }

    /// What a reader is told who has found a version of a key.
    #[cold]
    #[inline(never)]
    pub fn seen(&self, key: &[u8], snapshot: Timestamp, found: Lookup) -> Lookup {
        match &found {
            Lookup::Found(Version { value: Some(value), .. })
                if self.last_over(key, snapshot) > Some(value.timestamp()) =>
            {
                Lookup::Absent
            }
            _ => found,
        }
    }

    /// The newest change of a key, if `found` is what came of looking for its newest version: that of a range counts as a
    /// tombstone, whether the key was there or not.
    #[cold]
    #[inline(never)]
    pub fn newest(&self, key: &[u8], provisional: &Provisional, found: Lookup) -> Lookup {
        let Some(deleted) = self.last_over(key, Timestamp::MAX) else { return found };
        let is_older = match &found {
            Lookup::Need(_) => false,
            Lookup::Absent => true,
            Lookup::Found(version) => match provisional.get(version.at) {
                // Nobody deletes a range over the keys of an open transaction.
                Some(Resolution::Open) => false,
                Some(Resolution::Committed(at)) => at < deleted,
                Some(Resolution::Aborted) | None => version.at < deleted,
            },
        };
        if is_older { Lookup::Found(Version { at: deleted, value: None }) } else { found }
    }
}
