//! SQL on multi-leader tables that the files in `tests/sql` cannot cover: COPY, parameters, large statements, and stopped nodes.

use crate::{
    api::Api,
    backup::{distdb, done, refused, text},
    cluster::{NODES, PATIENCE, Plan, ask, start_all},
    harness::{Folder, Node},
    plans::rows,
    shell::url,
    sql::state,
};
use postgres::Client;
use serde_json::json;
use std::{
    io::{Read, Write},
    thread,
    time::{Duration, Instant},
};

const SCHEMA: &str = "
    CREATE TABLE notes (id int PRIMARY KEY, note text) WITH (replication = 'multi');
    CREATE INDEX ON notes (note);
    CREATE TABLE carts (id int PRIMARY KEY, item text) WITH (replication = 'multi', conflict = 'vector');
    CREATE TABLE pages (id int PRIMARY KEY, views gcounter, tags orset) WITH (replication = 'multi');
    INSERT INTO carts VALUES (1, 'first');
    INSERT INTO pages VALUES (1, 1, '{old}')";

fn copy(client: &mut Client, sql: &str, data: &str) -> Result<u64, postgres::Error> {
    let mut writer = client.copy_in(sql)?;
    writer.write_all(data.as_bytes()).unwrap();
    writer.finish()
}

/// Waits until a query gives these rows.
fn await_rows(client: &mut Client, query: &str, expected: &[&str]) {
    let deadline = Instant::now() + PATIENCE;
    while client.simple_query(query).is_err() || rows(client, query) != expected {
        assert!(Instant::now() < deadline, "{query} gives {:?}", rows(client, query));
        thread::sleep(Duration::from_millis(50));
    }
}

fn check_statements(nodes: &[Node]) {
    let (mut client, mut other) = (nodes[0].connect(), nodes[nodes.len() - 1].connect());
    client.batch_execute(SCHEMA).unwrap();

    let lines: String = (1..=3000).map(|id| format!("{id}\tn{id}\n")).collect();
    assert_eq!(copy(&mut client, "COPY notes FROM STDIN", &lines).unwrap(), 3000);
    let duplicate = copy(&mut client, "COPY notes FROM STDIN", "4000\tnew\n7\tagain\n").unwrap_err();
    let duplicate = duplicate.as_db_error().unwrap();
    assert_eq!((duplicate.code().code(), duplicate.where_()), ("23505", Some("COPY notes, line 2")));
    assert_eq!(rows(&mut other, "SELECT count(*), max(id) FROM notes"), ["3000|3000"]);
    assert_eq!(copy(&mut client, "COPY pages (id, tags) FROM STDIN", "2\t{b,a}\n").unwrap(), 1);
    let mut copied = String::new();
    other.copy_out("COPY pages TO STDOUT").unwrap().read_to_string(&mut copied).unwrap();
    assert!(copied.lines().count() == 2 && copied.contains("2\t0\t{a,b}\n"), "{copied}");

    // More than a statement buffers: the error comes after some rows were sent, and says so.
    client
        .batch_execute("CREATE TABLE wide (id int PRIMARY KEY, n gcounter, pad text) WITH (replication = 'multi')")
        .unwrap();
    let insert = "INSERT INTO wide SELECT n, 1 + 0 / (3000 - n), repeat('x', 3000) FROM generate_series(1, 3000) n";
    let error = client.batch_execute(insert).unwrap_err();
    assert!(error.as_db_error().unwrap().hint().is_some_and(|hint| hint.contains("stay written")), "{error:?}");
    let written = client.execute("UPDATE wide SET n = n + 1", &[]).unwrap();
    assert!((1..3000).contains(&written));
    assert_eq!(rows(&mut other, "SELECT count(*), min(n), max(n) FROM wide"), [format!("{written}|2|2")]);

    let update = "UPDATE pages SET views = views + $1, tags = array_remove(tags, $2) WHERE id = $3 RETURNING views";
    assert_eq!(client.query_one(update, &[&4i64, &"a", &2i32]).unwrap().get::<_, i64>(0), 4);
    let context: String = client.query_one("SELECT _context FROM carts WHERE id = 1", &[]).unwrap().get(0);
    for (client, item) in [(&mut client, "left"), (&mut other, "right")] {
        client.execute("UPDATE carts SET item = $1, _context = $2 WHERE id = 1", &[&item, &context]).unwrap();
    }
    assert_eq!(rows(&mut client, "SELECT _siblings FROM carts"), ["2"]);
    client.batch_execute("UPDATE carts SET item = 'first', _context = _context").unwrap();

    // With the token, a read of one replica finds what one other replica has acknowledged.
    client.batch_execute("SET distdb.write_quorum = 1; UPDATE notes SET note = 'mine' WHERE id = 1").unwrap();
    let token = rows(&mut client, "SHOW distdb.session").remove(0);
    other.batch_execute(&format!("SET distdb.read_quorum = 1; SET distdb.session = '{token}'")).unwrap();
    assert_eq!(rows(&mut other, "SELECT id FROM notes WHERE note = 'mine'"), ["1"]);
}

