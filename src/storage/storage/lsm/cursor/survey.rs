//! One cursor's dealings with `gaps`: it notes the runs of dead keys that the cursor passes, and finds the known ones.
//!
//! Most runs become gaps when the cursor is dropped. The cursor may have missed what was written while it was open, so those keys are
//! read from the memtable and cut out of the runs. If their tables were written (`trace`) and the memtable does not have all those keys,
//! the runs are discarded.

use super::STEPS_PER_SEEK;
use super::gaps::{Chain, Gap, Gaps, Moment, set_bound};
use super::margin::{Margins, bound_of};
use super::{sources::is_beyond, trace::Trace};
use crate::base::{key::successor, time::Timestamp};
use crate::storage::lsm::{arena::Mark, head::head_of, memtable::Memtable, spare::Spare, version::Snapshot};
use std::ops::{Bound, Range};
use std::rc::Rc;

/// Until it has found so many rows a scan may be the poll of a queue, for which even short runs count.
const SHORT_SCAN_ROWS: u64 = 256;
/// The same while two thirds of its entries are dead. A tree has room for a gap after each of so many rows.
const SPARSE_SCAN_ROWS: u64 = 1024;
/// A run of so many entries is worth a gap in any scan.
const LONG_RUN_ENTRIES: u64 = 32;
/// Among the first rows, the runs between two rows become gaps at once if they have so many.
const EARLY_ENTRIES: u64 = 64;
/// A long scan looks for a gap once a run has so many entries.
const LOOKUP_ENTRIES: u64 = 8;
/// Runs with fewer entries in all are left to a later scan, if their index has many gaps and this scan has used none.
const NEW_ENTRIES_MIN: u64 = 4;
/// An index with fewer gaps takes even those that save a single step.
const FEW_GAPS: usize = 128;
/// From so many bytes of bounds on, a run goes on through the gaps that it meets. A later scan notes the other runs.
const BOUND_BYTES_MAX: usize = 32 << 10;
/// Among its first rows a scan has more room, so that one poll records all runs of a short queue with long keys.
const POLL_BOUND_BYTES_MAX: usize = 96 << 10;
const POLL_ROWS: u64 = 128;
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
    /// Seeks from a row to the end of the gap behind it. They meet no dead entry, but a cleanup would save them.
    pub jumps: u64,
}

/// What a scan has added to the gaps.
#[derive(Default)]
pub struct Recorded {
    /// The entries of its runs.
    pub entries: u64,
    /// Their index had no gaps.
    pub are_first: bool,
    /// It missed writes and had to discard runs among its first rows, which the next poll should not meet again.
    pub is_discarded: bool,
}

/// What a forward scan knows of the next gap in its range.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NextGap {
    Unknown,
    /// It begins behind the key in `Runs::before_next`.
    Known,
    None,
}

impl Progress {
    pub fn is_short(self) -> bool {
        self.found <= SHORT_SCAN_ROWS || self.found <= SPARSE_SCAN_ROWS && self.dead() >= 2 * self.found
    }

    /// Whether the gaps are joined to the rows before them. A tree has no room for a margin after each row of a longer scan.
    fn takes_margins(self) -> bool {
        (1..=SHORT_SCAN_ROWS).contains(&self.found)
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
    /// The estimated entries of the gaps within it.
    spanned: u64,
    /// The rows before it. A poll meets a run before its first row on every core, so there even a short one counts.
    rows: u64,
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
    /// The estimated entries of the gaps within it, if there are any. Without keys, `far` is the bound of the last.
    spanned: Option<u64>,
    since: Timestamp,
    skipped_before: u64,
    /// No entry lies between the cursor's origin and the current run.
    is_at_origin: bool,
    /// The near bound of the run or gap that had the cursor's very first entry.
    first: Option<Vec<u8>>,
    /// In `bounds`: the starts of the gaps that the cursor has entered, and that were not known to have entries.
    met: Vec<Range<usize>>,
    /// In `bounds`: the keys directly behind the rows that have many old versions in an SSTable, with the times of those rows.
    versioned: Vec<(Range<usize>, Timestamp)>,
    /// See [`NextGap::Known`].
    before_next: Vec<u8>,
}

/// Appends a bound, and returns its place.
fn push_bound(bounds: &mut Vec<u8>, bound: &[u8]) -> Range<usize> {
    bounds.extend_from_slice(bound);
    bounds.len() - bound.len()..bounds.len()
}

impl Runs {
    fn begin(&mut self, skipped: u64, follows_gap: bool, is_at_origin: bool) {
        (self.is_at_origin, self.spanned) = (is_at_origin, None);
        (self.has_keys, self.follows_gap, self.since, self.skipped_before) =
            (false, follows_gap, Timestamp::MIN, skipped);
    }

