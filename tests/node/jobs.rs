//! The progress of jobs and their cancellation, on real processes.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    membership::{self, distdb},
    monitoring::{get, list, refused, request},
    partitions::{eventually, partitions, rows},
};
use serde_json::{Value, json};
use std::thread;

/// About 12 MB that hardly compress, so that a copy takes over 20 s at the least transfer rate.
const ROWS: &str =
    "SELECT g, (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 600) n) FROM generate_series(1, 640) g";

/// Waits for a job of this kind that is so.
fn await_job(node: &Node, kind: &str, is_so: impl Fn(&Value) -> bool) -> (String, Value) {
    let mut found = None;
    eventually(&format!("a job of kind {kind}"), || {
        let jobs = get(node, "/cluster/jobs");
        found =
            list(&jobs["jobs"]).iter().find(|job| job["id"].as_str().unwrap().starts_with(kind) && is_so(job)).cloned();
        found.is_some()
    });
    found.map(|job| (job["id"].as_str().unwrap().to_owned(), job)).unwrap()
}

fn await_no_jobs(node: &Node) {
    eventually("the end of all jobs", || get(node, "/cluster/jobs")["jobs"] == json!([]));
}

fn has_estimates(job: &Value) -> bool {
    ["bytes_done", "bytes_left", "seconds_left"].iter().all(|key| job[key].as_u64() > Some(0))
}

fn rows_stay(nodes: &[Node]) {
    let split = "/cluster/actions/split_partition?table=big&pid=0&split_key=10&wait=true";
    thread::scope(|scope| {
        let waiting = scope.spawn(|| request(&nodes[0], "POST", split, ""));
        let (id, job) = await_job(&nodes[1], "rows", has_estimates);
        let total = job["bytes_done"].as_u64().unwrap() + job["bytes_left"].as_u64().unwrap();
        assert!((8_000_000..18_000_000).contains(&total), "{job}");
        let (mut client, view) = (nodes[1].connect(), "SELECT id, cancellable FROM system.jobs WHERE id LIKE 'rows%'");
        assert_eq!(rows(&mut client, view), [format!("{id}|t")]);
        rows(&mut client, "SET ROLE guest");
        assert!(rows(&mut client, view).is_empty());
        let listed = distdb(&nodes[1], &["job", "list"]).unwrap();
        assert!(listed.contains(&id) && listed.contains("MiB"), "{listed}");
        assert!(distdb(&nodes[2], &["job", "cancel", &id]).unwrap().starts_with("move rows of table big: cancelled"));
        assert!(distdb(&nodes[1], &["job", "cancel", &id]).unwrap_err().contains("is not running"));
        let (status, body) = waiting.join().unwrap();
        assert!(status == 409 && body.to_string().contains("was cancelled"), "{body}");
    });
    let parts = partitions(&nodes[0], "big");
    assert_eq!(parts[0]["tablet"], parts[1]["tablet"]);
}

fn a_replica_stays(node: &Node) {
    let tablet = partitions(node, "big")[0]["tablet"].clone();
    let seats = || {
        let all = membership::partitions(node);
        let own = &all.iter().find(|it| it["partition"] == tablet).unwrap()["replicas"];
        std::collections::BTreeSet::from_iter(list(own).iter().map(|seat| seat.as_str().unwrap().to_owned()))
    };
    let before = seats();
    let from = before.first().unwrap();
    let to = format!("{}{}", &from[..from.len() - 1], if from.ends_with('0') { 1 } else { 0 });
    distdb(node, &["partition", "move", &tablet.to_string(), "--from", from, "--to", &to]).unwrap();
    let (id, _) = await_job(node, "replica", has_estimates);
    assert!(distdb(node, &["job", "cancel", &id]).unwrap().contains("balancing is paused"));
    await_no_jobs(node);
    assert_eq!(seats(), before);
}

#[test]
fn moves_show_their_progress_and_are_cancelled() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let (settings, mut client) = (|| get(&nodes[0], "/cluster")["settings"].clone(), nodes[0].connect());
    assert_eq!(settings()["hot_spot_interval"], 10);
    rows(&mut client, "CREATE ROLE guest; CREATE TABLE big (id int PRIMARY KEY, v text) PARTITION BY RANGE (id)");
    rows(&mut client, &format!("INSERT INTO big {ROWS}"));
    rows(&mut client, "VACUUM big");
    distdb(&nodes[0], &["setting", "set", "max-transfer-rate", "1MiB"]).unwrap();
    rows_stay(&nodes);
    a_replica_stays(&nodes[0]);
    assert_eq!(rows(&mut client, "SELECT count(*) FROM big"), ["640"]);
    assert!(settings()["balancing_paused_until"].is_u64());
    assert_eq!(request(&nodes[0], "POST", "/cluster/actions/rebalance", "").0, 200);
    assert!(settings()["balancing_paused_until"].is_null());
}

#[test]
fn a_single_node_cancels_a_move_or_says_that_it_has_ended() {
    let folder = Folder::hashed();
    let node = folder.start();
    assert_eq!(distdb(&node, &["job", "list"]).unwrap(), "No jobs are running.");
    for (id, answer) in [
        ("", (400, "22023")),
        ("rows-1-2-3-4", (400, "22023")),
        ("node-0", (404, "42704")),
        ("split-1", (404, "42704")),
    ] {
        refused(&node, answer, &[&format!("POST /cluster/actions/cancel_job?id={id}")]);
    }
    assert!(get(&node, "/cluster")["settings"]["balancing_paused_until"].is_null());
    let (mut client, mut bound) = (node.connect(), 0);
    rows(
        &mut client,
        "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); INSERT INTO t SELECT generate_series(-99, 0)",
    );
    eventually("a cancellation in time", || {
        bound -= 1;
        let split = format!("/cluster/actions/split_partition?table=t&pid=0&split_key={bound}");
        assert_eq!(request(&node, "POST", &split, "").0, 200);
        let Some(id) = rows(&mut client, "SELECT id FROM system.jobs").pop() else { return false };
        let (status, body) = request(&node, "POST", &format!("/cluster/actions/cancel_job?id={id}"), "");
        await_no_jobs(&node);
        let parts = partitions(&node, "t");
        assert_eq!(status, if parts[0]["tablet"] == parts[1]["tablet"] { 200 } else { 404 }, "{body}");
        status == 200
    });
    node.kill();
    let node = folder.start();
    let settings = get(&node, "/cluster")["settings"].clone();
    assert!(settings["balancing_paused_until"].is_u64() && settings["hot_spot_interval"] == 10, "{settings}");
    assert_eq!(rows(&mut node.connect(), "SELECT count(*) FROM t"), ["100"]);
}
