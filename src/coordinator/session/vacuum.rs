//! VACUUM: removes the row versions and tombstones that no snapshot can see, on every replica.

use crate::{
    base::{ids::StorageId, sqlstate::SqlState},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::utility::AnalyzeTable,
};

/// Compacts these tables with their indexes, or everything if none is named.
pub async fn vacuum(execution: &mut Execution<'_>, tables: &[AnalyzeTable]) -> Result<()> {
    let connection = &mut *execution.connection;
    let (catalog, control) = (connection.catalog(), connection.core.shard.control().clone());
    let storages: Vec<StorageId> = tables.iter().filter_map(|one| Some(catalog.table(one.table)?.storage)).collect();
    let compacting = control.compact((!tables.is_empty()).then_some(&storages));
    let unreachable = connection.cancel.race(compacting).await?;
    let topology = control.topology();
    for member in unreachable.iter().filter_map(|node| topology.members.get(node)) {
        let message = format!("skipping the replicas on node {}: it cannot be reached", member.name);
        connection.warning(Error::new(SqlState::WARNING, message));
    }
    Ok(())
}
