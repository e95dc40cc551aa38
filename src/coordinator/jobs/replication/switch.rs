//! The last step: stops a table's writers, copies their last changes, and gives the table the rows of its replacement.
//!
//! The table lock stops the writers of Raft and leader-follower tables. Multi-leader replicas get a fence, which closes the table
//! until the next version of the catalog. The commit retires the old storage, so later writes to it go to `system.divergent_ops`.

use super::{
    copy::{TableCopy, outdated},
    definition, source,
    target::Target,
};
use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TabletId},
        join::join_all,
        sqlstate::SqlState,
    },
    catalog::{Catalog, ReplicationMode, replacement, system_tablet},
    coordinator::{
        jobs::{
            CATALOG_LOCK_TIMEOUT, CATALOG_LOCKED, catalog_transaction::CatalogTransaction, pause::Purpose, placement,
        },
        state::shared::Core,
    },
    error::{Error, Result},
    rpc::calls,
    txn::Broken,
};
use std::{rc::Rc, time::Duration};

/// How long writers may be kept waiting for the last changes. Clients of multi-leader replicas give up sooner than others.
const CLOSED_MAX: Duration = Duration::from_secs(8);
const MULTI_CLOSED_MAX: Duration = Duration::from_secs(3);

/// One attempt. After a failure the writers go on, and the copy stays valid.
pub(super) async fn run(core: &Rc<Core>, copy: &mut TableCopy, purpose: Purpose) -> Result<()> {
    let (id, is_multi) = (copy.target.table.id, copy.target.table.is_multi());
    check_hints_delivered(core, &copy.target).await?;
    // Unrelated schema changes are waited for here, while no writer is blocked.
    let unlocked = CatalogTransaction::begin(core, CATALOG_LOCK_TIMEOUT).await;
    unlocked.map_err(|error| blocked(error, CATALOG_LOCKED))?.rollback().await;
    let locked = CatalogTransaction::begin_with_table(core, id, purpose).await;
    let mut transaction =
        locked.map_err(|error| blocked(error, "an open transaction uses the table or the catalog"))?;
    let catalog = transaction.catalog();
    let limit = if is_multi { MULTI_CLOSED_MAX } else { CLOSED_MAX };
    let copied = core.shard.env().timeout(limit, Box::pin(copy_last_changes(core, copy, &catalog))).await;
    let too_slow = || Err(Error::new(SqlState::SERIALIZATION_FAILURE, "the last changes took too long to copy"));
    let switched =
        copied.unwrap_or_else(too_slow).and_then(|()| redefine(core, &copy.target, transaction.catalog_mut()?));
    if switched.is_err() && !is_multi {
        transaction.rollback().await;
        return switched;
    }
    // Also after a failure: it takes a new version to reopen a multi-leader table.
    transaction.commit().await.and(switched)?;
    tracing::info!(table = copy.target.table.name, "a table has changed its replication");
    Ok(())
}

/// Says what a lock timeout means, for `SHOW JOBS`.
fn blocked(error: Error, reason: &str) -> Error {
    if error.state() == SqlState::LOCK_NOT_AVAILABLE { Error::new(error.state(), reason) } else { error }
}

async fn copy_last_changes(core: &Core, copy: &mut TableCopy, catalog: &Catalog) -> Result<()> {
    if copy.target.check_current(core, catalog)?.is_multi() {
        source::fence(core, &copy.target, catalog.version() + 1).await?;
        check_hints_delivered(core, &copy.target).await?;
    }
    if !core.shard.tablets().own().is_broken(Broken::SkipsLastChanges) {
        copy.copy_changes(core, false).await?;
    }
    // The switch must commit after every copied row, or a snapshot could have the new definition without some of them.
    core.shard.control().catch_up().await?;
    let (seals, at) = (core.shard.control().seals(), core.shard.sequencer().now());
    // The system tablet takes part in that commit.
    let is_system = |tablet: &TabletId| *tablet == system_tablet(catalog);
    seals.seal_tablets(at, seals.seal_at(at).await?.into_iter().filter(is_system)).await?;
    if copy.may_go_on(core) { Ok(()) } else { Err(outdated()) }
}

/// An error leaves the catalog as it was.
fn redefine(core: &Core, target: &Target, catalog: &mut Catalog) -> Result<()> {
    let table = target.check_current(core, catalog)?.clone();
    let changed = definition::changed(catalog, &table, target.hidden.multi.as_ref())?;
    // The replacement has the bounds from the start of the job. Other tables may share a keyspace that is not ordered.
    if let Some((old, new)) = catalog.keyspace(table.keyspace).zip(catalog.keyspace(target.hidden.keyspace))
        && new.partitioner().is_ordered()
        && target.hidden.replaces.as_ref().is_some_and(|change| !change.repartitions)
    {
        let updated = new.with_bounds_of(old, &placement::pool_tablets(&core.shard.control().topology(), new, 0));
        catalog.put_keyspace(updated);
    }
    replacement::switch(catalog, &table, changed, &target.hidden);
    if catalog.keyspace(target.hidden.keyspace).is_some_and(|it| it.replication.mode == ReplicationMode::Leader)
        && let Some(database) = catalog.schema(table.schema).map(|schema| schema.database)
    {
        catalog.add_divergent_ops(database);
    }
    Ok(())
}

/// Fails while any node may keep hints for a multi-leader table. Its option `sloppy` says nothing about that: a session can
/// override it, and hints outlast it. They also outlast a move of their rows, so those for the whole pool count.
async fn check_hints_delivered(core: &Core, target: &Target) -> Result<()> {
    let (router, topology) = (core.shard.router(), &core.shard.control().topology());
    let is_ignored = core.shard.tablets().own().is_broken(Broken::SwitchesBeforeHints);
    if !target.table.is_multi() || router.network().is_none() || is_ignored {
        return Ok(());
    }
    let is_in_pool = move |tablet: TabletId| {
        topology.is_removed(tablet)
            || target.old_keyspace().tablets().any(|(own, _)| topology.pool_of(own) == topology.pool_of(tablet))
    };
    let ask = move |node: NodeId| async move {
        let seat = Seat { node, core: ShardId(0) };
        source::check_reachable(core, seat)?;
        let counts = router.call_seat(seat, calls::GetHintCounts).await?.0.counts;
        if counts.iter().any(|count| is_in_pool(TabletId(count.tablet))) {
            let message = format!("node {} has hints to deliver", topology.name_of(node));
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message));
        }
        Ok(())
    };
    // A node that is leaving has delivered its hints, or an operator has given them up.
    let staying = topology.members.iter().filter(|(_, member)| !member.is_leaving);
    let outcomes = join_all(staying.map(|(node, _)| Box::pin(ask(*node))).collect()).await;
    outcomes.into_iter().collect()
}
