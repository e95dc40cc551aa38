//! The state that a cursor has in either direction: its sources and its view, and what it learns of the tree on its way.

use super::{
    gaps::{MANY_GAPS, index_at},
    index_gaps::key_at,
    listing::Listing,
    lookups::{Lookups, Stage},
    margin::{bound_of, origin_at},
    piles::{Above, LOW_PILE_VERSIONS},
    progress::Progress,
    report::{EDGE_BYTES_MAX, Report},
    sources::{Direction, Range, key_of, merge_of},
    survey::{FEW_GAPS, Recorded, Survey},
    tiling::Tiling,
    usage::{Purpose, Usage},
    watches::{ROWS_MAX, Scan},
};
use crate::base::time::Timestamp;
use crate::error::Result;
use crate::storage::lsm::{
    cleanup::Cleanup,
    deleted::Deleted,
    engine::Engine,
    merge::{Merge, Source},
    retention::{Retention, View},
    run::Reading,
    value::ValueRef,
    version::Snapshot,
};
use std::{cell::Cell, ops::Bound, rc::Rc};

/// What gives a cursor its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Forward,
    Backward,
    Lookups,
}

impl Way {
    fn of(direction: Direction) -> Way {
        if direction == Direction::Forward { Way::Forward } else { Way::Backward }
    }
}

/// When it is dropped, it records and reports what it has met.
pub struct Scanner {
    /// It has no sources while the lookups give the rows.
    pub merge: Merge,
    pub lookups: Option<Box<Lookups>>,
    pub way: Way,
    reading: Reading,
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
    pub usage: Usage,
    is_repeated: bool,
    /// The steps of the merge over the versions on top of rows. The run before such a row counts them too.
    pile_steps: Cell<u64>,
    /// The current key may have a version that is too new for the view, so it belongs in no gap.
    pub is_changing: bool,
    pub last_key: Vec<u8>,
    /// The current row, unless the merge stands on it, which only [`Way::Forward`] ensures.
    pub shown_key: Vec<u8>,
    pub shown: Option<ValueRef>,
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
        let (merge, way, lookups, shown_key) = match survey.is_at_single_key() {
            false => {
                (merge_of(&snapshot, &range, forward, reading, &survey.spare), Way::of(direction), None, Vec::new())
            }
            true => {
                (Merge::default(), Way::Lookups, Some(Lookups::at_key()), key_at(survey.target(), forward).to_vec())
            }
        };
        let (near, limit) = if forward { range } else { (range.1, range.0) };
        Scanner {
            merge,
            lookups,
            way,
            reading,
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
            usage: Usage::default(),
            pile_steps: Cell::new(0),
            is_repeated,
            last_key: Vec::new(),
            shown_key,
            shown: None,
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

    /// Takes a step over the current version, if the row list shows that it gives no row. Lookups then take over. The gaps learn nothing
    /// of the entries that those pass, so this ends the run.
    #[inline(never)]
    pub fn enter_list(&mut self) -> bool {
        let Some((key, written_at, _)) = self.merge.current().map(Source::version) else { return false };
        if !self.listing.as_mut().is_some_and(|listing| listing.takes_over(key, written_at)) {
            return false;
        }
        self.survey.stop_at(key, self.progress, &self.cleanup.gaps, &self.snapshot.active);
        (self.progress.skipped, self.progress.newer) = (self.progress.skipped + 1, self.progress.newer + 1);
        key.clone_into(&mut self.shown_key);
        self.hand_over(Stage::Before);
        true
    }

    /// Whether the key lies alone between two gaps.
    #[inline]
    pub fn is_enclosed(&self, key: &[u8]) -> bool {
        let gaps = &self.cleanup.gaps;
        gaps.may_have(key) && self.progress.is_short() && gaps.encloses(key, &self.survey.reader)
    }

    /// Whether the tree has the same memtables and SSTables as when it was opened. It then sees every write.
    pub fn is_current(&self) -> bool {
        self.cleanup.gaps.trace.state() == self.survey.reader.moment.state
    }

    /// False if the table of this key was not written since it was opened.
    pub fn may_have_missed(&self, key: &[u8]) -> bool {
        self.cleanup.gaps.trace.may_be_written(key, self.survey.opened.last_write)
    }

    /// The merge has passed all versions of a row above the one that the view sees, which is stored at `base`.
    #[inline(never)]
    pub fn record_pile(&self, key: &[u8], base: Timestamp, above: Above) {
        let piles = &self.cleanup.gaps.piles;
        self.pile_steps.update(|steps| steps + above.versions);
        // Only lookups gain from a low pile. Tiling records those that other scans leave.
        let is_wanted = above.versions > LOW_PILE_VERSIONS || self.is_poll() && piles.takes_low_pile(key);
        if is_wanted && self.progress.found < ROWS_MAX && !self.is_changing && !self.may_have_missed(key) {
            piles.add(key, base, above.dead.undecided, &self.survey.reader);
        }
    }

    /// Whether a lookup begins below the rest of the versions `above` a row.
    #[inline]
    pub fn knows_pile(&self, key: &[u8], above: Above) -> bool {
        above.versions == LOW_PILE_VERSIONS && self.cleanup.gaps.piles.find(key, &self.survey.reader).is_some()
    }

    /// Lookups take over, and begin with the key of the current version.
    pub fn look_up_current(&mut self) {
        self.merge.key().clone_into(&mut self.shown_key);
        self.hand_over(Stage::At(None));
    }

    /// Goes on from the far bound of the gap that it has entered. False if lookups take over.
    pub fn leave_gap(&mut self) -> Result<bool> {
        let target = self.survey.target();
        if self.survey.is_at_single_key() {
            key_at(target, self.direction == Direction::Forward).clone_into(&mut self.shown_key);
            self.hand_over(Stage::At(None));
            return Ok(false);
        }
        match self.direction {
            Direction::Forward => self.merge.skip_to(target, Timestamp::MAX)?,
            Direction::Backward => {
                self.merge.skip_back_to(target, (&self.view, &self.retention.provisional.borrow()))?
            }
        }
        Ok(true)
    }

    /// Lookups take over at `shown_key`.
    #[inline(never)]
    pub fn hand_over(&mut self, stage: Stage) {
        (self.lookups.get_or_insert_default().stage, self.way) = (stage, Way::Lookups);
        self.survey.spare.give_back(std::mem::take(&mut self.merge));
    }

    /// The merge takes over from the lookups at this bound.
    pub fn open_merge(&mut self, bound: &[u8]) {
        let forward = self.direction == Direction::Forward;
        let (near, far) = (origin_at(bound, forward), self.limit.clone());
        let range = if forward { (near, far) } else { (far, near) };
        self.merge = merge_of(&self.snapshot, &range, forward, self.reading, &self.survey.spare);
        (self.way, self.is_changing) = (Way::of(self.direction), false);
    }

    /// The key up to which it has read, unless it has ended.
    fn reached(&self) -> Option<&[u8]> {
        let key =
            if self.way == Way::Lookups { Some(&self.shown_key[..]) } else { self.merge.current().map(Source::key) };
        key.filter(|key| !self.ended && !key.is_empty())
    }

    pub fn scan(&self) -> Scan<'_> {
        Scan::of((key_of(&self.origin), self.reached().or(key_of(&self.limit))), self.direction, self.progress.found)
    }

