//! Subqueries that name columns of the queries around them. What is expected is what PostgreSQL 15 answers.

use crate::{
    harness::{Folder, Node},
    sql::{rows, state},
};

fn start(folder: &Folder) -> Node {
    let node = folder.start();
    let text = "CREATE TABLE t (a int PRIMARY KEY, b int, c text);
        CREATE TABLE u (x int, y int, z text);
        CREATE INDEX u_x ON u (x);
        INSERT INTO t VALUES (1, 10, 'one'), (2, 20, 'two'), (3, NULL, 'three'), (4, 40, NULL);
        INSERT INTO u VALUES (1, 100, 'p'), (1, 101, 'q'), (2, 200, 'r'), (NULL, 300, 's'), (4, NULL, 't')";
    node.connect().batch_execute(text).unwrap();
    node
}

#[test]
fn subqueries_see_the_row_around_them() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    for (query, expected) in [
        ("SELECT a, (SELECT max(y) FROM u WHERE u.x = t.a) FROM t", "1 101|2 200|3 ~|4 ~"),
        ("SELECT a, (SELECT y FROM u WHERE x = a AND y > 100) FROM t", "1 101|2 200|3 ~|4 ~"),
        ("SELECT a FROM t WHERE EXISTS (SELECT 1 FROM u WHERE u.x = t.a)", "1|2|4"),
        ("SELECT a FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.x = t.a)", "3"),
        // NULL on either side: unknown, unless there is nothing to compare with.
        ("SELECT a FROM t WHERE a IN (SELECT x FROM u WHERE u.y > t.b)", "1|2"),
        ("SELECT a FROM t WHERE a NOT IN (SELECT x FROM u WHERE u.y < t.b * 10)", "1|2|3"),
        ("SELECT a FROM t WHERE b > ALL (SELECT y FROM u WHERE u.x = t.a)", "3"),
        ("SELECT a FROM t WHERE (SELECT count(*) FROM u WHERE u.x = t.a) > 1 OR a = 3", "1|3"),
        ("SELECT a, ARRAY(SELECT y FROM u WHERE u.x = t.a ORDER BY y) FROM t", "1 {100,101}|2 {200}|3 {}|4 {NULL}"),
        // More than one query in between, WITH, FROM, GROUP BY, HAVING, ORDER BY, DISTINCT, aggregates.
        (
            "SELECT a FROM t WHERE EXISTS (SELECT 1 FROM u WHERE x = t.a AND EXISTS
            (SELECT 1 FROM t i WHERE i.a = u.x AND i.b = t.b))",
            "1|2|4",
        ),
        (
            "SELECT a, (SELECT (SELECT t.a + u.y) FROM u WHERE u.x = t.a ORDER BY y LIMIT 1) FROM t",
            "1 101|2 202|3 ~|4 ~",
        ),
        (
            "WITH w AS (SELECT x, y FROM u) SELECT a, (SELECT max(y) FROM w WHERE w.x = t.a) FROM t",
            "1 101|2 200|3 ~|4 ~",
        ),
        ("SELECT a FROM t WHERE EXISTS (SELECT 1 FROM (SELECT x FROM u WHERE y > t.b) s WHERE s.x = t.a)", "1|2"),
        ("SELECT b, (SELECT sum(y) FROM u WHERE x < t.b) FROM t GROUP BY b", "10 401|20 401|40 401|~ ~"),
        ("SELECT c, count(*) FROM t GROUP BY c HAVING count(*) > (SELECT count(*) FROM u WHERE z <> t.c)", "~ 1"),
        ("SELECT DISTINCT (SELECT count(*) FROM u WHERE u.x = t.a) FROM t", "0|1|2"),
        ("SELECT sum((SELECT count(*) FROM u WHERE u.x = t.a)) FROM t", "4"),
        ("SELECT t.a, v.y FROM t JOIN u v ON v.x = t.a AND v.y > (SELECT avg(y) FROM u w WHERE w.x = t.a)", "1 101"),
        // What is volatile is computed for each row, or once, even if nothing else differs.
        ("SELECT count(DISTINCT r) FROM (SELECT (SELECT random() + 0 * u.x) r FROM u WHERE x = 1) v", "2"),
        ("WITH w AS (SELECT random() r) SELECT count(*) FROM t WHERE b > (SELECT r FROM w)", "3"),
        // An aggregate belongs to the innermost query that its arguments name.
        ("SELECT (SELECT sum(b)) FROM t", "70"),
        ("SELECT (SELECT sum(b + y) FROM u) FROM t WHERE a = 1", "741"),
        ("SELECT (SELECT max(y) FROM u WHERE x < max(t.a)) FROM t", "200"),
        ("SELECT c, (SELECT count(t.b)) FROM t GROUP BY c", "one 1|three 0|two 1|~ 1"),
        ("SELECT (SELECT sum(b + 1) FILTER (WHERE b > 10)), count(*) FROM t", "62 4"),
        ("SELECT (SELECT sum(x + sum(t.a)) FROM u) FROM t", "48"),
        ("SELECT (SELECT (SELECT sum(t.b)) FROM u LIMIT 1) FROM t", "70"),
        ("SELECT count(*) FROM t HAVING (SELECT sum(t.b)) > 1", "4"),
        // Rows of values, where a NULL may decide.
        ("SELECT a FROM t WHERE (a, b * 10) IN (SELECT x, y FROM u)", "1|2"),
        (
            "SELECT a, (a, b * 10) IN (SELECT x, y FROM u), (a, b * 10) NOT IN (SELECT x, y FROM u) FROM t",
            "1 t f|2 t f|3 ~ ~|4 ~ ~",
        ),
        ("SELECT a FROM t WHERE (a, b) NOT IN (SELECT x, y FROM u WHERE u.x = t.a)", "1|2|3"),
        ("SELECT (1, 'a ') IN (SELECT 1, 'a'::char(3))", "t"),
        (
            "SELECT a, b IN (SELECT y / 10 FROM u), b NOT IN (SELECT y / 10 FROM u WHERE y > 0) FROM t",
            "1 t f|2 t f|3 ~ ~|4 ~ t",
        ),
        // A name that both have is the inner one's.
        ("SELECT a FROM t WHERE EXISTS (SELECT 1 FROM t i WHERE a = 1 AND b = 10)", "1|2|3|4"),
    ] {
        let mut found: Vec<String> = rows(&mut client, query)
            .into_iter()
            .map(|row| {
                row.into_iter().map(|cell| if cell == "NULL" { "~".into() } else { cell }).collect::<Vec<_>>().join(" ")
            })
            .collect();
        found.sort();
        assert_eq!(found.join("|"), expected, "{query}");
    }
    // What psql asks for \\d with a table.
    let publications = "SELECT pubname, NULL, NULL FROM pg_catalog.pg_publication p
            JOIN pg_catalog.pg_publication_namespace pn ON p.oid = pn.pnpubid
            JOIN pg_catalog.pg_class pc ON pc.relnamespace = pn.pnnspid
            WHERE pc.oid = '16384' AND pg_catalog.pg_relation_is_publishable('16384')
        UNION SELECT pubname, pg_get_expr(pr.prqual, c.oid), (CASE WHEN pr.prattrs IS NOT NULL THEN
            (SELECT string_agg(attname, ', ')
                FROM pg_catalog.generate_series(0, pg_catalog.array_upper(pr.prattrs::pg_catalog.int2[], 1)) s,
                    pg_catalog.pg_attribute WHERE attrelid = pr.prrelid AND attnum = prattrs[s]) ELSE NULL END)
            FROM pg_catalog.pg_publication p JOIN pg_catalog.pg_publication_rel pr ON p.oid = pr.prpubid
            JOIN pg_catalog.pg_class c ON c.oid = pr.prrelid WHERE pr.prrelid = '16384' ORDER BY 1";
    assert!(rows(&mut client, publications).is_empty());
    let sorted = "SELECT a FROM t ORDER BY (SELECT coalesce(max(y), 0) FROM u WHERE u.x = t.a) DESC, a";
    assert_eq!(rows(&mut client, sorted), [["2"], ["1"], ["3"], ["4"]]);
    // In a transaction they read its own writes, and its snapshot.
    client.batch_execute("BEGIN; INSERT INTO u VALUES (3, 1, 'w')").unwrap();
    let mine = "SELECT a FROM t WHERE EXISTS (SELECT 1 FROM u WHERE u.x = t.a) ORDER BY a";
    assert_eq!(rows(&mut client, mine), [["1"], ["2"], ["3"], ["4"]]);
    client.batch_execute("ROLLBACK").unwrap();
    for (query, code) in [
        ("SELECT (SELECT y FROM u WHERE u.x = t.a) FROM t", "21000"),
        ("SELECT a FROM t WHERE EXISTS (SELECT nope FROM u)", "42703"),
        ("SELECT a FROM t WHERE EXISTS (SELECT nope.b FROM u)", "42P01"),
        ("SELECT a FROM t WHERE EXISTS (SELECT u.b FROM u)", "42703"),
        ("SELECT (SELECT max(y) FROM u WHERE x = t.a), count(*) FROM t", "42803"),
        ("WITH w AS (SELECT t.a) SELECT (SELECT a FROM w) FROM t", "42P01"),
        ("SELECT a FROM t WHERE (SELECT sum(t.b)) > 1", "42803"),
        ("SELECT a, (SELECT sum(b)) FROM t", "42803"),
        ("SELECT sum((SELECT max(t.b))) FROM t", "42803"),
        ("SELECT (SELECT sum(sum(t.b))) FROM t", "42803"),
        ("SELECT (SELECT max((SELECT count(*) FROM u WHERE x = t.a))) FROM t", "0A000"),
        ("SELECT a FROM t WHERE (a, b) IN (SELECT x FROM u)", "42601"),
    ] {
        assert_eq!(state(&mut client, query), code, "{query}");
    }
    let upsert = "INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = (SELECT max(y) FROM u WHERE u.x = t.a)";
    assert_eq!(rows(&mut client, &format!("{upsert} RETURNING b")), [["101"]]);
}

