//! Three nodes of which one stands still, is started again, is cut off or has no room on its disk, while clients write
//! through all of them. What was acknowledged is there in the end, on every node, and no transfer is half done.
//! `tests/faults.py` does the same by chance and for as long as one likes.

use crate::{
    cluster::{CORES, NODES, Plan, ROWS_PER_STEP, Told, ask, check, insert, start_all, transfer},
    full_disk::{Disk, NO_DISK},
    harness::Node,
};
use std::{
    fs,
    os::unix::fs::symlink,
    process::Command,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
};

/// Tells the test that runs in a network of its own that it does.
const INSIDE: &str = "DISTDB_TEST_INSIDE";

/// Clients at work on a cluster.
pub struct Work {
    told: Arc<Told>,
    clients: Vec<JoinHandle<()>>,
}

impl Work {
    /// Inserts through every node, and transfers through one; `series` tells the rows of several runs apart.
    pub fn begin(nodes: &[Node], series: usize) -> Work {
        let told = Arc::new(Told::default());
        let mut clients = Vec::new();
        for (number, node) in nodes.iter().enumerate() {
            let (door, told, writer) = (node.door.clone(), told.clone(), (series * NODES + number) as i64 + 1);
            clients.push(thread::spawn(move || insert(&door, writer, told)));
        }
        let (door, moved) = (nodes[series % NODES].door.clone(), told.clone());
        clients.push(thread::spawn(move || transfer(&door, moved)));
        told.wait_for_more(ROWS_PER_STEP);
        Work { told, clients }
    }

    /// Waits until clients have been answered so often that the cluster must be at work.
    pub fn goes_on(&self) {
        self.told.wait_for_more(ROWS_PER_STEP);
    }

    /// Ends the clients and compares; `acknowledged` has the rows of all runs.
    pub fn end(self, nodes: &[Node], acknowledged: &mut Vec<i64>) {
        self.told.stop.store(true, Ordering::Release);
        for client in self.clients {
            client.join().expect("a client");
        }
        acknowledged.append(&mut self.told.acknowledged.lock().unwrap());
        for node in nodes {
            check(&mut node.connect(), acknowledged);
        }
    }
}

pub fn stop_all(nodes: Vec<Node>) {
    for node in nodes {
        let (code, log) = node.terminate();
        assert_eq!(code, Some(0), "{log}");
    }
}

#[test]
fn a_node_may_stand_still_and_each_be_started_again() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let mut acknowledged = Vec::new();
    for victim in 0..NODES {
        let work = Work::begin(&nodes, victim);
        // Whatever it leads is led by others, and when it wakes it believes for a moment that it still is.
        nodes[victim].signal("-STOP");
        work.goes_on();
        nodes[victim].signal("-CONT");
        work.goes_on();
        let (code, log) = nodes.remove(victim).terminate();
        assert_eq!(code, Some(0), "{log}");
        work.goes_on();
        nodes.insert(victim, plan.start(victim).join().expect("the node comes back"));
        // Its port for clients is another one now.
        work.goes_on();
        work.end(&nodes, &mut acknowledged);
    }
    stop_all(nodes);
}

#[test]
fn a_node_that_is_cut_off_loses_nothing_and_invents_nothing() {
    in_own_network("faults::a_node_that_is_cut_off_loses_nothing_and_invents_nothing", cut_off_each);
}

/// Runs this test again in a network of its own, which ends with the process: rules for packets harm nobody there.
pub fn in_own_network(test: &str, body: fn()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    // Names of further networks lie in /run.
    let begin = "mount -t tmpfs none /run && ip link set lo up && iptables -L INPUT > /dev/null && echo may && exec \"$0\" \"$@\"";
    let mut inside = Command::new("unshare");
    inside.args(["--net", "--mount", "sh", "-c", begin]).arg(std::env::current_exe().expect("this program"));
    let ran = inside.args(["--exact", test, "--nocapture"]).env(INSIDE, "1").output();
    let Ok(output) = ran else { return eprintln!("skipped: there is no unshare (util-linux)") };
    let (said, complained) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !said.starts_with("may") {
        return eprintln!("skipped: no network of its own, it takes root, ip and iptables: {complained}");
    }
    assert!(output.status.success() && said.contains("1 passed"), "{said}\n{complained}");
}

