//! One cursor's dealings with `gaps`: it notes the runs of dead keys that the cursor passes, and finds the known ones.
//!
//! The runs become gaps when the cursor is dropped. The cursor may have missed what was written while it was open, so those keys are
//! read from the memtable and cut out again. If the memtable does not have them all, the runs are discarded.

use super::gaps::{Gap, Gaps, Moment, index_at, set_bound};
use super::margin::{bound_of, widened};
use crate::base::time::Timestamp;
use crate::storage::lsm::{arena::Mark, head::head_of, memtable::Memtable, spare::Spare, version::Snapshot};
use std::ops::{Bound, Range};
use std::rc::Rc;

/// Until it has found so many rows a scan may be the poll of a queue, for which even short runs count.
const SHORT_SCAN_ROWS: u64 = 256;
/// The same while two thirds of its entries are dead. A tree has room for a gap after each of so many rows.
const SPARSE_SCAN_ROWS: u64 = 1024;
/// A run of so many entries is worth a gap in any scan.
const LONG_RUN_ENTRIES: u64 = 32;
/// A long scan looks for a gap once a run has so many entries.
const LOOKUP_ENTRIES: u64 = 8;
/// Runs with fewer entries in all are left to a later scan, if their index has many gaps and this scan has used none.
const NEW_ENTRIES_MIN: u64 = 4;
/// The bounds of one scan's runs. A later scan notes the rest.
const BOUND_BYTES_MAX: usize = 32 << 10;
/// So many concurrent writes are cut out, and four more for each entry of the runs.
const REPLAYED_WRITES: usize = 64;
/// Larger buffers are not reused.
const SPARE_BYTES_MAX: usize = 8 << 10;

/// How far a cursor has come.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    /// Old versions, aborted ones and tombstones passed.
    pub skipped: u64,
    /// Entries given.
    pub found: u64,
    /// The estimated entries of the gaps that were passed.
    pub saved: u64,
}

impl Progress {
    pub fn is_short(self) -> bool {
        self.found <= SHORT_SCAN_ROWS || self.found <= SPARSE_SCAN_ROWS && self.dead() >= 2 * self.found
    }

    fn dead(self) -> u64 {
        self.skipped.saturating_add(self.saved)
    }
}

/// A finished run. Its bounds are in `Runs::bounds`.
struct Run {
    start: Range<usize>,
    end: Range<usize>,
    since: Timestamp,
    entries: u64,
    /// It lies before the first row. A poll meets such a run on every core, so even a short one counts.
    is_leading: bool,
}

/// The runs of one scan.
#[derive(Default)]
pub struct Runs {
    finished: Vec<Run>,
    bounds: Vec<u8>,
    /// The current run: the bound at which it began, and its last key or its far bound.
    near: Vec<u8>,
    far: Vec<u8>,
    has_keys: bool,
    follows_gap: bool,
    since: Timestamp,
    skipped_before: u64,
    /// No entry lies between the cursor's origin and the current run.
    is_at_origin: bool,
    /// The near bound of the run or gap that had the cursor's very first entry.
    first: Option<Vec<u8>>,
}

impl Runs {
    fn begin(&mut self, skipped: u64, follows_gap: bool, is_at_origin: bool) {
        self.is_at_origin = is_at_origin;
        (self.has_keys, self.follows_gap, self.since, self.skipped_before) =
            (false, follows_gap, Timestamp::MIN, skipped);
    }

    /// Ends the current run at the bound in `far`.
    fn finish(&mut self, forward: bool, progress: Progress, meets_gap: bool) {
        let (start, end) = if forward { (&self.near, &self.far) } else { (&self.far, &self.near) };
        // Joining two gaps saves the step into the second.
        let entries = progress.skipped - self.skipped_before + u64::from(self.follows_gap && meets_gap);
        let is_leading = progress.found == 0;
        let saves_steps = entries > 1 || is_leading || self.follows_gap || meets_gap;
        let is_wanted = entries >= LONG_RUN_ENTRIES || progress.is_short() && saves_steps;
        if is_wanted && start < end && self.bounds.len() < BOUND_BYTES_MAX {
            let [start, end] = [start, end].map(|bound| {
                self.bounds.extend_from_slice(bound);
                self.bounds.len() - bound.len()..self.bounds.len()
            });
            self.finished.push(Run { start, end, since: self.since, entries, is_leading });
            if self.is_at_origin {
                self.first = Some(self.near.clone());
            }
        }
    }
}

