//! What a replica knows of another replica of its tablet.

use super::{order::ClockReads, push::Outbox};
use crate::{
    cluster::Place,
    env::{Task, signal::Signal},
    replication::multi::{AppliedSet, proto::Summary},
};
use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

/// Another replica.
pub(super) struct Peer {
    pub place: Place,
    /// The union of what its summaries have listed.
    pub applied: RefCell<AppliedSet>,
    /// The summary that arrived last, without its applied set.
    pub summary: RefCell<Summary>,
    /// When that was, or when this replica began to wait for one.
    pub heard_at: Cell<Duration>,
    pub outbox: RefCell<Outbox>,
    /// The outbox has work.
    pub queued: Signal,
    /// Has the pulling task look now.
    pub wake: Signal,
    pub ops_pushed: Cell<u64>,
    pub clock_reads: ClockReads,
    /// They end when they are dropped.
    pub tasks: RefCell<Vec<Task<()>>>,
}

impl Peer {
    pub fn new(place: Place, now: Duration) -> Peer {
        let (applied, summary, outbox, queued, wake, ops_pushed, clock_reads, tasks) = Default::default();
        Peer { place, applied, summary, heard_at: Cell::new(now), outbox, queued, wake, ops_pushed, clock_reads, tasks }
    }

    pub fn is_ready(&self) -> bool {
        self.summary.borrow().is_ready
    }
}
