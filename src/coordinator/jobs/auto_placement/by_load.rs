//! Relieves the cores that serve too many operations: first of whole tables and partitions, and only then by splits.
//!
//! Each move lowers the sum of the squares of the cores' loads, so a steady load causes only a few. What has moved is pinned until it
//! has been cold for long, and then its size decides again. One hot key or ascending keys cause no split.

use super::{
    Reports, Streaks,
    layout::{Layout, Part, PartitionKey, core_of},
    per_second,
};
use crate::{
    base::ids::Seat,
    catalog::{Catalog, repartition},
    cluster::{Topology, proto::WeightedPosition},
    coordinator::jobs::{
        core_load::working_cores,
        load_splits::{BOUNDS_PER_CORE_MAX, HOT_CORE_RATIO, HOT_INTERVALS, OVERSHOOT_MAX, STEADY_SHARES},
    },
    txn::even_pieces,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A hot core is relieved down to the mean, but not below this share of `auto-split-ops`: spreading costs hops.
const GOAL_SHARE_MIN: f64 = 0.25;
/// The least share of that goal that is worth the move of a whole table or partition, and a split.
const MOVED_SHARE_MIN: f64 = 0.02;
const SPLIT_SHARE_MIN: f64 = 0.1;
const SAMPLES_PER_PIECE_MIN: usize = 12;
/// The most cores that one round relieves.
const RELIEVED_CORES_MAX: usize = 32;
/// A partition is unpinned after so many rounds below this share of `auto-split-ops`.
const COLD_ROUNDS: u32 = 60;
const COLD_SHARE: f64 = 0.01;

#[derive(Clone, Copy)]
pub(super) struct Rule {
    /// The setting `auto-split-ops`.
    pub hot_ops: f64,
    /// See `Broken::SplitsMovingLoad`.
    pub ignores_drift: bool,
}

#[derive(Default)]
pub(super) struct History {
    hot: Streaks<Seat>,
    cold: Streaks<PartitionKey>,
    /// For how many rounds a position has divided the load of a partition.
    middles: BTreeMap<PartitionKey, (u32, Bytes)>,
}

/// The operations a second of the cores, on tables of any kind.
pub(super) struct Cores {
    /// Without the cores that rows are moving from or to, whose load is about to change.
    ops: BTreeMap<Seat, f64>,
    mean: f64,
}

impl Cores {
    pub fn of(catalog: &Catalog, topology: &Topology, reports: &Reports, layouts: &[Layout]) -> Cores {
        let rate = |core| reports.get(&core).map(|report| (core, per_second(report, report.ops as f64)));
        let mut ops = BTreeMap::from_iter(working_cores(topology).filter_map(rate));
        let mean = ops.values().sum::<f64>() / ops.len().max(1) as f64;
        let parts = layouts.iter().flat_map(|layout| &layout.parts);
        let planned = parts.filter_map(|part| Some([part.partition.tablet, part.partition.target?]));
        let pending = repartition::pending_moves(catalog).into_iter().map(|(_, source, target)| [source, target]);
        for core in planned.chain(pending).flatten().filter_map(|tablet| core_of(topology, tablet)) {
            ops.remove(&core);
        }
        Cores { ops, mean }
    }
}

/// Plans the changes of one round, for the keyspaces that have none yet.
pub(super) fn decide(rule: Rule, mut cores: Cores, layouts: &mut [Layout], history: &mut History) {
    let mut layouts = Vec::from_iter(layouts.iter_mut().filter(|layout| !layout.is_changed()));
    observe(rule, &mut layouts, history);
    history.hot.begin_round();
    let mut hot = Vec::from_iter(cores.ops.iter().map(|(core, ops)| (*core, *ops)));
    let hot_ops = rule.hot_ops.max(HOT_CORE_RATIO * cores.mean);
    hot.retain(|(core, ops)| *ops >= hot_ops && history.hot.extend(*core) >= HOT_INTERVALS);
    hot.sort_by(|one, other| other.1.total_cmp(&one.1));
    let goal = cores.mean.max(GOAL_SHARE_MIN * rule.hot_ops);
    for (source, ops) in hot.into_iter().take(RELIEVED_CORES_MAX) {
        let mut relief = Relief { cores: &mut cores.ops, source, ops, goal };
        relief.move_whole(&mut layouts);
        if relief.ops >= ops {
            relief.split(&mut layouts, history);
        }
        if relief.ops < ops {
            history.hot.now.remove(&source);
        }
    }
}

/// Unpins cold partitions, and notes whose load stays in place.
fn observe(rule: Rule, layouts: &mut [&mut Layout], history: &mut History) {
    history.cold.begin_round();
    let mut middles = std::mem::take(&mut history.middles);
    for layout in layouts {
        for pid in 0..layout.parts.len() {
            let part = &layout.parts[pid];
            if let [_, upper] = &even_pieces(&part.samples, 2)[..] {
                let earlier = middles.remove(&layout.key(pid));
                let steady = earlier.filter(|(_, middle)| divides(&part.samples, middle) || rule.ignores_drift);
                let (rounds, middle) = steady.unwrap_or_else(|| (0, upper.position.clone()));
                history.middles.insert(layout.key(pid), (rounds.saturating_add(1), middle));
            }
            let is_cold = part.is_pinned() && part.ops < COLD_SHARE * rule.hot_ops;
            if is_cold && history.cold.extend(layout.key(pid)) >= COLD_ROUNDS {
                layout.parts[pid].partition.is_split_by_load = false;
            }
        }
    }
}

fn weight(samples: &[WeightedPosition]) -> f64 {
    samples.iter().map(|sample| sample.weight).sum::<u64>() as f64
}

fn divides(samples: &[WeightedPosition], bound: &[u8]) -> bool {
    let below = &samples[..samples.partition_point(|sample| sample.position[..] < *bound)];
    STEADY_SHARES.contains(&(weight(below) / weight(samples)))
}

/// The moves off one hot core.
struct Relief<'a> {
    cores: &'a mut BTreeMap<Seat, f64>,
    source: Seat,
    /// What the core still serves, and what it should.
    ops: f64,
    goal: f64,
}

