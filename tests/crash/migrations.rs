//! Concurrent schema changes in a simulated cluster under faults, and the controls of their checker.

use distdb::txn::Broken;
use distdb_sim::cluster::{Adjust, Fault, Plan, run};

fn plan(seed: u64) -> Plan {
    Plan { nodes: 3, cores: 1, away: None, faults: 4, clients: 0, migration_clients: 4, ..Plan::of(seed) }
}

#[test]
fn concurrent_migrations_keep_their_objects_and_rows() {
    let outcomes = [1, 2, 3, 4].map(|seed| run(&Plan { repartitions: seed % 2 == 0, ..plan(seed) }));
    for outcome in &outcomes {
        assert!(outcome.violations.is_empty(), "{}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
    }
    for what in ["migrations committed", "migrations overlapping"] {
        let times: u64 = outcomes.iter().filter_map(|outcome| outcome.counts.get(what)).sum();
        println!("{times} {what}");
        assert!(times > 3, "only {times} {what}");
    }
}

/// Runs seeds with a broken rule until the checker has reported each of these violations.
fn assert_found(adjust: Adjust, mut missing: Vec<&str>) {
    for seed in 0..20 {
        let violations = run(&Plan { adjust, kinds: &[Fault::ClockJumps], ..plan(seed) }).violations;
        println!("seed {seed}: {:?}", violations.first());
        missing.retain(|words| !violations.iter().any(|violation| violation.contains(words)));
        if missing.is_empty() {
            return;
        }
    }
    panic!("the checker has not reported {missing:?}");
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only test builds can break a rule")]
fn changes_that_ignore_their_conflicts_are_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresFootprints);
    assert_found(adjust, vec!["the same name", "dangling dependency", "its client was told Done"]);
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only test builds can break a rule")]
fn changes_that_draw_the_same_ids_are_caught() {
    assert_found(|options| options.transactions.broken = Some(Broken::SharesIdSlot), vec!["is used twice"]);
}
