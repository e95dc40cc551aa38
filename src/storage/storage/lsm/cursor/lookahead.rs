//! Finds the gaps ahead of a poll in the background.
//!
//! Each poll of a queue reads a little further than the one before. If many rows between its jobs were deleted, each would step over
//! a run that no scan has met. So a short scan that records many dead entries has the next rows of its index scanned too.

use super::{Cursor, Direction, Gaps, Range, Step, gaps::index_at, key_of, survey::Progress};
use crate::base::{boxed::boxed, key::prefix_end, time::Timestamp};
use crate::env::signal::Signal;
use crate::error::Result;
use crate::storage::lsm::{cleanup::REST_FACTOR, engine::Engine, retention::View, run::Reading};
use std::{cell::RefCell, collections::VecDeque, ops::Bound};

/// A scan that records fewer dead entries starts no lookahead.
const NEW_ENTRIES_MIN: u64 = 64;
/// Nor does one in a tree with so many gaps: scans at random places would only evict each other's.
const GAPS_MAX: usize = 1024;
const REQUESTS_MAX: usize = 8;
/// A lookahead ends after so many rows, steps or block reads.
const ROWS_MAX: u64 = 128;
const STEPS_MAX: u64 = 1 << 18;
const LOADS_MAX: u32 = 1024;
/// It offers the core to other tasks after so many steps.
const SLICE_STEPS: u64 = 256;
/// The bytes of a key that name an index, without the partition.
const INDEX_BYTES: usize = 6;

/// The lookaheads that scans of one tree have asked for.
#[derive(Default)]
pub struct Lookaheads {
    requests: RefCell<VecDeque<(Range, Direction)>>,
    wanted: Signal,
}

impl Lookaheads {
    /// A scan from `origin` has turned so many dead entries into gaps.
    pub(super) fn note_scan(
        &self,
        gaps: &Gaps,
        (origin, direction): (&Bound<Vec<u8>>, Direction),
        progress: Progress,
        entries: u64,
    ) {
        if entries >= NEW_ENTRIES_MIN && progress.found < ROWS_MAX && gaps.count() < GAPS_MAX {
            self.request(origin, direction);
        }
    }

    /// Asks for a scan from `origin` to the end of its index, unless too many wait.
    pub fn request(&self, origin: &Bound<Vec<u8>>, direction: Direction) {
        let mut requests = self.requests.borrow_mut();
        let Some(key) = key_of(origin).filter(|_| requests.len() < REQUESTS_MAX) else { return };
        let index = index_at(key, direction == Direction::Forward);
        let prefix = &index.to_be_bytes()[..INDEX_BYTES];
        let range = match direction {
            Direction::Forward => (origin.clone(), prefix_end(prefix).map_or(Bound::Unbounded, Bound::Excluded)),
            Direction::Backward => (Bound::Included(prefix.to_vec()), origin.clone()),
        };
        requests.push_back((range, direction));
        self.wanted.set();
    }

    /// Runs until it is cancelled, for at most a tenth of the time.
    pub async fn run(&self, engine: &Engine) {
        loop {
            let request = self.requests.borrow_mut().pop_front();
            let Some((range, direction)) = request else {
                self.wanted.wait().await;
                continue;
            };
            let began = engine.env.now();
            if let Err(error) = boxed(look_ahead(engine, range, direction)).await {
                tracing::debug!(%error, "the next scans must find their gaps");
            }
            engine.env.sleep(engine.env.now().saturating_sub(began) * REST_FACTOR).await;
        }
    }
}

/// It reads the newest versions, so it needs no snapshot. The cursor records the gaps when it is dropped.
async fn look_ahead(engine: &Engine, range: Range, direction: Direction) -> Result<()> {
    let reading = Reading { read_ahead_bytes: 0, keep: true, eager: false };
    let shared = (engine.options.retention.clone(), engine.cleanup.clone(), engine.store.memory.spare.clone());
    let mut cursor = Cursor::new(engine.current(), shared, View::at(Timestamp::MAX), range, direction, reading);
    let mut loads = 0;
    // It ends at an undecided version: those of a large transaction form no gap, and do not count as steps.
    cursor.has_passed_newer = false;
    while !cursor.has_passed_newer
        && cursor.progress.found < ROWS_MAX
        && cursor.progress.skipped < STEPS_MAX
        && loads < LOADS_MAX
    {
        cursor.pause_at = cursor.progress.skipped + SLICE_STEPS;
        match cursor.try_next()? {
            Step::End => break,
            Step::Load if !cursor.must_pause() => {
                cursor.load().await?;
                loads += 1;
            }
            Step::Load | Step::Entry => engine.env.yield_if_needed().await,
        }
    }
    Ok(())
}
