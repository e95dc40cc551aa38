//! What a node assumes about clients, proxies and networks: which connections it admits, and when it ends them.

use super::{
    callers::{Caller, PASSWORD, basic, bearer, connect, create_roles, start_single},
    logins::{exchange, https},
};
use crate::{
    api::Api,
    cluster::{NODES, PATIENCE, Plan},
    harness::{Folder, Node, contains, free_port, message},
    partitions::eventually,
};
use distdb::{
    config::access::certificate_path,
    env::wall_seconds,
    transport::authority::{Validity, self_signed},
};
use postgres::Client;
use serde_json::json;
use std::{
    fs,
    io::{Read, Write},
    net::{TcpStream, UdpSocket},
    process::{Command, Stdio},
};

const BINARY: &str = env!("CARGO_BIN_EXE_distdb");

fn state<T>(outcome: Result<T, postgres::Error>) -> String {
    outcome.map_or_else(|error| error.code().map_or("closed", |code| code.code()).to_owned(), |_| "ok".to_owned())
}

fn holds(client: &mut Client, condition: &str) -> bool {
    client.query_one(&format!("SELECT {condition}"), &[]).unwrap().get(0)
}

/// All that `distdb sql` prints.
fn shell(node: &Node, (user, password): (&str, &str), mode: &str, sql: &str) -> String {
    let mut command = Command::new(BINARY);
    command.args(["sql", "-t", "--csv", "-p", &node.pg_port.to_string(), "-U", user, "--sslmode", mode, "-c", sql]);
    let output = command.env("PGPASSWORD", password).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap().trim().to_owned()
}

/// A session on a node without passwords.
struct RawSession {
    stream: TcpStream,
    /// The process id, then the cancel key.
    key_data: Vec<u8>,
}

impl RawSession {
    fn open(node: &Node, minor_version: u8, options: &str) -> RawSession {
        let mut session = RawSession { stream: node.socket(), key_data: Vec::new() };
        let body = [&[0, 3, 0, minor_version][..], format!("user\0distdb\0options\0{options}\0\0").as_bytes()].concat();
        session.stream.write_all(&message(0, &body)[1..]).unwrap();
        session.key_data = session.until(b'K');
        session.until(b'Z');
        session
    }

    fn send(&mut self, sql: &str) -> &mut RawSession {
        self.stream.write_all(&message(b'Q', format!("{sql}\0").as_bytes())).unwrap();
        self
    }

    /// The body of the next message of a kind. No error may come before it.
    fn until(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let (tag, body) = exchange(&mut self.stream, b"");
            if tag == kind {
                return body;
            }
            assert_ne!(tag, b'E', "{}", String::from_utf8_lossy(&body));
        }
    }

    /// Its row of `pg_stat_activity`, as a condition.
    fn is_listed(&self, and: &str) -> String {
        let process_id = i32::from_be_bytes(*self.key_data.first_chunk().unwrap());
        format!("EXISTS (SELECT 1 FROM pg_stat_activity WHERE pid = {process_id} AND {and})")
    }
}

/// Seconds until the node's end of a connection sends a keepalive probe, if that timer is running.
fn next_probe(stream: &TcpStream) -> Option<u64> {
    let [node, client] = [stream.peer_addr(), stream.local_addr()].map(|address| address.unwrap().port());
    let (table, ends) = (fs::read_to_string("/proc/net/tcp").unwrap(), format!(":{node:04X} 0100007F:{client:04X} 01"));
    let timer = table.lines().find(|line| line.contains(&ends))?.split_whitespace().nth(5)?;
    Some(u64::from_str_radix(timer.strip_prefix("02:")?, 16).unwrap() / 100)
}

