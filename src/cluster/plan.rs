//! What moves next.
//!
//! First replicas leave the nodes that are to be empty: those that are leaving, and those that are gone for too long. One that was
//! on its way there stays where it was if no other node can take it, and the system tablet does without a dead member. Then
//! tablets get the replicas that they lack because there were too few nodes. Then they are split while a cluster that has
//! grown has too few for all its cores, and merged when one that has shrunk has far too many. Then the cores' loads are evened
//! out, and then who leads. A replica moves only if that makes things better for good, so nothing moves for ever; a node that
//! joins n others thus gets one of n + 1 replicas.

use super::{Change, Place, Pool, Seat, Tablet, Topology, tablet_count, zones};
use crate::base::{
    ids::{NodeId, TabletId},
    limits::REPLICAS_PER_CORE_MAX,
};
use std::collections::{BTreeMap, BTreeSet};

/// Moves under way at the same time.
const MOVES_MAX: usize = 4;
/// Tablets are merged when there are more than so many times the usual number.
const TOO_MANY: usize = 2;

/// The next change to make, if there should be one. `gone` are members that nobody has heard of for too long, `silent` those
/// that do not answer now: they get nothing.
pub fn plan(topology: &Topology, gone: &BTreeSet<NodeId>, silent: &BTreeSet<NodeId>) -> Option<Change> {
    let must_go =
        |node: &NodeId| gone.contains(node) || topology.members.get(node).is_none_or(|member| member.is_leaving);
    let load = Load::of(topology, |node| !must_go(node) && !silent.contains(node));
    let under_way =
        topology.tablets.values().filter(|tablet| tablet.is_moving() && load.reaches_newest(tablet)).count();
    for (id, tablet) in &topology.tablets {
        // One that is under way already may wait for a node that is gone.
        if (!tablet.is_moving() && under_way >= MOVES_MAX) || topology.is_unrecoverable(tablet) {
            continue;
        }
        let Some(place) =
            tablet.wanted.iter().find(|place| must_go(&place.seat.node) || topology.is_draining(place.seat))
        else {
            continue;
        };
        let others = tablet.wanted.iter().filter(|other| *other != place).map(|other| other.seat.node);
        let to = load
            .least_crowded(topology, others, |seat| may_take(tablet, place, seat))
            .or_else(|| load.way_back(tablet));
        if let Some(to) = to {
            return Some(Change::Move { tablet: *id, from: place.seat, to });
        }
    }
    if let Some(node) = dead_system_member(topology, gone, &load) {
        return Some(Change::ShrinkSystem { node });
    }
    if under_way >= MOVES_MAX {
        return None;
    }
    let copy = || load.copy(topology);
    if topology.is_balancing_paused() {
        return copy().or_else(|| spread_leaders(topology, &load));
    }
    copy()
        .or_else(|| zones::correction(topology, &|accepts: &dyn Fn(Seat) -> bool| load.lightest(accepts)))
        .or_else(|| load.reshape(topology))
        .or_else(|| load.even_out(topology))
        .or_else(|| spread_leaders(topology, &load))
}

/// A dead node whose replica of the system tablet no other node can take. Its vote would only raise the majority, so the tablet
/// shrinks as far as a cluster of three has it. It grows again when there are nodes.
fn dead_system_member(topology: &Topology, gone: &BTreeSet<NodeId>, load: &Load) -> Option<NodeId> {
    let system = topology.tablets.get(&TabletId::FIRST_REPLICATED)?;
    let has_replica = |node: NodeId| system.places().any(|place| place.seat.node == node);
    if system.wanted.len() <= topology.copies.max(3)
        || !system.going.is_empty()
        || load.cores.keys().any(|seat| !has_replica(seat.node))
    {
        return None;
    }
    // A replica that is being added goes first, since the group waits for it.
    let newest = system.wanted.iter().map(|place| place.incarnation).max();
    let mut candidates = system.wanted.iter().filter(|place| !system.is_growing || Some(place.incarnation) == newest);
    candidates.find(|place| gone.contains(&place.seat.node)).map(|place| place.seat.node)
}

/// Whether a replica can go there: no two are on one node, not even while one of them is on its way out.
fn may_take(tablet: &Tablet, moving: &Place, to: Seat) -> bool {
    to != moving.seat && tablet.places().all(|place| place.seat.node != to.node || place == moving)
}

/// Replicas by core, of nodes that may have some.
struct Load {
    cores: BTreeMap<Seat, usize>,
}

impl Load {
    fn of(topology: &Topology, is_usable: impl Fn(&NodeId) -> bool) -> Load {
        Load {
            cores: topology
                .load()
                .into_iter()
                .filter(|(seat, _)| is_usable(&seat.node) && !topology.is_draining(*seat))
                .collect(),
        }
    }

