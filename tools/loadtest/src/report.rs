//! What a run says in the end: as text, as JSON (this module's types), as a page ([`html`]).

pub mod compare;
mod curve;
pub mod hdr;
pub mod html;
mod limits;
pub mod merge;
pub mod output;
mod percentile;
mod summary;
pub mod sweep;
#[cfg(test)]
mod tests;
pub mod text;

use crate::{
    cluster::Cluster,
    driver::{Options, Outcomes},
    operation::Kind,
    outages::Unavailability,
    replication,
    statistics::{ErrorCount, Interval, Latencies, encode, label, milliseconds},
    units,
    usage::Usage,
    verify::Verification,
    workload::{Plan, Workload},
};
use hdrhistogram::Histogram;
use limits::Schedule;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::atomic::Ordering};

/// A whole run: one target, or two in turn.
#[derive(Clone, Serialize, Deserialize)]
pub struct Report {
    /// The outcome in one line, which heads every report.
    #[serde(default)]
    pub verdict: String,
    /// What limited the run, and other reasons to read its figures with care.
    #[serde(default)]
    pub notes: Vec<String>,
    #[serde(default)]
    pub date: String,
    #[serde(default)]
    pub tester_version: String,
    #[serde(deserialize_with = "workload")]
    pub workload: Workload,
    /// Whatever else shapes the load, such as the distribution and the replication mode.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The number of this generator, and how many there are.
    pub generator: Option<(u32, u32)>,
    /// The generators that a merged report lacks.
    #[serde(default)]
    pub missing_generators: Vec<u32>,
    /// The time that was asked for.
    pub duration_s: Option<f64>,
    pub clients: usize,
    /// Requests per second asked for; none: closed loop.
    pub rate: Option<f64>,
    pub rows: u64,
    pub value_bytes: usize,
    pub warm_up_s: f64,
    pub seed: u64,
    pub targets: Vec<TargetReport>,
    /// First target over second; over 1 is better for throughput, under 1 for latency.
    #[serde(skip_deserializing)]
    pub ratios: Vec<Ratio>,
}

/// One target's figures.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TargetReport {
    pub target: String,
    pub version: String,
    /// The options of the measured table; empty if the server did not tell.
    #[serde(default)]
    pub replication: BTreeMap<String, String>,
    /// The cores of an embedded node that ran clients; 0 if these ran on the tester's threads.
    #[serde(default)]
    pub client_cores: usize,
    pub set_up_s: f64,
    pub measured_s: f64,
    pub operations: u64,
    pub rows: u64,
    pub operations_per_s: f64,
    pub rows_per_s: f64,
    pub latencies: Vec<KindLatencies>,
    /// Repetitions after SQLSTATE class 40, successful in the end or not.
    pub retries: u64,
    /// Operations that failed for good, unknown ones included.
    pub failed: u64,
    /// Writes whose answer never came.
    pub unknown: u64,
    pub errors: Vec<ErrorCount>,
    /// Answers during the run that cannot be right.
    pub wrong_answers: u64,
    pub wrong_examples: Vec<String>,
    /// When no client was answered by any node.
    pub unavailable: Unavailability,
    pub nodes: Vec<NodeReport>,
    /// What was read back, by node; empty: nothing was.
    pub verifications: Vec<Verification>,
    pub interrupted: bool,
    #[serde(default)]
    pub failed_by_kind: BTreeMap<String, u64>,
    #[serde(default)]
    pub schedule: Schedule,
    #[serde(default)]
    pub usage: Usage,
    pub series: Vec<Interval>,
}

/// One URL's share.
#[derive(Clone, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: String,
    /// Operations, those while warming up included.
    pub answered: u64,
    pub failed: u64,
    pub unknown: u64,
    /// When it answered no client.
    pub unavailable: Unavailability,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct KindLatencies {
    /// The kind of operation, or the script.
    pub kind: String,
    pub count: u64,
    /// From when a request was sent.
    pub service: Percentiles,
    /// From when it was meant to be sent.
    pub response: Percentiles,
    /// The same in nanoseconds, encoded.
    #[serde(default)]
    pub service_histogram: String,
    #[serde(default)]
    pub response_histogram: String,
}

/// In milliseconds.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Percentiles {
    pub mean: f64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
}

#[derive(Clone, Serialize)]
pub struct Ratio {
    pub what: String,
    pub first: f64,
    pub second: f64,
    pub ratio: f64,
}

