//! What a reader walks: the newest version of each user key that its view sees, tombstones skipped.
//!
//! It holds one `Snapshot` of the tree, so what is applied, flushed or compacted meanwhile does not change what it gives.
//! `try_next` never waits and does not allocate once its buffers have grown; `load` fetches what it asked for.
//!
//! Forward, the first version seen of a key decides. Backward, versions of a key come oldest first, so the last one
//! seen decides, and the walk is one key ahead of what it shows.
//!
//! Forward it jumps over the old versions in a memtable. Otherwise it seeks past the rest after a few.
//! If it skipped more dead entries than it found live ones, it reports
//! the range to `cleanup` when it is dropped.
//!
//! Invariant: every key is shown once at most; an error is final.

use super::cleanup::{Cleanup, KEY_MAX};
use super::deleted::Deleted;
use super::file::Table;
use super::memtable::MemoryCursor;
use super::merge::{MemorySource, Merge, Source};
use super::retention::{Retention, View};
use super::run::{Reading, Walk};
use super::segment::Segment;
use super::spare::Spare;
use super::value::ValueRef;
use super::version::Snapshot;
use crate::base::time::Timestamp;
use crate::error::{Error, Result};
use std::ops::Bound;
use std::rc::Rc;

/// After this many old versions of a key a seek is cheaper than more steps. It also counts as this many skipped entries.
const STEPS_PER_SEEK: u64 = 8;
/// A cursor that skipped fewer dead entries does not report them.
const SKIPPED_REPORT_MIN: u64 = 16;

/// Which way a cursor walks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

/// What `Cursor::try_next` came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The cursor stands on the next entry.
    Entry,
    /// A block must be read: await `Cursor::load`, then try again.
    Load,
    /// There are no more entries.
    End,
}

/// A range of user keys.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// See the module.
pub struct Cursor {
    merge: Merge,
    view: View,
    retention: Rc<Retention>,
    /// Deleted ranges that it meets.
    deleted: Deleted,
    /// The end of the range in the walk's direction.
    limit: Bound<Vec<u8>>,
    /// The other end.
    origin: Bound<Vec<u8>>,
    cleanup: Rc<Cleanup>,
    spare: Rc<Spare>,
    /// Old versions and tombstones passed, and entries given.
    skipped: u64,
    found: u64,
    direction: Direction,
    ended: bool,
    has_passed_newer: bool,
    /// Forward: what is left of `last_key` is older than what was decided on.
    decided: bool,
    /// Forward: other sources may have the key of the version looked at before. It is in `last_key` then.
    is_shared: bool,
    /// Forward: `drain` has moved on since the last step.
    drained: bool,
    last_key: Vec<u8>,
    timestamp: Timestamp,
    /// Backward: the merge stands on a version not looked at yet.
    fresh: bool,
    candidate: Option<Candidate>,
    shown_key: Vec<u8>,
    shown: Option<ValueRef>,
    snapshot: Rc<Snapshot>,
}

/// Backward: the newest version seen so far of the key in `last_key`.
struct Candidate {
    /// `None` for a tombstone.
    value: Option<ValueRef>,
}

impl Cursor {
    pub(super) fn new(
        snapshot: Rc<Snapshot>,
        (retention, cleanup, spare): (Rc<Retention>, Rc<Cleanup>, Rc<Spare>),
        view: View,
        range: Range,
        direction: Direction,
        reading: Reading,
    ) -> Cursor {
        let forward = direction == Direction::Forward;
        let merge = merge_of(&snapshot, &range, forward, reading, &spare);
        let deleted = match snapshot.deleted.is_empty() {
            true => Deleted::default(),
            false => snapshot.deleted.seen_in(&range, view.snapshot),
        };
        let has_passed_newer =
            !snapshot.deleted.is_empty() && !snapshot.deleted.seen_in(&range, Timestamp::MAX).is_empty();
        let (origin, limit) = if forward { range } else { (range.1, range.0) };
        Cursor {
            merge,
            spare,
            view,
            retention,
            deleted,
            limit,
            origin,
            cleanup,
            skipped: 0,
            found: 0,
            direction,
            ended: false,
            has_passed_newer,
            decided: false,
            is_shared: false,
            drained: false,
            last_key: Vec::new(),
            timestamp: Timestamp::MIN,
            fresh: false,
            candidate: None,
            shown_key: Vec::new(),
            shown: None,
            snapshot,
        }
    }

