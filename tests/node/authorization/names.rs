//! On a node without passwords, the name of a role means that role on every port, and any other name the administrator.

use super::{
    callers::{basic, bearer, connect},
    logins::exchange,
    roles::state_of,
};
use crate::{
    api::Api,
    cluster::{NODES, Plan},
    driver::make_client_certificates,
    harness::{Folder, Node, contains, message},
    key_value,
    partitions::rows,
    sql::state,
};
use distdb::client::{Driver, DriverOptions};
use postgres::{Client, NoTls};
use serde_json::json;
use std::process::Command;

const SETUP: &str = "
    CREATE ROLE app LOGIN PASSWORD 'pw'; CREATE ROLE locked; CREATE TABLE private (id int PRIMARY KEY);
    CREATE TABLE doc (id int PRIMARY KEY, owner text); INSERT INTO doc VALUES (1, 'app'), (2, 'other');
    ALTER TABLE doc ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON doc USING (owner = current_user);
    GRANT SELECT ON doc TO PUBLIC; ALTER ROLE app SET lock_timeout = '7s';
    CREATE FUNCTION definer() RETURNS text SECURITY DEFINER LANGUAGE sql AS 'SELECT current_user::text'";
const VISIBLE: &str = "SELECT count(*) FROM doc";

/// By the Unix socket if the node has one.
fn open(node: &Node, user: &str) -> Result<Client, postgres::Error> {
    node.door.parse::<postgres::Config>().unwrap().user(user).connect(NoTls)
}

#[track_caller]
fn check_restricted(app: &mut Client) {
    assert_eq!(rows(app, "TABLE doc"), ["1|app"]);
    assert_eq!(rows(app, "SELECT current_user, session_user, definer()"), ["app|app|distdb"]);
    for text in [
        "DELETE FROM doc",
        "TABLE private",
        "SET ROLE distdb",
        "SET SESSION AUTHORIZATION distdb",
        "ALTER ROLE distdb PASSWORD 'mine'",
    ] {
        assert_eq!(state(app, text), "42501", "{text}");
    }
}

fn check_sessions(administrator: &mut Client, node: &Node) {
    for mut app in [open(node, "app").unwrap(), connect(node, "app", "pw").unwrap()] {
        check_restricted(&mut app);
        assert_eq!(
            rows(&mut app, "SELECT current_setting('lock_timeout'), current_setting('is_superuser')"),
            ["7s|off"]
        );
        assert_eq!(state(&mut app, "SET ROLE postgres"), "42501");
        for reset in ["RESET ROLE", "RESET SESSION AUTHORIZATION", "SET SESSION AUTHORIZATION app", "DISCARD ALL"] {
            app.batch_execute(reset).unwrap();
            check_restricted(&mut app);
        }
    }
    for user in ["distdb", "postgres", "stranger"] {
        let seen = rows(&mut open(node, user).unwrap(), "SELECT current_user, count(*) FROM doc");
        assert_eq!(seen, [format!("{user}|2")]);
    }
    let long = "n".repeat(70);
    for (change, user, expected) in [
        ("SELECT 1", "locked", "28000"),
        ("SELECT 1", "pg_monitor", "28000"),
        (&format!("CREATE ROLE {long}"), &long, "28000"),
        ("CREATE USER brief CONNECTION LIMIT 0", "brief", "53300"),
        ("ALTER ROLE brief CONNECTION LIMIT -1; REVOKE CONNECT ON DATABASE distdb FROM PUBLIC", "brief", "42501"),
        ("GRANT CONNECT ON DATABASE distdb TO PUBLIC; ALTER ROLE brief VALID UNTIL '2001-01-01'", "brief", "ok"),
    ] {
        administrator.batch_execute(change).unwrap();
        assert_eq!(state_of(open(node, user)), expected, "{user} after {change}");
    }
    for (user, expected) in [("app", b'E'), ("stranger", b'R')] {
        let startup = format!("\0\x03\0\0user\0{user}\0database\0distdb\0replication\0database\0\0");
        let (tag, body) = exchange(&mut node.socket(), &message(0, startup.as_bytes())[1..]);
        assert_eq!((tag, contains(&body, "42501")), (expected, expected == b'E'), "{user}");
    }
}

