//! Key-value transactions over HTTP and in the library, on one node and on three.

use crate::{
    api::Api,
    cluster::PATIENCE,
    key_value::{Nodes, state},
    records_api::{Http, keys, outcome},
};
use distdb::{LockStrategy, TransactionOptions};
use serde_json::{Value, json};
use std::{
    thread,
    time::{Duration, Instant},
};

const NAMESPACE: &str = "namespace=t";

/// Each request has a connection of its own, so they reach all cores of the node.
struct Tx {
    port: u16,
    id: String,
}

impl Tx {
    fn begin(nodes: &Nodes, options: Value) -> Tx {
        let port = nodes.any().config().http_port;
        let (status, begun) = Api::new(port).call("POST", "/transactions", options);
        assert_eq!(status, 201, "{begun}");
        Tx { port, id: begun["tx_id"].as_str().unwrap().into() }
    }

    fn optimistic(nodes: &Nodes) -> Tx {
        Tx::begin(nodes, json!({ "lock_timeout_ms": 60_000 }))
    }

    fn two_phase(nodes: &Nodes) -> Tx {
        Tx::begin(nodes, json!({ "tx_lock_strategy": "2pl", "lock_timeout_ms": 60_000 }))
    }

    fn call(&self, method: &str, path: &str, query: &str, body: Value) -> (u16, Value) {
        Api::new(self.port).call(method, &format!("/data/{path}?{NAMESPACE}&tx_id={}&{query}", self.id), body)
    }

    /// The value, or the error.
    fn read(&self, key: &str, for_update: bool) -> String {
        let answer = self.call("GET", &format!("records/{key}"), &format!("for_update={for_update}"), Value::Null);
        answer.1["value"].as_str().map(String::from).unwrap_or_else(|| outcome(answer))
    }

    #[track_caller]
    fn put(&self, key: &str, value: &str) {
        assert_eq!(self.call("PUT", &format!("records/{key}"), "", json!({ "value": value })), (200, json!({})));
    }

    fn end(&self, how: &str) -> String {
        outcome(Api::new(self.port).call("POST", &format!("/transactions/{}/{how}", self.id), Value::Null))
    }
}

fn set(http: &mut Http, records: &[(&str, &str)]) {
    records.iter().for_each(|(key, value)| drop(http.put(&format!("{key}?{NAMESPACE}"), value)));
}

fn value(http: &mut Http, key: &str) -> String {
    let answer = http.call("GET", &format!("/data/records/{key}?{NAMESPACE}"), Value::Null);
    answer.1["value"].as_str().map(String::from).unwrap_or_else(|| outcome(answer))
}

/// Returns when some call waits for a lock.
fn await_waiter(nodes: &Nodes) {
    let waits = |node: &distdb::Node| {
        let count = |it: distdb::coordinator::Coordinator| async move {
            it.shard().sequencer().shared().waits().oldest().len()
        };
        node.run_on(Default::default(), count).unwrap()
    };
    let began = Instant::now();
    while nodes.all.iter().map(waits).sum::<usize>() == 0 {
        assert!(began.elapsed() < PATIENCE, "no call waits");
        thread::sleep(Duration::from_millis(5));
    }
}

fn writes_are_buffered_and_reads_are_a_snapshot(nodes: &Nodes, http: &mut Http) {
    let red = r#"{"color": "red"}"#;
    set(http, &[("list/1", red), ("list/2", red), ("list/4", "old"), ("other", "old")]);
    let tx = Tx::optimistic(nodes);
    set(http, &[("unread", "new"), ("list/9", "new")]);
    tx.put("list/3", red);
    tx.put("list/2", "mine");
    assert_eq!(tx.call("DELETE", "records/list/1", "", Value::Null), (200, json!({})));
    assert_eq!(
        [tx.read("list/1", false), tx.read("list/2", false), tx.read("other", false)],
        ["404 02000", "mine", "old"]
    );
    let first = tx.call("GET", "records", "partition_key=list&limit=2", Value::Null).1;
    let rest = tx.call("GET", "records", &format!("after={}", first["next"].as_str().unwrap()), Value::Null).1;
    assert_eq!([keys(&first), keys(&rest)].concat(), ["list/2", "list/3", "list/4", "other/"]);
    assert_eq!(tx.call("GET", "query_index", "field=color&value=red", Value::Null).1, json!({ "keys": ["list|3"] }));
    assert_eq!([value(http, "list/1"), value(http, "list/3")], [red, "404 02000"]);
    assert_eq!(
        [tx.end("commit"), tx.end("commit"), tx.end("abort"), tx.read("other", false)],
        ["200", "404 42704", "404 42704", "404 42704"]
    );
    assert_eq!(
        http.get(&format!("/data/query_index?{NAMESPACE}&field=color&value=red")),
        json!({ "keys": ["list|3"] })
    );

    let aborted = Tx::two_phase(nodes);
    aborted.put("other", "lost");
    assert_eq!([aborted.end("abort"), value(http, "other")], ["200", "old"]);

    // Two readers of one key do not conflict.
    let readers = [Tx::optimistic(nodes), Tx::optimistic(nodes)];
    for (reader, key) in readers.iter().zip(["a", "z"]) {
        reader.put(key, &reader.read("other", false));
    }
    assert_eq!(readers.map(|reader| reader.end("commit")), ["200", "200"]);
}