    /// Ends the current run at the bound in `far`.
    fn finish(&mut self, forward: bool, progress: Progress, meets_gap: bool) {
        let (start, end) = if forward { (&self.near, &self.far) } else { (&self.far, &self.near) };
        // Joining two gaps saves the step into the second.
        let entries = progress.skipped - self.skipped_before + u64::from(self.follows_gap && meets_gap);
        let saves_steps = entries > 1 || progress.found == 0 || self.follows_gap || meets_gap;
        let is_wanted = entries >= LONG_RUN_ENTRIES || progress.is_short() && saves_steps;
        let has_room = self.has_room() || progress.found <= POLL_ROWS && self.bounds.len() < POLL_BOUND_BYTES_MAX;
        if is_wanted && start < end && has_room {
            let [start, end] = [start, end].map(|bound| push_bound(&mut self.bounds, bound));
            let spanned = self.spanned.unwrap_or(0);
            self.finished.push(Run { start, end, since: self.since, entries, spanned, rows: progress.found });
            if self.is_at_origin {
                self.first = Some(self.near.clone());
            }
        }
    }

    /// Extends the current run over the gaps that it has met.
    fn span(&mut self, chain: &Chain<'_>) {
        set_bound(&mut self.far, chain.far, false);
        self.spanned = Some(self.spanned.unwrap_or(0).saturating_add(chain.entries));
        (self.has_keys, self.since) = (false, self.since.max(chain.since));
    }

    /// A key of each gap and margin that the scan may add, except the margin at its origin.
    fn starts(&self) -> impl Iterator<Item = &[u8]> {
        let others = self.met.iter().chain(self.versioned.iter().map(|(key, _)| key));
        self.finished.iter().map(|run| &run.start).chain(others).map(|start| &self.bounds[start.clone()])
    }

    fn has_room(&self) -> bool {
        self.bounds.len() < BOUND_BYTES_MAX
    }

    fn gap_of(&self, run: &Run, reader: Moment) -> Gap {
        let (start, end) = (&self.bounds[run.start.clone()], &self.bounds[run.end.clone()]);
        Gap::new(start, end, Moment { snapshot: run.since, ..reader }, run.entries.saturating_add(run.spanned))
    }

    /// Extends the gaps back to the rows before them, so that the next scan can seek from those rows. These margins come from
    /// new searches, which see the writes to the active memtable.
    fn join_to_rows(&self, gaps: &Gaps, margins: &Margins<'_>) {
        let new = self.finished.iter().filter(|run| run.rows > 0).map(|run| &run.start);
        for start in new.chain(&self.met).map(|start| &self.bounds[start.clone()]) {
            if gaps.note_met(start)
                && let Some(margin) = margins.before(start)
            {
                gaps.add(margin);
            }
        }
        for (key, since) in self.versioned.iter().map(|(key, since)| (&self.bounds[key.clone()], *since)) {
            if let Some(gap) = margins.of_versions(key, since, 2 * STEPS_PER_SEEK) {
                gaps.add(gap);
                gaps.note_met(key);
            }
        }
    }