#[test]
fn on_one_node() {
    let folder = Folder::hashed();
    check_statements(&[folder.start()]);
    let node = folder.start();
    assert_eq!(rows(&mut node.connect(), "SELECT views, tags FROM pages WHERE id = 2"), ["4|{b}"]);
}

#[test]
fn on_a_cluster_and_on_its_last_node() {
    let plan = Plan::new();
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    check_statements(&nodes);
    let mut client = nodes[0].connect();
    let unsettled = "SELECT count(*) FROM system.replicas WHERE role = 'peer' AND state <> 'ok'";
    await_rows(&mut client, unsettled, &["0"]);
    assert_eq!(rows(&mut client, "SELECT sum(ops_pushed) > 0 FROM system.links"), ["t"]);

    // Two of three are a quorum.
    nodes.pop().unwrap().kill();
    ask(&mut client, |client| client.batch_execute("UPDATE notes SET note = 'two' WHERE id <= 10"));
    assert_eq!(rows(&mut client, "SELECT count(*) FROM notes WHERE note = 'two'"), ["10"]);

    // One is not, and says so without writing. It serves those who ask for less, with no Raft majority anywhere.
    nodes.pop().unwrap().kill();
    assert_eq!(state(&mut client, "SELECT count(*) FROM notes"), "57P03");
    assert_eq!(state(&mut client, "INSERT INTO notes VALUES (5000, 'refused')"), "57P03");
    let mut client = nodes[0].connect();
    let writes = "SET distdb.write_quorum = 'one'; SET distdb.read_quorum = 'one';
        INSERT INTO notes VALUES (5001, 'alone');
        DELETE FROM notes WHERE note = 'two';
        UPDATE carts SET item = 'alone';
        UPDATE pages SET views = views + 10, tags = array_append(tags, 'new') WHERE id = 1";
    client.batch_execute(writes).unwrap();
    let summary = "SELECT (SELECT count(*) FROM notes), (SELECT id FROM notes WHERE note = 'alone'), item, views, tags
        FROM carts JOIN pages USING (id)";
    assert_eq!(rows(&mut client, summary), ["2991|5001|alone|11|{new,old}"]);
    let down = "SELECT DISTINCT node FROM system.replicas WHERE role = 'peer' AND state = 'unreachable' ORDER BY 1";
    assert_eq!(rows(&mut client, down), ["node1", "node2"]);

    // The other two take concurrent writes while it is away. Then each replica has all of them.
    nodes.pop().unwrap().kill();
    let starting = [plan.start(1), plan.start(2)];
    nodes.extend(starting.map(|node| node.join().unwrap()));
    let mut client = nodes[0].connect();
    await_rows(&mut client, "SELECT item, views FROM carts, pages WHERE pages.id = 1", &["first|1"]);
    client.batch_execute("UPDATE carts SET item = 'others'").unwrap();
    client
        .batch_execute("UPDATE pages SET views = views + 100, tags = array_remove(tags, 'old') WHERE id = 1")
        .unwrap();
    nodes.push(plan.start(0).join().unwrap());
    for node in &nodes {
        let mut client = node.connect();
        client.batch_execute("SET distdb.read_quorum = 'one'").unwrap();
        await_rows(&mut client, summary, &["2991|5001|others|111|{new}"]);
        await_rows(&mut client, "SELECT _siblings FROM carts", &["2"]);
    }
}

const RULED: &str = "
    CREATE TYPE stage AS ENUM ('open', 'paid');
    CREATE TABLE orders (id int PRIMARY KEY, stage stage, amount int CHECK (amount > 0), parts int, returned pncounter,
        share int GENERATED ALWAYS AS (amount / (parts - returned)) STORED) WITH (replication = 'multi');
    CREATE INDEX ON orders (share);
    CREATE TABLE seats (id int PRIMARY KEY, guest text CHECK (guest <> ''), stage stage DEFAULT 'open')
        WITH (replication = 'multi', conflict_log = true);
    CREATE ROLE visitor";
const ALONE: &str = "SET distdb.write_quorum = 'one'; SET distdb.read_quorum = 'one'";
const LOSERS: &str = "SELECT losers, logged FROM system.conflicts WHERE table_name = 'seats'";

