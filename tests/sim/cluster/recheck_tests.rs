//! Under READ COMMITTED a large UPDATE or DELETE rechecks the rows that others have changed, instead of running again.

use super::{
    Adjust, Plan,
    commit_tests::small,
    cost::{Meter, Shape, with_meter_of},
    statement_tests::{ask, shard},
    verify,
};
use distdb::{
    coordinator::{FindingKind, PartitionAction, Session, TableName, VerifyScope},
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::Cell, time::Duration};

const ONE: Shape = Shape::Single { cores: 2 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const ROWS: i64 = 400;
const SETUP: &str = "CREATE SEQUENCE calls; CREATE TABLE kind (id int PRIMARY KEY); INSERT INTO kind VALUES (0), (1);
    CREATE TABLE acct (id int PRIMARY KEY, bal int, no bigint, code int UNIQUE, checked int CHECK (checked >= 0),
        kind int REFERENCES kind) PARTITION BY HASH (id);
    CREATE INDEX ON acct (bal);
    CREATE FUNCTION pause() RETURNS bool STABLE LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.3); RETURN true; END $$;
    CREATE FUNCTION balance(i int) RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT bal FROM acct WHERE id = i); END $$;
    CREATE FUNCTION draw() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('calls'); END $$;
    CREATE FUNCTION counted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('calls'); RETURN NEW; END $$";
/// A condition that lets time pass after the snapshot, since computing takes none in the simulator.
const SLOW: &str = "(SELECT pause())";

