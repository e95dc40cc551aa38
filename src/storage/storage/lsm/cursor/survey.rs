//! One cursor's dealings with `gaps`: it notes the runs of dead keys that the cursor passes, and finds the known ones.
//!
//! Most runs become gaps when the cursor is dropped. The cursor may have missed what was written while it was open, so those keys are
//! read from the memtable and cut out of the runs. If their tables were written (`trace`) and the memtable does not have all those keys,
//! the runs are discarded.

use super::index_gaps::{Chain, Gap, Moment, Reader, set_bound};
use super::margin::{Margins, bound_of, origin_at};
use super::progress::{Dead, Progress};
use super::undecided::Condition;
use super::{
    gaps::Gaps,
    sources::is_beyond,
    trace::{Trace, WriteMark},
    usage::Usage,
    watches::ROWS_MAX,
};
use crate::storage::lsm::{
    arena::Mark,
    head::{head_of, storage_of},
    memtable::Memtable,
    retention::View,
    spare::Spare,
    version::Snapshot,
};
use std::ops::{Bound, Range};
use std::rc::Rc;

/// A run of so many entries is worth a gap in any scan.
const LONG_RUN_ENTRIES: u64 = 32;
/// Among the first rows, the runs between two rows become gaps at once if they have so many.
const EARLY_ENTRIES: u64 = 64;
/// A long scan looks for a gap once a run has so many entries.
const LOOKUP_ENTRIES: u64 = 8;
/// It looks for a pack once a run has so many.
const UNPACKING_ENTRIES: u64 = 64;
/// Runs with fewer entries in all are left to a later scan, if their index has many gaps and this scan has used none.
const NEW_ENTRIES_MIN: u64 = 4;
/// An index with fewer gaps takes even those that save a single step.
pub const FEW_GAPS: usize = 128;
/// From so many bytes of bounds on, a run goes on through the gaps that it meets. A later scan notes the other runs.
const BOUND_BYTES_MAX: usize = 32 << 10;
/// Among its first rows a scan has more room, so that one poll records all runs of a short queue with long keys.
const POLL_BOUND_BYTES_MAX: usize = 96 << 10;
/// So often in a scan, a long stretch without undecided versions ends a run that has some.
const BREAKS_MAX: u32 = 8;
/// So many concurrent writes are cut out, and four more for each entry of the runs.
const REPLAYED_WRITES: usize = 64;
/// Larger buffers are not reused.
const SPARE_BYTES_MAX: usize = 8 << 10;

/// What a scan has added to the gaps.
#[derive(Default)]
pub struct Recorded {
    /// The entries of its runs.
    pub entries: u64,
    /// Those, or the entries of the runs that it has discarded.
    pub found: u64,
    /// The runs that it has added.
    pub gaps: u64,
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

/// A finished run. Its bounds are in `Runs::bounds`.
struct Run {
    start: Range<usize>,
    end: Range<usize>,
    dead: Dead,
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
    /// So many of them are gaps already.
    recorded: usize,
    /// The entries of the runs since the last row, or since the last try to record them.
    fresh_entries: u64,
    bounds: Vec<u8>,
    /// The current run: the bound at which it began, and its last key or its far bound.
    near: Vec<u8>,
    far: Vec<u8>,
    has_keys: bool,
    follows_gap: bool,
    /// The estimated entries of the gaps within it, if there are any. Without keys, `far` is the bound of the last.
    spanned: Option<u64>,
    dead: Dead,
    skipped_before: u64,
    /// The entries that were skipped before its last undecided version.
    undecided_at: u64,
    /// See [`BREAKS_MAX`].
    breaks: u32,
    /// No entry lies between the cursor's origin and the current run.
    is_at_origin: bool,
    /// The near bound of the run or gap that had the cursor's very first entry.
    first: Option<Vec<u8>>,
    /// In `bounds`: the starts of the gaps that the cursor has entered, and that were not known to have entries.
    met: Vec<Range<usize>>,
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
        (self.has_keys, self.follows_gap, self.dead, self.skipped_before) =
            (false, follows_gap, Dead::default(), skipped);
    }

    /// Whether a new run should begin with this key. A decision ends the whole gap of an undecided version, so other keys keep out of it.
    fn breaks_at(&mut self, key: &[u8], is_undecided: bool, progress: Progress) -> bool {
        let differs = match self.dead.undecided {
            None => is_undecided,
            Some(_) => {
                !is_undecided && self.breaks < BREAKS_MAX && progress.skipped >= self.undecided_at + LONG_RUN_ENTRIES
            }
        };
        let breaks = differs && self.has_keys && self.takes_run(progress) && self.far != key;
        self.breaks += u32::from(breaks && !is_undecided);
        breaks
    }

