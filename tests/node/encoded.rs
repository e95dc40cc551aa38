//! Cores that speak to each other as nodes do, in bytes, give the answers of cores that hand each other values.

use crate::harness::{Folder, Node};
use postgres::{Client, SimpleQueryMessage};
use std::io::Write;

/// Puts data into a new node: rows of many types, indexes, statistics.
fn fill(client: &mut Client) {
    client
        .batch_execute(
            "CREATE TABLE t (a int PRIMARY KEY, b int, c text UNIQUE, d timestamptz, e numeric(12, 3), f int[], g uuid, \
             h interval, i bytea, j float8, k bool); CREATE INDEX t_b ON t (b DESC, c); CREATE TABLE u (x int, y text)",
        )
        .unwrap();
    let rows = "SELECT n, CASE WHEN n % 7 <> 0 THEN n * 37 % 101 END, 't' || n, \
                timestamptz '2020-01-01 00:00:00Z' + n * interval '1 hour', n / 7.0, ARRAY[n, NULL, n % 3], \
                md5(n::text)::uuid, n * interval '1 day 2 seconds', convert_to('b' || n, 'UTF8'), sqrt(n), n % 2 = 0 \
                FROM generate_series(1, 3000) n";
    client.batch_execute(&format!("INSERT INTO t {rows}; INSERT INTO u SELECT b, max(c) FROM t GROUP BY b")).unwrap();
    let mut copy = client.copy_in("COPY u FROM STDIN").unwrap();
    (0..40_000).for_each(|n| writeln!(copy, "{n}\tcopied {n}").unwrap());
    copy.finish().unwrap();
    client.batch_execute("ANALYZE").unwrap();
}

/// One after the other on both nodes; `rows` are compared, and so is what fails.
const STATEMENTS: &[&str] = &[
    "SELECT * FROM t ORDER BY a LIMIT 20",
    "SELECT b, count(*), sum(e), avg(j)::numeric(20, 9), min(d), max(h), bool_or(k), array_agg(a ORDER BY a) FROM t GROUP BY b ORDER BY b",
    "SELECT count(DISTINCT c), string_agg(c, ',' ORDER BY a DESC) FILTER (WHERE a < 30), stddev(e)::numeric(20, 6) FROM t",
    "SELECT x.a, y.c, u.y FROM t x JOIN t y ON x.b = y.a LEFT JOIN u ON u.x = y.b AND u.y < 'd' ORDER BY 1, 2, 3",
    "SELECT count(*) FROM t WHERE c IN (SELECT y FROM u) OR EXISTS (SELECT 1 FROM u WHERE u.x = t.b AND u.x < 20)",
    "SELECT a FROM t x WHERE a NOT IN (SELECT a FROM t WHERE f[3] = 1) ORDER BY a",
    "SELECT count(*) FROM t x FULL JOIN t y ON x.a = y.a AND x.k",
    "SELECT a, CASE WHEN k THEN upper(c) ELSE c || '!' END, coalesce(b, -1), e BETWEEN 3 AND 9, d::date, f @> ARRAY[3] \
     FROM t WHERE c LIKE 't1%' AND i > '\\x6231' AND g IS NOT NULL ORDER BY c",
    "SELECT c FROM t WHERE c = ANY ('{t1,t5,t77}') ORDER BY c",
    "SELECT count(*) FROM t WHERE (a, b) = (3, 10) OR a = -(-(-(-7)))",
    "SELECT a FROM t UNION SELECT x FROM u ORDER BY 1 LIMIT 9",
    "SELECT to_char(d, 'YYYY-MM-DD HH24:MI TZ'), extract(epoch FROM h), date_trunc('month', d) FROM t ORDER BY a LIMIT 4",
    "SELECT current_setting('TimeZone'), current_user, count(*) FROM t",
    "SELECT DISTINCT current_setting('work_mem'), current_schema() FROM t",
    "SELECT DISTINCT to_regclass('t') IS NOT NULL, pg_relation_size('t') > 0 FROM u",
    "SET TimeZone = 'Asia/Tokyo'",
    "SELECT d, d::text FROM t WHERE a = 5 OR d::text LIKE '%-05-05%' ORDER BY a",
    "SELECT count(set_config('some.name', 'of row ' || a, false)) FROM t WHERE a IN (1, 2, 3, 4, 5, 6, 7, 8)",
    "SELECT current_setting('some.name') LIKE 'of row _'",
    "SELECT count(DISTINCT random()), count(DISTINCT gen_random_uuid()) FROM t",
    "UPDATE t SET b = b + 1, c = c || '?' WHERE a % 5 = 0 RETURNING a, b, c",
    "UPDATE t SET c = 't2' WHERE a = 1",
    "UPDATE t SET e = 1 / (a - 7) WHERE a < 20",
    "INSERT INTO t (a, c) SELECT n, 'new' || n FROM generate_series(5000, 5100) n",
    "INSERT INTO t (a, c) VALUES (9000, 't2')",
    "DELETE FROM t WHERE b > 90 RETURNING a",
    "SELECT count(*), sum(a), sum(b) FROM t",
    "BEGIN; ALTER TABLE t ADD COLUMN z int DEFAULT 7; UPDATE t SET z = a WHERE a < 10",
    "SELECT sum(z), count(*) FROM t",
    "CREATE TABLE v (p int PRIMARY KEY, q text)",
    "INSERT INTO v SELECT a, c FROM t WHERE a < 900",
    "SELECT count(*), max(q), count(t.z) FROM v JOIN t ON t.a = v.p",
    "ROLLBACK",
    "SELECT count(*), max(c) FROM t",
    "SELECT * FROM v",
    "TRUNCATE u",
    "SELECT count(*) FROM u",
];

