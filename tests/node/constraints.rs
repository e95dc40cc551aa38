//! Constraints under concurrency, in COPY, and the fields of their errors.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    sql::{rows, state},
};
use postgres::{Client, Error};
use std::{io::Write, thread};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const TABLES: &str = "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE, note text);
    CREATE TABLE child (id serial PRIMARY KEY, parent int REFERENCES parent, code int REFERENCES parent (code));
    CREATE TABLE heir (parent int REFERENCES parent ON DELETE CASCADE);
    CREATE TABLE ward (parent int REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    CREATE TABLE seat (place int UNIQUE DEFERRABLE INITIALLY DEFERRED)";

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// The SQLSTATE of a statement that has to wait for a lock, if it may not wait long.
fn state_without_waiting(client: &mut Client, text: &str) -> String {
    state(client, &format!("SET LOCAL lock_timeout = 50; {text}"))
}

/// What one transaction has begun keeps another from breaking a foreign key, and from nothing else.
fn check_locks(first: &mut Client, second: &mut Client) {
    run(first, "INSERT INTO parent VALUES (1, 1), (2, 2); COMMIT; BEGIN; INSERT INTO child VALUES (DEFAULT, 1, 2)");
    run(second, "SET lock_timeout = '60s'; INSERT INTO child VALUES (DEFAULT, 1, 2); UPDATE parent SET note = 'free'");
    run(second, "DELETE FROM child");
    for text in [
        "DELETE FROM parent WHERE id = 1",
        "UPDATE parent SET id = 3 WHERE id = 1",
        "UPDATE parent SET code = 3 WHERE id = 2",
    ] {
        assert_eq!(state_without_waiting(second, text), "55P03", "{text}");
    }
    run(first, "ROLLBACK; BEGIN; DELETE FROM parent");
    assert_eq!(state_without_waiting(second, "INSERT INTO child VALUES (DEFAULT, 1)"), "55P03");
    run(first, "COMMIT");
}

/// The snapshot of `late` is older than the other side's commit.
fn check_old_snapshots(late: &mut Client, other: &mut Client, level: &str) {
    let begin = format!("BEGIN ISOLATION LEVEL {level}; SELECT count(*) FROM parent, child, heir");
    let refused = |late: &mut Client, text: &str| {
        let state = state(late, text);
        assert!(state == "23503" || state == "40001" && level != "READ COMMITTED", "{level}: {text}: {state}");
        run(late, "ROLLBACK");
    };
    run(other, "INSERT INTO parent VALUES (1), (2), (3)");
    run(late, &begin);
    run(other, "INSERT INTO child VALUES (DEFAULT, 1)");
    refused(late, "DELETE FROM parent WHERE id = 1");
    run(late, &begin);
    run(other, "DELETE FROM parent WHERE id = 2");
    refused(late, "INSERT INTO child VALUES (DEFAULT, 2)");
    run(late, &begin);
    run(other, "INSERT INTO heir VALUES (3)");
    if late.batch_execute("DELETE FROM parent WHERE id = 3; COMMIT").is_err() {
        assert_ne!(level, "READ COMMITTED");
        run(late, "ROLLBACK; DELETE FROM parent WHERE id = 3");
    }
    assert_eq!(rows(other, "SELECT count(*) FROM heir"), [["0"]], "{level}");
    run(other, "DELETE FROM child; DELETE FROM parent");
}

/// A commit that has waited for the delete of a parent reports the violation, not a conflict.
fn check_waiting_commit(node: &Node, deleting: &mut Client) {
    let mut client = node.connect();
    run(deleting, "INSERT INTO parent VALUES (1); COMMIT; BEGIN; DELETE FROM parent");
    run(&mut client, "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO ward VALUES (1)");
    let committing = thread::spawn(move || state(&mut client, "COMMIT"));
    while rows(deleting, "SELECT FROM pg_locks WHERE NOT granted").is_empty() {
        assert!(!committing.is_finished(), "the commit did not wait");
    }
    run(deleting, "COMMIT");
    assert_eq!(committing.join().unwrap(), "23503");
}

/// Of transactions that write the same deferred unique value and commit together, one succeeds.
fn check_deferred_unique(nodes: &[&Node]) {
    let mut clients: Vec<Client> = nodes.iter().cycle().take(3).map(|node| node.connect()).collect();
    for place in 0..10 {
        clients.iter_mut().for_each(|client| run(client, &format!("BEGIN; INSERT INTO seat VALUES ({place})")));
        let results: Vec<Result<(), Error>> = thread::scope(|scope| {
            let commits: Vec<_> =
                clients.iter_mut().map(|client| scope.spawn(|| client.batch_execute("COMMIT"))).collect();
            commits.into_iter().map(|commit| commit.join().unwrap()).collect()
        });
        let failures = results.iter().filter_map(|result| result.as_ref().err()?.code());
        assert_eq!(failures.map(|state| state.code()).collect::<Vec<_>>(), ["23505", "23505"]);
    }
    assert_eq!(rows(&mut clients[0], "SELECT count(*), count(DISTINCT place) FROM seat"), [["10", "10"]]);
}

fn copy(client: &mut Client, statement: &str, data: &str) -> Result<u64, Error> {
    let mut writer = client.copy_in(statement)?;
    writer.write_all(data.as_bytes()).unwrap();
    writer.finish()
}

fn check_copy_and_error_fields(client: &mut Client) {
    run(
        client,
        "CREATE SCHEMA shop; INSERT INTO parent VALUES (1);
         CREATE TABLE shop.plain (id serial PRIMARY KEY, n int NOT NULL);
         CREATE TABLE shop.line (id int GENERATED ALWAYS AS IDENTITY, parent int REFERENCES parent,
             n int NOT NULL UNIQUE CONSTRAINT positive CHECK (n > 0), twice int GENERATED ALWAYS AS (2 * n) STORED)",
    );
    let numbers = |prefix: &str| (1..=3000).map(|n| format!("{prefix}{n}\n")).collect::<String>();
    assert_eq!(copy(client, "COPY shop.plain (n) FROM STDIN", &numbers("")).unwrap(), 3000);
    assert_eq!(rows(client, "SELECT count(*) FROM shop.plain WHERE id = n"), [["3000"]]);
    assert_eq!(copy(client, "COPY shop.line (parent, n) FROM STDIN WHERE n % 2 = 0", &numbers("1\t")).unwrap(), 1500);
    assert_eq!(copy(client, "COPY shop.line FROM STDIN", "0\t\\N\t1\n").unwrap(), 1);
    for (data, code, constraint, column, line) in [
        ("1\t3\n1\t-1\n", "23514", Some("positive"), None, Some("COPY line, line 2")),
        ("1\t3\n1\t\\N\n", "23502", None, Some("n"), Some("COPY line, line 2")),
        ("1\t3\n1\t2\n", "23505", Some("line_n_key"), None, Some("COPY line, line 2")),
        ("1\t3\n9\t5\n", "23503", Some("line_parent_fkey"), None, None),
    ] {
        let error = copy(client, "COPY shop.line (parent, n) FROM STDIN", data).unwrap_err();
        let error = error.as_db_error().unwrap();
        assert_eq!((error.code().code(), error.schema(), error.table()), (code, Some("shop"), Some("line")));
        assert_eq!((error.constraint(), error.column(), error.where_()), (constraint, column, line));
    }
    assert_eq!(
        rows(client, "SELECT count(*), count(*) FILTER (WHERE twice = 2 * n) FROM shop.line"),
        [["1501", "1501"]]
    );
    let error = client.batch_execute("UPDATE shop.plain SET n = NULL").unwrap_err();
    assert_eq!(error.as_db_error().unwrap().schema(), Some("shop"));
}

fn check_all(nodes: &[&Node]) {
    let (mut first, mut second) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    run(&mut first, TABLES);
    check_locks(&mut first, &mut second);
    for level in LEVELS {
        check_old_snapshots(&mut first, &mut second, level);
    }
    check_waiting_commit(nodes[0], &mut second);
    check_deferred_unique(nodes);
    check_copy_and_error_fields(&mut second);
}

#[test]
fn constraints_hold_on_one_node() {
    let folder = Folder::hashed();
    check_all(&[&folder.start()]);
}

#[test]
fn constraints_hold_across_nodes() {
    let plan = Plan::new();
    check_all(&start_all(&plan).iter().collect::<Vec<_>>());
}

/// The trigger that docs/schema.md gives in place of an exclusion constraint.
fn manual_trigger() -> &'static str {
    let section = include_str!("../../docs/schema.md").split_once("## Rows that must not overlap").unwrap().1;
    section.split("```").nth(1).unwrap().trim_start_matches("sql")
}

