//! Which statements wait for another transaction, and what ends their wait. Between transactions, the expected results are PostgreSQL's.

use super::{
    Scenario,
    cost::{Meter, Shape, with_meter},
    statement_tests::{ask, shard},
    tests::led,
};
use distdb::coordinator::Session;
use futures_lite::future::zip;
use std::{cell::Cell, time::Duration};

const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const SETUP: [&str; 4] = [
    "CREATE TABLE t (k INT PRIMARY KEY, u INT UNIQUE, v INT, pad TEXT)",
    "CREATE TABLE checked (k INT PRIMARY KEY, v INT CHECK (v >= 0))",
    "CREATE TABLE parent (k INT PRIMARY KEY, u INT UNIQUE, pad TEXT); INSERT INTO parent VALUES (1, 1)",
    "CREATE TABLE child (k INT REFERENCES parent, u INT REFERENCES parent (u))",
];
const RESET: &str = "DELETE FROM t; DELETE FROM checked; INSERT INTO t VALUES (1, 1, 100)";
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const UPDATE: &str = "UPDATE t SET v = 1 WHERE k = 1";
const KEY_SHARE: &str = "SELECT 1 FROM t WHERE k = 1 FOR KEY SHARE";
/// Longer than a transaction's buffer in the simulator. It replaces `LONG` in a statement.
const LONG: &str = "repeat('x', 9000)";
const SPILL: &str = "UPDATE t SET pad = LONG WHERE k = 1";

/// The tag of a statement, or its SQLSTATE.
async fn outcome(session: &mut Session, text: &str) -> String {
    match ask(session, &text.replace("LONG", LONG)).await {
        Ok(answer) => answer.lines().next_back().unwrap_or_default().to_owned(),
        Err(error) => error.state().as_str().to_owned(),
    }
}

/// In each case one transaction runs the first text and another the second. The first then runs the third text and commits.
/// The fourth is the outcome of the second.
fn check(cases: &'static [[&str; 4]]) {
    for (shape, programs) in [(Shape::Single { cores: 1 }, "off"), (Shape::Single { cores: 2 }, "on"), (THREE, "on")] {
        with_meter(shape, move |meter| async move {
            meter.setup(&SETUP).await;
            let (mut holder, mut rival) = (meter.session(0, 0), meter.session(0, 0));
            ask(&mut rival, &format!("SET distdb.row_programs = {programs}")).await.unwrap();
            for [held, text, then, expected] in cases {
                for step in [RESET, BEGIN, &held.replace("LONG", LONG)] {
                    ask(&mut holder, step).await.unwrap();
                }
                ask(&mut rival, BEGIN).await.unwrap();
                let prefix = Cell::new("");
                let running = async {
                    let outcome = outcome(&mut rival, text).await;
                    let outcome = format!("{}{outcome}", prefix.get());
                    ask(&mut rival, "ROLLBACK").await.unwrap();
                    outcome
                };
                let ending = async {
                    meter.scenario.env.sleep(Duration::from_millis(300)).await;
                    prefix.set("waits, ");
                    outcome(&mut holder, &format!("{then}; COMMIT")).await
                };
                let (seen, end) = zip(running, ending).await;
                assert_eq!((seen.as_str(), end.as_str()), (*expected, "COMMIT"), "{shape:?}: {text} after {held}");
            }
        });
    }
}

#[test]
fn spilled_writes_keep_their_lock_modes() {
    check(&[
        [SPILL, KEY_SHARE, UPDATE, "SELECT 1"],
        ["UPDATE parent SET pad = LONG", "INSERT INTO child VALUES (1, 1)", "", "INSERT 0 1"],
        ["INSERT INTO parent VALUES (2, 2, LONG)", "INSERT INTO child VALUES (2)", "", "23503"],
        [SPILL, "UPDATE t SET v = 2 WHERE k = 1 AND v = 7", "", "UPDATE 0"],
        [SPILL, "UPDATE t SET v = 2 WHERE k = 1", UPDATE, "waits, UPDATE 1"],
        [SPILL, "UPDATE t SET u = 2", UPDATE, "waits, UPDATE 1"],
        [SPILL, "DELETE FROM t", UPDATE, "waits, DELETE 1"],
        [SPILL, "SELECT 1 FROM t FOR SHARE", UPDATE, "waits, SELECT 1"],
        ["UPDATE t SET u = 2, pad = LONG", KEY_SHARE, UPDATE, "waits, SELECT 1"],
        [
            "DELETE FROM t; INSERT INTO t VALUES (1, 2, 0, LONG); UPDATE t SET v = 1",
            "SELECT 1 FROM t WHERE u = 1 FOR KEY SHARE",
            "DELETE FROM t",
            "waits, SELECT 0",
        ],
    ]);
}