fn a_change_of_any_touched_key_fails_the_commit(nodes: &Nodes, http: &mut Http) {
    type Touch = fn(&Tx);
    let touches: [(&str, Touch); 5] = [
        ("other", |tx| drop(tx.read("other", false))),
        ("absent", |tx| drop(tx.read("absent", false))),
        ("other", |tx| tx.put("other", "lost")),
        ("created", |tx| tx.put("created", "lost")),
        ("list/4", |tx| drop(tx.call("GET", "records", "partition_key=list", Value::Null))),
    ];
    for (number, (key, touch)) in touches.into_iter().enumerate() {
        for writes in [false, true] {
            let tx = Tx::optimistic(nodes);
            touch(&tx);
            ["a/lost", "z/lost"].iter().filter(|_| writes).for_each(|key| tx.put(key, "lost"));
            set(http, &[(key, &format!("{number}{writes}"))]);
            assert_eq!([tx.end("commit"), tx.end("abort")], ["409 40001", "404 42704"], "{number} {writes}");
        }
    }
    assert_eq!(nodes.count("kv.t WHERE value = 'lost'"), 0);
}

/// Two doctors are on call, and each leaves if the other one stays. Their records lie in different tablets.
/// Also for a key whose leader the transaction has not talked to yet.
fn the_snapshot_is_taken_at_the_beginning(nodes: &Nodes, http: &mut Http) {
    for key in ["a-late", "z-late"].repeat(10) {
        set(http, &[(key, "old")]);
        let tx = Tx::optimistic(nodes);
        set(http, &[(key, "late")]);
        assert_eq!(tx.read(key, false), "old");
        assert_eq!(tx.read("unchanged", true), "409 40001", "a locking read reports the stale read");
    }
}

fn write_skew_is_prevented(nodes: &Nodes, http: &mut Http) {
    let reset = |http: &mut Http| set(http, &[("alice", "on"), ("zoe", "on")]);
    let on_call = || nodes.count("kv.t WHERE value = 'on'");

    reset(http);
    let mut clients = [nodes.any().client().unwrap(), nodes.any().client().unwrap()];
    for client in &mut clients {
        client.execute_script("BEGIN ISOLATION LEVEL REPEATABLE READ").unwrap();
        assert_eq!(client.query("SELECT * FROM kv.t WHERE value = 'on'", &[]).unwrap().len(), 2);
    }
    for (client, doctor) in clients.iter_mut().zip(["alice", "zoe"]) {
        client
            .execute_script(&format!("UPDATE kv.t SET value = 'off' WHERE partition_key = '{doctor}'; COMMIT"))
            .unwrap();
    }
    assert_eq!(on_call(), 0, "the control: snapshot reads alone permit it");

    reset(http);
    let both = [Tx::optimistic(nodes), Tx::optimistic(nodes)];
    for (tx, doctor) in both.iter().zip(["alice", "zoe"]) {
        assert_eq!([tx.read("alice", false), tx.read("zoe", false)], ["on", "on"]);
        tx.put(doctor, "off");
    }
    assert_eq!((both.map(|tx| tx.end("commit")), on_call()), (["200", "409 40001"].map(String::from), 1));

    for (begin, for_update) in [(Tx::optimistic as fn(&Nodes) -> Tx, true), (Tx::two_phase, false)] {
        reset(http);
        let (first, second) = (begin(nodes), begin(nodes));
        assert_eq!([first.read("alice", for_update), first.read("zoe", for_update)], ["on", "on"]);
        thread::scope(|scope| {
            let waiting = scope.spawn(|| [second.read("alice", for_update), second.read("zoe", for_update)]);
            await_waiter(nodes);
            first.put("alice", "off");
            assert_eq!(first.end("commit"), "200");
            assert_eq!(waiting.join().unwrap(), ["off", "on"], "it waits, and then reads the newest values");
        });
        assert_eq!((second.end("commit"), on_call()), ("200".into(), 1));
    }
}

