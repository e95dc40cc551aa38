//! Splits hot partitions and merges cold ones: on request, and every `hot-spot-interval` on the core that leads the system tablet.
//!
//! The periodic check judges each keyspace by the operations of all its tables during one interval. It drops only bounds that a
//! split by load has made.

use super::{
    change_catalog,
    load::{self, ColdRule, HotRule, Load},
    placement::pool_tablets,
    running,
};
use crate::{
    base::{ids::TabletId, limits::PARTITIONS_PER_KEYSPACE_MAX, sqlstate::SqlState},
    catalog::Keyspace,
    cluster::Topology,
    coordinator::state::shared::Core,
    error::{Error, Result},
};
use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_millis(500);
/// The periodic check splits no partition with fewer operations a second: in a quiet table, chance decides which one is hot.
const OPS_PER_SECOND_MIN: u64 = 20;

/// Changes of the partition map that a load was measured in.
#[derive(Default)]
pub struct Repartitioning {
    /// Partitions with their new bounds, ascending.
    pub splits: Vec<(usize, Vec<u8>)>,
    pub merges: Vec<[usize; 2]>,
}

impl Repartitioning {
    /// Commits the changes; the rows move afterwards. Fails with 40001 if a bound has changed since the load was measured.
    pub async fn commit(&self, core: &Rc<Core>, load: &Load) -> Result<()> {
        if self.splits.is_empty() && self.merges.is_empty() {
            return Ok(());
        }
        if load.ops.len() + self.splits.len() > PARTITIONS_PER_KEYSPACE_MAX {
            return Err(too_many_partitions());
        }
        let topology = core.shard.control().topology();
        change_catalog(core, |catalog| {
            let current = catalog.keyspace(load.keyspace.id).filter(|current| has_same_bounds(current, &load.keyspace));
            let changed = self.apply(current.ok_or_else(concurrent_change)?, &topology, &load.ops);
            catalog.put_keyspace(changed);
            Ok(())
        })
        .await
    }

    /// The upper half of each split goes to the other tablet with the least load.
    fn apply(&self, keyspace: &Keyspace, topology: &Topology, ops: &[u64]) -> Keyspace {
        let mut by_tablet: BTreeMap<TabletId, u64> = BTreeMap::new();
        for (partition, ops) in keyspace.partitions().iter().zip(ops) {
            *by_tablet.entry(partition.destination()).or_default() += ops;
        }
        let mut changed =
            keyspace.edited(|all| self.merges.iter().for_each(|[_, upper]| all[*upper].is_merging = true));
        for (measured, bound) in &self.splits {
            let pid = changed.pid_at(bound);
            let (own, mut others) = (changed.partitions()[pid].destination(), pool_tablets(topology, &changed, pid));
            others.retain(|tablet| *tablet != own);
            let least = others.iter().map(|tablet| by_tablet.get(tablet).copied().unwrap_or(0)).min();
            others.retain(|tablet| Some(by_tablet.get(tablet).copied().unwrap_or(0)) == least);
            let target = changed.split_target(pid, &others);
            by_tablet.entry(own).and_modify(|load| *load = load.saturating_sub(ops[*measured] / 2));
            *by_tablet.entry(target).or_default() += ops[*measured] / 2;
            changed = changed.split_at(bound.clone(), target).edited(|all| all[pid + 1].is_split_by_load = true);
        }
        changed
    }
}

fn has_same_bounds(left: &Keyspace, right: &Keyspace) -> bool {
    left.partitions().iter().map(|it| &it.start).eq(right.partitions().iter().map(|it| &it.start))
}

/// The error of an action whose partition is not the one that it was asked for any more.
pub fn concurrent_change() -> Error {
    let error = Error::new(SqlState::SERIALIZATION_FAILURE, "the partition was changed concurrently");
    error.with_hint("List the partitions again, and repeat the request if it is still needed.")
}

/// The error of a split beyond the limit.
pub fn too_many_partitions() -> Error {
    let message = format!("a table can have at most {PARTITIONS_PER_KEYSPACE_MAX} partitions");
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint("Merge some first.")
}

pub(super) async fn run(core: Weak<Core>) {
    let mut interval_began = None;
    while let Some(core) = running(&core) {
        let (topology, env) = (core.shard.control().topology(), core.shard.env().clone());
        let leads = core.shard.tablets().peek(topology.system_tablet()).is_some();
        match topology.settings.hot_spot_interval.filter(|_| leads) {
            Some(seconds) if env.now() >= *interval_began.get_or_insert(env.now()) + Duration::from_secs(seconds) => {
                check_all(&core, seconds).await;
                interval_began = Some(env.now());
            }
            Some(_) => {}
            None => interval_began = None,
        }
        drop(core);
        env.sleep(POLL).await;
    }
}

async fn check_all(core: &Rc<Core>, seconds: u64) {
    let catalog = core.shard.catalog();
    for load in load::collect(core, &catalog, None).await.values().filter(|load| !load.keyspace.is_changing()) {
        let hot = load.hot(HotRule::default()).into_iter().filter(|pid| load.ops[*pid] >= OPS_PER_SECOND_MIN * seconds);
        let changes = Repartitioning {
            splits: hot.filter_map(|pid| Some((pid, load.middle(pid)?))).collect(),
            merges: load.cold_pairs(ColdRule::default(), |pid| load.keyspace.partitions()[pid].is_split_by_load),
        };
        let (keyspace, splits, merges) = (&load.keyspace.name, changes.splits.len(), changes.merges.len());
        match changes.commit(core, load).await {
            Ok(()) if splits + merges == 0 => {}
            Ok(()) => tracing::info!(keyspace, splits, merges, "partitions are split or merged by their load"),
            Err(error) => tracing::debug!(keyspace, %error, "partitions are not split or merged by their load for now"),
        }
    }
    load::reset(core, None).await;
}
