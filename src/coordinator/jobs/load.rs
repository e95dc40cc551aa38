//! The load of a keyspace's partitions, summed over the cores that have coordinated the operations, and what follows from it.

use crate::{
    base::ids::{KeyspaceId, Seat, TableId},
    catalog::{Catalog, Keyspace, ReplicationMode},
    cluster::{
        Topology,
        proto::{LoadReport, OpsFilter, Proto},
    },
    coordinator::state::{
        shared::Core,
        status::report::{ANSWER_MAX, ask_all_cores},
    },
    kv::DistinctKeys,
    rpc::calls,
};
use std::{collections::BTreeMap, sync::Arc};

/// Fewer operations are not compared with those of other cores.
const COMPARED_OPS_MIN: u64 = 200;

/// When a partition is hot: above `threshold` times the mean number of operations, on at least `min_keys` partition keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HotRule {
    pub threshold: f64,
    pub min_keys: u64,
}

impl Default for HotRule {
    fn default() -> HotRule {
        HotRule { threshold: 2.0, min_keys: 2 }
    }
}

/// When a partition is cold: below `threshold` times the mean number of operations, on at most `max_keys` partition keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ColdRule {
    pub threshold: f64,
    pub max_keys: u64,
}

impl Default for ColdRule {
    fn default() -> ColdRule {
        ColdRule { threshold: 0.5, max_keys: 1 }
    }
}

/// The operations by key in one version of a keyspace.
pub struct Load {
    pub keyspace: Arc<Keyspace>,
    /// By pid.
    pub ops: Vec<u64>,
    pub keys: Vec<DistinctKeys>,
    /// Sampled positions, with the operations that each stands for.
    pub samples: BTreeMap<Vec<u8>, u64>,
}

/// The load that one table, or all, put on their keyspaces, as far as the cores answer. Unused keyspaces are left out.
pub async fn collect(core: &Core, catalog: &Catalog, table: Option<TableId>) -> BTreeMap<KeyspaceId, Load> {
    gather(core, catalog, filter(table)).await.0
}

/// The load since the last call, without the numbers of keys, and the cores that have not answered.
pub(super) async fn end_interval(core: &Core, catalog: &Catalog) -> (BTreeMap<KeyspaceId, Load>, Vec<Seat>) {
    gather(core, catalog, Proto(OpsFilter { table: None, ends_interval: true })).await
}

async fn gather(core: &Core, catalog: &Catalog, filter: Proto<OpsFilter>) -> (BTreeMap<KeyspaceId, Load>, Vec<Seat>) {
    let (topology, mut loads) = (core.shard.control().topology(), BTreeMap::new());
    let replies = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetLoad { filter: filter.clone() }).await;
    let silent = replies.iter().filter(|(_, reply)| reply.is_none()).map(|(seat, _)| *seat).collect();
    for Proto(LoadReport { partitions, samples }) in replies.into_iter().filter_map(|(_, reply)| reply) {
        let keyspace_of = |table: u32| catalog.keyspace(catalog.table(TableId(table))?.keyspace);
        for partition in partitions {
            let Some(keyspace) = keyspace_of(partition.table) else { continue };
            let load = loads.entry(keyspace.id).or_insert_with(|| Load::idle(keyspace.clone()));
            let pid = keyspace.pid_at(&partition.start);
            load.ops[pid] += partition.ops;
            load.keys[pid].merge(&partition.key_hashes);
        }
        for sample in samples {
            if let Some(load) = keyspace_of(sample.table).and_then(|keyspace| loads.get_mut(&keyspace.id)) {
                *load.samples.entry(sample.position.to_vec()).or_default() += sample.weight;
            }
        }
        core.shard.env().yield_if_needed().await;
    }
    (loads, silent)
}

/// Has every core that answers forget the operations on one table, or on all.
pub async fn reset(core: &Core, table: Option<TableId>) {
    let topology = core.shard.control().topology();
    ask_all_cores(core, &topology, ANSWER_MAX, || calls::ResetOps { filter: filter(table) }).await;
}

/// Selects one table, or all.
pub fn filter(table: Option<TableId>) -> Proto<OpsFilter> {
    Proto(OpsFilter { table: table.map(|table| table.0), ends_interval: false })
}

