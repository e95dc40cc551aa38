//! Rescues the writes of multi-leader replicas that replication can no longer deliver (`tablet/multi/salvage.rs`).
//!
//! The records of an evicted replica are merged into the tablets that have their keys now. Those that could undo a purged delete,
//! and late writes to a retired storage, go to `system.divergent_ops`. So does a notice of what damage has made unreadable.
//! Every step may be repeated.

use super::divergent;
use crate::{
    base::{
        boxed::boxed,
        ids::{StorageId, TabletId},
        join::join_all,
        key,
        sqlstate::SqlState,
    },
    catalog::Catalog,
    cluster::proto::Proto,
    coordinator::{
        jobs::{POLL, RETRY, retry_after, running},
        state::shared::Core,
    },
    error::{Error, Result},
    kv::retired_storage,
    replication::multi::{
        AppliedSet,
        proto::{Entry, MergeRequest},
    },
    rpc::calls,
    tablet::multi::StoredReplica,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
};

pub(super) async fn run(core: Weak<Core>) {
    while let Some(core) = running(&core).filter(|core| core.shard.tablets().raft().is_some()) {
        let (salvage, mut pause) = (core.shard.tablets().multi().salvage(), POLL);
        for tablet in salvage.pending_evicted() {
            match boxed(hand_over(&core, tablet)).await {
                Ok(()) => salvage.note_handed_over(tablet),
                Err(error) => pause = put_off(&core, tablet, &error),
            }
        }
        let catalog = core.shard.catalog();
        for tablet in salvage.pending_search(&catalog) {
            let searching = async { save_late_writes(&core, &catalog, tablet, &salvage.open(tablet).await?).await };
            match boxed(searching).await {
                Ok(()) => salvage.note_searched(tablet, catalog.clone()),
                Err(error) => pause = put_off(&core, tablet, &error),
            }
        }
        let env = core.shard.env().clone();
        drop(core);
        env.sleep(pause).await;
    }
}

/// The pause after a failure. Unreachable nodes are the usual cause, and are reported elsewhere.
fn put_off(core: &Core, tablet: TabletId, error: &Error) -> std::time::Duration {
    tracing::debug!(%tablet, %error, "the undelivered writes of a multi-leader replica are not saved yet");
    if error.state() == SqlState::CANNOT_CONNECT_NOW { RETRY } else { retry_after(core, error) }
}

/// Lists a replica's writes to retired storages that the schema change may have preceded.
async fn save_late_writes(core: &Rc<Core>, catalog: &Catalog, tablet: TabletId, replica: &StoredReplica) -> Result<()> {
    let salvage = core.shard.tablets().multi().salvage();
    let is_due = |storage: &StorageId| catalog.is_gone(*storage) && !salvage.is_searched(tablet, *storage);
    for storage in replica.storages().await?.into_iter().filter(is_due) {
        let Some(retired) = retired_storage(core.shard.kv(), storage).await? else { continue };
        let before = retired.written.iter().find(|before| before.tablet == tablet);
        let Some(mut pages) = before.and_then(|before| replica.late_records(storage, before)) else { continue };
        let mut rows = 0;
        while let Some(page) = pages.next().await? {
            rows += divergent::save_records(core, page).await?;
        }
        if rows > 0 {
            let table = &retired.table.table.name;
            tracing::warn!(%tablet, table, rows, "writes that missed a schema change are saved in system.divergent_ops");
        }
    }
    Ok(())
}

