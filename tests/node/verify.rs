//! `distdb verify` against real nodes: its report and its exit status. The simulator has a control for each check.

use crate::{
    backup::{distdb, done, refused},
    cluster::{Plan, ask, start_all},
    harness::{Folder, Node},
};

/// The exit status and the report.
fn verify(node: &Node, flags: &[&str]) -> (Option<i32>, String) {
    let port = node.http_port.to_string();
    let output = distdb(&[&["verify", "--http-port", port.as_str()], flags].concat());
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn faults_are_named_and_reindex_repairs_an_index() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut client, port) = (node.connect(), node.http_port.to_string());
    // The index's function is not as immutable as it claims.
    let schema = "
        CREATE TABLE shift (amount int);
        INSERT INTO shift VALUES (0);
        CREATE FUNCTION shifted(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
            'BEGIN RETURN CASE $1 WHEN 700 THEN $1 + (SELECT amount FROM shift) ELSE $1 END; END';
        CREATE TABLE item (id int PRIMARY KEY, size int);
        CREATE INDEX by_size ON item (shifted(size));
        INSERT INTO item SELECT i, i FROM generate_series(1, 1200) i;
        CREATE TABLE part (item int REFERENCES item, name text)";
    client.batch_execute(schema).unwrap();
    client.batch_execute("CREATE DATABASE other").unwrap();
    let report = done(&["verify", "--http-port", &port, "--table", "item"]);
    assert_eq!(report, "checked 1 table with 1200 rows and 1200 index entries\nno faults found\n");

    client.batch_execute("UPDATE shift SET amount = 5000").unwrap();
    client.batch_execute("SET session_replication_role = replica; INSERT INTO part VALUES (0, 'lid')").unwrap();
    let (status, report) = verify(&node, &[]);
    for line in [
        "missing entry: distdb.public.item: row (id)=(700): its entry (5700, 700) of index \"by_size\" is missing",
        "stray entry: distdb.public.item: entry (700, 700) of index \"by_size\": it points to row (id)=(700)",
        "foreign key: distdb.public.part: row (item, name)=(0, lid) with ctid '",
        "': it violates foreign key \"part_item_fkey\"",
        "3 faults found",
    ] {
        assert!(status == Some(1) && report.contains(line), "{line} is missing in\n{report}");
    }
    assert_eq!(verify(&node, &["--database", "other"]).0, Some(0));
    assert!(refused(&["verify", "--http-port", &port, "--table", "none"]).contains("does not exist"));

    client.batch_execute("DELETE FROM part; REINDEX INDEX by_size").unwrap();
    assert!(done(&["verify", "--http-port", &port]).ends_with("no faults found\n"));
}

#[test]
fn constraints_are_checked_with_the_stored_settings_of_their_database() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let schema = "
        CREATE SCHEMA app;
        SET search_path = app;
        SET timezone = 'Asia/Tokyo';
        CREATE FUNCTION opening() RETURNS date LANGUAGE plpgsql AS 'BEGIN RETURN ''2020-01-02''; END';
        CREATE FUNCTION is_open(timestamptz) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1::date >= opening(); END';
        CREATE TABLE visit (moment timestamptz CHECK (is_open(moment)));
        INSERT INTO visit VALUES ('2020-01-02 01:00')";
    client.batch_execute(schema).unwrap();
    assert_eq!(verify(&node, &[]).0, Some(3));
    client.batch_execute("ALTER DATABASE distdb SET search_path = app").unwrap();
    assert_eq!(verify(&node, &[]).0, Some(1));
    client.batch_execute("ALTER DATABASE distdb SET timezone = 'Asia/Tokyo'").unwrap();
    assert_eq!(verify(&node, &[]).0, Some(0));
}

#[test]
fn an_index_is_also_checked_with_the_settings_of_its_build() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let schema = "
        CREATE SCHEMA app;
        SET search_path = app;
        SET timezone = 'Asia/Tokyo';
        SET datestyle = German;
        CREATE TABLE suffix AS SELECT 'a' AS letter;
        CREATE FUNCTION shown(timestamptz) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1::text; END';
        CREATE FUNCTION marked(timestamptz) RETURNS text IMMUTABLE LANGUAGE plpgsql AS
            'BEGIN RETURN shown($1) || (SELECT letter FROM suffix); END';
        CREATE TABLE visit AS SELECT timestamptz '2020-01-02 01:00' AS moment;
        CREATE INDEX ON visit (shown(moment));
        CREATE INDEX by_mark ON visit (marked(moment))";
    client.batch_execute(schema).unwrap();
    let (status, report) = verify(&node, &[]);
    assert_eq!(status, Some(0), "{report}");
    client.batch_execute("UPDATE suffix SET letter = 'b'").unwrap();
    let (status, report) = verify(&node, &[]);
    assert!(status == Some(1) && report.contains("2 faults found"), "{report}");
    client.batch_execute("ALTER FUNCTION shown RENAME TO hidden").unwrap();
    let (status, report) = verify(&node, &[]);
    assert!(status == Some(0) && report.contains("index \"by_mark\" is stale"), "{report}");
}

