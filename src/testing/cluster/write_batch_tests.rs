//! The writes of a pipeline as one batch: its calls, and orders under faults.

use super::{
    Adjust, Plan, START_MAX,
    commit_tests::{ask_until_answered, seeds, small, strike, with_faults},
    cost::{Shape, with_meter_of},
    machines::Door,
    statement_tests::ask,
    tests::with_table_of,
};
use crate::{
    base::{sqlstate::SqlState, value::Value},
    coordinator::{Lookahead, Session, Startup},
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
const SETUP: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS stock (k INT PRIMARY KEY, taken INT)",
    "CREATE TABLE IF NOT EXISTS lines (id INT, k INT, PRIMARY KEY (id, k))",
    "INSERT INTO stock SELECT generate_series(0, 11), 0 ON CONFLICT DO NOTHING",
];

async fn connect(door: &Door) -> Result<Session> {
    let startup = Startup { user: "distdb".into(), database: "distdb".into(), ..Startup::default() };
    let mut session = door.coordinator.open_session(startup)?;
    session.prepare("take", "UPDATE stock SET taken = taken + 1 WHERE k = $1", &[]).await?;
    session.prepare("add", "INSERT INTO lines VALUES ($1, $2)", &[]).await?;
    Ok(session)
}

/// Takes each item and adds its line, as the listener runs a pipeline that has arrived whole, or else statement by statement.
async fn order(session: &mut Session, id: i32, items: &[i32], is_pipelined: bool) -> Result<()> {
    let both = |&k: &i32| [("take", vec![Value::Int4(k)]), ("add", vec![Value::Int4(id), Value::Int4(k)])];
    let statements = Vec::from_iter(items.iter().flat_map(both));
    for (place, (name, values)) in statements.iter().enumerate() {
        session.bind("", name, values.clone()).await?;
        if is_pipelined && let Some(Lookahead { reach, reads_max }) = session.lookahead("", false) {
            let following = statements[place + 1..].iter().take(reads_max);
            let following = following.map_while(|it| Some((session.plain_read(it.0, reach)?, it.1.clone()))).collect();
            session.expect_reads(reach, following);
        }
        session.expect_sync(false);
        session.start_portal("").await?;
    }
    Ok(())
}

#[test]
fn pipelined_writes_take_one_call_for_each_tablet() {
    const WARM_UP: i32 = 4;
    for (shape, tablets) in [(Shape::Single { cores: 2 }, 2.0), (Shape::Cluster { nodes: 3, cores: 1 }, 3.0)] {
        with_meter_of(small(1), shape, move |meter| async move {
            meter.setup(&SETUP).await;
            let (mut session, items) = (connect(&meter.door(0, 0)).await.unwrap(), Vec::from_iter(0..ROWS));
            for id in 0..WARM_UP + 4 {
                let (begin, is_pipelined) = (BEGINS[id as usize % 2], id < WARM_UP + 2);
                ask(&mut session, begin).await.unwrap();
                let cost =
                    meter.measure(1, async { order(&mut session, id, &items, is_pipelined).await.unwrap() }).await;
                ask(&mut session, "COMMIT").await.unwrap();
                // The second phase of the commit must not count for the next order. A heartbeat still may.
                meter.scenario.env.sleep(Duration::from_millis(300)).await;
                let is_batched = cost.calls - cost.oracle_calls < 1.5 * tablets;
                assert!(id < WARM_UP || is_batched == is_pipelined, "{shape:?}, order {id}: {cost:?}");
            }
        });
    }
}

/// The orders whose commits were acknowledged.
type Told = Rc<RefCell<Vec<i32>>>;

async fn place_order(door: Door, id: i32, items: [i32; 3], told: Told) -> Result<()> {
    let mut session = connect(&door).await?;
    ask(&mut session, BEGINS[id as usize % 2]).await?;
    order(&mut session, id, &items, true).await?;
    ask(&mut session, "COMMIT").await?;
    told.borrow_mut().push(id);
    Ok(())
}

/// Orders arrive in bursts, so that they meet each other's locks. Each must be whole, and each line must have taken one item.
fn violations(plan: Plan) -> Vec<String> {
    let found = Rc::new(RefCell::new(Vec::new()));
    let result = found.clone();
    with_table_of(plan, async move |scenario| {
        assert!(scenario.within(START_MAX, &SETUP.map(String::from), "a new cluster").await);
        let (told, is_over, mut client) = (Told::default(), Cell::new(false), scenario.client(0));
        let ordering = async {
            for id in (0..).take_while(|_| !is_over.get()) {
                let items = [0, 4, 8].map(|first| first + client.random.below(4) as i32);
                if let Some(door) = client.any_door() {
                    let (placing, found) = (place_order(door.clone(), id, items, told.clone()), found.clone());
                    let checked = async move {
                        // All orders lock their rows in the same order, and no two have the same lines.
                        let wrong = [SqlState::DEADLOCK_DETECTED, SqlState::UNIQUE_VIOLATION];
                        let error = placing.await.err().filter(|error| wrong.contains(&error.state()));
                        found.borrow_mut().extend(error.map(|error| format!("order {id} has failed: {error}")));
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
        let (first, told) = (&scenario.machines.all[0], told.borrow().clone());
        let orders = ask_until_answered(&scenario, first, "SELECT id, count(*) FROM lines GROUP BY id").await;
        let query = "SELECT k FROM stock s WHERE taken <> (SELECT count(*) FROM lines WHERE k = s.k)";
        let miscounted = ask_until_answered(&scenario, first, query).await;
        let mut found = found.borrow_mut();
        found.extend(miscounted.iter().map(|row| format!("item {row:?} differs from its lines")));
        found.extend(orders.iter().filter(|row| row[1] != 3).map(|row| format!("order {row:?} is not whole")));
        let is_lost = |id: i32| orders.iter().all(|row| row[0] != i64::from(id));
        found.extend(told.iter().filter(|id| is_lost(**id)).map(|id| format!("order {id} is lost")));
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
fn a_batch_that_is_not_undone_after_a_conflict_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::KeepsBatchAfterConflict);
    let found = violations(Plan { adjust, faults: 0, ..small(0) });
    assert!(found.iter().any(|it| it.contains("has failed") || it.contains("differs from its lines")), "{found:?}");
}
