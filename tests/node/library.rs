//! The library: a node in this process.

use distdb::{
    Client, Config, Node, Row,
    base::ids::{PartitionId, ShardId, TabletId},
    coordinator::Coordinator,
    rpc::calls,
};
use std::path::Path;
use tempfile::TempDir;

fn config(folder: &TempDir) -> Config {
    Config { cores: 2, memory_bytes: 128 << 20, ..Config::embedded(folder.path().join("data")) }
}

/// Rows of a name and an age, as text.
fn people(rows: Vec<Row>) -> Vec<String> {
    let shown = |row: &Row| {
        let age: Option<i32> = row.get("age").unwrap();
        format!("{} {}", row.get::<String>("name").unwrap(), age.map_or("?".into(), |age| age.to_string()))
    };
    let mut shown: Vec<String> = rows.iter().map(shown).collect();
    shown.sort();
    shown
}

/// The manual's examples are lines of documentation tests.
#[test]
fn the_manual_shows_what_is_tested() {
    let read = |path: &str| std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap();
    let manual = read("docs/library.md");
    let modules = [
        "node/mod",
        "node/transaction",
        "node/local/mod",
        "node/local_cluster/mod",
        "node/local_cluster/manager",
        "client/mod",
    ];
    let module = modules.map(|name| read(&format!("src/{name}.rs"))).concat();
    let comments = module.lines().filter_map(|line| line.strip_prefix("//!").or(line.strip_prefix("///")));
    let tested: Vec<&str> = comments.map(str::trim).collect();
    let examples: Vec<&str> = manual.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert!(!examples.is_empty());
    for line in examples.iter().flat_map(|example| example.lines()) {
        assert!(tested.contains(&line.trim()), "{line}");
    }
}

#[test]
fn sql_through_the_embedded_client_survives_a_restart() {
    let folder = TempDir::new().unwrap();
    let config = config(&folder);
    let node = Node::start(config.clone()).unwrap();
    let mut client = node.client().unwrap();
    assert_eq!(client.execute("CREATE TABLE users (id INT PRIMARY KEY, name STRING)", &[]).unwrap(), 0);
    assert_eq!(client.execute("INSERT INTO users VALUES (1, 'Ann'), (2, 'Bob')", &[]).unwrap(), 2);
    drop(client);
    node.stop().unwrap();

    let node = Node::start(config).unwrap();
    let rows = node.client().unwrap().query("SELECT name FROM users WHERE id = $1", &[2.into()]).unwrap();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].get::<String>("name").unwrap(), "Bob");
    node.stop().unwrap();
}

#[test]
fn a_failed_statement_leaves_nothing_and_the_session_goes_on() {
    let folder = TempDir::new().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    let mut client = node.client().unwrap();
    client.execute("CREATE TABLE t (a INT PRIMARY KEY)", &[]).unwrap();
    let error = client.execute("INSERT INTO t VALUES (1), (2), (1)", &[]).unwrap_err();
    assert_eq!(error.state().as_str(), "23505");
    assert!(client.query("SELECT * FROM t", &[]).unwrap().is_empty());
    node.stop().unwrap();
}

/// The tables of a change that was rolled back and those of the next have the same places.
#[test]
fn a_table_outlives_the_end_of_one_that_never_was() {
    let folder = TempDir::new().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    let mut client = node.client().unwrap();
    for end in ["ROLLBACK", "SELECT 1 / 0"] {
        let _ = client.execute_script(&format!(
            "BEGIN; CREATE TABLE never (a INT PRIMARY KEY); INSERT INTO never VALUES (1); {end}"
        ));
        let _ = client.execute("ROLLBACK", &[]);
    }
    client.execute("CREATE TABLE t (a INT PRIMARY KEY)", &[]).unwrap();
    client.execute("INSERT INTO t SELECT a FROM generate_series(1, 100) AS a", &[]).unwrap();
    for shard in (0..node.shards()).map(ShardId) {
        let flush = move |coordinator: Coordinator| async move {
            coordinator.shard().router().call(TabletId::home(shard), calls::Flush).await.map(drop)
        };
        node.run_on(shard, flush).unwrap().unwrap();
    }
    assert_eq!(client.query("SELECT a FROM t", &[]).unwrap().len(), 100);
    node.stop().unwrap();
}

