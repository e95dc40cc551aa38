//! The CPU time of the tester and of the server's nodes and cores during the measurement.
//!
//! Counters are read when the warm-up ends and when the clients have ended: the tester's from `/proc`, the server's from
//! `system.nodes` and `system.cores`. What cannot be read is left out, and never fails a run.

use crate::{cluster::Cluster, target::Target};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};
use tokio::{runtime::Handle, task::JoinHandle};

/// A thread or core that is busy for this share of the time limits the throughput.
pub const SATURATED: f64 = 0.9;
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The unit of `/proc/self/stat`, which Linux fixes.
const TICKS_PER_S: f64 = 100.0;
const CLASSES: [&str; 7] = ["query", "log", "load", "flush", "compaction", "replication", "background"];

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Usage {
    /// When the measurement began, by the tester's clock.
    pub started_unix_s: f64,
    /// One for each generator.
    pub testers: Vec<Tester>,
    pub servers: Vec<Server>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Tester {
    pub cores: usize,
    pub threads: usize,
    pub cpu_s: f64,
    /// The shares of the time in which the busiest thread ran, and waited for a core.
    pub running: f64,
    pub waiting: f64,
    /// The CPU time includes an embedded node.
    pub includes_server: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Server {
    pub node: String,
    pub cores: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub io_backend: Option<String>,
    /// Of the process; none if it was unreachable or has restarted.
    pub cpu_s: Option<f64>,
    pub by_core: Vec<Core>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Core {
    pub core: u64,
    /// The CPU that it is pinned to.
    pub cpu: Option<u64>,
    /// Shares of the time, from 0 to 1.
    pub busy: f64,
    pub by_class: BTreeMap<String, f64>,
}

pub struct Meter {
    cluster: Arc<Cluster>,
    from: Instant,
    started: SystemTime,
    first: JoinHandle<Option<Sample>>,
}

struct Sample {
    at: Instant,
    cpu_s: Option<f64>,
    /// Seconds on a core and in its queue.
    threads: BTreeMap<PathBuf, (f64, f64)>,
    nodes: Vec<Value>,
    cores: Vec<Value>,
}

impl Meter {
    /// Without `measures_cpu`, it notes only the time.
    pub fn start(cluster: &Arc<Cluster>, from: Instant, measures_cpu: bool) -> Meter {
        let (sampled, started) = (cluster.clone(), SystemTime::now() + from.saturating_duration_since(Instant::now()));
        let first = tokio::spawn(async move {
            if !measures_cpu {
                return None;
            }
            tokio::time::sleep_until(from.into()).await;
            // Hashing a password takes milliseconds, which on a client's thread would be measured as latency.
            tokio::task::spawn_blocking(move || Handle::current().block_on(sample(&sampled))).await.ok()
        });
        Meter { cluster: cluster.clone(), from, started, first }
    }

    pub async fn finish(self) -> Usage {
        let started_unix_s = self.started.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        if Instant::now() < self.from {
            self.first.abort();
        }
        let Ok(Some(first)) = self.first.await else { return Usage { started_unix_s, ..Usage::default() } };
        let last = sample(&self.cluster).await;
        let testers = tester(&first, &last, is_embedded(&self.cluster)).into_iter().collect();
        Usage { started_unix_s, testers, servers: last.nodes.iter().map(|node| server(node, &first, &last)).collect() }
    }
}

fn is_embedded(cluster: &Cluster) -> bool {
    matches!(cluster.target(0), Target::Embedded(_))
}

async fn sample(cluster: &Cluster) -> Sample {
    let (at, cpu_s, threads) = (Instant::now(), process_cpu_s(), threads(is_embedded(cluster)));
    let target = cluster.target(cluster.seat(0));
    let (nodes, cores) = tokio::join!(view(target, "nodes"), view(target, "cores"));
    Sample { at, cpu_s, threads, nodes, cores }
}

async fn view(target: &Target, name: &str) -> Vec<Value> {
    let query = format!("SELECT row_to_json(v)::text FROM system.{name} v");
    let Ok(Ok(rows)) = tokio::time::timeout(ANSWER_MAX, target.sql(&query)).await else { return Vec::new() };
    rows.iter().filter_map(|row| serde_json::from_str(row).ok()).filter(|row: &Value| row["node"].is_string()).collect()
}

fn process_cpu_s() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let user_and_system = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| Some(ticks.parse::<f64>().ok()? / TICKS_PER_S)).sum()
}

/// `only_tokio` leaves out the threads of an embedded node.
fn threads(only_tokio: bool) -> BTreeMap<PathBuf, (f64, f64)> {
    let times = |path: PathBuf| {
        if only_tokio && !fs::read_to_string(path.join("comm")).ok()?.starts_with("tokio") {
            return None;
        }
        let text = fs::read_to_string(path.join("schedstat")).ok()?;
        let mut nanoseconds = text.split_whitespace().filter_map(|field| field.parse::<f64>().ok());
        Some((path, (nanoseconds.next()? / 1e9, nanoseconds.next()? / 1e9)))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(|entry| times(entry.path())).collect()
}

fn tester(first: &Sample, last: &Sample, includes_server: bool) -> Option<Tester> {
    let (seconds, cpu_s) = ((last.at - first.at).as_secs_f64().max(1e-9), last.cpu_s? - first.cpu_s?);
    let threads = Handle::current().metrics().num_workers();
    let spent =
        last.threads.iter().filter_map(|(id, to)| first.threads.get(id).map(|from| (to.0 - from.0, to.1 - from.1)));
    // Some kernels keep no times for threads.
    let mean = (if includes_server { 0.0 } else { cpu_s / threads as f64 }, 0.0);
    let (running, waiting) = spent.max_by(|a, b| a.0.total_cmp(&b.0)).unwrap_or(mean);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Some(Tester {
        cores,
        threads,
        cpu_s,
        running: (running / seconds).min(1.0),
        waiting: (waiting / seconds).min(1.0),
        includes_server,
    })
}

/// By how much a counter has grown since the row of the same process and core in `earlier`.
fn growth(earlier: &[Value], row: &Value, counter: &str) -> Option<f64> {
    let before = earlier.iter().find(|it| ["node", "core", "process_id"].iter().all(|key| it[key] == row[key]))?;
    Some(row[counter].as_f64()? - before[counter].as_f64()?).filter(|growth| *growth >= 0.0)
}

fn server(node: &Value, first: &Sample, last: &Sample) -> Server {
    let has_stayed_up = node["uptime_seconds"].as_f64() >= Some((last.at - first.at).as_secs_f64());
    let cpu_s = growth(&first.nodes, node, "cpu_seconds").filter(|_| has_stayed_up);
    let core = |row: &Value| {
        let seconds = growth(&first.cores, row, "uptime_seconds").filter(|seconds| *seconds > 0.0)?;
        let share = |name: &str| Some((growth(&first.cores, row, &format!("{name}_seconds"))? / seconds).min(1.0));
        let by_class = CLASSES.iter().filter_map(|class| Some((class.to_string(), share(class)?))).collect();
        Some(Core { core: row["core"].as_u64()?, cpu: row["cpu"].as_u64(), busy: share("busy")?, by_class })
    };
    Server {
        node: node["node"].as_str().unwrap_or_default().into(),
        cores: node["cores"].as_u64(),
        memory_bytes: node["memory_bytes"].as_u64(),
        io_backend: node["io_backend"].as_str().map(String::from),
        cpu_s,
        by_core: last
            .cores
            .iter()
            .filter(|row| has_stayed_up && row["node"] == node["node"])
            .filter_map(core)
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn counters_are_subtracted_unless_the_node_has_restarted() {
        let begin = Instant::now();
        let sample = |at_s, uptime: f64, busy: f64| Sample {
            at: begin + Duration::from_secs(at_s),
            cpu_s: None,
            threads: BTreeMap::new(),
            nodes: vec![json!({"node": "a", "process_id": 1, "uptime_seconds": uptime, "cpu_seconds": busy})],
            cores: vec![json!({"node": "a", "core": 0, "uptime_seconds": uptime, "busy_seconds": busy})],
        };
        let (first, last, restarted) = (sample(0, 2.0, 1.0), sample(10, 12.0, 6.0), sample(10, 7.0, 6.0));
        let found = server(&last.nodes[0], &first, &last);
        assert_eq!((found.cpu_s, found.by_core[0].busy), (Some(5.0), 0.5));
        let found = server(&restarted.nodes[0], &first, &restarted);
        assert!(found.cpu_s.is_none() && found.by_core.is_empty());
    }
}
