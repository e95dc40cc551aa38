//! What is measured: latencies by kind, throughput over time, errors by kind, and when nobody was answered.
//!
//! Two latencies are kept. *Service* is from when the request was sent; *response* is from when it was meant to be sent. In
//! an open loop a stalled server delays the requests behind the stall, and only the response latency shows it; in a closed
//! loop the two are the same. Recording costs a lock of the thread's own shard; a ticker collects an interval every second.

use crate::{
    operation::{Failure, Kind},
    outages::Outages,
    tally::{PerThread, Tally},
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
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Longer latencies count as this long.
const LATENCY_NS_MAX: u64 = 600_000_000_000;
/// Kinds of errors told apart; the rest is counted as `other`.
const ERROR_KINDS_MAX: usize = 64;
/// Later intervals keep no histograms, which bounds the memory of an endless run.
pub const HISTOGRAMS_S_MAX: f64 = 25.0 * 3600.0;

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
    interval_rows: u64,
    measured_rows: u64,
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

impl Interval {
    /// Extends this interval, which lasted `seconds`, by the one that follows it.
    pub fn join(&mut self, seconds: f64, next: &Interval) {
        let share = seconds / (seconds + next.at_s - self.at_s);
        self.operations_per_s = self.operations_per_s * share + next.operations_per_s * (1.0 - share);
        self.rows_per_s = self.rows_per_s * share + next.rows_per_s * (1.0 - share);
        self.at_s = next.at_s;
        self.errors += next.errors;
        self.retries += next.retries;
        let own = std::mem::take(&mut self.histograms);
        // This process has encoded them, so they are intact.
        let _ = self.set_latencies(own.iter().chain(&next.histograms));
    }

    /// Takes its histograms and percentiles from the sum of these histograms, each with its kind.
    pub fn set_latencies<'a>(
        &mut self,
        parts: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Result<(), String> {
        let (mut all, mut by_kind) = (histogram(2), BTreeMap::new());
        for (kind, encoded) in parts {
            add_encoded(by_kind.entry(kind).or_insert_with(|| histogram(2)), encoded)?;
        }
        by_kind.values().for_each(|it| all += it);
        if !all.is_empty() {
            [self.p50_ms, self.p99_ms] = [0.5, 0.99].map(|it| milliseconds(all.value_at_quantile(it)));
        }
        self.histograms = by_kind.into_iter().map(|(kind, sum)| (kind.clone(), encode(&sum))).collect();
        Ok(())
    }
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
    pub answered: Tally,
    pub failed: AtomicU64,
    pub unknown: AtomicU64,
}

/// Shared by all clients of a run.
pub struct Statistics {
    shards: PerThread<Mutex<Shard>>,
    errors: Mutex<BTreeMap<String, ErrorCount>>,
    /// In the order of the URLs.
    pub nodes: Vec<Node>,
    /// Of all nodes together.
    pub outages: Outages,
    /// Off while warming up: latencies and counts are dropped, errors and unknown outcomes are not.
    measuring: AtomicBool,
    pub begin: Instant,
    /// Requests, those while warming up included.
    pub sent: Tally,
    pub retries: AtomicU64,
    pub unknown: AtomicU64,
    pub failed: AtomicU64,
}

impl Statistics {
    /// For so many nodes and client tasks. A time without an answer is an outage from `least` on.
    pub fn new(nodes: usize, tasks: usize, begin: Instant, warm_up: Duration, least: Duration) -> Statistics {
        let outages = || Outages::new(tasks, begin, warm_up, least);
        let node = || Node {
            outages: outages(),
            answered: Tally::zero(),
            failed: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        };
        let shard = || {
            Mutex::new(Shard {
                kinds: BTreeMap::new(),
                failed: BTreeMap::new(),
                interval: histogram(2),
                interval_rows: 0,
                measured_rows: 0,
            })
        };
        Statistics {
            shards: PerThread::new(shard),
            errors: Mutex::default(),
            nodes: (0..nodes).map(|_| node()).collect(),
            outages: outages(),
            measuring: AtomicBool::new(false),
            begin,
            sent: Tally::zero(),
            retries: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    pub fn begin_measuring(&self) {
        self.measuring.store(true, Ordering::Relaxed);
    }

    /// Notes an operation that was answered.
    pub fn record(&self, kind: Kind, service: Duration, response: Duration, rows: u64) {
        let nanoseconds = |latency: Duration| (latency.as_nanos() as u64).clamp(1, LATENCY_NS_MAX);
        let mut shard = self.shards.own().lock().unwrap_or_else(PoisonError::into_inner);
        shard.interval.saturating_record(nanoseconds(response));
        shard.interval_rows += rows;
        if self.measuring.load(Ordering::Relaxed) {
            shard.measured_rows += rows;
            let (latencies, recent) = shard.kinds.entry(kind).or_insert_with(|| (Latencies::new(), histogram(2)));
            recent.saturating_record(nanoseconds(response));
            latencies.service.saturating_record(nanoseconds(service));
            latencies.response.saturating_record(nanoseconds(response));
        }
    }

    pub fn record_sent(&self) {
        self.sent.increment();
    }

    pub fn record_failed_kind(&self, kind: Kind) {
        let mut shard = self.shards.own().lock().unwrap_or_else(PoisonError::into_inner);
        *shard.failed.entry(kind).or_default() += 1;
    }

    /// Failed operations by the label of their kind.
    pub fn failed_by_kind(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for shard in self.shards.all() {
            for (kind, count) in &shard.lock().unwrap_or_else(PoisonError::into_inner).failed {
                *all.entry(label(*kind)).or_default() += count;
            }
        }
        all
    }

    /// The outages of the whole target, and those of a node.
    pub fn outages_with(&self, node: usize) -> [&Outages; 2] {
        [&self.outages, &self.nodes[node].outages]
    }

    /// Notes that a node has answered the request of a task.
    pub fn record_answer(&self, node: usize, task: usize, at: Instant) {
        self.outages_with(node).iter().for_each(|it| it.answered(task, at));
        self.nodes[node].answered.increment();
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
        let (mut merged, mut by_kind, mut rows) = (histogram(2), BTreeMap::new(), 0);
        for shard in self.shards.all() {
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            rows += std::mem::take(&mut shard.interval_rows);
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
            operations_per_s: merged.len() as f64 / seconds,
            rows_per_s: rows as f64 / seconds,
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
        self.shards.all().fold((0, 0), |(operations, rows), shard| {
            let shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            let own: u64 = shard.kinds.values().map(|(latencies, _)| latencies.service.len()).sum();
            (operations + own, rows + shard.measured_rows)
        })
    }

    /// Latencies by kind over all clients.
    pub fn latencies(&self) -> BTreeMap<Kind, Latencies> {
        let mut all: BTreeMap<Kind, Latencies> = BTreeMap::new();
        for shard in self.shards.all() {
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
        Statistics::new(2, 1, Instant::now(), Duration::ZERO, Duration::from_secs(1))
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
    fn joined_intervals_keep_every_request() {
        let (statistics, ms) = (statistics(), Duration::from_millis);
        statistics.begin_measuring();
        (0..199).for_each(|_| statistics.record(Kind::Read, ms(1), ms(1), 1));
        let mut interval = statistics.take_interval(1.0, ms(1000), &mut (0, 0));
        statistics.record(Kind::Read, ms(9), ms(9), 1);
        interval.join(1.0, &statistics.take_interval(1.25, ms(250), &mut (0, 0)));
        assert_eq!((interval.at_s, interval.operations_per_s.round(), interval.p99_ms.round()), (1.25, 160.0, 1.0));
        let mut all = histogram(2);
        add_encoded(&mut all, &interval.histograms["read"]).unwrap();
        assert_eq!(all.len(), 200);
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