async fn run(session: &mut Session, text: &str) -> String {
    ask(session, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

async fn number(session: &mut Session, query: &str) -> i64 {
    let answer = run(session, &format!("SELECT ({query})::int8")).await;
    answer
        .split(['(', ')'])
        .nth(1)
        .and_then(|digits| digits.parse().ok())
        .unwrap_or_else(|| panic!("{query}: {answer}"))
}

fn fill(rows: i64) -> String {
    format!("DELETE FROM acct; INSERT INTO acct SELECT g, 0, 0, g FROM generate_series(1, {rows}) g")
}

/// A session for large statements, and one for the other writer.
struct Pair {
    meter: Meter,
    large: Session,
    other: Session,
}

#[derive(Debug)]
struct Backfill {
    calls: i64,
    fragments: f64,
    lost_updates: i64,
}

impl Pair {
    async fn new(meter: Meter, rows: i64) -> Pair {
        meter.setup(&[SETUP, &fill(rows)]).await;
        let (mut large, mut other) = (meter.session(0, 0), meter.session(0, 0));
        for session in [&mut large, &mut other] {
            run(session, "SET default_transaction_isolation = 'read committed'").await;
        }
        Pair { meter, large, other }
    }

    /// Runs a statement that adds 1 to each balance, beside 50 writes a second that do so for one row.
    async fn backfill(&mut self, text: &str) -> Backfill {
        let Pair { meter, large, other } = self;
        let (calls, sum) = (number(large, "nextval('calls')").await, number(large, "SELECT sum(bal) FROM acct").await);
        let (is_over, mut writes) = (Cell::new(false), 0);
        let backfilling = async {
            let answer = run(large, &text.replace("SLOW", SLOW)).await;
            assert!(answer.ends_with(&format!("UPDATE {ROWS}")) || answer == "COMMIT", "{text}: {answer}");
            assert!(!text.contains("RETURNING") || answer.lines().count() as i64 == ROWS + 1, "{text}: {answer}");
            is_over.set(true);
        };
        let writing = async {
            while !is_over.get() {
                writes += 1;
                run(other, &format!("UPDATE acct SET bal = bal + 1 WHERE id = {}", writes * 37 % ROWS + 1)).await;
                meter.scenario.env.sleep(Duration::from_millis(20)).await;
            }
        };
        let fragments = meter.measure(1, async { zip(backfilling, writing).await.0 }).await.fragments;
        let lost_updates = sum + ROWS + writes - number(large, "SELECT sum(bal) FROM acct").await;
        Backfill { calls: number(large, "nextval('calls')").await - calls - 1, fragments, lost_updates }
    }

    /// Runs `text` in a transaction while another has run `held`. That one then runs `then` and commits. Gives a tag or a SQLSTATE.
    async fn behind(&mut self, held: &str, text: &str, then: &str) -> String {
        let Pair { meter, large, other } = self;
        run(other, &format!("BEGIN; {held}")).await;
        let ending = async {
            meter.scenario.env.sleep(Duration::from_secs(3)).await;
            run(other, &format!("{then}; COMMIT")).await
        };
        let (answer, _) = zip(ask(large, &format!("BEGIN; {text}")), ending).await;
        run(large, "COMMIT").await;
        answer.unwrap_or_else(|error| error.state().as_str().to_owned())
    }

    async fn check_indexes(&self) {
        let (findings, _) = verify::run(self.meter.door(0, 0), VerifyScope::default()).await.unwrap();
        assert_eq!(findings.iter().find(|it| it.kind != FindingKind::Skipped).map(|it| &it.message), None);
    }
}

fn with_pair(shape: Shape, rows: i64, test: impl AsyncFnOnce(Pair) + 'static) {
    with_meter_of(small(1), shape, move |meter| async move { test(Pair::new(meter, rows).await).await });
}

const PLAIN: &str = "UPDATE acct SET bal = bal + 1 WHERE SLOW";
const NUMBERED: &str = "UPDATE acct SET bal = bal + 1, no = nextval('calls') WHERE SLOW";

fn check_backfills(shape: Shape) {
    with_pair(shape, ROWS, async |mut pair| {
        let alone = pair.meter.statements(&mut pair.large, 1, |_| "UPDATE acct SET no = 1".to_owned()).await.fragments;
        for text in [PLAIN, &format!("{PLAIN} AND no + 0 = 1 RETURNING id"), &format!("BEGIN; {PLAIN}; COMMIT")] {
            let seen = pair.backfill(text).await;
            assert_eq!((seen.fragments, seen.lost_updates), (alone, 0), "one pass of fragments: {text}");
        }
        let trigger = |when| {
            format!("CREATE OR REPLACE TRIGGER t {when} UPDATE OF no ON acct FOR EACH ROW EXECUTE FUNCTION counted()")
        };
        let triggered = "UPDATE acct SET bal = bal + 1, no = 0 WHERE SLOW";
        for (setup, text) in [
            ("", NUMBERED),
            ("", &format!("BEGIN; {NUMBERED}; COMMIT")),
            (
                "",
                "UPDATE acct SET bal = bal + 1, checked = nextval('calls'), kind = 1, code = -code WHERE SLOW RETURNING id",
            ),
            ("", "UPDATE acct SET bal = bal + k.id, no = nextval('calls') FROM kind k WHERE k.id = acct.kind AND SLOW"),
            (
                "",
                "UPDATE acct SET bal = bal + 1, no = (SELECT max(k.id) FROM kind k WHERE k.id <= bal) + nextval('calls') WHERE SLOW",
            ),
            (&trigger("BEFORE"), triggered),
            (&trigger("AFTER"), triggered),
        ] {
            run(&mut pair.large, &format!("SELECT 1; {setup}")).await;
            let seen = pair.backfill(text).await;
            println!("{text}: {seen:?}");
            let least = ROWS + i64::from(setup.is_empty());
            assert!((least..=ROWS * 11 / 10).contains(&seen.calls) && seen.lost_updates == 0, "{text}: {seen:?}");
        }
        pair.check_indexes().await;
    });
}

#[test]
fn a_backfill_beside_small_writes_runs_once_on_one_node() {
    check_backfills(ONE);
}

#[test]
fn a_backfill_beside_small_writes_runs_once_on_three_nodes() {
    check_backfills(THREE);
}

#[test]
fn rechecking_the_old_versions_loses_updates() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::RechecksOldVersions);
    with_meter_of(Plan { adjust, ..small(1) }, ONE, |meter| async move {
        let mut pair = Pair::new(meter, ROWS).await;
        assert!(pair.backfill(PLAIN).await.lost_updates > 0 && pair.backfill(NUMBERED).await.lost_updates > 0);
    });
}

