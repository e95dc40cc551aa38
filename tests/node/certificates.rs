//! Node certificates: renewal without a restart, refused files, and expiry of a certificate or of its authority.

use crate::{
    backup::{done, refused, text},
    cluster::{NODES, Plan, cert, start_all},
    harness::{Folder, Node},
    partitions::eventually,
    plans::rows,
};
use distdb::{
    env::wall_seconds,
    transport::authority::{self, Pair, Validity},
};
use serde_json::Value;
use std::{fs, os::unix::fs::PermissionsExt, path::Path};

const DAY: u64 = 86_400;

fn health(node: &Node) -> Value {
    serde_json::from_str(&node.http("GET", "/health").1).unwrap()
}

fn has_trouble(node: &Node, words: &str) -> bool {
    let health = health(node);
    health["status"] == "degraded" && health["troubles"].to_string().contains(words)
}

fn metric(node: &Node, name: &str, certificate: &str) -> u64 {
    let series = format!("distdb_certificate_{name}{{shard=\"0\",certificate=\"{certificate}\"}} ");
    let page = node.http("GET", "/metrics").1;
    page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or_else(|| panic!("no {series}"))
}

fn install(folder: &Path, name: &str, pair: &Pair) {
    let key = folder.join(format!("{name}.key"));
    fs::write(folder.join(format!("{name}.crt")), &pair.certificate).unwrap();
    fs::write(&key, &pair.key).unwrap();
    fs::set_permissions(key, fs::Permissions::from_mode(0o600)).unwrap();
}

fn ending_at(until: u64) -> Validity {
    Validity { from: until - 1000 * DAY, until }
}

#[test]
fn a_cluster_changes_its_authority_without_a_restart() {
    let plan = Plan::new();
    let (mut nodes, certs) = (start_all(&plan), plan.certs());
    let own = certs.join("node-node0.crt");
    let (good, until) = (fs::read(&own).unwrap(), metric(&nodes[0], "expiry_timestamp_seconds", "node"));

    // The other nodes still accept the certificate that was loaded.
    fs::write(&own, "no certificate").unwrap();
    eventually("the report", || has_trouble(&nodes[0], "the node certificate was not reloaded"));
    assert_eq!(metric(&nodes[0], "reload_failed", "node"), 1);
    assert_eq!(metric(&nodes[0], "expiry_timestamp_seconds", "node"), until);
    nodes.pop().unwrap().kill();
    nodes.push(plan.start(2).join().unwrap());
    eventually("the reconnection", || health(&nodes[2])["status"] == "ok");
    fs::write(&own, good).unwrap();
    eventually("the end of the report", || metric(&nodes[0], "reload_failed", "node") == 0);

    let now = wall_seconds();
    let new = authority::create("distdb", ending_at(now + 400 * DAY)).unwrap();
    install(&certs, "ca", &new);
    for name in (0..NODES).map(|number| format!("node{number}")) {
        let pair = authority::issue(&new, &name, &["127.0.0.1".into()], ending_at(now + 300 * DAY)).unwrap();
        install(&certs, &format!("node-{name}"), &pair);
    }
    for node in &nodes {
        eventually("the reload", || metric(node, "expiry_timestamp_seconds", "node") == now + 300 * DAY);
        assert_eq!(metric(node, "expiry_timestamp_seconds", "authority"), now + 400 * DAY);
    }
    // This process never knew the old authority, so it gets in only if the others have changed over.
    nodes.pop().unwrap().kill();
    nodes.push(plan.start(2).join().unwrap());
    eventually("the reconnection", || nodes.iter().all(|node| health(node)["status"] == "ok"));
    assert_eq!(rows(&mut nodes[2].connect(), "SELECT count(*) FROM accounts"), ["20"]);
}

#[test]
fn expiry_is_reported_and_an_expired_authority_is_refused() {
    let folder = Folder::new();
    let (certs, now) = (folder.path().join("certs"), wall_seconds());
    cert(&["init"], &certs);
    cert(&["node", "--node-id", "node1", "--host", "127.0.0.1"], &certs);
    let flags = ["--certs-dir", text(&certs)];
    let node = folder.start_with(&flags).unwrap();
    let first = health(&node);
    assert!(first["status"] == "ok" && first["certificates"][1]["certificate"] == "authority", "{first}");
    let renew = |cluster: &str, of_authority: u64, of_node: u64| {
        let new = authority::create(cluster, ending_at(of_authority)).unwrap();
        install(&certs, "ca", &new);
        install(&certs, "node-node1", &authority::issue(&new, "node1", &[], ending_at(of_node)).unwrap());
    };
    let check = ["cert", "check", "--node-id", "node1", "--certs-dir", text(&certs)];

    renew("distdb", now + 100 * DAY, now + 10 * DAY);
    eventually("the warning", || has_trouble(&node, "the node certificate expires at"));
    renew("distdb", now + 10 * DAY, now + 100 * DAY);
    eventually("the warning", || has_trouble(&node, "the authority certificate expires at"));
    let day = health(&node)["certificate_until"].as_str().unwrap().to_owned();
    assert!(done(&check).contains(&format!("the authority's certificate is valid until {day}")));
    renew("other", now + 100 * DAY, now + 100 * DAY);
    eventually("the refusal", || has_trouble(&node, "the certificates are of cluster"));

    let expired = "the authority's certificate cannot be used: it has expired, 2 days ago";
    renew("distdb", now - 2 * DAY, now + 100 * DAY);
    eventually("the refusal", || has_trouble(&node, expired));
    assert_eq!(metric(&node, "expiry_timestamp_seconds", "authority"), now + 10 * DAY);
    assert!(refused(&check).contains(expired));
    for command in [&["cert", "node", "--node-id", "node2", "--host", "localhost"][..], &["cert", "client"]] {
        assert!(refused(&[command, &flags].concat()).contains(expired));
    }
    assert_eq!(fs::read_dir(&certs).unwrap().count(), 4);
}
