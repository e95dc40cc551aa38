//! The data folders in `tests/formats`, which earlier builds wrote: each opens whole, can be written to, and opens again.

use crate::harness::{Folder, Node, contains, message};
use distdb::Config;
use postgres::SimpleQueryMessage;
use serde::Deserialize;
use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
};

/// The file `expected.json` of a fixture.
#[derive(Deserialize)]
struct Expected {
    nodes: Vec<Member>,
    queries: Vec<Query>,
    /// All keys and values of the key-value calls, in order and in hexadecimal.
    records: Vec<(String, String)>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    data: String,
    cores: usize,
    flags: Vec<String>,
}

#[derive(Deserialize)]
struct Query {
    sql: String,
    /// With `|` between the values.
    rows: Vec<String>,
}

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats")
}

fn unpack(name: &str) -> (Folder, Expected) {
    let folder = Folder::new();
    let status = Command::new("tar").arg("-xf").arg(fixtures().join(name)).arg("-C").arg(folder.path()).status();
    assert!(status.expect("tar runs").success(), "{name}");
    let expected = serde_json::from_slice(&std::fs::read(folder.path().join("expected.json")).unwrap()).unwrap();
    (folder, expected)
}

fn start(folder: &Path, members: &[Member]) -> Vec<Node> {
    let start_one = |member: &Member| {
        let cores = member.cores.to_string();
        let flags = member.flags.iter().map(String::as_str).chain(["--node-id", &member.name, "--cores", &cores]);
        // Its flags have paths within the fixture.
        let enter = format!("cd '{}';", folder.display());
        Node::start_under(&enter, folder.join(&member.data), &Vec::from_iter(flags))
            .unwrap_or_else(|log| panic!("{log}"))
    };
    thread::scope(|scope| {
        let starting: Vec<_> = members.iter().map(|member| scope.spawn(|| start_one(member))).collect();
        starting.into_iter().map(|node| node.join().unwrap()).collect()
    })
}

fn rows(node: &Node, sql: &str) -> Vec<String> {
    // Just after a start, leaders still move to their preferred nodes, which rolls back the transactions that use them.
    let is_rolled_back = |error: &postgres::Error| error.code().is_some_and(|code| code.code() == "40001");
    let mut attempts = (0..20).map(|_| node.connect().simple_query(sql));
    let outcome = attempts.find(|outcome| !outcome.as_ref().is_err_and(is_rolled_back));
    let messages = outcome.unwrap_or_else(|| panic!("{sql}: always 40001"));
    let messages = messages.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or_default())).join("|"))
        }
        _ => None,
    });
    rows.collect()
}

fn distdb(arguments: &[&str], data: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_distdb")).args(arguments).arg("--data-dir").arg(data).output().unwrap()
}

fn label(data: &Path) -> String {
    std::fs::read_to_string(data.join("NODE")).unwrap()
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}

