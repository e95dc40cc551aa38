//! Adds up the results of the generators of one run. Percentiles come from the summed histograms.

use super::{KindLatencies, NodeReport, Report, TargetReport, differences, kind_latencies, output::Saved, sweep::Step};
use crate::{
    outages::{Unavailability, Window},
    statistics::{ErrorCount, Interval, Latencies, add_encoded},
};
use std::collections::BTreeMap;

/// Generators that ran together for less than this share of the time get a note.
const OVERLAP_MIN: f64 = 0.9;
const MISSING_LISTED_MAX: usize = 100;

struct Part<'a> {
    name: &'a str,
    report: &'a Report,
    target: &'a TargetReport,
    number: u32,
    count: u32,
}

impl Part<'_> {
    fn new(Saved { name, runs }: &Saved) -> Result<Part<'_>, String> {
        match runs.as_slice() {
            [report @ Report { generator: Some((number, count)), targets, .. }]
                if targets.len() == 1 && (1..=*count).contains(number) =>
            {
                Ok(Part { name, report, target: &targets[0], number: *number, count: *count })
            }
            _ => Err(format!("{name} is not the result of one --generator; `loadtest compare` takes other runs")),
        }
    }

    fn description(&self) -> BTreeMap<String, String> {
        let mut all = self.report.description();
        all.insert("load".into(), Step::of(self.report).to_string());
        all.insert("generators".into(), self.count.to_string());
        all.insert("server".into(), self.target.version.clone());
        all.insert("verification".into(), if self.target.verifications.is_empty() { "off" } else { "on" }.into());
        all
    }

    fn start(&self) -> f64 {
        self.target.usage.started_unix_s
    }

    fn end(&self) -> f64 {
        self.start() + self.target.measured_s
    }
}

/// There is at least one file. With `partial`, generators may be missing.
pub fn merge(files: &[Saved], partial: bool) -> Result<Report, String> {
    let mut parts: Vec<Part<'_>> = files.iter().map(Part::new).collect::<Result<_, _>>()?;
    parts.sort_by_key(|part| part.number);
    for (a, b) in parts.iter().zip(&parts[1..]) {
        let unlike = differences(&a.description(), &b.description());
        if !unlike.is_empty() {
            return Err(format!(
                "{} and {} are not parts of one run: they differ in {}",
                a.name,
                b.name,
                unlike.join(", ")
            ));
        } else if a.number == b.number {
            return Err(format!("{} and {} are both generator {}/{}", a.name, b.name, a.number, a.count));
        }
    }
    let first = &parts[0];
    let missing = (1..=first.count).filter(|number| parts.iter().all(|part| part.number != *number));
    let missing_generators: Vec<u32> = missing.take(MISSING_LISTED_MAX).collect();
    if !missing_generators.is_empty() && !partial {
        return Err(format!(
            "generators {missing_generators:?} of {} are missing: add their files, or give --partial",
            first.count
        ));
    }
    let target = sum(&parts)?;
    let together =
        parts.iter().map(Part::end).fold(f64::MAX, f64::min) - parts.iter().map(Part::start).fold(0.0, f64::max);
    let mut notes = Vec::new();
    if together <= 0.0 {
        return Err(
            "the generators did not all measure at the same time: start them together, and check their clocks".into()
        );
    } else if together < OVERLAP_MIN * target.measured_s {
        notes.push(format!("the generators ran together for only {together:.1} s of {:.1} s", target.measured_s));
    }
    if parts.iter().any(|part| part.target.target != first.target.target) {
        notes.push("the generators had different URLs, which are taken to be one cluster".into());
    }
    let (clients, rate) = (first.report.clients * parts.len(), first.report.rate.map(|rate| rate * parts.len() as f64));
    let mut report = Report {
        notes,
        generator: None,
        missing_generators,
        clients,
        rate,
        targets: vec![target],
        ..first.report.clone()
    };
    report.settings.insert("generators".into(), first.count.to_string());
    Ok(report.concluded())
}

