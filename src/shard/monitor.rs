//! What a core reports to `/nodes` and `/cluster/metrics`.

use super::Shard;
use crate::{
    base::sqlstate::SqlState,
    cluster::proto::{CoreMetrics, Metric, NodeLink, NodeLinks},
    error::{Error, Result},
};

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

/// Adds the core's own metrics to those of its coordinator. Fails while it has none.
pub(super) fn metrics(shard: &Shard, of_clients: Option<CoreMetrics>) -> Result<CoreMetrics> {
    let mut metrics = of_clients.ok_or_else(|| Error::new(SqlState::CANNOT_CONNECT_NOW, "the core is not serving"))?;
    let (status, replicas) = (shard.status(), shard.tablets().replica_reports());
    let (transactions, lsm, scratch) = (&status.transactions, &status.lsm, &status.scratch);
    let buffered: usize = shard.tablets().led().iter().map(|it| it.transactions.statistics().buffered_bytes).sum();
    let memory = lsm.memtable_bytes + lsm.cache_bytes + scratch.memory_bytes + buffered as u64;
    let values = [
        ("replicas", replicas.len() as u64),
        ("leaders", replicas.iter().filter(|replica| replica.is_leader).count() as u64),
        ("commits", transactions.committed),
        ("aborts", transactions.aborted),
        ("conflicts", transactions.conflicts),
        ("lock_waits", transactions.lock_waits),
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
    ];
    metrics.values.extend(values.map(|(name, value)| Metric { name: name.into(), value }));
    metrics.troubles = status.troubles.iter().map(|trouble| trouble.message().to_owned()).collect();
    Ok(metrics)
}
