//! What the statements of routines and triggers see of other sessions, and what a statement finds when it runs again.
//! `tests/sql/nested_statements.slt` has the cases of one session.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks::{code, waiters},
    sql::rows,
};
use postgres::Client;
use std::{io::Write, thread::spawn, time::Instant};

const SCHEMA: &str = "DROP TABLE IF EXISTS counter, account, log;
    DROP SEQUENCE IF EXISTS s;
    CREATE SEQUENCE s;
    CREATE TABLE counter (k int PRIMARY KEY, n int);
    CREATE TABLE account (k int PRIMARY KEY, n int);
    CREATE INDEX ON account (n);
    CREATE TABLE log (n bigint);
    INSERT INTO counter VALUES (1, 0);
    INSERT INTO account VALUES (1, 0);
    CREATE OR REPLACE FUNCTION bump() RETURNS int LANGUAGE sql AS 'UPDATE counter SET n = n + 1 WHERE k = 1 RETURNING n';
    CREATE OR REPLACE FUNCTION logged() RETURNS bigint STABLE LANGUAGE plpgsql AS
        'BEGIN RETURN (SELECT count(*) FROM log); END';
    CREATE OR REPLACE FUNCTION logged_after_lock() RETURNS bigint LANGUAGE plpgsql AS
        'BEGIN PERFORM FROM counter FOR UPDATE; RETURN logged(); END'";
const READ_COMMITTED: &[&str] = &["READ COMMITTED"];
const ALL_LEVELS: &[&str] = &["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const LOG: &str = "SELECT n FROM log ORDER BY n";

/// The second session runs `before`, and then waits in `second` until the transaction of `first` commits.
struct Race {
    levels: &'static [&'static str],
    first: &'static str,
    before: &'static str,
    second: &'static str,
    /// A query of the second session afterwards, and its values.
    result: (&'static str, &'static str),
}

const RACES: &[Race] = &[
    // The nested update must not move the snapshot at which the outer one reads.
    Race {
        levels: ALL_LEVELS,
        first: "SELECT bump(); UPDATE account SET n = n + 10",
        before: "",
        second: "WITH w AS (INSERT INTO log VALUES (bump()) RETURNING n)
            UPDATE account SET n = n + 1 WHERE k = 1 AND EXISTS (TABLE w)",
        result: ("SELECT n FROM account WHERE n >= 0 UNION ALL SELECT n FROM counter ORDER BY 1", "2 11"),
    },
    // After its lock the volatile routine sees the new row. The stable one has the snapshot of the INSERT.
    Race {
        levels: READ_COMMITTED,
        first: "SELECT FROM counter FOR UPDATE; INSERT INTO log VALUES (0)",
        before: "",
        second: "INSERT INTO log SELECT 10 * logged_after_lock() + logged() FROM account",
        result: (LOG, "0 10"),
    },
    // The outer statement is checked against its own snapshot, not against the later one of its routine.
    Race {
        levels: READ_COMMITTED,
        first: "SELECT FROM counter FOR UPDATE; INSERT INTO log VALUES (0); UPDATE account SET n = 5",
        before: "",
        second: "UPDATE account SET n = n + logged_after_lock()",
        result: ("SELECT n FROM account WHERE n >= 0", "6"),
    },
    Race {
        levels: READ_COMMITTED,
        first: "INSERT INTO account VALUES (2, 7)",
        before: "",
        second: "DO $$ BEGIN INSERT INTO account VALUES (2, 0);
            EXCEPTION WHEN unique_violation THEN INSERT INTO log SELECT n FROM account WHERE k = 2; END $$",
        result: (LOG, "7"),
    },
    Race {
        levels: READ_COMMITTED,
        first: "INSERT INTO account VALUES (2, 7)",
        before: "",
        second: "DO $$ BEGIN INSERT INTO log SELECT count(*) FROM account; ALTER TABLE account ADD more int;
            INSERT INTO log SELECT count(*) FROM account; END $$",
        result: (LOG, "1 2"),
    },
    // The update that runs again gets the first row of the cursor again.
    Race {
        levels: READ_COMMITTED,
        first: "UPDATE account SET n = 10",
        before: "CREATE OR REPLACE FUNCTION next_of(c refcursor) RETURNS int LANGUAGE plpgsql AS
            'DECLARE n int; BEGIN FETCH c INTO n; RETURN n; END'",
        second: "DO $$ DECLARE c refcursor; BEGIN OPEN c FOR SELECT generate_series(1, 3);
            UPDATE account SET n = n + next_of(c); END $$",
        result: ("SELECT n FROM account", "11"),
    },
    // The second attempt finds the settings, `currval` and advisory locks that the first one found.
    Race {
        levels: ALL_LEVELS,
        first: "UPDATE account SET n = 1",
        before: "SELECT setval('s', 40), pg_advisory_lock(1)",
        second: "DO $$ BEGIN
            INSERT INTO log VALUES (currval('s')), (pg_advisory_unlock(1)::int), (length(current_setting('my.mark', true)));
            PERFORM nextval('s'), set_config('my.mark', 'set', true), pg_advisory_lock(2);
            UPDATE account SET n = n + 1 WHERE n >= 0; END $$",
        result: (
            "SELECT n FROM log WHERE n > 0 UNION ALL SELECT 100 + pg_advisory_unlock(k)::int FROM (VALUES (1), (2), (2)) v (k) ORDER BY 1",
            "1 40 100 100 101",
        ),
    },
];

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// Returns false if the second session got 40001, which a cluster may give while its leaders still move.
fn race(nodes: &[Node], level: &str, race: &'static Race) -> bool {
    let (mut first, mut second) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    run(&mut first, SCHEMA);
    run(&mut second, race.before);
    run(&mut first, &format!("BEGIN; {}", race.first));
    run(&mut second, &format!("BEGIN ISOLATION LEVEL {level}"));
    let running = spawn(move || (second.batch_execute(&format!("{}; COMMIT", race.second)), second));
    let began = Instant::now();
    while nodes.iter().map(waiters).sum::<u64>() == 0 && !running.is_finished() {
        assert!(began.elapsed().as_secs() < 60, "no wait is reported: {}", race.second);
    }
    let has_waited = !running.is_finished();
    let committed = first.batch_execute("COMMIT");
    let (outcome, mut second) = running.join().unwrap();
    match committed.and(outcome) {
        Err(error) if code(&error) == "40001" => return false,
        outcome => outcome.unwrap_or_else(|error| panic!("{level}: {}: {error:?}", race.second)),
    }
    assert!(has_waited, "{level}: {}", race.second);
    assert_eq!(rows(&mut second, race.result.0).concat().join(" "), race.result.1, "{level}: {}", race.second);
    true
}

