//! Index entries that rely on the lock of their row.

use super::{
    Plan,
    cost::{Meter, Shape, with_meter, with_meter_of},
    statement_tests::ask,
    tests::plan,
};
use distdb::{
    base::value::Value,
    catalog::{Catalog, IndexState, Table, put_own_entries_first},
    shard,
    sql::modify::Layout,
};
use futures_lite::future::zip;
use std::sync::Arc;

const ROWS: usize = 40;

/// A spill releases locks.
fn keep_writes_in_memory(options: &mut shard::Options) {
    options.transactions.buffer_bytes_max = 1 << 20;
}

async fn locks_of(meter: &Meter, statement: &str) -> usize {
    let mut session = meter.session(0, 0);
    ask(&mut session, &format!("BEGIN; {statement}")).await.unwrap();
    let locks = meter.shards().map(|shard| shard.status().transactions.locks).sum();
    ask(&mut session, "ROLLBACK").await.unwrap();
    locks
}

#[test]
fn only_rows_and_entries_of_global_indexes_are_locked() {
    with_meter_of(Plan { adjust: keep_writes_in_memory, ..plan(1) }, Shape::Single { cores: 2 }, |meter| async move {
        let fill = format!("INSERT INTO t SELECT g, g, g, ARRAY[g, -g] FROM generate_series(1, {ROWS}) g");
        meter.setup(&["CREATE TABLE t (id int PRIMARY KEY, u int, a int, tags int[])", &fill]).await;
        meter
            .setup(&["CREATE UNIQUE INDEX ON t (u)", "CREATE INDEX ON t (a)", "CREATE INDEX ON t USING gin (tags)"])
            .await;
        assert_eq!(locks_of(&meter, "UPDATE t SET a = -a, tags = '{}'").await, ROWS);
        assert_eq!(locks_of(&meter, "DELETE FROM t WHERE id = 1").await, 2);
        assert_eq!(locks_of(&meter, "DELETE FROM t").await, 2 * ROWS);
        meter.setup(&["CREATE INDEX ON t USING hash (a)"]).await;
        assert_eq!(locks_of(&meter, "DELETE FROM t").await, 3 * ROWS, "the control");
    });
}

#[test]
fn an_insert_waits_for_the_commit_that_has_inserted_and_deleted_its_row() {
    with_meter_of(Plan { adjust: keep_writes_in_memory, ..plan(1) }, Shape::Single { cores: 2 }, |meter| async move {
        meter.setup(&["CREATE TABLE t (id int PRIMARY KEY, a int)", "CREATE INDEX ON t (a)"]).await;
        meter.setup(&["CREATE TABLE spread (id serial PRIMARY KEY, n int)"]).await;
        let (mut first, mut second) = (meter.session(0, 0), meter.session(0, 1));
        // So that both commit in two phases.
        let begin = "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO spread (n) SELECT generate_series(1, 10)";
        for id in 0..10 {
            let insert = format!("INSERT INTO t VALUES ({id}, 5)");
            ask(&mut first, &format!("{begin}; {insert}; DELETE FROM t WHERE id = {id}")).await.unwrap();
            ask(&mut second, begin).await.unwrap();
            let again = format!("{insert}; COMMIT");
            let (inserted, deleted) = zip(ask(&mut second, &again), ask(&mut first, "COMMIT")).await;
            inserted.and(deleted).unwrap();
        }
        assert!(ask(&mut first, "SELECT count(*) FROM t WHERE a = 5").await.unwrap().starts_with("Int8(10)"));
    });
}

/// How many entries of the row `owner` pass for those of the row `row`.
fn own_entries(catalog: &Catalog, table: &Table, row: &str, owner: &str) -> usize {
    let layout = Layout::new(table, catalog.keyspace(table.keyspace).unwrap());
    let writes = |id: &str| layout.insert(&[Value::text(id), Value::Int4(1)], 0).unwrap();
    put_own_entries_first(catalog, &writes(row)[0], &mut writes(owner)[1..])
}

#[test]
fn entries_of_another_row_or_of_an_incomplete_index_are_not_the_rows_own() {
    with_meter(Shape::Single { cores: 1 }, |meter| async move {
        meter.setup(&["CREATE TABLE t (id text PRIMARY KEY, a int)", "CREATE INDEX ON t (a)"]).await;
        let catalog = meter.shards().next().unwrap().router().catalog();
        let table = catalog.tables().find(|table| table.name == "t").unwrap();
        assert_eq!(own_entries(&catalog, table, "b", "b"), 1);
        assert_eq!(own_entries(&catalog, table, "b", "ab"), 0);
        for state in [IndexState::Building, IndexState::Filling, IndexState::Stale] {
            let (mut changed, mut table) = (Arc::unwrap_or_clone(catalog.clone()), Table::clone(table));
            table.indexes[0].state = state;
            changed.put_table(table.clone());
            assert_eq!(own_entries(&changed, &table, "b", "b"), 0, "{state:?}");
        }
    });
}
