//! Many rows at once: COPY and large INSERTs, what they leave and what they tell when something is wrong.

use crate::{
    harness::{Folder, Node},
    sql::rows,
};
use postgres::{Client, Error, error::DbError};
use std::{
    io::Write,
    ops::Range,
    thread::{JoinHandle, spawn},
};

/// More than a shard takes for few.
const MANY: i32 = 40_000;

const TABLE: &str = "CREATE TABLE t (a int PRIMARY KEY, b int, c text NOT NULL);
    CREATE INDEX t_b ON t (b DESC NULLS LAST, c); CREATE UNIQUE INDEX t_c ON t (c)";

fn line(a: i32) -> String {
    let b = if a % 10 == 0 { "\\N".into() } else { (a % 1000).to_string() };
    format!("{a}\t{b}\ttext {a} of a row that is long enough for many of them to be a lot\n")
}

fn copy(client: &mut Client, text: &str) -> Result<u64, Error> {
    let mut writer = client.copy_in("COPY t FROM STDIN")?;
    writer.write_all(text.as_bytes()).map_err(|_| ()).unwrap();
    writer.finish()
}

fn copy_rows(client: &mut Client, rows: Range<i32>) -> Result<u64, Error> {
    copy(client, &rows.map(line).collect::<String>())
}

fn refused<T>(result: Result<T, Error>) -> DbError {
    result.err().unwrap().as_db_error().unwrap().clone()
}

/// SQLSTATE, DETAIL and CONTEXT.
fn told(error: &DbError) -> (&str, &str, &str) {
    (error.code().code(), error.detail().unwrap_or_default(), error.where_().unwrap_or_default())
}

fn waiters(node: &Node) -> u64 {
    let (_, metrics) = node.http("GET", "/metrics");
    let figures = metrics.lines().filter(|line| line.starts_with("distdb_lock_waiters{"));
    figures.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum()
}

/// Loads rows in a thread, and comes back when that waits.
fn begin_to_copy(node: &Node, rows: Range<i32>) -> JoinHandle<Result<u64, Error>> {
    let mut client = node.connect();
    let running = spawn(move || copy_rows(&mut client, rows));
    while waiters(node) == 0 {
        assert!(!running.is_finished(), "it did not wait");
    }
    running
}

/// All that the indexes say must be what the table says.
fn check_indexes(client: &mut Client, count: &str) {
    let by_scan = rows(client, "SELECT count(*), sum(a), sum(b) FROM t");
    assert_eq!(by_scan[0][0], count);
    for index in ["b IS NULL OR b > -1", "c > ''"] {
        assert_eq!(rows(client, &format!("SELECT count(*), sum(a), sum(b) FROM t WHERE {index}")), by_scan);
    }
    let found = rows(client, "SELECT a FROM t WHERE b = 7 AND c < 'text 3' ORDER BY c, a");
    assert_eq!(found, rows(client, "SELECT a FROM t WHERE b + 0 = 7 AND c < 'text 3' ORDER BY c, a"));
    assert!(!found.is_empty());
    let text = format!("SELECT a FROM t WHERE c = '{}'", line(1007).trim_end().rsplit('\t').next().unwrap());
    assert_eq!(rows(client, &text), [["1007"]]);
}

#[test]
fn copy_fills_every_index() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(TABLE).unwrap();
    // Plain lines and others, in many packs and in few.
    copy(&mut client, "-5\t7\ttext \\x32\n").unwrap();
    assert_eq!(copy_rows(&mut client, 0..MANY).unwrap(), MANY as u64);
    check_indexes(&mut client, &(MANY + 1).to_string());
    client.batch_execute("DELETE FROM t WHERE a = -5").unwrap();
    check_indexes(&mut client, &MANY.to_string());
}

