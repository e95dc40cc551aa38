//! ALTER TABLE … SET of the replication options on real processes: under writes, across a crash, cancelled and refused.

use crate::{
    backup::done,
    cluster::{NODES, Plan, ask},
    harness::{Folder, Node},
    partitions::{eventually, rows},
};
use postgres::Client;
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

/// Each pair of modes in both directions, and a change of the factor alone.
const STEPS: [(&str, &str); 7] = [
    ("replication = 'leader', rf = 3", "leader|3"),
    ("replication = 'multi', conflict = 'vector'", "multi|3"),
    ("replication_factor = 2", "multi|2"),
    ("replication = 'raft', rf = 3", "raft|3"),
    ("replication = 'multi', conflict = 'crdt'", "multi|3"),
    ("replication = 'leader'", "leader|3"),
    ("replication = 'raft'", "raft|3"),
];
const OPTIONS: &str = "SELECT replication, replication_factor FROM system.tables WHERE table_name = 't'";
const JOBS: &str = "SELECT id FROM system.jobs WHERE job LIKE 'change %' AND cancellable";

fn create(client: &mut Client) {
    for statement in [
        "CREATE TABLE t (k int PRIMARY KEY, v text) WITH (partitions = 2)",
        "CREATE INDEX ON t USING hash (v)",
        "INSERT INTO t SELECT -g, 'old' FROM generate_series(1, 200) g",
    ] {
        ask(client, |client| client.batch_execute(statement));
    }
}

fn failure(client: &mut Client, sql: &str) -> String {
    let error = client.batch_execute(sql).expect_err(sql);
    let error = error.as_db_error().unwrap();
    format!("{} {}", error.code().code(), error.message())
}

/// Gives the keys that must be left. A single node must refuse nothing.
fn write(mut client: Client, is_done: &AtomicBool, may_fail: bool) -> BTreeSet<i32> {
    let upsert = client.prepare("INSERT INTO t VALUES ($1, 'new') ON CONFLICT (k) DO UPDATE SET v = 'new'").unwrap();
    let (delete, mut kept) = (client.prepare("DELETE FROM t WHERE k = $1").unwrap(), BTreeSet::new());
    for number in (1..i32::MAX).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let (statement, key) = if number % 3 == 0 { (&delete, number / 2) } else { (&upsert, number) };
        ask(&mut client, |client| client.execute(statement, &[&key]).inspect_err(|it| assert!(may_fail, "{it:?}")));
        _ = if number % 3 == 0 { kept.remove(&key) } else { kept.insert(key) };
        thread::sleep(Duration::from_millis(20));
    }
    kept
}

fn change_under_writes(nodes: &[Node]) {
    let (mut client, mut other) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    create(&mut client);
    let (is_done, writer, may_fail) = (&AtomicBool::new(false), nodes[nodes.len() / 2].connect(), nodes.len() > 1);
    let kept = thread::scope(|scope| {
        let writing = scope.spawn(move || write(writer, is_done, may_fail));
        let altering = scope.spawn(|| {
            for (options, expected) in STEPS {
                ask(&mut client, |client| client.batch_execute(&format!("ALTER TABLE t SET ({options})")));
                assert_eq!(rows(&mut other, OPTIONS), [expected]);
                assert_eq!(rows(&mut other, "SELECT count(*) FROM t WHERE v = 'old'"), ["200"], "{options}");
            }
        });
        let altered = altering.join();
        is_done.store(true, Ordering::Relaxed);
        altered.and(writing.join()).unwrap()
    });
    assert_eq!(
        rows(&mut other, "SELECT k FROM t WHERE k > 0 ORDER BY k"),
        Vec::from_iter(kept.iter().map(i32::to_string))
    );
    assert_eq!(rows(&mut other, "SELECT count(*) FROM system.divergent_ops"), ["0"]);
    assert!(done(&["verify", "--http-port", &nodes[0].http_port.to_string()]).contains("no faults found"));
}

#[test]
fn all_modes_under_writes_on_one_node() {
    let folder = Folder::hashed();
    change_under_writes(&[folder.start()]);
}

#[test]
fn all_modes_under_writes_on_three_nodes() {
    let plan = Plan::new();
    let starting = Vec::from_iter((0..NODES).map(|number| plan.start(number)));
    change_under_writes(&Vec::from_iter(starting.into_iter().map(|node| node.join().unwrap())));
}

