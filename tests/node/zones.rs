//! Six processes in three zones lose each zone in turn; and the table option `leader_zone`.

use crate::{
    backup::{done, text},
    cluster::{Told, ask, cert, check, insert, transfer, with_tables},
    harness::{Folder, Node, free_ports},
    membership::{distdb, health, is_at_rest, partitions, wait_until},
    partitions::{eventually, rows},
};
use serde_json::json;
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    thread,
};

/// The first letter of a node's name is its zone.
const NAMES: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];

struct Site {
    folder: Folder,
    ports: [u16; 6],
}

impl Site {
    fn new() -> Site {
        let site = Site { folder: Folder::new(), ports: NAMES.map(|_| free_ports(1)) };
        let certs = site.folder.path().join("certs");
        cert(&["init"], &certs);
        NAMES.iter().for_each(|name| cert(&["node", "--node-id", name, "--host", "127.0.0.1"], &certs));
        site
    }

    fn start(&self, numbers: Range<usize>) -> Vec<Node> {
        let (all, certs) =
            (self.ports.map(|port| format!("127.0.0.1:{port}")).join(","), self.folder.path().join("certs"));
        let start = &|number: usize| {
            let (name, port) = (NAMES[number], self.ports[number].to_string());
            let own = ["--node-id", name, "--zone", &name[..1], "--port", &port];
            let flags = [own, ["--cores", "1", "--certs-dir", text(&certs), "--join", &all]].concat();
            Node::start(self.folder.path().join(name), &flags).unwrap_or_else(|log| panic!("{log}"))
        };
        thread::scope(|scope| {
            let starting = Vec::from_iter(numbers.map(|number| scope.spawn(move || start(number))));
            starting.into_iter().map(|node| node.join().unwrap()).collect()
        })
    }
}

fn run(node: &Node, statement: &str) {
    ask(&mut node.connect(), |client| client.batch_execute(statement));
}

fn await_safety(node: &Node) {
    wait_until(node, "zone safety", |it| it["survives_zone_loss"] == true && it["status"] == "ok" && is_at_rest(it));
}

fn await_leaders(node: &Node, table: &str, zones: &[&str]) {
    let query = format!(
        "SELECT DISTINCT left(node, 1) FROM system.partitions JOIN system.replicas USING (tablet) \
         WHERE role = 'leader' AND table_name = '{table}' ORDER BY 1"
    );
    let mut client = node.connect();
    eventually(&format!("leaders of {table} in {zones:?}"), || rows(&mut client, &query) == zones);
}

/// Kills a zone under load, and checks the rows before it returns.
fn lose(site: &Site, nodes: &mut Vec<Node>, zone: usize, acknowledged: &mut Vec<i64>) {
    let (lost, progress) = (2 * zone..2 * zone + 2, Arc::new(Told::default()));
    await_safety(&nodes[0]);
    let mut clients = Vec::new();
    for (number, node) in nodes.iter().enumerate().step_by(2) {
        let (address, progress) = (node.door.clone(), progress.clone());
        clients.push(thread::spawn(move || insert(&address, (10 * zone + number) as i64, progress)));
    }
    let (address, shared) = (nodes[lost.start].door.clone(), progress.clone());
    clients.push(thread::spawn(move || transfer(&address, shared)));
    progress.wait_for_more(40);
    nodes.drain(lost.clone()).for_each(Node::kill);
    progress.wait_for_more(40);
    progress.stop.store(true, Ordering::Release);
    clients.into_iter().for_each(|client| client.join().unwrap());
    acknowledged.append(&mut progress.acknowledged.lock().unwrap());
    check(&mut nodes[0].connect(), acknowledged);
    run(&nodes[0], &format!("CREATE TABLE IF NOT EXISTS without_{zone} (id int)"));
    for table in ["near", "followed"] {
        run(&nodes[0], &format!("INSERT INTO {table} VALUES ({zone}) ON CONFLICT DO NOTHING"));
    }
    wait_until(&nodes[0], "the warning", |health| {
        health["survives_zone_loss"] == false && (0..3).all(|it| health["zones"][it]["survives_loss"] == (it == zone))
    });
    let is_critical = |line: &str| line.starts_with("distdb_zones_critical{") && line.ends_with(" 2");
    eventually("the metric", || nodes[0].http("GET", "/metrics").1.lines().any(is_critical));
    nodes.splice(lost.start..lost.start, site.start(lost));
}

