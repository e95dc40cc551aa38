//! Every HTTP route and every call of the key-value protocol, as nobody, reader, writer and administrator. One that is not listed
//! here fails the test.

use super::{
    callers::{
        CALLERS,
        Caller::{self, Administrator, Nobody, Reader, Writer},
        PASSWORD, basic, connect, start_cluster, start_single,
    },
    logins,
};
use crate::{
    cluster::Plan,
    driver::{Router, send_raw, text},
    harness::Node,
    key_value::state,
};
use distdb::{
    client::{Driver, DriverOptions},
    transport::{
        Class,
        kv::{self, Call, Empty},
    },
};
use prost::Message;
use serde_json::Value;
use std::{collections::BTreeSet, path::Path};

/// Routes that only the administrator may call. They get a parameter that makes most of them do nothing.
const FOR_ADMINISTRATORS: &[&str] = &[
    "GET /activity",
    "GET /cluster/events",
    "GET /cluster/slots",
    "GET /nodes/{id}/memtable",
    "GET /nodes/{id}/replication",
    "GET /nodes/{id}/sstables",
    "GET /nodes/{id}/wal",
    "POST /actions/cancel_statement",
    "POST /actions/terminate_session",
    "POST /actions/verify",
    "POST /backup/begin",
    "POST /backup/changes",
    "POST /backup/end",
    "POST /backup/follow",
    "POST /backup/read",
    "POST /backup/unfollow",
    "POST /cluster/actions/anti_entropy",
    "POST /cluster/actions/cancel_job",
    "POST /cluster/actions/check_cold_partitions",
    "POST /cluster/actions/check_hot_partitions",
    "POST /cluster/actions/compact",
    "POST /cluster/actions/failover",
    "POST /cluster/actions/mark_hot_key",
    "POST /cluster/actions/merge_partitions",
    "POST /cluster/actions/rebalance",
    "POST /cluster/actions/reset_metrics",
    "POST /cluster/actions/split_partition",
    "POST /cluster/actions/transfer_partition",
    "POST /cluster/merge",
    "POST /cluster/move",
    "POST /cluster/rebuild",
    "POST /cluster/remove",
    "POST /cluster/replace",
    "POST /cluster/reset",
    "POST /cluster/set",
    "POST /cluster/split",
    "POST /cluster/token",
    "POST /files/hold",
    "POST /files/keep",
    "POST /files/release",
    "POST /nodes/{id}/replication",
    "POST /restore/begin",
    "POST /restore/discard",
    "POST /restore/finish",
    "POST /restore/write",
    "POST /stop",
];

const VALUE: &str = r#"{"value": "{}"}"#;
const INCREMENT: &str = r#"{"op": "increment", "value": 1}"#;
const DOCS: &str = "namespace=docs";