#[test]
fn what_is_wrong_with_a_copy_is_told_with_its_line() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(TABLE).unwrap();
    copy_rows(&mut client, 500..600).unwrap();
    let many: String = (1000..1000 + MANY).map(line).collect();
    for before in ["", "1000\t1\tone\n1001\t1\ttwo\n", &many] {
        let lines = before.lines().count() + 1;
        let mut fails = |text: &str| refused(copy(&mut client, &format!("{before}{text}")));
        // Keys that the table has, and keys that come twice, in each of the indexes.
        let error = fails(&format!("{}{}", line(77), line(512)));
        assert_eq!(told(&error), ("23505", "Key (a)=(512) already exists.", &*format!("COPY t, line {}", lines + 1)));
        let error = fails("78\t1\tx\n79\t1\tx\n");
        assert_eq!(told(&error), ("23505", "Key (c)=(x) already exists.", &*format!("COPY t, line {}", lines + 1)));
        assert_eq!(error.constraint(), Some("t_c"));
        let error = fails("78\tseven\tx\n");
        assert_eq!(told(&error), ("22P02", "", &*format!("COPY t, line {lines}, column b: \"seven\"")));
        let error = fails("78\t7\t\\N\n");
        let detail = "Failing row contains (78, 7, null).";
        assert_eq!(told(&error), ("23502", detail, &*format!("COPY t, line {lines}: \"78\t7\t\\N\"")));
        let error = fails(&format!("78\t{}\n", "7".repeat(200)));
        assert_eq!(told(&error), ("22P04", "", &*format!("COPY t, line {lines}: \"78\t{}...\"", "7".repeat(97))));
        assert_eq!(error.message(), "missing data for column \"c\"");
    }
    assert_eq!(rows(&mut client, "SELECT count(*), sum(a) FROM t"), [["100", "54950"]]);
}

#[test]
fn a_copy_waits_for_whoever_has_its_keys() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut first, mut other) = (node.connect(), node.connect());
    first.batch_execute(TABLE).unwrap();
    // Of a load as of a single insert.
    for commits in [true, false] {
        first.batch_execute("BEGIN").unwrap();
        copy_rows(&mut first, 0..MANY).unwrap();
        let second = begin_to_copy(&node, MANY - 1..2 * MANY);
        first.batch_execute(if commits { "COMMIT" } else { "ROLLBACK" }).unwrap();
        match (commits, second.join().unwrap()) {
            (true, second) => {
                let detail = format!("Key (a)=({}) already exists.", MANY - 1);
                let error = refused(second);
                assert_eq!((error.code().code(), error.where_()), ("23505", Some("COPY t, line 1")));
                // Which of the two keys is told depends on the cores they lie on.
                assert!(error.detail() == Some(&detail) || error.constraint() == Some("t_c"), "{error:?}");
                check_indexes(&mut first, &MANY.to_string());
            }
            (false, second) => assert_eq!(second.unwrap(), MANY as u64 + 1),
        }
        first.batch_execute("TRUNCATE t").unwrap();
    }
    first.batch_execute("BEGIN; INSERT INTO t VALUES (5, 5, 'five')").unwrap();
    let second = begin_to_copy(&node, 0..MANY);
    first.batch_execute("COMMIT").unwrap();
    assert_eq!(told(&refused(second.join().unwrap())), ("23505", "Key (a)=(5) already exists.", "COPY t, line 6"));
    // The wait can be given up.
    first.batch_execute("BEGIN").unwrap();
    copy_rows(&mut first, 100..100 + MANY).unwrap();
    other.batch_execute("SET lock_timeout = '50ms'").unwrap();
    assert_eq!(refused(copy_rows(&mut other, 100..100 + MANY)).code().code(), "55P03");
    assert_eq!(refused(other.batch_execute("INSERT INTO t VALUES (100, 1, '')")).code().code(), "55P03");
    first.batch_execute("COMMIT").unwrap();
    assert_eq!(waiters(&node), 0);
    check_indexes(&mut first, &(MANY + 1).to_string());
}

#[test]
fn of_two_copies_of_the_same_rows_one_is_told_of_duplicates() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute(TABLE).unwrap();
    for _ in 0..5 {
        let copies: Vec<_> = (0..2)
            .map(|_| {
                let mut client = node.connect();
                spawn(move || copy_rows(&mut client, 0..MANY))
            })
            .collect();
        let ends: Vec<_> = copies.into_iter().map(|copy| copy.join().unwrap()).collect();
        assert_eq!(ends.iter().filter(|end| end.is_ok()).count(), 1, "{ends:?}");
        for error in ends.into_iter().filter_map(|end| end.err()) {
            let error = error.as_db_error().unwrap();
            assert_eq!(error.code().code(), "23505", "{error:?}");
            assert!(error.where_().is_some_and(|context| context.starts_with("COPY t, line ")), "{error:?}");
        }
        check_indexes(&mut client, &MANY.to_string());
        client.batch_execute("TRUNCATE t").unwrap();
    }
}

