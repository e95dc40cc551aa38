//! Whole runs against a target in memory: right ones pass, and each kind of wrong one is caught.

use crate::{
    cluster::Cluster,
    content::Content,
    driver::{self, Options, Outcomes},
    replication::{Mode, Replication},
    report::{self, Report, TargetReport},
    target::{
        Target,
        fake::{Fake, Fault},
    },
    verify::{Verification, verify, verify_once},
    workload::{Plan, PlanOptions, Workload, flags::Flags},
};
use clap::Parser;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

pub fn flags(line: &str) -> Flags {
    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: Flags,
    }
    Line::try_parse_from(["loadtest"].into_iter().chain(line.split_whitespace())).expect("valid flags").flags
}

pub fn options(rate: Option<f64>, duration: Option<Duration>) -> Options {
    let (warm_up, timeout) = (Duration::from_millis(20), Duration::from_secs(5));
    let outage = Duration::from_secs(1);
    Options {
        clients: 4,
        warm_up,
        duration,
        operations: None,
        rate,
        tries_max: 3,
        timeout,
        outage,
        seed: 1,
        measures_cpu: true,
    }
}

fn plan(workload: Workload) -> Arc<Plan> {
    let content = Content { seed: 1, value_bytes: 32 };
    let rows = workload.rows_default().min(2500);
    Arc::new(Plan::new(workload, PlanOptions { rows, load_rows: 400, scan_rows: 10, content, distribution: None }))
}

fn one(plan: &Arc<Plan>, fault: Fault) -> Arc<Cluster> {
    Arc::new(Cluster::new(vec![Target::Fake(Fake::new(plan, fault))]))
}

fn run_with(workload: Workload, fault: Fault, options: &Options) -> (Outcomes, Verification) {
    let plan = plan(workload);
    let cluster = one(&plan, fault);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        cluster.target(0).set_up(&plan, &|_| {}).await.expect("set up");
        let stop = Arc::new(AtomicBool::new(false));
        let outcomes = driver::run(&plan, &cluster, options, &stop, &mut |_, _| {}).await.expect("runs");
        let verification = verify(&plan, &cluster, &outcomes.ledger).await.remove(0);
        (outcomes, verification)
    })
}

fn run(workload: Workload, fault: Fault) -> (Outcomes, Verification) {
    let duration = (workload != Workload::BulkLoad).then_some(Duration::from_millis(80));
    run_with(workload, fault, &options(Some(20_000.0), duration))
}

#[test]
fn a_right_target_passes() {
    use Workload::{Bank, BulkLoad, Insert, PointSelect, YcsbA, YcsbB, YcsbC, YcsbD, YcsbE, YcsbF};
    for workload in [PointSelect, Insert, YcsbA, YcsbB, YcsbC, YcsbD, YcsbE, YcsbF, BulkLoad, Bank] {
        let (outcomes, verification) = run(workload, Fault::None);
        assert!(verification.passed() && verification.checked > 0, "{workload:?}: {verification:?}");
        assert_eq!(outcomes.wrong.0, 0, "{workload:?}: {:?}", outcomes.wrong.1);
        assert!(!outcomes.series.is_empty());
    }
}

#[test]
fn one_lost_write_is_reported() {
    for workload in [Workload::Insert, Workload::BulkLoad, Workload::Bank] {
        let (_, verification) = run(workload, Fault::LoseWrite(3));
        assert!(verification.lost > 0 && !verification.passed(), "{workload:?}: {verification:?}");
    }
}

