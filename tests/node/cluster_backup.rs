//! Logical backups of a real cluster: taken under load and faults, verified, and restored into other numbers of nodes.

use crate::{
    backup::{done, files, flip, refused, text},
    cluster::{self, Plan, Told, ask},
    harness::{Folder, Node},
};
use postgres::SimpleQueryMessage;
use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, atomic::Ordering},
    thread,
};

/// One table of each kind. `tests/formats/backups` has a backup of them.
const SETUP: &str = include_str!("../formats/backups/setup.sql");

/// Queries whose answers a restore must not change.
const QUERIES: &[&str] = &[
    "SELECT count(*), sum(id), sum(length(body)) FROM large",
    "SELECT * FROM app.ranged ORDER BY id",
    "SELECT id FROM app.ranged WHERE name = 'name 7'",
    "SHOW CREATE TABLE app.ranged",
    "SELECT * FROM ring ORDER BY id",
    "SELECT id FROM ring WHERE tag = 3 ORDER BY id",
    "SELECT * FROM led ORDER BY id",
    "SELECT * FROM notes ORDER BY note",
    "SELECT * FROM cached ORDER BY id",
    "SELECT *, _timestamp FROM latest ORDER BY id",
    "SELECT id FROM latest WHERE tag = 2 ORDER BY id",
    "SELECT id, _siblings, _timestamp FROM carts ORDER BY id",
    "SELECT * FROM pages ORDER BY url",
    "SHOW CREATE TABLE pages",
    "SELECT * FROM kv.records ORDER BY 1, 2",
    "SELECT * FROM kv.sessions ORDER BY 1, 2",
    "SELECT datname FROM pg_database ORDER BY 1",
    "SELECT has_table_privilege('ann', 'ring', 'SELECT'), has_table_privilege('ann', 'ring', 'INSERT')",
    "SELECT tablename FROM pg_tables WHERE tableowner = 'ann'",
    "SELECT has_function_privilege('ann', 'pg_sleep(float8)', 'EXECUTE')",
];

pub fn rows(node: &Node, sql: &str) -> Vec<String> {
    let messages = ask(&mut node.connect(), |client| client.simple_query(sql));
    let row = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or_default())).join("|"))
        }
        _ => None,
    };
    messages.iter().filter_map(row).collect()
}

fn answers(node: &Node) -> Vec<Vec<String>> {
    QUERIES.iter().map(|query| rows(node, query)).collect()
}

fn assert_answers(node: &Node, expected: &[Vec<String>]) {
    for (query, expected) in QUERIES.iter().zip(expected) {
        assert!(!expected.is_empty(), "{query}");
        assert_eq!(&rows(node, query), expected, "{query}");
    }
}

fn set_up(node: &Node) {
    let mut context = String::new();
    for line in SETUP.lines().filter(|line| !line.starts_with("--")) {
        match line.strip_suffix("\\gset") {
            Some(query) => context = format!("'{}'", rows(node, query)[0]),
            None => drop(rows(node, &line.replace(":'context'", &context))),
        }
    }
}

/// Restored counters, sets, siblings, row ids and unique indexes go on working.
fn write_after_restore(nodes: &[Node]) {
    let views = |node: &Node| rows(node, "SELECT views FROM pages WHERE url = '/'")[0].parse::<usize>().unwrap();
    let before = views(&nodes[0]);
    for node in nodes {
        let update = "UPDATE pages SET views = views + 1, tags = array_remove(tags, 'a') WHERE url = '/'";
        node.connect().batch_execute(update).unwrap();
    }
    let node = &nodes[0];
    assert_eq!(views(node), before + nodes.len());
    assert_eq!(rows(node, "SELECT tags FROM pages WHERE url = '/'"), ["{b}"]);
    let context = rows(node, "SELECT _context FROM carts WHERE id = 1 AND _siblings = 2").remove(0);
    rows(node, &format!("UPDATE carts SET items = 'both', _context = '{context}' WHERE id = 1"));
    assert_eq!(rows(node, "SELECT items, _siblings FROM carts WHERE id = 1"), ["both|1"]);
    assert_eq!(rows(node, "INSERT INTO notes VALUES ('new'); SELECT count(*) FROM notes"), ["4"]);
    let duplicate = node.connect().batch_execute("INSERT INTO app.ranged VALUES (999, 'name 7')").unwrap_err();
    assert_eq!(duplicate.code().map(|code| code.code()), Some("23505"));
    assert_eq!(rows(node, "CREATE TABLE later (id int PRIMARY KEY); SELECT count(*) FROM later"), ["0"]);
    assert!(node.http("GET", "/data/records/b/c").1.contains("second"));
}

