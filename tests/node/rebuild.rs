//! A real cluster loses a node for good, and with it the quorum of some tables. They are left out of a backup, dropped and rebuilt.

use crate::{
    backup::text,
    cluster::{Plan, check, start_all},
    cluster_backup::rows,
    harness::{Folder, Node},
    membership::{distdb, is_at_rest, wait_until},
};
use std::process::Command;

fn assert_says(said: &str, words: &[&str]) {
    assert!(words.iter().all(|word| said.contains(word)), "{words:?}: {said}");
}

/// The warnings of a command that succeeds.
fn warnings(node: &Node, words: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
    let output = command.args(words).args(["--http-port", &node.http_port.to_string()]).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{words:?}: {said}");
    said
}

#[test]
fn tables_whose_replicas_are_lost_are_skipped_dropped_rebuilt_and_restored() {
    let (plan, folder) = (Plan::new(), Folder::hashed());
    let (mut nodes, place) = (start_all(&plan), folder.path().join("backups"));
    for (table, replicas) in [("twos", 2), ("scratch", 1), ("ones", 1)] {
        rows(&nodes[0], &format!("CREATE TABLE IF NOT EXISTS {table} (k int PRIMARY KEY) WITH (rf = {replicas})"));
        rows(&nodes[0], &format!("INSERT INTO {table} SELECT generate_series(1, 100) ON CONFLICT DO NOTHING"));
    }
    wait_until(&nodes[0], "the placement", is_at_rest);
    let said = distdb(&nodes[0], &["backup", text(&place)]).unwrap();
    let whole = said.split_once("are saved in ").unwrap().1.lines().next().unwrap();
    assert_says(&distdb(&nodes[0], &["partition", "rebuild"]).unwrap(), &["no tablet is lost"]);

    nodes.remove(2).kill();
    plan.lose_data(2);
    distdb(&nodes[0], &["node", "replace", "node2"]).unwrap();
    nodes.push(plan.start(2).join().expect("the replacement joins"));
    let node = &nodes[0];
    let names_remedy =
        |health: &serde_json::Value| health["troubles"][0].to_string().contains("distdb partition rebuild");
    wait_until(node, "the report", names_remedy);
    let error = node.connect().simple_query("SELECT count(*) FROM twos").unwrap_err();
    let error = error.as_db_error().expect("the server's error");
    assert_eq!(error.code().code(), "55000", "{error}");
    assert_says(error.hint().unwrap_or_default(), &["distdb partition rebuild"]);
    rows(node, "ANALYZE");

    assert_says(&distdb(node, &["backup", text(&place)]).unwrap_err(), &["--skip-unavailable"]);
    let skipped = warnings(node, &["backup", text(&place), "--skip-unavailable", "--keep", "1"]);
    assert_says(&skipped, &["skipped distdb.public.twos", "skipped distdb.public.ones"]);
    let refused = distdb(node, &["restore", text(&place), "--table", "ones", "--as", "ones_old"]).unwrap_err();
    assert_says(&refused, &["has skipped the rows"]);

    rows(node, "DROP TABLE IF EXISTS scratch");
    let planned = distdb(node, &["partition", "rebuild", "--dry-run"]).unwrap();
    assert_says(&planned, &["twos", "all rows", "nothing was changed"]);
    assert_says(&distdb(node, &["partition", "rebuild"]).unwrap_err(), &["are: ones.", "--accept-data-loss"]);
    rows(node, "DROP TABLE IF EXISTS ones");
    assert_says(&distdb(node, &["partition", "rebuild"]).unwrap(), &["twos"]);
    assert_eq!(rows(node, "SELECT count(*) FROM twos"), ["100"]);

    // The earlier backup has outlived --keep.
    assert_says(&distdb(node, &["restore", whole, "--table", "ones"]).unwrap(), &["100 rows"]);
    assert_eq!(rows(&nodes[2], "SELECT count(*) FROM ones"), ["100"]);
    wait_until(node, "the new replicas", |health| is_at_rest(health) && health["status"] == "ok");
    assert_says(&node.http("GET", "/ready").0, &["200"]);
    distdb(node, &["partition", "rebuild", "--dismiss-rollbacks"]).unwrap();
    check(&mut nodes[2].connect(), &[]);
}
