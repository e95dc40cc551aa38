//! A node's figures for Prometheus.
//!
//! They are collected when they are asked for, from every core over its mailbox, so that counting costs the hot paths nothing
//! but a cell of their own.

use super::availability::Availability;
use crate::{
    base::{ids::ShardId, join::join_all, sqlstate::SqlState},
    cluster::proto::{CoreMetrics, NodeMetrics},
    env::TaskClass,
    error::{Error, Result},
    observe::metrics::{Registry, ShardRegistry},
    rpc::{Status, calls},
    shard::Shard,
};
use std::time::Duration;

/// How long a core may take to say how it is.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// One figure: its name, what it means, and where it is found.
type Figure = (&'static str, &'static str, fn(&Status) -> u64);

/// Every figure of a shard. What only grows ends in `_total`; seconds are found in microseconds.
const FIGURES: &[Figure] = &[
    ("requests_total", "Requests from other cores", |status| status.requests),
    ("requests_running", "Requests from other cores being handled", |status| status.requests_running),
    ("fragments_total", "Plan fragments started", |status| status.fragments),
    ("commits_total", "Transactions committed on this core alone", |status| status.transactions.committed),
    ("prepares_total", "Prepares of transactions over several cores", |status| status.transactions.prepared),
    ("aborts_total", "Transactions rolled back", |status| status.transactions.aborted),
    ("conflicts_total", "Writes and commits refused with 40001", |status| status.transactions.conflicts),
    ("spills_total", "Times that a transaction's buffer was spilled", |status| status.transactions.spills),
    ("waits_total", "Waits for an in-flight commit", |status| status.transactions.waits),
    ("lock_waits_total", "Waits for another transaction's lock", |status| status.transactions.lock_waits),
    ("deadlocks_total", "Deadlocks detected", |status| status.transactions.deadlocks),
    ("locks_held", "Locks held", |status| status.transactions.locks as u64),
    ("lock_waiters", "Waits for locks right now", |status| status.transactions.lock_waiters as u64),
    ("transactions_open", "Open transactions with writes here", |status| status.transactions.open as u64),
    ("snapshots_open", "Open snapshots", |status| status.transactions.snapshots as u64),
    ("buffered_bytes", "Bytes of buffered writes", |status| status.transactions.buffered_bytes as u64),
    ("log_records_total", "Log records appended", |status| status.log.records),
    ("log_syncs_total", "Writes to the log device, each a sync", |status| status.log.writes),
    ("log_written_bytes_total", "Bytes written to the log device", |status| status.log.written_bytes),
    ("log_kept_bytes", "Bytes of log that a restart would replay", |status| status.log.kept_bytes),
    ("memtable_bytes", "Bytes of memtables", |status| status.lsm.memtable_bytes),
    ("memtable_limit_bytes", "Bytes of memtables at which writes wait the longest", |status| {
        status.lsm.memtable_bytes_max
    }),
    ("memtables_sealed", "Memtables waiting to be flushed", |status| status.lsm.sealed_memtables),
    ("flushes_total", "Memtables flushed", |status| status.lsm.flushes),
    ("block_cache_bytes", "Bytes in the block cache", |status| status.lsm.cache_bytes),
    ("block_cache_limit_bytes", "Capacity of the block cache", |status| status.lsm.cache_bytes_max),
    ("block_cache_hits_total", "Block cache hits", |status| status.lsm.cache_hits),
    ("block_cache_misses_total", "Block cache misses", |status| status.lsm.cache_misses),
    ("resident_bytes", "Bytes of tables with engine = 'memory'", |status| status.lsm.resident_bytes),
    ("resident_limit_bytes", "Bytes that tables with engine = 'memory' may take", |status| {
        status.lsm.resident_bytes_max
    }),
    ("skipped_versions_total", "Versions that scans stepped over without finding a row", |status| {
        status.lsm.skipped_entries
    }),
    ("table_versions", "Versions of rows and index entries in SSTables", |status| status.lsm.entries),
    ("table_tombstones", "Tombstones in SSTables", |status| status.lsm.tombstones),
    ("table_read_bytes_total", "Bytes read from SSTables", |status| status.lsm.disk_bytes_read),
    ("table_written_bytes_total", "Bytes written to SSTables", |status| status.lsm.disk_bytes_written),
    ("level_zero_depth", "SSTables of level 0 that a lookup may have to read", |status| status.lsm.level_zero_depth),
    ("compactions_total", "Compactions, including trivial moves", |status| status.lsm.compactions),
    ("compaction_read_bytes_total", "Bytes read by compactions", |status| status.lsm.compaction_bytes_read),
    ("compaction_written_bytes_total", "Bytes written by compactions", |status| status.lsm.compaction_bytes_written),
    ("write_throttled_seconds_total", "Time that writes waited for flushes and compactions", |status| {
        status.lsm.throttled_micros
    }),
    ("statement_memory_bytes", "Bytes that statements hold", |status| status.scratch.memory_bytes),
    ("statement_memory_limit_bytes", "Bytes that statements may hold", |status| status.scratch.memory_bytes_max),
    ("temporary_files", "Temporary files of statements", |status| status.scratch.files),
    ("temporary_file_bytes", "Bytes of temporary files", |status| status.scratch.bytes),
    ("temporary_file_written_bytes_total", "Bytes written to temporary files", |status| status.scratch.written_bytes),
    ("catalog_version", "Version of the catalog in use", |status| status.catalog_version),
    ("replicas_ailing", "Unhealthy replicas known to this core", |status| status.ailing.len() as u64),
];

