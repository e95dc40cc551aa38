//! The HTTP listener: its conventions, `POST /sql`, the console's files and `distdb stop`, on one node and on three.

use crate::{
    api::{Api, Reply, check_reply, resolve},
    cluster::{NODES, PATIENCE, Plan},
    harness::{Folder, Node, free_port},
};
use serde_json::{Value, json};
use std::{
    io::Write,
    net::TcpStream,
    process::{Command, Output},
    time::{Duration, Instant},
};

const COMMAND: &[(&str, &str)] = &[("X-Distdb-Command", "1")];

fn sql(api: &mut Api, body: Value) -> Value {
    let (status, result) = api.call("POST", "/sql", body.clone());
    assert_eq!(status, 200, "{body}: {result}");
    result
}

fn rows(api: &mut Api, text: &str, params: Value) -> Value {
    sql(api, json!({ "sql": text, "params": params }))["rows"].take()
}

/// The status and the SQLSTATE of an error.
fn refusal(reply: &Reply) -> String {
    format!("{} {}", reply.status, reply.json()["error"]["code"].as_str().unwrap_or("without an error"))
}

fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn stop(http_port: u16) -> Output {
    let arguments = ["stop", "--host", "127.0.0.1", "--http-port", &http_port.to_string()];
    Command::new(env!("CARGO_BIN_EXE_distdb")).args(arguments).output().expect("the binary runs")
}

