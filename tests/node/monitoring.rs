//! What the HTTP API and EXPLAIN show of nodes, storage, statistics and plans, on one node and on three.

use crate::{
    api::Api,
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    hot_spots,
    partitions::{eventually, rows},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The status and the body of a response, which must fit the OpenAPI document. Each request may reach another core.
pub fn request(node: &Node, method: &str, path: &str, body: &str) -> (u16, Value) {
    let reply = Api::new(node.http_port).send(method, path, &[], body.as_bytes());
    (reply.status, reply.json())
}

pub fn get(node: &Node, path: &str) -> Value {
    let (status, body) = request(node, "GET", path, "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("no array: {value}"))
}

pub fn sum<'a>(values: impl IntoIterator<Item = &'a Value>, key: &str) -> u64 {
    values.into_iter().map(|value| value[key].as_u64().unwrap_or_else(|| panic!("no {key}: {value}"))).sum()
}

/// Each request must fail with the status and the SQLSTATE, and give a hint.
pub fn refused(node: &Node, (status, code): (u16, &str), requests: &[&str]) {
    for line in requests {
        let (method, path) = line.split_once(' ').unwrap();
        let (found, body) = request(node, method, path, "");
        assert_eq!((found, body["error"]["code"].as_str()), (status, Some(code)), "{line}: {body}");
        assert!(body["error"]["hint"].is_string(), "{line}: {body}");
    }
}

fn statistics(first: &Node, last: &Node) {
    let mut client = first.connect();
    rows(
        &mut client,
        "CREATE SCHEMA shop; CREATE TABLE shop.\"Odd name\" (id int PRIMARY KEY, city varchar(9), n int)",
    );
    let path = "/stats/table/shop.Odd%20name";
    assert_eq!(get(last, path), json!({ "table": "shop.Odd name", "row_count": null }));
    let unknown = get(last, &format!("{path}/columns"));
    assert_eq!((list(&unknown["columns"]).len(), &unknown["columns"][1]["distinct"]), (3, &Value::Null));

    let values = "g, CASE WHEN g <= 200 THEN 'Oslo' WHEN g <= 300 THEN 'Lima' END, g";
    rows(&mut client, &format!("INSERT INTO shop.\"Odd name\" SELECT {values} FROM generate_series(1, 400) g"));
    let counted = json!({ "table": "shop.Odd name", "row_count": 400 });
    assert_eq!(request(last, "POST", "/actions/analyze/shop.Odd%20name", ""), (200, counted.clone()));
    assert_eq!(get(first, &format!("{path}?database=distdb")), counted);
    let found = get(first, &format!("{path}/columns"));
    let [id, city, _] = list(&found["columns"]) else { panic!("{found}") };
    assert_eq!((&id["name"], &id["distinct"], &id["histogram"][0]), (&json!("id"), &json!(400), &json!("1")));
    assert_eq!(list(&id["histogram"]).last(), Some(&json!("400")));
    assert_eq!((&city["type"], &city["null_fraction"]), (&json!("character varying(9)"), &json!(0.25)));
    assert_eq!(city["most_common"][0], json!({ "value": "Oslo", "fraction": 0.5 }));
    assert!(found["analyzed_at"].as_str().unwrap().ends_with('Z'));

    let missing = ["GET /stats/table/none", "GET /stats/table/none/columns", "POST /actions/analyze/a;%20DROP"];
    refused(last, (404, "42P01"), &missing);
    refused(last, (400, "22023"), &["GET /stats/table/none?limit=1"]);
}

/// Looks into the node `name` by way of another one.
fn storage(writer: &Node, asked: &Node, name: &str) {
    let mut client = writer.connect();
    let listing = |what: &str| get(asked, &format!("/nodes/{name}/{what}"));
    rows(&mut client, "CREATE TABLE notes (id int PRIMARY KEY, tag text); CREATE INDEX by_tag ON notes (tag)");
    rows(&mut client, "INSERT INTO notes VALUES (17, 'red')");
    rows(&mut client, "DELETE FROM notes WHERE id = 17");
    eventually("two versions in the memtable", || {
        let versions = listing("memtable");
        let own = list(&versions["entries"]).iter().filter(|entry| entry["key"] == "notes (17)");
        own.map(|entry| entry["deleted"].clone()).eq([json!(true), json!(false)])
    });
    let log = listing("wal?limit=10000");
    let has = |entry: &Value, key: &str| list(&entry["keys"]).contains(&json!(key));
    let own: Vec<_> = list(&log["entries"]).iter().filter(|entry| has(entry, "notes (17)")).collect();
    assert!(!own.is_empty() && own.iter().all(|entry| has(entry, "notes.by_tag (red, 17)")), "{log}");
    assert!(own.iter().all(|entry| entry["kind"] == "commit" && entry["key_count"] == 2), "{log}");
    let order = |entry: &Value| (entry["core"].as_u64(), std::cmp::Reverse(entry["position"].as_u64()));
    assert!(list(&log["entries"]).is_sorted_by_key(order), "{log}");
    assert_eq!((&log["node"], &log["truncated"]), (&json!(name), &json!(false)));

    rows(&mut client, "INSERT INTO notes SELECT g, 'many' FROM generate_series(100, 399) g");
    for what in ["wal", "memtable"] {
        let few = listing(&format!("{what}?limit=3"));
        assert_eq!((list(&few["entries"]).len(), &few["truncated"]), (3, &json!(true)), "{few}");
    }
    eventually("the rows in SSTables", || {
        assert_eq!(request(asked, "POST", "/cluster/actions/compact", "").0, 200);
        sum(list(&listing("sstables")["entries"]), "versions") >= 600
    });
    let tables = listing("sstables");
    let names_notes = |entry: &Value| entry["last_key"].as_str().unwrap().starts_with("notes.by_tag (many, ");
    assert!(list(&tables["entries"]).iter().any(names_notes), "{tables}");
    assert_eq!(listing("sstables?limit=1")["truncated"], true);

    refused(asked, (404, "42704"), &["GET /nodes/nobody/wal", "GET /nodes/0/memtable", "GET /nodes/%20/sstables"]);
    for query in ["limit=0", "limit=10001", "limit=x", "core=0"] {
        refused(asked, (400, "22023"), &[&format!("GET /nodes/{name}/wal?{query}")]);
    }
}

fn metrics(worker: &Node, asked: &Node, name: &str) {
    let cores = || {
        let mut cores = Value::Null;
        eventually("an answer of all cores", || {
            let all = get(asked, "/cluster/metrics");
            let node = list(&all["nodes"]).iter().find(|node| node["node"] == name).unwrap();
            cores = node["cores"].clone();
            assert_eq!(list(&all["latency_bounds_us"]).len(), 27);
            node["state"] == "up"
        });
        list(&cores).to_vec()
    };
    let (before, mut client) = (cores(), worker.connect());
    (0..5).for_each(|_| drop(rows(&mut client, "SELECT 1")));
    client.batch_execute("SELECT 1 / 0").unwrap_err();
    let data = [("PUT", "a", r#"{"value":"1"}"#), ("GET", "missing", ""), ("GET", "a?namespace=none", "")];
    let statuses = data.map(|(method, key, body)| request(worker, method, &format!("/data/records/{key}"), body).0);
    assert_eq!(statuses, [200, 404, 404]);
    let after = cores();
    let grown = |key| sum(&after, key) - sum(&before, key);
    assert_eq!((after.len(), grown("statements"), grown("statement_errors")), (2, 5, 1));
    assert_eq!((grown("kv_requests"), grown("kv_errors")), (3, 1));
    let everywhere = get(asked, "/cluster/metrics");
    assert!(
        sum(list(&everywhere["nodes"]).iter().flat_map(|node| list(&node["cores"])), "commits") >= 3,
        "{everywhere}"
    );
    assert!(sum(&after, "connections") >= 1 && sum(&after, "memory_bytes") < sum(&after, "memory_limit_bytes"));
    for core in &after {
        let counts = list(&core["statement_latency"]["counts"]);
        assert_eq!(
            (counts.len(), json!(counts.iter().filter_map(Value::as_u64).sum::<u64>())),
            (28, core["statements"].clone())
        );
    }
}

fn plans(node: &Node, names: &BTreeSet<String>) {
    let mut client = node.connect();
    let mut explain = |statement: &str| {
        let document = rows(&mut client, &format!("EXPLAIN (ANALYZE, FORMAT JSON) {statement}")).concat();
        serde_json::from_str::<Value>(&document).unwrap()[0]["Plan"].clone()
    };
    /// The first operator of a type, going down the first inputs.
    fn find<'a>(plan: &'a Value, kind: &str) -> &'a Value {
        let title = plan["Node Type"].as_str().unwrap_or_else(|| panic!("no {kind}"));
        if title.contains(kind) { plan } else { find(&plan["Plans"][0], kind) }
    }
    let plan = explain("SELECT count(*) FROM notes WHERE id % 2 = 0 AND id <= (SELECT max(n) FROM shop.\"Odd name\")");
    let (gather, scan) = (find(&plan, "Gather"), find(&plan, "Scan"));
    assert_eq!((sum(list(&scan["Tablets"]), "Rows"), &scan["Actual Total Rows"]), (150, &json!(150)), "{plan}");
    let tablets = list(&gather["Tablets"]);
    assert_eq!(
        (json!(tablets.len()), sum(tablets, "Rows")),
        (gather["Fragments"].clone(), sum(list(&gather["Shards"]), "Rows"))
    );
    for tablet in tablets.iter().chain(list(&scan["Tablets"])) {
        assert!(names.contains(tablet["Node Name"].as_str().unwrap()), "{tablet}");
        assert!(["Tablet", "Shard", "Plan Rows", "Time"].iter().all(|key| tablet[key].is_number()), "{tablet}");
    }
    assert_eq!(find(&plan["Subplans"][0], "Scan")["Actual Total Rows"], 400, "{plan}");

    // Its LIMIT keeps it from becoming a join.
    let plan =
        explain("SELECT (SELECT tag FROM notes WHERE id >= 100 + g ORDER BY id LIMIT 1) FROM generate_series(1, 3) g");
    assert_eq!(plan["Subplans"][0]["Actual Loops"], 3, "{plan}");
    let plan = explain("UPDATE notes SET tag = 'one' WHERE id = 100");
    assert_eq!(sum(list(&find(&plan, "Scan")["Tablets"]), "Rows"), 1, "{plan}");
}

/// Checks everything, always asking another node than the one that did the work, if there is one.
fn observe(nodes: &[Node]) {
    let (first, last) = (&nodes[0], &nodes[nodes.len() - 1]);
    let name = get(first, "/health")["node_id"].as_str().unwrap().to_owned();
    eventually("all nodes up", || list(&get(last, "/nodes")["nodes"]).iter().all(|node| node["state"] == "up"));
    let members = get(last, "/nodes");
    let names: BTreeSet<String> =
        list(&members["nodes"]).iter().map(|it| it["node"].as_str().unwrap().into()).collect();
    assert!(names.len() == nodes.len() && names.contains(&name), "{members}");
    statistics(first, last);
    storage(last, last, &name);
    metrics(first, last, &name);
    plans(last, &names);
}

#[test]
fn a_single_node_shows_its_insides_and_its_hot_spots() {
    let folder = Folder::hashed();
    let nodes = [folder.start_encoded()];
    observe(&nodes);
    hot_spots::find_and_cool(&nodes);
}

#[test]
fn every_node_of_a_cluster_shows_the_insides_and_hot_spots_of_all() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    observe(&nodes);
    hot_spots::find_and_cool(&nodes);

    nodes.remove(0).kill();
    refused(&nodes[0], (503, "57P03"), &["GET /nodes/node0/wal", "GET /nodes/node0/sstables"]);
    let states = |path| Vec::from_iter(list(&get(&nodes[0], path)["nodes"]).iter().map(|node| node["state"].clone()));
    eventually("the loss in the metrics", || states("/cluster/metrics") == ["unreachable", "up", "up"]);
    eventually("the loss in the list of nodes", || states("/nodes") == ["not reached", "up", "up"]);
    assert!(get(&nodes[0], "/cluster/hot_keys?table=visits")["keys"].is_array());
}
