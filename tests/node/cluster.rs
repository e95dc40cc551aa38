//! Three nodes as processes of their own: statements reach all of them from any, and what was acknowledged outlives the
//! `kill -9` of each in turn.

use crate::harness::{Folder, Node, free_ports};
use postgres::{Client, IsolationLevel};
use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

pub const NODES: usize = 3;
pub const CORES: u16 = 2;
const ACCOUNTS: i32 = 20;
const BALANCE: i64 = 1000;
/// Acknowledged rows before a node is killed, and again before it comes back.
pub const ROWS_PER_STEP: i64 = 150;
/// How long nothing may happen here, on a machine that is slow and busy.
pub const PATIENCE: Duration = Duration::from_secs(180);

/// Certificates and settings of three nodes.
pub struct Plan {
    pub folder: Folder,
    /// The first UDP port of each.
    pub ports: Vec<u16>,
    /// More settings, for every node.
    pub flags: &'static [&'static str],
}

pub fn cert(arguments: &[&str], certs: &Path) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
    let output = command.arg("cert").args(arguments).arg("--certs-dir").arg(certs).output().expect("the binary runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

impl Plan {
    /// With hash tables, which lie on all nodes.
    pub fn new() -> Plan {
        Plan::with_folder(Folder::hashed())
    }

    pub fn with_folder(folder: Folder) -> Plan {
        let ports = (0..NODES).map(|_| free_ports(CORES)).collect();
        let plan = Plan { folder, ports, flags: &[] };
        plan.make_certificates();
        plan
    }

    pub fn certs(&self) -> PathBuf {
        self.folder.path().join("certs")
    }

    pub fn make_certificates(&self) {
        cert(&["init"], &self.certs());
        for number in 0..NODES {
            cert(&["node", "--node-id", &format!("node{number}"), "--host", "127.0.0.1"], &self.certs());
        }
    }

    /// Removes the data folder of a node that does not run.
    pub fn lose_data(&self, number: usize) {
        std::fs::remove_dir_all(self.folder.path().join(format!("data{number}"))).expect("its folder");
    }

    /// The nodes, as `--cluster-nodes` wants them.
    fn nodes(&self) -> String {
        let nodes = self.ports.iter().enumerate().map(|(number, port)| format!("node{number}@127.0.0.1:{port}"));
        nodes.collect::<Vec<_>>().join(",")
    }

    /// The same, as `--join` wants them.
    pub fn addresses(&self) -> String {
        self.ports.iter().map(|port| format!("localhost:{port}")).collect::<Vec<_>>().join(",")
    }

    /// Starts a node; it serves once a majority runs.
    pub fn start(&self, number: usize) -> JoinHandle<Node> {
        self.start_under(String::new(), number)
    }

    /// The same, after these commands of a shell.
    pub fn start_under(&self, commands: String, number: usize) -> JoinHandle<Node> {
        let (nodes, port) = (self.nodes(), self.ports[number].to_string());
        let (data, certs) = (self.folder.path().join(format!("data{number}")), self.certs());
        let more = self.folder.flags(self.flags);
        thread::spawn(move || {
            let (name, certs) = (format!("node{number}"), certs.display().to_string());
            let cores = CORES.to_string();
            let flags = ["--node-id", &name, "--certs-dir", &certs, "--cluster-nodes", &nodes, "--port", &port];
            let flags = [&flags[..], &["--cores", &cores], &more].concat();
            Node::start_under(&commands, data, &flags)
                .unwrap_or_else(|output| panic!("node {number} did not start:\n{output}"))
        })
    }
}

/// All nodes, with the tables that the clients write to.
pub fn start_all(plan: &Plan) -> Vec<Node> {
    let starting: Vec<JoinHandle<Node>> = (0..NODES).map(|number| plan.start(number)).collect();
    with_tables(starting.into_iter().map(|node| node.join().expect("a node")).collect())
}

/// Makes those tables.
pub fn with_tables(nodes: Vec<Node>) -> Vec<Node> {
    let mut client = nodes[0].connect();
    client.batch_execute("CREATE TABLE kept (id int8 PRIMARY KEY, twice int8 NOT NULL, note text)").unwrap();
    client.batch_execute("CREATE INDEX ON kept (twice)").unwrap();
    client
        .batch_execute("CREATE TABLE accounts (id int PRIMARY KEY, balance int8 NOT NULL) PARTITION BY HASH (id)")
        .unwrap();
    let accounts: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, {BALANCE})")).collect();
    // Through another node: what one has made, all know.
    let mut client = nodes[1 % nodes.len()].connect();
    client.batch_execute(&format!("INSERT INTO accounts VALUES {}", accounts.join(","))).unwrap();
    nodes
}

