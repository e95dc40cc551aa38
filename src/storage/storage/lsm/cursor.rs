//! What a reader walks: the newest version of each user key that its view sees, tombstones skipped.
//!
//! It holds one `Snapshot` of the tree, so what is applied, flushed or compacted meanwhile does not change what it gives.
//! `try_next` never waits and does not allocate once its buffers have grown; `load` fetches what it asked for.
//!
//! It passes the old versions of a row in one step for each memtable or SSTable that has any. It also seeks past the
//! dead keys that earlier cursors have found (`gaps`, `survey`), if it can without meeting any of them (`margin`). It looks up the keys that it
//! knows (`lookups`): the rows of a short range that a scan has tiled (`tiling`, `piles`), and those that its transaction has read at this
//! snapshot before (`row_lists`).
//!
//! Invariant: every key is shown once at most; an error is final.

mod backward;
mod budget;
mod descent;
mod empty_ranges;
mod eviction;
mod forward;
mod gaps;
mod index_gaps;
mod layers;
mod listing;
mod loaded_keys;
mod lookahead;
mod lookups;
mod margin;
mod pack;
mod packs;
mod piles;
mod progress;
mod region;
mod regions;
mod report;
mod row_lists;
mod scanner;
mod sources;
mod spilled_keys;
mod survey;
mod tiling;
mod trace;
mod tracked_ranges;
mod undecided;
mod usage;
mod watches;

pub use budget::GapBudget;
pub use empty_ranges::{EmptyRanges, Readers, Unseen};
pub use gaps::Gaps;
pub use lookahead::look_ahead_when_due;
pub(super) use sources::merge_of;
pub use sources::{Direction, Range};
pub use survey::Runs;
pub use trace::WriteMark;
pub use usage::{Purpose, Usage};
pub use watches::Watches;

use super::engine::Engine;
use super::merge::Source;
use super::retention::{Retention, View};
use super::segment::Segment;
use super::value::ValueRef;
use crate::base::{boxed::boxed, time::Timestamp};
use crate::error::{Error, Result};
use backward::Backward;
use forward::Forward;
use scanner::{Scanner, Way};
use sources::is_beyond;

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

/// See the module.
pub struct Cursor {
    scan: Scanner,
    /// Only that of its direction is used.
    forward: Forward,
    backward: Backward,
}

impl Cursor {
    /// See [`Lsm::cursor_for`](super::Lsm::cursor_for).
    pub(super) fn new(
        engine: &Engine,
        reader: (View, bool),
        range: Range,
        direction: Direction,
        read_ahead_bytes: usize,
    ) -> Cursor {
        let scan = Scanner::new(engine, reader, range, direction, read_ahead_bytes);
        Cursor { scan, forward: Forward::default(), backward: Backward::default() }
    }

    /// How many memtables were searched when it was opened. Runs count their own seeks.
    pub fn memtables(&self) -> usize {
        self.scan.snapshot.memtables().filter(|memtable| !memtable.is_empty()).count()
    }

    /// Whether `try_next` may have passed a change that its view does not see. Any deleted range counts as one, and an aborted
    /// version does not.
    pub fn has_passed_newer(&self) -> bool {
        self.scan.progress.has_passed_newer
            || self.scan.listing.as_ref().is_some_and(|listing| listing.has_passed_newer())
    }

    /// Whether one of those changes may be a version that is committed already.
    pub fn has_passed_newer_commit(&self) -> bool {
        self.scan.progress.newer > 0 || self.scan.listing.as_ref().is_some_and(|listing| listing.has_passed_newer())
    }

    /// Counts a step of its reader over a key that the reader has deleted. No cleanup can save that.
    pub fn count_hidden(&self) {
        self.scan.cleanup.skipped_total.update(|total| total + 1);
    }

    /// Precedes its first step.
    #[inline]
    pub fn set_usage(&mut self, usage: Usage) {
        self.scan.usage = usage;
        self.scan.survey.set_usage(usage);
    }

    /// See [`Usage`].
    pub fn usage(&self) -> Usage {
        self.scan.usage
    }

    /// Goes to the next entry. The fast path: no await, no allocation.
    #[inline]
    pub fn try_next(&mut self) -> Result<Step> {
        if self.scan.ended {
            return Ok(Step::End);
        }
        if self.scan.listing.is_some() { self.try_listing() } else { self.try_walk() }
    }

    #[inline]
    fn try_walk(&mut self) -> Result<Step> {
        loop {
            let step = match self.scan.way {
                Way::Forward => self.forward.try_next(&mut self.scan)?,
                Way::Backward => self.backward.try_next(&mut self.scan)?,
                Way::Lookups => self.try_lookups()?,
            };
            if let Some(step) = step {
                return Ok(step);
            }
        }
    }

    /// `None` if the merge takes over.
    #[inline(never)]
    fn try_lookups(&mut self) -> Result<Option<Step>> {
        let mut lookups = self.scan.lookups.take().unwrap_or_default();
        let step = lookups.try_next(&mut self.scan);
        if matches!(step, Ok(None)) {
            (self.forward, self.backward) = Default::default();
            self.scan.open_merge(&lookups.bound);
        }
        self.scan.lookups = Some(lookups);
        step
    }

