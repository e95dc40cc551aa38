//! The report for people at a terminal.

use super::{Percentiles, Report, TargetReport};
use crate::{
    operation::Kind,
    outages::Unavailability,
    replication,
    usage::{Core, Server},
    verify::Verification,
    workload::Workload,
};
use distdb::cli::table;

/// The verdict, all targets, then the ratios.
pub fn render(report: &Report) -> String {
    let mut text = heading(&report.verdict, &report.notes) + &settings(report);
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

pub fn heading(verdict: &str, notes: &[String]) -> String {
    let notes = notes.iter().map(|note| vec![format!("note: {note}")]);
    table::render(&[vec![verdict.to_string()]].into_iter().chain(notes).collect::<Vec<_>>(), false)
}

/// What was measured, in lines that fit a terminal.
pub fn settings(report: &Report) -> String {
    const WIDTH: usize = 110;
    let generator = report.generator.map(|(number, count)| ("generator".into(), format!("{number}/{count}")));
    let (mut lines, mut line) = (Vec::new(), format!("{}, loadtest {}", report.date, report.tester_version));
    for (name, value) in report.description().into_iter().chain(generator).filter(|(name, _)| name != "workload") {
        line.push_str(", ");
        if line.len() + name.len() + value.len() > WIDTH {
            lines.push(vec![std::mem::take(&mut line)]);
        }
        line.push_str(&format!("{name} {value}"));
    }
    lines.push(vec![line]);
    format!("\n{}", table::render(&lines, false))
}

pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub fn hardware(server: &Server) -> String {
    let memory = server.memory_bytes.map(|bytes| format!("{} MiB", bytes >> 20));
    let parts = [server.cores.map(|cores| counted(cores, "core")), memory, server.io_backend.clone()];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// As "multi, replication_factor 3, conflict lww"; empty if it is unknown.
pub fn table_options(target: &TargetReport) -> String {
    let [mode, others @ ..] = replication::OPTIONS;
    let others = others.into_iter().filter_map(|name| Some(format!("{name} {}", target.replication.get(name)?)));
    target.replication.get(mode).cloned().into_iter().chain(others).collect::<Vec<_>>().join(", ")
}

/// The heading of a target, with its replication unless the settings of the report have that.
pub fn title(report: &Report, target: &TargetReport) -> String {
    let mut text = format!("\n{} on {} ({})\n", report.workload.name(), target.target, target.version);
    if target.replication.iter().any(|(name, value)| report.settings.get(name) != Some(value)) {
        text.push_str(&format!("replication {}\n", table_options(target)));
    }
    text
}

/// A line for each tester, each node and each of its cores.
pub fn usage(target: &TargetReport) -> Vec<Vec<String>> {
    let row = |name: &str, cpu_s: Option<f64>, busy: Option<f64>, remark: String| {
        let each = cpu_s.filter(|_| target.operations > 0).map(|cpu_s| cpu_s * 1e6 / target.operations as f64);
        let cell = |value: Option<f64>, digits: usize| value.map(|it| format!("{it:.digits$}")).unwrap_or_default();
        vec![name.into(), cell(cpu_s, 2), cell(each, 1), cell(busy.map(|share| share * 100.0), 0), remark]
    };
    let mut rows = vec![["CPU time", "s", "µs/op", "busy %"].map(String::from).to_vec()];
    for tester in &target.usage.testers {
        let name = if tester.includes_server { "tester with node" } else { "tester" };
        let size = format!("{}, {}", counted(tester.threads as u64, "thread"), counted(tester.cores as u64, "core"));
        rows.push(row(name, Some(tester.cpu_s), Some(tester.running), size));
    }
    for server in &target.usage.servers {
        let gap = if server.cpu_s.is_none() { "; restarted or unreachable" } else { "" };
        rows.push(row(&server.node, server.cpu_s, None, hardware(server) + gap));
        for core in &server.by_core {
            let cpu = core.cpu.map(|cpu| format!(" on CPU {cpu}")).unwrap_or_default();
            rows.push(row(&format!("  core {}{cpu}", core.core), None, Some(core.busy), classes(core)));
        }
    }
    if target.usage.servers.is_empty() {
        rows.push(row("server", None, None, "not reported".into()));
    }
    rows
}

fn classes(core: &Core) -> String {
    let mut classes: Vec<_> = core.by_class.iter().filter(|(_, share)| **share >= 0.01).collect();
    classes.sort_by(|a, b| b.1.total_cmp(a.1));
    classes.iter().map(|(class, share)| format!("{class} {:.0} %", **share * 100.0)).collect::<Vec<_>>().join(", ")
}

fn render_target(report: &Report, target: &TargetReport) -> String {
    let pace = report.rate.map_or("closed loop".into(), |rate| format!("open loop at {rate}/s"));
    let early = if target.interrupted { ", ended early" } else { "" };
    let mut text = title(report, target);
    let clients = counted(report.clients as u64, "client");
    text.push_str(&format!("{clients}, {pace}, {:.1} s measured{early}", target.measured_s));
    if report.workload != Workload::Script {
        let (rows, unit) = (report.workload.loaded_before(report.rows), report.workload.unit());
        text.push_str(&format!("; {rows} {unit} set up in {:.1} s", target.set_up_s));
    }
    text.push_str(&format!("\n\n{}", table::render(&totals(target), false)));
    text.push_str(&format!("\n{}", table::render(&latencies(target, report.rate.is_some()), true)));
    text.push_str(&format!("\n{}", table::render(&usage(target), true)));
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
    if let Some(orders) = target.latencies.iter().find(|latencies| latencies.kind == Kind::NewOrder.name()) {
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
    if target.schedule.never_sent > 0 {
        rows.push(vec!["never sent".into(), target.schedule.never_sent.to_string()]);
    }
    let Unavailability { count, longest_s, sum_s, .. } = &target.unavailable;
    if *count > 0 {
        rows.push(vec!["outages".into(), count.to_string(), format!("{sum_s:.2} s, the longest {longest_s:.2} s")]);
    }
    rows
}

/// In a closed loop the response and service latencies are the same, and get one line.
pub fn latencies(target: &TargetReport, is_open_loop: bool) -> Vec<Vec<String>> {
    let head = ["latency in ms", "", "count", "per s", "failed", "mean", "p50", "p90", "p99", "p99.9", "max"];
    let mut rows = vec![head.map(String::from).to_vec()];
    let mut failed = target.failed_by_kind.clone();
    for it in &target.latencies {
        let (count, rate) = (it.count.to_string(), figure(it.count as f64 / target.measured_s));
        let failed = failed.remove(&it.kind).unwrap_or(0).to_string();
        rows.push(latency_row([&it.kind, "response", &count, &rate, &failed], &it.response));
        rows.extend(is_open_loop.then(|| latency_row(["", "service", "", "", ""], &it.service)));
    }
    rows.extend(
        failed.into_iter().map(|(kind, count)| vec![kind, String::new(), "0".into(), "0".into(), count.to_string()]),
    );
    if !is_open_loop {
        rows.iter_mut().for_each(|row| drop(row.remove(1)));
    }
    rows
}

fn latency_row(cells: [&str; 5], percentiles: &Percentiles) -> Vec<String> {
    let Percentiles { mean, p50, p90, p99, p999, max } = *percentiles;
    let figures = [mean, p50, p90, p99, p999, max].map(fraction);
    cells.into_iter().map(String::from).chain(figures).collect()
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
pub fn figure(value: f64) -> String {
    if value >= 100.0 { format!("{value:.0}") } else { fraction(value) }
}

/// Three decimals, or more for the milliseconds of a shard-local call.
fn fraction(value: f64) -> String {
    if value > 0.0 && value < 0.01 { format!("{value:.5}") } else { format!("{value:.3}") }
}