fn check_changed_roles(administrator: &mut Client, node: &Node) {
    let mut early = open(node, "late").unwrap();
    let read = early.prepare("SELECT id FROM doc WHERE id = $1").unwrap();
    let sees_all =
        |client: &mut Client| (rows(client, VISIBLE) == ["2"], client.query(&read, &[&2]).unwrap().len() == 1);
    assert_eq!(sees_all(&mut early), (true, true));
    administrator.batch_execute("CREATE USER late").unwrap();
    assert_eq!(sees_all(&mut early), (false, false));
    let mut later = open(node, "late").unwrap();
    for (change, expected) in [("ALTER ROLE late RENAME TO gone", "ok"), ("DROP ROLE gone", "42501")] {
        administrator.batch_execute(change).unwrap();
        for client in [&mut early, &mut later] {
            assert_eq!(state_of(client.batch_execute(VISIBLE)), expected, "after {change}");
            assert_eq!(["TABLE private", "SET ROLE late"].map(|text| state(client, text)), ["42501"; 2]);
        }
    }

    // As pg_dumpall writes it.
    let mut restoring = open(node, "postgres").unwrap();
    restoring.batch_execute("CREATE ROLE postgres").unwrap();
    assert_eq!(rows(&mut restoring, "SELECT current_user, session_user, count(*) FROM doc"), ["distdb|distdb|2"]);
    restoring.batch_execute("SET SESSION AUTHORIZATION postgres").unwrap();
    assert_eq!(rows(&mut restoring, VISIBLE), ["0"]);
    restoring.batch_execute("RESET SESSION AUTHORIZATION; ALTER ROLE postgres SUPERUSER LOGIN").unwrap();
    assert_eq!(rows(&mut open(node, "postgres").unwrap(), VISIBLE), ["2"]);
}

/// The number of rows, or the SQLSTATE.
fn visible(api: &mut Api) -> String {
    let answer = api.call("POST", "/sql", json!({ "sql": "TABLE doc" })).1;
    let count = answer["rows"].as_array().map(|rows| rows.len().to_string());
    count.unwrap_or_else(|| answer["error"]["code"].as_str().unwrap().to_owned())
}

fn check_http(administrator: &mut Client, node: &Node) {
    let mut nameless = Api::new(node.http_port);
    assert_eq!([visible(&mut nameless), visible(&mut bearer(node, "of-a-proxy"))], ["2"; 2]);
    assert_eq!(visible(&mut Api::new(node.http_port).with_authorization("Basic app".into())), "28000");
    for (user, password, expected) in [
        ("app", "pw", "1"),
        ("app", "", "1"),
        ("app", "wrong", "28P01"),
        ("locked", "any", "28000"),
        ("distdb", "any", "2"),
        ("stranger", "any", "2"),
    ] {
        assert_eq!(visible(&mut basic(node, user, password)), expected, "{user}:{password}");
    }
    for (mut api, expected) in [(basic(node, "app", ""), [403, 403, 404, 403]), (nameless, [200; 4])] {
        let statuses = [
            api.call("PUT", "/data/records/key", json!({ "value": "v" })).0,
            api.get("/data/records/key").0,
            api.get("/data/records/2?table=doc").0,
            api.send("POST", "/actions/analyze/private", &[], b"").status,
        ];
        assert_eq!(statuses, expected);
    }
    assert_eq!(basic(node, "app", "").get("/login").1, json!({ "required": false, "user": "app", "admin": false }));

    let mut open = basic(node, "web", "any");
    for (change, expected) in [
        ("SELECT 1", "2"),
        ("CREATE USER web", "0"),
        ("ALTER ROLE web NOLOGIN", "28000"),
        ("ALTER ROLE web LOGIN", "0"),
        ("ALTER ROLE web PASSWORD 'another'", "28P01"),
    ] {
        administrator.batch_execute(change).unwrap();
        assert_eq!(visible(&mut open), expected, "after {change}");
    }
}

