//! Several runs of one workload, summarised by step: a sweep, a search or repeats.

use super::{
    Report, TargetReport, curve, html,
    output::Document,
    percentile, percentiles, summary,
    text::{self, counted, figure},
};
use crate::statistics::{add_encoded, histogram};
use distdb::cli::table;
use serde::Serialize;
use std::fmt;

#[derive(Serialize)]
pub struct Sweep {
    pub verdict: String,
    pub notes: Vec<String>,
    pub search: Option<Finding>,
    /// One for each target.
    pub curves: Vec<Curve>,
    pub runs: Vec<Report>,
}

/// The result of a search for the highest rate.
#[derive(Serialize)]
pub struct Finding {
    pub max_p99_ms: f64,
    pub highest_rate: Option<f64>,
    pub lowest_failing_rate: Option<f64>,
}

#[derive(Serialize)]
pub struct Curve {
    pub name: String,
    /// By clients, then by rate, with a closed loop last.
    pub points: Vec<Point>,
}

/// The load of a run.
#[derive(Clone, Copy, PartialEq, Serialize)]
pub struct Step {
    pub clients: usize,
    pub rate: Option<f64>,
}

/// The repeats of one step. Latencies are response latencies over all kinds.
#[derive(Serialize)]
pub struct Point {
    #[serde(flatten)]
    pub step: Step,
    pub runs: usize,
    pub operations_per_s: Spread,
    pub p50_ms: Spread,
    pub p99_ms: Spread,
    pub failed: u64,
    pub never_sent: u64,
    pub rate_missed: bool,
    /// The median share of the time for which the tester's busiest thread and the server's busiest core worked.
    pub tester_busy: Option<f64>,
    pub core_busy: Option<f64>,
}

#[derive(Clone, Copy, Default, Serialize)]
pub struct Spread {
    pub median: f64,
    pub min: f64,
    pub max: f64,
    pub mean: f64,
    /// The sample standard deviation.
    pub deviation: f64,
}

impl Spread {
    pub fn of(values: impl IntoIterator<Item = f64>) -> Spread {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let Some(last) = values.len().checked_sub(1) else { return Spread::default() };
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        let deviation = (values.iter().map(|it| (it - mean).powi(2)).sum::<f64>() / last.max(1) as f64).sqrt();
        Spread {
            median: values[last / 2].midpoint(values[last.div_ceil(2)]),
            min: values[0],
            max: values[last],
            mean,
            deviation,
        }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [median, min, max] = [self.median, self.min, self.max].map(figure);
        if min == max { f.write_str(&median) } else { write!(f, "{median} ({min} to {max})") }
    }
}

impl Step {
    pub fn of(report: &Report) -> Step {
        Step { clients: report.clients, rate: report.rate }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&counted(self.clients as u64, "client"))?;
        self.rate.map_or(Ok(()), |rate| write!(f, " at {rate}/s"))
    }
}

/// The results of one target at one step. A run that Ctrl-C cut short counts only if there is no whole one.
pub fn repeats(runs: &[Report], target: usize, step: Step) -> Vec<&TargetReport> {
    let all = runs.iter().filter(|run| Step::of(run) == step).filter_map(|run| run.targets.get(target));
    let (cut, whole): (Vec<_>, Vec<_>) = all.partition(|it| it.interrupted);
    if whole.is_empty() { cut } else { whole }
}

impl Point {
    pub fn new(step: Step, repeats: &[&TargetReport]) -> Point {
        let latencies: Vec<(f64, f64)> = repeats.iter().map(|it| p50_and_p99(it)).collect();
        let median = |value: fn(&TargetReport) -> Option<f64>| {
            repeats.iter().map(|it| value(it)).collect::<Option<Vec<_>>>().map(|all| Spread::of(all).median)
        };
        Point {
            step,
            runs: repeats.len(),
            operations_per_s: Spread::of(repeats.iter().map(|it| it.operations_per_s)),
            p50_ms: Spread::of(latencies.iter().map(|it| it.0)),
            p99_ms: Spread::of(latencies.iter().map(|it| it.1)),
            failed: repeats.iter().map(|it| it.failed).sum(),
            never_sent: repeats.iter().map(|it| it.schedule.never_sent).sum(),
            rate_missed: repeats.iter().any(|it| it.schedule.rate_missed),
            tester_busy: median(|it| it.usage.testers.iter().map(|tester| tester.running).reduce(f64::max)),
            core_busy: median(|it| {
                it.usage.servers.iter().flat_map(|it| &it.by_core).map(|it| it.busy).reduce(f64::max)
            }),
        }
    }

    /// Whether every repeat kept the rate and the latency, without a failure.
    pub fn sustains(&self, max_p99_ms: f64) -> bool {
        !self.rate_missed && self.failed == 0 && self.operations_per_s.min > 0.0 && self.p99_ms.max <= max_p99_ms
    }

    fn row(&self) -> Vec<String> {
        let percent = |share: Option<f64>| share.map(|it| format!("{:.0}", it * 100.0)).unwrap_or_default();
        let missed =
            if self.rate_missed { format!("rate missed, {} never sent", self.never_sent) } else { String::new() };
        let mut row = vec![self.step.to_string(), self.runs.to_string()];
        row.extend([self.operations_per_s, self.p50_ms, self.p99_ms].map(|it| it.to_string()));
        row.extend([self.failed.to_string(), percent(self.tester_busy), percent(self.core_busy), missed]);
        row
    }
}