    /// Tiles the range that it has read, if that is due. Returns the steps that this takes.
    #[inline(never)]
    fn tile(&self, recorded: Option<&Recorded>) -> Option<u64> {
        let (gaps, forward) = (&self.cleanup.gaps, self.direction == Direction::Forward);
        let (in_runs, new_gaps) = recorded.map_or((0, 0), |recorded| (recorded.found, recorded.gaps));
        let near = bound_of(&self.origin, forward)?;
        let steps = self.progress.avoidable().saturating_sub(in_runs + self.lookups.as_ref().map_or(0, |it| it.steps));
        // The next descending scan would take a step into each new gap.
        let steps = steps.max(self.pile_steps.get()) + if forward { 0 } else { new_gaps };
        if !self.usage.needs_tiling(steps, self.progress.found) || !self.is_current() {
            return None;
        }
        // Scans at random places would fill the tree with margins that no scan meets again.
        let is_queue =
            near.len() <= EDGE_BYTES_MAX || self.progress.saved.saturating_add(in_runs) >= self.progress.found;
        if !is_queue && !self.has_room_to_tile(index_at(&near, forward), steps) {
            return None;
        }
        let reached = self.reached().map(|key| Bound::Included(key.to_vec()));
        let far = bound_of(reached.as_ref().or(self.ended.then_some(&self.limit))?, !forward)?;
        let tiling = Tiling {
            gaps,
            snapshot: &self.snapshot,
            spare: &self.survey.spare,
            provisional: &self.retention.provisional.borrow(),
            reader: gaps.reader(Timestamp::MAX, &self.view.own),
        };
        Some(tiling.cover(if forward { (&near, &far) } else { (&far, &near) }, steps))
    }

    /// Whether a scan that may have begun at a random place of this index still tiles its range after so many steps.
    fn has_room_to_tile(&self, index: u64, steps: u64) -> bool {
        let gaps = &self.cleanup.gaps;
        match gaps.count_in(index) {
            ..FEW_GAPS => true,
            FEW_GAPS..MANY_GAPS => gaps.budget.has_room(),
            _ => gaps.budget.has_room() && self.usage.is_costly(steps, self.progress.found),
        }
    }

    /// Whether its reader wants only the first rows, or validates the scan now or later.
    fn is_poll(&self) -> bool {
        self.usage.purpose != Purpose::Scan || self.is_repeated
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
        if progress.skipped > 0 {
            let steps = self.tile(recorded.as_ref());
            self.cleanup.skipped_total.update(|total| total + steps.unwrap_or(0));
        }
        let is_page = self.usage.purpose == Purpose::Page;
        let report = Report { progress, recorded, origin: key_of(&self.origin), is_page };
        report.send(&self.cleanup, || self.scan());
    }
}

impl Drop for Scanner {
    fn drop(&mut self) {
        self.report();
        self.survey.spare.give_back(std::mem::take(&mut self.merge));
    }
}
