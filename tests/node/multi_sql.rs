//! SQL on multi-leader tables that the files in `tests/sql` cannot cover: COPY, parameters, large statements, and stopped nodes.

use crate::{
    cluster::{NODES, PATIENCE, Plan, ask},
    harness::{Folder, Node},
    plans::rows,
    sql::state,
};
use postgres::Client;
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
    let folder = Folder::new();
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
