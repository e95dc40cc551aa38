//! Hot partitions and keys. `monitoring.rs` runs this on one node and on three.

use crate::{
    harness::{Folder, Node},
    membership::distdb,
    monitoring::{get, list, refused, request, sum},
    partitions::{eventually, partitions, rows},
};
use distdb::{
    base::ids::ShardId,
    coordinator::{Coordinator, TableName},
};
use postgres::Client;
use serde_json::{Value, json};
use std::{ops::Range, thread};

fn post(node: &Node, action: &str) -> Value {
    let (status, body) = request(node, "POST", &format!("/cluster/actions/{action}"), "");
    assert_eq!(status, 200, "{action}: {body}");
    body
}

/// The lower bounds of all partitions but the first.
fn bounds(node: &Node, table: &str) -> Vec<i64> {
    partitions(node, table)[1..].iter().map(|it| it["lower"].as_str().unwrap().parse().unwrap()).collect()
}

/// One operation on each of these keys.
fn touch(client: &mut Client, table: &str, Range { start, end }: Range<i64>) {
    let keys = format!("generate_series({start}, {end} - 1)");
    rows(client, &format!("INSERT INTO {table} SELECT g, 0 FROM {keys} g ON CONFLICT (id) DO NOTHING"));
}

fn each_operation_counts_once(nodes: &[Node]) {
    let (first, last) = (&nodes[0], &nodes[nodes.len() - 1]);
    let mut client = first.connect();
    rows(&mut client, "CREATE TABLE visits (site text, day int, n int, PRIMARY KEY (site, day))");
    for statement in [
        "INSERT INTO visits VALUES ('a|b', 1, 0), ('c', 2, 0)",
        "SELECT n FROM visits WHERE site = 'c' AND day = 2",
        "SELECT count(*) FROM visits WHERE site = 'c' AND day = 2 AND n = 0",
        "INSERT INTO visits VALUES ('c', 2, 0) ON CONFLICT (site, day) DO UPDATE SET n = 1",
        "DELETE FROM visits WHERE site = 'gone' AND day = 3",
        "SELECT sum(n) FROM visits",
    ] {
        rows(&mut client, statement);
    }
    // These conflict, so the nodes retry many of them.
    thread::scope(|scope| {
        for node in nodes.iter().cycle().take(4) {
            let upsert =
                "INSERT INTO visits VALUES ('a|b', 1, 0) ON CONFLICT (site, day) DO UPDATE SET n = visits.n + 1";
            let mut client = node.connect();
            scope.spawn(move || (0..10).for_each(|_| drop(rows(&mut client, upsert))));
        }
    });
    let keys = json!([{ "key": "a\\|b|1", "ops": 41 }, { "key": "c|2", "ops": 4 }, { "key": "gone|3", "ops": 1 }]);
    assert_eq!(get(last, "/cluster/hot_keys?table=visits")["keys"], keys);
    assert_eq!(get(first, "/cluster/hot_keys?table=visits&top_n=1")["keys"], json!([keys[0]]));
    assert_eq!(sum(&partitions(last, "visits"), "ops"), 46);
    let pid = &get(last, "/cluster/locate?table=visits&key=%5B%22a%7Cb%22,1%5D")["pid"];
    assert_eq!(get(last, "/cluster/hot_partitions?table=visits&threshold=4")["partitions"], json!([pid]));

    post(last, "reset_metrics?namespace=records");
    rows(&mut client, "SELECT value FROM kv.records WHERE partition_key = 'hot' AND clustering_key = ''");
    for (method, key, body) in [("PUT", "hot", r#"{"value":"1"}"#), ("GET", "hot", ""), ("DELETE", "hot/2", "")] {
        assert_eq!(request(first, method, &format!("/data/records/{key}"), body).0, 200);
    }
    assert_eq!(post(last, "reset_metrics?table=visits"), json!({}));
    assert_eq!(get(first, "/cluster/hot_keys?table=visits")["keys"], json!([]));
    assert_eq!(
        get(last, "/cluster/hot_keys")["keys"],
        json!([{ "key": "hot", "ops": 3 }, { "key": "hot|2", "ops": 1 }])
    );
    post(last, "reset_metrics");
    assert_eq!(get(first, "/cluster/hot_keys?namespace=records")["keys"], json!([]));
}

fn checks_on_request(nodes: &[Node]) {
    let (admin, mut clients) = (&nodes[nodes.len() - 1], Vec::from_iter(nodes.iter().map(Node::connect)));
    let options = "PARTITION BY RANGE (id) WITH (bounds = '{1000,2000,3000}')";
    rows(&mut clients[0], &format!("CREATE TABLE ranged (id int PRIMARY KEY, n int) {options}"));
    touch(&mut clients[0], "ranged", 0..1000);
    post(admin, "reset_metrics?table=ranged");
    let nothing = (json!({ "split": [], "jobs": [] }), json!({ "merged": [], "jobs": [] }));
    assert_eq!(
        (post(admin, "check_hot_partitions?table=ranged"), post(admin, "check_cold_partitions?table=ranged")),
        nothing
    );

    touch(&mut clients[0], "ranged", 900..901);
    assert_eq!(get(admin, "/cluster/hot_partitions?table=ranged")["partitions"], json!([0]));
    assert_eq!(post(admin, "check_hot_partitions?table=ranged"), nothing.0, "one key cannot be split");
    // Each node sees another part of the load, so only their sum has its middle at 940.
    for (turn, keys) in [901..920, 920..960, 960..980].into_iter().enumerate() {
        touch(&mut clients[turn % nodes.len()], "ranged", keys);
    }
    assert_eq!(post(admin, "check_hot_partitions?table=ranged&threshold=4"), nothing.0);
    let job = json!({ "job": "split partition 0 of table ranged", "state": "done" });
    assert_eq!(post(admin, "check_hot_partitions?table=ranged&wait=true"), json!({ "split": [0], "jobs": [job] }));
    let split = partitions(&nodes[0], "ranged");
    assert_eq!((bounds(admin, "ranged"), sum(&split, "ops")), (vec![940, 1000, 2000, 3000], 0));
    assert_ne!(split[0]["tablet"], split[1]["tablet"]);

    touch(&mut clients[0], "ranged", 0..100);
    touch(&mut clients[0], "ranged", 998..1001);
    let merged = post(admin, "check_cold_partitions?table=ranged&wait=true");
    assert_eq!((&merged["merged"], list(&merged["jobs"]).len()), (&json!([[2, 3]]), 1), "partition 1 has two keys");
    assert_eq!(bounds(admin, "ranged"), [940, 1000, 3000]);
    assert_eq!(rows(&mut clients[0], "SELECT count(*), sum(id) FROM ranged"), ["1001|500500"]);

    rows(&mut clients[0], "CREATE TABLE hashed (id int PRIMARY KEY, n int) WITH (partitions = 1)");
    touch(&mut clients[0], "hashed", 0..100);
    assert_eq!(post(admin, "check_hot_partitions?table=hashed&threshold=0.5&wait=true")["split"], json!([0]));
    touch(&mut clients[0], "hashed", 0..100);
    assert_eq!(Vec::from_iter(partitions(admin, "hashed").iter().map(|it| it["ops"].clone())), [50, 50]);

    // One partition is never above its table's mean, but it is above the mean core.
    for (mode, split) in [("raft", json!([0])), ("leader", json!([]))] {
        let options = format!("PARTITION BY RANGE (id) WITH (replication = '{mode}')");
        rows(&mut clients[0], &format!("CREATE TABLE whole (id int PRIMARY KEY, n int) {options}"));
        touch(&mut clients[0], "whole", 0..300);
        assert_eq!(post(admin, "check_hot_partitions?table=whole&wait=true")["split"], split, "{mode}");
        rows(&mut clients[0], "DROP TABLE whole");
    }
}

/// Goes on from the bounds 940, made by load, and 1000 and 3000, which were declared.
fn periodic_checks(nodes: &[Node]) {
    let (admin, mut client) = (&nodes[nodes.len() - 1], nodes[0].connect());
    post(admin, "reset_metrics");
    for bad in ["0", "soon", "86401"] {
        assert!(distdb(admin, &["setting", "set", "hot-spot-interval", bad]).unwrap_err().contains("hint:"));
    }
    assert!(distdb(admin, &["setting", "set", "hot-spot-interval", "1"]).unwrap().contains("1 s"));
    let mut counted = 0;
    eventually("a split of the hot end and a merge of the cold one", || {
        counted += 500;
        touch(&mut client, "ranged", 5000..5500);
        let bounds = bounds(admin, "ranged");
        assert!(bounds.contains(&1000) && bounds.contains(&3000), "declared bounds stay: {bounds:?}");
        !bounds.contains(&940) && bounds.iter().any(|bound| (5001..5500).contains(bound))
    });
    assert!(distdb(admin, &["setting", "reset", "hot-spot-interval"]).unwrap().contains("off"));
    eventually("the end of the moves", || get(admin, "/cluster/jobs")["jobs"] == json!([]));
    assert_eq!(rows(&mut client, "SELECT count(*) FROM ranged"), ["1501"]);
    assert!(sum(&partitions(admin, "ranged"), "ops") >= counted, "the checks reset no counts");
}

fn bad_requests(node: &Node) {
    let before = partitions(node, "ranged").len();
    let invalid = [
        "GET /cluster/hot_partitions?threshold=NaN",
        "GET /cluster/hot_partitions?threshold=-1",
        "GET /cluster/hot_keys?top_n=0",
        "GET /cluster/hot_keys?top_n=1001",
        "GET /cluster/hot_keys?table=ranged&namespace=records",
        "POST /cluster/actions/check_hot_partitions?table=ranged&threshold=0&min_keys=-1",
        "POST /cluster/actions/check_cold_partitions?table=ranged&threshold=inf",
        "POST /cluster/actions/check_cold_partitions?table=ranged&threshold=9&min_keys=1",
        "POST /cluster/actions/reset_metrics?wait=perhaps",
        "POST /cluster/actions/mark_hot_key",
        "POST /cluster/actions/mark_hot_key?key=hot&buckets=65",
        "POST /cluster/actions/mark_hot_key?key=hot&migrate=maybe",
        "POST /cluster/actions/mark_hot_key?key=hot&table=ranged",
    ];
    refused(node, (400, "22023"), &invalid);
    refused(
        node,
        (404, "42P01"),
        &["GET /cluster/hot_keys?table=none", "POST /cluster/actions/reset_metrics?namespace=none"],
    );
    refused(node, (400, "0A000"), &["POST /cluster/actions/mark_hot_key?key=hot&buckets=4&migrate=true"]);
    assert_eq!(partitions(node, "ranged").len(), before);
}

pub fn find_and_cool(nodes: &[Node]) {
    each_operation_counts_once(nodes);
    checks_on_request(nodes);
    bad_requests(&nodes[0]);
    periodic_checks(nodes);
}

#[test]
fn the_calls_of_the_library_count() {
    let folder = Folder::hashed();
    let config =
        distdb::Config { cores: 2, memory_bytes: 128 << 20, ..distdb::Config::embedded(folder.path().join("data")) };
    let node = distdb::Node::start(config).unwrap();
    let (owner, other) = (node.owner_of(b"a"), ShardId(1 - node.owner_of(b"a").0));
    let read_on = |core, times| {
        let read = move |it: Coordinator| async move {
            for _ in 0..times {
                it.shard().local_get(b"a").await?;
            }
            Ok::<(), distdb::Error>(())
        };
        node.run_on(core, read).unwrap()
    };
    let counts = || {
        let keys = node.run_on(other, |it| async move { it.hot_spots().keys(&TableName::Unspecified, 5).await });
        Vec::from_iter(keys.unwrap().unwrap().into_iter().map(|hot| (hot.key, hot.ops)))
    };
    node.batch([("a", Some("1")), ("b", None)]).unwrap();
    node.get("a").unwrap();
    node.scan("", 10).unwrap();
    node.run_on(owner, |it| async move { it.shard().local_put(b"a", b"2").await }).unwrap().unwrap();
    read_on(owner, 7).unwrap();
    read_on(other, 1).unwrap_err();
    assert_eq!(counts(), [("a".into(), 10), ("b".into(), 1)]);
    read_on(owner, 50_000).unwrap();
    assert!((43_000..57_000).contains(&counts()[0].1), "sampled calls: {:?}", counts());
}
