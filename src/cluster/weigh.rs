//! Balancing by measurements: free disk space, and the bytes and operations of each core.
//!
//! It cannot fight the planner, which counts replicas and leaders: a swap leaves all counts as they are, and a node that sheds
//! replicas is first marked in the topology. It cannot fight itself either. A swap must leave both cores clearly below the pressure
//! of the busier one, and a node loses its mark only with far more space than shedding frees.

use super::{Change, Mode, Seat, SpreadChange, Tablet, Topology, plan::is_in_flight, zones};
use crate::base::ids::{NodeId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

/// A core is relieved above so many times the mean.
const TOLERANCE: f64 = 1.25;
/// What a swap may leave of the busier core's pressure. The margin absorbs noise in the measurements.
const PRESSURE_LEFT_MAX: f64 = 0.94;
/// Operations a second by which a core may always exceed the mean.
const OPS_SLACK: f64 = 50.0;
/// Swaps are sought among so many of the busiest cores, and as many of the least busy.
const CANDIDATES_MAX: usize = 16;
/// A node is short of space below a tenth of what it can use, or below this.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// What was measured.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// The size of each tablet's largest replica.
    pub bytes: BTreeMap<TabletId, u64>,
    /// Reads and writes by key in a second.
    pub ops: BTreeMap<TabletId, u64>,
    /// Of the nodes whose file systems tell it.
    pub free_bytes: BTreeMap<NodeId, u64>,
    /// The members that have not answered.
    pub silent: BTreeSet<NodeId>,
}

/// The change that the measurements call for, if any. Only a lack of space counts unless `may_swap` is set.
pub fn weigh(topology: &Topology, usage: &Usage, may_swap: bool) -> Option<Change> {
    let scale = Scale::new(topology, usage);
    let short = BTreeSet::from_iter(topology.members.keys().copied().filter(|node| scale.is_short(*node)));
    if short != topology.spread.short_of_space {
        return Some(Change::Spread(SpreadChange::ShortOfSpace(short)));
    }
    // Measurements do not show the effect of a move before it has ended.
    if topology.is_balancing_paused() || topology.tablets.values().any(|tablet| is_in_flight(tablet, &usage.silent)) {
        return None;
    }
    let may_swap = may_swap && !topology.spread.is_due() && !topology.is_reshaping();
    short.iter().find_map(|node| scale.shed(*node)).or_else(|| may_swap.then(|| scale.swap())?)
}

/// The changes by which the first core gives its part in the first tablet to the second core, and takes that one's part in the
/// second tablet. `None` if that would change a count of replicas or leaders, or break a rule of placement.
pub(super) fn swap_steps(topology: &Topology, ids: [TabletId; 2], [from, to]: [Seat; 2]) -> Option<[Change; 2]> {
    let step = |id: TabletId, from: Seat, to: Seat| {
        let tablet = topology.tablets.get(&id).filter(|tablet| is_movable(id, tablet))?;
        let at = tablet.wanted.iter().position(|place| place.seat == from)?;
        let leads = at == 0 && tablet.mode != Mode::Multi;
        // A leader-follower tablet stays where a failover has put it.
        let may_lead = tablet.mode == Mode::Raft && zones::may_lead(topology, tablet, to.node);
        if tablet.anchor == Some(from.node) || (leads && !may_lead) {
            return None;
        }
        if tablet.wanted.iter().any(|place| place.seat == to) {
            return leads.then_some(((tablet.pool, leads, false), Change::Lead { tablet: id, node: to.node }));
        }
        may_move(topology, tablet, from, to)
            .then_some(((tablet.pool, leads, true), Change::Move { tablet: id, from, to }))
    };
    let ((kind, give), (other_kind, take)) = (step(ids[0], from, to)?, step(ids[1], to, from)?);
    (kind == other_kind && from != to).then_some([give, take])
}

fn is_movable(id: TabletId, tablet: &Tablet) -> bool {
    id != TabletId::FIRST_REPLICATED && !tablet.is_moving() && !tablet.is_pinned && !tablet.is_surplus
}