/// Whether there is a row is asked of all rows at once where that costs less. It is not seen but in the plan.
#[test]
fn existence_is_joined_for_many_rows() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let text = "CREATE TABLE l (id int PRIMARY KEY, x int, y int); CREATE TABLE r (id int PRIMARY KEY, x int, y int);
        INSERT INTO l SELECT n, nullif(n % 50, 7), n % 30 FROM generate_series(1, 3000) n;
        INSERT INTO r SELECT n, n % 40, nullif(n % 45, 11) FROM generate_series(1, 3000) n WHERE n % 40 > 5";
    client.batch_execute(text).unwrap();
    for (join, query, same) in [
        ("Semi", "SELECT id FROM l WHERE EXISTS (SELECT FROM r WHERE r.x = l.y)", "y IN (SELECT x FROM r)"),
        (
            "Anti",
            "SELECT id FROM l WHERE NOT EXISTS (SELECT 1 FROM r WHERE r.y = l.x AND r.id > l.id ORDER BY r.id LIMIT 1)",
            "((SELECT max(r.id) FROM r WHERE r.y = l.x) > id) IS NOT TRUE",
        ),
        (
            "Semi",
            "SELECT id FROM l WHERE EXISTS (SELECT FROM r WHERE r.y = l.x)
                AND EXISTS (SELECT FROM r WHERE r.x = l.x AND r.y = l.y)",
            "x IN (SELECT y FROM r) AND (x, y) IN (SELECT x, y FROM r)",
        ),
        (
            "Anti",
            "SELECT s.id FROM (SELECT * FROM l WHERE NOT EXISTS (SELECT FROM r WHERE r.x = l.y)) s JOIN l o ON o.id = s.id
                AND o.y = s.y",
            "(y IN (SELECT x FROM r)) IS NOT TRUE",
        ),
    ] {
        let plan = rows(&mut client, &format!("EXPLAIN {query}")).concat().join("\n");
        assert!(plan.contains(&format!("{join} Join")), "{plan}");
        let sorted = |client: &mut postgres::Client, query: &str| {
            let mut found = rows(client, query);
            found.sort();
            found
        };
        let found = sorted(&mut client, query);
        assert!(!found.is_empty() && found.len() < 3000, "{query}");
        assert!(found == sorted(&mut client, &format!("SELECT id FROM l WHERE {same}")), "{query}");
    }
    let deleted = client.execute("DELETE FROM l WHERE EXISTS (SELECT FROM r WHERE r.x = l.y)", &[]).unwrap();
    assert_eq!(rows(&mut client, "SELECT count(*) FROM l"), [[(3000 - deleted).to_string()]]);
    assert_eq!(rows(&mut client, "SELECT count(*) FROM l WHERE y IN (SELECT x FROM r)"), [["0"]]);
}

