//! Clusters that begin with `--join`: on one machine, as one node that grows, and on hosts with networks of their own.

use crate::{
    cluster::{NODES, Plan, ask, cert, with_tables},
    faults::{Work, in_own_network, stop_all},
    harness::{Node, free_ports},
    membership::{distdb, health, is_at_rest, partitions, wait_until},
};
use std::{
    net::{IpAddr, TcpStream},
    process::Command,
    thread::{self, JoinHandle},
};

/// Starts the node of a plan that has this number, by these words of a shell, with more flags.
fn starting(plan: &Plan, number: usize, words: &str, flags: &[&str]) -> JoinHandle<Result<Node, String>> {
    let (data, certs) = (plan.folder.path().join(format!("data{number}")), plan.certs().display().to_string());
    let (name, port) = (format!("node{number}"), plan.ports[number].to_string());
    let own = ["--node-id", &name, "--certs-dir", &certs, "--port", &port];
    let (words, flags): (_, Vec<String>) =
        (words.to_owned(), own.iter().chain(flags).map(|flag| flag.to_string()).collect());
    thread::spawn(move || Node::start_by(&words, data, &flags.iter().map(String::as_str).collect::<Vec<_>>()))
}

fn started(starting: JoinHandle<Result<Node, String>>) -> Node {
    starting.join().expect("no panic").unwrap_or_else(|log| panic!("a node did not start:\n{log}"))
}

fn refusal(starting: JoinHandle<Result<Node, String>>) -> String {
    starting.join().expect("no panic").err().expect("it does not start")
}

#[test]
fn nodes_with_the_same_list_begin_a_cluster_whatever_cores_they_have() {
    let mut plan = Plan::new();
    let all = plan.addresses();
    let start =
        |plan: &Plan, number| starting(plan, number, "exec", &["--join", &all, "--cores", ["1", "2"][number % 2]]);
    let first: Vec<_> = (0..NODES).map(|number| start(&plan, number)).collect();
    let mut nodes = with_tables(first.into_iter().map(started).collect());
    let cores: Vec<_> =
        health(&nodes[0])["nodes"].as_array().unwrap().iter().map(|node| node["cores"].clone()).collect();
    assert_eq!(cores, [1, 2, 1]);

    // The list alone lets nobody in later, nor one back that has lost its folder.
    plan.ports.push(free_ports(2));
    cert(&["node", "--node-id", "node3", "--host", "127.0.0.1"], &plan.certs());
    let refused = refusal(start(&plan, 3));
    assert!(refused.contains("no token was given") && refused.contains("distdb token create"), "{refused}");
    let work = Work::begin(&nodes, 0);
    nodes.remove(1).kill();
    work.goes_on();
    nodes.insert(1, started(start(&plan, 1)));
    nodes.remove(2).kill();
    plan.lose_data(2);
    let refused = refusal(start(&plan, 2));
    // The second one comes if its attempt to join times out, and it meets the others as a founder.
    let reasons = ["the cluster has a node \"node2\" already", "knows node \"node2\" with a different data directory"];
    assert!(reasons.iter().any(|reason| refused.contains(reason)), "{refused}");
    work.goes_on();
    work.end(&nodes, &mut Vec::new());
    stop_all(nodes);
}

#[test]
fn a_cluster_of_one_grows_until_it_can_do_without_the_first() {
    let plan = Plan::new();
    let first = format!("127.0.0.1:{}", plan.ports[0]);
    let flags = ["--join", &first, "--cores", "1"];
    started(starting(&plan, 0, "exec", &["--cores", "1"])).kill();
    let mut nodes = with_tables(vec![started(starting(&plan, 0, "exec", &flags))]);
    let (work, mut acknowledged) = (Work::begin(&nodes, 0), Vec::new());
    for number in 1..NODES {
        let token = distdb(&nodes[0], &["token", "create"]).unwrap();
        nodes.push(started(starting(&plan, number, "exec", &[&flags[..], &["--token", &token]].concat())));
    }
    let has_copies =
        |partition: &serde_json::Value| partition["replicas"].as_array().is_some_and(|all| all.len() == NODES);
    wait_until(&nodes[0], "copying", |_| partitions(&nodes[0]).iter().all(has_copies));
    wait_until(&nodes[0], "the last copy", is_at_rest);
    work.end(&nodes, &mut acknowledged);
    nodes.remove(0).kill();
    Work::begin(&nodes, 1).end(&nodes, &mut acknowledged);

    plan.lose_data(0);
    let refused = refusal(starting(&plan, 0, "exec", &flags));
    assert!(refused.contains("names no node but this one") && refused.contains("node replace node0"), "{refused}");
    distdb(&nodes[0], &["node", "replace", "node0"]).unwrap();
    let others = format!("127.0.0.1:{},127.0.0.1:{}", plan.ports[1], plan.ports[2]);
    nodes.push(started(starting(&plan, 0, "exec", &["--join", &others, "--cores", "1"])));
    Work::begin(&nodes, 2).end(&nodes, &mut acknowledged);
    stop_all(nodes);
}

