//! Large changes: their work stays linear, and their shortcuts miss no conflict.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    memory::figure,
    sql::{rows, state},
};
use postgres::Client;
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
    time::Duration,
};

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

fn total(nodes: &[&Node], name: &str) -> u64 {
    nodes.iter().map(|node| figure(node, name)).sum()
}

/// Whether a statement has to wait for a lock. It is rolled back.
fn has_to_wait(client: &mut Client, text: &str) -> bool {
    let result = client.batch_execute(&format!("BEGIN; SET LOCAL lock_timeout = 50; {text}"));
    run(client, "ROLLBACK");
    result.inspect_err(|error| assert_eq!(error.code().map(|it| it.code()), Some("55P03"), "{error:?}")).is_err()
}

/// A scan of the table would read the uncommitted rows, of which the statistics know nothing.
fn check_constraints_use_indexes(nodes: &[&Node], first: &mut Client) {
    run(
        first,
        "CREATE TABLE parent (id int PRIMARY KEY);
        CREATE TABLE child (parent int REFERENCES parent ON DELETE CASCADE, place int UNIQUE DEFERRABLE);
        CREATE INDEX ON child (parent)",
    );
    run(first, "INSERT INTO parent SELECT generate_series(1, 200)");
    let scans = |client: &mut Client, text: &str| {
        run(client, "BEGIN; INSERT INTO child SELECT NULL FROM generate_series(1, 3000)");
        let before = total(nodes, "scanned_rows_total");
        run(client, &format!("{text}; ROLLBACK"));
        total(nodes, "scanned_rows_total") >= before + 3000
    };
    let change = "INSERT INTO child SELECT id, id FROM parent; DELETE FROM parent";
    // An automatic ANALYZE may scan the table during some attempts.
    assert!((0..5).any(|_| !scans(first, change)), "without statistics");
    run(first, "ANALYZE child");
    assert!((0..5).any(|_| !scans(first, change)), "with the statistics of an empty table");
    assert!((0..5).any(|_| scans(first, "SELECT * FROM child")));
}

