//! What a group asks of its driver.

use super::entry::{Entry, EntryId, Index, ReplicaId, Term};
use super::membership::Membership;
use super::message::Message;
use std::sync::Arc;

/// Numbers a group's writes from 1, in the order in which they must become durable.
///
/// Not the last index and term: an entry may be cut off and come back, and a late notice about its first time must not
/// pass for the second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteNumber(pub u64);

/// What a replica must not forget besides its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: Term,
    /// Whom it voted for in this term.
    pub vote: Option<ReplicaId>,
    /// A lower bound: it is written along with other things, never for its own sake.
    pub commit: Index,
}

/// Describes a state: all entries up to `id`, applied. Its bytes are the driver's business.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub id: EntryId,
    /// The members as of `id`.
    pub membership: Arc<Membership>,
    /// What the driver knows the bytes by.
    pub handle: u64,
}

/// What goes to disk, as one: in the order snapshot, cut, entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub number: WriteNumber,
    pub hard_state: HardState,
    /// Replaces the state and all entries there are.
    pub snapshot: Option<Box<Snapshot>>,
    /// Entries from here on that were given out for writing before are void.
    pub truncate_from: Option<Index>,
    pub entries: Vec<Entry>,
}

/// A read may be answered once the state has applied up to `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    pub context: u64,
    pub index: Index,
}

/// What became of this replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// It leads. It may serve once the entry at `noop`, its own first, is applied.
    BecameLeader { term: Term, noop: Index },
    /// It led and does no more; `term` is the one it led.
    SteppedDown { term: Term },
    /// It follows somebody else, or does not know whom.
    Follows { term: Term, leader: Option<ReplicaId> },
    /// The members have changed, or a change was taken back.
    MembershipChanged(Arc<Membership>),
    /// A leader's entries contradict what is committed here. That breaks Raft's promise (a disk that forgot what it had
    /// synced, or two replicas with one id): the driver must stop this replica and say so.
    Contradiction { index: Index },
    /// It has acknowledged entries up to `index` and lacks some, as after a start on an older copy of its disk. It may also have
    /// forgotten votes, so the driver must stop it.
    LostEntries { index: Index },
}

/// What [`super::Group::take`] gives out, to be carried out in the order of the fields. Kept and cleared by the driver,
/// so that its memory serves many groups.
#[derive(Clone, Debug, Default)]
pub struct Duties {
    /// To be sent, now.
    pub messages: Vec<Message>,
    /// To be written and synced behind all earlier writes of this group.
    pub write: Option<Write>,
    /// To be applied in order. They are durable here.
    pub apply: Vec<Entry>,
    /// Reads that may be answered.
    pub reads: Vec<ReadReady>,
    /// Reads that got no answer here; to be asked again.
    pub reads_failed: Vec<u64>,
    /// Replicas that need a snapshot: call [`super::Group::describe_snapshot`], make it, send it, then call
    /// [`super::Group::send_snapshot`] and [`super::Group::snapshot_done`].
    pub snapshots_wanted: Vec<ReplicaId>,
    /// What changed, oldest first.
    pub events: Vec<Event>,
}

impl Duties {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.write.is_none()
            && self.apply.is_empty()
            && self.reads.is_empty()
            && self.reads_failed.is_empty()
            && self.snapshots_wanted.is_empty()
            && self.events.is_empty()
    }

    /// Forgets all and keeps the memory.
    pub fn clear(&mut self) {
        self.messages.clear();
        self.write = None;
        self.apply.clear();
        self.reads.clear();
        self.reads_failed.clear();
        self.snapshots_wanted.clear();
        self.events.clear();
    }
}