/// Records the dead key ranges that one cursor passes, and looks up the known ones.
pub struct Survey {
    reader: Moment,
    /// The end of the active memtable when the cursor was opened.
    opened_at: Mark,
    forward: bool,
    is_in_run: bool,
    /// The cursor has met no entry and no gap yet.
    is_at_origin: bool,
    runs: Option<Box<Runs>>,
    pub spare: Rc<Spare>,
}

impl Survey {
    #[inline]
    pub fn new(reader: Moment, active: &Memtable, forward: bool, spare: Rc<Spare>) -> Survey {
        Survey { reader, opened_at: active.end(), forward, is_in_run: false, is_at_origin: true, runs: None, spare }
    }

    /// If a new cursor's origin lies in a gap, moves it behind the gap and returns what it was.
    #[inline]
    pub fn skip_first_gap(
        &mut self,
        gaps: &Gaps,
        origin: &mut Bound<Vec<u8>>,
        progress: &mut Progress,
    ) -> Option<Bound<Vec<u8>>> {
        if gaps.is_empty() {
            return None;
        }
        let (far, entries) = gaps.follow_from(&bound_of(origin, self.forward)?, self.reader, self.forward)?;
        let runs = self.runs.insert(self.spare.dead_runs());
        set_bound(&mut runs.near, &far, false);
        runs.begin(0, true, false);
        (self.is_in_run, self.is_at_origin, progress.saved) = (true, false, entries);
        Some(std::mem::replace(origin, if self.forward { Bound::Included(far) } else { Bound::Excluded(far) }))
    }

    /// The cursor passes a key that is dead from `since` on. Going forward, [`Survey::stop_at`] may still take that back.
    /// `progress` does not count the key yet.
    pub fn pass(&mut self, key: &[u8], since: Timestamp, progress: Progress) {
        self.stop_at_other_index(key, progress);
        let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
        if !std::mem::replace(&mut self.is_in_run, true) {
            set_bound(&mut runs.near, key, !self.forward);
            runs.begin(progress.skipped, false, std::mem::take(&mut self.is_at_origin));
        }
        set_bound(&mut runs.far, key, false);
        (runs.has_keys, runs.since) = (true, runs.since.max(since));
    }

    /// The cursor has come to a key that is live, or may be for a later reader.
    #[inline]
    pub fn stop_at(&mut self, key: &[u8], progress: Progress) {
        self.is_at_origin = false;
        if self.is_in_run {
            self.end_run(progress, |last| last != key);
        }
    }

    fn stop_at_other_index(&mut self, key: &[u8], progress: Progress) {
        if self.runs.as_ref().is_some_and(|runs| head_of(&runs.near, 0) != head_of(key, 0)) {
            self.stop_at(key, progress);
        }
    }

    #[inline(never)]
    fn end_run(&mut self, progress: Progress, is_last_dead: impl FnOnce(&[u8]) -> bool) {
        if std::mem::take(&mut self.is_in_run)
            && let Some(runs) = self.runs.as_mut().filter(|runs| runs.has_keys)
        {
            if self.forward && is_last_dead(&runs.far) {
                runs.far.push(0);
            }
            runs.finish(self.forward, progress, false);
        }
    }

    /// Whether the key lies in a gap. If so, the cursor must count one step and go on from [`Survey::target`].
    #[inline]
    pub fn enters_gap(&mut self, gaps: &Gaps, key: &[u8], progress: &mut Progress) -> bool {
        gaps.may_have(key) && self.look_up(gaps, key, progress)
    }

