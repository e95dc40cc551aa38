//! What operators see of the nodes: their state and metrics here, their logs and trees in `storage.rs`. `statistics.rs` has what
//! ANALYZE finds out about tables. The values are those of the HTTP API.

mod activity;
mod history;
mod statistics;
mod stop;
mod storage;

pub use statistics::Statistics;
pub use stop::StopCheck;
pub use storage::StorageListing;

use super::state::{shared::Core, status::report::ask_all_cores};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{NodeId, ShardId},
    },
    cluster::{
        Job,
        proto::{CoreMetrics, NodeLink, NodeLinks, NodeMetrics},
    },
    error::Result,
    observe::metrics::DURATION_BUCKETS,
    rpc::calls,
    shard::{self, Shard},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::{rc::Rc, time::Duration};

/// How long a core may take to give its metrics. The console asks every second.
const METRICS_TIMEOUT: Duration = Duration::from_millis(500);

/// A member of the cluster, as this node sees it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeInfo {
    pub node: String,
    /// `up`, `suspected`, `leaving` or `not reached`.
    pub state: &'static str,
    /// Where other nodes reach it; `None` for a single node.
    pub address: Option<String>,
    pub zone: Option<String>,
    pub cores: u16,
    pub replicas: usize,
    pub ping_ms: Option<f64>,
    /// The failure detector's suspicion level.
    pub phi: Option<f64>,
    /// Its release; `None` if it announces none, like the first build of format 2.
    pub version: Option<String>,
    /// How many features it supports. `/cluster` names them.
    pub features: usize,
}

impl NodeInfo {
    /// All members. Only the first core knows their state.
    pub fn all(first_core: &Shard) -> Vec<NodeInfo> {
        NodeInfo::of_links(first_core, &shard::node_links(first_core))
    }

    fn of_links(shard: &Shard, links: &NodeLinks) -> Vec<NodeInfo> {
        let topology = shard.control().topology();
        let rounded = |figure: f64| (figure * 10.0).round() / 10.0;
        let describe = |link: &NodeLink| {
            let member = topology.members.get(&NodeId(link.node))?;
            let places = topology.tablets.values().flat_map(|tablet| tablet.places());
            let build = shard.router().build_of(NodeId(link.node), member);
            Some(NodeInfo {
                node: member.name.clone(),
                state: match (member.is_leaving, link.is_reached) {
                    (true, _) => "leaving",
                    (false, true) if link.is_suspected => "suspected",
                    (false, true) => "up",
                    (false, false) => "not reached",
                },
                address: topology.is_replicated().then(|| member.address().to_string()),
                zone: member.zone.map(String::from),
                cores: member.cores,
                replicas: places.filter(|place| place.seat.node == NodeId(link.node)).count(),
                ping_ms: link.ping_ms.filter(|_| link.is_reached).map(rounded),
                phi: link.phi.map(rounded),
                features: build.features.names().len(),
                version: Some(build.version).filter(|version| !version.is_empty()),
            })
        };
        links.nodes.iter().filter_map(describe).collect()
    }
}

/// The nodes of the cluster, as one core reaches them.
pub struct Monitor(pub(super) Rc<Core>);