fn may_move(topology: &Topology, tablet: &Tablet, from: Seat, to: Seat) -> bool {
    tablet.places().all(|place| place.seat.node != to.node || place.seat == from)
        && zones::allows_move(topology, tablet, from.node, to.node)
}

/// Bytes, and operations a second.
type Weight = [f64; 2];

/// The measurements by core and by node.
struct Scale<'a> {
    topology: &'a Topology,
    usage: &'a Usage,
    /// The cores that answer and may have replicas.
    cores: BTreeMap<Seat, Weight>,
    /// The free bytes below which each node is short of space.
    reserves: BTreeMap<NodeId, u64>,
}

impl<'a> Scale<'a> {
    fn new(topology: &'a Topology, usage: &'a Usage) -> Scale<'a> {
        let seats = topology.usable_seats().into_iter().filter(|seat| !usage.silent.contains(&seat.node));
        let mut scale =
            Scale { topology, usage, cores: seats.map(|seat| (seat, [0.0; 2])).collect(), reserves: BTreeMap::new() };
        let mut capacities = usage.free_bytes.clone();
        for (id, tablet) in &topology.tablets {
            for place in &tablet.wanted {
                let [bytes, ops] = scale.weight(*id, place.seat);
                scale.cores.entry(place.seat).and_modify(|sum| *sum = [sum[0] + bytes, sum[1] + ops]);
                capacities.entry(place.seat.node).and_modify(|sum| *sum = sum.saturating_add(bytes as u64));
            }
        }
        // Moves gain nothing if all nodes are about as full.
        let most_free = usage.free_bytes.values().copied().max().unwrap_or(0);
        let reserve = |capacity: u64| (capacity / 10).max(FREE_BYTES_MIN).min(most_free / 4);
        scale.reserves = capacities.into_iter().map(|(node, capacity)| (node, reserve(capacity))).collect();
        scale
    }

    fn bytes(&self, id: TabletId) -> u64 {
        self.usage.bytes.get(&id).copied().unwrap_or(0)
    }

    /// What a replica costs its core. The leader serves a tablet's operations, or every replica if it has none.
    fn weight(&self, id: TabletId, seat: Seat) -> Weight {
        let serves = self.topology.is_multi(id) || self.topology.places(id).next().is_some_and(|it| it.seat == seat);
        [self.bytes(id), self.usage.ops.get(&id).copied().filter(|_| serves).unwrap_or(0)].map(|it| it as f64)
    }

    /// A node's free bytes and its reserve.
    fn space(&self, node: NodeId) -> Option<(u64, u64)> {
        Some((*self.usage.free_bytes.get(&node)?, *self.reserves.get(&node)?))
    }

    fn is_short(&self, node: NodeId) -> bool {
        let was_short = self.topology.spread.short_of_space.contains(&node);
        let largest = self.usage.bytes.values().copied().max().unwrap_or(0);
        match self.space(node) {
            Some((free, reserve)) if was_short => free.saturating_sub(largest) < 2 * reserve,
            Some((free, reserve)) => free < reserve,
            None => was_short,
        }
    }

    fn has_room(&self, node: NodeId, id: TabletId) -> bool {
        !self.topology.spread.short_of_space.contains(&node)
            && self.space(node).is_none_or(|(free, reserve)| free.saturating_sub(self.bytes(id)) > 2 * reserve)
    }

    /// The tablets with a replica on a core that can move now.
    fn movable_at(&self, seat: Seat) -> Vec<(TabletId, &'a Tablet)> {
        let answers = |tablet: &Tablet| tablet.places().all(|place| !self.usage.silent.contains(&place.seat.node));
        let here = self.topology.places_at(seat).map(|(id, tablet, _)| (id, tablet));
        here.filter(|(id, tablet)| is_movable(*id, tablet) && answers(tablet)).collect()
    }

    /// Moves the largest replica that fits elsewhere from a node that is below its reserve, to the node with the most space.
    fn shed(&self, node: NodeId) -> Option<Change> {
        self.space(node).filter(|(free, reserve)| free < reserve)?;
        let own = self.cores.keys().copied().filter(|seat| seat.node == node);
        let replicas =
            own.flat_map(|from| self.movable_at(from).into_iter().map(move |(id, tablet)| (id, tablet, from)));
        let moves = replicas.filter(|(_, tablet, _)| tablet.anchor != Some(node)).filter_map(|(id, tablet, from)| {
            let fits = |to: Seat| self.has_room(to.node, id) && may_move(self.topology, tablet, from, to);
            let targets = self.cores.iter().filter(|(to, _)| fits(**to));
            let (to, _) =
                targets.max_by_key(|(to, weight)| (self.space(to.node), std::cmp::Reverse(weight[0] as u64)))?;
            Some((self.bytes(id), id, from, *to))
        });
        moves.max().filter(|(bytes, ..)| *bytes > 0).map(|(_, tablet, from, to)| Change::Move { tablet, from, to })
    }

    /// The best swap for the core with the highest pressure that one relieves.
    fn swap(&self) -> Option<Change> {
        let slack = [self.topology.settings.split_bytes() as f64, OPS_SLACK];
        let limits = [0, 1].map(|at| {
            let mean = self.cores.values().map(|weight| weight[at]).sum::<f64>() / self.cores.len().max(1) as f64;
            (mean * TOLERANCE).max(mean + slack[at])
        });
        let mut cores = Vec::from_iter(self.cores.iter().map(|(seat, weight)| (pressure(*weight, limits), *seat)));
        cores.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut overloaded = cores.iter().take_while(|(before, _)| *before > 1.0).take(CANDIDATES_MAX);
        overloaded.find_map(|&(before, from)| {
            let targets = cores.iter().rev().take(CANDIDATES_MAX);
            let swaps = targets.flat_map(|(_, to)| self.swaps([from, *to], limits));
            let useful = swaps.filter(|swap| swap.pressure <= before * PRESSURE_LEFT_MAX);
            let best = useful.min_by(|a, b| a.copies_rows.cmp(&b.copies_rows).then(a.pressure.total_cmp(&b.pressure)));
            best.map(|swap| Change::Spread(swap.change))
        })
    }

    /// All swaps that two cores can make.
    fn swaps(&self, seats: [Seat; 2], limits: Weight) -> Vec<Swap> {
        let ([from, to], [given, taken]) = (seats, seats.map(|seat| self.movable_at(seat)));
        let pairs = given.iter().flat_map(|(give, _)| taken.iter().map(move |(take, _)| [*give, *take]));
        let swaps = pairs.filter_map(|tablets| {
            let copies_rows = matches!(swap_steps(self.topology, tablets, seats)?, [Change::Move { .. }, _]);
            if copies_rows && !(self.has_room(to.node, tablets[0]) && self.has_room(from.node, tablets[1])) {
                return None;
            }
            let (give, take) = (self.weight(tablets[0], from), self.weight(tablets[1], to));
            let shift = [if copies_rows { give[0] - take[0] } else { 0.0 }, give[1] - take[1]];
            let after =
                |seat: Seat, sign: f64| pressure([0, 1].map(|at| self.cores[&seat][at] + sign * shift[at]), limits);
            let change = SpreadChange::Swap { tablets, seats };
            Some(Swap { change, copies_rows, pressure: after(from, -1.0).max(after(to, 1.0)) })
        });
        swaps.collect()
    }
}

/// A possible swap, and the higher of the two cores' pressures after it.
struct Swap {
    change: SpreadChange,
    copies_rows: bool,
    pressure: f64,
}

/// Above 1 if a core has too many bytes or operations.
fn pressure(weight: Weight, limits: Weight) -> f64 {
    (weight[0] / limits[0]).max(weight[1] / limits[1])
}
