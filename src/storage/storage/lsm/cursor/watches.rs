//! The key ranges that polls read, and which of them need a lookahead.
//!
//! A poll is a short scan that meets dead entries, reads a page, or begins at the edge of an index. The next poll would step over what
//! is deleted in its range meanwhile, and over the dead entries behind that range. A lookahead finds both first.
//!
//! Watches only choose where to look: no result depends on them.

use super::gaps::{PARTITION_BITS, index_at, index_of, without_partition};
use super::index_gaps::{Gap, set_bound};
use super::{Direction, Range, survey::Recorded};
use crate::base::key::prefix_end;
use crate::env::signal::Signal;
use crate::storage::lsm::{
    cleanup::KEY_MAX,
    head::{head_of, long_head_of},
    retention::View,
};
use std::{cell::RefCell, collections::VecDeque, ops::Bound};

/// The least active range of the older half makes room for a new one: most scans of small tables are no polls.
const WATCHES_MAX: usize = 16;
/// A lookahead ends after so many rows, so it is of no use to a poll that reads more.
pub(super) const ROWS_MAX: u64 = 128;
/// A poll that records so many dead entries has the rows behind its range scanned.
const MANY_ENTRIES: u64 = 64;
/// So many are enough if the poll has left a watched range: they may be one core's share of a long run.
const FEW_ENTRIES: u64 = 4;
/// A single delete costs the next poll less than a lookahead would.
const DELETES_MIN: u32 = 2;
/// A range is no longer watched after so many lookaheads without a poll.
const LOOKAHEADS_MAX: u32 = 512;

/// A scan that has ended.
pub(super) struct Scan<'a> {
    pub origin: &'a [u8],
    pub reached: &'a [u8],
    pub direction: Direction,
    pub rows: u64,
}

/// A scan from the start of a watched range to the end of its index.
pub(super) struct Lookahead {
    pub range: Range,
    pub direction: Direction,
    /// It may end once it has read so many rows, and has passed the farthest key that was deleted.
    pub rows: u64,
    pub deleted: Option<Vec<u8>>,
    /// That of a transaction whose row list it extends. Otherwise it reads the newest versions.
    pub view: Option<View>,
}

/// The strongest sign so far that a range holds a queue.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    #[default]
    None,
    DeadEntries,
    Deletes,
}

/// The keys from `near` to `far`, in the direction of its polls. They may lie in several partitions of the index.
#[derive(Default)]
struct Watch {
    index: u64,
    forward: bool,
    near: Vec<u8>,
    far: Vec<u8>,
    /// See [`rank_of`].
    near_rank: u128,
    far_rank: u128,
    /// Those that the last poll has read.
    rows: u64,
    activity: Activity,
    /// The deletes that no scan has met, and the farthest of their keys.
    deletes: u32,
    deleted: Vec<u8>,
    /// A lookahead has passed an undecided version, and must run again after the next decision.
    awaits_decision: bool,
    wants_more: bool,
    /// Since the last poll.
    lookaheads: u32,
}

/// The start of a key as a number that never falls along a scan. Every page looks for its watch, and these spare it most comparisons of keys.
#[inline]
fn rank_of(key: &[u8], forward: bool) -> u128 {
    let start = long_head_of(key, 0);
    if forward { start } else { !start }
}

impl Watch {
    #[inline]
    fn set_near(&mut self, key: &[u8]) {
        key.clone_into(&mut self.near);
        self.near_rank = rank_of(key, self.forward);
    }

    #[inline]
    fn set_far(&mut self, key: &[u8]) {
        key.clone_into(&mut self.far);
        self.far_rank = rank_of(key, self.forward);
    }

    fn precedes(&self, one: &[u8], other: &[u8]) -> bool {
        if self.forward { one < other } else { other < one }
    }

    fn overlaps(&self, near: &[u8], far: &[u8]) -> bool {
        !self.precedes(far, &self.near) && !self.precedes(&self.far, near)
    }

