//! Partitions move after a query has taken its snapshot, and before it is routed.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::{
    coordinator::{PartitionAction, TableName},
    error::Result,
};
use futures_lite::future::zip;
use std::time::Duration;

const ROWS: i32 = 300;

/// Runs a query in which `later()` waits while the table's upper rows move twice and all rows change.
async fn across_moves(meter: &Meter, query: &str) -> Result<String> {
    let table = format!(
        "DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v int, w int UNIQUE) PARTITION BY RANGE (k); \
         INSERT INTO t SELECT n, n, n FROM generate_series(1, {ROWS}) n"
    );
    let function = "CREATE OR REPLACE FUNCTION later() RETURNS int STABLE LANGUAGE plpgsql AS \
                    'BEGIN PERFORM pg_sleep(20); RETURN 0; END'";
    meter.setup(&[&table, function]).await;
    let moving = async {
        meter.scenario.env.sleep(Duration::from_secs(1)).await;
        for (pid, key) in [(0, 100), (1, 200)] {
            let split = PartitionAction::Split { pid, key: Some(key.to_string()) };
            meter.door(0, 0).coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
        }
        ask(&mut meter.session(0, 0), "UPDATE t SET v = 0").await.unwrap();
    };
    zip(ask(&mut meter.session(0, 0), query), moving).await.0
}

fn sorted(answer: &str) -> Vec<&str> {
    let mut lines = Vec::from_iter(answer.lines());
    lines.sort_unstable();
    lines
}

#[test]
fn a_query_goes_on_at_its_snapshot_when_partitions_have_moved() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter(shape, move |meter| async move {
            let lines = |values: Vec<i32>| {
                format!("{}SELECT {ROWS}", String::from_iter(values.iter().map(|value| format!("Int4({value})\n"))))
            };
            let (rising, falling) = (lines((1..=ROWS).collect()), lines((1..=ROWS).rev().collect()));
            let query = "SELECT v FROM t WHERE v > later()";
            for (order, expected) in [("k", &rising), ("k DESC", &falling), ("v", &rising), ("w LIMIT 300", &rising)] {
                let answer = across_moves(&meter, &format!("{query} ORDER BY {order}")).await;
                assert_eq!(&answer.unwrap(), expected, "{shape:?}, {order}");
            }
            assert_eq!(sorted(&across_moves(&meter, query).await.unwrap()), sorted(&rising), "{shape:?}");
            // The control: a transaction may have to repeat its reads where it has recorded them.
            let in_block = across_moves(&meter, &format!("BEGIN; {query} ORDER BY k")).await;
            assert_eq!(in_block.unwrap_err().state().as_str(), "40001", "{shape:?}");
        });
    }
}

#[test]
fn a_read_only_transaction_outlasts_more_moves_than_a_core_remembers() {
    for shape in [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        with_meter(shape, move |meter| async move {
            let create = "CREATE TABLE t (k int PRIMARY KEY, v int, u int UNIQUE, i int) PARTITION BY RANGE (k)";
            let fill = "INSERT INTO t SELECT n, 1, n, 51 - n FROM generate_series(1, 50) n";
            let large = "CREATE TABLE large AS SELECT n % 50 AS i FROM generate_series(1, 5000) n";
            meter.setup(&[create, "CREATE INDEX ON t (i)", fill, large, "ANALYZE"]).await;
            let mut queries =
                vec!["SELECT sum(v) FROM t".to_owned(), "SELECT sum(v) FROM large JOIN t USING (i)".into()];
            for n in [2, 3, 45] {
                queries.extend(["k", "u", "i"].map(|column| format!("SELECT k, v FROM t WHERE {column} = {n}")));
                queries.push(format!("SELECT k, v FROM t WHERE u IN ({n}, 7, 8) ORDER BY k"));
                queries.push(format!("SELECT b.v FROM t a JOIN t b ON b.k = a.i WHERE a.k = {n}"));
            }
            let (mut reader, mut before) = (meter.session(0, 0), Vec::new());
            ask(&mut reader, "BEGIN READ ONLY").await.unwrap();
            for query in &queries {
                before.push(ask(&mut reader, query).await.unwrap());
            }
            for pids in [0..1, 1..40] {
                for pid in pids {
                    let split = PartitionAction::Split { pid, key: Some((pid + 2).to_string()) };
                    meter.door(0, 0).coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
                }
                ask(&mut meter.session(0, 0), "UPDATE t SET v = 0").await.unwrap();
                for (query, before) in queries.iter().zip(&before) {
                    let answer = ask(&mut reader, query).await.unwrap_or_else(|error| error.to_string());
                    assert_eq!(&answer, before, "{shape:?}, {query}");
                }
            }
        });
    }
}

#[test]
fn a_scan_finds_multi_leader_rows_that_move_after_its_first_rows() {
    with_meter(Shape::Cluster { nodes: 3, cores: 1 }, |meter| async move {
        let create =
            "CREATE TABLE t (k int PRIMARY KEY) PARTITION BY RANGE (k) WITH (replication = 'multi', bounds = '{10}')";
        meter.setup(&[create, "INSERT INTO t SELECT generate_series(1, 30)"]).await;
        let mut reader = meter.session(0, 0);
        let expected = ask(&mut reader, "SELECT k FROM t ORDER BY k OFFSET 1").await.unwrap();
        ask(&mut reader, "BEGIN READ ONLY; DECLARE c CURSOR FOR SELECT k FROM t ORDER BY k; FETCH c").await.unwrap();
        let split = PartitionAction::Split { pid: 1, key: Some("20".into()) };
        meter.door(0, 0).coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
        assert_eq!(ask(&mut reader, "FETCH ALL c").await.unwrap(), expected.replace("SELECT", "FETCH"));
    });
}
