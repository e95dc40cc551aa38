//! AS OF SYSTEM TIME and `backup --as-of`, on a single node and on three.

use crate::{
    backup::{distdb, done, refused, text},
    cluster::{self, PATIENCE, Plan, ask},
    harness::{Folder, Node},
    scaling::wait_for_resize,
};
use postgres::{Client, SimpleQueryMessage};
use std::time::{Duration, Instant, UNIX_EPOCH};

const SETUP: &str = "
CREATE TYPE mood AS ENUM ('calm', 'cross')
CREATE TABLE t (id serial PRIMARY KEY, n int, note text, m mood DEFAULT 'calm') PARTITION BY RANGE (id) WITH (bounds = '{50}')
CREATE UNIQUE INDEX t_n ON t (n)
INSERT INTO t (n, note) SELECT g * 2, 'note ' || g FROM generate_series(1, 100) g
CREATE TABLE gone (id serial, v text) WITH (partitions = 3)
INSERT INTO gone (v) VALUES ('a'), ('b')
CREATE TABLE emptied (id int PRIMARY KEY, v int) WITH (engine = 'memory')
INSERT INTO emptied VALUES (1, 1), (2, 2)
CREATE TYPE shade AS ENUM ('dark')
CREATE TABLE typed (id int PRIMARY KEY, s shade)
CREATE TABLE loose (id int PRIMARY KEY) WITH (replication = 'multi')
CREATE TABLE led (id int PRIMARY KEY) WITH (replication = 'leader')
CREATE SEQUENCE s START 1000
SELECT nextval('s')
CREATE VIEW v AS SELECT id FROM t
CREATE ROLE ann
GRANT SELECT ON t, gone, emptied TO ann
CREATE ROLE bob
CREATE TABLE secured (id int PRIMARY KEY, n int)
INSERT INTO secured VALUES (1, 10), (2, 20)
CREATE TABLE ready ()";

const MISTAKES: &str = "
DELETE FROM t WHERE id > 10
UPDATE t SET n = -n
DROP INDEX t_n
ALTER TABLE t DROP COLUMN note
DROP TABLE gone
DROP TYPE shade CASCADE
TRUNCATE emptied
ALTER TABLE emptied RENAME TO renamed
REVOKE SELECT ON t FROM ann
SELECT setval('s', 1)
CREATE TABLE later (id int)
UPDATE secured SET n = 30 - n
ALTER TABLE secured ENABLE ROW LEVEL SECURITY, ADD added int
GRANT SELECT (id) ON secured TO ann, bob
CREATE POLICY low ON secured TO ann USING (n < 15)
CREATE POLICY recent ON secured TO bob USING (added IS NULL)
VACUUM FULL";

