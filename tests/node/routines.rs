//! Sequences and functions with several sessions, across crashes, and on a node that grows into a cluster.

use crate::{
    cluster::Plan,
    harness::Node,
    membership::{distdb, is_at_rest, partitions, wait_until},
    partitions::eventually,
    scaling::start_member,
};
use postgres::Client;
use std::{collections::BTreeSet, thread::scope};

const SCHEMA: &str = "
    CREATE SEQUENCE s;
    CREATE TABLE counter (id int PRIMARY KEY, value int);
    CREATE TABLE audit (id bigserial PRIMARY KEY, value int);
    INSERT INTO counter VALUES (1, 0);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN INSERT INTO audit (value) VALUES (NEW.value); RETURN NULL; END $$;
    CREATE TRIGGER note AFTER UPDATE ON counter FOR EACH ROW EXECUTE FUNCTION note();
    CREATE FUNCTION increment() RETURNS int LANGUAGE plpgsql AS $$
        DECLARE seen int;
        BEGIN
            SELECT value INTO seen FROM counter WHERE id = 1;
            UPDATE counter SET value = seen + 1 WHERE id = 1;
            RETURN seen + 1;
        EXCEPTION WHEN OTHERS THEN RETURN -1;
        END $$";

fn numbers(client: &mut Client, query: &str) -> Vec<i64> {
    client.query(query, &[]).unwrap_or_else(|error| panic!("{query}: {error:?}")).iter().map(|row| row.get(0)).collect()
}

/// Runs a query several times in two sessions of each node, all at once.
fn in_parallel(nodes: &[Node], query: &str, times: usize) -> Vec<i64> {
    let clients: Vec<Client> = nodes.iter().chain(nodes).map(Node::connect).collect();
    scope(|threads| {
        let run =
            |mut client| threads.spawn(move || Vec::from_iter((0..times).flat_map(|_| numbers(&mut client, query))));
        Vec::from_iter(clients.into_iter().map(run)).into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

/// Adds values to those that were given before; false if one was.
fn are_new(given: &mut BTreeSet<i64>, values: &[i64]) -> bool {
    values.iter().all(|value| given.insert(*value))
}

fn draw(nodes: &[Node]) -> Vec<i64> {
    in_parallel(nodes, "SELECT nextval('s') FROM generate_series(1, 50)", 10)
}

/// Conflicts inside a function are not for its handler: the statement runs again, and its triggers' writes count once.
fn no_increment_is_lost(nodes: &[Node]) {
    let mut client = nodes[0].connect();
    let before = numbers(&mut client, "SELECT value::int8 FROM counter")[0];
    let mut results = in_parallel(nodes, "SELECT increment()::int8", 10);
    results.sort_unstable();
    let last = before + results.len() as i64;
    assert_eq!(results, Vec::from_iter(before + 1..=last));
    assert_eq!(numbers(&mut client, "SELECT value::int8 FROM audit ORDER BY 1"), Vec::from_iter(1..=last));
}

#[test]
fn sequences_repeat_no_value_and_functions_lose_no_write() {
    let (plan, mut given) = (Plan::new(), BTreeSet::new());
    let start = |number, more: &[&str]| start_member(&plan, number, more).unwrap_or_else(|log| panic!("{log}"));
    // `increment` reads and then writes, which is safe only above READ COMMITTED.
    let mut nodes = vec![start(0, &["--defaults", "distdb"])];
    nodes[0].connect().batch_execute(SCHEMA).unwrap();
    assert!(are_new(&mut given, &draw(&nodes)));
    assert!(given.iter().copied().eq(1..=1000), "the cores of a node leave no gaps");
    no_increment_is_lost(&nodes);

    nodes.remove(0).kill();
    nodes.push(start(0, &[]));
    assert!(are_new(&mut given, &draw(&nodes)), "after a crash");

    nodes.remove(0).kill();
    let own = format!("127.0.0.1:{}", plan.ports[0]);
    nodes.push(start(0, &["--join", &own]));
    for number in [1, 2] {
        let token = distdb(&nodes[0], &["token", "create"]).unwrap();
        nodes.push(start(number, &["--join", &own, "--token", &token]));
    }
    let has_copies = |partition: &serde_json::Value| partition["replicas"].as_array().is_some_and(|all| all.len() == 3);
    wait_until(&nodes[0], "copying", |_| partitions(&nodes[0]).iter().all(has_copies));
    wait_until(&nodes[0], "the last copy", is_at_rest);
    assert!(are_new(&mut given, &draw(&nodes)), "in a cluster");
    no_increment_is_lost(&nodes);

    // Every node has a block now, and must not use the rest of it.
    nodes[1].connect().batch_execute("SELECT setval('s', 1000000)").unwrap();
    let values = draw(&nodes);
    assert!(values.iter().all(|value| *value > 1_000_000) && are_new(&mut given, &values));
    nodes[2].connect().batch_execute("ALTER SEQUENCE s RESTART WITH 2000000").unwrap();
    let values = draw(&nodes);
    assert!(values.iter().all(|value| *value >= 2_000_000) && are_new(&mut given, &values));

    nodes.remove(0).kill();
    eventually("a new leader", || {
        nodes.iter().all(|node| node.connect().batch_execute("TABLE s; TABLE audit").is_ok())
    });
    assert!(are_new(&mut given, &draw(&nodes)), "after a failover");

    // The control: setting it back does repeat values.
    nodes[0].connect().batch_execute("SELECT setval('s', 1)").unwrap();
    assert!(!are_new(&mut given, &draw(&nodes)));
}

#[test]
fn a_failed_insert_of_a_loop_uses_up_no_later_values_of_a_sequence() {
    let folder = crate::harness::Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE); INSERT INTO t VALUES (0, 40)").unwrap();
    let fill = "DO 'BEGIN FOR i IN 1..300 LOOP INSERT INTO t (n) VALUES (i); END LOOP; END'";
    assert_eq!(client.batch_execute(fill).unwrap_err().code().unwrap().code(), "23505");
    let drawn =
        "SELECT min(n), max(n), count(DISTINCT n) FROM (SELECT nextval('t_id_seq') n FROM generate_series(1, 1000)) s";
    assert_eq!(crate::sql::rows(&mut client, drawn), [["41", "1040", "1000"]]);
}
