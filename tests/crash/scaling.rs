//! A single node loses power at every disk operation of its growth into a cluster, and of a change of its cores.
//!
//! Clients work before and after, and the checkers of the simulated cluster compare what is there with what they were told.
//! `DISTDB_SCALING_STRIDE=n` tries every n-th operation.

use crate::{amount, on_all_cores, seed};
use distdb_sim::cluster::{Outcome, Plan, Restart, Tables, run};
use std::sync::atomic::{AtomicU64, Ordering};

/// No start has so many disk operations.
const OPERATIONS_MAX: u64 = 20_000;

const GROWTH: Restart = Restart { cores: 2, grows: true, stop_at: None, awaits_resize: false };
const FEWER: Restart = Restart { cores: 1, grows: false, stop_at: None, awaits_resize: true };

fn plan(cores: u16, restarts: Vec<Restart>) -> Plan {
    let plan = Plan::of(Plan::SMALL_FROM + seed());
    let (errands, tables) = (Vec::new(), Tables::Default);
    Plan {
        nodes: 1,
        cores,
        restarts,
        faults: 0,
        stalls: 0,
        multi_clients: 0,
        migration_clients: 0,
        errands,
        away: None,
        outage_after: None,
        tables,
        repartitions: false,
        ..plan
    }
}

fn count(outcome: &Outcome, what: &str) -> u64 {
    outcome.counts.get(what).copied().unwrap_or(0)
}

/// Interrupts one of the restarts at each operation in turn, until it ends before its stop.
fn stop_everywhere(cores: u16, restarts: &[Restart], interrupted: usize) {
    let (stride, stopped) = (amount("DISTDB_SCALING_STRIDE", 61, 1), AtomicU64::new(0));
    on_all_cores(|number| {
        let (mut restarts, stop_at) = (restarts.to_vec(), 1 + number * stride);
        assert!(stop_at < OPERATIONS_MAX, "the restart has no end");
        restarts[interrupted].stop_at = Some(stop_at);
        let outcome = run(&plan(cores, restarts));
        assert!(
            outcome.violations.is_empty(),
            "{}\nstop at {stop_at}: {:#?}",
            outcome.trace.join("\n"),
            outcome.violations
        );
        assert_eq!(count(&outcome, "nodes grown"), 1, "stop at {stop_at}");
        stopped.fetch_add(count(&outcome, "restarts interrupted"), Ordering::Relaxed);
        count(&outcome, "restarts interrupted") > 0
    });
    let stopped = stopped.into_inner();
    println!("stopped at {stopped} disk operations");
    assert!(stopped > 0, "the restart was never interrupted");
}

#[test]
fn growth_may_stop_at_any_disk_operation() {
    stop_everywhere(2, &[GROWTH], 0);
}

#[test]
fn adding_a_core_may_stop_at_any_disk_operation() {
    stop_everywhere(1, &[Restart { cores: 2, grows: false, stop_at: None, awaits_resize: true }, GROWTH], 0);
}

#[test]
fn removing_a_core_may_stop_at_any_disk_operation() {
    // The first restart drains the shard, and the second removes it.
    for interrupted in [0, 1] {
        stop_everywhere(2, &[FEWER, FEWER, Restart { cores: 1, ..GROWTH }], interrupted);
    }
}

/// The control.
#[test]
fn growth_that_drops_the_logs_without_a_flush_is_caught() {
    // Removing a shard flushes the catalog, so the node starts, and only the checkers can tell what is missing.
    let restarts = vec![FEWER, FEWER, Restart { cores: 1, ..GROWTH }];
    let violations = run(&Plan { grows_without_flush: true, ..plan(2, restarts) }).violations;
    let is_loss = |violation: &String| violation.contains("told Done") || violation.contains("acknowledged before");
    assert!(violations.iter().any(is_loss), "what was only in the log was not missed: {violations:#?}");
}
