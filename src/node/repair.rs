//! The scrub, repairs and full disks in `/health` and `/metrics`.

use crate::{
    base::{ids::ShardId, join::join_all},
    cluster::proto::RepairStatus,
    observe::metrics::Registry,
    rpc::{Status, calls},
    shard::Shard,
};
use serde_json::{Value, json};
use std::time::Duration;

/// How long a core that has just answered may take to do so again.
const ANSWER_MAX: Duration = Duration::from_secs(2);

type Figure = (&'static str, &'static str, fn(&RepairStatus) -> u64);

/// Counters end in `_total`.
const FIGURES: &[Figure] = &[
    ("scrub_passes_total", "Complete passes of the background scrub", |it| it.scrub_passes),
    ("scrub_read_bytes_total", "Bytes that the scrub has verified", |it| it.scrub_read_bytes),
    ("scrub_remaining_bytes", "Bytes left in the scrub's current pass", |it| it.scrub_remaining_bytes),
    ("scrub_damaged_files_total", "Damaged SSTables that the scrub has found", |it| it.scrub_damaged_files),
    ("scrub_last_pass_timestamp_seconds", "When the last complete pass ended; 0 before the first", |it| {
        it.scrub_ended_at
    }),
    ("damaged_files", "SSTables in use that are known to be damaged", |it| it.damaged_files),
    ("replicas_damaged", "Replicas that wait for a sound copy", |it| it.damaged_replicas),
    ("replica_repairs_total", "Damaged replicas that were rebuilt", |it| it.repairs),
    ("disk_full", "1 while the core's disk is full, or has only its reserve left", |it| it.is_disk_full.into()),
];

/// Asks the cores that have given these statuses.
async fn collect(shard: &Shard, statuses: &[Status]) -> Vec<(ShardId, RepairStatus)> {
    let ask = |status: &Status| {
        let core = status.shard;
        let reply = shard.env().timeout(ANSWER_MAX, shard.router().call_core(core, calls::GetRepairStatus));
        Box::pin(async move { Some((core, reply.await?.ok()?.0)) })
    };
    join_all(statuses.iter().map(ask).collect()).await.into_iter().flatten().collect()
}

/// Adds the sums over all cores to the answer of `/health`.
pub async fn add_health(facts: &mut Value, shard: &Shard, statuses: &[Status]) {
    let cores = collect(shard, statuses).await;
    let sum = |figure: fn(&RepairStatus) -> u64| cores.iter().map(|(_, core)| figure(core)).sum::<u64>();
    facts["scrub"] = json!({
        "passes": cores.iter().map(|(_, core)| core.scrub_passes).min().unwrap_or(0),
        "read_bytes": sum(|it| it.scrub_read_bytes),
        "remaining_bytes": sum(|it| it.scrub_remaining_bytes),
        "damaged_files_found": sum(|it| it.scrub_damaged_files),
    });
    if shard.control().topology().is_replicated() {
        facts["repaired_replicas"] = sum(|it| it.repairs).into();
    }
}

/// Brings the metrics up to date.
pub async fn update_metrics(registry: &Registry, shard: &Shard, statuses: &[Status]) {
    let reserve = shard.tablets().reserve().headroom().map_or(0, |headroom| headroom.reserve_bytes);
    let help = "Free disk space below which rows are refused";
    registry.shard(0).gauge("distdb_disk_reserve_bytes", help, &[]).set(reserve as i64);
    for (core, status) in collect(shard, statuses).await {
        let metrics = registry.shard(core.0);
        for (name, help, value) in FIGURES {
            let name = format!("distdb_{name}");
            match name.strip_suffix("_total") {
                Some(name) => metrics.counter(name, help, &[]).set(value(&status)),
                None => metrics.gauge(&name, help, &[]).set(value(&status) as i64),
            }
        }
    }
}
