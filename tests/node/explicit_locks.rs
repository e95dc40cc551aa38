//! Locking clauses, LOCK TABLE, advisory locks and notifications, between sessions of one node and of several.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks::{code, waiters},
    sql::{rows, state},
};
use postgres::{Client, Error, fallible_iterator::FallibleIterator};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    thread::{JoinHandle, scope, spawn},
    time::{Duration, Instant},
};

/// Two sessions, on different nodes if there are several.
struct Pair<'a> {
    nodes: &'a [Node],
    one: Client,
    two: Client,
}

impl Pair<'_> {
    fn new(nodes: &[Node]) -> Pair<'_> {
        let mut one = nodes[0].connect();
        run(&mut one, "DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v int)");
        run(&mut one, "INSERT INTO t SELECT k, 0 FROM generate_series(1, 40) k");
        Pair { nodes, one, two: nodes[1 % nodes.len()].connect() }
    }

    /// Runs a text in a new session of the second node, and comes back when it waits for a lock.
    fn blocked(&self, text: &'static str) -> JoinHandle<Result<(), Error>> {
        let mut client = self.nodes[1 % self.nodes.len()].connect();
        let (running, began) = (spawn(move || client.batch_execute(text)), Instant::now());
        while self.nodes.iter().map(waiters).sum::<u64>() == 0 {
            assert!(!running.is_finished(), "it did not wait: {text}");
            assert!(began.elapsed().as_secs() < 60, "no wait is reported: {text}");
        }
        running
    }

    /// Whether the second session fails to get a lock while the first holds another.
    fn conflicts(&mut self, held: &str, wanted: &str) -> bool {
        run(&mut self.one, &format!("BEGIN; {held}"));
        let taken = self.two.batch_execute(&format!("BEGIN; {wanted}"));
        run(&mut self.two, "ROLLBACK");
        run(&mut self.one, "ROLLBACK");
        taken.inspect_err(|error| assert_eq!(code(error), "55P03", "{held}, {wanted}: {error:?}")).is_err()
    }

    /// For each held mode, a # for each wanted one that conflicts with it.
    fn table_of(&mut self, modes: &[&str], statement: fn(&str) -> String) -> Vec<String> {
        let mut row = |held: &&str| {
            let mut conflicts = |wanted| self.conflicts(&statement(held), &format!("{} NOWAIT", statement(wanted)));
            modes.iter().map(|wanted| if conflicts(wanted) { '#' } else { '.' }).collect()
        };
        modes.iter().map(&mut row).collect()
    }
}

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

fn assert_one_deadlock(results: [Result<(), Error>; 2]) {
    assert_eq!(Vec::from_iter(results.iter().filter_map(|result| result.as_ref().err()).map(code)), ["40P01"]);
}

fn row_locks(mut pair: Pair<'_>) {
    let modes = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
    let table = pair.table_of(&modes, |mode| format!("SELECT * FROM t WHERE k = 1 FOR {mode}"));
    assert_eq!(table, ["...#", "..##", ".###", "####"]);
    let (key_share, any) = ("SELECT * FROM t WHERE k = 1 FOR KEY SHARE NOWAIT", "SELECT * FROM t FOR SHARE NOWAIT");
    assert!(!pair.conflicts("UPDATE t SET v = 1 WHERE k = 1", key_share));
    assert!(pair.conflicts("UPDATE t SET v = 1 WHERE k = 1; DELETE FROM t WHERE k = 1", key_share));
    assert!(pair.conflicts("UPDATE t SET k = 100 WHERE k = 1", key_share));
    assert!(!pair.conflicts("SAVEPOINT s; SELECT * FROM t FOR UPDATE; ROLLBACK TO s", any));
    assert!(!pair.conflicts("SELECT * FROM t FOR SHARE; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s", any));
    // Only the rows that come out are locked, and only those of the named table.
    let rest = "SELECT * FROM t WHERE k > 2 FOR UPDATE NOWAIT";
    assert!(!pair.conflicts("SELECT * FROM t ORDER BY k LIMIT 2 FOR UPDATE SKIP LOCKED", rest));
    assert!(!pair.conflicts("SELECT * FROM t a JOIN t b ON b.k = a.k + 5 WHERE a.k = 1 FOR UPDATE OF a", rest));
    assert!(pair.conflicts("SELECT * FROM t a JOIN t b ON b.k = a.k + 5 WHERE a.k = 1 FOR UPDATE OF b", rest));

    run(&mut pair.one, &format!("BEGIN; {key_share}"));
    run(&mut pair.two, "UPDATE t SET v = 7 WHERE k = 1");
    let deleting = pair.blocked("DELETE FROM t WHERE k = 1");
    run(&mut pair.one, "COMMIT");
    deleting.join().unwrap().unwrap();
}