fn inspect_and_scrub(folder: &Path, expected: &Expected) {
    for data in expected.nodes.iter().map(|member| folder.join(&member.data)) {
        for arguments in [&["scrub"][..], &["inspect", "memtable"], &["inspect", "sstable"]] {
            let output = distdb(arguments, &data);
            assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }
}

fn exercise(name: &str) {
    let (folder, expected) = unpack(name);
    inspect_and_scrub(folder.path(), &expected);
    for is_restart in [false, true] {
        let nodes = start(folder.path(), &expected.nodes);
        let (first, last) = (&nodes[0], &nodes[nodes.len() - 1]);
        if name.contains("replication") {
            let modes = "SELECT replication FROM system.tables WHERE table_name LIKE 'to%' ORDER BY table_name";
            crate::partitions::eventually("the end of the stored jobs", || rows(first, modes) == ["multi", "raft"]);
        }
        if name.contains("scalable") {
            let method = "SELECT partitioning FROM system.tables WHERE table_name = 'changing'";
            crate::partitions::eventually("the end of the stored job", || rows(first, method) == ["auto"]);
        }
        if is_restart {
            assert_eq!(rows(first, "SELECT * FROM added; DROP TABLE added"), ["1"], "{name}");
        }
        for Query { sql, rows: wanted } in &expected.queries {
            assert_eq!(&rows(if is_restart { last } else { first }, sql), wanted, "{name}: {sql}");
        }
        let table = if name.contains("own-records") { "kv.records_1" } else { "kv.records" };
        rows(last, &format!("INSERT INTO {table} VALUES ('new', '', 'row')"));
        assert_eq!(
            rows(first, &format!("DELETE FROM {table} WHERE partition_key = 'new' RETURNING value")),
            ["\\x726f77"]
        );
        if !is_restart {
            rows(last, "CREATE TABLE added (id int PRIMARY KEY); INSERT INTO added VALUES (1)");
        }
        nodes.into_iter().for_each(Node::kill);
    }
    inspect_and_scrub(folder.path(), &expected);
    for member in &expected.nodes {
        let label = label(&folder.path().join(&member.data));
        // The clusters are from before release 0.4, so their members get the current format too.
        assert!(label.contains("format = 3") && !label.contains("is_migrating"), "{name}: {label}");
    }
    if let [member] = &expected.nodes[..]
        && !member.flags.iter().any(|flag| flag == "--join")
    {
        compare_records(name, &folder.path().join(&member.data), member, &expected.records);
    }
}

fn compare_records(name: &str, data: &Path, member: &Member, expected: &[(String, String)]) {
    let (node_id, cores) = (member.name.clone(), member.cores);
    let node =
        distdb::Node::start(Config { node_id, cores, memory_bytes: 256 << 20, ..Config::embedded(data) }).unwrap();
    let found = node.scan("", usize::MAX).unwrap();
    assert!(found.iter().map(|(key, value)| (hex(key), hex(value))).eq(expected.iter().cloned()), "{name}");
    for (key, value) in found {
        assert!(node.get(&key).unwrap() == Some(value), "{name}: {}", hex(&key));
    }
    node.stop().unwrap();
}

/// One after the other, because the clusters have the same ports.
#[test]
fn every_fixture_opens_whole() {
    let names = std::fs::read_dir(fixtures()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".tar.xz")).collect();
    names.sort();
    assert!(names.iter().any(|name| name.starts_with("1-")), "there is no fixture of format 1");
    names.iter().for_each(|name| exercise(name));
}

/// A node that is killed while it removes a replica's tree leaves any of its files.
#[test]
fn a_half_removed_tree_is_no_damage_unless_a_replica_uses_it() {
    let (folder, expected) = unpack("2-cluster.tar.xz");
    let data = folder.path().join(&expected.nodes[0].data);
    let list = |dir: &Path| Vec::from_iter(std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
    let tablets = data.join("shard_0/tablets");
    let tree = list(&tablets).into_iter().filter(|tree| tree.join("CURRENT").exists()).min().unwrap();
    let is_manifest = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "manifest");
    let other_slot = tree.with_extension(if tree.extension().is_none() { "1" } else { "" });
    for leftover in [other_slot, tablets.join("tablet_999999")] {
        std::fs::create_dir_all(&leftover).unwrap();
        std::fs::copy(tree.join("CURRENT"), leftover.join("CURRENT")).unwrap();
    }
    std::fs::create_dir(tablets.join("tablet_999998")).unwrap();
    for manifest in list(&tree).into_iter().filter(is_manifest) {
        std::fs::copy(&manifest, tablets.join("tablet_999998").join(manifest.file_name().unwrap())).unwrap();
    }
    inspect_and_scrub(folder.path(), &expected);

    list(&tree).into_iter().filter(is_manifest).for_each(|manifest| std::fs::remove_file(manifest).unwrap());
    let output = distdb(&["scrub"], &data);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(&format!("{}/", tree.display())), "the control: {said}");
}

