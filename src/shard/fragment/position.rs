//! Where a scan stands in its key ranges, on one or more tablets of this core.
//!
//! The ranges are read one after the other, as a single lane. Where the order of the keys is kept, the ranges of each bucket of each
//! tablet are a lane of their own, and the next entry is the least of those that the lanes stand on (the greatest when reading
//! backwards). What is compared is the key behind the bucket's number.

use super::{
    owner::TabletContext,
    ranges::bucket_of,
    scans::Permit,
    skip::{Move, Skip},
};
use crate::{
    base::{ids::IndexId, key, position::Intervals, row::long::Unread},
    catalog::{Keyspace, Table},
    error::{Error, Result},
    sql::spans::Range,
    storage::lsm::{Direction, segment::Segment},
    txn::{ReadView, Scan, Step},
};
use std::ops::Bound;

/// What an open cursor takes beside its blocks, about.
const CURSOR_BYTES: usize = 4 << 10;

/// The positions that a scan reads on one tablet.
#[derive(Clone)]
pub(super) struct Part {
    pub tablet: TabletContext,
    pub positions: Intervals,
    /// Whether the key ranges may have entries at other positions.
    pub has_strays: bool,
}

impl Part {
    pub fn new(tablet: TabletContext, positions: Intervals) -> Part {
        Part { tablet, positions, has_strays: false }
    }

    /// Fails unless the tablet owns the positions, and finds out whether entries must be filtered by position.
    pub async fn check_ownership(&mut self, view: &ReadView, keyspace: &Keyspace, index: IndexId) -> Result<()> {
        let checked = self.tablet.transactions.check_scan(view, keyspace.id, &self.positions).await;
        let has_strays = checked.map_err(|failure| self.tablet.error(failure))? || self.has_strays;
        if index != IndexId::PRIMARY {
            self.tablet
                .transactions
                .check_not_forgotten(view, keyspace.id)
                .map_err(|failure| self.tablet.error(failure))?;
        }
        self.has_strays = (has_strays || self.may_have_missed_move())
            && !keyspace.partitioner().has_exact_ranges(index, &self.positions);
        Ok(())
    }

    /// Whether the tablet was just rebuilt from a stale replica, whose ownership row may not know that rows have moved away.
    fn may_have_missed_move(&self) -> bool {
        let rebuilt = || self.tablet.fragments.router().topology().tablets.get(&self.tablet.id)?.incomplete_before;
        let reconciled = || self.tablet.transactions.ownership_now()?.reconciled();
        self.tablet.is_replicated() && rebuilt().is_some_and(|at| reconciled() < Some(at))
    }

    /// Whether an entry of its key ranges is at one of its positions.
    #[inline(always)]
    pub fn has(&self, keyspace: &Keyspace, table: &Table, key: &[u8]) -> bool {
        !self.has_strays
            || keyspace.partitioner().position_of_key(table, key).is_some_and(|at| self.positions.contains(&at))
    }
}

/// The open cursors of a scan and the entry that each stands on.
#[derive(Default)]
pub(super) struct Position {
    lanes: Vec<Lane>,
    reverse: bool,
    /// The lanes that stand on an entry which was not given out, the next one last.
    ready: Vec<usize>,
    /// The lanes from this one on have not been opened.
    opened: usize,
    /// The lane whose entry was given out last.
    current: Option<usize>,
    permit: Option<Permit>,
    /// The part on which a range was last opened and read.
    pub begun: Option<usize>,
    /// The rest of a range is skipped once so many of its entries are counted.
    pub range_entries_max: Option<usize>,
    /// See [`Scan::leave_unread`].
    pub unread: Unread,
    /// Of a skip scan.
    pub skip: Option<Box<Skip>>,
    /// That of the scans that have ended.
    has_passed_newer: bool,
}

#[derive(Default)]
struct Lane {
    /// Ranges not begun, last one first, each with the number of its part.
    ranges: Vec<(usize, Range)>,
    scan: Option<Scan>,
    part: usize,
    /// Entries of the open range that were counted.
    counted: usize,
}

