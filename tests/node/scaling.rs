//! A single node that grows into a cluster, and nodes that restart with another number of cores.

use crate::{
    cluster::{PATIENCE, Plan, ROWS_PER_STEP, Told, ask, check, insert, start_all, transfer, with_tables},
    harness::{Folder, Node, free_ports},
    membership::{distdb, is_at_rest, partitions, wait_until},
};
use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

const LOADED_ROWS: i64 = 20_000;

pub fn started(node: Result<Node, String>) -> Node {
    node.unwrap_or_else(|log| panic!("the node did not start:\n{log}"))
}

/// The tables of the clients, a table without a primary key, and a bulk load that bypasses the log.
fn fill(node: Node) -> Node {
    let node = with_tables(vec![node]).remove(0);
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE notes (n int8, text text)").unwrap();
    let load = format!("INSERT INTO notes SELECT n, repeat('x', 200) FROM generate_series(1, {LOADED_ROWS}) n");
    client.batch_execute(&load).unwrap();
    node
}

fn notes(node: &Node) -> i64 {
    ask(&mut node.connect(), |client| client.query_one("SELECT count(DISTINCT n) FROM notes", &[])).get(0)
}

/// Runs `meanwhile` while clients write through a node, and returns the acknowledged rows.
fn under_load(door: &str, writer: i64, meanwhile: impl FnOnce(&Told)) -> Vec<i64> {
    let told = Arc::new(Told::default());
    let (one, other) = ((door.to_owned(), told.clone()), (door.to_owned(), told.clone()));
    let clients =
        [thread::spawn(move || insert(&one.0, writer, one.1)), thread::spawn(move || transfer(&other.0, other.1))];
    told.wait_for_more(ROWS_PER_STEP);
    meanwhile(&told);
    told.stop.store(true, Ordering::Release);
    clients.into_iter().for_each(|client| client.join().expect("a client"));
    told.acknowledged.lock().unwrap().clone()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn label(data: &Path) -> String {
    fs::read_to_string(data.join("NODE")).unwrap()
}

fn shard_count(folder: &Path) -> usize {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().starts_with("shard_")).count()
}

pub fn wait_for_resize(data: &Path) {
    let deadline = Instant::now() + PATIENCE;
    while label(data).contains("target_cores") && !label(data).contains("is_drained") {
        assert!(Instant::now() < deadline, "the change of cores takes too long");
        thread::sleep(Duration::from_millis(50));
    }
}

/// Starts node `number` of a plan with its certificate, and with its logs outside its data directory.
pub fn start_member(plan: &Plan, number: usize, more: &[&str]) -> Result<Node, String> {
    let (name, port) = (format!("node{number}"), plan.ports[number].to_string());
    let (certs, logs) = (plan.certs(), plan.folder.path().join(format!("logs{number}")));
    let (certs, logs) = (certs.to_str().unwrap(), logs.to_str().unwrap());
    let flags = ["--node-id", &name, "--port", &port, "--certs-dir", certs, "--wal-dir", logs];
    Node::start(plan.folder.path().join(format!("data{number}")), &[&flags[..], more].concat())
}