#[test]
fn a_member_that_has_lost_its_directory_does_not_serve_alone() {
    let plan = Plan::new();
    let [own, other] = [0, 1].map(|number| format!("127.0.0.1:{}", plan.ports[number]));
    let (data, mark) = (plan.folder.path().join("data0"), plan.certs().join("node-node0.member"));
    for flags in [&[][..], &["--join", own.as_str()]] {
        started(starting(&plan, 0, "exec", flags)).kill();
    }
    // A directory in the way fails the write also for root.
    std::fs::remove_file(&mark).unwrap();
    std::fs::create_dir(mark.with_extension("member.new")).unwrap();
    started(starting(&plan, 0, "exec", &["--join", &own])).kill();
    assert!(refusal(starting(&plan, 0, "exec", &[])).contains("has no --join, and cannot create"));
    std::fs::remove_dir(mark.with_extension("member.new")).unwrap();
    started(starting(&plan, 0, "exec", &[])).kill();

    plan.lose_data(0);
    let twice = format!("{own},localhost:{}", plan.ports[0]);
    for flags in [&[][..], &["--join", own.as_str()], &["--join", twice.as_str()]] {
        let refused = refusal(starting(&plan, 0, "exec", flags));
        assert!(refused.contains("has no data") && !data.exists(), "{flags:?}: {refused}");
    }
    // A node whose --join names only others founds no cluster, even with an empty node that waits for it.
    let both = format!("{own},{other}");
    let http = crate::harness::free_port().to_string();
    let waiting = starting(&plan, 1, "exec", &["--join", &both, "--http-port", &http]);
    let refused = refusal(starting(&plan, 0, "exec", &["--join", &other]));
    crate::backup::done(&["stop", "--http-port", &http]);
    refusal(waiting);
    assert!(refused.contains("no node of --join has admitted this one"), "{refused}");
    // That start has left a label, which does not pass for data.
    assert!(refusal(starting(&plan, 0, "exec", &["--join", &own])).contains("names no node but this one"));

    plan.lose_data(0);
    std::fs::remove_file(&mark).unwrap();
    started(starting(&plan, 0, "exec", &[]));
}

#[test]
fn a_list_that_cannot_work_is_refused() {
    let plan = Plan::new();
    let refused = refusal(starting(&plan, 0, "exec", &["--join", "192.0.2.1:5000"]));
    assert!(refused.contains("listens on 127.0.0.1, where a node at 192.0.2.1:5000 cannot reach it"), "{refused}");
    let own = format!("127.0.0.1:{}", plan.ports[0]);
    let refused = refusal(starting(&plan, 0, "exec", &["--join", &own, "--token", "any"]));
    assert!(refused.contains("--join names no node but this one"), "{refused}");
}

fn ip(words: &str) {
    let output = Command::new("ip").args(words.split(' ')).output().expect("ip");
    assert!(output.status.success(), "ip {words}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn nodes_on_hosts_of_their_own_do_without_one_whose_cable_is_pulled() {
    in_own_network("founding::nodes_on_hosts_of_their_own_do_without_one_whose_cable_is_pulled", on_hosts);
}

/// Each node has a network of its own, with a cable of the usual packet size to a switch in this one.
fn on_hosts() {
    let plan = Plan { ports: vec![5000; NODES], ..Plan::new() };
    let host = |number: usize| format!("10.0.0.{}", number + 1);
    std::fs::remove_dir_all(plan.certs()).expect("those for loopback");
    cert(&["init"], &plan.certs());
    ip("link add switch up type bridge");
    ip("address add 10.0.0.100/24 dev switch");
    for number in 0..NODES {
        cert(&["node", "--node-id", &format!("node{number}"), "--host", &host(number)], &plan.certs());
        ip(&format!("netns add host{number}"));
        ip(&format!("link add cable{number} master switch up type veth peer name eth0 netns host{number}"));
        ip(&format!("-n host{number} address add {}/24 dev eth0", host(number)));
        ["lo", "eth0"].iter().for_each(|link| ip(&format!("-n host{number} link set {link} up")));
    }
    let sockets = plan.folder.path().display().to_string();
    let start = |number| {
        // A machine's own name may stand for loopback there.
        let name = |other| if other == number { "localhost".into() } else { host(other) };
        let all = (0..NODES).map(|other| format!("{}:5000", name(other))).collect::<Vec<_>>().join(",");
        let flags = ["--host", &host(number), "--join", &all, "--socket-dir", &sockets];
        starting(&plan, number, &format!("exec ip netns exec host{number}"), &flags)
    };
    let first: Vec<_> = (0..NODES).map(start).collect();
    let nodes = with_tables(first.into_iter().map(started).collect());
    let mut acknowledged = Vec::new();
    for (victim, node) in nodes.iter().enumerate() {
        for port in [node.pg_port, node.http_port] {
            let stranger = TcpStream::connect((host(victim).parse::<IpAddr>().unwrap(), port));
            assert_eq!(
                stranger.unwrap_err().kind(),
                std::io::ErrorKind::ConnectionRefused,
                "clients have no credentials"
            );
        }
        // Larger than any datagram that the cable takes.
        let long =
            format!("INSERT INTO kept VALUES ({victim}, 2 * {victim}, repeat('x', 1000000)) ON CONFLICT DO NOTHING");
        ask(&mut node.connect(), |client| client.batch_execute(&long));
        acknowledged.push(victim as i64);
        let work = Work::begin(&nodes, victim);
        for state in ["down", "up"] {
            ip(&format!("link set cable{victim} {state}"));
            work.goes_on();
        }
        work.end(&nodes, &mut acknowledged);
    }
    stop_all(nodes);
}
