//! What the planner learns of loads without ANALYZE, on one node and on three.

use super::{
    clock_tests::pass,
    cost::{Meter, Shape, with_meter, with_meter_of},
    load_tests::copy,
    statement_tests::ask,
    tests::plan,
};
use distdb::kv::Transaction;
use futures_lite::future::{pending, zip};
use std::{cell::Cell, rc::Rc};

/// Each with the node that reads. The first one writes.
const SHAPES: [(Shape, usize); 2] = [(Shape::Single { cores: 2 }, 0), (Shape::Cluster { nodes: 3, cores: 1 }, 2)];

async fn run(meter: &Meter, node: usize, script: &str) -> String {
    ask(&mut meter.session(node, 0), script).await.expect(script)
}

async fn number(meter: &Meter, node: usize, expression: &str) -> i64 {
    let answer = run(meter, node, &format!("SELECT ({expression})::bigint::text")).await;
    answer.split('"').nth(1).and_then(|it| it.parse().ok()).expect(&answer)
}

async fn expected_rows(meter: &Meter, node: usize, source: &str) -> i64 {
    let plan = run(meter, node, &format!("EXPLAIN SELECT * FROM {source}")).await;
    plan.split("rows=").nth(1).and_then(|it| it.split([' ', ')']).next()?.parse().ok()).expect(&plan)
}

fn load(table: &str, first: i32, last: i32) -> String {
    format!("INSERT INTO {table} SELECT g, repeat('x', 100) FROM generate_series({first}, {last}) g")
}

#[test]
fn bulk_loads_count_once_towards_sizes_estimates_and_statistics() {
    for (shape, node) in SHAPES {
        with_meter(shape, move |meter| async move {
            for table in ["grown", "once"] {
                run(&meter, 0, &format!("CREATE TABLE {table} (id int PRIMARY KEY, body text)")).await;
            }
            let made = "CREATE TABLE made AS SELECT g, repeat('x', 100) FROM generate_series(1, 12000) g";
            let grown = format!("{}; ANALYZE grown; {}", load("grown", 1, 100), load("grown", 101, 12_000));
            let once = format!("{}; ANALYZE once", load("once", 1, 12_000));
            for (table, script) in [("made", made), ("grown", &grown), ("once", &once)] {
                run(&meter, 0, script).await;
                let bytes = number(&meter, node, &format!("pg_relation_size('{table}')")).await;
                assert!((1_200_000..1_500_000).contains(&bytes), "{table}: {bytes}");
                assert_eq!(expected_rows(&meter, node, table).await, 12_000, "{table}");
            }
            pass(&meter.door(0, 0).env, 20).await;
            let found = "SELECT sum(reltuples) FROM pg_class WHERE relname IN ('made', 'grown', 'once')";
            assert_eq!(number(&meter, node, found).await, 36_000);
        });
    }
}

#[test]
fn copy_counts_towards_sizes_estimates_and_statistics() {
    for ((shape, node), mode) in [(SHAPES[0], "raft"), (SHAPES[1], "raft"), (SHAPES[1], "leader")] {
        with_meter(shape, move |meter| async move {
            let create =
                format!("CREATE TABLE loads (k int PRIMARY KEY, batch int, v text) WITH (replication = '{mode}')");
            run(&meter, 0, &create).await;
            let writer = &mut meter.session(0, 0);
            copy(writer, 0..100).await.unwrap();
            run(&meter, 0, "ANALYZE loads").await;
            ask(writer, "BEGIN").await.unwrap();
            copy(writer, 5000..5500).await.unwrap();
            ask(writer, "ROLLBACK").await.unwrap();
            copy(writer, 100..2000).await.unwrap();
            let bytes = number(&meter, node, "pg_relation_size('loads')").await;
            assert!((200_000..260_000).contains(&bytes), "{shape:?}, {mode}: {bytes}");
            assert_eq!(expected_rows(&meter, node, "loads").await, 2000, "{shape:?}, {mode}");
            // The first COPY may have started an automatic ANALYZE too, and the next one then waits for a minute.
            pass(&meter.door(0, 0).env, 90).await;
            assert_eq!(number(&meter, node, "SELECT reltuples FROM pg_class WHERE relname = 'loads'").await, 2000);
            assert_eq!(
                expected_rows(&meter, node, "loads WHERE batch = 4").await,
                400,
                "only ANALYZE finds this value"
            );
        });
    }
}

#[test]
fn a_cluster_counts_multi_leader_loads_and_leaves_small_tables_alone() {
    with_meter(SHAPES[1].0, |meter| async move {
        run(&meter, 0, "CREATE TABLE small (id int PRIMARY KEY, body text)").await;
        run(&meter, 0, "CREATE TABLE spread (id int PRIMARY KEY, body text) WITH (replication = 'multi')").await;
        let guess = expected_rows(&meter, 2, "small").await;
        for script in [load("small", 1, 200), load("spread", 1, 10), "ANALYZE spread".into(), load("spread", 11, 1500)]
        {
            run(&meter, 1, &script).await;
        }
        pass(&meter.door(0, 0).env, 20).await;
        assert_eq!(expected_rows(&meter, 2, "small").await, guess);
        assert_eq!(number(&meter, 2, "SELECT reltuples FROM pg_class WHERE relname = 'spread'").await, 1500);
    });
}

