//! Replication slots through SQL, the HTTP API, the metrics and backups.

use crate::{
    backup::{done, text},
    harness::{Folder, Node},
    partitions::eventually,
};
use postgres::{Client, NoTls};

/// The only value of a query, or its SQLSTATE.
fn answer(client: &mut Client, query: &str) -> String {
    match client.query_one(&format!("SELECT ({query})::text"), &[]) {
        Ok(row) => row.get(0),
        Err(error) => error.code().expect("a SQLSTATE").code().into(),
    }
}

fn create(client: &mut Client, arguments: &str) -> String {
    answer(client, &format!("SELECT slot_name FROM pg_create_logical_replication_slot({arguments})"))
}

#[test]
fn the_functions_answer_as_in_postgresql() {
    let folder = Folder::new();
    let node = folder.start();
    let client = &mut node.connect();
    for (arguments, expected) in [
        ("'s', 'pgoutput'", "s"),
        ("'s', 'pgoutput'", "42710"),
        ("'', 'pgoutput'", "42602"),
        ("'Upper', 'pgoutput'", "42602"),
        ("'t', 'test_decoding'", "0A000"),
        ("'t', 'pgoutput', twophase => true", "0A000"),
        ("'t', 'pgoutput', temporary => true", "t"),
    ] {
        assert_eq!(create(client, arguments), expected, "{arguments}");
    }
    let many =
        "SELECT count(pg_create_logical_replication_slot('n' || i, 'pgoutput', true)) FROM generate_series(1, 99) i";
    for (query, expected) in [
        ("pg_create_physical_replication_slot('p')", "0A000"),
        ("pg_drop_replication_slot('none')", "42704"),
        ("pg_replication_slot_advance('s', '0/0')", "22023"),
        ("pg_replication_slot_advance('s', '0/1')", "55000"),
        ("(pg_replication_slot_advance('s', 'FFFFFFFF/0')).end_lsn <= distdb_stream_position()", "true"),
        ("SELECT slot_name FROM pg_replication_slots ORDER BY confirmed_flush_lsn DESC LIMIT 1", "s"),
        ("SELECT state FROM system.replication_slots WHERE pid = pg_backend_pid()", "active"),
        ("pg_drop_replication_slot('t')", ""),
        (many, "53400"),
        ("SELECT count(*) = current_setting('max_replication_slots')::int FROM pg_replication_slots", "true"),
    ] {
        assert_eq!(answer(client, query), expected, "{query}");
    }
    client.batch_execute("CREATE ROLE plain; CREATE ROLE feeder REPLICATION; SET ROLE plain").unwrap();
    assert_eq!([create(client, "'u', 'pgoutput'"), answer(client, "pg_drop_replication_slot('s')")], ["42501"; 2]);
    client.batch_execute("SET ROLE feeder; SELECT pg_drop_replication_slot('s')").unwrap();
}

#[test]
fn a_database_takes_its_inactive_slots_with_it() {
    let folder = Folder::new();
    let node = folder.start();
    let client = &mut node.connect();
    client.batch_execute("CREATE DATABASE shop").unwrap();
    let mut other =
        Client::connect(&format!("host=127.0.0.1 port={} user=distdb dbname=shop", node.pg_port), NoTls).unwrap();
    assert_eq!([create(&mut other, "'s', 'pgoutput'"), create(&mut other, "'t', 'pgoutput', true")], ["s", "t"]);
    assert_eq!(answer(client, "pg_replication_slot_advance('s', distdb_stream_position())"), "55000");
    for statement in ["DROP DATABASE shop", "DROP DATABASE shop WITH (FORCE)"] {
        assert_eq!(client.batch_execute(statement).unwrap_err().code().unwrap().code(), "55006");
    }
    other.close().unwrap();
    eventually("the end of the session", || node.connect().batch_execute("DROP DATABASE shop").is_ok());
    assert_eq!(answer(client, "SELECT count(*) FROM pg_replication_slots"), "0");
    assert_eq!(create(client, "'s', 'pgoutput'"), "s");
}

#[test]
fn a_restore_invalidates_the_slots_of_its_backup_only() {
    let folder = Folder::new();
    let (node, backups, data) = (folder.start(), folder.path().join("backups"), folder.path().join("restored"));
    create(&mut node.connect(), "'old', 'pgoutput'");
    done(&["backup", text(&backups), "--http-port", &node.http_port.to_string()]);
    node.kill();
    done(&["restore", text(&backups), "--data-dir", text(&data)]);
    let start = || Node::start(data.clone(), &[]).unwrap_or_else(|log| panic!("{log}"));
    let node = start();
    assert_eq!(answer(&mut node.connect(), "pg_replication_slot_advance('old', distdb_stream_position())"), "55000");
    create(&mut node.connect(), "'new', 'pgoutput'");
    node.kill();
    let node = start();
    let states = "SELECT array_agg(wal_status ORDER BY slot_name) FROM pg_replication_slots";
    assert_eq!(answer(&mut node.connect(), states), "{reserved,lost}");
    assert!(node.http("GET", "/cluster/slots").1.contains("history began anew"));
    let is_invalid = |line: &str| line.starts_with("distdb_slot_invalid{") && line.ends_with("slot=\"old\"} 1");
    eventually("the metric", || node.http("GET", "/metrics").1.lines().any(is_invalid));
}
