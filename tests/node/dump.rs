//! `distdb dump`, restored by psql; and what pg_dump and other transaction blocks get from multi-leader tables.

use crate::{
    api::Api,
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    plans::rows,
    shell::{Output, distdb, finish, url},
};
use serde_json::{Value, json};
use std::{
    io::{Read, Seek, Write},
    process::{Command, Stdio},
};

const MODES: &str = include_str!("../dump/modes.sql");
const SCHEMA: [&str; 4] =
    ["CREATE ROLE dump_reader;", include_str!("../dump/schema.sql"), MODES, include_str!("../dump/distdb.sql")];

/// What pg_dump does not show.
const BEYOND_PG_DUMP: &str = r#"
    SHOW CREATE TABLE words; SHOW CREATE TABLE ring; SHOW CREATE TABLE events; SHOW CREATE TABLE likes;
    SHOW CREATE TABLE carts; SHOW CREATE TABLE kv.records; SHOW CREATE TABLE kv."Cars"; TABLE kv.records;
    SELECT id, place, v - 'vector' - 'timestamp' FROM carts, jsonb_array_elements(_versions) WITH ORDINALITY e(v, place);
"#;

/// Runs a client program of PostgreSQL.
fn client(program: &str, node: &Node, flags: &[&str], input: &str) -> Output {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).and_then(|()| file.rewind()).unwrap();
    let mut command = Command::new(program);
    command.args(["-U", "distdb", "-d", &url(node)]).args(flags).env("LC_ALL", "C");
    finish(command.stdin(file).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect(program))
}

fn psql(node: &Node, input: &str) -> Output {
    client("psql", node, &["-XqAt"], input)
}

#[track_caller]
fn done(output: Output) -> String {
    assert!(output.status == 0 && !output.err.contains("ERROR"), "{}", output.err);
    output.out
}

fn dump(node: &Node, flags: &[&str]) -> Output {
    distdb(&[&["dump", &url(node)], flags].concat(), b"")
}

/// Does something while the full pipe holds a dump within its first table, which must be large.
fn dump_while(node: &Node, action: impl FnOnce()) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
    let mut child = command.args(["dump", &url(node)]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0; 10_000]).unwrap();
    action();
    finish(child)
}

fn post(node: &Node, path: &str, body: Value) {
    let (status, answer) = Api::new(node.http_port).call("POST", path, body);
    assert_eq!(status, 200, "{path}: {answer}");
}

/// The database as other tools show it, in lines. Rows have no fixed order.
fn contents(node: &Node) -> Vec<String> {
    let text = done(client("pg_dump", node, &["--create"], "")) + &done(psql(node, BEYOND_PG_DUMP));
    let mut lines = Vec::from_iter(text.lines().filter(|line| !line.contains("restrict ")).map(String::from));
    lines.sort();
    lines
}

#[track_caller]
fn assert_contents(node: &Node, expected: &[String]) {
    let found = contents(node);
    let only = |one: &[String], other: &[String]| Vec::from_iter(one.iter().filter(|it| !other.contains(it)).cloned());
    assert!(found == expected, "lost: {:#?}\nnew: {:#?}", only(expected, &found), only(&found, expected));
}

#[test]
fn every_kind_of_object_is_restored() {
    let folders = [Folder::new(), Folder::new()];
    let [source, target] = folders.each_ref().map(Folder::start);
    done(psql(&source, &SCHEMA.concat()));
    let dumped = dump(&source, &[]);
    for warning in ["roles are left out: dump_reader", "materialized view shop.totals", "\"likes\" is read outside"] {
        assert!(dumped.err.contains(warning), "{warning}: {}", dumped.err);
    }
    done(psql(&target, &done(dumped)));
    assert_contents(&target, &contents(&source));
    let more = "SHOW CREATE TABLE older; TABLE older; TABLE shop.totals ORDER BY 1;
        SELECT has_table_privilege('dump_reader', 'kv.records', 'SELECT')";
    assert_eq!(done(psql(&target, more)), done(psql(&source, more)));
}

