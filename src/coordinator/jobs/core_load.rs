//! Attributes the operations on partitions to the cores that serve them.

use super::load::Load;
use crate::{
    base::ids::{Seat, ShardId, TabletId},
    cluster::{Mode, Topology},
};
use std::collections::BTreeMap;

/// The cores that are meant to have work.
pub(super) fn working_cores(topology: &Topology) -> impl Iterator<Item = Seat> {
    topology.members.iter().filter(|(_, member)| !member.is_leaving).flat_map(|(&node, member)| {
        (0..member.cores.saturating_sub(member.draining)).map(move |core| Seat { node, core: ShardId(core) })
    })
}

/// The operations of each core, once no move is pending.
pub struct CoreLoads<'a> {
    topology: &'a Topology,
    ops: BTreeMap<Seat, f64>,
}

impl<'a> CoreLoads<'a> {
    pub fn of<'b>(topology: &'a Topology, loads: impl IntoIterator<Item = &'b Load>) -> CoreLoads<'a> {
        let mut cores = CoreLoads { topology, ops: working_cores(topology).map(|seat| (seat, 0.0)).collect() };
        for load in loads {
            for (partition, ops) in load.keyspace.partitions().iter().zip(&load.ops).filter(|(_, ops)| **ops > 0) {
                cores.add(partition.destination(), *ops as f64);
            }
        }
        cores
    }

    /// The cores that serve a tablet, each with its share: the leader, or all multi-leader replicas.
    fn shares(&self, id: TabletId) -> Vec<(Seat, f64)> {
        let Some(tablet) = self.topology.tablets.get(&id) else { return Vec::new() };
        let count = if tablet.mode == Mode::Multi { tablet.wanted.len() } else { 1 };
        tablet.wanted.iter().take(count).map(|place| (place.seat, 1.0 / count as f64)).collect()
    }

    fn add(&mut self, tablet: TabletId, ops: f64) {
        for (seat, share) in self.shares(tablet) {
            *self.ops.entry(seat).or_default() += share * ops;
        }
    }

    fn of_core(&self, seat: Seat) -> f64 {
        self.ops.get(&seat).copied().unwrap_or(0.0)
    }

    /// Accounts for a planned move.
    pub fn shift(&mut self, source: TabletId, target: TabletId, ops: f64) {
        self.add(source, -ops);
        self.add(target, ops);
    }

    pub fn mean(&self) -> f64 {
        self.ops.values().sum::<f64>() / self.ops.len().max(1) as f64
    }

    /// The operations of the busiest core that serves a tablet.
    pub fn peak(&self, tablet: TabletId) -> f64 {
        self.shares(tablet).into_iter().map(|(seat, _)| self.of_core(seat)).fold(0.0, f64::max)
    }

    /// The operations whose move between two tablets minimises the sum of the squares of all cores' loads. That is half the
    /// difference between two leaders, and nothing if the same cores serve both.
    pub fn surplus(&self, source: TabletId, target: TabletId) -> f64 {
        let mut relief: BTreeMap<Seat, f64> = self.shares(source).into_iter().collect();
        for (seat, share) in self.shares(target) {
            *relief.entry(seat).or_default() -= share;
        }
        let norm: f64 = relief.values().map(|share| share * share).sum();
        let excess: f64 = relief.iter().map(|(seat, share)| share * self.of_core(*seat)).sum();
        if norm > 0.0 { excess / norm } else { 0.0 }
    }
}
