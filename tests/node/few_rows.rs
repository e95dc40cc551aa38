//! Conditions, joins and limits as applications write them read few rows, on every kind of table.

use crate::{
    cluster::{Plan, ask, start_all},
    first_rows::scanned,
    harness::{Folder, Node},
    plans::rows,
};
use postgres::Client;
use std::thread;

const ROWS: u64 = 4000;
/// What a query for a few rows may read. Each of six cores reads its own first rows, on both sides of a join.
const FEW: u64 = ROWS / 2;

/// Each with its first row.
const QUERIES: &[(&str, &str)] = &[
    ("SELECT count(*) FROM t WHERE a = 5 OR id = 11 OR name = 'n9'", "3"),
    ("SELECT count(*) FROM t WHERE (a = 5 OR name = 'n9') AND random() < 2", "3"),
    ("SELECT count(*) FROM t JOIN t o ON o.id = t.a WHERE t.id < 9", "7"),
    ("SELECT max(day) FROM t WHERE a = 5", "2000-01-12"),
    ("SELECT max(id) FROM t WHERE state = 1", "4000"),
    ("SELECT max(a) FROM feed", "4000"),
    ("SELECT a FROM feed WHERE kind = 'a' ORDER BY a LIMIT 1", "0"),
    ("SELECT count(*) FROM t WHERE day IN (timestamp '2000-01-05', timestamp '2000-01-06 12:00')", "1"),
    ("SELECT count(*) FROM t WHERE day = ANY ('{2000-01-05,2000-01-06}'::timestamptz[])", "2"),
    ("SELECT count(*) FROM (VALUES (timestamp '2000-01-05'), (timestamp '2000-01-06')) v (at) JOIN t ON day = at", "2"),
    ("SELECT id FROM t WHERE id > (SELECT 3990::bigint) ORDER BY id LIMIT 1", "3991"),
    ("SELECT id FROM t WHERE (a, id) > (SELECT a, id FROM t WHERE id = 3990) ORDER BY a, id LIMIT 1", "3991"),
    ("SELECT count(*) FROM t WHERE name::text IN ('n1', 'n2')", "2"),
    ("SELECT -a FROM feed ORDER BY a DESC LIMIT 1", "-4000"),
    ("EXECUTE page ('a')", "1"),
    ("EXECUTE page ('day')", "4000"),
    ("SELECT count(*) FROM t WHERE NOT (a > 2)", "5"),
    ("SELECT count(*) FROM t WHERE NOT (a <> 5 AND id <> 9)", "3"),
    ("SELECT count(*) FROM t WHERE a < ANY (ARRAY[1, 3])", "5"),
    ("SELECT count(*) FROM t WHERE day IN (SELECT day::timestamp FROM t WHERE id < 3)", "2"),
    ("SELECT count(*) FROM t WHERE serial = 7", "2"),
    ("SELECT id FROM t WHERE serial IN (7, 900) ORDER BY state DESC, serial DESC LIMIT 1", "14"),
    ("SELECT count(*) FROM t WHERE name ^@ 'n399'", "11"),
    ("SELECT count(*) FROM t WHERE name ~ '^n399.$'", "10"),
    (
        "SELECT t.id FROM t, LATERAL (SELECT id FROM t o WHERE a = t.id ORDER BY day LIMIT 1) l ORDER BY t.id LIMIT 5",
        "1",
    ),
    (
        "SELECT l.id FROM t LEFT JOIN LATERAL (SELECT id FROM t o WHERE a = t.id LIMIT 3) l ON true ORDER BY t.id, l.id LIMIT 5",
        "2",
    ),
    ("SELECT id FROM t, unnest(ARRAY[a, state]) e ORDER BY id LIMIT 5", "1"),
    ("SELECT id FROM t WHERE id IN (SELECT a FROM t WHERE name <> '') ORDER BY id LIMIT 5", "1"),
    ("SELECT g.count FROM t LEFT JOIN (SELECT a, count(*) FROM t GROUP BY a) g ON g.a = t.id ORDER BY id LIMIT 5", "2"),
    ("SELECT count(*) FROM t LEFT JOIN (t x JOIN t y ON y.name = x.name) ON x.a = t.id WHERE t.id < 4", "6"),
];

