//! The leader's side of batched reads: keys of all tablets that a core leads, in one call.

use super::{TabletSet, raft::FollowerTerm};
use crate::{
    base::{ids::TabletId, join::join_all, time::Timestamp},
    txn::latest::KeyVersion,
};
use futures_lite::future::zip;
use std::cell::Cell;

/// The most bytes of values in a reply. A longer value is read by itself, since a caller may get replies from many cores at once.
pub const REPLY_BYTES: usize = 256 << 10;

/// What all keys of a batch are read with.
#[derive(Clone, Copy, Debug)]
pub struct BatchView {
    /// A snapshot that the caller keeps open. No tablet that answers commits anything more up to it.
    pub snapshot: Timestamp,
    /// The current values are wanted, even if they are later than the snapshot.
    pub is_latest: bool,
    /// The version of the catalog that the keys were made with. A leader that has a newer one does not answer.
    pub catalog: u64,
}

/// The keys of one tablet.
#[derive(Clone, Debug)]
pub struct TabletKeys {
    pub tablet: TabletId,
    /// Of the caller's replica, if it has one.
    pub follower: Option<FollowerTerm>,
    pub keys: Vec<Vec<u8>>,
}

/// The answer of one tablet.
#[derive(Clone, Debug)]
pub struct TabletValues {
    /// The leader's term.
    pub term: u64,
    /// The time of the read. Within the term, all later commits and prepares get later timestamps.
    pub at: Timestamp,
    /// `None` where the key has to be read by itself.
    pub values: Vec<Option<KeyVersion>>,
}

impl TabletSet {
    /// Reads the keys of several tablets. One that cannot answer gives `None`, and a read of a single key then tells why.
    ///
    /// All of them ask for their read barriers in the same turn, so the confirmations share one message to each other core.
    pub async fn read_keys(&self, view: BatchView, tablets: &[TabletKeys]) -> Vec<Option<TabletValues>> {
        let room = Cell::new(REPLY_BYTES);
        let reads = tablets.iter().map(|asked| Box::pin(self.read_tablet(view, asked, &room)));
        join_all(reads.collect()).await
    }

    async fn read_tablet(&self, view: BatchView, asked: &TabletKeys, room: &Cell<usize>) -> Option<TabletValues> {
        // A leader-follower tablet has no barrier that would prove anything.
        let tablet = self.get(asked.tablet).filter(|tablet| tablet.appointee().is_none())?;
        let (transactions, term) = (&tablet.transactions, tablet.term());
        let reading = transactions.read_keys((view.snapshot, view.is_latest), &asked.keys, room);
        // The read is polled first, so a lease is checked after the time of the read was taken.
        let (read, barrier) = zip(reading, tablet.read_barrier_with(asked.follower)).await;
        let is_valid =
            barrier.is_ok() && transactions.check_leads().is_ok() && transactions.accepts_catalog(view.catalog);
        read.ok().filter(|_| is_valid).map(|(at, values)| TabletValues { term, at, values })
    }
}
