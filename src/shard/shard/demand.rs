//! A core's answers to the job that places `auto` tables: the size and the load of the partitions that it leads, and where to cut one.

use super::{
    Shard,
    partition_size::{PartitionRange, Sizes},
};
use crate::{
    base::ids::KeyspaceId,
    catalog::{Catalog, Keyspace, Table, index_keyspace::tables_in},
    cluster::proto::{CutRequest, DemandReport, IndexDemand, PartitionDemand, Pieces, WeightedPosition},
    error::Result,
    txn::{Interval, bound_room, even_pieces_within},
};
use std::{collections::BTreeMap, time::Duration};

/// A report measures no further partitions after so long. The others keep their last size.
const MEASURING_MAX: Duration = Duration::from_millis(200);
/// The most pieces of one cut. They can be cut again.
const PIECES_MAX: u32 = 1024;

/// By keyspace and pid.
type Partitions = BTreeMap<(KeyspaceId, usize), PartitionDemand>;

/// Handles `GetDemand`.
pub(super) async fn report(shard: &Shard, sizes: &Sizes) -> DemandReport {
    let (catalog, env, own) = (shard.catalog(), shard.env(), shard.transactions());
    let (hot_ops, now) = (shard.control().topology().settings.auto_split_ops(), env.now());
    let interval = own.demand().end_interval();
    if hot_ops > 0 {
        own.demand().begin_interval(now, env.random_u64());
    }
    let (mut report, mut partitions) = (DemandReport::default(), measure(shard, &catalog, sizes).await);
    if let Some(interval) = interval {
        let elapsed = now.saturating_sub(interval.began);
        let is_hot = interval.ops as f64 >= hot_ops as f64 * elapsed.as_secs_f64();
        add_load(&catalog, &interval, is_hot, &mut partitions);
        (report.micros, report.ops) = (elapsed.as_micros() as u64, interval.ops);
        report.indexes.extend(interval.indexes.iter().filter_map(|((storage, index), used)| {
            let table = catalog.table_of_storage(*storage).filter(|table| table.is_auto)?;
            let oid = table.index(*index).filter(|index| !index.is_global())?.oid;
            let (saved_hops, written_entries) = (used.saved_hops, used.written_entries);
            Some(IndexDemand { table: table.id.0, oid, saved_hops, written_entries })
        }));
    }
    DemandReport { partitions: partitions.into_values().collect(), ..report }
}

fn range_led_here<'a>(
    shard: &Shard,
    table: &'a Table,
    keyspace: &'a Keyspace,
    pid: usize,
) -> Option<PartitionRange<'a>> {
    let transactions = shard.tablets().peek(keyspace.partitions()[pid].tablet)?;
    PartitionRange::new(shard.env().clone(), transactions, table, keyspace, pid)
}

async fn measure(shard: &Shard, catalog: &Catalog, sizes: &Sizes) -> Partitions {
    let (env, mut ranges) = (shard.env(), Vec::new());
    for table in catalog.tables() {
        for keyspace in table.keyspaces().filter_map(|id| catalog.keyspace(id)).filter(|it| it.is_auto()) {
            let pids = 0..keyspace.partitions().len();
            ranges.extend(pids.filter_map(|pid| Some((pid, range_led_here(shard, table, keyspace, pid)?))));
        }
        env.yield_if_needed().await;
    }
    sizes.keep_only(ranges.iter().map(|(_, range)| range));
    // So that all get their turn if there is never enough time.
    let first = (env.random_u64() as usize).checked_rem(ranges.len()).unwrap_or(0);
    ranges.rotate_left(first);
    let (until, mut partitions) = (env.now() + MEASURING_MAX, Partitions::new());
    for (pid, range) in ranges {
        if env.now() < until
            && let Err(error) = sizes.refresh(&range).await
        {
            tracing::debug!(%error, "the size of a partition is not known");
        }
        if let Some(size) = sizes.get(&range) {
            let demand = PartitionDemand {
                keyspace: range.keyspace.id.0,
                start: range.keyspace.partitions()[pid].start.clone().into(),
                end: range.keyspace.end_of(pid).map(|end| end.to_vec().into()),
                bytes: size.bytes,
                is_divisible: size.is_divisible,
                ..PartitionDemand::default()
            };
            partitions.insert((range.keyspace.id, pid), demand);
        }
        env.yield_if_needed().await;
    }
    partitions
}

fn add_load(catalog: &Catalog, interval: &Interval, with_samples: bool, partitions: &mut Partitions) {
    for (key, weight) in &interval.keys {
        let Some((keyspace, position)) = catalog.position_of_key(key) else { continue };
        let Some(partition) = partitions.get_mut(&(keyspace.id, keyspace.pid_at(&position))) else { continue };
        partition.ops += weight;
        if with_samples {
            partition.samples.push(WeightedPosition { position: position.to_vec().into(), weight: *weight });
        }
    }
}

/// Handles `FindPieces`. There are none if this core has not measured a partition with these bounds.
pub(super) async fn find_pieces(shard: &Shard, sizes: &Sizes, request: CutRequest) -> Result<Pieces> {
    let (catalog, count) = (shard.catalog(), request.pieces.clamp(1, PIECES_MAX) as usize);
    let range = catalog.keyspace(KeyspaceId(request.keyspace)).filter(|it| it.is_auto()).and_then(|keyspace| {
        let (table, pid) = (tables_in(&catalog, keyspace.id).next()?, keyspace.pid_at(&request.start));
        let is_same =
            keyspace.partitions()[pid].start[..] == request.start[..] && keyspace.end_of(pid) == request.end.as_deref();
        range_led_here(shard, table, keyspace, pid).filter(|_| is_same)
    });
    let Some((size, range)) = range.and_then(|range| Some((sizes.get(&range)?, range))) else {
        return Ok(Pieces::default());
    };
    let pieces = even_pieces_within(range.sample(size, count).await?, count, bound_room(range.keyspace.partitions()));
    if pieces.len() == 1 && count > 1 {
        sizes.mark_indivisible(&range, size);
    }
    Ok(Pieces { pieces })
}
