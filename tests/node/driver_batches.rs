//! The driver's batches: what they save, that their items are independent, and their bounds.

use crate::{
    api::Api,
    driver::{Router, connect, send_raw, send_raw_within, start_single, text},
    harness::{Folder, Node, free_ports},
    key_value::state,
    partitions::eventually,
};
use distdb::{
    Result,
    base::{join::join_all, session::SessionToken, time::Timestamp},
    client::KvClient,
    error::Effect,
    transport::{
        Class,
        kv::{self, BatchItem, Call},
    },
};
use futures_lite::future::{block_on, poll_once};
use prost::Message;
use std::{cell::Cell, collections::BTreeSet, path::Path, pin::pin, time::Duration};

const IN_FLIGHT: usize = 128;

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix} batch {number}")).collect()
}

fn states<T>(results: Vec<Result<T>>) -> Vec<String> {
    results.into_iter().map(state).collect()
}

fn texts(values: Vec<Result<Option<Vec<u8>>>>) -> Vec<String> {
    values.into_iter().map(text).collect()
}

fn sendable<F: Future + Send>(future: F) -> F {
    future
}

/// The batch calls, on keys that begin with `prefix`. Writes to `docs`, and gets of `lww`, travel one by one.
pub fn check_calls(client: &KvClient, prefix: &str) {
    for (namespace, count) in [("records", 600), ("docs", 4), ("lww", 4)] {
        let (client, keys) = (client.as_async().namespace(namespace), keys(prefix, count));
        let records = Vec::from_iter(keys.iter().zip(&keys));
        assert_eq!(states(block_on(sendable(client.put_many(records)))), vec!["ok"; count]);
        assert_eq!(texts(block_on(sendable(client.get_many(&keys)))), keys);
        assert_eq!(states(block_on(sendable(client.delete_many(&keys[1..3])))), ["ok"; 2]);
        assert_eq!(texts(block_on(client.get_many(&keys[..3]))), [keys[0].as_str(), "none", "none"]);
    }
    let (keys, too_long) = (keys(prefix, 40), "k".repeat(20_000));
    assert_eq!(states(client.put_many([(&keys[0], ""), (&too_long, ""), (&keys[1], "")])), ["ok", "54000", "ok"]);
    assert_eq!(states(client.get_many([&too_long, &keys[0]])), ["54000", "ok"]);
    assert_eq!(text(client.get(&keys[0])), "", "an empty value is no deletion");

    let receipts = client.put_many(keys.iter().map(|value| (&keys[0], value)));
    let by_time = BTreeSet::from_iter(receipts.into_iter().map(|receipt| receipt.unwrap().timestamp).zip(&keys));
    assert_eq!(BTreeSet::from_iter(by_time.iter().map(|(time, _)| time)).len(), keys.len());
    let (last, record) = (by_time.last().unwrap(), client.get_record(&keys[0]).unwrap().unwrap());
    assert_eq!((record.timestamp, &record.value[..]), (last.0, last.1.as_bytes()));

    // More bytes than a request takes, and than a response does.
    let long = vec![7; 40 << 10];
    assert_eq!(states(client.put_many([(&keys[0], &long); 12])), ["ok"; 12]);
    assert!(client.get_many([&keys[0]; 40]).into_iter().all(|value| value.unwrap().as_ref() == Some(&long)));
    check_locked_key(client, &keys);
}

/// The write of a locked key waits, and the others of its batch end meanwhile.
fn check_locked_key(client: &KvClient, keys: &[String]) {
    let holder = client.begin_transaction().unwrap();
    holder.get_for_update(&keys[20]).unwrap();
    let mut puts = Vec::from_iter(keys.iter().map(|key| Box::pin(client.as_async().put(key, "later"))));
    let mut ended = Vec::from_iter(puts.iter_mut().map(|put| block_on(poll_once(put))));
    let mut locked = puts.remove(20);
    assert!(ended.remove(20).is_none());
    for (put, ended) in puts.into_iter().zip(ended) {
        ended.unwrap_or_else(|| block_on(put)).unwrap();
    }
    assert!(block_on(poll_once(&mut locked)).is_none());
    assert_eq!(states(holder.put_many([(&keys[20], "first")])), ["ok"]);
    holder.commit().unwrap();
    block_on(locked).unwrap();
    assert_eq!(texts(client.get_many(keys)), vec!["later"; keys.len()]);
}