#[test]
fn statements_that_are_not_there_are_told_as_such() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    for statement in [
        "CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p",
        "CREATE OR REPLACE RULE r AS ON INSERT TO t DO NOTHING",
        "PREPARE TRANSACTION 'x'",
    ] {
        let error = client.batch_execute(statement).unwrap_err();
        let told = error.as_db_error().unwrap();
        assert_eq!((told.code().code(), told.hint().is_some()), ("0A000", true), "{statement}: {told:?}");
    }
    for statement in ["CREATE TABEL x (a int)", "SELEC 1", "COMMIT AND"] {
        assert_eq!(state(&mut client, statement), "42601", "{statement}");
    }
}

#[test]
fn analyze_tells_rows_of_a_core_and_of_changes() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    client.batch_execute("INSERT INTO u SELECT n, n, 'n' FROM generate_series(1000, 1995) AS n").unwrap();
    let explain = |client: &mut _, statement: &str| {
        let lines = rows(client, &format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {statement}"));
        lines.into_iter().flatten().collect::<Vec<String>>().join("\n")
    };
    let plan = explain(&mut client, "SELECT y + 1 FROM u WHERE y > 0 OR y IS NULL");
    assert!(plan.contains("rows=1001 loops=1") && plan.contains("rows=500 loops=2"), "{plan}");
    let plan = explain(&mut client, "DELETE FROM u WHERE x >= 1990");
    assert!(plan.starts_with("Delete on u (actual rows=0 loops=1)"), "{plan}");
    let plan = explain(&mut client, "UPDATE u SET y = 1 WHERE x >= 1980 RETURNING x");
    assert!(plan.starts_with("Update on u (actual rows=10 loops=1)"), "{plan}");
}

