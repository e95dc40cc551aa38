//! The words of the log: terms, indexes, entries, and who keeps them.

use super::membership::Membership;
use crate::base::ids::NodeId;
use bytes::Bytes;
use std::sync::Arc;

/// A period with at most one leader, counted from 1. Terms order everything in Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// A place in the log, counted from 1; 0 is before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Index {
    /// The place behind this one.
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// The place before this one; 0 has none and stays.
    pub fn previous(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

/// Names an entry in all logs of a group: no two entries have the same, and logs with the same one agree up to it.
///
/// The order is that of Raft's elections: of two logs the one with the greater last id is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    pub term: Term,
    pub index: Index,
}

impl EntryId {
    /// From plain numbers.
    pub fn new(term: u64, index: u64) -> EntryId {
        EntryId { term: Term(term), index: Index(index) }
    }
}

/// A Raft group: what replicates one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// One replica of a group. A node that lost its disk, or left the group and comes back, is another incarnation: it has
/// forgotten its votes, and so must not be taken for the one that gave them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    pub node: NodeId,
    pub incarnation: u32,
}

impl ReplicaId {
    /// The first incarnation on a node.
    pub fn first(node: u32) -> ReplicaId {
        ReplicaId { node: NodeId(node), incarnation: 0 }
    }
}

/// What an entry carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// Nothing: a leader's first entry, with which it commits what it found.
    Noop,
    /// What the driver proposed.
    Command(Bytes),
    /// The members from this entry on.
    Membership(Arc<Membership>),
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: EntryId,
    pub payload: Payload,
}

impl Entry {
    /// What it counts for where bytes are bounded: its payload and what surrounds it in memory.
    pub fn size(&self) -> usize {
        let payload = match &self.payload {
            Payload::Noop => 0,
            Payload::Command(bytes) => bytes.len(),
            Payload::Membership(membership) => membership.len() * size_of::<ReplicaId>(),
        };
        payload + size_of::<Entry>()
    }
}
