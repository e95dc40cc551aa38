//! What holds up the jobs that move replicas or rows. They record no state, so it is derived from what the replicas report.

use super::report::{ANSWER_MAX, ClusterReport, ask_all_cores};
use crate::{
    base::{
        ids::{KeyspaceId, NodeId, TabletId},
        limits::CLOCK_OFFSET_MAX,
        time::Timestamp,
    },
    catalog::{Catalog, replacement},
    cluster::{self, JobId, Mode, Place},
    coordinator::state::shared::Core,
    replication::multi::{AppliedSet, proto::ReplicaStatus},
    rpc::calls,
    tablet::multi::held_back_writes,
};
use std::{collections::BTreeMap, sync::Arc};

/// The state of all replicas, as far as it can keep a job from ending.
pub struct Obstacles<'a> {
    report: &'a ClusterReport,
    catalog: Arc<Catalog>,
    /// The multi-leader replicas that have answered.
    multi: BTreeMap<TabletId, Vec<(NodeId, ReplicaStatus)>>,
    /// Multi-leader replicas hold back the writes with later stamps.
    accepted_millis: u64,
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
        Obstacles { report, catalog: core.shard.catalog(), multi, accepted_millis }
    }

    /// One reason why a job cannot end now. A change of replication records its own.
    pub fn of_job(&self, job: JobId) -> Option<String> {
        let topology = &self.report.topology;
        let of_replicas = |id: TabletId| self.silent_node(id, false).or_else(|| self.wrong_clock(id));
        let of_rows = |id: TabletId| self.silent_node(id, topology.is_multi(id)).or_else(|| self.wrong_clock(id));
        match job {
            JobId::Node(node) => {
                let own = topology.tablets.iter().filter(|(_, it)| it.places().any(|place| place.seat.node == node));
                own.map(|(id, _)| *id).find_map(of_replicas)
            }
            JobId::Replica(id, _) => of_replicas(id),
            JobId::Rows(keyspace, source, target) => {
                self.replication_change(keyspace).or_else(|| of_rows(source)).or_else(|| of_rows(target))
            }
            JobId::Split(id) | JobId::Merge(id) => of_rows(id),
            JobId::Spread | JobId::Table(_) => None,
        }
    }

    /// No partition moves while a change of replication copies one of the keyspace's tables.
    fn replication_change(&self, keyspace: KeyspaceId) -> Option<String> {
        let mut tables = replacement::pending(&self.catalog).filter_map(|it| self.catalog.table(it.change.table));
        let table = tables.find(|table| table.keyspace == keyspace)?;
        Some(format!("table {} is changing its replication", table.name))
    }

    fn silent_node(&self, id: TabletId, needs_all: bool) -> Option<String> {
        let (topology, answers) = (&self.report.topology, |place: &Place| self.report.answered.contains(&place.seat));
        let tablet = topology.tablets.get(&id)?;
        let (needs_any, incoming) = (needs_all || !tablet.is_available(answers), cluster::incoming_replica(tablet));
        let silent = tablet.places().find(|place| !answers(place) && (needs_any || incoming == Some(**place)))?;
        Some(format!("partition {id} needs node {}, which does not answer", topology.name_of(silent.seat.node)))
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