/// What a statement gives, or all that its error tells.
fn outcome(client: &mut Client, statement: &str) -> Result<Vec<String>, Vec<String>> {
    let messages = client.simple_query(statement).map_err(|error| {
        let error = error.as_db_error().unwrap_or_else(|| panic!("{statement}: {error:?}"));
        let parts = [error.detail(), error.hint(), error.constraint(), error.table(), error.schema()];
        let [detail, hint, constraint, table, schema] = parts.map(|part| part.unwrap_or_default().to_string());
        vec![error.code().code().to_string(), error.message().to_string(), detail, hint, constraint, table, schema]
    })?;
    let row = |message| match message {
        SimpleQueryMessage::Row(row) => {
            let values: Vec<&str> = (0..row.len()).map(|column| row.get(column).unwrap_or("NULL")).collect();
            Some(values.join("|"))
        }
        SimpleQueryMessage::CommandComplete(count) => Some(count.to_string()),
        _ => None,
    };
    let mut rows: Vec<String> = messages.into_iter().filter_map(row).collect();
    if !statement.contains("ORDER BY") {
        rows.sort();
    }
    Ok(rows)
}

fn outcomes(node: &Node) -> Vec<Result<Vec<String>, Vec<String>>> {
    let mut client = node.connect();
    fill(&mut client);
    STATEMENTS.iter().map(|statement| outcome(&mut client, statement)).collect()
}

#[test]
fn bytes_between_cores_change_no_answer() {
    let (plain, encoded) = (Folder::hashed(), Folder::hashed());
    let values = outcomes(&plain.start());
    let bytes = outcomes(&encoded.start_encoded());
    for (statement, (values, bytes)) in STATEMENTS.iter().zip(values.iter().zip(&bytes)) {
        let found = format!("{bytes:?}");
        let differ = format!("{values:?}").bytes().zip(found.bytes()).position(|(value, byte)| value != byte);
        assert!(values == bytes, "{statement}: from {differ:?} on in {found:.2000}");
    }
    // Those fail that are meant to.
    let failed: Vec<&str> = values.iter().filter_map(|rows| rows.as_ref().err()).map(|error| &*error[0]).collect();
    assert_eq!(failed, ["23505", "22012", "23505", "42P01"]);
}
