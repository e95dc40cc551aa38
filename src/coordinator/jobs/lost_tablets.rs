//! Rebuilds the lost tablets that hold no partition any more, so that dropping their tables ends an outage.
//!
//! They are not simply removed: their pool may be in use, and their survivors may know the outcomes of in-doubt transactions.

use crate::{
    base::ids::TabletId,
    catalog::{Catalog, Keyspace, Table},
    cluster::{Change, Topology},
    control::survivors::plan_rebuild,
    error::Result,
    shard::Shard,
};

/// Whether some partitions of a keyspace lie in a lost tablet.
pub fn has_lost_partitions(topology: &Topology, keyspace: &Keyspace) -> bool {
    keyspace.tablets().any(|(tablet, _)| topology.is_lost(tablet))
}

/// The same for a table.
pub fn has_lost_rows(topology: &Topology, catalog: &Catalog, table: &Table) -> bool {
    table.keyspaces().filter_map(|id| catalog.keyspace(id)).any(|keyspace| has_lost_partitions(topology, keyspace))
}

fn unused(topology: &Topology, catalog: &Catalog) -> Vec<TabletId> {
    let is_used = |id: TabletId| catalog.keyspaces().any(|keyspace| keyspace.tablets().any(|(own, _)| own == id));
    topology.tablets.keys().copied().filter(|id| topology.is_lost(*id) && !is_used(*id)).collect()
}

/// Returns whether there were any.
pub(super) async fn rebuild_unused(shard: &Shard) -> Result<bool> {
    let topology = shard.control().topology();
    if unused(&topology, &shard.catalog()).is_empty() {
        return Ok(false);
    }
    shard.control().refresh_catalog().await?;
    for tablet in unused(&topology, &shard.catalog()) {
        if let Some(rebuild) = plan_rebuild(shard.router(), &topology, tablet).await? {
            tracing::info!(%tablet, "a lost tablet holds no table, and is rebuilt");
            shard.control().change_topology(Change::Rebuild(vec![rebuild])).await?;
        }
    }
    Ok(true)
}
