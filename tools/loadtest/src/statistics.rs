//! What is measured: latencies by kind, throughput over time, errors by kind, and when nobody was answered.
//!
//! Two latencies are kept. *Service* is from when the request was sent; *response* is from when it was meant to be sent. In
//! an open loop a stalled server delays the requests behind the stall, and only the response latency shows it; in a closed
//! loop the two are the same. Recording costs a lock of one of a few shards; a ticker collects an interval every second.

use crate::{
    operation::{Failure, Kind},
    outages::Outages,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use hdrhistogram::{
    Histogram,
    serialization::{Deserializer, Serializer, V2DeflateSerializer},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

const SHARDS: usize = 16;
/// Longer latencies count as this long.
const LATENCY_NS_MAX: u64 = 600_000_000_000;
/// Kinds of errors told apart; the rest is counted as `other`.
const ERROR_KINDS_MAX: usize = 64;
/// Later intervals keep no histograms, which bounds the memory of an endless run.
pub const HISTOGRAMS_S_MAX: f64 = 25.0 * 3600.0;

thread_local! {
    /// Each thread keeps to one shard, which so stays in its cache.
    static SHARD: usize = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        THREADS.fetch_add(1, Ordering::Relaxed) % SHARDS
    };
}

/// Latencies of one kind of operation.
#[derive(Clone)]
pub struct Latencies {
    pub service: Histogram<u64>,
    pub response: Histogram<u64>,
}

impl Latencies {
    pub fn new() -> Latencies {
        Latencies { service: histogram(3), response: histogram(3) }
    }
}

/// HdrHistogram's compressed format in Base64, as in its logs.
pub fn encode(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    // Writing to memory fails only for counts above 2^63.
    let _ = V2DeflateSerializer::new().serialize(histogram, &mut bytes);
    BASE64_STANDARD.encode(bytes)
}

pub fn add_encoded(sum: &mut Histogram<u64>, encoded: &str) -> Result<(), String> {
    let bytes = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    let decoded = Deserializer::new().deserialize::<u64, _>(&mut bytes.as_slice()).ok();
    decoded.and_then(|it| sum.add(it).ok()).ok_or_else(|| "a histogram is missing or damaged".into())
}

/// The name of a kind in reports. A script has a number until the report has its file name.
pub fn label(kind: Kind) -> String {
    match kind {
        Kind::Script(number) => format!("script/{number}"),
        other => other.name().into(),
    }
}

/// For nanoseconds, with so many significant digits.
pub fn histogram(digits: u8) -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, digits).unwrap_or_else(|_| unreachable!("fixed, valid bounds"))
}

struct Shard {
    /// The latencies of the whole measurement, and the response latencies of the current interval.
    kinds: BTreeMap<Kind, (Latencies, Histogram<u64>)>,
    failed: BTreeMap<Kind, u64>,
    interval: Histogram<u64>,
}

/// Figures of a stretch of the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Interval {
    /// Its end, since the measurement began (negative while warming up).
    pub at_s: f64,
    pub operations_per_s: f64,
    pub rows_per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub errors: u64,
    pub retries: u64,
    /// The measured response latencies by kind, encoded.
    #[serde(default)]
    pub histograms: BTreeMap<String, String>,
}

/// An error that happened, with one example.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ErrorCount {
    pub kind: String,
    pub count: u64,
    /// Of them, writes that may have been done all the same.
    pub unknown: u64,
    /// How often at each node, in the order of the URLs.
    pub by_node: Vec<u64>,
    pub example: String,
}

/// One node as the clients saw it.
pub struct Node {
    pub outages: Outages,
    /// Operations that it answered, those while warming up included.
    pub answered: AtomicU64,
    pub failed: AtomicU64,
    pub unknown: AtomicU64,
}

/// Shared by all clients of a run.
pub struct Statistics {
    shards: Vec<Mutex<Shard>>,
    errors: Mutex<BTreeMap<String, ErrorCount>>,
    /// In the order of the URLs.
    pub nodes: Vec<Node>,
    /// Of all nodes together.
    pub outages: Outages,
    /// Off while warming up: latencies and counts are dropped, errors and unknown outcomes are not.
    measuring: AtomicBool,
    pub begin: Instant,
    /// Requests, those while warming up included.
    pub sent: AtomicU64,
    operations: AtomicU64,
    rows: AtomicU64,
    pub retries: AtomicU64,
    pub unknown: AtomicU64,
    pub failed: AtomicU64,
    interval_operations: AtomicU64,
    interval_rows: AtomicU64,
}

