//! Collects what all cores of the cluster know of their replicas and of the operations that they have coordinated.

use crate::{
    base::{
        ids::{NodeId, Seat, ShardId, TableId, TabletId},
        join::join_all,
    },
    catalog::{Keyspace, Table, index_keyspace::leading_index},
    cluster::{
        Topology,
        proto::{ReplicaReport, TransferReport},
    },
    coordinator::state::shared::Core,
    rpc::calls::{self, CoreRequest},
    sql::bounds::{bound_text, index_bound_text},
    tablet::Call,
};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// How long a core usually gets to reply.
pub const ANSWER_MAX: Duration = Duration::from_secs(2);
/// The same for a node that this core has failed to reach. It is asked all the same, because only a call connects to it again.
const MISSED_ANSWER_MAX: Duration = Duration::from_millis(100);

/// Calls every core of the cluster at once. The replies are by node and core, and `None` where a core gave none in time.
pub async fn ask_all_cores<C: Call<Family = CoreRequest>>(
    core: &Core,
    topology: &Topology,
    timeout: Duration,
    call: impl Fn() -> C,
) -> Vec<(Seat, Option<C::Reply>)> {
    let (shard, mut asking) = (&core.shard, Vec::new());
    for (&node, member) in &topology.members {
        let timeout = if shard.control().misses(node) { MISSED_ANSWER_MAX } else { timeout };
        for seat in (0..member.cores).map(|core| Seat { node, core: ShardId(core) }) {
            let reply = shard.env().timeout(timeout, shard.router().call_seat(seat, call()));
            asking.push(Box::pin(async move { (seat, reply.await.and_then(Result::ok)) }));
        }
    }
    join_all(asking).await
}

/// The same for the first core of some nodes.
pub async fn ask_nodes<C: Call<Family = CoreRequest>>(
    core: &Core,
    nodes: impl IntoIterator<Item = NodeId>,
    timeout: Duration,
    call: impl Fn(NodeId) -> C,
) -> Vec<(NodeId, Option<C::Reply>)> {
    let (shard, mut asking) = (&core.shard, Vec::new());
    for node in nodes {
        let timeout = if shard.control().misses(node) { MISSED_ANSWER_MAX } else { timeout };
        let reply = shard.env().timeout(timeout, shard.router().call_seat(Seat { node, core: ShardId(0) }, call(node)));
        asking.push(Box::pin(async move { (node, reply.await.and_then(Result::ok)) }));
    }
    join_all(asking).await
}

/// A partition of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionInfo {
    /// Its number in the order of positions; splits and merges renumber.
    pub pid: usize,
    /// `None` at the ends. Opaque unless the table is partitioned by range.
    pub lower: Option<String>,
    pub upper: Option<String>,
    pub tablet: TabletId,
    /// The node that leads the tablet, or should if none says that it does.
    pub owner: Option<String>,
    pub replicas: Vec<String>,
    /// Reads and writes by key since the nodes started or the counts were reset.
    pub ops: u64,
}

/// The replies of the cores that have answered.
pub struct ClusterReport {
    pub topology: Arc<Topology>,
    pub replicas: BTreeMap<(TabletId, Seat), ReplicaReport>,
    /// By the id of their job.
    pub transfers: BTreeMap<String, Vec<TransferReport>>,
    /// Likewise, what the cores that run the jobs have met.
    pub obstacles: BTreeMap<String, String>,
    /// The bytes that rows may still take on each node that knows them.
    pub free_bytes: BTreeMap<NodeId, u64>,
    pub answered: BTreeSet<Seat>,
    /// By table and by the lower bound that the partition had on the reporting core.
    ops: BTreeMap<(TableId, Vec<u8>), u64>,
}

impl ClusterReport {
    pub async fn collect(core: &Core) -> ClusterReport {
        let topology = core.shard.control().topology();
        let replies = ask_all_cores(core, &topology, ANSWER_MAX, || calls::GetReport).await;
        let answered = replies.iter().filter(|(_, reply)| reply.is_some()).map(|(seat, _)| *seat).collect();
        let mut all = ClusterReport {
            topology,
            answered,
            replicas: BTreeMap::new(),
            transfers: BTreeMap::new(),
            obstacles: BTreeMap::new(),
            free_bytes: BTreeMap::new(),
            ops: BTreeMap::new(),
        };
        for (seat, report) in replies.into_iter().filter_map(|(seat, reply)| Some((seat, reply?.0))) {
            all.replicas.extend(report.replicas.into_iter().map(|replica| ((TabletId(replica.tablet), seat), replica)));
            for transfer in report.transfers {
                all.transfers.entry(transfer.job.clone()).or_default().push(transfer);
            }
            all.obstacles.extend(report.obstacles.into_iter().map(|it| (it.job, it.cause)));
            all.free_bytes.extend(report.free_bytes.map(|free| (seat.node, free)));
            for counted in report.ops {
                *all.ops.entry((TableId(counted.table), counted.start.to_vec())).or_default() += counted.ops;
            }
        }
        all
    }

    /// The replica that leads a tablet. Of two that both think so, the one with the later term does.
    pub fn leader(&self, tablet: TabletId) -> Option<(Seat, &ReplicaReport)> {
        let reports =
            self.topology.places(tablet).filter_map(|at| Some((at.seat, self.replicas.get(&(tablet, at.seat))?)));
        reports.filter(|(_, report)| report.is_leader).max_by_key(|(_, report)| report.term)
    }

    /// Whether enough replicas of a tablet have answered for it to serve.
    pub fn is_available(&self, id: TabletId) -> bool {
        let works = |seat: Seat| {
            self.answered.contains(&seat) && self.replicas.get(&(id, seat)).is_none_or(|it| !it.is_out_of_service)
        };
        self.topology.tablets.get(&id).is_some_and(|tablet| tablet.is_available(|place| works(place.seat)))
    }

    pub fn partitions(&self, keyspace: &Keyspace, table: &Table) -> impl Iterator<Item = PartitionInfo> {
        (0..keyspace.partitions().len()).map(move |pid| self.partition(keyspace, table, pid))
    }

    pub fn partition(&self, keyspace: &Keyspace, table: &Table, pid: usize) -> PartitionInfo {
        let (partition, next) = (&keyspace.partitions()[pid], keyspace.partitions().get(pid + 1));
        let is_of_rows = keyspace.id == table.keyspace;
        let show = |bound: &[u8]| match keyspace.partitioner().is_ordered() {
            true if !is_of_rows => index_bound_text(table, leading_index(table, keyspace.id), bound),
            true => bound_text(table, bound),
            false => bound.iter().map(|byte| format!("{byte:02x}")).collect(),
        };
        let wanted = self.topology.tablets.get(&partition.tablet).into_iter().flat_map(|tablet| &tablet.wanted);
        let replicas: Vec<String> = wanted.map(|place| self.topology.name_of(place.seat.node)).collect();
        let leader = self.leader(partition.tablet).map(|(seat, _)| self.topology.name_of(seat.node));
        let counted = self.ops.range((table.id, partition.start.clone())..);
        let own = counted.take_while(|((id, start), _)| *id == table.id && next.is_none_or(|next| *start < next.start));
        PartitionInfo {
            pid,
            lower: (pid > 0).then(|| show(&partition.start)),
            upper: next.map(|next| show(&next.start)),
            tablet: partition.tablet,
            owner: leader.or_else(|| replicas.first().cloned()),
            replicas,
            ops: own.take_while(|_| is_of_rows).map(|(_, ops)| ops).sum(),
        }
    }
}
