//! The alert rules fit the metrics that a node exports, and the runbook.

use crate::{
    backup::{done, text},
    cluster::{Plan, start_all},
    partitions::eventually,
};
use std::{
    io::{ErrorKind, Write},
    process::{Command, Stdio},
};

const RULES: &str = include_str!("../../tools/monitoring/alerts.yml");
const MONITORING: &str = include_str!("../../docs/monitoring.md");
/// The names in the rules that look like a metric's, and are PromQL's.
const FUNCTIONS: [&str; 3] = ["group_left", "max_over_time", "min_over_time"];

/// Metrics in the rules or the runbook that are not on the page, and alerts or sections that lack their counterpart.
fn mismatches(rules: &str, runbook: &str, page: &str) -> Vec<String> {
    let words = |text: &str| -> Vec<String> {
        text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').map(String::from).collect()
    };
    let mut metrics = words(rules);
    metrics.retain(|word| word.contains('_') && !FUNCTIONS.contains(&word.as_str()));
    metrics.extend(words(runbook).into_iter().filter(|word| word.starts_with("distdb_")));
    metrics.retain(|metric| !page.contains(&format!("\n{metric}{{")));
    let alerts: Vec<&str> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let sections: Vec<&str> = runbook.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let is_linked = |name: &str| rules.contains(&format!("runbook: docs/monitoring.md#{}\n", name.to_lowercase()));
    let is_complete = |name: &&str| alerts.contains(name) && sections.contains(name) && is_linked(name);
    metrics.extend(alerts.iter().chain(&sections).filter(|name| !is_complete(name)).map(|name| name.to_string()));
    metrics
}

/// Whether promtool accepts the input; `None` if it is not installed.
fn promtool(words: &[&str], input: &str) -> Option<bool> {
    let mut command = Command::new("promtool");
    command.args(words).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tools/monitoring"));
    let mut child = match command.stdin(Stdio::piped()).spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        child => child.unwrap(),
    };
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    Some(child.wait().unwrap().success())
}

#[test]
fn every_alert_has_its_metrics_and_its_section() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let port = nodes[0].http_port.to_string();
    done(&["backup", text(&plan.folder.path().join("backups")), "--http-port", &port]);
    nodes[0].connect().batch_execute("SELECT pg_create_logical_replication_slot('s', 'pgoutput')").unwrap();
    eventually("the metrics of the slot", || nodes[0].http("GET", "/metrics").1.contains("distdb_slot_invalid{"));
    let page = done(&["status", "--metrics", "--http-port", &port]);
    // It has series only while there is a problem; `inspect.rs` causes one and finds it.
    let with_trouble = format!("{page}distdb_trouble{{}} 1\n");
    let (_, runbook) = MONITORING.split_once("\n## Runbook\n").unwrap();
    assert_eq!(mismatches(RULES, runbook, &with_trouble), [""; 0]);

    let renamed = RULES.replace("distdb_disk_full", "distdb_disk_is_full");
    assert_eq!(mismatches(&renamed, runbook, &with_trouble), ["distdb_disk_is_full"]);
    assert_eq!(mismatches(RULES, &runbook.replace("### DistdbDiskFull\n", ""), &with_trouble), ["DistdbDiskFull"]);

    let Some(is_accepted) = promtool(&["check", "metrics"], &page) else {
        return eprintln!("promtool is not installed: the format of the metrics and rules was not checked");
    };
    assert!(is_accepted);
    assert_eq!(promtool(&["check", "metrics"], "without_help 1\n"), Some(false));
    assert_eq!(promtool(&["test", "rules", "alerts_test.yml"], ""), Some(true));
}
