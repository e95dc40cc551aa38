//! `distdb restore --table` on real processes: from both kinds of backup, into a single node and into another cluster.

use crate::{
    api::Api,
    backup::text,
    cluster::{Plan, start_all},
    cluster_backup::rows,
    harness::{Folder, Node},
    membership::distdb,
};
use serde_json::Value;
use std::path::Path;

const SETUP: &str = "
    CREATE ROLE ann;
    CREATE TYPE mood AS ENUM ('calm', 'cross');
    CREATE TYPE pair AS (n int, m mood);
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.note := upper(NEW.note); RETURN NEW; END $$;
    CREATE TABLE customers (id int PRIMARY KEY);
    CREATE TABLE orders (
        id serial PRIMARY KEY, customer int REFERENCES customers, amount positive CHECK (amount < 1000), note text UNIQUE,
        state mood DEFAULT 'cross', moods mood[], last pair, twice int GENERATED ALWAYS AS (amount * 2) STORED);
    CREATE INDEX orders_lower ON orders (lower(note)) WHERE state = 'cross';
    CREATE TRIGGER shout BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION shout();
    CREATE VIEW totals AS SELECT sum(amount) FROM orders;
    GRANT SELECT, UPDATE (note) ON orders TO ann;
    ALTER TABLE orders ENABLE ROW LEVEL SECURITY;
    CREATE POLICY small ON orders TO ann USING (orders.amount < 4 AND state = 'cross');
    COMMENT ON TABLE orders IS 'all orders';
    CREATE TABLE notes (note text);
    INSERT INTO notes VALUES ('a'), ('b');
    INSERT INTO customers VALUES (1);
    INSERT INTO orders (customer, amount, note, moods, last)
        SELECT 1, n, 'note ' || n, '{cross,calm}', ROW(n, 'calm')::pair FROM generate_series(1, 300) n";

fn restore(node: &Node, place: &Path, words: &[&str]) -> Result<String, String> {
    distdb(node, &[&["restore", text(place), "--table"], words].concat())
}

fn assert_says(said: &str, words: &[&str]) {
    assert!(words.iter().all(|word| said.contains(word)), "{words:?}: {said}");
}

fn state_of(node: &Node, sql: &str) -> String {
    node.connect().batch_execute(sql).expect_err(sql).code().expect("a SQLSTATE").code().to_owned()
}

/// A restored `orders` has the saved rows, and all its parts work.
fn check_orders(node: &Node, table: &str, saved: &[String]) {
    assert_eq!(rows(node, &format!("SELECT * FROM {table} ORDER BY id")), saved);
    assert_eq!(rows(node, &format!("SELECT id FROM {table} WHERE lower(note) = 'note 7' AND state = 'cross'")), ["7"]);
    assert_eq!(rows(node, &format!("SELECT obj_description('{table}'::regclass, 'pg_class')")), ["all orders"]);
    let insert = |values: &str| format!("INSERT INTO {table} (amount, note) VALUES ({values})");
    let returned = rows(node, &(insert("4, 'new'") + " RETURNING id > 300, note, state, twice"));
    assert_eq!(returned, ["t|NEW|cross|8"]);
    let states = ["0, 'x'", "1000, 'x'", "1, 'note 7'"].map(|values| state_of(node, &insert(values)));
    assert_eq!(states, ["23514", "23514", "23505"]);
    distdb(node, &["verify"]).unwrap();
}

#[test]
fn a_table_comes_back_with_all_its_parts() {
    let folder = Folder::hashed();
    let (node, files, logical) = (folder.start(), folder.path().join("files"), folder.path().join("logical"));
    rows(&node, SETUP);
    let saved = rows(&node, "SELECT * FROM orders ORDER BY id");
    distdb(&node, &["backup", text(&files)]).unwrap();
    distdb(&node, &["backup", text(&logical), "--logical"]).unwrap();
    rows(&node, "DELETE FROM orders WHERE id > 1");

    let refusals: [(&[&str], &str); 4] = [
        (&["orders"], "already exists"),
        (&["order"], "has no table"),
        (&["orders", "--as", "nowhere.orders"], "has no schema"),
        (&["orders", "--as", "a.b.c.d"], "is not valid"),
    ];
    for (words, expected) in refusals {
        assert_says(&restore(&node, &logical, words).unwrap_err(), &[expected]);
    }
    for (place, table) in [(&files, "from_files"), (&logical, "from_rows")] {
        let said = restore(&node, place, &["orders", "--as", table]).unwrap();
        assert_says(&said, &["300 rows", "VALIDATE CONSTRAINT orders_customer_fkey", "public.totals"]);
        check_orders(&node, table, &saved);
        assert_eq!(rows(&node, &format!("SELECT has_table_privilege('ann', '{table}', 'SELECT')")), ["t"]);
        assert_eq!(rows(&node, &format!("SET ROLE ann; SELECT count(*) FROM {table}")), ["3"]);
        assert_eq!(rows(&node, &format!("SELECT has_column_privilege('ann', '{table}', 'note', 'UPDATE')")), ["t"]);
        assert_eq!(state_of(&node, &format!("UPDATE {table} SET customer = 2")), "23503");
        rows(&node, &format!("ALTER TABLE {table} VALIDATE CONSTRAINT orders_customer_fkey"));
    }
    assert_eq!(rows(&node, "SELECT count(*) FROM orders"), ["1"]);
    // The original still has its parts.
    rows(&node, "DROP POLICY small ON orders; DROP TRIGGER shout ON orders");
    node.kill();
    assert_eq!(rows(&folder.start(), "SELECT count(*) FROM from_files"), ["301"]);

    // This cluster has tables of its own, and none of the types, functions and roles.
    let plan = Plan::new();
    let nodes = start_all(&plan);
    rows(&nodes[0], "CREATE TYPE mood AS ENUM ('cross')");
    assert_says(&restore(&nodes[0], &logical, &["orders"]).unwrap_err(), &["public.mood, which is different"]);
    rows(&nodes[0], "DROP TYPE mood");
    let said = restore(&nodes[0], &files, &["orders"]).unwrap();
    assert_says(
        &said,
        &["created type public.mood", "created function public.shout", "left out foreign key", "\"ann\""],
    );
    check_orders(&nodes[1], "orders", &saved);
    restore(&nodes[2], &logical, &["distdb.public.notes"]).unwrap();
    assert_eq!(rows(&nodes[0], "INSERT INTO notes VALUES ('c'); SELECT count(*) FROM notes"), ["3"]);
}

