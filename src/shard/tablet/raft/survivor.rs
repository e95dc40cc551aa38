//! A replica whose group has lost its quorum: what it reports of its log, and how it takes the group over.

use super::{Replica, Replicas};
use crate::{
    base::ids::{TabletId, TransactionId},
    cluster::{
        Topology,
        proto::{SurvivorReport, SurvivorRequest},
        rebuild::{ForcedVoter, is_lost_node},
    },
    error::Result,
    replication::raft::{Payload, ReplicaId, Term},
    txn::{Decision, Outcome, Record},
};

/// Describes a replica's log. That of a missing or damaged replica counts as empty.
pub async fn report(replicas: &Replicas, topology: &Topology, request: SurvivorRequest) -> Result<SurvivorReport> {
    let tablet = TabletId(request.tablet);
    let replica = replicas.replica(tablet).filter(|it| it.id.incarnation == request.incarnation);
    let Some(replica) = replica.filter(|it| !it.integrity.is_damaged()) else { return Ok(SurvivorReport::default()) };
    let survives = |id: ReplicaId| {
        !is_lost_node(topology, id.node) && topology.places(tablet).any(|it| it.id() == (id.node, id.incarnation))
    };
    let status = replica.group.borrow().status();
    let has_quorum = replica.group.borrow().membership().agreed(|id| survives(id).into()) == 1;
    let (prepared_at, committed_at) = match request.transaction.map(|id| outcome(&replica, TransactionId(id))) {
        Some(None) => return Err(replicas.led_elsewhere(tablet)),
        Some(Some(Outcome::Prepared(at))) => (Some(at.0), None),
        Some(Some(Outcome::Committed(at))) => (None, Some(at.0)),
        Some(Some(Outcome::Unknown)) | None => (None, None),
    };
    // Other tablets act on the answer, so a crash must not take it back.
    replicas.sync_state(tablet).await?;
    let (term, last_term, last_index) = (status.term.0, status.last.term.0, status.last.index.0);
    Ok(SurvivorReport { term, last_term, last_index, has_quorum, prepared_at, committed_at })
}

/// The state of a transaction at the end of the log. Entries that are not known to be committed count, because the lost leader may
/// have acknowledged them, and a rebuild commits them. `None` until a leader has stepped down.
fn outcome(replica: &Replica, id: TransactionId) -> Option<Outcome> {
    let (mut outcome, group) = (replica.applied_outcome(id)?, replica.group.borrow());
    for entry in group.unapplied() {
        let Payload::Command(bytes) = &entry.payload else { continue };
        outcome = match Record::decode(bytes).ok()? {
            Record::Prepare { transaction, proposed, .. } if transaction == id => Outcome::Prepared(proposed),
            Record::Decided { transaction, decision } if transaction == id => match decision {
                Decision::Commit(at) => Outcome::Committed(at),
                Decision::Abort => Outcome::Unknown,
            },
            _ => outcome,
        };
    }
    Some(outcome)
}

/// Makes this core's replica the only voter of its group, if the order names it and it has not done so yet.
pub fn take_over(replicas: &Replicas, tablet: TabletId, order: ForcedVoter) {
    let Some(replica) = replicas.replica(tablet).filter(|replica| replica.name() == order.replica) else { return };
    let is_forced = replica.group.borrow_mut().force_sole_voter(Term(order.term));
    if is_forced {
        tracing::warn!(%tablet, "the tablet has lost its quorum, and is rebuilt from this replica");
        replicas.push(&replica);
    }
}
