//! What moves next.
//!
//! First replicas leave the nodes that are to be empty: those that are leaving, and those that are gone for too long. One that was
//! on its way there stays where it was if no other node can take it, and the system tablet does without a dead member. Then
//! tablets get the replicas that they lack because there were too few nodes, and the zones are corrected.
//!
//! The rest is one rule for all pools: a pool's tablets follow the number of cores, its replicas are even over the cores, and so are
//! its leaders. Each pool is balanced by itself, so a load on any one table is even. A replica moves only if that makes things better
//! for good, so nothing moves for ever; a node that joins n others thus gets one of n + 1 replicas. `weigh.rs` adds measurements.

use super::{Change, Mode, Place, Pool, Seat, SpreadChange, Tablet, Topology, leaders, tablet_count, zones};
use crate::base::{
    ids::{NodeId, ShardId, TabletId},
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
    let loads = Load::by_pool(topology, |node| !must_go(node) && !silent.contains(node));
    let default = loads.get(&Pool::default())?;
    // Moves that rebuild the replicas of a dead node do not wait for it.
    let awaited: BTreeSet<NodeId> = silent.iter().copied().filter(|node| !must_go(node)).collect();
    // A Raft group moves nothing without its majority, and must not take the turn of a tablet that can be repaired.
    let answers = |place: &Place| !gone.contains(&place.seat.node) && !silent.contains(&place.seat.node);
    let is_stalled = |tablet: &Tablet| tablet.mode == Mode::Raft && !tablet.is_available(answers);
    let gets_on =
        |tablet: &&Tablet| is_in_flight(tablet, &awaited) && default.reaches_newest(tablet) && !is_stalled(tablet);
    let under_way = topology.tablets.values().filter(gets_on).count();
    for (id, tablet) in &topology.tablets {
        // One that is under way already may wait for a node that is gone.
        if (!tablet.is_moving() && (under_way >= MOVES_MAX || is_stalled(tablet))) || topology.is_unrecoverable(tablet)
        {
            continue;
        }
        let Some(place) =
            tablet.wanted.iter().find(|place| must_go(&place.seat.node) || topology.is_draining(place.seat))
        else {
            continue;
        };
        let load = loads.get(&tablet.pool)?;
        let others = tablet.wanted.iter().filter(|other| *other != place).map(|other| other.seat.node);
        let to = load
            .least_crowded(topology, others, |seat| may_take(tablet, place, seat))
            .or_else(|| load.way_back(tablet));
        if let Some(to) = to {
            return Some(Change::Move { tablet: *id, from: place.seat, to });
        }
    }
    if let Some(node) = dead_system_member(topology, gone, default) {
        return Some(Change::ShrinkSystem { node });
    }
    if under_way >= MOVES_MAX {
        return None;
    }
    let optional = || loads.values().filter(|_| !topology.is_balancing_paused());
    let copy = loads.values().find_map(|load| load.copy(topology));
    let correct_zones = || zones::correction(topology, &|accepts: &dyn Fn(Seat) -> bool| default.lightest(accepts));
    copy.or_else(|| correct_zones().filter(|_| !topology.is_balancing_paused()))
        .or_else(|| optional().find_map(|load| load.follow_cores(topology, silent)))
        .or_else(|| optional().find_map(|load| load.even_out(topology, silent)))
        .or_else(|| {
            loads.values().find_map(|load| leaders::next_change(topology, load.pool, load.cores.keys().copied()))
        })
        .or_else(|| {
            let is_back = topology.spread.absent.iter().any(|node| !silent.contains(node) && !must_go(node));
            is_back.then_some(Change::Spread(SpreadChange::Repeat))
        })
}

/// Whether the tablets and their leaders are where they will stay while these members are silent.
pub fn is_settled(topology: &Topology, silent: &BTreeSet<NodeId>) -> bool {
    let can_go_on = |id: &TabletId| topology.tablets.get(id).is_some_and(|tablet| can_change(tablet, silent));
    let is_busy = |(id, tablet): (&TabletId, &Tablet)| {
        let other = tablet.filled_from.or(tablet.emptied_into);
        is_in_flight(tablet, silent) || other.is_some_and(|other| can_go_on(id) && can_go_on(&other))
    };
    !topology.is_balancing_paused()
        && !topology.tablets.iter().any(is_busy)
        && plan(topology, &BTreeSet::new(), silent).is_none()
}

/// Whether replicas or partitions of a tablet can move without the silent members. A multi-leader tablet needs all its replicas.
pub fn can_change(tablet: &Tablet, silent: &BTreeSet<NodeId>) -> bool {
    let answers = |place: &Place| !silent.contains(&place.seat.node);
    tablet.places().all(answers) || (tablet.mode != Mode::Multi && tablet.is_available(answers))
}