/// Both ways that the hints name keep two open transactions from booking the same hours.
fn check_overlaps(nodes: &[&Node]) {
    const BOOK: &str = "INSERT INTO booking VALUES (1, '2027-05-01 10:00', '2027-05-01 12:00')";
    let (mut first, mut second) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    for refused in ["EXCLUDE USING gist (a WITH =, b WITH &&)", "PRIMARY KEY (a, b WITHOUT OVERLAPS)"] {
        let error = first.batch_execute(&format!("CREATE TABLE stay (a int, b int[], {refused})")).unwrap_err();
        let hint = error.as_db_error().unwrap().hint().unwrap();
        assert!(
            ["SERIALIZABLE", "READ COMMITTED", "pg_advisory_xact_lock"].iter().all(|it| hint.contains(it)),
            "{hint}"
        );
    }
    run(&mut first, manual_trigger());
    assert_eq!(state(&mut first, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {BOOK}")), "P0001");
    run(&mut first, "ROLLBACK");

    run(&mut first, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {BOOK}"));
    run(&mut second, "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT count(*) FROM booking");
    let late = thread::spawn(move || (state(&mut second, BOOK), second));
    let mut observer = nodes[nodes.len() - 1].connect();
    let waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    while rows(&mut observer, waiting).is_empty() {
        assert!(!late.is_finished(), "the second booking did not wait");
    }
    run(&mut first, "COMMIT");
    let (refusal, mut second) = late.join().unwrap();
    assert_eq!(refusal, "23P01");
    run(&mut second, "ROLLBACK");
    assert_eq!(rows(&mut first, "DELETE FROM booking RETURNING room"), [["1"]]);

    // The same check without its lock.
    let body = &rows(&mut first, "SELECT prosrc FROM pg_proc WHERE proname = 'refuse_overlap'")[0][0];
    let check = &body[body.find("IF EXISTS").unwrap()..];
    let replace =
        format!("CREATE OR REPLACE FUNCTION refuse_overlap() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {check}$$");
    run(&mut first, &replace);
    run(&mut first, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {BOOK}"));
    run(&mut second, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {BOOK}"));
    run(&mut first, "COMMIT");
    assert_eq!(state(&mut second, "COMMIT"), "40001");
    assert_eq!(rows(&mut first, "SELECT count(*) FROM booking"), [["1"]]);
}

#[test]
fn a_trigger_keeps_bookings_apart_on_one_node() {
    let folder = Folder::new();
    check_overlaps(&[&folder.start()]);
}

#[test]
fn a_trigger_keeps_bookings_apart_across_nodes() {
    let plan = Plan::new();
    check_overlaps(&start_all(&plan).iter().collect::<Vec<_>>());
}