fn check_conflicts_after_spill(nodes: &[&Node], first: &mut Client, second: &mut Client) {
    run(first, "CREATE TABLE wide (id int PRIMARY KEY, v text) WITH (partitions = 1)");
    run(first, "INSERT INTO wide SELECT generate_series(1, 30)");
    let before = total(nodes, "spills_total");
    // Without the read, a conflict would only move the snapshot.
    run(first, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM wide");
    run(first, "UPDATE wide SET v = repeat('x', 60000) WHERE id <= 20");
    assert!(total(nodes, "spills_total") > before);
    run(second, "UPDATE wide SET v = '' WHERE id = 21; DELETE FROM wide WHERE id = 22");
    // The old rows, the spill and the later commit are in one SSTable now.
    run(second, "VACUUM wide");
    for (change, expected) in [
        ("DELETE FROM wide WHERE id + 0 = 21", "40001"),
        ("UPDATE wide SET v = '' WHERE id + 0 = 22", "40001"),
        ("INSERT INTO wide VALUES (23)", "23505"),
    ] {
        assert_eq!(state(first, &format!("SAVEPOINT s; {change}")), expected, "{change}");
        run(first, "ROLLBACK TO s");
    }
    assert!(has_to_wait(
        second,
        "UPDATE wide SET v = repeat('y', 200000) WHERE id > 23; DELETE FROM wide WHERE id < 3"
    ));
    run(first, "DELETE FROM wide WHERE id > 22; COMMIT");
    assert_eq!(rows(first, "SELECT count(*) FROM wide"), [["21"]]);
}

/// A transaction that checks more values than it can lock takes the table's lock instead.
fn check_unique_table_lock(node: &Node, first: &mut Client, second: &mut Client) {
    let insert = |from: u32, to: u32| {
        format!("INSERT INTO seat SELECT n || repeat('x', 15000) FROM generate_series({from}, {to}) n")
    };
    let (many, last, unrelated) = (insert(100, 699), insert(699, 699), insert(900, 900));
    run(first, "CREATE TABLE seat (place text UNIQUE DEFERRABLE INITIALLY DEFERRED) WITH (partitions = 1)");
    let mut third = node.connect();
    run(first, &format!("BEGIN; {last}; SET CONSTRAINTS ALL IMMEDIATE"));
    assert!(!has_to_wait(&mut third, &unrelated));
    run(first, "ROLLBACK");

    // The lock waits for an earlier writer, and the check then finds its row.
    run(second, &format!("BEGIN; {last}"));
    thread::scope(|scope| {
        let loading = scope.spawn(|| state(first, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {many}; COMMIT")));
        while !has_to_wait(&mut third, "INSERT INTO seat VALUES (NULL)") {
            assert!(!loading.is_finished(), "the check did not wait");
            thread::sleep(Duration::from_millis(50));
        }
        run(second, "COMMIT");
        assert_eq!(loading.join().unwrap(), "23505");
    });
    run(first, "ROLLBACK; DELETE FROM seat");

    // A later writer waits, and then finds a value that was never locked, although its snapshot is older.
    run(first, &format!("BEGIN; {many}; SET CONSTRAINTS ALL IMMEDIATE"));
    assert!(has_to_wait(&mut third, &unrelated));
    run(second, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM seat");
    thread::scope(|scope| {
        let late = scope.spawn(|| state(second, &format!("{last}; COMMIT")));
        run(first, "COMMIT");
        assert_eq!(late.join().unwrap(), "23505");
    });
    run(second, &format!("ROLLBACK; {unrelated}"));
    assert_eq!(rows(second, "SELECT count(*) FROM seat"), [["601"]]);
}

/// Changed keys are remembered only if the join can repeat a row. Those of a multi-leader table spill too.
fn check_changed_keys(client: &mut Client) {
    run(
        client,
        "CREATE TABLE source (id int PRIMARY KEY, other int); CREATE TABLE target (k text PRIMARY KEY, id int, n int)",
    );
    run(client, "CREATE TABLE multi (k text PRIMARY KEY, id int, n int) WITH (replication = 'multi')");
    run(
        client,
        "INSERT INTO source VALUES (1, 1), (2, 1); INSERT INTO target SELECT lpad(n::text, 40), 1, 0 FROM generate_series(1, 2100) n",
    );
    run(client, "ANALYZE source, target");
    run(client, "SET work_mem = '64kB'");
    let upsert = |last: u32| {
        format!(
            "INSERT INTO multi SELECT lpad((n % 1100)::text, 40), 1, 0 FROM generate_series(1, {last}) n ON CONFLICT (k) DO UPDATE SET n = 1"
        )
    };
    assert_eq!(state(client, &upsert(1101)), "21000");
    run(client, &upsert(1100));
    let update =
        |table: &str, column: &str| format!("UPDATE {table} t SET n = n + 1 FROM source s WHERE s.{column} = t.id");
    assert_eq!(client.execute(update("multi", "other").as_str(), &[]).unwrap(), 1100);
    assert_eq!(client.execute(update("target", "other").as_str(), &[]).unwrap(), 2100);
    run(client, "SET temp_file_limit = 0");
    assert_eq!(client.execute(update("target", "id").as_str(), &[]).unwrap(), 2100);
    assert_eq!(state(client, &update("target", "other")), "53400");
    assert_eq!(state(client, &upsert(1100)), "53400");
}

/// On a loaded machine an election may abort the open transactions of a cluster, so a check gets one attempt for each node.
fn check_all(nodes: &[&Node]) {
    let check = |part: &dyn Fn(&mut Client, &mut Client)| {
        let attempt = || {
            let (mut first, mut second) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
            // A failed attempt must not leave its thread waiting.
            run(&mut first, "SET lock_timeout = '60s'");
            run(&mut second, "SET lock_timeout = '60s'");
            run(&mut first, "DROP TABLE IF EXISTS child, parent, wide, source, target, multi, seat");
            part(&mut first, &mut second);
        };
        assert!((0..nodes.len()).any(|_| catch_unwind(AssertUnwindSafe(&attempt)).is_ok()));
    };
    check(&|first, _| check_constraints_use_indexes(nodes, first));
    check(&|first, second| check_conflicts_after_spill(nodes, first, second));
    check(&|first, _| check_changed_keys(first));
    check(&|first, second| check_unique_table_lock(nodes[nodes.len() / 2], first, second));
}

#[test]
fn large_changes_on_one_node() {
    let folder = Folder::hashed();
    check_all(&[&folder.start()]);
}

#[test]
fn large_changes_across_nodes() {
    let plan = Plan::new();
    check_all(&start_all(&plan).iter().collect::<Vec<_>>());
}
