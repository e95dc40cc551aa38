//! A node is stopped at its k-th disk operation, for every k; unsynced writes are torn, lost and reordered; it starts
//! again, and every acknowledged transaction must be there as a whole, and nothing else.
//!
//! The workloads are `distdb_sim::bank`, the lives of the node are in `distdb_sim::crash`. All of it is simulated
//! and follows from the seed, so a failure is repeated by running its plan again. `DISTDB_CRASH_POINTS` says how many to try
//! (a history has 2000 for each of five workloads), `DISTDB_CRASH_SECONDS` in how much time, `DISTDB_CRASH_POINTS_MIN` how many it
//! must be by then, and `DISTDB_CRASH_SEED` which history comes first.
//!
//! `errors` lets disks fail, `damage` damages files, `cluster` does all that to many nodes, `scaling` interrupts a node that grows.
//!
//! All of them try a few things in a few seconds under `cargo test`. Release builds try as much as a few minutes allow, and so do
//! others where `DISTDB_THOROUGH` is set.

mod cluster;
mod damage;
mod errors;
mod migrations;
mod scaling;

use distdb_sim::{
    bank::{self, Mix},
    crash,
};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// As the node itself: a simulation does little else than allocate.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The last operation to stop at.
const STOP_AT_MAX: u64 = 2000;

/// A number that a variable of the environment may say.
fn number(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).ok().and_then(|number| number.parse().ok()).unwrap_or(otherwise)
}

/// How much to try: as much as the variable says, or else many or few.
fn amount(variable: &str, few: u64, many: u64) -> u64 {
    number(variable, if is_thorough() { many } else { few })
}

/// Whether it may take minutes.
fn is_thorough() -> bool {
    !cfg!(debug_assertions) || std::env::var_os("DISTDB_THOROUGH").is_some()
}

/// Does this for 0, 1, 2, … on all cores, until it says that it was the last.
fn on_all_cores(one: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| while one(next.fetch_add(1, Ordering::Relaxed)) {});
        }
    });
}

fn plan(seed: u64, stop_at: u64) -> crash::Plan {
    crash::Plan {
        seed,
        shards: 2,
        bank: bank::Options { mix: Mix::Anything, accounts: 16, clients: 8, transactions: 150, abandon: true },
        stop_at: Some(stop_at),
        // Every fifth node stops once more, while it recovers.
        stop_again_at: stop_at.is_multiple_of(5).then_some(1 + stop_at % 60),
        faults: distdb::env::sim::Faults::default(),
        afterwards: 3,
        acknowledge_before_sync: false,
    }
}

/// The crash point of this number: each history is stopped at every operation, with each workload, in such an order that a few
/// are spread over all of them.
fn point(number: u64) -> crash::Plan {
    /// A prime that divides no number of points.
    const STRIDE: u64 = 7919;
    let workloads = Mix::ALL.len() as u64;
    let points = STOP_AT_MAX * workloads;
    let place = number * STRIDE % points;
    let mut plan = plan(seed() + number / points, 1 + place / workloads);
    plan.bank.mix = Mix::ALL[(place % workloads) as usize];
    plan
}

fn seed() -> u64 {
    number("DISTDB_CRASH_SEED", 1)
}

#[test]
fn a_node_may_stop_at_any_disk_operation() {
    let points = amount("DISTDB_CRASH_POINTS", 150, 10_000);
    let time = Duration::from_secs(number("DISTDB_CRASH_SECONDS", u64::MAX));
    let (begin, runs) = (Instant::now(), AtomicU64::new(0));
    let (stopped, acknowledged) = (AtomicU64::new(0), AtomicU64::new(0));
    on_all_cores(|number| {
        if number >= points || begin.elapsed() >= time {
            return false;
        }
        runs.fetch_add(1, Ordering::Relaxed);
        let plan = point(number);
        let outcome = crash::run(&plan);
        assert!(outcome.violations.is_empty(), "{plan:?}: {outcome:#?}");
        stopped.fetch_add(u64::from(plan.stop_at <= Some(outcome.operations)), Ordering::Relaxed);
        acknowledged.fetch_add(outcome.told.0 as u64, Ordering::Relaxed);
        true
    });
    let (runs, stopped, acknowledged) = (runs.into_inner(), stopped.into_inner(), acknowledged.into_inner());
    println!("{stopped} stopped at their operation, {acknowledged} transactions acknowledged and checked");
    println!("{runs} of {points} crash points tried");
    let least = number("DISTDB_CRASH_POINTS_MIN", 0);
    assert!(runs >= least, "only {runs} of {points} crash points were tried in {time:?}; it must be {least}");
    // The workloads must be long enough for the stops to be real.
    assert!(stopped * 10 > runs * 9, "only {stopped} of {runs} runs came as far as their stop");
}

/// The control: the same tests must find a build that acknowledges before the sync.
#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build has no switch that breaks a rule")]
fn a_build_that_acknowledges_before_the_sync_is_caught() {
    let caught = (1..200).step_by(7).any(|stop_at| {
        let plan = crash::Plan { acknowledge_before_sync: true, ..plan(seed(), stop_at) };
        crash::run(&plan).violations.iter().any(|violation| violation.contains("is lost"))
    });
    assert!(caught, "acknowledged writes were never lost, although they were not synced");
}