#[test]
fn all_modes_move_from_one_node_to_three_and_back() {
    let (folders, plan) = ([Folder::new(), Folder::new()], Plan::with_folder(Folder::new()));
    let first = folders[0].start();
    done(psql(&first, MODES));
    let (expected, script) = (contents(&first), done(dump(&first, &[])));
    drop(first);

    let nodes = start_all(&plan);
    done(psql(&nodes[0], &format!("DROP TABLE accounts, kept;\n{script}")));
    assert_contents(&nodes[1], &expected);
    let script = done(dump(&nodes[2], &[]));
    drop(nodes);

    let last = folders[1].start();
    done(psql(&last, &script));
    assert_contents(&last, &expected);
    // The control: the comparison notices lost siblings.
    done(psql(&last, "UPDATE carts SET _context = _context WHERE id = 2"));
    assert_ne!(contents(&last), expected);
}

#[test]
fn an_incomplete_dump_does_not_pass_for_a_complete_one() {
    let folder = Folder::new();
    let node = folder.start();
    done(psql(&node, "CREATE TABLE t (a text); INSERT INTO t VALUES ('whole'); CREATE ROLE guest"));
    let file = folder.path().join("all.sql").display().to_string();
    done(dump(&node, &["--output", &file]));
    let script = std::fs::read_to_string(&file).unwrap();
    assert!(script.contains("OWNER TO"));
    let bare = done(dump(&node, &["--schema-only", "--no-owner"]));
    assert!(bare.contains("CREATE TABLE public.t") && !bare.contains("whole") && !bare.contains("OWNER"), "{bare}");

    let refused = distdb(&["dump", &format!("{}?options=-c%20role%3Dguest", url(&node)), "--output", &file], b"");
    assert!(refused.status == 1 && refused.err.contains("pg_read_all_data"), "{refused:?}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), script);

    assert_eq!(psql(&node, &script).status, 3, "the table exists");
    for cut in ["CREATE TABLE public.t", "COPY public.t", "hole", "-- The dump is complete"] {
        done(psql(&node, "DROP TABLE IF EXISTS t"));
        assert_eq!(psql(&node, &script[..script.find(cut).unwrap()]).status, 3, "{cut}");
    }
    assert_eq!(done(psql(&node, &format!("DROP TABLE t;\n{script}TABLE public.t"))), "whole\n");
}

#[test]
fn a_dump_reads_one_snapshot_and_notices_a_changed_type() {
    let folder = Folder::new();
    let node = folder.start();
    let schema = "CREATE TYPE age AS ENUM ('old'); CREATE TABLE wide AS SELECT repeat('x', 2000000);
        CREATE TABLE later (note text, age age); INSERT INTO later VALUES ('before', 'old')";
    done(psql(&node, schema));
    let dump_during = |change: &str| dump_while(&node, || drop(done(psql(&node, change))));
    assert!(done(dump_during("UPDATE later SET note = 'after'")).contains("before\told"));
    let failed = dump_during("ALTER TYPE age RENAME VALUE 'old' TO 'new'");
    assert!(failed.status == 1 && failed.err.contains("a type was changed"), "{}", failed.err);
    assert!(!failed.out.contains("\\endif"));
    done(psql(&node, "CREATE SCHEMA a; CREATE SCHEMA b; CREATE TABLE a.t (n int); CREATE TABLE b.t (n int)"));
    let failed = dump_during("ALTER SCHEMA a RENAME TO c; ALTER SCHEMA b RENAME TO a; ALTER SCHEMA c RENAME TO b");
    assert!(failed.status == 1 && failed.err.contains("a schema or a type was changed"), "{}", failed.err);
}

#[test]
fn a_dump_goes_on_when_rows_move() {
    let (folder, plan) = (Folder::new(), Plan::new());
    let (single, nodes) = (folder.start(), start_all(&plan));
    for node in [&single, &nodes[0]] {
        let schema = "CREATE TABLE wide AS SELECT repeat('x', 2000000);
            CREATE TABLE later (k int PRIMARY KEY, note text) PARTITION BY RANGE (k);
            INSERT INTO later SELECT generate_series(1, 100), 'before'";
        done(psql(node, schema));
        let dumped = dump_while(node, || {
            post(node, "/cluster/actions/split_partition?table=later&pid=0&split_key=50&wait=true", Value::Null);
            done(psql(node, "UPDATE later SET note = 'after'"));
        });
        assert_eq!(done(dumped).matches("\tbefore\n").count(), 100);
    }
}

#[test]
fn a_leader_zone_that_the_target_lacks_is_restored_with_a_warning() {
    let folders = [Folder::new(), Folder::new()];
    let (source, target) = (folders[0].start_with(&["--zone", "a"]).unwrap(), folders[1].start());
    let schema = "CREATE TABLE t (k int PRIMARY KEY) WITH (leader_zone = 'a'); INSERT INTO t VALUES (1)";
    done(psql(&source, schema));
    assert!(psql(&target, schema).err.contains("ERROR:  no node is in zone"));
    let restored = psql(&target, &done(dump(&source, &[])));
    assert!(restored.status == 0 && restored.err.contains("WARNING:  no node is in zone"), "{}", restored.err);
    let shown = "SHOW CREATE TABLE t; TABLE t";
    assert_eq!(done(psql(&target, shown)), done(psql(&source, shown)));
}

#[test]
fn sets_and_siblings_that_merges_have_taken_beyond_the_limit_are_restored() {
    let (folder, plan) = (Folder::new(), Plan::new());
    let (single, nodes) = (folder.start(), start_all(&plan));
    let options = "replication = 'multi', write_quorum = 'one', read_quorum = 'one', partitions = 1";
    let schema = format!(
        "CREATE TABLE tags (k int PRIMARY KEY, s orset, few gset) WITH ({options});
        CREATE TABLE carts (k int PRIMARY KEY, n int) WITH ({options}, conflict = 'vector');
        INSERT INTO carts VALUES (1, 0); CREATE DATABASE other; SET distdb.read_quorum = 'all'; SELECT _context FROM carts"
    );
    let context = done(psql(&nodes[0], &schema));
    post(&nodes[0], "/nodes/node1/replication", json!({ "paused": true }));
    for (number, node) in nodes[..2].iter().enumerate() {
        let elements = format!("array_agg('{number}:' || n) FROM generate_series(1, 5001) n");
        let sibling = format!("UPDATE carts SET n = 1, _context = '{}';", context.trim());
        done(psql(node, &format!("{} INSERT INTO tags (k, s) SELECT 1, {elements}", sibling.repeat(51))));
    }
    post(&nodes[0], "/nodes/node1/replication", json!({ "paused": false }));
    let script = done(dump(&nodes[0], &[]));
    let sizes = "SET distdb.read_quorum = 'all'; SELECT cardinality(s), _siblings FROM tags, carts";
    for (node, database) in [(&single, "distdb"), (&nodes[1], "other")] {
        done(psql(node, &format!("\\connect {database}\n{script}")));
        assert_eq!(done(psql(node, &format!("\\connect {database}\n{sizes}"))), "10002|102\n");
    }
    let too_many = "INSERT INTO tags (k, s) SELECT 2, array_agg(n::text) FROM generate_series(0, 10000) n";
    assert!(psql(&single, too_many).err.contains("10000 elements at most"));
}

#[test]
fn pg_dump_has_the_records_if_there_are_any() {
    let (folder, plan) = (Folder::new(), Plan::new());
    let (single, nodes) = (folder.start(), start_all(&plan));
    assert!(!done(client("pg_dump", &single, &[], "")).contains("kv"));
    done(psql(&single, "INSERT INTO kv.records VALUES ('greeting', '', 'hello'); CREATE ROLE app LOGIN"));
    let refused = client("pg_dump", &single, &["-U", "app"], "");
    assert!(refused.status != 0 && refused.err.contains("permission denied"), "{refused:?}");
    let script = done(client("pg_dump", &single, &[], ""));
    done(psql(&nodes[0], &format!("CREATE DATABASE other;\n{script}\n\\connect other\n{script}")));
    assert_eq!(done(client("pg_dump", &nodes[1], &["--data-only"], "")).matches("\\x68656c6c6f\n").count(), 1);
    let read =
        "SELECT encode(value, 'escape') FROM kv.records; SELECT count(*) FROM pg_class WHERE relname = 'records';";
    // In the database distdb it is still the built-in table, which other clients are not shown.
    assert_eq!(done(psql(&nodes[2], &format!("{read}\n\\connect other\n{read}"))), "hello\n0\nhello\n1\n");
}

#[test]
fn a_renamed_pg_dump_has_the_records_and_can_replace_them() {
    let folder = Folder::new();
    let node = folder.start();
    done(psql(&node, "INSERT INTO kv.records VALUES ('greeting', '', 'hello')"));
    let renamed = format!("postgresql://127.0.0.1:{}/distdb?application_name=nightly", node.pg_port);
    let script = done(client("pg_dump", &node, &["--clean", "-d", &renamed], ""));
    done(psql(&node, &format!("UPDATE kv.records SET value = 'later';\n{script}")));
    assert_eq!(done(psql(&node, "SELECT encode(value, 'escape') FROM kv.records")), "hello\n");
}

#[test]
fn psql_and_the_shell_restore_awkward_names_and_types() {
    let folder = Folder::new();
    let node = folder.start();
    let schema = r#"CREATE DATABASE one; CREATE DATABASE two;
        CREATE FUNCTION "begin"() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
        CREATE FUNCTION plain() RETURNS int BEGIN ATOMIC SELECT 1; SELECT 2; END;
        CREATE FUNCTION chosen() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN plain() + 1 END; END;
        CREATE TABLE bits AS SELECT B'101' AS b, ARRAY[B'11'] AS a; CREATE INDEX by_bits ON bits (b);
        CREATE EXTENSION citext; REVOKE ALL ON ALL FUNCTIONS IN SCHEMA public FROM PUBLIC;
        CREATE TYPE link AS (target regclass);
        CREATE TABLE objects (c regclass, t regtype[], p regprocedure);
        INSERT INTO objects VALUES ('by_bits', '{link,NULL}', 'plain()');
        CREATE TABLE excluded (id int PRIMARY KEY, f float8) WITH (replication = 'multi', conflict = 'vector', partitions = 1);
        INSERT INTO excluded VALUES (1, 1); SELECT set_config('test.context', _context, false) FROM excluded;
        UPDATE excluded SET f = '-0', _context = current_setting('test.context');
        UPDATE excluded SET f = 0, _context = current_setting('test.context')"#;
    done(psql(&node, schema));
    done(psql(&node, "ALTER TABLE objects ADD l link[]"));
    let refused = dump(&node, &[]).err;
    assert!(refused.contains("composite column \"l\""), "its oids would name other objects: {refused}");
    done(psql(&node, "ALTER TABLE objects DROP l"));
    let script = done(dump(&node, &[]));
    done(psql(&node, &format!("\\connect one\n{script}")));
    done(distdb(&["sql", &url(&node), "--database", "two"], script.as_bytes()));
    for database in ["one", "two"] {
        let query =
            format!("\\connect {database}\nSELECT begin(), chosen(), *, _siblings FROM bits, objects, excluded");
        assert_eq!(done(psql(&node, &query)), "1|3|101|{11}|by_bits|{link,NULL}|plain()|1|0|2\n");
    }
}

#[test]
fn a_replaced_records_table_takes_the_place_of_an_empty_one_only() {
    let folder = Folder::new();
    let node = folder.start();
    let other = Folder::new();
    let target = other.start();
    let schema = "DROP TABLE kv.records; CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea,
        PRIMARY KEY (partition_key, clustering_key)) WITH (replication = 'multi'); INSERT INTO kv.records VALUES ('a', '', 'b')";
    done(psql(&node, schema));
    let script = done(dump(&node, &[]));
    done(distdb(&["sql", &url(&target)], script.as_bytes()));
    assert!(psql(&target, &script).err.contains("kv.records is not empty"));
    let shown = "SHOW CREATE TABLE kv.records; TABLE kv.records";
    assert_eq!(done(psql(&target, shown)), done(psql(&node, shown)));
}

