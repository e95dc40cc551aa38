//! Reads that need no round of messages: at a leader that knows of a majority already, and at a closed timestamp on any replica.

use super::{Replica, Replicas};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        time::Timestamp,
    },
    replication::raft::{ReplicaId, Term},
    txn::{Broken, Transactions},
};
use std::rc::Rc;

/// The term that a replica was in after a read had begun. It proves as much as its answer to a heartbeat would.
#[derive(Clone, Copy, Debug)]
pub struct FollowerTerm {
    pub node: NodeId,
    pub incarnation: u32,
    pub term: u64,
}

impl Replica {
    /// Whether its group elects its leader, and has replicas on other nodes or may get some.
    fn is_elective(&self) -> bool {
        self.appointment.is_none() && !self.is_private()
    }

    /// Its tree, for reads at timestamps that [`Replicas::has_applied`] has accepted.
    pub(super) fn closed_reader(&self, replicas: &Replicas) -> Option<Transactions> {
        let is_readable = self.serves_closed_reads.get() && !self.integrity.is_damaged();
        is_readable.then(|| self.transactions().or_else(|| self.reader(&replicas.0.common)))?
    }
}

impl Replicas {
    fn elective(&self, tablet: TabletId) -> Option<Rc<Replica>> {
        self.replica(tablet).filter(|replica| replica.is_elective())
    }

    /// The term of this core's replica of a Raft tablet, unless it leads.
    pub fn follower_term(&self, tablet: TabletId) -> Option<FollowerTerm> {
        let replica = self.elective(tablet).filter(|replica| replica.leads().is_none())?;
        let term = replica.group.borrow().status().term.0;
        Some(FollowerTerm { node: replica.id.node, incarnation: replica.id.incarnation, term })
    }

    /// Whether a Raft tablet is led here, and this replica and `follower` are a majority of its voters in the same term. That
    /// stands for a [confirmation](Replicas::confirm); `Group::leads_with` has the argument.
    pub fn has_majority(&self, tablet: TabletId, follower: Option<FollowerTerm>) -> bool {
        let Some(replica) = self.elective(tablet) else { return false };
        let Some(term) = replica.leads() else { return false };
        let follower = follower.map(|it| (ReplicaId { node: it.node, incarnation: it.incarnation }, Term(it.term)));
        Broken::TrustsLeadership.is_selected(self.0.common.options.broken)
            || replica.group.borrow().leads_with(term, follower)
    }

    /// Whether this core's replica of a Raft tablet has applied the `index` that closed `at`, and so may be read at that timestamp
    /// under its follower address.
    ///
    /// The answer holds for the address, whichever replica has it later. A successor on this core serves such reads only once it has
    /// applied the entry that made it a voter, which comes after all that this one has applied.
    pub fn has_applied(&self, tablet: TabletId, index: u64, at: Timestamp) -> bool {
        let Some(replica) = self.elective(tablet) else { return false };
        let has_rows = replica.lsm().is_some_and(|lsm| lsm.unwritten_commit().is_none_or(|commit| commit > at));
        let has_applied =
            replica.applied() >= index || Broken::IgnoresFollowerLag.is_selected(self.0.common.options.broken);
        let is_ready = has_rows && has_applied && replica.group.borrow().is_applied_voter();
        replica.serves_closed_reads.update(|serves| serves || is_ready);
        is_ready && !replica.integrity.is_damaged()
    }
}
