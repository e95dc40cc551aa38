//! Row programs that write give the same results, errors and waits as the general plans.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks,
    sql::{rows, state},
};
use postgres::{Client, SimpleQueryMessage};

const SETUP: &str = "DROP TABLE IF EXISTS child, parent, t, c, heap;
    CREATE TABLE t (k int PRIMARY KEY, gone text, n int NOT NULL, price numeric(6, 2), s varchar(5), u int UNIQUE, i int);
    INSERT INTO t SELECT k, 'gone', k, k, nullif('s' || k, 's2'), k, k FROM generate_series(1, 6) k;
    CREATE INDEX ON t (i) INCLUDE (price);
    ALTER TABLE t DROP gone, ADD late text DEFAULT 'late';
    CREATE TABLE c (a text, b bigint, n int NOT NULL CHECK (n BETWEEN 0 AND 9), tag text CHECK (tag ~ '^[a-z]'), PRIMARY KEY (b, a));
    CREATE TABLE heap (id serial, n int CHECK (n > 0), at timestamp DEFAULT now());
    CREATE TABLE parent (a text, b smallint, PRIMARY KEY (b, a));
    INSERT INTO parent VALUES ('a', 1), ('b', 2);
    CREATE TABLE child (id serial PRIMARY KEY, a varchar(3), b bigint, up int REFERENCES child,
        FOREIGN KEY (a, b) REFERENCES parent (a, b) MATCH FULL)";

/// Each has a program. The first word of the expected answer is its row count or SQLSTATE.
const CHANGES: &[(&str, &str)] = &[
    ("UPDATE t SET n = n + 1 WHERE k = 1 RETURNING *", "1"),
    ("UPDATE t SET late = upper(late) || s, n = n * 1000 WHERE k = 1 RETURNING late, n::text", "1"),
    ("UPDATE t SET n = i, i = n, price = price / 3 WHERE k = 1 RETURNING *", "1"),
    ("UPDATE t SET n = 0 WHERE k = 99", "0"),
    ("UPDATE t SET n = 0 WHERE k = 2 AND s <> 'x'", "0"),
    ("UPDATE t SET n = 0 WHERE k = 2 AND n NOT IN (1, length(s))", "0"),
    ("UPDATE t SET s = coalesce(s, 'none') WHERE k = 2 AND (s = 'x' OR s IS DISTINCT FROM late) RETURNING s", "1"),
    ("UPDATE t SET n = CASE WHEN n > 9 THEN n / 0 WHEN s IS NOT NULL THEN -n END WHERE k = 2 RETURNING n", "1"),
    ("UPDATE t SET n = n + 2147483647 WHERE k = 3", "22003"),
    ("UPDATE t SET n = NULL WHERE k = 1", "23502"),
    ("UPDATE t SET s = s || 'long' WHERE k = 3", "22001"),
    ("UPDATE t SET n = 0 WHERE k = 3 RETURNING 1 / n", "22012"),
    ("UPDATE t SET u = 4 WHERE k = 3", "23505"),
    ("UPDATE t SET u = u + 10 WHERE k = 3", "1"),
    ("UPDATE t SET u = 3 WHERE k = 4", "1"),
    ("UPDATE t SET late = repeat(late, 50000) WHERE k = 5", "1"),
    ("DELETE FROM t WHERE k = 5 RETURNING length(late)", "1"),
    ("DELETE FROM t WHERE k = 6 AND n = 0", "0"),
    ("DELETE FROM t WHERE k = 6 RETURNING *", "1"),
    ("INSERT INTO t (k, n, u) VALUES (6, 0, 6) RETURNING *", "1"),
    ("INSERT INTO t (k, n) VALUES (6, 0)", "23505"),
    ("INSERT INTO t (k) VALUES (7)", "23502"),
    ("INSERT INTO t (k, n, u) VALUES (7, 0, 6) ON CONFLICT (k) DO NOTHING", "23505"),
    ("INSERT INTO t (k, n, u) VALUES (6, 0, 60) ON CONFLICT (k) DO UPDATE SET u = excluded.u RETURNING *", "1"),
    ("INSERT INTO c VALUES ('a', 1, 8) ON CONFLICT DO NOTHING RETURNING *", "1"),
    ("INSERT INTO c VALUES ('a', 1, 0) ON CONFLICT DO NOTHING", "0"),
    ("INSERT INTO c VALUES ('a', 1, 10) ON CONFLICT DO NOTHING", "23514"),
    ("INSERT INTO c VALUES ('a', 1) ON CONFLICT DO NOTHING", "23502"),
    ("INSERT INTO c VALUES ('a', 1, 2) ON CONFLICT (a, b) DO UPDATE SET n = c.n + excluded.n", "23514"),
    ("INSERT INTO c VALUES ('a', 1, 2) ON CONFLICT (a, b) DO UPDATE SET n = 0 WHERE c.n < excluded.n", "0"),
    ("UPDATE c SET n = n + 1, tag = a WHERE a = 'a' AND b = 1 RETURNING *", "1"),
    ("UPDATE c SET n = n + 1 WHERE a = 'a' AND b = 1", "23514"),
    ("UPDATE c SET tag = upper(tag) WHERE a = 'a' AND b = 1", "23514"),
    ("INSERT INTO heap (n) VALUES (1) RETURNING id, at = now()", "1"),
    ("INSERT INTO heap (n, at) VALUES (0, NULL)", "23514"),
    ("INSERT INTO heap (n) VALUES (NULL) RETURNING id", "1"),
    ("UPDATE t SET n = n + floor(random()) + 1 WHERE k = 1 RETURNING n, random() < 1", "1"),
    ("UPDATE c SET n = (gen_random_uuid() = gen_random_uuid())::int WHERE a = 'a' AND b = 1 RETURNING n", "1"),
    ("INSERT INTO c VALUES ('a', 1, floor(random())) ON CONFLICT (a, b) DO UPDATE SET n = excluded.n + 2", "1"),
    ("INSERT INTO child (a, b) VALUES ('a', 1) RETURNING *", "1"),
    ("INSERT INTO child (a, b, up) VALUES ('b', 2, 1) RETURNING *", "1"),
    ("INSERT INTO child (up) VALUES (3) RETURNING *", "1"),
    ("INSERT INTO child (a, b) VALUES ('a', 2)", "23503"),
    ("INSERT INTO child (a, b, up) VALUES ('a', 2, 99)", "23503"),
    ("INSERT INTO child (a, b) VALUES ('a', 65537)", "23503"),
    ("INSERT INTO child (a) VALUES ('a')", "23503"),
    ("INSERT INTO child VALUES (1, 'a', 1)", "23505"),
    ("INSERT INTO child VALUES (1, 'a', 2)", "23505"),
    ("INSERT INTO child (a) VALUES (NULL) RETURNING *", "1"),
    ("SELECT s, n + 1 FROM t WHERE k = 1 FOR UPDATE", "1"),
    ("SELECT * FROM t WHERE k = 2 LIMIT 21 FOR KEY SHARE", "1"),
    ("SELECT * FROM t WHERE k = 2 AND n > 0 FOR SHARE NOWAIT", "0"),
    ("SELECT * FROM t WHERE k = 99 FOR NO KEY UPDATE SKIP LOCKED", "0"),
    ("SELECT 1 / n FROM t WHERE k = 6 FOR UPDATE", "22012"),
];