#[test]
fn a_materialized_view_that_cannot_be_refreshed_does_not_stop_the_restore() {
    let folder = Folder::new();
    let node = folder.start();
    let schema = "CREATE MATERIALIZED VIEW a AS SELECT 1 n; CREATE VIEW b AS TABLE a;
        CREATE MATERIALIZED VIEW c AS TABLE b; REFRESH MATERIALIZED VIEW a WITH NO DATA; CREATE DATABASE other";
    done(psql(&node, schema));
    let dumped = dump(&node, &[]);
    assert!(dumped.err.contains("public.c are left out; it stays unpopulated"), "{}", dumped.err);
    done(psql(&node, &format!("\\connect other\n{}", done(dumped))));
}

#[test]
fn transaction_blocks_read_multi_leader_tables_and_do_not_write_them() {
    let folder = Folder::new();
    let node = folder.start();
    let schema = "CREATE TABLE m (a int PRIMARY KEY, b int) WITH (replication = 'multi'); INSERT INTO m VALUES (1, 2);
        CREATE VIEW v AS TABLE m; CREATE TABLE plain (a int);
        CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT b FROM m); END'";
    done(psql(&node, schema));
    let cursor = "DECLARE c CURSOR FOR SELECT b FROM m; FETCH c";
    for read in ["SELECT b FROM m WHERE a = 1", "SELECT b FROM v", "COPY m (b) TO STDOUT", "SELECT f()", cursor] {
        let output = psql(&node, &format!("BEGIN; {read}; COMMIT"));
        assert_eq!(output.err.matches("\"m\" is read outside the transaction's snapshot").count(), 1, "{read}");
        assert_eq!(done(output), "2\n");
        let late = format!("BEGIN; {read}; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        assert!(psql(&node, &late).err.contains("before any query"), "{read}");
        let strict = format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {read}");
        assert!(psql(&node, &strict).err.contains("cannot be read in a SERIALIZABLE"), "{read}");
        assert_eq!(psql(&node, &format!("SET distdb.mixed_transactions = on; {strict}")).err, "");
    }
    for write in [
        "INSERT INTO m VALUES (3, 4)",
        "UPDATE m SET b = 0",
        "DELETE FROM v",
        "EXPLAIN ANALYZE DELETE FROM m",
        "WITH gone AS (DELETE FROM m RETURNING a) SELECT * FROM gone",
        "PREPARE p AS DELETE FROM m; EXECUTE p",
        "COPY m FROM STDIN;\n3\t4\n\\.\n",
    ] {
        let refusal = psql(&node, &format!("\\set VERBOSITY sqlstate\nBEGIN; {write}; COMMIT")).err;
        assert!(refusal.contains("0A000"), "{write}: {refusal}");
    }
    assert_eq!(rows(&mut node.connect(), "TABLE m"), ["1|2"]);
    let dumped = client("pg_dump", &node, &[], "");
    assert!(
        dumped.err.contains("partitioning and engine of public.m") && !dumped.err.contains("plain"),
        "{}",
        dumped.err
    );
    assert!(done(dumped).contains("1\t2\n"));
}

