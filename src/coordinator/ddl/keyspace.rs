//! Finds or makes the keyspace of a new table.

use crate::{
    base::{
        ids::{KeyspaceId, TabletId},
        sqlstate::SqlState,
    },
    catalog::{
        Catalog, Keyspace, Partition, Partitioner, Partitioning, Placement, SQL_KEYSPACE, SQL_PARTITIONS_PER_SHARD,
        Table, ring,
    },
    cluster::{Pool, Topology},
    coordinator::{
        execution::Execution,
        jobs::placement::{claim_pool, pool_for, ring_tablets},
    },
    error::{Error, Result},
};

/// Partitions that a hashed namespace begins with.
const NAMESPACE_PARTITIONS: u16 = 128;

/// The keyspace for these options. Hash and ring tables with equal options share one, so that their joins are co-located. A
/// key-value namespace has its own, so that it is split and moved alone.
pub async fn for_table(execution: &mut Execution<'_>, table: &Table, placement: &Placement) -> Result<KeyspaceId> {
    let is_namespace =
        execution.connection.catalog().namespace_schema() == Some(table.schema) && table.namespace_type().is_some();
    let mut placement = placement.clone();
    if is_namespace && let Partitioning::Hash { partitions } = &mut placement.partitioning {
        partitions.get_or_insert(NAMESPACE_PARTITIONS);
    }
    if placement == Placement::default() {
        return Ok(SQL_KEYSPACE);
    }
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let is_ring = matches!(placement.partitioning, Partitioning::Ring { .. });
    super::leader_zone::check(&core.shard.control().topology(), &placement.replication, is_ring, None)?;
    let pool = pool_for(&core.shard.control().topology(), &placement.replication, is_ring);
    let topology = cancel.race(Box::pin(claim_pool(&core, pool))).await?;
    let catalog = execution.connection.catalog_mut()?;
    let mut keyspace = create(KeyspaceId(catalog.next_oid()), &placement, &topology, pool)?;
    if is_namespace {
        // No other table asks for a keyspace of this name.
        keyspace.name = "namespace".into();
    } else if let Some(shared) = equal_to(catalog, &keyspace) {
        return Ok(shared);
    }
    let id = keyspace.id;
    catalog.put_keyspace(keyspace);
    Ok(id)
}

fn create(id: KeyspaceId, placement: &Placement, topology: &Topology, pool: Pool) -> Result<Keyspace> {
    let mut tablets: Vec<TabletId> = topology.open_tablets(pool).into_iter().map(|(tablet, _)| tablet).collect();
    // So that tables with few partitions do not all begin in the same tablet.
    let first = (id.0 as usize / 3).checked_rem(tablets.len()).ok_or_else(|| {
        Error::new(SqlState::CANNOT_CONNECT_NOW, "no tablet can take the table now")
            .with_hint("Try again when `SHOW JOBS` lists no split or merge.")
    })?;
    tablets.rotate_left(first);
    let (partitioner, starts) = match &placement.partitioning {
        Partitioning::Ring { partitions_per_node } => {
            let nodes = ring_tablets(topology, pool);
            return Ok(ring::create(id, "ring".into(), placement.replication, *partitions_per_node, &nodes));
        }
        Partitioning::Hash { partitions } => {
            let cores: usize = topology.members.values().map(|member| usize::from(member.cores)).sum();
            let count = partitions.map_or(cores * usize::from(SQL_PARTITIONS_PER_SHARD), usize::from);
            let partitioner = Partitioner::Hash { buckets: 1 };
            (partitioner.clone(), partitioner.equal_intervals(count))
        }
        Partitioning::Range { bounds } => (Partitioner::Range, [&[Vec::new()], &bounds[..]].concat()),
    };
    let partitions =
        starts.into_iter().zip(tablets.iter().cycle()).map(|(start, tablet)| Partition::new(start, *tablet));
    Ok(Keyspace::new(id, partitioner.name().into(), placement.replication, partitioner, partitions.collect()))
}

/// A keyspace of other tables that still has exactly the bounds and options of a new one.
fn equal_to(catalog: &Catalog, new: &Keyspace) -> Option<KeyspaceId> {
    if new.partitioner().is_ordered() {
        return None;
    }
    let is_equal = |old: &Keyspace| {
        (&old.name, old.replication, old.partitioner()) == (&new.name, new.replication, new.partitioner())
            && old.partitions().iter().map(|it| &it.start).eq(new.partitions().iter().map(|it| &it.start))
            && !old.is_changing()
    };
    catalog.keyspaces().find(|old| is_equal(old)).map(|old| old.id)
}
