//! Which writers and locks a schema change waits for, and which wait for it.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks::{code, waiters},
    sql::{rows, state},
};
use postgres::{Client, Error};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::{JoinHandle, sleep, spawn},
    time::Duration,
};

const SCHEMA: &str = "DROP TABLE IF EXISTS other, child, t;
    CREATE TABLE t (k int PRIMARY KEY, v int, u int UNIQUE);
    CREATE TABLE child (k int REFERENCES t, u int REFERENCES t (u));
    INSERT INTO t SELECT k, k, k FROM generate_series(1, 9) k";

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// Three sessions on new tables. The lock timeout turns a wrong wait into a failure.
fn sessions(nodes: &[Node]) -> [Client; 3] {
    let mut clients = [0, 1, 2].map(|number| nodes[number % nodes.len()].connect());
    for client in &mut clients {
        run(client, "SET lock_timeout = '30s'; SET default_transaction_isolation = 'read committed'");
    }
    run(&mut clients[0], SCHEMA);
    clients
}

/// Starts a statement, and returns when it waits for a lock.
fn blocked(nodes: &[Node], mut client: Client, text: &'static str) -> JoinHandle<Result<(), Error>> {
    let running = spawn(move || client.batch_execute(text));
    while nodes.iter().map(waiters).sum::<u64>() == 0 {
        assert!(!running.is_finished(), "it did not wait: {text}");
        sleep(Duration::from_millis(10));
    }
    running
}

fn assert_waits(client: &mut Client, text: &str) {
    assert_eq!(state(client, &format!("SET LOCAL lock_timeout = 100; {text}")), "55P03", "{text}");
}

/// Only an entry of the unique index on `v` can refuse these values.
fn assert_indexed(client: &mut Client, values: &[i32]) {
    for value in values {
        assert_eq!(state(client, &format!("INSERT INTO t VALUES (99, {value})")), "23505", "{value}");
    }
}

fn concurrent_index(nodes: &[Node]) {
    let ([mut old, builder, mut new], mut reader) = (sessions(nodes), nodes[0].connect());
    run(&mut reader, "BEGIN; LOCK t IN ACCESS SHARE MODE; INSERT INTO child VALUES (1, 1)");
    run(&mut old, "BEGIN; INSERT INTO t VALUES (10, 10)");
    let building = blocked(nodes, builder, "CREATE UNIQUE INDEX CONCURRENTLY ON t (v)");
    run(&mut new, "BEGIN; INSERT INTO t VALUES (11, 11)");
    run(&mut old, "INSERT INTO t VALUES (12, 12); COMMIT");
    // The build now meets a writer that began after it, and has to yield again.
    for key in 13..18 {
        sleep(Duration::from_millis(20));
        run(&mut old, &format!("INSERT INTO t VALUES ({key}, {key})"));
    }
    assert!(!building.is_finished());
    run(&mut new, "COMMIT");
    building.join().unwrap().unwrap();
    run(&mut reader, "COMMIT");
    assert_indexed(&mut new, &[1, 10, 11, 12, 13, 17]);
}

fn validation(nodes: &[Node]) {
    let [mut old, mut validator, mut new] = sessions(nodes);
    run(
        &mut old,
        "ALTER TABLE t ADD CONSTRAINT c CHECK (v > 1) NOT VALID, ADD CONSTRAINT f FOREIGN KEY (v) REFERENCES t NOT VALID",
    );
    run(&mut old, "BEGIN; INSERT INTO t VALUES (10, 2)");
    assert_eq!(state(&mut validator, "ALTER TABLE t VALIDATE CONSTRAINT c"), "23514");
    run(&mut new, "DELETE FROM t WHERE k = 1");
    run(&mut validator, "BEGIN; ALTER TABLE t VALIDATE CONSTRAINT c, VALIDATE CONSTRAINT f, SET (fillfactor = 70)");
    run(&mut new, "INSERT INTO t VALUES (11, 2)");
    assert_eq!(state(&mut new, "INSERT INTO t VALUES (0, 0)"), "23514");
    assert_eq!(state(&mut new, "INSERT INTO t VALUES (12, 50)"), "23503");
    assert_waits(&mut new, "ALTER TABLE t SET (fillfactor = 80)");
    run(&mut validator, "COMMIT");
    run(&mut old, "INSERT INTO t VALUES (13, 2); COMMIT");
    assert_eq!(rows(&mut new, "SELECT convalidated FROM pg_constraint WHERE conname IN ('c', 'f')"), [["t"], ["t"]]);
}

fn index_on_a_parent(nodes: &[Node]) {
    let [mut old, mut builder, mut new] = sessions(nodes);
    run(&mut old, "BEGIN; INSERT INTO child VALUES (1, 1)");
    run(&mut builder, "BEGIN; CREATE UNIQUE INDEX ON t (v); CREATE TABLE other (k int REFERENCES t)");
    run(&mut new, "INSERT INTO child VALUES (2, 2)");
    assert_waits(&mut new, "INSERT INTO child VALUES (3, 3); UPDATE t SET v = 30 WHERE k = 3");
    // Row locks still hold between the table's owner and the children.
    for change in ["DELETE FROM t WHERE k = 1", "UPDATE t SET u = 50 WHERE k = 1", "ALTER TABLE t ADD w int"] {
        assert_waits(&mut builder, &format!("SAVEPOINT s; {change}"));
        run(&mut builder, "ROLLBACK TO s; SET LOCAL lock_timeout = '30s'");
    }
    run(&mut builder, "COMMIT");
    assert_waits(&mut new, "DELETE FROM t WHERE k = 1");
    assert_waits(&mut new, "REINDEX TABLE t");
    run(&mut old, "INSERT INTO child VALUES (4, 4); INSERT INTO t VALUES (10, 10); COMMIT");
    assert_indexed(&mut new, &[1, 10]);
}

/// A transaction that a stronger lock waits for must not write past an index that is already filled.
fn upgrade(nodes: &[Node]) {
    let [mut child, mut builder, _] = sessions(nodes);
    run(&mut child, "BEGIN; INSERT INTO child VALUES (1, 1)");
    run(&mut builder, "BEGIN; CREATE UNIQUE INDEX ON t (v)");
    let upgrading = blocked(nodes, builder, "ALTER TABLE t ADD w int; COMMIT");
    run(&mut child, "INSERT INTO child SELECT k, k FROM generate_series(2, 9) k");
    let results = [child.batch_execute("INSERT INTO t VALUES (10, 1); COMMIT"), upgrading.join().unwrap()];
    assert_eq!(Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()).map(code)), ["40P01"]);
}

const PARTS: [fn(&[Node]); 4] = [concurrent_index, validation, index_on_a_parent, upgrade];

#[test]
fn schema_changes_take_weak_locks_on_one_node() {
    let folder = Folder::hashed();
    let nodes = [folder.start()];
    for part in PARTS {
        part(&nodes);
    }
}

#[test]
fn schema_changes_take_weak_locks_across_nodes() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    for part in PARTS {
        // A new cluster still moves its leaders, which fails the transactions that hold table locks.
        assert!((0..3).any(|_| catch_unwind(AssertUnwindSafe(|| part(&nodes))).is_ok()));
    }
}
