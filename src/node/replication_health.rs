//! Paused replication and divergent rows, as problems of `/health`. Neither makes a node unready.

use crate::{
    base::{
        ids::{NodeId, Seat, ShardId},
        join::join_all,
    },
    cluster::{Mode, Topology, proto::NodeMetrics},
    rpc::calls,
    shard::Shard,
};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// Short, because `/health` is a liveness probe, which a slow peer must not fail.
const PEER_ANSWER_MAX: Duration = Duration::from_millis(300);
const OWN_ANSWER_MAX: Duration = Duration::from_secs(2);

pub struct ReplicationHealth {
    pub paused: Vec<NodeId>,
    pub divergent_rows: u64,
}

impl ReplicationHealth {
    /// Asks this node. It also asks its neighbours, unless the cluster has only ever used Raft.
    pub async fn collect(shard: &Shard) -> ReplicationHealth {
        let (own, topology, catalog) = (shard.router().node(), shard.control().topology(), shard.catalog());
        let mut nodes = vec![own];
        if topology.tablets.values().any(|tablet| matches!(tablet.mode, Mode::Leader | Mode::Multi))
            || catalog.databases().any(|database| catalog.divergent_ops(database.id).is_some())
        {
            nodes.extend(topology.neighbours(own).into_iter().filter(|node| !shard.control().misses(*node)));
        }
        let ask = |node: NodeId| {
            let call = node_metrics(shard, node);
            let reply = shard.env().timeout(if node == own { OWN_ANSWER_MAX } else { PEER_ANSWER_MAX }, call);
            Box::pin(async move { Some((node, reply.await??)) })
        };
        let answers: Vec<(NodeId, NodeMetrics)> =
            join_all(nodes.into_iter().map(ask).collect()).await.into_iter().flatten().collect();
        // Every replica of a tablet counts the same rows.
        let mut by_tablet: BTreeMap<u32, u64> = BTreeMap::new();
        for counted in answers.iter().flat_map(|(_, node)| &node.divergent) {
            let rows = by_tablet.entry(counted.tablet).or_default();
            *rows = counted.rows.max(*rows);
        }
        ReplicationHealth {
            paused: answers.iter().filter(|(_, node)| node.is_paused).map(|(id, _)| *id).collect(),
            divergent_rows: by_tablet.values().sum(),
        }
    }

    /// Entries for `troubles`.
    pub fn troubles(&self, topology: &Topology) -> Vec<Value> {
        let paused = self.paused.iter().map(|node| {
            let name = topology.name_of(*node);
            let remedy = format!("Resume it: POST /nodes/{name}/replication with {{\"paused\": false}}.");
            json!({ "core": null, "problem": format!("replication is paused on {name}"), "remedy": remedy })
        });
        let remedy = "Write the rows that you need back to their tables, then delete them from system.divergent_ops.";
        let lost = divergence(self.divergent_rows).map(|it| json!({ "core": null, "problem": it, "remedy": remedy }));
        lost.into_iter().chain(paused).collect()
    }
}

async fn node_metrics(shard: &Shard, node: NodeId) -> Option<NodeMetrics> {
    let seat = Seat { node, core: ShardId(0) };
    if let Some(metrics) = shard.router().call_seat(seat, calls::GetMetrics).await.ok()?.0.node {
        return Some(metrics);
    }
    // A node that has not started its recorder has no such metrics, but can be paused.
    let is_paused = shard.router().call_seat(seat, calls::GetMultiStatus).await.ok()?.0.is_paused;
    Some(NodeMetrics { is_paused, ..NodeMetrics::default() })
}

fn divergence(rows: u64) -> Option<String> {
    let plural = if rows == 1 { "" } else { "s" };
    (rows > 0).then(|| format!("acknowledged writes were lost: system.divergent_ops has {rows} row{plural}"))
}