#[test]
fn the_pipeline_applies_conditions_views_and_policies_to_the_newer_row() {
    with_pair(ONE, ROWS, async |mut pair| {
        let setup = "CREATE VIEW poor WITH (security_barrier) AS SELECT * FROM acct WHERE bal < 5;
            CREATE ROLE clerk; GRANT ALL ON acct TO clerk; ALTER TABLE acct ENABLE ROW LEVEL SECURITY;
            CREATE POLICY p ON acct USING (bal < 5)";
        run(&mut pair.large, setup).await;
        // Only a statement that runs again finds the new row.
        let held = "UPDATE acct SET bal = 9, code = -1 WHERE id = 7; INSERT INTO acct VALUES (0, 0), (-1, 0)";
        for (then, text, expected, sum) in [
            ("", "UPDATE acct SET checked = 1 WHERE bal = 0", "UPDATE 399", 9),
            ("", "UPDATE poor SET checked = 1 WHERE 9 / (9 - bal) = 1", "UPDATE 399", 9),
            ("", "SET LOCAL ROLE clerk; UPDATE acct SET no = 1 WHERE 9 / (9 - bal) = 1", "UPDATE 399", 9),
            ("", "UPDATE acct SET checked = 5 - bal", "23514", 9),
            ("", "UPDATE acct SET bal = bal + 1 FROM kind", "UPDATE 400", 409),
            ("", "DELETE FROM acct USING kind WHERE bal = kind.id", "DELETE 399", 9),
            ("", "DELETE FROM acct USING kind", "DELETE 400", 0),
            ("UPDATE acct SET bal = 1 WHERE id = 8", "UPDATE acct SET checked = 1, bal = bal + 1", "UPDATE 400", 410),
            ("UPDATE acct SET id = 999 WHERE id = 7", "UPDATE acct SET checked = 1, bal = bal + 1", "UPDATE 402", 411),
            ("", "UPDATE acct SET bal = b.bal + 1 FROM acct b WHERE b.id = acct.id", "UPDATE 402", 411),
            ("", "UPDATE acct SET bal = balance(id) + 1", "UPDATE 402", 411),
            ("", "SET LOCAL lock_timeout = 50; UPDATE acct SET checked = 1", "55P03", 9),
            ("", "SAVEPOINT s; UPDATE acct SET checked = 1, bal = 1; ROLLBACK TO s", "ROLLBACK", 9),
        ] {
            run(&mut pair.large, &fill(ROWS)).await;
            assert_eq!(pair.behind(held, text, then).await, expected, "{text}");
            assert_eq!(number(&mut pair.large, "SELECT sum(bal) FROM acct").await, sum, "{text}");
        }
        pair.check_indexes().await;
    });
}

#[test]
fn fragments_leave_a_held_row_to_the_coordinator() {
    with_pair(THREE, 1100, async |mut pair| {
        let held = |new: i32| {
            format!("UPDATE acct SET bal = bal + 9, code = {new} WHERE id = 1090; INSERT INTO acct VALUES ({new}, 0)")
        };
        assert_eq!(pair.behind(&held(-1), "UPDATE acct SET no = 1 WHERE bal = 0", "").await, "UPDATE 1099");
        // It holds no later row while it waits for one of its first.
        let [first, later] = [5, 6].map(|id| format!("UPDATE acct SET bal = 1 WHERE id = {id}"));
        assert_eq!(pair.behind(&first, "UPDATE acct SET no = 2 WHERE bal = 0", &later).await, "UPDATE 1098");
        let moved = "UPDATE acct SET id = 2000 WHERE id = 1095";
        assert_eq!(pair.behind(moved, "UPDATE acct SET no = 3", "").await, "UPDATE 1101");
        assert_eq!(pair.behind(&held(-2), "DELETE FROM acct WHERE no = 3 OR no IS NULL", "").await, "DELETE 1101");
        pair.check_indexes().await;
    });
}

#[test]
fn equal_statements_do_not_deadlock() {
    with_pair(THREE, ROWS, async |mut pair| {
        for set in ["no = 1", "checked = 1", "no = draw()"] {
            let text = format!("BEGIN; UPDATE acct SET bal = bal + 1, {set}; COMMIT");
            zip(run(&mut pair.large, &text), run(&mut pair.other, &text)).await;
        }
        assert_eq!(number(&mut pair.large, "SELECT sum(bal) FROM acct").await, 6 * ROWS);
    });
}