/// The gauges that are taken from [`CoreMetrics`]: their name here, their meaning, and their name there.
const CORE_GAUGES: &[(&str, &str, &str)] = &[
    ("distdb_queued_tasks", "Tasks that are ready to run", "queued_tasks"),
    ("distdb_replication_lag_operations", "The most writes of this core that another replica lacks", "replication_lag"),
    ("distdb_replication_paused", "1 while an operator has paused replication", "replication_paused"),
    ("distdb_op_log_operations", "Multi-leader operations kept for other replicas", "op_log"),
    ("distdb_hints", "Sloppy writes that wait for their replica", "hints"),
];

async fn ask(shard: &Shard, core: ShardId) -> Result<Status> {
    match shard.env().timeout(ANSWER_MAX, shard.router().call_core(core, calls::GetStatus)).await {
        Some(Ok(status)) => Ok(*status),
        Some(Err(error)) => Err(error),
        None => Err(Error::new(SqlState::CANNOT_CONNECT_NOW, "the core does not respond")),
    }
}

/// What every core of the node says. All are asked at once, so those that do not answer take no more time than one.
pub async fn collect(shard: &Shard) -> Vec<Status> {
    let asked = (0..shard.count()).map(ShardId).map(|core| Box::pin(async move { (core, ask(shard, core).await) }));
    let answers = join_all(asked.collect()).await.into_iter();
    let told = answers.filter_map(|(core, answer)| {
        answer.inspect_err(|error| tracing::error!(%core, %error, "cannot collect the metrics of a core")).ok()
    });
    told.collect()
}

/// Brings the registry up to date and writes it out.
pub fn text(registry: &Registry, all: &[Status]) -> String {
    for status in all {
        let shard = registry.shard(status.shard.0);
        for (name, help, value) in FIGURES {
            let (full_name, value) = (format!("distdb_{name}"), value(status));
            match full_name.strip_suffix("_total") {
                Some(name) if name.ends_with("_seconds") => shard.duration_counter(name, help, &[]).set(value),
                Some(name) => shard.counter(name, help, &[]).set(value),
                None => shard.gauge(&full_name, help, &[]).set(value as i64),
            }
        }
        show_levels(&shard, status);
        show_troubles(&shard, status);
    }
    registry.encode().unwrap_or_else(|error| format!("# {error}\n"))
}

/// Compares the node's wall clock with its peers', and with its timestamps. The first core has the gauges.
pub fn show_clock(registry: &Registry, shard: &Shard) {
    let (clocks, first) = (shard.tablets().multi().peer_clocks(), registry.shard(0));
    let help = "How far the node's clock is ahead of the clocks of most nodes that it reaches";
    first.duration_gauge("distdb_clock_offset_seconds", help, &[]).set(clocks.offset_micros(shard.env()).unwrap_or(0));
    let help = "1 while the node refuses multi-leader writes because of its clock";
    first.gauge("distdb_clock_skewed", help, &[]).set(i64::from(clocks.skew_micros(shard.env()).is_some()));
    let help = "How far the node's latest transaction timestamp is ahead of its clock";
    let lead = shard.sequencer().shared().lead_micros(shard.env().wall_micros());
    first.duration_gauge("distdb_timestamp_lead_seconds", help, &[]).set(lead);
}

