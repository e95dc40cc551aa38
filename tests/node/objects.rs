//! Catalog objects where one session is not enough: temporary tables, crashes and backups.

use crate::{
    backup::{done, text},
    cluster::{self, Plan, ask},
    harness::{Folder, Node},
};
use postgres::{Client, SimpleQueryMessage};
use std::{
    thread,
    time::{Duration, Instant},
};

const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('sad', 'happy');
    CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * $1';
    CREATE TABLE diary (id serial PRIMARY KEY, feels mood DEFAULT 'happy', stars int CHECK (twice(stars) <= 10));
    CREATE TABLE notes (entry int REFERENCES diary ON DELETE CASCADE);
    CREATE VIEW good AS SELECT id, stars FROM diary WHERE feels = 'happy';
    INSERT INTO good (stars) VALUES (1), (2);
    INSERT INTO notes VALUES (1), (2);
    CREATE MATERIALIZED VIEW total AS SELECT sum(stars) AS stars FROM good;
    CREATE UNIQUE INDEX ON total (stars);
    COMMENT ON COLUMN total.stars IS 'all of them';
    ALTER TABLE diary RENAME COLUMN stars TO rating";
const TEMPORARY_TABLES: &str = "SELECT count(*) FROM pg_class WHERE relname = 'scratch'";

/// The first value of the last row, or the SQLSTATE.
pub fn value(client: &mut Client, sql: &str) -> String {
    let messages = match client.simple_query(sql) {
        Ok(messages) => messages,
        Err(error) => return error.code().unwrap_or_else(|| panic!("{sql}: {error}")).code().to_owned(),
    };
    let last = messages.iter().rev().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    last.unwrap_or_default().to_owned()
}

fn wait_for(client: &mut Client, sql: &str, expected: &str) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while value(client, sql) != expected {
        assert!(Instant::now() < deadline, "{sql} never gave {expected}");
        thread::sleep(Duration::from_millis(100));
    }
}

/// The objects of [`SCHEMA`] work, and so do their dependencies.
fn check_schema(node: &Node) {
    let client = &mut node.connect();
    assert_eq!(value(client, "INSERT INTO good (stars) VALUES (3) RETURNING id > 2"), "t");
    assert_eq!(value(client, "INSERT INTO good (stars) VALUES (6)"), "23514");
    assert_eq!(value(client, "SELECT stars FROM total WHERE stars = 3"), "3");
    assert_eq!(value(client, "REFRESH MATERIALIZED VIEW total; SELECT stars FROM total"), "6");
    assert_eq!(value(client, "SELECT col_description('total'::regclass, 1)"), "all of them");
    assert_eq!(value(client, "DELETE FROM good WHERE id = 1; SELECT count(*) FROM notes"), "1");
    for refused in ["DROP VIEW good", "DROP FUNCTION twice", "DROP TYPE mood", "DROP SEQUENCE diary_id_seq"] {
        assert_eq!(value(client, refused), "2BP01", "{refused}");
    }
}

#[test]
fn objects_outlast_a_crash_and_a_backup_but_temporary_ones_do_not() {
    let (plan, folder) = (Plan::new(), Folder::new());
    let mut nodes = cluster::start_all(&plan);
    let mut clients: Vec<Client> = nodes.iter().map(Node::connect).collect();
    ask(&mut clients[0], |client| client.batch_execute(SCHEMA));
    for (number, client) in clients.iter_mut().enumerate() {
        let create = format!("CREATE TEMP TABLE scratch AS SELECT {number} AS n; SELECT n FROM scratch");
        assert_eq!(value(client, &create), number.to_string());
    }
    let schema = value(&mut clients[1], "SELECT pg_my_temp_schema()::regnamespace");
    assert_eq!(value(&mut clients[0], &format!("SELECT n FROM {schema}.scratch")), "42P01");
    assert_eq!(value(&mut nodes[0].connect(), "SELECT n FROM scratch"), "42P01");

    let place = folder.path().join("backups");
    done(&["backup", text(&place), "--http-port", &nodes[0].http_port.to_string()]);
    let data = folder.path().join("restored");
    done(&["restore", text(&place), "--data-dir", text(&data)]);
    let restored = Node::start(data, &[]).unwrap_or_else(|log| panic!("{log}"));
    assert_eq!(value(&mut restored.connect(), TEMPORARY_TABLES), "0");
    check_schema(&restored);

    // Neither waits for the other's transaction.
    for client in &mut clients[..2] {
        assert_eq!(value(client, "BEGIN; SET LOCAL lock_timeout = '30s'; SELECT count(*) FROM diary"), "2");
        assert_eq!(value(client, "CREATE TEMP TABLE brief AS SELECT * FROM diary; SELECT count(*) FROM brief"), "2");
    }
    for client in &mut clients[..2] {
        assert_eq!(value(client, "ROLLBACK; SELECT * FROM brief"), "42P01");
    }
    clients[0].execute("CREATE TABLE chosen AS SELECT id FROM diary WHERE id = $1", &[&2]).unwrap();
    assert_eq!(value(&mut clients[1], "SELECT id FROM chosen"), "2");

    // A new constraint of a domain is checked against rows that the transaction's snapshot lacks.
    assert_eq!(value(&mut clients[0], "CREATE DOMAIN amount AS int; CREATE TABLE amounts (n amount)"), "");
    assert_eq!(value(&mut clients[0], "BEGIN; SELECT count(*) FROM amounts"), "0");
    assert_eq!(value(&mut clients[1], "INSERT INTO amounts VALUES (-1)"), "");
    assert_eq!(value(&mut clients[0], "ALTER DOMAIN amount SET NOT NULL; SELECT count(*) FROM chosen"), "1");
    assert_eq!(value(&mut clients[0], "ALTER DOMAIN amount ADD CHECK (VALUE > 0)"), "23514");
    assert_eq!(value(&mut clients[0], "ROLLBACK"), "");

    assert_eq!(value(&mut clients[0], TEMPORARY_TABLES), "1");
    drop(clients.remove(1));
    nodes.pop().unwrap().kill();
    nodes.push(plan.start(2).join().unwrap());
    wait_for(&mut clients[0], "SELECT n FROM scratch", "0");
    assert_eq!(value(&mut nodes[2].connect(), TEMPORARY_TABLES), "0");
    check_schema(&nodes[2]);
}