fn locks_time_out_deadlock_and_keep_other_writers_off(nodes: &Nodes, http: &mut Http) {
    let (holder, hasty) =
        (Tx::optimistic(nodes), Tx::begin(nodes, json!({ "tx_lock_strategy": "2pl", "lock_timeout_ms": 20 })));
    assert_eq!(holder.read("no/record", true), "404 02000");
    assert_eq!(hasty.read("no/record", false), "409 55P03");
    assert_eq!(outcome(hasty.call("DELETE", "records/no/record", "", Value::Null)), "409 55P03");
    let mut client = nodes.any().client().unwrap();
    let insert = "SET lock_timeout = 20; INSERT INTO kv.t VALUES ('no', 'record', 'sql')";
    assert_eq!(state(client.execute_script(insert)), "55P03");
    let waiter = Tx::two_phase(nodes);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.read("no/record", false));
        await_waiter(nodes);
        assert_eq!([waiter.end("abort"), waiting.join().unwrap()], ["200", "404 42704"], "an abort ends the wait");
    });
    holder.put("no/record", "held");
    assert_eq!([holder.end("commit"), hasty.read("no/record", false), hasty.end("commit")], ["200", "held", "200"]);

    let stale = Tx::optimistic(nodes);
    stale.read("alice", false);
    set(http, &[("alice", "new"), ("zoe", "new")]);
    assert_eq!(
        [stale.read("zoe", true), stale.read("zoe", false), stale.end("commit")],
        ["409 40001", "409 25P02", "409 40001"]
    );

    let (first, second) = (Tx::two_phase(nodes), Tx::two_phase(nodes));
    assert_eq!([first.read("alice", false), second.read("zoe", false)], ["new", "new"]);
    let mut reads = thread::scope(|scope| {
        [(&first, "zoe"), (&second, "alice")]
            .map(|(tx, key)| scope.spawn(move || tx.read(key, false)))
            .map(|it| it.join().unwrap())
    });
    reads.sort();
    assert_eq!(reads, ["409 40P01", "new"]);
    assert_eq!([first.end("abort"), second.end("abort")], ["200", "200"]);
}

fn a_lock_that_is_lost_to_a_move_or_a_schema_change_fails_the_commit(nodes: &Nodes, http: &mut Http) {
    let holder = Tx::optimistic(nodes);
    holder.read("zoe", true);
    holder.put("a/lost", "lost");
    let tablet = |http: &mut Http| http.get(&format!("/cluster/locate?key=zoe&{NAMESPACE}"))["tablet"].take();
    let before = tablet(http);
    http.ok("POST", &format!("/cluster/actions/split_partition?{NAMESPACE}&pid=1&split_key=y&wait=true"), Value::Null);
    assert_ne!(tablet(http), before);
    set(http, &[("zoe", "moved")]);
    assert_eq!(holder.end("commit"), "409 40001");

    let writer = Tx::optimistic(nodes);
    writer.put("a/lost", "lost");
    http.ok("PATCH", "/namespaces/t", json!({ "index_fields": [] }));
    assert_eq!((writer.end("commit"), nodes.count("kv.t WHERE value = 'lost'")), ("409 40001".into(), 0));

    // The namespace has no index now, so its writes are blind.
    let holder = Tx::optimistic(nodes);
    assert_eq!(holder.read("zoe", true), "moved");
    thread::scope(|scope| {
        let put = scope.spawn(|| set(&mut Http::of(nodes), &[("zoe", "later")]));
        await_waiter(nodes);
        holder.put("zoe", "earlier");
        assert_eq!(holder.end("commit"), "200");
        put.join().unwrap();
    });
    assert_eq!(value(http, "zoe"), "later");
}

fn bad_requests_are_refused(nodes: &Nodes, http: &mut Http) {
    for body in [
        json!({ "tx_lock_strategy": "3pl" }),
        json!({ "lock_timeout_ms": -1 }),
        json!({ "lock_timeout_ms": 600_001 }),
        json!({ "mixed": 1 }),
        json!({ "isolation": "x" }),
    ] {
        assert_eq!(outcome(http.call("POST", "/transactions", body)), "400 22023");
    }
    let tx = Tx::optimistic(nodes);
    assert_eq!(outcome(tx.call("PUT", "records/k", "", json!({ "value": "\0" }))), "400 22021");
    for port in nodes.all.iter().map(|node| node.config().http_port).filter(|port| *port != tx.port) {
        assert_eq!(Tx { port, id: tx.id.clone() }.end("commit"), "404 42704");
    }
    assert_eq!([Tx { port: tx.port, id: "0".repeat(32) }.end("commit"), tx.end("commit")], ["404 42704", "200"]);
}