const CONTENTS: &str = "SELECT * FROM t ORDER BY k; SELECT * FROM c; SELECT id, n FROM heap ORDER BY id;
    SELECT i, price FROM t WHERE i = 2000; SELECT k FROM t WHERE u IN (3, 4, 5, 6, 13, 60) ORDER BY k;
    SELECT * FROM child ORDER BY id";

fn connect(node: &Node, programs: &str) -> Client {
    let mut client = node.connect();
    client.batch_execute(&format!("SET distdb.row_programs = {programs}")).unwrap();
    client
}

/// The row count or SQLSTATE, and then all else that the client is told.
fn answer(client: &mut Client, text: &str) -> Vec<String> {
    let show = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => Some(format!("{:?}", Vec::from_iter((0..row.len()).map(|at| row.get(at))))),
        SimpleQueryMessage::CommandComplete(count) => Some(count.to_string()),
        _ => None,
    };
    match client.simple_query(text) {
        Ok(messages) => messages.iter().rev().filter_map(show).collect(),
        Err(error) => vec![error.code().expect("a SQLSTATE").code().into(), format!("{:?}", error.as_db_error())],
    }
}

fn answers(node: &Node, programs: &str, begin: Option<&str>) -> Vec<Vec<String>> {
    let (mut client, mut answers) = (connect(node, programs), Vec::new());
    client.batch_execute(SETUP).unwrap();
    client.batch_execute(begin.unwrap_or_default()).unwrap();
    for (change, expected) in CHANGES {
        if begin.is_some() {
            client.batch_execute("SAVEPOINT s").unwrap();
        } else {
            let plan = rows(&mut client, &format!("EXPLAIN {change}")).concat().concat();
            assert_eq!(plan.contains("Program"), programs == "on", "{change}: {plan}");
        }
        answers.push(answer(&mut client, change));
        assert_eq!(answers[answers.len() - 1][0], *expected, "{programs}, {begin:?}: {change}");
        if begin.is_some() && expected.len() > 1 {
            client.batch_execute("ROLLBACK TO s").unwrap();
        }
    }
    client.batch_execute("COMMIT").unwrap();
    answers.push(answer(&mut client, CONTENTS));
    answers
}

