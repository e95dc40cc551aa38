//! Chooses or creates the keyspace of a new table.

use crate::{
    base::ids::{KeyspaceId, TabletId},
    catalog::{Keyspace, Partition, Partitioner, Partitioning, Placement, SQL_KEYSPACE},
    coordinator::execution::Execution,
    error::{Error, Result},
};

/// The keyspace for a table with these options, added to the transaction's catalog if it is new. Its partitions are dealt round
/// robin to the tablets of the default keyspace.
pub async fn for_table(execution: &mut Execution<'_>, placement: &Placement) -> Result<KeyspaceId> {
    if *placement == Placement::default() {
        return Ok(SQL_KEYSPACE);
    }
    let catalog = execution.connection.catalog_mut()?;
    let default = catalog.keyspace(SQL_KEYSPACE).ok_or_else(|| Error::internal("the default keyspace is missing"))?;
    let tablets: Vec<TabletId> = default.tablets().map(|(tablet, _)| tablet).collect();
    let hash = Partitioner::Hash { buckets: 1 };
    let (starts, partitioner) = match &placement.partitioning {
        Partitioning::Hash { partitions } => {
            (hash.equal_intervals(partitions.map_or(default.partitions().len(), usize::from)), hash)
        }
        Partitioning::Ring { partitions_per_node } => (
            hash.equal_intervals(usize::from(*partitions_per_node)),
            Partitioner::Ring { tokens_per_node: *partitions_per_node, nodes: Vec::new() },
        ),
        Partitioning::Range { bounds } => ([Vec::new()].iter().chain(bounds).cloned().collect(), Partitioner::Range),
    };
    let id = KeyspaceId(catalog.next_oid());
    let partitions =
        starts.into_iter().zip(tablets.iter().cycle()).map(|(start, tablet)| Partition::new(start, *tablet));
    let name = format!("{}_{}", partitioner.name(), id.0);
    catalog.put_keyspace(Keyspace::new(id, name, placement.replication, partitioner, partitions.collect()));
    Ok(id)
}
