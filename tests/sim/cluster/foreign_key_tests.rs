//! Foreign keys under faults.

use super::{tests::plan, *};

fn families(seed: u64, enforcement: Enforcement) -> Plan {
    Plan { clients: 0, families: Some(enforcement), ..plan(seed) }
}

#[test]
fn no_row_loses_its_parent() {
    for (seed, tables) in [(1, Tables::Default), (2, Tables::Range), (3, Tables::Ring)] {
        let outcome = run(&Plan { tables, repartitions: true, ..families(seed, Enforcement::ForeignKeys) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        for what in ["heirs inserted", "parents deleted", "foreign key violations refused"] {
            assert!(outcome.counts[what] > 5, "seed {seed}: {:#?}", outcome.counts);
        }
    }
}

#[test]
fn checks_without_locks_are_caught() {
    let has_orphan = |seed| {
        let outcome = run(&Plan { faults: 2, ..families(seed, Enforcement::Queries) });
        outcome.violations.iter().any(|violation| violation.contains("has no parent"))
    };
    assert!((0..10).any(has_orphan));
}
