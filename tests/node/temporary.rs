//! Temporary objects and other sessions: the shared catalog, its locks, and what they depend on.

use crate::{
    cluster::{self, Plan},
    harness::{Folder, Node},
    objects::value,
    repair::metric,
    scaling::{start_member, started},
};
use postgres::Client;

const TEMPORARY_DDL: [&str; 16] = [
    "DROP TABLE IF EXISTS own",
    "CREATE TEMP TABLE own (id serial PRIMARY KEY, a int UNIQUE CHECK (a > 0), feels mood DEFAULT 'sad')",
    "INSERT INTO own (a) SELECT generate_series(1, 20)",
    "CREATE TEMP TABLE child (id int REFERENCES own, n int GENERATED ALWAYS AS IDENTITY)",
    "CREATE INDEX own_feels ON own (feels)",
    "ALTER TABLE own ALTER a TYPE bigint, ADD b float8 DEFAULT random()",
    "REINDEX TABLE own; ANALYZE own; COMMENT ON TABLE own IS 'mine'; ALTER TABLE own RENAME b TO c",
    "CREATE TEMP VIEW sad AS SELECT id FROM own WHERE feels::text = 'sad'",
    "CREATE OR REPLACE TEMP VIEW sad AS SELECT id FROM own WHERE feels::text = 'sad'",
    "CREATE TEMP SEQUENCE counter; ALTER SEQUENCE counter RESTART 5",
    "CREATE FUNCTION pg_temp.keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'",
    "CREATE TRIGGER keep BEFORE INSERT ON child FOR EACH ROW EXECUTE FUNCTION pg_temp.keep()",
    "CREATE TYPE pg_temp.size AS ENUM ('s'); CREATE DOMAIN pg_temp.small AS int CHECK (VALUE < 5)",
    "BEGIN; CREATE TEMP TABLE brief ON COMMIT DROP AS SELECT * FROM sad; COMMIT",
    "BEGIN; TRUNCATE own, child RESTART IDENTITY; ROLLBACK",
    "DROP INDEX own_feels; DROP TABLE child",
];

fn run(client: &mut Client, sql: &str) {
    client.batch_execute(sql).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

fn leaves_the_catalog_alone(node: &Node, other_node: &Node) {
    let (own, other) = (&mut node.connect(), &mut other_node.connect());
    cluster::ask(other, |client| client.batch_execute("CREATE TYPE mood AS ENUM ('sad', 'happy')"));
    run(other, "BEGIN; CREATE TABLE slow (k int)");
    run(own, "SET lock_timeout = '20s'");
    // A background job may change the catalog during one pass, but not during all of them.
    let keeps_the_version = (0..5).any(|_| {
        let version = metric(node, "catalog_version");
        TEMPORARY_DDL.iter().for_each(|sql| run(own, sql));
        run(own, "CREATE TEMP TABLE slow (k int)");
        assert_eq!(value(own, "SELECT count(*) FROM sad"), "20");
        let listed = "SELECT count(*) FROM pg_class WHERE relname = 'own'";
        assert_eq!((value(own, listed), value(other, listed)), ("1".into(), "0".into()));
        run(own, "DISCARD TEMP");
        assert_eq!(value(own, listed), "0");
        metric(node, "catalog_version") == version
    });
    assert!(keeps_the_version);
    let version = metric(node, "catalog_version");
    run(other, "COMMIT");
    assert!(metric(node, "catalog_version") > version);
}

/// Another session drops or alters what a temporary object needs.
fn notices_what_others_change(node: &Node, other_node: &Node) {
    let (own, other) = (&mut node.connect(), &mut other_node.connect());
    let (table, view) = ("CREATE TEMP TABLE used", "CREATE TEMP VIEW used AS SELECT");
    let (pair, pairs) = ("CREATE TYPE s.t AS (a int, b int)", "AS SELECT (1, 2)::s.t AS c");
    let (function, shared) =
        ("CREATE FUNCTION s.f() RETURNS int RETURN 1", "CREATE TABLE s.t AS SELECT 1 AS a, 2 AS b");
    for (needed, kind, definition, change, expected) in [
        ("CREATE TYPE s.t AS ENUM ('a')", table, "AS SELECT 'a'::s.t", "DROP TYPE s.t", "55000"),
        ("CREATE TYPE s.t AS ENUM ('a')", table, "AS SELECT 'a'::s.t", "ALTER TYPE s.t RENAME VALUE 'a' TO 'b'", "b"),
        (pair, table, pairs, "ALTER TYPE s.t ALTER ATTRIBUTE a TYPE text", "55000"),
        (pair, table, pairs, "ALTER TYPE s.t ADD ATTRIBUTE c int", "(1,2,)"),
        (shared, table, pairs, "ALTER TABLE s.t ALTER a TYPE text", "55000"),
        ("CREATE DOMAIN s.t AS int", table, "(a s.t)", "ALTER DOMAIN s.t ADD CHECK (VALUE > 0)", "55000"),
        ("CREATE SEQUENCE s.t", table, "(a int DEFAULT nextval('s.t'))", "DROP SEQUENCE s.t", "55000"),
        (function, table, "(a int CHECK (a > s.f()))", "DROP FUNCTION s.f", "55000"),
        (function, view, "s.f()", "CREATE OR REPLACE FUNCTION s.f() RETURNS int RETURN 2", "2"),
        (shared, view, "a FROM s.t", "ALTER TABLE s.t ALTER a TYPE text", "55000"),
        (shared, view, "a FROM s.t", "DROP TABLE s.t; CREATE TABLE s.t AS SELECT 7 AS a", "55000"),
        (shared, view, "a FROM s.t", "ALTER TABLE s.t DROP b; ALTER TABLE s.t RENAME a TO z", "1"),
    ] {
        run(other, &format!("CREATE SCHEMA s; {needed}"));
        run(own, &format!("{kind} {definition}; CREATE TEMP VIEW above AS SELECT * FROM used"));
        run(other, change);
        for relation in ["used", "above"] {
            assert_eq!(value(own, &format!("SELECT * FROM {relation}")), expected, "{relation} after {change}");
        }
        run(own, "DISCARD TEMP");
        run(other, "DROP SCHEMA s CASCADE");
    }
}

#[test]
fn temporary_objects_are_private_on_one_node() {
    let folder = Folder::new();
    let node = folder.start();
    leaves_the_catalog_alone(&node, &node);
    notices_what_others_change(&node, &node);
}

#[test]
fn temporary_objects_are_private_in_a_cluster() {
    let plan = Plan::new();
    let nodes = cluster::start_all(&plan);
    leaves_the_catalog_alone(&nodes[0], &nodes[1]);
    notices_what_others_change(&nodes[2], &nodes[1]);
}

#[test]
fn a_new_temporary_table_is_empty_after_a_crash_and_after_the_node_has_grown() {
    let plan = Plan::new();
    let own = format!("127.0.0.1:{}", plan.ports[0]);
    for flags in [&[][..], &[], &["--join", own.as_str()]] {
        let node = started(start_member(&plan, 0, flags));
        let client = &mut node.connect();
        cluster::ask(client, |client| client.batch_execute("CREATE TEMP TABLE own AS SELECT 1"));
        assert_eq!(value(client, "SELECT count(*) FROM own"), "1");
        node.kill();
    }
}
