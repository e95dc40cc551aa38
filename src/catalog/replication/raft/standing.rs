//! The progress of a group's replicas, as the leader needs it for membership changes and deferred appends.

use super::entry::{Payload, ReplicaId, Term};
use super::group::{Group, Role};
use super::membership::Membership;
use super::progress::Progress;
use std::sync::Arc;

/// Entries that a replica may lack and still count as complete: under load there are always some on their way.
pub(super) const LACKING_MAX: u64 = 256;

impl Group {
    /// The members, unless a change of them is under way.
    pub fn settled_membership(&self) -> Option<&Arc<Membership>> {
        let (members, commit) = (&self.core.members, self.core.log.commit());
        let membership = self.core.membership();
        (members.current_index() <= commit && !membership.is_joint()).then_some(membership)
    }

    /// Appends a membership with this replica as the only voter, without a quorum. It then wins the next election and commits its
    /// whole log. The caller guarantees that the old voters can never form a quorum again. False if the log has reached `term`.
    pub fn force_sole_voter(&mut self, term: Term) -> bool {
        if self.core.log.last().term >= term {
            return false;
        }
        self.become_follower(term.max(Term(self.core.term.0 + 1)), None);
        let alone = Membership::new(&[self.core.id], &[]);
        self.core.append_own(Payload::Membership(Arc::new(alone)));
        true
    }

    /// The term of an entry that is in memory, or was the last to leave it.
    pub fn term_at(&self, index: super::Index) -> Option<Term> {
        self.core.log.term_at(index)
    }

    /// Those others who have answered this leader lately and have nearly everything that is committed.
    pub fn complete_replicas(&self) -> impl Iterator<Item = ReplicaId> {
        let peers = match &self.role {
            Role::Leader(leader) => &leader.peers[..],
            _ => &[],
        };
        // A group that sleeps asks nobody. It is woken when one of its nodes is missed.
        let asleep = self.core.asleep;
        let is_there = move |peer: &Progress| asleep || peer.recently_active;
        peers.iter().filter(move |peer| is_there(peer) && self.is_complete(peer)).map(|peer| peer.id)
    }

    /// Those others who have not answered this leader for some time, or lack much of what is committed.
    pub fn lagging_replicas(&self) -> Vec<ReplicaId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let lags = |peer: &&Progress| (peer.is_away && !self.core.asleep) || !self.is_complete(peer);
        leader.peers.iter().filter(lags).map(|peer| peer.id).collect()
    }

    /// Whether the last duties have left out appends that no commit needs ([`Options::busy_overlaps`](super::Options::busy_overlaps)).
    pub fn has_deferred_appends(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.deferral.is_pending())
    }

    /// Has the next duties send those appends.
    pub fn release_deferred_appends(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            leader.deferral.release(&self.core);
        }
    }

    fn is_complete(&self, peer: &Progress) -> bool {
        peer.matched.0 > 0 && peer.matched.0 + LACKING_MAX >= self.core.log.commit().0
    }
}