/// What the slot `feed` sends, up to the word `latest`.
fn stream_until_latest(node: &Node) -> Vec<u8> {
    use std::io::{Read, Write};
    let startup = message(0, b"\0\x03\0\0user\0distdb\0database\0distdb\0replication\0database\0\0");
    let command = message(
        b'Q',
        b"START_REPLICATION SLOT feed LOGICAL 0/0 (proto_version '1', publication_names 'shop', messages)\0",
    );
    let (mut socket, mut stream, mut buffer) = (node.socket(), Vec::new(), [0; 4096]);
    socket.write_all(&[&startup[1..], &command].concat()).unwrap();
    while !contains(&stream, "latest") {
        let count = socket.read(&mut buffer).unwrap_or(0);
        assert!(count > 0, "{}", String::from_utf8_lossy(&stream));
        stream.extend(&buffer[..count]);
    }
    stream
}

#[test]
fn stored_change_journals_give_what_the_statements_did() {
    let (folder, mut expected) = unpack("3-journal.tar.xz");
    // The test of all fixtures may be using its port.
    expected.nodes[0].flags.clear();
    let node = start(folder.path(), &expected.nodes).remove(0);
    rows(&node, "VACUUM");
    let words = ["zebra", "apple", "zebra", "mango", "lemon", "lemon", "latest"];
    let stream = stream_until_latest(&node);
    let found = (0..stream.len()).filter_map(|at| words.into_iter().find(|it| stream[at..].starts_with(it.as_bytes())));
    assert_eq!(Vec::from_iter(found), words);
}

#[test]
fn a_stored_slot_has_its_changes_and_stored_rows_expire() {
    let (folder, mut expected) = unpack("2-streams.tar.xz");
    // The test of all fixtures may be using its port.
    expected.nodes[0].flags.clear();
    let node = start(folder.path(), &expected.nodes).remove(0);
    rows(&node, "VACUUM");
    assert_eq!(rows(&node, "SELECT slot_name FROM pg_replication_slots ORDER BY 1"), ["expired", "feed"]);
    let stream = stream_until_latest(&node);
    assert_eq!(
        ["deleted", "truncated", "filtered", "withheld"].map(|it| contains(&stream, it)),
        [true, true, false, false]
    );
    rows(&node, "ALTER TABLE visit RESET (ttl_paused)");
    crate::partitions::eventually("the expiry", || rows(&node, "SELECT id FROM visit") == ["2"]);
}

#[test]
fn the_definitions_of_a_release_keep_their_meaning_when_types_change() {
    let (folder, expected) = unpack("2-older-definitions.tar.xz");
    let nodes = start(folder.path(), &expected.nodes);
    let mut client = nodes[0].connect();
    assert_eq!(client.batch_execute("ALTER TABLE rate DROP high").unwrap_err().code().unwrap().code(), "2BP01");
    let changes = "ALTER TYPE spot RENAME ATTRIBUTE x TO z; ALTER TYPE spot ADD ATTRIBUTE y text;
        ALTER TYPE light RENAME VALUE 'red' TO 'stop'; ALTER TYPE light RENAME VALUE 'green' TO 'go';
        ALTER TABLE rate RENAME high TO top; ALTER TABLE rate RENAME low TO high; ALTER TABLE site RENAME shows TO l";
    client.batch_execute(changes).unwrap();
    assert_eq!(rows(&nodes[0], "SELECT *, showing() FROM spread, highs"), ["2|1|4|1"]);
    client.batch_execute("INSERT INTO rate VALUES (1, 0)").unwrap();
    assert_eq!(client.batch_execute("INSERT INTO rate VALUES (0, 1)").unwrap_err().code().unwrap().code(), "23514");
}