/// Statements with their rows or SQLSTATE. `@` is the clause with the time before the mistakes.
const CASES: &str = "
SELECT count(*), sum(n) FROM t @ => 100|10100
SELECT * FROM t @ WHERE id = 70 => 70|140|note 70|calm
SELECT note FROM t @ WHERE n = 140 AND m = 'calm' => note 70
SELECT t.id FROM public.t @ ORDER BY id DESC LIMIT 2 => 100,99
SELECT a.n, b.n, c.y FROM t a @ JOIN t b USING (id) JOIN t @ AS c (x, y) ON x = a.id WHERE b.id = 3 => 6|-6|6
SELECT (SELECT note FROM t @ old WHERE old.id = t.id) FROM t WHERE id < 3 ORDER BY id => note 1,note 2
SELECT note FROM t @ WHERE id = (SELECT max(id) FROM t) => note 10
WITH w AS (SELECT id FROM t @ EXCEPT SELECT id FROM t) SELECT count(*) FROM w => 90
SELECT g FROM gone g @ ORDER BY id => (1,a),(2,b)
SELECT sum(v) FROM emptied @ => 3
PREPARE p (int) AS SELECT n FROM t @ WHERE id = $1; EXECUTE p (1); EXECUTE p (99) => 2,198
BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO later SELECT id FROM t @; COMMIT; SELECT count(*) FROM later => 100
BEGIN; DELETE FROM t; DECLARE c CURSOR FOR SELECT count(*) FROM t @; FETCH c; ROLLBACK => 100
DO $$ BEGIN ASSERT (SELECT count(*) FROM t @) = 100; END $$; SELECT 1 => 1
CREATE FUNCTION f() RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM t @ $$; SELECT f() => 100
SELECT a.id FROM t a JOIN t b @ USING (id) WHERE a.id = 1 FOR UPDATE OF a => 1
SET ROLE ann; SELECT count(*) FROM emptied @ => 2
SET ROLE ann; SELECT count(*) FROM t @ => 42501
SET ROLE ann; SELECT f() => 42501
SET ROLE ann; SELECT id FROM secured @ => 1
SET ROLE ann; SELECT n FROM secured @ => 42501
SET ROLE bob; SELECT id FROM secured @ => 0A000
SET ROLE ann; SELECT count(*) FROM gone @ => 42501
PREPARE p AS SELECT * FROM gone @; SET ROLE ann; EXECUTE p => 42501
SELECT * FROM later @ => 42P01
SELECT * FROM t @ FOR UPDATE => 0A000
SELECT * FROM (SELECT * FROM t @) s FOR SHARE => 0A000
SELECT * FROM typed @ => 0A000
SELECT * FROM loose @ => 0A000
SELECT * FROM led @ => 0A000
SELECT * FROM v @ => 0A000
SELECT * FROM pg_class @ => 0A000
SELECT * FROM generate_series(1, 2) @ => 0A000
WITH t AS (SELECT 1) SELECT * FROM t @ => 0A000
CREATE TEMP TABLE t (id int); SELECT * FROM t @ => 0A000
CREATE VIEW w AS SELECT * FROM t @ => 0A000
CREATE MATERIALIZED VIEW w AS SELECT * FROM t @ => 0A000
DELETE FROM t @ => 42601
UPDATE t @ SET n = 0 => 42601
SELECT * FROM t WHERE true @ => 42601
SELECT * FROM t AS OF SYSTEM TIME now() => 0A000
SELECT * FROM t AS OF SYSTEM TIME 'soon' => 22007
SELECT * FROM t AS OF SYSTEM TIME 'now' => 22023
SELECT * FROM t AS OF SYSTEM TIME '294276-01-01' => 22023
SELECT * FROM t AS OF SYSTEM TIME '4000-01-01 BC' => 72000
INSERT INTO t SELECT id, n, m FROM t @ ON CONFLICT DO NOTHING; SELECT count(*) FROM t => 100
UPDATE t SET n = old.n FROM t @ old WHERE old.id = t.id; SELECT sum(n) FROM t => 10100
INSERT INTO loose SELECT id FROM gone @ RETURNING 1 => 1,1
CREATE TABLE gone AS SELECT * FROM gone @; SELECT count(*) FROM gone => 2";

/// The rows, or the SQLSTATE and the message.
fn run(client: &mut Client, sql: &str) -> Result<String, (String, String)> {
    let messages = client.simple_query(sql).map_err(|error| {
        let error = error.as_db_error().unwrap_or_else(|| panic!("{sql}: {error}"));
        (error.code().code().to_owned(), error.message().to_owned())
    })?;
    let row = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or_default())).join("|"))
        }
        _ => None,
    };
    Ok(Vec::from_iter(messages.iter().filter_map(row)).join(","))
}

/// The same in a new session, and again while leaders move.
fn run_on(node: &Node, sql: &str) -> Result<String, (String, String)> {
    let began = Instant::now();
    loop {
        match run(&mut node.connect(), sql) {
            Err((state, _)) if ["40001", "57P03"].contains(&state.as_str()) && began.elapsed() < PATIENCE => {}
            outcome => return outcome,
        }
    }
}

pub fn set_retention(node: &Node, seconds: &str) {
    done(&["setting", "set", "history-retention", seconds, "--http-port", &node.http_port.to_string()]);
}