#[test]
fn a_job_can_be_cancelled_and_survives_a_crash() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut client, mut holder) = (node.connect(), node.connect());
    create(&mut client);
    holder.batch_execute("BEGIN; LOCK t IN ACCESS SHARE MODE").unwrap();
    let start =
        |mut client: Client| thread::spawn(move || client.batch_execute("ALTER TABLE t SET (replication = 'multi')"));
    let copied = format!("{JOBS} AND bytes_done > 0 AND bytes_left IS NOT NULL");

    let waiting = start(node.connect());
    eventually("the job has copied rows", || rows(&mut client, &copied).len() == 1);
    let said = done(&["job", "cancel", &rows(&mut client, JOBS)[0], "--http-port", &node.http_port.to_string()]);
    assert!(said.contains("cancelled") && !said.contains("paused"), "{said}");
    assert_eq!(waiting.join().unwrap().unwrap_err().code().unwrap().code(), "57014");
    assert_eq!(rows(&mut client, OPTIONS), ["raft|1"]);

    let waiting = start(node.connect());
    let blocked = format!("{JOBS} AND state LIKE '%an open transaction%'");
    eventually("the job has saved a checkpoint", || rows(&mut client, &blocked).len() == 1);
    rows(&mut client, "DELETE FROM t WHERE k < -150");
    node.kill();
    waiting.join().unwrap().unwrap_err();
    let node = folder.start();
    let mut client = node.connect();
    eventually("the job has ended", || rows(&mut client, JOBS).is_empty());
    assert_eq!(rows(&mut client, OPTIONS), ["multi|1"]);
    assert_eq!(rows(&mut client, "SELECT count(_timestamp) FROM t WHERE v = 'old'"), ["150"]);
    let (_, log) = node.terminate();
    assert!(log.contains("resumes at its checkpoint"), "{log}");
}

#[test]
fn constraints_triggers_views_and_grants_carry_over() {
    let folder = Folder::hashed();
    let node = folder.start();
    let client = &mut node.connect();
    let schema = "
        CREATE TABLE parent (k int PRIMARY KEY, name text UNIQUE) PARTITION BY RANGE (k) WITH (bounds = '{5}');
        CREATE TABLE child (id serial, parent int REFERENCES parent, note text CHECK (note <> ''));
        CREATE INDEX ON child (lower(note)) WHERE parent > 1;
        CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.note = NEW.note || ''!''; RETURN NEW; END';
        CREATE TRIGGER shout BEFORE INSERT ON child FOR EACH ROW EXECUTE FUNCTION shout();
        CREATE VIEW notes AS SELECT id, name, note FROM parent JOIN child ON k = parent;
        CREATE ROLE reader; GRANT SELECT ON child TO reader;
        INSERT INTO parent VALUES (1, 'one'), (7, 'seven'); INSERT INTO child (parent, note) VALUES (7, 'before')";
    rows(client, schema);
    rows(client, "ALTER TABLE parent SET (rf = 2); ALTER TABLE child SET (replication = 'leader')");
    rows(client, "INSERT INTO child (parent, note) VALUES (1, 'after')");
    assert_eq!(rows(client, "SELECT * FROM notes ORDER BY id"), ["1|seven|before!", "2|one|after!"]);
    assert!(failure(client, "DELETE FROM parent WHERE k = 7").starts_with("23503"));
    assert!(failure(client, "INSERT INTO parent VALUES (2, 'seven')").starts_with("23505"));
    assert!(failure(client, "UPDATE child SET note = ''").starts_with("23514"));
    assert_eq!(rows(client, "SELECT has_table_privilege('reader', 'child', 'SELECT')"), ["t"]);
    assert!(rows(client, "SHOW CREATE TABLE parent")[0].contains("bounds = ARRAY['5'], replication_factor = 2"));
    assert!(done(&["verify", "--http-port", &node.http_port.to_string()]).contains("no faults found"));
}

#[test]
fn enums_checks_and_computed_columns_carry_over() {
    let folder = Folder::hashed();
    let node = folder.start();
    let client = &mut node.connect();
    let schema = "
        CREATE TYPE mood AS ENUM ('sad', 'glad');
        CREATE TABLE t (k int PRIMARY KEY, m mood, n int CHECK (n > 0), twice int GENERATED ALWAYS AS (2 * n) STORED)
            WITH (replication = 'multi');
        INSERT INTO t VALUES (1, 'glad', 1), (2, 'sad', 100)";
    rows(client, schema);
    // No record has this column, and the index has what replicas compute.
    rows(client, "ALTER TABLE t ADD next int GENERATED ALWAYS AS (n + 1) STORED");
    rows(client, "CREATE INDEX ON t (next)");
    let steps =
        ["rf = 2", "replication = 'raft'", "replication = 'multi', conflict = 'crdt'", "replication = 'leader'"];
    for (n, options) in (2..).zip(steps) {
        rows(client, &format!("UPDATE t SET n = {n} WHERE k = 1"));
        rows(client, &format!("ALTER TABLE t SET ({options})"));
        let expected = ["2|sad|100|200|101".to_owned(), format!("1|glad|{n}|{}|{}", 2 * n, n + 1)];
        assert_eq!(rows(client, "SELECT * FROM t ORDER BY m"), expected, "{options}");
        assert_eq!(rows(client, "SELECT k FROM t WHERE next = 101"), ["2"], "{options}");
        assert!(failure(client, "UPDATE t SET n = 0").starts_with("23514"), "{options}");
    }
    assert!(done(&["verify", "--http-port", &node.http_port.to_string()]).contains("no faults found"));
}

