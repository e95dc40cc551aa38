//! What operators see of partitions, and what they can do to them.

mod actions;
mod failover;
mod hot_spots;
mod name;
mod repair;

pub use actions::PartitionAction;
pub(super) use actions::member;
pub use failover::TabletLeader;
pub use hot_spots::{HotKey, HotSpots};
pub use name::TableName;
pub use repair::{Convergence, Fingerprints};

use super::state::{
    report::{ClusterReport, PartitionInfo},
    shared::Core,
};
use crate::{
    base::{ids::KeyspaceId, sqlstate::SqlState},
    catalog::{Catalog, Table, repartition},
    cluster::{self, Job, Topology},
    error::{Effect, Error, Result},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// The partitions of all tables, as one core reaches them.
pub struct Partitions(pub(super) Rc<Core>);

impl Partitions {
    /// The catalog's version, which grows with every change of a partition map, and the partitions of a table.
    pub async fn list(&self, name: &TableName) -> Result<(u64, Vec<PartitionInfo>)> {
        let (catalog, table) = self.resolve(name).await?;
        let report = ClusterReport::collect(&self.0).await;
        // A transfer changes only the topology.
        let version = catalog.version() + self.0.shard.control().topology().version;
        Ok((version, report.partitions(name::keyspace_of(&catalog, &table)?, &table).collect()))
    }

    /// The partition that has, or would have, the rows with a partition key.
    pub async fn locate(&self, name: &TableName, key: &str) -> Result<PartitionInfo> {
        let (catalog, table) = self.resolve(name).await?;
        let keyspace = name::keyspace_of(&catalog, &table)?;
        let pid = keyspace.pid_at(&keyspace.partitioner().position(&name.partition_key(&table, key)?));
        Ok(ClusterReport::collect(&self.0).await.partition(keyspace, &table, pid))
    }

    /// The moves of replicas and rows that are in progress; of rows only those of the named table, if one is named.
    pub async fn jobs(&self, name: &TableName) -> Result<Vec<Job>> {
        let only = self.named_keyspace(name).await?;
        Ok(jobs(&self.0.shard.catalog(), &self.0.shard.control().topology(), only))
    }

    /// Flushes and compacts a table, or all tables, on every replica.
    pub async fn compact(&self, name: &TableName) -> Result<()> {
        let storages = match name {
            TableName::Unspecified => None,
            name => Some(vec![self.resolve(name).await?.1.storage]),
        };
        let control = self.0.shard.control();
        let Some(node) = control.compact(storages.as_deref()).await?.pop_first() else { return Ok(()) };
        let message = format!("node \"{}\" cannot be reached", control.topology().name_of(node));
        let error = Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_effect(Effect::Unknown);
        Err(error.with_hint("The replicas on reachable nodes were compacted. Repeat the request when it is back."))
    }

    pub(super) async fn resolve(&self, name: &TableName) -> Result<(Arc<Catalog>, Arc<Table>)> {
        self.0.shard.control().try_refresh_catalog().await;
        let catalog = self.0.shard.catalog();
        name.resolve(&catalog).map(|table| (catalog, table))
    }

    async fn named_keyspace(&self, name: &TableName) -> Result<Option<KeyspaceId>> {
        if *name == TableName::Unspecified {
            self.0.shard.control().try_refresh_catalog().await;
            return Ok(None);
        }
        Ok(Some(self.resolve(name).await?.1.keyspace))
    }
}

/// The jobs of the topology, and one for each pair of tablets between which rows of a keyspace are moving.
pub(super) fn jobs(catalog: &Catalog, topology: &Topology, only: Option<KeyspaceId>) -> Vec<Job> {
    let mut moves = repartition::pending_moves(catalog);
    moves.retain(|(keyspace, ..)| only.is_none_or(|only| only == *keyspace));
    let mut tables: BTreeMap<KeyspaceId, (&str, usize)> = BTreeMap::new();
    for table in catalog.tables().take_while(|_| !moves.is_empty()) {
        tables.entry(table.keyspace).or_insert((&table.name, 0)).1 += 1;
    }
    let moves = moves.into_iter().map(|(keyspace, source, target)| {
        let job = match tables.get(&keyspace) {
            Some((name, 1)) => format!("move rows of table {name}"),
            Some((name, count)) => format!("move rows of table {name} and {} more", count - 1),
            None => "move empty partitions".into(),
        };
        Job { job, state: format!("from tablet {source} to tablet {target}") }
    });
    cluster::jobs(topology).into_iter().chain(moves).collect()
}
