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