#[test]
fn a_failed_index_build_names_the_rows_that_prevent_it() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let schema = "
        CREATE TABLE item (id int PRIMARY KEY, gone int, size int, name text);
        ALTER TABLE item DROP gone;
        INSERT INTO item SELECT i, i - 150, repeat('x', (i = 77)::int * 40000) FROM generate_series(1, 300) i;
        CREATE FUNCTION checked(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
            'BEGIN IF $1 = 9 THEN RAISE ''no nines''; END IF; RETURN $1; END';
        CREATE TABLE twin (size int);
        INSERT INTO twin VALUES (1), (1), (2)";
    client.batch_execute(schema).unwrap();
    let mut hint = |statement: &str| {
        let error = client.batch_execute(statement).unwrap_err();
        error.as_db_error().unwrap().hint().unwrap_or_default().to_owned()
    };
    for (statement, row) in [
        ("CREATE INDEX ON item ((100 / size))", "row (id)=(150) "),
        ("CREATE INDEX ON item (name)", "row (id)=(77) "),
        ("CREATE INDEX CONCURRENTLY by_checked ON item (checked(size))", "row (id)=(159) "),
        ("REINDEX INDEX by_checked", "row (id)=(159) "),
    ] {
        let hint = hint(statement);
        assert!(hint.contains(row), "{statement}: {hint}");
    }
    let twins = hint("CREATE UNIQUE INDEX ON twin (size)");
    let ctid = twins.split('\'').nth(1).unwrap();
    client.batch_execute(&format!("DELETE FROM twin WHERE ctid = '{ctid}'")).unwrap();
    client.batch_execute("CREATE UNIQUE INDEX ON twin (size)").unwrap();
    assert_eq!(client.query("SELECT FROM twin", &[]).unwrap().len(), 2);
}

#[test]
fn a_run_without_one_node_of_a_cluster_is_incomplete() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    for statement in [
        "CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int UNIQUE)",
        "INSERT INTO t SELECT i, i FROM generate_series(1, 100) i ON CONFLICT DO NOTHING",
    ] {
        ask(&mut client, |client| client.batch_execute(statement));
    }
    nodes.pop().unwrap().kill();
    ask(&mut client, |client| client.batch_execute("SELECT count(*) FROM t; SELECT count(v) FROM t WHERE v > 0"));
    let (status, report) = verify(&nodes[0], &["--table", "t"]);
    assert!(
        status == Some(3) && report.contains("unchecked: node ") && report.contains("no faults found;"),
        "{report}"
    );
}

#[test]
fn a_generated_record_is_sound_after_its_type_has_got_a_field() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let schema = "
        CREATE TYPE pair AS (x int, y text);
        CREATE TABLE t (k int PRIMARY KEY, one pair GENERATED ALWAYS AS (ROW(k, 'a')::pair) STORED,
            many pair[] GENERATED ALWAYS AS (ARRAY[ROW(k, 'a')::pair]) STORED);
        INSERT INTO t VALUES (1)";
    client.batch_execute(schema).unwrap();
    client.batch_execute("ALTER TYPE pair ADD ATTRIBUTE z int").unwrap();
    let (status, report) = verify(&node, &[]);
    assert_eq!(status, Some(0), "{report}");
}

#[test]
fn a_generated_column_is_no_fault_after_a_change_of_its_type() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    let schema = "
        CREATE FUNCTION third(k int) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT k / 3.0';
        CREATE TABLE t (k int PRIMARY KEY, rewritten int GENERATED ALWAYS AS (third(k)) STORED,
            widened numeric(8, 2) GENERATED ALWAYS AS (k / 3.0) STORED);
        INSERT INTO t VALUES (1);
        ALTER TABLE t ALTER rewritten TYPE float8;
        ALTER TABLE t ALTER widened TYPE numeric";
    client.batch_execute(schema).unwrap();
    let (status, report) = verify(&node, &[]);
    assert_eq!((status, report.matches("after a change of its type").count()), (Some(0), 2), "{report}");

    // A column that was computed again is checked again, also after a change that converts nothing.
    let changes = "
        ALTER TABLE t ALTER rewritten SET EXPRESSION AS (third(k));
        ALTER TABLE t ALTER rewritten TYPE float8;
        CREATE OR REPLACE FUNCTION third(k int) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT 0.0'";
    client.batch_execute(changes).unwrap();
    let (status, report) = verify(&node, &[]);
    assert_eq!(status, Some(1), "{report}");
}
