//! A pipeline of reads and writes as one batch: its calls, and orders under faults.

use super::{
    Adjust, Plan, START_MAX,
    commit_tests::{ask_until_answered, seeds, small, strike, with_faults},
    cost::{Shape, with_meter_of},
    machines::Door,
    pipeline_tests::pipeline_of,
    statement_tests::ask,
    tests::with_table_of,
};
use distdb::{
    base::sqlstate::SqlState,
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

const ROWS: i32 = 12;
const BEGINS: [&str; 2] = ["BEGIN", "BEGIN ISOLATION LEVEL READ COMMITTED"];
/// A row of `mirror` changes only under the lock of the previous item, with that item.
const SETUP: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS stock (k INT PRIMARY KEY, taken INT)",
    "CREATE TABLE IF NOT EXISTS mirror (k INT PRIMARY KEY, taken INT)",
    "CREATE TABLE IF NOT EXISTS lines (id INT, k INT, PRIMARY KEY (id, k))",
    "INSERT INTO stock SELECT generate_series(0, 11), 0 ON CONFLICT DO NOTHING",
    "INSERT INTO mirror SELECT generate_series(0, 11), 0 ON CONFLICT DO NOTHING",
];
const STATEMENTS: [(&str, &str); 6] = [
    ("lock", "SELECT taken FROM stock WHERE k = $1 FOR UPDATE"),
    ("take", "UPDATE stock SET taken = taken + 1 WHERE k = $1 RETURNING taken"),
    ("see", "SELECT taken FROM stock WHERE k = $1"),
    ("add", "INSERT INTO lines VALUES ($1 / 100, $1 % 100) RETURNING k"),
    ("peek", "SELECT taken FROM mirror WHERE k = $1"),
    ("follow", "UPDATE mirror SET taken = taken + 1 WHERE k = $1 RETURNING taken"),
];

async fn connect(door: &Door) -> Result<Session> {
    let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
    let mut session = door.coordinator.open_session(startup)?;
    for (name, text) in STATEMENTS {
        session.prepare(name, text, &[]).await?;
    }
    Ok(session)
}

/// Takes each item, reads it back and adds its line.
fn order(id: i32, items: impl IntoIterator<Item = i32>) -> impl Iterator<Item = (&'static str, i32)> {
    items.into_iter().flat_map(move |k| [("take", k), ("see", k), ("add", 100 * id + k)])
}

#[test]
fn a_pipeline_takes_one_call_for_each_core() {
    // Other nodes learn the programs, and the pause after those batches ends.
    const WARM_UP: i32 = 6;
    for (shape, cores) in [(Shape::Single { cores: 2 }, 2.0), (Shape::Cluster { nodes: 3, cores: 1 }, 3.0)] {
        let mut plan = small(1);
        plan.settings.tablets_per_core = 3;
        with_meter_of(plan, shape, move |meter| async move {
            meter.setup(&SETUP).await;
            let mut session = connect(&meter.door(0, 0)).await.unwrap();
            for id in 0..WARM_UP + 4 {
                let is_pipelined = (2..WARM_UP + 2).contains(&id);
                let locks = (0..ROWS).filter(|_| id % 2 == 1).map(|k| ("lock", k));
                let statements = Vec::from_iter((0..ROWS).map(|k| ("peek", k)).chain(locks).chain(order(id, 0..ROWS)));
                ask(&mut session, BEGINS[id as usize % 2]).await.unwrap();
                let running = async {
                    for pipeline in statements.chunks(if is_pipelined { statements.len() } else { 1 }) {
                        pipeline_of(&mut session, pipeline, true).await.unwrap();
                    }
                };
                let cost = meter.measure(1, running).await;
                ask(&mut session, "COMMIT").await.unwrap();
                // The second phase of the commit must not count for the next order. A heartbeat still may.
                meter.scenario.env.sleep(Duration::from_millis(300)).await;
                let is_batched = cost.calls - cost.oracle_calls < 1.5 * cores;
                assert!(id < WARM_UP || is_batched == is_pipelined, "{shape:?}, order {id}: {cost:?}");
            }
        });
    }
}

/// The orders whose commits were acknowledged.
type Acknowledged = Rc<RefCell<Vec<i32>>>;

