//! A day of samples. Each is made from two readings of the metrics of all cores.

use crate::{
    cluster::proto::{CoreMetrics, NodeMetrics, Sample},
    observe::{HISTORY_MILLIS, SAMPLE_MILLIS, metrics::DURATION_BUCKETS},
};
use Source::{Busy, Cpu, Highest, Latency, Rate, Sum, Worst};
use std::{collections::VecDeque, time::Duration};

/// The metrics of all cores at one time.
#[derive(Default)]
pub(super) struct Reading {
    /// By the monotonic clock.
    pub at: Duration,
    pub cores: Vec<CoreMetrics>,
    pub unavailable: usize,
    pub under_replicated: usize,
}

/// Where a series comes from.
#[derive(Clone, Copy)]
enum Source {
    /// The growth per second of the cores' counters of the same name.
    Rate,
    /// The sum, or the highest, of the cores' gauges of the same name.
    Sum,
    Highest,
    /// The share of the time, as the mean of the cores.
    Busy,
    Cpu,
    /// A quantile of a histogram.
    Latency(&'static str, f64),
    Node(fn(&NodeMetrics) -> Option<u64>),
    /// A count of which merged samples keep the maximum.
    Worst(fn(&Reading) -> usize),
}

const SERIES: &[(&str, Source)] = &[
    ("statements", Rate),
    ("statement_errors", Rate),
    ("kv_requests", Rate),
    ("kv_errors", Rate),
    ("commits", Rate),
    ("aborts", Rate),
    ("conflicts", Rate),
    ("lock_waits", Rate),
    ("log_syncs", Rate),
    ("log_written_bytes", Rate),
    ("flushes", Rate),
    ("compactions", Rate),
    ("cache_hits", Rate),
    ("cache_misses", Rate),
    ("stalls", Rate),
    ("statement_p50_us", Latency("statement_latency", 0.5)),
    ("statement_p99_us", Latency("statement_latency", 0.99)),
    ("kv_p50_us", Latency("kv_latency", 0.5)),
    ("kv_p99_us", Latency("kv_latency", 0.99)),
    ("sync_p50_us", Latency("sync_latency", 0.5)),
    ("sync_p99_us", Latency("sync_latency", 0.99)),
    ("cpu", Cpu),
    ("busy", Busy),
    ("busy_query", Busy),
    ("busy_log", Busy),
    ("busy_load", Busy),
    ("busy_flush", Busy),
    ("busy_compaction", Busy),
    ("busy_replication", Busy),
    ("busy_background", Busy),
    ("connections", Sum),
    ("queued_tasks", Sum),
    ("memory_bytes", Sum),
    ("sstable_bytes", Sum),
    ("op_log", Sum),
    ("hints", Sum),
    ("replication_lag", Highest),
    ("resident_bytes", Source::Node(|node| node.resident_bytes)),
    ("disk_free_bytes", Source::Node(|node| node.data_disk.map(|disk| disk.free_bytes))),
    ("unavailable_partitions", Worst(|reading| reading.unavailable)),
    ("under_replicated_partitions", Worst(|reading| reading.under_replicated)),
];

pub(super) fn series() -> Vec<String> {
    SERIES.iter().map(|(name, _)| name.to_string()).collect()
}

impl Reading {
    fn sum(&self, name: &str) -> u64 {
        self.cores.iter().filter_map(|core| core.value(name)).sum()
    }

    fn node(&self) -> Option<&NodeMetrics> {
        self.cores.first()?.node.as_ref()
    }

    fn bucket(&self, histogram: &str, power: usize) -> u64 {
        let latencies = self.cores.iter().flat_map(|core| &core.latencies).filter(|it| it.name == histogram);
        latencies.filter_map(|latency| latency.counts.get(power)).sum()
    }

    /// Interpolates within a bucket. `None` if nothing was counted.
    fn quantile_since(&self, before: &Reading, histogram: &str, share: f64) -> Option<f64> {
        let grown = |power| self.bucket(histogram, power).saturating_sub(before.bucket(histogram, power)) as f64;
        let counts = Vec::from_iter((0..=DURATION_BUCKETS).map(grown));
        let mut rank = counts.iter().sum::<f64>() * share;
        for (power, count) in counts.into_iter().enumerate() {
            if count > 0.0 && rank <= count {
                return Some((1u64 << power) as f64 / 2.0 * (1.0 + rank / count));
            }
            rank -= count;
        }
        None
    }