    /// Whether a replica that is on its way gets on. One that waits for a node which does not answer takes nothing from others, and
    /// must not hold them up: the node may never come back.
    fn reaches_newest(&self, tablet: &Tablet) -> bool {
        let newest = tablet.wanted.iter().max_by_key(|place| place.incarnation);
        newest.is_none_or(|place| self.cores.contains_key(&place.seat))
    }

    /// Where a replica is that was to go elsewhere, and can stay after all.
    fn way_back(&self, tablet: &Tablet) -> Option<Seat> {
        let is_free = |seat: &Seat| tablet.wanted.iter().all(|place| place.seat.node != seat.node);
        let mut there = tablet.going.iter().map(|place| place.seat);
        there.find(|seat| self.cores.contains_key(seat) && is_free(seat))
    }

    /// Replicas and cores of a node.
    fn of_node(&self, node: NodeId) -> (usize, usize) {
        let cores = self.cores.iter().filter(|(seat, _)| seat.node == node);
        cores.fold((0, 0), |(replicas, cores), (_, more)| (replicas + more, cores + 1))
    }

    /// The core with the fewest replicas, on the node that has the fewest for its size.
    fn lightest(&self, may_take: impl Fn(Seat) -> bool) -> Option<Seat> {
        let seats = self.cores.iter().filter(|(seat, _)| may_take(**seat));
        let seat = seats.min_by_key(|(seat, count)| {
            let (replicas, cores) = self.of_node(seat.node);
            (replicas * 1000 / cores.max(1), **count, **seat)
        });
        seat.map(|(seat, _)| *seat)
    }

    /// The lightest core in the zones that have fewest of a tablet's other replicas.
    fn least_crowded(
        &self,
        topology: &Topology,
        others: impl Iterator<Item = NodeId> + Clone,
        may_take: impl Fn(Seat) -> bool,
    ) -> Option<Seat> {
        let crowding = |seat: Seat| zones::crowding(topology, others.clone(), seat.node);
        let least = self.cores.keys().copied().filter(|seat| may_take(*seat)).map(crowding).min()?;
        self.lightest(|seat| may_take(seat) && crowding(seat) == least)
    }

    /// One more replica of a tablet that has fewer than it shall have.
    fn copy(&self, topology: &Topology) -> Option<Change> {
        let lacks_some = |id: TabletId, tablet: &Tablet| tablet.wanted.len() < topology.copies_of(id);
        let few = topology.tablets.iter().filter(|(id, tablet)| !tablet.is_moving() && lacks_some(**id, tablet));
        let mut copies = few.filter_map(|(id, tablet)| {
            let others = tablet.wanted.iter().map(|place| place.seat.node);
            let to = self.least_crowded(topology, others, |seat| {
                tablet.wanted.iter().all(|place| place.seat.node != seat.node)
            })?;
            Some(Change::Copy { tablet: *id, to })
        });
        copies.next()
    }

    /// A tablet to cut in two, if there are too few for all cores to have work, or to merge with another if there are far too
    /// many; one at a time. A new one begins where there is least.
    fn reshape(&self, topology: &Topology) -> Option<Change> {
        let with_tables =
            topology.tablets.iter().filter(|(_, tablet)| tablet.partitions > 0 && tablet.pool == Pool::default());
        let cores = tablet_count::staying_cores(topology);
        let count = with_tables.clone().count();
        let is_too_many = count > TOO_MANY * topology.settings.tablets_per_core * cores;
        let is_enough = count >= tablet_count::wanted_per_core(topology) * self.cores.len();
        if topology.is_reshaping() || (is_enough && !is_too_many) {
            return None;
        }
        if is_too_many {
            let mut smallest: Vec<_> = with_tables.map(|(id, tablet)| (tablet.partitions, *id)).collect();
            smallest.sort_unstable();
            let [(_, into), (_, tablet), ..] = smallest[..] else { return None };
            return Some(Change::Merge { tablet, into });
        }
        let largest = with_tables.max_by_key(|(id, tablet)| (tablet.partitions, std::cmp::Reverse(**id)));
        let (id, tablet) = largest?;
        let mut to: Vec<Seat> = Vec::new();
        while to.len() < tablet.wanted.len() {
            let others = to.iter().map(|taken| taken.node);
            let next = self.least_crowded(topology, others, |seat| to.iter().all(|taken| taken.node != seat.node))?;
            to.push(next);
        }
        let has_room = |seat: &Seat| topology.places_at(*seat).count() < REPLICAS_PER_CORE_MAX;
        to.iter().all(has_room).then_some(Change::Split { tablet: *id, to })
    }

