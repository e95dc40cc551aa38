//! The zone rule of replica placement: a tablet's replicas are spread as evenly over the zones as the nodes allow, and its first
//! replica is in the leader zone of its pool.
//!
//! The rule ranks above load. Each [`correction`] lowers the number of replica pairs that share a zone, or brings a leader closer to
//! its zone, and balancing may undo neither ([`allows_move`], [`may_lead`]). So the planner comes to rest with zones of any sizes.
//!
//! A node without a zone shares one with no other node. Otherwise the first node to get a zone would draw a replica of every tablet.

use super::{Change, Place, Pool, Seat, Tablet, Topology, change::no_member};
use crate::{
    base::{
        ids::{NodeId, ShardId, TabletId},
        zone::Zone,
    },
    error::Result,
};
use std::collections::{BTreeMap, BTreeSet};

/// The planner's choice for a replica among the usable cores that a predicate accepts.
type Chooser<'a> = &'a dyn Fn(&dyn Fn(Seat) -> bool) -> Option<Seat>;

/// The zone of a member.
pub fn zone_of(topology: &Topology, node: NodeId) -> Option<Zone> {
    topology.members.get(&node)?.zone
}

/// Whether any member has a zone.
pub fn are_used(topology: &Topology) -> bool {
    topology.members.values().any(|member| member.zone.is_some())
}

/// The zones of the members that are not leaving.
pub fn staying(topology: &Topology) -> BTreeSet<Zone> {
    topology.members.values().filter(|member| !member.is_leaving).filter_map(|member| member.zone).collect()
}

/// How many of `others` are in the zone of `node`. A new replica goes where this is least.
pub fn crowding(topology: &Topology, others: impl Iterator<Item = NodeId>, node: NodeId) -> usize {
    zone_of(topology, node).map_or(0, |zone| others.filter(|other| zone_of(topology, *other) == Some(zone)).count())
}

/// The crowding that a tablet's replica on `from` would meet on `to`.
fn crowding_after(topology: &Topology, tablet: &Tablet, from: NodeId, to: NodeId) -> usize {
    crowding(topology, tablet.wanted.iter().map(|place| place.seat.node).filter(|node| *node != from), to)
}

/// Whether balancing may move a tablet's replica between two nodes.
pub fn allows_move(topology: &Topology, tablet: &Tablet, from: NodeId, to: NodeId) -> bool {
    crowding_after(topology, tablet, from, to) <= crowding_after(topology, tablet, from, from)
        && (may_lead(topology, tablet, to) || !may_lead(topology, tablet, from))
}

/// Whether a node satisfies the leader zone of a tablet.
pub fn may_lead(topology: &Topology, tablet: &Tablet, node: NodeId) -> bool {
    tablet.pool.leader_zone.is_none_or(|zone| zone_of(topology, node) == Some(zone))
}

/// Those of `seats` that should lead the tablets of a pool; all of them if its leader zone has none.
pub fn leader_seats(topology: &Topology, pool: Pool, mut seats: Vec<Seat>) -> Vec<Seat> {
    let is_preferred = |seat: &Seat| zone_of(topology, seat.node) == pool.leader_zone;
    if pool.leader_zone.is_some() && seats.iter().any(is_preferred) {
        seats.retain(is_preferred);
    }
    seats
}

/// The number of nodes that decides the size of the system tablet. With three zones or more, each counts for two nodes at most:
/// in zones of 3, 1 and 1 nodes, three replicas survive the loss of any zone, and five do not.
pub(super) fn system_candidates(topology: &Topology) -> usize {
    let members = || topology.members.values().filter(|member| !member.is_leaving);
    let size = |zone: Option<Zone>| members().filter(|member| member.zone == zone).count();
    match staying(topology) {
        zones if zones.len() < 3 => members().count(),
        zones => size(None) + zones.into_iter().map(|zone| size(Some(zone)).min(2)).sum::<usize>(),
    }
}

/// The next change that the rule asks for. It leaves alone what an operator has pinned.
pub fn correction(topology: &Topology, choose: Chooser<'_>) -> Option<Change> {
    if !are_used(topology) {
        return None;
    }
    let is_settled = |tablet: &Tablet| !tablet.is_moving() && !tablet.is_pinned && !topology.is_unrecoverable(tablet);
    let settled = || topology.tablets.iter().filter(|(_, tablet)| is_settled(tablet));
    settled()
        .find_map(|(id, tablet)| spread(topology, *id, tablet, choose))
        .or_else(|| shrink_system(topology, choose))
        .or_else(|| settled().find_map(|(id, tablet)| place_leader(topology, *id, tablet, choose)))
}

/// A replica of the zone that has most, with the number of others there. It is the last of them, so that the leader stays.
fn most_crowded(topology: &Topology, tablet: &Tablet) -> Option<(Seat, usize)> {
    let movable = tablet.wanted.iter().map(|place| place.seat).filter(|seat| tablet.anchor != Some(seat.node));
    let counted = movable.map(|seat| (seat, crowding_after(topology, tablet, seat.node, seat.node)));
    counted.max_by_key(|(_, others)| *others)
}

