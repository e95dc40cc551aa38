//! Changes of tables meet transactions that write to them: they wait for each other as PostgreSQL's table locks make them.

use crate::{
    harness::{Folder, Node},
    locks::{begin, code, waiters},
    sql::{rows, state},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::spawn,
};

/// A node with `t (a, b)`: four rows, b = 0.
fn start(folder: &Folder) -> Node {
    let node = folder.start();
    let text = "CREATE TABLE t (a int PRIMARY KEY, b int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0)";
    node.connect().batch_execute(text).unwrap();
    node
}

#[test]
fn a_change_waits_for_writers_and_new_writers_wait_for_it() {
    let folder = Folder::hashed();
    let node = start(&folder);
    for change in [
        "ALTER TABLE t ADD COLUMN c int DEFAULT 5",
        "ALTER TABLE t DROP COLUMN c",
        "CREATE INDEX t_b ON t (b)",
        "DROP INDEX t_b",
        "ALTER TABLE t RENAME COLUMN b TO d; ALTER TABLE t RENAME COLUMN d TO b",
        "ALTER TABLE t DROP CONSTRAINT t_pkey",
        "ALTER TABLE t ADD PRIMARY KEY (a)",
    ] {
        let (mut open, mut reader) = (node.connect(), node.connect());
        open.batch_execute("BEGIN; INSERT INTO t (a, b) VALUES (10, 1)").unwrap();
        let changes = begin(&node, node.connect(), change);
        // Also in a transaction of several statements, and on each core.
        let writers = [
            "INSERT INTO t (a, b) VALUES (11, 1), (12, 1), (13, 1), (14, 1)",
            "BEGIN; UPDATE t SET b = b + 1 WHERE a = 1; COMMIT",
        ];
        let waiting: Vec<_> = writers.into_iter().map(|text| begin(&node, node.connect(), text)).collect();
        // Readers do not wait, and who has begun finishes, on all cores.
        assert_eq!(rows(&mut reader, "SELECT count(*) FROM t"), [["4"]], "{change}");
        open.batch_execute("INSERT INTO t (a, b) SELECT n, 1 FROM generate_series(20, 39) AS n").unwrap();
        open.batch_execute("UPDATE t SET b = b + 1 WHERE a = 2; COMMIT").unwrap();
        changes.join().unwrap().0.unwrap_or_else(|error| panic!("{change}: {error:?}"));
        waiting.into_iter().for_each(|writer| writer.join().unwrap().0.unwrap());
        assert_eq!(rows(&mut reader, "SELECT count(*) FROM t WHERE b = 1 AND a >= 10"), [["25"]], "{change}");
        assert_eq!(rows(&mut reader, "SELECT sum(b) FROM t WHERE a < 10"), [["2"]], "{change}");
        reader.batch_execute("DELETE FROM t WHERE a >= 10; UPDATE t SET b = 0").unwrap();
        assert_eq!(waiters(&node), 0);
    }
}

#[test]
fn truncate_and_drop_wait_and_a_writer_that_waited_meets_what_is_left() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut open = node.connect();
    open.batch_execute("BEGIN; UPDATE t SET b = 1 WHERE a = 1").unwrap();
    let truncates = begin(&node, node.connect(), "TRUNCATE t");
    let inserts = begin(&node, node.connect(), "INSERT INTO t VALUES (1, 7)");
    open.batch_execute("COMMIT").unwrap();
    truncates.join().unwrap().0.unwrap();
    inserts.join().unwrap().0.unwrap();
    assert_eq!(rows(&mut open, "SELECT a, b FROM t"), [["1", "7"]]);
    open.batch_execute("BEGIN; INSERT INTO t VALUES (2, 0)").unwrap();
    let drops = begin(&node, node.connect(), "DROP TABLE t");
    let inserts = begin(&node, node.connect(), "INSERT INTO t VALUES (3, 7)");
    open.batch_execute("ROLLBACK").unwrap();
    drops.join().unwrap().0.unwrap();
    assert_eq!(code(&inserts.join().unwrap().0.unwrap_err()), "42P01");
}