    /// A move from a core that has too many to one that has too few, between nodes first.
    fn even_out(&self, topology: &Topology) -> Option<Change> {
        let nodes: BTreeSet<NodeId> = self.cores.keys().map(|seat| seat.node).collect();
        let by_load = |node: &NodeId| {
            let (replicas, cores) = self.of_node(*node);
            (replicas * 1000 / cores.max(1), *node)
        };
        let (least, most) = (nodes.iter().copied().min_by_key(by_load)?, nodes.iter().copied().max_by_key(by_load)?);
        let ((few, few_cores), (many, many_cores)) = (self.of_node(least), self.of_node(most));
        if least != most && many > 0 && (few + 1) * many_cores <= (many - 1) * few_cores {
            let found = self.movable(topology, |seat| seat.node == most, |seat| seat.node == least);
            if found.is_some() {
                return found;
            }
        }
        nodes.into_iter().find_map(|node| {
            let own = || self.cores.iter().filter(|(seat, _)| seat.node == node);
            let (least, most) = (own().min_by_key(|(_, count)| **count)?, own().max_by_key(|(_, count)| **count)?);
            (least.1 + 2 <= *most.1).then(|| self.movable(topology, |seat| seat == *most.0, |seat| seat == *least.0))?
        })
    }

    /// A replica of the fullest core among `from` that can go to the emptiest among `to`.
    fn movable(&self, topology: &Topology, from: impl Fn(Seat) -> bool, to: impl Fn(Seat) -> bool) -> Option<Change> {
        let settled = topology.tablets.iter().filter(|(_, tablet)| !tablet.is_moving() && !tablet.is_pinned);
        let replicas = settled.flat_map(|(id, tablet)| tablet.wanted.iter().map(move |place| (*id, tablet, place)));
        let candidates = replicas.filter(|(_, _, place)| from(place.seat)).filter_map(|(id, tablet, place)| {
            let keeps_anchor = |seat: Seat| tablet.anchor != Some(place.seat.node) || seat.node == place.seat.node;
            let seat = self.lightest(|seat| {
                to(seat)
                    && may_take(tablet, place, seat)
                    && keeps_anchor(seat)
                    && zones::allows_move(topology, tablet, place.seat.node, seat.node)
            })?;
            Some((self.cores.get(&place.seat).copied(), std::cmp::Reverse(id), place.seat, seat))
        });
        let (_, std::cmp::Reverse(tablet), from, to) = candidates.max()?;
        Some(Change::Move { tablet, from, to })
    }
}

/// Has the replica lead that does most to even out what cores and nodes lead. Each such change lowers the sum of the squares of
/// both, a node's divided by its cores, so there is an end to them.
fn spread_leaders(topology: &Topology, load: &Load) -> Option<Change> {
    let mut leads = Load { cores: load.cores.keys().map(|seat| (*seat, 0)).collect() };
    // With one tablet for each core, a core that led only the system tablet would have no rows to serve.
    let ignored = tablet_count::is_compact(topology).then(|| topology.system_tablet());
    let counts = |id: TabletId| !topology.is_multi(id) && Some(id) != ignored;
    let settled = || topology.tablets.iter().filter(|(id, tablet)| !tablet.is_moving() && counts(**id));
    for first in settled().filter_map(|(_, tablet)| tablet.wanted.first()) {
        leads.cores.entry(first.seat).and_modify(|led| *led += 1);
    }
    let by_node: BTreeMap<NodeId, _> = topology.members.keys().map(|node| (*node, leads.of_node(*node))).collect();
    // By how much that sum grows if a core leads one more, or falls if it leads one less; in thousandths.
    let cost = |seat: &Seat, step: isize| {
        let (of_core, (of_node, cores)) = (*leads.cores.get(seat)?, by_node.get(&seat.node)?);
        let square = |led: usize| (2 * led).saturating_add_signed(step) * 1000;
        Some(square(of_core) + square(*of_node) / cores)
    };
    // A leader-follower tablet stays where a failover has put it.
    let may_move = |tablet: &Tablet| tablet.anchor.is_none() && !tablet.is_pinned && tablet.leadership.is_none();
    let gains = settled().filter(|(_, tablet)| may_move(tablet)).filter_map(|(id, tablet)| {
        let (first, others) = tablet.wanted.split_first()?;
        let others = others.iter().filter(|place| zones::may_lead(topology, tablet, place.seat.node));
        let (more, node) = others.filter_map(|place| Some((cost(&place.seat, 1)?, place.seat.node))).min()?;
        let gain = cost(&first.seat, -1)?.checked_sub(more).filter(|gain| *gain > 0)?;
        Some((gain, std::cmp::Reverse(*id), node))
    });
    gains.max().map(|(_, std::cmp::Reverse(tablet), node)| Change::Lead { tablet, node })
}
