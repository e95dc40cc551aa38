//! Every operation on a table that HTTP and the driver offer, with the SQL that needs the same privileges.

use Request::{Driver, Http, Step};
use distdb::{
    Result, RowScan,
    client::{KvClient, Transaction},
};

/// How an operation is requested. `$` stands for the namespace.
#[derive(Clone, Copy)]
pub enum Request {
    /// A route of the OpenAPI document, its query string and its body.
    Http(&'static str, &'static str, &'static str),
    /// A call by its name in the protocol.
    Driver(&'static str, fn(&KvClient) -> Result<()>),
    /// One that only a transaction has.
    Step(&'static str, fn(&Transaction) -> Result<()>),
}

/// The transaction that a request is part of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Alone,
    Optimistic,
    TwoPhase,
    /// Two-phase locking, where the outcome is whether the request has locked the record `held`.
    Locks,
}

pub struct Operation {
    pub request: Request,
    pub namespace: &'static str,
    pub mode: Mode,
    /// Statements that must all succeed.
    pub sql: String,
}

impl Request {
    pub fn name(self) -> &'static str {
        let (Http(name, ..) | Driver(name, _) | Step(name, _)) = self;
        name
    }
}

const SELECT: &str = "SELECT value FROM kv.$ LIMIT 1";
const FOR_UPDATE: &str = "SELECT value FROM kv.$ WHERE partition_key = 'held' FOR UPDATE";
/// The answer to a put or delete does not tell whether the record existed, so their statements read no column.
const INSERT: &str = "INSERT INTO kv.$ (partition_key, clustering_key) SELECT 'p', '' WHERE false";
const UPDATE: &str = "UPDATE kv.$ SET value = '{}' WHERE false";
const DELETE: &str = "DELETE FROM kv.$ WHERE false";

const NAMESPACE: &str = "namespace=$";
const VALUE: &str = r#"{"value": "{}"}"#;
const INCREMENT: &str = r#"{"op": "increment", "value": 1}"#;

const READS: &[Request] = &[
    Http("GET /data/records", NAMESPACE, ""),
    Http("GET /data/records/{partition_key}", NAMESPACE, ""),
    Http("GET /data/records/{partition_key}/{clustering_key}", NAMESPACE, ""),
    Driver("Get", |client| client.get("held").map(drop)),
    Driver("ScanRange", |client| client.get_range("held", "", "z").map(drop)),
];
const LOOKUPS: &[Request] = &[
    Http("GET /data/query_index", "namespace=$&field=color&value=red", ""),
    Driver("ListByIndex", |client| client.secondary_query("color", "red").map(drop)),
];
const LOCKING_READS: &[Request] = &[
    Http("GET /data/records/{partition_key}", "namespace=$&for_update=true", ""),
    Step("GetForUpdate", |transaction| transaction.get_for_update("held").map(drop)),
];
const SHARED_READS: &[Request] = &[
    Http("GET /data/records/{partition_key}", "namespace=$&for_share=true", ""),
    Step("GetForShare", |transaction| transaction.get_for_share("held").map(drop)),
];
/// `kv.items` is a table that is no namespace.
const ROW_READS: &[Request] = &[
    Http("GET /data/records", "table=kv.$", ""),
    Http("GET /data/records/{partition_key}", "table=kv.$", ""),
    Driver("GetRow", |client| client.table("kv.items").get(&["held".into()]).map(drop)),
    Driver("ListRows", |client| client.table("kv.items").scan(&RowScan::first(1)).map(drop)),
];
const ROW_LOCKS: &[Request] = &[
    Http("GET /data/records/{partition_key}", "table=kv.$&for_update=true", ""),
    Driver("GetRow", |client| client.table("kv.items").get_for_share(&["held".into()]).map(drop)),
];
const ROW_PUTS: &[Request] = &[
    Http("PUT /data/records/{partition_key}", "table=kv.$", r#"{"value": {"value": "v"}}"#),
    Driver("PutRow", |client| client.table("kv.items").put(&["p".into()], &[("value", "v".into())]).map(drop)),
];
const ROW_DELETES: &[Request] = &[
    Http("DELETE /data/records/{partition_key}", "table=kv.$", ""),
    Driver("DeleteRow", |client| client.table("kv.items").delete(&["p".into()]).map(drop)),
];
const PUTS: &[Request] = &[
    Http("POST /data/records", NAMESPACE, r#"{"partition_key": "p", "value": "{}"}"#),
    Http("PUT /data/records/{partition_key}", NAMESPACE, VALUE),
    Http("PUT /data/records/{partition_key}/{clustering_key}", NAMESPACE, VALUE),
    Driver("Put", |client| client.put("p", "{}").map(drop)),
];
const DELETES: &[Request] = &[
    Http("DELETE /data/records/{partition_key}", NAMESPACE, ""),
    Http("DELETE /data/records/{partition_key}/{clustering_key}", NAMESPACE, ""),
    Driver("Delete", |client| client.delete("p").map(drop)),
];
const INCREMENTS: &[Request] = &[
    Http("POST /data/crdt/{partition_key}", NAMESPACE, INCREMENT),
    Http("POST /data/crdt/{partition_key}/{clustering_key}", NAMESPACE, INCREMENT),
    Driver("ApplyCrdt", |client| client.apply_crdt("p", 1).map(drop)),
];
/// Their answers contain keys or values.
const REPORTS: &[Request] = &[
    Http("GET /cluster/partitions", NAMESPACE, ""),
    Http("GET /cluster/locate", "namespace=$&key=p", ""),
    Http("GET /cluster/jobs", NAMESPACE, ""),
    Http("GET /cluster/hot_partitions", NAMESPACE, ""),
    Http("GET /cluster/hot_keys", NAMESPACE, ""),
    Http("GET /stats/table/{table}", "", ""),
    Http("GET /stats/table/{table}/columns", "", ""),
];
const STATEMENTS: &[Request] = &[
    Http("POST /sql", "", r#"{"sql": "UPDATE kv.docs SET value = '{}' WHERE false"}"#),
    Driver("Execute", |client| client.execute(&UPDATE.replace('$', "docs"), &[]).map(drop)),
];
const CREATIONS: &[Request] = &[
    Http("POST /namespaces", "", r#"{"name": "made"}"#),
    Driver("ExecuteDDL", |client| client.execute_ddl("CREATE TABLE kv.other (); DROP TABLE kv.other")),
];

/// Each request on each kind of namespace and in each kind of transaction that takes it.
pub fn operations() -> Vec<Operation> {
    const ALONE: &[Mode] = &[Mode::Alone];
    const ANY: &[Mode] = &[Mode::Alone, Mode::Optimistic, Mode::TwoPhase];
    let mut all = Vec::new();
    let mut add = |requests: &[Request], namespace: &'static str, modes: &[Mode], sql: &str| {
        for &mode in modes {
            let sql = sql.replace('$', namespace);
            all.extend(requests.iter().map(|&request| Operation { request, namespace, mode, sql: sql.clone() }));
        }
    };
    // The answer to a change of siblings or a counter shows the record.
    for (namespace, modes, shown) in
        [("docs", ANY, ""), ("latest", &ANY[..2], ""), ("carts", ALONE, " RETURNING value")]
    {
        add(READS, namespace, modes, SELECT);
        add(PUTS, namespace, modes, &format!("{INSERT}; {UPDATE}{shown}"));
        add(DELETES, namespace, modes, &format!("{DELETE}{shown}"));
    }
    add(LOOKUPS, "docs", ANY, SELECT);
    add(LOCKING_READS, "docs", &ANY[1..], FOR_UPDATE);
    add(SHARED_READS, "docs", &ANY[1..], &FOR_UPDATE.replace("UPDATE", "SHARE"));
    add(ROW_READS, "items", ANY, SELECT);
    add(ROW_LOCKS, "items", &ANY[1..], FOR_UPDATE);
    add(ROW_PUTS, "items", ANY, &format!("{INSERT}; {UPDATE} RETURNING value"));
    add(ROW_DELETES, "items", ANY, &format!("{DELETE} RETURNING value"));
    // Unlike SQL's locking reads, two-phase locking is for every reader.
    add(&[READS, LOOKUPS].concat(), "docs", &[Mode::Locks], SELECT);
    add(&[Driver("GetBatch", |client| client.get_many(["held"]).remove(0).map(drop))], "plain", ALONE, SELECT);
    let put = Driver("WriteBatch", |client| client.put_many([("p", "{}")]).remove(0).map(drop));
    add(&[put], "plain", ALONE, &format!("{INSERT}; {UPDATE}"));
    add(&[Driver("WriteBatch", |client| client.delete_many(["p"]).remove(0).map(drop))], "plain", ALONE, DELETE);
    add(
        INCREMENTS,
        "counts",
        ALONE,
        &format!("{INSERT}; UPDATE kv.$ SET value = value + 1 WHERE false RETURNING value"),
    );
    add(REPORTS, "docs", ALONE, SELECT);
    add(STATEMENTS, "docs", ALONE, UPDATE);
    add(&[Http("POST /actions/analyze/{table}", "", "")], "docs", ALONE, "ANALYZE kv.$");
    add(CREATIONS, "made", ALONE, "BEGIN; CREATE TABLE kv.$ ()");
    let patch = Http("PATCH /namespaces/{name}", "", r#"{"index_fields": ["size"]}"#);
    add(&[patch], "spare", ALONE, "BEGIN; CREATE INDEX ON kv.$ (value)");
    add(&[Http("DELETE /namespaces/{name}", "", "")], "spare", ALONE, "BEGIN; DROP TABLE kv.$");
    all
}
