//! What operators can do to the replication of multi-leader tables: pause it on a node, and compare and repair the replicas.

use super::{Partitions, TableName, member, name::keyspace_of};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{Seat, ShardId, StorageId, TabletId},
        sqlstate::SqlState,
    },
    error::{Effect, Error, Result},
    rpc::calls,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The outcome of a comparison of replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Convergence {
    /// All replicas have answered, and those of each tablet with the same fingerprint.
    pub converged: bool,
    pub keys_repaired: u64,
    pub tablets: Vec<Fingerprints>,
}

/// A hash of the records of each replica of a tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Fingerprints {
    pub tablet: TabletId,
    /// By node name, in hexadecimal. `None` if the replica has not answered.
    pub fingerprints: BTreeMap<String, Option<String>>,
}

impl Partitions {
    /// Compares the replicas of a multi-leader table, or of all if none is named. With `repair` they exchange what differs first.
    pub fn anti_entropy<'a>(&'a self, name: &'a TableName, repair: bool) -> Boxed<'a, Result<Convergence>> {
        boxed(async move {
            let router = self.0.shard.router();
            let mut outcome = Convergence { converged: true, keys_repaired: 0, tablets: Vec::new() };
            for (tablet, storages) in self.multi_storages(name).await? {
                let compared = router.anti_entropy(tablet, &storages, repair).await?;
                let distinct = BTreeSet::from_iter(compared.fingerprints.iter().map(|(_, fingerprint)| *fingerprint));
                outcome.converged &= distinct.len() == 1 && !distinct.contains(&None);
                outcome.keys_repaired += compared.repaired;
                let topology = router.topology();
                let named = compared.fingerprints.iter().map(|(node, fingerprint)| {
                    (topology.name_of(*node), fingerprint.map(|fingerprint| format!("{fingerprint:032x}")))
                });
                outcome.tablets.push(Fingerprints { tablet, fingerprints: named.collect() });
            }
            Ok(outcome)
        })
    }

    /// Pauses or resumes the background replication of a node's multi-leader and leader-follower replicas.
    pub fn set_replication_paused<'a>(&'a self, name: &'a str, is_paused: bool) -> Boxed<'a, Result<()>> {
        boxed(async move {
            let (router, topology) = (self.0.shard.router(), self.0.shard.control().topology());
            let node = member(&topology, name)?;
            for core in (0..topology.members.get(&node).map_or(0, |member| member.cores)).map(ShardId) {
                router.call_seat(Seat { node, core }, calls::SetPaused { is_paused }).await.map_err(|cause| {
                    no_answer(name, &cause).with_effect(if core == ShardId(0) {
                        cause.effect()
                    } else {
                        Effect::Unknown
                    })
                })?;
            }
            Ok(())
        })
    }

    /// Whether a node's background replication is paused.
    pub async fn is_replication_paused(&self, name: &str) -> Result<bool> {
        let seat = Seat { node: member(&self.0.shard.control().topology(), name)?, core: ShardId(0) };
        let status = self.0.shard.router().call_seat(seat, calls::GetMultiStatus).await;
        status.map(|status| status.0.is_paused).map_err(|cause| no_answer(name, &cause))
    }

    /// The storages of the named table, or of all multi-leader tables, by tablet.
    async fn multi_storages(&self, name: &TableName) -> Result<BTreeMap<TabletId, Vec<StorageId>>> {
        self.0.shard.control().try_refresh_catalog().await;
        let catalog = self.0.shard.catalog();
        let tables = match name {
            TableName::Unspecified => {
                catalog.tables().filter(|table| table.is_multi() && !table.is_companion()).cloned().collect()
            }
            name => vec![name.resolve(&catalog)?],
        };
        let mut by_tablet = BTreeMap::<_, Vec<_>>::new();
        for table in tables {
            let keyspace = keyspace_of(&catalog, &table)?;
            if !table.is_multi() {
                let mode = keyspace.replication.mode.name();
                let message = format!("table \"{}\" has no anti-entropy: its replication is '{mode}'", table.name);
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                    .with_hint("Its replicas copy one log. system.replicas shows how far they lag."));
            }
            let companion = table.salting().and_then(|salting| catalog.table(salting.companion));
            let storages = [&table].into_iter().chain(companion).map(|table| table.storage);
            keyspace.tablets().for_each(|(tablet, _)| by_tablet.entry(tablet).or_default().extend(storages.clone()));
        }
        Ok(by_tablet)
    }
}

fn no_answer(node: &str, cause: &Error) -> Error {
    Error::new(SqlState::CANNOT_CONNECT_NOW, format!("node \"{node}\" does not answer"))
        .with_detail(cause.message())
        .with_hint("Repeat the request when it is back. A restart ends a pause.")
}
