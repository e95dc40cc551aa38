//! HTTP and the driver allow a role what SQL allows it: every operation is tried under many sets of grants.
//!
//! One role keeps its connections while its grants change, which saves logins and also finds checks that are wrongly cached.

use super::{
    callers::{Caller, PASSWORD, basic, connect, start_cluster, start_single},
    operations::{Mode, Operation, Request, operations},
};
use crate::{api::Api, cluster::Plan, harness::Node, key_value::state};
use distdb::{
    LockStrategy, TransactionOptions,
    client::{Driver, DriverOptions},
};
use postgres::{Client, NoTls};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

const TABLES: &str = "kv.docs, kv.plain, kv.latest, kv.carts, kv.counts, kv.spare, kv.items";
const OK: &str = "ok";
const UNLOCKED: &str = "no lock";

/// Statements that give the role `u` its rights, and those that take back what is not a privilege of `u` on the tables `$`.
type Grants = (String, &'static str);

fn table_grants() -> impl Iterator<Item = Grants> {
    (0..16_u32).map(|set| {
        let all = ["SELECT", "INSERT", "UPDATE", "DELETE"].into_iter().enumerate();
        let chosen = all.filter(|(bit, _)| set & (1 << *bit) != 0).map(|(_, privilege)| privilege);
        // These three must allow nothing.
        let list = Vec::from_iter(chosen.chain(["TRUNCATE", "REFERENCES", "TRIGGER"])).join(", ");
        (format!("GRANT {list} ON $ TO u"), "")
    })
}

fn other_grants() -> impl Iterator<Item = Grants> {
    let all = [
        ("GRANT writer TO u", "REVOKE writer FROM u"),
        ("GRANT writer TO u; ALTER ROLE u NOINHERIT", "REVOKE writer FROM u; ALTER ROLE u INHERIT"),
        ("GRANT SELECT, INSERT ON $ TO PUBLIC; GRANT UPDATE ON $ TO u", "REVOKE ALL ON $ FROM PUBLIC"),
        ("GRANT pg_read_all_data TO u", "REVOKE pg_read_all_data FROM u"),
        (
            "GRANT ALL ON $ TO u; ALTER TABLE kv.docs ENABLE ROW LEVEL SECURITY; ALTER ROLE u BYPASSRLS",
            "ALTER TABLE kv.docs DISABLE ROW LEVEL SECURITY; ALTER ROLE u NOBYPASSRLS",
        ),
        ("GRANT SELECT (partition_key), INSERT (partition_key), UPDATE (clustering_key) ON $ TO u", ""),
        ("GRANT pg_write_all_data TO u", "REVOKE pg_write_all_data FROM u"),
        ("GRANT ALL ON $ TO u; REVOKE USAGE ON SCHEMA kv FROM PUBLIC", "GRANT USAGE ON SCHEMA kv TO PUBLIC"),
        ("ALTER TABLE kv.docs OWNER TO u; ALTER TABLE kv.spare OWNER TO u", "REASSIGN OWNED BY u TO distdb"),
        ("ALTER TABLE kv.spare OWNER TO u; GRANT CREATE ON SCHEMA kv TO u", "DROP OWNED BY u"),
        ("ALTER DATABASE distdb OWNER TO u", "ALTER DATABASE distdb OWNER TO distdb"),
        ("GRANT ALL ON $ TO u; ALTER ROLE u SET default_transaction_read_only = on", "ALTER ROLE u RESET ALL"),
        (
            "GRANT ALL ON $ TO u; REVOKE CONNECT ON DATABASE distdb FROM PUBLIC",
            "GRANT CONNECT ON DATABASE distdb TO PUBLIC",
        ),
    ];
    all.into_iter().map(|(grant, undo)| (grant.to_owned(), undo))
}

fn code(error: postgres::Error) -> String {
    error.code().unwrap_or_else(|| panic!("{error:?}")).code().to_owned()
}

/// A session on the PostgreSQL port, which gives the expected outcomes.
struct Reference {
    /// Or the SQLSTATE that refused it.
    session: Result<Client, String>,
    /// ANALYZE only warns of a table that the role may not analyze.
    has_skipped: Arc<AtomicBool>,
}

impl Reference {
    fn open(node: &Node) -> Reference {
        let (mut config, has_skipped) = (postgres::Config::new(), Arc::new(AtomicBool::new(false)));
        let flag = has_skipped.clone();
        config.notice_callback(move |notice| flag.store(notice.message().starts_with("skipping"), Ordering::Relaxed));
        config.host("127.0.0.1").port(node.pg_port).dbname("distdb").user("u").password("pw");
        Reference { session: config.connect(NoTls).map_err(code), has_skipped }
    }

    fn run(&mut self, script: &str) -> Result<(), String> {
        let session = self.session.as_mut().map_err(|state| state.clone())?;
        let outcome = script.split(';').try_for_each(|statement| session.batch_execute(statement));
        if script.starts_with("BEGIN") {
            session.batch_execute("ROLLBACK").unwrap();
        }
        if self.has_skipped.swap(false, Ordering::Relaxed) { Err("42501".into()) } else { outcome.map_err(code) }
    }

    fn outcome(&mut self, operation: &Operation) -> String {
        let Err(state) = self.run(&operation.sql) else { return OK.into() };
        assert!(["42501", "25006"].contains(&state.as_str()), "{}: {state}", operation.sql);
        state
    }
}

struct Matrix<'a> {
    node: &'a Node,
    administrator: Client,
    reference: Reference,
    api: Api,
    driver: Driver,
    /// The number of each operation, with whether it was allowed.
    seen: BTreeSet<(usize, bool)>,
}