/// Whether a tablet has a move that does not wait for a silent member.
pub(super) fn is_in_flight(tablet: &Tablet, silent: &BTreeSet<NodeId>) -> bool {
    let newest = tablet.wanted.iter().max_by_key(|place| place.incarnation);
    tablet.is_moving() && can_change(tablet, silent) && newest.is_none_or(|place| !silent.contains(&place.seat.node))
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

/// The replicas of one pool by core, of nodes that may have some.
struct Load {
    pool: Pool,
    cores: BTreeMap<Seat, usize>,
    /// Those of all pools, which break ties.
    totals: BTreeMap<Seat, usize>,
    short_of_space: BTreeSet<NodeId>,
}

impl Load {
    fn by_pool(topology: &Topology, is_usable: impl Fn(&NodeId) -> bool) -> BTreeMap<Pool, Load> {
        let (mut totals, mut loads) = (topology.load(), BTreeMap::new());
        totals.retain(|seat, _| is_usable(&seat.node) && !topology.is_draining(*seat));
        for tablet in topology.tablets.values() {
            let load = loads.entry(tablet.pool).or_insert_with(|| Load {
                pool: tablet.pool,
                cores: totals.keys().map(|seat| (*seat, 0)).collect(),
                totals: totals.clone(),
                short_of_space: topology.spread.short_of_space.clone(),
            });
            for place in tablet.wanted.iter().filter(|_| !topology.is_retiring(tablet)) {
                load.cores.entry(place.seat).and_modify(|count| *count += 1);
            }
        }
        loads
    }

    /// The tablets of the pool that will stay.
    fn tablets<'a>(
        &self,
        topology: &'a Topology,
    ) -> impl Iterator<Item = (&'a TabletId, &'a Tablet)> + Clone + use<'a> {
        let pool = self.pool;
        let stays = move |tablet: &Tablet| !topology.is_retiring(tablet) && !topology.is_unrecoverable(tablet);
        topology.tablets.iter().filter(move |(_, tablet)| tablet.pool == pool && stays(tablet))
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
        let cores = self.cores.range(Seat { node, core: ShardId(0) }..=Seat { node, core: ShardId(u16::MAX) });
        cores.fold((0, 0), |(replicas, cores), (_, more)| (replicas + more, cores + 1))
    }

    /// The core with the fewest replicas, on the node that has the fewest for its size.
    fn lightest(&self, may_take: impl Fn(Seat) -> bool) -> Option<Seat> {
        let seats = self.cores.iter().filter(|(seat, _)| may_take(**seat));
        let seat = seats.min_by_key(|(seat, count)| {
            let (replicas, cores) = self.of_node(seat.node);
            (
                self.short_of_space.contains(&seat.node),
                replicas * 1000 / cores.max(1),
                **count,
                self.totals.get(*seat),
                **seat,
            )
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
        let few = self.tablets(topology).filter(|(id, tablet)| !tablet.is_moving() && lacks_some(**id, tablet));
        let mut copies = few.filter_map(|(id, tablet)| {
            let others = tablet.wanted.iter().map(|place| place.seat.node);
            let to = self.least_crowded(topology, others, |seat| {
                tablet.wanted.iter().all(|place| place.seat.node != seat.node)
            })?;
            Some(Change::Copy { tablet: *id, to })
        });
        copies.next()
    }

    /// One tablet more or less, if the pool does not have the right number for the cores.
    fn follow_cores(&self, topology: &Topology, silent: &BTreeSet<NodeId>) -> Option<Change> {
        if self.pool == Pool::default() {
            return self.reshape(topology);
        }
        // A ring gets its tablets together with its arcs.
        if self.pool.is_ring {
            return None;
        }
        let seats = zones::leader_seats(topology, self.pool, topology.usable_seats());
        // A node that is down or leaving may be about to get a successor.
        let is_complete = silent.is_empty() && topology.members.values().all(|member| !member.is_leaving);
        let surplus = || self.surplus(topology, seats.len()).filter(|_| is_complete && topology.spread.is_due());
        self.added(topology, &seats).or_else(surplus).map(Change::Spread)
    }

    /// How many of the pool's tablets have their first replica on a core.
    fn firsts(&self, topology: &Topology, seat: Seat) -> usize {
        self.tablets(topology).filter(|(_, tablet)| tablet.wanted.first().is_some_and(|it| it.seat == seat)).count()
    }

    /// A tablet for one of these cores, if the pool has fewer than there are cores that answer.
    fn added(&self, topology: &Topology, seats: &[Seat]) -> Option<SpreadChange> {
        let has_space = |seat: &&Seat| self.cores.contains_key(*seat) && !self.short_of_space.contains(&seat.node);
        let fit = || seats.iter().filter(has_space).copied();
        // The tablet of a silent core is still that core's.
        let is_silent = |seat: Seat| seats.contains(&seat) && !self.cores.contains_key(&seat);
        let present =
            self.tablets(topology).filter(|(_, it)| !it.wanted.first().is_some_and(|first| is_silent(first.seat)));
        if present.count() >= fit().count() || topology.missing_tablets(self.pool).is_empty() {
            return None;
        }
        let has_room = |seat: Seat| topology.places_at(seat).count() < REPLICAS_PER_CORE_MAX;
        let first =
            fit().filter(|seat| has_room(*seat)).min_by_key(|seat| (self.firsts(topology, *seat), self.cores[seat]));
        let mut seats = vec![first?];
        let nodes = BTreeSet::from_iter(topology.usable_seats().into_iter().map(|seat| seat.node));
        // Rows must not move to a tablet that has fewer replicas than it could have.
        while seats.len() < self.pool.copies.map_or(topology.default_copies(), usize::from).min(nodes.len()) {
            let is_free = |seat: Seat| seats.iter().all(|taken| taken.node != seat.node) && has_room(seat);
            let next = self.least_crowded(topology, seats.iter().map(|taken| taken.node), is_free)?;
            seats.push(next);
        }
        Some(SpreadChange::AddTablet { pool: self.pool, seats })
    }

    /// A tablet that the pool can do without: one that was merged away, or one of those that share a core.
    fn surplus(&self, topology: &Topology, cores: usize) -> Option<SpreadChange> {
        let is_too_many = topology.open_tablets(self.pool).len() > cores.max(1);
        let spare = self.tablets(topology).filter(|(id, tablet)| {
            (is_too_many || tablet.partitions == 0) && !tablet.is_pinned && !topology.is_reshaped(**id)
        });
        let sharing = |tablet: &Tablet| tablet.wanted.first().map(|first| self.firsts(topology, first.seat));
        let (id, _) = spare.max_by_key(|(_, tablet)| (tablet.partitions == 0, sharing(tablet)))?;
        (!topology.open_tablets(self.pool).is_empty()).then_some(SpreadChange::RetireTablet(*id))
    }

    /// A tablet of the default pool to cut in two, if there are too few for all cores to have work, or to merge with another if there are far too
    /// many; one at a time. A new one begins where there is least.
    fn reshape(&self, topology: &Topology) -> Option<Change> {
        let with_tables = self.tablets(topology).filter(|(_, tablet)| tablet.partitions > 0);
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
    fn even_out(&self, topology: &Topology, silent: &BTreeSet<NodeId>) -> Option<Change> {
        let nodes: BTreeSet<NodeId> = self.cores.keys().map(|seat| seat.node).collect();
        let mut sizes = Vec::from_iter(nodes.iter().map(|node| (*node, self.of_node(*node))));
        sizes.sort_by_key(|(_, (replicas, cores))| replicas * 1000 / cores);
        // Zones or anchors may hold all replicas of the fullest node, so the others are tried too.
        let between_nodes = sizes.iter().rev().find_map(|&(from, (many, many_cores))| {
            let lighter =
                sizes.iter().filter(|(_, (few, cores))| (few + 1) * many_cores <= many.saturating_sub(1) * cores);
            let mut targets = lighter.map(|(to, _)| *to).filter(|to| !self.short_of_space.contains(to));
            targets.find_map(|to| self.movable(topology, silent, |seat| seat.node == from, |seat| seat.node == to))
        });
        between_nodes.or_else(|| {
            nodes.difference(&self.short_of_space).find_map(|node| {
                let own = || self.cores.iter().filter(|(seat, _)| seat.node == *node);
                let (least, most) = (own().min_by_key(|(_, count)| **count)?, own().max_by_key(|(_, count)| **count)?);
                let is_uneven = least.1 + 2 <= *most.1;
                is_uneven.then(|| self.movable(topology, silent, |seat| seat == *most.0, |seat| seat == *least.0))?
            })
        })
    }

    /// A replica of the fullest core among `from` that can go to the emptiest among `to`; a follower if possible.
    fn movable(
        &self,
        topology: &Topology,
        silent: &BTreeSet<NodeId>,
        from: impl Fn(Seat) -> bool,
        to: impl Fn(Seat) -> bool,
    ) -> Option<Change> {
        let settled =
            self.tablets(topology).filter(|(_, it)| !it.is_moving() && !it.is_pinned && can_change(it, silent));
        let replicas = settled.flat_map(|(id, tablet)| tablet.wanted.iter().map(move |place| (*id, tablet, place)));
        let candidates = replicas.filter(|(_, _, place)| from(place.seat)).filter_map(|(id, tablet, place)| {
            let keeps_anchor = |seat: Seat| tablet.anchor != Some(place.seat.node) || seat.node == place.seat.node;
            let keeps_zones = |seat: Seat| zones::allows_move(topology, tablet, place.seat.node, seat.node);
            let seat = self.lightest(|seat| {
                to(seat) && may_take(tablet, place, seat) && keeps_anchor(seat) && keeps_zones(seat)
            })?;
            let rank = (self.cores.get(&place.seat).copied(), tablet.wanted.first() != Some(place));
            Some((rank, std::cmp::Reverse(id), place.seat, seat))
        });
        let (_, std::cmp::Reverse(tablet), from, to) = candidates.max()?;
        Some(Change::Move { tablet, from, to })
    }
}
