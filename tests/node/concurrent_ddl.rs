//! What other transactions commit while a DDL statement runs, and changes of owners beside open schema changes.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    membership::{is_at_rest, wait_until},
    schema_locks::{blocked, run, with_sessions},
};

const SETUP: &str = "ALTER TABLE t ADD m mood; CREATE INDEX i ON t (k); INSERT INTO t VALUES (1);
    GRANT ALL ON t, v, counter TO b; GRANT b TO a; ALTER ROLE a CREATEROLE";

/// The rest of a function that has paused in CREATE TABLE AS, what is committed meanwhile, and the value or SQLSTATE.
const CHANGES: &[(&str, &str, &str)] = &[
    ("RETURN (SELECT max(k) FROM t)", "REVOKE SELECT ON t FROM b", "42501"),
    ("RETURN (SELECT max(k) FROM t)", "REVOKE b FROM a", "42501"),
    ("ALTER ROLE c LOGIN; RETURN 1", "ALTER ROLE a NOCREATEROLE", "42501"),
    ("RETURN (SELECT count(*) FROM t WHERE k = 7)", "DROP INDEX i; INSERT INTO t VALUES (7)", "1"),
    ("RETURN (SELECT max(k) FROM t)", "TRUNCATE t; INSERT INTO t VALUES (7)", "7"),
    ("INSERT INTO t VALUES (7); RETURN (SELECT sum(k) FROM t)", "ALTER TABLE t ADD x int", "8"),
    ("RETURN (SELECT m::text FROM t)", "ALTER TYPE mood ADD VALUE 'glad'; COMMIT; UPDATE t SET m = 'glad'", "glad"),
    ("RETURN (SELECT k FROM v)", "CREATE OR REPLACE VIEW v AS SELECT 7 AS k", "7"),
    ("RETURN nextval('counter') >= 700", "ALTER SEQUENCE counter RESTART WITH 700", "true"),
    // The counter shows that unrelated changes cause no second run.
    ("RETURN (SELECT currval('counter') FROM t)", "DROP TABLE u; GRANT SELECT ON t TO c; CREATE ROLE n", "1"),
];

fn a_running_statement_follows_the_changes_that_concern_it(nodes: &[Node]) {
    for &(rest, change, expected) in CHANGES {
        with_sessions(nodes, |one, two| {
            let body = format!("BEGIN PERFORM nextval('counter'); PERFORM pg_advisory_xact_lock(1); {rest}; END");
            run(one, &format!("{SETUP}; CREATE FUNCTION g() RETURNS text LANGUAGE plpgsql AS $${body}$$"));
            run(one, "SELECT pg_advisory_lock(1)");
            let create =
                "BEGIN ISOLATION LEVEL READ COMMITTED; SET ROLE a; CREATE TABLE n AS SELECT g(); COMMIT; TABLE n";
            let running = blocked(nodes, two, create);
            run(two, change);
            run(one, "SELECT pg_advisory_unlock(1)");
            assert_eq!(running.join().unwrap(), expected, "{rest} after {change}");
        });
    }
}

fn a_change_of_the_owner_conflicts_with_other_changes_of_the_object(nodes: &[Node]) {
    let replace = "SET LOCAL ROLE a; CREATE OR REPLACE FUNCTION f() RETURNS int SECURITY DEFINER RETURN 2";
    for (held, waiting, expected) in [
        (replace, "REASSIGN OWNED BY a TO b; SELECT f()", "2"),
        ("ALTER FUNCTION f OWNER TO b", replace, "42501"),
        ("ALTER SEQUENCE counter OWNED BY t.k", "ALTER SEQUENCE counter OWNER TO b", "0A000"),
    ] {
        with_sessions(nodes, |one, two| {
            run(one, "ALTER FUNCTION f OWNER TO a");
            run(one, &format!("BEGIN; {held}"));
            let running = blocked(nodes, two, waiting);
            run(one, "COMMIT");
            assert_eq!(running.join().unwrap(), expected, "{waiting} after {held}");
        });
    }
}

#[test]
fn schema_changes_follow_concurrent_commits_on_one_node() {
    let folder = Folder::hashed();
    let nodes = [folder.start()];
    a_running_statement_follows_the_changes_that_concern_it(&nodes);
    a_change_of_the_owner_conflicts_with_other_changes_of_the_object(&nodes);
}

#[test]
fn schema_changes_follow_concurrent_commits_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    wait_until(&nodes[0], "balancing", is_at_rest);
    a_running_statement_follows_the_changes_that_concern_it(&nodes);
    a_change_of_the_owner_conflicts_with_other_changes_of_the_object(&nodes);
}
