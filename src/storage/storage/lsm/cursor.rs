//! What a reader walks: the newest version of each user key that its view sees, tombstones skipped.
//!
//! It holds one `Snapshot` of the tree, so what is applied, flushed or compacted meanwhile does not change what it gives.
//! `try_next` never waits, and once its buffers have grown it allocates only for dead ranges; `load` fetches what it asked for.
//!
//! It passes the old versions of a row in one step for each memtable or SSTable that has any. It also seeks past the
//! dead keys that earlier cursors have found (`dead_ranges`), and publishes those that it finds itself (`dead_run`).
//!
//! Invariant: every key is shown once at most; an error is final.

mod backward;
mod dead_ranges;
mod dead_run;
mod forward;
mod progress;
mod report;
mod scanner;
mod sources;

pub use dead_ranges::DeadRanges;
pub(super) use sources::merge_of;
pub use sources::{Direction, Range};

use super::engine::Engine;
use super::merge::Source;
use super::retention::{Retention, View};
use super::segment::Segment;
use super::value::ValueRef;
use crate::base::time::Timestamp;
use crate::error::{Error, Result};
use backward::Backward;
use forward::Forward;
use scanner::Scanner;
use sources::is_beyond;

/// Until it has found so many rows, a scan may be the poll of a queue.
const POLL_ROWS_MAX: u64 = 256;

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
    /// See [`Lsm::cursor`](super::Lsm::cursor).
    pub(super) fn new(engine: &Engine, view: View, range: Range, direction: Direction) -> Cursor {
        let scan = Scanner::new(engine, view, range, direction);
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
    }

    /// Counts a step of its reader over a key that the reader has deleted. No cleanup can save that.
    pub fn count_hidden(&self) {
        self.scan.cleanup.skipped_total.update(|total| total + 1);
    }

    /// Goes to the next entry. The fast path, which never waits.
    #[inline]
    pub fn try_next(&mut self) -> Result<Step> {
        if self.scan.ended {
            return Ok(Step::End);
        }
        match self.scan.direction {
            Direction::Forward => self.forward.try_next(&mut self.scan),
            Direction::Backward => self.backward.try_next(&mut self.scan),
        }
    }

    /// Walks on over entries that lie side by side and gives their values, about as many as `wanted`. May be called when the
    /// cursor stands on an entry, only goes forward, and gives nothing where versions must be told from each other one by
    /// one, or from deleted ranges: `try_next` goes on from there. Until then, key, value and timestamp mean nothing.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<()> {
        if self.scan.ended
            || self.scan.direction != Direction::Forward
            || !self.forward.decided
            || !self.scan.deleted.is_empty()
        {
            return Ok(());
        }
        let provisional = self.scan.retention.provisional.borrow();
        let limit = &self.scan.limit;
        let is_within = |key: &[u8]| !is_beyond(limit, key, true);
        self.forward.drained = true;
        let before = values.len();
        // A poll leaves dead keys to `try_next`, which knows the dead ranges.
        let (seen_by, stops_at_dead) = ((&self.scan.view, &*provisional), self.scan.progress.found <= POLL_ROWS_MAX);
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
        let is_plain = self.scan.direction == Direction::Forward && !self.scan.ended && self.scan.deleted.is_empty();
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
        self.scan.progress.found += segment.rows() as u64;
        segment
    }

    /// Reads what `Step::Load` asked for.
    pub async fn load(&mut self) -> Result<()> {
        self.scan.run.claim(&self.scan.limit);
        self.scan.merge.load().await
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
        match self.scan.direction {
            Direction::Forward => self.scan.merge.key(),
            Direction::Backward => &self.scan.shown_key,
        }
    }

    /// Its value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        match self.scan.direction {
            Direction::Forward => self.scan.merge.current().and_then(Source::value).unwrap_or_default(),
            Direction::Backward => self.scan.shown.as_deref().unwrap_or_default(),
        }
    }

    /// The value, kept beyond the next step without a copy.
    pub fn value_ref(&self) -> Option<ValueRef> {
        match self.scan.direction {
            Direction::Forward => self.scan.merge.current()?.hold(self.scan.timestamp),
            Direction::Backward => self.scan.shown.clone(),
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
}

fn sees_all(view: &View, retention: &Retention) -> impl Fn(Timestamp, Timestamp) -> bool {
    move |oldest, newest| view.sees_all(oldest, newest, &retention.provisional.borrow())
}
