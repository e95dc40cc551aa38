//! `distdb inspect` and `distdb scrub` on the folders of a real node.

use crate::{
    backup::{distdb, done, files, flip, refused, text},
    harness::Folder,
};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

/// A folder with tables and logs of a node that has stopped.
fn filled() -> Folder {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client
        .batch_execute(
            "CREATE TABLE users (id INT8 PRIMARY KEY, name STRING NOT NULL); CREATE INDEX by_name ON users (name DESC); \
             INSERT INTO users SELECT n, 'user ' || n FROM generate_series(1, 20000) n; \
             INSERT INTO users VALUES (-7, 'Ann')",
        )
        .expect("rows");
    drop(client);
    // A backup has memtables written out.
    done(&["backup", text(&folder.path().join("backups")), "--http-port", &node.http_port.to_string()]);
    node.connect().batch_execute("INSERT INTO users VALUES (30000, 'Bob')").expect("a row");
    assert_eq!(node.terminate().0, Some(0));
    folder
}

/// A table's file and a version in it, if it has some of a table that people made.
fn row_of_users(table: PathBuf) -> Option<(PathBuf, Value)> {
    let all = done(&["inspect", "sstable", text(&table), "--limit", "100000", "--json"]);
    let all: Value = serde_json::from_str(&all).expect("JSON");
    let rows = all["lists"][0]["rows"].as_array().expect("rows");
    let row = rows.iter().find(|row| row["storage"].as_u64() > Some(2))?.clone();
    Some((table, row))
}

const SUBJECTS: [&str; 4] = ["log", "memtable", "sstable", "manifest"];

#[test]
fn what_lies_in_a_folder_is_shown() {
    let folder = filled();
    let data = folder.path().join("data");
    let look = |words: &[&str]| done(&[&["inspect"], words, &["--data-dir", text(&data)]].concat());
    let log = look(&["log"]);
    assert!(log.contains("commit") && log.contains("users.primary/") && log.contains("(30000)"), "{log}");
    let memtable = look(&["memtable"]);
    let line = |all: &str, word: &str| all.lines().find(|line| line.contains(word)).unwrap_or(all).to_owned();
    let words: Vec<String> = line(&memtable, "30000").split_whitespace().map(String::from).collect();
    assert_eq!((&words[0][..], &words[1][..], &words[3][..]), ("users", "primary", "30000"), "{memtable}");
    assert!(line(&memtable, "Bob").contains("by_name"), "{memtable}");
    assert!(look(&["manifest"]).contains("level  tables"));
    let tables = look(&["sstable"]);
    assert!(tables.contains(".table") && tables.contains("users."), "{tables}");
    let table = files(&data, ".table").remove(0);
    let one = done(&["inspect", "sstable", text(&table), "--limit", "2"]);
    assert!(one.contains("intact:") && one.contains("the first 2 of them") && one.lines().count() == 5, "{one}");
    let (table, row) = files(&data, ".table").into_iter().find_map(row_of_users).expect("a table with users");
    let found = look(&["key", row["stored_key"].as_str().expect("a key")]);
    assert!(found.contains(": users") && found.contains("its versions") && found.contains(text(&table)), "{found}");
    for subject in SUBJECTS {
        let listed: Value = serde_json::from_str(&look(&[subject, "--json"])).expect("JSON");
        assert!(listed["lists"][0]["rows"].is_array() && listed["damage"] == serde_json::json!([]), "{listed}");
    }
    assert!(refused(&["inspect", "log", "--data-dir", text(folder.path())]).contains("no node data"));
    assert!(refused(&["inspect", "log", "--core", "9", "--data-dir", text(&data)]).contains("The cores are 0 to 1"));
}

