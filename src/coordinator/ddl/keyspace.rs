//! Finds or makes the keyspace of a new table, or of one that is rewritten.

use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, TabletId},
    },
    catalog::{
        Catalog, Keyspace, Partition, Partitioner, Partitioning, Placement, ReplicationMode, SQL_KEYSPACE,
        SQL_PARTITIONS_PER_SHARD, Table, auto, replacement,
    },
    cluster::Topology,
    coordinator::{
        execution::Execution,
        jobs::{
            home,
            lost_tablets::has_lost_partitions,
            placement::{claim_pool, pool_for},
            spread,
        },
    },
    error::Result,
    sql::{define::CreateTable, expr::Expr, syntax::table_change::AlterTable},
};

/// Partitions that a hashed namespace begins with.
const NAMESPACE_PARTITIONS: u16 = 128;

/// The keyspace for these options. Hash and ring tables with equal options share one, so that their joins are co-located. A
/// key-value namespace has its own, so that it is split and moved alone. So has a leader-follower table that [`is_apart`].
pub async fn for_table(execution: &mut Execution<'_>, table: &Table, placement: &Placement) -> Result<KeyspaceId> {
    let is_namespace =
        execution.connection.catalog().namespace_schema() == Some(table.schema) && table.namespace_type().is_some();
    let mut placement = placement.clone();
    if placement.partitioning == Partitioning::Auto {
        auto::mark(execution.connection.catalog_mut()?);
        if !auto::has_range_key(table) {
            placement.partitioning = Partitioning::Hash { partitions: None };
        }
    }
    if is_namespace && let Partitioning::Hash { partitions } = &mut placement.partitioning {
        partitions.get_or_insert(NAMESPACE_PARTITIONS);
    }
    if placement == Placement::default() {
        return Ok(SQL_KEYSPACE);
    }
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let is_ring = matches!(placement.partitioning, Partitioning::Ring { .. });
    let old = super::replication::replication_of(&execution.connection.catalog(), table.id).unwrap_or_default();
    super::leader_zone::check(execution.connection, &placement.replication, is_ring, old.leader_zone)?;
    let pool = pool_for(&core.shard.control().topology(), &placement.replication, is_ring);
    let topology = cancel.race(Box::pin(claim_pool(&core, pool))).await?;
    let catalog = execution.connection.catalog_mut()?;
    if placement.partitioning == Partitioning::Auto {
        return home::add_keyspace(catalog, &topology, table, placement.replication, Vec::new());
    }
    let bounds = create(KeyspaceId(catalog.next_oid()), &placement, &topology);
    let mut keyspace = spread::placed(catalog, &topology, &bounds)?;
    if is_namespace {
        // No other table asks for a keyspace of this name.
        keyspace.name = "namespace".into();
    } else if let Some(shared) = equal_to(catalog, &topology, &keyspace) {
        return Ok(shared);
    }
    let id = keyspace.id;
    catalog.put_keyspace(keyspace);
    Ok(id)
}

/// The keyspace for the rewritten rows of a table that was `old`. An `auto` table leaves its bounds behind if its keys change.
pub async fn for_rewrite(
    execution: &mut Execution<'_>,
    old: &Table,
    assignments: &[(usize, Expr)],
) -> Result<KeyspaceId> {
    let (catalog, new) = (execution.connection.catalog(), super::edit::current_table(execution, old.id)?);
    let is_assigned = |key: usize| assignments.iter().any(|(position, _)| *position == key);
    if old.partition_positions().eq(new.partition_positions()) && !new.partition_positions().any(is_assigned) {
        return Ok(new.keyspace);
    }
    // The job has chosen its keyspace for the old key.
    if replacement::pending_for(&catalog, new.id).is_some_and(|job| job.hidden.is_auto || job.change.repartitions) {
        return Err(super::replication::in_progress(&new));
    }
    match catalog.keyspace(new.keyspace) {
        Some(keyspace) if new.is_auto && (keyspace.is_auto() || auto::has_range_key(&new)) => {
            let placement = Placement { partitioning: Partitioning::Auto, replication: keyspace.replication };
            boxed(for_table(execution, &new, &placement)).await
        }
        _ => Ok(new.keyspace),
    }
}

/// The keyspace of the first leader-follower table with equal options that a new one references. Sharing it keeps their transactions
/// in one tablet, where they do not wait for followers.
pub fn of_parent(catalog: &Catalog, create: &CreateTable) -> Option<KeyspaceId> {
    let Placement { partitioning: Partitioning::Hash { partitions: Some(count) }, replication } = create.placement
    else {
        return None;
    };
    let mut parents = create.steps.iter().filter_map(|step| match step {
        AlterTable::AddForeignKey(key) => catalog.keyspace(catalog.table(key.parent?)?.keyspace),
        _ => None,
    });
    let name = Partitioner::Hash { buckets: 1 }.name();
    let equal = parents
        .find(|it| it.name == name && it.replication == replication && it.partitions().len() == usize::from(count));
    equal.filter(|_| replication.mode == ReplicationMode::Leader).map(|keyspace| keyspace.id)
}

/// The bounds of a new keyspace, which lies in no tablet yet.
fn create(id: KeyspaceId, placement: &Placement, topology: &Topology) -> Keyspace {
    let (partitioner, starts) = match &placement.partitioning {
        Partitioning::Ring { partitions_per_node } => {
            (Partitioner::Ring { tokens_per_node: *partitions_per_node, nodes: Vec::new() }, Vec::new())
        }
        Partitioning::Hash { partitions } => {
            let cores: usize = topology.members.values().map(|member| usize::from(member.cores)).sum();
            let count = partitions.map_or(cores * usize::from(SQL_PARTITIONS_PER_SHARD), usize::from);
            let partitioner = Partitioner::Hash { buckets: 1 };
            (partitioner.clone(), partitioner.equal_intervals(count))
        }
        Partitioning::Range { bounds } => (Partitioner::Range, [&[Vec::new()], &bounds[..]].concat()),
        Partitioning::Auto => (Partitioner::Range, Vec::new()),
    };
    let is_undeclared = placement.partitioning == Partitioning::Hash { partitions: None };
    let name = if is_undeclared { Keyspace::FOLLOWS_CORES } else { partitioner.name() };
    let partitions = starts.into_iter().map(|start| Partition::new(start, TabletId::default()));
    Keyspace::new(id, name.into(), placement.replication, partitioner, partitions.collect())
}

/// Whether a new keyspace is not shared, so that leader-follower tables with few partitions do not all lie on the same cores. Their
/// common transactions then wait for followers, so it is done only where balancing by load is on, which an upgrade leaves off.
fn is_apart(topology: &Topology, new: &Keyspace) -> bool {
    new.replication.mode == ReplicationMode::Leader
        && new.partitions().len() < usize::from(SQL_PARTITIONS_PER_SHARD)
        && topology.settings.hot_spot_interval.is_some()
}

/// A keyspace of other tables that still has exactly the bounds and options of a new one.
fn equal_to(catalog: &Catalog, topology: &Topology, new: &Keyspace) -> Option<KeyspaceId> {
    if new.partitioner().is_ordered() || is_apart(topology, new) {
        return None;
    }
    let is_equal = |old: &Keyspace| {
        (&old.name, old.replication, old.partitioner()) == (&new.name, new.replication, new.partitioner())
            && old.partitions().iter().map(|it| &it.start).eq(new.partitions().iter().map(|it| &it.start))
            && !old.is_changing()
            && !has_lost_partitions(topology, old)
    };
    catalog.keyspaces().find(|old| is_equal(old)).map(|old| old.id)
}