fn port(node: &Node) -> String {
    node.http_port.to_string()
}

/// Makes a backup, and returns its folder and the numbers of written and linked chunks.
fn backup(node: &Node, place: &Path, flags: &[&str]) -> (PathBuf, usize, usize) {
    let said = done(&[&["backup", text(place), "--http-port", &port(node)], flags].concat());
    let after = |words: &str| said.split_once(words).unwrap().1.split_whitespace().next().unwrap().to_owned();
    (after("are saved in ").into(), after("written: ").parse().unwrap(), after("chunks; ").parse().unwrap())
}

fn restore_as_single_node(backup: &Path, data: PathBuf) -> Node {
    done(&["restore", text(backup), "--data-dir", text(&data)]);
    Node::start(data, &[]).unwrap_or_else(|log| panic!("{log}"))
}

fn start_two_nodes(plan: &Plan) -> Vec<Node> {
    let members = format!("node0@127.0.0.1:{},node1@127.0.0.1:{}", plan.ports[0], plan.ports[1]);
    let start = |number: usize| {
        let (name, port, certs) = (format!("node{number}"), plan.ports[number].to_string(), plan.certs());
        let flags = ["--node-id", &name, "--certs-dir", text(&certs), "--cluster-nodes", &members, "--port", &port];
        let flags = [&flags[..], &["--cores", "1", "--replication-factor", "2"]].concat();
        Node::start(plan.folder.path().join(&name), &flags).unwrap_or_else(|log| panic!("{log}"))
    };
    thread::scope(|scope| [scope.spawn(|| start(0)), scope.spawn(|| start(1))].map(|node| node.join().unwrap()).into())
}

#[test]
fn three_nodes_under_load_are_restored_into_two_and_into_one() {
    let (plan, folder) = (Plan::new(), Folder::hashed());
    let (mut nodes, place) = (cluster::start_all(&plan), folder.path().join("backups"));
    set_up(&nodes[0]);
    rows(&nodes[0], "INSERT INTO large SELECT n, repeat(md5(n::text), 8) FROM generate_series(101, 8000) n");
    rows(&nodes[0], "CREATE TABLE hot (id int PRIMARY KEY, n int) WITH (replication = 'multi')");
    rows(&nodes[0], "INSERT INTO hot VALUES (1, 0)");
    rows(&nodes[0], "REVOKE EXECUTE ON FUNCTION pg_sleep(float8) FROM PUBLIC");
    let (status, body) = nodes[0].http("POST", "/cluster/actions/mark_hot_key?table=hot&key=1&buckets=4");
    assert!(status.contains("200"), "{body}");
    rows(&nodes[0], "UPDATE hot SET n = 77 WHERE id = 1");
    let told = Arc::new(Told::default());
    let clients = [0, 1].map(|number| {
        let (door, told) = (nodes[number].door.clone(), told.clone());
        thread::spawn(
            move || if number == 0 { cluster::insert(&door, 0, told) } else { cluster::transfer(&door, told) },
        )
    });

    told.wait_for_more(20);
    let (first_answers, first_acknowledged) = (answers(&nodes[0]), told.acknowledged.lock().unwrap().clone());
    let (first, written, linked) = backup(&nodes[1], &place, &[]);
    assert!(written > 40 && linked == 0, "{written} written, {linked} linked");

    for change in
        ["DELETE FROM large WHERE id = 4000", "DELETE FROM latest WHERE id = 5", "DELETE FROM led WHERE id = 2"]
    {
        rows(&nodes[0], change);
    }
    let (second_answers, acknowledged) = (answers(&nodes[0]), told.acknowledged.lock().unwrap().clone());
    assert!(nodes[0].http("POST", "/cluster/actions/split_partition?table=large&pid=0").0.contains("20"));
    let victim = nodes.pop().unwrap();
    let (second, written, linked) = thread::scope(|scope| {
        scope.spawn(|| victim.kill());
        backup(&nodes[0], &place, &[])
    });
    assert!(written < 15 && linked > 40, "{written} written, {linked} linked");
    assert!(nodes[0].http("GET", "/metrics").1.contains("distdb_backup_last_success_timestamp_seconds"));
    told.stop.store(true, Ordering::Release);
    clients.into_iter().for_each(|client| client.join().unwrap());
    let said = refused(&["restore", text(&place), "--http-port", &port(&nodes[0])]);
    assert!(said.contains("the cluster is not empty"), "{said}");
    drop(nodes);

    let single = [restore_as_single_node(&first, folder.path().join("single"))];
    assert_answers(&single[0], &first_answers);
    assert_eq!(rows(&single[0], "SELECT * FROM hot"), ["1|77"], "the write to a salted key");
    cluster::check(&mut single[0].connect(), &first_acknowledged);
    write_after_restore(&single);
    drop(single);

    // The incremental backup stands alone.
    fs::remove_dir_all(&first).unwrap();
    let target = Plan::new();
    let nodes = start_two_nodes(&target);
    assert!(done(&["restore", text(&place), "--http-port", &port(&nodes[0])]).contains(text(&second)));
    assert_answers(&nodes[1], &second_answers);
    cluster::check(&mut nodes[1].connect(), &acknowledged);
    write_after_restore(&nodes);
}

