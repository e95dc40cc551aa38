//! Queries for a few rows read only about those, and workers take each job of a queue once.

use crate::{
    cluster::{Plan, ask, start_all},
    harness::{Folder, Node},
    plans::rows,
    repair::metric,
    sql::state,
};
use postgres::Client;
use std::thread;

const ROWS: u64 = 6000;
/// What a query for a few rows may read. Each tablet or core reads its own first rows.
const FEW: u64 = ROWS / 5;

/// Each with its first row.
const QUERIES: &[(&str, &str)] = &[
    ("SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", "1"),
    ("SELECT id FROM t ORDER BY id DESC LIMIT 2 FOR UPDATE", "6000"),
    ("SELECT count(*) FROM (SELECT id FROM t LIMIT 3 FOR UPDATE SKIP LOCKED) s", "3"),
    ("SELECT id FROM t WHERE state = 'new' AND b = 1 ORDER BY a DESC, id LIMIT 1 FOR UPDATE SKIP LOCKED", "5993"),
    ("SELECT id FROM t ORDER BY a, b DESC LIMIT 1 FOR UPDATE SKIP LOCKED", "2"),
    ("SELECT t.id FROM t JOIN t o ON o.id = t.id + 1 ORDER BY t.id LIMIT 1 FOR UPDATE OF t SKIP LOCKED", "1"),
    (
        "UPDATE t SET note = 1 WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id",
        "1",
    ),
    (
        "UPDATE t SET note = 2 WHERE id IN (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id",
        "1",
    ),
    ("EXECUTE take (1)", "1"),
    (
        "SELECT id FROM t WHERE NOT EXISTS (SELECT FROM t o WHERE o.owner = t.owner AND o.id < t.id) ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
        "1",
    ),
    ("SELECT take_one()", "1"),
    ("SELECT id FROM t ORDER BY a, b DESC LIMIT 10", "2"),
    ("SELECT a, count(*) FROM t GROUP BY a ORDER BY a LIMIT 10", "0|2"),
    ("SELECT count(*) FROM (SELECT a, count(*) FROM t GROUP BY a LIMIT 10) s", "10"),
    ("SELECT DISTINCT a FROM t ORDER BY a DESC LIMIT 10", "2000"),
    ("SELECT DISTINCT ON (a) id FROM t ORDER BY a, b DESC LIMIT 10", "2"),
    ("SELECT id, row_number() OVER (ORDER BY id) FROM t LIMIT 10", "1|1"),
    ("SELECT lead(id) OVER w, sum(id) OVER w FROM t WINDOW w AS (ORDER BY id) ORDER BY id LIMIT 10", "2|1"),
    ("SELECT id FROM (SELECT id, row_number() OVER (ORDER BY id) AS n FROM t) s WHERE n BETWEEN 5 AND 9", "5"),
    ("SELECT a FROM t ORDER BY a FETCH FIRST 3 ROWS WITH TIES", "0"),
    ("SELECT id FROM t UNION SELECT a FROM t ORDER BY 1 LIMIT 10", "0"),
    ("SELECT id, b FROM t UNION SELECT a, b FROM t UNION SELECT 7000, 1 ORDER BY 1 DESC, 2 LIMIT 5 OFFSET 1", "6000|1"),
    ("SELECT count(*) FROM (SELECT id FROM t UNION SELECT a FROM t LIMIT 10) s", "10"),
    ("SELECT n, count(*) FROM two GROUP BY n ORDER BY n LIMIT 10", "0|2"),
    ("SELECT n, rank() OVER (ORDER BY n DESC) FROM two LIMIT 10", "6000|1"),
    ("SELECT t.id FROM two JOIN t ON t.id = two.n + 1 ORDER BY two.n LIMIT 10", "1"),
    ("SELECT a FROM all_rows() WHERE id = 5", "1"),
    (
        "WITH RECURSIVE c AS (SELECT 5950 AS id UNION ALL SELECT t.id FROM c JOIN t ON t.id = c.id + 1) SELECT count(*) FROM c",
        "51",
    ),
    // A chain of scattered keys soon stops reading ahead.
    (
        "WITH RECURSIVE c (id, n) AS (SELECT 1, 1 UNION ALL SELECT t.id * 1009 % 5987, n + 1 FROM c JOIN t USING (id) WHERE n < 600)
         SELECT count(*) FROM c",
        "600",
    ),
];

/// No index has their order, or the function has to be called.
const CONTROLS: &[(&str, &str)] = &[
    ("SELECT id FROM t ORDER BY -id LIMIT 1 FOR UPDATE SKIP LOCKED", "6000"),
    ("SELECT -id FROM t UNION SELECT a FROM t ORDER BY 1 LIMIT 1", "-6000"),
    ("SELECT count(*) OVER () FROM t ORDER BY id LIMIT 1", "6000"),
    ("SELECT a FROM all_rows() WITH ORDINALITY WHERE id = 5", "1"),
];

