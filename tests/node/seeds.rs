//! The usage examples of the systems that distdb succeeds, in Rust: `NodeCluster`, `ReplicationManager`, `Driver` and `Client`.
//!
//! Examples whose options go together share a cluster.

use crate::{
    api::Api,
    driver::{names, text},
    harness::{Folder, free_port, free_ports},
    key_value::state,
    partitions::eventually,
};
use distdb::{
    Client, Config, LockStrategy, Node, TransactionOptions,
    client::{Consistency, Driver, DriverOptions, compose_key, level_to_quorum},
    node::{ClusterOptions, Conflict, CrdtKind, NodeCluster, PartitionStrategy, ReplicationManager, ReplicationMode},
};
use serde_json::json;
use std::collections::BTreeSet;

fn nodes(num_nodes: usize) -> ClusterOptions {
    ClusterOptions { num_nodes, port: free_ports(6), ..ClusterOptions::default() }
}

fn setting(cluster: &NodeCluster, column: &str) -> String {
    let sql = format!("SELECT {column} FROM system.tables WHERE table_name = 'records'");
    cluster.driver().client("").execute(&sql, &[]).unwrap().rows[0][0].clone().unwrap()
}

#[test]
fn a_multi_leader_cluster_with_a_ring_topology_and_a_router() {
    let (w, r) = level_to_quorum(Consistency::One, 3);
    let options = ClusterOptions {
        partition_strategy: Some(PartitionStrategy::Hash),
        replication_factor: Some(3),
        write_quorum: Some(w),
        read_quorum: Some(r),
        topology: [(0, vec![1]), (1, vec![2]), (2, vec![0])].into(),
        crdt_config: [("c".into(), CrdtKind::GCounter)].into(),
        index_fields: vec!["color".into()],
        load_balance_reads: true,
        start_router: true,
        router_port: free_port(),
        http_port: free_ports(3),
        ..nodes(3)
    };
    let (router_port, mut api) = (options.router_port, Api::new(options.http_port));
    let cluster = NodeCluster::temporary(options).unwrap();
    assert_eq!(
        ["replication", "conflict", "write_quorum", "partitions"].map(|it| setting(&cluster, it)),
        ["multi", "lww", "1", "128"]
    );
    assert_eq!([Consistency::Quorum, Consistency::All].map(|level| level_to_quorum(level, 3)), [(2, 2), (3, 3)]);

    let driver = cluster.driver();
    driver.put("alice", ("k", "1"), "v").unwrap();
    driver.put("alice", "k", "plain").unwrap();
    assert_eq!([text(driver.get("alice", ("k", "1"))), text(driver.get("alice", "k"))], ["v", "plain"]);

    cluster.put(0, ("user1", "001"), "Alice").unwrap();
    cluster.put(0, compose_key("user1", "002"), "Bob").unwrap();
    assert_eq!(text(cluster.get(1, ("user1", "001"))), "Alice");
    let range = cluster.get_range("user1", "000", "999").unwrap();
    assert_eq!(names(Ok(range.into_iter().map(|record| record.key).collect())), ["user1|001", "user1|002"]);

    cluster.apply_crdt(0, "c", 1).unwrap();
    cluster.apply_crdt(1, "c", 2).unwrap();
    assert_eq!([0, 1, 2].map(|node| text(cluster.get(node, "c"))), ["3"; 3]);
    assert_eq!([state(cluster.apply_crdt(0, "d", 1)), state(cluster.get(3, "c"))], ["22023", "42704"]);

    cluster.put(0, "p1", r#"{"color": "red"}"#).unwrap();
    assert_eq!(names(cluster.query_index("color", "red")), ["p1"]);
    eventually("every replica has it", || names(driver.secondary_query("color", "red")) == ["p1"]);
    eventually("node 0 has it", || api.get("/data/query_index?field=color&value=red").1["keys"] == json!(["p1"]));

    // A router of one's own: the map names the node to ask.
    let owner = &cluster.get_partition_map().unwrap()[&cluster.get_partition_id("other").unwrap()];
    let client = cluster.node_by_id(owner).unwrap().client();
    client.put("other", "v").unwrap();
    assert_eq!(text(client.get("other")), "v");

    let options = DriverOptions::load(&format!("localhost:{router_port}"), cluster.certs_dir(), "driver").unwrap();
    let router = Driver::connect(options).unwrap();
    router.put("", "rkey", "v1").unwrap();
    assert_eq!(text(router.get("", "rkey")), "v1");
    assert_eq!(router.update_partition_map().unwrap(), cluster.update_partition_map().unwrap());

    check_hot_spots(&cluster, &mut api);
    cluster.shutdown().unwrap();
}

fn check_hot_spots(cluster: &NodeCluster, api: &mut Api) {
    cluster.reset_metrics().unwrap();
    (0..10).for_each(|_| drop(cluster.put(0, "hot", "x").unwrap()));
    let pid = cluster.get_partition_id("hot").unwrap();
    assert_eq!(
        (cluster.get_hot_partitions(2.0).unwrap(), cluster.get_partition_stats().unwrap()[&pid]),
        (vec![pid], 10)
    );
    assert_eq!(cluster.get_hot_keys(5).unwrap(), [("hot".to_owned(), 10)]);

    cluster.enable_salt("hotkey", 4).unwrap();
    cluster.put(0, "hotkey", "value").unwrap();
    cluster.mark_hot_key("hot", 4).unwrap();
    assert_eq!([text(cluster.get(1, "hotkey")), text(cluster.get(1, "hot"))], ["value", "x"]);
    assert_eq!([state(cluster.mark_hot_key("hot", 0)), state(cluster.get_hot_partitions(f64::NAN))], ["22023"; 2]);
    for action in ["reset_metrics", "check_hot_partitions", "mark_hot_key?key=hot&buckets=4", "rebalance"] {
        assert_eq!(api.call("POST", &format!("/cluster/actions/{action}"), json!({})).0, 200, "{action}");
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_cluster_with_version_vectors_and_a_star_topology() {
    let options = ClusterOptions {
        consistency_mode: Some(Conflict::Vector),
        num_partitions: Some(6),
        replication_factor: Some(2),
        topology: [(0, vec![1, 2]), (1, vec![0]), (2, vec![0])].into(),
        ..nodes(3)
    };
    let mut cluster = NodeCluster::temporary(options).unwrap();
    assert_eq!(cluster.get_partition_map().unwrap().len(), 6);

    cluster.nodes()[0].client().put("cart", "milk").unwrap();
    cluster.nodes()[1].client().put("cart", "eggs").unwrap();
    let versions = cluster.get_record(2, "cart").unwrap().unwrap().versions;
    assert_eq!(BTreeSet::from_iter(versions.iter().map(|it| &it.value[..])), BTreeSet::from([&b"eggs"[..], b"milk"]));
    assert!(versions.iter().all(|version| version.timestamp > 0 && !version.vector.is_empty()));
    cluster.put(2, "cart", "milk, eggs").unwrap();
    assert_eq!(cluster.get_record(0, "cart").unwrap().unwrap().versions.len(), 1);

    let node_id = cluster.add_node().unwrap().node_id().to_owned();
    assert_eq!(text(cluster.get(3, "cart")), "milk, eggs");
    cluster.remove_node(&node_id).unwrap();
    assert_eq!(text(cluster.get(1, "cart")), "milk, eggs");
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_new_node_takes_its_share_of_a_ring() {
    let options = ClusterOptions { replication_factor: Some(1), partitions_per_node: Some(64), ..nodes(2) };
    let mut cluster = NodeCluster::temporary(options).unwrap();
    assert_eq!(cluster.get_partition_map().unwrap().len(), 2 * 64);
    let keys = Vec::from_iter((0..20).map(|number| format!("key{number}")));
    keys.iter().for_each(|key| drop(cluster.put(0, key, key).unwrap()));
    cluster.add_node().unwrap();
    let taken = cluster.get_partition_map().unwrap().into_values().filter(|owner| owner == "node_2").count();
    assert!((64..=65).contains(&taken), "{taken}");
    assert!(keys.iter().all(|key| text(cluster.driver().get("", key)) == *key));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_range_cluster_is_split_merged_grown_and_resumed() {
    let folder = Folder::new();
    let options = ClusterOptions {
        key_ranges: vec![("a".into(), Some("m".into())), ("m".into(), None)],
        replication: Some(ReplicationMode::Raft),
        replication_factor: Some(1),
        enable_forwarding: false,
        max_transfer_rate: Some(32 << 20),
        cache_size: Some(0),
        ..nodes(2)
    };
    let mut cluster = NodeCluster::start(folder.path(), options.clone()).unwrap();
    let (driver, keys) = (cluster.driver(), ["apple", "banana", "cherry", "kiwi", "pear"]);
    keys.iter().for_each(|key| drop(driver.put("u", key, key).unwrap()));
    let check_keys = |driver: &Driver| assert_eq!(keys.map(|key| text(driver.get("u", key))), keys);
    let owner = cluster.get_partition_map().unwrap()[&0].clone();
    let other = cluster.nodes().iter().find(|node| node.node_id() != owner).unwrap();
    assert!(other.client().get("apple").unwrap_err().message().contains("NotOwner"));

    // This driver is not told of the changes.
    let contact = cluster.nodes()[0].address().to_string();
    let outsider = Driver::connect(DriverOptions::load(&contact, cluster.certs_dir(), "driver").unwrap()).unwrap();
    check_keys(&outsider);
    cluster.set_max_transfer_rate(Some(16 << 20)).unwrap();
    cluster.transfer_partition(&owner, other.node_id(), 0).unwrap();
    assert_eq!(text(other.client().get("apple")), "apple");
    check_keys(&outsider);
    cluster.split_partition(0, Some("g")).unwrap();
    assert_eq!(keys.map(|key| driver.get_partition_id(key).unwrap()), [0, 0, 0, 1, 2]);
    assert_eq!(driver.get_partition_map().unwrap(), cluster.update_partition_map().unwrap());

    cluster.reset_metrics().unwrap();
    (0..30).for_each(|turn| drop(driver.get("u", keys[turn % 3]).unwrap()));
    assert_eq!(cluster.check_hot_partitions(2.0, 3).unwrap(), [0]);
    cluster.merge_partitions(0, 1).unwrap();
    (0..30).for_each(|_| drop(driver.get("u", "apple").unwrap()));
    assert_eq!(cluster.check_cold_partitions(0.5, 1).unwrap(), [[1, 2]]);

    let node_id = cluster.add_node().unwrap().node_id().to_owned();
    check_keys(&outsider);
    cluster.remove_node(&node_id).unwrap();
    cluster.stop_node(1).unwrap();
    assert_eq!(state(cluster.get(1, "apple")), "57P01");
    cluster.start_node(1).unwrap();
    check_keys(&outsider);
    cluster.shutdown().unwrap();

    assert_eq!(state(NodeCluster::start(folder.path(), nodes(2))), "55000");
    let cluster = NodeCluster::start(folder.path(), options).unwrap();
    assert_eq!(cluster.nodes().len(), 2);
    check_keys(&cluster.driver());
}

#[test]
fn a_cluster_of_one_has_transactions_and_indexes() {
    let folder = Folder::new();
    let options =
        ClusterOptions { index_fields: vec!["name".into()], global_index_fields: vec!["id".into()], ..nodes(1) };
    let cluster = NodeCluster::start(folder.path(), options).unwrap();
    let client = cluster.nodes()[0].client();
    client.execute_ddl("CREATE TABLE users (id INT PRIMARY KEY, name STRING)").unwrap();
    client.put("old", "0").unwrap();
    client.put("counters||c1", "41").unwrap();

    let transaction = client.begin_transaction().unwrap();
    transaction.put("users||1", r#"{"id": 1, "name": "alice"}"#).unwrap();
    transaction.delete("old").unwrap();
    transaction.commit().unwrap();
    let transaction = client.begin_transaction().unwrap();
    transaction.put("temp", "123").unwrap();
    transaction.abort().unwrap();
    let two_phase = TransactionOptions::default().with_lock_strategy(LockStrategy::TwoPhase);
    let transaction = client.begin_transaction_with(two_phase).unwrap();
    let current: i64 = text(transaction.get_for_update("counters||c1")).parse().unwrap();
    transaction.put("counters||c1", (current + 1).to_string()).unwrap();
    transaction.commit().unwrap();
    assert_eq!(["old", "temp", "counters||c1"].map(|key| text(client.get(key))), ["none", "none", "42"]);
    for (field, value) in [("name", "alice"), ("id", "1")] {
        assert_eq!(cluster.query_index(field, value).unwrap(), ["users||1".into()]);
    }

    // A node's directory can be opened on its own.
    let config = cluster.nodes()[0].config().clone();
    assert_eq!(config.data_dir, folder.path().join("node_0"));
    cluster.shutdown().unwrap();
    let node = Node::start(config).unwrap();
    let sql = "SELECT partition_key FROM kv.records WHERE distdb_field(value, 'name') = 'alice'";
    assert_eq!(node.client().unwrap().query(sql, &[]).unwrap()[0].get_at::<Vec<u8>>(0).unwrap(), b"users||1");
}

#[test]
fn a_leader_has_asynchronous_followers_and_a_successor() {
    let folder = Folder::new();
    let mut cluster = ReplicationManager::start(folder.path(), 2, nodes(3)).unwrap();
    let driver = cluster.driver();
    for round in (0..20).map(|round| round.to_string()) {
        driver.put("alice", "k", &round).unwrap();
        assert_eq!(text(driver.get("alice", "k")), round);
        let transaction = driver.client("alice").begin_transaction().unwrap();
        transaction.put("t", &round).unwrap();
        transaction.commit().unwrap();
        assert_eq!(text(driver.get("alice", "t")), round);
    }
    let await_followers = |cluster: &ReplicationManager, key: &str, value: &str| {
        for follower in cluster.followers().unwrap() {
            eventually("a follower has it", || text(cluster.get_from_replica(follower, key)) == value);
        }
    };
    await_followers(&cluster, "t", "19");
    let (first, second) = (cluster.leader().unwrap(), cluster.simulate_leader_failure().unwrap());
    assert!(second != first && cluster.leader().unwrap() == second);
    assert_eq!(text(driver.get("alice", "k")), "19");
    driver.put("alice", "k", "after").unwrap();
    await_followers(&cluster, "k", "after");
    cluster.stop_node(second).unwrap();
    driver.put("alice", "more", "v").unwrap();
    assert_eq!(text(driver.get("alice", "k")), "after");
    cluster.shutdown().unwrap();
}

#[test]
fn a_cluster_that_cannot_start_says_why_and_stops_its_nodes() {
    let refused = [
        nodes(0),
        ClusterOptions { topology: [(0, vec![3])].into(), ..nodes(3) },
        ClusterOptions { key_ranges: vec![("a".into(), Some("g".into())), ("m".into(), None)], ..nodes(2) },
        ClusterOptions { write_quorum: Some(4), replication_factor: Some(3), ..nodes(1) },
    ];
    assert_eq!(refused.map(|options| state(NodeCluster::temporary(options))), ["22023"; 4]);
    // The first node waits for the second, whose port is taken.
    let http_port = free_ports(2);
    let _taken = std::net::TcpListener::bind(("127.0.0.1", http_port + 1)).unwrap();
    let error = NodeCluster::temporary(ClusterOptions { http_port, ..nodes(2) }).err().unwrap();
    assert!(error.message().contains("cannot listen for HTTP"), "{error}");
}

#[test]
fn the_embedded_client_has_tables_and_sql() {
    let folder = Folder::new();
    let config = Config {
        node_id: "node1".into(),
        port: free_port(),
        replication_factor: 3,
        wal_dir: Some(folder.path().join("wal")),
        cores: 1,
        memory_bytes: 128 << 20,
        ..Config::embedded(folder.path().join("data"))
    };
    let mut client = Client::open(config).unwrap();
    client.create_table("users", &[("id", "INTEGER"), ("name", "TEXT"), ("age", "INTEGER")], &[]).unwrap();
    client.insert("users", &[("id", 1.into()), ("name", "Alice".into()), ("age", 25.into())]).unwrap();
    client.create_index("idx_age", "users", &["age"], "btree").unwrap();
    client.update("users", &[("age", 26.into())], &[("id", 1.into())]).unwrap();
    assert_eq!(client.select("users", &[("age", 26.into())]).unwrap()[0].get::<String>("name").unwrap(), "Alice");
    assert_eq!(client.delete("users", &[("id", 1.into())]).unwrap(), 1);
    client.execute("CREATE TABLE products (id INTEGER, name TEXT, price INTEGER)", &[]).unwrap();
    client.execute("INSERT INTO products (id, name, price) VALUES (1, 'Widget', 100)", &[]).unwrap();
    assert_eq!(client.query("SELECT * FROM products WHERE price > 50 ORDER BY price DESC", &[]).unwrap().len(), 1);
    client.close().unwrap();
}
