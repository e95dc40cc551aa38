//! What a reader walks: the newest version of each user key that its view sees, tombstones skipped.
//!
//! It holds one `Snapshot` of the tree, so what is applied, flushed or compacted meanwhile does not change what it gives.
//! `try_next` never waits and does not allocate once its buffers have grown; `load` fetches what it asked for.
//!
//! Forward, the first version seen of a key decides. Backward, versions of a key come oldest first, so the last one
//! seen decides, and the walk is one key ahead of what it shows.
//!
//! It passes the old versions of a row in one step for each memtable or SSTable that has any. It also seeks past the
//! dead keys that earlier cursors have found (`gaps`, `survey`), if it can without meeting any of them (`margin`), and past the versions
//! that a transaction has piled on a row (`piles`). When it is dropped, it reports what it has met (`report`).
//!
//! Invariant: every key is shown once at most; an error is final.

mod gaps;
mod index_gaps;
mod layers;
mod lookahead;
mod margin;
mod piles;
mod progress;
mod report;
mod sources;
mod survey;
mod trace;
mod undecided;
mod watches;

pub use gaps::Gaps;
pub use lookahead::look_ahead_when_due;
pub use sources::Range;
pub(super) use sources::merge_of;
pub use survey::Runs;
pub use watches::Watches;

use super::cleanup::{Cleanup, KEY_MAX};
use super::deleted::Deleted;
use super::engine::Engine;
use super::merge::{Merge, Source};
use super::retention::{Retention, View};
use super::run::{Reading, Walk};
use super::segment::Segment;
use super::value::ValueRef;
use super::version::Snapshot;
use crate::base::time::Timestamp;
use crate::error::{Error, Result};
use progress::{Dead, Progress};
use report::Report;
use sources::is_beyond;
use std::ops::Bound;
use std::rc::Rc;
use survey::Survey;
use watches::Scan;

/// Backward: after so many versions of a key that its view sees, a cursor searches for the newest even below many that it does not see.
const FAR_VERSIONS: u64 = 3;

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
    survey: Survey,
    progress: Progress,
    /// After so many steps `try_next` returns `Step::Load`, so that a lookahead can yield. `u64::MAX` for all other cursors.
    pause_at: u64,
    direction: Direction,
    ended: bool,
    is_page: bool,
    /// Forward: what is left of `last_key` is older than what was decided on.
    decided: bool,
    /// The current key has a version that is too new for the view, so it belongs in no gap.
    is_changing: bool,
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
#[derive(Default)]
struct Candidate {
    /// `None` for a tombstone, or if the view has seen no version yet.
    value: Option<ValueRef>,
    /// Without a value.
    dead: Dead,
    /// The entries that were skipped before this key.
    skipped: u64,
    /// The successive versions that the view has seen, up to the current one.
    seen: u64,
    /// The last version that is a row of the view or too new for it, unless a tombstone has followed. A pile may lie on it.
    base: Option<Timestamp>,
}