#[test]
fn a_wait_for_writers_ends_by_timeout_and_cancel_and_leaves_nothing() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let (mut open, mut client) = (node.connect(), node.connect());
    open.batch_execute("BEGIN; UPDATE t SET b = 1").unwrap();
    let change = "ALTER TABLE t ADD COLUMN c int";
    client.batch_execute("SET lock_timeout = '30ms'").unwrap();
    assert_eq!(state(&mut client, change), "55P03");
    client.batch_execute("SET lock_timeout = 0; SET statement_timeout = '30ms'").unwrap();
    assert_eq!(state(&mut client, change), "57014");
    client.batch_execute("SET statement_timeout = 0").unwrap();
    let token = client.cancel_token();
    let changes = begin(&node, client, change);
    token.cancel_query(postgres::NoTls).unwrap();
    let (done, mut client) = changes.join().unwrap();
    assert_eq!(code(&done.unwrap_err()), "57014");
    // Others write, with the open transaction still there.
    client.batch_execute("INSERT INTO t VALUES (5, 0)").unwrap();
    assert_eq!(waiters(&node), 0);
    // A writer's wait for the change ends as well, and a failed change lets go at once.
    let mut changer = node.connect();
    changer.batch_execute("CREATE TABLE u (a int)").unwrap();
    changer.batch_execute("BEGIN; ALTER TABLE u ADD COLUMN b int").unwrap();
    client.batch_execute("SET lock_timeout = '30ms'").unwrap();
    assert_eq!(state(&mut client, "INSERT INTO u VALUES (1)"), "55P03");
    client.batch_execute("SET lock_timeout = 0").unwrap();
    let inserts = begin(&node, client, "INSERT INTO u VALUES (1)");
    assert_eq!(state(&mut changer, "SELECT 1 / 0"), "22012");
    let (done, mut client) = inserts.join().unwrap();
    done.unwrap();
    changer.batch_execute("ROLLBACK").unwrap();
    open.batch_execute("COMMIT").unwrap();
    assert_eq!(rows(&mut client, "SELECT * FROM u"), [["1"]], "without the column");
    assert_eq!(waiters(&node), 0);
}

#[test]
fn a_circle_of_writers_and_changes_is_a_deadlock() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let (mut one, mut two) = (node.connect(), node.connect());
    one.batch_execute("CREATE TABLE u (a int PRIMARY KEY); INSERT INTO u VALUES (1), (2), (3), (4)").unwrap();
    // Each writes to one table and changes the other one.
    one.batch_execute("BEGIN; INSERT INTO t VALUES (5, 0)").unwrap();
    two.batch_execute("BEGIN; INSERT INTO u VALUES (5)").unwrap();
    let changes = begin(&node, one, "ALTER TABLE u ADD COLUMN b int");
    assert_eq!(state(&mut two, "ALTER TABLE t ADD COLUMN c int"), "40P01");
    let (done, mut one) = changes.join().unwrap();
    done.unwrap();
    one.batch_execute("COMMIT").unwrap();
    two.batch_execute("ROLLBACK").unwrap();
    // A writer waits for a change that waits for it: on another table, and by way of a row.
    two.batch_execute("BEGIN; INSERT INTO t VALUES (6, 0)").unwrap();
    one.batch_execute("BEGIN; DELETE FROM u WHERE a = 1").unwrap();
    let changes = begin(&node, one, "CREATE INDEX ON t (b)");
    assert_eq!(state(&mut two, "DELETE FROM u WHERE a = 1"), "40P01");
    changes.join().unwrap().0.unwrap();
}

#[test]
fn indexes_made_under_load_have_every_row() {
    const CLIENTS: u64 = 3;
    let folder = Folder::hashed();
    let node = start(&folder);
    let (stop, number) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(100)));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let (mut client, stop, number) = (node.connect(), stop.clone(), number.clone());
            spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let a = number.fetch_add(2, Ordering::Relaxed);
                    let text = format!("INSERT INTO t VALUES ({a}, 1)");
                    client.batch_execute(&text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
                    let text =
                        format!("BEGIN; INSERT INTO t VALUES ({}, 1); DELETE FROM t WHERE a = {a}; COMMIT", a + 1);
                    client.batch_execute(&text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
                }
            })
        })
        .collect();
    let mut changer = node.connect();
    for _ in 0..8 {
        let before = number.load(Ordering::Relaxed);
        changer.batch_execute("CREATE INDEX t_b ON t (b)").unwrap();
        while number.load(Ordering::Relaxed) < before + 8 * CLIENTS {
            std::thread::yield_now();
        }
        // Both are of one snapshot.
        let counts = "SELECT (SELECT count(*) FROM t WHERE b = 1), (SELECT count(*) FROM t WHERE b + 0 = 1)";
        let [counts] = &rows(&mut changer, counts)[..] else { panic!("one row") };
        assert_eq!(counts[0], counts[1]);
        changer.batch_execute("DROP INDEX t_b").unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    clients.into_iter().for_each(|client| client.join().unwrap());
    assert_eq!(waiters(&node), 0);
}

