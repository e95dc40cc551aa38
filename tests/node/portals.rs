//! Other statements run between two Execute messages of a portal, as between two fetches from a cursor.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node, message, startup},
    locks::code,
    pipelines::{ask, parse, statement, sync},
};
use postgres::{Client, Portal, Transaction};

const SETUP: &str = "CREATE TABLE doc (id int PRIMARY KEY, tenant int); CREATE SEQUENCE s; CREATE ROLE app; \
    INSERT INTO doc SELECT g, 1 + g / 5 FROM generate_series(1, 8) g; GRANT ALL ON doc TO app; \
    ALTER TABLE doc ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON doc USING (tenant = current_setting('app.t')::int)";

/// The first column of the next rows, or the SQLSTATE.
fn fetch(transaction: &mut Transaction<'_>, portal: &Portal, rows: i32) -> String {
    match transaction.query_portal(portal, rows) {
        Ok(rows) => Vec::from_iter(rows.iter().map(|row| row.get::<_, i32>(0).to_string())).join(" "),
        Err(error) => code(&error).to_string(),
    }
}

/// Fetches so many rows, runs a statement, and fetches the rest.
fn interrupted(client: &mut Client, (before, query): (&str, &str), rows: i32, between: &str) -> String {
    let mut transaction = client.transaction().unwrap();
    transaction.batch_execute(before).unwrap();
    let portal = transaction.bind(query, &[]).unwrap();
    let first = if rows > 0 { fetch(&mut transaction, &portal, rows) } else { String::new() };
    transaction.batch_execute(between).unwrap();
    format!("{first}|{}", fetch(&mut transaction, &portal, 0))
}

fn check(node: &Node) {
    let client = &mut node.connect();
    client.batch_execute(SETUP).unwrap();
    for (query, expected) in [
        ("SELECT id FROM doc WHERE id < 5 ORDER BY id FOR UPDATE", "1|3 4"),
        ("SELECT id FROM doc ORDER BY id LIMIT 3 FOR UPDATE", "1|3 4"),
        ("SELECT id FROM doc ORDER BY id LIMIT 3 FOR UPDATE SKIP LOCKED", "1|3 4"),
        ("SELECT id FROM doc WHERE id < 5 ORDER BY id", "1|2 3 4"),
    ] {
        assert_eq!(interrupted(client, ("", query), 1, "DELETE FROM doc WHERE id = 2"), expected, "{query}");
    }
    let (tenant, all) = ("SET LOCAL ROLE app; SET LOCAL app.t = 1", "SELECT id FROM doc ORDER BY id");
    for (query, rows, between, expected) in [
        (all, 0, "SET LOCAL app.t = 2", "|55000"),
        (all, 1, "SET LOCAL app.t = 2", "1|55000"),
        (all, 1, "SET LOCAL app.t = 1; SET LOCAL app.other = 2", "1|2 3 4"),
        ("SELECT id FROM doc WHERE id = 1", 0, "SET LOCAL app.t = 2", "|55000"),
        ("SELECT id FROM doc ORDER BY id FOR UPDATE", 1, "SET LOCAL app.t = 2", "1|55000"),
    ] {
        assert_eq!(interrupted(client, (tenant, query), rows, between), expected, "{query}: {between}");
    }
    let draws = "SELECT nextval('s')::int FROM generate_series(1, 4)";
    assert_eq!(interrupted(client, ("", draws), 2, "SELECT setval('s', 10 * currval('s'))"), "1 2|21 22");

    // A portal that is bound outside a transaction begins with its first Execute.
    let mut socket = node.socket();
    ask(&mut socket, &[startup(), message(b'Q', b"SET ROLE app; SET app.t = 1\0")], 2);
    let execute = || message(b'E', b"p\0\0\0\0\x01");
    for query in [all, "SELECT id FROM doc WHERE id IN (1, 2) ORDER BY id"] {
        let bind = message(b'B', b"p\0\0\0\0\0\0\0\0");
        let messages = [parse("", query), bind, execute(), statement("SET LOCAL app.t = 2"), execute(), sync()];
        assert_eq!(ask(&mut socket, &messages, 1), "1 (SET) 55000", "{query}");
    }
    // The reads of a pipeline do not run ahead of a change.
    let (first, change) = ("SELECT min(id) FROM doc", "SELECT set_config('app.t', '2', true)");
    let messages = [statement(first), statement(change), statement(first), sync()];
    assert_eq!(ask(&mut socket, &messages, 1), "1 2 5");
}

#[test]
fn a_portal_follows_the_statements_between_its_fetches_on_one_node() {
    check(&Folder::new().start());
}

#[test]
fn a_portal_follows_the_statements_between_its_fetches_in_a_cluster() {
    let plan = Plan::new();
    check(&start_all(&plan)[0]);
}
