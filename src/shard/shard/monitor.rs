//! What a core reports to `/nodes` and `/cluster/metrics`.

use super::Shard;
use crate::{
    base::sqlstate::SqlState,
    cluster::proto::{
        CoreMetrics, CoreReport, History, HistoryRequest, Latency, Metric, NodeLink, NodeLinks, NodeMetrics,
    },
    env::TaskClass,
    error::{Error, Result},
};

/// What the first core reports of its whole node.
pub trait NodeReporter {
    fn metrics(&self, shard: &Shard) -> NodeMetrics;
    fn history(&self, request: &HistoryRequest) -> History;
}

/// The state of this core's connections to all members.
pub fn node_links(shard: &Shard) -> NodeLinks {
    let (control, topology) = (shard.control(), shard.control().topology());
    let nodes = topology.members.keys().map(|&node| {
        let pulse = control.pulse(node);
        NodeLink {
            node: node.0,
            is_reached: control.reaches(node),
            is_suspected: pulse.is_some_and(|pulse| pulse.is_suspected),
            ping_ms: pulse.map(|pulse| pulse.round_trip.as_secs_f64() * 1000.0),
            phi: pulse.map(|pulse| pulse.phi),
        }
    });
    NodeLinks { nodes: nodes.collect() }
}

/// The core's replicas, operations and copies.
pub(super) fn report(shard: &Shard) -> CoreReport {
    let tablets = shard.tablets();
    CoreReport {
        free_bytes: shard.tablets().reserve().available_bytes(),
        replicas: tablets.replica_reports(),
        ops: shard.kv().ops().report(),
        transfers: tablets.transfers().reports(),
        obstacles: tablets.transfers().obstacles(shard.env()),
    }
}

/// Adds the core's own metrics to those of its coordinator. Fails while it has none.
pub(super) fn metrics(shard: &Shard, of_clients: Option<CoreMetrics>) -> Result<CoreMetrics> {
    let mut metrics = of_clients.ok_or_else(|| Error::new(SqlState::CANNOT_CONNECT_NOW, "the core is not serving"))?;
    let (status, replicas) = (shard.status(), shard.tablets().replica_reports());
    let (transactions, lsm, scratch) = (&status.transactions, &status.lsm, &status.scratch);
    let buffered: usize = shard.tablets().led().iter().map(|it| it.transactions.statistics().buffered_bytes).sum();
    let memory = lsm.memtable_bytes + lsm.cache_bytes + scratch.memory_bytes + buffered as u64;
    let (tablets, usage) = (shard.tablets(), shard.env().usage());
    let busy = usage.busy.map(|time| time.as_micros() as u64);
    let values = [
        ("replicas", replicas.len() as u64),
        ("leaders", replicas.iter().filter(|replica| replica.is_leader).count() as u64),
        ("commits", transactions.committed),
        ("aborts", transactions.aborted),
        ("conflicts", transactions.conflicts),
        ("lock_waits", transactions.lock_waits),
        ("log_position", shard.log().unpadded_end()),
        ("log_records", status.log.records),
        ("log_syncs", status.log.writes),
        ("log_written_bytes", status.log.written_bytes),
        ("flushes", lsm.flushes),
        ("compactions", lsm.compactions),
        ("cache_hits", lsm.cache_hits),
        ("cache_misses", lsm.cache_misses),
        ("memory_bytes", memory),
        ("memory_limit_bytes", lsm.memtable_bytes_max + lsm.cache_bytes_max + scratch.memory_bytes_max),
        ("memtable_bytes", lsm.memtable_bytes),
        ("cache_bytes", lsm.cache_bytes),
        ("statement_bytes", scratch.memory_bytes),
        ("sstable_bytes", lsm.levels.iter().map(|(_, bytes)| bytes).sum()),
        ("sstables", lsm.levels.iter().map(|(tables, _)| tables).sum()),
        ("busy_us", busy.iter().sum()),
        ("queued_tasks", usage.queued_tasks as u64),
        ("stalls", usage.stalls),
        ("replication_lag", tablets.replication_lag()),
        ("replication_paused", tablets.multi().is_paused().into()),
        ("lww_losers", tablets.multi().losers()),
        ("op_log", tablets.multi().logged_operations()),
        ("hints", shard.kv().hints().counts().counts.iter().map(|count| count.ops).sum()),
    ];
    metrics.values.extend(values.map(|(name, value)| Metric { name: name.into(), value }));
    let of_class = |class: TaskClass| Metric { name: format!("busy_{}_us", class.name()), value: busy[class.index()] };
    metrics.values.extend(TaskClass::ALL.map(of_class));
    let syncs = tablets.log().sync_latency();
    metrics.latencies.push(Latency { name: "sync_latency".into(), counts: syncs.counts(), sum_us: syncs.sum() });
    metrics.node = shard.node_reporter().map(|reporter| reporter.metrics(shard));
    metrics.troubles = status.troubles.iter().map(|trouble| trouble.message().to_owned()).collect();
    Ok(metrics)
}