/// A node with `t` and `u`, both (a, b) with the rows from (1, 1) to (300, 300).
fn start_two(folder: &Folder) -> Node {
    let node = folder.start();
    let mut client = node.connect();
    for table in ["t", "u"] {
        let text = format!("CREATE TABLE {table} (a int NOT NULL, b int)");
        client.batch_execute(&text).unwrap();
        let text = format!("INSERT INTO {table} SELECT n, n FROM generate_series(1, 300) AS n; ANALYZE {table}");
        client.batch_execute(&text).unwrap();
    }
    node
}

#[test]
fn a_table_with_new_rows_from_the_ground_up_is_not_taken_for_an_empty_one() {
    let folder = Folder::hashed();
    let node = start_two(&folder);
    let (mut open, mut changer) = (node.connect(), node.connect());
    let count = "SELECT count(*) FROM t";
    for change in [
        "ALTER TABLE t ADD PRIMARY KEY (a)",
        "ALTER TABLE t DROP CONSTRAINT t_pkey",
        "DROP TABLE t; CREATE TABLE t (a int, b int); INSERT INTO t SELECT * FROM u",
        "TRUNCATE t; INSERT INTO t SELECT * FROM u",
    ] {
        // Who has read it before can neither read nor write it any more, and what it read elsewhere stays.
        for next in [count, "SELECT a FROM t WHERE a = 1", "INSERT INTO t VALUES (0, 0)", "UPDATE t SET b = 0"] {
            open.batch_execute("BEGIN").unwrap();
            assert_eq!(rows(&mut open, count), [["300"]], "{change}");
            changer.batch_execute(change).unwrap();
            assert_eq!(rows(&mut open, "SELECT count(*) FROM u WHERE b <= 10"), [["10"]], "{change}");
            assert_eq!(state(&mut open, next), "40001", "{change}; {next}");
            open.batch_execute("ROLLBACK").unwrap();
            if change.starts_with("ALTER") {
                break; // it can be made once only
            }
        }
        assert_eq!(rows(&mut open, count), [["300"]], "{change}");
    }
    // Who has not read it goes on as if it had begun later.
    open.batch_execute("BEGIN").unwrap();
    assert_eq!(rows(&mut open, "SELECT b FROM u WHERE a = 5"), [["5"]]);
    changer.batch_execute("TRUNCATE t; INSERT INTO t VALUES (1, 1)").unwrap();
    assert_eq!(rows(&mut open, count), [["1"]]);
    open.batch_execute("INSERT INTO t VALUES (2, 2); COMMIT").unwrap();
    // Its own changes are no news to a transaction.
    open.batch_execute("BEGIN").unwrap();
    assert_eq!(rows(&mut open, count), [["2"]]);
    open.batch_execute("TRUNCATE t").unwrap();
    assert_eq!(rows(&mut open, count), [["0"]]);
    open.batch_execute("ROLLBACK").unwrap();
    assert_eq!(rows(&mut open, count), [["2"]]);
}

#[test]
fn a_snapshot_from_before_an_index_finds_its_rows_without_it() {
    let folder = Folder::hashed();
    let node = start_two(&folder);
    let (mut open, mut changer) = (node.connect(), node.connect());
    let prepared = open.prepare("SELECT a FROM t WHERE b = $1").unwrap();
    open.batch_execute("BEGIN").unwrap();
    assert_eq!(rows(&mut open, "SELECT count(*) FROM t"), [["300"]]);
    changer.batch_execute("CREATE INDEX ON t (b)").unwrap();
    assert_eq!(rows(&mut open, "SELECT a FROM t WHERE b = 5"), [["5"]]);
    assert_eq!(open.query(&prepared, &[&7i32]).unwrap().len(), 1);
    assert_eq!(rows(&mut open, "UPDATE t SET b = -5 WHERE b = 5 RETURNING a"), [["5"]]);
    open.batch_execute("COMMIT").unwrap();
    for client in [&mut open, &mut changer] {
        let plan = rows(client, "EXPLAIN SELECT a FROM t WHERE b = -5").concat().concat();
        assert!(plan.contains("t_b_idx"), "{plan}");
        assert_eq!(rows(client, "SELECT a FROM t WHERE b = -5"), [["5"]]);
    }
}