    pub fn sample_since(&self, before: &Reading, time_ms: u64) -> Sample {
        let seconds = self.at.saturating_sub(before.at).as_secs_f64().max(1e-3);
        let rate = |new: u64, old: u64| new.saturating_sub(old) as f64 / seconds;
        let growth = |name: &str| rate(self.sum(name), before.sum(name));
        let value = |name: &str, source: Source| -> Option<f64> {
            Some(match source {
                Rate => growth(name),
                Sum => self.sum(name) as f64,
                Highest => self.cores.iter().filter_map(|core| core.value(name)).max()? as f64,
                Busy => (growth(&format!("{name}_us")) / 1e6 / self.cores.len() as f64).min(1.0),
                Cpu => rate(self.node()?.cpu_us?, before.node()?.cpu_us?) / 1e6,
                Latency(histogram, share) => self.quantile_since(before, histogram, share)?,
                Source::Node(read) => read(self.node()?)? as f64,
                Worst(read) => read(self) as f64,
            })
        };
        let busy = |core: &CoreMetrics| core.value("busy_us").unwrap_or(0);
        let cores = self.cores.iter().zip(&before.cores);
        Sample {
            time_ms,
            values: SERIES.iter().map(|(name, source)| value(name, *source).map_or(f32::NAN, |it| it as f32)).collect(),
            core_busy: cores.map(|(new, old)| (rate(busy(new), busy(old)) / 1e6).min(1.0) as f32).collect(),
        }
    }
}

/// In ascending order of time.
#[derive(Default)]
pub(super) struct Samples(VecDeque<Sample>);

impl Samples {
    pub fn push(&mut self, sample: Sample) {
        // The wall clock may have been set back.
        self.0.truncate(self.0.partition_point(|kept| kept.time_ms < sample.time_ms));
        if self.0.len() as u64 >= HISTORY_MILLIS / SAMPLE_MILLIS {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }

    /// One sample for each step that has any.
    pub fn merged(&self, since_ms: u64, step_ms: u64) -> Vec<Sample> {
        let wanted = Vec::from_iter(self.0.iter().filter(|sample| step_ms > 0 && sample.time_ms >= since_ms));
        let steps = wanted.chunk_by(|one, next| one.time_ms / step_ms == next.time_ms / step_ms);
        steps.map(|samples| merge(samples, step_ms)).collect()
    }
}

/// Takes the mean of most series, and the maximum of those whose peaks matter.
fn merge(samples: &[&Sample], step_ms: u64) -> Sample {
    let count = samples.len() as f32;
    let values = SERIES.iter().enumerate().map(|(at, (_, source))| {
        let values = samples.iter().map(|sample| sample.values[at]);
        match source {
            Highest | Latency(..) | Worst(_) => values.fold(f32::NAN, f32::max),
            Rate | Sum | Busy | Cpu | Source::Node(_) => values.sum::<f32>() / count,
        }
    });
    let busy = |core: usize| samples.iter().filter_map(|sample| sample.core_busy.get(core)).sum::<f32>() / count;
    let core_busy = (0..samples[0].core_busy.len()).map(busy).collect();
    Sample { time_ms: samples[0].time_ms / step_ms * step_ms, values: values.collect(), core_busy }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::proto::{self, Metric};

    fn reading(seconds: u64, statements: u64, unavailable: usize) -> Reading {
        let values = [("statements", statements), ("busy_us", statements * 50_000)];
        let core = CoreMetrics {
            values: values.map(|(name, value)| Metric { name: name.into(), value }).into(),
            latencies: vec![proto::Latency {
                name: "statement_latency".into(),
                counts: vec![0, 0, 0, statements],
                sum_us: 0,
            }],
            ..CoreMetrics::default()
        };
        let cores = vec![core, CoreMetrics::default()];
        Reading { at: Duration::from_secs(seconds), cores, unavailable, under_replicated: 0 }
    }

    #[test]
    fn merged_samples_have_mean_rates_and_the_worst_latency() {
        let mut samples = Samples::default();
        samples.push(reading(10, 100, 3).sample_since(&reading(0, 0, 0), 20_000));
        samples.push(reading(20, 100, 0).sample_since(&reading(10, 100, 3), 30_000));
        let merged = samples.merged(0, 20_000);
        let value = |name: &str| merged[0].values[series().iter().position(|it| it == name).unwrap()];
        assert_eq!(
            ["statements", "busy", "statement_p50_us", "unavailable_partitions"].map(value),
            [5.0, 0.125, 6.0, 3.0]
        );
        assert!(merged.len() == 1 && merged[0].core_busy == [0.25, 0.0] && value("kv_p99_us").is_nan());
        assert_eq!(
            [(0, 10_000), (30_000, 10_000), (0, 0)].map(|(since, step)| samples.merged(since, step).len()),
            [2, 1, 0]
        );
    }

    #[test]
    fn a_day_is_kept_and_a_clock_that_goes_back_keeps_the_order() {
        let mut samples = Samples::default();
        let sample = |number: u64| Sample { time_ms: number * SAMPLE_MILLIS, ..Sample::default() };
        (0..9000).for_each(|number| samples.push(sample(number)));
        assert_eq!((samples.0.len(), &samples.0[0]), (8640, &sample(360)));
        samples.push(sample(361));
        assert_eq!(samples.0, [sample(360), sample(361)]);
    }
}
