//! Concurrent schema changes. Those of unrelated objects do not wait for each other. One that conflicts waits, and then has the
//! result that it would have had after the other.

use crate::{
    cluster::{NODES, Plan, ask, start_all},
    harness::{Folder, Node},
    membership::{is_at_rest, wait_until},
    objects::value,
    partitions::eventually,
};
use postgres::{Client, NoTls};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::{JoinHandle, spawn},
};

/// The name `n` is free for every kind of object.
const RESET: &str = "DROP SCHEMA IF EXISTS s, vacant, n CASCADE; DROP ROLE IF EXISTS a, b, c, d, n;
    CREATE ROLE a; CREATE ROLE b; CREATE ROLE c; CREATE ROLE d;
    CREATE SCHEMA s; CREATE SCHEMA vacant; GRANT ALL ON SCHEMA s TO PUBLIC;
    CREATE TABLE t (k int); CREATE TABLE u (k int); CREATE VIEW v AS SELECT 1 AS k;
    CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN small AS int; CREATE SEQUENCE counter;
    CREATE FUNCTION f() RETURNS int RETURN 1";
/// The blocker stays open until the statement has ended, so a statement that must not wait fails after any timeout.
const SETTINGS: &str = "SET search_path = s; SET lock_timeout = '60s'";

fn connect(nodes: &[Node], number: usize) -> Client {
    let mut client = nodes[number % nodes.len()].connect();
    run(&mut client, SETTINGS);
    client
}

pub fn run(client: &mut Client, sql: &str) {
    client.batch_execute(sql).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

/// Runs a case on new objects, with two sessions that are on different nodes if there are several.
pub fn with_sessions(nodes: &[Node], case: impl Fn(&mut Client, &mut Client)) {
    let attempt = || {
        let (one, two) = (&mut connect(nodes, 0), &mut connect(nodes, 1));
        run(one, RESET);
        case(one, two);
    };
    if let Err(panic) = catch_unwind(AssertUnwindSafe(attempt)) {
        // A change of leaders fails the transactions that hold locks.
        assert!(nodes.len() > 1 && panic.downcast_ref::<String>().is_some_and(|text| text.contains("40001")));
        attempt();
    }
}

/// Starts a script in a new session, and returns once it waits for a lock. The thread returns its value or SQLSTATE.
pub fn blocked(nodes: &[Node], observer: &mut Client, sql: &'static str) -> JoinHandle<String> {
    let mut client = connect(nodes, 1);
    let waits = format!("SELECT cardinality(pg_blocking_pids({})) > 0", value(&mut client, "SELECT pg_backend_pid()"));
    let running = spawn(move || value(&mut client, sql));
    eventually(sql, || running.is_finished() || value(observer, &waits) == "t");
    assert!(!running.is_finished(), "{sql} ended without a wait: {:?}", running.join());
    running
}

fn unrelated_changes_do_not_wait(nodes: &[Node]) {
    run(&mut connect(nodes, 0), "CREATE DATABASE elsewhere");
    for held in [
        "CREATE TABLE n (k mood DEFAULT 'sad', i int DEFAULT f())",
        "CREATE TABLE n AS SELECT 1 AS k",
        "TRUNCATE t",
        "REFRESH MATERIALIZED VIEW held",
        "SET LOCAL ROLE a; ALTER ROLE a PASSWORD 'secret'; RESET ROLE",
    ] {
        with_sessions(nodes, |one, two| {
            run(two, "CREATE MATERIALIZED VIEW held AS SELECT 1; CREATE MATERIALIZED VIEW m AS SELECT 1");
            run(two, "GRANT SELECT ON u TO a");
            run(one, &format!("BEGIN; {held}"));
            for sql in [
                "ALTER TABLE u ADD x int; TRUNCATE u; INSERT INTO u VALUES (1, 1); ANALYZE u",
                "CREATE TABLE other (k mood, i int DEFAULT f()); REFRESH MATERIALIZED VIEW m",
                "REVOKE SELECT ON u FROM a; ALTER ROLE b NOLOGIN; CREATE ROLE n",
            ] {
                assert_eq!(value(two, sql), "", "{sql} during {held}");
            }
            let door = nodes[nodes.len() - 1].door.replace("dbname=distdb", "dbname=elsewhere");
            let create = "SET lock_timeout = '60s'; DROP TABLE IF EXISTS n; CREATE TABLE n (k int)";
            run(&mut Client::connect(&door, NoTls).unwrap(), create);
            run(one, "INSERT INTO u VALUES (2, 2); COMMIT");
            let kept =
                "SELECT sum(x) FROM u WHERE NOT has_table_privilege('a', 'u', 'SELECT') AND NOT EXISTS (TABLE other)";
            assert_eq!(value(two, kept), "3", "{held}");
        });
    }
}

/// The settings of all databases are stored in one row.
fn settings_of_different_databases_are_merged(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "BEGIN; ALTER DATABASE postgres SET work_mem = '5MB'");
        run(two, "ALTER DATABASE distdb SET work_mem = '6MB'");
        run(one, "COMMIT");
        let stored = "SELECT string_agg(setconfig[1], ' ' ORDER BY setconfig[1]) FROM pg_db_role_setting";
        assert_eq!(value(two, stored), "work_mem=5MB work_mem=6MB");
    });
}