fn job_queue(mut pair: Pair<'_>) {
    let claim =
        "UPDATE t SET v = v + 1 WHERE k IN (SELECT k FROM t WHERE v = 0 ORDER BY k LIMIT 1 FOR UPDATE SKIP LOCKED)";
    scope(|scope| {
        for mut worker in pair.nodes.iter().cycle().take(4).map(Node::connect) {
            scope.spawn(move || while worker.execute(claim, &[]).unwrap() == 1 {});
        }
    });
    assert_eq!(rows(&mut pair.one, "SELECT v, count(*) FROM t GROUP BY v"), [["1", "40"]]);
}

fn table_locks(mut pair: Pair<'_>) {
    let modes = ["ACCESS SHARE", "ROW EXCLUSIVE", "SHARE", "SHARE ROW EXCLUSIVE", "ACCESS EXCLUSIVE"];
    let table = pair.table_of(&modes, |mode| format!("LOCK t IN {mode} MODE"));
    assert_eq!(table, ["....#", "..###", ".#.##", ".####", "#####"]);
    assert!(pair.conflicts("UPDATE t SET v = 1 WHERE k = 1", "LOCK t IN SHARE MODE NOWAIT"));
    assert!(!pair.conflicts("SAVEPOINT s; LOCK t; ROLLBACK TO s", "LOCK t NOWAIT"));
    // Two writers that both want to keep the other out.
    run(&mut pair.one, "BEGIN; UPDATE t SET v = 1 WHERE k = 1");
    let crossing = pair.blocked("BEGIN; UPDATE t SET v = 1 WHERE k = 2; LOCK t IN SHARE MODE; COMMIT");
    let own = pair.one.batch_execute("LOCK t IN SHARE MODE");
    run(&mut pair.one, "ROLLBACK");
    assert_one_deadlock([own, crossing.join().unwrap()]);
    for (held, waiting) in [
        ("BEGIN; LOCK t IN SHARE MODE; SAVEPOINT s; ROLLBACK TO s", "INSERT INTO t VALUES (50, 0)"),
        ("BEGIN READ ONLY; LOCK t IN ACCESS SHARE MODE", "TRUNCATE t"),
    ] {
        run(&mut pair.one, held);
        let waiting = pair.blocked(waiting);
        run(&mut pair.one, "COMMIT");
        waiting.join().unwrap().unwrap();
    }
    locks_without_rows(pair);
}

