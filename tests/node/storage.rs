//! VACUUM, the removal of dead rows, the block cache and memory tables on a single node.

use crate::{
    harness::{Folder, Node},
    memory::figure,
    sql::state,
};
use postgres::Client;
use std::{
    thread,
    time::{Duration, Instant},
};

/// By how much a query raises a metric.
fn cost(node: &Node, client: &mut Client, metric: &str, query: &str) -> u64 {
    let before = figure(node, metric);
    client.batch_execute(query).unwrap();
    figure(node, metric) - before
}

#[test]
fn an_emptied_queue_stops_costing_reads_with_vacuum_and_without() {
    const FIRST: &str =
        "SELECT id FROM jobs ORDER BY id LIMIT 1; SELECT id FROM jobs WHERE state = 0 ORDER BY id LIMIT 1";
    let folder = Folder::hashed();
    let node = folder.start();
    let (client, mut reader) = (&mut node.connect(), node.connect());
    let table = "CREATE TABLE jobs (id bigint PRIMARY KEY, state int); CREATE INDEX ON jobs (state, id); \
                 INSERT INTO jobs VALUES (100000000, 0)";
    client.batch_execute(table).unwrap();
    let fill = "INSERT INTO jobs SELECT g, 0 FROM generate_series(1, 10000) g";
    let skipped = |client: &mut Client| cost(&node, client, "skipped_versions_total", FIRST);

    client.batch_execute(fill).unwrap();
    reader.batch_execute("BEGIN; SELECT count(*) FROM jobs").unwrap();
    client.batch_execute("DELETE FROM jobs WHERE id < 100000000").unwrap();
    client.batch_execute("VACUUM jobs").unwrap();
    assert!(figure(&node, "table_tombstones") >= 10_000, "an open snapshot keeps the rows");
    assert_eq!(reader.query_one("SELECT count(*) FROM jobs", &[]).unwrap().get::<_, i64>(0), 10_001);
    reader.batch_execute("COMMIT").unwrap();
    client.batch_execute("VACUUM FULL jobs").unwrap();
    assert_eq!((skipped(client), figure(&node, "table_tombstones")), (0, 0));

    let flushes = figure(&node, "flushes_total");
    client.batch_execute(fill).unwrap();
    client.batch_execute("DELETE FROM jobs WHERE id < 100000000").unwrap();
    // Polls seek past the dead entries, so few steps do not show that those are gone.
    let began = Instant::now();
    while skipped(client) > 0 || figure(&node, "flushes_total") == flushes || figure(&node, "table_tombstones") > 0 {
        assert!(began.elapsed() < Duration::from_secs(120), "the tombstones stay");
        thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn without_a_cache_only_memory_tables_are_read_without_the_disk() {
    let folder = Folder::hashed();
    let start = || folder.start_with(&["--cache-size", "0"]).unwrap();
    let node = start();
    let tables = "CREATE TABLE slow (k int PRIMARY KEY, v text); \
                  CREATE TABLE fast (k int PRIMARY KEY, v text) WITH (engine = 'memory'); CREATE INDEX ON fast (v)";
    let rows =
        "INSERT INTO slow SELECT g, md5(g::text) FROM generate_series(1, 3000) g; INSERT INTO fast SELECT * FROM slow";
    [tables, rows, "VACUUM"].iter().for_each(|statements| node.connect().batch_execute(statements).unwrap());
    let check = |node: &Node| {
        let client = &mut node.connect();
        let reads = |table| format!("SELECT max(v) FROM {table}; SELECT * FROM {table} WHERE k = 7 OR v = md5('9')");
        for _ in 0..2 {
            assert!(cost(node, client, "table_read_bytes_total", &reads("slow")) > 50_000);
            // The metric also counts background reads, such as those of an automatic ANALYZE.
            assert!((0..5).any(|_| cost(node, client, "table_read_bytes_total", &reads("fast")) == 0));
        }
        assert_eq!((figure(node, "block_cache_limit_bytes"), figure(node, "block_cache_bytes")), (0, 0));
        assert!((200_000..1_000_000).contains(&figure(node, "resident_bytes")), "{}", figure(node, "resident_bytes"));
    };
    check(&node);
    node.kill();
    check(&start());
}

#[test]
fn a_full_memory_table_refuses_inserts_until_rows_are_deleted() {
    let folder = Folder::hashed();
    let node = folder.start();
    let client = &mut node.connect();
    let tables = "CREATE TABLE fast (k int PRIMARY KEY, v text) WITH (engine = 'memory'); CREATE TABLE slow (v text)";
    client.batch_execute(tables).unwrap();
    let insert =
        |from| format!("INSERT INTO fast SELECT g, repeat('x', 100000) FROM generate_series({from}, {from} + 9) g");
    let full = (0..1000).map(|round| round * 10).find(|from| client.batch_execute(&insert(*from)).is_err()).unwrap();
    let limit = figure(&node, "resident_limit_bytes");
    assert!((limit / 2..limit + limit / 8).contains(&figure(&node, "resident_bytes")));
    assert_eq!(state(client, &insert(full)), "53200");
    client.batch_execute("INSERT INTO slow VALUES (repeat('x', 1000000)); DELETE FROM fast WHERE k >= 10").unwrap();
    client.batch_execute("VACUUM fast").unwrap();
    client.batch_execute(&insert(full)).unwrap();
    // Twenty rows, and the neighbouring block of `slow`.
    assert!(figure(&node, "resident_bytes") < 4_000_000);
}
