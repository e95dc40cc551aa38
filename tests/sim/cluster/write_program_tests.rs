//! Row programs that write: their calls and syncs, and hot rows under faults.

use super::{
    Adjust, Plan, Tables,
    cost::{Meter, Shape, with_meter, with_meter_of},
    run,
    statement_tests::ask,
    tests::{found, found_unaided, plan},
};
use distdb::{base::join::join_all, coordinator::Session, txn::Broken};
use std::time::Duration;

const ROWS: u64 = 40;
const SETUP: [&str; 3] = [
    "CREATE TABLE t (k INT PRIMARY KEY, n INT, indexed INT, checked INT CHECK (checked >= 0))",
    "CREATE INDEX ON t (indexed)",
    "INSERT INTO t SELECT k, 0, 0, 0 FROM generate_series(0, 159) k",
];
const REPLIES_EARLY: Adjust = |options| options.transactions.broken = Some(Broken::RepliesBeforeDurable);
const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }];

async fn session(meter: &Meter, programs: &str) -> Session {
    let mut session = meter.session(0, 0);
    ask(&mut session, &format!("SET distdb.row_programs = {programs}")).await.unwrap();
    session
}

#[test]
fn an_autocommit_change_by_key_is_one_call() {
    // Each run has other constants, which must not make it another program.
    let changes = [
        "UPDATE t SET n = n + ? WHERE k = ?",
        "UPDATE t SET indexed = ? + 1 WHERE k = ? AND n >= 0 RETURNING n",
        "UPDATE t SET checked = checked + 1 WHERE k = ?",
        "INSERT INTO t VALUES (?, 1) ON CONFLICT (k) DO UPDATE SET n = t.n + excluded.n",
        "DELETE FROM t WHERE k = ?",
    ];
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            meter.setup(&SETUP).await;
            for (programs, first) in [("on", 0), ("off", 2 * ROWS)] {
                let mut session = session(&meter, programs).await;
                for change in changes {
                    let text = |n: u64| change.replace('?', &(first + n).to_string());
                    meter.statements(&mut session, ROWS, text).await;
                    let cost = meter.statements(&mut session, ROWS, |n| text(ROWS + n)).await;
                    // Heartbeats are calls too. Several nodes also need an epoch, which concurrent statements share.
                    let is_one = cost.calls - cost.oracle_calls + cost.fragments < 1.3;
                    assert_eq!(is_one, programs == "on", "{shape:?}, {programs}, {change}: {cost:?}");
                }
            }
        });
    }
}

#[test]
fn the_writers_of_a_hot_row_share_their_syncs() {
    const WRITERS: u64 = 16;
    const UPDATES: u64 = 12;
    for (shape, replicas) in SHAPES.into_iter().zip([1.0, 3.0]) {
        with_meter(shape, move |meter| async move {
            meter.setup(&SETUP).await;
            for (key, programs) in ["on", "off"].into_iter().enumerate() {
                let write = async || {
                    let mut session = session(&meter, programs).await;
                    for _ in 0..UPDATES {
                        ask(&mut session, &format!("UPDATE t SET n = n + 1 WHERE k = {key}")).await.unwrap();
                    }
                };
                let writers = join_all((0..WRITERS).map(|_| Box::pin(write())).collect());
                let cost = meter.measure(WRITERS * UPDATES, async { drop(writers.await) }).await;
                assert_eq!(cost.syncs / replicas <= 0.3, programs == "on", "{shape:?}, {programs}: {cost:?}");
                let sum = ask(&mut meter.session(0, 0), &format!("SELECT n FROM t WHERE k = {key}")).await.unwrap();
                assert!(sum.starts_with(&format!("Int4({})", WRITERS * UPDATES)), "{sum}");
            }
        });
    }
}

#[test]
fn a_change_of_no_row_waits_for_the_sync_of_the_version_that_it_has_read() {
    for (plan, is_control) in [(plan(1), false), (Plan { adjust: REPLIES_EARLY, ..plan(1) }, true)] {
        with_meter_of(plan, Shape::Single { cores: 1 }, move |meter| async move {
            meter.setup(&SETUP).await;
            let timed = async |text: String| {
                let began = meter.scenario.env.now();
                let tag = ask(&mut meter.session(0, 0), &text).await.unwrap();
                (tag, meter.scenario.env.now() - began)
            };
            let mut early = 0;
            for key in 0..ROWS {
                let text = format!("UPDATE t SET n = 1 WHERE k = {key} AND n = 0");
                let mut both = join_all(vec![Box::pin(timed(text.clone())), Box::pin(timed(text))]).await;
                both.sort();
                assert_eq!([both[0].0.as_str(), both[1].0.as_str()], ["UPDATE 0", "UPDATE 1"]);
                early += u32::from(both[0].1 < both[1].1 / 2);
            }
            assert_eq!(early > 0, is_control, "{early} early replies");
        });
    }
}