/// Rates are over the time from the first start to the last end: the sum of the parts' rates may never have been reached.
fn sum(parts: &[Part<'_>]) -> Result<TargetReport, String> {
    let start = parts.iter().map(Part::start).fold(f64::MAX, f64::min);
    let mut all = TargetReport {
        replication: parts[0].target.replication.clone(),
        client_cores: parts[0].target.client_cores,
        version: parts[0].target.version.clone(),
        measured_s: parts.iter().map(Part::end).fold(start, f64::max) - start,
        latencies: latencies(parts)?,
        ..TargetReport::default()
    };
    all.usage.started_unix_s = start;
    // Every generator has watched the same servers.
    all.usage.servers =
        parts.iter().map(|part| &part.target.usage.servers).find(|it| !it.is_empty()).cloned().unwrap_or_default();
    for (index, part @ Part { target, number, .. }) in parts.iter().enumerate() {
        all.set_up_s = all.set_up_s.max(target.set_up_s);
        all.operations += target.operations;
        all.rows += target.rows;
        all.retries += target.retries;
        all.failed += target.failed;
        all.unknown += target.unknown;
        all.wrong_answers += target.wrong_answers;
        all.wrong_examples.extend_from_slice(&target.wrong_examples);
        all.interrupted |= target.interrupted;
        all.schedule.seconds = all.schedule.seconds.max(target.schedule.seconds);
        all.schedule.sent += target.schedule.sent;
        all.schedule.never_sent += target.schedule.never_sent;
        all.schedule.rate_missed |= target.schedule.rate_missed;
        all.usage.testers.extend_from_slice(&target.usage.testers);
        all.unavailable = common(&target.unavailable, part.start() - start, (index > 0).then_some(&all.unavailable));
        for (kind, count) in &target.failed_by_kind {
            *all.failed_by_kind.entry(kind.clone()).or_default() += count;
        }
        for mut verification in target.verifications.clone() {
            verification.node = format!("generator {number}, {}", verification.node);
            all.verifications.push(verification);
        }
        add_nodes(&mut all, target, part.start() - start);
    }
    all.target = all.nodes.iter().map(|node| node.node.as_str()).collect::<Vec<_>>().join(" ");
    all.operations_per_s = all.operations as f64 / all.measured_s;
    all.rows_per_s = all.rows as f64 / all.measured_s;
    all.series = series(parts, start, all.measured_s)?;
    Ok(all)
}

fn latencies(parts: &[Part<'_>]) -> Result<Vec<KindLatencies>, String> {
    let mut sums = BTreeMap::new();
    for part in parts {
        for it in &part.target.latencies {
            let sum = sums.entry(it.kind.clone()).or_insert_with(Latencies::new);
            for (sum, encoded) in
                [(&mut sum.service, &it.service_histogram), (&mut sum.response, &it.response_histogram)]
            {
                add_encoded(sum, encoded).map_err(|cause| format!("{}: {cause}", part.name))?;
            }
        }
    }
    Ok(sums.into_iter().map(|(kind, sum)| kind_latencies(kind, &sum)).collect())
}

/// Adds the counts and errors of nodes by their names, since generators may list them in any order.
fn add_nodes(all: &mut TargetReport, part: &TargetReport, offset_s: f64) {
    for node in &part.nodes {
        let Some(sum) = all.nodes.iter_mut().find(|it| it.node == node.node) else {
            all.nodes.push(NodeReport { unavailable: common(&node.unavailable, offset_s, None), ..node.clone() });
            continue;
        };
        sum.answered += node.answered;
        sum.failed += node.failed;
        sum.unknown += node.unknown;
        sum.unavailable = common(&node.unavailable, offset_s, Some(&sum.unavailable));
    }
    for error in &part.errors {
        if all.errors.iter().all(|it| it.kind != error.kind) {
            all.errors.push(ErrorCount { count: 0, unknown: 0, by_node: Vec::new(), ..error.clone() });
        }
    }
    for sum in &mut all.errors {
        sum.by_node.resize(all.nodes.len(), 0);
        let Some(error) = part.errors.iter().find(|it| it.kind == sum.kind) else { continue };
        sum.count += error.count;
        sum.unknown += error.unknown;
        for (total, node) in sum.by_node.iter_mut().zip(&all.nodes) {
            let here = part.nodes.iter().zip(&error.by_node).filter(|(it, _)| it.node == node.node);
            *total += here.map(|(_, count)| count).sum::<u64>();
        }
    }
}

/// The outages of a part on the merged clock, as far as the earlier parts had them too.
fn common(part: &Unavailability, offset_s: f64, earlier: Option<&Unavailability>) -> Unavailability {
    let always = [Window { from_s: f64::MIN, to_s: f64::MAX }];
    let mut common = Unavailability::default();
    for ours in &part.windows {
        for theirs in earlier.map_or(&always[..], |it| &it.windows) {
            let (from_s, to_s) = (theirs.from_s.max(ours.from_s + offset_s), theirs.to_s.min(ours.to_s + offset_s));
            if from_s < to_s {
                common.add(Window { from_s, to_s });
            }
        }
    }
    common
}

/// Puts the measured intervals on one grid. Rates are shared out by overlap; counts and latencies go where an interval's middle is.
fn series(parts: &[Part<'_>], start: f64, seconds: f64) -> Result<Vec<Interval>, String> {
    let slots = (seconds as usize).min(parts[0].target.series.len()).max(1);
    let width = seconds / slots as f64;
    let slot = |at_s: f64| ((at_s / width) as usize).min(slots - 1);
    let mut merged: Vec<_> =
        (1..=slots).map(|it| Interval { at_s: it as f64 * width, ..Interval::default() }).collect();
    let mut encoded = vec![Vec::new(); slots];
    for part in parts {
        let mut from = part.start() - start;
        for interval in part.target.series.iter().filter(|interval| interval.at_s > 0.0) {
            let to = from.max(part.start() - start + interval.at_s);
            for sum in &mut merged[slot(from)..=slot(to)] {
                let share = (to.min(sum.at_s) - from.max(sum.at_s - width)).max(0.0) / width;
                sum.operations_per_s += interval.operations_per_s * share;
                sum.rows_per_s += interval.rows_per_s * share;
            }
            let middle = slot(from.midpoint(to));
            merged[middle].errors += interval.errors;
            merged[middle].retries += interval.retries;
            encoded[middle].extend(&interval.histograms);
            from = to;
        }
    }
    for (interval, encoded) in merged.iter_mut().zip(encoded) {
        interval.set_latencies(encoded)?;
    }
    Ok(merged)
}