impl Relief<'_> {
    fn has(&self, part: &Part) -> bool {
        part.core == self.source && part.partition.target.is_none() && part.ops > 0.0
    }

    /// The least busy core that can take a part of a keyspace, and the load that would make it as busy as the source.
    fn target(&self, layout: &Layout) -> Option<(Seat, f64)> {
        let others = layout.cores().filter(|core| *core != self.source);
        let surpluses = others.filter_map(|core| Some((core, (self.ops - self.cores.get(&core)?) / 2.0)));
        surpluses.max_by(|one, other| one.1.total_cmp(&other.1))
    }

    /// Books a load on another core, if that is worth a move.
    fn shed(&mut self, layout: &Layout, ops: f64, share_min: f64) -> Option<Seat> {
        if self.ops - ops / 2.0 < self.goal || ops < share_min * self.goal {
            return None;
        }
        let (target, _) = self.target(layout).filter(|(_, surplus)| ops <= OVERSHOOT_MAX * surplus)?;
        self.ops -= ops;
        *self.cores.entry(target).or_default() += ops;
        Some(target)
    }

    /// Moves unsplit tables together with their unsplit indexes, and then partitions of the others. The busiest go first.
    fn move_whole(&mut self, layouts: &mut [&mut Layout]) {
        let mut units = BTreeMap::<_, (f64, Vec<(usize, usize)>)>::new();
        for (number, layout) in layouts.iter().enumerate() {
            for (pid, part) in layout.parts.iter().enumerate().filter(|(_, part)| part.core == self.source) {
                let partition = (layout.parts.len() > 1).then_some((number, pid));
                let (ops, members) = units.entry((partition, layout.table.id)).or_default();
                *ops += part.ops;
                members.push((number, pid));
            }
        }
        let mut units = Vec::from_iter(units.into_iter().map(|(key, (ops, members))| (key.0.is_some(), ops, members)));
        units.sort_by(|one, other| one.0.cmp(&other.0).then(other.1.total_cmp(&one.1)));
        // If one unit is most of the load, the move of small ones would only scatter them.
        let largest = units.iter().map(|(_, ops, _)| *ops).fold(0.0, f64::max);
        for (_, ops, members) in units.into_iter().filter(|(_, ops, _)| *ops >= SPLIT_SHARE_MIN * largest) {
            let Some(target) = self.shed(layouts[members[0].0], ops, MOVED_SHARE_MIN) else { continue };
            for (number, pid) in members {
                layouts[number].move_to(pid, target);
                layouts[number].parts[pid].partition.is_split_by_load = true;
            }
        }
    }

    /// Splits the busiest steady partition of each keyspace, as long as that helps.
    fn split(&mut self, layouts: &mut [&mut Layout], history: &History) {
        let mut busiest = Vec::from_iter(layouts.iter().enumerate().filter_map(|(number, layout)| {
            let is_steady = |pid| history.middles.get(&layout.key(pid)).is_some_and(|it| it.0 >= HOT_INTERVALS);
            let own = layout.parts.iter().enumerate().filter(|(pid, part)| self.has(part) && is_steady(*pid));
            own.map(|(pid, part)| (part.ops, number, pid)).max_by(|one, other| one.0.total_cmp(&other.0))
        }));
        busiest.sort_by(|one, other| other.0.total_cmp(&one.0));
        for (_, number, pid) in busiest {
            self.split_one(layouts[number], pid);
        }
    }

    fn split_one(&mut self, layout: &mut Layout, pid: usize) {
        let Some((_, surplus)) = self.target(layout).filter(|(_, surplus)| *surplus > 0.0) else { return };
        let (part, pinned) = (&layout.parts[pid], layout.parts.iter().filter(|part| part.is_pinned()).count());
        let room = (BOUNDS_PER_CORE_MAX * layout.cores().len()).saturating_sub(pinned).min(layout.room());
        let wanted = ((part.ops / surplus.min(self.goal)).round() as usize).max(2);
        let count = wanted.min(part.samples.len() / SAMPLES_PER_PIECE_MIN).min(room + 1);
        if count < 2 {
            return;
        }
        let (ops_per_weight, mut dealt) = (part.ops / weight(&part.samples), Vec::new());
        for piece in even_pieces(&part.samples, count).into_iter().rev() {
            dealt.push((self.shed(layout, piece.weight as f64 * ops_per_weight, SPLIT_SHARE_MIN), piece));
        }
        dealt.reverse();
        // Neighbours that stay together need no bound.
        dealt.dedup_by(|upper, lower| {
            lower.1.weight += if upper.0 == lower.0 { upper.1.weight } else { 0 };
            upper.0 == lower.0
        });
        let (targets, pieces): (Vec<Option<Seat>>, Vec<WeightedPosition>) = dealt.into_iter().unzip();
        if targets.iter().any(Option::is_some) {
            layout.parts[pid].partition.is_split_by_load = true;
            layout.cut(pid, &pieces);
            for (number, target) in targets.into_iter().enumerate() {
                layout.move_to(pid + number, target.unwrap_or(self.source));
            }
        }
    }
}