impl Position {
    /// Before ranges that come part by part and bucket by bucket, each in the direction of reading.
    pub fn new(ranges: Vec<(usize, Range)>, ordered: bool, reverse: bool) -> Position {
        let mut lanes: Vec<Lane> = Vec::new();
        let mut last_bucket = None;
        for (part, range) in ranges {
            let bucket = ordered.then(|| (part, bucket_of(&range)));
            match lanes.last_mut() {
                Some(lane) if last_bucket == bucket => lane.ranges.push((part, range)),
                _ => lanes.push(Lane { ranges: vec![(part, range)], ..Lane::default() }),
            }
            last_bucket = bucket;
        }
        lanes.iter_mut().for_each(|lane| lane.ranges.reverse());
        Position { lanes, reverse, ..Position::default() }
    }

    /// Goes to the next entry of all; false at the end.
    pub async fn advance(&mut self, parts: &[Part], view: ReadView) -> Result<bool> {
        while let Some(number) = self.current.take().or_else(|| self.next_unopened()) {
            let lane = &mut self.lanes[number];
            if self.range_entries_max.is_some_and(|most| lane.counted >= most) {
                lane.scan = None;
            }
            let step = lane.scan.as_mut().map(Scan::try_next).transpose();
            match step.map_err(|failure| parts[lane.part].tablet.error(failure))? {
                Some(Step::Entry) => {}
                step => self.go_on(number, step, parts, view).await?,
            }
            if self.skip.is_some() && self.passes_over(number, parts) {
                self.current = Some(number);
                parts[self.lanes[number].part].tablet.env().yield_if_needed().await;
                continue;
            }
            self.rank(number);
        }
        self.current = self.ready.pop();
        Ok(self.current.is_some())
    }

    /// Whether a skip scan does not want the entry of a lane. To seek, it puts what is left of the lane's range in place of its scan.
    fn passes_over(&mut self, number: usize, parts: &[Part]) -> bool {
        let lane = &mut self.lanes[number];
        let (Some(skip), Some(scan)) = (&mut self.skip, &lane.scan) else { return false };
        match skip.at(scan.key()) {
            Move::Take => return false,
            Move::Step => {}
            Move::Seek(target) => {
                self.has_passed_newer |= scan.has_passed_newer();
                let rest = lane.scan.take().and_then(|scan| beyond(scan.into_rest(false), target, self.reverse));
                lane.ranges.extend(rest.map(|range| (lane.part, range)));
            }
        }
        parts[lane.part].tablet.fragments.router().traffic().scanned_rows.add(1);
        true
    }

    fn next_unopened(&mut self) -> Option<usize> {
        let number = Some(self.opened).filter(|number| *number < self.lanes.len())?;
        self.opened += 1;
        Some(number)
    }

    /// Reads blocks and opens ranges until a lane stands on an entry or has none left. `step` is what its scan said, if it has one.
    async fn go_on(&mut self, number: usize, mut step: Option<Step>, parts: &[Part], view: ReadView) -> Result<()> {
        let lane = &mut self.lanes[number];
        let direction = if self.reverse { Direction::Backward } else { Direction::Forward };
        loop {
            let scan = match (step, lane.scan.as_mut()) {
                (Some(Step::Entry), scan) => {
                    let demand = parts[lane.part].tablet.transactions.demand();
                    scan.into_iter().for_each(|scan| demand.count_read(scan.key()));
                    return Ok(());
                }
                (Some(Step::Load), Some(scan)) => {
                    let tablet = &parts[lane.part].tablet;
                    if self.permit.is_none() {
                        self.permit = Some(tablet.fragments.scratch().scans().permit().await);
                    }
                    scan.load().await.map_err(|failure| tablet.error(failure))?;
                    scan
                }
                _ => {
                    self.has_passed_newer |= lane.scan.as_ref().is_some_and(Scan::has_passed_newer);
                    lane.scan = None;
                    let Some((part, range)) = lane.ranges.pop() else { return Ok(()) };
                    // Opening a range may wait for commits.
                    self.permit = None;
                    let transactions = &parts[part].tablet.transactions;
                    let mut scan = match self.begun == Some(part) {
                        false => transactions.scan(view, range, direction).await,
                        true => transactions.resume_scan(view, range, direction).await,
                    };
                    scan.leave_unread(self.unread);
                    (lane.part, lane.counted) = (part, 0);
                    lane.scan.insert(scan)
                }
            };
            step = Some(scan.try_next().map_err(|failure| parts[lane.part].tablet.error(failure))?);
            self.begun = Some(lane.part);
        }
    }

