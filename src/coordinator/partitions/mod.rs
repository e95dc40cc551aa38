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
    shared::Core,
    status::{
        index_conversions::{self, ConversionStatus},
        job_list::{self, JobStatus},
        report::{ClusterReport, PartitionInfo},
    },
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::KeyspaceId,
        sqlstate::SqlState,
    },
    catalog::{Catalog, Table},
    cluster::{Job, JobId},
    error::{Effect, Error, Result},
};
use std::{rc::Rc, sync::Arc};

/// The partitions of all tables, as one core reaches them.
pub struct Partitions(pub(super) Rc<Core>);

impl Partitions {
    /// The catalog's version, which grows with every change of a partition map, the partitions of a table or index, and the name of
    /// their partitioner.
    pub fn list<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<(u64, Vec<PartitionInfo>, &'static str)>> {
        boxed(async move {
            let (catalog, found) = self.resolve_partitioned(name).await?;
            let report = ClusterReport::collect(&self.0).await;
            // A transfer changes only the topology.
            let version = catalog.version() + self.0.shard.control().topology().version;
            Ok((
                version,
                report.partitions(&found.keyspace, &found.table).collect(),
                found.keyspace.partitioner().name(),
            ))
        })
    }

    /// The partition that has, or would have, the rows with a partition key.
    pub fn locate<'a>(&'a self, name: &'a TableName, key: &'a str) -> Boxed<'a, Result<PartitionInfo>> {
        boxed(async move {
            let (catalog, table) = self.resolve(name).await?;
            let keyspace = name::keyspace_of(&catalog, &table)?;
            let pid = keyspace.pid_at(&keyspace.partitioner().position(&name.partition_key(&table, key)?));
            Ok(ClusterReport::collect(&self.0).await.partition(keyspace, &table, pid))
        })
    }

    /// The moves of replicas and rows that are in progress; of rows only those of the named table, if one is named.
    pub fn jobs<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<Vec<JobStatus>>> {
        boxed(async move { Ok(job_list::statuses(&self.0, self.named_keyspace(name).await?).await) })
    }

    /// The indexes that the cluster makes or has made global; only those of the named table, if one is named.
    pub fn index_conversions(&self, name: &TableName) -> Result<Vec<ConversionStatus>> {
        let catalog = self.0.shard.catalog();
        let only = (*name != TableName::Unspecified).then(|| name.resolve_partitioned(&catalog)).transpose()?;
        Ok(index_conversions::list(&catalog, |table| only.as_ref().is_none_or(|only| only.table.id == table.id)))
    }

    /// Cancels the job with this id. Fails with 42704 if it is not running, and with 55000 if it must go on.
    pub fn cancel_job<'a>(&'a self, id: &'a str) -> Boxed<'a, Result<Job>> {
        boxed(async move {
            let (core, id): (_, JobId) = (self.0.clone(), id.parse()?);
            self.detached(async move { super::jobs::cancel::run(&core, id).await }).await
        })
    }

    /// Flushes and compacts a table, or all tables, on every replica.
    pub fn compact<'a>(&'a self, name: &'a TableName) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let storages = match name {
                TableName::Unspecified => None,
                name => Some(vec![self.resolve(name).await?.1.storage]),
            };
            let control = self.0.shard.control();
            let Some(node) = control.compact(storages.as_deref()).await?.pop_first() else { return Ok(()) };
            let message = format!("node \"{}\" cannot be reached", control.topology().name_of(node));
            let error = Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_effect(Effect::Unknown);
            Err(error.with_hint("The replicas on reachable nodes were compacted. Repeat the request when it is back."))
        })
    }

    pub(super) async fn resolve(&self, name: &TableName) -> Result<(Arc<Catalog>, Arc<Table>)> {
        self.0.shard.control().try_refresh_catalog().await;
        let catalog = self.0.shard.catalog();
        name.resolve(&catalog).map(|table| (catalog, table))
    }

    async fn resolve_partitioned(&self, name: &TableName) -> Result<(Arc<Catalog>, name::Partitioned)> {
        self.0.shard.control().try_refresh_catalog().await;
        let catalog = self.0.shard.catalog();
        name.resolve_partitioned(&catalog).map(|found| (catalog, found))
    }

    async fn named_keyspace(&self, name: &TableName) -> Result<Option<KeyspaceId>> {
        if *name == TableName::Unspecified {
            self.0.shard.control().try_refresh_catalog().await;
            return Ok(None);
        }
        Ok(Some(self.resolve_partitioned(name).await?.1.keyspace.id))
    }
}
