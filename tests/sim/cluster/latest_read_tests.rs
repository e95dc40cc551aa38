//! Ranges, unique keys and pipelines in READ COMMITTED transaction blocks, which read the latest rows and ask no oracle.

use super::{
    Adjust, Plan,
    cost::{Shape, with_meter, with_meter_of},
    pipeline_tests::pipeline_of,
    statement_tests::ask,
    tests::plan,
    workload::number,
};
use distdb::{
    base::sqlstate::SqlState, coordinator::Session, env::sim::NetworkFaults, node::client::run_script, txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::Cell, rc::Rc, time::Duration};

const THREE_NODES: Shape = Shape::Cluster { nodes: 3, cores: 1 };
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";
const TABLES: [&str; 4] = [
    "CREATE TABLE users (id INT PRIMARY KEY, v BIGINT, code INT UNIQUE, team INT) WITH (partitioning = 'auto')",
    "CREATE INDEX ON users (team)",
    "INSERT INTO users SELECT g, 0, g, g / 5 FROM generate_series(0, 599) g",
    "ANALYZE users",
];
const BY_ID: &str = "SELECT v FROM users WHERE id = $1";

/// The sum of the first column.
async fn total(session: &mut Session, query: &str) -> i64 {
    run_script(session, query).await.unwrap().0.iter().map(|row| number(row, 0)).sum()
}

/// The same for the rows of a team, which a pipeline reads by key.
async fn pipelined_total(session: &mut Session, team: i32) -> i64 {
    let reads = Vec::from_iter((0..5).map(|place| ("by_id", 5 * team + place)));
    pipeline_of(session, &reads, false).await.unwrap().into_iter().sum()
}