/// The frames that a node has received, and those that it has sent: one for each request.
fn frames(node: &Node) -> u64 {
    let (text, names) = (node.http("GET", "/metrics").1, ["transport_received_frames", "transport_received_requests"]);
    let lines = text.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

/// Frames in both directions per operation. The node stands still until all operations are in flight.
fn frames_per_operation<T, F: Future<Output = Result<T>>>(node: &Node, calls: impl Iterator<Item = F>) -> f64 {
    let (before, mut all) = (frames(node), pin!(join_all(calls.map(Box::pin).collect())));
    node.signal("-STOP");
    let ended = block_on(poll_once(&mut all));
    node.signal("-CONT");
    assert_eq!(states(ended.unwrap_or_else(|| block_on(all))), ["ok"; IN_FLIGHT]);
    (frames(node) - before) as f64 / IN_FLIGHT as f64
}

/// The same under steady load: each caller sends its next operation when the last one is answered.
fn frames_in_closed_loop<T>(node: &Node, keys: &[String], rounds: usize, call: impl AsyncFn(&str) -> Result<T>) -> f64 {
    let (before, call, next) = (frames(node), &call, &Cell::new(0));
    let callers = keys.iter().map(|_| {
        Box::pin(async move {
            while next.get() < rounds * keys.len() {
                call(&keys[next.replace(next.get() + 1) % keys.len()]).await.unwrap();
            }
        })
    });
    block_on(join_all(callers.collect()));
    (frames(node) - before) as f64 / next.get() as f64
}

#[test]
fn a_steady_load_shares_frames() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    let (client, keys) = (connect(port, &certs).async_client(""), keys("", IN_FLIGHT));
    block_on(client.get_many(&keys));
    let puts = frames_in_closed_loop(&node, &keys, 30, async |key| client.put(key, key).await);
    let gets = frames_in_closed_loop(&node, &keys, 30, async |key| client.get(key).await);
    println!("frames per put and get: {puts}, {gets}");
    assert!(puts <= 0.2 && gets <= 0.2);
    // The control: these are never batched.
    assert!(frames_in_closed_loop(&node, &keys, 2, async |key| client.get_record(key).await) >= 2.0);
}

#[test]
fn operations_in_flight_share_frames() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    let (router, keys) = (Router::start(port, &certs), keys("", IN_FLIGHT));
    for port in [port, router.1] {
        let client = connect(port, &certs).async_client("");
        // Fetches the map, and connects to both cores.
        block_on(client.get_many(&keys));
        let puts = frames_per_operation(&node, keys.iter().map(|key| client.put(key, key)));
        let gets = frames_per_operation(&node, keys.iter().map(|key| client.get(key)));
        println!("frames per put and get: {puts}, {gets}");
        assert!(puts <= 0.2 && gets <= 0.2);
        // The control: these are never batched.
        assert!(frames_per_operation(&node, keys.iter().map(|key| client.get_record(key))) >= 2.0);
    }
}

#[test]
fn last_write_wins_writes_share_frames_and_keep_their_own_results() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    let definition = serde_json::json!({ "name": "lww", "replication": "multi", "index_fields": ["color"] });
    assert_eq!(Api::new(node.http_port).call("POST", "/namespaces", definition).0, 201);
    let (router, keys) = (Router::start(port, &certs), keys("", IN_FLIGHT));
    for port in [port, router.1] {
        let client = connect(port, &certs).async_client("").namespace("lww").with_quorums(1, 1);
        block_on(client.delete_many(&keys));
        let users = Vec::from_iter(keys.iter().map(|key| (client.user(key), key)));
        assert!(frames_per_operation(&node, users.iter().map(|(user, key)| user.put(*key, "{}"))) <= 0.5);

        // The replica refuses the operation with this value, whose index entry is too long.
        let too_long = format!(r#"{{"color": "{}"}}"#, "x".repeat(30_000));
        let value = |key: &String| if *key == keys[100] { too_long.as_str() } else { "{}" };
        let puts = users.iter().map(|(user, key)| Box::pin(user.put(*key, value(key))));
        for ((user, key), receipt) in users.iter().zip(block_on(join_all(puts.collect()))) {
            if **key == keys[100] {
                assert_eq!(state(receipt), "54000");
                continue;
            }
            let (receipt, token) = (receipt.unwrap(), user.session_token().parse::<SessionToken>().unwrap());
            assert!(receipt.op_id.is_some() && receipt.acks == 1 && token.clock().0 >= receipt.timestamp);
            assert_eq!(block_on(user.get_record(*key)).unwrap().unwrap().timestamp, receipt.timestamp);
        }

        let (mut ahead, now) = (SessionToken::default(), Timestamp(block_on(client.delete("k")).unwrap().timestamp));
        ahead.observe(Timestamp::from_millis(now.millis() + 10_000));
        client.resume_session(&ahead.to_string()).unwrap();
        assert!(block_on(client.put("k", "{}")).unwrap().timestamp > ahead.clock().0);

        // A driver that sends no clock would not read the tokens.
        let older = kv::Request { namespace: "lww".into(), ..request(Call::WriteBatch, &[item("k", None)]) };
        assert_eq!(states(send_raw(port, &certs, vec![body(older)])), ["0A000"]);
    }
}

/// A call is first polled with one waker and then awaited with another, or dropped. More wait than all batches hold.
#[test]
fn callers_that_wait_for_room_or_leave_delay_no_others() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    let (client, keys) = (connect(port, &certs).async_client(""), keys("", 50));
    assert_eq!(states(block_on(client.put_many(keys.iter().zip(&keys)))), ["ok"; 50]);
    let mut gets = Vec::from_iter(keys.iter().cycle().take(5000).map(|key| (key, Box::pin(client.get(key)))));
    node.signal("-STOP");
    let ended = Vec::from_iter(gets.iter_mut().map(|(_, get)| block_on(poll_once(get))));
    node.signal("-CONT");
    for ((key, get), ended) in gets.into_iter().zip(ended).rev().step_by(3) {
        assert_eq!(text(ended.unwrap_or_else(|| block_on(get))), *key);
    }
}