    /// Forgets the scan, and returns the bytes of the buffers for keys.
    fn clear(&mut self) -> usize {
        self.finished.clear();
        self.met.clear();
        self.versioned.clear();
        self.bounds.clear();
        self.bounds.capacity() + self.near.capacity() + self.far.capacity() + self.before_next.capacity()
    }
}

/// Records the dead key ranges that one cursor passes, and looks up the known ones.
pub struct Survey {
    reader: Moment,
    /// The end of the active memtable when the cursor was opened.
    opened_at: Mark,
    /// The number of the last write before that.
    last_write: u64,
    forward: bool,
    is_in_run: bool,
    /// The cursor has met no entry and no gap yet.
    is_at_origin: bool,
    next_gap: NextGap,
    runs: Option<Box<Runs>>,
    pub spare: Rc<Spare>,
}

impl Survey {
    #[inline]
    pub fn new(snapshot: Timestamp, trace: &Trace, active: &Memtable, forward: bool, spare: Rc<Spare>) -> Survey {
        let (reader, last_write) = (Moment { snapshot, state: trace.state() }, trace.last_write());
        let (opened_at, next_gap) = (active.end(), NextGap::None);
        Survey {
            reader,
            opened_at,
            last_write,
            forward,
            is_in_run: false,
            is_at_origin: true,
            next_gap,
            runs: None,
            spare,
        }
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
        self.next_gap = NextGap::Unknown;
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

    /// The same for a row that the cursor gives. Its reader may then wait for long, and writes may cost the scan its runs. So long
    /// runs before that row become gaps at once.
    #[inline]
    pub fn stop_at_row(&mut self, key: &[u8], progress: Progress, gaps: &Gaps, active: &Memtable) {
        self.is_at_origin = false;
        if self.is_in_run {
            self.end_run(progress, |last| last != key);
            self.publish_last_runs(progress.found, gaps, active);
        }
    }

    #[inline(never)]
    fn publish_last_runs(&self, rows: u64, gaps: &Gaps, active: &Memtable) {
        let Some(runs) = self.runs.as_ref().filter(|_| rows < POLL_ROWS) else { return };
        let last = &runs.finished[runs.finished.partition_point(|run| run.rows < rows)..];
        let entries = last.iter().map(|run| run.entries).sum();
        let starts = last.iter().map(|run| &runs.bounds[run.start.clone()]);
        if entries >= EARLY_ENTRIES
            && let Some(first) = self.first_missed(&gaps.trace, active, starts, entries)
        {
            let missed = active.since(first).map(|written| written.key);
            gaps.add_found(last.iter().map(|run| runs.gap_of(run, self.reader)), missed);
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
            && let Some(runs) = self.runs.as_mut().filter(|runs| runs.has_keys || runs.spanned.is_some())
        {
            if self.forward && runs.has_keys && is_last_dead(&runs.far) {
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
        gaps.follow(key, self.reader, self.forward, |chain| {
            let Chain { near, far, entries, is_met, .. } = chain;
            progress.saved = progress.saved.saturating_add(entries);
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            if !is_met && progress.takes_margins() && runs.has_room() {
                runs.met.push(push_bound(&mut runs.bounds, near.min(far)));
            }
            self.next_gap = NextGap::Unknown;
            if self.is_in_run && !runs.has_room() {
                return runs.span(&chain);
            }
            if std::mem::replace(&mut self.is_in_run, true) {
                set_bound(&mut runs.far, near, false);
                runs.finish(self.forward, *progress, true);
            } else if std::mem::take(&mut self.is_at_origin) {
                runs.first = Some(near.to_vec());
            }
            set_bound(&mut runs.near, far, false);
            runs.begin(progress.skipped + 1, true, false);
        })
    }

    /// Forward: false if [`Survey::leaves_row`] need not be asked.
    #[inline]
    pub fn expects_gap(&self) -> bool {
        self.next_gap != NextGap::None && !self.is_in_run
    }

    /// Forward: false if surely no gap begins directly behind the key.
    #[inline]
    pub fn may_leave_row(&self, gaps: &Gaps, key: &[u8]) -> bool {
        match (self.next_gap, &self.runs) {
            (NextGap::Known, Some(runs)) => key >= runs.before_next.as_slice(),
            (next_gap, _) => next_gap == NextGap::Unknown && gaps.may_have(key),
        }
    }

    /// Forward: whether a gap with entries begins directly behind the key. If so, the cursor must go on from [`Survey::target`].
    pub fn leaves_row(&mut self, gaps: &Gaps, key: &[u8], limit: &Bound<Vec<u8>>, progress: &mut Progress) -> bool {
        if self.next_gap == NextGap::Known && !self.may_leave_row(gaps, key) {
            return false;
        }
        self.next_gap = NextGap::None;
        let (reader, is_short) = (self.reader, progress.is_short());
        let look = |start: &[u8], chain: Option<Chain<'_>>| {
            if is_beyond(limit, start, true) {
                return false;
            }
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            let Some(chain) = chain.filter(|chain| chain.is_met) else {
                set_bound(&mut runs.before_next, start.strip_suffix(&[0]).unwrap_or(start), false);
                self.next_gap = NextGap::Known;
                return false;
            };
            set_bound(&mut runs.near, chain.far, false);
            runs.begin(progress.skipped, true, false);
            (self.is_in_run, self.next_gap) = (true, NextGap::Unknown);
            (progress.saved, progress.jumps) = (progress.saved.saturating_add(chain.entries), progress.jumps + 1);
            true
        };
        is_short && gaps.may_have(key) && gaps.next_after(key, reader, look) == Some(true)
    }

    /// Forward: the cursor seeks past the old versions of a key, after it has stepped over many.
    pub fn pass_versions(&mut self, key: &[u8], since: Timestamp, progress: &mut Progress) {
        progress.skipped += STEPS_PER_SEEK;
        if self.is_in_run || !progress.takes_margins() {
            return;
        }
        let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
        if runs.has_room() {
            runs.versioned.push((push_bound(&mut runs.bounds, &successor(key)), since));
        }
    }

    /// The far bound of the gap that was just entered.
    pub fn target(&self) -> &[u8] {
        self.runs.as_ref().map_or(&[], |runs| if runs.spanned.is_some() { &runs.far } else { &runs.near })
    }

    /// Whether the cursor has met any dead key or gap.
    #[inline]
    pub fn has_findings(&self) -> bool {
        self.runs.is_some()
    }

    /// Turns the runs into gaps.
    pub fn publish(
        &mut self,
        gaps: &Gaps,
        snapshot: &Snapshot,
        origin: &Bound<Vec<u8>>,
        progress: Progress,
        has_ended: bool,
    ) -> Recorded {
        self.end_run(progress, |_| has_ended);
        let Some(mut runs) = self.runs.take() else { return Recorded::default() };
        if progress.dead() < progress.found {
            runs.finished.retain(|run| run.entries >= LONG_RUN_ENTRIES || run.rows == 0 && progress.is_short());
        }
        let entries: u64 = runs.finished.iter().map(|run| run.entries).sum();
        let known = (progress.saved == 0 && entries > 0).then(|| gaps.count_in(head_of(&runs.near, 0)));
        // Scans at random places would fill an index with small gaps that no scan meets again.
        let takes_small = known.is_none_or(|known| known < FEW_GAPS);
        let first = runs.first.take().filter(|_| takes_small && progress.is_short());
        let margins = Margins { snapshot, state: self.reader.state, spare: &self.spare };
        let margin = first.and_then(|first| margins.at_origin(origin, &first, self.forward));
        let has_margins = margin.is_some() || progress.takes_margins() && runs.met.len() + runs.versioned.len() > 0;
        let mut recorded = Recorded::default();
        if entries >= NEW_ENTRIES_MIN || takes_small && (entries > 0 || has_margins) {
            let starts = runs.starts().chain(margin.as_ref().map(Gap::start));
            if let Some(first) = self.first_missed(&gaps.trace, &snapshot.active, starts, entries) {
                let missed = snapshot.active.since(first).map(|written| written.key);
                gaps.add_found(runs.finished.iter().map(|run| runs.gap_of(run, self.reader)).chain(margin), missed);
                if progress.takes_margins() {
                    runs.join_to_rows(gaps, &margins);
                }
                (recorded.entries, recorded.are_first) = (entries, known == Some(0));
            } else {
                let early: u64 = runs.finished.iter().filter(|run| run.rows < POLL_ROWS).map(|run| run.entries).sum();
                recorded.is_discarded = early >= if known == Some(0) { NEW_ENTRIES_MIN } else { LONG_RUN_ENTRIES };
            }
        }
        if runs.clear() <= SPARE_BYTES_MAX {
            self.spare.give_back_dead_runs(runs);
        }
        recorded
    }

    /// Where the writes begin that the cursor may have missed in the tables of `starts`. `None` if the memtable does not have them
    /// all, or if they are too many for runs with so many entries.
    fn first_missed<'a>(
        &self,
        trace: &Trace,
        active: &Memtable,
        mut starts: impl Iterator<Item = &'a [u8]>,
        entries: u64,
    ) -> Option<Mark> {
        if !starts.any(|start| trace.may_be_written(start, self.last_write)) {
            return Some(active.end());
        }
        let are_few = || active.since(self.opened_at).nth(REPLAYED_WRITES + 4 * entries as usize).is_none();
        (trace.is_traced(self.reader.state) && are_few()).then_some(self.opened_at)
    }
}