    /// Gives a lane its place among those that are ready, unless it has ended.
    #[inline]
    fn rank(&mut self, number: usize) {
        let lane = &self.lanes[number];
        if lane.scan.is_none() {
            return;
        }
        let is_later = |other: &usize| {
            let (entry, other) = (lane.entry(), self.lanes[*other].entry());
            if self.reverse { other < entry } else { other > entry }
        };
        let place = self.ready.partition_point(is_later);
        self.ready.insert(place, number);
    }

    /// Counts the current entry towards `range_entries_max`.
    #[inline]
    pub fn count_entry(&mut self) {
        if let (Some(_), Some(current)) = (self.range_entries_max, self.current) {
            self.lanes[current].counted += 1;
        }
    }

    /// Makes the next `advance` give the current entry again.
    pub fn put_back(&mut self) {
        self.ready.extend(self.current.take());
    }

    /// The scan that stands on the current entry, and the number of its part.
    #[inline]
    pub fn current(&self) -> Option<(&Scan, usize)> {
        let lane = self.lanes.get(self.current?)?;
        Some((lane.scan.as_ref()?, lane.part))
    }

    /// The same scan if the entries behind it can be taken without a look at their keys: no other lane can come between them,
    /// all are wanted, and they need not be counted.
    #[inline]
    pub fn only_scan(&mut self, parts: &[Part]) -> Option<&mut Scan> {
        let lane = self.lanes.get_mut(self.current?)?;
        let is_free = self.ready.is_empty() && self.range_entries_max.is_none() && self.skip.is_none();
        lane.scan.as_mut().filter(|_| is_free && !parts[lane.part].has_strays)
    }

    /// Passes the segment that begins with the current entry, for which [`Scan::is_at_segment`] must hold.
    pub async fn take_segment(&mut self, parts: &[Part]) -> Result<(Segment, usize)> {
        let lane = self.current.and_then(|current| self.lanes.get_mut(current));
        let Some(Lane { scan: Some(scan), part, .. }) = lane else {
            return Err(Error::internal("a scan stands on no entry"));
        };
        let tablet = &parts[*part].tablet;
        let permit = self.permit.take();
        if let Some(segment) = scan.take_known_segment().map_err(|failure| tablet.error(failure))? {
            return Ok((segment, *part));
        }
        let _permit = match permit {
            Some(permit) => permit,
            None => tablet.fragments.scratch().scans().permit().await,
        };
        Ok((scan.take_new_segment().await.map_err(|failure| tablet.error(failure))?, *part))
    }

    /// Whether `advance` may have passed a change that the view does not see.
    pub fn has_passed_newer(&self) -> bool {
        self.has_passed_newer || self.lanes.iter().filter_map(|lane| lane.scan.as_ref()).any(Scan::has_passed_newer)
    }

    /// To be called before waiting for anything but the disk.
    #[inline(always)]
    pub fn release_permit(&mut self) {
        self.permit = None;
    }

    /// About how many bytes its cursors hold; 0 if none is open.
    pub fn held_bytes(&self) -> usize {
        let scans = self.lanes.iter().filter_map(|lane| lane.scan.as_ref());
        scans.map(|scan| CURSOR_BYTES + scan.held_bytes()).sum()
    }

    /// Drops the cursors, each of which stands on an entry or behind a segment. The next `advance` opens them again there.
    pub fn close(&mut self) {
        for (number, lane) in self.lanes.iter_mut().enumerate() {
            if let Some(scan) = lane.scan.take() {
                lane.ranges.push((lane.part, scan.into_rest(self.current != Some(number))));
            }
        }
        (self.current, self.opened) = (None, 0);
        self.ready.clear();
    }
}

/// The part of a range from a key on, or with `reverse` the part below it, if there is one.
fn beyond((low, high): Range, key: Vec<u8>, reverse: bool) -> Option<Range> {
    let is_left = match (reverse, &low, &high) {
        (true, Bound::Included(low) | Bound::Excluded(low), _) => *low < key,
        (false, _, Bound::Included(high)) => key <= *high,
        (false, _, Bound::Excluded(high)) => key < *high,
        _ => true,
    };
    is_left.then_some(if reverse { (low, Bound::Excluded(key)) } else { (Bound::Included(key), high) })
}

impl Lane {
    /// The key that the lane stands on, without its prefix.
    #[inline]
    fn entry(&self) -> Option<&[u8]> {
        self.scan.as_ref().and_then(|scan| scan.key().get(key::PREFIX_BYTES..))
    }
}