#[test]
fn the_empty_gin_indexes_of_a_release_are_filled_under_writes_and_across_a_restart() {
    use crate::{
        gin::{is_searched, verify},
        partitions::eventually,
    };
    let (folder, expected) = unpack("2-empty-gin.tar.xz");
    let node = start(folder.path(), &expected.nodes).remove(0);
    let by_gated = "SELECT count(*) FROM post WHERE gated(tags) @> '{3}'";
    let by_doc = "SELECT count(*) FROM post WHERE doc @> '{\"n\": 3}'";
    let invalid = "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid";
    // The indexes are filled in order. That on `gated` fails at one row while the gate is closed, and that on `raw` always.
    eventually("the first index", || is_searched(&mut node.connect(), by_doc));
    eventually("the end of the last index", || rows(&node, invalid) == ["by_raw"]);
    assert!(!is_searched(&mut node.connect(), by_gated) && verify(&node).contains("\"by_gated\" is invalid or being"));
    let changes = "UPDATE post SET tags = '{3, 11}' WHERE id % 100 = 4; DELETE FROM post WHERE id % 200 = 3;
        INSERT INTO post VALUES (5000, '{\"n\": 3}', '{3}', 'new', 'no document')";
    rows(&node, changes);
    node.kill();
    let node = start(folder.path(), &expected.nodes).remove(0);
    rows(&node, "UPDATE gate SET is_open = true");
    eventually("the rest of the entries", || is_searched(&mut node.connect(), by_gated));
    assert_eq!([rows(&node, by_gated), rows(&node, by_doc)], [["211"], ["191"]]);
    assert!(!verify(&node).contains("by_gated"));
}

#[test]
fn indexes_whose_keys_were_corrected_stay_unique_and_are_rebuilt() {
    use crate::{gin::verify, partitions::eventually};
    let (folder, expected) = unpack("2-old-keys.tar.xz");
    let node = start(folder.path(), &expected.nodes).remove(0);
    let is_duplicate = |sql: &str| {
        let mut errors = (0..20).map(|_| node.connect().batch_execute(sql).expect_err(sql));
        errors.any(|error| error.code().unwrap().code() == "23505")
    };
    let uses = |sql: &str, index: &str| rows(&node, &format!("EXPLAIN {sql}")).concat().contains(index);
    let by_third = "SELECT id FROM item WHERE third(price) = 100";
    assert_eq!(rows(&node, by_third), ["1"]);
    assert!(is_duplicate("INSERT INTO item VALUES (0, 1)"));
    eventually("the rebuild", || {
        assert_eq!(rows(&node, "SELECT count(*) FROM pg_indexes WHERE tablename IN ('item', 'word')"), ["7"]);
        uses(by_third, "by_third")
    });
    assert_eq!(rows(&node, by_third), ["1"]);

    // Rows 0 and 1 have the same key now, so this index stays outdated. The entry of `I2` is `i2`, and its key is `ı2`.
    let by_lower = "SELECT id FROM word WHERE lower(t) = 'ı2'";
    assert_eq!((uses(by_lower, "by_lower"), rows(&node, by_lower)), (false, vec!["2".to_owned()]));
    assert!(node.http("GET", "/health").1.contains("by_lower"));
    assert!(
        is_duplicate("INSERT INTO word VALUES (-1, 'I2')") && is_duplicate("UPDATE word SET t = 'ı2' WHERE id = 9")
    );
    assert!(is_duplicate("INSERT INTO word VALUES (-1, 'new'), (-2, 'NEW')"));
    rows(&node, "INSERT INTO word VALUES (-2, 'i2'); DELETE FROM word WHERE id = 3; INSERT INTO word VALUES (3, 'I3')");
    let upsert = "INSERT INTO word VALUES (-3, 'I4'), (-4, 'i4') ON CONFLICT (lower(t))";
    assert_eq!(rows(&node, &format!("{upsert} DO NOTHING RETURNING id")), ["-4"]);
    assert_eq!(rows(&node, &format!("{upsert} DO UPDATE SET n = 1 RETURNING id")), ["4", "-4"]);
    rows(&node, "DELETE FROM word WHERE id = 0");
    eventually("the last rebuild", || !node.http("GET", "/health").1.contains("was built with"));
    assert!(uses(by_lower, "by_lower") && !verify(&node).contains("by_"));
    let dropped = node.connect().batch_execute("DROP INDEX by_lower_distdb_rebuild").expect_err("a copy was left");
    assert_eq!(dropped.code().unwrap().code(), "42704");
    let (_, log) = node.terminate();
    assert!(log.contains("by_path") && log.contains("by_lexemes") && !log.contains("unaffected"), "{log}");
}

