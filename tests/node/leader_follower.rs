//! Tables with `replication = 'leader'`, on a single node, in a cluster, and on a node that grows into one.

use crate::{
    api::Api,
    cluster::{Plan, start_all},
    harness::Node,
    membership::distdb,
    partitions::{eventually, partitions, rows},
    records_api::outcome,
    scaling::start_member,
};
use postgres::Client;
use serde_json::{Value, json};
use std::io::Write;

fn state(client: &mut Client, text: &str) -> String {
    let error = client.batch_execute(text).err();
    error.map_or("ok".into(), |error| error.code().unwrap_or_else(|| panic!("{error:?}")).code().into())
}

fn post(node: &Node, path: &str, body: Value) -> (u16, Value) {
    Api::new(node.http_port).call("POST", path, body)
}

fn pause(node: &Node, name: &str, paused: bool) {
    assert_eq!(post(node, &format!("/nodes/{name}/replication"), json!({ "paused": paused })).0, 200);
}

fn fail_over(node: &Node, parameters: Value) -> (u16, Value) {
    post(node, "/cluster/actions/failover", parameters)
}

/// The number of the node that leads a table's first partition.
fn leader(node: &Node, table: &str) -> usize {
    partitions(node, table)[0]["owner"].as_str().unwrap().trim_start_matches("node").parse().unwrap()
}

/// Columns of `system.replicas` for the tablets of a table, leaders first.
fn replicas(client: &mut Client, table: &str, columns: &str) -> Vec<String> {
    let tablets = format!("SELECT tablet FROM system.partitions WHERE table_name = '{table}'");
    rows(client, &format!("SELECT {columns} FROM system.replicas WHERE tablet IN ({tablets}) ORDER BY role DESC, node"))
}

fn await_sync(client: &mut Client, table: &str, count: usize) {
    eventually("the followers' catching up", || replicas(client, table, "state, lag") == vec!["ok|0"; count]);
}

/// A new session that reads followers.
fn reader(node: &Node, token: &str) -> Client {
    let mut client = node.connect();
    client.batch_execute(&format!("SET distdb.read_from = 'any'; SET distdb.session = '{token}'")).unwrap();
    client
}

/// What holds on any number of nodes. Leaves the table `t` with the rows 1 to 3.
fn it_is_an_ordinary_table(node: &Node) {
    let mut client = node.connect();
    assert_eq!(rows(&mut client, "SELECT count(*) FROM system.divergent_ops"), ["0"]);
    for statement in [
        "CREATE TABLE t (k int PRIMARY KEY, v text, u int UNIQUE) WITH (replication = 'leader')",
        "CREATE TABLE s (k int PRIMARY KEY) WITH (replication = 'leader', rf = 3, sync_followers = 1)",
        "CREATE TABLE p (k int PRIMARY KEY) WITH (replication = 'leader', partitions = 6, failover = 'sequential')",
        "INSERT INTO t VALUES (1, 'one', 1), (2, 'two', 2), (3, 'drei', 3)",
        "CREATE INDEX ON t (v)",
        "BEGIN; UPDATE t SET v = 'three' WHERE k = 3; INSERT INTO s VALUES (1); COMMIT",
        "INSERT INTO p SELECT generate_series(1, 100)",
        "DELETE FROM system.divergent_ops",
    ] {
        assert_eq!(state(&mut client, statement), "ok", "{statement}");
    }
    assert_eq!(state(&mut client, "INSERT INTO t VALUES (4, 'again', 1)"), "23505");
    assert_eq!(state(&mut client, "DROP TABLE system.divergent_ops"), "42501");
    let listed =
        "SELECT table_name, partitions, sync_followers, failover FROM system.tables WHERE replication = 'leader'";
    assert_eq!(
        rows(&mut client, &format!("{listed} ORDER BY 1")),
        ["p|6|0|sequential", "s|1|1|freshest", "t|1|0|freshest"]
    );
    assert_eq!(rows(&mut client, "SELECT count(*) FROM pg_tables WHERE tablename = 'divergent_ops'"), ["0"]);
    let mut reader = reader(node, &rows(&mut client, "SHOW distdb.session")[0]);
    assert_eq!(rows(&mut reader, "SELECT t.v FROM t JOIN p USING (k) WHERE u = 3"), ["three"]);

    assert_eq!(post(node, "/namespaces", json!({ "name": "n", "replication": "leader" })).0, 201);
    assert_eq!(outcome(fail_over(node, json!({ "namespace": "records" }))), "400 22023");
    assert_eq!(outcome(fail_over(node, json!({ "table": "none" }))), "404 42P01");
    assert_eq!(outcome(fail_over(node, json!({ "table": "t", "node": "nobody" }))), "404 42704");
}