/// The metrics of the cores that have given these statuses.
pub async fn collect_usage(shard: &Shard, statuses: &[Status]) -> Vec<(ShardId, CoreMetrics)> {
    let ask = |status: &Status| {
        let core = status.shard;
        let reply = shard.env().timeout(ANSWER_MAX, shard.router().call_core(core, calls::GetMetrics));
        Box::pin(async move { Some((core, reply.await?.ok()?.0)) })
    };
    join_all(statuses.iter().map(ask).collect()).await.into_iter().flatten().collect()
}

/// Updates the metrics of busy time, the process, the disks, replication and availability.
pub async fn show_usage(registry: &Registry, shard: &Shard, statuses: &[Status]) {
    for (core, metrics) in collect_usage(shard, statuses).await {
        let (shown, value) = (registry.shard(core.0), |name: &str| metrics.value(name).unwrap_or(0));
        for class in TaskClass::ALL.map(TaskClass::name) {
            let help = "Time in which the core was not waiting for work";
            let counter = shown.duration_counter("distdb_busy_seconds", help, &[("class", class)]);
            // Scrapes may overtake each other, and Prometheus takes a lower value for a restart.
            counter.set(metrics.busy_micros(class).unwrap_or(0).max(counter.get()));
        }
        shown.counter("distdb_stalls", "Turns of the event loop that took 50 ms or more", &[]).set(value("stalls"));
        let help = "Multi-leader writes that have lost a last-write-wins conflict";
        shown.counter("distdb_lww_losers", help, &[]).set(value("lww_losers"));
        for (name, help, source) in CORE_GAUGES {
            shown.gauge(name, help, &[]).set(value(source) as i64);
        }
        metrics.node.iter().for_each(|node| show_node(&shown, node));
    }
    let (first, availability) = (registry.shard(0), Availability::of(shard, statuses));
    let help = "Tablets of which this node reaches too few replicas to serve them";
    first.gauge("distdb_partitions_unavailable", help, &[]).set(availability.unavailable.len() as i64);
    let help = "Available tablets with a replica that is unreachable or unfit";
    first.gauge("distdb_partitions_under_replicated", help, &[]).set(availability.under_replicated.len() as i64);
    super::zone_health::show(&first, shard, &availability);
    super::slots::show(&first, shard).await;
}

fn show_node(first: &ShardRegistry, node: &NodeMetrics) {
    if let Some((micros, bytes)) = node.cpu_us.zip(node.resident_bytes) {
        let counter = first.duration_counter("process_cpu_seconds", "User and system time of the process", &[]);
        counter.set(micros.max(counter.get()));
        first.gauge("process_resident_memory_bytes", "Resident memory of the process", &[]).set(bytes as i64);
    }
    first.gauge("distdb_memory_limit_bytes", "The node's memory budget", &[]).set(node.memory_bytes as i64);
    for (directory, disk) in [("data", &node.data_disk), ("wal", &node.wal_disk)] {
        let (Some(disk), labels) = (disk, [("directory", directory)]) else { continue };
        first.gauge("distdb_disk_free_bytes", "Free space of the file system", &labels).set(disk.free_bytes as i64);
        first.gauge("distdb_disk_size_bytes", "Size of the file system", &labels).set(disk.size_bytes as i64);
    }
    let rows: u64 = node.divergent.iter().map(|counted| counted.rows).sum();
    first.gauge("distdb_divergent_rows", "Rows of system.divergent_ops in the node's replicas", &[]).set(rows as i64);
}

fn show_levels(shard: &ShardRegistry, status: &Status) {
    for (level, (tables, bytes)) in status.lsm.levels.iter().enumerate() {
        let level = level.to_string();
        let labels = [("level", level.as_str())];
        shard.gauge("distdb_level_tables", "SSTables in a level", &labels).set(*tables as i64);
        shard.gauge("distdb_level_bytes", "Bytes of the SSTables in a level", &labels).set(*bytes as i64);
    }
}

fn show_troubles(shard: &ShardRegistry, status: &Status) {
    let name = "distdb_trouble";
    shard.forget(name);
    for trouble in &status.troubles {
        let labels = [("problem", trouble.message()), ("remedy", trouble.hint().unwrap_or_default())];
        shard.gauge(name, "A current problem of a core, with its remedy", &labels).set(1);
    }
}