/// Merges or lists all that an evicted replica has and the tablet's current replicas lack.
async fn hand_over(core: &Rc<Core>, tablet: TabletId) -> Result<()> {
    let Some(replica) = core.shard.tablets().multi().salvage().open_evicted(tablet).await? else {
        return report_gaps(core, tablet, Vec::new()).await;
    };
    let known = match core.shard.control().topology().is_removed(tablet) {
        true => replica.unlogged(),
        false => applied_elsewhere(core, tablet).await?,
    };
    core.shard.control().refresh_catalog().await?;
    let catalog = core.shard.catalog();
    let (mut pages, mut merged, mut listed) = (replica.records_beyond(&known), 0, 0);
    while let Some(page) = pages.next().await? {
        if core.shard.tablets().multi().is_paused() {
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "replication is paused on this node"));
        }
        let (damaged, page): (Vec<_>, _) = page.into_iter().partition(|entry| entry.record.is_empty());
        let damaged = damaged.into_iter().filter_map(|it| Some((key::split(&it.key)?.0, Some(it.key.to_vec()))));
        listed += divergent::save_unreadable(core, tablet, damaged.collect()).await?;
        let (changed, refused) = merge(core, &catalog, page).await?;
        merged += changed;
        listed += divergent::save_records(core, refused).await?;
    }
    if listed > 0 {
        tracing::warn!(%tablet, merged, listed, "some writes of a replaced replica are saved in system.divergent_ops");
    } else if merged > 0 {
        tracing::info!(%tablet, merged, "the writes of a replaced replica are merged");
    }
    save_late_writes(core, &catalog, tablet, &replica).await?;
    if replica.has_gaps() { report_gaps(core, tablet, replica.storages().await?).await } else { Ok(()) }
}

/// Lists the tables of which a damaged replica may have had undelivered writes: those of its tablet, and of the storages found in it.
async fn report_gaps(core: &Rc<Core>, tablet: TabletId, found: Vec<StorageId>) -> Result<()> {
    core.shard.control().refresh_catalog().await?;
    let catalog = core.shard.catalog();
    let is_here = |keyspace| catalog.keyspace(keyspace).is_some_and(|it| !it.owned_by(tablet).is_empty());
    let tables = catalog.tables().filter(|table| table.is_multi() && is_here(table.keyspace));
    let storages = BTreeSet::from_iter(tables.map(|table| table.storage).chain(found));
    divergent::save_unreadable(core, tablet, storages.into_iter().map(|storage| (storage, None)).collect()).await?;
    tracing::warn!(%tablet, "a damaged replica may have lost undelivered writes; system.divergent_ops names the tables");
    Ok(())
}

/// The operations that the current replicas of a tablet have. One of them must answer.
async fn applied_elsewhere(core: &Core, tablet: TabletId) -> Result<AppliedSet> {
    let router = core.shard.router();
    let asking = router.replicas_of(tablet).into_iter().map(|seat| Box::pin(router.multi_status(seat)));
    let statuses = join_all(asking.collect()).await.into_iter().flatten();
    let statuses = statuses.filter(|status| status.tablet == tablet.0 && !status.needs_sync);
    let runs = statuses.map(|status| status.applied).reduce(|left, right| [left, right].concat());
    let runs = runs.ok_or_else(|| Error::new(SqlState::CANNOT_CONNECT_NOW, "no replica of the tablet answers"))?;
    Ok(AppliedSet::from_runs(&runs))
}

/// Sends records to the tablets that have their keys. Returns how many rows that has changed, and the records that none takes.
async fn merge(core: &Core, catalog: &Catalog, page: Vec<Entry>) -> Result<(u32, Vec<Entry>)> {
    // An operation has the rows of one table.
    let (mut operations, mut changed, mut refused) = (BTreeMap::<_, Vec<Entry>>::new(), 0, Vec::new());
    for entry in page {
        match catalog.tablet_of_key(&entry.key).zip(key::split(&entry.key).map(|(storage, ..)| storage)) {
            Some(place) => operations.entry(place).or_default().push(entry),
            None => refused.push(entry),
        }
    }
    for ((tablet, _), entries) in operations {
        let request =
            MergeRequest { entries: entries.clone(), is_operation: true, is_salvaged: true, ..MergeRequest::default() };
        let reply = core.shard.router().call(tablet, calls::MergeRecords { request: Proto(request) }).await?.0;
        changed += reply.changed;
        refused.extend(reply.dropped.iter().filter_map(|position| entries.get(*position as usize)).cloned());
    }
    Ok((changed, refused))
}
