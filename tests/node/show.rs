//! SHOW DATABASES, SHOW TABLES, and SHOW CREATE TABLE, whose output must create the same table again.

use crate::{
    cluster::{Plan, start_all},
    harness::Folder,
    plans::rows,
};
use postgres::Client;

/// What is created, and what SHOW CREATE TABLE must then say, without its line breaks.
const TABLES: [(&str, &str); 8] = [
    ("(a int)", "(a integer);"),
    (
        "(gone int, \"A b\" varchar(5)[] DEFAULT '{x}', \"user\" numeric(6,2) PRIMARY KEY, c bool UNIQUE DEFAULT (1 IS NULL OR true));
         ALTER TABLE s.t DROP gone; CREATE INDEX i ON s.t (c DESC NULLS LAST); CREATE INDEX h ON s.t (c) USING HASH",
        "CONSTRAINT t_pkey PRIMARY KEY (\"user\"), CONSTRAINT t_c_key UNIQUE (c)); \
         CREATE INDEX i ON s.t USING btree (c DESC NULLS LAST); CREATE INDEX h ON s.t USING hash (c);",
    ),
    (
        "(a int, b text, PRIMARY KEY (a, b)) PARTITION BY HASH (a) WITH (partitions = 5, rf = 1, engine = 'memory')",
        "PARTITION BY HASH (a) WITH (partitions = 5, replication_factor = 1, engine = 'memory');",
    ),
    (
        "(a int PRIMARY KEY) WITH (partitioning = 'ring', partitions_per_node = 3)",
        "(a)) WITH (partitioning = 'ring', partitions_per_node = 3);",
    ),
    (
        "(a text, b int, PRIMARY KEY (a, b)) WITH (partitioning = 'range', bounds = ARRAY['', 'NULL', 'o''\\,'])",
        "PARTITION BY RANGE (a, b) WITH (bounds = ARRAY['', 'NULL', 'o''\\,']);",
    ),
    (
        "(a timestamptz PRIMARY KEY) PARTITION BY RANGE (a) WITH (bounds = '{2024-01-01}')",
        "PARTITION BY RANGE (a) WITH (bounds = ARRAY['2024-01-01 00:00:00+00']);",
    ),
    (
        "(a int PRIMARY KEY, n gcounter, s orset) WITH (replication = 'multi', partitions = 2, rf = 2, read_quorum = 2)",
        "replication_factor = 2, replication = 'multi', conflict = 'crdt', write_quorum = 'quorum', read_quorum = '2', \
         sloppy = false, topology = 'mesh');",
    ),
    (
        "(a int PRIMARY KEY) WITH (replication = 'leader')",
        "WITH (partitions = 1, replication = 'leader', sync_followers = 0, failover = 'freshest');",
    ),
];

fn check(client: &mut Client) {
    client.batch_execute("CREATE SCHEMA s").unwrap();
    client.batch_execute("CREATE DATABASE added").unwrap();
    assert_eq!(rows(client, "SHOW DATABASES"), ["added", "distdb", "postgres"]);
    // One prepared statement for all, so it must follow the name to each new table.
    client.batch_execute("CREATE TABLE s.t (a text); CREATE TABLE public.z (a int)").unwrap();
    let show = client.prepare("SHOW CREATE TABLE S.T").unwrap();
    assert_eq!(rows(client, "SHOW TABLES FROM s"), ["s|t"]);
    assert!(rows(client, "SHOW TABLES").ends_with(&["public|z".into(), "s|t".into()]));
    for (created, expected) in TABLES {
        client.batch_execute(&format!("DROP TABLE s.t; CREATE TABLE s.t {created}")).unwrap();
        let shown: String = client.query_one(&show, &[]).unwrap().get("create_statement");
        let flat = shown.replace("(\n    ", "(").replace("\n    ", " ").replace("\n)", ")").replace('\n', " ");
        assert!(flat.starts_with("CREATE TABLE s.t (") && flat.ends_with(expected), "{shown}");
        let columns = "SELECT column_name, udt_name, character_maximum_length, numeric_scale, is_nullable, column_default \
            FROM information_schema.columns WHERE table_schema = 's' ORDER BY ordinal_position";
        let before = rows(client, columns);
        client.batch_execute(&format!("DROP TABLE s.t; {shown}")).expect(&shown);
        assert_eq!(rows(client, columns), before);
        assert_eq!(client.query_one(&show, &[]).unwrap().get::<_, String>(1), shown);
    }
    client.batch_execute("BEGIN; DROP TABLE s.t").unwrap();
    assert!(rows(client, "SHOW TABLES FROM s").is_empty());
    client.batch_execute("ROLLBACK; SET tables.colour = 'red'").unwrap();
    assert_eq!(rows(client, "SHOW tables.colour"), ["red"]);
    for (statement, state) in
        [("SHOW CREATE TABLE absent", "42P01"), ("SHOW TABLES FROM absent", "3F000"), ("SHOW TABLES LIKE 't'", "42601")]
    {
        assert_eq!(client.batch_execute(statement).unwrap_err().code().unwrap().code(), state, "{statement}");
    }
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    check(&mut folder.start().connect());
}

#[test]
fn on_a_cluster() {
    let plan = Plan::new();
    check(&mut start_all(&plan)[1].connect());
}
