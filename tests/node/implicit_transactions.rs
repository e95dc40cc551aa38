//! Statements before one Sync, or in one simple query, are one transaction, whatever shortcuts each would take by itself.

use crate::{
    api::Api,
    cluster::{Plan, start_all},
    harness::{Folder, Node, message, startup},
    pipelines::{ask, parse, run, statement, sync},
};
use serde_json::json;
use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
};

fn connect(node: &Node) -> TcpStream {
    let mut socket = node.socket();
    ask(&mut socket, &[startup()], 1);
    socket
}

fn query(socket: &mut TcpStream, text: &str) -> String {
    ask(socket, &[message(b'Q', format!("{text}\0").as_bytes())], 1)
}

/// Sends the statements with one Sync behind them.
fn pipeline(socket: &mut TcpStream, texts: &[&str]) -> String {
    ask(socket, &[texts.iter().flat_map(|text| statement(text)).collect(), sync()], 1)
}

/// Sends one statement without a Sync, and waits for its end.
fn run_without_sync(socket: &mut TcpStream, messages: Vec<u8>) {
    socket.write_all(&[messages, message(b'H', b"")].concat()).unwrap();
    let mut header = [0; 5];
    while header[0] != b'C' {
        socket.read_exact(&mut header).unwrap();
        let mut body = vec![0; u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4];
        socket.read_exact(&mut body).unwrap();
        assert_ne!(header[0], b'E', "{}", String::from_utf8_lossy(&body));
    }
}

/// A client that does not know its statement to be a COPY sends a Sync before the data, which ends nothing.
fn check_copy(node: &Node) {
    let socket = &mut connect(node);
    query(socket, "CREATE TABLE copied (id INT PRIMARY KEY)");
    let copy = || [statement("COPY copied FROM STDIN"), sync(), message(b'd', b"1\n"), message(b'c', b"")].concat();
    assert_eq!(ask(socket, &[copy(), statement("SELECT 1 / (random() * 0)::int"), sync()], 1), "(COPY 1) 22012");
    assert_eq!(query(socket, "SELECT count(*) FROM copied"), "0");
    assert_eq!(ask(socket, &[copy(), sync()], 1), "(COPY 1)");
    assert_eq!(query(&mut connect(node), "TABLE copied"), "1");
}

/// Each change, a query that shows it, and that query's answer.
const PENDING_WORK: [(&str, &str, &str); 15] = [
    ("CREATE VIEW v AS SELECT 1", "TABLE v", "1"),
    ("CREATE OR REPLACE VIEW v AS SELECT 2", "TABLE v", "2"),
    ("DROP VIEW v", "TABLE v", "42P01"),
    ("CREATE ROLE made LOGIN", "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'made'", "t"),
    ("ALTER ROLE made NOLOGIN", "SELECT rolcanlogin FROM pg_roles WHERE rolname = 'made'", "f"),
    ("ALTER ROLE made SET lock_timeout = 5", "SELECT count(*) FROM pg_db_role_setting", "1"),
    ("REVOKE SELECT ON m FROM guest", "SELECT has_table_privilege('guest', 'm', 'SELECT')", "f"),
    ("ALTER TABLE m OWNER TO made", "SELECT tableowner FROM pg_tables WHERE tablename = 'm'", "made"),
    ("CREATE SCHEMA s", "SELECT count(*) FROM pg_namespace WHERE nspname = 's'", "1"),
    ("CREATE OR REPLACE FUNCTION f() RETURNS INT LANGUAGE sql AS 'SELECT 7'", "SELECT f()", "7"),
    ("ALTER TYPE mood ADD VALUE 'calm'", "SELECT 'calm'::mood", "calm"),
    ("ALTER DOMAIN amount ADD CHECK (VALUE > 0)", "SELECT 0::amount", "23514"),
    ("DECLARE c CURSOR WITH HOLD FOR SELECT 5", "FETCH c", "5 (FETCH 1)"),
    ("CREATE TEMP VIEW own AS SELECT 3", "TABLE own", "3"),
    ("LISTEN news", "SELECT pg_listening_channels()", "news"),
];