#[test]
fn only_an_asynchronous_leader_table_may_have_a_divergent_row() {
    let leader = |sync_followers| Replication { mode: Some(Mode::Leader), sync_followers, ..Replication::default() };
    for (replication, fault, lost_and_diverged) in [
        (leader(None), Fault::Diverge(3), (0, 1)),
        (leader(None), Fault::LoseWrite(3), (1, 0)),
        (leader(Some(1)), Fault::Diverge(3), (1, 0)),
        (Replication::default(), Fault::Diverge(3), (1, 0)),
    ] {
        let plan = Arc::new(Arc::into_inner(plan(Workload::Insert)).expect("not shared").replicated(replication));
        let (cluster, options) = (one(&plan, fault), options(Some(20_000.0), Some(Duration::from_millis(80))));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let found = runtime.block_on(async {
            let stop = Arc::new(AtomicBool::new(false));
            let outcomes = driver::run(&plan, &cluster, &options, &stop, &mut |_, _| {}).await.expect("runs");
            verify_once(&plan, &cluster, &outcomes.ledger).await.remove(0)
        });
        assert_eq!((found.lost, found.diverged), lost_and_diverged, "{:?}, {fault:?}", plan.replication);
    }
}

#[test]
fn a_run_makes_exactly_the_operations_asked_for() {
    let (options, plan) = (Options { operations: Some(101), ..options(None, None) }, plan(Workload::YcsbA));
    let cluster = one(&plan, Fault::None);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        cluster.target(0).set_up(&plan, &|_| {}).await.expect("set up");
        let stop = Arc::new(AtomicBool::new(false));
        let outcomes = driver::run(&plan, &cluster, &options, &stop, &mut |_, _| {}).await.expect("runs");
        assert_eq!(outcomes.statistics.nodes[0].answered.sum(), 101);
    });
}

#[test]
fn a_lost_update_is_reported() {
    // A closed loop of one client: nothing overlaps, so each row's last version is known.
    let options = Options { clients: 1, operations: Some(200), ..options(None, None) };
    let plan = plan(Workload::YcsbA);
    let cluster = one(&plan, Fault::None);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        cluster.target(0).set_up(&plan, &|_| {}).await.expect("set up");
        let stop = Arc::new(AtomicBool::new(false));
        let outcomes = driver::run(&plan, &cluster, &options, &stop, &mut |_, _| {}).await.expect("runs");
        // As if the server had gone back to the loaded rows.
        cluster.target(0).set_up(&plan, &|_| {}).await.expect("set up again");
        let verification = verify(&plan, &cluster, &outcomes.ledger).await.remove(0);
        assert!(verification.lost > 0 && !verification.passed(), "{verification:?}");
        assert!(verification.examples[0].contains("an acknowledged write replaced it"), "{:?}", verification.examples);
    });
}

#[test]
fn unknown_outcomes_are_neither_errors_nor_successes() {
    for workload in [Workload::Insert, Workload::YcsbA, Workload::Bank] {
        let (outcomes, verification) = run(workload, Fault::LoseAnswer(3));
        assert!(verification.passed(), "{workload:?}: {verification:?}");
        assert_eq!(outcomes.statistics.unknown.load(std::sync::atomic::Ordering::Relaxed), 1, "{workload:?}");
        assert_eq!(outcomes.statistics.errors()[0].kind, "lost");
    }
    let (_, verification) = run(Workload::Insert, Fault::LoseAnswer(3));
    assert_eq!((verification.unknown_done, verification.unknown_not_done), (1, 0));
}

#[test]
fn refused_and_done_is_reported() {
    for workload in [Workload::Insert, Workload::Bank] {
        let (_, verification) = run(workload, Fault::DoRefused(3));
        assert_eq!((verification.phantom, verification.passed()), (1, false), "{workload:?}: {verification:?}");
    }
}

#[test]
fn an_error_about_the_data_begins_no_outage() {
    let options = Options { clients: 1, operations: Some(1), ..options(None, None) };
    for (fault, is_out) in [(Fault::DoRefused(1), false), (Fault::LoseAnswer(1), true)] {
        let (outcomes, _) = run_with(Workload::Insert, fault, &options);
        assert_eq!(outcomes.statistics.outages.is_out(outcomes.end + Duration::from_secs(60)), is_out, "{fault:?}");
    }
}

#[test]
fn a_client_that_has_run_out_of_work_begins_no_outage() {
    // More clients than requests, so that some end after the last answer.
    let (outcomes, _) = run_with(Workload::BulkLoad, Fault::None, &Options { clients: 9, ..options(None, None) });
    assert!(!outcomes.statistics.outages.is_out(outcomes.end + Duration::from_secs(60)));
}

