//! SERIALIZABLE under faults.

use super::{
    tests::{found, plan},
    *,
};
use distdb::txn::Broken;

fn shifts(seed: u64) -> Plan {
    Plan { clients: 0, serializable_clients: 4, ..plan(seed) }
}

#[test]
fn serializable_transactions_show_no_write_skew() {
    for (seed, tables) in [(1, Tables::Default), (2, Tables::Range), (3, Tables::Ring)] {
        let outcome = run(&Plan { tables, repartitions: true, ..shifts(seed) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        assert!(outcome.counts["serializable commits"] > 30, "seed {seed}: {:#?}", outcome.counts);
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn write_skew_and_phantoms_without_validation_are_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::SkipsReadValidation);
    for anomaly in ["write skew", "a phantom"] {
        found(|seed| Plan { adjust, faults: 2, ..shifts(seed) }, &[anomaly]);
    }
}
