//! Balancing by measurements: free disk space, and the bytes and operations of each core.
//!
//! It cannot fight the planner, which counts replicas and leaders: a swap leaves all counts as they are, and a node that sheds
//! replicas is first marked in the topology. It cannot fight itself either. A swap must clearly lower one pressure and raise no
//! other near it, and a node loses its mark only with far more space than shedding frees.

use super::{Change, Mode, Pool, Seat, SpreadChange, Tablet, Topology, plan::is_in_flight, zones};
use crate::base::ids::{NodeId, TabletId};
use std::collections::{BTreeMap, BTreeSet};

/// A core is relieved above so many times the mean.
const TOLERANCE: f64 = 1.25;
/// What a swap may leave of the pressure that it relieves. The margin absorbs noise in the measurements.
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

/// One core's part in a tablet goes to another core.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    tablet: TabletId,
    pool: Pool,
    from: Seat,
    to: Seat,
    leads: bool,
    /// The other core has no replica yet.
    copies_rows: bool,
}

impl Handover {
    /// `None` if the first core has nothing to give, or a rule of placement forbids it.
    fn of(topology: &Topology, id: TabletId, [from, to]: [Seat; 2]) -> Option<Handover> {
        let tablet = topology.tablets.get(&id).filter(|tablet| is_movable(id, tablet))?;
        let at = tablet.wanted.iter().position(|place| place.seat == from)?;
        let leads = at == 0 && tablet.mode != Mode::Multi;
        // A leader-follower tablet stays where a failover has put it.
        let may_lead = tablet.mode == Mode::Raft && zones::may_lead(topology, tablet, to.node);
        if from == to || tablet.anchor == Some(from.node) || (leads && !may_lead) {
            return None;
        }
        let copies_rows = tablet.wanted.iter().all(|place| place.seat != to);
        let is_possible = if copies_rows { may_move(topology, tablet, from, to) } else { leads };
        is_possible.then_some(Handover { tablet: id, pool: tablet.pool, from, to, leads, copies_rows })
    }

    pub(super) fn change(self) -> Change {
        match self.copies_rows {
            true => Change::Move { tablet: self.tablet, from: self.from, to: self.to },
            false => Change::Lead { tablet: self.tablet, node: self.to.node },
        }
    }
}

/// The handovers of a [`SpreadChange::Swap`]. `None` if one is not possible, or if they would change a count.
pub(super) fn swap_steps(
    topology: &Topology,
    ids: [TabletId; 2],
    follower: Option<TabletId>,
    [from, to]: [Seat; 2],
) -> Option<Vec<Handover>> {
    let (give, take) = (Handover::of(topology, ids[0], [from, to])?, Handover::of(topology, ids[1], [to, from])?);
    let back = if give.copies_rows { [to, from] } else { [from, to] };
    with_equal_counts(give, take, follower.and_then(|id| Handover::of(topology, id, back)))
}

/// Two opposite handovers, if they leave both cores as many leaders and replicas of their pool as before. If only one of them moves
/// a replica, one of `followers` goes the other way. Without that, cores whose tablets overlap in a cycle could swap no leaders.
fn with_equal_counts(
    give: Handover,
    take: Handover,
    followers: impl IntoIterator<Item = Handover>,
) -> Option<Vec<Handover>> {
    if (give.pool, give.leads) != (take.pool, take.leads) {
        return None;
    }
    if give.copies_rows == take.copies_rows {
        return Some(vec![give, take]);
    }
    let gaining = if give.copies_rows { give.to } else { take.to };
    let back = followers.into_iter().find(|it| it.from == gaining && it.pool == give.pool && !it.leads)?;
    Some(vec![give, take, back])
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

    /// The best swap against the highest pressure that one relieves. A core's pressures are its bytes and its operations, each as a
    /// multiple of the limit.
    fn swap(&self) -> Option<Change> {
        let slack = [self.topology.settings.split_bytes() as f64, OPS_SLACK];
        let limits = [0, 1].map(|at| {
            let mean = self.cores.values().map(|weight| weight[at]).sum::<f64>() / self.cores.len().max(1) as f64;
            (mean * TOLERANCE).max(mean + slack[at])
        });
        let all = self.cores.iter().flat_map(|(seat, weight)| [0, 1].map(|at| (weight[at] / limits[at], *seat, at)));
        let mut pressures = Vec::from_iter(all);
        pressures.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut overloaded = pressures.iter().take_while(|(before, ..)| *before > 1.0).take(CANDIDATES_MAX);
        overloaded.find_map(|&(before, from, measure)| {
            let targets = pressures.iter().rev().filter(|(.., at)| *at == measure).take(CANDIDATES_MAX);
            let swaps = targets.flat_map(|(_, to, _)| self.swaps([from, *to]));
            let rated = swaps.map(|steps| {
                let copies = steps.iter().filter(|step| step.copies_rows).count();
                (copies, self.pressure_after(&steps, measure, limits), steps)
            });
            let useful = rated.filter(|(_, after, _)| *after <= before * PRESSURE_LEFT_MAX);
            let (.., steps) = useful.min_by(|one, other| one.0.cmp(&other.0).then(one.1.total_cmp(&other.1)))?;
            let (tablets, follower) = ([steps[0].tablet, steps[1].tablet], steps.get(2).map(|step| step.tablet));
            Some(Change::Spread(SpreadChange::Swap { tablets, follower, seats: [from, steps[0].to] }))
        })
    }

    /// All swaps that two cores can make, each beginning with what the first gives.
    fn swaps(&self, [from, to]: [Seat; 2]) -> Vec<Vec<Handover>> {
        let [given, taken] = [[from, to], [to, from]].map(|seats| {
            let all =
                self.movable_at(seats[0]).into_iter().filter_map(|(id, _)| Handover::of(self.topology, id, seats));
            let mut possible = Vec::from_iter(all.filter(|it| !it.copies_rows || self.has_room(it.to.node, it.tablet)));
            // A follower that only evens out the counts should be small.
            possible.sort_by_key(|it| self.bytes(it.tablet));
            possible
        });
        let pairs = given.iter().flat_map(|give| taken.iter().map(move |take| (*give, *take)));
        pairs.filter_map(|(give, take)| with_equal_counts(give, take, given.iter().chain(&taken).copied())).collect()
    }

    /// The highest of the pressures that a swap raises, and of the one that it is to relieve on its first core.
    fn pressure_after(&self, steps: &[Handover], relieved: usize, limits: Weight) -> f64 {
        let (from, to, mut shift): (Seat, Seat, Weight) = (steps[0].from, steps[0].to, [0.0; 2]);
        for step in steps {
            let [bytes, ops] = self.weight(step.tablet, step.from);
            let sign = if step.from == from { 1.0 } else { -1.0 };
            shift = [shift[0] + if step.copies_rows { sign * bytes } else { 0.0 }, shift[1] + sign * ops];
        }
        let raised = (0..2).filter(|at| shift[*at] != 0.0).map(|at| {
            let gaining = if shift[at] > 0.0 { to } else { from };
            (self.cores[&gaining][at] + shift[at].abs()) / limits[at]
        });
        raised.fold((self.cores[&from][relieved] - shift[relieved]) / limits[relieved], f64::max)
    }
}
