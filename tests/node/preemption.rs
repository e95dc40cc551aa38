//! Wherever an expression is evaluated, a timeout stops it and leaves its core to others.

use crate::{harness::Folder, plans::rows, sql::state};
use std::io::Write;

/// Takes time quadratic in the length of the text: far longer than a test may run.
fn slow(length: &str) -> String {
    format!("regexp_count(repeat('a', {length}), 'a*b|a')")
}

#[test]
fn a_timeout_stops_a_long_function_in_every_clause() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let (of_row, volatile) = (slow("t.n"), slow("3000000 + random()::int"));
    let create =
        format!("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE d (a int, b int DEFAULT {volatile})");
    client.batch_execute(&format!("{create}; INSERT INTO t SELECT g, 3000000 FROM generate_series(1, 8) g")).unwrap();
    client.batch_execute("SET statement_timeout = 100").unwrap();
    let mut statements = vec![
        format!("SELECT {volatile}"),
        format!("SELECT count(*) FROM t WHERE {of_row} > 0"),
        format!("UPDATE t SET n = {of_row}"),
        format!("DELETE FROM t RETURNING {of_row}"),
        format!("INSERT INTO t VALUES (9, {volatile})"),
        format!("INSERT INTO t VALUES (9, 3000000), (10, 1) RETURNING {of_row}"),
        format!("INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = {of_row}"),
        format!("ALTER TABLE t ADD COLUMN c int DEFAULT {volatile}"),
    ];
    // Some of these rows lie on the session's core, and some on the other one.
    for id in 1..=4 {
        statements.push(format!("SELECT {of_row} FROM t WHERE id = {id}"));
        statements.push(format!("UPDATE t SET n = {of_row} WHERE id = {id}"));
    }
    for statement in statements {
        assert_eq!(state(&mut client, &statement), "57014", "{statement}");
    }
    let mut writer = client.copy_in("COPY d (a) FROM STDIN").unwrap();
    writer.write_all(b"1\n").unwrap();
    assert_eq!(writer.finish().unwrap_err().code().unwrap().code(), "57014");
    client.batch_execute("RESET statement_timeout; UPDATE t SET n = n + 1").unwrap();
    assert_eq!(rows(&mut client, "SELECT count(*), min(n) FROM t"), ["8|3000001"]);
}
