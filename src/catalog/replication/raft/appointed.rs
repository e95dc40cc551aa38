//! Groups without elections, for leader-follower replication: the driver names the term, the leader and the members.
//!
//! The leader is the only voter, so an entry is committed once it is durable there, and a successor may lack it. The driver must
//! therefore check that a replica's committed entries are in a leader's log before it lets the replica follow that leader.
//!
//! The stored membership of such a group is a marker that names no real replica. No replica can stand for election under it,
//! not even after a restart and before the driver has spoken.

use super::{
    entry::{Entry, EntryId, Index, ReplicaId, Term},
    group::{Group, Role},
    membership::Membership,
    message::Body,
};
use crate::base::ids::NodeId;
use std::sync::Arc;

/// The only voter of the marker.
const NOBODY: ReplicaId = ReplicaId { node: NodeId(u32::MAX), incarnation: u32::MAX };

/// What the driver has said.
#[derive(Debug)]
pub(super) struct Appointed {
    pub members: Arc<Membership>,
    /// The only term whose leader is listened to.
    pub follows: Option<Term>,
}

impl Appointed {
    /// The initial state of a group with this stored membership, if that is the marker.
    pub fn of(stored: &Arc<Membership>) -> Option<Appointed> {
        (stored.voters == [NOBODY]).then(|| Appointed { members: stored.clone(), follows: None })
    }
}

/// What a leader knows of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerProgress {
    pub id: ReplicaId,
    /// Its log agrees with the leader's up to here, durably.
    pub matched: Index,
    /// The latest round of heartbeats that it has answered.
    pub round: u64,
    /// It has not answered for an election timeout. Never in a sleeping group, which would not notice its return.
    pub is_away: bool,
}

impl Membership {
    /// The stored membership of a group whose leaders are appointed.
    pub fn appointed() -> Membership {
        Membership::new(&[NOBODY], &[])
    }
}

impl Group {
    /// Whether its leaders are appointed.
    pub fn is_appointed(&self) -> bool {
        self.core.appointed.is_some()
    }

    /// Enters a term, unless a later one is known. From now on earlier leaders are refused.
    pub fn fence(&mut self, term: Term) {
        if term > self.core.term {
            self.become_follower(term, None);
        }
    }

    /// Sets the members. Returns whether they have changed.
    pub fn set_members(&mut self, leader: Option<ReplicaId>, followers: &[ReplicaId]) -> bool {
        let members = Membership::new(&[leader.unwrap_or(NOBODY)], followers);
        let Some(appointed) = self.core.appointed.as_mut().filter(|it| *it.members != members) else { return false };
        appointed.members = Arc::new(members);
        if let Role::Leader(leader) = &mut self.role {
            leader.follow_membership(&self.core, self.core.log.last().index);
            leader.wake(&mut self.core);
        }
        true
    }

    /// Lets the leader of a term replicate to this replica.
    pub fn follow(&mut self, term: Term) {
        self.core.appointed.iter_mut().for_each(|appointed| appointed.follows = Some(term));
    }

    /// Whether it listens to the leader of its current term.
    pub fn is_following(&self) -> bool {
        self.core.appointed.as_ref().is_some_and(|appointed| appointed.follows == Some(self.core.term))
    }

    /// Takes the place of a pre-vote, which wakes an elected leader: a follower that has restarted may lack what its sleeping
    /// leader believes it to have.
    pub(super) fn wake_appointed_leader(&mut self) {
        let leader = self.core.membership().voters.first().copied();
        if let Some(leader) = leader.filter(|leader| self.is_following() && ![NOBODY, self.core.id].contains(leader)) {
            self.core.send(leader, Body::Awake);
        }
    }

    /// Begins to lead a term, if that is the current one. The driver does so once for each term, on one replica.
    pub fn appoint(&mut self, term: Term) {
        if self.core.term == term && matches!(self.role, Role::Follower) && self.membership().is_voter(self.core.id) {
            self.core.asleep = false;
            self.become_leader();
        }
    }

    /// Commits the whole log, for a former leader: the stored commit index trails what it has acknowledged.
    pub fn commit_all(&mut self) {
        if matches!(self.role, Role::Follower) {
            self.core.log.commit_to(self.core.log.last().index);
        }
    }

    /// The last committed entry.
    pub fn committed(&self) -> EntryId {
        self.core.log.id_at(self.core.log.commit()).unwrap_or(self.core.log.base())
    }

    /// The entries that are not applied yet.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.core.log.after(self.core.log.applied())
    }

    /// Sends heartbeats now, and returns their round. A follower that answers it has followed this leader after the call.
    pub fn begin_round(&mut self) -> Option<u64> {
        let Role::Leader(leader) = &mut self.role else { return None };
        Some(leader.begin_round(&mut self.core))
    }

    /// The followers of a leader; none in other roles.
    pub fn followers(&self) -> impl Iterator<Item = FollowerProgress> {
        let peers = match &self.role {
            Role::Leader(leader) => &leader.peers[..],
            _ => &[],
        };
        peers.iter().map(|peer| FollowerProgress {
            id: peer.id,
            matched: peer.matched,
            round: peer.round,
            is_away: peer.is_away && !self.core.asleep,
        })
    }
}