#[test]
fn short_reads_in_a_block_ask_no_oracle_and_see_its_writes() {
    with_meter(THREE_NODES, |meter| async move {
        meter.setup(&TABLES).await;
        for node in 0..3 {
            let mut session = meter.session(node, 0);
            session.prepare("by_id", BY_ID, &[]).await.unwrap();
            for (before, expected) in [(BEGIN, 0), ("UPDATE users SET v = 7 WHERE id = 2", 7)] {
                ask(&mut session, before).await.unwrap();
                for (condition, looks_up) in [("id BETWEEN 0 AND 4", false), ("team = 0", true), ("code = 2", true)] {
                    let query = format!("SELECT v FROM users WHERE {condition}");
                    assert_eq!(total(&mut session, &query).await, expected, "{query}");
                    let cost = meter.statements(&mut session, 10, |_| query.clone()).await;
                    assert_eq!(cost.oracle_calls > 0.5, looks_up && expected > 0, "{before}; {query}: {cost:?}");
                }
                let reading = async {
                    for _ in 0..10 {
                        assert_eq!(pipelined_total(&mut session, 0).await, expected);
                    }
                };
                let cost = meter.measure(10, reading).await;
                assert!(cost.oracle_calls < 0.5 && cost.hops() < 1.5, "{before}: {cost:?}");
            }
            ask(&mut session, &format!("ROLLBACK; {BEGIN}; SELECT v FROM users WHERE team = 0")).await.unwrap();
            let too_late = run_script(&mut session, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await.unwrap_err();
            assert_eq!(too_late.state(), SqlState::ACTIVE_SQL_TRANSACTION);
        }
    });
}

/// The writer commits on several tablets, so its commits are acknowledged while they are still pending in the range.
#[test]
fn a_range_of_one_partition_is_current_beside_a_writer_in_one_call() {
    with_meter(THREE_NODES, |meter| async move {
        meter.setup(&TABLES).await;
        meter.setup(&["CREATE TABLE events (id INT PRIMARY KEY)"]).await;
        for node in 0..3 {
            let (mut reader, mut writer) = (meter.session(node, 0), meter.session((node + 1) % 3, 0));
            let (first, acknowledged, reads) = (5 * node, Cell::new(0), Cell::new(0));
            let range = format!("id BETWEEN {first} AND {}", first + 4);
            let write = async {
                for round in 1..=20 {
                    let event = format!("INSERT INTO events VALUES ({})", 100 * first as i64 + round);
                    ask(&mut writer, &format!("UPDATE users SET v = {round} WHERE {range}; {event}")).await.unwrap();
                    acknowledged.set(round);
                }
            };
            let shard = meter.shards().nth(node).unwrap();
            let oracle_calls = || shard.router().traffic().oracle_calls.get();
            let read = async {
                let mut least = 0;
                while least < 20 {
                    least = least.max(acknowledged.get());
                    let rows = run_script(&mut reader, &format!("SELECT v FROM users WHERE {range}")).await.unwrap().0;
                    let seen = Vec::from_iter(rows.iter().map(|row| number(row, 0)));
                    assert!(seen == [seen[0]; 5] && seen[0] >= least, "{seen:?} after {least}");
                    least = seen[0];
                    reads.update(|count| count + 1);
                    meter.scenario.env.sleep(Duration::from_micros(100)).await;
                }
            };
            let before = oracle_calls();
            zip(write, read).await;
            let calls = oracle_calls() - before;
            assert!(reads.get() >= 20 && calls <= 3, "{calls} calls for {} reads", reads.get());
        }
    });
}

/// How many ranges, of one partition or of all four, are torn or older than an earlier result. A node fails on the way.
fn wrong_ranges(adjust: Adjust) -> u32 {
    let wrong = Rc::new(Cell::new(0));
    let count = wrong.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, THREE_NODES, move |meter| async move {
        let table = "CREATE TABLE t (id INT PRIMARY KEY, v BIGINT) PARTITION BY RANGE (id) WITH (bounds = '{3,6,9}')";
        meter.setup(&[table, "INSERT INTO t SELECT generate_series(0, 11), 0"]).await;
        let (mut writer, mut reader, known) = (meter.session(0, 0), meter.session(2, 0), Cell::new(0));
        let (env, machines) = (&meter.scenario.env, &meter.scenario.machines);
        for round in 1..=32_u32 {
            let write = async {
                for tries in 0.. {
                    let Err(error) = ask(&mut writer, &format!("UPDATE t SET v = {round}")).await else { break };
                    assert!(tries < 100, "{error:?}");
                    env.sleep(Duration::from_millis(100)).await;
                }
                known.set(i64::from(round));
            };
            let read = async {
                env.sleep(Duration::from_micros(20) * round).await;
                if round == 26 {
                    machines.stop(&machines.all[1], true);
                }
                let (all, one) = ((0, 12), (round / 2 % 4 * 3, 2));
                for (first, rows) in if round % 2 == 0 { [one, all, one] } else { [all, one, all] } {
                    let (least, last) = (known.get(), first + rows - 1);
                    let query = format!("SELECT v AS v{round} FROM t WHERE id BETWEEN {first} AND {last}");
                    let found = run_script(&mut reader, &query).await.unwrap().0;
                    let seen = Vec::from_iter(found.iter().map(|row| number(row, 0)));
                    count.update(|count| count + u32::from(seen != vec![seen[0]; rows as usize] || seen[0] < least));
                    known.update(|known| known.max(seen[0]));
                }
            };
            zip(write, read).await;
        }
    });
    wrong.get()
}

#[test]
fn a_range_is_torn_only_if_each_of_its_partitions_moves_the_snapshot() {
    assert_eq!(wrong_ranges(plan(1).adjust), 0);
    assert!(wrong_ranges(|options| options.transactions.broken = Some(Broken::ProbesMoveApart)) > 0);
}