/// A locking clause holds its table in ROW SHARE mode, also if it finds no row.
fn locks_without_rows(mut pair: Pair<'_>) {
    run(&mut pair.one, "CREATE TABLE IF NOT EXISTS found (k int); DELETE FROM t WHERE k = 50");
    for query in [
        "SELECT k FROM t WHERE k = 50 FOR UPDATE",
        "SELECT k FROM t WHERE k > 49 FOR KEY SHARE SKIP LOCKED",
        "SELECT count(*) FROM (SELECT FROM t WHERE k = 50 FOR SHARE) s",
        "SELECT k FROM t WHERE false FOR NO KEY UPDATE",
        "DECLARE c CURSOR FOR SELECT k FROM t WHERE k = 50 FOR UPDATE",
        "INSERT INTO found SELECT k FROM t WHERE k = 50 FOR UPDATE",
        "DO $$DECLARE r record; BEGIN FOR r IN SELECT k FROM t WHERE k = 50 FOR UPDATE SKIP LOCKED LOOP END LOOP; END$$",
    ] {
        assert!(pair.conflicts(query, "LOCK t IN EXCLUSIVE MODE NOWAIT"), "{query}");
        assert!(!pair.conflicts(query, "LOCK t IN SHARE ROW EXCLUSIVE MODE NOWAIT"), "{query}");
    }
    for waiting in [
        "SET default_transaction_isolation = 'read committed'; COMMIT; \
         DO $$BEGIN PERFORM FROM t WHERE k = 50 FOR UPDATE; ASSERT found; END$$",
        "BEGIN ISOLATION LEVEL READ COMMITTED; \
         SELECT 1 / count(*) FROM (SELECT FROM t WHERE k = 50 FOR SHARE) s; COMMIT",
    ] {
        run(&mut pair.one, "DELETE FROM t WHERE k = 50");
        run(&mut pair.one, "BEGIN; LOCK t IN EXCLUSIVE MODE");
        let waiting = pair.blocked(waiting);
        run(&mut pair.one, "INSERT INTO t VALUES (50, 0); COMMIT");
        waiting.join().unwrap().unwrap();
    }
}

fn advisory_locks(mut pair: Pair<'_>) {
    let tries =
        "SELECT pg_try_advisory_xact_lock(1), pg_try_advisory_xact_lock_shared(2), pg_try_advisory_xact_lock(0, 1)";
    run(&mut pair.one, "SELECT pg_advisory_lock(1), pg_advisory_lock(1), pg_advisory_lock_shared(2)");
    run(&mut pair.one, "ALTER TABLE t ADD COLUMN w int; SELECT pg_advisory_unlock(1)");
    assert_eq!(rows(&mut pair.two, tries), [["f", "t", "t"]]);
    assert_eq!(rows(&mut pair.one, tries), [["t", "t", "t"]]);
    assert_eq!(state(&mut pair.two, "SET LOCAL lock_timeout = 20; SELECT pg_advisory_lock(1)"), "55P03");
    assert_eq!(state(&mut pair.two, "SET statement_timeout = 200; SELECT pg_advisory_lock(2)"), "57014");

    // A deadlock through a row and an advisory lock.
    let crossing = pair.blocked("BEGIN; UPDATE t SET v = 1 WHERE k = 1; SELECT pg_advisory_xact_lock(1); COMMIT");
    let own = pair.one.batch_execute("BEGIN; UPDATE t SET v = 2 WHERE k = 1");
    run(&mut pair.one, "ROLLBACK; SELECT pg_advisory_unlock_all()");
    assert_one_deadlock([own, crossing.join().unwrap()]);

    run(&mut pair.one, "SELECT pg_advisory_lock(3)");
    let waiting = pair.blocked("SELECT pg_advisory_lock(3)");
    drop(pair.one);
    waiting.join().unwrap().unwrap();
}

fn notifications(mut pair: Pair<'_>) {
    run(&mut pair.one, "LISTEN jobs; LISTEN other; UNLISTEN other");
    run(&mut pair.two, "BEGIN; NOTIFY jobs, 'rolled back'; ROLLBACK; NOTIFY other, 'unheard'");
    run(&mut pair.two, "BEGIN; NOTIFY jobs, 'a'; SAVEPOINT s; NOTIFY jobs, 'undone'; ROLLBACK TO s; NOTIFY jobs, 'a'");
    run(&mut pair.two, "SELECT pg_notify('jobs', k::text) FROM (SELECT k FROM t ORDER BY k LIMIT 2) s; COMMIT");
    run(&mut pair.two, "INSERT INTO t VALUES (50, length(pg_notify('jobs', 'last')::text))");
    let mut arrived = pair.one.notifications();
    let payloads = arrived.timeout_iter(Duration::from_secs(60)).take(4).map(|it| Ok(it.payload().to_owned()));
    assert_eq!(payloads.collect::<Vec<_>>().unwrap(), ["a", "1", "2", "last"]);
}