/// These need transactions, or functions on the coordinator.
const OF_TRANSACTIONS: &[(&str, &str)] = &[
    ("SELECT id FROM t WHERE state = own_state() ORDER BY id LIMIT 5", "1"),
    (
        "SELECT id FROM t WHERE state NOT IN (SELECT a FROM t WHERE id = 1) ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
        "1",
    ),
    (
        "SELECT id FROM t WHERE name <> '' OR a IN (SELECT id FROM t WHERE id < 3 FOR UPDATE SKIP LOCKED)
         ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED",
        "1",
    ),
];

/// No index serves them.
const CONTROLS: &[(&str, &str)] = &[
    ("SELECT count(*) FROM t WHERE a = 5 OR id + 0 = 9", "3"),
    ("SELECT count(*) FROM t WHERE name ~ '^n399.$|x'", "10"),
    ("SELECT max(a + id) FROM t", "6000"),
    ("SELECT count(*) FROM t WHERE serial + 0 = 7", "2"),
];

fn create(client: &mut Client, replication: &str) {
    let statements = [
        "DROP TABLE IF EXISTS t CASCADE",
        &format!(
            "CREATE TABLE t (id int PRIMARY KEY, a int, state int, day date, name varchar(9), serial int) {replication}"
        ),
        "CREATE INDEX ON t (a)",
        "CREATE INDEX ON t (state, id)",
        "CREATE INDEX ON t (state, serial)",
        "CREATE INDEX ON t (day)",
        "CREATE INDEX ON t (name)",
        &format!(
            "INSERT INTO t SELECT g, g / 2, g % 3, date '2000-01-01' + g, 'n' || g, g / 2 FROM generate_series(1, {ROWS}) g"
        ),
        "CREATE VIEW feed AS SELECT a, 'a' AS kind FROM t UNION ALL SELECT id, 'id' FROM t",
        "CREATE OR REPLACE FUNCTION own_state() RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN 1; END'",
        "ANALYZE t",
        "DEALLOCATE ALL",
        "PREPARE page (text) AS
         SELECT id FROM t ORDER BY CASE WHEN $1 = 'a' THEN a END, CASE WHEN $1 = 'day' THEN day END DESC, id LIMIT 5",
    ];
    for statement in statements {
        ask(client, |client| client.batch_execute(statement));
    }
}

fn check(nodes: &[Node]) {
    let mut client = nodes[0].connect();
    for (replication, further) in [("", OF_TRANSACTIONS), ("WITH (replication = 'multi')", &[][..])] {
        create(&mut client, replication);
        for &query in QUERIES.iter().chain(further) {
            let read = scanned(nodes, &mut client, query);
            assert!(read < FEW, "{read} rows for {query:?} {replication}");
        }
        for &query in CONTROLS {
            let read = scanned(nodes, &mut client, query);
            assert!(read >= ROWS, "{read} rows for {query:?} {replication}");
        }
    }
    check_changing_rows(nodes, &mut client);
}

/// The rows of a multi-leader table go back and forth between two indexes, and a union of those finds each once.
fn check_changing_rows(nodes: &[Node], client: &mut Client) {
    let flip =
        "UPDATE t SET a = CASE a WHEN -1 THEN 0 ELSE -1 END, state = CASE a WHEN -1 THEN -1 ELSE 0 END WHERE id <= 40";
    let query = ("SELECT count(*), count(DISTINCT id) FROM t WHERE a = -1 OR state = -1", "40|40");
    ask(client, |client| client.batch_execute(flip));
    assert!(scanned(nodes, client, query) < FEW);
    let mut writer = nodes[0].connect();
    thread::scope(|scope| {
        let flipping = scope.spawn(move || {
            for _ in 0..100 {
                ask(&mut writer, |writer| writer.batch_execute(flip));
            }
        });
        while !flipping.is_finished() {
            assert_eq!(rows(client, query.0), [query.1]);
        }
    });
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
