//! What cancelling a job does to the topology.
//!
//! A cancellation and the end of a job are both changes of one row, so exactly one of them comes first. No data is deleted here:
//! a move is turned around, and its new replica goes only once the old one is a full member again.

use super::{
    JobId, Place, Seat, Tablet, Topology,
    jobs::{incoming_replica, replica_job_id},
};
use crate::{
    base::ids::{NodeId, ShardId, TabletId},
    error::Result,
};
use std::collections::BTreeSet;

/// For how many seconds a cancellation pauses balancing.
const PAUSE_SECONDS: u64 = 600;

/// Fails with 42704 if a job of the topology is not running, and with 55000 if it must go on. Other jobs pass.
pub fn check(topology: &Topology, job: JobId) -> Result<()> {
    let running = |id: TabletId, has_job: &dyn Fn(&Tablet) -> bool| {
        topology.tablets.get(&id).filter(|tablet| has_job(tablet)).ok_or_else(|| job.not_running())
    };
    match job {
        JobId::Node(node) => match topology.members.get(&node).filter(|member| member.is_leaving) {
            None => Err(job.not_running()),
            Some(member) if member.is_lost => Err(job.not_cancellable("the node's data was declared lost")),
            Some(_) => Ok(()),
        },
        JobId::Replica(id, _) => {
            let tablet = running(id, &|tablet| tablet.is_moving() && replica_job_id(id, tablet) == job)?;
            reversible_move(topology, id, tablet).map(drop).map_err(|reason| job.not_cancellable(&reason))
        }
        JobId::Index(_) => Err(job
            .not_cancellable("the cluster would start it again")
            .with_hint("ALTER INDEX name SET (placement = 'local') keeps the index local.")),
        JobId::Split(id) => running(id, &|tablet| tablet.filled_from.is_some()).map(drop),
        JobId::Merge(id) => running(id, &|tablet| tablet.emptied_into.is_some()).map(drop),
        _ => Ok(()),
    }
}

/// Fails if a cancellation, which has led to this topology, keeps a replica on a node that does not answer.
pub(super) fn check_reach(after: &Topology, job: JobId, silent: &BTreeSet<NodeId>) -> Result<()> {
    let keeping: Vec<NodeId> = match job {
        JobId::Node(node) => vec![node],
        JobId::Replica(id, _) => after.established(id).iter().map(|place| place.seat.node).collect(),
        _ => Vec::new(),
    };
    match keeping.into_iter().find(|node| silent.contains(node)) {
        Some(node) => Err(job.not_cancellable(&format!("node \"{}\" does not answer", after.name_of(node)))),
        None => Ok(()),
    }
}

/// Takes back the topology's part of a job, and pauses balancing. `now` is in seconds since the Unix epoch.
pub(super) fn apply(topology: &mut Topology, job: JobId, now: u64) -> Result<()> {
    check(topology, job)?;
    topology.settings.balancing_paused_until = Some(now + PAUSE_SECONDS);
    match job {
        JobId::Node(node) => keep_node(topology, node),
        JobId::Replica(id, _) => reverse_move(topology, id),
        JobId::Split(id) => merge_back(topology, id).ok_or_else(|| job.not_running())?,
        JobId::Merge(id) => stop_merge(topology, id).ok_or_else(|| job.not_running())?,
        _ => {}
    }
    Ok(())
}

/// The old and the new replica of a move, or why it cannot be turned around.
fn reversible_move(topology: &Topology, id: TabletId, tablet: &Tablet) -> std::result::Result<[Place; 2], String> {
    let Some(new) = incoming_replica(tablet) else { return Err("it only removes a surplus replica".into()) };
    if tablet.is_growing {
        return Err("it makes a replica that the replication factor asks for".into());
    }
    let [old] = tablet.going[..] else { return Err("several replicas of the tablet are changing".into()) };
    let node = old.seat.node;
    if topology.members.get(&node).is_none_or(|member| member.is_leaving) {
        return Err(format!("it is part of job {}", JobId::Node(node)));
    }
    if topology.is_draining(old.seat) {
        return Err(format!("core {} is being emptied", topology.describe(old.seat)));
    }
    let has_shrunk =
        id == TabletId::FIRST_REPLICATED && tablet.wanted.len() < topology.copies_of(id).min(topology.members.len());
    if has_shrunk || tablet.wanted.iter().any(|place| *place != new && place.seat.node == node) {
        return Err("the old replica has no place in the tablet any more".into());
    }
    Ok([old, new])
}

/// Does nothing if the tablet has no move that can be turned around.
fn reverse_move(topology: &mut Topology, id: TabletId) {
    let found = topology.tablets.get(&id).and_then(|tablet| reversible_move(topology, id, tablet).ok());
    let Some(([old, new], tablet)) = found.zip(topology.tablets.get_mut(&id)) else { return };
    tablet.wanted.iter_mut().filter(|place| **place == new).for_each(|place| *place = old);
    tablet.going = vec![new];
    if tablet.anchor == Some(new.seat.node) {
        tablet.anchor = Some(old.seat.node);
    }
}

