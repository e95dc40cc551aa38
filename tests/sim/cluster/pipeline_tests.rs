//! Drives pipelines of reads as the listener does. `read_tests.rs` checks them under faults.

use super::{
    cost::{Shape, with_meter},
    statement_tests::ask,
    workload::number,
};
use distdb::{
    base::{sqlstate::SqlState, value::Value},
    coordinator::{Fetch, Lookahead, PartitionAction, PointReads, Session, TableName},
    error::Result,
};
use futures_lite::future::zip;
use std::time::Duration;

/// The first column for the first of these keys, each read in a transaction of its own; `None` if the first read has to go through a portal.
async fn answer_run(session: &mut Session, name: &str, keys: &[i32]) -> Result<Option<Vec<Option<i64>>>> {
    run_of(session, name, keys, true).await
}

/// The same, or for reads that share a Sync.
pub(super) async fn run_of(
    session: &mut Session,
    name: &str,
    keys: &[i32],
    syncs_each: bool,
) -> Result<Option<Vec<Option<i64>>>> {
    let first = session.statement(name).await?;
    let mut run = PointReads(session);
    if !run.begin(&first) {
        return Ok(None);
    }
    let is_open = syncs_each || run.share_snapshot();
    let add = |key: &i32| run.statement(name).and_then(|prepared| run.add(prepared, &[Value::Int4(*key)]));
    if is_open && keys.iter().map_while(add).count() > 0 && !run.try_read() {
        run.read().await;
    }
    let next = || Some(run.answer()?.row.map(|row| row?.column(0).value(0).as_integer()));
    let answers: Result<Vec<_>> = std::iter::from_fn(next).collect();
    run.finish();
    session.end_batch().await?;
    Ok(Some(answers?).filter(|answers| !answers.is_empty()))
}

/// Runs prepared statements with a key each, as the listener does with a pipeline that has arrived whole. Gives the first column.
pub(super) async fn pipeline_of(session: &mut Session, reads: &[(&str, i32)], syncs_each: bool) -> Result<Vec<i64>> {
    let mut values = Vec::new();
    for (place, (name, key)) in reads.iter().enumerate() {
        session.bind("", name, vec![Value::Int4(*key)]).await?;
        let following = &reads[place + 1..];
        let sync_follows = syncs_each || following.is_empty();
        if let Some(Lookahead { reach, reads_max }) = session.lookahead("", sync_follows) {
            let bound = |(name, key): &(&str, i32)| Some((session.plain_read(name, reach)?, vec![Value::Int4(*key)]));
            let following = following.iter().take(reads_max).map_while(bound).collect();
            session.expect_reads(reach, following);
        }
        session.expect_sync(sync_follows);
        session.start_portal("").await?;
        while let Fetch::Batch(batch) = session.fetch(0).await? {
            values.extend((0..batch.rows).map(|row| number(&batch.row(row), 0)));
        }
        if sync_follows {
            session.end_batch().await?;
        }
    }
    Ok(values)
}

/// The statement `read` once for each key. As in the listener, a run of point reads takes as many as it can.
pub(super) async fn pipeline(session: &mut Session, mut keys: &[i32]) -> Result<Vec<i64>> {
    let mut values = Vec::new();
    while let Some(answers) = answer_run(session, "read", keys).await? {
        keys = &keys[answers.len()..];
        values.extend(answers.into_iter().flatten());
    }
    values.extend(pipeline_of(session, &Vec::from_iter(keys.iter().map(|key| ("read", *key))), false).await?);
    Ok(values)
}

#[test]
fn a_run_answers_all_its_reads_and_obeys_the_statement_timeout() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let fill = "INSERT INTO r SELECT g, -g FROM generate_series(0, 31) g";
        meter.setup(&["CREATE TABLE r (k INT PRIMARY KEY, v INT)", fill, "ANALYZE"]).await;
        let (mut session, keys) = (meter.session(0, 0), Vec::from_iter(0..32));
        // Finds the leaders.
        meter.statements(&mut session, 32, |key| format!("SELECT v FROM r WHERE k = {key}")).await;
        ask(&mut session, "SET statement_timeout = 100").await.unwrap();
        session.prepare("read", "SELECT v FROM r WHERE k = $1", &[]).await.unwrap();
        // The first runs end early, because the core does not know the leaders' clocks yet.
        let mut answers = None;
        for _ in 0..6 {
            answers = answer_run(&mut session, "read", &keys).await.unwrap();
        }
        assert_eq!(answers, Some(Vec::from_iter((0..32_i64).map(|key| Some(-key)))));
        let machines = &meter.scenario.machines;
        for other in &machines.all[1..] {
            machines.simulation.cut(machines.all[0].address, other.address);
        }
        let error = answer_run(&mut session, "read", &keys).await.unwrap_err();
        assert_eq!(error.state(), SqlState::QUERY_CANCELED);
    });
}

