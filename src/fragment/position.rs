//! Where a scan stands in its key ranges.
//!
//! The ranges are read one after the other, as a single lane. Where the order of the keys is kept over all partitions, each
//! partition's ranges are a lane of their own, and the next entry is the least of those that the lanes stand on (the greatest
//! when reading backwards). What is compared is the key behind the partition's number.

use super::{owner::TabletContext, ranges::bucket_of, scans::Permit};
use crate::{
    base::key,
    error::Result,
    sql::spans::Range,
    storage::lsm::Direction,
    txn::{ReadView, Scan, Step},
};

/// What an open cursor takes beside its blocks, about.
const CURSOR_BYTES: usize = 4 << 10;

/// The open cursors of a scan and the entry that each stands on.
#[derive(Default)]
pub(super) struct Position {
    lanes: Vec<Lane>,
    reverse: bool,
    /// The lane whose entry was given out last.
    current: Option<usize>,
    permit: Option<Permit>,
    /// A range was opened and read.
    has_begun: bool,
}

#[derive(Default)]
struct Lane {
    /// Ranges not begun, last one first.
    ranges: Vec<Range>,
    scan: Option<Scan>,
    /// The scan stands on an entry that was not given out, or there is no more.
    ready: bool,
}

impl Position {
    /// Before ranges that come partition by partition, each in the direction of reading.
    pub fn new(ranges: Vec<Range>, ordered: bool, reverse: bool) -> Position {
        let mut lanes: Vec<Lane> = Vec::new();
        let mut last_partition = None;
        for range in ranges {
            let partition = bucket_of(&range).filter(|_| ordered);
            match lanes.last_mut() {
                Some(lane) if last_partition == partition => lane.ranges.push(range),
                _ => lanes.push(Lane { ranges: vec![range], ..Lane::default() }),
            }
            last_partition = partition;
        }
        lanes.iter_mut().for_each(|lane| lane.ranges.reverse());
        Position { lanes, reverse, current: None, permit: None, has_begun: false }
    }

    /// Goes to the next entry of all; false at the end.
    pub async fn advance(&mut self, tablet: &TabletContext, view: ReadView) -> Result<bool> {
        self.current = None;
        let direction = if self.reverse { Direction::Backward } else { Direction::Forward };
        for lane in self.lanes.iter_mut().filter(|lane| !lane.ready) {
            while !lane.ready {
                let Some(scan) = &mut lane.scan else {
                    match lane.ranges.pop() {
                        None => lane.ready = true,
                        Some(range) => {
                            // Opening a range may wait for commits.
                            self.permit = None;
                            lane.scan = Some(match self.has_begun {
                                false => tablet.transactions.scan(view, range, direction).await,
                                true => tablet.transactions.resume_scan(view, range, direction).await,
                            });
                        }
                    }
                    continue;
                };
                let step = scan.try_next().map_err(|failure| tablet.error(failure))?;
                self.has_begun = true;
                match step {
                    Step::Entry => lane.ready = true,
                    Step::End => lane.scan = None,
                    Step::Load => {
                        if self.permit.is_none() {
                            self.permit = Some(tablet.fragments.scratch().scans().permit().await);
                        }
                        scan.load().await.map_err(|failure| tablet.error(failure))?;
                    }
                }
            }
        }
        self.current = self.first_lane();
        if let Some(current) = self.current {
            self.lanes[current].ready = false;
        }
        Ok(self.current.is_some())
    }

    #[inline]
    fn first_lane(&self) -> Option<usize> {
        if let [only] = &self.lanes[..] {
            return only.scan.as_ref().map(|_| 0);
        }
        let entries = self.lanes.iter().enumerate().filter_map(|(number, lane)| Some((number, lane.entry()?)));
        let first = match self.reverse {
            true => entries.max_by(|one, other| one.1.cmp(other.1)),
            false => entries.min_by(|one, other| one.1.cmp(other.1)),
        };
        first.map(|(number, _)| number)
    }

    /// The scan that stands on the current entry.
    #[inline]
    pub fn current(&self) -> Option<&Scan> {
        self.lanes.get(self.current?)?.scan.as_ref()
    }

    /// The same if no other lane can come between it and the entries behind it.
    #[inline]
    pub fn only_scan(&mut self) -> Option<&mut Scan> {
        let [only] = &mut self.lanes[..] else { return None };
        only.scan.as_mut()
    }

    /// To be called before waiting for anything but the disk.
    pub fn release_permit(&mut self) {
        self.permit = None;
    }

    /// About how many bytes its cursors hold; 0 if none is open.
    pub fn held_bytes(&self) -> usize {
        let scans = self.lanes.iter().filter_map(|lane| lane.scan.as_ref());
        scans.map(|scan| CURSOR_BYTES + scan.held_bytes()).sum()
    }

    /// Drops the cursors, each of which stands on an entry. The next `advance` opens them again where they stood.
    pub fn close(&mut self) {
        self.current = None;
        for lane in &mut self.lanes {
            if let Some(scan) = lane.scan.take() {
                lane.ranges.push(scan.into_rest(lane.ready));
                lane.ready = false;
            }
        }
    }
}

impl Lane {
    /// The key that the lane stands on, without its prefix.
    fn entry(&self) -> Option<&[u8]> {
        self.scan.as_ref().and_then(|scan| scan.key().get(key::PREFIX_BYTES..))
    }
}
