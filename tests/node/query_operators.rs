//! Windows, recursion, dependent joins and index lookups: what they read, and that they can be stopped and are bounded.

use crate::{harness::Folder, plans::rows, sql::state};
use postgres::Client;

/// The rows that the scans of a table put out in all runs of a query.
fn scanned(client: &mut Client, table: &str, query: &str) -> f64 {
    let plan = rows(client, &format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {query}"));
    let figure = |line: &str, name: &str| -> f64 {
        line.split(name).nth(1).unwrap().split([' ', ')']).next().unwrap().parse().unwrap()
    };
    let scans = plan.iter().filter(|line| line.contains("Scan") && line.contains(&format!(" on {table} ")));
    scans.map(|line| figure(line, "rows=") * figure(line, "loops=")).sum()
}

fn lookups_read_few_rows(client: &mut Client) {
    let join = "SELECT c.id FROM parent p JOIN child c ON c.parent = p.id";
    assert_eq!(scanned(client, "child", join), 8000.0);
    assert!((1.0..10.0).contains(&scanned(client, "child", &format!("{join} WHERE p.code = 7"))));
    let page = "SELECT c.id, p.code FROM child c JOIN parent p ON c.parent = p.id ORDER BY c.id LIMIT 5";
    assert!((1.0..100.0).contains(&scanned(client, "parent", page)));
    assert_eq!(rows(client, page), ["1|2", "2|3", "3|4", "4|5", "5|6"]);
}

fn ordered_sides_are_merged(client: &mut Client) {
    let is_merged = |client: &mut Client, query: &str| {
        rows(client, &format!("EXPLAIN (COSTS OFF) {query}")).iter().any(|line| line.contains("Merge Cond"))
    };
    let join = "SELECT c.id, p.code FROM child c JOIN parent p ON c.id = p.id";
    assert!(is_merged(client, &format!("{join} ORDER BY p.id DESC")));
    assert!(is_merged(client, &format!("{join} ORDER BY c.id LIMIT 2000")));
    assert!(!is_merged(client, &format!("{join} ORDER BY c.n")) && !is_merged(client, join));
    assert_eq!(rows(client, &format!("{join} ORDER BY p.id DESC"))[..2], ["3999|4000", "3998|3999"]);
}

/// Each transaction reads through a lookup the row that the other one changes.
fn lookups_count_as_reads(first: &mut Client, second: &mut Client) {
    let read =
        |code: u32| format!("SELECT sum(c.n) FROM parent p JOIN child c ON c.parent = p.id WHERE p.code = {code}");
    for (level, is_refused) in [("SERIALIZABLE", true), ("REPEATABLE READ", false)] {
        first.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; {}", read(2))).unwrap();
        second.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; {}", read(3))).unwrap();
        first.batch_execute("UPDATE child SET n = n + 1 WHERE id = 2; COMMIT").unwrap();
        let outcome = second.batch_execute("UPDATE child SET n = n + 1 WHERE id = 1; COMMIT");
        let code = outcome.err().map(|error| error.code().unwrap().code().to_owned());
        assert_eq!(code.as_deref(), is_refused.then_some("40001"), "{level}");
        second.batch_execute("ROLLBACK").unwrap();
    }
}

/// Each transaction adds a row at the end of the path that the other one has followed through an index.
fn recursions_count_as_reads(first: &mut Client, second: &mut Client) {
    let term = "SELECT c.id FROM r JOIN child c ON c.parent = r.id";
    let read = |id: u32| format!("WITH RECURSIVE r (id) AS (SELECT {id} UNION {term}) SELECT count(*) FROM r");
    for (parents, is_refused) in [([4012, 4011], true), ([4013, 4014], false)] {
        first.batch_execute(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}", read(11))).unwrap();
        second.batch_execute(&format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}", read(12))).unwrap();
        first.batch_execute(&format!("INSERT INTO child VALUES (9001, {}, 0); COMMIT", parents[0])).unwrap();
        let outcome = second.batch_execute(&format!("INSERT INTO child VALUES (9002, {}, 0); COMMIT", parents[1]));
        let code = outcome.err().map(|error| error.code().unwrap().code().to_owned());
        assert_eq!(code.as_deref(), is_refused.then_some("40001"), "{parents:?}");
        second.batch_execute("ROLLBACK; DELETE FROM child WHERE id > 9000").unwrap();
    }
}

fn endless_work_is_stopped(client: &mut Client) {
    client.batch_execute("SET statement_timeout = 100").unwrap();
    for query in [
        "WITH RECURSIVE t (n) AS (SELECT 1 UNION ALL SELECT n FROM t) SELECT count(*) FROM t",
        "SELECT count(*) FROM parent, generate_series(id, 2000000000)",
        "SELECT sum(m) FROM child a, LATERAL (SELECT max(b.n + a.id) FROM child b) x (m)",
        "SELECT count(s) FROM (SELECT string_agg('', '') OVER (ROWS 30000 PRECEDING) FROM generate_series(1, 60000)) x (s)",
    ] {
        assert_eq!(state(client, query), "57014", "{query}");
    }
    client.batch_execute("RESET statement_timeout").unwrap();
}

/// Each query works on 100 MB, which is several times the statement memory of the node.
fn memory_is_bounded(client: &mut Client) {
    let wide = "(SELECT n, repeat(n::text, 25000) AS t FROM generate_series(1000, 1999) n)";
    let counted = |call: &str| format!("SELECT count(t), max(c) FROM (SELECT t, {call} OVER () AS c FROM {wide} w) x");
    let recursive = |union: &str| {
        let term = "SELECT n + 1000, t FROM r WHERE n < 2000";
        format!("WITH RECURSIVE r AS ({wide} {union} {term}) SELECT count(t) / 2, count(*) / 2 FROM r")
    };
    let numbered = "SELECT 2000 + (row_number() OVER ())::int, t FROM r WHERE n < 2000";
    for query in [
        counted("count(*)"),
        counted("row_number()"),
        format!("SELECT left(percentile_disc(0) WITHIN GROUP (ORDER BY t), 4), count(*) FROM {wide} w"),
        format!(
            "SELECT left(percentile_disc(n / 1000 - 1) WITHIN GROUP (ORDER BY t), 4), count(*) FROM {wide} w GROUP BY n / 1000"
        ),
        format!(
            "SELECT rank('1999') WITHIN GROUP (ORDER BY t), dense_rank('1999') WITHIN GROUP (ORDER BY t) FROM {wide} w"
        ),
        format!("WITH RECURSIVE r AS ({wide} UNION ALL {numbered}) SELECT count(t) / 2, max(n) - 2000 FROM r"),
        recursive("UNION ALL"),
        recursive("UNION"),
        format!("WITH w AS MATERIALIZED {wide} SELECT (SELECT count(t) FROM w), count(t) FROM w"),
        format!("SELECT count(s), count(*) FROM (SELECT string_agg(t, '' ORDER BY n) AS s FROM {wide} w GROUP BY n) x"),
    ] {
        assert_eq!(rows(client, &query), ["1000|1000"], "{query}");
    }
    let term = "SELECT s FROM t, (VALUES (1), (2)) v";
    let doubling =
        format!("WITH RECURSIVE t (s) AS (SELECT repeat('x', 100000) UNION ALL {term}) SELECT count(*) FROM t");
    client.batch_execute("SET temp_file_limit = '20MB'").unwrap();
    assert_eq!(state(client, &doubling), "53400");
    client.batch_execute("RESET temp_file_limit").unwrap();
}

/// The returned rows take 100 MB as well.
fn changed_rows_are_spilled(client: &mut Client) {
    let moved =
        "WITH moved AS (DELETE FROM child WHERE id <= 1000 RETURNING id, repeat((id + 1000)::text, 25000) AS t),
                 twice AS MATERIALIZED (SELECT * FROM moved)
                 INSERT INTO archive SELECT id, length(t) + (SELECT count(t) FROM twice) FROM twice";
    client.batch_execute("CREATE TABLE archive (id int PRIMARY KEY, n int); SET temp_file_limit = '20MB'").unwrap();
    assert_eq!(state(client, moved), "53400");
    let counts = "SELECT (SELECT count(*) FROM child), count(*) FROM archive WHERE n = 101000";
    assert_eq!(rows(client, counts), ["8000|0"]);
    client.batch_execute("RESET temp_file_limit").unwrap();
    assert_eq!(client.execute(moved, &[]).unwrap(), 1000);
    assert_eq!(rows(client, counts), ["7000|1000"]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn operators_of_the_coordinator() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut client, mut other) = (node.connect(), node.connect());
    client
        .batch_execute(
            "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE);
             CREATE TABLE child (id int PRIMARY KEY, parent int, n int);
             CREATE INDEX ON child (parent);
             INSERT INTO parent SELECT g, g + 1 FROM generate_series(0, 3999) g;
             INSERT INTO child SELECT g, g % 4000, 0 FROM generate_series(1, 8000) g",
        )
        .unwrap();
    client.batch_execute("ANALYZE").unwrap();
    lookups_read_few_rows(&mut client);
    ordered_sides_are_merged(&mut client);
    lookups_count_as_reads(&mut client, &mut other);
    recursions_count_as_reads(&mut client, &mut other);
    endless_work_is_stopped(&mut client);
    memory_is_bounded(&mut client);
    changed_rows_are_spilled(&mut client);

    let nested = (1..=60).rev().fold("SELECT t59.n + 1 AS n".to_owned(), |inner, level| {
        format!("SELECT x.n FROM (SELECT {level} AS n) t{}, LATERAL ({inner} LIMIT t{0}.n) x", level - 1)
    });
    assert_eq!(rows(&mut client, &nested), ["61"]);
}