impl Report {
    pub fn new(plan: &Plan, options: &Options, mut targets: Vec<TargetReport>) -> Report {
        let mut settings: BTreeMap<String, String> =
            plan.settings().into_iter().map(|(name, value)| (name.into(), value)).collect();
        if let Some(scripts) = &plan.scripts {
            settings.clone_from(&scripts.settings);
            targets.iter_mut().for_each(|target| target.name_scripts(&scripts.names()));
        }
        if targets.iter().all(|it| it.replication == targets[0].replication) {
            settings.extend(targets[0].replication.clone());
        }
        settings.extend(options.operations.map(|operations| ("operations".into(), operations.to_string())));
        settings.insert("max_tries".into(), options.tries_max.to_string());
        for target in &mut targets {
            target.schedule = Schedule::judge(target, options);
        }
        let report = Report {
            verdict: String::new(),
            notes: Vec::new(),
            date: String::new(),
            tester_version: env!("CARGO_PKG_VERSION").into(),
            settings,
            generator: plan.generator,
            missing_generators: Vec::new(),
            duration_s: options.duration.map(|duration| duration.as_secs_f64()),
            workload: plan.workload,
            clients: options.clients,
            rate: options.rate,
            rows: plan.rows,
            value_bytes: plan.content.value_bytes,
            warm_up_s: options.warm_up.as_secs_f64(),
            seed: options.seed,
            ratios: ratios(&targets),
            targets,
        };
        report.concluded()
    }

    /// Fills in what follows from the figures.
    fn concluded(mut self) -> Report {
        self.date = units::date(self.targets[0].usage.started_unix_s);
        self.verdict = self.judge();
        for target in &self.targets {
            let name = if self.targets.len() > 1 { format!("{}: ", target.target) } else { String::new() };
            self.notes.extend(limits::notes(target, &self).iter().map(|note| format!("{name}{note}")));
        }
        self
    }

    /// What was measured, by name, apart from the clients and the rate.
    fn description(&self) -> BTreeMap<String, String> {
        let mut all = self.settings.clone();
        let mut add = |name: &str, value: String| all.insert(name.into(), value);
        add("workload", self.workload.name().into());
        add("seed", self.seed.to_string());
        add("warm_up_s", self.warm_up_s.to_string());
        if let Some(duration) = self.duration_s {
            add("duration_s", duration.to_string());
        }
        if self.workload != Workload::Script {
            add(self.workload.unit(), self.rows.to_string());
        }
        if !matches!(
            self.workload,
            Workload::Script | Workload::Tpcc | Workload::Bank | Workload::ScanAggregate | Workload::Counter
        ) {
            add("value_bytes", self.value_bytes.to_string());
        }
        all
    }

    /// Whether any target answered nothing at all.
    pub fn is_barren(&self) -> bool {
        self.targets.iter().any(|target| target.operations == 0 && target.failed > 0)
    }

    fn judge(&self) -> String {
        let (word, data) = self.judge_data();
        let failed: u64 = self.targets.iter().map(|target| target.failed).sum();
        let data =
            if failed > 0 { format!("{data}; {} failed", text::counted(failed, "request")) } else { data.into() };
        let missed = self.targets.iter().map(|target| &target.schedule).find(|schedule| schedule.rate_missed);
        match missed {
            _ if word == "FAILED" => format!("{word}: {data}"),
            _ if !self.missing_generators.is_empty() => {
                format!("INCOMPLETE: generators {:?} are missing; for the others, {data}", self.missing_generators)
            }
            Some(schedule) => format!("RATE MISSED: {}; {data}", schedule.shortfall()),
            None => format!("{word}: {data}"),
        }
    }

    fn judge_data(&self) -> (&'static str, &'static str) {
        if !self.is_right() {
            ("FAILED", "answers or stored rows were wrong, or could not be read back")
        } else if self.is_barren() {
            ("FAILED", "no request was answered")
        } else if self.workload == Workload::Script {
            ("UNCHECKED", "the results of scripts are not verified")
        } else if self.targets.iter().any(|target| target.verifications.is_empty()) {
            ("UNCHECKED", "no answer was wrong, but the stored rows were not read back")
        } else {
            ("PASSED", "all answers and stored rows were right")
        }
    }

    /// Whether every answer and every stored row was right.
    pub fn is_right(&self) -> bool {
        self.targets.iter().all(TargetReport::is_right)
    }
}

impl TargetReport {
    pub fn new(
        cluster: &Cluster,
        version: String,
        set_up_s: f64,
        outcomes: Outcomes,
        verifications: Vec<Verification>,
    ) -> Self {
        let (operations, rows) = outcomes.statistics.measured();
        let measured_s = outcomes.elapsed.as_secs_f64();
        let per_second = |count: u64| if measured_s > 0.0 { count as f64 / measured_s } else { 0.0 };
        let latencies = outcomes.statistics.latencies();
        let nodes = nodes(cluster, &outcomes);
        TargetReport {
            target: cluster.name(),
            version,
            replication: BTreeMap::new(),
            client_cores: outcomes.client_cores,
            set_up_s,
            measured_s,
            operations,
            rows,
            operations_per_s: per_second(operations),
            rows_per_s: per_second(rows),
            latencies: latencies.iter().map(|(kind, latencies)| kind_latencies(label(*kind), latencies)).collect(),
            retries: outcomes.statistics.retries.load(Ordering::Relaxed),
            failed: outcomes.statistics.failed.load(Ordering::Relaxed),
            unknown: outcomes.statistics.unknown.load(Ordering::Relaxed),
            errors: outcomes.statistics.errors(),
            wrong_answers: outcomes.wrong.0,
            wrong_examples: outcomes.wrong.1,
            unavailable: outcomes.statistics.outages.until(outcomes.end),
            nodes,
            verifications,
            interrupted: outcomes.interrupted,
            failed_by_kind: outcomes.statistics.failed_by_kind(),
            schedule: Schedule {
                seconds: (outcomes.end - outcomes.statistics.begin).as_secs_f64(),
                sent: outcomes.statistics.sent.sum(),
                ..Schedule::default()
            },
            usage: outcomes.usage,
            series: outcomes.series,
        }
    }