#[test]
fn sockets_follow_the_keepalive_settings() {
    for back_end in ["auto", "portable"] {
        let folder = Folder::new();
        let node = folder.start_with(&["--io-backend", back_end]).unwrap();
        let expect = |stream: &TcpStream, idle: u64| {
            eventually("the keepalive timer", || next_probe(stream).is_some_and(|it| (idle / 2..=idle).contains(&it)));
        };
        expect(&TcpStream::connect(("127.0.0.1", node.http_port)).unwrap(), 60);
        expect(&RawSession::open(&node, 0, "").stream, 60);
        let mut session = RawSession::open(&node, 0, "-c tcp_keepalives_idle=1000");
        expect(&session.stream, 1000);
        for (sql, idle) in
            [("BEGIN; SET tcp_keepalives_idle = '2h'", 7200), ("ROLLBACK", 1000), ("SET tcp_keepalives_idle = 0", 60)]
        {
            session.send(sql).until(b'Z');
            expect(&session.stream, idle);
        }
        let mut client = node.connect();
        client.batch_execute("SET tcp_user_timeout = '1min'").unwrap();
        assert!(holds(&mut client, "current_setting('tcp_user_timeout') = '60000'"));
        for bad in ["tcp_keepalives_idle = 32768", "tcp_keepalives_count = 128", "tcp_user_timeout = -1"] {
            assert_eq!(state(client.batch_execute(&format!("SET {bad}"))), "22023", "{bad}");
        }
    }
}

fn check_transaction_timeout(node: &Node, other: &Node) {
    let mut client = other.connect();
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)").unwrap();
    for (options, sql) in [
        ("", "BEGIN; UPDATE t SET n = 1; SET LOCAL transaction_timeout = 50"),
        ("-c transaction_timeout=50", "SELECT pg_sleep(600)"),
        ("-c transaction_timeout=50", "COPY t FROM STDIN"),
        ("-c transaction_timeout=50", "BEGIN; COMMIT AND CHAIN"),
        ("-c transaction_timeout=50", "DO 'BEGIN PERFORM pg_sleep(600); EXCEPTION WHEN OTHERS THEN NULL; END'"),
    ] {
        let error = RawSession::open(node, 0, options).send(sql).until(b'E');
        assert!(contains(&error, "FATAL") && contains(&error, "25P04"), "{sql}: {}", String::from_utf8_lossy(&error));
    }
    assert_eq!(client.execute("UPDATE t SET n = 2 WHERE n = 0", &[]).unwrap(), 1);

    // These have stopped their timers, so they outlive a session that begins later and does not read its rows.
    let open = || RawSession::open(node, 0, "-c transaction_timeout=2s");
    let mut survivors = ["SELECT 1", "BEGIN; ROLLBACK", "BEGIN; SET transaction_timeout = 0", ""].map(|sql| {
        let mut session = open();
        session.send(sql).until(b'Z');
        session
    });
    assert!(contains(&survivors[3].send("DO $$BEGIN RAISE SQLSTATE '25P04'; END$$").until(b'E'), "ERROR"));
    let mut stuck = open();
    stuck.send("SELECT repeat('x', 10000) FROM generate_series(1, 100000)");
    eventually("the end of the session", || !holds(&mut client, &stuck.is_listed("true")));
    for mut session in survivors {
        assert!(contains(&session.send("SELECT 'alive'").until(b'D'), "alive"));
    }
}

fn check_cancel_keys(node: &Node, other: &Node) {
    let cancel = |key_data: &[u8]| {
        let mut stream = other.socket();
        stream.write_all(&message(0, &[&[4, 210, 22, 46][..], key_data].concat())[1..]).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    };
    let mut client = node.connect();
    for (minor_version, key_bytes) in [(0, 4), (2, 32)] {
        eventually("a key of that length", || {
            RawSession::open(node, minor_version, "").key_data.len() == 4 + key_bytes
        });
        let mut session = RawSession::open(node, minor_version, "");
        let (is_running, key) = (session.is_listed("state = 'active'"), session.key_data.clone());
        session.send("SELECT pg_sleep(600)");
        eventually("the statement", || holds(&mut client, &is_running));
        let mut altered = key.clone();
        altered[3 + key_bytes] ^= 1;
        cancel(&altered);
        cancel(&altered[..8]);
        cancel(&[&key[..], &[0]].concat());
        assert!(holds(&mut client, &is_running));
        cancel(&key);
        assert!(contains(&session.until(b'E'), "57014"));
    }
}

