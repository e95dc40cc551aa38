//! GIN indexes beside writers, partition moves and changes of replication. `tests/sql/gin.slt` has the operators.

use crate::{
    backup::done,
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    partitions::{act, rows},
    repair::metric,
    sql::state,
};
use postgres::Client;
use serde_json::json;
use std::{
    io::Write,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

const ROWS: i32 = 600;

/// Whether the plan of a query reads an index by a condition.
pub fn is_searched(client: &mut Client, query: &str) -> bool {
    rows(client, &format!("EXPLAIN {query}")).concat().contains("Index Cond")
}

/// Fails unless `distdb verify` finds all entries in order. Gives its report.
pub fn verify(node: &Node) -> String {
    let report = done(&["verify", "--http-port", &node.http_port.to_string()]);
    assert!(report.ends_with("no faults found\n"), "{report}");
    report
}

/// Single rows, so that row programs take part.
fn write(mut client: Client, stop: &AtomicBool) {
    for step in (1..).take_while(|_| !stop.load(Ordering::Acquire)) {
        let (id, fresh) = (step * 37 % ROWS, ROWS + step);
        let text = match step % 4 {
            0 => format!("DELETE FROM item WHERE id = {id}"),
            1 => format!("INSERT INTO item VALUES ({id}) ON CONFLICT (id) DO UPDATE SET tags = ARRAY[{step} % 7]"),
            2 => format!("UPDATE item SET id = {fresh} WHERE id = {id}"),
            _ => format!("UPDATE item SET tags = tags[2:] || {step} % 9 WHERE id = {id}"),
        };
        rows(&mut client, &text);
    }
}

/// One statement compares both ways, so both have the same snapshot.
fn compare(client: &mut Client) {
    let ids = |condition: &str| format!("ARRAY(SELECT id FROM item WHERE {condition} ORDER BY id + 0)");
    let (searched, scanned) = (ids("tags @> '{3}'"), ids("tags || 0 @> '{3}'"));
    assert!(is_searched(client, &format!("SELECT {searched}")) && !is_searched(client, &format!("SELECT {scanned}")));
    assert_eq!(rows(client, &format!("SELECT {searched} = {scanned}, cardinality({scanned}) > 20")), ["t|t"]);
}

fn check_beside_a_writer(nodes: &[&Node]) {
    let (mut client, stop) = (nodes[0].connect(), AtomicBool::new(false));
    rows(&mut client, "CREATE TABLE item (id int PRIMARY KEY, tags int[]) PARTITION BY RANGE (id)");
    rows(&mut client, "CREATE INDEX first ON item USING gin (tags)");
    let mut copy = client.copy_in("COPY item FROM STDIN").unwrap();
    (0..ROWS).for_each(|id| writeln!(copy, "{id}\t{{{},{}}}", id % 9, id % 7).unwrap());
    copy.finish().unwrap();
    let writer = nodes[nodes.len() - 1].connect();
    thread::scope(|scope| {
        scope.spawn(|| write(writer, &stop));
        let checks = scope.spawn(move || {
            compare(&mut client);
            rows(&mut client, "CREATE INDEX CONCURRENTLY second ON item USING gin (tags)");
            verify(nodes[0]);
            rows(&mut client, "DROP INDEX first");
            act(nodes[0], "split_partition", json!({ "table": "item", "pid": 0, "split_key": 300 }));
            compare(&mut client);
            rows(&mut client, "ALTER TABLE item SET (replication = 'leader')");
            compare(&mut client);
        });
        let outcome = checks.join();
        stop.store(true, Ordering::Release);
        outcome.unwrap();
    });
    verify(nodes[0]);
}

/// Each transaction adds a row that the other has searched for in vain.
fn check_isolation(nodes: &[&Node]) {
    let [mut one, mut other] = [0, nodes.len() - 1].map(|number| nodes[number].connect());
    rows(&mut one, "CREATE TABLE note (id int PRIMARY KEY, doc jsonb); CREATE INDEX ON note USING gin (doc)");
    rows(&mut one, "INSERT INTO note SELECT n, jsonb_build_object('n', n) FROM generate_series(1, 100) n");
    for (id, level) in [(200, "READ COMMITTED"), (300, "REPEATABLE READ"), (400, "SERIALIZABLE")] {
        let count = format!("SELECT count(*) FROM note WHERE doc @> '{{\"n\": {id}}}'");
        for (client, own) in [(&mut one, id), (&mut other, id + 1)] {
            assert!(is_searched(client, &count));
            assert_eq!(rows(client, &format!("BEGIN ISOLATION LEVEL {level}; {count}")), ["0"]);
            rows(client, &format!("INSERT INTO note VALUES ({own}, '{{\"n\": {id}}}')"));
        }
        one.batch_execute("COMMIT").unwrap();
        assert_eq!(rows(&mut other, &count), [if level == "READ COMMITTED" { "2" } else { "1" }], "{level}");
        match level {
            "SERIALIZABLE" => assert_eq!(state(&mut other, "COMMIT"), "40001"),
            _ => other.batch_execute("COMMIT").unwrap(),
        }
    }
}

/// Every row has the item `all`, so its entries must be skipped.
fn check_rows_read(node: &Node) {
    let mut client = node.connect();
    let table =
        "CREATE TABLE wide AS SELECT jsonb_build_object('all', 1, 'n', n % 1000) AS doc, ARRAY[-1, n % 1000] AS tags
        FROM generate_series(1, 3000) n; ANALYZE wide";
    rows(&mut client, table);
    // The least of several counts, since an automatic ANALYZE scans too.
    let read = |client: &mut Client, condition: &str| {
        let counts = (0..3).map(|_| {
            let before = metric(node, "scanned_rows_total");
            assert_eq!(rows(client, &format!("SELECT count(*) FROM wide WHERE {condition}")), ["3"]);
            metric(node, "scanned_rows_total") - before
        });
        counts.min().unwrap()
    };
    for (column, value) in [("doc", r#"{"all": 1, "n": 7}"#), ("tags", "{-1, 7}")] {
        let condition = format!("{column} @> '{value}'");
        let without_index = read(&mut client, &condition);
        rows(&mut client, &format!("CREATE INDEX ON wide USING gin ({column})"));
        let with_index = read(&mut client, &condition);
        assert!(without_index >= 3000 && with_index < 100, "{condition}: {without_index}, then {with_index}");
    }
}

#[test]
fn entries_follow_their_rows_on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start();
    check_rows_read(&node);
    check_beside_a_writer(&[&node]);
    check_isolation(&[&node]);
}

#[test]
fn entries_follow_their_rows_across_nodes() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check_beside_a_writer(&Vec::from_iter(&nodes));
    check_isolation(&Vec::from_iter(&nodes));
}
