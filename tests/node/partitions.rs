//! Splitting, merging and moving partitions through the HTTP API, on one node and in a cluster, while clients write.

use crate::{
    cluster::{PATIENCE, Plan, cert, start_all},
    harness::{Folder, Node},
    membership::{distdb, join, partitions as tablets},
};
use postgres::{Client, SimpleQueryMessage};
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

/// Sends a request with more header lines and a body; gives the status and the JSON of the response.
fn request(node: &Node, method: &str, path: &str, headers: &str, body: &str) -> (u16, Value) {
    let mut stream = std::net::TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    let head = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    (text[9..12].parse().unwrap(), serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap())
}

fn get(node: &Node, path: &str) -> Value {
    let (status, body) = request(node, "GET", path, "", "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Runs an action to its end.
pub fn act(node: &Node, action: &str, parameters: Value) {
    let path = format!("/cluster/actions/{action}?wait=true");
    let (status, body) = request(node, "POST", &path, "", &parameters.to_string());
    assert_eq!((status, &body["jobs"][0]["state"]), (200, &json!("done")), "{action} {parameters}: {body}");
}

pub fn partitions(node: &Node, table: &str) -> Vec<Value> {
    get(node, &format!("/cluster/partitions?table={table}"))["partitions"].as_array().unwrap().clone()
}

/// The rows of a query, with columns separated by bars. Retries what a move may abort.
pub fn rows(client: &mut Client, query: &str) -> Vec<String> {
    let messages = loop {
        match client.simple_query(query) {
            Err(error) if error.code().is_some_and(|code| code.code() == "40001") => {}
            messages => break messages.unwrap_or_else(|error| panic!("{query}: {error:?}")),
        }
    };
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some((0..row.len()).map(|at| row.get(at).unwrap_or("")).collect::<Vec<_>>()),
        _ => None,
    });
    rows.map(|row| row.join("|")).collect()
}

pub fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < deadline, "{what} does not happen");
        thread::sleep(Duration::from_millis(100));
    }
}

/// A table of 2,000 rows with a local, a unique and a global index.
fn create(client: &mut Client, name: &str, options: &str) {
    let columns = "id int PRIMARY KEY, local int, uniq int UNIQUE, global int2";
    client.batch_execute(&format!("CREATE TABLE {name} ({columns}) {options}")).unwrap();
    rows(client, &format!("CREATE INDEX ON {name} (local); CREATE INDEX ON {name} USING HASH (global)"));
    rows(client, &format!("INSERT INTO {name} SELECT g, g % 10, -g, g % 7 FROM generate_series(0, 1999) g"));
}

/// Every access path must find exactly the rows 0 to `count - 1`.
fn check(client: &mut Client, name: &str, count: usize) {
    let with = |modulus| (0..count).filter(|id| id % modulus == 3).map(|id| id.to_string()).collect::<Vec<_>>();
    let all: Vec<String> = (0..count).map(|id| id.to_string()).collect();
    assert_eq!(rows(client, &format!("SELECT id FROM {name} ORDER BY id")), all, "{name}");
    assert_eq!(rows(client, &format!("SELECT id FROM {name} WHERE uniq <= 0 ORDER BY uniq DESC")), all, "{name}");
    assert_eq!(rows(client, &format!("SELECT id FROM {name} WHERE local = 3 ORDER BY id + 0")), with(10), "{name}");
    assert_eq!(rows(client, &format!("SELECT id FROM {name} WHERE global = 3 ORDER BY id + 0")), with(7), "{name}");
    assert_eq!(rows(client, &format!("SELECT id FROM {name} WHERE id >= 995 ORDER BY id LIMIT 10")), all[995..1005]);
}

/// Runs `work` while a client appends rows and counts them; gives the number of rows afterwards.
fn under_load(node: &Node, name: &str, first: usize, work: impl FnOnce()) -> usize {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Release);
        }
    }
    let (stop, mut client) = (AtomicBool::new(false), node.connect());
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut id = first;
            while !stop.load(Ordering::Acquire) {
                rows(&mut client, &format!("INSERT INTO {name} VALUES ({id}, {}, -{id}, {})", id % 10, id % 7));
                id += 1;
                if id.is_multiple_of(16) {
                    assert_eq!(rows(&mut client, &format!("SELECT count(*) FROM {name}")), [id.to_string()]);
                }
            }
            id
        });
        let guard = Stop(&stop);
        work();
        drop(guard);
        writer.join().unwrap()
    })
}