#[test]
fn a_spilled_update_admits_key_share_after_a_handover() {
    with_meter(THREE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        meter.setup(&[SETUP[0], "INSERT INTO t SELECT generate_series(1, 20)"]).await;
        let (mut holder, mut rival) = (meter.session(0, 0), meter.session(0, 0));
        assert_eq!(
            outcome(&mut holder, "BEGIN; DELETE FROM t WHERE k > 15; UPDATE t SET pad = LONG").await,
            "UPDATE 15"
        );
        let leader = machines.all.iter().max_by_key(|machine| led(machine).len()).unwrap();
        shard(leader).tablets().raft().unwrap().all().iter().for_each(|replica| replica.must_yield.set(true));
        env.sleep(Duration::from_secs(5)).await;
        assert!(led(leader).is_empty());
        assert_eq!(outcome(&mut rival, "SELECT k FROM t FOR KEY SHARE SKIP LOCKED").await, "SELECT 15");
        assert_eq!(outcome(&mut holder, "COMMIT").await, "COMMIT");
    });
}

#[test]
fn a_change_by_key_waits_only_for_a_row_that_it_would_change() {
    const SHARE: &str = "SELECT 1 FROM t FOR SHARE";
    check(&[
        [UPDATE, "UPDATE t SET v = 2 WHERE k = 1 AND v = 1", "", "UPDATE 0"],
        [UPDATE, "DELETE FROM t WHERE k = 1 AND v = 7", "", "DELETE 0"],
        [UPDATE, "DELETE FROM t WHERE k = 1 AND v = 100", "", "waits, DELETE 0"],
        [UPDATE, "UPDATE t SET v = v - 100 WHERE k = 1 RETURNING 1 / v", "", "waits, UPDATE 1"],
        ["INSERT INTO t VALUES (20)", "UPDATE t SET v = 2 WHERE k = 20", "", "UPDATE 0"],
        [SHARE, "INSERT INTO t VALUES (1)", "", "23505"],
        ["DELETE FROM t", "INSERT INTO t VALUES (1)", "", "waits, INSERT 0 1"],
    ]);
}

#[test]
fn a_change_of_keys_holds_no_weaker_lock_while_it_waits() {
    check(&[
        [KEY_SHARE, "DELETE FROM t WHERE k = 1", UPDATE, "waits, DELETE 1"],
        [KEY_SHARE, "UPDATE t SET k = 2 WHERE k = 1", UPDATE, "waits, UPDATE 1"],
        [KEY_SHARE, "UPDATE t SET u = 2 WHERE k = 1", UPDATE, "waits, UPDATE 1"],
        [KEY_SHARE, "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET u = 2", UPDATE, "waits, INSERT 0 1"],
        [KEY_SHARE, "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET k = 2", UPDATE, "waits, INSERT 0 1"],
        [KEY_SHARE, "UPDATE t SET k = 2", "UPDATE t SET u = 3", "waits, UPDATE 1"],
        [KEY_SHARE, "UPDATE t SET k = 1, u = 1 WHERE k = 1", UPDATE, "UPDATE 1"],
    ]);
}

