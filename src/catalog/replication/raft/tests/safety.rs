//! Many seeds of the simulation, and controls: a rule left out must be found out.
//!
//! `DISTDB_RAFT_SEEDS=0..100000 cargo test --release -p distdb-catalog raft` runs more of them, `DISTDB_RAFT_SEEDS=7..8` one.

use super::super::options::{Broken, Options};
use super::simulation::{Plan, Simulation};
use std::ops::Range;

fn seeds(by_default: u64) -> Range<u64> {
    let chosen = std::env::var("DISTDB_RAFT_SEEDS").ok();
    let range = chosen.as_deref().and_then(|text| text.split_once(".."));
    range.map_or(0..by_default, |(first, end)| first.parse().unwrap()..end.parse().unwrap())
}

fn plans() -> [(&'static str, Plan); 7] {
    let three = Plan::new(3);
    let five = Plan { lost: 80, ..Plan::new(5) };
    let members = Plan { spares: 2, membership_changes: 12, ..Plan::new(3) };
    let stormy = Plan { crashes: 12, partitions: 10, lost: 150, repeated: 100, ..Plan::new(3) };
    let plain = Options { pre_vote: false, check_quorum: false, ..Plan::new(3).options };
    let plain = Plan { options: plain, ..Plan::new(3) };
    let quiet = Options {
        announce_commits: false,
        commit_stride: 4,
        sleep_ticks: 3,
        narrow_rounds: true,
        busy_overlaps: Some(0),
        ..Plan::new(3).options
    };
    let quiet = Plan { options: quiet, holds: true, spares: 1, membership_changes: 4, ..Plan::new(3) };
    let lease = Options { lease_reads: true, ..Plan::new(3).options };
    let lease =
        Plan { options: lease, in_step: true, spares: 1, membership_changes: 4, transfers: 5, ..stormy.clone() };
    [
        ("three", three),
        ("five", five),
        ("members", members),
        ("stormy", stormy),
        ("plain", plain),
        ("quiet", quiet),
        ("lease", lease),
    ]
}

#[test]
fn promises_hold() {
    for (name, plan) in plans() {
        let (mut elections, mut reads, mut snapshots, mut changes, mut commits) = (0, 0, 0, 0, 0);
        let seeds = seeds(100);
        for seed in seeds.clone() {
            let mut simulation = Simulation::new(plan.clone(), seed);
            let result = simulation.run();
            assert!(result.is_ok(), "{name}, seed {seed}: {result:?}\n{}", simulation.picture());
            elections += simulation.checks.elections;
            reads += simulation.checks.reads;
            snapshots += simulation.checks.snapshots;
            changes += simulation.checks.changes;
            commits += simulation.checks.committed().0;
        }
        // Runs in which nothing happens show nothing; a few may be like that.
        let enough = seeds.count();
        if enough >= 50 {
            assert!(elections > enough && reads > enough, "{name}: {elections} elections, {reads} reads");
            assert!(commits > 10 * enough as u64, "{name}: {commits} commits");
            assert!(snapshots * 4 > enough, "{name}: {snapshots} snapshots");
            assert!(plan.membership_changes == 0 || changes * 2 > enough, "{name}: {changes} changes");
        }
    }
}

#[test]
fn a_seed_repeats() {
    let (_, plan) = plans().into_iter().nth(2).unwrap();
    let hash = |seed| {
        let mut simulation = Simulation::new(plan.clone(), seed);
        simulation.run().unwrap();
        simulation.hash
    };
    assert_eq!(hash(7), hash(7));
    assert_ne!(hash(7), hash(8));
}

/// Runs until the checks find what is wrong.
fn found(plan: &Plan, broken: Broken) -> String {
    let mut plan = plan.clone();
    plan.options.broken = Some(broken);
    let failure = |seed| Simulation::new(plan.clone(), seed).run().err();
    (0..3000).find_map(failure).unwrap_or_else(|| panic!("{broken:?} was not found out"))
}

#[test]
fn controls_fail() {
    let plain = Options { pre_vote: false, check_quorum: false, ..Plan::new(3).options };
    let stormy = Plan { options: plain, crashes: 15, partitions: 10, lost: 100, ..Plan::new(3) };
    let holding =
        Plan { options: Options { narrow_rounds: true, ..stormy.options.clone() }, holds: true, ..stormy.clone() };
    // Or a follower finds that it has lost what it had acknowledged.
    let lost = ["completeness", "safety", "matching", "cut off", "not at rest", "has lost"];
    let controls = [
        (&stormy, Broken::VotesNotPersisted, &["election safety"][..]),
        (&stormy, Broken::AckBeforeDurable, &lost[..]),
        (&holding, Broken::AckBeforeDurable, &lost[..]),
        (&holding, Broken::ReadWithoutQuorum, &["a read saw"]),
        (&stormy, Broken::ReadWithoutQuorum, &["a read saw"]),
    ];
    for (plan, broken, expected) in controls {
        let message = found(plan, broken);
        assert!(expected.iter().any(|words| message.contains(words)), "{broken:?}: {message}");
    }
}

/// Figure 8 of the paper: an entry of an earlier term is on a majority, and still a later leader overwrites it.
fn figure_eight(broken: Option<Broken>) -> Result<(), String> {
    let plan = Plan::new(5);
    let options = Options { pre_vote: false, check_quorum: false, append_bytes_max: 1, broken, ..plan.options };
    let mut simulation = Simulation::new(Plan { options, lost: 0, repeated: 0, ..plan }, 8);
    // One entry is everywhere; the next reaches two of five.
    simulation.elect(0, &[0, 1, 2, 3, 4])?;
    simulation.exchange(&[0, 1, 2, 3, 4])?;
    simulation.propose(0)?;
    simulation.exchange(&[0, 1])?;
    simulation.crash_or_start(0)?;
    // Another leader writes at the same place, and reaches nobody.
    simulation.elect(4, &[2, 3, 4])?;
    simulation.crash_or_start(4)?;
    // The first one leads again and brings its old entry to a majority, its new one only to two.
    simulation.crash_or_start(0)?;
    simulation.elect(0, &[0, 1, 2])?;
    simulation.exchange(&[0, 1])?;
    simulation.exchange_until(&[0, 2], |simulation| simulation.last(2) == 2)?;
    simulation.exchange_one_way(2, 0)?;
    assert_eq!([0, 1, 2, 3].map(|at| simulation.last(at)), [3, 3, 2, 1]);
    // The second one has the later term, and wins.
    simulation.crash_or_start(0)?;
    simulation.crash_or_start(4)?;
    simulation.elect(4, &[2, 3, 4])?;
    simulation.settle()
}

#[test]
fn majority_of_an_earlier_term_proves_nothing() {
    assert_eq!(figure_eight(None), Ok(()));
    let message = figure_eight(Some(Broken::CommitOfEarlierTerm)).unwrap_err();
    assert!(message.contains("leader completeness"), "{message}");
}