fn check_commits(node: &Node) {
    let setup = "CREATE TABLE log (id INT PRIMARY KEY); CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN amount AS INT; \
        CREATE TABLE m (id INT PRIMARY KEY, mood mood); CREATE ROLE guest; GRANT SELECT ON m TO guest; \
        CREATE TABLE e (id INT PRIMARY KEY, name TEXT); CREATE INDEX ON e (lower(name)); INSERT INTO e VALUES (1, 'a')";
    node.connect().batch_execute(setup).unwrap();
    let socket = &mut connect(node);
    for (id, (change, probe, expected)) in PENDING_WORK.into_iter().enumerate() {
        let answer = pipeline(socket, &[change, &format!("INSERT INTO log VALUES ({id})")]);
        assert!(answer.ends_with("(INSERT 0 1)"), "{change}: {answer}");
        assert_eq!(query(socket, probe), expected, "{change}");
    }
    assert_eq!(query(socket, "SELECT count(*) FROM log"), PENDING_WORK.len().to_string());

    let socket = &mut connect(node);
    let endings = [
        "INSERT INTO log VALUES (100), (101), (102)",
        "UPDATE e SET name = 'b' WHERE id = 1",
        "DELETE FROM e WHERE id = 1",
    ];
    for (number, last) in endings.into_iter().enumerate() {
        pipeline(socket, &[&format!("CREATE VIEW v{number} AS SELECT 1"), last]);
        assert_eq!(query(socket, &format!("TABLE v{number}")), "1", "{last}");
    }
    assert_eq!(pipeline(socket, &["CREATE VIEW v AS SELECT 1", "INSERT INTO log VALUES (0)"]), "(CREATE VIEW) 23505");
    assert_eq!(query(socket, "TABLE v"), "42P01");

    pipeline(socket, &["ALTER TYPE mood ADD VALUE 'glad'", "INSERT INTO m VALUES (1, 'glad')"]);
    query(socket, "ALTER TYPE mood ADD VALUE 'angry'");
    assert_eq!(query(socket, "SELECT mood FROM m"), "glad");
}

/// The schema change comes from within the only statement.
fn check_commits_of_functions(node: &Node) {
    let setup = "CREATE FUNCTION provision(name TEXT) RETURNS TEXT LANGUAGE plpgsql AS \
            $$ BEGIN EXECUTE 'CREATE SCHEMA ' || name; RETURN name; END $$; \
        CREATE FUNCTION on_insert() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM provision(NEW.name); RETURN NEW; END $$; \
        CREATE TABLE tenant (name TEXT PRIMARY KEY); CREATE TABLE watched (name TEXT PRIMARY KEY); \
        CREATE TRIGGER provision BEFORE INSERT ON watched FOR EACH ROW EXECUTE FUNCTION on_insert()";
    node.connect().batch_execute(setup).unwrap();
    let socket = &mut connect(node);
    assert_eq!(query(socket, "INSERT INTO tenant VALUES (provision('tenant_a'))"), "(INSERT 0 1)");
    assert_eq!(pipeline(socket, &["INSERT INTO watched VALUES ('tenant_b')"]), "(INSERT 0 1)");
    let body = json!({ "sql": "INSERT INTO tenant VALUES (provision('tenant_c'))" });
    assert_eq!(Api::new(node.http_port).call("POST", "/sql", body).0, 200);
    let schemas = "SELECT nspname FROM pg_namespace WHERE nspname LIKE 'tenant%' ORDER BY 1";
    assert_eq!(query(socket, schemas), "tenant_a tenant_b tenant_c (SELECT 3)");
}

fn check_conflicts(node: &Node, other: &Node) {
    let (a, b) = (&mut connect(node), &mut connect(other));
    let (read, add) = ("SELECT v FROM t WHERE id = 1", "UPDATE t SET v = v + 10 WHERE id = 1");
    let write = "UPDATE t SET v = 101 WHERE id = 1";
    ask(a, &[parse("read", read), sync()], 1);
    for level in ["repeatable read", "serializable"] {
        query(a, &format!("SET default_transaction_isolation = '{level}'"));
        for reading in [statement(read), run("read", None)] {
            run_without_sync(a, reading);
            query(b, add);
            assert_eq!(pipeline(a, &[write]), "40001", "{level}");
        }
        query(a, &format!("{read}; BEGIN"));
        query(b, add);
        assert_eq!(query(a, write), "40001", "{level}");
        query(a, "ROLLBACK");
    }
    // A read with its own Sync is no part of the next transaction.
    assert_eq!(ask(a, &[run("read", None), sync()], 1), "160");
    query(b, add);
    assert_eq!(pipeline(a, &[write]), "(UPDATE 1)");

    query(b, "SET default_transaction_isolation = serializable");
    run_without_sync(a, statement(read));
    run_without_sync(b, statement("SELECT v FROM t WHERE id = 2"));
    assert_eq!(pipeline(a, &["UPDATE t SET v = 0 WHERE id = 2"]), "(UPDATE 1)");
    assert_eq!(pipeline(b, &["UPDATE t SET v = 0 WHERE id = 1"]), "40001");

    query(a, "SET default_transaction_isolation = 'read committed'");
    run_without_sync(a, run("read", None));
    query(b, add);
    assert_eq!(ask(a, &[run("read", None), sync()], 1), "111");
}

