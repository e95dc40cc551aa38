//! UPDATE and DELETE by a prefix of the primary key: their results, their calls, and what they see under faults.

use super::{
    Adjust, Plan, START_MAX,
    commit_tests::{ask_until_answered, seeds, small, strike, with_faults},
    cost::{Shape, with_meter},
    machines::Door,
    pipeline_tests::pipeline_of,
    statement_tests::ask,
    tests::with_table_of,
};
use distdb::{
    coordinator::{Session, Startup},
    env::TaskClass,
    error::Result,
    txn::Broken,
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const ORDERS: i32 = 12;
/// Line 0 of an order counts its other lines.
const SETUP: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS lines (id INT, k INT, n INT, PRIMARY KEY (id, k)) PARTITION BY HASH (id)",
    "INSERT INTO lines SELECT generate_series(0, 11), 0, 0 ON CONFLICT DO NOTHING",
    "ANALYZE lines",
];
const STATEMENTS: [(&str, &str); 3] = [
    ("count", "UPDATE lines SET n = n + 1 WHERE id = $1 AND k = 0 RETURNING n"),
    ("add", "INSERT INTO lines VALUES ($1 % 12, $1 + 1, 0) RETURNING k"),
    ("mark", "UPDATE lines SET n = -1 WHERE id = $1 AND n + 0 = 0 RETURNING k"),
];

async fn connect(door: &Door) -> Result<Session> {
    let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
    let mut session = door.coordinator.open_session(startup)?;
    for (name, text) in STATEMENTS {
        session.prepare(name, text, &[]).await?;
    }
    Ok(session)
}

#[test]
fn the_program_agrees_with_the_general_plan() {
    const CHANGES: [&str; 12] = [
        "UPDATE t SET v = v + b WHERE a = 'a' RETURNING v, b, a",
        "UPDATE t SET v = v * 2 WHERE a = 'a' AND v % 2 = 0 RETURNING v",
        "INSERT INTO t VALUES ('aa', -1, 7); DELETE FROM t WHERE a = 'aa' AND b = 1",
        "UPDATE t SET v = v + 1 WHERE a = 'aa' RETURNING b",
        "DELETE FROM t WHERE a = 'aa' RETURNING v",
        "DELETE FROM t WHERE a = 'aa' RETURNING v",
        "UPDATE t SET v = v + 1 WHERE a = lower('LONG') RETURNING v",
        "UPDATE t SET v = 100 / (b - 42) WHERE a = 'aaa'",
        "UPDATE t SET v = nullif(b, 42) WHERE a = 'aaa'",
        "DO $$ BEGIN UPDATE t SET v = v - 1 WHERE a = 'aaa'; DELETE FROM t WHERE a = 'aaaa'; END $$",
        "UPDATE t SET v = random() * 1e9 WHERE a = 'aaaaa'; SELECT count(DISTINCT v) FROM t WHERE a = 'aaaaa'",
        "DELETE FROM t WHERE a = 'aaaaa'; SELECT a || b || ' ' || v FROM t ORDER BY v, a, b",
    ];
    with_meter(Shape::Single { cores: 2 }, |meter| async move {
        for placement in ["PARTITION BY HASH (a)", "WITH (partitioning = 'range')"] {
            let create = format!("CREATE TABLE t (a TEXT, b INT, v INT NOT NULL, PRIMARY KEY (a, b)) {placement}");
            let fill = "INSERT INTO t SELECT repeat('a', 1 + g % 20), g, g FROM generate_series(0, 99) g";
            // The statistics do not know these rows, so the program starts and gives up.
            let long = "INSERT INTO t SELECT 'long', g, g FROM generate_series(1, 65) g";
            meter.setup(&["DROP TABLE IF EXISTS t", &create, "CREATE INDEX ON t (v)", fill, "ANALYZE t"]).await;
            let (mut session, mut results) = (meter.session(0, 0), Vec::new());
            for (begin, programs) in [("BEGIN", "off"), ("BEGIN", "on"), (BEGIN, "on")] {
                ask(&mut session, &format!("{begin}; SET distdb.row_programs = {programs}; {long}")).await.unwrap();
                let plan = ask(&mut session, &format!("EXPLAIN {}", CHANGES[6])).await.unwrap();
                assert_eq!(plan.contains("change by key prefix"), programs == "on", "{plan}");
                for change in CHANGES {
                    let result = ask(&mut session, &format!("SAVEPOINT s; {change}")).await;
                    ask(&mut session, if result.is_ok() { "RELEASE s" } else { "ROLLBACK TO s" }).await.unwrap();
                    results.push(result.map_err(|error| error.message().to_owned()));
                }
                ask(&mut session, "ROLLBACK").await.unwrap();
            }
            let general = &results[..CHANGES.len()];
            assert_eq!(general.iter().filter(|result| result.is_err()).count(), 2, "{general:?}");
            results.chunks(CHANGES.len()).for_each(|own| assert_eq!(own, general, "{placement}"));
        }
    });
}

