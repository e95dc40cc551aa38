//! Splits partitions that have outgrown the setting `split-bytes`, and merges those made that way again once they have shrunk.
//!
//! Each core estimates the partitions of the tablets that it leads from samples of their keys. Bounds that a user has declared
//! or asked for are never dropped. `auto_placement` resizes the partitions of `auto` keyspaces, at the sizes that are given here.

use super::{change_catalog, core_load::working_cores, placement::pool_tablets, running};
use crate::{
    base::{
        ids::{KeyspaceId, TabletId},
        limits::PARTITIONS_PER_KEYSPACE_MAX,
    },
    catalog::{Catalog, Keyspace, Table},
    cluster::{Settings, Topology},
    coordinator::state::shared::Core,
    error::Result,
    tablet::raft::Turn,
    txn::{Transactions, bound_excess, bound_room, median},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
    time::Duration,
};

const POLL: Duration = Duration::from_secs(1);

/// How often a tablet is sampled whose size has not changed much. A partition is merged when it was small twice in a row.
const RESAMPLE: Duration = Duration::from_secs(60);

/// Samples for each `split-bytes` of a tablet.
const SAMPLES_PER_SPLIT: u64 = 64;

/// A partition is small below this fraction of `split-bytes`: far enough from the half that a split leaves.
const SMALL_FRACTION: u64 = 16;

/// Rows are assumed to be at most so many times larger than their compressed form.
const COMPRESSION_MAX: u64 = 64;

/// A partition by its keyspace and lower bound.
type PartitionKey = (KeyspaceId, Vec<u8>);

/// What was found when a tablet was sampled last.
#[derive(Default)]
struct Estimate {
    /// Its size on disk, in eighths of `split-bytes` and as a power of two, and that setting. `None` if it must be sampled again.
    inputs: Option<(u64, u32, u64)>,
    small_at: Duration,
    small: BTreeSet<PartitionKey>,
}

/// A change of the partition that had these bounds when it was sampled.
struct Resize {
    partition: PartitionKey,
    end: Option<Vec<u8>>,
    /// The new bound; `None` merges the partition into the one before it.
    split_at: Option<Vec<u8>>,
}

/// The pieces of a split `auto` partition have this share of the size at which they are split again.
pub const AUTO_PIECE_SHARE: f64 = 0.8;

/// The size above which a partition is split in an `auto` keyspace of so many bytes.
pub fn auto_split_bytes(topology: &Topology, total_bytes: u64) -> u64 {
    auto_split_bytes_on(&topology.settings, working_cores(topology).count(), total_bytes)
}

/// The same on so many cores. A large keyspace gets one piece for each.
pub(super) fn auto_split_bytes_on(settings: &Settings, cores: usize, total_bytes: u64) -> u64 {
    let by_cores = (total_bytes as f64 / cores.max(1) as f64 / AUTO_PIECE_SHARE) as u64;
    by_cores.max(settings.auto_split_bytes()).min(settings.split_bytes())
}

pub(super) async fn run(core: Weak<Core>) {
    let (mut turn, mut estimates) = (Turn::default(), BTreeMap::<TabletId, Estimate>::new());
    while let Some(core) = running(&core) {
        let tablets = core.shard.tablets();
        estimates.retain(|tablet, _| tablets.peek(*tablet).is_some());
        for tablet in tablets.due(&mut turn) {
            let Some(transactions) = super::led_here(&core, tablet) else { continue };
            let estimate = estimates.entry(tablet).or_default();
            if let Err(error) = check(&core, tablet, &transactions, estimate).await {
                tracing::debug!(%tablet, %error, "partitions are not split by size for now");
                estimate.inputs = None;
            }
        }
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(POLL).await;
    }
}