fn paused_followers_are_stale_but_respect_tokens(nodes: &[Node]) {
    let at = (leader(&nodes[0], "t") + 1) % 3;
    let (node, name, mut writer) = (&nodes[at], format!("node{at}"), nodes[(at + 1) % 3].connect());
    await_sync(&mut writer, "t", 3);
    pause(node, &name, true);
    let mut copy = writer.copy_in("COPY t FROM STDIN").unwrap();
    copy.write_all(b"9\tnine\t9\n").unwrap();
    copy.finish().unwrap();
    let mut copier = std::mem::replace(&mut writer, nodes[(at + 2) % 3].connect());
    let after_copy = rows(&mut copier, "SHOW distdb.session").remove(0);
    writer.batch_execute("UPDATE t SET v = 'eins' WHERE k = 1").unwrap();
    let token = rows(&mut writer, "SHOW distdb.session").remove(0);
    for query in ["SELECT v FROM t WHERE k = 1", "SELECT v FROM t WHERE u = 1", "SELECT min(v) FROM t WHERE k < 2"] {
        assert_eq!(rows(&mut reader(node, ""), query), ["one"], "{query}");
        assert_eq!(rows(&mut reader(node, &token), query), ["eins"], "{query}");
        assert_eq!(rows(&mut node.connect(), query), ["eins"], "{query}");
        let script = format!("SET distdb.read_from = 'any'; {query}");
        assert_eq!(rows(&mut node.connect(), &script), ["one"], "{query}");
        assert_eq!(rows(&mut node.connect(), &format!("{script}; {query}")), ["eins", "eins"], "{query}");
    }
    assert_eq!(rows(&mut reader(node, &after_copy), "SELECT v FROM t WHERE k = 9"), ["nine"]);
    assert!(replicas(&mut writer, "t", "node, state, lag > 0").contains(&format!("{name}|behind|t")));
    pause(node, &name, false);
    writer.batch_execute("UPDATE t SET v = 'one' WHERE k = 1; DELETE FROM t WHERE k = 9").unwrap();

    let at = (leader(&nodes[0], "kv.n") + 1) % 3;
    let (name, mut api) = (format!("node{at}"), Api::new(nodes[at].http_port));
    api.call("PUT", "/data/records/a?namespace=n", json!({ "value": "old" }));
    await_sync(&mut writer, "n", 3);
    pause(node, &name, true);
    let receipt = api.call("PUT", "/data/records/a?namespace=n", json!({ "value": "new" })).1;
    let with_token = format!("read_from=any&session={}", receipt["session"].as_str().unwrap());
    for (parameters, expected) in [("read_from=any", "old"), (&with_token, "new"), ("read_from=leader", "new")] {
        assert_eq!(api.get(&format!("/data/records/a?namespace=n&{parameters}")).1["value"], expected);
        assert_eq!(api.get(&format!("/data/records?namespace=n&{parameters}")).1["records"][0]["value"], expected);
    }
    pause(node, &name, false);
}

fn a_failover_on_request_moves_the_leader(nodes: &[Node]) {
    let mut client = nodes[0].connect();
    await_sync(&mut client, "s", 3);
    let (old, epoch) = (leader(&nodes[0], "s"), replicas(&mut client, "s", "epoch")[0].parse::<u64>().unwrap());
    let (status, answer) = fail_over(&nodes[1], json!({ "table": "s" }));
    assert_eq!(status, 200, "{answer}");
    assert!(
        answer["tablets"][0]["leader"] != format!("node{old}") && answer["tablets"][0]["epoch"].as_u64() > Some(epoch)
    );
    let (_, answer) = fail_over(&nodes[2], json!({ "table": "s", "node": format!("node{old}") }));
    assert_eq!(answer["tablets"][0]["leader"], format!("node{old}"), "{answer}");
    await_sync(&mut client, "s", 3);
    assert_eq!(replicas(&mut client, "s", "node, role")[0], format!("node{old}|leader"));

    pause(&nodes[0], &format!("node{old}"), true);
    assert_eq!(state(&mut client, "INSERT INTO s VALUES (2)"), "57P03");
    assert_eq!(rows(&mut client, "SELECT k FROM s"), ["1"]);
    pause(&nodes[0], &format!("node{old}"), false);
    eventually("a synchronous write", || state(&mut client, "INSERT INTO s VALUES (2)") == "ok");
}