/// Splits and merges a range table and a hash table; gives their row counts.
fn split_and_merge(admin: &Node, writer: &Node) -> [usize; 2] {
    let mut client = admin.connect();
    create(&mut client, "ranged", "PARTITION BY RANGE (id) WITH (bounds = '{1000}')");
    let ranged = under_load(writer, "ranged", 2000, || {
        act(admin, "split_partition", json!({ "table": "ranged", "pid": 0, "split_key": 400 }));
        for _ in 0..5 {
            act(admin, "split_partition", json!({ "table": "ranged", "pid": 0 }));
        }
        act(admin, "merge_partitions", json!({ "table": "ranged", "pid1": 7, "pid2": 6 }));
    });
    let bounds = "SELECT lower, upper FROM system.partitions WHERE table_name = 'ranged' ORDER BY pid";
    let expected = ["|12", "12|25", "25|50", "50|100", "100|200", "200|400", "400|"];
    assert_eq!(rows(&mut writer.connect(), bounds), expected);
    assert_eq!(get(writer, "/cluster/locate?table=ranged&key=100")["pid"], 4);
    let listed = partitions(writer, "ranged");
    assert_ne!(listed[0]["tablet"], listed[1]["tablet"], "a split moves the upper half");
    let ops = listed.iter().map(|it| it["ops"].as_u64().unwrap() as usize).sum::<usize>();
    assert_eq!(ops, ranged, "one for each row, however often the node has tried");
    check(&mut client, "ranged", ranged);

    create(&mut client, "hashed", "WITH (partitions = 1)");
    let hashed = under_load(writer, "hashed", 2000, || {
        for pid in [0, 0, 2, 0, 0, 0] {
            act(admin, "split_partition", json!({ "table": "hashed", "pid": pid }));
        }
        act(admin, "merge_partitions", json!({ "table": "hashed", "pid1": 0, "pid2": 1 }));
        act(admin, "rebalance", json!({ "table": "hashed" }));
    });
    let options = "SELECT replication, partitioning, partitions FROM system.tables WHERE table_name = 'hashed'";
    assert_eq!(rows(&mut client, options), ["raft|hash|6"]);
    check(&mut client, "hashed", hashed);
    [ranged, hashed]
}

#[test]
fn a_single_node_splits_and_merges_and_survives_a_kill_in_between() {
    let folder = Folder::hashed();
    let node = folder.start();
    let [ranged, hashed] = split_and_merge(&node, &node);
    for table in ["ranged", "hashed"] {
        assert_eq!(
            request(&node, "POST", &format!("/cluster/actions/split_partition?table={table}&pid=5"), "", "").0,
            200
        );
    }
    node.kill();
    let node = folder.start();
    check(&mut node.connect(), "hashed", hashed);
    eventually("the end of the moves", || get(&node, "/cluster/jobs")["jobs"] == json!([]));
    assert_eq!((partitions(&node, "ranged").len(), partitions(&node, "hashed").len()), (8, 7));
    act(&node, "rebalance", json!({}));
    assert_eq!(request(&node, "POST", "/cluster/actions/compact", "", ""), (200, json!({})));
    for action in ["compact", "reset_metrics", "failover", "anti_entropy", "mark_hot_key"] {
        let ask = |wait: &str| request(&node, "POST", &format!("/cluster/actions/{action}?table=hashed{wait}"), "", "");
        assert_eq!(ask("&wait=true"), ask(""), "{action}");
        assert_eq!(ask("&wait=perhaps").0, 400, "{action}");
    }
    check(&mut node.connect(), "ranged", ranged);
    check(&mut node.connect(), "hashed", hashed);
}