fn the_library_loses_no_update(nodes: &Nodes) {
    const INCREMENTS: usize = 8;
    let patient = TransactionOptions::default().with_lock_timeout(Duration::from_secs(60));
    let increment = |strategy, for_update| {
        let mut transaction = nodes.any().begin_transaction_with(patient.with_lock_strategy(strategy))?;
        let count = if for_update { transaction.get_for_update("count")? } else { transaction.get("count")? };
        let count = count.map_or(0, |count| count.len());
        transaction.put("count", "x".repeat(count + 1))?;
        transaction.put(format!("step {count:02}"), "")?;
        transaction.commit()
    };
    thread::scope(|scope| {
        let optimistic = (LockStrategy::Optimistic, false);
        for (strategy, for_update) in
            [optimistic, optimistic, (LockStrategy::Optimistic, true), (LockStrategy::TwoPhase, false)]
        {
            scope.spawn(move || {
                for _ in 0..INCREMENTS {
                    while let Err(error) = increment(strategy, for_update) {
                        assert!(error.is_retryable(), "{error:?}");
                    }
                }
            });
        }
    });
    assert_eq!(nodes.any().get("count").unwrap().unwrap().len(), 4 * INCREMENTS);

    nodes.sql("INSERT INTO kv.records VALUES ('step 01', 'clustered', '')");
    let mut transaction = nodes.any().begin_transaction().unwrap();
    transaction.delete("step 00").unwrap();
    transaction.put("step 01+", "own").unwrap();
    let names: Vec<Vec<u8>> = transaction.scan("s", 3).unwrap().into_iter().map(|(key, _)| key).collect();
    assert_eq!(names, [&b"step 01"[..], b"step 01+", b"step 02"]);
    assert_eq!(transaction.scan("", usize::MAX).unwrap().len(), 4 * INCREMENTS + 1);
    transaction.get_for_update("count").unwrap();
    drop(transaction);
    nodes.any().put("count", "the lock is released").unwrap();
    assert_eq!(nodes.any().get("step 01+").unwrap(), None);
}

fn all(mut nodes: Nodes) {
    nodes.await_leaders();
    let http = &mut Http::of(&nodes);
    http.ok(
        "POST",
        "/namespaces",
        json!({ "name": "t", "partitioning": "range", "bounds": ["m"], "index_fields": ["color"] }),
    );
    writes_are_buffered_and_reads_are_a_snapshot(&nodes, http);
    a_change_of_any_touched_key_fails_the_commit(&nodes, http);
    the_snapshot_is_taken_at_the_beginning(&nodes, http);
    write_skew_is_prevented(&nodes, http);
    locks_time_out_deadlock_and_keep_other_writers_off(&nodes, http);
    a_lock_that_is_lost_to_a_move_or_a_schema_change_fails_the_commit(&nodes, http);
    bad_requests_are_refused(&nodes, http);
    the_library_loses_no_update(&nodes);

    let node = nodes.all.remove(0);
    let mut open = node.begin_transaction().unwrap();
    open.get_for_update("count").unwrap();
    node.stop().unwrap();
    assert_eq!(state(open.commit()), "42704");
}

#[test]
fn on_one_node() {
    all(Nodes::single());
}

#[test]
fn in_a_cluster() {
    all(Nodes::cluster());
}

#[test]
fn a_transaction_is_bounded_in_keys_and_memory() {
    let nodes = Nodes::single();
    nodes.sql("INSERT INTO kv.records SELECT convert_to(n::text, 'UTF8'), '', '' FROM generate_series(1, 50001) AS n");
    let mut transaction = nodes.any().begin_transaction().unwrap();
    assert_eq!(state(transaction.scan("", usize::MAX)), "54000");
    let value = vec![0; 4 << 20];
    let refused = (1..20).map(|key| state(transaction.put(key.to_string(), &value))).find(|state| state != "ok");
    assert_eq!(refused.as_deref(), Some("53200"));
    transaction.abort();
    assert_eq!(nodes.any().get("1").unwrap(), Some(Vec::new()));
}