impl Monitor {
    /// All members.
    pub fn nodes(&self) -> Boxed<'_, Result<Vec<NodeInfo>>> {
        boxed(async move {
            let links = self.0.shard.router().call_core(ShardId(0), calls::GetNodeLinks).await?;
            Ok(NodeInfo::of_links(&self.0.shard, &links.0))
        })
    }

    /// The replication slots and their limits.
    pub fn slots(&self) -> Boxed<'_, Result<Value>> {
        boxed(super::execution::views::slot_views::report(&self.0))
    }

    /// The counters and gauges of every core of every node. A core that does not answer soon is listed as unreachable.
    pub fn metrics(&self) -> Boxed<'_, Value> {
        boxed(async move {
            let (shard, topology) = (&self.0.shard, self.0.shard.control().topology());
            let time_ms = shard.env().wall_micros() / 1000;
            let replies = ask_all_cores(&self.0, &topology, METRICS_TIMEOUT, || calls::GetMetrics).await;
            let nodes = topology.members.iter().map(|(node, member)| {
                let own = replies.iter().filter(|(seat, _)| seat.node == *node);
                let whole = own.clone().find_map(|(_, reply)| reply.as_ref()?.0.node.as_ref());
                let cores: Vec<Value> =
                    own.map(|(seat, it)| core_json(seat.core, it.as_ref().map(|it| &it.0))).collect();
                let all_are = |state: &str| cores.iter().all(|core| core["state"] == state);
                let state = match member.is_leaving {
                    _ if all_are("unreachable") => "unreachable",
                    true => "leaving",
                    false if all_are("up") => "up",
                    false => "degraded",
                };
                let mut shown = whole.map_or_else(|| json!({}), node_json);
                shown["node"] = member.name.as_str().into();
                shown["state"] = state.into();
                shown["cores"] = cores.into();
                shown
            });
            json!({
                "node": topology.name_of(shard.router().node()),
                "time_ms": time_ms,
                "latency_bounds_us": Vec::from_iter((0..DURATION_BUCKETS).map(|power| 1u64 << power)),
                "nodes": Vec::from_iter(nodes),
            })
        })
    }

    /// The samples of all nodes from the last `minutes`, merged into about `points` for each node, as JSON text.
    /// `reserve` gets the size of the text as it grows, and may refuse it.
    pub async fn history(&self, minutes: u64, points: u64, reserve: impl FnMut(usize) -> Result<()>) -> Result<String> {
        history::samples(&self.0, minutes, points, reserve).await
    }

    /// The newest events: what this node has seen of the cluster, and what each node reports of itself.
    pub fn events(&self, limit: u32) -> Boxed<'_, Value> {
        boxed(async move { history::events(&self.0, limit).await })
    }

    /// The moves of replicas and rows that this core knows of.
    pub fn jobs(&self) -> Vec<Job> {
        let jobs =
            super::state::status::job_list::list(&self.0.shard.catalog(), &self.0.shard.control().topology(), None);
        jobs.into_iter().map(|(_, job)| job).collect()
    }

    /// Whether every partition stays available if this node stops now, and if not, why.
    pub fn safe_to_stop(&self) -> Boxed<'_, StopCheck> {
        boxed(async move { stop::check(&self.0).await })
    }

    /// The first `limit` entries of a listing of any node. 42704 if there is no such node, 57P03 if one of its cores does not answer.
    pub fn storage<'a>(&'a self, node: &'a str, listing: StorageListing, limit: usize) -> Boxed<'a, Result<Value>> {
        boxed(async move { storage::list(&self.0, node, listing, limit).await })
    }
}

fn node_json(node: &NodeMetrics) -> Value {
    json!({
        "io_backend": node.io_backend,
        "cpu_us": node.cpu_us,
        "memory_bytes": node.memory_bytes,
        "resident_bytes": node.resident_bytes,
        "disk_free_bytes": node.data_disk.as_ref().map(|disk| disk.free_bytes),
        "disk_bytes": node.data_disk.as_ref().map(|disk| disk.size_bytes),
        "clock_offset_ms": node.clock_offset_us.map(|micros| micros / 1000),
    })
}

fn core_json(core: ShardId, metrics: Option<&CoreMetrics>) -> Value {
    let Some(CoreMetrics { values, latencies, troubles, .. }) = metrics else {
        return json!({ "core": core, "state": "unreachable" });
    };
    let state = if troubles.is_empty() { "up" } else { "degraded" };
    let mut shown = json!({ "core": core, "state": state, "troubles": troubles });
    for metric in values {
        shown[&metric.name] = metric.value.into();
    }
    for latency in latencies {
        shown[&latency.name] = json!({ "counts": latency.counts, "sum_us": latency.sum_us });
    }
    shown
}