impl<'a> Matrix<'a> {
    /// The administrator uses the first node, and `u` the last.
    fn new(plan: &Plan, nodes: &'a [Node]) -> Matrix<'a> {
        let (node, mut api) = (nodes.last().unwrap(), Caller::Administrator.api(&nodes[0]));
        for (name, conflict) in [("latest", "lww"), ("carts", "vector")] {
            let body = json!({ "name": name, "replication": "multi", "conflict": conflict });
            assert_eq!(api.call("POST", "/namespaces", body).0, 201);
        }
        assert_eq!(api.call("POST", "/namespaces", json!({ "name": "plain" })).0, 201);
        let mut administrator = connect(&nodes[0], "distdb", PASSWORD).unwrap();
        for table in ["docs", "latest", "carts"] {
            let rows = r#"('held', '', '{"color": "red"}'), ('held', 'held', '{}')"#;
            administrator.batch_execute(&format!("INSERT INTO kv.{table} VALUES {rows}")).unwrap();
        }
        let items = "CREATE TABLE kv.items (partition_key text PRIMARY KEY, clustering_key text, value text)";
        administrator.batch_execute(&format!("{items}; INSERT INTO kv.items VALUES ('held')")).unwrap();
        administrator.batch_execute("CREATE USER u PASSWORD 'pw'; ANALYZE kv.docs").unwrap();
        let options = DriverOptions::load(&format!("127.0.0.1:{}", plan.ports[0]), plan.certs(), "app").unwrap();
        let driver = Driver::connect(options.with_password("u", "pw")).unwrap();
        let (reference, api) = (Reference::open(node), basic(node, "u", "pw"));
        Matrix { node, administrator, reference, api, driver, seen: BTreeSet::new() }
    }

    /// Replaces the privileges of `u` on the tables. An operation may have dropped `spare`.
    fn grant(&mut self, script: &str) {
        let script = format!(
            "CREATE TABLE IF NOT EXISTS kv.spare
                (partition_key text, clustering_key text, value text, PRIMARY KEY (partition_key, clustering_key));
            REVOKE ALL ON $ FROM u; {script}"
        );
        self.administrator.batch_execute(&script.replace('$', TABLES)).expect(&script);
    }

    fn check(&mut self, (grant, undo): &Grants) -> Vec<String> {
        self.grant(grant);
        // These two apply when a session begins.
        let expected = match grant.contains("CONNECT") || grant.contains("read_only") {
            true => expected(&mut Reference::open(self.node)),
            false => expected(&mut self.reference),
        };
        let differences = self.differences(&expected);
        self.administrator.batch_execute(&undo.replace('$', TABLES)).expect(undo);
        differences.into_iter().map(|difference| format!("{grant}: {difference}")).collect()
    }

    fn differences(&mut self, expected: &BTreeMap<String, String>) -> Vec<String> {
        let mut differences = Vec::new();
        for (number, operation) in operations().iter().enumerate() {
            let Operation { request, namespace, mode, sql } = operation;
            let found = match *request {
                Request::Http(route, query, body) => self.over_http(operation, route, query, body),
                _ => self.by_driver(operation),
            };
            self.seen.insert((number, found == OK));
            if found != expected[sql] {
                differences.push(format!(
                    "{} on {namespace}, {mode:?}: {found}, in SQL {}",
                    request.name(),
                    expected[sql]
                ));
            }
        }
        differences
    }

    fn over_http(&mut self, operation: &Operation, route: &str, query: &str, body: &str) -> String {
        let (method, template) = route.split_once(' ').unwrap();
        let segments = template.split('/').map(|segment| match segment {
            "{table}" => "kv.$",
            "{name}" => "$",
            _ if !segment.starts_with('{') => segment,
            _ if method == "GET" => "held",
            _ => "p",
        });
        let mut target = format!("{}?{query}", Vec::from_iter(segments).join("/")).replace('$', operation.namespace);
        let transaction = (operation.mode != Mode::Alone).then(|| {
            let options = if operation.mode == Mode::Optimistic { "mixed=true" } else { "tx_lock_strategy=2pl" };
            let (_, begun) = self.api.call("POST", &format!("/transactions?{options}"), Value::Null);
            begun["tx_id"].as_str().unwrap().to_owned()
        });
        target.extend(transaction.iter().map(|id| format!("&tx_id={id}")));
        let answer = self.api.send(method, &target, &[], body.as_bytes()).json();
        let outcome = self.observed(operation, answer["error"]["code"].as_str().unwrap_or(OK).to_owned());
        if let Some(id) = transaction {
            let (status, answer) = self.api.call("POST", &format!("/transactions/{id}/abort"), Value::Null);
            assert_eq!(status, 200, "{answer}");
        }
        outcome
    }

    fn by_driver(&mut self, operation: &Operation) -> String {
        let client = self.driver.client("").namespace(operation.namespace);
        let options = match (operation.mode, operation.request) {
            (Mode::Alone, Request::Driver(_, call)) => return state(call(&client)),
            (Mode::Optimistic, _) => TransactionOptions::default().with_mixed(true),
            _ => TransactionOptions::default().with_lock_strategy(LockStrategy::TwoPhase),
        };
        let transaction = client.begin_transaction_with(options).unwrap();
        let outcome = match operation.request {
            Request::Driver(_, call) => call(&transaction),
            Request::Step(_, call) => call(&transaction),
            Request::Http(route, ..) => panic!("{route} is not a call"),
        };
        let outcome = self.observed(operation, state(outcome));
        transaction.abort().unwrap();
        outcome
    }

    /// The outcome of a request whose transaction is still open.
    fn observed(&mut self, operation: &Operation, answer: String) -> String {
        if operation.mode != Mode::Locks {
            return answer;
        }
        let probe = "SELECT FROM kv.docs WHERE partition_key = 'held' FOR UPDATE NOWAIT";
        match self.administrator.batch_execute(probe).map_err(code) {
            Ok(()) if answer == OK => UNLOCKED.into(),
            Ok(()) => answer,
            Err(state) if state == "55P03" => OK.into(),
            Err(state) => state,
        }
    }

    fn assert_agreement(&mut self, all: impl Iterator<Item = Grants>) {
        let differences = Vec::from_iter(all.flat_map(|grants| self.check(&grants)));
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

/// The outcome of each operation's SQL.
fn expected(reference: &mut Reference) -> BTreeMap<String, String> {
    let mut outcomes = BTreeMap::new();
    for operation in operations() {
        outcomes.entry(operation.sql.clone()).or_insert_with(|| reference.outcome(&operation));
    }
    outcomes
}

/// The routes that are guarded by privileges on a table, and the calls of the protocol, that the matrix lacks.
fn unlisted(document: &Value) -> Vec<String> {
    let protocol = include_str!("../../../proto/kv.proto").lines();
    let calls = protocol.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
    let mut names = Vec::from_iter(calls.filter(|call| !call.ends_with("Transaction")).map(str::to_owned));
    for (path, item) in document["paths"].as_object().unwrap() {
        let guarded = item.as_object().unwrap().iter().filter(|(_, it)| it["x-distdb-level"] == "table");
        names.extend(guarded.map(|(method, _)| format!("{} {path}", method.to_uppercase())));
    }
    let listed = BTreeSet::from_iter(operations().iter().map(|operation| operation.request.name()));
    names.retain(|name| !listed.contains(name.as_str()));
    names
}

#[test]
fn on_one_node() {
    let plan = Plan::new();
    let nodes = [start_single(&plan)];
    let mut matrix = Matrix::new(&plan, &nodes);
    // SQL has nothing like these. `routes.rs` checks them.
    assert_eq!(unlisted(matrix.api.document()), ["Ping", "GetPartitionMap", "UpdatePartitionMap", "UpdateHashRing"]);
    matrix.assert_agreement(table_grants().chain(other_grants()));
    assert_eq!(matrix.seen.len(), 2 * operations().len(), "every operation is both allowed and refused");

    // The control: HTTP and the driver get one privilege more than SQL had.
    matrix.grant("GRANT SELECT ON $ TO u");
    let of_reader = expected(&mut matrix.reference);
    matrix.grant("GRANT SELECT, DELETE ON $ TO u");
    let differences = matrix.differences(&of_reader);
    for wanted in ["DELETE /data/records", "Delete on docs", "WriteBatch on plain"] {
        assert!(differences.iter().any(|it| it.starts_with(wanted)), "{wanted} is not in {differences:#?}");
    }
}

/// SQL hides rows where these calls could not, so they must fail. `policies.rs` checks those that apply the policies.
#[test]
fn calls_that_cannot_apply_policies_are_refused() {
    let plan = Plan::new();
    let nodes = [start_single(&plan)];
    let mut matrix = Matrix::new(&plan, &nodes);
    let secured = ["docs", "plain", "latest", "counts", "items"];
    let mut outcomes = BTreeSet::new();
    matrix.grant("GRANT ALL ON $ TO u");
    for table in secured {
        let script =
            format!("ALTER TABLE kv.{table} ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON kv.{table} USING (true)");
        matrix.administrator.batch_execute(&script).unwrap();
    }
    for operation in operations().iter().filter(|operation| secured.contains(&operation.namespace)) {
        let found = match operation.request {
            Request::Http(route, query, body) => matrix.over_http(operation, route, query, body),
            _ => matrix.by_driver(operation),
        };
        let runs_sql = ["POST /sql", "Execute"].contains(&operation.request.name())
            || operation.namespace == "items" && !operation.sql.contains("FOR UPDATE");
        let name = format!("{} on {}, {:?}", operation.request.name(), operation.namespace, operation.mode);
        assert_eq!(found, if runs_sql { OK } else { "42501" }, "{name}");
        outcomes.insert(found);
    }
    assert_eq!(outcomes.len(), 2, "some calls are allowed and some refused");
}

#[test]
fn on_three_nodes() {
    let mut plan = Plan::new();
    let nodes = start_cluster(&mut plan);
    let mut matrix = Matrix::new(&plan, &nodes);
    // SELECT; INSERT and UPDATE; all but UPDATE; then all by membership.
    matrix.assert_agreement(table_grants().skip(1).step_by(5).chain(other_grants().take(1)));
}
