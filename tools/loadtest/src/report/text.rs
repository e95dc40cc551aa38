//! The report for people at a terminal.

use super::{KindLatencies, Percentiles, Report, TargetReport};
use crate::{operation::Kind, outages::Unavailability, verify::Verification};
use distdb::cli::table;

/// The verdict, all targets, then the ratios.
pub fn render(report: &Report) -> String {
    let mut text = format!("{}\n", report.verdict());
    for target in &report.targets {
        text.push_str(&render_target(report, target));
    }
    if let [first, second] = report.targets.as_slice() {
        let mut rows =
            vec![vec![report.workload.name().into(), first.target.clone(), second.target.clone(), "ratio".into()]];
        rows.extend(report.ratios.iter().map(|ratio| {
            vec![ratio.what.clone(), figure(ratio.first), figure(ratio.second), format!("{:.2}", ratio.ratio)]
        }));
        text.push_str(&format!("\n{}", table::render(&rows, true)));
    }
    text
}

fn render_target(report: &Report, target: &TargetReport) -> String {
    let pace = report.rate.map_or("closed loop".into(), |rate| format!("open loop at {rate}/s"));
    let early = if target.interrupted { ", ended early" } else { "" };
    let mut text = format!("\n{} on {} ({})\n", report.workload.name(), target.target, target.version);
    let clients = if report.clients == 1 { "1 client".into() } else { format!("{} clients", report.clients) };
    text.push_str(&format!("{clients}, {pace}, {:.1} s measured{early}; ", target.measured_s));
    text.push_str(&format!(
        "{} {} set up in {:.1} s\n\n",
        report.workload.loaded_before(report.rows),
        report.workload.unit(),
        target.set_up_s
    ));
    text.push_str(&table::render(&totals(target), false));
    text.push('\n');
    text.push_str(&table::render(&latencies(&target.latencies), true));
    if target.nodes.len() > 1 {
        text.push_str(&format!("\n{}", table::render(&nodes(target), true)));
    }
    if !target.errors.is_empty() {
        text.push_str(&format!("\n{}", table::render(&errors(target), true)));
    }
    for example in &target.wrong_examples {
        text.push_str(&format!("WRONG ANSWER: {example}\n"));
    }
    if target.verifications.is_empty() {
        text.push_str("\nnot verified\n");
    }
    let several = target.verifications.len() > 1;
    target.verifications.iter().for_each(|found| text.push_str(&verification(found, several)));
    text
}

/// A line for each node, and one for all of them.
fn nodes(target: &TargetReport) -> Vec<Vec<String>> {
    let head = ["node", "", "answered", "failed", "unknown", "outages", "longest s", "sum s"];
    let line = |number: String, name: &str, counts: [u64; 3], out: &Unavailability| {
        let figures = [format!("{:.2}", out.longest_s), format!("{:.2}", out.sum_s)];
        let counts = counts.iter().chain([&out.count]).map(u64::to_string);
        [number, name.to_string()].into_iter().chain(counts).chain(figures).collect::<Vec<String>>()
    };
    let mut rows = vec![head.map(String::from).to_vec()];
    for (number, node) in target.nodes.iter().enumerate() {
        let counts = [node.answered, node.failed, node.unknown];
        rows.push(line((number + 1).to_string(), &node.node, counts, &node.unavailable));
    }
    let answered = target.nodes.iter().map(|node| node.answered).sum();
    rows.push(line("all".into(), "", [answered, target.failed, target.unknown], &target.unavailable));
    rows
}

/// Errors by kind; with several nodes, how many came from which.
fn errors(target: &TargetReport) -> Vec<Vec<String>> {
    let by_node = if target.nodes.len() > 1 { target.nodes.len() } else { 0 };
    let mut head = vec!["error".to_string(), "count".into(), "unknown".into()];
    head.extend((1..=by_node).map(|number| format!("node {number}")));
    head.push("example".into());
    let mut rows = vec![head];
    for error in &target.errors {
        let mut row = vec![error.kind.clone(), error.count.to_string(), error.unknown.to_string()];
        row.extend(error.by_node.iter().take(by_node).map(u64::to_string));
        row.push(error.example.clone());
        rows.push(row);
    }
    rows
}

