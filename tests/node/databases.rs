//! DROP DATABASE beside the sessions of that database.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    sql::{rows, state},
};
use postgres::{Client, NoTls};
use std::thread::scope;

fn check(own: &Node, other: &Node) {
    let connect = || Client::connect(&format!("host=127.0.0.1 port={} user=distdb dbname=shop", other.pg_port), NoTls);
    let client = &mut own.connect();
    client.batch_execute("CREATE DATABASE shop").unwrap();
    let mut user = connect().unwrap();
    user.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").unwrap();
    // It does not wait for this transaction.
    user.batch_execute("BEGIN; INSERT INTO t VALUES (1)").unwrap();
    assert_eq!(state(client, "DROP DATABASE shop"), "55006");
    user.batch_execute("COMMIT").unwrap();
    assert_eq!(rows(&mut user, "TABLE t"), [["1"]]);

    // A session that ends during the wait does not count.
    scope(|threads| {
        let dropping = threads.spawn(|| client.batch_execute("DROP DATABASE shop"));
        let waiting = "SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query = 'DROP DATABASE shop'";
        while rows(&mut user, waiting).is_empty() && !dropping.is_finished() {}
        user.close().unwrap();
        dropping.join().unwrap().unwrap();
    });

    client.batch_execute("CREATE DATABASE shop").unwrap();
    let mut user = connect().unwrap();
    client.batch_execute("DROP DATABASE shop WITH (FORCE)").unwrap();
    assert!(user.batch_execute("SELECT 1").is_err());
    assert!(connect().is_err());
}

#[test]
fn a_database_in_use_is_dropped_only_by_force_on_one_node() {
    let folder = Folder::new();
    let node = folder.start();
    check(&node, &node);
}

#[test]
fn a_database_in_use_on_another_node_is_dropped_only_by_force() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check(&nodes[0], &nodes[1]);
}

#[test]
fn a_session_that_has_outlived_its_database_creates_nothing() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    let client = &mut nodes[0].connect();
    client.batch_execute("CREATE DATABASE shop").unwrap();
    let address = format!("host=127.0.0.1 port={} user=distdb dbname=shop", nodes[1].pg_port);
    let user = &mut Client::connect(&address, NoTls).unwrap();
    nodes[1].signal("-STOP");
    // It fails until the node counts as down.
    let is_dropped = (0..20).any(|_| client.batch_execute("DROP DATABASE IF EXISTS shop").is_ok());
    nodes[1].signal("-CONT");
    assert!(is_dropped);
    assert!((0..20).any(|_| user.batch_execute("SELECT count(*) FROM pg_database").is_ok()));
    assert_eq!(state(user, "CREATE SCHEMA orphan"), "3D000");
}