fn check_commands(node: &Node) {
    let run = |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
        command.env("DISTDB_PG_PORT", node.pg_port.to_string()).env("DISTDB_HTTP_PORT", node.http_port.to_string());
        let output = command.args(words).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_eq!(run(&["sql", "-U", "app", "-t", "--csv", "-c", "TABLE doc"]).trim(), "1,app");
    assert!(run(&["stop", "-U", "app"]).contains("needs an administrator"));
    assert!(run(&["node", "list", "-U", "locked"]).contains("not permitted to log in"));
    assert!(run(&["node", "list", "-U", "stranger"]).contains("node0"));
}

/// Gives a driver of `app`.
fn check_drivers(plan: &Plan) -> Driver {
    // The certificate has the name of a role, which does not count.
    let options = DriverOptions::load(&format!("127.0.0.1:{}", plan.ports[0]), plan.certs(), "app").unwrap();
    let log_in = |user, password| Driver::connect(options.clone().with_password(user, password));
    for (driver, count, expected) in [
        (log_in("app", "pw"), 1, "42501"),
        (log_in("app", ""), 1, "42501"),
        (log_in("stranger", "any"), 2, "ok"),
        (Driver::connect(options.clone()), 2, "ok"),
    ] {
        let client = driver.unwrap().client("");
        assert_eq!(client.execute("TABLE doc", &[]).unwrap().rows.len(), count);
        assert_eq!(client.table("doc").get(&[2.into()]).unwrap().is_some(), count == 2);
        assert_eq!([key_value::state(client.put("key", "v")), key_value::state(client.get("key"))], [expected; 2]);
    }
    let refusal = |user| key_value::state(log_in(user, "wrong").and_then(|driver| driver.get("", "key")));
    assert_eq!(["app", "locked"].map(refusal), ["28P01", "28000"]);
    log_in("app", "").unwrap()
}

/// The administrator works on one node, and the others on another.
fn check_names(plan: &Plan, first: &Node, node: &Node) {
    let administrator = &mut first.connect();
    administrator.batch_execute(SETUP).unwrap();
    check_sessions(administrator, node);
    check_changed_roles(administrator, node);
    check_http(administrator, node);
    check_commands(node);
    let (driver, mut app, mut api) = (check_drivers(plan), open(node, "app").unwrap(), basic(node, "app", ""));
    let by_driver = || key_value::state(driver.client("").execute(VISIBLE, &[]));
    assert_eq!([visible(&mut api), by_driver()], ["1", "ok"]);
    administrator.batch_execute("ALTER ROLE distdb PASSWORD 'first'").unwrap();
    check_restricted(&mut app);
    assert_eq!([visible(&mut api), by_driver()], ["28P01"; 2]);
}

#[test]
fn names_mean_their_roles_on_one_node() {
    let plan = Plan::new();
    make_client_certificates(&plan.certs());
    let [certs, sockets] = [plan.certs().as_path(), plan.folder.path()].map(|path| path.display().to_string());
    let port = plan.ports[0].to_string();
    let flags = ["--node-id", "node0", "--certs-dir", &certs, "--port", &port, "--socket-dir", &sockets];
    let node = Node::start(plan.folder.path().join("data0"), &flags).unwrap();
    check_names(&plan, &node, &node);
}

#[test]
fn names_mean_their_roles_in_a_cluster() {
    let plan = Plan::new();
    make_client_certificates(&plan.certs());
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    check_names(&plan, &nodes[1], &nodes[2]);
}

#[test]
fn a_session_that_gives_its_name_to_a_role_stays_the_administrator() {
    let folder = Folder::new();
    let node = folder.start();
    for (user, script) in [
        ("ann", "CREATE ROLE other; ALTER ROLE other RENAME TO ann"),
        ("bob", "DO $$ BEGIN CREATE ROLE bob; ALTER ROLE bob CREATEDB; END $$"),
        ("cid", "BEGIN; CREATE ROLE cid; ROLLBACK; CREATE ROLE cid"),
    ] {
        let mut client = open(&node, user).unwrap();
        client.batch_execute(script).unwrap();
        client.batch_execute("DISCARD ALL").unwrap();
        assert_eq!(rows(&mut client, "SELECT current_user, current_setting('is_superuser')"), ["distdb|on"]);
        assert_eq!(state_of(open(&node, user)), "28000");
    }
}