async fn check(core: &Rc<Core>, tablet: TabletId, transactions: &Transactions, last: &mut Estimate) -> Result<()> {
    let (topology, now) = (core.shard.control().topology(), core.shard.env().now());
    let (split_bytes, statistics) = (topology.settings.split_bytes(), transactions.lsm().statistics());
    let bytes = statistics.memtable_bytes + statistics.levels.iter().map(|(_, bytes)| bytes).sum::<u64>();
    let inputs = Some((bytes / (split_bytes / 8).max(1), bytes.max(1).ilog2(), split_bytes));
    let has_changed = bytes.saturating_mul(COMPRESSION_MAX) > split_bytes && last.inputs != inputs;
    let is_due = now >= last.small_at + RESAMPLE;
    if !is_due && !has_changed {
        return Ok(());
    }
    let (catalog, mut resizes, mut small, mut is_settled) = (core.shard.catalog(), Vec::new(), BTreeSet::new(), true);
    for (keyspace, tables) in keyspaces_in(&catalog, tablet) {
        if !has_changed && bytes <= split_bytes && !keyspace.partitions().iter().any(|partition| partition.is_automatic)
        {
            continue;
        }
        let count = (bytes / split_bytes + 4).saturating_mul(SAMPLES_PER_SPLIT) as usize;
        let samples = transactions.sample_positions(keyspace, &tables, &keyspace.owned_by(tablet), count).await?;
        let room = bound_room(keyspace.partitions());
        is_settled &= !keyspace.is_changing();
        let at_rest = keyspace.partitions().iter().enumerate().filter(|(_, it)| it.target.is_none() && !it.is_merging);
        for (pid, partition) in at_rest.filter(|(_, partition)| partition.tablet == tablet) {
            let (key, end) = ((keyspace.id, partition.start.clone()), keyspace.end_of(pid).map(<[u8]>::to_vec));
            let first_at = |bound: &Vec<u8>| samples.partition_point(|sample| sample.position < *bound);
            let own = &samples[first_at(&partition.start)..end.as_ref().map_or(samples.len(), first_at)];
            let size: u64 = own.iter().map(|sample| sample.bytes).sum();
            if let Some(middle) = median(own).filter(|middle| size > split_bytes && bound_excess(middle) <= room) {
                resizes.push(Resize { partition: key, end, split_at: Some(middle.to_vec()) });
            } else if is_due
                && !topology.is_balancing_paused()
                && partition.is_automatic
                && size < split_bytes / SMALL_FRACTION
            {
                resizes.extend(last.small.contains(&key).then(|| Resize {
                    partition: key.clone(),
                    end,
                    split_at: None,
                }));
                small.insert(key);
            }
        }
    }
    // The halves of a split may be too large themselves.
    last.inputs = inputs.filter(|_| is_settled && resizes.is_empty());
    if is_due {
        (last.small, last.small_at) = (small, now);
    }
    if resizes.is_empty() {
        return Ok(());
    }
    change_catalog(core, |catalog| {
        resizes.into_iter().for_each(|resize| apply(catalog, &topology, resize));
        Ok(())
    })
    .await
}

/// The keyspaces that have partitions in a tablet, each with its tables.
fn keyspaces_in(catalog: &Catalog, tablet: TabletId) -> Vec<(&Keyspace, Vec<&Table>)> {
    let mut tables: BTreeMap<KeyspaceId, Vec<&Table>> = BTreeMap::new();
    catalog.tables().for_each(|table| tables.entry(table.keyspace).or_default().push(table));
    let keyspaces = tables.into_iter().filter_map(|(id, tables)| Some((&**catalog.keyspace(id)?, tables)));
    keyspaces.filter(|(keyspace, _)| !keyspace.is_auto() && !keyspace.owned_by(tablet).is_empty()).collect()
}

/// Does nothing if the partition has changed since it was sampled.
fn apply(catalog: &mut Catalog, topology: &Topology, Resize { partition: (id, start), end, split_at }: Resize) {
    let Some(keyspace) = catalog.keyspace(id) else { return };
    let pid = keyspace.pid_at(&start);
    if keyspace.partitions()[pid].start != start || keyspace.end_of(pid) != end.as_deref() {
        return;
    }
    let changed = match split_at {
        Some(_) if keyspace.partitions().len() >= PARTITIONS_PER_KEYSPACE_MAX => return,
        Some(bound) if bound_excess(&bound) > bound_room(keyspace.partitions()) => return,
        Some(bound) => {
            let target = keyspace.split_target(pid, &pool_tablets(topology, keyspace, pid));
            keyspace.split_at(bound, target).edited(|partitions| partitions[pid + 1].is_automatic = true)
        }
        None => keyspace.edited(|partitions| partitions[pid].is_merging = true),
    };
    catalog.put_keyspace(changed);
}
