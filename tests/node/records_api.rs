//! Namespaces, records and indexes over HTTP, on one node and on three.

use crate::{
    api::Api,
    harness::Folder,
    key_value::{Nodes, state},
};
use serde_json::{Value, json};

/// A connection to each node, used in turn.
pub struct Http {
    connections: Vec<Api>,
    next: usize,
}

impl Http {
    pub fn of(nodes: &Nodes) -> Http {
        Http { connections: nodes.all.iter().map(|node| Api::new(node.config().http_port)).collect(), next: 0 }
    }

    pub fn call(&mut self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.next = (self.next + 1) % self.connections.len();
        self.connections[self.next].call(method, path, body)
    }

    #[track_caller]
    pub fn ok(&mut self, method: &str, path: &str, body: Value) -> Value {
        let (status, answer) = self.call(method, path, body);
        let is_creation = method == "POST" && !path.starts_with("/cluster");
        assert_eq!(status, if is_creation { 201 } else { 200 }, "{method} {path}: {answer}");
        answer
    }

    #[track_caller]
    pub fn get(&mut self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    #[track_caller]
    pub fn put(&mut self, path: &str, value: &str) -> Value {
        self.ok("PUT", &format!("/data/records/{path}"), json!({ "value": value }))
    }

    fn outcome(&mut self, method: &str, path: &str, body: Value) -> String {
        outcome(self.call(method, path, body))
    }

    #[track_caller]
    fn found(&mut self, namespace: &str, field: &str, value: &str) -> Value {
        self.get(&format!("/data/query_index?namespace={namespace}&field={field}&value={value}"))["keys"].take()
    }
}

/// The status, and the SQLSTATE of an error.
pub fn outcome((status, body): (u16, Value)) -> String {
    body["error"]["code"].as_str().map_or(status.to_string(), |code| format!("{status} {code}"))
}

/// The keys of a page, as `partition/clustering`.
pub fn keys(page: &Value) -> Vec<String> {
    let key = |record: &Value| {
        format!(
            "{}/{}",
            record["partition_key"].as_str().unwrap(),
            record["clustering_key"].as_str().unwrap_or_default()
        )
    };
    page["records"].as_array().unwrap().iter().map(key).collect()
}

fn records_are_rows(nodes: &Nodes, http: &mut Http, namespace: &str) {
    let at = |path: &str| format!("/data/records/{path}?namespace={namespace}");
    let record = json!({ "partition_key": "a/b ü", "clustering_key": "1", "value": "first \"one\"" });
    let first = http.ok("POST", &format!("/data/records?namespace={namespace}"), record.clone());
    let mut expected = record;
    (expected["timestamp"], expected["session"]) = (first["timestamp"].clone(), first["session"].clone());
    let (path, session) = (at("a%2Fb%20%C3%BC/1"), first["session"].as_str().unwrap());
    assert_eq!(http.get(&format!("{path}&session={session}&read_from=any")), expected);
    let second = http.ok("PUT", &path, json!({ "value": "" }));
    let time = |receipt: &Value| receipt["timestamp"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(time(&second) > time(&first));
    let listed = http.get(&format!("/data/records?namespace={namespace}"))["records"][0].take();
    assert_eq!((&listed["value"], time(&listed)), (&json!(""), time(&second)));
    assert_eq!(nodes.count(&format!("kv.{namespace} WHERE partition_key = 'a/b ü' AND clustering_key = '1'")), 1);
    assert_eq!(http.outcome("GET", &at("a%2Fb%20%C3%BC"), Value::Null), "404 02000");
    for _ in 0..2 {
        assert!(time(&http.ok("DELETE", &path, Value::Null)) > time(&second));
    }
    assert_eq!(http.outcome("GET", &path, Value::Null), "404 02000");

    nodes.sql(&format!("INSERT INTO kv.{namespace} VALUES ('sql', '', 'v'), ('null', '', NULL)"));
    let found = http.get(&at("sql"));
    assert_eq!((&found["clustering_key"], &found["value"]), (&Value::Null, &json!("v")));
    assert_eq!(http.get(&at("sql/")), found, "an empty clustering key is an absent one");
    assert_eq!(http.outcome("GET", &at("/1"), Value::Null), "400 22023");
    assert_eq!(http.outcome("GET", &at("null"), Value::Null), "404 02000");
    http.ok("DELETE", &at("sql"), Value::Null);
}

fn lists_are_in_byte_order(nodes: &Nodes, http: &mut Http, namespace: &str) {
    let mut all = Vec::new();
    for partition in ["B", "a", "a0", "n", "z", "é"] {
        all.extend(["", "001", "002", "010", "1"].map(|clustering| (partition, clustering)));
    }
    let rows: Vec<String> =
        all.iter().map(|(partition, clustering)| format!("('{partition}', '{clustering}', 'v')")).collect();
    nodes.sql(&format!("INSERT INTO kv.{namespace} VALUES {}", rows.join(", ")));
    let all: Vec<String> = all.iter().map(|(partition, clustering)| format!("{partition}/{clustering}")).collect();
    let mut list = |query: &str| http.get(&format!("/data/records?namespace={namespace}&{query}"));
    assert_eq!((keys(&list("")), &list("limit=30")["next"]), (all.clone(), &Value::Null));
    let (mut paged, mut after) = (Vec::new(), String::new());
    for _ in 0..3 {
        let page = list(&format!("limit=11{after}"));
        paged.extend(keys(&page));
        after = page["next"].as_str().map_or("end".into(), |next| format!("&after={next}"));
    }
    assert_eq!((paged, after.as_str()), (all.clone(), "end"));
    assert_eq!(keys(&list("offset=17&limit=4")), all[17..21]);
    assert_eq!(list("offset=30"), json!({ "records": [], "next": null }));
    assert_eq!(keys(&list("partition_key=a")), all[5..10]);
    assert_eq!(keys(&list("partition_key=a&from=001&to=010")), all[6..9]);
    assert_eq!(keys(&list("partition_key=a&to=00")), all[5..6]);
    assert!(keys(&list("partition_key=a&from=1&to=0")).is_empty());
    let next = list("partition_key=n&from=002&limit=1")["next"].take();
    assert_eq!(keys(&list(&format!("partition_key=n&from=002&after={}", next.as_str().unwrap()))), all[18..20]);
    nodes.sql(&format!("TRUNCATE kv.{namespace}"));
    assert!(keys(&list("")).is_empty());
}

fn bytes_need_base64(nodes: &Nodes, http: &mut Http) {
    nodes.any().put([0xFF, 0], [0xFB, 0xFF]).unwrap();
    let found = http.get("/data/records/_wA?encoding=base64");
    assert_eq!((&found["partition_key"], &found["value"]), (&json!("_wA="), &json!("-_8=")));
    http.put("_wA=?encoding=base64", "AP8");
    assert_eq!(nodes.any().get([0xFF, 0]).unwrap(), Some(vec![0, 0xFF]));
    assert_eq!(keys(&http.get("/data/records?encoding=base64")), ["_wA=/"]);
    for path in ["/data/records", "/data/records/%FF%00"] {
        assert_eq!(http.outcome("GET", path, Value::Null), "400 22021");
    }
    for (key, value) in [("_wA", "YQ"), ("YQ", "_wA"), ("YQ", "AA")] {
        let path = format!("/data/records/{key}?encoding=base64&namespace=plain");
        assert_eq!(http.outcome("PUT", &path, json!({ "value": value })), "400 22021");
    }
    nodes.any().delete([0xFF, 0]).unwrap();
}

fn bad_requests_change_nothing(nodes: &Nodes, http: &mut Http) {
    let value = json!({ "value": "v" });
    let queries =
        ["w=1", "r=1", "sloppy=true", "read_from=me", "session=x", "encoding=hex", "colour=red", "for_update=true"];
    for query in queries {
        assert_eq!(http.outcome("PUT", &format!("/data/records/k?{query}"), value.clone()), "400 22023", "{query}");
        assert_eq!(http.outcome("GET", &format!("/data/records/k?{query}"), Value::Null), "400 22023", "{query}");
    }
    for query in
        ["limit=0", "limit=10001", "offset=-1", "from=a", "after=YQ", "after=*", "offset=1&after=YQ", "partition_key="]
    {
        assert_eq!(http.outcome("GET", &format!("/data/records?{query}"), Value::Null), "400 22023", "{query}");
    }
    let long = "k".repeat(17_000);
    for (body, expected) in [
        (json!({ "partition_key": "k" }), "400 22023"),
        (json!({ "partition_key": "", "value": "v" }), "400 22023"),
        (json!({ "partition_key": "k", "value": 1 }), "400 22023"),
        (json!({ "partition_key": "k", "value": "v", "context": "c" }), "400 22023"),
        (json!({ "partition_key": "k", "value": "v", "ttl": 1 }), "400 22023"),
        (json!({ "partition_key": "k", "clustering_key": long, "value": "v" }), "400 54000"),
        (json!(["k"]), "400 08P01"),
    ] {
        assert_eq!(http.outcome("POST", "/data/records", body), expected);
    }
    assert_eq!(http.outcome("PUT", "/data/records/%zz", value.clone()), "400 22023");
    assert_eq!(http.outcome("PUT", "/data/records/k?namespace=none", value.clone()), "404 42P01");
    assert_eq!(http.outcome("PUT", "/data/records/k?tx_id=1", value), "404 42704");
    assert_eq!(http.outcome("GET", "/data/query_index?field=f&value=v", Value::Null), "404 42704");
    assert_eq!(http.outcome("GET", "/data/query_index?field=f", Value::Null), "400 22023");
    assert_eq!(nodes.count("kv.records"), 0);

    let before = http.get("/namespaces");
    for (mut body, expected) in [
        (json!({ "name": "plain" }), "409 42P07"),
        (json!({ "name": "records" }), "409 42P07"),
        (json!({ "name": "" }), "400 22023"),
        (json!({ "name": "n".repeat(64) }), "400 22023"),
        (json!({ "replication": "multi", "sync_followers": 0 }), "400 22023"),
        (json!({ "replication": "multi", "conflict": "lww", "value_type": "gcounter" }), "400 42P16"),
        (json!({ "value_type": "gcounter" }), "400 42P16"),
        (json!({ "value_type": "int" }), "400 22023"),
        (json!({ "write_quorum": 1 }), "400 22023"),
        (json!({ "topology": { "a": ["b"] } }), "400 22023"),
        (json!({ "fillfactor": 50 }), "400 22023"),
        (json!({ "partitions": 0 }), "400 22023"),
        (json!({ "partitions": "1'); DROP TABLE kv.plain; --" }), "400 22023"),
        (json!({ "bounds": ["m"] }), "400 22023"),
        (json!({ "partitioning": "range", "bounds": ["m", "g"] }), "400 22023"),
        (json!({ "index_fields": ["f", "f"] }), "400 22023"),
        (json!({ "index_fields": "f" }), "400 22023"),
        (json!({ "index_fields": ["f", "g".repeat(256)] }), "400 22023"),
    ] {
        body.as_object_mut().unwrap().entry("name").or_insert(json!("refused"));
        assert_eq!(http.outcome("POST", "/namespaces", body.clone()), expected, "{body}");
    }
    for (body, expected) in [(json!({ "sloppy": true }), "400 22023"), (json!({ "partitioning": "auto" }), "400 0A000")]
    {
        assert_eq!(http.outcome("PATCH", "/namespaces/plain", body), expected);
    }
    assert_eq!(http.get("/namespaces"), before);
}

fn namespaces_are_tables(nodes: &Nodes, http: &mut Http) {
    let plain = http.ok("POST", "/namespaces", json!({ "name": "plain" }));
    let shown =
        ["value_type", "replication", "partitioning", "partitions", "index_fields"].map(|key| plain[key].clone());
    assert_eq!(json!(shown), json!(["text", "raft", "hash", 128, []]));
    assert_eq!(http.get("/namespaces/plain"), plain);
    let ranged =
        json!({ "name": "ranged", "value_type": "bytea", "partitioning": "range", "bounds": ["\\x", "a0", "n'"] });
    assert_eq!(http.ok("POST", "/namespaces", ranged.clone())["bounds"], ranged["bounds"]);
    http.ok("POST", "/namespaces", json!({ "name": "ring", "partitioning": "ring", "partitions_per_node": 2 }));
    nodes.await_leaders();

    let (odd, path) = ("Odd \"x\"; '\\", "Odd%20%22x%22%3B%20%27%5C");
    let created = http.ok("POST", "/namespaces", json!({ "name": odd, "partitions": 2, "index_fields": [odd] }));
    assert_eq!((&created["name"], &created["index_fields"]), (&json!(odd), &json!([odd])));
    http.put(&format!("k?namespace={path}"), &json!({ odd: 1 }).to_string());
    assert_eq!(http.found(path, path, "1"), json!(["k"]));
    let changed = http.ok("PATCH", &format!("/namespaces/{path}"), json!({ "partitioning": "range", "bounds": ["g"] }));
    assert_eq!((&changed["partitioning"], &changed["bounds"]), (&json!("range"), &json!(["g"])));
    assert_eq!(http.found(path, path, "1"), json!(["k"]));
    nodes.sql("CREATE TABLE kv.other (id int PRIMARY KEY)");
    let names: Vec<Value> =
        http.get("/namespaces")["namespaces"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect();
    assert_eq!(json!(names), json!([odd, "plain", "ranged", "records", "ring"]));
    assert_eq!(http.outcome("DELETE", "/namespaces/other", Value::Null), "404 42P01");
    assert_eq!(http.ok("DELETE", &format!("/namespaces/{path}"), Value::Null), json!({}));
    for _ in &nodes.all {
        assert_eq!(http.outcome("GET", &format!("/data/records/k?namespace={path}"), Value::Null), "404 42P01");
    }
}

fn indexes_follow_every_writer(nodes: &Nodes, http: &mut Http, namespace: &str) {
    let at = |key: &str| format!("{key}?namespace={namespace}");
    http.put(&at("before"), r#"{"color": "red", "size": 1}"#);
    let fields = json!({ "index_fields": ["color"], "global_index_fields": ["size"] });
    assert_eq!(
        http.ok("PATCH", &format!("/namespaces/{namespace}"), fields.clone())["index_fields"],
        fields["index_fields"]
    );
    for (key, value) in [
        ("p%7C1/c%5C", r#"{"size": 2, "color": "r\u0065d"}"#),
        ("changed", r#"{"color": "red", "size": 1}"#),
        ("changed", r#"{"color": "blue", "size": 1}"#),
        ("gone", r#"{"color": "red", "size": 1}"#),
        ("nested", r#"{"inner": {"color": "red"}, "color": null, "size": [1]}"#),
        ("prefix", r#"{"color": "reddish"}"#),
        ("text", "red"),
    ] {
        http.put(&at(key), value);
    }
    http.ok("DELETE", &format!("/data/records/{}", at("gone")), Value::Null);
    assert_eq!(http.found(namespace, "color", "red"), json!(["before", "p\\|1|c\\\\"]));
    assert_eq!(http.found(namespace, "size", "1"), json!(["before", "changed"]));

    nodes.sql(&format!(
        r#"INSERT INTO kv.{namespace} VALUES ('sql', 'c', '{{"color": "blue", "size": 2}}');
        UPDATE kv.{namespace} SET value = '{{"color": "blue", "size": 1}}' WHERE partition_key = 'before';
        DELETE FROM kv.{namespace} WHERE distdb_field(value, 'color') = 'red'"#
    ));
    for action in ["split_partition?pid=1", "merge_partitions?pid1=0&pid2=1"] {
        assert_eq!(http.found(namespace, "color", "blue"), json!(["before", "changed", "sql|c"]));
        assert_eq!(
            (http.found(namespace, "color", "red"), http.found(namespace, "size", "2")),
            (json!([]), json!(["sql|c"]))
        );
        let key = if namespace == "ranged" && action.starts_with("split") { "&split_key=_" } else { "" };
        http.ok("POST", &format!("/cluster/actions/{action}&namespace={namespace}&wait=true{key}"), Value::Null);
    }
    let query = format!("SELECT partition_key FROM kv.{namespace} WHERE distdb_field(value, 'size') = '1'");
    let mut client = nodes.any().client().unwrap();
    assert_eq!(client.query(&query, &[]).unwrap().len(), 2);
    assert_eq!(nodes.count(&format!("kv.{namespace} WHERE value = 'red'")), 1, "the index does not serve the column");

    let patched = http.ok("PATCH", &format!("/namespaces/{namespace}"), json!({ "index_fields": [] }));
    assert_eq!((&patched["index_fields"], &patched["global_index_fields"]), (&json!([]), &json!(["size"])));
    let dropped = format!("/data/query_index?namespace={namespace}&field=color&value=red");
    assert_eq!(http.outcome("GET", &dropped, Value::Null), "404 42704");
}

fn the_built_in_namespace_can_be_replaced(nodes: &Nodes, http: &mut Http) {
    nodes.any().put("library", r#"{"size": 1}"#).unwrap();
    assert_eq!(http.found("records", "size", "1"), json!(["before", "changed", "library"]));
    http.ok("DELETE", "/namespaces/records", Value::Null);
    assert_eq!(
        (http.outcome("GET", "/data/records/k", Value::Null), state(nodes.any().get("k"))),
        ("404 42P01".into(), "55000".into())
    );
    http.ok("POST", "/namespaces", json!({ "name": "records", "value_type": "bytea", "partitions": 4 }));
    http.put("k", "anew");
    assert_eq!(nodes.any().get("k").unwrap(), Some(b"anew".to_vec()));
}

fn all(nodes: &Nodes) {
    let http = &mut Http::of(nodes);
    namespaces_are_tables(nodes, http);
    for namespace in ["records", "plain", "ranged", "ring"] {
        records_are_rows(nodes, http, namespace);
        lists_are_in_byte_order(nodes, http, namespace);
    }
    bytes_need_base64(nodes, http);
    bad_requests_change_nothing(nodes, http);
    for namespace in ["records", "plain", "ranged"] {
        indexes_follow_every_writer(nodes, http, namespace);
    }
    the_built_in_namespace_can_be_replaced(nodes, http);
}

#[test]
fn on_one_node() {
    all(&Nodes::single());
}

#[test]
fn in_a_cluster() {
    all(&Nodes::cluster());
}

#[test]
fn an_index_takes_copy_serves_sql_and_survives_a_kill() {
    use std::io::Write;

    let folder = Folder::hashed();
    let node = folder.start();
    let mut http = Http { connections: vec![Api::new(node.http_port)], next: 0 };
    http.ok(
        "POST",
        "/namespaces",
        json!({ "name": "n", "index_fields": ["local"], "global_index_fields": ["global"] }),
    );
    let mut client = node.connect();
    let mut copy = client.copy_in("COPY kv.n FROM STDIN").unwrap();
    (0..5000)
        .for_each(|row| writeln!(copy, "{row:04}\t\t{{\"local\": {}, \"global\": {}}}", row / 2, row / 4500).unwrap());
    copy.finish().unwrap();
    http.put("0001?namespace=n", r#"{"local": 7}"#);
    let mut text =
        |query: &str| client.query(query, &[]).unwrap().iter().map(|row| row.get(0)).collect::<Vec<String>>();
    let query = "SELECT partition_key FROM kv.n WHERE distdb_field(value, 'local') = '7'";
    let plan = text(&format!("EXPLAIN {query}")).join("\n");
    assert!(plan.contains("using n_value_idx") && plan.contains("distdb_field(value, 'local') = '7'"), "{plan}");
    assert_eq!(text(&format!("{query} ORDER BY 1")), ["0001", "0014", "0015"]);
    let definitions = text("SELECT indexdef FROM pg_indexes WHERE indexname = 'n_value_idx'");
    assert_eq!(definitions, ["CREATE INDEX n_value_idx ON kv.n USING btree (distdb_field(value, 'local'))"]);
    node.kill();

    let node = folder.start();
    let mut http = Http { connections: vec![Api::new(node.http_port)], next: 0 };
    assert_eq!(http.found("n", "local", "7"), json!(["0001", "0014", "0015"]));
    assert_eq!(http.found("n", "global", "0").as_array().unwrap().len(), 4499);
    // Long values end a page early.
    (0..4).for_each(|number| drop(http.put(&format!("long/{number}?namespace=n"), &"v".repeat(3 << 20))));
    let page = http.get("/data/records?namespace=n&partition_key=long");
    let rest = http.get(&format!("/data/records?namespace=n&after={}", page["next"].as_str().unwrap()));
    assert_eq!([keys(&page), keys(&rest)].concat(), ["long/0", "long/1", "long/2", "long/3"]);
}

#[test]
fn readers_of_a_large_record_wait_for_memory() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (port, value) = (node.http_port, json!("x".repeat(6 << 20)));
    assert_eq!(Api::new(port).call("PUT", "/data/records/large", json!({ "value": value })).0, 200);
    std::thread::scope(|scope| {
        for _ in 0..12 {
            scope.spawn(|| assert!(Api::new(port).get("/data/records/large").1["value"] == value));
        }
    });
}
