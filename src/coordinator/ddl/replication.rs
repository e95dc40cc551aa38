//! ALTER TABLE … SET of the options that decide a table's pool or partitioning. The statement commits a job (`jobs/replication`) and waits for it.

use super::{
    concurrent,
    fill::{RowMaker, all_rows},
    index_placement::note_if_made_local,
    keyspace, quorums, sample,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, TableId},
        sqlstate::SqlState,
    },
    catalog::{
        Catalog, Keyspace, MultiOptions, Partitioner, Partitioning, Placement, Replication, ReplicationMode,
        SQL_PARTITIONS_PER_SHARD, Table, auto, index_keyspace, replacement,
    },
    cluster::Topology,
    coordinator::{
        execution::Execution,
        jobs::{home, replication::definition, spread::follows_cores},
    },
    error::{Effect, Error, Result},
};
use std::{sync::Arc, time::Duration};

const STATEMENT: &str = "ALTER TABLE that changes replication or partitioning";
/// Jobs in the whole cluster. Each holds some pages of rows in memory.
const JOBS_MAX: usize = 16;
/// How often the statement looks at its core's catalog, and after how many looks it asks for a newer one.
const POLL: Duration = Duration::from_millis(20);
const POLLS_PER_REFRESH: u64 = 100;

/// Adds the job to the transaction's catalog, unless the table has that very job.
pub async fn start(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    replication: Replication,
    multi: Option<&MultiOptions>,
    declared: Option<&Partitioning>,
) -> Result<()> {
    let (core, catalog) = (execution.connection.core.clone(), execution.connection.catalog());
    concurrent::check_alone(execution, STATEMENT).map_err(|error| error.with_hint("Run it in autocommit."))?;
    // First, since any ALTER TABLE of a temporary table counts as a change.
    definition::check_movable(&catalog, table)?;
    if concurrent::has_changes(execution) {
        let message = format!("{STATEMENT} cannot follow other changes in one query");
        return Err(Error::new(SqlState::ACTIVE_SQL_TRANSACTION, message).with_hint("Send it by itself."));
    }
    if let Some(running) = replacement::pending_for(&catalog, table.id) {
        let is_same = replication_of(&catalog, running.hidden.id) == Some(replication)
            && running.change.repartitions == declared.is_some()
            && declared.is_none_or(|wanted| auto::has_partitioning(&catalog, running.hidden, wanted));
        return if is_same && running.hidden.multi.as_ref() == multi { Ok(()) } else { Err(in_progress(table)) };
    }
    if replacement::pending(&catalog).count() >= JOBS_MAX {
        let message = format!("{JOBS_MAX} tables are changing their replication already");
        return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
            .with_hint("Try again when SHOW JOBS lists fewer."));
    }
    definition::check_indexes_built(table)?;
    definition::check_mode(&catalog, table, replication.mode)?;
    let mut changed = definition::changed(&catalog, table, multi)?;
    quorums::check(execution, &changed, &replication)?;
    let old = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table has no keyspace"))?;
    let partitioning = match declared {
        Some(declared) => {
            auto::mark(execution.connection.catalog_mut()?);
            declared.clone()
        }
        None => partitioning(&core.shard.control().topology(), table, old, replication.mode),
    };
    if index_keyspace::obstacle_in_options(replication.mode, matches!(partitioning, Partitioning::Ring { .. }))
        .is_some()
    {
        definition::check_none_declared_global(table)?;
    }
    changed.is_auto = partitioning == Partitioning::Auto;
    changed.keyspace = keyspace::for_table(execution, &changed, &Placement { partitioning, replication }).await?;
    let (catalog, topology) = (execution.connection.catalog_mut()?, core.shard.control().topology());
    if declared.is_none() && old.partitioner().is_ordered() {
        home::cut(catalog, &topology, changed.keyspace, home::bounds_of(old))?;
        keep_automatic_bounds(catalog, old, changed.keyspace);
    }
    definition::place_indexes(catalog, &topology, &mut changed, None)?;
    // Only a refused one can be left, which has no keyspace of its own.
    replacement::discard(catalog, table.id);
    let id = TableId(catalog.next_oid());
    replacement::stage(catalog, id, &changed, core.shard.router().node());
    replacement::edit(catalog, id, |change| change.repartitions = declared.is_some());
    if let Some(hidden) = catalog.table(id).filter(|_| changed.is_auto && !table.is_auto) {
        // It keeps the table's id, so that index expressions run as the table's owner.
        changed.storage = hidden.storage;
        let maker = RowMaker::new(execution, table, &changed, Vec::new()).await?;
        boxed(sample::cut(execution, (&all_rows(table), &changed), &maker)).await?;
    }
    for (wanted, made) in table.indexes.iter().zip(&changed.indexes) {
        note_if_made_local(execution, &changed, wanted, made);
    }
    Ok(())
}

