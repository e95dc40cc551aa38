//! The tables with which a page begins.

use super::{
    Report, TargetReport,
    html::escape,
    sweep::{Point, Step},
    text::{self, figure},
};
use std::fmt::Write;

/// The main figures of a run, and each target's latencies by kind.
pub fn of_run(report: &Report) -> String {
    let head = ["target", "load", "seconds", "operations/s", "rows/s", "p50 ms", "p99 ms", "failed", "outages"];
    let (mut rows, mut latencies) = (vec![head.map(String::from).to_vec()], String::new());
    for target in &report.targets {
        let Point { step, p50_ms, p99_ms, .. } = Point::new(Step::of(report), &[target]);
        let mut row = vec![target.target.clone(), step.to_string(), format!("{:.1}", target.measured_s)];
        row.extend([target.operations_per_s, target.rows_per_s, p50_ms.median, p99_ms.median].map(figure));
        row.extend([target.failed, target.unavailable.count].map(|count| count.to_string()));
        rows.push(row);
        latencies += &table(&caption("Latency", report, target), &text::latencies(target, report.rate.is_some()));
    }
    table("Result", &rows) + &latencies + &setup(report)
}

/// A title, with the target if there are several.
pub fn caption(title: &str, report: &Report, target: &TargetReport) -> String {
    if report.targets.len() > 1 { format!("{title}: {}", target.target) } else { title.into() }
}

/// The servers and the settings.
pub fn setup(report: &Report) -> String {
    let mut html = String::from("<dl>");
    for target in &report.targets {
        let sizes: Vec<String> = target.usage.servers.iter().map(text::hardware).collect();
        let nodes = sizes
            .chunk_by(|a, b| a == b)
            .map(|it| format!("{} with {}", text::counted(it.len() as u64, "node"), it[0]));
        let server = [target.version.clone()].into_iter().chain(nodes).collect::<Vec<_>>().join("; ");
        for (name, value) in [("Server", server), ("Replication", text::table_options(target))] {
            if !value.is_empty() {
                let _ = write!(html, "<dt>{}</dt><dd>{}</dd>", escape(&caption(name, report, target)), escape(&value));
            }
        }
    }
    format!("{html}<dt>Settings</dt><dd>{}</dd></dl>", escape(text::settings(report).trim()))
}

/// The first row is the heading.
pub fn table(caption: &str, rows: &[Vec<String>]) -> String {
    let columns =
        rows.iter().filter_map(|row| row.iter().rposition(|cell| !cell.is_empty())).max().map_or(0, |last| last + 1);
    let mut html = format!("<div class=\"table\"><table><caption>{}</caption>", escape(caption));
    for (number, row) in rows.iter().enumerate() {
        let tag = if number == 0 { "th" } else { "td" };
        html.push_str("<tr>");
        for column in 0..columns {
            let _ = write!(html, "<{tag}>{}</{tag}>", escape(row.get(column).map_or("", String::as_str)));
        }
        html.push_str("</tr>");
    }
    html + "</table></div>"
}