/// A running node tells of a damaged table by its name, and serves what lies elsewhere.
#[test]
fn a_node_tells_of_a_damaged_table() {
    let folder = filled();
    // The first core has the catalog, without which no node starts.
    let tables = files(&folder.path().join("data/shard_1"), ".table");
    let (table, row) = tables.into_iter().find_map(row_of_users).expect("a table with users");
    flip(&table, row["block"].as_u64().expect("an offset") as usize + 20);
    let node = folder.start();
    let mut client = node.connect();
    let error = client.query("SELECT * FROM users", &[]).expect_err("rows of a damaged block");
    assert_eq!(error.code().map(|code| code.code()), Some("XX001"), "{error:?}");
    assert_eq!(client.query("SELECT name FROM users WHERE id = 30000", &[]).expect("a row").len(), 1);
    let name = table.file_name().and_then(|name| name.to_str()).expect("a name");
    let health: Value = serde_json::from_str(&node.http("GET", "/health").1).expect("JSON");
    assert_eq!(health["status"], "degraded", "{health}");
    assert!(health["troubles"][0]["problem"].as_str().is_some_and(|problem| problem.contains(name)), "{health}");
    let (_, metrics) = node.http("GET", "/metrics");
    let told = metrics.lines().any(|line| line.starts_with("distdb_trouble{") && line.contains(name));
    assert!(told, "{metrics}");
    // It is ready for all the rest.
    assert!(done(&["status", "--http-port", &node.http_port.to_string()]).contains(name));
}

/// Every kind of damage to any file: told by name, and never a panic.
#[test]
fn damaged_files_are_named_and_do_no_harm() {
    let folder = filled();
    let data = folder.path().join("data");
    assert!(done(&["scrub", "--data-dir", text(&data)]).ends_with("nothing is damaged\n"));
    let (tables, manifests) = (files(&data, ".table"), files(&data, ".manifest"));
    let damaged = |path: &Path, how: &str| {
        let said = refused(&["scrub", "--data-dir", text(&data)]);
        assert!(said.contains(text(path)), "{how} {}: {said}", path.display());
        let subjects = if how.starts_with("noise") { &SUBJECTS[..] } else { &[] };
        for subject in subjects {
            let output = distdb(&["inspect", subject, "--data-dir", text(&data)]);
            let said = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(matches!(output.status.code(), Some(0 | 1)) && !said.contains("panicked"), "{how}: {said}");
        }
    };
    let log = data.join("wal/shard_0/segment-000000");
    for path in [&tables[0], &manifests[0], &data.join("shard_1/CURRENT"), &log] {
        let whole = fs::read(path).expect("a file");
        let offset = if *path == log { 4096 + 20 } else { 20 };
        flip(path, offset);
        damaged(path, "a flipped bit in");
        fs::write(path, &whole[..1000]).expect("written");
        damaged(path, "only the beginning of");
        let noise: Vec<u8> = (0..whole.len() as u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
        fs::write(path, noise).expect("written");
        damaged(path, "noise in");
        fs::write(path, b"").expect("written");
        // An empty segment is one that was being made; then the log is missing.
        damaged(if *path == log { log.parent().expect("a folder") } else { path }, "nothing in");
        fs::write(path, whole).expect("written");
    }
    assert!(done(&["scrub", "--data-dir", text(&data)]).ends_with("nothing is damaged\n"));
}

#[test]
fn a_running_node_is_checked_without_false_alarms() {
    let folder = Folder::hashed();
    let node = folder.start();
    let data = folder.path().join("data");
    node.connect().batch_execute("CREATE TABLE t (a INT8 PRIMARY KEY, b STRING)").expect("a table");
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut client = node.connect();
            for round in 0..150 {
                let rows = format!(
                    "SELECT n, repeat('x', 300) FROM generate_series({}, {}) n",
                    round * 1000,
                    round * 1000 + 999
                );
                client.batch_execute(&format!("INSERT INTO t {rows}")).expect("rows");
            }
        });
        while !writer.is_finished() {
            assert!(done(&["scrub", "--data-dir", text(&data), "--max-rate", "500"]).ends_with("nothing is damaged\n"));
            for subject in SUBJECTS {
                done(&["inspect", subject, "--limit", "1", "--data-dir", text(&data)]);
            }
            thread::sleep(Duration::from_millis(20));
        }
    });
}