    pub fn is_right(&self) -> bool {
        self.wrong_answers == 0 && self.verifications.iter().all(Verification::passed)
    }

    fn name_scripts(&mut self, names: &[&str]) {
        fn rename<T>(map: &mut BTreeMap<String, T>, from: &str, to: &str) {
            let moved = map.remove(from).map(|value| (to.to_string(), value));
            map.extend(moved);
        }
        for (number, name) in (0..).zip(names) {
            let label = label(Kind::Script(number));
            self.latencies.iter_mut().filter(|it| it.kind == label).for_each(|it| it.kind = name.to_string());
            self.series.iter_mut().for_each(|interval| rename(&mut interval.histograms, &label, name));
            rename(&mut self.failed_by_kind, &label, name);
        }
    }
}

fn workload<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Workload, D::Error> {
    clap::ValueEnum::from_str(&String::deserialize(deserializer)?, false).map_err(serde::de::Error::custom)
}

/// The names whose values differ, each with both values.
fn differences(first: &BTreeMap<String, String>, second: &BTreeMap<String, String>) -> Vec<String> {
    let names = first.keys().chain(second.keys().filter(|name| !first.contains_key(*name)));
    // A report with only the flags does not say which defaults applied. No flag sets the factor.
    let is_one_measured = first.contains_key("replication_factor") != second.contains_key("replication_factor");
    let difference = |name: &String| {
        let [first, second] = [first, second].map(|it| it.get(name).map_or("none", String::as_str));
        let may_be_equal =
            matches!((first, second), ("none" | "default", _) | (_, "none" | "default") | ("one" | "1", "one" | "1"));
        let is_excused = is_one_measured && may_be_equal && replication::OPTIONS.contains(&name.as_str());
        (first != second && !is_excused).then(|| format!("{name} ({first} against {second})"))
    };
    names.filter_map(difference).collect()
}

fn nodes(cluster: &Cluster, outcomes: &Outcomes) -> Vec<NodeReport> {
    let node = |(node, seen): (String, &crate::statistics::Node)| NodeReport {
        node,
        answered: seen.answered.sum(),
        failed: seen.failed.load(Ordering::Relaxed),
        unknown: seen.unknown.load(Ordering::Relaxed),
        unavailable: seen.outages.until(outcomes.end),
    };
    cluster.names().into_iter().zip(&outcomes.statistics.nodes).map(node).collect()
}

fn kind_latencies(kind: String, latencies: &Latencies) -> KindLatencies {
    let count = latencies.service.len();
    KindLatencies {
        kind,
        count,
        service: percentiles(&latencies.service),
        response: percentiles(&latencies.response),
        service_histogram: encode(&latencies.service),
        response_histogram: encode(&latencies.response),
    }
}

fn percentiles(histogram: &Histogram<u64>) -> Percentiles {
    let at = |quantile| milliseconds(histogram.value_at_quantile(quantile));
    Percentiles {
        mean: histogram.mean() / 1e6,
        p50: at(0.5),
        p90: at(0.9),
        p99: at(0.99),
        p999: at(0.999),
        max: milliseconds(histogram.max()),
    }
}

/// First target against second, line by line.
fn ratios(targets: &[TargetReport]) -> Vec<Ratio> {
    let [first, second] = targets else { return Vec::new() };
    let ratio = |what: String, first: f64, second: f64| Ratio { what, first, second, ratio: first / second };
    let mut ratios = vec![ratio("operations/s".into(), first.operations_per_s, second.operations_per_s)];
    if first.rows != first.operations {
        ratios.push(ratio("rows/s".into(), first.rows_per_s, second.rows_per_s));
    }
    for ours in &first.latencies {
        let Some(theirs) = second.latencies.iter().find(|theirs| theirs.kind == ours.kind) else { continue };
        let (kind, ours, theirs) = (&ours.kind, ours.response, theirs.response);
        for (name, ours, theirs) in
            [("p50", ours.p50, theirs.p50), ("p99", ours.p99, theirs.p99), ("p99.9", ours.p999, theirs.p999)]
        {
            ratios.push(ratio(format!("{kind} {name} ms"), ours, theirs));
        }
    }
    ratios
}