#[test]
fn a_cluster_splits_and_merges() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let [ranged, _] = split_and_merge(&nodes[0], &nodes[1]);
    let leaders = "SELECT count(DISTINCT tablet) = count(*) FILTER (WHERE role = 'leader') FROM system.replicas";
    eventually("one leader for each tablet", || rows(&mut nodes[2].connect(), leaders) == ["t"]);
    nodes.remove(0).kill();
    let unreachable = "SELECT DISTINCT node FROM system.replicas WHERE state = 'unreachable'";
    assert_eq!(rows(&mut nodes[1].connect(), unreachable), ["node0"]);
    check(&mut nodes[1].connect(), "ranged", ranged);
}

#[test]
fn partitions_are_split_by_size() {
    let folder = Folder::hashed();
    let node = folder.start();
    assert!(distdb(&node, &["setting", "set", "split-bytes", "4KiB"]).unwrap_err().contains("hint:"));
    assert!(distdb(&node, &["setting", "set", "split-bytes", "1MiB"]).unwrap().contains("1.00 MiB"));
    let mut client = node.connect();
    for (name, options) in [
        ("ranged", "PARTITION BY RANGE (a)"),
        ("hashed", "WITH (partitions = 1)"),
        ("one_key", "PARTITION BY RANGE (b)"),
    ] {
        let key = if name == "one_key" { "b, a" } else { "a" };
        client
            .batch_execute(&format!("CREATE TABLE {name} (a int, b int, c text, PRIMARY KEY ({key})) {options}"))
            .unwrap();
        let text = "repeat(md5(g::text), 32)";
        rows(&mut client, &format!("INSERT INTO {name} SELECT g, 0, {text} FROM generate_series(1, 5000) g"));
    }
    for name in ["ranged", "hashed"] {
        eventually("splitting", || partitions(&node, name).len() >= 5);
        assert_eq!(rows(&mut client, &format!("SELECT count(*), sum(a) FROM {name}")), ["5000|12502500"]);
        assert!(partitions(&node, name).len() <= 16);
    }
    assert_eq!(partitions(&node, "one_key").len(), 1, "the rows of one partition key stay together");
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_ring_gives_a_joining_node_its_share() {
    let plan = Plan::new();
    cert(&["node", "--node-id", "node3", "--host", "127.0.0.1"], &plan.certs());
    let nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    create(&mut client, "ring", "WITH (partitioning = 'ring', rf = 1)");
    let owners = || {
        let owner = |key| get(&nodes[1], &format!("/cluster/locate?table=ring&key={key}"))["replicas"].clone();
        (0..200).map(owner).collect::<Vec<_>>()
    };
    let before = owners();
    assert_eq!(partitions(&nodes[1], "ring").len(), 3 * 64);
    let token = distdb(&nodes[0], &["token", "create"]).unwrap();
    let _fourth = join(&plan, "node3", &token).unwrap();
    eventually("cutting the ring", || partitions(&nodes[1], "ring").len() == 4 * 64);
    act(&nodes[1], "rebalance", json!({ "table": "ring" }));
    let moved: Vec<_> = before.into_iter().zip(owners()).filter(|(old, new)| old != new).collect();
    assert!((30..75).contains(&moved.len()), "{} of 200 keys have moved", moved.len());
    assert!(moved.iter().all(|(_, new)| *new == json!(["node3"])), "{moved:?}");

    let source = partitions(&nodes[1], "ring")[0]["owner"].clone();
    let target = if source == "node0" { "node1" } else { "node0" };
    act(&nodes[2], "transfer_partition", json!({ "table": "ring", "pid": 0, "src": source, "dst": target }));
    assert_eq!(partitions(&nodes[2], "ring")[0]["replicas"], json!([target]));
    check(&mut client, "ring", 2000);

    let has_ring = || tablets(&nodes[0]).iter().any(|it| it["replicas"].as_array().unwrap().len() == 1);
    assert!(has_ring());
    rows(&mut client, "DROP TABLE ring");
    eventually("the removal of the ring's tablets", || !has_ring());
}

#[test]
fn a_table_without_its_only_replica_does_not_stop_other_tables() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    let with_new_tablets = "CREATE TABLE pair (k int PRIMARY KEY) WITH (rf = 2); INSERT INTO pair VALUES (1), (2), (3)";
    client.batch_execute(with_new_tablets).unwrap();
    create(&mut client, "single", "WITH (rf = 1)");
    assert!(partitions(&nodes[0], "single").iter().all(|it| it["replicas"].as_array().unwrap().len() == 1));
    nodes.remove(2).kill();
    eventually("new leaders", || client.batch_execute("SELECT count(*) FROM accounts").is_ok());
    eventually("a schema change", || client.batch_execute("ALTER TABLE accounts ADD IF NOT EXISTS note text").is_ok());
    create(&mut client, "other", "PARTITION BY RANGE (id)");
    check(&mut client, "other", 2000);
    let error = client.batch_execute("SELECT count(*) FROM single").unwrap_err();
    assert_eq!(error.code().unwrap().code(), "40001");
}