#[test]
fn a_killed_leader_lists_what_it_had_not_replicated() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    it_is_an_ordinary_table(&nodes[0]);
    paused_followers_are_stale_but_respect_tokens(&nodes);
    a_failover_on_request_moves_the_leader(&nodes);

    let old = leader(&nodes[0], "t");
    let (name, mut client) = (format!("node{old}"), nodes[(old + 1) % 3].connect());
    await_sync(&mut client, "t", 3);
    pause(&nodes[old], &name, true);
    for statement in
        ["INSERT INTO t VALUES (4, 'four', 4)", "UPDATE t SET v = 'zwei' WHERE k = 2", "DELETE FROM t WHERE k = 3"]
    {
        assert_eq!(state(&mut client, statement), "ok", "{statement}");
    }
    // Two-phase commit needs the followers, so that the failover cannot tear it.
    assert_eq!(state(&mut client, "INSERT INTO t VALUES (5, '', 5); INSERT INTO p VALUES (0)"), "57P03");
    // The tombstone must outlast this.
    assert_eq!(post(&nodes[old], "/cluster/actions/compact", json!({ "table": "t" })).0, 200);
    nodes.remove(old).kill();
    eventually("a write to the successor", || state(&mut client, "INSERT INTO t VALUES (6, 'six', 6)") == "ok");
    assert_eq!(rows(&mut client, "SELECT v FROM t ORDER BY k"), ["one", "two", "three", "six"]);
    eventually("a read of all tables", || state(&mut client, "SELECT * FROM s, p") == "ok");
    assert_eq!(rows(&mut client, "SELECT (SELECT count(*) FROM s), (SELECT count(*) FROM p)"), ["2|100"]);

    let returned = plan.start(old).join().unwrap();
    await_sync(&mut client, "t", 3);
    let lost = "SELECT schema_name, table_name, node, key, data, written_at <= now() FROM system.divergent_ops";
    let row = |key: i32, data: &str| format!("public|t|{name}|{key}|{data}|t");
    let expected = [row(2, r#"{"k": 2, "u": 2, "v": "zwei"}"#), row(3, ""), row(4, r#"{"k": 4, "u": 4, "v": "four"}"#)];
    assert_eq!(rows(&mut client, &format!("{lost} ORDER BY key")), expected);
    assert_eq!(rows(&mut reader(&returned, ""), "SELECT v FROM t ORDER BY k"), ["one", "two", "three", "six"]);
    assert_ne!(leader(&returned, "t"), old);
    assert_eq!(client.execute("DELETE FROM system.divergent_ops WHERE data IS NOT NULL", &[]).unwrap(), 2);
    assert_eq!(rows(&mut client, "SELECT key FROM system.divergent_ops"), ["3"]);

    let last = leader(&returned, "t");
    nodes.insert(old, returned);
    let last = nodes.remove(last);
    nodes.into_iter().for_each(Node::kill);
    let mut alone = last.connect();
    assert_eq!(state(&mut alone, "INSERT INTO t VALUES (7, 'seven', 7)"), "ok");
    assert_eq!(state(&mut alone, "UPDATE t SET v = 'many' WHERE k > 2"), "ok");
    assert_eq!(rows(&mut alone, "SELECT count(*) FROM t WHERE v = 'many'"), ["3"]);
}

#[test]
fn a_single_node_keeps_the_table_locally_until_it_grows() {
    let plan = Plan::new();
    let start = |number, more: &[&str]| start_member(&plan, number, more).unwrap_or_else(|log| panic!("{log}"));
    let single = start(0, &[]);
    it_is_an_ordinary_table(&single);
    assert_eq!(outcome(fail_over(&single, json!({ "table": "t" }))), "409 55000");
    single.kill();

    let own = format!("127.0.0.1:{}", plan.ports[0]);
    let first = start(0, &["--join", &own]);
    let others = [1, 2]
        .map(|number| start(number, &["--join", &own, "--token", &distdb(&first, &["token", "create"]).unwrap()]));
    let mut client = others[0].connect();
    eventually("a failover of all tables", || fail_over(&first, json!({ "node": "node2" })).0 == 200);
    eventually("a split", || {
        let partition = json!({ "table": "s", "pid": 0 });
        let (status, body) = post(&first, "/cluster/actions/split_partition?wait=true", partition);
        assert!(status == 200 || body["error"]["code"] == "40001", "{body}");
        status == 200
    });
    eventually("the last copy", || rows(&mut client, "SHOW JOBS").iter().all(|job| !job.starts_with("copy")));
    await_sync(&mut client, "t", 3);
    let [_second, third] = others;
    third.kill();
    eventually("a read of all tables", || state(&mut client, "SELECT * FROM t, s, p") == "ok");
    let counts = "SELECT (SELECT count(*) FROM t), (SELECT count(*) FROM s), (SELECT count(*) FROM p)";
    assert_eq!(rows(&mut client, counts), ["3|1|100"]);
}