/// Also beyond the rows that a transaction locks ahead of its changes.
fn skipped_rows(mut pair: Pair<'_>) {
    let lock = |k: u32| format!("SELECT FROM t WHERE k = {k} FOR UPDATE NOWAIT");
    assert!(pair.conflicts("SELECT FROM t ORDER BY k LIMIT 1 OFFSET 2 FOR UPDATE", &lock(1)));
    assert!(!pair.conflicts("SELECT FROM t ORDER BY k LIMIT 1 OFFSET 2 FOR UPDATE", &lock(4)));
    if pair.nodes.len() > 1 {
        return;
    }
    run(&mut pair.one, "INSERT INTO t SELECT k, 0 FROM generate_series(41, 20000) k");
    let upsert =
        "INSERT INTO t SELECT k, 1 FROM generate_series(2, 20000) k ON CONFLICT (k) DO UPDATE SET v = 1 WHERE t.v > 0";
    assert!(pair.conflicts(upsert, &lock(20000)) && !pair.conflicts(upsert, &lock(1)));
    run(&mut pair.one, "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'");
    run(&mut pair.one, "CREATE TRIGGER skip BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION skip()");
    for level in ["READ COMMITTED", "REPEATABLE READ"] {
        run(&mut pair.one, &format!("BEGIN ISOLATION LEVEL {level}; UPDATE t SET v = 1 WHERE k > 1"));
        assert_eq!(rows(&mut pair.two, "SELECT k FROM t FOR UPDATE SKIP LOCKED"), [["1"]], "{level}");
        run(&mut pair.one, "ROLLBACK");
    }
}

/// What pg_dump relies on: the definitions and the rows are of one moment.
fn catalogs_of_a_snapshot(mut pair: Pair<'_>) {
    let listed = "SELECT relname::text FROM pg_class WHERE relname LIKE 'archive%' OR relname = 't'";
    let named = "SELECT (SELECT count(*) FROM pg_class WHERE relname = n) FROM unnest('{archive}'::text[]) n";
    run(&mut pair.one, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY");
    assert_eq!(rows(&mut pair.one, listed), [["t"]]);
    run(&mut pair.two, "CREATE TABLE archive AS TABLE t; DELETE FROM t");
    run(&mut pair.one, "LOCK TABLE t IN ACCESS SHARE MODE");
    assert_eq!(rows(&mut pair.one, listed), [["t"]]);
    assert_eq!(rows(&mut pair.one, named), [["0"]]);
    assert_eq!(rows(&mut pair.one, "SELECT count(*) FROM t"), [["40"]]);
    run(&mut pair.one, "COMMIT");
    assert_eq!(rows(&mut pair.one, named), [["1"]]);
    run(&mut pair.one, "DROP TABLE archive");
}

const PARTS: [fn(Pair<'_>); 7] =
    [row_locks, job_queue, table_locks, advisory_locks, notifications, skipped_rows, catalogs_of_a_snapshot];

#[test]
fn sessions_of_one_node_lock_and_notify() {
    let folder = Folder::hashed();
    let nodes = [folder.start()];
    for part in PARTS {
        part(Pair::new(&nodes));
    }
}

#[test]
fn sessions_of_several_nodes_lock_and_notify() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    for part in PARTS {
        // A new cluster still moves its leaders, which fails the transactions that hold table locks.
        assert!((0..3).any(|_| catch_unwind(AssertUnwindSafe(|| part(Pair::new(&nodes)))).is_ok()));
    }
    let mut holder = nodes[2].connect();
    run(&mut holder, "SELECT pg_advisory_lock(9)");
    assert_eq!(rows(&mut nodes[0].connect(), "SELECT pg_try_advisory_lock(9)"), [["f"]]);
    nodes.pop().unwrap().kill();
    let mut heir = nodes[0].connect();
    assert!((0..20).any(|_| heir.batch_execute("SELECT pg_advisory_lock(9)").is_ok()));
}