fn a_running_query_of_a_change_blocks_no_other_change(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "SELECT pg_advisory_lock(1)");
        let slow = blocked(nodes, two, "CREATE TABLE n AS SELECT pg_advisory_xact_lock(1)::text, 7 AS k");
        run(two, "CREATE TABLE other AS SELECT 8 AS k");
        run(one, "SELECT pg_advisory_unlock(1)");
        assert_eq!(slow.join().unwrap(), "");
        assert_eq!(value(two, "SELECT sum(n.k + other.k) FROM n, other"), "15");
    });
}

/// An open change, a script that waits for it, and the script's value or SQLSTATE after the first has committed.
const CONFLICTS: &[(&str, &str, &str)] = &[
    ("CREATE TABLE n (k int)", "CREATE TABLE n (k int)", "42P07"),
    ("CREATE TABLE n (k int)", "CREATE INDEX n ON t (k)", "42P07"),
    ("CREATE TABLE n (k int)", "CREATE TYPE n AS ENUM ()", "42710"),
    ("ALTER TABLE t RENAME TO n", "CREATE SEQUENCE n", "42P07"),
    ("CREATE TABLE n AS SELECT 7", "CREATE TABLE IF NOT EXISTS n (k int); TABLE n", "7"),
    ("CREATE TABLE n AS SELECT 7", "CREATE TABLE IF NOT EXISTS n AS SELECT 8; TABLE n", "7"),
    ("CREATE TABLE n AS SELECT 7", "DO 'BEGIN CREATE TABLE IF NOT EXISTS n (k int); END'; TABLE n", "7"),
    ("CREATE SEQUENCE t_k_idx", "CREATE INDEX ON t (k); SELECT 't_k_idx1'::regclass", "t_k_idx1"),
    ("CREATE SCHEMA n", "CREATE SCHEMA n", "42P06"),
    ("CREATE ROLE n", "CREATE ROLE n", "42710"),
    ("CREATE FUNCTION n() RETURNS int RETURN 1", "CREATE FUNCTION n() RETURNS int RETURN 2", "42723"),
    ("CREATE TABLE vacant.n (k int)", "DROP SCHEMA vacant", "2BP01"),
    (
        "CREATE TABLE vacant.n (k int)",
        "DROP SCHEMA vacant CASCADE; SELECT count(*) FROM pg_class WHERE relname = 'n'",
        "0",
    ),
    ("DROP SCHEMA vacant", "CREATE TABLE vacant.n (k int)", "3F000"),
    ("CREATE TABLE n (k mood[])", "DROP TYPE mood", "2BP01"),
    ("DROP TYPE mood", "ALTER TABLE t ADD m mood", "42704"),
    ("CREATE VIEW n AS SELECT f()", "DROP FUNCTION f", "2BP01"),
    ("DROP FUNCTION f", "CREATE TABLE n (k int DEFAULT f())", "42883"),
    ("CREATE TABLE n (k int DEFAULT nextval('counter'))", "DROP SEQUENCE counter", "2BP01"),
    (
        "CREATE FUNCTION g(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1 * f()'; INSERT INTO t VALUES (1), (2);
            COMMIT; BEGIN; CREATE UNIQUE INDEX ON t (g(k))",
        "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 0",
        "23505",
    ),
    ("CREATE VIEW n AS TABLE v", "DROP VIEW v", "2BP01"),
    ("CREATE VIEW n AS SELECT k FROM t", "ALTER TABLE t DROP k", "2BP01"),
    ("CREATE VIEW n AS SELECT k FROM t", "ALTER TABLE t ALTER k TYPE text", "0A000"),
    ("ALTER TABLE t DROP k", "CREATE VIEW n AS SELECT k FROM t", "42703"),
    ("CREATE TABLE n (k small); INSERT INTO n VALUES (9)", "ALTER DOMAIN small ADD CHECK (VALUE < 5)", "23514"),
    ("GRANT SELECT ON t TO a", "DROP ROLE a", "2BP01"),
    ("SET LOCAL ROLE a; CREATE TABLE n (k int)", "DROP ROLE a", "2BP01"),
    ("DROP ROLE a", "GRANT SELECT ON t TO a", "42704"),
    ("DROP ROLE a", "GRANT a TO b", "42704"),
    (
        "GRANT SELECT ON t TO a",
        "GRANT SELECT ON t TO b; SELECT has_table_privilege('a', 't', 'SELECT') AND has_table_privilege('b', 't', 'SELECT')",
        "t",
    ),
    (
        "ALTER TYPE mood ADD VALUE 'calm'",
        "ALTER TYPE mood ADD VALUE 'glad'; SELECT count(*) FROM pg_enum WHERE enumtypid = 'mood'::regtype",
        "3",
    ),
    ("GRANT a TO b", "GRANT b TO a", "0LP01"),
    // The two open grants have no role in common.
    ("GRANT b TO c; GRANT d TO a; COMMIT; BEGIN; GRANT a TO b", "GRANT c TO d", "0LP01"),
];

