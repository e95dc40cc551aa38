//! The driver and the router against real processes: one node, and three.

use crate::{
    api::Api,
    cluster::{NODES, PATIENCE, Plan, cert},
    driver_batches,
    harness::{Folder, Node, free_port, free_ports, signal},
    key_value::state,
    partitions::eventually,
};
use bytes::Bytes;
use distdb::{
    Error, LockStrategy, Result, TransactionOptions,
    base::{
        ids::{NodeId, ShardId},
        join::join_all,
    },
    client::{Consistency, CrdtOp, CrdtValue, Driver, DriverOptions, Key, KvClient},
    config::certificates,
    env::glommio::block_on,
    error::Effect,
    observe::metrics::Registry,
    transport::{self, Class, PeerAddress, Role, Transport, kv},
};
use prost::Message;
use serde_json::json;
use std::{
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

pub fn text(value: Result<Option<Vec<u8>>>) -> String {
    value.unwrap().map_or("none".into(), |value| String::from_utf8(value).unwrap())
}

pub fn names(keys: Result<Vec<Key>>) -> Vec<String> {
    keys.unwrap().iter().map(Key::to_string).collect()
}

#[track_caller]
pub fn connect(port: u16, certs: &Path) -> Driver {
    Driver::connect(DriverOptions::load(&format!("localhost:{port}"), certs, "app").unwrap()).unwrap()
}

fn create_namespaces(node: &Node) {
    for definition in [
        json!({ "name": "docs", "index_fields": ["color"], "partitioning": "range", "bounds": ["g", "p"] }),
        json!({ "name": "lww", "replication": "multi", "partitions": 6 }),
        json!({ "name": "carts", "replication": "multi", "conflict": "vector", "partitions": 2 }),
        json!({ "name": "counts", "replication": "multi", "value_type": "pncounter", "partitions": 2 }),
        json!({ "name": "tags", "replication": "multi", "value_type": "orset", "partitions": 2 }),
    ] {
        let (status, answer) = Api::new(node.http_port).call("POST", "/namespaces", definition);
        assert_eq!(status, 201, "{answer}");
    }
}

/// Every call, on keys that begin with `prefix`.
fn check_calls(driver: &Driver, prefix: &str) {
    let client = driver.client(prefix);
    check_records(&client, prefix);
    driver_batches::check_calls(&client, prefix);
    check_transactions(&client, prefix);
    check_sql(&client, prefix);
    crate::table_rows::check_driver(&client, prefix);
    check_siblings(driver, prefix);
    let (counts, tags) = (client.namespace("counts"), client.namespace("tags"));
    counts.apply_crdt(prefix, 5).unwrap();
    assert_eq!(counts.apply_crdt(prefix, -2).unwrap().crdt, Some(CrdtValue::Counter(3)));
    for op in [CrdtOp::Add("a".into()), CrdtOp::Add("b".into()), CrdtOp::Remove("a".into())] {
        tags.apply_crdt(prefix, op).unwrap();
    }
    assert_eq!([text(counts.get(prefix)), text(tags.get(prefix))], ["3", r#"["b"]"#]);
    assert_eq!([state(counts.put(prefix, "1")), state(client.apply_crdt(prefix, 1))], ["0A000"; 2]);

    // Many calls in flight, of one user, whose token must cover them all.
    let lww =
        driver.async_client(prefix).namespace("lww").with_consistency(Consistency::One).with_load_balance_reads(true);
    let keys: Vec<String> = (0..200).map(|number| format!("{prefix}{number}")).collect();
    let receipts =
        futures_lite::future::block_on(join_all(keys.iter().map(|key| Box::pin(lww.put(key, key))).collect()));
    assert!(receipts.into_iter().all(|receipt| receipt.unwrap().op_id.is_some()));
    let values = futures_lite::future::block_on(join_all(keys.iter().map(|key| Box::pin(lww.get(key))).collect()));
    assert_eq!(Vec::from_iter(values.into_iter().map(text)), keys);
}

fn check_records(client: &KvClient, prefix: &str) {
    let (binary, long) = ([prefix.as_bytes(), &[0, 255]].concat(), vec![7; 1 << 20]);
    client.put(&binary, &long).unwrap();
    assert!(client.get(&binary).unwrap() == Some(long));
    client.delete(&binary).unwrap();
    assert_eq!(text(client.get(&binary)), "none");
    let docs = client.namespace("docs");
    for (clustering_key, color) in [("1", prefix), ("2", "blue"), ("3|", prefix)] {
        docs.put((prefix, clustering_key), json!({ "color": color }).to_string()).unwrap();
    }
    let range = docs.get_range(prefix, "1", "2").unwrap();
    assert_eq!(Vec::from_iter(range.iter().map(|record| &record.key.clustering_key[..])), [b"1", b"2"]);
    assert_eq!(names(docs.secondary_query("color", prefix)), [format!("{prefix}|1"), format!("{prefix}|3\\|")]);
    let refused = [
        state(docs.secondary_query("size", "1")),
        state(docs.put(prefix, [255])),
        state(docs.put(vec![b'k'; 20_000], "v")),
        state(docs.with_quorums(1, 1).get(prefix)),
        state(client.namespace("lww").with_quorums(99, 1).put(prefix, "v")),
        state(client.namespace("missing").get(prefix)),
        state(client.resume_session("nonsense")),
    ];
    assert_eq!(refused, ["42704", "22021", "54000", "22023", "22023", "42P01", "22023"]);
}

fn check_transactions(client: &KvClient, prefix: &str) {
    let (first, second) = (client.begin_transaction().unwrap(), client.begin_transaction().unwrap());
    for transaction in [&first, &second] {
        assert_eq!(text(transaction.get(prefix)), "none");
        transaction.put(prefix, "taken").unwrap();
        transaction.namespace("docs").put(prefix, "{}").unwrap();
    }
    assert_eq!([text(first.get(prefix)), text(client.get(prefix))], ["taken", "none"]);
    assert_eq!([state(first.namespace("lww").put(prefix, "v")), state(first.execute("SELECT 1", &[]))], ["0A000"; 2]);
    assert_eq!([state(first.commit()), state(second.commit())], ["ok", "40001"]);
    assert_eq!([text(client.get(prefix)), text(client.namespace("docs").get(prefix))], ["taken", "{}"]);

    let holder = client.begin_transaction().unwrap();
    assert_eq!(text(holder.get_for_update(prefix)), "taken");
    holder.delete(prefix).unwrap();
    let two_phase = TransactionOptions::default().with_lock_strategy(LockStrategy::TwoPhase);
    let impatient = client.begin_transaction_with(two_phase.with_lock_timeout(Duration::from_millis(20))).unwrap();
    assert_eq!(state(impatient.get(prefix)), "55P03");
    impatient.abort().unwrap();
    // Without the abort that the drop sends, the lock would outlast this wait.
    drop(holder);
    let patient = client.begin_transaction_with(two_phase.with_lock_timeout(Duration::from_secs(25))).unwrap();
    assert_eq!(text(patient.get(prefix)), "taken");
    patient.commit().unwrap();
}

fn check_sql(client: &KvClient, table: &str) {
    client.execute_ddl(&format!("CREATE TABLE {table} (id INT PRIMARY KEY, name STRING)")).unwrap();
    let insert = format!("INSERT INTO {table} VALUES ($1, $2), (2, $3)");
    assert_eq!(client.execute(&insert, &[Some("1"), Some("O'Neil"), None]).unwrap().tag, "INSERT 0 2");
    let refused = [
        state(client.execute(&insert, &[Some("1"), None, None])),
        state(client.execute(&insert, &[Some("x"), None, None])),
        state(client.execute(&insert, &[Some("3")])),
        state(client.execute(&format!("BEGIN; DELETE FROM {table}"), &[])),
    ];
    assert_eq!(refused, ["23505", "22P02", "22023", "25000"]);
    let result = client.execute(&format!("SELECT * FROM {table} ORDER BY id"), &[]).unwrap();
    assert_eq!(json!([result.columns, result.rows]), json!([["id", "name"], [["1", "O'Neil"], ["2", null]]]));
}

/// A write replaces what its user has seen, and nothing else.
fn check_siblings(driver: &Driver, key: &str) {
    let [ann, bob, observer] = ["ann", "bob", "observer"].map(|user| driver.client(user).namespace("carts"));
    let versions = |client: &KvClient| {
        let record = client.get_record(key).unwrap().unwrap();
        let mut values = Vec::from_iter(record.versions.into_iter().map(|it| String::from_utf8(it.value).unwrap()));
        values.sort();
        values
    };
    ann.put(key, "a1").unwrap();
    ann.put(key, "a2").unwrap();
    assert_eq!(versions(&observer), ["a2"]);
    bob.put(key, "b1").unwrap();
    assert_eq!(text(ann.get(key)), "b1");
    ann.put(key, "a3").unwrap();
    assert_eq!(versions(&observer), ["a3", "b1"]);
    bob.put(key, "b2").unwrap();
    assert!(versions(&bob).contains(&"a3".to_owned()), "Bob had not seen it");
    bob.put(key, "merged").unwrap();
    assert_eq!(versions(&observer), ["merged"]);
    bob.delete(key).unwrap();
    assert_eq!(text(observer.get(key)), "none");
}

/// `distdb router` as a child process.
pub struct Router(Child, pub u16);

impl Router {
    pub fn start(node_port: u16, certs: &Path) -> Router {
        let port = free_port();
        let mut command = Router::command(node_port, certs);
        let mut child = command.args(["--port", &port.to_string()]).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map_while(|line| line.ok());
        let router = Router(child, port);
        assert!(lines.any(|line| line.contains("routing:")), "the router did not start");
        thread::spawn(move || lines.count());
        router
    }

    fn command(node_port: u16, certs: &Path) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
        command.args(["router", "--nodes", &format!("127.0.0.1:{node_port}"), "--certs-dir"]).arg(certs);
        command
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn make_client_certificates(certs: &Path) {
    cert(&["client", "--name", "app"], certs);
    cert(&["client", "--name", "router", "--host", "127.0.0.1"], certs);
}

/// Sends bodies with the certificate `app`, claiming to be the first node of the cluster.
pub fn send_raw(port: u16, certs: &Path, bodies: Vec<(Class, Vec<u8>)>) -> Vec<Result<kv::Response>> {
    send_raw_within(PATIENCE, port, certs, bodies)
}

/// The same with a timeout for each.
pub fn send_raw_within(
    timeout: Duration,
    port: u16,
    certs: &Path,
    bodies: Vec<(Class, Vec<u8>)>,
) -> Vec<Result<kv::Response>> {
    let credentials = Some(certificates::load_client(certs, "app").unwrap());
    block_on(move |env| async move {
        let (own, metrics) = (SocketAddr::from(([127, 0, 0, 1], 0)), Registry::new().shard(0));
        let options = transport::Options::new((NodeId(1), "node0"), ShardId(0), "distdb", own, metrics);
        let options = transport::Options { role: Role::Client, credentials, ..options };
        let transport = Transport::open_without_peers(env, options).await.unwrap();
        transport.set_peer(
            NodeId(2),
            PeerAddress { name: "127.0.0.1".into(), cores: vec![SocketAddr::new(own.ip(), port)] },
        );
        let mut answers = Vec::new();
        for (class, body) in bodies {
            let answer = transport.call(NodeId(2), ShardId(0), class, Bytes::from(body), timeout).await;
            answers.push(answer.map(|answer| kv::Response::decode(answer).unwrap()));
        }
        let fragment = transport.stream(NodeId(2), ShardId(0), Class::Fragments, Bytes::new(), PATIENCE).await;
        assert_eq!(state(fragment.unwrap().next().await), "42501");
        transport.close().await;
        answers
    })
}

/// Whatever a client's connection claims, and on every stream, its bytes are taken as the key-value protocol only.
fn check_that_a_client_is_no_node(port: u16, certs: &Path) {
    use distdb::rpc::{Request, calls, codec};
    let mut between_nodes = distdb::catalog::CLUSTER_SYSTEM_TABLET.0.to_le_bytes().to_vec();
    codec::encode(&Request::of(calls::ReadBarrier), None, &mut between_nodes).unwrap();
    let answers = send_raw(port, certs, Class::ALL.map(|class| (class, between_nodes.clone())).into());
    assert_eq!(Vec::from_iter(answers.into_iter().map(state)), ["08P01"; 5]);

    let request = |call, tx_id: &str| kv::Request { call, tx_id: tx_id.into(), ..kv::Request::default() };
    let get = kv::GetRequest { key: Some(kv::Key::default()) };
    let requests = [
        request(Some(kv::Call::Ping(kv::Empty {})), ""),
        request(None, ""),
        request(Some(kv::Call::Get(kv::GetRequest::default())), ""),
        request(Some(kv::Call::GetForUpdate(get.clone())), ""),
        request(Some(kv::Call::Get(get)), "1-2"),
        request(Some(kv::Call::ScanRange(kv::RangeRequest::default())), ""),
    ];
    let answers = send_raw(port, certs, requests.map(|request| (Class::Operations, request.encode_to_vec())).into());
    assert_eq!(Vec::from_iter(answers.into_iter().map(state)), ["ok", "0A000", "22023", "22023", "42704", "22023"]);
}

/// Valid requests with each byte changed in turn get an answer, and never an internal error.
fn check_damaged_requests(port: u16, certs: &Path) {
    let mut bodies = Vec::new();
    for file in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tools/fuzz/seeds/kv")).unwrap() {
        let seed = std::fs::read(file.unwrap().path()).unwrap();
        for (at, bit) in (0..seed.len()).flat_map(|at| [1, 8, 128].map(|bit| (at, bit))) {
            bodies.push((Class::Operations, [&seed[..at], &[seed[at] ^ bit], &seed[at + 1..]].concat()));
        }
    }
    let states = std::collections::BTreeSet::from_iter(send_raw(port, certs, bodies).into_iter().map(state));
    assert!(
        states.contains("ok") && states.contains("08P01") && !states.iter().any(|it| it.starts_with("XX")),
        "{states:?}"
    );
}

/// A router's certificate is good for its host, but names no node: not as a node's own files, and not to a node that dials it.
fn check_that_a_router_is_no_node(router_port: u16, certs: &Path) {
    for ending in ["crt", "key"] {
        std::fs::copy(certs.join(format!("client-router.{ending}")), certs.join(format!("node-router.{ending}")))
            .unwrap();
    }
    assert!(certificates::load(certs, "router").unwrap_err().message().contains("not for node"));
    assert_eq!(state(certificates::create_client(certs, "other", &["node-node0.distdb.distdb".into()], 1)), "22023");
    let credentials = Some(certificates::load(certs, "node0").unwrap().0);
    let refusal = block_on(move |env| async move {
        let (own, metrics) = (SocketAddr::from(([127, 0, 0, 1], 0)), Registry::new().shard(0));
        let options = transport::Options::new((transport::ANYBODY, "node0"), ShardId(0), "distdb", own, metrics);
        let transport =
            Transport::open_without_peers(env, transport::Options { credentials, ..options }).await.unwrap();
        let cores = vec![SocketAddr::new(own.ip(), router_port)];
        transport.set_peer(transport::ANYBODY, PeerAddress { name: "127.0.0.1".into(), cores });
        let answer = transport.call(transport::ANYBODY, ShardId(0), Class::Operations, Bytes::new(), PATIENCE).await;
        transport.close().await;
        answer.unwrap_err()
    });
    assert!(refusal.message().contains("serves clients only"), "{refusal}");
}

/// A node with two cores that serves drivers at `port`, and the directory of its certificates.
pub fn start_single(folder: &Folder, port: u16) -> (Node, PathBuf) {
    let certs = folder.path().join("certs");
    cert(&["init"], &certs);
    cert(&["node", "--node-id", "node0", "--host", "127.0.0.1"], &certs);
    make_client_certificates(&certs);
    let flags =
        ["--node-id", "node0", "--cores", "2", "--port", &port.to_string(), "--certs-dir", certs.to_str().unwrap()];
    (folder.start_with(&flags).unwrap(), certs)
}

#[test]
fn a_driver_and_a_router_serve_a_single_node() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    create_namespaces(&node);
    check_calls(&connect(port, &certs), "direct");
    let mut router = Router::start(port, &certs);
    check_calls(&connect(router.1, &certs), "routed");
    check_that_a_client_is_no_node(port, &certs);
    check_that_a_router_is_no_node(router.1, &certs);
    check_damaged_requests(router.1, &certs);

    let without_host = Router::command(port, &certs).args(["--name", "app"]).output().unwrap();
    assert!(String::from_utf8_lossy(&without_host.stderr).contains("distdb cert client --host 127.0.0.1"));
    // It trusts the node, but its own certificate is of another authority.
    let other = folder.path().join("other");
    cert(&["init"], &other);
    make_client_certificates(&other);
    let mut stranger = DriverOptions::load(&format!("127.0.0.1:{port}"), &other, "app").unwrap();
    stranger.credentials.authority.extend(std::fs::read(certs.join("ca.crt")).unwrap());
    stranger.timeout = Duration::from_secs(1);
    assert_eq!(state(Driver::connect(stranger)), "08006");
    signal("-TERM", router.0.id());
    assert!(router.0.wait().unwrap().success());
}

/// The driver computes the partition that the nodes do, and only the node that leads it takes a call without forwarding.
fn check_routing(driver: &Driver, node: &Node) {
    for (namespace, key) in
        ["records", "docs", "lww"].into_iter().flat_map(|it| ["a", "g", "kiwi", "z"].map(|key| (it, key)))
    {
        let (_, located) = Api::new(node.http_port).get(&format!("/cluster/locate?namespace={namespace}&key={key}"));
        assert_eq!(
            driver.namespace(namespace).get_partition_id((key, "1")).unwrap(),
            located["pid"],
            "{namespace} {key}"
        );
    }
    let through = |number: usize, forwarding| driver.client("").through_node(&format!("node{number}"), forwarding);
    eventually("one node owns a key", || {
        let mut states = Vec::from_iter((0..NODES).map(|number| state(through(number, false).put("owned", "v"))));
        states.sort();
        states == ["55000", "55000", "ok"]
    });
    assert!((0..NODES).all(|number| text(through(number, true).get("owned")) == "v"));
    assert_eq!(state(through(9, true).get("owned")), "42704");

    let docs = driver.namespace("docs");
    docs.put("", "kiwi", "{}").unwrap();
    let split = "/cluster/actions/split_partition?namespace=docs&pid=1&split_key=j&wait=true";
    assert_eq!(Api::new(node.http_port).call("POST", split, json!({})).0, 200);
    eventually("the driver learns of the split", || {
        assert_eq!(text(docs.get("", "kiwi")), "{}");
        docs.get_partition_id("kiwi").unwrap() == 2
    });
}

/// With W = R = 1, a paused replica is outdated: a stranger sees that, and neither the writer nor an earlier reader does.
fn check_sessions(driver: &Driver, nodes: &[Node]) {
    let lww = |user: &str| driver.client(user).namespace("lww").with_consistency(Consistency::One);
    let pause = |paused: bool| {
        let (status, _) =
            Api::new(nodes[2].http_port).call("POST", "/nodes/node2/replication", json!({ "paused": paused }));
        assert_eq!(status, 200);
    };
    lww("writer").with_consistency(Consistency::All).put("news", "old").unwrap();
    pause(true);
    lww("writer").through_node("node0", true).put("news", "new").unwrap();
    assert_eq!(text(lww("reader").through_node("node0", true).get("news")), "new");
    assert_eq!(text(lww("stranger").through_node("node2", true).get("news")), "old");
    let spread = (0..60).map(|number| text(lww(&format!("guest{number}")).with_load_balance_reads(true).get("news")));
    assert_eq!(Vec::from_iter(std::collections::BTreeSet::from_iter(spread)), ["new", "old"]);
    lww("elsewhere").resume_session(&lww("writer").session_token()).unwrap();
    for user in ["reader", "writer", "elsewhere"] {
        assert!((0..10).all(|_| text(lww(user).with_load_balance_reads(true).get("news")) == "new"), "{user}");
    }
    pause(false);
}

/// Increments go on while a node dies. None is repeated, so the counter is between the acknowledged ones and all that may count.
fn check_node_failure(driver: &Driver, node: Node) {
    let (counts, keys) = (driver.client("counter").namespace("counts"), ["a", "b", "c", "d", "e", "f"]);
    let (mut acknowledged, mut unknown, mut node) = (0, 0, Some(node));
    while acknowledged < 60 {
        if acknowledged >= 20 {
            node.take().into_iter().for_each(Node::kill);
        }
        let calls = keys.map(|key| Box::pin(counts.as_async().apply_crdt(key, 1)));
        for outcome in futures_lite::future::block_on(join_all(calls.into())) {
            match outcome.as_ref().map_err(Error::effect) {
                Ok(_) => acknowledged += 1,
                Err(Effect::Unknown) => unknown += 1,
                Err(Effect::NotDone) => panic!("the driver has not tried another node: {outcome:?}"),
            }
        }
        assert!(unknown < 60, "the driver keeps asking the dead node");
    }
    let sum: i64 = keys.iter().map(|key| text(counts.get(key)).parse::<i64>().unwrap()).sum();
    assert!((acknowledged..=acknowledged + unknown).contains(&sum), "{acknowledged} + {unknown}? = {sum}");
    // The dead node has led some of these partitions.
    for number in 0..200 {
        assert_eq!(text(driver.get("", format!("absent{number}"))), "none");
    }
}

#[test]
fn a_driver_and_a_router_serve_a_cluster() {
    let plan = Plan::new();
    make_client_certificates(&plan.certs());
    let starting = Vec::from_iter((0..NODES).map(|number| plan.start(number)));
    let mut nodes = Vec::from_iter(starting.into_iter().map(|node| node.join().unwrap()));
    create_namespaces(&nodes[0]);
    let (driver, router) = (connect(plan.ports[0], &plan.certs()), Router::start(plan.ports[0], &plan.certs()));
    let routed = connect(router.1, &plan.certs());
    assert_eq!(routed.client("").ping().unwrap(), ["node0", "node1", "node2"]);
    check_calls(&driver, "direct");
    check_calls(&routed, "routed");
    check_that_a_client_is_no_node(plan.ports[1], &plan.certs());
    check_routing(&driver, &nodes[0]);
    driver_batches::check_that_a_cluster_takes_batches(&routed.client(""), router.1, &plan.certs());
    assert_eq!(routed.namespace("docs").update_partition_map().unwrap().len(), 4);
    check_sessions(&driver, &nodes);
    // It is the only contact of both.
    crate::table_rows::check_triggers_fire_once(&routed.client("rows"), || {
        check_node_failure(&driver, nodes.remove(0))
    });
    assert_eq!(text(routed.get("", "owned")), "v");
}