const REFUSED_SCHEMA: &str = "
    CREATE TABLE plain (k int PRIMARY KEY); CREATE TABLE keyless (k int); CREATE TEMP TABLE passing (k int);
    CREATE TABLE uniq (k int PRIMARY KEY, v int UNIQUE); CREATE TABLE clash (k int PRIMARY KEY, _timestamp int);
    CREATE TABLE parent (k int PRIMARY KEY); CREATE TABLE child (k int PRIMARY KEY REFERENCES parent);
    CREATE FUNCTION same() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TABLE fired (k int PRIMARY KEY); CREATE TRIGGER same BEFORE INSERT ON fired FOR EACH ROW EXECUTE FUNCTION same();
    CREATE TABLE counted (k int PRIMARY KEY, n gcounter) WITH (replication = 'multi', rf = 3, write_quorum = 3);
    CREATE TABLE carts (k int PRIMARY KEY, v text) WITH (replication = 'multi', conflict = 'vector');
    CREATE TABLE long (k int PRIMARY KEY, v text) WITH (replication = 'multi');
    CREATE TABLE viewed (k int PRIMARY KEY) WITH (replication = 'multi'); CREATE VIEW stamps AS SELECT _timestamp FROM viewed";

/// What follows ALTER TABLE, the SQLSTATE, and a part of the message.
const REFUSED: [(&str, &str, &str); 17] = [
    ("keyless SET (replication = 'multi')", "42P16", "primary key"),
    ("uniq SET (replication = 'multi')", "0A000", "UNIQUE"),
    ("clash SET (replication = 'multi')", "42701", "_timestamp"),
    ("parent SET (replication = 'multi')", "0A000", "foreign key"),
    ("child SET (replication = 'multi')", "0A000", "foreign key"),
    ("fired SET (replication = 'multi')", "0A000", "trigger"),
    ("counted SET (replication = 'raft')", "0A000", "gcounter"),
    ("counted SET (rf = 2)", "22023", "write_quorum"),
    ("carts SET (replication = 'leader')", "55000", "siblings"),
    ("carts SET (rf = 2, conflict = 'lww')", "0A000", "conflict"),
    ("long SET (replication = 'raft')", "54000", "\"long\""),
    ("viewed SET (replication = 'raft')", "2BP01", "_timestamp"),
    ("passing SET (rf = 2)", "0A000", "temporary"),
    ("kv.records SET (rf = 2)", "0A000", "built in"),
    ("plain SET (replication = 'leader', sloppy = true)", "22023", "sloppy"),
    ("plain SET (rf = 2), ADD v int", "0A000", "other changes"),
    ("plain ADD v int; ALTER TABLE plain SET (rf = 2)", "25001", "other changes"),
];

#[test]
fn what_cannot_carry_over_is_refused_and_changes_nothing() {
    let folder = Folder::hashed();
    let node = folder.start();
    let client = &mut node.connect();
    rows(client, REFUSED_SCHEMA);
    rows(client, "INSERT INTO carts VALUES (1, 'first'); INSERT INTO counted VALUES (1, 5)");
    rows(client, "INSERT INTO long VALUES (1, repeat('x', 40000)); CREATE INDEX ON long (v)");
    let context = rows(client, "SELECT _context FROM carts").remove(0);
    for value in ["left", "right"] {
        rows(client, &format!("UPDATE carts SET v = '{value}', _context = '{context}' WHERE k = 1"));
    }
    let before = rows(client, "SELECT * FROM system.tables");
    for (rest, state, part) in REFUSED {
        let failure = failure(client, &format!("ALTER TABLE {rest}"));
        assert!(failure.starts_with(state) && failure.contains(part), "{rest}: {failure}");
    }
    assert!(failure(client, "BEGIN; ALTER TABLE plain SET (rf = 2)").starts_with("25001"));
    rows(client, "ROLLBACK");
    assert_eq!((rows(client, "SELECT * FROM system.tables"), rows(client, JOBS)), (before, Vec::new()));

    // Another factor keeps siblings and counters, and merged siblings are no obstacle.
    rows(client, "ALTER TABLE carts SET (rf = 2); ALTER TABLE counted SET (rf = 2, write_quorum = 2)");
    assert_eq!(rows(client, "SELECT _siblings, n FROM carts, counted"), ["2|5"]);
    rows(client, "UPDATE carts SET v = 'both', _context = _context");
    rows(client, "ALTER TABLE carts SET (replication = 'leader')");
    assert_eq!(rows(client, "SELECT * FROM carts"), ["1|both"]);
}