#[test]
fn an_older_index_misses_no_rows_after_corrected_patterns_or_a_passing_extension() {
    let (folder, expected) = unpack("2-old-patterns.tar.xz");
    let node = start(folder.path(), &expected.nodes).remove(0);
    crate::partitions::eventually("the rebuild", || !node.http("GET", "/health").1.contains("was built with"));
    // The index of the words counts as outdated only while the extension exists.
    rows(&node, "CREATE EXTENSION unaccent; INSERT INTO rule (id, body) VALUES (0, 'zebra'); DROP EXTENSION unaccent");
    for (condition, index, id) in [
        ("body = 'w1' AND name LIKE pattern", "by_match", "1"),
        ("to_tsvector('english', body) @@ 'zebra'", "by_words", "0"),
    ] {
        let query = format!("SELECT id FROM rule WHERE {condition}");
        assert!(rows(&node, &format!("EXPLAIN {query}")).concat().contains(index), "{query}");
        assert_eq!(rows(&node, &query), [id], "{query}");
    }
}

#[test]
fn indexes_of_release_0_4_follow_corrected_functions_and_its_other_definitions_keep_their_meaning() {
    let (folder, expected) = unpack("2-old-results.tar.xz");
    let node = start(folder.path(), &expected.nodes).remove(0);
    let found = [
        ("casefold(word) = 'strasse1'", "by_fold"),
        ("(doc @? '$[*].double()') = true", "by_path"),
        ("at_sign(mail) = 2", "by_routine"),
        ("strpos(mail::text, 'x') = 5", "unaffected"),
    ];
    let query = |condition: &str| format!("SELECT id FROM item WHERE {condition}");
    found.iter().for_each(|(condition, _)| assert_eq!(rows(&node, &query(condition)), ["1"], "{condition}"));
    crate::partitions::eventually("the rebuild", || !node.http("GET", "/health").1.contains("was built with"));
    for (condition, index) in found {
        assert!(rows(&node, &format!("EXPLAIN {}", query(condition))).concat().contains(index), "{condition}");
        assert_eq!(rows(&node, &query(condition)), ["1"], "{condition}");
    }
    let duplicate = node.connect().batch_execute("INSERT INTO item (id, word) VALUES (0, 'STRASSE1')").unwrap_err();
    assert_eq!(duplicate.code().unwrap().code(), "23505");
    assert_eq!(rows(&node, "SELECT place, strpos(mail, 'x') FROM placed WHERE id = 1"), ["5|2"]);
    assert!(rows(&node, "SELECT pg_get_viewdef('placed')").concat().contains("::text"));
    // A unique key that could no longer be made stays usable.
    rows(&node, "ALTER TABLE paired ADD n int; REINDEX TABLE paired; INSERT INTO paired VALUES (ROW('b'))");
    assert_eq!(rows(&node, "SELECT count(*), count(DISTINCT v) FROM paired"), ["3|2"]);
    assert!(!crate::gin::verify(&node).contains("by_"));
    assert!(!node.terminate().1.contains("unaffected"));
}