impl Statistics {
    /// For so many nodes. A time without an answer is an outage from `least` on.
    pub fn new(nodes: usize, begin: Instant, warm_up: Duration, least: Duration) -> Statistics {
        let outages = || Outages::new(begin, warm_up, least);
        let node = || Node {
            outages: outages(),
            answered: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        };
        let shard = || Mutex::new(Shard { kinds: BTreeMap::new(), failed: BTreeMap::new(), interval: histogram(2) });
        Statistics {
            shards: (0..SHARDS).map(|_| shard()).collect(),
            errors: Mutex::default(),
            nodes: (0..nodes).map(|_| node()).collect(),
            outages: outages(),
            measuring: AtomicBool::new(false),
            begin,
            sent: AtomicU64::new(0),
            operations: AtomicU64::new(0),
            rows: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            interval_operations: AtomicU64::new(0),
            interval_rows: AtomicU64::new(0),
        }
    }

    pub fn begin_measuring(&self) {
        self.measuring.store(true, Ordering::Relaxed);
    }

    /// Notes an operation that was answered.
    pub fn record(&self, kind: Kind, service: Duration, response: Duration, rows: u64) {
        let nanoseconds = |latency: Duration| (latency.as_nanos() as u64).clamp(1, LATENCY_NS_MAX);
        self.interval_operations.fetch_add(1, Ordering::Relaxed);
        self.interval_rows.fetch_add(rows, Ordering::Relaxed);
        let mut shard = self.shards[SHARD.with(|shard| *shard)].lock().unwrap_or_else(PoisonError::into_inner);
        shard.interval.saturating_record(nanoseconds(response));
        if self.measuring.load(Ordering::Relaxed) {
            self.operations.fetch_add(1, Ordering::Relaxed);
            self.rows.fetch_add(rows, Ordering::Relaxed);
            let (latencies, recent) = shard.kinds.entry(kind).or_insert_with(|| (Latencies::new(), histogram(2)));
            recent.saturating_record(nanoseconds(response));
            latencies.service.saturating_record(nanoseconds(service));
            latencies.response.saturating_record(nanoseconds(response));
        }
    }

    pub fn record_sent(&self) {
        self.sent.fetch_add(1, Ordering::Relaxed);
    }

    pub fn record_failed_kind(&self, kind: Kind) {
        let mut shard = self.shards[SHARD.with(|shard| *shard)].lock().unwrap_or_else(PoisonError::into_inner);
        *shard.failed.entry(kind).or_default() += 1;
    }

    /// Failed operations by the label of their kind.
    pub fn failed_by_kind(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for shard in &self.shards {
            for (kind, count) in &shard.lock().unwrap_or_else(PoisonError::into_inner).failed {
                *all.entry(label(*kind)).or_default() += count;
            }
        }
        all
    }

