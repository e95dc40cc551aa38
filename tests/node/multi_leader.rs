//! Multi-leader namespaces over HTTP, on one node and on three, and the library's calls on a multi-leader `kv.records`.

use crate::{
    api::Api,
    backup::done,
    cluster::{NODES, Plan},
    harness::{Folder, Node},
    key_value::{Nodes, state},
    partitions::eventually,
    records_api::{keys, outcome},
};
use distdb::node::TransactionOptions;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Requests to the running nodes, which are named by number.
struct Http {
    ports: Vec<u16>,
}

impl Http {
    fn of(nodes: &[Node]) -> Http {
        Http { ports: nodes.iter().map(|node| node.http_port).collect() }
    }

    /// `request` is a method and a path. A single node stands for all.
    fn call(&self, node: usize, request: &str, body: Value) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        Api::new(self.ports[node % self.ports.len()]).call(method, path, body)
    }

    #[track_caller]
    fn ok(&self, node: usize, request: &str, body: Value) -> Value {
        let (status, answer) = self.call(node, request, body);
        assert!(status < 300, "{request}: {answer}");
        answer
    }

    fn outcome(&self, node: usize, request: &str, body: Value) -> String {
        outcome(self.call(node, request, body))
    }

    /// `record` is `key?namespace=…`, here and below.
    #[track_caller]
    fn get(&self, node: usize, record: &str) -> Value {
        self.ok(node, &format!("GET /data/records/{record}"), Value::Null)
    }

    fn status(&self, node: usize, method: &str, record: &str) -> String {
        let body = if method == "PUT" { json!({ "value": "v" }) } else { Value::Null };
        self.outcome(node, &format!("{method} /data/records/{record}"), body)
    }

    #[track_caller]
    fn put(&self, node: usize, record: &str, value: &str) -> Value {
        self.ok(node, &format!("PUT /data/records/{record}"), json!({ "value": value }))
    }

    #[track_caller]
    fn update(&self, node: usize, record: &str, op: &str, value: Value) -> Value {
        self.ok(node, &format!("POST /data/crdt/{record}"), json!({ "op": op, "value": value }))["value"].take()
    }

    #[track_caller]
    fn create(&self, mut options: Value) -> Value {
        options["replication"] = json!("multi");
        self.ok(0, "POST /namespaces", options)
    }

    fn pause(&self, node: usize, paused: bool) {
        let body = json!({ "paused": paused });
        assert_eq!(self.ok(0, &format!("POST /nodes/node{node}/replication"), body.clone()), body);
        assert_eq!(self.ok(0, &format!("GET /nodes/node{node}/replication"), Value::Null), body);
    }

    fn count(&self, query: &str) -> i64 {
        self.ok(0, "POST /sql", json!({ "sql": query }))["rows"][0][0].as_i64().unwrap_or(0)
    }

    /// Only compares, so that it is replication itself which makes the replicas equal.
    fn is_converged(&self, query: &str) -> bool {
        self.ok(0, &format!("POST /cluster/actions/anti_entropy?repair=false{query}"), Value::Null)["converged"] == true
    }
}

