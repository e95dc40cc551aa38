//! Replica moves. The topology lists the new replica beside the old ones until the move is complete:
//!
//! 1. The new replica copies the tablet from a peer (`repair.rs`). Writes need a quorum of the old replicas and of the new.
//! 2. A replica that is going stops originating.
//! 3. When all that stay have what each replica had at that point, any of them reports the move as complete.
//!
//! A replica that has been silent for long is not waited for. When it is back, it hands over what only it had (`salvage.rs`).

use super::{
    replica::{Layout, Replica},
    writer::Work,
};
use crate::{
    base::ids::NodeId,
    error::Result,
    replication::multi::{AppliedSet, ReplicaName, proto::Summary},
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How long a move waits for a silent replica that stays, or whose node an operator has removed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The operations that a move must not leave behind.
#[derive(Default)]
pub(super) struct Handover {
    /// A version of the topology that has the move.
    version: u64,
    /// What each replica had when it was first known to follow the move's rules.
    applied: BTreeMap<ReplicaName, AppliedSet>,
}

impl Handover {
    pub fn since(version: u64) -> Handover {
        Handover { version, applied: BTreeMap::new() }
    }

    pub fn note(&mut self, layout: &Layout, summary: &Summary) {
        let name = (NodeId(summary.node), summary.incarnation);
        if !layout.next.is_empty() && summary.topology >= self.version && (stays(layout, name) || summary.is_retired) {
            self.applied.entry(name).or_insert_with(|| AppliedSet::from_runs(&summary.applied));
        }
    }
}

fn stays(layout: &Layout, name: ReplicaName) -> bool {
    layout.next.is_empty() || layout.next.iter().any(|place| place.id() == name)
}

/// Stops originating once the replicas that are added have copied the tablet, and begins again if the move was undone.
pub(super) async fn retire_if_due(replica: &Rc<Replica>) -> Result<()> {
    let (layout, is_retired) = (replica.layout(), replica.state.borrow().is_retired);
    let is_listed = layout.topology.places(replica.tablet.id).any(|place| place.id() == replica.name);
    let must_retire = !is_listed || !stays(&layout, replica.name) && (is_retired || layout.are_added_ready());
    if must_retire != is_retired && layout.topology.is_multi(replica.tablet.id) {
        replica.queue.submit(Work::Retire(must_retire)).await?;
    }
    Ok(())
}

/// Whether the replicas that are going can be removed. `replace_after` is the silence after which a node counts as dead.
pub(super) fn is_complete(replica: &Rc<Replica>, replace_after: Duration) -> bool {
    let layout = replica.layout();
    if layout.next.is_empty() || !stays(&layout, replica.name) || !replica.is_ready() {
        return false;
    }
    // An only replica is a quorum by itself until it knows that the second has its copy. So only it can tell what to hand over.
    if let [only] = &layout.established[..]
        && stays(&layout, only.id())
        && (only.id() != replica.name || !layout.are_added_ready())
    {
        return false;
    }
    let summary = replica.summary();
    replica.handover.borrow_mut().note(&layout, &summary);
    let handover = replica.handover.borrow();
    let has_all = |applied: &AppliedSet| handover.applied.values().all(|listed| applied.covers(listed));
    let is_done = layout.peers.iter().all(|peer| {
        let (name, silence) = (peer.place.id(), replica.env().now().saturating_sub(peer.heard_at.get()));
        let has_reported = handover.applied.contains_key(&name);
        let is_leaving = layout.topology.members.get(&name.0).is_none_or(|member| member.is_leaving);
        match (stays(&layout, name), layout.is_established(name)) {
            (true, false) => has_reported && peer.is_ready() && has_all(&peer.applied.borrow()),
            (true, true) => has_reported && has_all(&peer.applied.borrow()) || silence >= SILENCE_MAX,
            (false, true) => {
                has_reported || silence >= if is_leaving { SILENCE_MAX } else { replace_after.max(SILENCE_MAX) }
            }
            // It has never originated an operation.
            (false, false) => true,
        }
    });
    is_done && has_all(&replica.state.borrow().applied)
}
