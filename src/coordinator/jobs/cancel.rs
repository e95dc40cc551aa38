//! Cancels a job.
//!
//! Rows change their owner under the catalog's lock. A cancellation of a job that moves rows takes that lock too, so it either
//! finds the move and withdraws it, or finds that it is over. The cores that copy notice it with their next page.

use super::{CATALOG_LOCK_TIMEOUT, catalog_transaction::CatalogTransaction};
use crate::{
    base::ids::{ShardId, TableId, TabletId},
    catalog::{Catalog, Keyspace, repartition, replacement},
    cluster::{Change, Job, JobId, Topology},
    coordinator::state::{shared::Core, status::job_list},
    error::{Effect, Result},
    rpc::calls,
    txn::Broken,
};
use std::{rc::Rc, sync::Arc};

/// The stored topology, which has every cancellation so far. The core's own may lag behind it.
pub async fn latest_topology(core: &Core) -> Result<Arc<Topology>> {
    core.shard.control().change_topology(Change::ExpirePause).await
}

/// Cancels a job, and describes it.
pub async fn run(core: &Rc<Core>, id: JobId) -> Result<Job> {
    let job = match id {
        // These must not wait for a long schema change.
        JobId::Node(_) | JobId::Replica(..) | JobId::Index(_) => {
            cancel_in_topology(core, &core.shard.catalog(), id).await?.0
        }
        JobId::Table(table) => return keep_replication(core, table).await,
        _ => cancel_in_catalog(core, id).await?,
    };
    tracing::info!(%id, job, "a job was cancelled, and balancing is paused");
    Ok(Job { job, state: "cancelled".into() })
}

/// Balancing goes on, since it would not start this job again.
async fn keep_replication(core: &Rc<Core>, table: TableId) -> Result<Job> {
    let id = JobId::Table(table);
    let discard = |catalog: &mut Catalog| {
        let found = job_list::list(catalog, &core.shard.control().topology(), None).into_iter().find(|it| it.0 == id);
        replacement::discard(catalog, table);
        found.map(|(_, found)| found.job).ok_or_else(|| id.not_running())
    };
    let job = super::change_catalog(core, discard).await?;
    tracing::info!(%id, job, "a job was cancelled");
    Ok(Job { job, state: "cancelled".into() })
}

/// Returns the job's description, and the topology that still had it.
async fn cancel_in_topology(core: &Core, catalog: &Catalog, id: JobId) -> Result<(String, Arc<Topology>)> {
    let before = latest_topology(core).await?;
    let found = job_list::list(catalog, &before, None).into_iter().find(|(other, _)| *other == id);
    let (_, job) = found.ok_or_else(|| id.not_running())?;
    job_list::check_cancellable(catalog, &before, id)?;
    let topology = core.shard.control().change_topology(Change::Cancel(id)).await?;
    // So that the user's next request sees it. The change is committed, and after a failure a heartbeat brings it.
    let _ = core.shard.router().call_core(ShardId(0), calls::InstallTopology { topology }).await;
    Ok((job.job, before))
}

async fn cancel_in_catalog(core: &Rc<Core>, id: JobId) -> Result<String> {
    let unlocked = core.shard.transactions().is_broken(Broken::CancelsUnlocked).then(|| core.shard.catalog());
    let mut transaction = CatalogTransaction::begin(core, CATALOG_LOCK_TIMEOUT).await?;
    let catalog = unlocked.unwrap_or_else(|| transaction.catalog());
    let (job, before) = match cancel_in_topology(core, &catalog, id).await {
        Ok(cancelled) => cancelled,
        Err(error) => {
            transaction.rollback().await;
            return Err(error);
        }
    };
    withdraw(transaction.catalog_mut()?, &before, id);
    transaction.commit().await.map(|()| job).map_err(|error| {
        error.with_effect(Effect::Unknown).with_hint("Rows may go on moving. List the jobs, and cancel what is left.")
    })
}

/// Takes back the catalog's part of a job. `topology` still has the job.
fn withdraw(catalog: &mut Catalog, topology: &Topology, id: JobId) {
    let resized = job_list::resized_tablets(topology, id);
    for (keyspace, source, target) in repartition::pending_moves(catalog) {
        if (id == JobId::Rows(keyspace, source, target) || resized == Some([source, target]))
            && let Some(changed) = catalog.keyspace(keyspace).map(|old| without_move(old, source, target))
        {
            catalog.put_keyspace(changed);
        }
    }
}

/// A new bound stays, so a partition that has outgrown `split-bytes` is not split again.
fn without_move(keyspace: &Keyspace, source: TabletId, target: TabletId) -> Keyspace {
    keyspace.edited(|partitions| {
        for partition in partitions.iter_mut().filter(|it| (it.tablet, it.target) == (source, Some(target))) {
            (partition.target, partition.is_merging) = (None, false);
        }
    })
}

/// Resumes balancing once its pause is over.
pub(super) async fn expire_pause(core: &Core, topology: &Topology) {
    let now = u64::try_from(core.shard.env().wall_micros() / 1_000_000).unwrap_or(0);
    if topology.settings.balancing_paused_until.is_some_and(|until| until <= now)
        && let Err(error) = core.shard.control().change_topology(Change::ExpirePause).await
    {
        tracing::debug!(%error, "balancing stays paused for now");
    }
}
