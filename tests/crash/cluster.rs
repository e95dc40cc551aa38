//! Whole clusters under faults, each from a seed; `distdb_sim::cluster` says what is simulated and checked.
//!
//! Seeds that have failed once are in `seeds.txt` and run first, then come others, in the same order every time and as many as fit
//! into half a minute; who must not take minutes (`is_thorough`) runs two of these alone.
//! `DISTDB_CLUSTER_SEEDS=n` runs so many fresh ones instead, and `DISTDB_CLUSTER_SECONDS=n` as many as begin in that time (as good
//! as without end, if it is a large number); with both, whichever comes first. `DISTDB_CLUSTER_SEED=n` runs a single one and
//! prints its trace. With `DISTDB_CLUSTER_LARGE_EVERY=n` only each n-th is a run of full size, and the others are small ones.
//! `DISTDB_CLUSTER_FAULTS_MIN=n` says how often each kind of fault must have struck in the end, `DISTDB_CLUSTER_FIRST=n` with
//! which seed to begin.

use crate::is_thorough;
use distdb_sim::cluster::{Fault, Outcome, Plan, run};
use std::{
    collections::BTreeMap,
    panic::catch_unwind,
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};
use tracing::Level;

/// Seeds that one process runs. A process of their own keeps their output together, and an abort does not end the other seeds.
const BATCH: u64 = 10;
/// Processes that may fail before no more are started.
const FAILURES_MAX: usize = 3;
/// Seeds for a process that another one has started.
const OWN: &str = "DISTDB_CLUSTER_BATCH";
/// Begins a line that such a process prints of what it has counted.
const COUNTED: &str = "counted ";

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, and is {text:?}")))
}

/// Runs a seed; a failure says how to repeat it.
fn check(seed: u64) -> Result<Outcome, String> {
    let repeat =
        format!("DISTDB_CLUSTER_SEED={seed} cargo test --release -p distdb-sim --test crash cluster -- --nocapture");
    let outcome = catch_unwind(|| run(&Plan::of(seed)));
    let outcome = outcome.map_err(|_| format!("seed {seed} panicked\nAgain: {repeat}"))?;
    match &outcome.violations[..] {
        [] => Ok(outcome),
        violations => {
            println!("{}", outcome.trace.join("\n"));
            Err(format!("seed {seed}: {}\nAgain: {repeat}", violations.join("\n")))
        }
    }
}

/// Runs a single seed, and prints all that happened.
fn show(seed: u64) {
    let outcome = run(&Plan { log: Level::DEBUG, ..Plan::of(seed) });
    println!("{}", outcome.trace.join("\n"));
    println!("{:?}, {} steps, {:#?}", outcome.virtual_time, outcome.steps, outcome.counts);
    assert!(outcome.violations.is_empty(), "seed {seed}: {}", outcome.violations.join("\n"));
}

/// Runs some seeds, and prints what was counted.
fn run_batch(seeds: &str) {
    for seed in seeds.split_whitespace() {
        let outcome = check(seed.parse().unwrap()).unwrap_or_else(|failure| panic!("{failure}"));
        outcome.counts.iter().for_each(|(what, times)| println!("{COUNTED}{times} {what}"));
        println!("{COUNTED}1 seeds");
    }
}

/// The same in a process of its own. Fails with all that it has printed.
fn start_batch(seeds: &[String]) -> Result<Vec<(String, u64)>, String> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "cluster::a_cluster_keeps_its_word_whatever_happens", "--nocapture"]);
    let output = command.env(OWN, seeds.join(" ")).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        return Err(format!("{printed}\n{}", String::from_utf8_lossy(&output.stderr)));
    }
    let counted = printed.lines().filter_map(|line| line.split_once(COUNTED)?.1.split_once(' '));
    Ok(counted.map(|(times, what)| (what.to_owned(), times.parse().unwrap())).collect())
}

