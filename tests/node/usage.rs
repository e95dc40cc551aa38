//! Busy time, process metrics, history and events; how outages, pauses and lost writes are reported.

use crate::{
    backup::{distdb, done},
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    monitoring::{get, list, refused, request},
    partitions::{eventually, rows},
};
use serde_json::{Value, json};

/// The sum of a metric's series that have a label. There must be one.
fn labelled(node: &Node, name: &str, label: &str) -> f64 {
    let (page, start) = (node.http("GET", "/metrics").1, format!("{name}{{"));
    let lines = page.lines().filter(|line| line.starts_with(&start) && line.contains(label));
    let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    values.reduce(|sum, value| sum + value).unwrap_or_else(|| panic!("no {name} {label}"))
}

fn metric(node: &Node, name: &str) -> f64 {
    labelled(node, name, "")
}

fn await_event(node: &Node, kind: &str, words: &str) {
    let is_it = |event: &Value| event["kind"] == kind && event["message"].as_str().unwrap().contains(words);
    eventually(&format!("{kind}: {words}"), || list(&get(node, "/cluster/events")["events"]).iter().any(is_it));
}

fn await_problem(node: &Node, words: &str) {
    eventually(words, || {
        let health = get(node, "/health");
        health["status"] == "degraded" && health["troubles"].to_string().contains(words)
    });
}

fn await_health(nodes: &[Node]) {
    eventually("good health", || nodes.iter().all(|node| get(node, "/health")["status"] == "ok"));
}

fn post(node: &Node, path: &str, body: &str) {
    eventually(path, || request(node, "POST", path, body).0 == 200);
}

fn shows_where_its_time_goes(flags: &[&str]) {
    let folder = Folder::hashed();
    let node = folder.start_with(flags).unwrap();
    let mut client = node.connect();
    let busy = || ["query", "log", "flush"].map(|class| labelled(&node, "distdb_busy_seconds_total", class));
    let before = busy();
    rows(&mut client, "CREATE TABLE t (id int PRIMARY KEY)");
    rows(&mut client, "INSERT INTO t SELECT generate_series(1, 100)");
    post(&node, "/cluster/actions/compact", "");
    assert!(busy().iter().zip(before).all(|(after, before)| *after > before), "{before:?}, {:?}", busy());
    for name in ["distdb_log_sync_seconds_sum", "process_cpu_seconds_total", "distdb_disk_free_bytes"] {
        assert!(metric(&node, name) > 0.0, "{name}");
    }
    assert_eq!(metric(&node, "distdb_partitions_unavailable"), 0.0);

    let health = get(&node, "/health");
    let resident = metric(&node, "process_resident_memory_bytes");
    let status = std::fs::read_to_string(format!("/proc/{}/status", health["process_id"])).unwrap();
    let peak_kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap();
    assert!((0.1..2.0).contains(&(resident / 1024.0 / peak_kib.parse::<f64>().unwrap())), "{resident}: {status}");
    let facts = "SELECT state, io_backend, process_id, cpu_seconds > 0 AND disk_free_bytes <= disk_bytes, \
        cores = (SELECT count(*) FROM system.cores WHERE busy_seconds > query_seconds) FROM system.nodes";
    let expected = format!("up|{}|{}|t|t", health["io_backend"].as_str().unwrap(), health["process_id"]);
    assert_eq!(rows(&mut client, facts), [expected]);

    eventually("a sample of a mostly idle node with some statements", || {
        rows(&mut client, "SELECT 1");
        list(&get(&node, "/cluster/history")["nodes"][0]["samples"]).iter().any(|sample| {
            let [statements, busy] = ["statements", "busy"].map(|key| sample[key].as_f64().unwrap());
            statements > 0.0 && busy > 0.0 && busy < 0.9 && sample["statement_p99_us"].is_number()
        })
    });
    assert_eq!(get(&node, "/cluster/history?minutes=1440&points=24")["step_ms"], 3_600_000);
    await_event(&node, "node_started", "started");
    let bad = ["GET /cluster/history?minutes=1441", "GET /cluster/history?points=0", "GET /cluster/events?limit=x"];
    refused(&node, (400, "22023"), &bad);
}

#[test]
fn a_node_shows_where_its_time_goes() {
    shows_where_its_time_goes(&[]);
}

#[test]
fn a_node_on_the_portable_back_end_shows_where_its_time_goes() {
    shows_where_its_time_goes(&["--io-backend", "portable"]);
}