#[test]
fn a_single_node_grows_to_three_and_its_rows_outlive_it() {
    let plan = Plan::new();
    let (own, data) = (format!("127.0.0.1:{}", plan.ports[0]), plan.folder.path().join("data0"));
    let single = fill(started(start_member(&plan, 0, &[])));
    let settings = distdb(&single, &["setting", "set", "max-transfer-rate", "48MiB"]).unwrap();
    let mut acknowledged = under_load(&single.door.clone(), 1, |_| single.kill());
    let largest = files(&data).into_iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    // Kept open, so that no new file can get its inode.
    let largest = fs::File::open(largest).unwrap();

    let first = started(start_member(&plan, 0, &["--join", &own]));
    let inode = largest.metadata().unwrap().ino();
    assert!(files(&data).iter().any(|file| file.metadata().is_ok_and(|it| it.ino() == inode)), "the rows were copied");
    check(&mut first.connect(), &acknowledged);
    assert_eq!(distdb(&first, &["setting", "list"]).unwrap(), settings);
    first.kill();
    drop(started(start_member(&plan, 0, &["--join", &own])));
    let first = started(start_member(&plan, 0, &[]));

    let mut others = Vec::new();
    acknowledged.extend(under_load(&first.door, 2, |_| {
        for number in [1, 2] {
            let token = distdb(&first, &["token", "create"]).unwrap();
            others.push(started(start_member(&plan, number, &["--join", &own, "--token", &token])));
        }
    }));
    wait_until(&first, "replication", |health| health["tolerated_node_failures"] == 1 && is_at_rest(health));
    first.kill();

    for node in &others {
        check(&mut node.connect(), &acknowledged);
    }
    // Hidden row ids of the cluster must not replace those of the single node.
    let more = "INSERT INTO notes SELECT -n, '' FROM generate_series(1, 100) n";
    ask(&mut others[0].connect(), |client| client.batch_execute(more));
    assert_eq!(notes(&others[1]), LOADED_ROWS + 100);
}

#[test]
fn a_single_node_that_cannot_grow_stays_as_it_is() {
    let plan = Plan::new();
    let [own, other] = [0, 1].map(|number| format!("127.0.0.1:{}", plan.ports[number]));
    let data = plan.folder.path().join("data0");
    drop(with_tables(vec![started(start_member(&plan, 0, &[]))]));
    let before = (label(&data), files(&data));
    let (both, listed) = (format!("{own},{other}"), format!("node0@{own},node1@{other}"));
    let wrong: [&[&str]; 4] =
        [&["--join", &other], &["--join", &both], &["--join", &own, "--token", "t"], &["--cluster-nodes", &listed]];
    for flags in wrong {
        let said = start_member(&plan, 0, flags).err().expect("it is refused");
        assert!(said.contains("belongs to a single node") && said.contains(&format!("--join {own} alone")), "{said}");
    }
    let taken = std::net::UdpSocket::bind(&own).unwrap();
    let said = start_member(&plan, 0, &["--join", &own]).err().expect("its port is taken");
    assert!(said.contains("--port"), "{said}");
    drop(taken);
    fs::remove_dir_all(plan.certs()).unwrap();
    let said = start_member(&plan, 0, &["--join", &own]).err().expect("it has no certificate");
    assert!(said.contains("distdb cert"), "{said}");
    assert_eq!((label(&data), files(&data)), before);
    check(&mut started(start_member(&plan, 0, &[])).connect(), &[]);
}

#[test]
fn a_grown_node_does_not_take_a_lost_tree_for_an_empty_one() {
    let plan = Plan::new();
    let own = format!("127.0.0.1:{}", plan.ports[0]);
    drop(with_tables(vec![started(start_member(&plan, 0, &[]))]));
    drop(started(start_member(&plan, 0, &["--join", &own])));
    let (tree, aside) = (plan.folder.path().join("data0/shard_1/tablets/tablet_1"), plan.folder.path().join("aside"));
    fs::rename(&tree, &aside).unwrap();
    let node = started(start_member(&plan, 0, &[]));
    assert!(node.connect().query("SELECT count(*) FROM accounts", &[]).is_err());
    let (_, log) = node.terminate();
    assert!(log.contains("tablet_1 is missing"), "{log}");
    fs::rename(&aside, &tree).unwrap();
    check(&mut started(start_member(&plan, 0, &[])).connect(), &[]);
}

fn start_with_cores(data: &Path, cores: &str) -> Result<Node, String> {
    Node::start(data.to_path_buf(), &["--cores", cores, "--memory", "512MiB", "--port", &free_ports(4).to_string()])
}

fn tablets_of_accounts(node: &Node) -> BTreeSet<String> {
    let query = "SELECT tablet::text FROM system.partitions WHERE table_name = 'accounts'";
    node.connect().query(query, &[]).unwrap().iter().map(|row| row.get(0)).collect()
}