/// Gives what is wrong with the rows that a committed order has read.
async fn place_order(door: Door, id: i32, items: [i32; 3], acknowledged: Acknowledged) -> Result<Option<String>> {
    let mut session = connect(&door).await?;
    ask(&mut session, BEGINS[id as usize % 2]).await?;
    let locks = usize::from(id % 8 < 2);
    let statements = std::iter::repeat_n(("lock", items[0]), locks).chain(order(id, items));
    let statements = Vec::from_iter(statements.chain([("peek", items[0] + 1), ("follow", items[0] + 1)]));
    let seen = pipeline_of(&mut session, &statements, false).await?;
    ask(&mut session, "COMMIT").await?;
    acknowledged.borrow_mut().push(id);
    let (locked, seen) = seen.split_at(locks);
    if seen[..9].chunks(3).any(|item| item[0] != item[1]) {
        return Ok(Some(format!("order {id} has missed its own write: {seen:?}")));
    }
    let is_current = locked.iter().chain([&seen[9]]).all(|before| before + 1 == seen[0]) && seen[10] == seen[0];
    Ok((!is_current).then(|| format!("order {id} has read a row from before its lock: {locked:?} {seen:?}")))
}

/// Orders arrive in bursts, so that they meet each other's locks. Each must be whole, and each line must have taken one item.
fn violations(plan: Plan) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(plan, async move |scenario| {
        assert!(scenario.within(START_MAX, &SETUP.map(String::from), "a new cluster").await);
        let (acknowledged, is_over, mut client) = (Acknowledged::default(), Cell::new(false), scenario.client(0));
        let ordering = async {
            for id in (0..).take_while(|_| !is_over.get()) {
                let items = [0, 4, 8].map(|first| first + client.random.below(4) as i32);
                if let Some(door) = client.any_door() {
                    let (placing, found) = (place_order(door.clone(), id, items, acknowledged.clone()), found.clone());
                    let checked = async move {
                        // All orders lock their rows in the same order, and no two have the same lines.
                        let wrong = [SqlState::DEADLOCK_DETECTED, SqlState::UNIQUE_VIOLATION];
                        let violation = placing.await.unwrap_or_else(|error| {
                            wrong.contains(&error.state()).then(|| format!("order {id} has failed: {error}"))
                        });
                        found.borrow_mut().extend(violation);
                    };
                    door.env.spawn(TaskClass::Query, checked).detach();
                }
                scenario.env.sleep(Duration::from_micros(if id % 3 == 2 { 150_000 } else { 100 })).await;
            }
        };
        let striking = async {
            scenario.env.sleep(Duration::from_secs(2)).await;
            strike(&scenario, "stock", &is_over).await;
        };
        futures_lite::future::zip(ordering, striking).await;
        let (first, acknowledged) = (&scenario.machines.all[0], acknowledged.borrow().clone());
        let orders = ask_until_answered(&scenario, first, "SELECT id, count(*) FROM lines GROUP BY id").await;
        let query = "SELECT k FROM stock s WHERE taken <> (SELECT count(*) FROM lines WHERE k = s.k)";
        let miscounted = ask_until_answered(&scenario, first, query).await;
        let mut found = found.borrow_mut();
        found.extend(miscounted.iter().map(|row| format!("item {row:?} differs from its lines")));
        found.extend(orders.iter().filter(|row| row[1] != 3).map(|row| format!("order {row:?} is not whole")));
        let is_lost = |id: i32| orders.iter().all(|row| row[0] != i64::from(id));
        found.extend(acknowledged.iter().filter(|id| is_lost(**id)).map(|id| format!("order {id} is lost")));
        found.extend((orders.len() < 20).then(|| format!("only {} orders were committed", orders.len())));
    });
    result.take()
}

#[test]
fn batches_that_meet_locks_and_faults_take_effect_once() {
    for seed in seeds(0..2) {
        assert_eq!(violations(with_faults(seed)), Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
fn a_read_from_before_the_locks_of_its_batch_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ReadsBeforeLocks);
    let found = violations(Plan { adjust, faults: 0, ..small(0) });
    assert!(found.iter().any(|it| it.contains("from before its lock")), "{found:?}");
}

#[test]
fn a_batch_that_is_not_undone_after_a_conflict_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::KeepsBatchAfterConflict);
    let found = violations(Plan { adjust, faults: 0, ..small(0) });
    assert!(found.iter().any(|it| it.contains("has failed") || it.contains("differs from its lines")), "{found:?}");
}