    /// Notes that a node has answered a request.
    pub fn record_answer(&self, node: usize, at: Instant) {
        self.outages.answered(at);
        self.nodes[node].outages.answered(at);
        self.nodes[node].answered.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes an operation that failed for good at a node; `unknown`: it may have been done.
    pub fn record_failure(&self, node: usize, failure: &Failure, unknown: bool) {
        for counts in [(&self.failed, &self.unknown), (&self.nodes[node].failed, &self.nodes[node].unknown)] {
            counts.0.fetch_add(1, Ordering::Relaxed);
            counts.1.fetch_add(u64::from(unknown), Ordering::Relaxed);
        }
        self.count_error(node, failure, unknown);
    }

    /// Counts an error of a kind and keeps the first one's message.
    pub fn count_error(&self, node: usize, failure: &Failure, unknown: bool) {
        let mut errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let room = errors.len() < ERROR_KINDS_MAX || errors.contains_key(&failure.kind);
        let kind = if room { &failure.kind } else { "other" };
        let entry = errors.entry(kind.to_string()).or_insert_with(|| ErrorCount {
            kind: kind.to_string(),
            count: 0,
            unknown: 0,
            by_node: vec![0; self.nodes.len()],
            example: failure.message.chars().take(300).collect(),
        });
        entry.count += 1;
        entry.unknown += u64::from(unknown);
        entry.by_node[node] += 1;
    }

    /// Takes what happened since the last call, `elapsed` ago.
    pub fn take_interval(&self, at_s: f64, elapsed: Duration, last: &mut (u64, u64)) -> Interval {
        let (mut merged, mut by_kind) = (histogram(2), BTreeMap::new());
        for shard in &self.shards {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            if merged.add(&shard.interval).is_ok() {
                shard.interval.reset();
            }
            for (kind, (_, recent)) in shard.kinds.iter_mut().filter(|_| at_s <= HISTOGRAMS_S_MAX) {
                *by_kind.entry(*kind).or_insert_with(|| histogram(2)) += &*recent;
                recent.reset();
            }
        }
        let seconds = elapsed.as_secs_f64().max(1e-9);
        let (errors, retries) = (self.failed.load(Ordering::Relaxed), self.retries.load(Ordering::Relaxed));
        let interval = Interval {
            at_s,
            operations_per_s: self.interval_operations.swap(0, Ordering::Relaxed) as f64 / seconds,
            rows_per_s: self.interval_rows.swap(0, Ordering::Relaxed) as f64 / seconds,
            p50_ms: milliseconds(merged.value_at_quantile(0.5)),
            p99_ms: milliseconds(merged.value_at_quantile(0.99)),
            errors: errors - last.0,
            retries: retries - last.1,
            histograms: by_kind.iter().map(|(kind, recent)| (label(*kind), encode(recent))).collect(),
        };
        *last = (errors, retries);
        interval
    }

    /// Operations and rows measured.
    pub fn measured(&self) -> (u64, u64) {
        (self.operations.load(Ordering::Relaxed), self.rows.load(Ordering::Relaxed))
    }

    /// Latencies by kind over all clients.
    pub fn latencies(&self) -> BTreeMap<Kind, Latencies> {
        let mut all: BTreeMap<Kind, Latencies> = BTreeMap::new();
        for shard in &self.shards {
            for (kind, (latencies, _)) in &shard.lock().unwrap_or_else(PoisonError::into_inner).kinds {
                let sum = all.entry(*kind).or_insert_with(Latencies::new);
                // Both were made with the same bounds, so adding cannot fail.
                let _ = sum.service.add(&latencies.service);
                let _ = sum.response.add(&latencies.response);
            }
        }
        all
    }

    pub fn errors(&self) -> Vec<ErrorCount> {
        let errors = self.errors.lock().unwrap_or_else(PoisonError::into_inner);
        let mut counts: Vec<ErrorCount> = errors.values().cloned().collect();
        counts.sort_by_key(|error| std::cmp::Reverse(error.count));
        counts
    }
}

pub fn milliseconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statistics() -> Statistics {
        Statistics::new(2, Instant::now(), Duration::ZERO, Duration::from_secs(1))
    }

    #[test]
    fn warm_up_is_not_measured_but_seen() {
        let statistics = statistics();
        let ms = Duration::from_millis;
        statistics.record(Kind::Read, ms(1), ms(1), 1);
        assert_eq!(statistics.measured(), (0, 0));
        statistics.begin_measuring();
        for client in 0..100 {
            statistics.record(Kind::Read, ms(1), ms(if client < 50 { 2 } else { 10 }), 2);
        }
        assert_eq!(statistics.measured(), (100, 200));
        let latencies = &statistics.latencies()[&Kind::Read];
        let near = |value: u64, ms: f64| (milliseconds(value) / ms - 1.0).abs() < 0.01;
        assert!(near(latencies.service.value_at_quantile(0.5), 1.0));
        assert!(near(latencies.response.value_at_quantile(0.5), 2.0));
        assert!(near(latencies.response.value_at_quantile(0.99), 10.0));
        let interval = statistics.take_interval(1.0, Duration::from_secs(1), &mut (0, 0));
        assert_eq!(interval.operations_per_s, 101.0);
        assert_eq!(statistics.take_interval(2.0, Duration::from_secs(1), &mut (0, 0)).operations_per_s, 0.0);
    }

    #[test]
    fn errors_are_bounded_and_sorted() {
        let statistics = statistics();
        for kind in 0..1000 {
            statistics.record_failure(0, &Failure::new(format!("k{kind}"), "m"), false);
        }
        statistics.record_failure(1, &Failure::new("k3", "again"), true);
        let errors = statistics.errors();
        assert!(errors.len() <= ERROR_KINDS_MAX + 1);
        assert_eq!((errors[0].kind.as_str(), errors[0].count), ("other", 1000 - ERROR_KINDS_MAX as u64));
        assert_eq!((errors[1].kind.as_str(), errors[1].count, errors[1].example.as_str()), ("k3", 2, "m"));
        assert_eq!((errors[1].unknown, errors[1].by_node.as_slice()), (1, &[1, 1][..]));
        assert_eq!(statistics.nodes[1].failed.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn endless_latencies_are_cut() {
        let statistics = statistics();
        statistics.begin_measuring();
        statistics.record(Kind::Read, Duration::from_secs(10_000), Duration::ZERO, 1);
        let latencies = &statistics.latencies()[&Kind::Read];
        assert!(latencies.service.max() >= LATENCY_NS_MAX * 99 / 100);
        assert_eq!(latencies.response.max(), 1);
    }
}
