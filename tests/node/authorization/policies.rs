//! Row-level security and column privileges on the paths that the SQL tests cannot take.

use super::callers::{PASSWORD, basic, connect, start_cluster, start_single};
use crate::{cluster::Plan, harness::Node, key_value, partitions::rows, repair::metric, sql::state};
use distdb::{
    RowScan,
    client::{Driver, DriverOptions},
};
use postgres::Client;
use serde_json::json;
use std::io::{Read, Write};

const SETUP: &str = "
    CREATE TABLE notes (id text PRIMARY KEY, author text DEFAULT current_user, body text);
    INSERT INTO notes VALUES ('mine', 'writer', 'shown'), ('theirs', 'reader', 'hidden');
    GRANT ALL ON notes TO writer; GRANT SELECT (id), INSERT (id) ON notes TO reader;
    ALTER TABLE notes ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON notes USING (author = current_user)";

/// The data, or the SQLSTATE.
fn copy_out(client: &mut Client, what: &str) -> String {
    let mut text = String::new();
    match client.copy_out(&format!("COPY {what} TO STDOUT")) {
        Ok(mut reader) => drop(reader.read_to_string(&mut text).unwrap()),
        Err(error) => text.push_str(error.code().unwrap().code()),
    }
    text
}

fn check_copy(administrator: &mut Client, node: &Node) {
    let (mut writer, mut reader) =
        (connect(node, "writer", "writes").unwrap(), connect(node, "reader", "reads").unwrap());
    assert_eq!(copy_out(administrator, "notes").lines().count(), 2);
    assert_eq!(copy_out(&mut writer, "notes"), "mine\twriter\tshown\n");
    assert_eq!(copy_out(&mut writer, "(SELECT body FROM notes)"), "shown\n");
    assert_eq!(copy_out(&mut reader, "notes (id)"), "theirs\n");
    assert_eq!(copy_out(&mut reader, "notes"), "42501");
    assert_eq!(state(&mut writer, "COPY notes FROM STDIN"), "0A000");
    writer.batch_execute("SET row_security = off").unwrap();
    assert_eq!(copy_out(&mut writer, "notes"), "42501");

    administrator.batch_execute("ALTER ROLE reader BYPASSRLS").unwrap();
    assert_eq!(state(&mut reader, "COPY notes (id, body) FROM STDIN"), "42501");
    let mut input = reader.copy_in("COPY notes (id) FROM STDIN").unwrap();
    input.write_all(b"copied\n").unwrap();
    assert_eq!(input.finish().unwrap(), 1);
    assert_eq!(copy_out(&mut reader, "notes (id)").lines().count(), 3);
}

fn check_row_calls(administrator: &mut Client, plan: &Plan, node: &Node) {
    let options = DriverOptions::load(&format!("127.0.0.1:{}", plan.ports[0]), plan.certs(), "app").unwrap();
    let driver = Driver::connect(options.with_password("writer", "writes")).unwrap();
    let notes = driver.client("").table("notes");
    assert!(notes.get(&["mine".into()]).unwrap().is_some());
    assert!(notes.get(&["theirs".into()]).unwrap().is_none());
    assert_eq!(notes.scan(&RowScan::first(9)).unwrap().rows.len(), 1);
    assert!(!notes.delete(&["theirs".into()]).unwrap());
    for (id, author, outcome) in [("theirs", "writer", "42501"), ("new", "reader", "42501"), ("new", "writer", "ok")] {
        assert_eq!(key_value::state(notes.put(&[id.into()], &[("author", author.into())])), outcome, "{id} {author}");
    }

    let mut api = basic(node, "writer", "writes");
    assert_eq!(["mine", "theirs"].map(|id| api.get(&format!("/data/records/{id}?table=notes")).0), [200, 404]);
    let listed = api.get("/data/records?table=notes").1.to_string();
    assert!(listed.contains("shown") && !listed.contains("hidden"), "{listed}");
    let (status, answer) = api.call("PUT", "/data/records/theirs?table=notes", json!({ "value": { "body": "x" } }));
    assert!(status == 403 && !answer.to_string().contains("hidden"), "{answer}");
    assert_eq!(basic(node, "reader", "reads").get("/data/records/theirs?table=notes").0, 403);
    assert_eq!(rows(administrator, "SELECT author, body FROM notes WHERE id = 'theirs'"), ["reader|hidden"]);
}

