//! Passwords, tokens and TLS on the PostgreSQL and HTTP ports, and the settings that bring them.

use super::callers::{Caller, PASSWORD, basic, bearer, connect, create_roles, start_cluster, start_single};
use crate::{
    api::Api,
    cluster::{Plan, cert},
    harness::{Folder, Node, contains, free_port, message, startup},
    partitions::eventually,
};
use distdb::config::access::{certificate_path, control_token};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, pem::PemObject},
};
use serde_json::{Value, json};
use std::{
    io::{self, Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    sync::Arc,
};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

type Secured = StreamOwned<ClientConnection, TcpStream>;

/// A handshake that verifies the certificate and its name, as `sslmode=verify-full` does.
fn secure(mut socket: TcpStream, root: &Path, name: &'static str) -> io::Result<Secured> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(root).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(distdb::transport::crypto_provider()));
    let config =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    let mut connection = ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap();
    connection.complete_io(&mut socket)?;
    Ok(StreamOwned::new(connection, socket))
}

fn ask_for_tls(node: &Node) -> (u8, TcpStream) {
    let (mut socket, mut answer) = (node.socket(), [0]);
    socket.write_all(&SSL_REQUEST).unwrap();
    socket.read_exact(&mut answer).unwrap();
    (answer[0], socket)
}

pub fn https(node: &Node, root: &Path, name: &'static str, request: &str) -> io::Result<String> {
    let (mut stream, mut answer) =
        (secure(TcpStream::connect(("127.0.0.1", node.http_port))?, root, name)?, String::new());
    write!(stream, "{request}\r\nHost: db.example\r\nConnection: close\r\n\r\n")?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

/// Sends bytes, and gives the tag and body of the next message.
pub fn exchange(stream: &mut (impl Read + Write), bytes: &[u8]) -> (u8, Vec<u8>) {
    let mut header = [0; 5];
    stream.write_all(bytes).and_then(|()| stream.read_exact(&mut header)).unwrap();
    let mut body = vec![0; u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4];
    stream.read_exact(&mut body).unwrap();
    (header[0], body)
}

/// Logs in with channel binding. Gives the salt and the iterations, and the error if there is one.
fn log_in_bound(stream: &mut Secured, user: &str, password: &str, certificate: &[u8]) -> (String, Option<String>) {
    let body = [&196_608_i32.to_be_bytes()[..], format!("user\0{user}\0database\0distdb\0\0").as_bytes()].concat();
    assert!(contains(&exchange(stream, &message(0, &body)[1..]).1, "SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0"));
    let binding = ring::digest::digest(&ring::digest::SHA256, certificate).as_ref().to_vec();
    let mut scram = ScramSha256::new(password.as_bytes(), ChannelBinding::tls_server_end_point(binding));
    let first = [b"SCRAM-SHA-256-PLUS\0", &(scram.message().len() as i32).to_be_bytes()[..], scram.message()].concat();
    let challenge = exchange(stream, &message(b'p', &first)).1.split_off(4);
    scram.update(&challenge).unwrap();
    let salt = String::from_utf8(challenge).unwrap().split_once(",s=").unwrap().1.to_owned();
    match exchange(stream, &message(b'p', scram.message())) {
        (b'R', last) => scram.finish(&last[4..]).map(|()| (salt, None)).unwrap(),
        (_, error) => (salt, Some(String::from_utf8(error).unwrap().replace(user, "USER"))),
    }
}

pub fn check_scram(node: &Node, root: &Path) {
    let (certificate, open) =
        (CertificateDer::from_pem_file(root).unwrap(), |name| secure(ask_for_tls(node).1, root, name));
    let attempt = |user, password, bound: &[u8]| log_in_bound(&mut open("127.0.0.1").unwrap(), user, password, bound);
    let (wrong, unknown) = (attempt("reader", "wrong", &certificate), attempt("stranger", "wrong", &certificate));
    assert!(wrong.1.as_ref().is_some_and(|error| error.contains("28P01")), "{wrong:?}");
    assert_eq!((unknown.0.len(), &unknown.1), (wrong.0.len(), &wrong.1));
    assert_eq!(
        attempt("stranger", "other", &certificate),
        unknown,
        "a changing salt would tell that there is no such user"
    );
    assert!(attempt("reader", "reads", b"the certificate of a relay").1.unwrap().contains("channel binding"));
    assert!(open("other.example").is_err());

    let mut stream = open("localhost").unwrap();
    assert_eq!(log_in_bound(&mut stream, "reader", "reads", &certificate).1, None);
    // Longer than a TLS record and than the output buffer, in both directions.
    let query = format!("SELECT current_user, repeat('{}', 30)\0", "x".repeat(100_000));
    stream.write_all(&message(b'Q', query.as_bytes())).unwrap();
    let (_, row) = std::iter::repeat_with(|| exchange(&mut stream, b"")).find(|(tag, _)| b"DE".contains(tag)).unwrap();
    assert!(contains(&row[..20], "reader") && row.len() > 3_000_000, "{:.200}", String::from_utf8_lossy(&row));
}

fn status_and_code(api: &mut Api, path: &str) -> String {
    let (status, body) = api.get(path);
    format!("{status} {}", body["error"]["code"].as_str().unwrap_or("ok"))
}

/// Tokens from one node, used at another.
pub fn check_tokens(issuer: &Node, node: &Node) {
    let mut administrator = connect(issuer, "distdb", PASSWORD).unwrap();
    let log_in =
        |password| Api::new(issuer.http_port).call("POST", "/login", json!({ "user": "ann", "password": password }));
    let token = |password| log_in(password).1["token"].as_str().unwrap().to_owned();
    administrator.batch_execute("CREATE USER ann PASSWORD 'one'").unwrap();
    assert_eq!(log_in("wrong").0, 401);
    let (kept, ended) = (token("one"), token("one"));
    // Several connections, to reach all cores. Each has proven its credentials before they end.
    let connections = |open: &dyn Fn() -> Api| Vec::from_iter((0..4).map(|_| open()));
    let (mut by_kept, mut by_ended) = (connections(&|| bearer(node, &kept)), connections(&|| bearer(node, &ended)));
    let mut by_password = basic(node, "ann", "one");
    for api in by_kept.iter_mut().chain(&mut by_ended).chain([&mut by_password]) {
        assert_eq!(api.get("/login").1, json!({ "required": true, "user": "ann", "admin": false }));
    }
    assert_eq!(by_ended[0].call("POST", "/logout", Value::Null).0, 200);
    by_ended.iter_mut().for_each(|api| assert_eq!(status_and_code(api, "/nodes"), "401 28P01"));
    assert_eq!(status_and_code(&mut by_kept[0], "/nodes"), "200 ok");
    administrator.batch_execute("ALTER ROLE ann PASSWORD 'two'").unwrap();
    by_kept
        .iter_mut()
        .chain([&mut by_password])
        .for_each(|api| assert_eq!(status_and_code(api, "/nodes"), "401 28P01"));
    let mut by_new = bearer(node, &token("two"));
    assert_eq!(status_and_code(&mut by_new, "/nodes"), "200 ok");
    administrator.batch_execute("DROP ROLE ann; CREATE USER ann PASSWORD 'two'").unwrap();
    assert_eq!(status_and_code(&mut by_new, "/nodes"), "401 28P01");
}

/// Logs tokens out beside an open change of their role, and tries them at all nodes, also after `restart`.
fn check_logout(nodes: Vec<Node>, restart: impl FnOnce() -> Vec<Node>) {
    let mut administrator = connect(&nodes[0], "distdb", PASSWORD).unwrap();
    administrator.batch_execute("CREATE USER ann PASSWORD 'pw'").unwrap();
    let tokens = [(); 6].map(|()| {
        let (_, login) =
            Api::new(nodes[0].http_port).call("POST", "/login", json!({ "user": "ann", "password": "pw" }));
        login["token"].as_str().unwrap().to_owned()
    });
    let check = |nodes: &[Node]| {
        for node in nodes {
            assert_eq!(
                tokens.each_ref().map(|token| bearer(node, token).get("/nodes").0),
                [200, 401, 401, 401, 401, 401]
            );
        }
    };
    administrator.batch_execute("BEGIN; CREATE TABLE open (id int); ALTER ROLE ann SET work_mem = '1MB'").unwrap();
    std::thread::scope(|scope| {
        for (token, node) in tokens[1..].iter().zip(nodes.iter().cycle()) {
            let mut api = bearer(node, token);
            scope.spawn(move || assert_eq!(api.call("POST", "/logout", Value::Null), (200, json!({}))));
        }
    });
    check(&nodes);
    administrator.batch_execute("COMMIT").unwrap();
    check(&nodes);
    nodes.into_iter().for_each(Node::kill);
    check(&restart());
}

#[test]
fn a_logout_outlasts_a_restart() {
    let plan = Plan::new();
    let data = plan.folder.path().join("data0");
    check_logout(vec![start_single(&plan)], || vec![Node::start(data, &["--node-id", "node0"]).unwrap()]);
}

#[test]
fn a_logout_holds_on_all_nodes() {
    let mut plan = Plan::new();
    let nodes = start_cluster(&mut plan);
    check_logout(nodes, || [0, 1, 2].map(|number| plan.start(number)).map(|node| node.join().unwrap()).into());
}

/// Starts the first node of a cluster whose others are down.
pub fn check_waiting_node(plan: &Plan) {
    let (http_port, data) = (free_port(), plan.folder.path().join("data0"));
    let token = control_token(&data).unwrap();
    let flags = [http_port.to_string(), plan.certs().display().to_string(), plan.ports[0].to_string()];
    let waiting = std::thread::spawn(move || {
        let [http_port, certs, port] = flags.each_ref().map(String::as_str);
        Node::start(data, &["--node-id", "node0", "--http-port", http_port, "--certs-dir", certs, "--port", port])
            .map(drop)
    });
    eventually("it listens", || TcpStream::connect(("127.0.0.1", http_port)).is_ok());
    let (mut nobody, command) = (Api::new(http_port), [("X-Distdb-Command", "1")]);
    assert_eq!(nobody.get("/ready"), (503, json!({ "ready": false })));
    assert_eq!([nobody.send("POST", "/stop", &command, b"").status, nobody.get("/cluster").0], [401; 2]);
    let mut operator = Api::new(http_port).with_authorization(format!("Bearer {token}"));
    assert_eq!(operator.get("/health").1["node_id"], "node0");
    assert_eq!(operator.send("POST", "/stop", &command, b"").status, 200);
    drop(waiting.join().unwrap());
}

/// Nothing that a client sends before it has authenticated is run, and its size is bounded.
fn check_bad_input(node: &Node) {
    let create = message(b'Q', b"CREATE TABLE smuggled (id int)\0");
    let too_long = [b'p', 0, 1, 0, 0];
    let (no_scram, no_length) =
        (message(b'p', b"PLAIN\0\0\0\0\x01x"), message(b'p', b"SCRAM-SHA-256\0\xff\xff\xff\xff"));
    for (first, second) in [
        (&SSL_REQUEST[..], &startup()[..]),
        (&startup(), &create),
        (&startup(), &too_long),
        (&startup(), &no_scram),
        (&startup(), &no_length),
    ] {
        let (mut socket, mut answer) = (node.socket(), Vec::new());
        socket.write_all(&[first, second, &create].concat()).and_then(|()| socket.read_to_end(&mut answer)).unwrap();
        assert!(
            contains(&answer, "08P01") && !contains(&answer, "server_version"),
            "{}",
            String::from_utf8_lossy(&answer)
        );
    }
    let (mut socket, mut answer) = (ask_for_tls(node).1, Vec::new());
    drop(socket.write_all(&[startup(), create].concat()).and_then(|()| socket.read_to_end(&mut answer)));
    assert!(
        answer.first().is_none_or(|kind| *kind == 21),
        "plain text in place of the handshake gets an alert: {answer:?}"
    );
    assert!(connect(node, "distdb", PASSWORD).unwrap().batch_execute("TABLE smuggled").is_err());

    let mut nobody = Api::new(node.http_port);
    assert_eq!(nobody.send("POST", "/login", &[], &[b' '; 20_000]).status, 413);
    assert_eq!(nobody.send("POST", "/sql", &[("Content-Length", "1000000000")], b"").status, 401);
    assert!(!nobody.send("POST", "/login", &[], br#"{"user": "a", "password": 987654}"#).text().contains("987654"));
    for header in ["", "Basic", "Basic !", "Basic YQ==", "Bearer ", "Bearer AQ", "Digest YTpi"] {
        assert_eq!(nobody.send("GET", "/nodes", &[("Authorization", header)], b"").status, 401, "{header}");
    }
}

fn check_http(node: &Node, data: &Path) {
    let mut nobody = Api::new(node.http_port);
    assert_eq!(
        [nobody.get("/health").1, nobody.get("/ready").1],
        [json!({ "status": "ok" }), json!({ "ready": true })]
    );
    assert_eq!(Caller::Reader.api(node).get("/health").1["certificates"][0]["certificate"], "server");
    assert!(nobody.send("GET", "/nodes", &[], b"").headers["www-authenticate"].starts_with("Basic"));
    assert!(
        nobody.send("GET", "/nodes", &[("Sec-Fetch-Site", "none")], b"").headers["www-authenticate"]
            .starts_with("Bearer")
    );
    let authorization =
        format!("GET /nodes/node1/wal HTTP/1.1\r\nAuthorization: Bearer {}", control_token(data).unwrap());
    for (origin, status) in
        [("https://db.example", "200"), ("http://db.example", "403"), ("https://other.example", "403")]
    {
        let answer =
            https(node, &certificate_path(data), "db.example", &format!("{authorization}\r\nOrigin: {origin}"))
                .unwrap();
        assert_eq!(&answer[9..12], status, "{origin}: {answer}");
    }
    // One connection carries the requests of several users, as behind a proxy.
    let tokens = [Caller::Reader, Caller::Writer].map(|caller| {
        let (user, password) = caller.login().unwrap();
        (
            user,
            format!(
                "Bearer {}",
                nobody.call("POST", "/login", json!({ "user": user, "password": password })).1["token"]
                    .as_str()
                    .unwrap()
            ),
        )
    });
    for (user, token) in tokens.iter().cycle().take(4) {
        let body = br#"{"sql": "SELECT current_user"}"#;
        assert_eq!(nobody.send("POST", "/sql", &[("Authorization", token)], body).json()["rows"], json!([[user]]));
        assert_eq!(nobody.send("POST", "/sql", &[], body).status, 401);
    }
}

/// Many guesses at once are refused unseen, and disturb neither an open connection nor other users.
fn check_throttle(node: &Node) {
    let mut proven = Caller::Writer.api(node);
    assert_eq!(proven.get("/nodes").0, 200);
    let statuses: Vec<u16> = std::thread::scope(|scope| {
        let port = node.http_port;
        let guess = move || Api::new(port).call("POST", "/login", json!({ "user": "writer", "password": "guess" })).0;
        let guesses: Vec<_> = (0..60).map(|_| scope.spawn(guess)).collect();
        assert_eq!([proven.get("/nodes").0, Caller::Reader.api(node).get("/nodes").0], [200; 2]);
        guesses.into_iter().map(|guess| guess.join().unwrap()).collect()
    });
    assert!(statuses.contains(&429) && statuses.iter().all(|status| [401, 429].contains(status)), "{statuses:?}");
    eventually("the right password gets in again", || connect(node, "writer", "writes").is_ok());
}

#[test]
fn the_first_password_closes_all_listeners_for_good() {
    let folder = Folder::new();
    let (data, sockets) = (folder.path().join("data"), folder.path().display().to_string());
    assert!(folder.start_with(&["--listen", "127.0.0.1"]).err().unwrap().contains("DISTDB_PASSWORD") && !data.exists());
    let flags = ["--listen", "127.0.0.1", "--tls-names", "db.example", "--socket-dir", &sockets, "--log", "debug"];
    let node = Node::start_under(&format!("DISTDB_PASSWORD='{PASSWORD}'"), data.clone(), &flags).unwrap();
    assert!(node.try_connect().is_err(), "the Unix socket asks for a password too");
    create_roles(&node);
    check_bad_input(&node);
    check_http(&node, &data);
    check_throttle(&node);
    let (token, certificate) = (control_token(&data).unwrap(), std::fs::read(certificate_path(&data)).unwrap());
    for secret in ["control.token", "tls/server.key"] {
        assert_eq!(data.join(secret).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    let log = node.terminate().1 + &std::fs::read_to_string(data.join("audit.log")).unwrap();
    assert!([PASSWORD, "guess", &token].iter().all(|secret| !log.contains(secret)), "{log}");

    let node = Node::start_under("DISTDB_PASSWORD=second", data.clone(), &[]).unwrap();
    assert!(connect(&node, "distdb", "second").is_err() && connect(&node, "distdb", PASSWORD).is_ok());
    assert!(node.terminate().1.contains("the given password is not used"));
    assert_eq!(std::fs::read(certificate_path(&data)).unwrap(), certificate);
    // As after a restore: only the catalog knows of the password.
    std::fs::remove_file(data.join("control.token")).unwrap();
    let node = folder.start_with(&["--listen", "127.0.0.1", "--tls-names", "new.example"]).unwrap();
    assert!(node.try_connect().is_err() && control_token(&data).is_some_and(|new| new != token));
    assert!(
        https(&node, &certificate_path(&data), "new.example", "GET /nodes HTTP/1.1")
            .unwrap()
            .starts_with("HTTP/1.1 401")
    );
}

#[test]
fn a_password_or_a_certificate_can_come_later() {
    let folder = Folder::new();
    let (node, data) = (folder.start(), folder.path().join("data"));
    assert!(ask_for_tls(&node).0 == b'N' && !data.join("tls").exists());
    assert_eq!(Api::new(node.http_port).get("/login").1, json!({ "required": false, "user": null, "admin": true }));
    node.terminate();
    assert!(folder.start_with(&["--listen", "127.0.0.1"]).err().unwrap().contains("refused without credentials"));
    let (node, root) = (folder.start(), certificate_path(&data));
    node.connect().batch_execute("ALTER ROLE distdb PASSWORD 'late'").unwrap();
    assert!(secure(ask_for_tls(&node).1, &root, "localhost").is_ok());
    assert!(node.try_connect().is_err() && node.http("GET", "/cluster").0.contains("401"));
    node.terminate();

    let [old, new] = ["old", "new"].map(|name| folder.path().join(name));
    for certs in [&old, &new] {
        cert(&["init"], certs);
        cert(&["node", "--node-id", "a", "--host", "db.example"], certs);
    }
    let [chain, key, other_key] =
        [old.join("node-a.crt"), old.join("node-a.key"), new.join("node-a.key")].map(|path| path.display().to_string());
    assert!(folder.start_with(&["--tls-cert", &chain]).err().unwrap().contains("--tls-key"));
    assert!(
        folder
            .start_with(&["--tls-cert", &chain, "--tls-key", &other_key])
            .err()
            .unwrap()
            .contains("cannot be used with this key")
    );
    let node = folder.start_with(&["--tls-cert", &chain, "--tls-key", &key]).unwrap();
    let is_issued_by = |certs: &Path| https(&node, &certs.join("ca.crt"), "db.example", "GET /ready HTTP/1.1").is_ok();
    assert!(is_issued_by(&old) && !is_issued_by(&new));
    std::fs::rename(new.join("node-a.crt"), chain).and_then(|()| std::fs::rename(other_key, key)).unwrap();
    eventually("the new certificate is served", || is_issued_by(&new));
}

/// In a network namespace of its own, where a second address stands for another machine.
#[test]
fn other_machines_must_use_https() {
    if !Command::new("unshare")
        .args(["-rn", "sh", "-c", "ip link set lo up && curl -V"])
        .output()
        .is_ok_and(|it| it.status.success())
    {
        return eprintln!("skipped: this test needs network namespaces, ip and curl");
    }
    let script = r#"
        ip link set lo up && ip addr add 192.0.2.1 dev lo && ip addr add 192.0.2.2 dev lo || exit
        DISTDB_PASSWORD=pw timeout 300 "$0" start --data-dir "$1" --cores 1 --memory 256MiB --listen 0.0.0.0 &
        until curl -qsf --noproxy '*' -o /dev/null http://127.0.0.1:8000/ready; do kill -0 $! || exit; sleep 0.1; done
        root="$1/tls/server.crt"
        ask() { curl -qs --noproxy '*' --interface 192.0.2.2 --cacert "$root" -o /dev/null -w '%{http_code}%{redirect_url} ' "$@"; }
        for path in "" health nodes; do ask "http://192.0.2.1:8000/$path"; done
        ask -u distdb:pw http://192.0.2.1:8000/nodes
        ask -d '{"user": "distdb", "password": "pw"}' http://192.0.2.1:8000/login
        ask https://192.0.2.1:8000/nodes
        ask -u distdb:pw https://192.0.2.1:8000/nodes
        kill $!; wait"#;
    let folder = Folder::new();
    let mut command = Command::new("unshare");
    let output = command
        .args(["-rn", "sh", "-c", script, env!("CARGO_BIN_EXE_distdb")])
        .arg(folder.path().join("data"))
        .output()
        .unwrap();
    let statuses = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        statuses,
        "307https://192.0.2.1:8000/ 200 401 403 403 401 200 ",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
