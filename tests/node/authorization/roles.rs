//! Roles across sessions, nodes and restarts, and what the audit log says about them. `tests/sql/roles.slt` has the statements.

use crate::{
    cluster::{NODES, PATIENCE, Plan},
    harness::{Folder, Node},
};
use postgres::{Client, NoTls};
use serde_json::Value;
use std::{
    thread,
    time::{Duration, Instant},
};

fn password(user: &str) -> String {
    format!("secret-of-{user}")
}

pub fn log_in(node: &Node, user: &str) -> Result<Client, postgres::Error> {
    log_in_with(node, user, &password(user))
}

fn log_in_with(node: &Node, user: &str, password: &str) -> Result<Client, postgres::Error> {
    Client::connect(
        &format!("host=127.0.0.1 port={} dbname=distdb user={user} password={password}", node.pg_port),
        NoTls,
    )
}

/// Turns authentication on and creates users. Gives a session of the administrator.
pub fn require_passwords(node: &Node, users: &[&str]) -> Client {
    node.connect().batch_execute(&format!("ALTER ROLE distdb PASSWORD '{}'", password("distdb"))).unwrap();
    let mut administrator = log_in(node, "distdb").unwrap();
    for user in users {
        administrator.batch_execute(&format!("CREATE USER {user} PASSWORD '{}'", password(user))).unwrap();
    }
    administrator
}

/// "ok", or the SQLSTATE.
pub fn state_of<T>(outcome: Result<T, postgres::Error>) -> String {
    match outcome {
        Ok(_) => "ok".into(),
        Err(error) => error.code().map_or_else(|| format!("{error:?}"), |state| state.code().into()),
    }
}

#[track_caller]
fn expect(client: &mut Client, text: &str, state: &str) {
    assert_eq!(state_of(client.batch_execute(text)), state, "{text}");
}

