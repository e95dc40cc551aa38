//! The state that a cursor has in either direction: its sources and its view, and what it learns of the tree on its way.

use super::{
    dead_run::DeadRun,
    progress::Progress,
    report,
    sources::{Direction, Range, merge_of},
};
use crate::base::time::Timestamp;
use crate::storage::lsm::{
    cleanup::Cleanup,
    deleted::Deleted,
    engine::Engine,
    merge::Merge,
    retention::{Retention, View},
    run::Reading,
    spare::Spare,
    value::ValueRef,
    version::Snapshot,
};
use std::{ops::Bound, rc::Rc};

/// When it is dropped, it publishes and reports the dead entries that it has met.
pub struct Scanner {
    pub merge: Merge,
    spare: Rc<Spare>,
    pub view: View,
    pub retention: Rc<Retention>,
    /// Deleted ranges that it meets.
    pub deleted: Deleted,
    /// The end of the range in the walk's direction.
    pub limit: Bound<Vec<u8>>,
    /// The other end.
    pub origin: Bound<Vec<u8>>,
    pub cleanup: Rc<Cleanup>,
    pub run: DeadRun,
    pub progress: Progress,
    pub direction: Direction,
    pub ended: bool,
    /// The current key may have a version that is open or too new for the view, so it belongs in no dead range.
    pub is_changing: bool,
    pub last_key: Vec<u8>,
    /// The current row of a descending cursor. The merge of an ascending one stands on its row.
    pub shown_key: Vec<u8>,
    pub shown: Option<ValueRef>,
    /// When the current row counts as written.
    pub timestamp: Timestamp,
    pub snapshot: Rc<Snapshot>,
}

impl Scanner {
    #[inline(always)]
    pub fn new(engine: &Engine, view: View, range: Range, direction: Direction) -> Scanner {
        let (snapshot, cleanup, spare) = (engine.current(), engine.cleanup.clone(), engine.store.memory.spare.clone());
        let reading = Reading { read_ahead_bytes: engine.options.read_ahead_bytes, keep: true, eager: false };
        let forward = direction == Direction::Forward;
        let deleted = match snapshot.deleted.is_empty() {
            true => Deleted::default(),
            false => snapshot.deleted.seen_in(&range, view.snapshot),
        };
        let has_passed_newer =
            !snapshot.deleted.is_empty() && !snapshot.deleted.seen_in(&range, Timestamp::MAX).is_empty();
        let merge = merge_of(&snapshot, &range, forward, reading, &spare);
        let (origin, limit) = if forward { range } else { (range.1, range.0) };
        Scanner {
            merge,
            spare,
            run: DeadRun::new(cleanup.dead_ranges.clone(), &snapshot.active, view.snapshot, forward),
            view,
            retention: engine.options.retention.clone(),
            deleted,
            limit,
            origin,
            cleanup,
            progress: Progress { has_passed_newer, ..Progress::default() },
            is_changing: false,
            direction,
            ended: false,
            last_key: Vec::new(),
            shown_key: Vec::new(),
            shown: None,
            timestamp: Timestamp::MIN,
            snapshot,
        }
    }

    /// It has passed all keys of its range.
    #[inline]
    pub fn end(&mut self) {
        self.ended = true;
        self.run.end(self.progress.skipped);
    }
}

impl Drop for Scanner {
    fn drop(&mut self) {
        if self.progress.skipped > 0 {
            self.run.abandon(self.progress.skipped);
            report::send(self);
        }
        self.spare.give_back(std::mem::take(&mut self.merge));
    }
}
