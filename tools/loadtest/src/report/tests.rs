//! Verdicts, merges and comparisons of made-up results.

use super::{
    compare::Comparison,
    merge::merge,
    output::{Document, Saved},
    sweep::{Point, Spread, Step, Sweep},
    *,
};
use crate::{
    options::Cli,
    usage::{Core, Server, Tester},
};
use clap::Parser;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

/// Ten seconds with so many reads of this latency.
fn reads(count: u64, ms: u64) -> TargetReport {
    let mut latencies = Latencies::new();
    for histogram in [&mut latencies.service, &mut latencies.response] {
        histogram.record_n(ms * 1_000_000, count).expect("in range");
    }
    let (operations_per_s, histograms) = (count as f64 / 10.0, [("a, b".into(), encode(&latencies.response))].into());
    TargetReport {
        measured_s: 10.0,
        operations: count,
        operations_per_s,
        latencies: vec![kind_latencies("read".into(), &latencies)],
        verifications: vec![Verification::default()],
        schedule: Schedule { seconds: 10.0, sent: count, ..Schedule::default() },
        series: vec![Interval { at_s: 10.0, operations_per_s, histograms, ..Interval::default() }],
        ..TargetReport::default()
    }
}

/// Goes through JSON, as a saved run does.
fn report(flags: &str, target: TargetReport) -> Report {
    let options = Cli::parse_from(format!("loadtest ycsb-c URL {flags}").split_whitespace()).options;
    let step = options.steps()[0];
    let plan = options.flags.plan(Workload::YcsbC, step.clients).expect("valid");
    let report = Report::new(&plan, &options.driver(Workload::YcsbC, step), vec![target]);
    serde_json::from_str(&serde_json::to_string(&report).expect("written")).expect("read")
}

fn part(flags: &str, target: TargetReport) -> Saved {
    Saved { name: flags.into(), runs: vec![report(&format!("--generator {flags}"), target)] }
}

fn started_at(unix_s: f64, mut target: TargetReport) -> TargetReport {
    target.usage.started_unix_s = unix_s;
    target
}

#[test]
fn a_missed_rate_is_the_verdict() {
    for (flags, sent, verdict) in [
        ("--rate 100", 995, "PASSED"),
        ("--rate 100", 300, "RATE MISSED: 700 of 1000 requests (70.0 %) were never sent"),
        ("--rate 100 --operations 300", 300, "RATE MISSED: requests were sent late"),
        ("", 300, "PASSED"),
    ] {
        let report = report(flags, reads(sent, 1));
        assert!(report.text().starts_with(verdict) && report.html().contains(verdict), "{}", report.verdict);
        assert_eq!(report.text().contains("service"), report.rate.is_some());
        let point = Point::new(Step::of(&report), &[&report.targets[0]]);
        assert_eq!((point.sustains(2.0), point.sustains(0.5)), (verdict == "PASSED", false));
    }
    assert!(report("--rate 100", TargetReport { wrong_answers: 1, ..reads(1, 1) }).verdict.starts_with("FAILED"));
}

#[test]
fn a_report_names_its_settings_and_its_limit() {
    for (running, busy) in [(0.95, 0.3), (0.3, 0.95)] {
        let mut target = reads(10, 1);
        target.usage.testers.push(Tester { running, ..Tester::default() });
        let by_core = vec![Core::default(), Core { core: 1, busy, ..Core::default() }];
        target.usage.servers.push(Server { node: "n".into(), by_core, ..Server::default() });
        let text = report("--replication multi --write-quorum all", target).text();
        assert_eq!(
            (text.contains("tester was the limit"), text.contains("core 1 of n")),
            (running > busy, busy > running)
        );
        assert!(["replication multi", "write_quorum all", "zipfian"].iter().all(|it| text.contains(it)), "{text}");
    }
}

#[test]
fn a_merge_adds_histograms_and_not_percentiles() {
    let merged =
        merge(&[part("2/2", started_at(2.5, reads(5, 100))), part("1/2", reads(995, 1))], false).expect("merged");
    let (target, latency) = (&merged.targets[0], merged.targets[0].latencies[0].response);
    assert_eq!((merged.clients, target.operations_per_s, target.series[0].operations_per_s.round()), (32, 80.0, 80.0));
    assert_eq!([latency.p99, latency.p999].map(f64::round), [1.0, 100.0]);
    assert!(merged.notes[0].contains("only 7.5 s of 12.5 s"));
    let (log, mut logged) = (hdr::render(merged.runs()).expect("a log"), crate::statistics::histogram(2));
    for entry in IntervalLogIterator::new(log.as_bytes()) {
        if let LogEntry::Interval(interval) = entry.expect("valid") {
            crate::statistics::add_encoded(&mut logged, interval.encoded_histogram()).expect("valid");
        }
    }
    assert_eq!(logged.len(), 1000);
}