fn check_races(nodes: &[Node], tries: usize) {
    for each in RACES {
        for level in each.levels {
            assert!((0..tries).any(|_| race(nodes, level, each)), "{level}: 40001 for {}", each.second);
        }
    }
}

#[test]
fn nested_statements_on_one_node_have_their_own_snapshots() {
    let folder = Folder::hashed();
    check_races(&[folder.start()], 1);
}

#[test]
fn nested_statements_in_a_cluster_have_their_own_snapshots() {
    let plan = Plan::new();
    check_races(&start_all(&plan), 3);
}

#[test]
fn a_polling_loop_sees_a_new_row() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut writer, mut poller) = (node.connect(), node.connect());
    run(&mut writer, SCHEMA);
    run(&mut poller, "SET default_transaction_isolation = 'read committed'; SET statement_timeout = '60s'");
    let poll = "DO $$ BEGIN WHILE logged() = 0 LOOP PERFORM nextval('s'), pg_sleep(0.01); END LOOP; END $$";
    let polling = spawn(move || run(&mut poller, poll));
    while rows(&mut writer, "SELECT is_called FROM s") != [["t"]] && !polling.is_finished() {}
    run(&mut writer, "INSERT INTO log VALUES (1)");
    polling.join().unwrap();
}

#[test]
fn the_defaults_of_copy_see_the_earlier_rows() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    run(
        &mut client,
        "CREATE SEQUENCE s; CREATE TABLE t (k int, a bigint DEFAULT nextval('s'), b bigint DEFAULT currval('s'), c bigint)",
    );
    run(&mut client, "CREATE FUNCTION rows_so_far() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM t'");
    run(&mut client, "ALTER TABLE t ALTER c SET DEFAULT rows_so_far()");
    let mut copy = client.copy_in("COPY t (k) FROM STDIN").unwrap();
    copy.write_all(b"1\n2\n3\n").unwrap();
    copy.finish().unwrap();
    assert_eq!(rows(&mut client, "SELECT b, c FROM t ORDER BY k"), [["1", "0"], ["2", "1"], ["3", "2"]]);
}