#[test]
fn ranges_with_some_columns_equal_those_of_the_general_plan() {
    with_meter(THREE_NODES, |meter| async move {
        let wide = String::from_iter((0..66).map(|it| format!(", c{it} INT DEFAULT {it}")));
        let script = [
            "CREATE TABLE t (id INT PRIMARY KEY, gone TEXT, tags TEXT[], body TEXT) WITH (partitioning = 'auto')",
            "INSERT INTO t SELECT g, 'x', ARRAY['a', NULL], nullif(repeat('b', 99 * g), '') FROM generate_series(0, 5) g",
            "ALTER TABLE t DROP COLUMN gone",
            "ALTER TABLE t ADD COLUMN added INT DEFAULT 7",
            "UPDATE t SET added = nullif(id, 4) WHERE id > 3",
            &format!("CREATE TABLE wide (id INT PRIMARY KEY{wide})"),
            "INSERT INTO wide SELECT generate_series(0, 5)",
        ];
        meter.setup(&script).await;
        let lists =
            ["added FROM t", "body, id FROM t", "tags FROM t", "1 FROM t", "c62, c3 FROM wide", "c63 FROM wide"];
        for node in 0..3 {
            let (mut program, mut general) = (meter.session(node, 0), meter.session(node, 0));
            ask(&mut general, "SET distdb.shortcuts = off").await.unwrap();
            for list in lists {
                let query = format!("SELECT {list} WHERE id BETWEEN 0 AND 9 ORDER BY id");
                let expected = run_script(&mut general, &query).await.unwrap().0;
                assert_eq!((run_script(&mut program, &query).await.unwrap().0, 6), (expected.clone(), expected.len()));
            }
        }
    });
}

/// How many reads lack a change that another node has just acknowledged: ranges and pipelines, before and after a write of their
/// transaction. Delayed frames keep the reader's clock behind.
fn stale_reads(adjust: Adjust) -> [u32; 4] {
    let stale = Rc::new([0_u32; 4].map(Cell::new));
    let counts = stale.clone();
    with_meter_of(Plan { adjust, ..plan(1) }, THREE_NODES, move |meter| async move {
        meter.setup(&TABLES).await;
        let faults =
            NetworkFaults { delayed: 200_000, delay_max: Duration::from_millis(15), ..NetworkFaults::default() };
        meter.scenario.machines.simulation.set_network_faults(faults);
        for team in 0..120_i32 {
            let (kind, node, first) = (team as usize % 4, team as usize % 3, 5 * team);
            let (mut reader, mut writer) = (meter.session(node, 0), meter.session((node + 1) % 3, 0));
            let change = |id: i32| format!("UPDATE users SET v = 1 WHERE id = {id}");
            let (is_range, has_written) = (kind < 2, kind % 2 == 1);
            reader.prepare("by_id", BY_ID, &[]).await.unwrap();
            ask(&mut reader, BEGIN).await.unwrap();
            if has_written {
                ask(&mut reader, &change(first + 1)).await.unwrap();
            }
            ask(&mut writer, &change(first + 3)).await.unwrap();
            // Each text has a plan of its own, so no earlier failure makes it ask the oracle.
            let range = format!("SELECT v AS v{team} FROM users WHERE id BETWEEN {first} AND {}", first + 4);
            let seen =
                if is_range { total(&mut reader, &range).await } else { pipelined_total(&mut reader, team).await };
            counts[kind].update(|count| count + u32::from(seen != 1 + i64::from(has_written)));
            ask(&mut reader, "COMMIT").await.unwrap();
        }
    });
    stale.each_ref().map(Cell::get)
}

#[test]
fn short_reads_in_a_block_are_stale_only_at_the_nodes_own_clock() {
    assert_eq!(stale_reads(plan(1).adjust), [0; 4]);
    let ranges = stale_reads(|options| options.transactions.broken = Some(Broken::IgnoresNewerRows));
    let pipelines = stale_reads(|options| options.transactions.broken = Some(Broken::OldSnapshot));
    assert!(!ranges[..2].contains(&0) && !pipelines[2..].contains(&0), "{ranges:?} {pipelines:?}");
}
