//! The load of a keyspace's partitions, summed over the cores that have coordinated the operations, and what follows from it.

use crate::{
    base::ids::{KeyspaceId, TableId},
    catalog::{Catalog, Keyspace},
    cluster::proto::{LoadReport, OpsFilter, Proto},
    coordinator::state::{
        report::{ANSWER_MAX, ask_all_cores},
        shared::Core,
    },
    kv::DistinctKeys,
    rpc::calls,
};
use std::{collections::BTreeMap, sync::Arc};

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
    keys: Vec<DistinctKeys>,
    /// Sampled positions, with the operations that each stands for.
    samples: BTreeMap<Vec<u8>, u64>,
}

/// The load that one table, or all, put on their keyspaces, as far as the cores answer. Unused keyspaces are left out.
pub async fn collect(core: &Core, catalog: &Catalog, table: Option<TableId>) -> BTreeMap<KeyspaceId, Load> {
    let (topology, mut loads) = (core.shard.control().topology(), BTreeMap::new());
    let replies = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetLoad { filter: filter(table) }).await;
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
    loads
}

/// Has every core that answers forget the operations on one table, or on all.
pub async fn reset(core: &Core, table: Option<TableId>) {
    let topology = core.shard.control().topology();
    ask_all_cores(core, &topology, ANSWER_MAX, || calls::ResetOps { filter: filter(table) }).await;
}

/// Selects one table, or all.
pub fn filter(table: Option<TableId>) -> Proto<OpsFilter> {
    Proto(OpsFilter { table: table.map(|table| table.0) })
}

impl Load {
    /// No operations.
    pub fn idle(keyspace: Arc<Keyspace>) -> Load {
        let count = keyspace.partitions().len();
        Load { keyspace, ops: vec![0; count], keys: vec![DistinctKeys::default(); count], samples: BTreeMap::new() }
    }

    fn mean(&self) -> f64 {
        self.ops.iter().sum::<u64>() as f64 / self.ops.len() as f64
    }

    /// The hot partitions, ascending.
    pub fn hot(&self, rule: HotRule) -> Vec<usize> {
        let limit = rule.threshold * self.mean();
        let is_hot = |pid: &usize| self.ops[*pid] as f64 > limit && self.keys[*pid].count() >= rule.min_keys;
        (0..self.ops.len()).filter(is_hot).collect()
    }

    /// Pairs of adjacent cold partitions, none of which is in two pairs. `may_drop` is asked about the upper one's lower bound.
    pub fn cold_pairs(&self, rule: ColdRule, may_drop: impl Fn(usize) -> bool) -> Vec<[usize; 2]> {
        let (limit, partitions) = (rule.threshold * self.mean(), self.keyspace.partitions());
        let is_merging = |pid: usize| partitions[pid..].iter().take(2).any(|partition| partition.is_merging);
        let is_cold = |pid: usize| (self.ops[pid] as f64) < limit && self.keys[pid].count() <= rule.max_keys;
        let mut pairs: Vec<[usize; 2]> = Vec::new();
        for pair in (1..partitions.len()).map(|upper| [upper - 1, upper]) {
            let is_taken = pairs.last().is_some_and(|last| last[1] == pair[0]);
            if !is_taken && pair.iter().all(|pid| is_cold(*pid) && !is_merging(*pid)) && may_drop(pair[1]) {
                pairs.push(pair);
            }
        }
        pairs
    }

    /// The bound that divides a partition's operations most evenly. `None` if the sample has fewer than two of its positions.
    pub fn middle(&self, pid: usize) -> Option<Vec<u8>> {
        let (start, end) = (&self.keyspace.partitions()[pid].start, self.keyspace.end_of(pid));
        let from_start = self.samples.range(start.clone()..);
        let own = from_start.take_while(|(position, _)| end.is_none_or(|end| position.as_slice() < end));
        let (all, mut below) = (own.clone().map(|(_, weight)| weight).sum::<u64>(), 0);
        let imbalances = own.map(|(position, weight)| {
            let imbalance = all.abs_diff(2 * below);
            below += weight;
            (imbalance, position)
        });
        imbalances.skip(1).min().map(|(_, position)| position.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::TabletId,
        catalog::{Partition, Partitioner, Replication},
    };

    /// Partitions that begin at 0, 10, 20 and so on, with these operations and numbers of keys.
    fn load(partitions: &[(u64, u32)]) -> Load {
        let bounds = (0..partitions.len() as u8).map(|pid| Partition::new(vec![10 * pid], TabletId(0)));
        let keyspace =
            Keyspace::new(KeyspaceId(9), "k".into(), Replication::default(), Partitioner::Range, bounds.collect());
        let mut load = Load::idle(Arc::new(keyspace));
        for (pid, (ops, keys)) in partitions.iter().enumerate() {
            load.ops[pid] = *ops;
            load.keys[pid].merge(&Vec::from_iter(1..=*keys));
        }
        load
    }

    #[test]
    fn thresholds_are_strict_and_key_limits_inclusive() {
        let skewed = load(&[(0, 0), (1, 1), (0, 0), (4, 2), (5, 1), (20, 9), (29, 1), (21, 2)]);
        assert_eq!(skewed.hot(HotRule::default()), [7]);
        assert_eq!(skewed.hot(HotRule { min_keys: 0, ..HotRule::default() }), [6, 7]);
        assert_eq!(skewed.cold_pairs(ColdRule::default(), |_| true), [[0, 1]]);
        assert_eq!(skewed.cold_pairs(ColdRule { max_keys: 2, threshold: 0.5 }, |_| true), [[0, 1], [2, 3]]);
        assert_eq!(skewed.cold_pairs(ColdRule::default(), |pid| pid == 2), [[1, 2]]);
        let idle = load(&[(0, 0), (0, 0)]);
        assert!(idle.hot(HotRule::default()).is_empty() && idle.cold_pairs(ColdRule::default(), |_| true).is_empty());
    }

    #[test]
    fn the_middle_divides_operations_and_not_keys() {
        let mut load = load(&[(0, 0); 3]);
        load.samples = [(9, 500), (10, 1), (11, 1), (12, 1), (18, 40), (19, 45), (20, 500)]
            .map(|(at, ops)| (vec![at], ops))
            .into();
        assert_eq!([0, 1, 2].map(|pid| load.middle(pid)), [None, Some(vec![19]), None]);
        load.samples.insert(vec![10], 900);
        assert_eq!(load.middle(1), Some(vec![11]), "a dominant key gets a partition of its own");
    }
}