    /// Ends the current run at the bound in `far`.
    fn finish(&mut self, forward: bool, progress: Progress, meets_gap: bool) {
        let (start, end) = if forward { (&self.near, &self.far) } else { (&self.far, &self.near) };
        // Joining two gaps saves the step into the second.
        let entries = progress.skipped - self.skipped_before + u64::from(self.follows_gap && meets_gap);
        let saves_steps = entries > 1 || progress.found == 0 || self.follows_gap || meets_gap;
        let is_wanted = entries >= LONG_RUN_ENTRIES || progress.is_short() && saves_steps;
        if is_wanted && start < end && self.takes_run(progress) {
            let [start, end] = [start, end].map(|bound| push_bound(&mut self.bounds, bound));
            let spanned = self.spanned.unwrap_or(0);
            let follows_row = self.finished.last().is_none_or(|last| last.rows < progress.found);
            self.fresh_entries = entries + if follows_row { 0 } else { self.fresh_entries };
            self.finished.push(Run { start, end, dead: self.dead, entries, spanned, rows: progress.found });
            if self.is_at_origin {
                self.first = Some(self.near.clone());
            }
        }
    }

    /// Extends the current run over the gaps that it has met.
    fn span(&mut self, chain: &Chain<'_>) {
        set_bound(&mut self.far, chain.far, false);
        self.spanned = Some(self.spanned.unwrap_or(0).saturating_add(chain.entries));
        self.has_keys = false;
        self.dead.add(Dead { since: chain.since, undecided: chain.undecided });
    }

    /// A key of each gap and margin that the scan may add, except the margin at its origin.
    fn starts(&self) -> impl Iterator<Item = &[u8]> {
        self.finished.iter().map(|run| &run.start).chain(&self.met).map(|start| &self.bounds[start.clone()])
    }

    fn has_room(&self) -> bool {
        self.bounds.len() < BOUND_BYTES_MAX
    }

    fn takes_run(&self, progress: Progress) -> bool {
        let fits_poll = || self.bounds.len() < POLL_BOUND_BYTES_MAX || self.finished.len() < ROWS_MAX as usize;
        self.has_room() || progress.found <= ROWS_MAX && fits_poll()
    }

    fn gap_of(&self, run: &Run, reader: &Reader) -> Gap {
        let (start, end) = (&self.bounds[run.start.clone()], &self.bounds[run.end.clone()]);
        let since = Moment { snapshot: run.dead.since, ..reader.moment };
        let condition = run.dead.undecided.map(|versions| Condition::new(versions, &reader.own));
        Gap { condition, ..Gap::new(start, end, since, run.entries.saturating_add(run.spanned)) }
    }

    /// Extends the gaps back to the rows before them, so that the next scan can seek from those rows. These margins come from
    /// new searches, which see the writes to the active memtable.
    fn join_to_rows(&self, gaps: &Gaps, margins: &Margins<'_>) {
        let new = self.finished.iter().filter(|run| run.rows > 0).map(|run| &run.start);
        for start in new.chain(&self.met).map(|start| &self.bounds[start.clone()]) {
            if gaps.note_met(start)
                && let Some(margin) = margins.before(start)
            {
                gaps.add(margin, None);
            }
        }
    }

    /// Forgets the scan, and returns the bytes of the buffers for keys.
    fn clear(&mut self) -> usize {
        (self.recorded, self.fresh_entries, self.breaks) = (0, 0, 0);
        self.finished.clear();
        self.met.clear();
        self.bounds.clear();
        self.bounds.capacity() + self.near.capacity() + self.far.capacity() + self.before_next.capacity()
    }
}

/// Records the dead key ranges that one cursor passes, and looks up the known ones.
pub struct Survey {
    pub reader: Reader,
    /// When the cursor was opened.
    pub opened: WriteMark,
    forward: bool,
    is_in_run: bool,
    /// The cursor has met no entry and no gap yet.
    is_at_origin: bool,
    /// See [`Survey::is_at_single_key`].
    is_at_single_key: bool,
    next_gap: NextGap,
    /// Once it has passed so many dead entries, a short scan unpacks the gaps around its next key. Those in gaps count too, so that
    /// the later pages of a poll do not take the first one's steps again.
    unpacks_at: u64,
    /// See [`Usage::checked_gaps`].
    checked_gaps: u8,
    runs: Option<Box<Runs>>,
    pub spare: Rc<Spare>,
}