fn check_required_tls(node: &Node, other: &Node) {
    let (mut administrator, ann) = (node.connect(), ("ann", "pw"));
    let script =
        "ALTER ROLE distdb PASSWORD 'pw'; CREATE USER ann PASSWORD 'pw'; ALTER ROLE ann SET transaction_timeout = '1h'";
    administrator.batch_execute(script).unwrap();
    let own = "SELECT ssl, version, cipher, bits FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    assert_eq!(shell(other, ann, "disable", own), "f,,,");
    assert_eq!(state(administrator.batch_execute("SET distdb.require_tls = on")), "55P02");
    administrator.batch_execute("ALTER SYSTEM SET distdb.require_tls = on").unwrap();
    for user in ["ann", "distdb", "unknown"] {
        assert_eq!(state(connect(other, user, "pw")), "28000");
    }
    assert_eq!(shell(other, ann, "require", own), "t,TLSv1.3,TLS_AES_256_GCM_SHA384,256");
    let others = "SELECT count(*) > 0 FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'test'";
    assert_eq!([ann, ("distdb", "pw")].map(|login| shell(other, login, "require", others)), ["f", "t"]);
    administrator.batch_execute("ALTER ROLE ann SET distdb.require_tls = off").unwrap();
    let mut client = connect(other, "ann", "pw").unwrap();
    assert!(holds(&mut client, "current_setting('transaction_timeout') = '1h'"));
    for sql in [
        "ALTER ROLE ann SET distdb.require_tls = off",
        "ALTER ROLE ann SET temp_file_limit = -1",
        "SET temp_file_limit = -1",
        "SELECT set_config('Temp_File_Limit', '-1', true)",
    ] {
        assert_eq!(state(client.batch_execute(sql)), "42501", "{sql}");
    }
}

fn check_sessions(node: &Node, other: &Node) {
    check_transaction_timeout(node, other);
    check_cancel_keys(node, other);
    check_required_tls(node, other);
}

#[test]
fn timeouts_cancel_keys_and_required_tls_on_one_node() {
    let folder = Folder::new();
    let node = folder.start();
    check_sessions(&node, &node);
}

#[test]
fn timeouts_cancel_keys_and_required_tls_on_three_nodes() {
    let plan = Plan::new();
    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    check_sessions(&nodes[1], &nodes[2]);
}

#[test]
fn a_full_core_still_admits_superusers() {
    let folder = Folder::new();
    let node = Node::start_under("ulimit -n 1024;", folder.path().join("data"), &["--cores", "1"]).unwrap();
    let mut client = node.connect();
    let [places, reserved] = ["max_connections", "superuser_reserved_connections"]
        .map(|name| client.query_one("SELECT current_setting($1)::int", &[&name]).unwrap().get::<_, i32>(0));
    let _others: Vec<RawSession> = (1..places).map(|_| RawSession::open(&node, 0, "")).collect();
    assert_eq!(state(node.try_connect()), "53300");
    client.batch_execute("ALTER ROLE distdb PASSWORD 'pw'; CREATE USER ann PASSWORD 'pw'").unwrap();
    assert_eq!(state(connect(&node, "ann", "pw")), "53300");
    let _administrators: Vec<Client> = (0..reserved).map(|_| connect(&node, "distdb", "pw").unwrap()).collect();
    assert_eq!(state(connect(&node, "distdb", "pw")), "53300");
}

