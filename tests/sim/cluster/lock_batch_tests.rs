//! Locking clauses lock in batches, and hold the same rows as when they lock one by one.

use super::{
    Scenario,
    cost::{Meter, Shape, with_meter},
    statement_tests::{ask, shard},
};
use distdb::coordinator::Session;
use futures_lite::future::zip;
use std::time::Duration;

const FOUR: Shape = Shape::Single { cores: 4 };
const THREE: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const IN_ORDER: &str = "SELECT id FROM job ORDER BY id FOR UPDATE";
const MOMENT: Duration = Duration::from_millis(200);

/// Makes the table, and gives three sessions.
async fn jobs(meter: &Meter, rows: u32) -> [Session; 3] {
    let fill = format!("INSERT INTO job SELECT g, g, 0 FROM generate_series(1, {rows}) g");
    meter.setup(&["CREATE TABLE job (id INT PRIMARY KEY, code INT, state INT)", &fill]).await;
    [(); 3].map(|()| meter.session(0, 0))
}

/// The last tag of a script, or its SQLSTATE.
async fn outcome(session: &mut Session, text: &str) -> String {
    match ask(session, text).await {
        Ok(answer) => answer.lines().next_back().unwrap_or_default().to_owned(),
        Err(error) => error.state().as_str().to_owned(),
    }
}