fn count(client: &mut Client, from: &str) -> i64 {
    client.query_one(&format!("SELECT count(*) FROM {from}"), &[]).unwrap().get(0)
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "{what}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// The administrator works on one node, and the user on another.
fn changes_reach_open_sessions(administrator: &mut Client, node: &Node) {
    let create = "CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL); INSERT INTO t VALUES (1, 2)";
    expect(administrator, create, "ok");
    let mut ann = log_in(node, "ann").unwrap();
    let read = ann.prepare("SELECT a FROM t WHERE id = $1").unwrap();
    let reads = |ann: &mut Client| state_of(ann.query_one(&read, &[&1]));
    for (change, state) in [
        ("SELECT 1", "42501"),
        ("GRANT SELECT ON t TO ann", "ok"),
        ("REVOKE SELECT ON t FROM ann", "42501"),
        ("BEGIN; GRANT SELECT ON t TO ann; ROLLBACK", "42501"),
        ("GRANT SELECT ON t TO ann", "ok"),
        ("ALTER TABLE t RENAME TO u; ALTER TABLE u RENAME TO t; TRUNCATE t; INSERT INTO t VALUES (1, 2)", "ok"),
        (&format!("DROP TABLE t; {create}"), "42501"),
        ("CREATE ROLE staff; GRANT SELECT ON t TO staff; GRANT staff TO ann", "ok"),
        ("REVOKE USAGE ON SCHEMA public FROM PUBLIC", "42P01"),
        ("GRANT USAGE ON SCHEMA public TO PUBLIC; ALTER ROLE ann NOINHERIT", "42501"),
    ] {
        expect(administrator, change, "ok");
        assert_eq!(reads(&mut ann), state, "after {change}");
    }
    for (change, state) in [("SET ROLE staff", "ok"), ("RESET ROLE", "42501"), ("SET ROLE staff; RESET ALL", "ok")] {
        expect(&mut ann, change, "ok");
        assert_eq!(reads(&mut ann), state, "after {change}");
    }

    // A cursor was checked when it was declared; the next statement of the transaction is checked anew.
    expect(&mut ann, "BEGIN; DECLARE c CURSOR FOR SELECT * FROM t", "ok");
    expect(administrator, "REVOKE SELECT ON t FROM staff", "ok");
    expect(&mut ann, "FETCH c", "ok");
    assert_eq!(reads(&mut ann), "42501");
    expect(&mut ann, "ROLLBACK", "ok");

    expect(administrator, "GRANT SELECT ON t TO PUBLIC; REVOKE staff FROM ann", "ok");
    assert_eq!(reads(&mut ann), "42501", "the session is still set to a role that was revoked");
    expect(&mut ann, "RESET ROLE", "ok");
    assert_eq!(reads(&mut ann), "ok");
    expect(&mut ann, "BEGIN; DECLARE c CURSOR FOR SELECT * FROM t", "ok");
    expect(administrator, &format!("DROP ROLE ann; CREATE USER ann PASSWORD '{}'", password("ann")), "ok");
    expect(&mut ann, "FETCH c", "42501");
    expect(&mut ann, "ROLLBACK", "ok");
    assert_eq!(reads(&mut ann), "42501", "a new role of the same name is another one");
    expect(&mut ann, "SET ROLE ann", "42501");
    expect(administrator, "REVOKE SELECT ON t FROM PUBLIC", "ok");
}

fn values_stay_hidden(administrator: &mut Client, node: &Node) {
    let setup = "INSERT INTO t SELECT g, 7654321 FROM generate_series(2, 50) g; ANALYZE t; GRANT UPDATE ON t TO ann";
    expect(administrator, setup, "ok");
    let mut ann = log_in(node, "ann").unwrap();
    let revealing = ["pg_stats WHERE tablename = 't'", "system.partitions WHERE table_name = 't'"];
    assert_eq!(revealing.map(|from| count(&mut ann, from)), [0, 0]);
    let detail = |client: &mut Client, text: &str| {
        client.batch_execute(text).unwrap_err().as_db_error().unwrap().detail().map(str::to_owned)
    };
    for text in ["UPDATE t SET a = NULL", "UPDATE t SET id = 1", "EXPLAIN ANALYZE UPDATE t SET a = NULL"] {
        assert_eq!(detail(&mut ann, text), None, "{text}");
        assert!(detail(administrator, text).is_some(), "{text}");
    }
    let setup = "CREATE TABLE keyed (id int PRIMARY KEY, u int UNIQUE, d int UNIQUE DEFERRABLE INITIALLY DEFERRED);
        INSERT INTO keyed VALUES (1, 1, 1), (2, 2, 2); GRANT INSERT, UPDATE ON keyed TO ann";
    expect(administrator, setup, "ok");
    for text in [
        "INSERT INTO keyed VALUES (1, 3, 3)",
        "INSERT INTO keyed SELECT g, 1, g FROM generate_series(3, 40) g",
        "UPDATE keyed SET u = 7",
        "UPDATE keyed SET d = 7",
        "WITH w AS (UPDATE keyed SET id = 1) SELECT 1",
        "DO $$ DECLARE seen text; BEGIN UPDATE keyed SET u = 7; EXCEPTION WHEN unique_violation THEN
            GET STACKED DIAGNOSTICS seen = PG_EXCEPTION_DETAIL; RAISE unique_violation USING DETAIL = seen; END $$",
    ] {
        expect(&mut ann, text, "23505");
        assert_eq!(detail(&mut ann, text).unwrap_or_default(), "", "{text}");
        assert!(detail(administrator, text).is_some_and(|detail| detail.starts_with("Key (")), "{text}");
    }
    expect(administrator, "DROP TABLE keyed", "ok");
    expect(administrator, "GRANT SELECT ON t TO ann", "ok");
    assert!(revealing.iter().all(|from| count(&mut ann, from) > 0));
}

fn attributes_hold_at_login(administrator: &mut Client, node: &Node) {
    for (change, state) in [
        ("ALTER ROLE bob NOLOGIN", "28000"),
        ("ALTER ROLE bob LOGIN VALID UNTIL '2001-01-01'", "28P01"),
        ("ALTER ROLE bob VALID UNTIL 'infinity' CONNECTION LIMIT 0", "53300"),
        ("ALTER ROLE bob CONNECTION LIMIT -1; REVOKE CONNECT ON DATABASE distdb FROM PUBLIC", "42501"),
        ("GRANT CONNECT ON DATABASE distdb TO PUBLIC", "ok"),
    ] {
        expect(administrator, change, "ok");
        assert_eq!(state_of(log_in(node, "bob")), state, "after {change}");
    }
    let verifier = postgres_protocol::password::scram_sha_256(b"secret-of-psql");
    expect(administrator, &format!("ALTER ROLE bob PASSWORD '{verifier}' CONNECTION LIMIT 1"), "ok");
    let mut bob = None;
    eventually("the earlier session ends", || {
        bob = log_in_with(node, "bob", "secret-of-psql").ok();
        bob.is_some()
    });
    assert_eq!(state_of(log_in_with(node, "bob", "secret-of-psql")), "53300");

    let mut ann = log_in(node, "ann").unwrap();
    let id: i32 = bob.as_mut().unwrap().query_one("SELECT pg_backend_pid()", &[]).unwrap().get(0);
    expect(&mut ann, &format!("SELECT pg_terminate_backend({id})"), "42501");
    expect(administrator, "GRANT pg_signal_backend TO ann", "ok");
    expect(&mut ann, &format!("SELECT pg_terminate_backend({id})"), "ok");
    for change in ["PASSWORD NULL", "PASSWORD ''", "NOLOGIN", "NOSUPERUSER", "VALID UNTIL '2999-01-01'"] {
        expect(administrator, &format!("ALTER ROLE distdb {change}"), "55000");
    }
}

const CODE_WITH_PASSWORDS: [&str; 6] = [
    "CREATE FUNCTION rotate() RETURNS void LANGUAGE sql AS $$ALTER USER bob PASSWORD 'secret'$$; SELECT rotate()",
    "CREATE PROCEDURE renew(word text = 'secret') LANGUAGE plpgsql \
     AS 'BEGIN EXECUTE format(''ALTER USER bob PASSWORD %L'', word); END'; CALL renew()",
    "DO $$ BEGIN ALTER USER bob PASSWORD 'secret'; END $$",
    "DO $$ BEGIN EXECUTE 'CREATE TABLE made (a int); ALTER USER bob PASSWORD ''secret'''; END $$",
    "DO $$ BEGIN CREATE PROCEDURE nested() LANGUAGE sql AS $b$ALTER USER bob PASSWORD 'secret'$b$; END $$",
    "ALTER USER bob SET app.password TO 'secret'",
];

#[test]
fn roles_hold_on_one_node_and_are_audited() {
    let folder = Folder::new();
    let node = folder.start();
    node.connect().batch_execute("CREATE TABLE before (a int)").unwrap();
    let path = folder.path().join("data/audit.log");
    assert!(!path.exists());
    let mut administrator = require_passwords(&node, &["ann", "bob"]);
    changes_reach_open_sessions(&mut administrator, &node);
    values_stay_hidden(&mut administrator, &node);
    attributes_hold_at_login(&mut administrator, &node);
    expect(
        &mut administrator,
        "BEGIN; SAVEPOINT s; CREATE ROLE undone; ROLLBACK TO s; CREATE ROLE \"two\nlines\"; COMMIT",
        "ok",
    );
    for text in ["ALTER ROLE bob PASSWORD secret_unquoted", "ALTER ROLE bob PASSWORD 'secret-unterminated"] {
        let error = administrator.batch_execute(text).unwrap_err();
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
    for text in CODE_WITH_PASSWORDS {
        expect(&mut administrator, text, "ok");
    }
    drop(administrator);
    let (_, log) = node.terminate();

    let text = std::fs::read_to_string(&path).unwrap();
    assert!(["secret", "SCRAM-SHA-256$", "undone"].iter().all(|it| !text.contains(it) && !log.contains(it)), "{text}");
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (event, user, detail) in [
        ("login", "ann", ""),
        ("login_failed", "bob", "the password has expired"),
        ("denied", "ann", "permission denied for table t"),
        ("ddl", "distdb", "CREATE USER ann PASSWORD '********'"),
        ("ddl", "distdb", "CREATE ROLE \"two\nlines\""),
        ("ddl", "distdb", "DROP TABLE t"),
        ("ddl", "distdb", "CREATE FUNCTION rotate() RETURNS void LANGUAGE sql AS '********'"),
        ("grant", "distdb", "REVOKE staff FROM ann"),
    ] {
        let is_it = |line: &Value| {
            line["event"] == event && line["user"] == user && line["detail"].as_str().unwrap_or("") == detail
        };
        assert!(lines.iter().any(is_it), "no {event} of {user} with {detail:?} in\n{text}");
    }

    let node = folder.start();
    let mut ann = log_in(&node, "ann").unwrap();
    assert_eq!(count(&mut ann, "t"), 50);
    expect(&mut ann, "SELECT * FROM before", "42501");
}

#[test]
fn roles_hold_in_a_cluster() {
    let plan = Plan::new();
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    let mut administrator = require_passwords(&nodes[0], &["ann", "bob"]);
    changes_reach_open_sessions(&mut administrator, &nodes[1]);
    values_stay_hidden(&mut administrator, &nodes[2]);
    attributes_hold_at_login(&mut administrator, &nodes[1]);
    let mut ann = log_in(&nodes[1], "ann").unwrap();
    let on_other_nodes = "t WHERE has_table_privilege('t', 'select') AND NOT has_table_privilege('t', 'delete') \
        AND pg_get_userbyid((id / id * 10)::oid) = 'distdb' AND session_user = 'ann'";
    assert_eq!(count(&mut ann, on_other_nodes), 50);

    // A node that was down has the change when it serves again.
    nodes.pop().unwrap().kill();
    eventually("the REVOKE", || administrator.batch_execute("REVOKE SELECT ON t FROM ann").is_ok());
    let node = plan.start(NODES - 1).join().unwrap();
    expect(&mut log_in(&node, "ann").unwrap(), "SELECT a FROM t WHERE id = 1", "42501");
}