#[test]
fn corrupt_content_is_reported() {
    let (_, verification) = run(Workload::Insert, Fault::Corrupt(3));
    assert_eq!((verification.wrong, verification.passed()), (1, false), "{verification:?}");
}

#[test]
fn half_a_transfer_is_reported() {
    let (outcomes, verification) = run(Workload::Bank, Fault::HalfTransfer(3));
    assert!(verification.wrong >= 2 && !verification.passed(), "{verification:?}");
    assert!(outcomes.wrong.0 > 0, "the sums during the run are off too");
}

#[test]
fn a_job_that_is_lost_or_taken_twice_is_reported() {
    // Odd writes are inserts, and even ones are claims.
    let options = Options { clients: 1, operations: Some(40), ..options(None, None) };
    for (fault, finding) in [
        (Fault::None, ""),
        (Fault::LoseAnswer(3), ""),
        (Fault::LoseAnswer(4), ""),
        (Fault::LoseWrite(3), "job 1001 was acknowledged and is not there"),
        (Fault::LoseWrite(4), "job 1 was claimed twice"),
        (Fault::LoseWrite(40), "job 19 was claimed and is still in the queue"),
        (Fault::DoRefused(3), "job 1001 is there and was never acknowledged"),
        (Fault::DoRefused(4), "job 1 was acknowledged and is not there"),
        (Fault::HideJobs, "none of 20 claims took a job, although the queue had some"),
        (Fault::Corrupt(3), "row 1001 version 0 holds something else than was written"),
    ] {
        let (_, found) = run_with(Workload::Queue, fault, &options);
        assert_eq!((found.examples.concat().as_str(), found.passed()), (finding, finding.is_empty()), "{fault:?}");
    }
}

#[test]
fn a_series_ends_in_no_short_interval() {
    let (outcomes, _) = run_with(Workload::YcsbC, Fault::None, &options(Some(100.0), Some(Duration::from_millis(520))));
    assert!(outcomes.series.windows(2).all(|pair| pair[1].at_s - pair[0].at_s > 0.12), "{:?}", outcomes.series);
}

#[test]
fn conflicts_are_retried_and_counted() {
    let (outcomes, verification) = run(Workload::YcsbA, Fault::Conflict(10));
    assert!(verification.passed(), "{verification:?}");
    assert!(outcomes.statistics.retries.load(std::sync::atomic::Ordering::Relaxed) > 10);
    let plan = plan(Workload::YcsbA);
    let cluster = one(&plan, Fault::Conflict(1));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let options = options(None, Some(Duration::from_millis(30)));
    let stop = Arc::new(AtomicBool::new(false));
    let outcomes = runtime.block_on(driver::run(&plan, &cluster, &options, &stop, &mut |_, _| {})).expect("runs");
    assert_eq!(outcomes.statistics.errors()[0].kind, "40001", "given up after the last try");
}

#[test]
fn an_open_loop_keeps_its_rate() {
    let (outcomes, _) =
        run_with(Workload::YcsbC, Fault::None, &options(Some(1000.0), Some(Duration::from_millis(400))));
    let (operations, _) = outcomes.statistics.measured();
    assert!((300..=420).contains(&operations), "{operations}");
}

