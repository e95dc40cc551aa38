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
        let row = api.call("PUT", "/data/records/x/y?table=kv.docs", json!({ "value": { "value": "{}" } }));
        assert_eq!(row.0, status, "{holder}");
        assert!(client.get("x").unwrap().is_some());
    }
}

/// A refused call takes no lock, and a transaction's id lends no privileges.
fn check_row_privileges(node: &Node) {
    let script =
        "CREATE TABLE owned (id int PRIMARY KEY); GRANT SELECT ON owned TO reader; GRANT ALL ON owned TO writer";
    connect(node, "distdb", PASSWORD).unwrap().batch_execute(script).unwrap();
    let (mut reader, mut writer, body) = (Caller::Reader.api(node), Caller::Writer.api(node), json!({ "value": {} }));
    let ids = [&mut reader, &mut writer]
        .map(|api| api.call("POST", "/transactions", json!({})).1["tx_id"].as_str().unwrap().to_owned());
    let [reading, writing] = ids.each_ref().map(|id| format!("/data/records/1?table=owned&tx_id={id}"));
    assert_eq!(
        [reader.call("PUT", &reading, body.clone()).0, reader.get(&format!("{reading}&for_share=true")).0],
        [403; 2]
    );
    assert_eq!([writer.call("PUT", &writing, body.clone()).0, reader.call("PUT", &writing, body).0], [200, 400]);
    assert_eq!(reader.get(&reading).0, 404);
    assert_eq!(ids.map(|id| writer.call("POST", &format!("/transactions/{id}/abort"), json!({})).0), [200; 2]);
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
    check_row_privileges(&node);
    check_read_only(&plan, &node);
}

#[test]
fn three_nodes_guard_records() {
    let mut plan = Plan::new();
    let nodes = start_cluster(&mut plan);
    check_triggers_are_refused(&nodes[1]);
    check_read_only(&plan, &nodes[2]);
}