    /// How many memtables were searched when it was opened. Runs count their own seeks.
    pub fn memtables(&self) -> usize {
        self.snapshot.memtables().filter(|memtable| !memtable.is_empty()).count()
    }

    /// Whether `try_next` may have passed a change that its view does not see. Any deleted range counts as one.
    pub fn has_passed_newer(&self) -> bool {
        self.has_passed_newer
    }

    /// Goes to the next entry. The fast path: no await, no allocation.
    #[inline]
    pub fn try_next(&mut self) -> Result<Step> {
        if self.ended {
            return Ok(Step::End);
        }
        match self.direction {
            Direction::Forward => self.try_forward(),
            Direction::Backward => self.try_backward(),
        }
    }

    #[inline]
    fn try_forward(&mut self) -> Result<Step> {
        if self.drained {
            self.drained = false;
            self.note_drained();
        }
        let provisional = self.retention.provisional.borrow();
        let mut old_versions = 0;
        loop {
            let walk = if old_versions < STEPS_PER_SEEK {
                if self.is_shared && self.decided && old_versions == 0 {
                    self.skipped += u64::from(self.merge.pass_hidden(&self.last_key)?);
                }
                self.merge.step_forward(self.decided.then_some(&mut self.skipped))?
            } else {
                (old_versions, self.skipped) = (0, self.skipped + STEPS_PER_SEEK);
                self.merge.skip_key()?
            };
            match walk {
                Walk::Entry => {}
                Walk::Load => return Ok(Step::Load),
                Walk::End => {
                    self.ended = true;
                    return Ok(Step::End);
                }
            }
            let Some(source) = self.merge.current() else { return Ok(Step::End) };
            let (key, written_at, is_live) = source.version();
            let same = match self.merge.has_switched() {
                false => source.same_key(),
                true => self.is_shared && self.last_key == key,
            };
            self.is_shared = self.merge.is_shared();
            if same && self.decided {
                (old_versions, self.skipped) = (old_versions + 1, self.skipped + 1);
                continue;
            }
            old_versions = 0;
            self.decided = false;
            if !source.is_surely_within() && is_beyond(&self.limit, key, true) {
                self.ended = true;
                return Ok(Step::End);
            }
            if self.is_shared {
                self.last_key.clear();
                self.last_key.extend_from_slice(key);
            }
            let Some(timestamp) = self.view.sees(written_at, &provisional) else {
                self.has_passed_newer = true;
                continue;
            };
            self.decided = true;
            if is_live && !self.deleted.hides(key, timestamp) {
                (self.timestamp, self.found) = (timestamp, self.found + 1);
                return Ok(Step::Entry);
            }
            self.skipped += 1;
        }
    }

    /// Where other sources may have the last key that `drain` passed, it must be known. (Of a block it is one before, which does
    /// as well: no other source has keys between the two.)
    fn note_drained(&mut self) {
        if self.is_shared
            && let Some(source) = self.merge.current()
        {
            self.last_key.clear();
            self.last_key.extend_from_slice(source.key());
        }
    }

    fn try_backward(&mut self) -> Result<Step> {
        let mut old_versions = 0;
        loop {
            if !self.fresh {
                // A provisional version may be invisible although it is older than the snapshot.
                let walk = if old_versions < STEPS_PER_SEEK || !self.retention.provisional.borrow().is_empty() {
                    self.merge.step()?
                } else {
                    (old_versions, self.skipped) = (0, self.skipped + STEPS_PER_SEEK);
                    self.merge.skip_back_to(self.view.snapshot)?
                };
                match walk {
                    Walk::Entry => self.fresh = true,
                    Walk::Load => return Ok(Step::Load),
                    Walk::End => {
                        self.ended = true;
                        return Ok(if self.show() { Step::Entry } else { Step::End });
                    }
                }
            }
            let Some(source) = self.merge.current() else { return Ok(Step::End) };
            if self.candidate.is_some() && self.last_key != source.key() && self.show() {
                return Ok(Step::Entry);
            }
            let Some(source) = self.merge.current() else { return Ok(Step::End) };
            if is_beyond(&self.limit, source.key(), false) {
                self.ended = true;
                return Ok(Step::End);
            }
            if let Some(timestamp) = self.view.sees(source.timestamp(), &self.retention.provisional.borrow()) {
                let is_there = source.is_live() && !self.deleted.hides(source.key(), timestamp);
                let value = if is_there { source.hold(timestamp) } else { None };
                let has_older = self.candidate.replace(Candidate { value }).is_some();
                old_versions = if has_older { old_versions + 1 } else { 0 };
                self.skipped += u64::from(has_older) + u64::from(!is_there);
                self.last_key.clear();
                self.last_key.extend_from_slice(source.key());
            } else {
                self.has_passed_newer = true;
            }
            self.fresh = false;
        }
    }