fn fixture(folder: &Folder) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats/backups/logical-1.tar.xz");
    assert!(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()).status().unwrap().success());
    folder.path().join("backups")
}

#[test]
fn the_fixture_is_restored_whole() {
    let folder = Folder::hashed();
    let (place, fresh) = (fixture(&folder), folder.start());
    assert!(done(&["scrub", "--data-dir", text(&place)]).contains("nothing is damaged"));
    set_up(&fresh);
    let restored = [restore_as_single_node(&place, folder.path().join("restored"))];
    // The number of partitions of `pages` is that of the cluster which created it.
    for query in QUERIES
        .iter()
        .filter(|query| **query != "SHOW CREATE TABLE pages")
        .map(|query| query.replace(", _timestamp", ""))
    {
        assert_eq!(rows(&restored[0], &query), rows(&fresh, &query), "{query}");
    }
    write_after_restore(&restored);
}

/// Sends a request as the command does, and returns the whole response.
fn command(node: &Node, path: &str, body: &[u8]) -> String {
    let (mut stream, mut response) = (TcpStream::connect(("127.0.0.1", node.http_port)).unwrap(), String::new());
    let head = "HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nX-Distdb-Command: 1\r\nContent-Length";
    stream.write_all(&[format!("POST {path} {head}: {}\r\n\r\n", body.len()).as_bytes(), body].concat()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Begins a restore, and leaves it as a command that was killed would.
fn interrupt_restore(node: &Node, backup: &Path) {
    let manifest = fs::read_to_string(backup.join("MANIFEST")).unwrap();
    let manifest: serde_json::Value = serde_json::from_str(manifest.split_once('\n').unwrap().1).unwrap();
    let chunk = fs::read(backup.join("chunks").join(manifest["catalog"]["sha256"].as_str().unwrap())).unwrap();
    let catalog = lz4_flex::block::decompress(&chunk, manifest["catalog"]["bytes"].as_u64().unwrap() as usize).unwrap();
    let begun = command(node, &format!("/restore/begin?timestamp={}", manifest["timestamp"]), &catalog);
    assert!(begun.starts_with("HTTP/1.1 200"), "{begun}");
    assert!(node.http("GET", "/health").1.contains("a restore is running or was interrupted"));
    assert_eq!(rows(node, "SELECT count(*) FROM pg_tables WHERE schemaname IN ('public', 'app')"), ["0"]);
}

#[test]
fn damaged_and_interrupted_backups_and_restores_change_nothing() {
    let (folder, other) = (Folder::hashed(), Folder::hashed());
    let (source, target) = (folder.start(), other.start());
    let (place, new) = (folder.path().join("backups"), folder.path().join("new"));
    set_up(&source);
    let (expected, (made, ..)) = (answers(&source), backup(&source, &place, &["--logical"]));
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert!(mode(&made) == 0o700 && files(&made, "").iter().all(|file| mode(file) == 0o600));

    let (chunk, manifest) = (files(&made.join("chunks"), "").remove(0), made.join("MANIFEST"));
    let damages: [fn(&Path); 3] = [
        |file| flip(file, 5),
        |file| fs::write(file, &fs::read(file).unwrap()[..6]).unwrap(),
        |file| fs::remove_file(file).unwrap(),
    ];
    for (file, damage) in [&chunk, &manifest].into_iter().flat_map(|file| damages.map(|damage| (file, damage))) {
        let whole = fs::read(file).unwrap();
        damage(file);
        for flags in [["--http-port", &port(&target)], ["--data-dir", text(&new)]] {
            let said = refused(&["restore", text(&place), flags[0], flags[1]]);
            assert!(said.contains(text(file)), "{said}");
        }
        assert!(refused(&["scrub", "--data-dir", text(&place)]).contains(text(file)));
        assert_eq!(fs::read_dir(&new).map_or(0, Iterator::count), 0);
        fs::write(file, whole).unwrap();
    }
    for path in ["/restore/begin?timestamp=1", "/restore/finish?restore=100"] {
        for body in [&b""[..], b"\x09cut off", b"\x01k\x01v"] {
            assert!(command(&target, path, body).contains("22023"), "{path}");
        }
    }
    assert!(command(&target, "/restore/write?restore=100&table=16384&index=0", b"\x01k\x01v").contains("55000"));
    assert!(command(&source, "/backup/read?backup=none&page=0", b"").contains("72000"));
    assert!(!target.http("GET", "/health").1.contains("a restore"));

    // Damage does not spread to the next backup, and an interrupted one is neither restored nor kept.
    flip(&chunk, 5);
    fs::create_dir_all(place.join("backup-20200101-000000.partial/chunks")).unwrap();
    let (made, written, linked) = backup(&source, &place, &["--logical", "--keep", "1"]);
    assert!(written >= 1 && linked > written, "{written} written, {linked} linked");
    assert_eq!(files(&place, "MANIFEST"), [made.join("MANIFEST")]);
    assert!(!place.join("backup-20200101-000000.partial").exists());

    rows(&target, "CREATE ROLE mine");
    assert!(refused(&["restore", text(&place), "--http-port", &port(&target)]).contains("role \"mine\""));
    rows(&target, "DROP ROLE mine");
    rows(&target, "INSERT INTO kv.records VALUES ('mine', '', '')");
    assert!(refused(&["restore", text(&place), "--http-port", &port(&target)]).contains("records in kv.records"));
    rows(&target, "DELETE FROM kv.records; CREATE TABLE gone (id int); INSERT INTO gone VALUES (1); DROP TABLE gone");
    interrupt_restore(&target, &made);
    done(&["restore", "--discard", "--http-port", &port(&target)]);
    assert!(!target.http("GET", "/health").1.contains("a restore"));
    interrupt_restore(&target, &made);
    done(&["restore", text(&place), "--http-port", &port(&target)]);
    target.kill();
    let target = [other.start()];
    assert!(!target[0].http("GET", "/health").1.contains("a restore"));
    assert_answers(&target[0], &expected);
    write_after_restore(&target);
}

/// No request is made. `tests/changes/test_object_storage.py` tests those.
#[test]
fn the_variables_choose_the_endpoint_of_a_bucket() {
    for (place, variables, expected) in [
        ("b/p", "REGION=eu-west-3 DEFAULT_REGION=us-west-2", Some("https://b.s3.eu-west-3.amazonaws.com/")),
        ("a.b", "DEFAULT_REGION=cn-north-1", Some("https://s3.cn-north-1.amazonaws.com.cn/a.b/")),
        (
            "b",
            "REGION=us-east-1 USE_FIPS_ENDPOINT=true USE_DUALSTACK_ENDPOINT=true",
            Some("https://b.s3-fips.dualstack.us-east-1.amazonaws.com/"),
        ),
        (
            "b/p/",
            "ENDPOINT_URL=http://one.test ENDPOINT_URL_S3=http://two.test:90/s3",
            Some("http://two.test:90/s3/b/"),
        ),
        ("b", "ENDPOINT_URL=https://one.test S3_ADDRESSING_STYLE=virtual", Some("https://b.one.test/")),
        ("b", "", None),
        ("b", "REGION=one.test/", None),
        ("b", "REGION=eu-west-3 ENDPOINT_URL=one.test:90", None),
        ("b", "ENDPOINT_URL=https://id:secret@one.test", None),
    ] {
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned()));
        let settings = distdb::cli::s3::Settings::read(place, pairs, None).ok();
        assert_eq!(settings.as_ref().map(|settings| settings.endpoint()), expected, "{variables}");
    }
}