    fn has_deletes(&self) -> bool {
        self.deletes > 0 || self.awaits_decision
    }

    fn lookahead(&self) -> Lookahead {
        let (near, first_partition) = (self.near.clone(), (self.index << PARTITION_BITS).to_be_bytes());
        let prefix = &first_partition[..first_partition.len() - PARTITION_BITS as usize / 8];
        let (range, direction) = if self.forward {
            ((Bound::Included(near), prefix_end(prefix).map_or(Bound::Unbounded, Bound::Excluded)), Direction::Forward)
        } else {
            ((Bound::Included(prefix.to_vec()), Bound::Excluded(near)), Direction::Backward)
        };
        let rows = if self.wants_more { ROWS_MAX } else { self.rows.max(1) };
        Lookahead { range, direction, rows, deleted: (self.deletes > 0).then(|| self.deleted.clone()), view: None }
    }
}

/// The polled ranges of one tree.
#[derive(Default)]
pub struct Watches {
    /// The last is the one that was polled last.
    watches: RefCell<VecDeque<Watch>>,
    /// The lookaheads that extend row lists.
    extensions: RefCell<VecDeque<Lookahead>>,
    wanted: Signal,
}

impl<'a> Scan<'a> {
    /// A key is `None` where the range has no bound.
    pub fn of((origin, reached): (Option<&'a [u8]>, Option<&'a [u8]>), direction: Direction, rows: u64) -> Scan<'a> {
        let (first, last): (&[u8], &[u8]) =
            if direction == Direction::Forward { (&[], KEY_MAX) } else { (KEY_MAX, &[]) };
        Scan { origin: origin.unwrap_or(first), reached: reached.unwrap_or(last), direction, rows }
    }

    fn forward(&self) -> bool {
        self.direction == Direction::Forward
    }

    fn index(&self) -> u64 {
        without_partition(index_at(self.origin, self.forward()))
    }

    #[inline]
    fn place_in(&self, watches: &VecDeque<Watch>) -> Option<usize> {
        let name = (self.index(), self.forward());
        let (origin, reached) = (rank_of(self.origin, self.forward()), rank_of(self.reached, self.forward()));
        watches.iter().rposition(|it| {
            let may_overlap = origin <= it.far_rank && it.near_rank <= reached;
            may_overlap && (it.index, it.forward) == name && it.overlaps(self.origin, self.reached)
        })
    }
}

impl Watches {
    /// Watches the range of a poll.
    pub(super) fn note_poll(&self, poll: &Scan<'_>, recorded: &Recorded) {
        let mut watches = self.watches.borrow_mut();
        let place = poll.place_in(&watches);
        let evicted = || (0..WATCHES_MAX / 2).min_by_key(|place| watches[*place].activity);
        let taken = place.or_else(|| if watches.len() < WATCHES_MAX { None } else { evicted() });
        let watch = taken.and_then(|place| watches.remove(place)).unwrap_or_default();
        watches.push_back(watch);
        let (Some(watch), is_new) = (watches.back_mut(), place.is_none()) else { return };
        if is_new {
            (watch.index, watch.forward) = (poll.index(), poll.forward());
            (watch.activity, watch.deletes, watch.awaits_decision, watch.wants_more) =
                (Activity::None, 0, false, false);
        }
        if recorded.entries >= FEW_ENTRIES {
            watch.activity = watch.activity.max(Activity::DeadEntries);
        }
        if is_new || watch.precedes(poll.origin, &watch.near) {
            watch.set_near(poll.origin);
        }
        let has_left = !is_new && watch.precedes(&watch.far, poll.reached);
        if is_new || has_left {
            watch.set_far(poll.reached);
        }
        if recorded.entries > 0 && watch.deletes > 0 && !watch.precedes(poll.reached, &watch.deleted) {
            watch.deletes = 0;
        }
        (watch.rows, watch.lookaheads) = (poll.rows, 0);
        let entries_min = if has_left { FEW_ENTRIES } else { MANY_ENTRIES };
        if (recorded.are_first || recorded.entries >= entries_min) && poll.rows < ROWS_MAX || recorded.is_discarded {
            // Polls may move on over rows that stay. Those of other partitions keep their place in the range.
            if !watch.has_deletes() && head_of(&watch.near, 0) == head_of(poll.origin, 0) {
                watch.set_near(poll.origin);
            }
            watch.wants_more = true;
            self.wanted.set();
        }
    }