/// Waits until the present can be read from these tables as a past time, and returns it.
pub fn readable_time(client: &mut Client, tables: &[&str]) -> String {
    ask(client, |client| {
        let time: String = client.query_one("SELECT now()::text", &[])?.get(0);
        let tables = Vec::from_iter(tables.iter().map(|table| format!("{table} AS OF SYSTEM TIME '{time}'")));
        client.batch_execute(&format!("SELECT FROM {}", tables.join(", "))).map(|()| time)
    })
}

/// Returns a time between the setup and the mistakes.
fn make_mistakes(node: &Node) -> String {
    let run_all = |script: &str| script.lines().for_each(|sql| drop(run_on(node, sql).expect(sql)));
    run_all(SETUP);
    assert_eq!(run_on(node, "SELECT * FROM t AS OF SYSTEM TIME '2020-01-01'").unwrap_err().0, "72000");
    set_retention(node, "3600");
    let time = readable_time(&mut node.connect(), &["ready", "t", "gone", "emptied", "secured"]);
    run_all(MISTAKES);
    time
}

fn undo_mistakes(node: &Node, time: &str) {
    let clause = format!("AS OF SYSTEM TIME '{time}'");
    let failure = |(sql, expected): (&str, &str)| {
        let outcome = run_on(node, &sql.replace('@', &clause));
        (outcome.as_ref().unwrap_or_else(|(state, _)| state) != expected).then(|| format!("{sql}: {outcome:?}"))
    };
    let failures = Vec::from_iter(CASES.lines().filter_map(|line| line.split_once(" => ")).filter_map(failure));
    assert!(failures.is_empty(), "{failures:#?}");
    let plan = run_on(node, &format!("EXPLAIN ANALYZE SELECT * FROM t {clause} WHERE n = 4")).unwrap();
    assert!(plan.contains("t_n") && plan.contains("As Of"), "{plan}");

    let (_, message) = run_on(node, "SELECT * FROM t AS OF SYSTEM TIME '2020-01-01'").unwrap_err();
    let (_, oldest) = message.split_once("the oldest time available is ").expect(&message);
    assert_eq!(run_on(node, &format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{oldest}'")).unwrap(), "100");
    restore_backup(node, time);

    let mut client = node.connect();
    run(&mut client, &format!("PREPARE p AS SELECT * FROM t {clause}")).unwrap();
    set_retention(node, "0");
    set_retention(node, "3600");
    assert_eq!(run(&mut client, "EXECUTE p").unwrap_err().0, "72000");
}

fn restore_backup(node: &Node, time: &str) {
    let (folder, port) = (Folder::hashed(), node.http_port.to_string());
    let place = folder.path().join("backups");
    let backup = |time| vec!["backup", text(&place), "--http-port", &port, "--as-of", time];
    let skipping = [backup(time), vec!["--skip-unavailable"]].concat();
    let refuses = |words: &[&str], why: &str| {
        let said = refused(words);
        assert!(said.contains(why), "{words:?}: {said}");
    };
    refuses(&backup("2020-01-01"), "the oldest time available");
    refuses(&backup("-2h"), "the oldest time available");
    refuses(&backup("2999-01-01"), "in the future");
    refuses(&backup("yesterday"), "not a fixed point");
    refuses(&backup(time), "--skip-unavailable");
    refuses(&[backup(time), vec!["--keep", "1"]].concat(), "--keep");
    assert!(!place.exists());
    let said = done(&skipping);
    assert!(said.contains(&format!("as of {time}")), "{said}");
    done(&["restore", text(&place), "--data-dir", text(&folder.path().join("data"))]);
    let checks = "SELECT count(note) FROM t; SELECT id FROM t WHERE n = 140; SELECT count(*) FROM emptied; \
                  INSERT INTO gone (v) VALUES ('c'); SELECT count(DISTINCT id) FROM gone; SELECT nextval('s') > 1000; \
                  SELECT 'dark'::shade, has_table_privilege('ann', 't', 'SELECT'), to_regclass('later') IS NULL";
    assert_eq!(run_on(&folder.start(), checks).unwrap(), "100,70,2,3,t,dark|t|t");

    std::fs::create_dir(place.join("backup-29990101-000000")).unwrap();
    refuses(&skipping, "a backup of a later time");
}

/// A crash may keep the node from noticing that it has removed shards, so their history must be given up before.
#[test]
fn history_begins_anew_before_drained_shards_can_be_removed() {
    let folder = Folder::hashed();
    let node = folder.start();
    run_on(&node, "CREATE TABLE t AS SELECT generate_series(1, 100) AS n").unwrap();
    set_retention(&node, "3600");
    let count = |node: &Node, time: &str| run_on(node, &format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{time}'"));
    let before = readable_time(&mut node.connect(), &["t"]);
    node.kill();
    let node = folder.start();
    assert_eq!(count(&node, &before).unwrap(), "100");
    node.kill();

    let node = folder.start_with(&["--cores", "1"]).unwrap();
    wait_for_resize(&folder.path().join("data"));
    assert_eq!(count(&node, &before).unwrap_err().0, "72000");
    assert_eq!(count(&node, &readable_time(&mut node.connect(), &["t"])).unwrap(), "100");
}

/// The restored tables have the ids of the dropped ones, since both nodes have numbered them in the same way.
#[test]
fn a_restore_gives_no_access_to_the_past_of_dropped_tables() {
    let (source, target) = (Folder::hashed(), Folder::hashed());
    let (place, nodes) = (source.path().join("backups"), [source.start(), target.start()]);
    let create = |node, label| {
        let sql = format!(
            "CREATE TYPE e AS ENUM ('{label}'); CREATE TABLE t (n int); CREATE TABLE typed (e e); \
             INSERT INTO t VALUES (1); SELECT 't'::regclass::oid, 'e'::regtype::oid"
        );
        run_on(node, &sql).unwrap()
    };
    assert_eq!(create(&nodes[0], "open"), create(&nodes[1], "secret"));
    run_on(&nodes[0], "CREATE ROLE ann; GRANT SELECT ON t TO ann").unwrap();
    done(&["backup", text(&place), "--logical", "--http-port", &nodes[0].http_port.to_string()]);
    let node = &nodes[1];
    set_retention(node, "3600");
    let clause = format!("AS OF SYSTEM TIME '{}'", readable_time(&mut node.connect(), &["t", "typed"]));
    run_on(node, "DROP TABLE t, typed; DROP TYPE e").unwrap();
    done(&["restore", text(&place), "--http-port", &node.http_port.to_string()]);

    let outcome = |sql: &str| run_on(node, &sql.replace('@', &clause)).unwrap_or_else(|(state, _)| state);
    assert_eq!(outcome("SELECT * FROM t @"), "1");
    assert_eq!(outcome("SET ROLE ann; SELECT * FROM t"), "1");
    assert_eq!(outcome("SET ROLE ann; SELECT * FROM t @"), "42501");
    assert_eq!(outcome("SELECT * FROM typed @"), "0A000");
}

#[test]
fn mistakes_on_a_single_node_are_undone_after_a_crash() {
    let folder = Folder::hashed();
    let node = folder.start();
    let time = make_mistakes(&node);
    node.kill();
    let node = folder.start();
    run_on(&node, "VACUUM FULL").unwrap();
    undo_mistakes(&node, &time);
}

#[test]
fn mistakes_in_a_cluster_are_undone_after_a_crash() {
    let plan = Plan::new();
    let mut nodes = cluster::start_all(&plan);
    let time = make_mistakes(&nodes[0]);
    nodes.remove(0).kill();
    undo_mistakes(&plan.start(0).join().unwrap(), &time);
}

#[test]
fn a_backup_of_a_time_without_a_sample_warns() {
    let (folder, backups) = (Folder::hashed(), Folder::new());
    let node = folder.start();
    run_on(&node, "CREATE TABLE t (k int)").unwrap();
    set_retention(&node, "3600");
    readable_time(&mut node.connect(), &["t"]);
    node.kill();
    std::thread::sleep(Duration::from_secs(1));
    let stopped = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    let node = folder.start();
    let time = run_on(&node, &format!("SELECT to_timestamp({stopped})")).unwrap();
    let (place, port) = (backups.path().join("backups"), node.http_port.to_string());
    let output = distdb(&["backup", text(&place), "--http-port", &port, "--as-of", &time]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("may lack earlier commits"), "{said}");
}