fn conflicting_changes_wait(nodes: &[Node]) {
    for &(held, waiting, expected) in CONFLICTS {
        with_sessions(nodes, |one, two| {
            run(one, &format!("BEGIN; {held}"));
            let running = blocked(nodes, two, waiting);
            run(one, "COMMIT");
            assert_eq!(running.join().unwrap(), expected, "{waiting} after {held}");
        });
    }
}

fn a_wait_ends_with_a_timeout_or_a_deadlock(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "BEGIN; CREATE TABLE n (k int)");
        assert_eq!(value(two, "SET LOCAL lock_timeout = '50ms'; CREATE TABLE n (k int)"), "55P03");
        let running = blocked(nodes, two, "CREATE TABLE other (k int); CREATE TABLE n (k int)");
        let mut states = [value(one, "CREATE TABLE other (k int); COMMIT"), running.join().unwrap()];
        states.sort();
        assert_eq!(states, ["", "40P01"]);
        assert_eq!(value(two, "SELECT count(*) FROM n, other"), "0");
    });
}

fn a_rollback_releases_the_locks_since_its_savepoint(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE TABLE early AS SELECT 'sad'::mood");
        run(one, "SAVEPOINT p; CREATE TABLE n AS SELECT 1 AS k, 'sad'::mood; DROP FUNCTION f");
        run(two, "CREATE TABLE other AS SELECT 2 AS k");
        assert_eq!(value(one, "TABLE other"), "2");
        let creating = blocked(nodes, two, "CREATE TABLE n AS SELECT 3 AS k");
        run(one, "ROLLBACK TO p");
        assert_eq!(creating.join().unwrap(), "");
        let dropping = blocked(nodes, two, "DROP TYPE mood");
        run(one, "CREATE TABLE late AS SELECT f() + other.k + n.k AS k FROM other, n; COMMIT");
        assert_eq!(dropping.join().unwrap(), "2BP01");
        assert_eq!(value(two, "SELECT sum(late.k) FROM early, late, other, n"), "6");
    });
}

fn temporary_objects_survive_the_commits_of_others(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "BEGIN; CREATE TEMP TABLE own AS SELECT 1 AS k; CREATE TABLE n AS TABLE own");
        run(two, "BEGIN; CREATE TABLE other (k int); CREATE TEMP TABLE own AS SELECT 2 AS k; COMMIT");
        run(one, "CREATE TEMP VIEW above AS TABLE own");
        run(two, "DROP TABLE other");
        run(one, "COMMIT");
        assert_eq!([value(one, "TABLE above"), value(two, "TABLE own"), value(two, "TABLE n")], ["1", "2", "1"]);
        assert_eq!([value(one, "TABLE other"), value(two, "TABLE above")], ["42P01"; 2]);
    });
}

