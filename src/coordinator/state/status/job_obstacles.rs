//! What holds up the jobs that move replicas or rows. It follows from the state of the replicas, or else from what the job has met.

use super::{
    job_progress::Progress,
    report::{ANSWER_MAX, ClusterReport, ask_all_cores},
};
use crate::{
    base::{
        ids::{KeyspaceId, NodeId, TabletId},
        limits::CLOCK_OFFSET_MAX,
        time::Timestamp,
    },
    catalog::{Catalog, repartition, replacement},
    cluster::{self, JobId, Mode, Place},
    coordinator::state::shared::Core,
    replication::multi::{AppliedSet, proto::ReplicaStatus},
    rpc::calls,
    tablet::{multi::held_back_writes, raft::Ailment},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The state of all replicas, as far as it can keep a job from ending.
pub struct Obstacles<'a> {
    report: &'a ClusterReport,
    catalog: Arc<Catalog>,
    /// The multi-leader replicas that have answered.
    multi: BTreeMap<TabletId, Vec<(NodeId, ReplicaStatus)>>,
    /// Multi-leader replicas hold back the writes with later stamps.
    accepted_millis: u64,
    /// The nodes whose writes fail for lack of space.
    full: BTreeSet<NodeId>,
    /// The pending moves of rows, each as keyspace, source and target.
    moves: BTreeSet<(KeyspaceId, TabletId, TabletId)>,
}

impl<'a> Obstacles<'a> {
    pub async fn collect(core: &Core, report: &'a ClusterReport) -> Obstacles<'a> {
        let mut multi = BTreeMap::<TabletId, Vec<_>>::new();
        if report.topology.tablets.values().any(|tablet| tablet.mode == Mode::Multi) {
            for (seat, status) in ask_all_cores(core, &report.topology, ANSWER_MAX, || calls::GetMultiStatus).await {
                for replica in status.into_iter().flat_map(|status| status.0.replicas) {
                    multi.entry(TabletId(replica.tablet)).or_default().push((seat.node, replica));
                }
            }
        }
        let accepted_millis = core.shard.tablets().multi().now().millis() + CLOCK_OFFSET_MAX.as_millis() as u64;
        let statuses = ask_all_cores(core, &report.topology, ANSWER_MAX, || calls::GetStatus).await;
        let ailing = statuses.into_iter().filter_map(|(_, status)| status).flat_map(|status| status.ailing);
        let full = ailing.filter(|it| it.ailment == Ailment::DiskFull).map(|it| it.node).collect();
        let catalog = core.shard.catalog();
        Obstacles { report, moves: repartition::pending_moves(&catalog), catalog, multi, accepted_millis, full }
    }

    /// One reason why a job cannot end now. A change of replication records its own.
    pub fn of_job(&self, job: JobId) -> Option<String> {
        let topology = &self.report.topology;
        let of_rows = |id: TabletId| self.of_tablet(id, topology.is_multi(id));
        match job {
            JobId::Node(node) => {
                let is_own = |id: TabletId| topology.places(id).any(|place| place.seat.node == node);
                let mut own = topology.tablets.keys().copied().filter(|id| is_own(*id));
                own.find_map(|id| self.of_replicas(id)).or_else(|| self.of_moves(|source, _| is_own(source)))
            }
            JobId::Replica(id, _) => self.of_replicas(id),
            JobId::Rows(keyspace, source, target) => {
                let derived = self.replication_change(keyspace).or_else(|| of_rows(source)).or_else(|| of_rows(target));
                derived.or_else(|| self.reported(job))
            }
            JobId::Split(id) | JobId::Merge(id) => of_rows(id)
                .or_else(|| self.reported(job))
                .or_else(|| self.of_moves(|source, target| id == source || id == target)),
            JobId::Spread => self.of_moves(|_, _| true),
            JobId::Table(_) => None,
            JobId::Index(_) => self.reported(job),
        }
    }

    fn reported(&self, job: JobId) -> Option<String> {
        self.report.obstacles.get(&job.to_string()).cloned()
    }

    /// The obstacle of one of the moves of rows that a larger job consists of.
    fn of_moves(&self, is_part: impl Fn(TabletId, TabletId) -> bool) -> Option<String> {
        let mut parts = self.moves.iter().filter(|(_, source, target)| is_part(*source, *target));
        parts.find_map(|&(keyspace, source, target)| self.of_job(JobId::Rows(keyspace, source, target)))
    }

    fn of_replicas(&self, id: TabletId) -> Option<String> {
        self.of_tablet(id, false).or_else(|| {
            let topology = &self.report.topology;
            let new = cluster::incoming_replica(topology.tablets.get(&id)?)?;
            let (job, node) = (JobId::Replica(id, new.incarnation), new.seat.node);
            // A copy that does not fit is removed again, so the disk need not be full.
            let left = Progress::of(job, &self.catalog, self.report).bytes_left.unwrap_or(0);
            match self.report.free_bytes.get(&node).is_some_and(|free| *free < left) {
                true => Some(format!("the disk of node {} has no room for tablet {id}", topology.name_of(node))),
                false => self.reported(job),
            }
        })
    }

    fn of_tablet(&self, id: TabletId, needs_all: bool) -> Option<String> {
        let answers = |place: &Place| self.report.answered.contains(&place.seat);
        let can_write = |place: &Place| answers(place) && !self.full.contains(&place.seat.node);
        let (topology, tablet) = (&self.report.topology, self.report.topology.tablets.get(&id)?);
        let (needs_any, incoming) = (needs_all || !tablet.is_available(can_write), cluster::incoming_replica(tablet));
        let needed = tablet.places().find(|place| !can_write(place) && (needs_any || incoming == Some(**place)));
        let Some(needed) = needed else { return self.wrong_clock(id) };
        let fault = if answers(needed) { "whose disk is full" } else { "which does not answer" };
        Some(format!("tablet {id} needs node {}, {fault}", topology.name_of(needed.seat.node)))
    }

    /// No partition moves while a change of replication copies one of the keyspace's tables.
    fn replication_change(&self, keyspace: KeyspaceId) -> Option<String> {
        let mut tables = replacement::pending(&self.catalog).filter_map(|it| self.catalog.table(it.change.table));
        let table = tables.find(|table| table.keyspaces().any(|id| id == keyspace))?;
        Some(format!("table {} is changing its replication", table.name))
    }

    /// Finds a replica whose stamps are far ahead, and whose own writes another replica lacks.
    fn wrong_clock(&self, id: TabletId) -> Option<String> {
        let replicas = self.multi.get(&id)?;
        replicas.iter().find_map(|(node, status)| {
            let latest = Timestamp(status.promises.iter().find(|promise| promise.node == node.0)?.stamp);
            let mut own = AppliedSet::from_runs(&status.applied);
            own.retain_origins(|(origin, _)| origin == *node);
            let is_lacking = replicas.iter().any(|(_, other)| !AppliedSet::from_runs(&other.applied).covers(&own));
            (is_lacking && latest.millis() > self.accepted_millis)
                .then(|| held_back_writes(&self.report.topology.name_of(*node), latest).message().to_owned())
        })
    }
}