/// Which seeds are run: those that are kept, then others from `first` on.
struct Choice {
    kept: Vec<u64>,
    first: u64,
    /// Others end with whichever comes first.
    count: u64,
    time: Duration,
    begin: Instant,
    /// The others are small.
    large_every: u64,
}

impl Choice {
    fn new() -> Choice {
        let kept = include_str!("seeds.txt").lines().filter(|line| !line.starts_with('#'));
        let kept = kept.filter(|_| is_thorough());
        // What is run when nobody says how much.
        let (few, few_seconds) = if is_thorough() { (u64::MAX, 30) } else { (2, u64::MAX) };
        let (count, seconds) = (variable("DISTDB_CLUSTER_SEEDS"), variable("DISTDB_CLUSTER_SECONDS"));
        let is_chosen = count.is_some() || seconds.is_some();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
        Choice {
            kept: kept.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect(),
            // Behind those that are kept, or by the clock.
            first: variable("DISTDB_CLUSTER_FIRST").unwrap_or(if is_chosen { now * 10_000 } else { 1000 }),
            count: count.unwrap_or(if is_chosen { u64::MAX } else { few }),
            time: Duration::from_secs(seconds.unwrap_or(if is_chosen { u64::MAX } else { few_seconds })),
            begin: Instant::now(),
            large_every: variable("DISTDB_CLUSTER_LARGE_EVERY").unwrap_or(1),
        }
    }

    fn seed(&self, number: u64) -> Option<u64> {
        let others = || {
            let other = number - self.kept.len() as u64;
            (other < self.count && self.begin.elapsed() < self.time)
                .then(|| self.first + other + if other.is_multiple_of(self.large_every) { 0 } else { Plan::SMALL_FROM })
        };
        self.kept.get(number as usize).copied().or_else(others)
    }

    /// Seeds for the process of this number; none when all have been run.
    fn batch(&self, number: u64) -> Vec<String> {
        let numbers = number * BATCH..(number + 1) * BATCH;
        numbers.map_while(|number| self.seed(number)).map(|seed| seed.to_string()).collect()
    }
}

#[test]
fn a_cluster_keeps_its_word_whatever_happens() {
    if let Some(seed) = variable("DISTDB_CLUSTER_SEED") {
        return show(seed);
    }
    if let Ok(seeds) = std::env::var(OWN) {
        return run_batch(&seeds);
    }
    let choice = Choice::new();
    let (next, failures, total) = (AtomicU64::new(0), Mutex::new(Vec::new()), Mutex::new(BTreeMap::new()));
    let work = || {
        while failures.lock().unwrap().len() < FAILURES_MAX {
            let seeds = choice.batch(next.fetch_add(1, Ordering::Relaxed));
            if seeds.is_empty() {
                return;
            }
            match start_batch(&seeds) {
                Ok(counted) => {
                    let mut total = total.lock().unwrap();
                    counted.into_iter().for_each(|(what, times)| *total.entry(what).or_insert(0) += times);
                }
                Err(printed) => failures.lock().unwrap().push(printed),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(work);
        }
    });
    let (kept, first, seconds) = (choice.kept.len(), choice.first, choice.begin.elapsed().as_secs());
    let total = total.into_inner().unwrap();
    println!("{kept} seeds that are kept, then others from {first} on, in {seconds} s: {total:#?}");
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    let count = |what: &str| total.get(what).copied().unwrap_or(0);
    let kinds = Fault::EACH.iter().map(|fault| fault.name());
    let kinds = kinds.chain(["frames dropped", "frames repeated", "frames delayed", "frames reordered"]);
    let rarest = kinds.map(count).min().unwrap_or(0);
    println!("{} fresh clusters tried, with {rarest} faults of the rarest kind", count("seeds") - kept as u64);
    assert!(rarest >= variable("DISTDB_CLUSTER_FAULTS_MIN").unwrap_or(0), "too few faults have struck");
}