fn compare(node: &Node) {
    let general = answers(node, "off", None);
    for begin in [None, Some("BEGIN"), Some("BEGIN ISOLATION LEVEL READ COMMITTED")] {
        for (answer, general) in answers(node, "on", begin).iter().zip(&general) {
            assert_eq!(answer, general, "{begin:?}");
        }
    }
}

#[test]
fn programs_and_plans_agree_on_one_node() {
    let folder = Folder::hashed();
    compare(&folder.start_encoded());
}

#[test]
fn programs_and_plans_agree_on_one_core() {
    let folder = Folder::hashed();
    compare(&folder.start_with(&["--cores", "1"]).unwrap());
}

#[test]
fn locking_reads_and_new_children_hold_and_await_the_same_locks() {
    const CHILD: &str = "INSERT INTO child (a, b) VALUES ('a', 1)";
    const LOCK: &str = "SELECT n FROM t WHERE k = 1 FOR UPDATE";
    let folder = Folder::hashed();
    let node = folder.start_with(&["--cores", "1"]).unwrap();
    for programs in ["on", "off"] {
        let (mut client, mut holder) = (connect(&node, programs), connect(&node, programs));
        client.batch_execute(SETUP).unwrap();
        for (held, text, expected) in [
            (CHILD, "DELETE FROM parent", "55P03"),
            (CHILD, "SELECT FROM parent FOR NO KEY UPDATE", "2"),
            ("DELETE FROM parent", CHILD, "55P03"),
            ("SELECT FROM parent FOR UPDATE", CHILD, "55P03"),
            ("LOCK parent IN EXCLUSIVE MODE", CHILD, "55P03"),
            ("LOCK parent IN SHARE MODE", CHILD, "1"),
            ("SELECT FROM parent FOR NO KEY UPDATE", CHILD, "1"),
            (LOCK, LOCK, "55P03"),
            (LOCK, "UPDATE t SET n = random() WHERE k = 1", "55P03"),
            (LOCK, "UPDATE t SET n = (SELECT 1) WHERE k = 1 AND n = 7", "0"),
            (LOCK, "SELECT n FROM t WHERE k = 1 FOR SHARE SKIP LOCKED", "0"),
            (LOCK, "SELECT n FROM t WHERE k = 1 AND n = 7 FOR UPDATE", "0"),
            (LOCK, "SELECT n FROM t WHERE k = 1 LIMIT 0 FOR UPDATE", "0"),
        ] {
            holder.batch_execute(&format!("BEGIN; {held}")).unwrap();
            client
                .batch_execute(&format!("SET lock_timeout = {}", if expected == "55P03" { 20 } else { 20_000 }))
                .unwrap();
            assert_eq!(answer(&mut client, text)[0], expected, "{programs}: {text} after {held}");
            holder.batch_execute("ROLLBACK").unwrap();
        }
    }
}

#[test]
fn an_insert_skips_foreign_keys_only_while_they_are_disabled() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(SETUP).unwrap();
    let orphan = client.prepare("INSERT INTO child (a, b) VALUES ('z', 9)").unwrap();
    for (disable, enable) in [
        ("SET session_replication_role = replica", "RESET session_replication_role"),
        ("ALTER TABLE child DISABLE TRIGGER ALL", "ALTER TABLE child ENABLE TRIGGER ALL"),
    ] {
        client.batch_execute(disable).unwrap();
        assert_eq!(client.execute(&orphan, &[]).expect(disable), 1);
        client.batch_execute(enable).unwrap();
        assert_eq!(locks::code(&client.execute(&orphan, &[]).expect_err(enable)), "23503");
    }
}

#[test]
fn a_change_that_waits_for_its_row_reads_the_clock_afterwards() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut holder = node.connect();
    holder
        .batch_execute("CREATE TABLE t (k int PRIMARY KEY, at timestamptz CHECK (at > 'epoch'), was timestamptz)")
        .unwrap();
    holder.batch_execute("INSERT INTO t VALUES (1)").unwrap();
    for change in [
        "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET at = clock_timestamp()",
        "UPDATE t SET at = clock_timestamp() WHERE k = 1",
    ] {
        holder.batch_execute("BEGIN; UPDATE t SET at = NULL").unwrap();
        let waiting = locks::begin(&node, node.connect(), change);
        holder.batch_execute("UPDATE t SET was = clock_timestamp(); COMMIT").unwrap();
        waiting.join().unwrap().0.unwrap();
        assert_eq!(rows(&mut holder, "SELECT at >= was FROM t"), [["t"]], "{change}");
    }
}

#[test]
fn programs_and_plans_agree_on_three_nodes() {
    let plan = Plan::new();
    compare(&start_all(&plan)[1]);
}