#[test]
fn a_change_that_finds_no_row_waits_for_its_table_and_holds_it() {
    const LOCK: &str = "LOCK t, checked IN EXCLUSIVE MODE";
    const INSERT: &str = "INSERT INTO t VALUES (20); INSERT INTO checked VALUES (20, 0)";
    check(&[
        [LOCK, "UPDATE checked SET v = v + 1 WHERE k = 20", INSERT, "waits, UPDATE 1"],
        [LOCK, "UPDATE checked SET v = v + 1", INSERT, "waits, UPDATE 1"],
        [LOCK, "DELETE FROM t WHERE k + 0 = 20", INSERT, "waits, DELETE 1"],
        [LOCK, "INSERT INTO t SELECT k + 1 FROM checked", INSERT, "waits, INSERT 0 1"],
        [LOCK, "UPDATE t SET v = 2 WHERE k = (SELECT k FROM checked)", INSERT, "waits, UPDATE 1"],
        [LOCK, "DELETE FROM t WHERE k IN (SELECT k FROM checked)", INSERT, "waits, DELETE 1"],
        ["DELETE FROM t WHERE k = NULL", LOCK, "", "waits, LOCK TABLE"],
        ["UPDATE checked SET v = 1", LOCK, "", "waits, LOCK TABLE"],
        ["DELETE FROM t WHERE v = 7", LOCK, "", "waits, LOCK TABLE"],
    ]);
}

/// The outcome of a statement that gets a cancel request after 300 ms. It must end long before a search for a leader would.
async fn cancelled(meter: &Meter, session: &mut Session, text: &str) -> String {
    let (env, process, key) = (&meter.scenario.env, session.process_id(), session.secret().to_be_bytes());
    let cancelling = async {
        env.sleep(Duration::from_millis(300)).await;
        meter.door(0, 0).coordinator.cancel(process, &key).await;
    };
    env.timeout(Duration::from_secs(2), zip(outcome(session, text), cancelling)).await.expect(text).0
}

#[test]
fn an_insert_without_a_majority_times_out_and_is_cancelled_only_if_it_cannot_commit() {
    with_meter(THREE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY)", "INSERT INTO t SELECT generate_series(-30, -1)"]).await;
        let (mut session, mut timed) = (meter.session(0, 0), meter.session(0, 0));
        ask(&mut timed, "SET statement_timeout = 100").await.unwrap();
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, true));
        let mut unknown = Vec::new();
        for key in 1..=12 {
            let more = if key % 2 == 0 { format!(", ({key} + 100), ({key} + 200)") } else { String::new() };
            let text = format!("INSERT INTO t VALUES ({key}){more}");
            match cancelled(&meter, &mut session, &text).await.as_str() {
                "40003" => unknown.push(key.to_string()),
                state => assert_eq!(state, "57014", "{text}"),
            }
            let state = env.timeout(Duration::from_secs(1), outcome(&mut timed, &text)).await;
            assert_eq!(state.as_deref(), Some("57014"), "{text}");
        }
        assert!((1..6).contains(&unknown.len()), "{unknown:?}");
        machines.all[1..].iter().for_each(|machine| machines.start(machine).unwrap());
        env.sleep(Duration::from_secs(15)).await;
        let others = format!("SELECT k FROM t WHERE k > 0 AND k % 100 NOT IN ({})", unknown.join(", "));
        assert_eq!(outcome(&mut session, &others).await, "SELECT 0");
    });
}

#[test]
fn a_stopped_statement_does_not_wait_for_the_release_of_advisory_locks() {
    with_meter(THREE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY)"]).await;
        let mut session = meter.session(0, 0);
        ask(&mut session, "BEGIN; SELECT pg_advisory_xact_lock(1); SET statement_timeout = 100").await.unwrap();
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, true));
        // By then the lease has ended, and the system tablet has no leader.
        env.sleep(Duration::from_secs(5)).await;
        let state = env.timeout(Duration::from_secs(1), outcome(&mut session, "INSERT INTO t VALUES (1)")).await;
        assert_eq!(state.as_deref(), Some("40001"));
        machines.all[1..].iter().for_each(|machine| machines.start(machine).unwrap());
        env.sleep(Duration::from_secs(15)).await;
        assert_eq!(outcome(&mut session, "ROLLBACK").await, "ROLLBACK");
        assert_eq!(outcome(&mut session, "SELECT pg_advisory_xact_lock(1)").await, "SELECT 1");
    });
}