fn check_values(api: &mut Api) {
    let query = "SELECT true AS b, 9223372036854775807 AS i, 1.5::float8 AS f, 'NaN'::float4, '-Infinity'::float8, 1.10 AS n, \
        NULL::int, E'a\"\\\\\\n<é' AS t, '{\"a\": [1, null]}'::jsonb, '{{1,2},{3,NULL}}'::int[], '{}'::text[], \
        ARRAY['2024-02-29'::date], '\\x00ff'::bytea, 'pg_class'::regclass, 1e100::float8";
    let result = sql(api, json!({ "sql": query }));
    let expected = json!([[
        true, i64::MAX, 1.5, "NaN", "-Infinity", "1.10", null, "a\"\\\n<é", { "a": [1, null] }, [[1, 2], [3, null]], [],
        ["2024-02-29"], "\\x00ff", "pg_class", 1e100
    ]]);
    assert_eq!(result["rows"], expected);
    assert_eq!(result["columns"][1], json!({ "name": "i", "type": "bigint" }));
    assert_eq!((&result["command"], &result["row_count"]), (&json!("SELECT"), &json!(1)));

    let natural = json!([7, i64::MIN, 0.25, false, "x", null, { "k": [1] }, [1, "two"]]);
    assert_eq!(rows(api, "SELECT $1, $2, $3, $4, $5, $6, $7, $8", natural.clone()), json!([natural]));
    assert_eq!(rows(api, "SELECT $1 + $2", json!([1, 2])), json!([[3]]));
    assert_eq!(rows(api, "SELECT '5'::text = $1", json!([5])), json!([[true]]));
    let arrays = json!([["a,b", "\"\\", "NULL", null], [[1], [2]], [[1], { "a": 2 }]]);
    assert_eq!(rows(api, "SELECT $1::text[], $2::int[], $3::jsonb[]", arrays.clone()), json!([arrays]));
    let digits = "123456789012345678901234567890.123456789";
    for text in ["SELECT $1::numeric", "SELECT $1"] {
        let body = format!(r#"{{"sql": "{text}", "params": [{digits}]}}"#);
        assert_eq!(api.send("POST", "/sql", &[], body.as_bytes()).json()["rows"], json!([[digits]]));
    }
}

fn check_sessions(writer: &mut Api, reader: &mut Api) {
    let created = sql(writer, json!({ "sql": "CREATE TABLE t (id bigint PRIMARY KEY, v text, j jsonb)" }));
    assert_eq!((&created["command"], &created["columns"]), (&json!("CREATE TABLE"), &json!([])));
    let insert =
        json!({ "sql": "INSERT INTO t VALUES ($1, $2, $3), (2, '', NULL)", "params": [1, "'); --", { "a": 1 }] });
    let inserted = sql(writer, insert);
    assert_eq!((&inserted["command"], &inserted["row_count"]), (&json!("INSERT"), &json!(2)));
    let read = json!({ "sql": "SELECT v, j FROM t WHERE id = $1", "params": [1], "session": inserted["session"] });
    assert_eq!(sql(reader, read)["rows"], json!([["'); --", { "a": 1 }]]));
    assert_eq!(rows(reader, "SELECT 1; SET application_name = 'x'; SELECT 2;", json!([])), json!([[2]]));
    assert_eq!(rows(reader, "SHOW application_name", json!(null)), json!([[""]]));
    assert_eq!(sql(reader, json!({ "sql": " -- nothing" }))["command"], "");
    sql(writer, json!({ "sql": "CREATE DATABASE other" }));
    let settings = json!({ "TimeZone": "Asia/Tokyo", "statement_timeout": 60000 });
    let query = "SELECT current_database(), '2020-01-01 00:00+00'::timestamptz";
    let elsewhere = sql(writer, json!({ "sql": query, "database": "other", "settings": settings }));
    assert_eq!(elsewhere["rows"], json!([["other", "2020-01-01 09:00:00+09"]]));

    let insert = "INSERT INTO t VALUES (3)";
    for (body, expected) in [
        (json!({ "sql": format!("BEGIN; {insert}") }), "409 25000"),
        (json!({ "sql": format!("{insert}; SELECT 1 / 0") }), "400 22012"),
        (json!({ "sql": format!("BEGIN; {insert}; INSERT INTO t VALUES (1); COMMIT") }), "409 23505"),
        (json!({ "sql": insert, "settings": { "default_transaction_read_only": true } }), "409 25006"),
        (json!({ "sql": insert, "settings": { "transaction_read_only": true } }), "400 22023"),
        (json!({ "sql": insert, "settings": { "work_mem": [] } }), "400 22023"),
        (json!({ "sql": insert, "params": [1] }), "400 22023"),
        (json!({ "sql": insert, "session": "made up" }), "400 22023"),
        (json!({ "sql": insert, "parms": [] }), "400 22023"),
        (json!({ "sql": insert, "database": "none" }), "400 3D000"),
        (json!({ "sql": "INSERT INTO t VALUES ($1)", "params": ["x"] }), "400 22P02"),
        (json!({ "sql": "INSERT INTO t VALUES (3, $1)", "params": ["\0"] }), "400 22021"),
        (json!({ "sql": "SELECT $1; SELECT 2", "params": [1] }), "400 42601"),
        (json!({ "sql": "SELECT * FROM none" }), "404 42P01"),
        (json!({ "sql": "COPY t FROM STDIN" }), "400 0A000"),
        (json!({ "sql": "SELECT pg_sleep(1000)", "settings": { "statement_timeout": "10ms" } }), "504 57014"),
        (json!({}), "400 22023"),
    ] {
        let reply = writer.send("POST", "/sql", &[], body.to_string().as_bytes());
        assert_eq!(
            (refusal(&reply).as_str(), &reply.json()["error"]["effect"]),
            (expected, &json!("not_done")),
            "{body}"
        );
    }
    assert_eq!(rows(reader, "SELECT count(*) FROM t", json!([])), json!([[2]]));
    let (_, partly) = writer.call("POST", "/sql", json!({ "sql": format!("BEGIN; {insert}; COMMIT; SELECT 1 / 0") }));
    assert_eq!((&partly["error"]["effect"], partly["error"].get("position")), (&json!("unknown"), Some(&Value::Null)));
    assert_eq!(
        writer.call("POST", "/sql", json!({ "sql": "SELECT 'é'; SELECT nope FROM t" })).1["error"]["position"],
        20
    );
}

/// A statement that holds a row lock and would never end releases it when its client disconnects.
fn check_cancellation(node: &Node, other: &mut Api) {
    let body = json!({ "sql": "UPDATE t SET v = 'lost' WHERE id = 1; SELECT pg_sleep(100000)" }).to_string();
    let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
    write!(stream, "POST /sql HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let probe = json!({ "sql": "BEGIN; DELETE FROM t WHERE id = 1; ROLLBACK", "settings": { "lock_timeout": 50 } });
    eventually("the row is locked", || other.call("POST", "/sql", probe.clone()).1["error"]["code"] == "55P03");
    drop(stream);
    eventually("the row is free", || other.call("POST", "/sql", probe.clone()).0 == 200);
    assert_eq!(rows(other, "SELECT v FROM t WHERE id = 1", json!([])), json!([["'); --"]]));
}

fn check_conventions(api: &mut Api) {
    for path in
        ["/health", "/ready", "/metrics", "/cluster", "/cluster/partitions", "/cluster/jobs", "/openapi.json", "/"]
    {
        let is_open = ["/health", "/ready", "/metrics"].contains(&path);
        assert_eq!(
            (api.send("GET", path, &[], b"").status, api.send("HEAD", path, &[], b"").status),
            (200, 200),
            "{path}"
        );
        for header in [("Host", "db.example"), ("Origin", "http://localhost:1")] {
            assert_eq!(api.send("GET", path, &[header], b"").status, if is_open { 200 } else { 403 }, "{path}");
        }
    }
    assert!(api.get("/cluster/locate?key=a%2Fb").1["pid"].is_u64());
    assert_eq!(refusal(&api.send("POST", "/nowhere", &[], b"{}")), "404 42704");
    for (method, path, allowed) in [("GET", "/sql", "POST"), ("PUT", "/health", "GET, HEAD")] {
        let reply = api.send(method, path, &[], b"");
        assert_eq!((reply.status, reply.headers["allow"].as_str()), (405, allowed));
    }
    let deep = format!(r#"{{"sql": "SELECT $1", "params": {}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
    for body in [&b"{"[..], b"[]", b"{\"sql\": 1,}", b"{\"sql\": \"\xff\"}", b"{\"sql\": \"\"} x", deep.as_bytes()] {
        assert_eq!(refusal(&api.send("POST", "/sql", &[], body)), "400 08P01", "{:.40}", String::from_utf8_lossy(body));
    }
    assert_eq!(refusal(&api.send("POST", "/sql?database=x", &[], br#"{"sql": ""}"#)), "400 22023");
    let chunked = b"7\r\n{\"sql\":\r\nb\r\n\"SELECT 1\"}\r\n0\r\n\r\n";
    assert_eq!(api.send("POST", "/sql", &[("Transfer-Encoding", "chunked")], chunked).json()["rows"], json!([[1]]));
    assert_eq!(api.send("POST", "/stop", &[], b"").status, 403);
    assert_eq!(api.send("POST", "/stop", &[COMMAND[0], ("Host", "db.example")], b"").status, 403);
    assert_eq!(api.send("POST", "/cluster/reset?name=split_bytes", COMMAND, b"").status, 200);
    assert_eq!(api.send("POST", "/cluster/reset?name=nothing", COMMAND, b"").status, 409);
}

fn check_console(api: &mut Api) {
    let page = api.send("GET", "/", &[], b"");
    let policy = &page.headers["content-security-policy"];
    assert!(policy.starts_with("default-src 'none'; script-src 'self';") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(page.headers["x-content-type-options"], "nosniff");
    let text = page.text();
    let assets: Vec<&str> = text.split('"').filter(|part| part.starts_with("/assets/")).collect();
    assert_eq!(assets.is_empty(), text.contains("built without the console"), "{text}");
    for path in assets.into_iter().chain(["/"]) {
        let reply = api.send("GET", path, &[("If-None-Match", "\"outdated\"")], b"");
        assert!(reply.status == 200 && !reply.body.is_empty(), "{path}");
        assert_eq!(api.send("GET", path, &[("If-None-Match", &reply.headers["etag"])], b"").status, 304, "{path}");
    }
    assert_eq!(api.send("GET", "/assets/..%2fCargo.toml", &[], b"").status, 404);
}

/// Opens connections until two of them have reached different cores. A process id modulo the number of cores is the core.
fn connect_to_both_cores(node: &Node) -> [Api; 2] {
    let mut by_core = [None, None];
    eventually("both cores take connections", || {
        let mut api = Api::new(node.http_port);
        let process_id = rows(&mut api, "SELECT pg_backend_pid()", json!([]))[0][0].as_u64().unwrap();
        by_core[process_id as usize % 2] = Some(api);
        by_core.iter().all(Option::is_some)
    });
    by_core.map(Option::unwrap)
}

fn check_api(nodes: &[Node]) {
    let ([mut writer, _], [_, mut reader]) =
        (connect_to_both_cores(&nodes[0]), connect_to_both_cores(&nodes[nodes.len() - 1]));
    check_values(&mut reader);
    check_sessions(&mut writer, &mut reader);
    check_cancellation(&nodes[0], &mut reader);
    check_conventions(&mut reader);
    check_console(&mut reader);
    check_conditions(&mut reader);
}

fn check_conditions(api: &mut Api) {
    let (path, value) = ("/data/records/conditional", br#"{"value": "new"}"#.as_slice());
    assert_eq!(api.call("PUT", path, json!({ "value": "old" })).0, 200);
    let since = ("If-Unmodified-Since", "Sat, 01 Jan 2000 00:00:00 GMT");
    let delete = br#"{"sql": "DELETE FROM kv.records"}"#.as_slice();
    for header in [("If-None-Match", "*"), ("If-Match", "\"1\""), since, ("Content-Range", "bytes 0-1/9")] {
        for (method, path, body) in [("PUT", path, value), ("DELETE", path, b"".as_slice()), ("POST", "/sql", delete)] {
            assert_eq!(refusal(&api.send(method, path, &[header], body)), "400 0A000", "{method} {header:?}");
        }
    }
    assert_eq!(refusal(&api.send("GET", path, &[("If-Match", "\"1\"")], b"")), "400 0A000");
    assert_eq!(api.send("GET", path, &[("If-None-Match", "\"1\"")], b"").json()["value"], "old");
}

fn check_large_bodies(api: &mut Api) {
    let many = rows(api, "SELECT n, 'row ' || n FROM generate_series(1, $1::int) n", json!([100_000]));
    assert_eq!((many.as_array().unwrap().len(), &many[99_999]), (100_000, &json!([100_000, "row 100000"])));
    let huge = json!({ "sql": "SELECT (repeat(' ', 100000) || '1')::json FROM generate_series(1, 1000)" });
    let (status, error) = api.call("POST", "/sql", huge);
    assert_eq!(
        (status, &error["error"]["code"], &error["error"]["effect"]),
        (400, &json!("54000"), &json!("not_done"))
    );
    rows(api, "CREATE TABLE wide (id int PRIMARY KEY)", json!([]));
    let returning = "INSERT INTO wide SELECT generate_series(1, 120) RETURNING repeat(chr(1), 100000)";
    let (_, error) = api.call("POST", "/sql", json!({ "sql": returning }));
    assert_eq!((&error["error"]["code"], &error["error"]["effect"]), (&json!("54000"), &json!("unknown")));
    let mut body = br#"{"sql": "SELECT 1"}"#.to_vec();
    body.resize(64 << 20, b' ');
    assert_eq!(api.send("POST", "/sql", &[], &body).status, 200);
    body.push(b' ');
    assert_eq!(refusal(&api.send("POST", "/sql", &[], &body)), "413 54000");
    let objects = format!(r#"{{"settings": {{"a": [{}{{}}]}}}}"#, "{},".repeat(200_000));
    assert_eq!(refusal(&api.send("POST", "/sql", &[], objects.as_bytes())), "400 54000");
}

/// The document has no dangling reference, and the checker finds each way in which a response can differ from it.
fn check_document(document: &Value) {
    let mut pending = vec![document];
    while let Some(value) = pending.pop() {
        resolve(document, value).unwrap();
        pending.extend(
            value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|all| all.values())),
        );
    }
    let check = |status, body: &Value| {
        let headers = [("content-type".to_string(), "application/json".to_string())].into();
        check_reply(document, "POST", "/sql", &Reply { status, headers, body: body.to_string().into_bytes() })
    };
    let good = json!({ "columns": [{ "name": "a", "type": "text" }], "rows": [], "command": "", "row_count": 0, "session": "" });
    assert_eq!(check(200, &good), Ok(()));
    assert!(check(201, &good).is_err() && check(400, &good).is_err());
    for (key, value) in [("row_count", json!("0")), ("more", json!(1)), ("columns", json!([{ "name": "a" }]))] {
        let mut bad = good.clone();
        bad[key] = value;
        assert!(check(200, &bad).is_err(), "{bad}");
    }
}

#[test]
fn one_node_serves_the_api_and_stops_on_request() {
    let folder = Folder::new();
    let nodes = [folder.start()];
    check_api(&nodes);
    let [node] = nodes;
    let [mut first, mut second] = connect_to_both_cores(&node);
    check_document(first.document());
    let hold = second.send("POST", "/files/hold", COMMAND, b"").json();
    let release = format!("/files/release?hold={}", hold["hold"].as_str().unwrap());
    assert_eq!(first.send("POST", &release, COMMAND, b"").status, 200, "a hold belongs to the node, not to a core");
    check_large_bodies(&mut first);

    let stopped = stop(node.http_port);
    assert_eq!((stopped.status.code(), &stopped.stdout[..]), (Some(0), &b"node1 has stopped\n"[..]), "{stopped:?}");
    let again = folder.start();
    assert_eq!(node.wait(), Some(0));
    assert_eq!(rows(&mut Api::new(again.http_port), "SELECT count(*) FROM t", json!([])), json!([[3]]));
}

#[test]
fn three_nodes_serve_the_api_and_stop_on_request() {
    let plan = Plan::new();
    // A node that waits for its cluster can be stopped too.
    let (port, certs, data) = (free_port(), plan.certs(), plan.folder.path().join("waiting"));
    let flags = [port.to_string(), certs.display().to_string(), plan.addresses(), plan.ports[0].to_string()];
    let waiting = std::thread::spawn(move || {
        let [port, certs, join, udp] = flags.each_ref().map(String::as_str);
        let flags = ["--node-id", "node0", "--http-port", port, "--certs-dir", certs, "--join", join, "--port", udp];
        Node::start(data, &flags).err().expect("it does not serve")
    });
    eventually("it listens", || TcpStream::connect(("127.0.0.1", port)).is_ok());
    assert_eq!(refusal(&Api::new(port).send("POST", "/sql", &[], br#"{"sql": ""}"#)), "503 57P03");
    assert!(stop(port).status.success());
    let log = waiting.join().unwrap();
    assert!(!log.contains("error:"), "{log}");

    let starting: Vec<_> = (0..NODES).map(|number| plan.start(number)).collect();
    let mut nodes: Vec<Node> = starting.into_iter().map(|node| node.join().unwrap()).collect();
    check_api(&nodes);
    let last = nodes.pop().unwrap();
    assert!(stop(last.http_port).status.success());
    assert_eq!(last.wait(), Some(0));
    let (mut api, count) = (Api::new(nodes[0].http_port), json!({ "sql": "SELECT count(*) FROM t" }));
    eventually("the others serve", || {
        let (status, result) = api.call("POST", "/sql", count.clone());
        assert!(matches!(status, 200 | 409 | 503), "{result}");
        result["rows"] == json!([[3]])
    });
}