impl Survey {
    #[inline]
    pub fn new(view: &View, gaps: &Gaps, active: &Memtable, forward: bool, spare: Rc<Spare>) -> Survey {
        Survey {
            reader: gaps.reader(view.snapshot, &view.own),
            opened: WriteMark::of(&gaps.trace, active),
            forward,
            is_in_run: false,
            is_at_origin: true,
            is_at_single_key: false,
            next_gap: NextGap::None,
            unpacks_at: Usage::default().steps_before_unpacking(),
            checked_gaps: Usage::default().checked_gaps(),
            runs: None,
            spare,
        }
    }

    /// Precedes the cursor's first step.
    #[inline]
    pub fn set_usage(&mut self, usage: Usage) {
        (self.unpacks_at, self.checked_gaps) = (usage.steps_before_unpacking(), usage.checked_gaps());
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
        let is_in_gap = self.passes_gap_at(gaps, &bound_of(origin, self.forward)?, progress);
        is_in_gap.then(|| std::mem::replace(origin, origin_at(self.target(), self.forward)))
    }

    /// Whether a cursor that is in no run begins in a gap if it goes on from this bound. If so, it must go on from [`Survey::target`].
    #[inline]
    pub fn passes_gap_at(&mut self, gaps: &Gaps, bound: &[u8], progress: &mut Progress) -> bool {
        self.next_gap = NextGap::Unknown;
        let pass = |chain: Chain<'_>| {
            progress.jump(&chain);
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            set_bound(&mut runs.near, chain.far, false);
            runs.begin(progress.skipped, true, false);
            (self.is_in_run, self.is_at_origin, self.is_at_single_key) = (true, false, chain.is_at_single_key);
        };
        gaps.follow_from(bound, &self.reader, self.forward, pass).is_some()
    }

    /// Whether only one key lies between [`Survey::target`] and the next gap, so that a lookup can replace the seek.
    #[inline]
    pub fn is_at_single_key(&self) -> bool {
        self.is_at_single_key
    }

    /// The cursor passes a dead key. Going forward, [`Survey::stop_at`] may still take that back.
    /// `progress` does not count the key yet.
    pub fn pass(&mut self, key: &[u8], dead: Dead, progress: Progress) {
        self.stop_at_other_index(key, progress);
        let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
        if !std::mem::replace(&mut self.is_in_run, true) {
            set_bound(&mut runs.near, key, !self.forward);
            runs.begin(progress.skipped, false, std::mem::take(&mut self.is_at_origin));
        } else if runs.breaks_at(key, dead.undecided.is_some(), progress) {
            set_bound(&mut runs.far, key, !self.forward);
            runs.finish(self.forward, progress, true);
            std::mem::swap(&mut runs.near, &mut runs.far);
            runs.begin(progress.skipped, true, false);
        }
        set_bound(&mut runs.far, key, false);
        runs.has_keys = true;
        runs.dead.add(dead);
        if dead.undecided.is_some() {
            runs.undecided_at = progress.skipped;
        }
    }

    /// The cursor has come to a key that is live, or may be for a later reader.
    #[inline]
    pub fn stop_at(&mut self, key: &[u8], progress: Progress, gaps: &Gaps, active: &Memtable) {
        self.is_at_origin = false;
        if self.is_in_run {
            self.end_run(progress, |last| last != key);
            self.record_early(progress.found, gaps, active);
        }
        if progress.dead() >= self.unpacks_at {
            self.unpack(gaps, key, progress);
        }
    }

    /// From then on, each further step or gap may mean that the scan has come to the next pack.
    #[inline(never)]
    fn unpack(&mut self, gaps: &Gaps, key: &[u8], progress: Progress) {
        self.unpacks_at =
            if progress.is_short() && gaps.packed_bytes() > 0 { progress.dead().saturating_add(1) } else { u64::MAX };
        if progress.is_short() && gaps.unpack(key) {
            self.next_gap = NextGap::Unknown;
        }
    }

    /// After a row its reader may wait for long, and writes may cost the scan its runs. So long ones become gaps at once.
    #[inline]
    fn record_early(&mut self, rows: u64, gaps: &Gaps, active: &Memtable) {
        if let Some(mut runs) = self.runs.take_if(|runs| runs.fresh_entries >= EARLY_ENTRIES && rows < ROWS_MAX) {
            self.record(&mut runs, None, gaps, active);
            self.runs = Some(runs);
        }
    }

    /// Adds the runs that are no gaps yet, and a margin. False if the cursor may have missed writes that it cannot cut out of them.
    fn record(&self, runs: &mut Runs, margin: Option<Gap>, gaps: &Gaps, active: &Memtable) -> bool {
        runs.fresh_entries = 0;
        let (new, starts) =
            (&runs.finished[runs.recorded..], runs.starts().chain(margin.as_ref().map(|it| &it.start[..])));
        let entries = runs.finished.iter().map(|run| run.entries).sum();
        let Some(first) = self.first_missed(&gaps.trace, active, starts, entries) else { return false };
        let missed = active.since(first).map(|written| written.key);
        gaps.add_found(new.iter().map(|run| runs.gap_of(run, &self.reader)).chain(margin), missed, &self.reader);
        runs.recorded = runs.finished.len();
        true
    }

    fn stop_at_other_index(&mut self, key: &[u8], progress: Progress) {
        if self.runs.as_ref().is_some_and(|runs| head_of(&runs.near, 0) != head_of(key, 0)) {
            self.is_at_origin = false;
            self.end_run(progress, |last| last != key);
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
        match run.map_or(0, |run| progress.skipped - run.skipped_before) {
            _ if progress.is_short() && progress.dead() >= self.unpacks_at => self.unpack(gaps, key, *progress),
            _ if progress.is_short() => {}
            ..LOOKUP_ENTRIES => return false,
            ..UNPACKING_ENTRIES => {}
            _ => _ = gaps.unpack(key),
        }
        self.stop_at_other_index(key, *progress);
        gaps.follow(key, &self.reader, self.forward, |chain| {
            let Chain { near, far, is_met, .. } = chain;
            progress.pass(&chain);
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            if !is_met && progress.takes_margins() && runs.has_room() {
                runs.met.push(push_bound(&mut runs.bounds, near.min(far)));
            }
            (self.next_gap, self.is_at_single_key) = (NextGap::Unknown, chain.is_at_single_key);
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
        let (reader, is_short) = (&self.reader, progress.is_short());
        let look = |start: &[u8], chain: Option<Chain<'_>>| {
            if is_beyond(limit, start, true) {
                return false;
            }
            let runs = self.runs.get_or_insert_with(|| self.spare.dead_runs());
            let is_trusted = runs.met.len() >= self.checked_gaps.into();
            let Some(chain) = chain.filter(|chain| chain.is_met || chain.is_at_single_key || is_trusted) else {
                set_bound(&mut runs.before_next, start.strip_suffix(&[0]).unwrap_or(start), false);
                self.next_gap = NextGap::Known;
                return false;
            };
            set_bound(&mut runs.near, chain.far, false);
            runs.begin(progress.skipped, true, false);
            (self.is_in_run, self.next_gap, self.is_at_single_key) = (true, NextGap::Unknown, chain.is_at_single_key);
            progress.jump(&chain);
            true
        };
        is_short && gaps.may_have(key) && gaps.next_after(key, reader, look) == Some(true)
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
            let is_wanted = |run: &Run| run.entries >= LONG_RUN_ENTRIES || run.rows == 0 && progress.is_short();
            runs.finished.extract_if(runs.recorded.., |run| !is_wanted(run)).for_each(drop);
        }
        let entries: u64 = runs.finished.iter().map(|run| run.entries).sum();
        let known = (progress.saved == 0 && entries > 0).then(|| gaps.count_in(head_of(&runs.near, 0)));
        // Scans at random places would fill an index with small gaps that no scan meets again.
        let takes_small = known.is_none_or(|known| known < FEW_GAPS);
        let first = runs.first.take().filter(|_| takes_small && progress.is_short());
        let margins = Margins { snapshot, state: self.reader.moment.state, spare: &self.spare };
        let margin = first.and_then(|first| margins.at_origin(origin, &first, self.forward));
        let has_margins = margin.is_some() || progress.takes_margins() && !runs.met.is_empty();
        let mut recorded = Recorded { found: entries, ..Recorded::default() };
        if entries >= NEW_ENTRIES_MIN || takes_small && (entries > 0 || has_margins) {
            if self.record(&mut runs, margin, gaps, &snapshot.active) {
                if progress.takes_margins() {
                    runs.join_to_rows(gaps, &margins);
                }
                (recorded.entries, recorded.are_first) = (entries, known == Some(0));
                recorded.gaps = runs.finished.len() as u64;
            } else {
                let lost = runs.finished[runs.recorded..].iter().filter(|run| run.rows < ROWS_MAX);
                let early: u64 = lost.map(|run| run.entries).sum();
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
    pub fn first_missed<'a>(
        &self,
        trace: &Trace,
        active: &Memtable,
        starts: impl Iterator<Item = &'a [u8]>,
        entries: u64,
    ) -> Option<Mark> {
        self.opened.first_later(trace, active, starts.map(storage_of), REPLAYED_WRITES + 4 * entries as usize)
    }
}