#[test]
fn an_older_index_keeps_its_byte_order_until_it_is_rebuilt() {
    let (folder, expected) = unpack("2-byte-keys.tar.xz");
    let nodes = start(folder.path(), &expected.nodes);
    let first = "SELECT t FROM word ORDER BY t LIMIT 2";
    let uses_index = || rows(&nodes[0], &format!("EXPLAIN {first}")).concat().contains("by_t");
    rows(&nodes[0], "INSERT INTO word VALUES (0, 'A')");
    assert!(nodes[0].connect().batch_execute("INSERT INTO word VALUES (-1, 'B1')").is_err());
    assert_eq!((uses_index(), rows(&nodes[0], first)), (false, vec!["A".into(), "ä101".into()]));
    rows(&nodes[0], "REINDEX INDEX by_t");
    assert_eq!((uses_index(), rows(&nodes[0], first)), (true, vec!["A".into(), "ä101".into()]));
}

#[test]
fn overlapping_schema_changes_go_on_from_the_stored_id_slots() {
    let (folder, expected) = unpack("2-locks.tar.xz");
    let nodes = start(folder.path(), &expected.nodes);
    let mut open = nodes[0].connect();
    open.batch_execute("BEGIN; CREATE TABLE unfinished (id int PRIMARY KEY)").unwrap();
    rows(&nodes[0], "CREATE TABLE later (id int PRIMARY KEY)");
    open.batch_execute("COMMIT").unwrap();
    let by_oid =
        "SELECT relname FROM pg_class WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY oid";
    assert_eq!(rows(&nodes[0], by_oid), ["unfinished", "beside", "resident", "later"]);
    let counts = "SELECT (SELECT count(*) FROM unfinished), (SELECT count(*) FROM later), count(*) FROM beside";
    assert_eq!(rows(&nodes[0], counts), ["0|0|400"]);
}

#[test]
fn an_upgrade_leaves_balancing_by_load_off_and_leader_tables_together() {
    let (folder, expected) = unpack("2-single.tar.xz");
    let nodes = start(folder.path(), &expected.nodes);
    assert!(crate::monitoring::get(&nodes[0], "/cluster")["settings"]["hot_spot_interval"].is_null());
    for name in ["new_a", "new_b"] {
        rows(&nodes[0], &format!("CREATE TABLE {name} (id int PRIMARY KEY) WITH (replication = 'leader')"));
    }
    let tablets =
        "SELECT count(*), count(DISTINCT tablet) FROM system.partitions WHERE table_name IN ('new_a', 'new_b')";
    assert_eq!(rows(&nodes[0], tablets), ["2|1"]);
}

#[test]
fn a_backup_with_skipped_tables_is_restored_with_warnings() {
    let (folder, _) = unpack("2-rebuilt.tar.xz");
    let (backups, data) = (folder.path().join("backups"), folder.path().join("restored"));
    let output = distdb(&["restore", backups.to_str().unwrap()], &data);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("distdb.public.twos is empty"), "{said}");
    let node = Node::start(data, &[]).unwrap_or_else(|log| panic!("{log}"));
    assert_eq!(rows(&node, "SELECT count(*) FROM twos; SELECT count(*) FROM threes"), ["0", "100"]);
}

#[test]
fn a_refused_start_leaves_a_folder_in_its_format() {
    let (folder, _) = unpack("1-own-records.tar.xz");
    let data = folder.path().join("data");
    let before = label(&data);
    assert!(folder.start_with(&["--node-id", "other"]).is_err());
    assert_eq!(label(&data), before);
}

