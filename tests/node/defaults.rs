//! `--defaults`, the locales of databases, and what a dump keeps of both.

use crate::{
    cluster::{NODES, Plan},
    harness::{Folder, Node},
    shell::{distdb, url},
};
use distdb::Config;
use postgres::{Client, NoTls, SimpleQueryMessage};
use std::fs;

const BEHAVIOUR: &str =
    "CREATE TEMPORARY SEQUENCE s; SELECT current_setting('transaction_isolation'), lower('É'), reloptions
    FROM pg_class WHERE oid = 's'::regclass";
const LIKE_POSTGRES: &str = "read committed|é|{order=true}";
const AS_RELEASED: &str = "repeatable read|É|";

fn connect(node: &Node, database: &str) -> Client {
    Client::connect(&format!("host=127.0.0.1 port={} user=distdb dbname={database}", node.pg_port), NoTls).unwrap()
}

/// All values that some statements give in a new session.
#[track_caller]
fn ask(node: &Node, database: &str, sql: &str) -> String {
    let mut values = Vec::new();
    for message in connect(node, database).simple_query(sql).unwrap() {
        if let SimpleQueryMessage::Row(row) = message {
            values.extend((0..row.len()).map(|at| row.get(at).unwrap_or_default().to_owned()));
        }
    }
    values.join("|")
}

#[test]
fn the_first_start_chooses_and_a_later_one_cannot_differ() {
    let folder = Folder::new();
    let node = folder.start_with(&["--defaults", "postgres"]).unwrap();
    ask(&node, "distdb", "CREATE DATABASE inherited");
    node.kill();
    let refused = folder.start_with(&["--defaults", "distdb"]).err().unwrap();
    assert!(refused.contains("were set up with the defaults postgres"), "{refused}");

    let node = folder.start();
    ask(&node, "distdb", "CREATE DATABASE own DEFAULTS distdb");
    ask(&node, "distdb", "ALTER DATABASE inherited RENAME TO renamed");
    let behaviours = ["distdb", "postgres", "renamed", "own"].map(|database| ask(&node, database, BEHAVIOUR));
    assert_eq!(behaviours, [LIKE_POSTGRES, LIKE_POSTGRES, LIKE_POSTGRES, AS_RELEASED]);
    ask(&node, "distdb", "ALTER SYSTEM SET default_transaction_isolation = 'serializable'");
    assert_eq!(ask(&node, "renamed", "SHOW transaction_isolation"), "serializable");
}

#[test]
fn databases_that_are_in_use_keep_their_defaults() {
    let folder = Folder::new();
    assert!(folder.start_with(&["--defaults", "mysql"]).err().unwrap().contains("Write scalable, postgres or distdb"));
    let node = folder.start();
    ask(&node, "distdb", "CREATE TABLE t (name text)");
    node.kill();
    let refused = folder.start_with(&["--defaults", "postgres"]).err().unwrap();
    assert!(refused.contains("CREATE DATABASE name DEFAULTS postgres"), "{refused}");
    assert_eq!(preset(&folder.start_with(&["--defaults", "scalable"]).unwrap()), "scalable");
}