    /// A poll has read on beyond the row list of its transaction, as the next ones probably will.
    pub(super) fn extend_list(&self, view: View, range: Range, direction: Direction) {
        let mut extensions = self.extensions.borrow_mut();
        extensions.truncate(WATCHES_MAX - 1);
        extensions.push_front(Lookahead { range, direction, rows: ROWS_MAX, deleted: None, view: Some(view) });
        self.wanted.set();
    }

    /// The watched range grows to where a lookahead has come. If that has read all its rows, the range ends there.
    pub(super) fn note_lookahead(&self, scan: &Scan<'_>) {
        let mut watches = self.watches.borrow_mut();
        if let Some(watch) = scan.place_in(&watches).map(|place| &mut watches[place])
            && (scan.rows >= ROWS_MAX || watch.precedes(&watch.far, scan.reached))
        {
            watch.set_far(scan.reached);
        }
    }

    /// A lookahead has passed an undecided version.
    pub(super) fn note_undecided(&self, scan: &Scan<'_>) {
        let mut watches = self.watches.borrow_mut();
        if let Some(place) = scan.place_in(&watches) {
            watches[place].awaits_decision = true;
        }
    }

    /// A transaction with provisional versions has committed or rolled back.
    pub fn note_decision(&self) {
        for watch in self.watches.borrow_mut().iter_mut().filter(|watch| watch.awaits_decision) {
            (watch.awaits_decision, watch.deletes) = (false, watch.deletes.max(DELETES_MIN));
            self.wanted.set();
        }
    }

    /// A decision has ended or cut a gap.
    pub fn note_lost(&self, gap: &Gap) {
        let index = index_of(&gap.start);
        for watch in self.watches.borrow_mut().iter_mut().filter(|it| it.index == index) {
            let (near, far) = gap.bounds(watch.forward);
            if watch.overlaps(near, far) {
                watch.wants_more = true;
                self.wanted.set();
            }
        }
    }

    /// A tombstone is written.
    pub fn note_delete(&self, key: &[u8]) {
        let index = index_of(key);
        for watch in self.watches.borrow_mut().iter_mut().filter(|it| it.index == index && it.overlaps(key, key)) {
            if !watch.has_deletes() || watch.precedes(&watch.deleted, key) {
                set_bound(&mut watch.deleted, key, false);
            }
            (watch.activity, watch.deletes) = (Activity::Deletes, watch.deletes.saturating_add(1));
            if watch.deletes == DELETES_MIN {
                self.wanted.set();
            }
        }
    }

    /// Waits until a lookahead is due.
    pub(super) async fn next_due(&self) -> Lookahead {
        loop {
            if let Some(due) = self.take_due() {
                return due;
            }
            self.wanted.wait().await;
        }
    }

    fn take_due(&self) -> Option<Lookahead> {
        let mut watches = self.watches.borrow_mut();
        watches.retain(|watch| watch.lookaheads < LOOKAHEADS_MAX);
        let Some(watch) = watches.iter_mut().find(|watch| watch.wants_more || watch.deletes >= DELETES_MIN) else {
            return self.extensions.borrow_mut().pop_front();
        };
        let lookahead = watch.lookahead();
        (watch.deletes, watch.wants_more, watch.lookaheads) = (0, false, watch.lookaheads + 1);
        Some(lookahead)
    }
}
