//! `distdb recover` with real processes: the last node of three becomes a cluster, and that grows again.

use crate::{
    cluster::{PATIENCE, Plan, start_all},
    harness::{Folder, Node},
};
use postgres::SimpleQueryMessage;
use std::{
    io::Write,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

const MODES: [&str; 3] = ["raft", "leader", "multi"];

/// The exit status of a command with this input, and all that it prints.
fn distdb(arguments: &[&str], input: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
    let mut child =
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    (output.status.code().unwrap(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn assert_refused(arguments: &[&str], reason: &str) {
    let (status, text) = distdb(arguments, "");
    assert!([1, 78].contains(&status) && text.contains(reason), "{arguments:?}: {text}");
}

fn eventually<T>(attempt: impl Fn() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(done) => return done,
            Err(why) => assert!(began.elapsed() < PATIENCE, "{why}"),
        }
        thread::sleep(Duration::from_millis(300));
    }
}

/// The first value of a statement, which is repeated until it succeeds.
fn value(node: &Node, sql: &str) -> Option<String> {
    let messages = eventually(|| node.connect().simple_query(sql).map_err(|error| format!("{sql}: {error:?}")));
    messages
        .iter()
        .find_map(|it| if let SimpleQueryMessage::Row(row) = it { row.get(0).map(String::from) } else { None })
}

fn ask(node: &Node, command: &[&str]) -> String {
    eventually(|| match distdb(&[command, &["--http-port", &node.http_port.to_string()]].concat(), "") {
        (0, text) => Ok(text),
        (_, text) => Err(text),
    })
}

fn assert_rows(node: &Node) {
    for mode in MODES {
        assert_eq!(value(node, &format!("SELECT count(*) FROM of_{mode} WHERE v > 0")).unwrap(), "50", "{mode}");
    }
}

#[test]
fn the_last_node_of_three_is_recovered_and_grows_again() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    for mode in MODES {
        value(
            &nodes[0],
            &format!(
                "CREATE TABLE IF NOT EXISTS of_{mode} (k int PRIMARY KEY, v serial) WITH (replication = '{mode}')"
            ),
        );
        value(&nodes[0], &format!("CREATE INDEX IF NOT EXISTS by_{mode} ON of_{mode} (v)"));
        value(&nodes[0], &format!("INSERT INTO of_{mode} SELECT generate_series(1, 50) ON CONFLICT DO NOTHING"));
    }
    // Some parents are lost with their only replica, and their children are then faults.
    for (table, rest) in [("parent", ") WITH (rf = 1)"), ("child", " REFERENCES parent)")] {
        value(&nodes[0], &format!("CREATE TABLE IF NOT EXISTS {table} (k int PRIMARY KEY{rest}"));
        value(&nodes[0], &format!("INSERT INTO {table} SELECT generate_series(1, 50) ON CONFLICT DO NOTHING"));
    }
    // It succeeds once all replicas have the rows.
    ask(&nodes[0], &["verify"]);
    let (last, data) = (nodes.pop().unwrap(), plan.folder.path().join("data2"));
    nodes.into_iter().for_each(Node::kill);
    let recover = ["recover", "--data-dir", data.to_str().unwrap()];
    eventually(|| {
        let (_, text) = distdb(&["node", "replace", "node0", "--http-port", &last.http_port.to_string()], "");
        if text.contains("distdb recover") { Ok(()) } else { Err(text) }
    });
    assert_refused(&recover, "is in use by process");
    last.kill();

    let contents =
        || Command::new("tar").args(["-c", "--exclude=LOCK", "-C"]).arg(&data).arg(".").output().unwrap().stdout;
    let before = contents();
    let (status, text) = distdb(&recover, "no\n");
    assert!(status == 1 && text.contains("(node0, node1) must stay off") && text.contains("may be missing"), "{text}");
    assert_refused(&recover, "not confirmed");
    assert_refused(&[&recover[..], &recover[1..]].concat(), "given twice");
    assert_refused(&[&recover[..], &["--wal-dir", plan.certs().to_str().unwrap()]].concat(), "are not in");
    assert!(before == contents());
    assert!(text.contains("lost: table distdb.public.parent") && text.matches("lost: table").count() == 1, "{text}");
    let (status, text) = distdb(&recover, "yes\n");
    assert!(status == 4 && text.contains("fault: ") && text.contains("recovered: "), "{status}: {text}");
    let faults = text.lines().filter(|line| line.starts_with("fault: ")).count();
    let (status, text) = distdb(&recover, "");
    assert!(status == 4 && text.contains("An earlier run"), "{text}");
    let old = plan.folder.path().join("data0");
    assert_refused(&[&recover[..], &[old.to_str().unwrap()]].concat(), "different clusters");

    let node = plan.start(2).join().unwrap();
    assert_rows(&node);
    assert_eq!(value(&node, "SELECT nextval('of_raft_v_seq') > 1000000").unwrap(), "t");
    assert_eq!(value(&node, "SELECT 50 - count(*) FROM parent").unwrap(), faults.to_string());
    value(&node, "DELETE FROM child WHERE k NOT IN (SELECT k FROM parent)");
    ask(&node, &["verify"]);

    plan.lose_data(0);
    let (token, certs) = (ask(&node, &["token", "create"]), plan.certs());
    let flags = format!("--node-id node0 --port {} --join 127.0.0.1:{}", plan.ports[0], plan.ports[2]);
    let more = ["--certs-dir", certs.to_str().unwrap(), "--token", token.lines().next().unwrap()];
    let joined = Node::start(old, &Vec::from_iter(flags.split(' ').chain(more))).unwrap_or_else(|log| panic!("{log}"));
    eventually(|| match joined.http("GET", "/cluster").1 {
        places if places.contains("node0/") => Ok(()),
        places => Err(places),
    });
    assert_rows(&joined);
}

#[test]
fn directories_of_no_cluster_are_refused() {
    let folder = Folder::new();
    assert_refused(&["recover", "--yes", "--data-dir", folder.path().to_str().unwrap()], "there is no node data");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    folder.start().kill();
    assert_refused(&["recover", "--yes", "--data-dir", folder.path().join("data").to_str().unwrap()], "a single node");
}
