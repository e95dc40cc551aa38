//! A program that starts and stops nodes gets its descriptors and threads back.
//!
//! Each test runs in a process of its own, because other tests open descriptors too.

use crate::harness::{Folder, free_ports};
use distdb::{
    Client, Config,
    config::IoBackend,
    node::{ClusterOptions, NodeCluster, ReplicationMode},
};
use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

const IS_CHILD: &str = "LEAK_TEST_CHILD";

/// Runs the test `name` in a new process. True in that process.
fn is_alone(name: &str) -> bool {
    if std::env::var_os(IS_CHILD).is_some() {
        return true;
    }
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", &format!("leaks::{name}"), "--include-ignored", "--nocapture"]);
    let output = child.env(IS_CHILD, "1").output().unwrap();
    let (said, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && said.contains("1 passed"), "{said}{errors}");
    false
}

/// What the descriptors of this process refer to, and the names of its threads.
fn resources() -> Vec<String> {
    let entries = |folder| fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
    let descriptors = entries("/proc/self/fd").filter_map(|path| Some(fs::read_link(path).ok()?.display().to_string()));
    let threads = entries("/proc/self/task").filter_map(|path| fs::read_to_string(path.join("comm")).ok());
    descriptors.chain(threads).collect()
}

/// Threads that are not joined end a moment after their node.
fn await_release(before: &[String]) {
    let began = Instant::now();
    while resources().len() > before.len() {
        assert!(began.elapsed() < Duration::from_secs(30), "before: {before:?}\nafter: {:?}", resources());
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn opening_and_closing_a_client_a_thousand_times() {
    if !is_alone("opening_and_closing_a_client_a_thousand_times") {
        return;
    }
    let (folder, before) = (Folder::new(), resources());
    for round in 0..1000 {
        let io_backend = if round % 4 == 0 { IoBackend::Portable } else { IoBackend::Auto };
        let config = Config { cores: 1, memory_bytes: 64 << 20, io_backend, ..Config::embedded(folder.path()) };
        let mut client = Client::open(config).unwrap();
        match round {
            0 => client.create_table("t", &[("a", "INT")], &["a"]).unwrap(),
            _ if round % 111 == 0 => client.insert("t", &[("a", round.into())]).unwrap(),
            _ => {}
        }
        assert!(resources().len() > before.len(), "an open client is counted");
        client.close().unwrap();
        if round == 3 {
            await_release(&before);
        }
    }
    await_release(&before);
}

#[test]
fn stopping_the_nodes_of_a_cluster() {
    if !is_alone("stopping_the_nodes_of_a_cluster") {
        return;
    }
    let before = resources();
    for replication in [ReplicationMode::Raft, ReplicationMode::Multi] {
        let options = ClusterOptions { num_nodes: 3, port: free_ports(6), ..ClusterOptions::default() };
        let mut cluster = NodeCluster::temporary(ClusterOptions { replication: Some(replication), ..options }).unwrap();
        cluster.put(0, "key", "value").unwrap();
        cluster.stop_node(2).unwrap();
        cluster.start_node(2).unwrap();
        assert!(resources().len() > before.len(), "a running cluster is counted");
        cluster.shutdown().unwrap();
        await_release(&before);
    }
}