#[track_caller]
fn siblings(record: &Value) -> Vec<&str> {
    record["versions"].as_array().unwrap().iter().map(|version| version["value"].as_str().unwrap()).collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn last_write_wins(http: &Http) {
    let created = http.create(json!({ "name": "lww", "index_fields": ["color"], "global_index_fields": ["size"] }));
    let shown = ["conflict", "write_quorum", "sloppy", "topology", "index_fields", "failover"].map(|key| &created[key]);
    assert_eq!(json!(shown), json!(["lww", "quorum", true, "mesh", ["color", "size"], null]));

    let receipt = http.put(0, "ann/1?namespace=lww&w=all", r#"{"color": "red"}"#);
    assert_eq!((&receipt["acks"], &receipt["hinted"]), (&json!(http.ports.len()), &json!(0)));
    assert!(text(&receipt["op_id"]).starts_with("node"), "{receipt}");
    assert_eq!(http.get(1, "ann/1?namespace=lww&r=1")["timestamp"], receipt["timestamp"]);
    for (node, key, color) in [(1, "ann/1", "blue"), (2, "ann/2", "red"), (0, "bob", "red"), (1, "cy", "red")] {
        http.put(node, &format!("{key}?namespace=lww"), &json!({ "color": color }).to_string());
    }
    assert_eq!(
        [http.status(2, "DELETE", "cy?namespace=lww"), http.status(0, "GET", "cy?namespace=lww")],
        ["200", "404 02000"]
    );
    let found = http.ok(2, "GET /data/query_index?namespace=lww&field=color&value=red", Value::Null);
    assert_eq!(found["keys"], json!(["ann|2", "bob"]));
    let page = http.ok(0, "GET /data/records?namespace=lww&limit=2", Value::Null);
    let rest = http.ok(1, &format!("GET /data/records?namespace=lww&after={}", text(&page["next"])), Value::Null);
    assert_eq!(
        (keys(&page), keys(&rest).len(), &rest["next"]),
        (vec!["ann/1".into(), "ann/2".into()], 1, &Value::Null)
    );
    assert_eq!(http.count("SELECT count(*) FROM kv.lww"), 3);

    let changed = http.ok(1, "PATCH /namespaces/lww", json!({ "write_quorum": "all", "sloppy": false }));
    assert_eq!((&changed["write_quorum"], &changed["sloppy"]), (&json!("all"), &json!(false)));
    let logging = http.ok(1, "PATCH /namespaces/lww", json!({ "conflict_log": true }));
    assert_eq!((&created["conflict_log"], &logging["conflict_log"]), (&json!(false), &json!(true)));
    assert_eq!(http.put(2, "bob?namespace=lww", "x")["acks"], http.ports.len());
    http.ok(1, "PATCH /namespaces/lww", json!({ "write_quorum": "quorum" }));
    for query in ["w=0", "w=4", "r=many", "sloppy=2", "session=s1x", "context=c"] {
        assert_eq!(http.status(0, "DELETE", &format!("bob?namespace=lww&{query}")), "400 22023", "{query}");
    }
    assert_eq!(http.get(0, "bob?namespace=lww")["value"], "x");
}

fn contexts_replace_siblings(http: &Http) {
    http.create(json!({ "name": "carts", "conflict": "vector" }));
    let first = http.put(0, "k?namespace=carts", "a");
    http.put(1, "k?namespace=carts", "b");
    assert_eq!(siblings(&http.get(2, "k?namespace=carts")), ["b", "a"]);
    let replacing = json!({ "value": "c", "context": first["context"] });
    http.ok(2, "PUT /data/records/k?namespace=carts", replacing.clone());
    let read = http.get(0, "k?namespace=carts");
    assert_eq!((siblings(&read), &read["value"]), (vec!["c", "b"], &json!("c")));
    assert_eq!(http.outcome(0, "PUT /data/records/other?namespace=carts", replacing), "400 22023");

    http.put(1, "k?namespace=carts", "d");
    assert_eq!(http.status(2, "DELETE", &format!("k?namespace=carts&context={}", text(&read["context"]))), "200");
    assert_eq!(siblings(&http.ok(1, "GET /data/records?namespace=carts", Value::Null)["records"][0]), ["d"]);
    assert_eq!(
        [http.status(0, "DELETE", "k?namespace=carts"), http.status(1, "GET", "k?namespace=carts")],
        ["200", "404 02000"]
    );

    (0..100).for_each(|_| drop(http.put(0, "full?namespace=carts&w=1", "x")));
    assert_eq!(http.status(0, "PUT", "full?namespace=carts"), "400 54000");
}

fn counters_and_sets_merge(http: &Http) {
    for kind in ["gcounter", "pncounter", "gset", "orset"] {
        let created = http.create(json!({ "name": kind, "value_type": kind }));
        assert_eq!((&created["value_type"], &created["conflict"]), (&json!(kind), &json!("crdt")));
    }
    assert_eq!(http.update(0, "n?namespace=pncounter", "increment", json!(5)), 5);
    http.update(1, "n?namespace=pncounter", "increment", json!(-7));
    assert_eq!(http.get(2, "n?namespace=pncounter")["value"], -2);
    assert_eq!(http.status(2, "DELETE", "n?namespace=pncounter&w=all"), "200");
    assert_eq!(http.update(0, "n?namespace=pncounter", "increment", json!(1)), 1);
    for (node, op, element) in [(0, "add", "y"), (1, "add", "x"), (2, "add", "z"), (1, "remove", "z")] {
        http.update(node, "s/1?namespace=orset", op, json!(element));
    }
    assert_eq!(http.ok(0, "GET /data/records?namespace=orset", Value::Null)["records"][0]["value"], json!(["x", "y"]));
    for (namespace, op, value, expected) in [
        ("gcounter", "increment", json!(-1), "400 22023"),
        ("gcounter", "increment", json!(1.5), "400 22023"),
        ("gcounter", "add", json!("x"), "400 22023"),
        ("gset", "remove", json!("x"), "400 22023"),
        ("gset", "increment", json!(1), "400 22023"),
        ("gset", "add", json!("\0"), "400 22021"),
        ("gset", "clear", json!("x"), "400 22023"),
        ("lww", "increment", json!(1), "400 0A000"),
        ("records", "increment", json!(1), "400 0A000"),
    ] {
        let request = format!("POST /data/crdt/none?namespace={namespace}");
        assert_eq!(http.outcome(0, &request, json!({ "op": op, "value": value })), expected, "{namespace} {op}");
        assert_eq!(http.status(1, "GET", &format!("none?namespace={namespace}")), "404 02000");
    }
    for value in [json!("1"), json!(1)] {
        assert_eq!(http.outcome(0, "PUT /data/records/n?namespace=gcounter", json!({ "value": value })), "400 0A000");
    }
}

fn mixed_transactions_write_after_their_commit(http: &Http) {
    let begin = |mixed: bool| text(&http.ok(0, "POST /transactions", json!({ "mixed": mixed }))["tx_id"]).to_owned();
    let end = |id: &str, how: &str| http.outcome(0, &format!("POST /transactions/{id}/{how}"), Value::Null);
    let (plain, mixed) = (begin(false), begin(true));
    for method in ["GET", "PUT"] {
        assert_eq!(http.status(0, method, &format!("t?namespace=lww&tx_id={plain}")), "400 0A000");
    }
    assert_eq!(http.status(0, "GET", &format!("t?namespace=lww&tx_id={mixed}&for_update=true")), "400 0A000");
    assert_eq!(http.put(0, &format!("t?namespace=lww&tx_id={mixed}"), "aborted"), json!({}));
    assert_eq!([end(&plain, "abort"), end(&mixed, "abort")], ["200", "200"]);

    let (loser, winner) = (begin(true), begin(true));
    for id in [&loser, &winner] {
        http.put(0, &format!("t?tx_id={id}"), id);
        http.update(0, &format!("t?namespace=gcounter&tx_id={id}"), "increment", json!(1));
        assert_eq!(http.status(0, "GET", &format!("t?namespace=gcounter&tx_id={id}")), "404 02000");
    }
    assert_eq!([end(&winner, "commit"), end(&loser, "commit")], ["200", "409 40001"]);
    assert_eq!(
        (http.get(1, "t?namespace=gcounter")["value"].take(), http.get(2, "t?")["value"].take()),
        (json!(1), json!(winner))
    );
    assert_eq!(http.status(1, "GET", "t?namespace=lww"), "404 02000");
}

fn salting_spreads_writes_and_hides_nothing(http: &Http) {
    http.create(json!({ "name": "scores", "index_fields": ["n"] }));
    let mark =
        |query: &str| http.outcome(1, &format!("POST /cluster/actions/mark_hot_key?key=hot&{query}"), Value::Null);
    let listed = || http.ok(2, "GET /data/records?namespace=scores", Value::Null)["records"].take();
    let tables = || http.count("SELECT count(*) FROM (SELECT 1 FROM system.tables UNION ALL SELECT 1 FROM pg_class) t");
    let (value, tables_before) = (|number: usize| json!({ "n": number }).to_string(), tables());
    let tablets_written = || {
        let put = |number| http.put(number, "hot?namespace=scores&w=all", &value(number))["tablet"].to_string();
        (0..=30).map(put).collect::<BTreeSet<_>>().len()
    };
    http.put(0, "hot?namespace=scores", "old");
    assert_eq!([mark("namespace=carts"), mark("namespace=scores&buckets=32")], ["400 0A000", "200"]);
    assert_eq!((http.get(2, "hot?namespace=scores")["value"].take(), tables()), (json!("old"), tables_before));
    assert!(tablets_written() > 1);
    assert_eq!(http.get(1, "hot?namespace=scores")["value"], value(30));
    assert_eq!(http.count("SELECT count(*) FROM kv.scores WHERE distdb_field(value, 'n') = '30'"), 1);
    assert_eq!(mark("namespace=scores&buckets=2"), "200");
    assert_eq!(http.status(0, "DELETE", "hot?namespace=scores"), "200");
    assert_eq!((listed(), http.status(1, "GET", "hot?namespace=scores")), (json!([]), "404 02000".into()));

    http.put(0, "hot?namespace=scores", "last");
    assert_eq!(mark("namespace=scores&buckets=1"), "200");
    assert_eq!((listed()[0]["value"].take(), tablets_written()), (json!("last"), 1));
    // The buckets of an earlier time do not bring a deleted record back.
    assert_eq!([http.status(0, "DELETE", "hot?namespace=scores"), mark("namespace=scores")], ["200", "200"]);
    assert_eq!(http.status(1, "GET", "hot?namespace=scores"), "404 02000");
    http.ok(0, "DELETE /namespaces/scores", Value::Null);
}

fn namespaces_work(http: &Http) {
    last_write_wins(http);
    contexts_replace_siblings(http);
    counters_and_sets_merge(http);
    mixed_transactions_write_after_their_commit(http);
    salting_spreads_writes_and_hides_nothing(http);
    eventually("the replicas are equal", || http.is_converged(""));
    assert_eq!(http.outcome(0, "POST /cluster/actions/anti_entropy?namespace=records", Value::Null), "400 0A000");
    assert_eq!(http.outcome(0, "POST /nodes/none/replication", json!({ "paused": true })), "404 42704");
}

fn reads_repair_a_paused_replica(http: &Http) {
    http.pause(2, true);
    let repairs = "SELECT sum(read_repairs)::bigint FROM system.replicas WHERE node = 'node2'";
    let repairs_before = http.count(repairs);
    http.put(0, "repaired?namespace=lww", "new");
    let session = http.put(0, "pulled?namespace=lww&w=1", "own")["session"].take();
    assert_eq!(http.status(2, "GET", "repaired?namespace=lww&r=1"), "404 02000");
    assert!(!http.is_converged("&namespace=lww"));
    assert_eq!(http.get(0, "repaired?namespace=lww&r=all")["value"], "new");
    eventually("the read has repaired", || http.status(2, "GET", "repaired?namespace=lww&r=1") == "200");
    eventually("the repair is counted", || http.count(repairs) > repairs_before);

    let (status, own) =
        http.call(2, &format!("GET /data/records/pulled?namespace=lww&r=1&session={}", text(&session)), Value::Null);
    assert_eq!((status, &own["value"]), (200, &json!("own")), "{own}");
    assert_eq!(
        [http.status(2, "PUT", "none?namespace=lww"), http.status(0, "PUT", "none?namespace=lww&w=3")],
        ["503 57P03"; 2]
    );

    // Concurrent writes on both sides.
    http.put(0, "both?namespace=carts", "left");
    http.put(2, "both?namespace=carts&w=1", "right");
    http.update(0, "s/1?namespace=orset", "remove", json!("x"));
    http.update(2, "s/1?namespace=orset&w=1", "add", json!("x"));
    assert_eq!(http.ok(1, "POST /cluster/actions/anti_entropy", Value::Null)["converged"], true);
    assert_eq!(siblings(&http.get(1, "both?namespace=carts&r=1")), ["right", "left"]);
    assert_eq!(http.get(1, "s/1?namespace=orset&r=1")["value"], json!(["x", "y"]));
    assert_eq!(http.status(0, "GET", "none?namespace=lww&r=all"), "404 02000");
    http.pause(2, false);
}

/// A key of a namespace whose replicas are on exactly these nodes.
fn key_on(http: &Http, namespace: &str, nodes: &[&str]) -> String {
    let is_there = |key: &String| {
        let partition = http.ok(0, &format!("GET /cluster/locate?namespace={namespace}&key={key}"), Value::Null);
        let mut replicas: Vec<&str> = partition["replicas"].as_array().unwrap().iter().map(text).collect();
        replicas.sort_unstable();
        replicas == nodes
    };
    format!("{}?namespace={namespace}", (0..200).map(|number| format!("k{number}")).find(is_there).unwrap())
}

/// Kills the last node. The hints for it outlive a crash of their substitute.
fn substitutes_keep_hints(plan: &Plan, nodes: &mut Vec<Node>) {
    let http = Http::of(nodes);
    done(&["setting", "set", "op-log-bytes", "1MiB", "--http-port", &http.ports[0].to_string()]);
    http.create(json!({ "name": "pairs", "rf": 2 }));
    http.create(json!({ "name": "singles", "rf": 1 }));
    let (pair, single) = (key_on(&http, "pairs", &["node0", "node2"]), key_on(&http, "singles", &["node2"]));
    nodes.pop().unwrap().kill();
    for record in [&pair, &single] {
        // Each core notices the lost connection by itself, and any of them may take a request.
        let is_refused = |_| http.status(0, "PUT", &format!("{record}&sloppy=false")) == "503 57P03";
        eventually("the node is missed", || (0..16).all(is_refused));
        eventually("a substitute takes the write", || http.status(0, "PUT", record) == "200");
    }
    let (with_origin, without) = (http.put(0, &pair, "hinted"), http.put(0, &single, "hinted"));
    assert_eq!(
        json!([with_origin["acks"], with_origin["hinted"], with_origin["op_id"].is_string()]),
        json!([2, 1, true])
    );
    assert_eq!(json!([without["acks"], without["hinted"], without["op_id"]]), json!([1, 1, null]));
    assert_eq!([&http.get(0, &pair)["value"], &http.get(0, &single)["value"]], ["hinted"; 2]);
    assert_eq!(http.status(0, "GET", &format!("{pair}&sloppy=false")), "503 57P03");
    assert_eq!(http.status(0, "GET", &single.replace('?', "/absent?")), "503 57P03");
    let hints = "SELECT sum(ops)::bigint FROM system.hints WHERE hinted_for = 'node2'";
    assert_eq!(http.count(hints), 4);
    let too_long = json!({ "value": "x".repeat(2 << 20) });
    assert_eq!(http.outcome(0, &format!("PUT /data/records/{single}"), too_long), "503 53400");

    nodes.drain(..).for_each(Node::kill);
    nodes.extend(start(plan, 0..NODES));
    let http = Http::of(nodes);
    eventually("the hint is delivered", || {
        http.call(2, &format!("GET /data/records/{single}&sloppy=false"), Value::Null).1["value"] == "hinted"
    });
    eventually("no hint is left", || http.count(hints) == 0);
    eventually("the replicas are equal", || http.is_converged(""));
    assert_eq!(http.get(2, &format!("{pair}&r=1"))["value"], "hinted");
}

fn a_lone_survivor_takes_writes(plan: &Plan, nodes: &mut Vec<Node>) {
    let http = Http::of(nodes);
    http.update(1, "total?namespace=pncounter&w=all", "increment", json!(100));
    http.put(1, "gone?namespace=lww&w=all", "old");
    // The survivor will not have seen these.
    http.pause(0, true);
    http.put(2, "cart?namespace=carts", "before");
    http.update(2, "total?namespace=pncounter", "increment", json!(-10));
    nodes.drain(1..).for_each(Node::kill);
    http.pause(0, false);

    eventually("the nodes are missed", || http.status(0, "PUT", "probe?namespace=lww") == "503 57P03");
    assert_eq!(siblings(&http.put(0, "cart?namespace=carts&w=1", "after")), ["after"]);
    (0..20).for_each(|_| drop(http.update(0, "total?namespace=pncounter&w=1", "increment", json!(1))));
    assert_eq!(http.status(0, "DELETE", "gone?namespace=lww&w=1"), "200");
    assert_eq!(
        http.ok(0, "GET /data/records?namespace=pncounter&partition_key=total&r=1", Value::Null)["records"][0]["value"],
        120
    );
    assert_eq!(http.status(0, "GET", "total?namespace=pncounter"), "503 57P03");

    nodes.extend(start(plan, 1..NODES));
    let http = Http::of(nodes);
    eventually("the replicas are equal", || http.is_converged(""));
    for node in 0..NODES {
        assert_eq!(siblings(&http.get(node, "cart?namespace=carts&r=1")), ["after", "before"]);
        assert_eq!(http.get(node, "total?namespace=pncounter&r=1")["value"], 110);
        assert_eq!(http.status(node, "GET", "gone?namespace=lww&r=1"), "404 02000");
    }
}

fn start(plan: &Plan, numbers: std::ops::Range<usize>) -> Vec<Node> {
    let starting: Vec<_> = numbers.map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    nodes.iter().for_each(|node| eventually("the node is ready", || Api::new(node.http_port).get("/ready").0 == 200));
    nodes
}

#[test]
fn namespaces_on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start_encoded();
    namespaces_work(&Http::of(std::slice::from_ref(&node)));
    node.kill();
    let restarted = [folder.start()];
    assert_eq!(Http::of(&restarted).update(0, "n?namespace=pncounter", "increment", json!(1)), 2);
}

#[test]
fn namespaces_on_three_nodes_converge_after_pauses_and_crashes() {
    let plan = Plan::new();
    let mut nodes = start(&plan, 0..NODES);
    namespaces_work(&Http::of(&nodes));
    reads_repair_a_paused_replica(&Http::of(&nodes));
    a_lone_survivor_takes_writes(&plan, &mut nodes);
    substitutes_keep_hints(&plan, &mut nodes);
}

fn library_calls_work(nodes: &Nodes) {
    nodes.sql(
        "DROP TABLE kv.records; CREATE TABLE kv.records (partition_key bytea, clustering_key bytea, value bytea, \
         PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key) \
         WITH (replication = 'multi', write_quorum = 'all')",
    );
    let all: Vec<(Vec<u8>, Vec<u8>)> = (0..200_u8).map(|number| (vec![number], vec![number; 3])).collect();
    nodes.any().batch(all.iter().map(|(key, value)| (key, Some(value)))).unwrap();
    nodes.any().delete([0]).unwrap();
    assert_eq!((nodes.any().get([0]).unwrap(), nodes.any().get([1]).unwrap()), (None, Some(vec![1; 3])));
    assert_eq!(nodes.any().scan([], 500).unwrap(), all[1..]);

    for node in &nodes.all {
        let local = node.run_on(node.owner_of(b"local"), |it| async move {
            let (shard, mut count) = (it.shard(), 0);
            shard.local_batch_unsynced([(&b"local"[..], Some(&b"v"[..]))]).await?;
            let bucket = shard.key_value_partition(b"local");
            let visit = |_: &[u8], _: &[u8]| {
                count += 1;
                true
            };
            shard.local_scan(bucket, b"", visit).await?;
            let refused = state(shard.local_delete_range(bucket, b"", None).await);
            shard.local_get(b"local").await.map(|value| (value, count, refused))
        });
        assert_eq!(local.unwrap().unwrap(), (Some(b"v".to_vec()), all.len(), "0A000".into()));
    }

    assert_eq!(state(nodes.any().begin_transaction().unwrap().get([1])), "0A000");
    let mut mixed = nodes.any().begin_transaction_with(TransactionOptions::default().with_mixed(true)).unwrap();
    mixed.put([1], "new").unwrap();
    assert_eq!(mixed.scan([], 1).unwrap(), [(vec![1], b"new".to_vec())]);
    mixed.commit().unwrap();
    assert_eq!(nodes.any().get([1]).unwrap(), Some(b"new".to_vec()));
}

#[test]
fn library_calls_on_one_node() {
    library_calls_work(&Nodes::single());
}

#[test]
fn library_calls_on_three_nodes() {
    let nodes = Nodes::cluster();
    nodes.await_leaders();
    library_calls_work(&nodes);
}