impl Load {
    /// No operations.
    pub fn idle(keyspace: Arc<Keyspace>) -> Load {
        let count = keyspace.partitions().len();
        Load { keyspace, ops: vec![0; count], keys: vec![DistinctKeys::default(); count], samples: BTreeMap::new() }
    }

    /// The operations of the mean partition.
    pub(super) fn mean(&self) -> f64 {
        self.ops.iter().sum::<u64>() as f64 / self.ops.len() as f64
    }

    /// The hot partitions, ascending.
    pub fn hot(&self, rule: HotRule) -> Vec<usize> {
        let limit = rule.threshold * self.mean();
        let is_hot = |pid: &usize| self.ops[*pid] as f64 > limit && self.keys[*pid].count() >= rule.min_keys;
        (0..self.ops.len()).filter(is_hot).collect()
    }

    /// The same, but one or two partitions are also compared with the mean core: they are never above twice their own mean.
    pub fn hot_in(&self, topology: &Topology, rule: HotRule) -> Vec<usize> {
        let (hot, cores) = (self.hot(rule), super::core_load::working_cores(topology).count());
        if self.ops.len() > 2 || self.ops.len() >= cores || !self.may_spread() {
            return hot;
        }
        let limit = (rule.threshold * self.ops.iter().sum::<u64>() as f64 / cores as f64).max(COMPARED_OPS_MIN as f64);
        let is_hot = |pid: &usize| self.ops[*pid] as f64 >= limit && self.keys[*pid].count() >= rule.min_keys;
        (0..self.ops.len()).filter(|pid| hot.contains(pid) || is_hot(pid)).collect()
    }

    /// Whether the keyspace may get another tablet unasked. In a leader-follower table that has only one, every transaction
    /// commits without waiting for the followers.
    pub(super) fn may_spread(&self) -> bool {
        self.keyspace.replication.mode != ReplicationMode::Leader || self.keyspace.only_tablet().is_none()
    }

    /// Pairs of adjacent cold partitions, none of which is in two pairs.
    pub fn cold_pairs(&self, rule: ColdRule) -> Vec<[usize; 2]> {
        let (limit, partitions) = (rule.threshold * self.mean(), self.keyspace.partitions());
        let is_merging = |pid: usize| partitions[pid..].iter().take(2).any(|partition| partition.is_merging);
        let is_cold = |pid: usize| (self.ops[pid] as f64) < limit && self.keys[pid].count() <= rule.max_keys;
        let mut pairs: Vec<[usize; 2]> = Vec::new();
        for pair in (1..partitions.len()).map(|upper| [upper - 1, upper]) {
            let is_taken = pairs.last().is_some_and(|last| last[1] == pair[0]);
            if !is_taken && pair.iter().all(|pid| is_cold(*pid) && !is_merging(*pid)) {
                pairs.push(pair);
            }
        }
        pairs
    }

    /// The bound that divides a partition's operations most evenly. `None` if the sample has fewer than two of its positions.
    pub fn middle(&self, pid: usize) -> Option<Vec<u8>> {
        self.quantile(pid, 0.5)
    }

    /// The same for the bound that has most nearly this share of the operations below it.
    pub(super) fn quantile(&self, pid: usize, share: f64) -> Option<Vec<u8>> {
        let all: u64 = self.samples_of(pid).map(|(_, weight)| weight).sum();
        let (twice_wanted, mut below) = ((2.0 * share * all as f64) as u64, 0);
        let errors = self.samples_of(pid).map(|(position, weight)| {
            let error = twice_wanted.abs_diff(2 * below);
            below += weight;
            (error, position)
        });
        errors.skip(1).min().map(|(_, position)| position.to_vec())
    }

    /// The share of a partition's operations that are below a bound.
    pub(super) fn share_below(&self, pid: usize, bound: &[u8]) -> f64 {
        let all: u64 = self.samples_of(pid).map(|(_, weight)| weight).sum();
        let below: u64 = self.samples_of(pid).take_while(|(at, _)| *at < bound).map(|(_, weight)| weight).sum();
        below as f64 / all.max(1) as f64
    }

    fn samples_of(&self, pid: usize) -> impl Iterator<Item = (&[u8], u64)> {
        let (start, end) = (&self.keyspace.partitions()[pid].start, self.keyspace.end_of(pid));
        let from_start = self.samples.range(start.clone()..).map(|(position, weight)| (position.as_slice(), *weight));
        from_start.take_while(move |(position, _)| end.is_none_or(|end| *position < end))
    }
}