fn check_reused_keys(shape: Shape) {
    const MOVE: &str = "UPDATE acct SET id = -id WHERE id = KEY";
    const SHIFT: &str = "UPDATE acct SET id = CASE id WHEN KEY THEN -id ELSE KEY END WHERE id IN (KEY, KEY + 1)";
    with_pair(shape, ROWS, async |mut pair| {
        let (Pair { meter, large, other }, mut id) = (&mut pair, 300);
        // The first runs in fragments, and the second in the pipeline.
        for column in ["no", "checked"] {
            for texts in [
                &["BEGIN", MOVE, "INSERT INTO acct VALUES (KEY)", "COMMIT"][..],
                &[MOVE, "INSERT INTO acct VALUES (KEY)"],
                &["DELETE FROM acct WHERE id = KEY; INSERT INTO acct VALUES (KEY), (-KEY)"],
                &["DELETE FROM acct WHERE id = KEY", "INSERT INTO acct VALUES (KEY), (-KEY)"],
                &["BEGIN", SHIFT, "INSERT INTO acct VALUES (KEY + 1)", "COMMIT"],
            ] {
                id += 2;
                let reusing = async {
                    meter.scenario.env.sleep(Duration::from_millis(50)).await;
                    for text in texts {
                        run(other, &text.replace("KEY", &id.to_string())).await;
                    }
                };
                zip(run(large, &format!("UPDATE acct SET {column} = {id} WHERE {SLOW}")), reusing).await;
                let missed = format!("SELECT count(*) FROM acct WHERE {column} IS DISTINCT FROM {id}");
                assert_eq!(number(large, &missed).await, 0, "{column}: {texts:?}");
            }
        }
        pair.check_indexes().await;
    });
}

#[test]
fn a_statement_runs_again_if_another_row_has_taken_a_key() {
    [ONE, THREE].into_iter().for_each(check_reused_keys);
}

#[test]
fn deletes_of_other_rows_do_not_make_a_backfill_run_again() {
    for shape in [ONE, THREE] {
        with_pair(shape, ROWS, async |Pair { meter, mut large, mut other }| {
            let writing = async {
                meter.scenario.env.sleep(Duration::from_millis(50)).await;
                for text in [
                    "UPDATE acct SET bal = 5 WHERE id <= 20",
                    "INSERT INTO acct SELECT generate_series(-200, -1)",
                    "DELETE FROM acct WHERE id < -1; INSERT INTO acct VALUES (-2)",
                    "DELETE FROM acct WHERE id = -1",
                ] {
                    run(&mut other, text).await;
                }
            };
            zip(run(&mut large, &NUMBERED.replace("SLOW", SLOW)), writing).await;
            assert_eq!(number(&mut large, "currval('calls')").await, ROWS + 20);
            assert_eq!(number(&mut large, "SELECT sum(bal) FROM acct").await, ROWS + 100);
        });
    }
}

#[test]
fn a_statement_runs_again_after_any_delete_of_a_key_value_row() {
    with_pair(Shape::Single { cores: 1 }, 0, async |Pair { meter, mut large, .. }| {
        let shard = shard(&meter.scenario.machines.all[0]);
        let keys = Vec::from_iter((0..20_000_u32).map(u32::to_be_bytes));
        let ((present, absent), key) = (keys.split_at(300), &keys[7][..]);
        shard.local_batch(present.iter().map(|key| (&key[..], Some(&b""[..])))).await.unwrap();
        for way in ["update", "unsynced", "range", "among many", "before many"] {
            let reusing = async {
                meter.scenario.env.sleep(Duration::from_millis(50)).await;
                let others = absent.iter().map(|key| (&key[..], None));
                match way {
                    "update" => Ok(()),
                    "range" => shard.local_delete_range(shard.key_value_partition(key), key, Some(&keys[8][..])).await,
                    "among many" => shard.local_batch_unsynced(others.take(5000).chain([(key, None)])).await,
                    _ => shard.local_batch_unsynced([(key, None)]).await,
                }
                .unwrap();
                for some in absent.chunks(2000).filter(|_| way == "before many") {
                    shard.local_batch_unsynced(some.iter().map(|key| (&key[..], None))).await.unwrap();
                }
                shard.local_batch([key, way.as_bytes()].map(|key| (key, Some(&b""[..])))).await.unwrap();
            };
            zip(run(&mut large, &format!("UPDATE kv.records SET value = 'set' WHERE {SLOW}")), reusing).await;
            // Only a statement that runs again finds the new key.
            let missed = number(&mut large, "SELECT count(*) FROM kv.records WHERE value <> 'set'").await;
            assert_eq!(missed, i64::from(way == "update"), "{way}");
        }
    });
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Disruption {
    Crash,
    Handover,
    Repartition,
    NewIndex,
}

impl Disruption {
    async fn cause(self, meter: &Meter) {
        let machines = &meter.scenario.machines;
        match self {
            Disruption::Crash => machines.stop(&machines.all[2], false),
            Disruption::Handover => {
                shard(&machines.all[2]).tablets().raft().unwrap().all().iter().for_each(|it| it.must_yield.set(true));
            }
            Disruption::Repartition => {
                for action in [PartitionAction::Merge { pids: [0, 1] }, PartitionAction::Split { pid: 0, key: None }] {
                    meter
                        .door(0, 0)
                        .coordinator
                        .partitions()
                        .run(&TableName::table("acct"), action, true)
                        .await
                        .unwrap();
                }
            }
            Disruption::NewIndex => drop(run(&mut meter.session(1, 0), "CREATE INDEX ON acct (bal, no)").await),
        }
    }
}

/// Where a statement stands when it is disrupted.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    BeforeFragments,
    WaitingForLock,
    BetweenReadAndWrite,
}