#[test]
fn a_merge_hides_no_flaw_of_its_parts() {
    let mut damaged = reads(1, 1);
    damaged.latencies[0].response_histogram.truncate(12);
    for (second, expected) in [
        (None, "[2] of 2 are missing"),
        (Some(part("1/2", reads(1, 1))), "both generator 1/2"),
        (Some(part("2/3", reads(1, 1))), "generators (2 against 3)"),
        (Some(part("2/2 --distribution uniform", reads(1, 1))), "distribution"),
        (Some(part("2/2", started_at(11.0, reads(1, 1)))), "same time"),
        (Some(part("2/2", damaged)), "damaged"),
        (Some(part("2/2", TargetReport { wrong_answers: 1, ..reads(1, 1) })), "FAILED"),
    ] {
        let files: Vec<Saved> = [part("1/2", reads(1, 1))].into_iter().chain(second).collect();
        let said = merge(&files, false).map_or_else(|error| error, |report| report.verdict);
        assert!(said.contains(expected), "{said}");
    }
    assert!(merge(&[part("1/2", reads(1, 1))], true).expect("merged").verdict.starts_with("INCOMPLETE"));
}

#[test]
fn a_comparison_tells_a_change_from_the_spread() {
    let file = |flags, counts: &[u64]| Saved {
        name: "<f>".into(),
        runs: counts.iter().map(|it| report(flags, reads(*it, 1))).collect(),
    };
    for (counts, expected) in [(&[100, 200, 210][..], Some(true)), (&[190, 200, 210], Some(false)), (&[200], None)] {
        let found = Comparison::new(vec![file("", &[90, 100, 110]), file("--rows 5", counts)]);
        assert_eq!((found.changes[0].ratio, found.changes[0].within_spread), (2.0, expected));
        assert!(found.notes[0].contains("rows (5 against") && !found.html().contains("<f>"));
    }
}

#[test]
fn a_sweep_groups_its_repeats() {
    let runs = [("-c 8", 4000), ("-c 1", 1000), ("-c 8", 2000)].map(|(flags, count)| report(flags, reads(count, 1)));
    let sweep = Sweep::new(runs.into(), None, None);
    assert_eq!(
        sweep.curves[0].points.iter().map(|it| it.operations_per_s.to_string()).collect::<Vec<_>>(),
        ["100", "300 (200 to 400)"]
    );
    assert_eq!(sweep.html().matches("<circle").count(), 4);
    assert_eq!(Spread::of([1.0, 5.0, 3.0]).deviation, 2.0);
}

#[test]
fn only_replication_that_is_known_to_differ_is_a_difference() {
    let file = |flags: &str, mode: Option<&str>| {
        let options = mode.into_iter().flat_map(|mode| [("replication", mode), ("replication_factor", "3")]);
        let replication = options.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Saved { name: "f".into(), runs: vec![report(flags, TargetReport { replication, ..reads(10, 1) })] }
    };
    assert_eq!(file("", Some("multi")).runs[0].settings["replication"], "multi");
    for (flags, mode, differs) in [
        ("", None, false),
        ("--replication raft", None, false),
        ("--replication raft", Some("raft"), false),
        ("--replication multi", None, true),
        ("", Some("multi"), true),
    ] {
        let notes = Comparison::new(vec![file(flags, mode), file("", Some("raft"))]).notes.concat();
        assert_eq!(notes.contains("replication"), differs, "{flags} {mode:?}: {notes}");
    }
}

#[test]
fn claims_that_found_no_job_get_a_note() {
    let queue = Report { workload: Workload::Queue, ..report("", reads(1000, 1)) };
    let notes = |rows: u64| limits::notes(&TargetReport { rows, ..reads(1000, 1) }, &queue).concat();
    assert!(notes(700).contains("300 of 1000 operations were claims that found no job"));
    assert_eq!(notes(999), "");
}

#[test]
fn an_interval_without_an_answer_has_a_throughput_and_no_latency() {
    let answered = Interval { at_s: 5.0, operations_per_s: 1.0, p50_ms: 2.0, p99_ms: 3.0, ..Interval::default() };
    let series = vec![answered, Interval { at_s: 10.0, ..Interval::default() }];
    let page = report("", TargetReport { series, ..reads(5, 2) }).html();
    for points in ["[[5.0,1.0],[10.0,0.0]]", "[[5.0,2.0]]", "[[5.0,3.0]]"] {
        assert!(page.contains(points), "{points}");
    }
}

#[test]
fn a_report_says_where_embedded_clients_ran() {
    let notes = |flags: &str, client_cores: usize| {
        let mut target = TargetReport { target: "embedded:node".into(), client_cores, ..reads(10, 1) };
        target.usage.servers = vec![crate::usage::Server { cores: Some(2), ..Default::default() }];
        report(flags, target).notes.concat()
    };
    assert!(notes("-c 1", 0).contains("not shard-local"));
    assert!(notes("-c 1", 1).contains("1 of 2 cores had a client: raise --clients"));
    assert!(notes("-c 4", 1).contains("1 of 2 cores had a client: raise --rows"));
    assert!(!notes("-c 4", 2).contains("client"));
    let bulk = Report { workload: Workload::BulkLoad, ..report("-c 1", reads(10, 1)) };
    assert!(limits::notes(&TargetReport { target: "embedded:node".into(), ..reads(10, 1) }, &bulk).is_empty());
}