/// The error for a statement that would contradict a table's job.
pub fn in_progress(table: &Table) -> Error {
    Error::new(SqlState::OBJECT_IN_USE, format!("table \"{}\" is changing its replication or partitioning", table.name))
        .with_hint("Wait until SHOW JOBS no longer lists the job, or cancel it.")
}

/// The options of a table's keyspace.
pub fn replication_of(catalog: &Catalog, table: TableId) -> Option<Replication> {
    Some(catalog.keyspace(catalog.table(table)?.keyspace)?.replication)
}

/// The partitioning that declares a keyspace's partitions. The default number of one mode becomes that of the other.
fn partitioning(topology: &Topology, table: &Table, old: &Keyspace, mode: ReplicationMode) -> Partitioning {
    let bounds = home::bounds_of(old);
    match old.partitioner() {
        _ if table.is_auto && mode == ReplicationMode::Raft => Partitioning::Auto,
        _ if table.is_auto => Partitioning::Hash { partitions: mode.default_partitions() },
        Partitioner::Ring { tokens_per_node, .. } => Partitioning::Ring { partitions_per_node: *tokens_per_node },
        Partitioner::Range => Partitioning::Range { bounds },
        Partitioner::Hash { .. } => {
            let cores: usize = topology.members.values().map(|member| usize::from(member.cores)).sum();
            let usual = cores * usize::from(SQL_PARTITIONS_PER_SHARD);
            let default = old.replication.mode.default_partitions().map_or(usual, usize::from);
            let partitions = match bounds.len() + 1 {
                count if count == default || follows_cores(old) => mode.default_partitions(),
                count => Some(u16::try_from(count).unwrap_or(u16::MAX)),
            };
            Partitioning::Hash { partitions }
        }
    }
}

/// Marks the bounds of a range table's new keyspace that came from splits by size or load, so that they can be merged away again.
fn keep_automatic_bounds(catalog: &mut Catalog, old: &Keyspace, new: KeyspaceId) {
    let Some(new) = catalog.keyspace(new).filter(|new| new.partitioner().is_ordered()) else { return };
    let marked = new.edited(|partitions| {
        for partition in partitions {
            let before = &old.partitions()[old.pid_at(&partition.start)];
            (partition.is_automatic, partition.is_split_by_load) = (before.is_automatic, before.is_split_by_load);
        }
    });
    catalog.put_keyspace(marked);
}

/// What a job changes. A rewrite can give an `auto` table another keyspace at any time, so that is left out.
fn placement_of(catalog: &Catalog, id: TableId) -> Option<(Replication, Option<KeyspaceId>)> {
    let table = catalog.table(id)?;
    Some((replication_of(catalog, id)?, (!table.is_auto).then_some(table.keyspace)))
}

/// Commits the statement's transaction, and waits for the end of the table's job.
pub async fn finish(execution: &mut Execution<'_>, table: TableId) -> Result<()> {
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let own = execution.connection.catalog();
    let Some(id) = replacement::pending_for(&own, table).map(|it| it.hidden.id) else { return Ok(()) };
    let wanted = placement_of(&own, id);
    drop(own);
    execution.connection.commit().await?;
    let is_pending = || replacement::pending(&core.shard.catalog()).any(|it| it.hidden.id == id);
    let waiting = async {
        for poll in (1..u64::MAX).take_while(|_| is_pending()) {
            core.shard.env().sleep(POLL).await;
            if poll.is_multiple_of(POLLS_PER_REFRESH) {
                core.shard.control().try_refresh_catalog().await;
            }
        }
        // This core installs the switch first. The client's next statement may go to any node.
        crate::coordinator::jobs::await_catalog_commit(&core).await;
        Ok(())
    };
    cancel.race(Box::pin(waiting)).await.map_err(|error| {
        let error = error.with_detail("The change of replication goes on as a job.").with_effect(Effect::Unknown);
        error.with_hint("SHOW JOBS lists it. Run the statement again to wait for it, or cancel the job.")
    })?;
    let catalog = core.shard.catalog();
    match catalog.table(id).and_then(|hidden| hidden.replaces.as_ref()?.refusal.as_ref()) {
        Some(refusal) => Err(refusal.to_error()),
        None if placement_of(&catalog, table) == wanted => Ok(()),
        None if catalog.table(table).is_none() => {
            Err(Error::new(SqlState::UNDEFINED_TABLE, "the table was dropped during the change of its replication"))
        }
        None => Err(Error::new(SqlState::QUERY_CANCELED, "the change of replication was cancelled")
            .with_detail("The table keeps its replication options.")),
    }
}
