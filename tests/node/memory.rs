//! Statements that have no memory for their rows: they use the disk, give the same, and leave nothing behind.

use crate::{
    harness::{Folder, Node},
    plans::rows,
    sql::state,
};
use postgres::Client;
use std::{
    thread,
    time::{Duration, Instant},
};

/// Rows of several types with NULLs and equal values.
fn fill(client: &mut Client) {
    client
        .batch_execute(
            "CREATE TABLE t (a int PRIMARY KEY, b bigint, c text, d numeric(12, 2), e timestamp, f uuid); \
             INSERT INTO t SELECT n, n * 7919 % 5003, CASE WHEN n % 11 > 0 THEN repeat(md5((n % 4001)::text), 2) END, \
             (n % 3001) / 7.0, timestamp '2020-01-01' + (n % 2003) * interval '1 minute', md5((n % 3500)::text)::uuid \
             FROM generate_series(1, 12000) n; \
             ANALYZE t",
        )
        .unwrap();
}

/// A figure of all cores together.
pub fn figure(node: &Node, name: &str) -> u64 {
    let (_, page) = node.http("GET", "/metrics");
    let values = page.lines().filter(|line| line.starts_with(&format!("distdb_{name}{{")));
    values.map(|line| line.rsplit(' ').next().and_then(|value| value.parse::<u64>().ok()).expect(line)).sum()
}

/// Waits until no statement holds memory or a temporary file.
fn settle(node: &Node) {
    let began = Instant::now();
    while figure(node, "temporary_files") + figure(node, "statement_memory_bytes") > 0 {
        assert!(began.elapsed() < Duration::from_secs(60), "a statement has left something");
        thread::yield_now();
    }
    assert_eq!(figure(node, "temporary_file_bytes"), 0);
}

#[test]
fn statements_give_the_same_with_little_memory() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    fill(&mut client);
    let queries = [
        ("SELECT * FROM t ORDER BY c DESC NULLS LAST, a", "Sort Method: external merge  Disk: "),
        ("SELECT a, d FROM t ORDER BY d, f, a", "Sort Method: external merge  Disk: "),
        ("SELECT b, count(*), sum(d), min(c), max(e), avg(a) FROM t GROUP BY b ORDER BY b", "Disk Usage: "),
        ("SELECT c, f, count(DISTINCT b), array_agg(a ORDER BY a) FROM t GROUP BY c, f ORDER BY c, f", "Disk Usage: "),
        ("SELECT DISTINCT c, d, f FROM t ORDER BY c, d, f", "Disk Usage: "),
        ("SELECT x.a, y.c FROM t x JOIN t y ON x.b = y.a ORDER BY x.a, y.a", "Disk Usage: "),
        ("SELECT count(*), count(x.f), count(y.c) FROM t x FULL JOIN t y ON x.c = y.c AND x.e = y.e", "Disk Usage: "),
        ("SELECT a FROM t WHERE f NOT IN (SELECT f FROM t WHERE a % 3 = 0) ORDER BY a", ""),
        ("SELECT c, e FROM t WHERE a % 2 = 0 EXCEPT SELECT c, e FROM t WHERE a % 3 = 0 ORDER BY c, e", ""),
    ];
    for (query, shown) in queries {
        client.batch_execute("SET work_mem = '1GB'").unwrap();
        let expected = rows(&mut client, query);
        client.batch_execute("SET work_mem = '64kB'").unwrap();
        let found = rows(&mut client, query);
        assert!(found == expected, "{query}: {} rows instead of {}", found.len(), expected.len());
        let plan = rows(&mut client, &format!("EXPLAIN (ANALYZE, COSTS OFF) {query}")).join("\n");
        assert!(plan.contains(shown), "{query}:\n{plan}");
        settle(&node);
    }
    assert!(figure(&node, "temporary_file_written_bytes_total") > 0);
}

#[test]
fn what_ends_half_way_leaves_nothing() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    fill(&mut client);
    client.batch_execute("SET work_mem = '64kB'").unwrap();
    let sorted = "SELECT * FROM t x JOIN t y ON x.b = y.b ORDER BY x.c, y.f";
    client.batch_execute("SET temp_file_limit = '1MB'").unwrap();
    assert_eq!(state(&mut client, sorted), "53400");
    settle(&node);
    client.batch_execute("SET temp_file_limit = -1").unwrap();
    // An error of a late row.
    assert_eq!(state(&mut client, "SELECT 1 / (a - 11990) FROM (SELECT * FROM t ORDER BY c, a) s"), "22012");
    settle(&node);
    // A cursor that is closed before its end.
    client.batch_execute(&format!("BEGIN; DECLARE k CURSOR FOR {sorted}; FETCH 10 FROM k")).unwrap();
    assert!(figure(&node, "temporary_files") > 0);
    client.batch_execute("CLOSE k; COMMIT").unwrap();
    settle(&node);
    let token = client.cancel_token();
    let query = thread::spawn(move || {
        let query = "SELECT * FROM t x JOIN t y ON x.b % 100 = y.b % 100 ORDER BY x.c, y.f";
        (client.simple_query(query).map(drop), client)
    });
    while figure(&node, "temporary_files") == 0 {
        assert!(!query.is_finished(), "the statement has ended without a temporary file");
    }
    while !query.is_finished() {
        token.cancel_query(postgres::NoTls).unwrap();
        thread::yield_now();
    }
    let (outcome, _client) = query.join().unwrap();
    assert_eq!(outcome.unwrap_err().code().unwrap().code(), "57014");
    settle(&node);
    for core in std::fs::read_dir(folder.path().join("data/temporary")).unwrap() {
        assert_eq!(std::fs::read_dir(core.unwrap().path()).unwrap().count(), 0);
    }
}