#[test]
fn a_single_node_goes_from_two_cores_to_four_and_to_one() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    fill(started(start_with_cores(&data, "2"))).kill();
    let mut acknowledged = Vec::new();
    // Each change is interrupted once, and one is replaced by another.
    for (writer, (cores, is_awaited)) in (1..).zip([(4, false), (4, true), (3, false), (1, false), (1, true)]) {
        let node = started(start_with_cores(&data, &cores.to_string()));
        if is_awaited {
            acknowledged.extend(under_load(&node.door, writer, |_| wait_for_resize(&data)));
            assert_eq!(tablets_of_accounts(&node), (0..cores).map(|tablet| tablet.to_string()).collect());
        }
        check(&mut node.connect(), &acknowledged);
        node.kill();
    }
    let node = started(start_with_cores(&data, "1"));
    assert_eq!((shard_count(&data), shard_count(&data.join("wal"))), (1, 1));
    check(&mut node.connect(), &acknowledged);
    assert_eq!(notes(&node), LOADED_ROWS);

    let (backups, restored) = (folder.path().join("backups"), folder.path().join("restored"));
    distdb(&node, &["backup", backups.to_str().unwrap()]).unwrap();
    let mut restore = Command::new(env!("CARGO_BIN_EXE_distdb"));
    assert!(restore.arg("restore").arg(&backups).arg("--data-dir").arg(&restored).output().unwrap().status.success());
    let node = started(start_with_cores(&restored, "2"));
    wait_for_resize(&restored);
    assert_eq!((tablets_of_accounts(&node).len(), notes(&node)), (2, LOADED_ROWS));
    check(&mut node.connect(), &acknowledged);
}

#[test]
fn a_change_of_cores_that_cannot_be_made_changes_nothing() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    drop(started(start_with_cores(&data, "4")));
    let before = label(&data);
    let said = Node::start(data.clone(), &["--cores", "1", "--memory", "64MiB"]).err().expect("it is refused");
    assert!(said.contains("too little for 4 core") && said.contains("until they are drained"), "{said}");
    fs::create_dir(data.join("shard_4")).unwrap();
    fs::write(data.join("shard_4/notes"), "").unwrap();
    let said = start_with_cores(&data, "5").err().expect("it is refused");
    assert!(said.contains("shard_4 is not empty"), "{said}");
    assert_eq!(label(&data), before);
}

#[test]
fn the_number_of_processors_alone_does_not_change_the_cores() {
    let folder = Folder::new();
    let default = distdb::Config::embedded(folder.path());
    let cores = if default.cores == 1 { 2 } else { 1 };
    distdb::Node::start(distdb::Config { cores, ..default.clone() }).unwrap().stop().unwrap();
    let node = distdb::Node::start(default).unwrap();
    assert_eq!((usize::from(node.shards()), node.config().cores), (cores, cores));
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_member_goes_from_two_cores_to_three_and_to_one() {
    let mut plan = Plan::new();
    plan.ports[2] = free_ports(3);
    let mut nodes = start_all(&plan);
    let (data, certs, port) = (plan.folder.path().join("data2"), plan.certs(), plan.ports[2].to_string());
    let flags = ["--node-id", "node2", "--port", &port, "--certs-dir", certs.to_str().unwrap(), "--cores"];
    let has_replica = |node: &Node, seat: &str| {
        partitions(node).iter().any(|it| it["replicas"].as_array().is_some_and(|all| all.contains(&seat.into())))
    };
    let acknowledged = under_load(&nodes[0].door.clone(), 1, |_| {
        for cores in ["3", "1", "1"] {
            nodes.remove(2).kill();
            nodes.push(started(Node::start(data.clone(), &[&flags[..], &[cores]].concat())));
            wait_for_resize(&data);
            wait_until(&nodes[0], "the third core", |_| has_replica(&nodes[0], "node2/2") == (cores == "3"));
        }
    });
    assert_eq!(shard_count(&data), 1);
    wait_until(&nodes[1], "the moves", is_at_rest);
    // A majority now needs the replicas that have changed their core.
    nodes.remove(0).kill();
    check(&mut nodes[1].connect(), &acknowledged);
}