const FAMILY: [&str; 3] = [
    "CREATE TABLE parent (k INT PRIMARY KEY)",
    "CREATE TABLE child (k INT PRIMARY KEY REFERENCES parent ON DELETE CASCADE)",
    "INSERT INTO parent SELECT generate_series(0, 159)",
];

#[test]
fn a_child_on_the_tablet_of_its_parent_is_inserted_in_one_call() {
    for shape in SHAPES {
        with_meter(shape, move |meter| async move {
            meter.setup(&FAMILY).await;
            for (programs, first) in [("on", 0), ("off", ROWS)] {
                let mut session = session(&meter, programs).await;
                let cost =
                    meter.statements(&mut session, ROWS, |n| format!("INSERT INTO child VALUES ({})", first + n)).await;
                assert_eq!(cost.calls - cost.oracle_calls < 1.3, programs == "on", "{shape:?}, {programs}: {cost:?}");
            }
        });
    }
}

#[test]
fn such_a_child_outlives_its_parent_only_if_locks_are_ignored() {
    let control: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresRowLocks);
    for (shape, is_control) in SHAPES.into_iter().flat_map(|shape| [(shape, false), (shape, true)]) {
        let plan = if is_control { Plan { adjust: control, ..plan(1) } } else { plan(1) };
        with_meter_of(plan, shape, move |meter| async move {
            meter.setup(&FAMILY).await;
            let after = async |micros: u64, text: String| {
                meter.scenario.env.sleep(Duration::from_micros(micros)).await;
                ask(&mut meter.session(0, 0), &text).await.is_ok()
            };
            let mut inserted = 0;
            // The insert comes at every stage of the delete.
            for key in 0..ROWS {
                let delete = format!("BEGIN; DELETE FROM parent WHERE k = {key}; SELECT pg_sleep(0.001); COMMIT");
                let both = [after(1000, delete), after(150 * key, format!("INSERT INTO child VALUES ({key})"))];
                inserted += u64::from(join_all(both.map(Box::pin).into()).await[1]);
            }
            let orphans = "SELECT k FROM child EXCEPT SELECT k FROM parent";
            let orphans = ask(&mut meter.session(0, 0), orphans).await.unwrap();
            assert_eq!(orphans != "SELECT 0", is_control, "{shape:?}: {orphans}");
            assert!(is_control || (1..ROWS).contains(&inserted), "{shape:?}: {inserted}");
        });
    }
}

fn counters(seed: u64) -> Plan {
    Plan { clients: 0, counter_clients: 5, sync_latency: Duration::from_millis(10), ..plan(seed) }
}

#[test]
fn hot_rows_lose_and_repeat_no_increment_under_faults() {
    for seed in super::commit_tests::seeds(1..3) {
        let tables = if seed % 2 == 0 { Tables::Range } else { Tables::Default };
        let outcome = run(&Plan { tables, repartitions: true, stalls: 1, ..counters(seed) });
        assert!(outcome.violations.is_empty(), "seed {seed}: {}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        assert!(outcome.counts["increments"] > 30, "seed {seed}: {:#?}", outcome.counts);
    }
}

#[test]
fn an_increment_that_ignores_a_pending_version_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::IgnoresPendingVersion);
    found(|seed| Plan { adjust, faults: 1, ..counters(seed) }, &["two increments of counter"]);
}

#[test]
fn a_reply_about_a_version_that_is_not_durable_is_caught() {
    found(|seed| Plan { adjust: REPLIES_EARLY, stalls: 3, faults: 0, ..counters(seed) }, &["a counter has gone back"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn random_runs_find_a_reply_about_a_version_that_is_not_durable() {
    found_unaided(|plan| plan.counter_clients > 0, REPLIES_EARLY, &["a counter has gone back"]);
}
