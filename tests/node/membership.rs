//! A cluster that grows and shrinks while clients write to it: a fourth node joins, one is killed in the middle of it, and the
//! first one leaves. What was acknowledged is there, and no money is lost or made.

use crate::{
    cluster::{PATIENCE, Plan, ROWS_PER_STEP, Told, ask, cert, check, insert, start_all, transfer},
    harness::{Node, free_ports},
};
use serde_json::Value;
use std::{
    cell::RefCell,
    process::Command,
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

/// Runs the command line against a node; what it printed, or complained of.
pub fn distdb(node: &Node, arguments: &[&str]) -> Result<String, String> {
    let port = node.http_port.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
    let output = command.args(arguments).args(["--http-port", &port]).output().expect("the binary runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Has a fourth node with one core join the cluster.
pub fn join(plan: &Plan, name: &str, token: &str) -> Result<Node, String> {
    let (port, at) = (free_ports(1).to_string(), format!("127.0.0.1:{}", plan.ports[1]));
    let (data, certs) = (plan.folder.path().join(name), plan.folder.path().join("certs"));
    let certs = certs.display().to_string();
    let flags = ["--node-id", name, "--certs-dir", &certs, "--join", &at, "--token", token, "--port", &port];
    Node::start(data, &[&flags[..], &["--cores", "1"], plan.flags].concat())
}

/// What a node says of the cluster.
pub fn health(node: &Node) -> Value {
    serde_json::from_str(&node.http("GET", "/health").1).expect("JSON")
}

pub fn replicas(health: &Value, name: &str) -> Option<u64> {
    let nodes = health["nodes"].as_array()?;
    nodes.iter().find(|node| node["node"] == name)?["replicas"].as_u64()
}

/// Waits until a node says that this is so.
pub fn wait_until(node: &Node, what: &str, is_so: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + 2 * PATIENCE;
    loop {
        let health = health(node);
        if is_so(&health) {
            return;
        }
        assert!(Instant::now() < deadline, "{what} takes too long:\n{health:#}");
        thread::sleep(Duration::from_millis(100));
    }
}

/// All partitions, and where they are.
pub fn partitions(node: &Node) -> Vec<Value> {
    let places: Value = serde_json::from_str(&node.http("GET", "/cluster").1).expect("JSON");
    places["partitions"].as_array().expect("a list").clone()
}

pub fn is_at_rest(health: &Value) -> bool {
    health["jobs"].as_array().is_some_and(Vec::is_empty)
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn nodes_come_and_go_under_load() {
    let plan = Plan::new();
    cert(&["node", "--node-id", "node3", "--host", "127.0.0.1"], &plan.folder.path().join("certs"));
    let mut nodes = start_all(&plan);

    let refused = distdb(&nodes[1], &["node", "remove", "node0"]).unwrap_err();
    assert!(refused.contains("2 nodes would be left") && refused.contains("hint: Add a node first"), "{refused}");
    let refused = join(&plan, "node3", "a guess").err().expect("a token is needed");
    assert!(refused.contains("the token is not known"), "{refused}");

    let told = Arc::new(Told::default());
    let mut clients = Vec::new();
    for (writer, node) in nodes.iter().enumerate() {
        let (door, told) = (node.door.clone(), told.clone());
        clients.push(thread::spawn(move || insert(&door, writer as i64 + 1, told)));
    }
    let (door, moved) = (nodes[2].door.clone(), told.clone());
    clients.push(thread::spawn(move || transfer(&door, moved)));
    told.wait_for_more(ROWS_PER_STEP);

    let token = distdb(&nodes[2], &["token", "create"]).unwrap();
    nodes.push(join(&plan, "node3", &token).unwrap_or_else(|log| panic!("it does not join:\n{log}")));
    wait_until(&nodes[0], "the first move", |health| replicas(health, "node3") > Some(0));
    // Whatever was under way on this one goes on when it is back.
    nodes.remove(1).kill();
    told.wait_for_more(ROWS_PER_STEP);
    nodes.insert(1, plan.start(1).join().expect("the node comes back"));
    wait_until(&nodes[0], "spreading the replicas", |health| is_at_rest(health) && replicas(health, "node3") > Some(5));
    told.wait_for_more(ROWS_PER_STEP);

    // That of the system, and four for each core: the cluster has seven instead of six now, and splits some by itself.
    wait_until(&nodes[0], "splitting", |_| partitions(&nodes[0]).len() == 1 + 4 * 7);
    // The last one is there before its split is over.
    wait_until(&nodes[0], "the last split", is_at_rest);
    // One more is split by hand, and put together again.
    let before = partitions(&nodes[0]);
    let refused = distdb(&nodes[0], &["partition", "split", &before[0]["partition"].to_string()]).unwrap_err();
    assert!(refused.contains("holds the catalog"), "{refused}");
    let whole = before.iter().find(|partition| partition["parts"] == 4).expect("one that was not split");
    let begun = distdb(&nodes[0], &["partition", "split", &whole["partition"].to_string()]).unwrap();
    assert!(begun.contains(&format!("split tablet {}", whole["partition"])), "{begun}");
    wait_until(&nodes[0], "the split", |_| partitions(&nodes[0]).len() > before.len());
    wait_until(&nodes[0], "the end of the split", is_at_rest);
    let after = partitions(&nodes[0]);
    let new = after.last().expect("the new one")["partition"].to_string();
    let merging = ["partition", "merge", &new, "--into", &whole["partition"].to_string()];
    let begun = distdb(&nodes[1], &merging).unwrap();
    assert!(begun.contains(&format!("merge tablet {new}")), "{begun}");
    // An empty one stays.
    let is_empty = || partitions(&nodes[0]).last().is_some_and(|partition| partition["parts"] == 0);
    wait_until(&nodes[0], "the merge", |health| is_at_rest(health) && is_empty());
    told.wait_for_more(ROWS_PER_STEP);

    let client = RefCell::new(nodes[1].connect());
    let begun = distdb(&nodes[1], &["node", "remove", "node0"]).unwrap();
    assert!(begun.contains("remove node node0"), "{begun}");
    // Each core hears of it a moment after it was decided.
    wait_until(&nodes[1], "showing the removal", |_| {
        let jobs = client.borrow_mut().query("SHOW JOBS", &[]).unwrap();
        jobs.iter().any(|job| job.get::<_, &str>(0) == "remove node node0")
    });
    wait_until(&nodes[1], "the removal", |health| replicas(health, "node0").is_none() && is_at_rest(health));
    let first = nodes.remove(0);
    assert_eq!(first.wait(), Some(0), "a node that was removed stops by itself");
    told.wait_for_more(ROWS_PER_STEP);

    told.stop.store(true, Ordering::Release);
    for client in clients {
        client.join().expect("a client");
    }
    let acknowledged = told.acknowledged.lock().unwrap().clone();
    for node in &nodes {
        check(&mut node.connect(), &acknowledged);
    }
    for node in nodes {
        let (code, log) = node.terminate();
        assert_eq!(code, Some(0), "{log}");
    }
}

/// Nobody tells the cluster that a node is dead: after a while its copies are made anew. When it comes back it has none, and
/// gets its share like a new one.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn the_copies_of_a_dead_node_are_made_anew() {
    let plan = Plan { flags: &["--replace-after", "5"], ..Plan::new() };
    for name in ["node3", "node4"] {
        cert(&["node", "--node-id", name, "--host", "127.0.0.1"], &plan.folder.path().join("certs"));
    }
    let mut nodes = start_all(&plan);
    let token = distdb(&nodes[0], &["token", "create"]).unwrap();
    nodes.push(join(&plan, "node3", &token).unwrap_or_else(|log| panic!("it does not join:\n{log}")));
    let again = join(&plan, "node4", &token).err().expect("a token serves once");
    assert!(again.contains("the token is not known"), "{again}");
    wait_until(&nodes[0], "spreading the replicas", |health| is_at_rest(health) && replicas(health, "node3") > Some(5));

    let told = Arc::new(Told::default());
    let (door, writing) = (nodes[1].door.clone(), told.clone());
    let client = thread::spawn(move || insert(&door, 1, writing));
    nodes.remove(0).kill();
    wait_until(&nodes[0], "replacing the dead node", |health| {
        is_at_rest(health) && replicas(health, "node0") == Some(0)
    });
    told.wait_for_more(ROWS_PER_STEP);
    nodes.insert(0, plan.start(0).join().expect("the node comes back"));
    wait_until(&nodes[0], "its share", |health| is_at_rest(health) && replicas(health, "node0") > Some(5));

    // By hand, to the other core of the same node.
    let partitions = partitions(&nodes[1]);
    let there =
        |partition: &&Value| partition["replicas"].as_array().is_some_and(|all| all.contains(&"node1/0".into()));
    let partition = partitions.iter().find(there).expect("one that has a replica there")["partition"].to_string();
    let moving = ["partition", "move", &partition, "--from", "node1/0", "--to", "node1/1"];
    let begun = distdb(&nodes[1], &moving).unwrap();
    assert!(begun.contains(&format!("move tablet {partition}")), "{begun}");
    wait_until(&nodes[1], "the move", is_at_rest);

    told.stop.store(true, Ordering::Release);
    client.join().expect("a client");
    for node in &nodes {
        check(&mut node.connect(), &told.acknowledged.lock().unwrap());
    }
}

#[test]
fn what_is_set_at_one_node_holds_for_all_and_stays() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let refused = distdb(&nodes[0], &["setting", "set", "max-transfer-rate", "3"]).unwrap_err();
    assert!(refused.contains("at least 1MiB"), "{refused}");
    for (node, rate) in nodes.iter().cycle().zip(3..12) {
        let shown = distdb(node, &["setting", "set", "max-transfer-rate", &format!("{rate}MiB")]).unwrap();
        assert_eq!(distdb(node, &["setting", "list"]).unwrap(), shown);
    }
    let shown = distdb(&nodes[0], &["setting", "set", "max-transfer-rate", "2MiB"]).unwrap();
    assert!(shown.contains("max-transfer-rate  2.00 MiB/s"), "{shown}");
    nodes.remove(2).kill();
    nodes.push(plan.start(2).join().expect("the node comes back"));
    wait_until(&nodes[2], "the setting", |_| distdb(&nodes[2], &["setting", "list"]).as_ref() == Ok(&shown));
    let shown = distdb(&nodes[2], &["setting", "reset", "max-transfer-rate"]).unwrap();
    assert!(shown.contains("max-transfer-rate  not set"), "{shown}");
}

/// With its data a node has forgotten what it had promised. If it came back as the one it was, it could help a majority to
/// forget that, too. It comes back as a new member with the old name, and the old folder is refused.
#[test]
fn nodes_move_and_one_that_lost_its_data_is_replaced_under_its_name() {
    let mut plan = Plan::new();
    drop(start_all(&plan));
    plan.ports.iter_mut().for_each(|port| *port = free_ports(2));
    let starting: Vec<_> = (0..3).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().expect("it finds the others")).collect();

    let refused = distdb(&nodes[0], &["node", "replace", "node2"]).unwrap_err();
    assert!(refused.contains("\"node2\" is running with its data"), "{refused}");
    nodes.remove(2).kill();
    let (data, old_data) = (plan.folder.path().join("data2"), plan.folder.path().join("old"));
    std::fs::rename(&data, &old_data).unwrap();
    let refused = refusal(&plan, 2);
    assert!(refused.contains("distdb node replace node2"), "{refused}");
    assert!(refused.contains("the cluster knows node \"node2\" with a different data directory"), "{refused}");
    // Two of three are enough.
    ask(&mut nodes[1].connect(), |client| client.batch_execute("CREATE TABLE IF NOT EXISTS t (a INT PRIMARY KEY)"));

    let begun = distdb(&nodes[0], &["node", "replace", "node2"]).unwrap();
    assert!(begun.contains("replace node node2"), "{begun}");
    nodes.push(plan.start(2).join().expect("the replacement joins"));
    let is_whole = |health: &Value| is_at_rest(health) && health["nodes"].as_array().is_some_and(|all| all.len() == 3);
    wait_until(&nodes[0], "the rebuild", is_whole);
    nodes.remove(0).kill();
    check(&mut nodes[1].connect(), &[]);

    nodes.remove(1).kill();
    plan.lose_data(2);
    std::fs::rename(&old_data, &data).unwrap();
    let refused = refusal(&plan, 2);
    assert!(refused.contains("was removed from the cluster and replaced"), "{refused}");
}

/// What a node says that does not start.
fn refusal(plan: &Plan, number: usize) -> String {
    let refused = plan.start(number).join().err().expect("it does not start");
    *refused.downcast::<String>().expect("what it said")
}

/// Somebody begins a new cluster of the same nodes, and forgets one of the old folders: no row of the old one comes back.
#[test]
fn a_folder_of_an_earlier_cluster_stays_out_of_a_new_one() {
    let plan = Plan::new();
    drop(start_all(&plan));
    std::fs::remove_dir_all(plan.certs()).expect("the old certificates");
    plan.make_certificates();
    (0..2).for_each(|number| plan.lose_data(number));
    let mut starting = vec![plan.start(0), plan.start(1)];
    let refused = refusal(&plan, 2);
    assert!(refused.contains("the data directory of this node belongs to the cluster"), "{refused}");
    assert!(refused.contains("node0 is to begin a new one, node1 is to begin a new one"), "{refused}");
    // Nobody has begun without it.
    plan.lose_data(2);
    starting.push(plan.start(2));
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().expect("a node")).collect();
    for node in &nodes {
        let error = node.connect().simple_query("SELECT * FROM kept").unwrap_err();
        assert_eq!(error.code(), Some(&postgres::error::SqlState::UNDEFINED_TABLE), "{error}");
    }
}