/// The node stays a member, with the replicas that have not left it yet.
fn keep_node(topology: &mut Topology, node: NodeId) {
    let Some(member) = topology.members.get_mut(&node) else { return };
    member.is_leaving = false;
    let cores = u32::from(member.cores.saturating_sub(member.draining).max(1));
    // Its ring tablets may be used again, so a removal of them that was planned before must fail.
    topology.claims += 1;
    let leaves = |tablet: &Tablet| tablet.going.iter().any(|place| place.seat.node == node);
    let leaving: Vec<TabletId> = topology.tablets.iter().filter(|(_, it)| leaves(it)).map(|(id, _)| *id).collect();
    leaving.into_iter().for_each(|id| reverse_move(topology, id));
    // Balancing never brings a ring tablet back to its node.
    for (id, tablet) in topology.tablets.iter_mut().filter(|(_, tablet)| tablet.anchor == Some(node)) {
        if !tablet.is_moving() && !tablet.wanted.is_empty() && tablet.places().all(|place| place.seat.node != node) {
            let home = tablet.new_place(Seat { node, core: ShardId((id.0 % cores) as u16) });
            tablet.going.push(std::mem::replace(&mut tablet.wanted[0], home));
        }
    }
}

/// Turns a split into the merge that returns the rows which have moved.
fn merge_back(topology: &mut Topology, id: TabletId) -> Option<()> {
    let tablet = topology.tablets.get_mut(&id)?;
    let (source, weight) = (tablet.filled_from.take()?, std::mem::take(&mut tablet.partitions));
    tablet.emptied_into = Some(source);
    let source = topology.tablets.get_mut(&source)?;
    source.partitions = source.partitions.saturating_add(weight);
    Some(())
}

/// Both tablets stay in use. Their weights from before the merge are not kept, so they share the sum.
fn stop_merge(topology: &mut Topology, id: TabletId) -> Option<()> {
    let target = topology.tablets.get_mut(&id)?.emptied_into.take()?;
    let target = topology.tablets.get_mut(&target)?;
    let half = (target.partitions / 2).max(1);
    target.partitions = target.partitions.saturating_sub(half).max(1);
    topology.tablets.get_mut(&id)?.partitions = half;
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Change, Member};

    const TABLET: TabletId = TabletId(1);
    const MOVE: JobId = JobId::Replica(TABLET, 1);

    fn seat(node: u32) -> Seat {
        Seat { node: NodeId(node), core: ShardId(0) }
    }

    /// Three nodes and a tablet on the first two, after some changes.
    fn after(changes: &[Change]) -> Topology {
        let members = ["a", "b", "c"].map(|name| Member::new(name, ([10, 0, 0, 1], 5000).into(), 1));
        let first = Topology::first(members.into(), [TABLET], 2);
        changes.iter().fold(first, |topology, change| topology.changed(change, 0).unwrap().unwrap_or(topology))
    }

    fn moving() -> Change {
        Change::Move { tablet: TABLET, from: seat(1), to: seat(3) }
    }

    #[test]
    fn the_late_end_of_a_cancelled_move_removes_nothing() {
        let end = Change::Settle { tablet: TABLET, voters: vec![(NodeId(3), 1), (NodeId(2), 0)] };
        let cancelled = after(&[moving(), Change::Cancel(MOVE), end.clone()]);
        assert_eq!(Vec::from_iter(cancelled.places(TABLET).map(|place| place.seat)), [1, 2, 3].map(seat));
        assert_eq!(check(&after(&[moving(), end]), MOVE).unwrap_err().state().as_str(), "42704");
        assert!(check_reach(&cancelled, MOVE, &[NodeId(1)].into()).is_err());
        assert!(check_reach(&cancelled, MOVE, &[NodeId(3)].into()).is_ok());
        assert_eq!(cancelled.changed(&Change::ExpirePause, PAUSE_SECONDS - 1).unwrap(), None);
        assert!(!cancelled.changed(&Change::ExpirePause, PAUSE_SECONDS).unwrap().unwrap().is_balancing_paused());
    }

    #[test]
    fn necessary_jobs_go_on() {
        for (changes, job, reason) in [
            (vec![Change::Copy { tablet: TABLET, to: seat(3) }], MOVE, "replication factor"),
            (vec![Change::Leave { name: "a".into() }, moving()], MOVE, "part of job node-1"),
            (vec![moving(), Change::Cancel(MOVE)], MOVE, "surplus"),
            (vec![Change::Replace { name: "a".into(), until: 1 }], JobId::Node(NodeId(1)), "lost"),
        ] {
            let error = check(&after(&changes), job).unwrap_err();
            assert!(error.state().as_str() == "55000" && error.message().contains(reason), "{error}");
        }
    }

    #[test]
    fn the_stored_pause_keeps_its_encoding() {
        let settings: crate::cluster::Settings = rmp_serde::from_slice(b"\x81\xb6balancing_paused_until\x2a").unwrap();
        assert_eq!(settings.balancing_paused_until, Some(42));
    }
}