fn item(key: &str, value: Option<Vec<u8>>) -> BatchItem {
    BatchItem { partition_key: key.to_owned().into(), value: value.map(Into::into), ..BatchItem::default() }
}

fn request(call: fn(kv::BatchRequest) -> Call, items: &[BatchItem]) -> kv::Request {
    let items = items.iter().flat_map(BatchItem::encode_length_delimited_to_vec).collect();
    kv::Request { call: Some(call(kv::BatchRequest { items })), ..kv::Request::default() }
}

fn body(request: kv::Request) -> (Class, Vec<u8>) {
    (Class::Operations, request.encode_to_vec())
}

fn items_done(response: Result<kv::Response>) -> usize {
    let Some(kv::Outcome::Batch(batch)) = response.unwrap().result else { panic!("no results of a batch") };
    batch.results.iter().filter(|result| result.effect.is_some()).count()
}

/// The leaders do all items, so a driver needs no single calls. `routed` is a client of the router.
pub fn check_that_a_cluster_takes_batches(routed: &KvClient, router_port: u16, certs: &Path) {
    let keys = keys("raw", 30);
    let items = Vec::from_iter(keys.iter().map(|key| item(key, None)));
    let bodies = [request(Call::WriteBatch, &items), request(Call::GetBatch, &items)].map(body);
    eventually("the leaders do all items", || {
        // Corrects the leaders that the router has cached.
        routed.get_many(&keys);
        send_raw(router_port, certs, bodies.to_vec()).into_iter().all(|response| items_done(response) == keys.len())
    });
}

#[test]
fn batches_are_bounded_in_both_directions() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (_node, certs) = start_single(&folder, port);
    let (router, get) = (Router::start(port, &certs), || vec![item("k", None)]);
    let refused = [
        (request(Call::GetBatch, &[]), "22023"),
        (request(Call::GetBatch, &vec![item("k", None); 129]), "54000"),
        (request(Call::WriteBatch, &[item("k", Some(vec![0; 256 << 10]))]), "54000"),
        (request(Call::GetBatch, &[item("k", Some(Vec::new()))]), "22023"),
        (request(|_| Call::GetBatch(kv::BatchRequest { items: vec![9, 1].into() }), &[]), "08P01"),
        (kv::Request { tx_id: "1-2".into(), ..request(Call::GetBatch, &get()) }, "22023"),
        (kv::Request { write_quorum: "one".into(), ..request(Call::WriteBatch, &get()) }, "22023"),
        (kv::Request { namespace: "missing".into(), ..request(Call::GetBatch, &get()) }, "42P01"),
    ];
    let (bodies, expected): (Vec<_>, Vec<_>) =
        refused.into_iter().map(|(request, state)| (body(request), state)).unzip();
    let keys = keys("", 8);
    let written = connect(port, &certs).client("").put_many(keys.iter().map(|key| (key, vec![0; 100 << 10])));
    assert_eq!(states(written), ["ok"; 8]);
    let gets = Vec::from_iter(keys.iter().cycle().take(128).map(|key| item(key, None)));
    for port in [port, router.1] {
        assert_eq!(states(send_raw(port, &certs, bodies.clone())), expected);
        let response = send_raw(port, &certs, vec![body(request(Call::GetBatch, &gets))]).remove(0);
        assert_eq!(items_done(response), 10, "so many values fit in 1 MiB");
    }
}

/// A client that runs into its own timeout gets an error with an unknown effect, and no result of any item.
#[test]
fn a_router_ends_the_parts_for_a_silent_node_before_its_client_gives_up() {
    let (folder, port) = (Folder::hashed(), free_ports(2));
    let (node, certs) = start_single(&folder, port);
    let router = Router::start(port, &certs);
    let while_stopped = |call: fn(kv::BatchRequest) -> Call| {
        let bodies = vec![body(request(call, &[item("k", None)]))];
        eventually("the router reaches the node", || send_raw(router.1, &certs, bodies.clone())[0].is_ok());
        node.signal("-STOP");
        // The router would take longer than this to find its connection dead.
        let response = send_raw_within(Duration::from_secs(2), router.1, &certs, bodies).remove(0);
        node.signal("-CONT");
        response
    };
    // A loaded machine may delay the router's answer, so each has several tries.
    eventually("the router refuses the gets", || {
        while_stopped(Call::GetBatch).is_err_and(|error| error.effect() == Effect::NotDone)
    });
    eventually("the router reports the write as unknown", || {
        let Ok(kv::Response { result: Some(kv::Outcome::Batch(batch)), .. }) = while_stopped(Call::WriteBatch) else {
            return false;
        };
        matches!(batch.results[0].effect, Some(kv::ItemEffect::Unknown(_)))
    });
}