/// A follower read may be stale, so no later statement may act on it.
fn check_follower_reads(node: &Node, other: &Node) {
    let (a, b) = (&mut connect(node), &mut connect(other));
    query(a, "SET distdb.read_from = closed");
    run_without_sync(a, statement("SELECT v FROM t WHERE id = 3"));
    query(b, "UPDATE t SET v = v + 10 WHERE id = 3");
    assert_eq!(pipeline(a, &["UPDATE t SET v = 101 WHERE id = 3"]), "40001");

    query(
        a,
        "CREATE TABLE led (id INT PRIMARY KEY, v INT) WITH (replication = 'leader'); INSERT INTO led VALUES (1, 100)",
    );
    query(a, "SET distdb.read_from = 'any'");
    run_without_sync(a, statement("SELECT v FROM led WHERE id = 1"));
    query(b, "UPDATE led SET v = v + 10 WHERE id = 1");
    assert_eq!(pipeline(a, &["UPDATE led SET v = 101 WHERE id = 1"]), "40001");
}

/// Only the first statement of a pipeline may commit inside a procedure.
fn check_messages_before_sync(node: &Node) {
    let socket = &mut connect(node);
    let commits = || statement("DO $$BEGIN COMMIT; END$$");
    let (close, flush) = (message(b'C', b"P\0"), message(b'H', b""));
    assert_eq!(ask(socket, &[commits(), close.clone(), flush, sync()], 1), "(DO)");
    assert_eq!(ask(socket, &[commits(), close, statement("SELECT 1"), sync()], 1), "(DO) 1");
    assert_eq!(pipeline(socket, &["SELECT 1", "DO $$BEGIN ROLLBACK; END$$"]), "1 2D000");
}

/// From its second statement on, a pipeline counts as a transaction block.
fn check_block_statements(node: &Node) {
    let socket = &mut connect(node);
    assert_eq!(
        pipeline(socket, &["INSERT INTO log VALUES (200)", "DISCARD ALL", "SELECT 1 / 0"]),
        "(INSERT 0 1) 25001"
    );
    assert_eq!(query(socket, "SELECT count(*) FROM log WHERE id = 200"), "0");
    assert_eq!(pipeline(socket, &["DISCARD ALL", "SELECT 1"]), "(DISCARD ALL) 1");
    assert_eq!(pipeline(socket, &["LOCK log", "SELECT 1"]), "25P01");
    let texts = ["SHOW role", "LOCK log", "DECLARE c CURSOR FOR SELECT 5", "FETCH c"];
    assert_eq!(pipeline(socket, &texts), "none (SHOW) (LOCK TABLE) (DECLARE CURSOR) 5 (FETCH 1)");
    assert_eq!(query(socket, "FETCH c"), "34000");
}

/// Some statements commit in the middle of an implicit transaction. That must not end its other work.
fn check_early_commits(node: &Node) {
    let socket = &mut connect(node);
    let multi = |name| {
        format!("CREATE TABLE {name} (k INT PRIMARY KEY) WITH (replication = 'multi'); INSERT INTO {name} VALUES (1)")
    };
    let (index, show) = ("CREATE INDEX CONCURRENTLY ON log (id)", "SELECT current_setting('app.tenant')");
    query(socket, "SET app.tenant = 1");
    for (first, second) in [(multi("m1").as_str(), multi("m2").as_str()), (index, index)] {
        let answer = query(socket, &format!("SET LOCAL app.tenant = 2; {first}; {show}"));
        assert!(answer.ends_with(") 2"), "{first}: {answer}");
        assert!(query(socket, &format!("SET app.tenant = 3; {second}; SELECT 1 / 0")).ends_with("22012"));
        assert_eq!(query(socket, show), "1", "{second}");
    }
    for work in [index, multi("m3").as_str()] {
        assert!(query(socket, &format!("LISTEN early; {work}; SELECT 1 / 0")).ends_with("22012"));
        assert_eq!(query(socket, "SELECT count(*) FROM pg_listening_channels()"), "0", "{work}");
    }
    query(socket, &format!("LISTEN early; {}", multi("m4")));
    assert_eq!(query(socket, "SELECT pg_listening_channels()"), "early");
    query(socket, "CREATE TABLE tree (k INT PRIMARY KEY, parent INT REFERENCES tree DEFERRABLE)");
    let orphan = "INSERT INTO tree VALUES (1, 2); DELETE FROM tree; SELECT 'deferred'";
    // VACUUM, which PostgreSQL refuses here, commits nothing.
    for work in [index, multi("m5").as_str(), "VACUUM tree"] {
        let answer = query(socket, &format!("SET CONSTRAINTS ALL DEFERRED; {work}; {orphan}"));
        assert!(answer.ends_with("deferred"), "{work}: {answer}");
        assert!(query(socket, orphan).ends_with("23503"), "{work}");
    }
    assert!(query(socket, "INSERT INTO tree VALUES (1); VACUUM ANALYZE tree; SELECT 1 / 0").ends_with("22012"));
    assert_eq!(query(socket, "SELECT count(*) FROM tree"), "0");
}