    /// Shows the candidate, if it is live; there is none afterwards.
    fn show(&mut self) -> bool {
        let Some(value) = self.candidate.take().and_then(|candidate| candidate.value) else { return false };
        std::mem::swap(&mut self.shown_key, &mut self.last_key);
        self.timestamp = value.timestamp();
        self.shown = Some(value);
        self.found += 1;
        true
    }

    /// Walks on over entries that lie side by side and gives their values, about as many as `wanted`. May be called when the
    /// cursor stands on an entry, only goes forward, and gives nothing where versions must be told from each other one by
    /// one, or from deleted ranges: `try_next` goes on from there. Until then, key, value and timestamp mean nothing.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<()> {
        if self.ended || self.direction == Direction::Backward || !self.decided || !self.deleted.is_empty() {
            return Ok(());
        }
        let provisional = self.retention.provisional.borrow();
        let limit = &self.limit;
        let is_within = |key: &[u8]| !is_beyond(limit, key, true);
        self.drained = true;
        let before = values.len();
        self.decided = self.merge.drain((&self.view, &provisional), is_within, wanted, values, &mut self.skipped)?;
        self.found += (values.len() - before) as u64;
        Ok(())
    }

    /// Whether the entry that it stands on is the first of a [`Segment`].
    #[inline]
    pub fn is_at_segment(&mut self) -> bool {
        let is_plain = self.direction == Direction::Forward && !self.ended && self.deleted.is_empty();
        let sees_all = sees_all(&self.view, &self.retention);
        match self.merge.first_and_next_key() {
            Some((Source::Run(run), others)) => is_plain && run.is_at_segment(others, sees_all),
            _ => false,
        }
    }

    /// Passes that segment, if it is known without reading its blocks. The cursor's key is then at or after the segment's last
    /// one and before the next, and its value means nothing.
    pub fn take_known_segment(&mut self) -> Result<Option<Segment>> {
        let Some((Source::Run(run), others)) = self.merge.first_and_next_key() else { return Ok(None) };
        let segment = run.take_known_segment(others, sees_all(&self.view, &self.retention))?;
        Ok(segment.map(|segment| self.passed(segment)))
    }

    /// The same in any case. It may read from the disk.
    pub async fn take_new_segment(&mut self) -> Result<Segment> {
        let Some((Source::Run(run), others)) = self.merge.first_and_next_key() else {
            return Err(Error::internal("a segment was asked of a memtable"));
        };
        let segment = run.take_new_segment(others, sees_all(&self.view, &self.retention)).await?;
        Ok(self.passed(segment))
    }

    fn passed(&mut self, segment: Segment) -> Segment {
        self.drained = true;
        self.found += segment.rows() as u64;
        segment
    }

    /// Reads what `Step::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        self.merge.load().await
    }

    /// `try_next` and `load` together; false at the end.
    pub async fn next(&mut self) -> Result<bool> {
        loop {
            match self.try_next()? {
                Step::Entry => return Ok(true),
                Step::End => return Ok(false),
                Step::Load => self.load().await?,
            }
        }
    }

    /// The user key of the entry the cursor stands on.
    #[inline]
    pub fn key(&self) -> &[u8] {
        match self.direction {
            Direction::Forward => self.merge.current().map_or(&[], Source::key),
            Direction::Backward => &self.shown_key,
        }
    }

    /// Its value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        match self.direction {
            Direction::Forward => self.merge.current().and_then(Source::value).unwrap_or_default(),
            Direction::Backward => self.shown.as_deref().unwrap_or_default(),
        }
    }

    /// The value, kept beyond the next step without a copy.
    pub fn value_ref(&self) -> Option<ValueRef> {
        match self.direction {
            Direction::Forward => self.merge.current()?.hold(self.timestamp),
            Direction::Backward => self.shown.clone(),
        }
    }

    /// Bytes of the blocks that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.merge.held_bytes()
    }

    /// When the version counts as written.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    fn report_skipped(&self) {
        self.cleanup.skipped_total.update(|total| total + self.skipped);
        if self.skipped < SKIPPED_REPORT_MIN.max(self.found) {
            return;
        }
        let forward = self.direction == Direction::Forward;
        let (first, last): (&[u8], &[u8]) = if forward { (&[], KEY_MAX) } else { (KEY_MAX, &[]) };
        let origin = key_of(&self.origin).unwrap_or(first);
        let reached = self.merge.current().filter(|_| !self.ended).map(Source::key);
        let reached = reached.or(key_of(&self.limit)).unwrap_or(last);
        self.cleanup.note_skipped(origin.min(reached), origin.max(reached), self.skipped);
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.report_skipped();
        self.spare.give_back(std::mem::take(&mut self.merge));
    }
}

