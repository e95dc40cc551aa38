//! The disk reserve: free space that rows may not take, so that DROP, TRUNCATE and their clean-up can still write.
//!
//! This is one core's view of its own disk and of its peers'. `control/disk_watch.rs` keeps it current.

use crate::{
    base::{ids::NodeId, sqlstate::SqlState},
    error::Error,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

/// How the message of a [`refusal`] ends.
const REFUSAL_END: &str = "except for its reserve";

/// How much of a disk's reserve is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReserveUse {
    #[default]
    Untouched,
    /// Rows can only be deleted.
    Reached,
    /// Tombstones take space too, so only the catalog and other system rows can change.
    HalfUsed,
}

/// One measurement of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headroom {
    /// What will be free once the memtables are flushed.
    pub free_bytes: u64,
    pub reserve_bytes: u64,
}

impl Headroom {
    /// The bytes that rows may still take.
    pub fn available_bytes(self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    pub fn reserve_use(self) -> ReserveUse {
        match self.free_bytes {
            free if free < self.reserve_bytes / 2 => ReserveUse::HalfUsed,
            free if free < self.reserve_bytes => ReserveUse::Reached,
            _ => ReserveUse::Untouched,
        }
    }
}

/// The state of the reserves, as a core knows it.
#[derive(Default)]
pub struct DiskReserve {
    is_any_reached: Cell<bool>,
    own: Cell<Option<Headroom>>,
    /// Other nodes' reports, and when each expires. The cores of a node may differ.
    peers: RefCell<BTreeMap<(NodeId, ReserveUse), Duration>>,
}

impl DiskReserve {
    /// Whether any node has reached its reserve. Writes check only this as long as none has.
    #[inline]
    pub fn is_any_reached(&self) -> bool {
        self.is_any_reached.get()
    }

    /// The latest measurement of this node's fullest file system.
    pub fn headroom(&self) -> Option<Headroom> {
        self.own.get()
    }

    /// The bytes that rows may still take on this node.
    pub fn available_bytes(&self) -> Option<u64> {
        self.own.get().map(Headroom::available_bytes)
    }

    pub fn own_use(&self) -> ReserveUse {
        self.own.get().map_or(ReserveUse::Untouched, Headroom::reserve_use)
    }

    pub fn use_of_peer(&self, node: NodeId) -> ReserveUse {
        let peers = self.peers.borrow();
        let mut reports = peers.range((node, ReserveUse::Untouched)..=(node, ReserveUse::HalfUsed));
        reports.next_back().map_or(ReserveUse::Untouched, |((_, used), _)| *used)
    }

    /// Records a measurement, and forgets the reports that have expired.
    pub fn update(&self, own: Option<Headroom>, now: Duration) {
        self.own.set(own);
        self.peers.borrow_mut().retain(|_, until| now < *until);
        self.is_any_reached.set(self.own_use() > ReserveUse::Untouched || !self.peers.borrow().is_empty());
    }

    /// Records another node's report.
    pub fn note_peer(&self, node: NodeId, used: ReserveUse, until: Duration) {
        self.peers.borrow_mut().insert((node, used), until);
        self.is_any_reached.set(true);
    }

    /// The refusal of a write, if this node has used so much of its reserve.
    pub fn own_refusal(&self, from: ReserveUse) -> Option<Error> {
        (self.own_use() >= from).then(|| refusal("this node"))
    }
}

/// The error for a write that the disks of these nodes have no room for.
pub fn refusal(nodes: &str) -> Error {
    Error::new(SqlState::DISK_FULL, format!("no space left on the disk of {nodes}, {REFUSAL_END}"))
        .with_hint("Free some disk space there, or DROP or TRUNCATE a table. Writes then go on by themselves.")
}

/// Whether an error is a [`refusal`], and not that of a disk without any space.
pub fn is_refusal(error: &Error) -> bool {
    error.state() == SqlState::DISK_FULL && error.message().ends_with(REFUSAL_END)
}