    #[inline(never)]
    fn look_up(&mut self, gaps: &Gaps, key: &[u8], progress: &mut Progress) -> bool {
        let run = self.runs.as_ref().filter(|_| self.is_in_run);
        if !progress.is_short() && run.is_none_or(|run| progress.skipped - run.skipped_before < LOOKUP_ENTRIES) {
            return false;
        }
        self.stop_at_other_index(key, *progress);
        gaps.follow(key, self.reader, self.forward, |near, far, entries| {
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            if std::mem::replace(&mut self.is_in_run, true) {
                set_bound(&mut runs.far, near, false);
                runs.finish(self.forward, *progress, true);
            } else if std::mem::take(&mut self.is_at_origin) {
                runs.first = Some(near.to_vec());
            }
            set_bound(&mut runs.near, far, false);
            runs.begin(progress.skipped + 1, true, false);
            progress.saved = progress.saved.saturating_add(entries);
        })
    }

    /// The far bound of the gap that was just entered.
    pub fn target(&self) -> &[u8] {
        self.runs.as_ref().map_or(&[], |runs| runs.near.as_slice())
    }

    /// Whether the cursor has met any dead key or gap.
    #[inline]
    pub fn has_findings(&self) -> bool {
        self.runs.is_some()
    }

    /// The margin before the first gap, whose near bound is `first`.
    fn margin(&self, snapshot: &Snapshot, origin: &Bound<Vec<u8>>, first: &[u8]) -> Option<Gap> {
        let (origin, forward) = (bound_of(origin, self.forward)?, self.forward);
        let is_ahead = if forward { *origin < *first } else { *first < *origin };
        if !is_ahead || index_at(&origin, forward) != index_at(first, forward) {
            return None;
        }
        let outer = widened(snapshot, &origin, forward, &self.spare).unwrap_or_else(|| origin.into_owned());
        let (start, end) = if forward { (&outer[..], first) } else { (first, &outer[..]) };
        Some(Gap::new(start, end, Moment { snapshot: Timestamp::MIN, ..self.reader }, 0))
    }

    /// Turns the runs into gaps, and returns their entries.
    pub fn publish(
        &mut self,
        gaps: &Gaps,
        snapshot: &Snapshot,
        origin: &Bound<Vec<u8>>,
        progress: Progress,
        has_ended: bool,
    ) -> u64 {
        self.end_run(progress, |_| has_ended);
        let Some(mut runs) = self.runs.take() else { return 0 };
        if progress.dead() < progress.found {
            runs.finished.retain(|run| run.entries >= LONG_RUN_ENTRIES || run.is_leading && progress.is_short());
        }
        let entries: u64 = runs.finished.iter().map(|run| run.entries).sum();
        // Scans at random places would fill an index with small gaps that no scan meets again.
        let takes_small = progress.saved > 0 || gaps.has_few(head_of(&runs.near, 0));
        let is_traced = gaps.is_traced(self.reader.state);
        let first = runs.first.take().filter(|_| is_traced && takes_small && progress.is_short());
        let (margin, active) = (first.and_then(|first| self.margin(snapshot, origin, &first)), &snapshot.active);
        let is_recorded = (entries >= NEW_ENTRIES_MIN || entries > 0 && takes_small || margin.is_some())
            && is_traced
            && active.since(self.opened_at).nth(REPLAYED_WRITES + 4 * entries as usize).is_none();
        if is_recorded {
            for run in &runs.finished {
                let (start, end) = (&runs.bounds[run.start.clone()], &runs.bounds[run.end.clone()]);
                gaps.add(Gap::new(start, end, Moment { snapshot: run.since, ..self.reader }, run.entries));
            }
            if let Some(margin) = margin {
                gaps.add(margin);
            }
            active.since(self.opened_at).for_each(|written| gaps.note_write(written.key));
        }
        if runs.bounds.capacity() + runs.near.capacity() + runs.far.capacity() <= SPARE_BYTES_MAX {
            runs.finished.clear();
            runs.bounds.clear();
            self.spare.give_back_dead_runs(runs);
        }
        if is_recorded { entries } else { 0 }
    }
}
