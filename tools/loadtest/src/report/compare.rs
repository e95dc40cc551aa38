//! Compares saved runs with the first of them, step by step.

use super::{
    Report, TargetReport, curve, differences, html,
    output::{Document, Saved},
    percentile, summary,
    sweep::{Curve, Spread, Step, repeats},
    text,
};
use distdb::cli::table;
use serde::Serialize;
use std::collections::BTreeMap;

/// With fewer repeats, two ranges are too often apart by chance.
const REPEATS_MIN: usize = 3;

#[derive(Serialize)]
pub struct Comparison {
    pub baseline: String,
    pub notes: Vec<String>,
    pub changes: Vec<Change>,
    pub curves: Vec<Curve>,
    #[serde(skip)]
    runs: Vec<Report>,
    /// The lines of the percentile plots, by their load.
    #[serde(skip)]
    percentiles: Vec<(String, Vec<percentile::Line>)>,
}

#[derive(Serialize)]
pub struct Change {
    pub name: String,
    #[serde(flatten)]
    pub step: Step,
    pub what: String,
    pub baseline: Spread,
    pub value: Spread,
    /// Of the medians: the value over the baseline.
    pub ratio: f64,
    /// Whether the ranges overlap; none without enough repeats.
    pub within_spread: Option<bool>,
}

/// One target of one file.
struct Side<'a> {
    runs: &'a [Report],
    target: usize,
    curve: Curve,
}

impl Side<'_> {
    fn description(&self) -> BTreeMap<String, String> {
        let (mut all, target) = (self.runs[0].description(), &self.runs[0].targets[self.target]);
        all.extend(target.replication.clone());
        all.extend((target.client_cores > 0).then(|| ("cores with clients".into(), target.client_cores.to_string())));
        all.insert("server".into(), target.version.clone());
        all.extend(target.usage.servers.iter().map(|it| (format!("node {}", it.node), text::hardware(it))));
        if let [only] = self.curve.points.as_slice() {
            all.insert("load".into(), only.step.to_string());
        }
        all
    }
}

impl Comparison {
    pub fn new(files: Vec<Saved>) -> Comparison {
        let (mut sides, mut notes, mut all) = (Vec::new(), Vec::new(), Vec::new());
        for Saved { name, runs } in &files {
            for (target, it) in runs[0].targets.iter().enumerate() {
                let name = if runs[0].targets.len() > 1 { format!("{name} {}", it.target) } else { name.clone() };
                sides.push(Side { runs, target, curve: Curve::new(name, runs, target) });
            }
            let flawed =
                runs.iter().filter(|run| !run.is_right() || run.is_barren() || !run.missing_generators.is_empty());
            notes.extend(flawed.map(|run| format!("{name}: {}", run.judge())));
            if runs[0].tester_version.is_empty() {
                notes.push(format!("{name} has no settings or histograms: its summary shows its slowest operation"));
            }
            if runs.iter().flat_map(|run| &run.targets).any(|it| it.schedule.rate_missed) {
                notes.push(format!("{name}: a run missed its rate, so its latency is mostly backlog"));
            }
            if runs.iter().flat_map(|run| &run.targets).any(|it| it.interrupted) {
                notes.push(format!("{name}: a run ended early"));
            }
        }
        let baseline = sides[0].curve.name.clone();
        for side in &sides[1..] {
            let (name, unlike) = (&side.curve.name, differences(&side.description(), &sides[0].description()));
            if !unlike.is_empty() {
                notes.push(format!("{name} differs from {baseline} in {}", unlike.join(", ")));
            }
            let found = changes(&sides[0], side);
            if found.is_empty() {
                notes.push(format!("{name} has no answered step with the clients and rate of one in {baseline}"));
            }
            all.extend(found);
        }
        if all.iter().any(|change| change.within_spread.is_none()) {
            notes.push(format!("measure with --repeat {REPEATS_MIN} or more to tell a change from noise"));
        }
        let percentiles = percentiles(&sides);
        let curves = sides.into_iter().map(|side| side.curve).collect();
        Comparison {
            baseline,
            notes,
            changes: all,
            curves,
            percentiles,
            runs: files.into_iter().flat_map(|file| file.runs).collect(),
        }
    }

