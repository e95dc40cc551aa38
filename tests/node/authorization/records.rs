//! The key-value calls cannot get around what stops a SQL write: a read-only role, or a trigger.

use super::callers::{Caller, PASSWORD, connect, start_cluster, start_single};
use crate::{cluster::Plan, harness::Node, key_value::state};
use distdb::client::{Driver, DriverOptions};
use serde_json::json;

fn check_read_only(plan: &Plan, node: &Node) {
    let mut administrator = connect(node, "distdb", PASSWORD).unwrap();
    let options = DriverOptions::load(&format!("127.0.0.1:{}", plan.ports[0]), plan.certs(), "app").unwrap();
    let client = Driver::connect(options.with_password("writer", "writes")).unwrap().client("").namespace("docs");
    let mut api = Caller::Writer.api(node);
    for (holder, value, expected, status) in [
        ("DATABASE postgres", "on", "ok", 200),
        ("DATABASE distdb", "true", "25006", 409),
        ("ROLE writer", "off", "ok", 200),
        ("ROLE writer IN DATABASE distdb", "1", "25006", 409),
    ] {
        administrator.batch_execute(&format!("ALTER {holder} SET default_transaction_read_only = {value}")).unwrap();
        let transaction = client.begin_transaction().unwrap();
        let states = [
            state(client.put("key", "{}")),
            state(client.delete("key")),
            state(client.namespace("counts").apply_crdt("key", 1)),
            state(transaction.get_for_update("other")),
            state(transaction.put("other", "{}")),
        ];
        transaction.abort().unwrap();
        assert_eq!(states, [expected; 5], "{holder}");
        assert_eq!(api.call("PUT", "/data/records/x?namespace=docs", json!({ "value": "{}" })).0, status, "{holder}");
        assert!(client.get("x").unwrap().is_some());
    }
}

fn check_triggers_are_refused(node: &Node) {
    let mut administrator = connect(node, "distdb", PASSWORD).unwrap();
    let trigger = |table: &str| format!("CREATE TRIGGER t BEFORE INSERT ON {table} EXECUTE FUNCTION nop()");
    let script = "CREATE FUNCTION nop() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        CREATE TABLE outside (partition_key text, clustering_key text, value text, PRIMARY KEY (partition_key, clustering_key));
        CREATE TABLE kv.unlike (partition_key text, clustering_key text, v text, PRIMARY KEY (partition_key, clustering_key))";
    administrator.batch_execute(&format!("{script}; {}; {}", trigger("outside"), trigger("kv.unlike"))).unwrap();
    for text in [
        trigger("kv.docs"),
        trigger("kv.records"),
        "ALTER TABLE outside SET SCHEMA kv".to_owned(),
        "ALTER TABLE kv.unlike RENAME v TO value".to_owned(),
    ] {
        assert_eq!(administrator.batch_execute(&text).expect_err(&text).code().unwrap().code(), "0A000", "{text}");
    }
}

#[test]
fn one_node_guards_records() {
    let plan = Plan::new();
    let node = start_single(&plan);
    check_triggers_are_refused(&node);
    check_read_only(&plan, &node);
}

#[test]
fn three_nodes_guard_records() {
    let mut plan = Plan::new();
    let nodes = start_cluster(&mut plan);
    check_triggers_are_refused(&nodes[1]);
    check_read_only(&plan, &nodes[2]);
}