#[test]
fn many_outer_rows_run_a_subquery_in_batches() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let mut client = node.connect();
    let text = "INSERT INTO t SELECT n, n, 'n' FROM generate_series(5, 500) n;
        INSERT INTO u SELECT 5 + n % 496, n, '1' FROM generate_series(1, 3000) n;
        INSERT INTO u VALUES (-1, 0, 'no number');
        CREATE INDEX ON u (x, y);
        ANALYZE";
    client.batch_execute(text).unwrap();
    // Whether the plan for batches has run to its end.
    let mut is_batched = |statement: &str| {
        let lines = rows(&mut client, &format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {statement}")).concat();
        let heading = lines.iter().position(|line| line.contains("For Batches"));
        heading.map(|heading| lines[heading + 1].contains("actual rows"))
    };
    let latest = "SELECT y FROM u WHERE x = a ORDER BY y DESC LIMIT 1";
    assert_eq!(is_batched(&format!("SELECT ({latest}) FROM t")), Some(true));
    assert_eq!(is_batched(&format!("SELECT * FROM t, LATERAL ({latest}) l")), Some(true));
    // Beside a change of settings, only a subquery that depends on them must run for each row.
    for (call, expected) in [("now()", true), ("current_setting('my.a')", false)] {
        let latest = format!("SELECT y FROM u WHERE x = a AND {call} IS NOT NULL ORDER BY y DESC LIMIT 1");
        assert_eq!(is_batched(&format!("SELECT set_config('my.a', '1', true), ({latest}) FROM t")).is_some(), expected);
    }
    // Fewer rows than expected, and a single one.
    assert_eq!(is_batched(&format!("SELECT ({latest}) FROM t WHERE a + b < 16")), Some(false));
    assert_eq!(is_batched(&format!("SELECT ({latest}) FROM t WHERE a = 7")), None);
    // The plan for batches meets a row that no single run does.
    let failing = "SELECT y FROM u WHERE x + 0 = a AND z::int = 1 ORDER BY y LIMIT 1";
    assert_eq!(is_batched(&format!("SELECT ({failing}) FROM t WHERE a > 460")), Some(false));
    assert_eq!(is_batched(&format!("SELECT * FROM t, LATERAL ({failing}) l WHERE a > 460")), Some(false));
    assert_eq!(is_batched("SELECT (SELECT random() FROM u WHERE x = a LIMIT 1) FROM t"), None);
}

#[test]
fn an_item_that_runs_first_keeps_its_index() {
    let folder = Folder::hashed();
    let node = start(&folder);
    let query = "EXPLAIN SELECT * FROM (SELECT set_config('my.c', c, true) FROM t WHERE a = 1) s, u";
    let plan = Vec::from_iter(node.connect().query(query, &[]).unwrap().iter().map(|row| row.get::<_, String>(0)));
    assert!(plan.iter().any(|line| line.contains("Index Cond: (a = 1)")), "{plan:#?}");
}