#[test]
fn passwords_are_normalized_as_libpq_does() {
    let folder = Folder::new();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("ALTER ROLE distdb PASSWORD 'pw'; CREATE USER ann").unwrap();
    let mut set = |text: &str| client.batch_execute(&format!("ALTER ROLE ann PASSWORD '{text}'")).unwrap();
    let unchanged = ["x\u{1d43}", "pw\u{1f21a}", "a\u{340}", "\u{ad}"].map(|password| (password, password));
    let changed = [("\u{2168}\u{ad}\u{a0}", "IX "), ("\u{5d0}\u{2122}\u{5d0}", "\u{5d0}TM\u{5d0}")];
    for (password, hashed) in unchanged.into_iter().chain(changed) {
        set(password);
        // A NUL keeps this driver from normalizing, and does not change an HMAC key.
        assert_eq!(state(connect(&node, "ann", &format!("{hashed}\0"))), "ok", "{password:?}");
    }
    for password in ["x\u{1d43}".to_owned(), "\u{1d43}".repeat(30)] {
        // The second is what earlier releases have stored.
        for stored in [password.clone(), postgres_protocol::password::scram_sha_256(password.as_bytes())] {
            set(&stored);
            assert_eq!(shell(&node, ("ann", &password), "disable", "SELECT 1"), "1");
            assert_eq!(basic(&node, "ann", &password).get("/nodes").0, 200);
            let login = Api::new(node.http_port).call("POST", "/login", json!({ "user": "ann", "password": password }));
            assert_eq!(bearer(&node, login.1["token"].as_str().unwrap()).get("/nodes").0, 200);
        }
    }
    assert_eq!(basic(&node, "ann", "y\u{1d43}").get("/nodes").0, 401);
}

#[test]
fn browsers_get_through_a_proxy_and_get_a_current_certificate() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    let node = Node::start_under(&format!("DISTDB_PASSWORD='{PASSWORD}'"), data.clone(), &[]).unwrap();
    create_roles(&node);
    for (header, status) in [
        (("Host", "db.example"), 200),
        (("X-Forwarded-Host", "db.example"), 200),
        (("Sec-Fetch-Site", "same-origin"), 200),
        (("Sec-Fetch-Site", "same-site"), 403),
        (("Host", "db.example:8443"), 403),
        (("X-Forwarded-Host", "other.example"), 403),
    ] {
        let headers = [("Origin", "https://db.example"), header];
        let answer = Caller::Reader.api(&node).send("POST", "/sql", &headers, br#"{"sql": "SELECT 1"}"#);
        assert_eq!(answer.status, status, "{header:?}");
    }

    let (file, ending) = (certificate_path(&data), Validity { from: 1, until: wall_seconds() });
    let old = self_signed("old", &["localhost".to_owned()].into(), ending).unwrap();
    fs::write(data.join("tls/server.key"), old.key).unwrap();
    fs::write(&file, old.certificate).unwrap();
    let validity = || Validity::of_chain(&fs::read(&file).ok()?);
    eventually("the renewal", || validity().is_some_and(|it| it.until > ending.until));
    eventually("the reload", || https(&node, &file, "localhost", "GET /ready HTTP/1.1").is_ok());
    assert!(validity().is_some_and(|it| it.until - it.from < 825 * 86_400));
}

#[test]
fn a_quic_handshake_begins_with_a_retry() {
    let plan = Plan::new();
    let _node = start_single(&plan);
    let [front, back] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    [&front, &back].iter().for_each(|socket| socket.set_read_timeout(Some(PATIENCE)).unwrap());
    // The test relays a router's first datagram to the node.
    let mut command = Command::new(BINARY);
    command.args(["router", "--nodes", &front.local_addr().unwrap().to_string(), "--port", &free_port().to_string()]);
    let mut router = command.arg("--certs-dir").arg(plan.certs()).stderr(Stdio::null()).spawn().unwrap();
    let mut datagram = [0; 2000];
    let length = front.recv(&mut datagram);
    router.kill().unwrap();
    router.wait().unwrap();
    back.send_to(&datagram[..length.unwrap()], ("127.0.0.1", plan.ports[0])).unwrap();
    back.recv(&mut datagram).unwrap();
    assert_eq!(datagram[0] & 0xb0, 0xb0, "a long header of type 3");
}