/// Has two nodes write the same rows while one of them is paused.
fn write_concurrently(nodes: &[Node]) {
    let pause = |paused: bool| {
        let answer = Api::new(nodes[2].http_port).call("POST", "/nodes/node2/replication", json!({ "paused": paused }));
        assert_eq!(answer.0, 200, "{answer:?}");
    };
    let (mut first, mut second) = (nodes[2].connect(), nodes[0].connect());
    first.batch_execute(RULED).unwrap();
    await_rows(&mut first, "SELECT count(*) FROM system.replicas WHERE role = 'peer' AND state <> 'ok'", &["0"]);
    first.batch_execute("SET distdb.write_quorum = 'all'").unwrap();
    assert_eq!(
        copy(&mut first, "COPY orders FROM STDIN", "3\topen\t0\t2\t0\n").unwrap_err().code().unwrap().code(),
        "23514"
    );
    let fill =
        "INSERT INTO orders VALUES (1, 'open', 60, 4, 0), (2, 'open', 60, 2, 0); INSERT INTO seats VALUES (1, 'ann')";
    first.batch_execute(fill).unwrap();
    pause(true);
    let own = "UPDATE orders SET amount = 90, returned = returned + 1; UPDATE seats SET guest = 'bob'";
    first.batch_execute(&format!("{ALONE}; {own}")).unwrap();
    // The wait for a later timestamp decides who wins.
    let stamp = rows(&mut first, "SELECT _timestamp >> 22 FROM seats").remove(0);
    await_rows(&mut second, &format!("SELECT extract(epoch FROM now()) * 1000 > {stamp} + 1"), &["t"]);
    let own = "UPDATE orders SET stage = 'paid', returned = returned + 1; UPDATE seats SET guest = 'cy'";
    second.batch_execute(&format!("{ALONE}; {own}")).unwrap();
    pause(false);
    for node in nodes {
        let mut client = node.connect();
        client.batch_execute(ALONE).unwrap();
        await_rows(&mut client, "SELECT sum(returned), min(amount), max(guest) FROM orders, seats", &["4|90|cy"]);
    }
    await_rows(&mut first, LOSERS, &["1|1"]);
}

#[test]
fn conflicts_are_logged_and_generated_columns_follow_merges() {
    let (plan, folder) = (Plan::new(), Folder::hashed());
    let nodes = start_all(&plan);
    write_concurrently(&nodes);
    let (mut client, port) = (nodes[1].connect(), nodes[1].http_port.to_string());
    let log = "SELECT key, operation, data->>'guest', data->>'stage', node, winner_node FROM system.conflict_log";
    assert_eq!(rows(&mut client, log), ["1|write|bob|open|node2|node0"]);
    let metrics = nodes[2].http("GET", "/metrics").1;
    assert!(metrics.lines().any(|line| line.starts_with("distdb_lww_losers") && line.ends_with(" 1")), "{metrics}");
    let seen = "SET ROLE visitor; SELECT (SELECT count(*) FROM system.conflicts), count(*) FROM system.conflict_log";
    assert_eq!(rows(&mut nodes[0].connect(), seen), ["0|0"]);
    client.batch_execute("GRANT SELECT ON seats TO visitor").unwrap();
    assert_eq!(rows(&mut nodes[1].connect(), seen), ["1|1"]);

    // The merge has made the divisor of the second order zero. A backup keeps that row, and a dump could not restore it.
    let verified = distdb(&["verify", "--http-port", &port]);
    let report = String::from_utf8_lossy(&verified.stdout);
    assert!(
        !verified.status.success() && report.contains("(id)=(2)") && report.contains("division by zero"),
        "{report}"
    );
    assert!(refused(&["dump", &url(&nodes[1])]).contains("cannot be computed"));
    let said = done(&["backup", text(&folder.path().join("backups")), "--http-port", &port]);
    let backup = said.split_once("are saved in ").unwrap().1.split_whitespace().next().unwrap();
    let data = folder.path().join("restored");
    done(&["restore", backup, "--data-dir", text(&data)]);
    let single = Node::start(data, &[]).unwrap_or_else(|log| panic!("{log}"));
    for node in [&nodes[1], &single] {
        let mut client = node.connect();
        assert_eq!(rows(&mut client, "SELECT * FROM orders WHERE share = 45"), ["1|paid|90|4|2|45"]);
        assert_eq!(rows(&mut client, "TABLE seats"), ["1|cy|open"]);
        assert_eq!(state(&mut client, "SELECT share FROM orders WHERE id = 2"), "22012");
        assert_eq!(state(&mut client, "UPDATE seats SET guest = ''"), "23514");
        assert_eq!(rows(&mut client, "UPDATE orders SET parts = 5 WHERE id = 2 RETURNING share"), ["30"]);
        done(&["verify", "--http-port", &node.http_port.to_string()]);
        assert!(done(&["dump", &url(node)]).contains("2\tpaid\t90\t5\t2\n"));
    }
}
