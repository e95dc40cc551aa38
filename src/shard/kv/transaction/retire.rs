//! The rows with which a schema change records the storages that it retires (`catalog/retired.rs`).

use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{Seat, StorageId, TabletId},
        join::join_all,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{
        Catalog, Table, replacement,
        retired::{RetiredStorage, WrittenBefore},
        system_tablet,
    },
    error::Result,
    kv::Kv,
    replication::multi::{AppliedSet, proto::ReplicaStatus},
    txn::Broken,
};
use std::collections::BTreeSet;

/// The writes for the system tablet that go with the change from `base` to `catalog`. The caller holds the catalog's lock.
pub(super) async fn writes(kv: &Kv, base: &Catalog, catalog: &Catalog) -> Result<Vec<Write>> {
    let (router, tables) = (kv.router(), catalog.retired_since(base));
    // A single node's only late writes are those of a COMMIT that a change of replication overtakes.
    let has_moved = tables.iter().any(|old| replacement::has_switched(catalog, old));
    if tables.is_empty()
        || router.network().is_none() && !has_moved
        || router.tablets().own().is_broken(Broken::ForgetsRetiredStorages)
    {
        return Ok(Vec::new());
    }
    let tablets_of = |table: &Table| -> BTreeSet<TabletId> {
        let keyspace = base.keyspace(table.keyspace).filter(|_| table.is_multi());
        keyspace.into_iter().flat_map(|keyspace| keyspace.partitions()).map(|partition| partition.tablet).collect()
    };
    let written = survey(kv, tables.iter().flat_map(|table| tablets_of(table)).collect()).await;
    let slot_key = RetiredStorage::slot_key(catalog.version());
    let expired = kv.get_latest(system_tablet(base), slot_key.clone(), None).await?.unwrap_or_default();
    let expired = expired.as_chunks().0.iter().map(|bytes| StorageId(u32::from_be_bytes(*bytes)));
    let mut writes =
        Vec::from_iter(expired.map(|storage| Write { key: RetiredStorage::key(storage), kind: WriteKind::Delete }));
    let mut slot = Vec::new();
    for table in tables {
        let (Some(named), tablets) = (base.named(table), tablets_of(table)) else { continue };
        let written = written.iter().filter(|it| tablets.contains(&it.tablet)).cloned().collect();
        let has_switched = Some(replacement::has_switched(catalog, table));
        let row = RetiredStorage { table: named, written, has_switched }.encode()?;
        writes.push(Write { key: RetiredStorage::key(table.storage), kind: WriteKind::Put(row) });
        slot.extend(table.storage.0.to_be_bytes());
    }
    writes.push(Write { key: slot_key, kind: WriteKind::Put(slot) });
    Ok(writes)
}

/// What is known of a storage that the catalog calls gone. `None` if no leader-follower or multi-leader table has had it.
pub fn retired_storage(kv: &Kv, storage: StorageId) -> Boxed<'_, Result<Option<RetiredStorage>>> {
    boxed(async move {
        // A core installs a catalog before the system tablet has learnt the decision. These wait for it, and pass its timestamp.
        kv.control().refresh_catalog().await?;
        kv.control().catch_up().await?;
        let row = kv.get_latest(system_tablet(&kv.router().catalog()), RetiredStorage::key(storage), None).await?;
        row.as_deref().map(RetiredStorage::decode).transpose()
    })
}

/// Asks the replicas of multi-leader tablets what they have written. One that does not answer is judged by what its peers last
/// heard of it, which can only make more of its writes count as late.
async fn survey(kv: &Kv, tablets: BTreeSet<TabletId>) -> Vec<WrittenBefore> {
    let (router, topology) = (kv.router(), kv.router().topology());
    let seats: BTreeSet<Seat> = tablets.iter().flat_map(|id| topology.places(*id)).map(|place| place.seat).collect();
    let asking = seats.into_iter().map(|seat| Box::pin(router.multi_status(seat)));
    let statuses: Vec<ReplicaStatus> = join_all(asking.collect()).await.into_iter().flatten().collect();
    let of_tablet = |tablet: TabletId| {
        let (own, mut applied) = (|| statuses.iter().filter(|it| it.tablet == tablet.0), AppliedSet::default());
        own().for_each(|status| applied.union(&AppliedSet::from_runs(&status.applied)));
        let promise =
            |node: u32| own().flat_map(|it| &it.promises).filter(|it| it.node == node).map(|it| it.stamp).max();
        let nodes = topology.places(tablet).map(|place| place.seat.node.0);
        WrittenBefore {
            tablet,
            operations: applied.runs().map(|run| (run.node, run.first, run.last)).collect(),
            stamps: nodes.map(|node| (node, Timestamp(promise(node).unwrap_or(0)))).collect(),
        }
    };
    tablets.into_iter().map(of_tablet).collect()
}