fn totals(target: &TargetReport) -> Vec<Vec<String>> {
    let mut rows =
        vec![vec!["operations".to_string(), target.operations.to_string(), per_second(target.operations_per_s)]];
    if target.rows != target.operations {
        rows.push(vec!["rows".into(), target.rows.to_string(), per_second(target.rows_per_s)]);
    }
    if let Some(orders) = target.latencies.iter().find(|latencies| latencies.kind == Kind::NewOrder) {
        let per_minute = figure(orders.count as f64 * 60.0 / target.measured_s);
        rows.push(vec!["new orders".into(), orders.count.to_string(), format!("{per_minute}/min")]);
    }
    let counts = [
        ("retries", target.retries),
        ("failed", target.failed),
        ("outcome unknown", target.unknown),
        ("wrong answers", target.wrong_answers),
    ];
    rows.extend(counts.iter().map(|(name, count)| vec![name.to_string(), count.to_string()]));
    let Unavailability { count, longest_s, sum_s, .. } = &target.unavailable;
    if *count > 0 {
        rows.push(vec!["outages".into(), count.to_string(), format!("{sum_s:.2} s, the longest {longest_s:.2} s")]);
    }
    rows
}

fn latencies(all: &[KindLatencies]) -> Vec<Vec<String>> {
    let head = ["latency in ms", "", "count", "mean", "p50", "p90", "p99", "p99.9", "max"];
    let mut rows = vec![head.map(String::from).to_vec()];
    for latencies in all {
        let count = latencies.count.to_string();
        rows.push(latency_row(latencies.kind.name(), "response", &count, &latencies.response));
        rows.push(latency_row("", "service", &count, &latencies.service));
    }
    rows
}

fn latency_row(kind: &str, which: &str, count: &str, percentiles: &Percentiles) -> Vec<String> {
    let Percentiles { mean, p50, p90, p99, p999, max } = *percentiles;
    let figures = [mean, p50, p90, p99, p999, max].map(|value| format!("{value:.3}"));
    [kind, which, count].into_iter().map(String::from).chain(figures).collect()
}

fn verification(found: &Verification, several: bool) -> String {
    let at = if several { format!("{}: ", found.node) } else { String::new() };
    if found.absent {
        return format!("\n{at}not read back, the others were: {}\n", found.failure.as_deref().unwrap_or_default());
    }
    let unknown = match (found.unknown_done, found.unknown_not_done) {
        (0, 0) => String::new(),
        (done, not_done) => format!("; of the unknown ones {done} were done and {not_done} not"),
    };
    let unknown = match found.diverged {
        0 => unknown,
        rows => format!(", but for {rows} that a failover moved to system.divergent_ops{unknown}"),
    };
    if found.passed() && found.checked == 0 {
        return format!("\n{at}verified: every answer was compared with what it must be\n");
    }
    let mut text = if found.passed() {
        format!(
            "\n{at}verified: {} rows read back in {:.1} s, all as acknowledged{unknown}\n",
            found.checked, found.seconds
        )
    } else {
        let Verification { checked, lost, phantom, wrong, .. } = found;
        format!(
            "\n{at}VERIFICATION FAILED: of {checked} rows {lost} lost, {phantom} unexpected, {wrong} wrong{unknown}\n"
        )
    };
    for example in &found.examples {
        text.push_str(&format!("  {example}\n"));
    }
    if let Some(failure) = &found.failure {
        text.push_str(&format!("  it could not be finished: {failure}\n"));
    }
    text
}

fn per_second(value: f64) -> String {
    format!("{}/s", figure(value))
}

/// As many digits as mean something.
fn figure(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { format!("{value:.3}") }
}