#[test]
fn statements_share_the_memory_of_their_core() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    fill(&mut client);
    let query = "SELECT c, f, a, count(*) FROM (SELECT t.*, g FROM t, generate_series(1, 4) g) s GROUP BY c, f, a, g ORDER BY 1, 2, 3";
    let expected = rows(&mut client, query);
    let limit = figure(&node, "statement_memory_limit_bytes");
    let clients: Vec<_> = (0..8).map(|_| node.connect()).collect();
    let running: Vec<_> =
        clients.into_iter().map(|mut client| thread::spawn(move || rows(&mut client, query))).collect();
    while running.iter().any(|thread| !thread.is_finished()) {
        let held = figure(&node, "statement_memory_bytes");
        assert!(held <= limit, "statements hold {held} of {limit} bytes");
    }
    for thread in running {
        assert!(thread.join().unwrap() == expected);
    }
    settle(&node);
    assert!(figure(&node, "temporary_file_written_bytes_total") > 0);
}

#[test]
fn parts_of_a_statement_skip_each_others_rows_when_the_keys_exceed_the_memory() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let count = figure(&node, "statement_memory_limit_bytes") / 2 / 1000;
    let fill = format!("INSERT INTO t SELECT lpad(g::text, 1000), g FROM generate_series(1, {count}) g");
    client.batch_execute(&format!("CREATE TABLE t (k text PRIMARY KEY, v int); {fill}")).unwrap();
    client.batch_execute("WITH d AS (DELETE FROM t WHERE v <= 100) UPDATE t SET v = -v WHERE v > 10").unwrap();
    assert_eq!(rows(&mut client, &format!("SELECT {count} - count(*), max(v) FROM t")), ["10|-11"]);
}

/// Long statements wait for each other, and are refused where the node is too small for them.
#[test]
fn syntax_trees_stay_within_the_memory_of_the_node() {
    let folder = Folder::hashed();
    let node = folder.start();
    node.connect().batch_execute("CREATE TABLE t (a int PRIMARY KEY, b text)").unwrap();
    let insert = |first: i32, rows: i32| {
        let rows: Vec<String> = (first..first + rows).map(|n| format!("({n}, '{}')", "x".repeat(150))).collect();
        format!("INSERT INTO t VALUES {}", rows.join(","))
    };
    thread::scope(|scope| {
        for number in 0..4 {
            let (node, insert) = (&node, &insert);
            scope.spawn(move || assert_eq!(state(&mut node.connect(), &insert(0, 60_000)), "54000"));
            scope.spawn(move || node.connect().batch_execute(&insert(number * 2000, 2000)).unwrap());
        }
    });
    assert_eq!(rows(&mut node.connect(), "SELECT count(*) FROM t"), ["8000"]);
    settle(&node);
    let most = node.resident_bytes_max();
    assert!(most < (256 + 64) << 20, "{most} bytes");
}

#[test]
fn changes_spill_what_they_keep_and_leave_nothing() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let setup = "CREATE TABLE p (k text PRIMARY KEY, n int);
        CREATE TABLE c (k text PRIMARY KEY REFERENCES p ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED);
        INSERT INTO p SELECT lpad(n::text, 200), n FROM generate_series(1, 2500) n; INSERT INTO c SELECT k FROM p;
        CREATE FUNCTION nop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'";
    client.batch_execute(setup).unwrap();
    for change in [
        "UPDATE p SET n = 0 RETURNING k",
        "CREATE TRIGGER t AFTER UPDATE ON p FOR EACH ROW EXECUTE FUNCTION nop(); UPDATE p SET n = 0",
        "CREATE TRIGGER t AFTER UPDATE ON p REFERENCING NEW TABLE n EXECUTE FUNCTION nop(); UPDATE p SET n = 0",
        "UPDATE p SET n = s FROM generate_series(0, 1) s WHERE n % 2 = s",
        "INSERT INTO p SELECT * FROM p ON CONFLICT (k) DO UPDATE SET n = 0",
        "DELETE FROM p",
        "INSERT INTO c SELECT k || '+' FROM p",
    ] {
        let begin = "BEGIN; SET LOCAL work_mem = '64kB'";
        assert_eq!(
            state(&mut client, &format!("{begin}; SET LOCAL temp_file_limit = 0; {change}")),
            "53400",
            "{change}"
        );
        client.batch_execute(&format!("ROLLBACK; {begin}; {change}; ROLLBACK")).unwrap();
    }
    drop(client);
    settle(&node);
}

#[test]
fn text_search_is_charged_to_the_statement_memory() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE EXTENSION pg_trgm").unwrap();
    let words = "(SELECT string_agg('w' || n || ':' || n, ' ')::tsvector FROM generate_series(1, 9000) n)";
    // Each needs more than a core's 25 MiB at the given size, and is within the limits of one call.
    let calls = [
        ("ts_headline('simple', repeat('cat ', SIZE), (repeat('cat|', 99) || 'cat')::tsquery)", "11000"),
        ("ts_rank_cd(WORDS, (repeat('w:*|', SIZE) || 'x')::tsquery)", "100"),
        ("WORDS @@ (repeat('w:* <0> (', SIZE) || 'x' || repeat(')', SIZE))::tsquery", "500"),
        ("word_similarity('cat', repeat('dog ', SIZE))", "250000"),
    ];
    for (call, size) in calls {
        let query = format!("SELECT {}", call.replace("WORDS", words));
        assert_eq!(state(&mut client, &query.replace("SIZE", size)), "53200", "{call}");
        client.batch_execute(&query.replace("SIZE", "2")).unwrap();
        settle(&node);
    }
}