fn check_clock(node: &Node) {
    let socket = &mut connect(node);
    let read = "SELECT extract(epoch FROM now()) FROM t WHERE id = 1";
    for first in [read, "UPDATE t SET v = 1 WHERE id = 1 RETURNING extract(epoch FROM now())"] {
        let texts = [first, "SELECT pg_sleep(0.01)", read];
        for answer in [query(socket, &texts.join("; ")), pipeline(socket, &texts)] {
            let words = Vec::from_iter(answer.split(' '));
            assert!(words.len() > 2 && words.first() == words.last(), "{answer}");
        }
    }
}

/// Reads all rows by key while others move amounts between them.
fn check_totals(node: &Node, other: &Node) {
    let (socket, mut writer) = (&mut connect(node), connect(other));
    query(socket, "UPDATE t SET v = 100");
    ask(socket, &[parse("read", "SELECT v FROM t WHERE id = $1"), sync()], 1);
    let reads = |count| Vec::from_iter((0..count).flat_map(|id| run("read", Some(&(id % 11).to_string()))));
    let script = String::from_iter((0..11).map(|id| format!("SELECT v FROM t WHERE id = {id};")));
    let (is_done, mut answers) = (AtomicBool::new(false), Vec::new());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for step in (0..5000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let (from, to) = (step % 11, (step + 5) % 11);
                let transfer =
                    format!("UPDATE t SET v = v - 1 WHERE id = {from}; UPDATE t SET v = v + 1 WHERE id = {to}");
                query(&mut writer, &transfer);
            }
        });
        for _ in 0..8 {
            answers.push(query(socket, &script));
            answers.push(ask(socket, &[reads(11), sync(), reads(11), sync()], 2));
            // More than one batch of reads.
            answers.push(ask(socket, &[reads(143), sync()], 1));
            let behind_lone_read = ask(socket, &[reads(1), sync(), reads(11), sync()], 2);
            answers.push(behind_lone_read.split_once(' ').unwrap().1.to_string());
        }
        is_done.store(true, Ordering::Relaxed);
    });
    for answer in answers {
        let values = Vec::from_iter(answer.split(' ').map(|value| value.parse::<i32>().unwrap()));
        assert!(values.chunks(11).all(|rows| rows.iter().sum::<i32>() == 1100), "{answer}");
    }
}

fn check_reads(node: &Node, other: &Node) {
    let table = "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t SELECT generate_series(0, 10), 100";
    node.connect().batch_execute(table).unwrap();
    check_conflicts(node, other);
    check_follower_reads(node, other);
    check_messages_before_sync(node);
    check_clock(node);
    check_totals(node, other);
}

#[test]
fn an_implicit_transaction_commits_all_its_work_on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start();
    check_commits(&node);
    check_commits_of_functions(&node);
    check_block_statements(&node);
    check_early_commits(&node);
    check_copy(&node);
}

#[test]
fn an_implicit_transaction_commits_all_its_work_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check_commits(&nodes[0]);
    check_commits_of_functions(&nodes[0]);
    check_block_statements(&nodes[0]);
    check_early_commits(&nodes[0]);
    check_copy(&nodes[0]);
}

#[test]
fn reads_by_key_are_part_of_their_implicit_transaction_on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start();
    check_reads(&node, &node);
}

#[test]
fn reads_by_key_are_part_of_their_implicit_transaction_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check_reads(&nodes[0], &nodes[1]);
}