#[test]
fn bad_requests_are_refused_and_change_nothing() {
    let folder = Folder::hashed();
    let node = folder.start();
    let tables = "CREATE TABLE r (k int PRIMARY KEY) PARTITION BY RANGE (k) WITH (bounds = '{10,20}');
        CREATE TABLE h (a int, b text, PRIMARY KEY (a, b))";
    node.connect().batch_execute(tables).unwrap();
    let before = get(&node, "/cluster/partitions?table=r");
    assert_eq!(before["partitioner"], "range");
    assert_eq!(get(&node, "/cluster/partitions?table=h")["partitioner"], "hash");
    for (call, body, status, code) in [
        ("POST actions/split_partition?table=r&pid=1&split_key=10", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=1&split_key=20", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=1&split_key=x", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=1", "", 400, "22023"),
        ("POST actions/split_partition?table=h&pid=1&split_key=1", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=3", "", 404, "42704"),
        ("POST actions/split_partition?table=r&pid=-1", "", 400, "22023"),
        ("POST actions/split_partition?table=r", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=1&split_key=15&wiat=true", "", 400, "22023"),
        ("POST actions/split_partition?table=r&pid=1", r#"{"pid": 1}"#, 400, "22023"),
        ("POST actions/split_partition", r#"{"table": "r", "pid": [1]}"#, 400, "22023"),
        ("POST actions/split_partition", "{", 400, "08P01"),
        ("POST actions/split_partition", &"[".repeat(1000), 400, "08P01"),
        ("POST actions/split_partition?table=none&pid=0", "", 404, "42P01"),
        ("POST actions/merge_partitions?table=r&pid1=0&pid2=2", "", 400, "22023"),
        ("POST actions/merge_partitions?table=r&pid1=1&pid2=1", "", 400, "22023"),
        ("POST actions/merge_partitions?table=r&pid1=2&pid2=3", "", 404, "42704"),
        ("POST actions/transfer_partition?table=r&pid=0&src=a&dst=b", "", 404, "42704"),
        ("GET actions/rebalance", "", 405, "08P01"),
        ("GET partitions?table=r&namespace=r", "", 400, "22023"),
        ("GET partitions?table=%zz", "", 400, "22023"),
        ("GET partitions?table=%ff", "", 400, "22023"),
        ("GET locate?table=r", "", 400, "22023"),
        ("GET locate?table=h&key=1", "", 400, "22023"),
    ] {
        let (method, path) = call.split_once(' ').unwrap();
        let (got, error) = request(&node, method, &format!("/cluster/{path}"), "", body);
        assert_eq!((got, error["error"]["code"].as_str()), (status, Some(code)), "{call}: {error}");
        assert!(error["error"]["hint"].is_string() && error["error"]["effect"] == "not_done", "{call}: {error}");
    }
    let split = "/cluster/actions/split_partition?table=r&pid=1&split_key=15";
    assert_eq!(request(&node, "POST", split, "Origin: http://other.example\r\n", "").0, 403);
    assert_eq!(get(&node, "/cluster/partitions?table=r")["partitions"], before["partitions"]);
    assert_eq!(request(&node, "POST", split, "Origin: http://localhost\r\n", "").0, 200);
    assert!(get(&node, "/cluster/locate?table=h&key=%5B1,%22x%22%5D")["pid"].is_u64());
    assert_eq!(get(&node, "/cluster/partitions")["partitions"].as_array().unwrap().len(), 128);
}