    /// The changes, as a table for each file and step.
    fn tables(&self) -> Vec<Vec<Vec<String>>> {
        let mut tables = Vec::new();
        for group in self.changes.chunk_by(|a, b| a.name == b.name && a.step == b.step) {
            let mut rows =
                vec![vec![group[0].step.to_string(), self.baseline.clone(), group[0].name.clone(), "change %".into()]];
            for Change { what, baseline, value, ratio, within_spread, .. } in group {
                let remark =
                    within_spread.map_or("", |within| if within { "within the spread" } else { "beyond the spread" });
                let change = format!("{:+.1}", (ratio - 1.0) * 100.0);
                rows.push(vec![what.clone(), baseline.to_string(), value.to_string(), change, remark.into()]);
            }
            tables.push(rows);
        }
        tables
    }

    fn title(&self) -> String {
        format!("Compared with {}", self.baseline)
    }
}

/// Single runs share a plot whatever their loads. Sweeps get one for each step.
fn percentiles(sides: &[Side<'_>]) -> Vec<(String, Vec<percentile::Line>)> {
    let are_single = sides.iter().all(|side| side.curve.points.len() == 1);
    let plot = |step: Step| {
        let lines = sides.iter().flat_map(|Side { runs, target, curve }| {
            percentile::by_kind(&curve.name, runs, *target, if are_single { curve.points[0].step } else { step })
        });
        (if are_single { "by kind of request".into() } else { step.to_string() }, Vec::from_iter(lines))
    };
    sides[0].curve.points.iter().map(|point| plot(point.step)).collect()
}

fn changes(base: &Side<'_>, side: &Side<'_>) -> Vec<Change> {
    let is_one_pair = base.curve.points.len() == 1 && side.curve.points.len() == 1;
    let mut changes = Vec::new();
    for step in side.curve.points.iter().map(|point| point.step) {
        let base_step = if is_one_pair { base.curve.points[0].step } else { step };
        let before = figures(&repeats(base.runs, base.target, base_step));
        for (what, values) in figures(&repeats(side.runs, side.target, step)) {
            let Some((_, earlier)) = before.iter().find(|(name, _)| *name == what) else { continue };
            let is_repeated = earlier.len().min(values.len()) >= REPEATS_MIN;
            let (baseline, value) = (Spread::of(earlier.clone()), Spread::of(values));
            let within_spread = is_repeated.then_some(value.min <= baseline.max && baseline.min <= value.max);
            let (name, ratio) = (side.curve.name.clone(), value.median / baseline.median);
            changes.extend(ratio.is_finite().then_some(Change {
                name,
                step,
                what,
                baseline,
                value,
                ratio,
                within_spread,
            }));
        }
    }
    changes
}

/// Each figure with its value in every repeat that has it.
fn figures(repeats: &[&TargetReport]) -> Vec<(String, Vec<f64>)> {
    let mut all: Vec<(String, Vec<f64>)> = Vec::new();
    let mut add = |what: String, value| match all.iter_mut().find(|(name, _)| *name == what) {
        Some((_, values)) => values.push(value),
        None => all.push((what, vec![value])),
    };
    for target in repeats {
        add("operations/s".into(), target.operations_per_s);
        add("rows/s".into(), target.rows_per_s);
        for it in &target.latencies {
            for (name, value) in [("p50", it.response.p50), ("p99", it.response.p99), ("p99.9", it.response.p999)] {
                add(format!("{} {name} ms", it.kind), value);
            }
        }
        let cpu_s: Option<f64> = target.usage.servers.iter().map(|server| server.cpu_s).sum();
        if let Some(cpu_s) = cpu_s.filter(|cpu_s| *cpu_s > 0.0 && target.operations > 0) {
            add("server CPU µs/op".into(), cpu_s * 1e6 / target.operations as f64);
        }
    }
    all
}

impl Document for Comparison {
    fn text(&self) -> String {
        let mut text = text::heading(&self.title(), &self.notes);
        for rows in self.tables() {
            text.push_str(&format!("\n{}", table::render(&rows, true)));
        }
        for curve in &self.curves {
            text.push_str(&format!("\n{}{}", text::heading(&curve.name, &[]), curve.table()));
        }
        text
    }

    fn html(&self) -> String {
        let figures: String = self.tables().iter().map(|rows| summary::table("Change", rows)).collect();
        let has_sweep = self.curves.iter().any(|curve| curve.points.len() > 1);
        let mut plots = if has_sweep { curve::of_steps(&self.curves) } else { String::new() };
        plots.extend(self.percentiles.iter().map(|(load, lines)| percentile::plot(load, lines)));
        html::page("comparison", &self.title(), &figures, &self.notes, &plots, &self.text())
    }

    fn runs(&self) -> &[Report] {
        &self.runs
    }
}