fn has_replica(tablet: &Tablet, node: NodeId) -> bool {
    tablet.places().any(|place| place.seat.node == node)
}

fn is_usable(choose: Chooser<'_>, place: &Place) -> bool {
    choose(&|seat| seat == place.seat).is_some()
}

fn spread(topology: &Topology, id: TabletId, tablet: &Tablet, choose: Chooser<'_>) -> Option<Change> {
    let (from, others) = most_crowded(topology, tablet)?;
    let to = (0..others).find_map(|fewer| {
        choose(&|to| !has_replica(tablet, to.node) && crowding_after(topology, tablet, from.node, to.node) == fewer)
    })?;
    Some(Change::Move { tablet: id, from, to })
}

/// Drops a surplus replica of the system tablet from a zone without which it would have no majority.
fn shrink_system(topology: &Topology, choose: Chooser<'_>) -> Option<Change> {
    let system = topology.tablets.get(&TabletId::FIRST_REPLICATED).filter(|system| !system.is_moving())?;
    let (seat, others) = most_crowded(topology, system)?;
    let is_due = system.wanted.len() > topology.copies_of(TabletId::FIRST_REPLICATED)
        && 2 * (others + 1) >= system.wanted.len()
        && staying(topology).len() >= 3
        && system.wanted.iter().all(|place| is_usable(choose, place));
    is_due.then_some(Change::ShrinkSystem { node: seat.node })
}

fn place_leader(topology: &Topology, id: TabletId, tablet: &Tablet, choose: Chooser<'_>) -> Option<Change> {
    let first = tablet.pool.leader_zone.and(tablet.wanted.first())?;
    let in_zone = || tablet.wanted.iter().filter(|place| may_lead(topology, tablet, place.seat.node));
    if in_zone().next().is_none() {
        let to = choose(&|seat| may_lead(topology, tablet, seat.node))?;
        return Some(Change::Move { tablet: id, from: tablet.wanted.last()?.seat, to });
    }
    let is_in_sync = |place: &Place| {
        tablet.leadership.as_ref().is_none_or(|state| {
            state.vacancy.is_none() && (state.leader == place.id() || state.in_sync.contains(&place.id()))
        })
    };
    let leader = in_zone().find(|place| is_in_sync(place) && is_usable(choose, place))?;
    (leader != first).then_some(Change::Lead { tablet: id, node: leader.seat.node })
}

/// Applies [`Change::SetZone`].
pub(super) fn set(topology: &mut Topology, node: NodeId, zone: Option<Zone>) -> Result<()> {
    topology.members.get_mut(&node).ok_or_else(|| no_member(&format!("number {node}")))?.zone = zone;
    Ok(())
}

/// Chooses the followers of a new cluster's tablets once the zones are known. Every founder computes the same, so a later build
/// may change this only behind a feature.
pub(super) fn place_founders(topology: &mut Topology) {
    if !are_used(topology) {
        return;
    }
    let mut replicas: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in topology.tablets.values().filter_map(Tablet::first_node) {
        *replicas.entry(node).or_default() += 1;
    }
    let mut tablets = topology.tablets.clone();
    let cores = |node: NodeId| topology.members.get(&node).map_or(1, |member| usize::from(member.cores.max(1)));
    for (number, (id, tablet)) in tablets.iter_mut().enumerate() {
        tablet.wanted.truncate(1);
        while tablet.wanted.len() < topology.copies_of(*id) {
            let free = topology.members.keys().copied().filter(|node| !has_replica(tablet, *node));
            let best = free.min_by_key(|node| {
                let load = replicas.get(node).copied().unwrap_or(0) * 1000 / cores(*node);
                (crowding_after(topology, tablet, *node, *node), load, Some(*node) < tablet.first_node())
            });
            let Some(node) = best else { break };
            *replicas.entry(node).or_default() += 1;
            let core = ShardId((number / topology.members.len() % cores(node)) as u16);
            tablet.wanted.push(Place { seat: Seat { node, core }, incarnation: 0 });
        }
    }
    topology.tablets = tablets;
}

/// Orders the substitutes of a sloppy quorum so that each is in the zone that has the fewest copies before it. `holders` are the
/// nodes of the reachable replicas.
pub fn order_substitutes(topology: &Topology, mut holders: Vec<NodeId>, substitutes: &mut [Seat], needed: usize) {
    for next in 0..needed.min(substitutes.len()) {
        let rest = &mut substitutes[next..];
        let best = (0..rest.len()).min_by_key(|at| crowding(topology, holders.iter().copied(), rest[*at].node));
        rest[..=best.unwrap_or(0)].rotate_right(1);
        holders.push(rest[0].node);
    }
}
