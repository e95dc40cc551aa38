//! Events across restarts, and what they and `distdb status` say of a node that is gone.

use crate::{
    backup::distdb,
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    monitoring::{get, list, request},
    partitions::{eventually, rows},
};
use std::{fs, process::Command, time::SystemTime};

/// Each as `severity kind: message`, newest first.
fn events(node: &Node) -> Vec<String> {
    let answer = get(node, "/cluster/events?limit=1000");
    let all =
        list(&answer["events"]).iter().map(|it| ["severity", "kind", "message"].map(|key| it[key].as_str().unwrap()));
    all.map(|[severity, kind, message]| format!("{severity} {kind}: {message}")).collect()
}

fn count(node: &Node, start: &str) -> usize {
    events(node).iter().filter(|event| event.starts_with(start)).count()
}

#[test]
fn stored_events_are_bounded_and_damaged_lines_are_skipped() {
    let folder = Folder::new();
    assert_eq!(folder.start().terminate().0, Some(0));
    let (file, now) =
        (folder.path().join("data/events.jsonl"), SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() * 1000);
    // The stored format, which later releases must read.
    let line = |time: u64, kind: &str| {
        format!("{{\"time_ms\":{time},\"kind\":\"{kind}\",\"severity\":\"info\",\"message\":\"m\"}}\n")
    };
    let old =
        line(now, "node_up") + &line(now, "job_started").repeat(3000) + &line(1, "stale") + &line(u64::MAX, "stale");
    let oversized = line(now, &"stale".repeat(100_000));
    fs::write(folder.path().join("data/events.jsonl.1"), old + &oversized).unwrap();
    fs::write(&file, [fs::read(&file).unwrap(), b"\xff\0\n{\"time_ms\":17".to_vec()].concat()).unwrap();
    assert_eq!(folder.start().terminate().0, Some(0));
    let node = folder.start();
    eventually("the stored events", || events(&node).len() == 1000);
    let counts = ["node_started", "node_stopped", "node_up", "stale"].map(|kind| count(&node, &format!("info {kind}")));
    assert_eq!(counts, [3, 2, 1, 0]);
}

#[test]
fn a_file_that_never_answers_stops_neither_start_nor_shutdown() {
    let folder = Folder::new();
    assert_eq!(folder.start().terminate().0, Some(0));
    let files = ["events.jsonl", "events.jsonl.1"].map(|name| folder.path().join("data").join(name));
    fs::remove_file(&files[0]).unwrap();
    assert!(Command::new("mkfifo").args(files).status().unwrap().success());
    let node = folder.start();
    assert_eq!(count(&node, "info node_started"), 1);
    assert_eq!(node.terminate().0, Some(0));
}

#[test]
fn a_handover_is_no_warning_and_a_failure_is_remembered() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    // Without a synchronous follower, node2 may take over before it has the leader's log, and that is rightly a warning.
    let options = "replication = 'leader', sync_followers = 1";
    rows(&mut nodes[0].connect(), &format!("CREATE TABLE led (id int PRIMARY KEY) WITH ({options})"));
    eventually("the handover", || {
        request(&nodes[0], "POST", "/cluster/actions/failover?table=led&node=node2", "").0 == 200
    });
    eventually("its event", || count(&nodes[0], "info failover: node2 took over") > 0);

    nodes.pop().unwrap().kill();
    let has_failure = |node: &Node| {
        count(node, "warning node_down: node2") > 0
            && events(node).iter().any(|it| it.starts_with("warning failover") && it.contains("from node2: tablet"))
    };
    eventually("the failover", || has_failure(&nodes[0]));
    let status = String::from_utf8(distdb(&["status", "--http-port", &nodes[0].http_port.to_string()]).stdout).unwrap();
    assert!(status.lines().nth(1).unwrap().starts_with("remedy "), "{status}");
    assert!(!status.contains("features") && !status.contains("partitions"), "{status}");
    assert!(get(&nodes[0], "/health")["nodes"][2]["ping_ms"].is_null());

    nodes.remove(0).terminate();
    drop(nodes);
    let nodes = [0, 1, 2].map(|number| plan.start(number)).map(|starting| starting.join().unwrap());
    eventually("the stored events", || count(&nodes[0], "info node_stopped: node0") == 1 && has_failure(&nodes[0]));
}