#[test]
fn an_insert_whose_side_effect_fails_is_not_committed() {
    let folder = Folder::hashed();
    let node = folder.start_encoded();
    node.connect().batch_execute("CREATE TABLE t (k int PRIMARY KEY, s text)").unwrap();
    for programs in ["on", "off"] {
        let mut client = connect(&node, programs);
        for clause in ["", "RETURNING k", "ON CONFLICT DO NOTHING"] {
            let insert = |role| format!("INSERT INTO t VALUES (1, set_config('role', '{role}', false)) {clause}");
            assert_eq!(state(&mut client, &insert("nobody")), "22023");
            assert_eq!(answer(&mut client, "DELETE FROM t"), ["0"], "{programs}: {clause}");
            client.batch_execute(&insert("none")).unwrap();
            assert_eq!(answer(&mut client, "DELETE FROM t"), ["1"], "{programs}: {clause}");
        }
    }
}

#[test]
fn an_insert_is_planned_again_if_its_index_is_dropped_meanwhile() {
    let folder = Folder::hashed();
    let node = folder.start_encoded();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (k int PRIMARY KEY, s text); CREATE UNIQUE INDEX i ON t (s)").unwrap();
    client.batch_execute("SELECT pg_advisory_lock(1)").unwrap();
    let insert = "INSERT INTO t VALUES (1, pg_advisory_xact_lock(1)::text)";
    let mut writer = node.connect();
    let inserting = std::thread::spawn(move || writer.batch_execute(insert));
    while rows(&mut client, "SELECT 1 FROM pg_locks WHERE NOT granted").is_empty() {
        assert!(!inserting.is_finished(), "the insert did not wait");
    }
    client.batch_execute("BEGIN; DROP INDEX i; COMMIT; SELECT pg_advisory_unlock(1)").unwrap();
    inserting.join().unwrap().unwrap();
    assert_eq!(answer(&mut client, "DELETE FROM t"), ["1"]);
}

/// A pipeline whose batch ends early releases its tables and takes them again in the same way.
#[test]
fn a_writer_that_takes_its_table_again_does_not_deadlock_with_a_table_lock() {
    let folder = Folder::hashed();
    let node = folder.start_encoded();
    let mut client = node.connect();
    let table = "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(0, 39), 0";
    client.batch_execute(table).unwrap();
    for key in 0..40 {
        let update = format!("UPDATE t SET v = v + 1 WHERE k = {key}");
        client.batch_execute(&format!("BEGIN; SAVEPOINT s; {update}")).unwrap();
        let mut locker = node.connect();
        let locking = std::thread::spawn(move || locker.batch_execute("BEGIN; LOCK t; COMMIT"));
        // The pauses only make the race likely.
        client.batch_execute("SELECT pg_sleep(0.02)").unwrap();
        let again = format!("ROLLBACK TO s; {update}; SELECT pg_sleep(0.01); UPDATE t SET v = v + 1; COMMIT");
        client.batch_execute(&again).unwrap();
        locking.join().unwrap().unwrap();
    }
    assert_eq!(answer(&mut client, "DELETE FROM t WHERE v = 41"), ["40"]);
}

#[test]
fn programs_wait_for_the_same_locks_and_commit_no_earlier() {
    let folder = Folder::hashed();
    let node = folder.start();
    for programs in ["on", "off"] {
        let (mut client, mut holder) = (connect(&node, programs), connect(&node, programs));
        client.batch_execute(&format!("{SETUP}; INSERT INTO c VALUES ('a', 1, 9)")).unwrap();
        let before = answer(&mut client, CONTENTS);
        for change in ["UPDATE t SET n = 0 WHERE k = 1", "INSERT INTO c VALUES ('b', 1, 1)"] {
            assert_eq!(state(&mut client, &format!("{change}; SELECT 1 / 0")), "22012");
            assert_eq!(state(&mut client, &format!("DO $$ BEGIN {change}; RAISE 'no'; END $$")), "P0001");
        }
        assert_eq!(answer(&mut client, CONTENTS), before);

        holder.batch_execute("BEGIN; UPDATE t SET n = 0 WHERE k = 1; SELECT * FROM c FOR UPDATE").unwrap();
        client.batch_execute("SET lock_timeout = 20").unwrap();
        for (change, expected) in [
            ("UPDATE t SET n = 5 WHERE k = 1", "55P03"),
            ("DELETE FROM t WHERE k = 1", "55P03"),
            ("UPDATE c SET n = 0 WHERE a = 'a' AND b = 1", "55P03"),
            ("UPDATE c SET n = 0 WHERE a = 'a' AND b = 1 AND n = 1", "0"),
            ("INSERT INTO c VALUES ('a', 1, 0) ON CONFLICT (a, b) DO UPDATE SET n = 0 WHERE c.n = 1", "55P03"),
        ] {
            assert_eq!(answer(&mut client, change)[0], expected, "{programs}: {change}");
        }
        holder.batch_execute("ROLLBACK").unwrap();
    }
}
