//! Counts the rows of `system.divergent_ops` in the node's own replicas. A query would wake the Raft groups of an idle cluster, and
//! fail during an outage.

use crate::{base::ids::ShardId, catalog::Table, cluster::proto::TabletRows, shard::Shard};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A count is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 100;

/// The last count of each core of a node.
#[derive(Clone, Default)]
pub struct DivergentRows(Arc<Mutex<BTreeMap<ShardId, Vec<TabletRows>>>>);

impl DivergentRows {
    pub(super) fn by_tablet(&self) -> Vec<TabletRows> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().flatten().copied().collect()
    }

    /// Keeps the count of a core until it is cancelled.
    pub(super) async fn keep_counting(self, shard: Shard) {
        loop {
            let began = shard.env().now();
            match count(&shard).await {
                Ok(counts) => drop(self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(shard.id(), counts)),
                Err(error) => tracing::debug!(%error, "the count of divergent rows stays as it was"),
            }
            let took = shard.env().now().saturating_sub(began);
            shard.env().sleep((took * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

async fn count(shard: &Shard) -> crate::Result<Vec<TabletRows>> {
    let catalog = shard.catalog();
    let tables = catalog.databases().filter_map(|database| catalog.divergent_ops(database.id));
    let tables: Vec<&Table> = tables.map(|table| &**table).filter(|table| catalog.is_divergent_ops(table)).collect();
    if tables.is_empty() {
        return Ok(Vec::new());
    }
    shard.tablets().count_rows(shard.env(), &catalog, &tables).await
}