async fn run(session: &mut Session, text: &str) -> String {
    ask(session, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

/// The rows that other transactions hold against a mode.
async fn held(session: &mut Session, mode: &str) -> Vec<u32> {
    let text = format!("SELECT id FROM job EXCEPT (SELECT id FROM job FOR {mode} SKIP LOCKED) ORDER BY 1");
    let number = |line: &str| line.strip_prefix("Int4(")?.strip_suffix(')')?.parse().ok();
    run(session, &text).await.lines().filter_map(number).collect()
}

/// The calls of a script in a transaction, which is then rolled back.
async fn calls(meter: &Meter, session: &mut Session, text: &str, tag: &str) -> f64 {
    run(session, BEGIN).await;
    let cost = meter.measure(1, async { assert_eq!(outcome(session, text).await, tag, "{text}") }).await;
    run(session, "ROLLBACK").await;
    println!("{} calls, {} fragments: {text}", cost.calls, cost.fragments);
    cost.calls
}

fn check_calls(shape: Shape) {
    with_meter(shape, |meter| async move {
        let [mut worker, mut holder, _] = jobs(&meter, 10_000).await;
        for (text, tag) in [
            ("SELECT count(*) FROM (SELECT FROM job FOR UPDATE) s", "SELECT 1"),
            ("SELECT id FROM job ORDER BY id FOR NO KEY UPDATE NOWAIT", "SELECT 10000"),
            ("WITH c AS (SELECT id FROM job OFFSET 5 FOR SHARE SKIP LOCKED) TABLE c", "SELECT 9995"),
            ("SELECT a.id FROM job a JOIN job b ON b.id = a.id + 5000 FOR KEY SHARE", "SELECT 5000"),
            ("DECLARE c CURSOR FOR SELECT id FROM job WHERE id <= 1000 FOR UPDATE; MOVE ALL c", "MOVE 1000"),
            ("DECLARE c CURSOR FOR SELECT id FROM job FOR UPDATE SKIP LOCKED; MOVE 1000 c", "MOVE 1000"),
            ("DO $$BEGIN PERFORM FROM job LIMIT 1000 FOR UPDATE SKIP LOCKED; END$$", "DO"),
            (
                "DO $$DECLARE n INT; BEGIN FOR n IN SELECT id FROM job LIMIT 1000 FOR UPDATE SKIP LOCKED LOOP END LOOP; END$$",
                "DO",
            ),
        ] {
            assert!(calls(&meter, &mut worker, text, tag).await <= 100.0, "{text}");
        }
        let claim = "DELETE FROM job WHERE id = (SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)";
        let first = calls(&meter, &mut worker, "SELECT id FROM job ORDER BY id LIMIT 1", "SELECT 1").await;
        // Two more calls, with room for those of background tasks.
        assert!(calls(&meter, &mut worker, claim, "DELETE 1").await <= first + 8.0);
        for hold in ["SELECT id FROM job WHERE id <= 1000 FOR UPDATE", "UPDATE job SET state = 1 WHERE id <= 1000"] {
            run(&mut holder, &format!("{BEGIN}; {hold}")).await;
            assert!(calls(&meter, &mut worker, claim, "DELETE 1").await <= 100.0, "behind {hold}");
            run(&mut holder, "ROLLBACK").await;
        }
    });
}

#[test]
fn ten_thousand_rows_take_at_most_a_hundred_calls_on_sixteen_cores() {
    check_calls(Shape::Single { cores: 16 });
}

#[test]
fn ten_thousand_rows_take_at_most_a_hundred_calls_on_three_nodes() {
    check_calls(Shape::Cluster { nodes: 3, cores: 2 });
}

/// Scripts with the rows that they lock while the first 20 and row 23 are held. `FREE` stands for all rows in order, with SKIP LOCKED.
const LIMITED: &[(&str, &[u32])] = &[
    ("FREE LIMIT 1", &[21]),
    ("FREE LIMIT 0", &[]),
    ("FREE LIMIT 2 OFFSET 2", &[21, 22, 24, 25]),
    ("SELECT id FROM job WHERE id > 28 ORDER BY id LIMIT 3 OFFSET 2 FOR UPDATE", &[29, 30, 31, 32, 33]),
    ("SELECT id FROM (FREE) s LIMIT 3", &[21, 22, 24]),
    ("SELECT id FROM (FREE LIMIT 9) s WHERE id % 2 = 0 LIMIT 2", &[21, 22, 24]),
    ("SELECT id FROM (SELECT id FROM job ORDER BY id DESC FOR UPDATE) s LIMIT 2", &[119, 120]),
    ("SELECT generate_series(id, id + 2) FROM (FREE) s LIMIT 4", &[21, 22]),
    ("SELECT s.id FROM generate_series(1, 2) g, LATERAL (FREE LIMIT g + 9) s LIMIT 2", &[21, 22]),
    ("(FREE LIMIT 2) UNION ALL (SELECT id FROM job ORDER BY id DESC FOR SHARE) LIMIT 4", &[21, 22, 119, 120]),
    ("SELECT EXISTS (FREE)", &[21]),
    ("SELECT id FROM job WHERE EXISTS (FREE)", &[21]),
    ("WITH c AS (FREE) SELECT id FROM c LIMIT 2", &[21, 22]),
    ("UPDATE job SET state = 1 WHERE id IN (FREE LIMIT 3)", &[21, 22, 24]),
    (
        "SELECT a.id FROM job a JOIN job b ON b.id = a.id + 50 ORDER BY 1 LIMIT 2 FOR UPDATE SKIP LOCKED",
        &[21, 22, 71, 72],
    ),
    ("DECLARE c CURSOR FOR FREE; FETCH 3 c; FETCH c", &[21, 22, 24, 25]),
    ("DO $$DECLARE n INT; BEGIN FOR n IN FREE LOOP EXIT WHEN n = 22; END LOOP; END$$", &[21, 22]),
    ("DO $$DECLARE n INT; BEGIN FOR n IN FREE LIMIT 9 LOOP IF n = 22 THEN RETURN; END IF; END LOOP; END$$", &[21, 22]),
    (
        "DO $$DECLARE n INT; BEGIN FOR n IN FREE LIMIT 4 LOOP DELETE FROM job WHERE id = n; END LOOP; END$$",
        &[21, 22, 24, 25],
    ),
    ("DO $$DECLARE n INT; c CURSOR FOR FREE; BEGIN OPEN c; FETCH c INTO n; FETCH c INTO n; END$$", &[21, 22]),
    ("DO $$DECLARE n INT; BEGIN FREE INTO n; END$$", &[21]),
];

async fn check_limits(meter: Meter) {
    let [mut worker, mut holder, mut observer] = jobs(&meter, 120).await;
    assert!(calls(&meter, &mut worker, IN_ORDER, "SELECT 120").await <= 100.0);
    run(&mut holder, &format!("{BEGIN}; SELECT id FROM job WHERE id <= 20 OR id = 23 FOR UPDATE")).await;
    let (free, mut wrong) = (format!("{IN_ORDER} SKIP LOCKED"), Vec::new());
    for (text, expected) in LIMITED {
        run(&mut worker, &format!("{BEGIN}; {}", text.replace("FREE", &free))).await;
        let mut locked = held(&mut observer, "UPDATE").await;
        locked.retain(|id| *id > 20 && *id != 23);
        wrong.extend((locked != *expected).then_some((text, locked)));
        run(&mut worker, "ROLLBACK").await;
    }
    assert!(wrong.is_empty(), "{wrong:?}");
    let current = "FETCH 3 c; DELETE FROM job WHERE CURRENT OF c RETURNING id";
    let deleted = run(&mut worker, &format!("{BEGIN}; DECLARE c CURSOR FOR {free} OFFSET 1; {current}")).await;
    assert!(deleted.ends_with("Int4(25)\nDELETE 1"), "{deleted}");
    assert_eq!(outcome(&mut observer, "SELECT id FROM job ORDER BY id DESC FOR SHARE NOWAIT").await, "55P03");
}

#[test]
fn no_row_beyond_a_limit_is_locked() {
    [FOUR, THREE].into_iter().for_each(|shape| with_meter(shape, check_limits));
}

#[test]
fn a_waiting_query_holds_the_rows_before_and_its_earlier_locks() {
    const EARLIER: &str = "SELECT id FROM job WHERE id = 30 FOR UPDATE; SELECT id FROM job WHERE id = 31 FOR SHARE;
        UPDATE job SET state = 1 WHERE id = 32";
    const JOINED: &str = "SELECT a.id FROM job a JOIN job b ON b.id = 41 - a.id ORDER BY 1 FOR UPDATE";
    for shape in [FOUR, THREE] {
        with_meter(shape, |meter| async move {
            let [mut worker, mut holder, mut observer] = jobs(&meter, 40).await;
            for (text, others) in [(IN_ORDER, &[][..]), (JOINED, &[39, 40][..])] {
                run(&mut holder, &format!("{BEGIN}; SELECT id FROM job WHERE id = 3 FOR UPDATE")).await;
                run(&mut worker, &format!("{BEGIN}; {EARLIER}")).await;
                let meanwhile = async {
                    meter.scenario.env.sleep(MOMENT).await;
                    for (mode, own) in
                        [("UPDATE", &[30, 31, 32][..]), ("SHARE", &[30, 32][..]), ("KEY SHARE", &[30][..])]
                    {
                        assert_eq!(
                            held(&mut observer, mode).await,
                            [&[1, 2, 3][..], own, others].concat(),
                            "{mode}: {text}"
                        );
                    }
                    // This makes the query run again.
                    run(&mut holder, "UPDATE job SET state = 2 WHERE id = 20; COMMIT").await;
                };
                assert_eq!(zip(outcome(&mut worker, text), meanwhile).await.0, "SELECT 40");
                assert_eq!(held(&mut observer, "KEY SHARE").await.len(), 40);
                run(&mut worker, "COMMIT").await;
            }
        });
    }
}

#[test]
fn queries_that_lock_in_one_order_do_not_deadlock() {
    for (shape, (node, core)) in [(FOUR, (0, 3)), (THREE, (2, 0))] {
        with_meter(shape, move |meter| async move {
            let [first, second, mut observer] = jobs(&meter, 30).await;
            let work = async |mut session: Session, from: u32| {
                let lock = format!("SELECT id FROM job WHERE id >= {from} ORDER BY id FOR UPDATE");
                for _ in 0..10 {
                    run(
                        &mut session,
                        &format!("{BEGIN}; {lock}; UPDATE job SET state = state + 1 WHERE id = 15; COMMIT"),
                    )
                    .await;
                }
            };
            zip(zip(work(first, 1), work(second, 5)), work(meter.session(node, core), 1)).await;
            assert_eq!(outcome(&mut observer, "SELECT id FROM job WHERE state = 30").await, "SELECT 1");
        });
    }
}

#[test]
fn key_share_minds_only_changes_of_unique_keys() {
    with_meter(FOUR, |meter| async move {
        let [mut worker, mut writer, _] = jobs(&meter, 200).await;
        meter.setup(&["CREATE UNIQUE INDEX ON job (code)"]).await;
        let lock = "SELECT id FROM job FOR KEY SHARE";
        assert!(calls(&meter, &mut worker, lock, "SELECT 200").await <= 20.0);
        for (column, expected) in [("state", "SELECT 200"), ("code", "40001")] {
            run(&mut worker, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT * FROM job WHERE id = 9").await;
            run(&mut writer, &format!("UPDATE job SET {column} = -1 WHERE id = 9")).await;
            assert_eq!(outcome(&mut worker, lock).await, expected);
            run(&mut worker, "ROLLBACK").await;
        }
    });
}

#[test]
fn a_batch_that_meets_a_change_of_leaders_holds_all_rows_or_cannot_commit() {
    for (crashes, micros) in [(false, 300), (true, 300), (true, 700), (true, 100_000)] {
        with_meter(THREE, move |meter| async move {
            let Scenario { env, machines, .. } = &meter.scenario;
            let [mut worker, mut holder, mut observer] = jobs(&meter, 40).await;
            run(&mut holder, &format!("{BEGIN}; SELECT id FROM job WHERE id = 20 FOR UPDATE")).await;
            run(&mut worker, BEGIN).await;
            let fault = async {
                env.sleep(Duration::from_micros(micros)).await;
                if crashes {
                    machines.stop(&machines.all[2], false);
                } else {
                    shard(&machines.all[2])
                        .tablets()
                        .raft()
                        .unwrap()
                        .all()
                        .iter()
                        .for_each(|it| it.must_yield.set(true));
                }
                env.sleep(Duration::from_secs(5)).await;
                run(&mut holder, "ROLLBACK").await;
            };
            let locked = zip(outcome(&mut worker, IN_ORDER), fault).await.0;
            let rows = held(&mut observer, "UPDATE").await.len();
            match (locked.as_str(), rows, outcome(&mut worker, "COMMIT").await.as_str()) {
                ("SELECT 40", 40, "COMMIT") => {}
                ("40001", _, "ROLLBACK") | ("SELECT 40", _, "40001") if crashes => {}
                other => panic!("{other:?} after {micros} µs"),
            }
            assert_eq!(outcome(&mut worker, IN_ORDER).await, "SELECT 40");
        });
    }
}