fn create(client: &mut Client, placement: &str) {
    let setup = format!(
        "DROP TABLE IF EXISTS t CASCADE;
         CREATE TABLE t (id int PRIMARY KEY, state text, a int, b int, note int, owner text) {placement};
         CREATE INDEX ON t (a);
         CREATE INDEX ON t (b, a DESC, id) WHERE state = 'new';
         INSERT INTO t SELECT g, CASE WHEN g % 10 > 0 THEN 'new' END, g / 3, g % 7 FROM generate_series(1, {ROWS}) g;
         CREATE VIEW two AS SELECT id AS n FROM t UNION ALL SELECT a FROM t;
         CREATE FUNCTION all_rows() RETURNS SETOF t LANGUAGE sql STABLE AS 'SELECT * FROM t';
         CREATE OR REPLACE FUNCTION take_one() RETURNS int LANGUAGE plpgsql AS $$ DECLARE taken int; BEGIN
           WITH next AS (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
           UPDATE t SET note = 3 FROM next WHERE t.id = next.id RETURNING t.id INTO taken;
           RETURN taken; END $$"
    );
    let prepare = "DEALLOCATE ALL; PREPARE take (int) AS
         WITH next AS (SELECT id FROM t WHERE state = 'new' ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED)
         UPDATE t SET note = 4 FROM next WHERE t.id = next.id RETURNING t.id";
    for statements in [setup.as_str(), "ANALYZE t", prepare] {
        ask(client, |client| client.batch_execute(statements));
    }
}

/// The fewest rows that one of some runs reads, because a background job may scan meanwhile.
pub fn scanned(nodes: &[Node], client: &mut Client, (query, first): (&str, &str)) -> u64 {
    let total = || nodes.iter().map(|node| metric(node, "scanned_rows_total")).sum::<u64>();
    let run = |_| {
        let before = total();
        assert_eq!(rows(client, query)[0], first, "{query}");
        total() - before
    };
    (0..2).map(run).min().unwrap()
}

fn check_reads(nodes: &[Node]) {
    let mut client = nodes[0].connect();
    for placement in ["", "PARTITION BY RANGE (id) WITH (bounds = '{1500,3000,4500}')"] {
        create(&mut client, placement);
        for &query in QUERIES {
            let read = scanned(nodes, &mut client, query);
            assert!(read < FEW, "{read} rows for {query:?} {placement}");
        }
        for &query in CONTROLS {
            let read = scanned(nodes, &mut client, query);
            assert!(read >= ROWS, "{read} rows for {query:?} {placement}");
        }
        for (first, step) in [(1, 1_i64), (ROWS, -1)] {
            let term = format!("SELECT t.id + {step} FROM c JOIN t USING (id)");
            let chain = format!("WITH RECURSIVE c (id) AS (SELECT {first} UNION ALL {term}) SELECT count(*) FROM c");
            let read = scanned(nodes, &mut client, (&chain, "6001"));
            assert!((FEW..2 * ROWS).contains(&read), "{read} rows read ahead for {chain} {placement}");
        }
        check_explained(&mut client);
        check_in_transactions(nodes, &mut client);
        check_many_locked(nodes);
    }
}

/// EXPLAIN ANALYZE counts the rows that the query reads, and not those that its scan could have gone on to.
fn check_explained(client: &mut Client) {
    let plan = rows(client, &format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {}", QUERIES[0].0));
    let scan = plan.iter().find(|line| line.contains("Index Scan using t_pkey")).unwrap_or_else(|| panic!("{plan:#?}"));
    let count: Option<f64> = scan.split("rows=").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok());
    assert!(count.is_some_and(|count| (1.0..20.0).contains(&count)), "{plan:#?}");
}

/// The checks of a transaction's reads stop where its query has, unless its own writes may have hidden rows.
fn check_in_transactions(nodes: &[Node], client: &mut Client) {
    let mut other = nodes[nodes.len() - 1].connect();
    let total = || nodes.iter().map(|node| metric(node, "scanned_rows_total")).sum::<u64>();
    let first = "SELECT id, note FROM t ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED";
    for level in ["REPEATABLE READ", "SERIALIZABLE"] {
        let run = |_| {
            rows(client, &format!("BEGIN ISOLATION LEVEL {level}; SELECT FROM t WHERE id = 1"));
            rows(&mut other, "UPDATE t SET note = coalesce(note, 0) + 1 WHERE id = 5900");
            let before = total();
            rows(client, first);
            rows(client, "UPDATE t SET note = 5 WHERE id = 1; COMMIT");
            total() - before
        };
        let read = (0..2).map(run).min().unwrap();
        assert!(read < 2 * FEW, "{read} rows under {level}");
    }
    // Row 500 is in the result of both queries, but only of the second is it among the first committed rows.
    let page = "SELECT a, sum(note) FROM t WHERE id > 1 GROUP BY a ORDER BY a LIMIT 2";
    let hidden = format!("DELETE FROM t WHERE id BETWEEN 2 AND 497; {page}");
    for reading in [hidden.as_str(), "SELECT id, sum(note) OVER (ORDER BY id) FROM t WHERE id > 498 AND b < 9 LIMIT 3"]
    {
        rows(client, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {reading}"));
        rows(&mut other, "UPDATE t SET note = coalesce(note, 0) + 1 WHERE id = 500");
        assert_eq!(state(client, "UPDATE t SET note = 6 WHERE id = 1; COMMIT"), "40001", "{reading}");
        rows(client, "ROLLBACK");
    }
}

/// Far more rows are skipped than the plan expects, and many have equal sort keys. Each free row comes once.
fn check_many_locked(nodes: &[Node]) {
    let (mut holder, mut worker) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    rows(&mut holder, "BEGIN; SELECT FROM t WHERE id <= 150 AND id % 10 > 0 FOR UPDATE");
    let free: Vec<u64> = (1..=15).map(|tens| tens * 10).chain(151..=155).collect();
    for order in ["id", "a"] {
        let taken = rows(&mut worker, &format!("SELECT id FROM t ORDER BY {order} LIMIT 20 FOR UPDATE SKIP LOCKED"));
        let mut taken: Vec<u64> = taken.iter().map(|id| id.parse().unwrap()).collect();
        assert!(taken.is_sorted_by_key(|id| id / 3), "{taken:?}");
        taken.sort_unstable();
        assert_eq!(taken, free, "by {order}");
    }
    rows(&mut holder, "ROLLBACK");
}

/// Workers on all nodes empty the front of a queue. `locking` is their clause.
fn taken_jobs(nodes: &[Node], locking: &str) -> Vec<i32> {
    let take = format!("SELECT id FROM t WHERE state = 'new' AND id <= 100 ORDER BY id LIMIT 3 {locking}");
    let barrier = std::sync::Barrier::new(4);
    let work = |mut client: Client| {
        let mut taken: Vec<i32> = Vec::new();
        for round in 0.. {
            client.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").unwrap();
            let jobs: Vec<i32> = client.query(&take, &[]).unwrap().iter().map(|row| row.get(0)).collect();
            // All hold their first jobs at the same time.
            if round == 0 {
                barrier.wait();
            }
            client.execute("UPDATE t SET state = 'done' WHERE id = ANY ($1)", &[&jobs]).unwrap();
            client.batch_execute("COMMIT").unwrap();
            if jobs.is_empty() {
                break;
            }
            taken.extend(jobs);
        }
        taken
    };
    rows(&mut nodes[0].connect(), "UPDATE t SET state = 'new' WHERE id <= 100");
    let mut taken: Vec<i32> = thread::scope(|scope| {
        let clients = (0..4).map(|number| nodes[number % nodes.len()].connect());
        let workers: Vec<_> = clients.map(|client| scope.spawn(|| work(client))).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    taken.sort_unstable();
    taken
}

/// The first page has no row that passes the filter, and the second reaches the end of the table.
fn check_rows_not_taken(nodes: &[Node]) {
    let (mut worker, mut other) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    rows(
        &mut worker,
        "CREATE TABLE few (id int PRIMARY KEY, n int); INSERT INTO few SELECT g, g FROM generate_series(1, 100) g",
    );
    // The control: a job before the one that was taken.
    for (id, conflicts) in [(101, false), (0, true)] {
        rows(&mut worker, "BEGIN ISOLATION LEVEL SERIALIZABLE");
        assert_eq!(
            rows(&mut worker, "SELECT id FROM few WHERE n > 9 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"),
            ["10"]
        );
        rows(&mut other, &format!("INSERT INTO few VALUES ({id}, 100)"));
        let committed = worker.batch_execute("UPDATE few SET n = n + 1 WHERE id = 10; COMMIT");
        assert_eq!(committed.is_err(), conflicts, "{id}: {committed:?}");
    }
}

fn check(nodes: &[Node]) {
    check_reads(nodes);
    check_rows_not_taken(nodes);
    assert_eq!(taken_jobs(nodes, "FOR UPDATE SKIP LOCKED"), Vec::from_iter(1..=100));
    assert!(taken_jobs(nodes, "").len() > 100, "without locks, workers take the same jobs");
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    check(&[folder.start()]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn on_a_cluster() {
    let plan = Plan::new();
    check(&start_all(&plan));
}