/// The releases refuse a higher format than their own in all these files, and the parameter `format` of a restore.
#[test]
fn a_single_node_and_its_backups_name_a_format_that_no_release_reads() {
    use crate::{backup::files, membership};
    let (folder, expected) = unpack("2-long-values.tar.xz");
    let flags = ["--node-id", expected.nodes[0].name.as_str()];
    let data = folder.path().join(&expected.nodes[0].data);
    assert!(label(&data).contains("format = 2"));
    let node = Node::start(data.clone(), &flags).unwrap_or_else(|log| panic!("{log}"));
    assert!(label(&data).contains("format = 3") && !label(&data).contains("is_migrating"));
    let backups = folder.path().join("backups");
    for (kind, file, format) in [(&[][..], "BACKUP", "format = 3"), (&["--logical"][..], "MANIFEST", "\"format\":3")] {
        membership::distdb(&node, &[&["backup", backups.to_str().unwrap()][..], kind].concat()).unwrap();
        assert!(std::fs::read_to_string(&files(&backups, file)[0]).unwrap().contains(format), "{file}");
    }
    let mut api = crate::api::Api::new(node.http_port);
    let reply = api.send("POST", "/restore/begin?timestamp=1&format=4", &[("X-Distdb-Command", "1")], b"");
    assert_eq!(reply.json()["error"]["code"], "0A000");
}

#[test]
fn stored_logouts_and_marks_of_backups_keep_their_meaning() {
    use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
    let (folder, _) = unpack("backups/logouts-1.tar.xz");
    let (data, backups) = (folder.path().join("data1"), folder.path().join("backups"));
    let node = distdb::Node::start(Config { memory_bytes: 256 << 20, ..Config::embedded(&data) }).unwrap();
    // The tokens have expired long ago, so the node is asked for their ids.
    let has_ended = ["ended", "kept"].map(|file| {
        let token = URL_SAFE_NO_PAD.decode(std::fs::read(folder.path().join(file)).unwrap()).unwrap();
        let id = (u64::from_be_bytes(token[1..9].try_into().unwrap()), token[9..21].try_into().unwrap());
        node.run_on(node.owner_of(b""), move |core| async move { core.access().has_logged_out("distdb", id) }).unwrap()
    });
    assert_eq!(has_ended, [true, false]);
    node.stop().unwrap();
    let node = Node::start(data, &[]).unwrap_or_else(|log| panic!("{log}"));
    let mut backup = Command::new(env!("CARGO_BIN_EXE_distdb"));
    backup.arg("backup").arg(backups).args(["--keep", "1", "--http-port", &node.http_port.to_string()]);
    let output = backup.env("DISTDB_PASSWORD", "fixture").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("removed"), "{output:?}");
}

#[test]
fn a_folder_is_migrated_before_its_cores_change() {
    for cores in [1, 3] {
        let (folder, mut expected) = unpack("1-key-value.tar.xz");
        let member = Member { cores, ..expected.nodes.remove(0) };
        compare_records("with other cores", &folder.path().join(&member.data), &member, &expected.records);
    }
}

#[test]
fn a_newer_format_is_refused_whatever_else_its_label_says() {
    let (folder, _) = unpack("1-own-records.tar.xz");
    let data = folder.path().join("data");
    std::fs::write(data.join("NODE"), "format = 4\n").unwrap();
    let refused = folder.start_with(&[]).err().unwrap();
    assert!(refused.contains("has format 4; this distdb reads up to 3"), "{refused}");
    let scrubbed = distdb(&["scrub"], &data);
    assert!(!scrubbed.status.success() && String::from_utf8_lossy(&scrubbed.stderr).contains("has format 4"));
}

#[test]
fn one_directory_of_an_older_cluster_is_recovered() {
    for name in ["1-cluster.tar.xz", "2-cluster.tar.xz", "2-ingested.tar.xz"] {
        let (folder, mut expected) = unpack(name);
        let survivor = Member { flags: vec!["--certs-dir".into(), "certs".into()], ..expected.nodes.remove(1) };
        let output = distdb(&["recover", "--yes"], &folder.path().join(&survivor.data));
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains("no faults"),
            "{name}: {output:?}"
        );
        let nodes = start(folder.path(), &[survivor]);
        // The partitions of a ring follow the number of nodes.
        for Query { sql, rows: wanted } in expected.queries.iter().filter(|query| !query.sql.contains("system.tables"))
        {
            assert_eq!(&rows(&nodes[0], sql), wanted, "{name}: {sql}");
        }
    }
}