#[test]
fn a_rollback_to_a_savepoint_without_a_majority_is_cancelled_and_keeps_nothing() {
    for work in [
        "SAVEPOINT s; INSERT INTO t SELECT generate_series(1, 20)",
        "SAVEPOINT s; LOCK t",
        "SAVEPOINT s; CREATE VIEW v AS SELECT 1",
        "CREATE VIEW v AS SELECT 1; SAVEPOINT s; ALTER TABLE t ADD n INT",
        "SELECT pg_advisory_xact_lock(1); SAVEPOINT s; SELECT pg_advisory_xact_lock(2)",
    ] {
        with_meter(THREE, move |meter| async move {
            let Scenario { env, machines, .. } = &meter.scenario;
            meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY)"]).await;
            let mut session = meter.session(0, 0);
            ask(&mut session, &format!("BEGIN; SET LOCAL statement_timeout = 2500; {work}")).await.unwrap();
            machines.all[1..].iter().for_each(|machine| machines.stop(machine, true));
            env.sleep(Duration::from_secs(5)).await;
            assert_eq!(cancelled(&meter, &mut session, "ROLLBACK TO s").await, "57014", "{work}");
            let state = env.timeout(Duration::from_secs(4), outcome(&mut session, "ROLLBACK TO s")).await;
            assert_eq!(state.as_deref(), Some("57014"), "{work}");
            machines.all[1..].iter().for_each(|machine| machines.start(machine).unwrap());
            env.sleep(Duration::from_secs(15)).await;
            assert_eq!(outcome(&mut session, "COMMIT").await, "ROLLBACK", "{work}");
            let after = "SELECT pg_advisory_xact_lock(2); INSERT INTO t VALUES (1); SELECT k FROM t";
            assert_eq!(outcome(&mut meter.session(0, 0), after).await, "SELECT 1", "{work}");
        });
    }
}

#[test]
fn a_cancelled_statement_does_not_wait_for_the_rollback_of_a_schema_change() {
    const LOAD: &str = "INSERT INTO t SELECT generate_series(1, 50000)";
    for text in ["INSERT INTO t VALUES (1), (2)", LOAD, "CREATE TABLE other (k INT)", "COMMIT"] {
        with_meter(THREE, move |meter| async move {
            let Scenario { env, machines, .. } = &meter.scenario;
            meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY)"]).await;
            let mut session = meter.session(0, 0);
            ask(&mut session, "BEGIN; CREATE TABLE made (k INT); ALTER TABLE t ADD n INT").await.unwrap();
            machines.all[1..].iter().for_each(|machine| machines.stop(machine, true));
            env.sleep(Duration::from_secs(5)).await;
            assert_eq!(cancelled(&meter, &mut session, text).await, "57014", "{text}");
            machines.all[1..].iter().for_each(|machine| machines.start(machine).unwrap());
            env.sleep(Duration::from_secs(15)).await;
            let again = "ROLLBACK; CREATE TABLE made (k INT); ALTER TABLE t ADD n INT; SELECT * FROM t";
            assert_eq!(outcome(&mut session, again).await, "SELECT 0", "{text}");
        });
    }
}

#[test]
fn a_cancelled_release_of_an_advisory_lock_does_not_wait_for_a_leader() {
    with_meter(THREE, |meter| async move {
        let Scenario { env, machines, .. } = &meter.scenario;
        let mut session = meter.session(0, 0);
        ask(&mut session, "SELECT pg_advisory_lock(1), pg_advisory_lock(2)").await.unwrap();
        machines.all[1..].iter().for_each(|machine| machines.stop(machine, true));
        // The leader has stepped down by then, but the lease still runs.
        env.sleep(Duration::from_secs(2)).await;
        let state = cancelled(&meter, &mut session, "SELECT pg_advisory_unlock(2), pg_sleep(9)").await;
        assert!(matches!(state.as_str(), "57014" | "57P01"), "{state}");
    });
}
