//! The state that a cursor has in either direction: its sources and its view, and what it learns of the tree on its way.

use super::{
    listing::Listing,
    progress::Progress,
    report::Report,
    sources::{Direction, Range, key_of, merge_of},
    survey::Survey,
    watches::Scan,
};
use crate::base::time::Timestamp;
use crate::storage::lsm::{
    cleanup::Cleanup,
    deleted::Deleted,
    engine::Engine,
    merge::{Merge, Source},
    retention::{Retention, View},
    run::Reading,
    version::Snapshot,
};
use std::{ops::Bound, rc::Rc};

/// When it is dropped, it records and reports what it has met.
pub struct Scanner {
    pub merge: Merge,
    pub view: View,
    pub retention: Rc<Retention>,
    /// Deleted ranges that it meets.
    pub deleted: Deleted,
    /// The end of the range in the walk's direction.
    pub limit: Bound<Vec<u8>>,
    /// The other end.
    origin: Bound<Vec<u8>>,
    pub cleanup: Rc<Cleanup>,
    pub survey: Survey,
    /// Only if its transaction may scan again at this snapshot.
    pub listing: Option<Box<Listing>>,
    pub progress: Progress,
    /// After so many steps `try_next` returns `Step::Load`, so that a lookahead can yield. `u64::MAX` for all other cursors.
    pub pause_at: u64,
    pub direction: Direction,
    pub ended: bool,
    pub is_page: bool,
    /// The current key may have a version that is too new for the view, so it belongs in no gap.
    pub is_changing: bool,
    pub last_key: Vec<u8>,
    /// When the current row counts as written.
    pub timestamp: Timestamp,
    pub snapshot: Rc<Snapshot>,
}

impl Scanner {
    #[inline(always)]
    pub fn new(
        engine: &Engine,
        (view, is_repeated): (View, bool),
        mut range: Range,
        direction: Direction,
        read_ahead_bytes: usize,
    ) -> Scanner {
        let (snapshot, cleanup, spare) = (engine.current(), engine.cleanup.clone(), engine.store.memory.spare.clone());
        let reading = Reading { read_ahead_bytes, keep: true, eager: false };
        let forward = direction == Direction::Forward;
        let deleted = match snapshot.deleted.is_empty() {
            true => Deleted::default(),
            false => snapshot.deleted.seen_in(&range, view.snapshot),
        };
        let has_passed_newer =
            !snapshot.deleted.is_empty() && !snapshot.deleted.seen_in(&range, Timestamp::MAX).is_empty();
        let mut survey = Survey::new(&view, &cleanup.gaps, &snapshot.active, forward, spare);
        let mut progress = Progress { has_passed_newer, ..Progress::default() };
        let retention = engine.options.retention.clone();
        let listing = match is_repeated {
            true => Listing::open(&cleanup.gaps, (&view, &retention.provisional.borrow()), &range, forward),
            false => None,
        };
        let near = if forward { &mut range.0 } else { &mut range.1 };
        let asked = survey.skip_first_gap(&cleanup.gaps, near, &mut progress);
        let merge = merge_of(&snapshot, &range, forward, reading, &survey.spare);
        let (near, limit) = if forward { range } else { (range.1, range.0) };
        Scanner {
            merge,
            survey,
            view,
            listing,
            retention,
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
            last_key: Vec::new(),
            timestamp: Timestamp::MIN,
            snapshot,
        }
    }

    #[inline]
    pub fn must_pause(&self) -> bool {
        self.progress.skipped >= self.pause_at
    }

    #[inline]
    fn is_lookahead(&self) -> bool {
        self.pause_at < u64::MAX
    }

    /// Takes a step over the current version, if the row list shows that it gives no row. See [`Listing::aim_behind`] for the result.
    /// The gaps learn nothing of the entries that the seek passes, so it `ends_run`, unless the key does that later.
    pub fn enter_list(&mut self, ends_run: bool) -> Option<Timestamp> {
        let (key, written_at, _) = self.merge.current()?.version();
        let at = self.listing.as_mut()?.aim_behind(key, written_at)?;
        if ends_run {
            self.survey.drop_pile();
            self.survey.stop_at(key, self.progress, &self.cleanup.gaps, &self.snapshot.active);
        }
        (self.progress.skipped, self.progress.newer) = (self.progress.skipped + 1, self.progress.newer + 1);
        Some(at)
    }

    pub fn scan(&self) -> Scan<'_> {
        let reached = self.merge.current().filter(|_| !self.ended).map(Source::key);
        Scan::of((key_of(&self.origin), reached.or(key_of(&self.limit))), self.direction, self.progress.found)
    }

    #[inline(never)]
    fn record_rows(&self, listing: Box<Listing>) -> Option<()> {
        let (gaps, active) = (&self.cleanup.gaps, &self.snapshot.active);
        let first =
            self.survey.first_missed(&gaps.trace, active, [listing.start()].into_iter(), self.progress.skipped)?;
        let provisional = &self.retention.provisional.borrow();
        let (list, has_left) = listing.finish((self.progress, self.ended), active.since(first), provisional)?;
        gaps.row_lists.add(list);
        if has_left && !self.is_lookahead() {
            let bounds = (self.origin.clone(), self.limit.clone());
            let range = if self.direction == Direction::Forward { bounds } else { (bounds.1, bounds.0) };
            self.cleanup.watches.extend_list(self.view.clone(), range, self.direction);
        }
        Some(())
    }

    fn report(&mut self) {
        if let Some(listing) = self.listing.take() {
            self.record_rows(listing);
        }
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

impl Drop for Scanner {
    fn drop(&mut self) {
        self.report();
        self.survey.spare.give_back(std::mem::take(&mut self.merge));
    }
}