#[test]
fn a_large_insert_is_a_load() {
    let folder = Folder::hashed();
    // A syntax tree of so many rows is large.
    let node = folder.start_with(&["--memory", "2GiB"]).unwrap_or_else(|log| panic!("{log}"));
    let mut client = node.connect();
    client.batch_execute(TABLE).unwrap();
    let spills = |node: &Node| {
        let (_, metrics) = node.http("GET", "/metrics");
        let figures = metrics.lines().filter(|line| line.starts_with("distdb_spills_total{"));
        figures.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum::<u64>()
    };
    let before = spills(&node);
    let row = "n, CASE WHEN n % 10 = 0 THEN NULL ELSE n % 1000 END, \
        'text ' || n || ' of a row that is long enough for many of them to be a lot'";
    let insert = |from: i32, to: i32| format!("INSERT INTO t SELECT {row} FROM generate_series({from}, {to}) AS s (n)");
    client.batch_execute(&insert(0, MANY - 1)).unwrap();
    assert!(spills(&node) > before, "it has gone row by row");
    check_indexes(&mut client, &MANY.to_string());
    // It does not read what it writes, and gives its rows.
    let doubled = format!("INSERT INTO t SELECT a + {MANY}, b, c || '+' FROM t RETURNING a");
    assert_eq!(client.query(&doubled, &[]).unwrap().len(), MANY as usize);
    check_indexes(&mut client, &(2 * MANY).to_string());
    client.batch_execute(&format!("DELETE FROM t WHERE a >= {MANY}")).unwrap();
    let error = refused(client.batch_execute(&insert(MANY - 1, 2 * MANY)));
    assert!(error.code().code() == "23505" && error.where_().is_none(), "{error:?}");
    assert!(error.detail().is_some_and(|detail| detail.ends_with("already exists.")), "{error:?}");
    let text = format!(
        "INSERT INTO t SELECT n, n, CASE n WHEN {} THEN NULL ELSE n::text || '!' END
        FROM generate_series({MANY}, {}) AS s (n)",
        2 * MANY - 1,
        2 * MANY
    );
    assert_eq!(refused(client.batch_execute(&text)).code().code(), "23502");
    // A statement of many rows, within a transaction that takes it back.
    let values: Vec<String> = (MANY..2 * MANY).map(|n| format!("({n}, 7, 'v{n}')")).collect();
    client.batch_execute("BEGIN; INSERT INTO t VALUES (-1, 7, 'kept'); SAVEPOINT s").unwrap();
    client.batch_execute(&format!("INSERT INTO t VALUES {}", values.join(", "))).unwrap();
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t WHERE c LIKE 'v%'"), [[MANY.to_string()]]);
    client.batch_execute("ROLLBACK TO s; COMMIT").unwrap();
    check_indexes(&mut client, &(MANY + 1).to_string());
}

#[test]
fn a_copy_keeps_the_keys_that_were_deleted_while_it_waited() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut deleter, mut reader) = (node.connect(), node.connect());
    deleter.batch_execute("ALTER DATABASE distdb SET default_transaction_isolation = 'read committed'").unwrap();
    deleter.batch_execute(TABLE).unwrap();
    copy_rows(&mut deleter, 1000..1010).unwrap();
    reader.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t").unwrap();
    deleter.batch_execute("BEGIN; DELETE FROM t").unwrap();
    let mut loader = node.connect();
    loader.batch_execute("BEGIN").unwrap();
    let loading = spawn(move || (copy_rows(&mut loader, 0..MANY).unwrap(), loader));
    while waiters(&node) == 0 {
        assert!(!loading.is_finished(), "it did not wait");
    }
    deleter.batch_execute("COMMIT").unwrap();
    let (copied, mut loader) = loading.join().unwrap();
    assert_eq!(copied, MANY as u64);
    check_indexes(&mut loader, &MANY.to_string());
    deleter.batch_execute("VACUUM t").unwrap();
    loader.batch_execute("COMMIT").unwrap();
    check_indexes(&mut deleter, &MANY.to_string());
}