#[test]
fn reads_that_share_a_sync_need_no_oracle_and_pause_while_they_fail() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let fill = "INSERT INTO r SELECT g, -g FROM generate_series(0, 31) g";
        let long = "INSERT INTO r VALUES (99, 0, repeat('x', 300000))";
        meter.setup(&["CREATE TABLE r (k INT PRIMARY KEY, v INT, note TEXT)", fill, long, "ANALYZE"]).await;
        let (mut session, keys) = (meter.session(0, 0), Vec::from_iter(0..34));
        // Finds the leaders.
        meter.statements(&mut session, 32, |key| format!("SELECT v FROM r WHERE k = {key}")).await;
        session.prepare("read", "SELECT v FROM r WHERE k = $1", &[]).await.unwrap();
        let mut runs = async |keys: &[i32], expected: Option<Vec<Option<i64>>>| {
            for _ in 0..30 {
                assert_eq!(run_of(&mut session, "read", keys, false).await.unwrap(), expected);
            }
        };
        let rows = Vec::from_iter((0..34_i64).map(|key| (key < 32).then_some(-key)));
        let cost = meter.measure(30, runs(&keys, Some(rows))).await;
        assert!(cost.oracle_calls < 0.1 && cost.hops() < 2.5 && cost.control_messages < 6.0, "{cost:?}");
        // No batch returns the long row.
        let cost = meter.measure(30, runs(&[&keys[..], &[99]].concat(), None)).await;
        assert!(cost.hops() < 0.6, "{cost:?}");
        let mut answers = None;
        for _ in 0..30 {
            answers = run_of(&mut session, "read", &[1, 2], false).await.unwrap();
        }
        assert_eq!(answers, Some(vec![Some(-1), Some(-2)]));
    });
}

#[test]
fn one_setting_turns_every_shortcut_off() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let fill = "INSERT INTO r SELECT g, -g FROM generate_series(0, 31) g";
        meter.setup(&["CREATE TABLE r (k INT PRIMARY KEY, v INT)", fill, "ANALYZE"]).await;
        let (mut session, keys, mut costs) = (meter.session(0, 0), Vec::from_iter(0..32), Vec::new());
        let read = |key| format!("SELECT v FROM r WHERE k = {key}");
        meter.statements(&mut session, 32, read).await;
        session.prepare("read", "SELECT v FROM r WHERE k = $1", &[]).await.unwrap();
        for (value, first_key) in [("on", 100), ("off", 200)] {
            ask(&mut session, &format!("SET distdb.shortcuts = {value}")).await.unwrap();
            let reads = meter.statements(&mut session, 32, read).await;
            let insert = |key| format!("INSERT INTO r VALUES ({}, 0)", first_key + key);
            let inserts = meter.statements(&mut session, 32, insert).await;
            let batch = Vec::from_iter(keys.iter().map(|key| ("read", *key)));
            let batch = async { assert_eq!(pipeline_of(&mut session, &batch, false).await.unwrap().len(), 32) };
            let batch = meter.measure(32, batch).await;
            assert_eq!(answer_run(&mut session, "read", &keys).await.unwrap().is_some(), value == "on");
            costs.push([reads.oracle_calls, inserts.oracle_calls, inserts.hops(), batch.hops()]);
        }
        assert!(costs[0].iter().zip(&costs[1]).all(|(on, off)| on + 0.25 < *off), "{costs:?}");
    });
}

#[test]
fn reads_by_key_of_an_implicit_transaction_outlast_a_move() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter(shape, move |meter| async move {
            let create = "CREATE TABLE r (k INT PRIMARY KEY, v INT) PARTITION BY RANGE (k)";
            meter.setup(&[create, "INSERT INTO r VALUES (1, 100), (9, 100)"]).await;
            let moving = async {
                meter.scenario.env.sleep(Duration::from_secs(1)).await;
                let split = PartitionAction::Split { pid: 0, key: Some("5".into()) };
                meter.door(0, 0).coordinator.partitions().run(&TableName::table("r"), split, true).await.unwrap();
                ask(&mut meter.session(0, 0), "UPDATE r SET v = 0").await.unwrap();
            };
            let reads = "SELECT v FROM r WHERE k = 1; SELECT pg_sleep(20); SELECT v FROM r WHERE k = 9";
            let (mut reader, mut writer) = (meter.session(0, 0), meter.session(0, 0));
            let writes = format!("{reads}; UPDATE r SET v = 101 WHERE k = 9");
            let ((read, written), ()) = zip(zip(ask(&mut reader, reads), ask(&mut writer, &writes)), moving).await;
            assert!(read.unwrap().ends_with("Int4(100)\nSELECT 1"), "{shape:?}");
            assert_eq!(written.unwrap_err().state(), SqlState::SERIALIZATION_FAILURE, "{shape:?}");
        });
    }
}