/// Locks, and a table that is being changed, of a session whose node is killed: nobody else can end them.
#[test]
fn what_a_killed_nodes_sessions_held_is_free_again() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    for victim in 0..NODES {
        let (mut holder, mut changer) = (nodes[victim].connect(), nodes[victim].connect());
        // Leaders may just be changing: the node before has only come back.
        ask(&mut holder, |holder| holder.batch_execute("ROLLBACK; BEGIN; UPDATE accounts SET balance = 0"));
        ask(&mut changer, |changer| changer.batch_execute("ROLLBACK; BEGIN; ALTER TABLE kept ADD COLUMN more int"));
        nodes.remove(victim).kill();
        let mut other = nodes[0].connect();
        // In a statement each: one that waits for a lock would wait for ever.
        ask(&mut other, |other| other.execute("UPDATE accounts SET balance = balance + 0", &[]));
        ask(&mut other, |other| other.execute("INSERT INTO kept VALUES ($1, 2 * $1)", &[&(victim as i64)]));
        check(&mut other, &[victim as i64]);
        nodes.insert(victim, plan.start(victim).join().expect("the node comes back"));
    }
    stop_all(nodes);
}

fn iptables(arguments: &[&str]) {
    let output = Command::new("iptables").args(arguments).output().expect("iptables");
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

fn cut_off_each() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let mut acknowledged = Vec::new();
    for (victim, port) in plan.ports.iter().enumerate() {
        let work = Work::begin(&nodes, victim);
        let ports = format!("{port}:{}", port + CORES - 1);
        // First it is not heard, then it does not hear either.
        for direction in ["--sport", "--dport"] {
            iptables(&["-A", "INPUT", "-p", "udp", direction, &ports, "-j", "DROP"]);
            work.goes_on();
        }
        iptables(&["-F", "INPUT"]);
        work.goes_on();
        work.end(&nodes, &mut acknowledged);
    }
    stop_all(nodes);
}

#[test]
fn the_others_go_on_while_a_nodes_disk_is_full() {
    let plan = Plan::new();
    let Some(disk) = Disk::mount(plan.folder.path()) else { return eprintln!("{NO_DISK}") };
    let last = NODES - 1;
    fs::create_dir(disk.at.join("data")).unwrap();
    symlink(disk.at.join("data"), plan.folder.path().join(format!("data{last}"))).unwrap();
    let mut nodes = start_all(&plan);
    let work = Work::begin(&nodes, 0);
    let ballast = fill(&disk);
    assert!(!ballast.is_empty());
    for _ in 0..3 {
        work.goes_on();
    }
    for file in ballast {
        fs::remove_file(file).unwrap();
    }
    // Replicas that could not write stay out of service until the node starts again.
    nodes.remove(last).kill();
    nodes.push(plan.start(last).join().expect("the node comes back"));
    work.goes_on();
    let mut acknowledged = Vec::new();
    work.end(&nodes, &mut acknowledged);
    stop_all(nodes);
}

/// Takes all the room there is; gives the files that hold it.
fn fill(disk: &Disk) -> Vec<std::path::PathBuf> {
    let (mut files, mut bytes) = (Vec::new(), 1u64 << 30);
    while bytes >= 4096 {
        let file = disk.at.join(format!("ballast{}", files.len()));
        let taken = Command::new("fallocate").args(["-l", &bytes.to_string()]).arg(&file).output();
        if !taken.expect("fallocate").status.success() {
            bytes /= 2;
        }
        files.push(file);
    }
    // What could not be taken has left no file, or an empty one.
    files.retain(|file| file.exists());
    files
}