#[test]
fn an_index_on_a_column_that_replicas_compute_is_whole() {
    let (plan, folder) = (Plan::with_folder(Folder::new()), Folder::new());
    let (nodes, single) = (start_all(&plan), folder.start());
    for (node, place) in [(&nodes[0], folder.path().join("cluster")), (&single, folder.path().join("single"))] {
        let columns = "id int PRIMARY KEY, a int, twice int GENERATED ALWAYS AS (a * 2) STORED";
        rows(node, &format!("CREATE TABLE m ({columns}) WITH (replication = 'multi', conflict = 'crdt')"));
        rows(node, "CREATE INDEX ON m (twice)");
        rows(node, "INSERT INTO m (id, a) SELECT n, n FROM generate_series(1, 50) n");
        distdb(node, &["backup", text(&place), "--logical"]).unwrap();
        restore(node, &place, &["m", "--as", "again"]).unwrap();
        assert_eq!(rows(node, "SELECT id FROM again WHERE twice = 6"), ["3"]);
        distdb(node, &["verify"]).unwrap();
    }
}

#[test]
fn an_index_is_not_read_if_its_text_search_configuration_has_changed() {
    const TABLE: &str = "
        CREATE TEXT SEARCH CONFIGURATION own (COPY = simple);
        CREATE TABLE notes (id int PRIMARY KEY, body text);
        CREATE INDEX ON notes USING gin (to_tsvector('own', body));
        INSERT INTO notes SELECT n, 'running' FROM generate_series(1, 50) n";
    let folder = Folder::new();
    let (node, files) = (folder.start(), folder.path().join("files"));
    rows(&node, TABLE);
    distdb(&node, &["backup", text(&files)]).unwrap();
    let said = restore(&node, &files, &["notes", "--as", "same"]).unwrap();
    assert!(!said.contains("REINDEX"), "{said}");

    rows(&node, "ALTER TEXT SEARCH CONFIGURATION own ALTER MAPPING FOR asciiword WITH english_stem");
    assert_says(&restore(&node, &files, &["notes", "--as", "older"]).unwrap(), &["until REINDEX"]);
    assert_eq!(rows(&node, "SELECT count(*) FROM older WHERE to_tsvector('own', body) @@ 'run'"), ["50"]);
    distdb(&node, &["verify"]).unwrap();
}

/// Makes a logical backup, and runs a statement after its snapshot. A node of release 0.3 sent no catalog with its last page.
fn back_up_during(node: &Node, place: &Path, statement: &str, is_older: bool) {
    let post = |path: &str, _: &[u8]| -> distdb::Result<Value> {
        let reply = Api::new(node.http_port).send("POST", path, &[("X-Distdb-Command", "1")], &[]);
        let mut answer = reply.json();
        assert_eq!(reply.status, 200, "{answer}");
        if path.starts_with("/backup/begin") {
            rows(node, statement);
        } else if is_older {
            answer.as_object_mut().unwrap().remove("catalog");
        }
        Ok(answer)
    };
    distdb::node::backup::logical::make(place, None, &post, Box::new(|_| Ok(()))).unwrap();
}

#[test]
fn restored_sequences_are_beyond_the_multi_leader_rows_of_the_backup() {
    const TABLE: &str = "CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE labels;
        CREATE TABLE ev (id bigserial PRIMARY KEY, n int DEFAULT nextval('down'), label text) WITH (replication = 'multi')";
    const INSERT: &str = "INSERT INTO ev (label) SELECT nextval('labels') FROM generate_series(1, 200)";
    let (plan, folder) = (Plan::with_folder(Folder::new()), Folder::new());
    let (nodes, single) = (start_all(&plan), folder.start());
    for (node, is_older) in [(&nodes[0], false), (&single, false), (&nodes[1], true)] {
        let other = Folder::new();
        let (place, target) = (other.path().join("backups"), other.start());
        rows(node, &format!("DROP TABLE IF EXISTS ev, again; DROP SEQUENCE IF EXISTS down, labels; {TABLE}"));
        back_up_during(node, &place, INSERT, is_older);
        restore(node, &place, &["ev", "--as", "again"]).unwrap();
        assert_eq!(rows(node, "INSERT INTO again DEFAULT VALUES RETURNING id > 200"), ["t"]);
        distdb(&target, &["restore", text(&place)]).unwrap();
        // The rows do not tell where a label came from.
        let beyond = "INSERT INTO ev DEFAULT VALUES RETURNING id > 200, n < -200, nextval('labels') > 200";
        assert_eq!(rows(&target, beyond), [if is_older { "t|t|f" } else { "t|t|t" }]);
    }
}