#[test]
fn six_nodes_lose_any_zone_and_no_acknowledged_write() {
    let site = Site::new();
    let mut nodes = with_tables(site.start(0..6));
    run(
        &nodes[0],
        "CREATE TABLE IF NOT EXISTS near (id int PRIMARY KEY) WITH (partitioning = 'hash', leader_zone = 'b')",
    );
    let options = "replication = 'leader', sync_followers = 1, leader_zone = 'a'";
    run(&nodes[0], &format!("CREATE TABLE IF NOT EXISTS followed (id int PRIMARY KEY) WITH ({options})"));
    for tablet in partitions(&nodes[0]) {
        let zones = tablet["replicas"].as_array().unwrap().iter().map(|seat| &seat.as_str().unwrap()[..1]);
        assert_eq!(BTreeSet::from_iter(zones).len(), 3, "{tablet}");
    }
    let mut acknowledged = Vec::new();
    (0..3).for_each(|zone| lose(&site, &mut nodes, zone, &mut acknowledged));
    let node = &nodes[0];
    await_safety(node);
    await_leaders(node, "near", &["b"]);
    await_leaders(node, "followed", &["a"]);
    let failover = || node.http("POST", "/cluster/actions/failover?table=followed&node=b1").1;
    eventually("the refusal", || failover().contains("keeps its leader in zone"));
    run(node, "ALTER TABLE near SET (leader_zone = 'c')");
    await_leaders(node, "near", &["c"]);

    let (backup, restored) = (site.folder.path().join("backup"), site.folder.path().join("restored"));
    distdb(node, &["backup", text(&backup)]).unwrap();
    run(node, "ALTER TABLE near RESET (leader_zone)");
    await_leaders(node, "near", &["a", "b", "c"]);
    assert_eq!(rows(&mut node.connect(), "SELECT count(*) FROM near, followed"), ["9"]);
    run(node, "CREATE TABLE IF NOT EXISTS lone (id int PRIMARY KEY) WITH (rf = 1, leader_zone = 'c')");
    wait_until(node, "the table's name", |health| {
        (0..3).map(|zone| &health["zones"][zone]["would_stop_tables"]).eq(&[json!([]), json!([]), json!(["lone"])])
    });
    drop(nodes);

    done(&["restore", text(&backup), "--data-dir", text(&restored)]);
    let node = Node::start(restored, &[]).unwrap();
    let query = "SELECT leader_zone, (SELECT count(*) FROM near) FROM system.tables WHERE table_name = 'near'";
    assert_eq!(rows(&mut node.connect(), query), ["c|3"]);
    assert!(health(&node)["zone_warnings"].to_string().contains("leader_zone = 'c' but no node"));
}

#[test]
fn a_leader_zone_is_honoured_or_refused() {
    let folder = Folder::new();
    assert!(folder.start_with(&["--zone", "a b"]).err().unwrap().contains("is not a valid zone name"));
    let node = Node::start_under("export DISTDB_ZONE=East;", folder.path().join("data"), &[]).unwrap();
    let mut client = node.connect();
    rows(&mut client, "CREATE TABLE t (id int PRIMARY KEY) WITH (leader_zone = 'EAST'); INSERT INTO t VALUES (1)");
    let create = |options: &str| format!("CREATE TABLE u (id int PRIMARY KEY) WITH ({options})");
    for (statement, words) in [
        (create("leader_zone = 'west'"), "The zones are east."),
        (create("leader_zone = ''"), "A zone name has"),
        (create("leader_zone = 'east', replication = 'multi'"), "Every replica takes writes"),
        (create("leader_zone = 'east', partitioning = 'ring'"), "Every node leads"),
        ("ALTER TABLE t SET (leader_zone = 'west')".into(), "The zones are east."),
        ("ALTER TABLE t SET (replication = 'multi')".into(), "RESET (leader_zone)"),
    ] {
        let error = client.batch_execute(&statement).unwrap_err();
        let error = error.as_db_error().unwrap();
        assert!(error.code().code() == "22023" && error.hint().unwrap().contains(words), "{statement}: {error:?}");
    }
    let url = format!("postgresql://distdb@127.0.0.1:{}/distdb", node.pg_port);
    assert!(done(&["dump", &url]).contains("leader_zone = 'east'"));
    assert!(done(&["sql", &url, "-c", "\\d t"]).contains("leader_zone east"));
    for (change, shown) in [("RESET (leader_zone)", "|1"), ("SET (leader_zone = 'east')", "east|1")] {
        rows(&mut client, &format!("ALTER TABLE t {change}"));
        assert_eq!(rows(&mut client, "SELECT leader_zone, id FROM system.tables, t WHERE table_name = 't'"), [shown]);
    }
    let query = "SELECT zone, nodes_up, survives_loss FROM system.zones JOIN system.nodes USING (zone)";
    assert_eq!(rows(&mut client, query), ["east|1|f"]);
    assert!(distdb(&node, &["status"]).unwrap().contains("it takes three zones"));
    assert!(distdb(&node, &["node", "list"]).unwrap().ends_with("east"));
}