/// A report of an earlier release has no histograms. Its slowest kind is then an upper bound.
fn p50_and_p99(target: &TargetReport) -> (f64, f64) {
    let mut sum = histogram(3);
    if target.latencies.iter().any(|it| add_encoded(&mut sum, &it.response_histogram).is_err()) {
        return target
            .latencies
            .iter()
            .fold((0.0, 0.0), |(p50, p99), it| (it.response.p50.max(p50), it.response.p99.max(p99)));
    }
    let all = percentiles(&sum);
    (all.p50, all.p99)
}

impl Curve {
    pub fn new(name: String, runs: &[Report], target: usize) -> Curve {
        let mut steps: Vec<Step> = runs.iter().filter(|run| target < run.targets.len()).map(Step::of).collect();
        let rate = |step: &Step| step.rate.unwrap_or(f64::INFINITY);
        steps.sort_by(|a, b| a.clients.cmp(&b.clients).then(rate(a).total_cmp(&rate(b))));
        steps.dedup();
        Curve { name, points: steps.into_iter().map(|step| Point::new(step, &repeats(runs, target, step))).collect() }
    }

    pub fn table(&self) -> String {
        table::render(&self.rows(), true)
    }

    pub fn rows(&self) -> Vec<Vec<String>> {
        let head = ["load", "runs", "operations/s", "p50 ms", "p99 ms", "failed", "tester %", "busiest core %"];
        [head.map(String::from).to_vec()].into_iter().chain(self.points.iter().map(Point::row)).collect()
    }
}

impl Sweep {
    /// There is at least one run, and only the last can have failed. `cut_short` says why others are missing.
    pub fn new(runs: Vec<Report>, search: Option<Finding>, cut_short: Option<&str>) -> Sweep {
        let curves =
            runs[0].targets.iter().enumerate().map(|(index, it)| Curve::new(it.target.clone(), &runs, index)).collect();
        let ((word, data), all) = (runs[runs.len() - 1].judge_data(), counted(runs.len() as u64, "run"));
        let missed = runs.iter().filter(|run| run.targets.iter().any(|it| it.schedule.rate_missed)).count();
        let total = |count: fn(&TargetReport) -> u64| runs.iter().flat_map(|run| &run.targets).map(count).sum::<u64>();
        let (failed, unsent) = (total(|it| it.failed), total(|it| it.schedule.never_sent));
        let data = if failed > 0 { format!("{data}; {} failed", counted(failed, "request")) } else { data.into() };
        let verdict = match (cut_short, &search) {
            _ if word == "FAILED" => format!("FAILED: in run {}, {data}", runs.len()),
            (Some(why), _) => format!("INCOMPLETE: ended after {all} ({why}); {data}"),
            (_, Some(Finding { max_p99_ms, highest_rate: None, .. })) => {
                format!("FAILED: no rate kept p99 within {max_p99_ms} ms; {data}")
            }
            (_, Some(Finding { max_p99_ms, highest_rate: Some(rate), lowest_failing_rate })) => {
                let bound = lowest_failing_rate.map_or("no higher one was tried".into(), |it| format!("{it}/s failed"));
                format!("{word}: the highest rate with p99 within {max_p99_ms} ms is {rate}/s ({bound}); {data}")
            }
            _ if missed > 0 => format!("RATE MISSED: in {missed} of {all}, with {unsent} requests never sent; {data}"),
            _ => format!("{word}: {all}; {data}"),
        };
        let (mut notes, mut noted) = (Vec::new(), Vec::new());
        for run in &runs {
            let errors = run
                .targets
                .iter()
                .filter_map(|it| it.errors.first())
                .map(|it| format!("error {}: {}", it.kind, it.example));
            let (step, found): (_, Vec<_>) = (Step::of(run), run.notes.iter().cloned().chain(errors).collect());
            if !found.is_empty() && !noted.contains(&step) {
                noted.push(step);
                notes.extend(found.iter().map(|note| format!("{step}: {note}")));
            }
        }
        Sweep { verdict, notes, search, curves, runs }
    }
}

impl Document for Sweep {
    fn text(&self) -> String {
        let first = &self.runs[0];
        let mut text = text::heading(&self.verdict, &self.notes) + &text::settings(first);
        for (curve, target) in self.curves.iter().zip(&first.targets) {
            let servers: Vec<_> =
                target.usage.servers.iter().map(|it| vec![it.node.clone(), text::hardware(it)]).collect();
            text.push_str(&text::title(first, target));
            text.push_str(&format!("{}\n{}", table::render(&servers, false), curve.table()));
        }
        for failed in self.runs.iter().filter(|run| !run.is_right() || run.is_barren()) {
            text.push_str(&format!("\n{}", failed.text()));
        }
        text
    }

    fn html(&self) -> String {
        let (mut figures, mut plots) = (String::new(), curve::of_steps(&self.curves));
        for (target, curve) in self.curves.iter().enumerate() {
            figures += &summary::table(&format!("Result: {}", curve.name), &curve.rows());
            let lines = curve.points.iter().filter_map(|Point { step, .. }| {
                percentile::line(
                    step.to_string(),
                    repeats(&self.runs, target, *step).into_iter().flat_map(|it| &it.latencies),
                )
            });
            plots += &percentile::plot(&curve.name, &Vec::from_iter(lines));
        }
        figures += &summary::setup(&self.runs[0]);
        for (number, run) in (1..).zip(&self.runs) {
            let (step, text) = (Step::of(run), html::escape(&run.text()));
            plots.push_str(&format!("<details><summary>Run {number}: {step}</summary><pre>{text}</pre></details>"));
        }
        html::page(self.runs[0].workload.name(), &self.verdict, &figures, &self.notes, &plots, &self.text())
    }

    fn runs(&self) -> &[Report] {
        &self.runs
    }
}
