//! What replicas of a group say to each other.

use super::duties::Snapshot;
use super::entry::{Entry, EntryId, GroupId, Index, ReplicaId, Term};

/// A message between two replicas of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub group: GroupId,
    pub from: ReplicaId,
    pub to: ReplicaId,
    /// The sender's term; in a `PreVote` and its consent the term that is asked about.
    pub term: Term,
    pub body: Body,
}

/// What a message says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Would you vote for me? Changes nobody's term.
    PreVote {
        last: EntryId,
    },
    PreVoteAnswer {
        granted: bool,
    },
    /// Vote for me. With `transfer` the leader has asked for it, so nobody protects that leader.
    Vote {
        last: EntryId,
        transfer: bool,
    },
    VoteAnswer {
        granted: bool,
    },
    /// Entries that follow `previous`, and how far the sender knows the log to be committed, and to be durable `everywhere`.
    Append {
        previous: EntryId,
        commit: Index,
        everywhere: Index,
        entries: Vec<Entry>,
    },
    /// The log agrees with the leader's up to `last`, and is durable there.
    AppendAccepted {
        last: Index,
    },
    /// The log does not have `previous`; it may agree with the leader's at `hint`, and not between.
    AppendRefused {
        previous: Index,
        hint: EntryId,
    },
    /// I lead; `commit` is not beyond what the receiver is known to have; answer with the round.
    Heartbeat {
        commit: Index,
        round: u64,
    },
    HeartbeatAnswer {
        round: u64,
    },
    /// Nothing happens: if your log ends with `last`, then all of it is committed and you may sleep.
    Sleep {
        last: EntryId,
    },
    /// I cannot sleep, I lack something.
    Awake,
    /// A snapshot whose bytes the receiver's driver already has: it must not pass this on before.
    Install(Box<Snapshot>),
    /// Stand for election now: the leader wants you to follow it.
    TimeoutNow,
    /// A follower asks up to where it must have applied before it may read.
    ReadIndex {
        context: u64,
    },
    /// `None`: ask again, elsewhere.
    ReadIndexAnswer {
        context: u64,
        index: Option<Index>,
    },
}

impl Body {
    /// Whether only the leader of the message's term says this.
    pub(super) fn is_of_leader(&self) -> bool {
        matches!(self, Body::Append { .. } | Body::Heartbeat { .. } | Body::Sleep { .. } | Body::Install(_))
    }
}

impl Message {
    /// Whether entries follow one another, none is of a later term than the message, and numbers leave room to grow. What comes from a replica is;
    /// what was damaged or is of another kind of sender must not get into a log.
    pub(super) fn is_sound(&self) -> bool {
        const NUMBER_MAX: u64 = u64::MAX >> 2;
        if self.term.0 > NUMBER_MAX {
            return false;
        }
        match &self.body {
            Body::Append { previous, entries, .. } => {
                let mut before = *previous;
                for entry in entries {
                    let follows = before.index.0.checked_add(1) == Some(entry.id.index.0);
                    if !follows || entry.id.term < before.term {
                        return false;
                    }
                    before = entry.id;
                }
                before.term <= self.term && before.index.0 <= NUMBER_MAX
            }
            Body::Install(snapshot) => snapshot.id.term <= self.term && snapshot.id.index.0 <= NUMBER_MAX,
            _ => true,
        }
    }
}