async fn check_disrupted(mut pair: Pair, disruption: Disruption, moment: Moment) {
    const TRIGGER: &str = "
        CREATE FUNCTION nap() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(4); RETURN NEW; END $$;
        CREATE TRIGGER t BEFORE UPDATE ON acct FOR EACH ROW WHEN (OLD.id = 9 AND OLD.bal = 10) EXECUTE FUNCTION nap()";
    const REUSE: &str = "UPDATE acct SET id = -id WHERE id = 300; INSERT INTO acct VALUES (300, 0)";
    let Pair { meter, large, other } = &mut pair;
    let (setup, rest, then) = match moment {
        Moment::BeforeFragments => ("", "WHERE SLOW", REUSE),
        Moment::WaitingForLock => ("", ", checked = 1 WHERE SLOW", REUSE),
        Moment::BetweenReadAndWrite => (TRIGGER, "WHERE SLOW", ""),
    };
    run(large, &format!("SELECT 1; {setup}")).await;
    let sleep = |millis| meter.scenario.env.sleep(Duration::from_millis(millis));
    let meanwhile = async {
        sleep(50).await;
        run(other, &format!("UPDATE acct SET bal = 10 WHERE id <= 20; {then}")).await;
        if moment == Moment::WaitingForLock {
            run(other, "BEGIN; SELECT id FROM acct WHERE id = 390 FOR UPDATE").await;
        }
        sleep(if moment == Moment::BeforeFragments { 0 } else { 500 }).await;
        let releasing = async {
            sleep(4000).await;
            run(other, "ROLLBACK").await;
        };
        zip(disruption.cause(meter), releasing).await;
    };
    let text = format!("UPDATE acct SET bal = bal + 1 {}", rest.replace("SLOW", SLOW));
    let (mut answer, ()) = zip(ask(large, &text), meanwhile).await;
    // The client must retry a change whose writes the lost node has left unanswered. The counts show that it had no effect.
    if disruption == Disruption::Crash
        && answer.as_ref().is_err_and(|it| ["08006", "40001"].contains(&it.state().as_str()))
    {
        answer = ask(large, &text).await;
    }
    let (rows, case) = (ROWS + i64::from(then == REUSE), format!("{disruption:?} at {moment:?}"));
    assert_eq!(answer.unwrap_or_else(|error| panic!("{case}: {error:?}")), format!("UPDATE {rows}"), "{case}");
    let right = "SELECT count(*) FROM acct WHERE bal = CASE WHEN id BETWEEN 1 AND 20 THEN 11 ELSE 1 END";
    assert_eq!(number(large, right).await, rows, "{case}");
    if disruption != Disruption::Crash {
        pair.check_indexes().await;
    }
}

fn check_moments(disruption: Disruption) {
    for moment in [Moment::BeforeFragments, Moment::WaitingForLock, Moment::BetweenReadAndWrite] {
        with_pair(THREE, ROWS, async move |pair| check_disrupted(pair, disruption, moment).await);
    }
}

#[test]
fn a_recheck_changes_each_row_once_across_a_failover() {
    [Disruption::Crash, Disruption::Handover].into_iter().for_each(check_moments);
}

#[test]
fn a_recheck_changes_each_row_once_beside_moves_and_schema_changes() {
    [Disruption::Repartition, Disruption::NewIndex].into_iter().for_each(check_moments);
}