fn sees_all(view: &View, retention: &Retention) -> impl Fn(Timestamp, Timestamp) -> bool {
    move |oldest, newest| view.sees_all(oldest, newest, &retention.provisional.borrow())
}

fn key_of(bound: &Bound<Vec<u8>>) -> Option<&[u8]> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => Some(key),
        Bound::Unbounded => None,
    }
}

fn is_empty((start, end): &Range) -> bool {
    match (start, end) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
    }
}

/// Whether a key lies behind the limit.
#[inline]
fn is_beyond(limit: &Bound<Vec<u8>>, key: &[u8], forward: bool) -> bool {
    match limit {
        Bound::Unbounded => false,
        Bound::Included(limit) => {
            if forward {
                key > limit.as_slice()
            } else {
                key < limit.as_slice()
            }
        }
        Bound::Excluded(limit) => {
            if forward {
                key >= limit.as_slice()
            } else {
                key <= limit.as_slice()
            }
        }
    }
}

/// Where a walk over a range begins: at the first version at or after this, or, backward, at the last before it.
fn target(range: &Range, forward: bool) -> Option<(&[u8], Timestamp)> {
    let edge = if forward { &range.0 } else { &range.1 };
    match (edge, forward) {
        (Bound::Unbounded, _) => None,
        (Bound::Included(key), true) | (Bound::Excluded(key), false) => Some((key, Timestamp::MAX)),
        // Behind all versions of the key: there is none older than 0, which is never written.
        (Bound::Excluded(key), true) | (Bound::Included(key), false) => Some((key, Timestamp::MIN)),
    }
}

/// A merge of all that may hold keys of a range, aimed at its beginning.
pub(super) fn merge_of(snapshot: &Snapshot, range: &Range, forward: bool, reading: Reading, spare: &Spare) -> Merge {
    let mut merge = spare.merge();
    if !is_empty(range) {
        merge.restart(forward, |sources| add_sources(snapshot, range, forward, reading, spare, sources));
    }
    merge
}

fn add_sources(
    snapshot: &Snapshot,
    range: &Range,
    forward: bool,
    reading: Reading,
    spare: &Spare,
    sources: &mut Vec<Source>,
) {
    let target = target(range, forward);
    let limit = if forward { &range.1 } else { &range.0 };
    for memtable in snapshot.memtables().filter(|memtable| !memtable.is_empty()) {
        let mut cursor = MemoryCursor::new(memtable.clone());
        match (target, forward) {
            (None, true) => cursor.seek(&[], Timestamp::MAX),
            (Some((key, timestamp)), true) => cursor.seek(key, timestamp),
            (before, false) => cursor.seek_before(before),
        }
        if cursor.entry().is_some_and(|entry| !is_beyond(limit, entry.key, forward)) {
            sources.push(Source::Memory(MemorySource::new(cursor, forward)));
        }
    }
    for tables in &snapshot.version.runs {
        let is_before = |table: &Rc<Table>| is_beyond(&range.0, table.meta.largest(), false);
        let first = tables.get(tables.partition_point(is_before));
        if first.is_some_and(|table| !is_beyond(&range.1, table.meta.smallest(), true)) {
            let mut run = spare.run();
            run.restart(tables.clone(), forward, limit, reading);
            run.seek(target);
            run.defer();
            sources.push(Source::Run(run));
        }
    }
}