/// The defaults that the node's first database and a new one show by their behaviour.
#[track_caller]
fn preset(node: &Node) -> &'static str {
    ask(node, "distdb", "CREATE DATABASE probe");
    let method =
        "CREATE TABLE probe (k int PRIMARY KEY); SELECT partitioning FROM system.tables WHERE table_name = 'probe';
        DROP TABLE probe";
    let [first, new] = ["distdb", "probe"].map(|name| (ask(node, name, BEHAVIOUR), ask(node, name, method)));
    ask(node, "distdb", "DROP DATABASE probe");
    assert_eq!(first, new);
    match (&*new.0, &*new.1) {
        (LIKE_POSTGRES, "auto") => "scalable",
        (LIKE_POSTGRES, "hash") => "postgres",
        (AS_RELEASED, "hash") => "distdb",
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_server_is_scalable_and_the_flag_can_change_that_until_it_is_used() {
    let folder = Folder::new();
    let node = folder.start();
    assert_eq!(preset(&node), "scalable");
    node.kill();
    folder.start_with(&["--defaults", "distdb"]).unwrap().kill();
    assert_eq!(preset(&folder.start()), "distdb");
}

#[test]
fn a_new_embedded_node_has_hash_tables_also_when_a_server_opens_it() {
    let folder = Folder::new();
    let config = Config { cores: 2, memory_bytes: 256 << 20, ..Config::embedded(folder.path().join("data")) };
    distdb::Node::start(config).unwrap().stop().unwrap();
    assert_eq!(preset(&folder.start()), "postgres");
}

/// Gives a node a directory that has a label and no stored defaults, as a first start leaves it that has not come far.
fn start_labelled(folder: &Folder, more: &str) -> Node {
    let data = folder.path().join("data");
    for shard in ["shard_0", "shard_1", "wal/shard_0", "wal/shard_1"] {
        fs::create_dir_all(data.join(shard)).unwrap();
    }
    fs::write(data.join("NODE"), format!("node_id = 'node1'\nformat = 2\nshards = 2\nfolder = 7\n{more}")).unwrap();
    folder.start()
}

#[test]
fn an_interrupted_first_start_gets_the_new_defaults_and_an_empty_node_of_a_release_does_not() {
    assert_eq!(preset(&start_labelled(&Folder::new(), "is_founding = true")), "scalable");
    assert_eq!(preset(&start_labelled(&Folder::new(), "")), "distdb");
}

#[test]
fn an_interrupted_first_start_leaves_a_node_that_starts_and_balances_by_load() {
    let (probed, labelled) = (Folder::new(), Folder::new());
    fs::create_dir(probed.path().join("data")).unwrap();
    fs::write(probed.path().join("data/.probe-7"), "").unwrap();
    for node in [probed.start(), start_labelled(&labelled, "is_founding = true")] {
        assert_eq!(crate::monitoring::get(&node, "/cluster")["settings"]["hot_spot_interval"], 10);
    }
}

#[test]
fn a_restored_backup_brings_its_defaults_unless_the_flag_has_chosen() {
    let (source, backups) = (Folder::new(), Folder::new());
    let (node, location) = (start_labelled(&source, ""), backups.path().to_str().unwrap());
    let succeed = |words: &[&str]| {
        let done = distdb(words, b"");
        assert_eq!(done.status, 0, "{}", done.err);
    };
    succeed(&["backup", location, "--logical", "--http-port", &node.http_port.to_string()]);

    let target = Folder::new();
    let node = target.start();
    succeed(&["restore", location, "--http-port", &node.http_port.to_string()]);
    node.kill();
    assert_eq!(preset(&target.start()), "distdb");

    let target = Folder::new();
    succeed(&["restore", location, "--data-dir", target.path().join("data").to_str().unwrap()]);
    assert_eq!(preset(&target.start_with(&["--cores", "1"]).unwrap()), "distdb");

    let target = Folder::new();
    let node = target.start_with(&["--defaults", "postgres"]).unwrap();
    succeed(&["restore", location, "--http-port", &node.http_port.to_string()]);
    ask(&node, "distdb", "CREATE DATABASE later");
    assert_eq!(["distdb", "later"].map(|name| ask(&node, name, BEHAVIOUR)), [AS_RELEASED, LIKE_POSTGRES]);
}

#[test]
fn ids_of_a_new_cluster_increase_across_nodes_and_restarts() {
    let plan = Plan::with_folder(Folder::new());
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    ask(&nodes[0], "distdb", "CREATE TABLE event (id bigint GENERATED ALWAYS AS IDENTITY (CACHE 1))");
    let insert = |node: &Node| -> i64 {
        // A leader may be changing.
        let attempt = |_| node.connect().query_one("INSERT INTO event DEFAULT VALUES RETURNING id", &[]).ok();
        (0..20).find_map(attempt).expect("an insert succeeds").get(0)
    };
    let mut ids = Vec::from_iter(nodes.iter().chain(&nodes).map(insert));
    // It has the block.
    nodes.remove(0).kill();
    nodes.push(plan.start(0).join().unwrap());
    ids.extend(nodes.iter().chain(&nodes).map(insert));
    assert!(ids.is_sorted_by(|before, after| before < after), "{ids:?}");
    assert_eq!(preset(&nodes[2]), "scalable");
}

#[test]
fn the_usual_locales_are_shown_and_honoured() {
    let folder = Folder::hashed();
    let node = folder.start();
    let cases = [
        ("LOCALE 'POSIX'", "c|C|C||B a é|éß"),
        ("ENCODING 'UTF8' LC_COLLATE 'C.UTF-8' LC_CTYPE 'C.UTF-8'", "c|C.UTF-8|C.UTF-8||B a é|Éß"),
        ("TEMPLATE template0 LOCALE 'en_US.UTF-8'", "c|en_US.UTF-8|en_US.UTF-8||a B é|Éß"),
        ("LC_COLLATE 'C' LC_CTYPE 'en_US.utf8'", "c|C|en_US.utf8||B a é|Éß"),
        ("LC_COLLATE 'de_DE.UTF-8'", "c|de_DE.UTF-8|C||a B é|éß"),
        ("LOCALE_PROVIDER icu ICU_LOCALE 'und'", "i|C|C|und|a B é|ÉSS"),
        ("LOCALE_PROVIDER builtin LOCALE 'C.UTF-8'", "b|C.UTF-8|C.UTF-8|C.UTF-8|B a é|Éß"),
        ("LOCALE_PROVIDER builtin BUILTIN_LOCALE 'PG_UNICODE_FAST'", "b|C|C|PG_UNICODE_FAST|B a é|ÉSS"),
    ];
    let shown =
        "SELECT datlocprovider, datcollate, datctype, daticulocale FROM pg_database WHERE datname = current_database();
        SELECT string_agg(t, ' ' ORDER BY t), upper('éß') FROM unnest('{é,a,B}'::text[]) t";
    for (number, (options, expected)) in cases.into_iter().enumerate() {
        ask(&node, "distdb", &format!("CREATE DATABASE d{number} {options}"));
        assert_eq!(ask(&node, &format!("d{number}"), shown), expected, "{options}");
    }
}

#[test]
fn scalable_is_stored_and_a_dump_keeps_each_partitioning() {
    let folder = Folder::new();
    folder.start_with(&["--defaults", "scalable"]).unwrap().kill();
    let refused = folder.start_with(&["--defaults", "postgres"]).err().unwrap();
    assert!(refused.contains("were set up with the defaults scalable"), "{refused}");
    let node = folder.start();
    assert_eq!(ask(&node, "distdb", BEHAVIOUR), LIKE_POSTGRES);
    let schema = "CREATE TABLE a (k int PRIMARY KEY); CREATE TABLE b (k int) WITH (partitioning = 'hash');
        CREATE MATERIALIZED VIEW c AS SELECT * FROM a";
    ask(&node, "distdb", schema);
    let dump = distdb(&["dump", &url(&node)], b"");
    assert!(dump.status == 0 && !dump.err.contains("DEFAULTS"), "{}", dump.err);
    for defaults in ["scalable", "distdb"] {
        let copy = format!("copy_{defaults}");
        ask(&node, "distdb", &format!("CREATE DATABASE {copy} DEFAULTS {defaults}"));
        let restored =
            distdb(&["sql", &format!("postgresql://127.0.0.1:{}/{copy}", node.pg_port)], dump.out.as_bytes());
        assert_eq!(restored.status, 0, "{}", restored.err);
        let methods = "SELECT partitioning FROM system.tables WHERE schema_name = 'public' ORDER BY table_name";
        assert_eq!(ask(&node, &copy, methods), "auto|hash|auto");
    }
}

#[test]
fn a_dump_of_the_former_defaults_names_them() {
    let folder = Folder::new();
    let node = folder.start();
    ask(&node, "distdb", "CREATE DATABASE old DEFAULTS distdb");
    let dump = distdb(&["dump", &format!("postgresql://127.0.0.1:{}/old", node.pg_port)], b"");
    assert!(dump.status == 0 && dump.err.contains("DEFAULTS distdb LC_COLLATE 'C'"), "{}", dump.err);
}

#[test]
fn a_dump_keeps_collations_and_the_order_of_sequences() {
    let folder = Folder::new();
    let node = folder.start_with(&["--defaults", "postgres"]).unwrap();
    let schema = "CREATE SCHEMA s; CREATE COLLATION s.numbers (provider = icu, locale = 'en-u-kn'); CREATE SEQUENCE loose NO ORDER;
        CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, name text COLLATE s.numbers CHECK (name < 'a10'), plain text);
        CREATE INDEX ON t (plain COLLATE s.numbers); CREATE VIEW v AS SELECT 'a2' < 'a10' COLLATE s.numbers AS is_less";
    ask(&node, "distdb", schema);
    let dump = distdb(&["dump", &url(&node), "--schema-only"], b"");
    assert!(dump.status == 0 && dump.err.contains("DEFAULTS postgres LC_COLLATE 'C.UTF-8'"), "{}", dump.err);
    let facts = "INSERT INTO t (name) VALUES ('a2'); TABLE v; SELECT pg_get_indexdef('t_plain_idx'::regclass) LIKE '%s.numbers)';
        SELECT relname, reloptions FROM pg_class WHERE relkind = 'S' ORDER BY 1";
    for defaults in ["postgres", "distdb"] {
        let copy = format!("copy_{defaults}");
        ask(&node, "distdb", &format!("CREATE DATABASE {copy} DEFAULTS {defaults}"));
        let restored =
            distdb(&["sql", &format!("postgresql://127.0.0.1:{}/{copy}", node.pg_port)], dump.out.as_bytes());
        assert_eq!(restored.status, 0, "{}", restored.err);
        assert_eq!(ask(&node, &copy, facts), "t|t|loose||t_id_seq|{order=true}");
    }
}