/// Loads 11,500 rows and makes the commits of these ANALYZEs wait in this order: a client's, the automatic one, and a second client's.
/// Each client has added rows that the others do not see: the first 500, the second `later_rows`.
async fn race_with_automatic_analyze(meter: &Meter, node: usize, later_rows: Option<i32>) {
    let (door, first, second) = (meter.door(0, 0), &mut meter.session(node, 0), &mut meter.session(node, 0));
    let analyze = |first, last| format!("BEGIN; {}; ANALYZE raced", load("raced", first, last));
    run(meter, 0, "CREATE TABLE raced (id int PRIMARY KEY, body text)").await;
    ask(first, &analyze(1, 500)).await.unwrap();
    // Those rows may have started an automatic ANALYZE, and the next one waits for a minute.
    pass(&door.env, 90).await;
    let mut holder = Transaction::begin(door.coordinator.shard().kv());
    holder.lock_catalog(None, pending()).await.unwrap();
    let others = async {
        pass(&door.env, 1).await;
        run(meter, 0, &load("raced", 501, 12_000)).await;
        pass(&door.env, 12).await;
        if let Some(rows) = later_rows {
            ask(second, &analyze(12_001, 12_000 + rows)).await.unwrap();
        }
        let release = async {
            pass(&door.env, 6).await;
            holder.rollback().await;
        };
        zip(ask(second, "COMMIT"), release).await.0.unwrap();
    };
    zip(ask(first, "COMMIT"), others).await.0.unwrap();
    pass(&door.env, 2).await;
}

const RACED_ROWS: &str = "SELECT reltuples FROM pg_class WHERE relname = 'raced'";

/// The waiters for the commit lock all wake together, so in a cluster the seed decides their order.
fn races() -> impl Iterator<Item = (u64, (Shape, usize))> {
    [(1, SHAPES[0])].into_iter().chain((1..=6).map(|seed| (seed, SHAPES[1])))
}

/// Whether the first client has got the lock last, so that nothing contradicted the automatic ANALYZE.
fn was_overtaken(shape: Shape, rows: i64) -> bool {
    matches!(shape, Shape::Cluster { .. }) && rows == 500
}

#[test]
fn an_automatic_analyze_samples_again_if_a_client_commits_other_statistics_first() {
    let in_order = Rc::new(Cell::new(0));
    for (seed, (shape, node)) in races() {
        let in_order = in_order.clone();
        with_meter_of(plan(seed), shape, move |meter| async move {
            race_with_automatic_analyze(&meter, node, None).await;
            let rows = number(&meter, node, RACED_ROWS).await;
            if !was_overtaken(shape, rows) {
                assert_eq!(rows, 12_000, "{shape:?}, seed {seed}");
                in_order.update(|count| count + 1);
            }
        });
    }
    assert!(in_order.get() > 1, "the cluster has not sampled again with any seed");
}

#[test]
fn a_table_stays_due_if_clients_contradict_both_samples() {
    // The second sample races with the second client's commit. If it wins it finds 12,000 rows, and the client's 14,500 stay.
    let contradictions = Rc::new(Cell::new(0));
    for (seed, (shape, node)) in races() {
        let contradictions = contradictions.clone();
        with_meter_of(plan(seed), shape, move |meter| async move {
            race_with_automatic_analyze(&meter, node, Some(3000)).await;
            let rows = number(&meter, node, RACED_ROWS).await;
            if was_overtaken(shape, rows) {
                return;
            }
            // On one node the second sample always sees the second client's commit.
            let is_single = matches!(shape, Shape::Single { .. });
            assert!(rows == 15_000 || rows == 14_500 && !is_single, "{shape:?}, seed {seed}: {rows}");
            contradictions.update(|count| count + u32::from(rows == 14_500));
            pass(&meter.door(0, 0).env, 90).await;
            assert_eq!(number(&meter, node, RACED_ROWS).await, 15_000, "{shape:?}, seed {seed}, after {rows}");
        });
    }
    assert!(contradictions.get() > 0, "no seed has contradicted both samples");
}

#[test]
fn rows_are_expected_beyond_both_ends_of_a_histogram() {
    with_meter(SHAPES[0].0, |meter| async move {
        let fill = |range: &str| format!("INSERT INTO ev SELECT g, g % 1000, g, -g FROM generate_series({range}) g");
        let create = "CREATE TABLE ev (id int PRIMARY KEY, owner int, up int, down int);
            CREATE INDEX ON ev (owner); CREATE INDEX ON ev (up); CREATE INDEX ON ev (down)";
        for script in [create, &fill("1, 5000"), "ANALYZE ev", &fill("5001, 5450")] {
            run(&meter, 0, script).await;
        }
        // The choices are the same before and after the rows are counted.
        for _ in 0..2 {
            for (condition, index) in [
                ("owner = 17 AND up > 5000", "ev_owner_idx"),
                ("owner = 17 AND up > $1", "ev_owner_idx"),
                ("owner = 17 AND up BETWEEN 5001 AND 6000", "ev_owner_idx"),
                ("owner = 17 AND down < -5000", "ev_owner_idx"),
                ("owner = 17 AND up BETWEEN 5001 AND 5002", "ev_up_idx"),
                ("up > 5440", "ev_up_idx"),
                ("up < 0", "ev_up_idx"),
            ] {
                let script = format!("PREPARE p (int) AS SELECT * FROM ev WHERE {condition}; EXPLAIN EXECUTE p (5000)");
                let plan = run(&meter, 0, &script).await;
                assert!(plan.contains(index), "{condition}: {plan}");
            }
            pass(&meter.door(0, 0).env, 6).await;
        }
        assert_eq!(expected_rows(&meter, 0, "ev WHERE up > 5000").await, 450);
    });
}