/// What is shared by the clients.
#[derive(Default)]
pub struct Told {
    pub acknowledged: Mutex<Vec<i64>>,
    count: AtomicI64,
    pub stop: AtomicBool,
}

impl Told {
    pub fn wait_for_more(&self, rows: i64) {
        let mut last = (self.count.load(Ordering::Acquire), Instant::now());
        let until = last.0 + rows;
        while last.0 < until {
            assert!(last.1.elapsed() < PATIENCE, "rows are not acknowledged any more");
            thread::sleep(Duration::from_millis(5));
            let now = self.count.load(Ordering::Acquire);
            if now > last.0 {
                last = (now, Instant::now());
            }
        }
    }
}

/// Inserts rows through one node, over and over; whatever happens to the node.
pub fn insert(door: &str, writer: i64, told: Arc<Told>) {
    let mut client: Option<Client> = None;
    let mut id = writer * 10_000_000;
    while !told.stop.load(Ordering::Acquire) {
        let Some(connected) = &mut client else {
            client = connect(door).ok();
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        id += 1;
        let text = format!("INSERT INTO kept VALUES ({id}, {}, 'a note')", id * 2);
        match connected.batch_execute(&text) {
            Ok(()) => {
                told.acknowledged.lock().unwrap().push(id);
                told.count.fetch_add(1, Ordering::Release);
            }
            Err(error) if error.as_db_error().is_none() => client = None,
            // Not done, or not known: another row comes next.
            Err(_) => {}
        }
    }
}

/// Moves money between accounts, in transactions over several nodes.
pub fn transfer(door: &str, told: Arc<Told>) {
    let mut client: Option<Client> = None;
    let mut round = 0;
    while !told.stop.load(Ordering::Acquire) {
        let Some(connected) = &mut client else {
            client = connect(door).ok();
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        round += 1;
        let (from, to) = (round % ACCOUNTS, (round * 7 + 3) % ACCOUNTS);
        if let Err(error) = move_money(connected, from, to)
            && error.as_db_error().is_none()
        {
            client = None;
        }
    }
}

fn move_money(client: &mut Client, from: i32, to: i32) -> Result<(), postgres::Error> {
    let mut transaction = client.build_transaction().isolation_level(IsolationLevel::RepeatableRead).start()?;
    transaction.execute("UPDATE accounts SET balance = balance - 7 WHERE id = $1", &[&from])?;
    transaction.execute("UPDATE accounts SET balance = balance + 7 WHERE id = $1", &[&to])?;
    transaction.commit()
}

fn connect(door: &str) -> Result<Client, postgres::Error> {
    Client::connect(&format!("{door} connect_timeout=5"), postgres::NoTls)
}

/// Runs a query until it is answered: leaders may just be changing.
pub fn ask<T>(client: &mut Client, ask: impl Fn(&mut Client) -> Result<T, postgres::Error>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match ask(client) {
            Ok(answer) => return answer,
            Err(error) if Instant::now() > deadline || error.as_db_error().is_none() => panic!("{error:?}"),
            Err(_) => thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Every acknowledged row is there, and nothing is half there.
pub fn check(client: &mut Client, acknowledged: &[i64]) {
    let rows = ask(client, |client| client.query("SELECT id, twice FROM kept", &[]));
    let found: BTreeSet<i64> = rows.iter().map(|row| row.get(0)).collect();
    assert!(rows.iter().all(|row| row.get::<_, i64>(1) == 2 * row.get::<_, i64>(0)));
    let lost: Vec<&i64> = acknowledged.iter().filter(|id| !found.contains(id)).collect();
    assert!(lost.is_empty(), "{} of {} rows are lost: {lost:?}", lost.len(), acknowledged.len());
    let by_index = ask(client, |client| client.query_one("SELECT count(*) FROM kept WHERE twice >= 0", &[]));
    assert_eq!(by_index.get::<_, i64>(0), rows.len() as i64);
    let sum = ask(client, |client| client.query_one("SELECT sum(balance)::int8 FROM accounts", &[]));
    assert_eq!(sum.get::<_, i64>(0), i64::from(ACCOUNTS) * BALANCE);
}

#[test]
fn what_three_nodes_acknowledged_outlives_each_of_them() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let mut acknowledged: Vec<i64> = Vec::new();
    for victim in 0..NODES {
        let told = Arc::new(Told::default());
        let mut clients = Vec::new();
        for (number, node) in nodes.iter().enumerate() {
            let (door, told) = (node.door.clone(), told.clone());
            let writer = (victim * NODES + number) as i64 + 1;
            clients.push(thread::spawn(move || insert(&door, writer, told)));
        }
        let (door, moved) = (nodes[(victim + 1) % NODES].door.clone(), told.clone());
        clients.push(thread::spawn(move || transfer(&door, moved)));
        told.wait_for_more(ROWS_PER_STEP);
        nodes.remove(victim).kill();
        // The others go on.
        told.wait_for_more(ROWS_PER_STEP);
        nodes.insert(victim, plan.start(victim).join().expect("the node comes back"));
        told.wait_for_more(ROWS_PER_STEP);
        told.stop.store(true, Ordering::Release);
        for client in clients {
            client.join().expect("a client");
        }
        acknowledged.append(&mut told.acknowledged.lock().unwrap());
        for node in &nodes {
            check(&mut node.connect(), &acknowledged);
        }
    }
    assert!(acknowledged.len() as i64 >= 3 * 3 * ROWS_PER_STEP);
    for node in nodes {
        let (code, log) = node.terminate();
        assert_eq!(code, Some(0), "{log}");
    }
}

/// Sets what the only row has, whoever leads by now; to do it twice makes no difference.
fn fill(client: &mut Client, version: i32) {
    let filling = char::from(b'a' + (version % 26) as u8).to_string().repeat(512 << 10);
    let update = "UPDATE large SET version = $1, filling = $2 WHERE id = 1";
    assert_eq!(ask(client, |client| client.execute(update, &[&version, &filling])), 1);
}

/// While a node is away more is written to a partition than its leader keeps for others; then a majority needs that node.
#[test]
fn a_node_that_missed_more_than_others_keep_is_needed() {
    const VERSIONS: i32 = 48;
    let plan = Plan::new();
    let starting: Vec<JoinHandle<Node>> = (0..NODES).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().expect("a node")).collect();
    let mut client = nodes[0].connect();
    client.batch_execute("CREATE TABLE large (id int PRIMARY KEY, version int NOT NULL, filling text)").unwrap();
    client.batch_execute("INSERT INTO large SELECT id, 0, 'nothing' FROM generate_series(1, 200) AS id").unwrap();
    nodes.remove(2).kill();
    (1..=VERSIONS).for_each(|version| fill(&mut client, version));
    nodes.push(plan.start(2).join().expect("the node comes back"));
    nodes.remove(0).kill();
    let mut client = nodes[0].connect();
    let read = "SELECT version, length(filling) FROM large WHERE id = 1";
    let row = ask(&mut client, |client| client.query_one(read, &[]));
    assert_eq!((row.get::<_, i32>(0), row.get::<_, i32>(1)), (VERSIONS, 512 << 10));
    fill(&mut client, VERSIONS + 1);
    let mut client = nodes[1].connect();
    let count = ask(&mut client, |client| client.query_one("SELECT count(*), max(version) FROM large", &[]));
    assert_eq!((count.get::<_, i64>(0), count.get::<_, i32>(1)), (200, VERSIONS + 1));
    let (_, log) = nodes.remove(1).terminate();
    assert!(log.contains("takes its state from a snapshot"), "{log}");
}

/// What one node may write, the others can take, and any of them gives it.
#[test]
fn rows_of_some_megabytes_reach_all_replicas() {
    const BYTES: i32 = 3 << 20;
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    client.batch_execute("CREATE TABLE long (id int PRIMARY KEY, version int NOT NULL, text text NOT NULL)").unwrap();
    let many = "INSERT INTO long SELECT n, 0, repeat('x', 100000) FROM generate_series(1, 60) AS n
                WHERE NOT EXISTS (SELECT FROM long)";
    ask(&mut client, |client| client.batch_execute(many));
    let text = "y".repeat(BYTES as usize);
    let insert = "INSERT INTO long SELECT $1::int, 0, $2::text WHERE NOT EXISTS (SELECT FROM long WHERE id = $1)";
    for (id, node) in (1000..).zip(&nodes) {
        ask(&mut node.connect(), |client| client.execute(insert, &[&id, &text]));
    }
    for (version, node) in (1..).zip(&nodes) {
        let mut client = node.connect();
        ask(&mut client, |client| client.execute("UPDATE long SET version = $1", &[&version]));
        let read = "SELECT sum(length(text)), min(version), max(text) FROM long";
        let row = ask(&mut client, |client| client.query_one(read, &[]));
        assert_eq!((row.get::<_, i64>(0), row.get::<_, i32>(1)), (60 * 100_000 + 3 * i64::from(BYTES), version));
        assert_eq!(row.get::<_, &str>(2).len() as i32, BYTES);
    }
}

/// Starts a node that is to begin a cluster of these nodes, and cannot; gives the lines of its log as they come.
fn start_waiting(
    plan: &Plan,
    number: usize,
    nodes: &str,
    first_port: u16,
) -> (Child, impl Iterator<Item = String> + use<>) {
    let data = plan.folder.path().join(format!("data{number}"));
    let mut waiting = Command::new(env!("CARGO_BIN_EXE_distdb"))
        .args(["start", "--node-id", &format!("node{number}"), "--cores", "2", "--memory", "256MiB"])
        .args(["--data-dir".as_ref(), data.as_os_str(), "--certs-dir".as_ref(), plan.certs().as_os_str()])
        .args([
            if nodes.contains('@') { "--cluster-nodes" } else { "--join" },
            nodes,
            "--port",
            &plan.ports[number].to_string(),
        ])
        .args(["--http-port", &first_port.to_string(), "--pg-port", &(first_port + 1).to_string()])
        .stderr(Stdio::piped())
        .spawn()
        .expect("a node");
    let lines = BufReader::new(waiting.stderr.take().expect("its log")).lines().map_while(Result::ok);
    (waiting, lines)
}

#[test]
fn a_node_with_a_certificate_of_another_authority_is_refused_and_the_log_says_so() {
    let plan = Plan::new();
    let stranger = Plan { ports: plan.ports.clone(), ..Plan::new() };
    for nodes in [plan.nodes(), plan.addresses()] {
        let (mut first, mut lines) = start_waiting(&plan, 0, &nodes, free_ports(2));
        let (mut second, _lines) = start_waiting(&stranger, 1, &nodes, free_ports(2));
        let tells = |line: String| line.contains("the certificate is not of this cluster's authority");
        assert!(lines.any(tells), "nobody is told");
        for node in [&mut first, &mut second] {
            node.kill().expect("SIGKILL");
            node.wait().expect("its end");
        }
    }
}

#[test]
fn nodes_whose_port_ranges_overlap_are_refused() {
    let plan = Plan::new();
    let nodes = format!("node0@localhost:{},node1@127.0.0.1:{}", plan.ports[0], plan.ports[0] + 1);
    let (mut node, mut lines) = start_waiting(&plan, 0, &nodes, free_ports(2));
    assert!(lines.any(|line| line.contains("the port ranges of node0") && line.contains("overlap")));
    assert_eq!(node.wait().unwrap().code(), Some(78));
}

/// Two nodes were told of different third ones. Neither begins, and who reads the log of one learns what both were told.
#[test]
fn nodes_that_mean_different_clusters_begin_none() {
    let plan = Plan::new();
    let (nodes, others) = (plan.nodes(), plan.nodes().replace("node2", "node3"));
    let (mut first, lines) = start_waiting(&plan, 0, &nodes, free_ports(2));
    let (mut second, others_lines) = start_waiting(&plan, 1, &others, free_ports(2));
    for mut lines in [Box::new(lines) as Box<dyn Iterator<Item = String>>, Box::new(others_lines)] {
        let tells =
            |line: String| line.contains("is to begin a cluster of") && line.contains(&nodes) && line.contains(&others);
        assert!(lines.any(tells), "nobody is told");
    }
    for node in [&mut first, &mut second] {
        node.kill().expect("SIGKILL");
        node.wait().expect("its end");
    }
}

#[test]
fn a_node_that_waits_for_others_says_so_and_can_be_stopped() {
    let plan = Plan::new();
    wait_and_stop(&plan, &plan.addresses(), "localhost:");
    wait_and_stop(&plan, &plan.nodes(), "node0@");
}

fn wait_and_stop(plan: &Plan, nodes: &str, first: &str) {
    let http_port = free_ports(2);
    let (mut waiting, mut lines) = start_waiting(plan, 0, nodes, http_port);
    assert!(lines.any(|line| line.contains("waiting for other nodes")), "it does not wait");
    // Its clients come to no other process meanwhile.
    let pg_port = (http_port + 1).to_string();
    let refused = Node::start(plan.folder.path().join("other"), &["--pg-port", &pg_port]).err().expect("it is refused");
    assert!(refused.contains("cannot listen for PostgreSQL") && refused.contains(&pg_port), "{refused}");
    let status =
        Command::new(env!("CARGO_BIN_EXE_distdb")).args(["status", "--http-port", &http_port.to_string()]).output();
    let status = status.expect("the binary runs");
    let (said, complained) = (String::from_utf8_lossy(&status.stdout), String::from_utf8_lossy(&status.stderr));
    assert_eq!(status.status.code(), Some(1), "{complained}");
    assert!(
        said.contains("node0") && complained.contains(&format!("waiting for all nodes of the cluster: {first}")),
        "{complained}"
    );
    Command::new("kill").args(["-INT", &waiting.id().to_string()]).status().expect("kill");
    assert!(lines.any(|line| line.contains("stopped while it waited")), "nobody is told");
    assert_eq!(waiting.wait().expect("its end").code(), Some(0));
}

/// A node that has lost the others says so to those who ask whether it serves, and takes it back when they return.
#[test]
fn a_node_without_a_majority_is_not_ready() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let wait_for = |node: &Node, status: &str| {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let (answer, body) = node.http("GET", "/ready");
            if answer.contains(status) {
                return body;
            }
            assert!(Instant::now() < deadline, "{answer} {body}");
            thread::sleep(Duration::from_millis(50));
        }
    };
    nodes.iter().for_each(|node| drop(wait_for(node, "200")));
    nodes.pop().expect("a node").kill();
    nodes.pop().expect("a node").kill();
    let reason = wait_for(&nodes[0], "503");
    assert!(reason.contains("no majority: node1, node2 not reached"), "{reason}");
    nodes.push(plan.start(1).join().expect("a node"));
    nodes.iter().for_each(|node| drop(wait_for(node, "200")));
}