#[test]
fn template1_says_that_it_is_another_database() {
    let folder = Folder::new();
    let node = folder.start();
    let output = psql(&node, "\\connect template1\nSELECT current_database(); CREATE TABLE t (a int);");
    assert_eq!(output.out.trim(), "postgres");
    assert!(output.err.contains("this session uses \"postgres\""), "{}", output.err);
    assert!(output.err.contains("read-only transaction"), "{}", output.err);
}

const MEMBERS: &str = r#"
    CREATE ROLE owners; CREATE ROLE "a, 'b'"; CREATE ROLE lead; CREATE ROLE helper; CREATE ROLE clerk CREATEROLE;
    GRANT owners TO lead WITH ADMIN OPTION; GRANT lead TO helper GRANTED BY clerk; GRANT owners TO clerk GRANTED BY lead;
    GRANT owners TO helper WITH SET FALSE GRANTED BY lead; GRANT "a, 'b'" TO helper WITH INHERIT FALSE, ADMIN TRUE"#;

/// The memberships of a node, as a session with these settings sees them.
fn memberships(node: &Node, settings: &str) -> String {
    let query = "SELECT member::regrole::text, roleid::regrole::text, grantor::regrole, admin_option, inherit_option, set_option
        FROM pg_auth_members ORDER BY 1, 2";
    done(psql(node, &format!("{settings}; {query}")))
}