#[test]
fn it_needs_no_fragment_and_no_oracle_and_shares_its_call() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        meter.setup(&SETUP).await;
        let mut session = connect(&meter.door(1, 0)).await.unwrap();
        ask(&mut session, BEGIN).await.unwrap();
        // In the first two rounds the other nodes learn the programs.
        for (round, names) in [&["count"][..], &["mark"], &["mark"], &["count", "add", "mark"]].into_iter().enumerate()
        {
            let running = async {
                for id in 0..ORDERS {
                    pipeline_of(&mut session, &Vec::from_iter(names.iter().map(|name| (*name, id))), true)
                        .await
                        .unwrap();
                }
            };
            let cost = meter.measure(ORDERS as u64, running).await;
            assert!(round < 2 || cost.calls < 1.3 && cost.oracle_calls + cost.fragments < 0.2, "{names:?}: {cost:?}");
        }
    });
}

#[test]
fn changes_that_wait_for_different_rows_of_one_prefix_do_not_deadlock() {
    with_meter(Shape::Single { cores: 1 }, |meter| async move {
        meter.setup(&SETUP).await;
        meter.setup(&["INSERT INTO lines VALUES (1, 1, 0), (1, 2, 0)"]).await;
        let (env, meter) = (&meter.door(0, 0).env.clone(), &meter);
        let change = |first: u64, delay: u64| async move {
            let mut session = meter.session(0, 0);
            env.sleep(Duration::from_millis(delay)).await;
            let text = format!("{BEGIN}; UPDATE lines SET n = n + 1 WHERE id = 1 AND k % 3 >= {first}");
            ask(&mut session, &text).await.unwrap();
            env.sleep(Duration::from_millis(300)).await;
            ask(&mut session, "COMMIT").await.unwrap();
        };
        let waiting = futures_lite::future::zip(change(0, 100), change(1, 200));
        futures_lite::future::zip(change(0, 0), waiting).await;
        let total = ask(&mut meter.session(0, 0), "SELECT sum(n) FROM lines").await.unwrap();
        assert!(total.starts_with("Int8(8)"), "{total}");
    });
}

/// Under the lock of an order, marks the line that the previous holder has added, and adds one. Gives what is wrong.
async fn add_line(door: Door, number: i32) -> Result<Option<String>> {
    let (mut session, id) = (connect(&door).await?, number % ORDERS);
    ask(&mut session, BEGIN).await?;
    let mut seen = Vec::new();
    // A second order, so that some commits take two phases.
    let others = (number % 5 == 0).then_some(("add", ORDERS * number + ORDERS - 1));
    for pipeline in [("count", id), ("mark", id), ("add", number)].chunks(if number % 7 < 3 { 1 } else { 3 }) {
        seen.extend(pipeline_of(&mut session, pipeline, true).await?);
    }
    pipeline_of(&mut session, others.as_slice(), true).await?;
    ask(&mut session, "COMMIT").await?;
    Ok((seen.len() != 2 + usize::from(seen[0] > 1)).then(|| format!("line {number} has missed a row: {seen:?}")))
}

fn violations(plan: Plan) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(plan, async move |scenario| {
        assert!(scenario.within(START_MAX, &SETUP.map(String::from), "a new cluster").await);
        let (is_over, mut client) = (Cell::new(false), scenario.client(0));
        let adding = async {
            // Three at a time want the same order.
            for turn in (0..).take_while(|_| !is_over.get()) {
                if let Some(door) = client.any_door() {
                    let (adding, found) =
                        (add_line(door.clone(), ORDERS * turn + turn / 3 % (ORDERS - 1)), found.clone());
                    let checked = async move {
                        let violation = adding.await.unwrap_or_default();
                        found.borrow_mut().extend(violation);
                    };
                    door.env.spawn(TaskClass::Query, checked).detach();
                }
                scenario.env.sleep(Duration::from_micros(if turn % 3 == 2 { 150_000 } else { 100 })).await;
            }
        };
        let striking = async {
            scenario.env.sleep(Duration::from_secs(2)).await;
            strike(&scenario, "lines", &is_over).await;
        };
        futures_lite::future::zip(adding, striking).await;
        let query = "SELECT max(n), count(*) FILTER (WHERE n < 0) FROM lines WHERE id < 11 GROUP BY id";
        let orders = ask_until_answered(&scenario, &scenario.machines.all[0], query).await;
        let wrong = orders.iter().filter(|row| row[0] != row[1] + 1);
        found.borrow_mut().extend(wrong.map(|row| format!("an order has these lines and marks: {row:?}")));
    });
    result.take()
}

#[test]
fn it_sees_what_the_previous_holder_of_a_lock_has_committed() {
    for seed in seeds(0..1) {
        assert_eq!(violations(with_faults(seed)), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_change_at_the_snapshot_of_its_batch_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ReadsBeforeLocks);
    let found = violations(Plan { adjust, faults: 0, ..small(0) });
    assert!(found.iter().any(|it| it.contains("has missed a row")), "{found:?}");
}