#[test]
fn values_are_bound_and_never_read_as_sql() {
    let folder = TempDir::new().unwrap();
    let mut client = Client::open(config(&folder)).unwrap();
    let evil = "x'); DROP TABLE t; --\"";
    client.create_table(evil, &[("Order", "INT"), (evil, "TEXT"), ("day", "DATE")], &["Order"]).unwrap();
    client.insert(evil, &[("Order", 1.into()), (evil, evil.into()), ("day", "2024-02-29".into())]).unwrap();
    client.insert(evil, &[("Order", 2_i64.into())]).unwrap();
    let rows = client.select(evil, &[(evil, evil.into())]).unwrap();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].get::<String>(evil).unwrap(), evil);
    assert_eq!(rows[0].get::<String>("day").unwrap(), "2024-02-29");
    assert_eq!(client.delete(evil, &[("day", None::<&str>.into())]).unwrap(), 1);
    let error = client.create_table("t", &[("a", "INT); DROP TABLE t; --")], &[]).unwrap_err();
    assert_eq!(error.message(), "type \"INT); DROP TABLE t; --\" does not exist");
    client.close().unwrap();
}

#[test]
fn tables_without_writing_sql() {
    let folder = TempDir::new().unwrap();
    let mut client = Client::open(config(&folder)).unwrap();
    client.create_table("users", &[("id", "INT"), ("name", "STRING"), ("age", "INT")], &["id"]).unwrap();
    client.create_index("idx_age", "users", &["age"], "btree").unwrap();
    for (id, name, age) in [(1, "Ann", Some(36)), (2, "Bob", None), (3, "Cid", Some(36))] {
        client.insert("users", &[("id", id.into()), ("name", name.into()), ("age", age.into())]).unwrap();
    }
    assert_eq!(people(client.select("users", &[("age", 36.into())]).unwrap()), ["Ann 36", "Cid 36"]);
    assert_eq!(people(client.select("users", &[("age", None::<i32>.into())]).unwrap()), ["Bob ?"]);
    assert_eq!(client.update("users", &[("age", 37.into())], &[("id", 1.into()), ("age", 36.into())]).unwrap(), 1);
    assert_eq!(client.delete("users", &[("name", "Cid".into())]).unwrap(), 1);
    assert_eq!(people(client.select("users", &[]).unwrap()), ["Ann 37", "Bob ?"]);
    let error = client.select("users", &[("id", 2.into())]).unwrap()[0].get::<i32>("age").unwrap_err();
    assert_eq!(error.message(), "NULL cannot be read as i32");
    assert_eq!(error.detail(), Some("It is the value of column \"age\"."));
    client.close().unwrap();
}

#[test]
fn a_configuration_that_cannot_be_is_refused_before_anything_is_made() {
    let folder = TempDir::new().unwrap();
    let refused = Node::start(Config { cores: 0, ..config(&folder) }).err().unwrap();
    assert_eq!(refused.message(), "cores: \"0\" is not a number of cores");
    assert!(!folder.path().join("data").exists());
}

/// Keys `0` to `99` lie on both cores.
#[test]
fn keys_and_values_go_to_their_cores_by_themselves() {
    let folder = TempDir::new().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    let keys: Vec<String> = (0..100).map(|number| format!("{number:02}")).collect();
    node.batch(keys.iter().map(|key| (key, Some(format!("value {key}"))))).unwrap();
    node.put("07", "other").unwrap();
    node.delete("08").unwrap();
    assert_eq!(node.get("07").unwrap(), Some(b"other".to_vec()));
    assert_eq!(node.get("08").unwrap(), None);
    let found = node.scan("06", 3).unwrap();
    let found: Vec<String> = found.iter().map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect();
    assert_eq!(found, ["06", "07", "09"]);
    assert_eq!(node.scan("", 1000).unwrap().len(), 99);
    assert!(node.scan("", 0).unwrap().is_empty());
    node.stop().unwrap();

    let node = Node::start(config(&folder)).unwrap();
    assert_eq!(node.scan("", 1000).unwrap().len(), 99);
    node.stop().unwrap();
}

#[test]
fn a_core_refuses_what_another_one_owns() {
    let folder = TempDir::new().unwrap();
    let node = Node::start(config(&folder)).unwrap();
    let key = b"key";
    let owner = node.owner_of(key);
    let scan = |shard| {
        let scan = move |coordinator: Coordinator| async move {
            let partition = coordinator.shard().key_value_partition(key);
            coordinator.shard().local_scan(partition, b"", |_, _| true).await
        };
        node.run_on(shard, scan).unwrap()
    };
    scan(owner).unwrap();
    assert_eq!(scan(ShardId(1 - owner.0)).unwrap_err().message(), "the partition is owned by another core");
    let missing = |coordinator: Coordinator| async move {
        coordinator.shard().local_scan(PartitionId(u16::MAX), b"", |_, _| true).await
    };
    let error = node.run_on(owner, missing).unwrap().unwrap_err();
    assert_eq!(error.message(), "the key-value namespace has no partition 65535");
    node.stop().unwrap();
}