#[test]
fn pg_dumpall_keeps_the_options_and_grantors_of_memberships() {
    let (folder, other) = (Folder::new(), Folder::new());
    let (source, target) = (folder.start(), other.start());
    done(psql(&source, MEMBERS));
    let dumped = client("pg_dumpall", &source, &["--roles-only"], "");
    assert!(dumped.err.contains("INHERIT or SET options of helper"), "{}", dumped.err);
    let script = done(dumped).replace("CREATE ROLE distdb;", "");
    assert!(!script.contains("GRANT owners TO helper"), "PostgreSQL would grant too much: {script}");
    done(psql(&target, &script));
    assert_eq!(memberships(&target, ""), memberships(&source, ""));
    assert_eq!(done(psql(&target, "SELECT count(*) FROM pg_db_role_setting")).trim(), "0");

    let forged = r#"SET ROLE helper; ALTER ROLE helper SET distdb.membership = '{"role": "clerk", "admin": false, "set": true}'"#;
    assert!(psql(&target, forged).err.contains("must have admin option"));
}

#[test]
fn a_later_pg_dumpall_sees_the_grantors_that_postgresql_accepts() {
    let folder = Folder::new();
    let node = folder.start();
    done(psql(&node, MEMBERS));
    let as_tool = "SET application_name = pg_dumpall; SET distdb.dumpall_version = 16";
    let expected = memberships(&node, "").replace("helper|lead|clerk", "helper|lead|distdb");
    assert_eq!(memberships(&node, as_tool), expected);
    // Each of the two then has the option from the other.
    done(psql(&node, "GRANT owners TO clerk WITH ADMIN OPTION; REVOKE owners FROM lead"));
    done(psql(&node, "GRANT owners TO lead WITH ADMIN OPTION GRANTED BY clerk"));
    let shown = memberships(&node, as_tool);
    assert!(
        ["clerk|owners|distdb", "helper|owners|lead", "lead|owners|distdb"].iter().all(|it| shown.contains(it)),
        "{shown}"
    );
}

#[test]
fn pg_dump_keeps_the_order_of_sequences() {
    let (folder, other) = (Folder::hashed(), Folder::hashed());
    let (source, target) = (folder.start(), other.start());
    let schema = "CREATE SEQUENCE plain; CREATE SEQUENCE ticket ORDER; COMMENT ON SEQUENCE ticket IS 'in turn';
        CREATE TABLE event (id int GENERATED ALWAYS AS IDENTITY (ORDER))";
    done(psql(&source, schema));
    done(psql(&target, &done(client("pg_dump", &source, &[], ""))));
    let query =
        "SELECT relname, reloptions, obj_description(oid, 'pg_class') FROM pg_class WHERE relkind = 'S' ORDER BY 1";
    let restored = done(psql(&target, query));
    assert_eq!(
        Vec::from_iter(restored.lines()),
        ["event_id_seq|{order=true}|", "plain||", "ticket|{order=true}|in turn"]
    );
}
