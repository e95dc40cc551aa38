//! Long rows: what is acknowledged can be read, and reading them takes no more memory than the node was given.

use crate::{
    harness::{Folder, Node},
    plans::rows,
    sql::state,
};
use postgres::Client;
use std::io::Write;

const MIB: usize = 1 << 20;

/// The least memory for two cores: a row may have 16 MiB.
pub fn start_small(folder: &Folder) -> Node {
    folder.start_with(&["--memory", "128MiB"]).unwrap_or_else(|log| panic!("{log}"))
}

pub fn assert_within_memory(node: &Node) {
    let most = node.resident_bytes_max() as usize / MIB;
    assert!(most < 128 + 48, "{most} MiB");
}

/// The error of a COPY FROM with this data.
pub fn copy_error(client: &mut Client, statement: &str, parts: &[&[u8]]) -> postgres::error::DbError {
    let mut writer = client.copy_in(statement).unwrap();
    for chunk in parts.iter().flat_map(|part| part.chunks(64 << 10)) {
        writer.write_all(chunk).unwrap();
    }
    writer.finish().expect_err(statement).as_db_error().expect(statement).clone()
}

#[test]
fn a_row_that_is_too_long_is_refused_on_every_way_in() {
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut client = node.connect();
    let half = format!("repeat('x', {})", 9 * MIB);
    let create = "CREATE TABLE t (id int PRIMARY KEY, a text, b text)";
    client.batch_execute(&format!("{create}; INSERT INTO t VALUES (1, {half}, '')")).unwrap();
    for statement in [
        format!("INSERT INTO t VALUES (2, {half}, {half})"),
        "INSERT INTO t SELECT 2, a, a FROM t".into(),
        "UPDATE t SET b = a".into(),
        "UPDATE t SET b = a WHERE id = 1".into(),
        "UPDATE t SET b = t.a FROM generate_series(1, 1) g WHERE id = g".into(),
        "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET b = t.a".into(),
        format!("ALTER TABLE t ADD COLUMN c text DEFAULT {half}"),
    ] {
        assert_eq!(state(&mut client, &statement), "54000", "{statement}");
    }
    let long = vec![b'y'; 17 * MIB];
    let header = b"PGCOPY\n\xFF\r\n\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\x04\0\0\0\x02";
    let streams: [(&str, [&[u8]; 3]); 3] = [
        ("text", [b"2\t", &long, b"\n"]),
        ("csv", [b"2,\"", &long, b"\"\n"]),
        ("binary", [header, &(long.len() as u32).to_be_bytes(), &long]),
    ];
    for (format, parts) in streams {
        let error = copy_error(&mut client, &format!("COPY t (id, a) FROM STDIN (FORMAT {format})"), &parts);
        assert_eq!(error.code().code(), "54000", "{format}: {error}");
        assert!(error.hint().unwrap().contains("--memory"), "{format}: {error}");
    }
    assert_eq!(rows(&mut client, "SELECT id, length(a), b FROM t"), [format!("1|{}|", 9 * MIB)]);
}

#[test]
fn a_line_without_end_is_refused_before_it_fills_the_memory() {
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a text)").unwrap();
    let (letters, tabs) = (vec![b'y'; MIB], vec![b'\t'; MIB]);
    assert_eq!(copy_error(&mut client, "COPY t FROM STDIN", &[&letters[..]; 200]).code().code(), "54000");
    assert_eq!(copy_error(&mut client, "COPY t FROM STDIN", &[&tabs[..]; 8]).code().code(), "22P04");
    assert_within_memory(&node);
}

#[test]
fn more_long_rows_than_fit_in_memory_are_scanned_sorted_and_joined() {
    const ROWS: usize = 400;
    const BYTES: usize = 256 << 10;
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut client = node.connect();
    let body = format!("repeat(md5(g::text), {})", BYTES / 32);
    client
        .batch_execute("CREATE TABLE doc (id int PRIMARY KEY, kind int, body text); CREATE INDEX ON doc (kind)")
        .unwrap();
    client.batch_execute(&format!("INSERT INTO doc SELECT g, g, {body} FROM generate_series(1, {ROWS}) g")).unwrap();
    let computed = format!("FROM generate_series(1, {ROWS}) g");
    for (query, expected) in [
        ("SELECT sum(octet_length(body)) FROM doc".to_string(), ROWS * BYTES),
        ("SELECT sum(octet_length(body)) FROM doc WHERE kind BETWEEN 1 AND 100".into(), 100 * BYTES),
        (
            "SELECT sum(octet_length(body)) FROM (SELECT body FROM doc ORDER BY body OFFSET 1) s".into(),
            (ROWS - 1) * BYTES,
        ),
        ("SELECT count(body) FROM (SELECT body FROM doc ORDER BY id DESC OFFSET 1) s".into(), ROWS - 1),
        (
            "SELECT count(DISTINCT body) FROM (SELECT body FROM doc UNION ALL SELECT body FROM doc WHERE id < 99) s"
                .into(),
            ROWS,
        ),
        ("SELECT count(*) FROM doc a JOIN doc b ON a.body = b.body".into(), ROWS),
        (format!("SELECT count(DISTINCT {body}) {computed}"), ROWS),
        (format!("SELECT count(*) FROM (SELECT 1 {computed} GROUP BY {body}) s"), ROWS),
    ] {
        assert_eq!(rows(&mut client, &query), [expected.to_string()], "{query}");
        assert_within_memory(&node);
    }
    for growing in ["string_agg(body, '')", "array_agg(body)"] {
        assert_eq!(state(&mut client, &format!("SELECT {growing} FROM doc")), "53200");
    }
    assert_within_memory(&node);
}