fn an_open_change_sees_the_commits_of_others(nodes: &[Node]) {
    for (change, expected) in [
        ("REVOKE SELECT ON t FROM b", "42501"),
        ("REVOKE b FROM a", "42501"),
        ("REVOKE USAGE ON SCHEMA s FROM PUBLIC", "42501"),
        ("REVOKE EXECUTE ON FUNCTION f FROM PUBLIC", "42501"),
        ("CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 2", "2"),
    ] {
        with_sessions(nodes, |one, two| {
            let query = "SELECT count(*) + s.f() FROM s.t";
            run(two, "GRANT SELECT ON t TO b; GRANT b TO a");
            run(one, "SET ROLE a; BEGIN; CREATE VIEW n AS SELECT k FROM t");
            assert_eq!(value(one, query), "1");
            run(two, change);
            assert_eq!(value(one, query), expected, "{change}");
        });
    }
}

fn the_rows_of_an_open_change_survive_compaction(nodes: &[Node]) {
    with_sessions(nodes, |one, two| {
        run(one, "BEGIN; CREATE TABLE n AS SELECT k, repeat('x', 2000) FROM generate_series(1, 3000) k");
        for sql in ["CREATE TABLE other AS SELECT 1 AS k", "TRUNCATE other", "VACUUM"] {
            run(two, sql);
        }
        run(one, "COMMIT");
        run(two, "VACUUM");
        assert_eq!([value(two, "SELECT count(*) FROM n"), value(two, "SELECT count(*) FROM other")], ["3000", "0"]);
    });
}

const PARTS: [fn(&[Node]); 9] = [
    settings_of_different_databases_are_merged,
    unrelated_changes_do_not_wait,
    a_running_query_of_a_change_blocks_no_other_change,
    a_wait_ends_with_a_timeout_or_a_deadlock,
    a_rollback_releases_the_locks_since_its_savepoint,
    temporary_objects_survive_the_commits_of_others,
    an_open_change_sees_the_commits_of_others,
    the_rows_of_an_open_change_survive_compaction,
    conflicting_changes_wait,
];

#[test]
fn schema_changes_lock_objects_on_one_node() {
    let folder = Folder::hashed();
    let nodes = [folder.start()];
    PARTS.iter().for_each(|part| part(&nodes));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn schema_changes_lock_objects_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    wait_until(&nodes[0], "balancing", is_at_rest);
    PARTS.iter().for_each(|part| part(&nodes));
}

/// Each node is killed in turn, so the system tablet loses its leader, and with it the locks.
#[test]
fn a_failover_lets_only_one_of_two_conflicting_changes_commit() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    for victim in 0..NODES {
        let [mut lost, mut open, mut rival] = [0, 1, 2].map(|step| nodes[(victim + step) % NODES].connect());
        let (orphaned, contested) = (format!("orphaned{victim}"), format!("contested{victim}"));
        ask(&mut lost, |it| it.batch_execute(&format!("ROLLBACK; BEGIN; CREATE TABLE {orphaned} AS SELECT 1 AS k")));
        // A view has no rows, whose loss would fail the commit anyway.
        ask(&mut open, |it| it.batch_execute(&format!("ROLLBACK; BEGIN; CREATE VIEW {contested} AS SELECT 1")));
        nodes.remove(victim).kill();
        ask(&mut rival, |it| it.batch_execute(&format!("CREATE TABLE IF NOT EXISTS {orphaned} AS SELECT 2 AS k")));
        let second =
            value(&mut rival, &format!("SET LOCAL lock_timeout = '500ms'; CREATE VIEW {contested} AS SELECT 2"));
        let first = value(&mut open, "COMMIT");
        nodes.insert(victim, plan.start(victim).join().expect("the node comes back"));
        let reader = &mut nodes[victim].connect();
        let mut read = |name: &str| ask(reader, |it| it.query_one(&format!("TABLE {name}"), &[])).get::<_, i32>(0);
        assert_eq!(read(&orphaned), 2);
        for (state, number) in [(first, 1), (second, 2)] {
            match state.as_str() {
                "" => assert_eq!(read(&contested), number),
                state => assert!(["40001", "40003", "55P03"].contains(&state), "{state}"),
            }
        }
    }
}