/// The other routes: the least caller that may, the query string, the body, and the status that such a caller gets.
const FOR_OTHERS: &[(&str, Caller, &str, &str, u16)] = &[
    ("GET /", Nobody, "", "", 200),
    ("GET /assets/{file}", Nobody, "", "", 404),
    ("GET /health", Nobody, "", "", 200),
    ("GET /ready", Nobody, "", "", 200),
    ("GET /login", Nobody, "", "", 200),
    ("POST /login", Nobody, "", r#"{"user": "reader", "password": "reads"}"#, 200),
    ("POST /logout", Reader, "", "", 400),
    ("GET /openapi.json", Reader, "", "", 200),
    ("GET /metrics", Reader, "", "", 200),
    ("GET /cluster", Reader, "", "", 200),
    ("GET /cluster/history", Reader, "", "", 200),
    ("GET /cluster/metrics", Reader, "", "", 200),
    ("GET /cluster/safe_to_stop", Reader, "", "", 200),
    ("GET /nodes", Reader, "", "", 200),
    ("POST /sql", Writer, "", r#"{"sql": "DELETE FROM kv.docs WHERE partition_key = 'none'"}"#, 200),
    ("POST /transactions", Reader, "", "", 201),
    ("POST /transactions/{tx_id}/commit", Reader, "", "", 404),
    ("POST /transactions/{tx_id}/abort", Reader, "", "", 404),
    ("GET /namespaces", Reader, "", "", 200),
    ("POST /namespaces", Administrator, "", r#"{"name": "made"}"#, 201),
    ("GET /namespaces/{name}", Reader, "", "", 200),
    ("PATCH /namespaces/{name}", Administrator, "", r#"{"index_fields": ["size"]}"#, 200),
    ("DELETE /namespaces/{name}", Administrator, "", "", 200),
    ("POST /data/records", Writer, DOCS, r#"{"partition_key": "p", "value": "{}"}"#, 201),
    ("PUT /data/records/{partition_key}", Writer, DOCS, VALUE, 200),
    ("PUT /data/records/{partition_key}/{clustering_key}", Writer, DOCS, VALUE, 200),
    ("GET /data/records", Reader, DOCS, "", 200),
    ("GET /data/records/{partition_key}", Reader, DOCS, "", 200),
    ("GET /data/records/{partition_key}/{clustering_key}", Reader, DOCS, "", 200),
    ("GET /data/query_index", Reader, "namespace=docs&field=color&value=red", "", 200),
    ("DELETE /data/records/{partition_key}", Writer, DOCS, "", 200),
    ("DELETE /data/records/{partition_key}/{clustering_key}", Writer, DOCS, "", 200),
    ("POST /data/crdt/{partition_key}", Writer, "namespace=counts", INCREMENT, 200),
    ("POST /data/crdt/{partition_key}/{clustering_key}", Writer, "namespace=counts", INCREMENT, 200),
    ("GET /cluster/partitions", Reader, DOCS, "", 200),
    ("GET /cluster/locate", Reader, "namespace=docs&key=p", "", 200),
    ("GET /cluster/jobs", Reader, DOCS, "", 200),
    ("GET /cluster/hot_partitions", Reader, DOCS, "", 200),
    ("GET /cluster/hot_keys", Reader, DOCS, "", 200),
    ("POST /actions/analyze/{table}", Administrator, "", "", 200),
    ("GET /stats/table/{table}", Reader, "", "", 200),
    ("GET /stats/table/{table}/columns", Reader, "", "", 200),
];

/// The routes of the OpenAPI document, which has all of the route table, that are not in the list; and the other way round.
fn unlisted(document: &Value, listed: &BTreeSet<String>) -> Vec<String> {
    let mut served = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        let operations = item.as_object().unwrap().iter().filter(|(_, it)| it.get("x-distdb-level").is_some());
        served.extend(operations.map(|(method, _)| format!("{} {path}", method.to_uppercase())));
    }
    served.symmetric_difference(listed).cloned().collect()
}

fn check_routes(node: &Node) {
    let (mut apis, mut outsider) = (CALLERS.map(|caller| caller.api(node)), basic(node, "outsider", "x"));
    let document = outsider.document();
    let commands = FOR_ADMINISTRATORS.iter().map(|route| (*route, Administrator, "unknown=1", "", 0));
    let routes: Vec<_> = FOR_OTHERS.iter().copied().chain(commands).collect();
    let mut listed: BTreeSet<String> = routes.iter().map(|route| route.0.to_owned()).collect();
    assert_eq!(unlisted(document, &listed), [""; 0], "list every route here, with who may call it");
    listed.remove("POST /stop");
    assert_eq!(unlisted(document, &listed), ["POST /stop"]);
    for (route, least, query, body, status) in routes {
        let (method, template) = route.split_once(' ').unwrap();
        let segments = template.split('/').map(|segment| match segment {
            "{table}" => "kv.docs",
            "{name}" => "made",
            _ if segment.starts_with('{') => "p",
            _ => segment,
        });
        let (target, headers) =
            (format!("{}?{query}", segments.collect::<Vec<_>>().join("/")), [("X-Distdb-Command", "1")]);
        if document["paths"][template][method.to_lowercase()]["x-distdb-level"] == "table" {
            assert_eq!(
                outsider.send(method, &target, &headers, body.as_bytes()).status,
                403,
                "{route} without privileges"
            );
        }
        for (caller, api) in CALLERS.into_iter().zip(&mut apis) {
            let reply = api.send(method, &target, &headers, body.as_bytes());
            let is_expected = match caller {
                _ if caller >= least => {
                    reply.status == status || (status == 0 && ![401, 403, 500].contains(&reply.status))
                }
                Nobody => reply.status == 401,
                _ => reply.status == 403,
            };
            assert!(is_expected, "{route} as {caller:?}: {} {:.300}", reply.status, reply.text());
        }
    }
}

/// Each call by its name in the protocol, with the least caller that may make it and what that one gets.
fn calls() -> Vec<(&'static str, Caller, Call, &'static str)> {
    let key = || Some(kv::Key { partition_key: "p".into(), ..kv::Key::default() });
    let sql = |sql: &str| kv::SqlRequest { sql: sql.into(), params: String::new() };
    // One item, whose key is empty.
    let row = || kv::RowKey { table: "kv.docs".into(), database: String::new(), values: r#"["row", ""]"#.into() };
    let rows = kv::ListRowsRequest { prefix: Some(row()), limit: 1, ..Default::default() };
    let batch = || kv::BatchRequest { items: vec![0].into() };
    let range = kv::RangeRequest { partition_key: "p".into(), limit: 1, ..kv::RangeRequest::default() };
    vec![
        ("Get", Reader, Call::Get(kv::GetRequest { key: key() }), "ok"),
        ("GetForUpdate", Writer, Call::GetForUpdate(kv::GetRequest { key: key() }), "22023"),
        ("Put", Writer, Call::Put(kv::PutRequest { key: key(), value: "{}".into(), context: None }), "ok"),
        ("Delete", Writer, Call::Delete(kv::DeleteRequest { key: key(), context: None }), "ok"),
        (
            "ApplyCrdt",
            Writer,
            Call::ApplyCrdt(kv::CrdtRequest { key: key(), op: Some(kv::CrdtOp::Increment(1)) }),
            "ok",
        ),
        ("ScanRange", Reader, Call::ScanRange(range), "ok"),
        (
            "ListByIndex",
            Reader,
            Call::ListByIndex(kv::IndexRequest { field: "color".into(), value: "red".into() }),
            "ok",
        ),
        ("BeginTransaction", Reader, Call::BeginTransaction(kv::BeginRequest::default()), "ok"),
        ("CommitTransaction", Reader, Call::CommitTransaction(Empty {}), "22023"),
        ("AbortTransaction", Reader, Call::AbortTransaction(Empty {}), "22023"),
        ("Execute", Writer, Call::Execute(sql("DELETE FROM kv.docs WHERE partition_key = 'none'")), "ok"),
        ("ExecuteDDL", Administrator, Call::ExecuteDdl(sql("CREATE SCHEMA made; DROP SCHEMA made")), "ok"),
        ("Ping", Reader, Call::Ping(Empty {}), "ok"),
        ("GetPartitionMap", Reader, Call::GetPartitionMap(Empty {}), "ok"),
        ("UpdatePartitionMap", Reader, Call::UpdatePartitionMap(Empty {}), "ok"),
        ("UpdateHashRing", Reader, Call::UpdateHashRing(Empty {}), "ok"),
        ("GetBatch", Reader, Call::GetBatch(batch()), "ok"),
        // The namespace has an index.
        ("WriteBatch", Writer, Call::WriteBatch(batch()), "0A000"),
        ("GetForShare", Writer, Call::GetForShare(kv::GetRequest { key: key() }), "22023"),
        ("BeginSharedTransaction", Reader, Call::BeginSharedTransaction(kv::BeginRequest::default()), "22023"),
        ("GetRow", Reader, Call::GetRow(kv::GetRowRequest { key: Some(row()), ..Default::default() }), "ok"),
        ("PutRow", Writer, Call::PutRow(kv::PutRowRequest { key: Some(row()), columns: "{}".into() }), "ok"),
        ("DeleteRow", Writer, Call::DeleteRow(row()), "ok"),
        ("ListRows", Reader, Call::ListRows(rows), "ok"),
    ]
}

/// `send` makes calls at a node or a router.
fn check_calls(send: impl Fn(Vec<kv::Request>) -> Vec<String>) {
    let protocol = include_str!("../../../proto/kv.proto").lines();
    let declared: Vec<&str> = protocol.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()).collect();
    assert_eq!(
        declared,
        Vec::from_iter(calls().iter().map(|call| call.0)),
        "list every call here, with who may make it"
    );
    let (mut requests, mut expected) = (Vec::new(), Vec::new());
    for (name, least, call, outcome) in calls() {
        let mut add = |login: Option<(&'static str, &'static str)>, outcome: &str| {
            let login =
                login.map(|(user, password)| kv::Login { user: user.into(), password: password.into(), driver: 1 });
            let namespace = if name == "ApplyCrdt" { "counts" } else { "docs" }.into();
            expected.push(format!("{name} as {:?}: {outcome}", login.as_ref().map(|login| &login.user)));
            requests.push(kv::Request { namespace, login, call: Some(call.clone()), ..kv::Request::default() });
        };
        // The administrator first, so that the others meet whatever it has left in caches.
        for caller in CALLERS.into_iter().rev() {
            add(
                caller.login(),
                if caller >= least {
                    outcome
                } else if caller == Nobody {
                    "28000"
                } else {
                    "42501"
                },
            );
        }
        add(Some(("outsider", "x")), if name == "Ping" || name.ends_with("Transaction") { outcome } else { "42501" });
    }
    let answers = send(requests);
    assert_eq!(answers.len(), expected.len());
    for (answer, expected) in answers.iter().zip(expected) {
        assert!(expected.ends_with(answer), "expected {expected}, got {answer}");
    }
}

/// The driver itself, at a node or a router.
fn check_driver(port: u16, certs: &Path, node: &Node) {
    let options = || DriverOptions::load(&format!("127.0.0.1:{port}"), certs, "app").unwrap();
    let refused = [options(), options().with_password("writer", "wrong"), options().with_password("unknown", "wrong")];
    assert_eq!(refused.map(|options| state(Driver::connect(options))), ["28000", "28P01", "28P01"]);
    assert!(!format!("{:?}", options().with_password("writer", "writes")).contains("writes"));
    let mut administrator = connect(node, "distdb", PASSWORD).unwrap();
    administrator
        .batch_execute("CREATE USER app PASSWORD 'old'; GRANT INSERT, UPDATE ON kv.docs, kv.counts TO app")
        .unwrap();
    let client = Driver::connect(options().with_password("app", "old")).unwrap().client("").namespace("docs");
    client.put("key", "{}").unwrap();
    assert_eq!(
        [state(client.get("key")), state(client.delete("key")), state(client.namespace("counts").apply_crdt("key", 1))],
        ["42501"; 3]
    );
    administrator.batch_execute("GRANT SELECT ON kv.docs TO app").unwrap();
    let transaction = client.begin_transaction().unwrap();
    assert_eq!(text(transaction.get_for_update("key")), "{}");
    administrator.batch_execute("REVOKE ALL ON kv.docs, kv.counts FROM app").unwrap();
    assert_eq!(state(transaction.put("key", "{}")), "42501");
    transaction.abort().unwrap();
    assert_eq!(client.execute("SELECT current_user", &[]).unwrap().rows, [[Some("app".to_owned())]]);
    administrator.batch_execute("ALTER ROLE app PASSWORD 'new'").unwrap();
    assert_eq!(state(client.ping()), "28P01");
    administrator.batch_execute("DROP ROLE app").unwrap();
}

fn check_all(plan: &Plan, nodes: &[Node]) {
    let (last, certs) = (&nodes[nodes.len() - 1], plan.certs());
    check_routes(last);
    let router = Router::start(plan.ports[0], &certs);
    for port in [plan.ports[0], router.1] {
        check_calls(|requests| {
            let bodies = requests.into_iter().map(|request| (Class::Operations, request.encode_to_vec()));
            send_raw(port, &certs, bodies.collect()).into_iter().map(state).collect()
        });
        check_driver(port, &certs, last);
    }
    logins::check_tokens(&nodes[0], last);
    logins::check_scram(last, &plan.folder.path().join(format!("data{}/tls/server.crt", nodes.len() - 1)));
}

#[test]
fn one_node_checks_every_route_and_call() {
    let plan = Plan::new();
    check_all(&plan, &[start_single(&plan)]);
}

#[test]
fn three_nodes_check_every_route_and_call() {
    let mut plan = Plan::new();
    let mut nodes = start_cluster(&mut plan);
    check_all(&plan, &nodes);
    // A node that restarts alone cannot know the roles. It needs no password in its settings to stay closed.
    nodes.drain(..).for_each(Node::kill);
    logins::check_waiting_node(&plan);
}