#[test]
fn a_pause_and_lost_writes_are_problems_of_nodes_that_stay_ready() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let (mut first, mut last) = (nodes[0].connect(), nodes[2].connect());
    rows(&mut last, "CREATE TABLE led (id int PRIMARY KEY) WITH (replication = 'leader')");
    rows(&mut last, "CREATE TABLE likes (id int PRIMARY KEY) WITH (replication = 'multi', write_quorum = 'one')");
    post(&nodes[0], "/cluster/actions/failover?table=led&node=node2", "");
    await_health(&nodes);
    await_event(&nodes[0], "failover", "node2 took over");

    post(&nodes[0], "/nodes/node2/replication", r#"{"paused": true}"#);
    rows(&mut last, "INSERT INTO led VALUES (1)");
    rows(&mut last, "INSERT INTO likes VALUES (1)");
    nodes.iter().for_each(|node| await_problem(node, "replication is paused on node2"));
    for name in ["distdb_replication_paused", "distdb_replication_lag_operations", "distdb_op_log_operations"] {
        eventually(name, || metric(&nodes[2], name) > 0.0);
    }
    assert!(done(&["status", "--http-port", &nodes[2].http_port.to_string()]).contains("replication is paused"));
    await_event(&nodes[0], "problem_began", "node2: replication is paused");

    nodes.pop().unwrap().kill();
    let led_elsewhere = "SELECT count(*) FROM led";
    eventually("the failover", || first.simple_query(led_elsewhere).is_ok());
    await_event(&nodes[0], "node_down", "node2");
    nodes.push(plan.start(2).join().unwrap());
    nodes.iter().for_each(|node| await_problem(node, "system.divergent_ops has 1 row"));
    eventually("the metric", || metric(&nodes[0], "distdb_divergent_rows") == 1.0);
    eventually("readiness", || request(&nodes[2], "GET", "/ready", "").0 == 200);
    await_event(&nodes[0], "node_up", "node2");

    rows(&mut first, "DELETE FROM system.divergent_ops");
    await_health(&nodes);
    eventually("no lag", || nodes.iter().all(|node| metric(node, "distdb_replication_lag_operations") == 0.0));

    let tablet = rows(&mut first, "SELECT min(tablet) FROM system.partitions WHERE table_name = 'records'").concat();
    let split = ["partition", "split", &tablet, "--http-port", &nodes[0].http_port.to_string()];
    eventually("the split", || distdb(&split).status.success());
    await_event(&nodes[0], "job_finished", "split tablet");
}

#[test]
fn a_node_without_a_quorum_reports_the_outage_and_its_tables() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    for (name, options) in [
        ("alone", "rf = 1"),
        ("places", "replication = 'raft'"),
        ("synced", "replication = 'leader', sync_followers = 1"),
        ("strict", "replication = 'multi'"),
        ("loose", "replication = 'multi', write_quorum = 'one', read_quorum = 'one'"),
    ] {
        rows(&mut client, &format!("CREATE TABLE {name} (id int PRIMARY KEY) WITH ({options})"));
    }
    let availability = |node: &Node| get(node, "/health")["availability"].clone();
    eventually("one table without a spare", || availability(&nodes[0])["tables_without_spare"] == json!(["alone"]));
    assert_eq!(metric(&nodes[0], "distdb_partitions_unavailable"), 0.0);

    for (paused, tables) in [(true, json!(["strict", "synced"])), (false, json!([]))] {
        for name in ["node1", "node2"] {
            post(&nodes[0], &format!("/nodes/{name}/replication"), &json!({ "paused": paused }).to_string());
        }
        eventually("the tables that pauses stop", || availability(&nodes[0])["unavailable_tables"] == tables);
    }
    rows(&mut client, "DROP TABLE synced");

    nodes.pop().unwrap().kill();
    eventually("the loss of one node", || {
        let found = availability(&nodes[0]);
        found["unavailable_tables"] == json!(["alone"])
            && list(&found["under_replicated_tables"]).contains(&json!("places"))
    });
    eventually("the metric", || metric(&nodes[0], "distdb_partitions_under_replicated") > 0.0);

    nodes.pop().unwrap().kill();
    let node = &nodes[0];
    eventually("the outage", || {
        let found = availability(node);
        let is_down =
            ["places", "strict", "loose"].map(|name| list(&found["unavailable_tables"]).contains(&json!(name)));
        is_down == [true, true, false]
            && found["under_replicated_tables"] == json!(["loose"])
            && found["catalog_available"] == false
            && found["unavailable_partitions"].as_f64() == Some(metric(node, "distdb_partitions_unavailable"))
    });
    let status = String::from_utf8(distdb(&["status", "--http-port", &node.http_port.to_string()]).stdout).unwrap();
    assert!(status.lines().next().is_some_and(|line| line.contains(" unavailable: ")), "{status}");
    let replicas = "SELECT DISTINCT role, state FROM system.replicas JOIN system.partitions USING (tablet) \
        WHERE table_name = 'places' AND node = 'node0' ORDER BY 2";
    assert_eq!(rows(&mut client, replicas), ["follower|unavailable"]);
    // `get_partition_map` and `ReplicationManager::leader` need a name.
    assert_eq!(rows(&mut client, "SELECT count(*) FROM system.partitions WHERE owner IS NULL"), ["0"]);
    assert_eq!(rows(&mut client, "SELECT state FROM system.nodes ORDER BY node"), ["up", "unreachable", "unreachable"]);
    assert_eq!(get(node, "/cluster/history")["missing_nodes"], json!(["node1", "node2"]));
    await_event(node, "node_down", "node1");
    await_event(node, "outage_began", "places");
}
