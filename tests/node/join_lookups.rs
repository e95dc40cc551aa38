//! A join of a few rows with a large table reads few rows of it, wherever the few come from.

use crate::{
    cluster::{Plan, ask, start_all},
    first_rows::scanned,
    harness::{Folder, Node},
};

const ROWS: u64 = 12_000;
const FEW: u64 = ROWS / 10;

/// Each with its first row.
const QUERIES: &[(&str, &str)] = &[
    ("SELECT count(*) FROM few JOIN big ON lower(big.name) = few.name", "20"),
    ("SELECT count(big.id) FROM few LEFT JOIN big ON big.doc ->> 'k' = few.name", "20"),
    ("SELECT count(*) FROM few JOIN big ON lower(big.name) = ANY (ARRAY[few.name, 'none'])", "20"),
    ("SELECT count(*) FROM big o JOIN big ON big.id = o.id JOIN few ON lower(big.name) = few.name", "20"),
    ("SELECT count(*) FROM few JOIN big ON lower(big.name) BETWEEN few.name AND few.name || '!' WHERE few.id < 3", "2"),
    ("SELECT count(*) FROM big WHERE lower(name) BETWEEN 'n5000' AND 'n5009'", "10"),
    ("UPDATE big SET note = 1 FROM few WHERE lower(big.name) = few.name RETURNING note", "1"),
    ("SELECT count(*) FROM generate_series(1, 10) g JOIN big ON a = g", "20"),
    ("SELECT count(*) FROM generate_series(5000, 1, -1000) g JOIN big ON a = g", "10"),
    ("SELECT count(*) FROM few, generate_series(1, 2) g, big WHERE a = few.id + g", "80"),
    (
        "SELECT count(id) FROM generate_series(date '2000-01-02', '2000-01-11', '1 day') g LEFT JOIN big ON day = g::date",
        "10",
    ),
    ("EXECUTE series (1, 10)", "20"),
    ("EXECUTE below (6)", "10"),
    ("EXECUTE page (5)", "5"),
    (
        "WITH m AS (UPDATE few SET name = name WHERE id = 1 RETURNING id) SELECT count(*) FROM m JOIN big ON a = m.id",
        "2",
    ),
    ("SELECT count(*) FROM big WHERE id IN (SELECT id FROM unanalyzed)", "2"),
    ("SELECT count(*) FROM unanalyzed u JOIN big ON a = u.id", "4"),
];

/// No index serves them, or they need all rows.
const CONTROLS: &[(&str, &str)] = &[
    ("SELECT count(*) FROM few JOIN big ON upper(big.name) = upper(few.name)", "20"),
    ("SELECT count(*) FROM generate_series(0, 6000) g JOIN big ON a = g", "12000"),
    ("EXECUTE series (0, 6000)", "12000"),
];

fn check(nodes: &[Node]) {
    let mut client = nodes[0].connect();
    let statements = [
        "CREATE TABLE big (id int PRIMARY KEY, a int, name text, doc jsonb, day date, note int)",
        "CREATE INDEX ON big (a)",
        "CREATE INDEX ON big (lower(name))",
        "CREATE INDEX ON big ((doc ->> 'k'))",
        "CREATE INDEX ON big (day)",
        &format!(
            "INSERT INTO big SELECT g, g / 2, 'N' || g, jsonb_build_object('k', 'n' || g), date '2000-01-01' + g
             FROM generate_series(1, {ROWS}) g"
        ),
        "CREATE TABLE few (id int PRIMARY KEY, name text)",
        "INSERT INTO few SELECT g, 'n' || g * 100 FROM generate_series(1, 20) g",
        "ANALYZE big, few",
        "PREPARE series (int, int) AS SELECT count(*) FROM generate_series($1, $2) g JOIN big ON a = g",
        "PREPARE below (int) AS SELECT count(*) FROM big o JOIN big ON big.a = o.id WHERE o.id < $1",
        "PREPARE page (int) AS SELECT count(*) FROM (SELECT id FROM big ORDER BY id LIMIT $1) o JOIN big USING (id)",
        "CREATE TABLE unanalyzed AS SELECT id FROM few WHERE id < 3",
    ];
    for statement in statements {
        ask(&mut client, |client| client.batch_execute(statement));
    }
    // The last queries come first, before the rows of their table are counted.
    for &query in QUERIES.iter().rev() {
        let read = scanned(nodes, &mut client, query);
        assert!(read < FEW, "{read} rows for {query:?}");
    }
    for &query in CONTROLS {
        let read = scanned(nodes, &mut client, query);
        assert!(read >= ROWS, "{read} rows for {query:?}");
    }
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    check(&[folder.start()]);
}

#[test]
fn on_a_cluster() {
    let plan = Plan::new();
    check(&start_all(&plan));
}