impl Cursor {
    pub(super) fn new(
        engine: &Engine,
        view: View,
        mut range: Range,
        direction: Direction,
        read_ahead_bytes: usize,
    ) -> Cursor {
        let (snapshot, cleanup, spare) = (engine.current(), engine.cleanup.clone(), engine.store.memory.spare.clone());
        let reading = Reading { read_ahead_bytes, keep: true, eager: false };
        let forward = direction == Direction::Forward;
        let deleted = match snapshot.deleted.is_empty() {
            true => Deleted::default(),
            false => snapshot.deleted.seen_in(&range, view.snapshot),
        };
        let has_passed_newer =
            !snapshot.deleted.is_empty() && !snapshot.deleted.seen_in(&range, Timestamp::MAX).is_empty();
        let mut survey = Survey::new(&view, &cleanup.gaps.trace, &snapshot.active, forward, spare);
        let mut progress = Progress { has_passed_newer, ..Progress::default() };
        let near = if forward { &mut range.0 } else { &mut range.1 };
        let asked = survey.skip_first_gap(&cleanup.gaps, near, &mut progress);
        let merge = merge_of(&snapshot, &range, forward, reading, &survey.spare);
        let (near, limit) = if forward { range } else { (range.1, range.0) };
        Cursor {
            merge,
            survey,
            view,
            retention: engine.options.retention.clone(),
            deleted,
            limit,
            origin: asked.unwrap_or(near),
            cleanup,
            progress,
            pause_at: u64::MAX,
            is_changing: false,
            direction,
            ended: false,
            is_page: false,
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

    /// Whether `try_next` may have passed a change that its view does not see. Any deleted range counts as one, and an aborted
    /// version does not.
    pub fn has_passed_newer(&self) -> bool {
        self.progress.has_passed_newer
    }

    /// Tells whether its reader wants only the first rows of the range, as the poll of a queue does.
    #[inline]
    pub fn set_page(&mut self, is_page: bool) {
        self.is_page = is_page;
    }

    /// See [`Cursor::set_page`].
    pub fn is_page(&self) -> bool {
        self.is_page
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
        if (self.drained || self.survey.expects_gap()) && !self.leave_row()? {
            return Ok(Step::End);
        }
        let mut is_old = false;
        loop {
            let walk = if is_old {
                self.merge.skip_key()?
            } else {
                if self.is_shared && self.decided {
                    self.progress.skipped += u64::from(self.merge.pass_hidden(&self.last_key)?);
                }
                self.merge.step_forward(self.decided.then_some(&mut self.progress.skipped))?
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
            is_old = same && self.decided;
            if is_old {
                self.progress.skipped += 1;
                continue;
            }
            self.decided = false;
            if !source.is_surely_within() && is_beyond(&self.limit, key, true) {
                self.ended = true;
                return Ok(Step::End);
            }
            if self.is_shared {
                self.last_key.clear();
                self.last_key.extend_from_slice(key);
            }
            self.is_changing &= same;
            let seen = self.view.sees(written_at, &self.retention.provisional.borrow());
            self.decided = seen.is_some();
            if let Some(timestamp) = seen.filter(|at| is_live && !self.deleted.hides(key, *at)) {
                self.survey.end_pile(key, same.then_some(written_at), &self.cleanup.gaps);
                self.survey.stop_at(key, self.progress, &self.cleanup.gaps, &self.snapshot.active);
                (self.timestamp, self.progress.found) = (timestamp, self.progress.found + 1);
                return Ok(Step::Entry);
            }
            self.pass_forward(seen, same)?;
            if self.must_pause() {
                return Ok(Step::Load);
            }
        }
    }

    /// Passes the current version, which gives no row. `same` tells that the version before had its key.
    #[inline]
    fn pass_forward(&mut self, seen: Option<Timestamp>, same: bool) -> Result<()> {
        let Some((key, written_at, _)) = self.merge.current().map(Source::version) else { return Ok(()) };
        let (gaps, provisional) = (&self.cleanup.gaps, &*self.retention.provisional.borrow());
        let dead = self.progress.note_version((key, written_at), seen, provisional, &self.deleted);
        self.is_changing |= dead.is_none();
        if !same || seen.is_some() || dead.is_none() {
            self.survey.end_pile(key, (same && dead.is_none()).then_some(written_at), gaps);
        }
        match dead.filter(|_| !self.is_changing) {
            None => self.survey.stop_at(key, self.progress, gaps, &self.snapshot.active),
            Some(_) if self.survey.enters_gap(gaps, key, &mut self.progress) => {
                self.decided = false;
                self.merge.skip_to(self.survey.target(), Timestamp::MAX)?;
            }
            Some(dead) if seen.is_some() => self.survey.pass(key, dead, self.progress),
            Some(mut dead) => {
                let rest = self.survey.pass_unseen(gaps, (key, written_at), &mut dead, &mut self.progress);
                self.survey.pass(key, dead, self.progress);
                if let Some(rest) = rest {
                    key.clone_into(&mut self.last_key);
                    self.is_shared = true;
                    self.merge.skip_to(&self.last_key, rest)?;
                }
            }
        }
        self.progress.skipped += u64::from(dead.is_some());
        Ok(())
    }

    #[inline]
    fn must_pause(&self) -> bool {
        self.progress.skipped >= self.pause_at
    }

    #[inline]
    fn is_lookahead(&self) -> bool {
        self.pause_at < u64::MAX
    }

    /// Seeks past the old versions of the current key and the gap behind it, if there is one. False if that ends the range.
    fn leave_row(&mut self) -> Result<bool> {
        let has_drained = std::mem::take(&mut self.drained);
        if has_drained {
            self.note_drained();
        }
        if !self.decided || !self.survey.expects_gap() {
            return Ok(true);
        }
        let key = match self.merge.first_and_next_key() {
            // A drained block does not know its last key.
            Some((source, _)) if !has_drained || matches!(source, Source::Memory(_)) => source.key(),
            Some(_) | None => return Ok(true),
        };
        if self.survey.leaves_row(&self.cleanup.gaps, key, &self.limit, &mut self.progress) {
            (self.decided, self.ended) = (false, is_beyond(&self.limit, self.survey.target(), true));
            if !self.ended {
                self.merge.skip_to(self.survey.target(), Timestamp::MAX)?;
            }
        }
        Ok(!self.ended)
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
        loop {
            if !self.fresh {
                if self.must_pause() {
                    return Ok(Step::Load);
                }
                let is_far = self.candidate.as_ref().is_some_and(|candidate| candidate.seen >= FAR_VERSIONS);
                let walk = self.merge.step_back((&self.view, &self.retention.provisional.borrow()), is_far)?;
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
            self.fresh = false;
            if self.candidate.is_none() {
                let key = source.key();
                if self.survey.enters_gap(&self.cleanup.gaps, key, &mut self.progress) {
                    self.progress.skipped += 1;
                    self.merge
                        .skip_back_to(self.survey.target(), (&self.view, &self.retention.provisional.borrow()))?;
                    continue;
                }
                self.is_changing = false;
                key.clone_into(&mut self.last_key);
            }
            self.meet_backward()?;
        }
    }

    /// Lets the current version decide on the candidate.
    #[inline]
    fn meet_backward(&mut self) -> Result<()> {
        let Some(source) = self.merge.current() else { return Ok(()) };
        let ((key, written_at, is_live), gaps) = (source.version(), &self.cleanup.gaps);
        let first = || Candidate { skipped: self.progress.skipped, ..Candidate::default() };
        let (candidate, provisional) =
            (self.candidate.get_or_insert_with(first), &*self.retention.provisional.borrow());
        let seen = self.view.sees(written_at, provisional);
        candidate.seen = if seen.is_some() { candidate.seen + 1 } else { 0 };
        if seen.is_some() {
            self.survey.drop_pile();
            candidate.base = None;
            self.progress.skipped += u64::from(candidate.value.take().is_some());
        }
        if let Some(timestamp) = seen.filter(|at| is_live && !self.deleted.hides(key, *at)) {
            (candidate.value, candidate.base) = (source.hold(timestamp), Some(written_at));
        } else if let Some(mut dead) = self.progress.note_version((key, written_at), seen, provisional, &self.deleted) {
            if seen.is_none()
                && let Some(rest) = self.survey.pass_unseen(gaps, (key, written_at), &mut dead, &mut self.progress)
            {
                self.merge.skip_to(&self.last_key, rest)?;
            }
            candidate.dead.add(dead);
            self.progress.skipped += 1;
        } else {
            self.survey.drop_pile();
            (self.is_changing, candidate.base) = (true, Some(written_at));
        }
        Ok(())
    }

    /// Shows the candidate, if it is live; there is none afterwards.
    fn show(&mut self) -> bool {
        let Some(Candidate { value, dead, skipped, base, .. }) = self.candidate.take() else { return false };
        let before = Progress { skipped, ..self.progress };
        self.survey.end_pile(&self.last_key, base, &self.cleanup.gaps);
        match value.is_some() || self.is_changing {
            true => self.survey.stop_at(&self.last_key, before, &self.cleanup.gaps, &self.snapshot.active),
            false => self.survey.pass(&self.last_key, dead, before),
        }
        let Some(value) = value else { return false };
        std::mem::swap(&mut self.shown_key, &mut self.last_key);
        self.timestamp = value.timestamp();
        self.shown = Some(value);
        self.progress.found += 1;
        true
    }

    /// Walks on over entries that lie side by side and gives their values, about as many as `wanted`. May be called when the
    /// cursor stands on an entry, only goes forward, and gives nothing where versions must be told from each other one by
    /// one, or from deleted ranges: `try_next` goes on from there. Until then, key, value and timestamp mean nothing.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<()> {
        if self.ended || self.direction == Direction::Backward || !self.decided || !self.deleted.is_empty() {
            return Ok(());
        }
        if self.survey.expects_gap() && self.survey.may_leave_row(&self.cleanup.gaps, self.key()) {
            return Ok(());
        }
        let provisional = self.retention.provisional.borrow();
        let limit = &self.limit;
        let is_within = |key: &[u8]| !is_beyond(limit, key, true);
        self.drained = true;
        let before = values.len();
        // A short scan leaves dead keys to `try_next`, which knows the gaps.
        let (seen_by, stops_at_dead) = ((&self.view, &*provisional), self.progress.is_short());
        self.decided =
            self.merge.drain(seen_by, is_within, wanted, values, &mut self.progress.skipped, stops_at_dead)?;
        self.is_changing = !self.decided;
        self.progress.found += (values.len() - before) as u64;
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
        self.progress.found += segment.rows() as u64;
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
            Direction::Forward => self.merge.key(),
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

    /// See `Progress::jumps`.
    #[cfg(test)]
    pub fn jumps(&self) -> u64 {
        self.progress.jumps
    }

    fn scan(&self) -> Scan<'_> {
        let forward = self.direction == Direction::Forward;
        let (first, last): (&[u8], &[u8]) = if forward { (&[], KEY_MAX) } else { (KEY_MAX, &[]) };
        let reached = self.merge.current().filter(|_| !self.ended).map(Source::key);
        let (origin, reached) =
            (key_of(&self.origin).unwrap_or(first), reached.or(key_of(&self.limit)).unwrap_or(last));
        Scan { origin, reached, direction: self.direction, rows: self.progress.found }
    }

    fn report(&mut self) {
        let (gaps, progress, has_findings) = (&self.cleanup.gaps, self.progress, self.survey.has_findings());
        let recorded =
            has_findings.then(|| self.survey.publish(gaps, &self.snapshot, &self.origin, progress, self.ended));
        if self.is_lookahead() {
            self.cleanup.lookahead_total.update(|total| total + progress.skipped);
            return self.cleanup.watches.note_lookahead(&self.scan());
        }
        let report = Report { progress, recorded, origin: key_of(&self.origin), is_page: self.is_page };
        report.send(&self.cleanup, || self.scan());
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.report();
        self.survey.spare.give_back(std::mem::take(&mut self.merge));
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
