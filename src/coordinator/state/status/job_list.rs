//! The running jobs of the topology and of the catalog, as operators see them.

use super::{job_obstacles::Obstacles, job_progress::Progress, report::ClusterReport};
use crate::{
    base::ids::{KeyspaceId, TabletId},
    catalog::{Catalog, Keyspace, Partitioner, repartition, replacement},
    cluster::{self, Job, JobId, Topology},
    coordinator::state::shared::Core,
    error::Result,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// A job with its progress. The figures are estimates, and `None` while they are not known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct JobStatus {
    pub id: String,
    pub job: String,
    pub state: String,
    /// Of the copies that are running now.
    pub bytes_done: u64,
    pub bytes_left: Option<u64>,
    pub seconds_left: Option<u64>,
    pub cancellable: bool,
}

/// The jobs of the topology, the changes of replication, and one for each pair of tablets between which rows of a keyspace are moving.
pub fn list(catalog: &Catalog, topology: &Topology, only: Option<KeyspaceId>) -> Vec<(JobId, Job)> {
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
            None => match crate::catalog::index_keyspace::owner(catalog, keyspace) {
                Some((_, index)) => format!("move entries of index {}", index.name),
                None => "move empty partitions".into(),
            },
        };
        (JobId::Rows(keyspace, source, target), Job { job, state: format!("from tablet {source} to tablet {target}") })
    });
    cluster::jobs_with_ids(topology)
        .into_iter()
        .chain(moves)
        .chain(replication_changes(catalog, topology, only))
        .chain(super::index_conversions::jobs(catalog, only))
        .collect()
}

fn replication_changes(catalog: &Catalog, topology: &Topology, only: Option<KeyspaceId>) -> Vec<(JobId, Job)> {
    let jobs = replacement::pending(catalog).filter_map(|pending| {
        let table = catalog.table(pending.change.table).filter(|it| only.is_none_or(|only| only == it.keyspace))?;
        let new = catalog.keyspace(pending.hidden.keyspace)?.replication;
        let factor = new.factor.map_or(topology.default_copies(), usize::from);
        let activity = match &pending.change.obstacle {
            Some(obstacle) => format!("waiting: {obstacle}"),
            None => format!("{} copies the rows", topology.name_of(pending.change.runner)),
        };
        let method =
            crate::catalog::auto::partitioning_name(pending.hidden, catalog.keyspace(pending.hidden.keyspace)?);
        let method = if pending.change.repartitions { format!(" and {method} partitioning") } else { String::new() };
        let state = format!("to {} with factor {factor}{method}; {activity}", new.mode.name());
        Some((JobId::Table(table.id), Job { job: format!("change replication of table {}", table.name), state }))
    });
    jobs.collect()
}

/// The same with their progress, for which all cores are asked if there is a job.
pub async fn statuses(core: &Core, only: Option<KeyspaceId>) -> Vec<JobStatus> {
    let (catalog, topology) = (core.shard.catalog(), core.shard.control().topology());
    let jobs = list(&catalog, &topology, only);
    if jobs.is_empty() {
        return Vec::new();
    }
    let report = ClusterReport::collect(core).await;
    let obstacles = Obstacles::collect(core, &report).await;
    let status = |(id, Job { job, state }): (JobId, Job)| {
        let progress = Progress::of(id, &catalog, &report);
        JobStatus {
            id: id.to_string(),
            job,
            state: obstacles.of_job(id).map(|obstacle| format!("{state}; waiting: {obstacle}")).unwrap_or(state),
            bytes_done: progress.bytes_done,
            bytes_left: progress.bytes_left,
            seconds_left: progress.seconds_left(),
            cancellable: check_cancellable(&catalog, &topology, id).is_ok(),
        }
    };
    jobs.into_iter().map(status).collect()
}

/// Fails with 42704 if a job is not running, and with 55000 if it must go on.
pub fn check_cancellable(catalog: &Catalog, topology: &Topology, job: JobId) -> Result<()> {
    cluster::cancel::check(topology, job)?;
    if let JobId::Rows(keyspace, source, target) = job {
        let keyspace = catalog.keyspace(keyspace).filter(|keyspace| !keyspace.moving(source, target).is_empty());
        let reason = why_rows_must_move(keyspace.ok_or_else(|| job.not_running())?, topology, source, target);
        return reason.map_or(Ok(()), |reason| Err(job.not_cancellable(&reason)));
    }
    let Some([source, target]) = resized_tablets(topology, job) else { return Ok(()) };
    let plan = if job == JobId::Merge(source) { repartition::empty_tablet } else { repartition::halve_tablet };
    let is_moving = repartition::pending_moves(catalog).iter().any(|(_, from, to)| (*from, *to) == (source, target));
    match is_moving || !plan(catalog, source, target).is_empty() {
        true => Ok(()),
        false => Err(job.not_cancellable("all its rows have moved")),
    }
}

/// The source and the target of a running split or merge of whole tablets.
pub fn resized_tablets(topology: &Topology, job: JobId) -> Option<[TabletId; 2]> {
    match job {
        JobId::Split(target) => Some([topology.tablets.get(&target)?.filled_from?, target]),
        JobId::Merge(source) => Some([source, topology.tablets.get(&source)?.emptied_into?]),
        _ => None,
    }
}

fn why_rows_must_move(keyspace: &Keyspace, topology: &Topology, source: TabletId, target: TabletId) -> Option<String> {
    let mut resizes = [JobId::Split(target), JobId::Merge(source)].into_iter();
    if let Some(whole) = resizes.find(|job| resized_tablets(topology, *job).is_some_and(|[from, _]| from == source)) {
        return Some(format!("it is part of job {whole}"));
    }
    let anchor = |tablet: TabletId| topology.tablets.get(&tablet).and_then(|tablet| tablet.anchor);
    if matches!(keyspace.partitioner(), Partitioner::Ring { .. }) && anchor(source) != anchor(target) {
        return Some("the hash ring assigns these rows to another node".into());
    }
    let may_stay = topology.may_keep(source, topology.pool_of(target));
    (!may_stay).then(|| format!("tablet {source} is going away, or is not replicated as the table asks"))
}