#[test]
fn clients_go_elsewhere_while_a_node_is_down_and_come_back() {
    let plan = plan(Workload::Insert);
    let first = Fake::new(&plan, Fault::None);
    let (second, down) = (first.beside("second"), first.down.clone());
    let cluster = Arc::new(Cluster::new(vec![Target::Fake(first), Target::Fake(second)]));
    let options =
        Options { outage: Duration::from_millis(100), ..options(Some(2000.0), Some(Duration::from_secs(60))) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let stop = Arc::new(AtomicBool::new(false));
    let (mut answered, mut step) = (0, 0);
    // Each step waits for what it needs, however long that takes.
    let mut watch = |_: &_, statistics: &crate::statistics::Statistics| {
        let now = statistics.nodes[0].answered.sum();
        let out = statistics.nodes[0].outages.is_out(std::time::Instant::now());
        step = match step {
            0 if now > 0 => 1,
            1 if out => 2,
            2 if now > answered => 3,
            same => same,
        };
        answered = now;
        down.store(step == 1, Ordering::Relaxed);
        stop.store(step == 3, Ordering::Relaxed);
    };
    let (outcomes, found) = runtime.block_on(async {
        let outcomes = driver::run(&plan, &cluster, &options, &stop, &mut watch).await.expect("runs");
        let found = verify(&plan, &cluster, &outcomes.ledger).await;
        (outcomes, found)
    });
    assert!(found.len() == 2 && found.iter().all(Verification::passed), "{found:?}");
    assert_eq!(found[0].unknown_not_done, found[1].unknown_not_done);
    let report = TargetReport::new(&cluster, "fake".into(), 0.0, outcomes, found);
    assert!(report.nodes[0].unavailable.longest_s >= 0.1, "{:?}", report.nodes[0].unavailable);
    assert!(report.unknown > 0 && report.errors.iter().any(|error| error.kind == "lost" && error.by_node[1] == 0));
    let report = Report::new(&plan, &options, vec![report]);
    let text = report::text::render(&report);
    for part in ["longest s", "node 2", "second: verified"] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    assert!(report::html::render(&report).contains("aria-label=\"Outages\""));
}

#[test]
fn what_one_node_shows_and_another_does_not_is_reported() {
    let plan = plan(Workload::Insert);
    let (first, second) = (Fake::new(&plan, Fault::LoseAnswer(1)), Fake::new(&plan, Fault::None));
    let cluster = Cluster::new(vec![Target::Fake(first.clone()), Target::Fake(second)]);
    let ledger = crate::ledger::Ledger::new(Duration::ZERO);
    first.execute(&crate::operation::Operation::Insert { id: 0 }).expect_err("its answer is lost");
    ledger.note_insert(0, crate::ledger::Outcome::Unknown);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let found = runtime.block_on(verify(&plan, &cluster, &ledger));
    assert!(found[0].passed() && found[0].unknown_done == 1 && found[1].lost == 1, "{found:?}");
}

#[test]
fn reports_show_all_of_it() {
    let plan = plan(Workload::Bank);
    let target = |name: &'static str, fault| {
        let (outcomes, verification) = run(Workload::Bank, fault);
        let cluster = Cluster::new(vec![Target::Fake(Fake::new(&plan, fault).beside(name))]);
        TargetReport::new(&cluster, "fake".into(), 0.0, outcomes, vec![verification])
    };
    let targets = vec![target("<one>", Fault::LoseWrite(2)), target("two", Fault::None)];
    let report = Report::new(&plan, &options(Some(20_000.0), None), targets);
    assert!(!report.is_right());
    let text = report::text::render(&report);
    for part in
        ["bank on <one> (fake)", "VERIFICATION FAILED", "verified:", "transfer p99 ms", "ratio", "response", "service"]
    {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    let page = report::html::render(&report);
    assert!(
        page.contains("<polyline")
            && page.contains("&lt;one&gt;")
            && !page.contains("<one>")
            && page.ends_with("</html>")
    );
    assert!(text.starts_with("FAILED") && page.contains("</h1><p><strong>FAILED"), "{text}");
    let json = serde_json::to_value(&report).expect("JSON");
    assert_eq!(json["targets"][0]["verifications"][0]["lost"], 1);
}

#[test]
fn a_report_path_is_checked_without_changing_it() {
    let path = std::env::temp_dir().join(format!("loadtest-report-{}", std::process::id()));
    assert!(report::output::check_writable(&path.join("x.html")).is_err());
    assert!(report::output::check_writable(&path).is_ok() && !path.exists());
    std::fs::write(&path, "earlier").expect("a file");
    assert!(report::output::check_writable(&path).is_ok());
    assert_eq!(std::fs::read_to_string(&path).expect("the file"), "earlier");
    std::fs::remove_file(&path).expect("the file");
}