fn check_row_calls_by_columns(administrator: &mut Client, node: &Node) {
    let mut api = basic(node, "reader", "reads");
    let path = "/data/records/theirs?table=notes";
    administrator.batch_execute("GRANT SELECT (author, body) ON notes TO reader").unwrap();
    assert_eq!(api.get(path).0, 200);
    assert_eq!(api.call("PUT", path, json!({ "value": { "body": "x" } })).0, 403);
    administrator.batch_execute("GRANT UPDATE (body) ON notes TO reader").unwrap();
    assert_eq!(api.call("PUT", path, json!({ "value": { "author": "writer" } })).0, 403);
    assert_eq!(api.call("PUT", path, json!({ "value": { "body": "x" } })).0, 200);
    assert_eq!(api.call("PUT", "/data/records/other?table=notes", json!({ "value": { "body": "x" } })).0, 403);
    assert_eq!(rows(administrator, "SELECT id, author FROM notes WHERE body = 'x'"), ["theirs|reader"]);
}

/// The statement is prepared on another connection than the one that changes the policies.
fn check_open_session(administrator: &mut Client, node: &Node) {
    let mut writer = connect(node, "writer", "writes").unwrap();
    let read = writer.prepare("SELECT body FROM notes WHERE id = $1").unwrap();
    for (change, count) in [
        ("ALTER TABLE notes DISABLE ROW LEVEL SECURITY", 1),
        ("ALTER TABLE notes ENABLE ROW LEVEL SECURITY", 0),
        ("CREATE POLICY staff ON notes TO outsider USING (true)", 0),
        ("GRANT outsider TO writer", 1),
        ("ALTER POLICY staff ON notes USING (false)", 0),
        ("ALTER ROLE writer BYPASSRLS", 1),
        ("ALTER ROLE writer NOBYPASSRLS", 0),
    ] {
        administrator.batch_execute(change).unwrap();
        assert_eq!(writer.query(&read, &[&"theirs"]).unwrap().len(), count, "{change}");
    }
}

fn check_all(plan: &Plan, nodes: &[Node]) {
    let (mut administrator, node) = (connect(&nodes[0], "distdb", PASSWORD).unwrap(), nodes.last().unwrap());
    administrator.batch_execute(SETUP).unwrap();
    check_copy(&mut administrator, node);
    check_row_calls(&mut administrator, plan, node);
    check_row_calls_by_columns(&mut administrator, node);
    check_open_session(&mut administrator, node);
}

#[test]
fn on_one_node() {
    let plan = Plan::new();
    check_all(&plan, &[start_single(&plan)]);
}

#[test]
fn on_three_nodes() {
    let mut plan = Plan::new();
    let nodes = start_cluster(&mut plan);
    check_all(&plan, &nodes);
}

#[test]
fn keys_and_indexes_serve_leakproof_conditions() {
    let plan = Plan::new();
    let node = plan.folder.start();
    let mut client = node.connect();
    let setup = "CREATE TABLE t (id int PRIMARY KEY, tenant int, n int); CREATE INDEX ON t (n); CREATE INDEX ON t (tenant);
        INSERT INTO t SELECT g, g % 2, g FROM generate_series(1, 2000) g; CREATE ROLE ann; GRANT ALL ON t TO ann;
        ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (tenant = current_setting('app.tenant')::int)";
    for script in [setup, "ANALYZE t", "SET ROLE ann; SET app.tenant = 1"] {
        client.batch_execute(script).unwrap();
    }
    let mut scanned = |query: &str| {
        let before = metric(&node, "scanned_rows_total");
        assert_eq!(rows(&mut client, query), ["7"], "{query}");
        metric(&node, "scanned_rows_total") - before
    };
    for query in [
        "SELECT n FROM t WHERE id = 7",
        "SELECT id FROM t WHERE n = 7 AND 1 / tenant = 1",
        "SELECT id FROM t WHERE n IN (7, 8)",
        "SELECT b.n FROM t a JOIN t b ON b.id = a.n WHERE a.id = 7",
        "UPDATE t SET n = 7 WHERE id = 7 RETURNING n",
    ] {
        assert!(scanned(query) < 20, "{query}");
    }
    assert!(scanned("SELECT id FROM t WHERE n + 0 = 7") >= 1000, "the control");
}