    #[inline(never)]
    fn try_listing(&mut self) -> Result<Step> {
        let step = self.try_walk()?;
        if step == Step::Entry
            && let Some(mut listing) = self.scan.listing.take()
        {
            listing.add(self.key(), self.timestamp());
            self.scan.listing = Some(listing);
        }
        Ok(step)
    }

    /// Walks on over entries that lie side by side and gives their values, about as many as `wanted`. May be called when the
    /// cursor stands on an entry, only goes forward, and gives nothing where versions must be told from each other one by
    /// one, or from deleted ranges: `try_next` goes on from there. Until then, key, value and timestamp mean nothing.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<()> {
        if self.scan.ended || self.scan.way != Way::Forward || !self.forward.decided || !self.scan.deleted.is_empty() {
            return Ok(());
        }
        let is_listing = self.scan.listing.as_ref().is_some_and(|listing| listing.is_recording());
        if is_listing
            || self.scan.survey.expects_gap() && self.scan.survey.may_leave_row(&self.scan.cleanup.gaps, self.key())
        {
            return Ok(());
        }
        let provisional = self.scan.retention.provisional.borrow();
        let limit = &self.scan.limit;
        let is_within = |key: &[u8]| !is_beyond(limit, key, true);
        self.forward.drained = true;
        let before = values.len();
        // A short scan leaves dead keys to `try_next`, which knows the gaps.
        let (seen_by, stops_at_dead) = ((&self.scan.view, &*provisional), self.scan.progress.is_short());
        self.forward.decided = self.scan.merge.drain(
            seen_by,
            is_within,
            wanted,
            values,
            &mut self.scan.progress.skipped,
            stops_at_dead,
        )?;
        self.scan.is_changing = !self.forward.decided;
        self.scan.progress.found += (values.len() - before) as u64;
        Ok(())
    }

    /// Whether the entry that it stands on is the first of a [`Segment`].
    #[inline]
    pub fn is_at_segment(&mut self) -> bool {
        let is_plain = self.scan.way == Way::Forward && !self.scan.ended && self.scan.deleted.is_empty();
        let sees_all = sees_all(&self.scan.view, &self.scan.retention);
        match self.scan.merge.first_and_next_key() {
            Some((Source::Run(run), others)) => is_plain && run.is_at_segment(others, sees_all),
            _ => false,
        }
    }

    /// Passes that segment, if it is known without reading its blocks. The cursor's key is then at or after the segment's last
    /// one and before the next, and its value means nothing.
    pub fn take_known_segment(&mut self) -> Result<Option<Segment>> {
        let Some((Source::Run(run), others)) = self.scan.merge.first_and_next_key() else { return Ok(None) };
        let segment = run.take_known_segment(others, sees_all(&self.scan.view, &self.scan.retention))?;
        Ok(segment.map(|segment| self.passed(segment)))
    }

    /// The same in any case. It may read from the disk.
    pub async fn take_new_segment(&mut self) -> Result<Segment> {
        let Some((Source::Run(run), others)) = self.scan.merge.first_and_next_key() else {
            return Err(Error::internal("a segment was asked of a memtable"));
        };
        let segment = run.take_new_segment(others, sees_all(&self.scan.view, &self.scan.retention)).await?;
        Ok(self.passed(segment))
    }

    fn passed(&mut self, segment: Segment) -> Segment {
        self.forward.drained = true;
        self.scan.listing.iter_mut().for_each(|listing| listing.close());
        self.scan.progress.found += segment.rows() as u64;
        segment
    }

    /// Reads what `Step::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        match &mut self.scan.lookups {
            Some(lookups) if self.scan.way == Way::Lookups => boxed(lookups.load()).await,
            Some(_) | None => self.scan.merge.load().await,
        }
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
        match self.scan.way {
            Way::Forward => self.scan.merge.key(),
            Way::Backward | Way::Lookups => &self.scan.shown_key,
        }
    }

    /// Its value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        match self.scan.way {
            Way::Forward => self.scan.merge.current().and_then(Source::value).unwrap_or_default(),
            Way::Backward | Way::Lookups => self.scan.shown.as_deref().unwrap_or_default(),
        }
    }

    /// The value, kept beyond the next step without a copy.
    pub fn value_ref(&self) -> Option<ValueRef> {
        match self.scan.way {
            Way::Forward => self.scan.merge.current()?.hold(self.scan.timestamp),
            Way::Backward | Way::Lookups => self.scan.shown.clone(),
        }
    }

    /// Bytes of the blocks that it keeps in memory.
    pub fn held_bytes(&self) -> usize {
        self.scan.merge.held_bytes()
    }

    /// When the version counts as written.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        self.scan.timestamp
    }

    /// See `Progress::jumps`.
    #[cfg(test)]
    pub fn jumps(&self) -> u64 {
        self.scan.progress.jumps
    }
}

fn sees_all(view: &View, retention: &Retention) -> impl Fn(Timestamp, Timestamp) -> bool {
    move |oldest, newest| view.sees_all(oldest, newest, &retention.provisional.borrow())
}
