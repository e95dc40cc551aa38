//! Foreign keys under faults.

use super::{
    cost::{Shape, with_meter},
    statement_tests::ask,
    tests::plan,
    *,
};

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

#[test]
fn a_cascade_reads_only_keys_and_leaves_no_entry_behind() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter(shape, move |meter| async move {
            let fill = "INSERT INTO top SELECT generate_series(1, 100);
                INSERT INTO middle SELECT 'x', g, g % 100 + 1, -g, ARRAY[g] FROM generate_series(1, 500) g;
                INSERT INTO bottom SELECT 'x', code FROM middle";
            let tables = [
                "CREATE TABLE top (id INT PRIMARY KEY)",
                "CREATE TABLE middle (pad TEXT NOT NULL, id INT PRIMARY KEY, top INT REFERENCES top ON DELETE CASCADE,
                    code INT UNIQUE, tags INT[])",
                "CREATE INDEX ON middle (top) INCLUDE (pad); CREATE INDEX ON middle USING gin (tags)",
                "CREATE TABLE bottom (pad TEXT, code INT UNIQUE REFERENCES middle (code) ON DELETE CASCADE)",
                fill,
            ];
            meter.setup(&tables).await;
            let mut session = meter.session(0, 0);
            let cost = meter.statements(&mut session, 1, |_| "DELETE FROM top".into()).await;
            // The calls follow the tablets, of which the cluster has 12, and not the 1,100 rows.
            assert!(cost.calls <= 300.0, "{cost:?}");
            for rows in ["bottom", "middle", "middle WHERE top = 7", "middle WHERE tags @> '{7}'"] {
                assert_eq!(ask(&mut session, &format!("SELECT pad FROM {rows}")).await.unwrap(), "SELECT 0");
            }
            meter.setup(&[fill]).await;
        });
    }
}
