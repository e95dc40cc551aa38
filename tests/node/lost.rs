//! Files that a node lacks, or has from an earlier time: told by name, by the start and by `distdb scrub`, and never taken for a
//! node with fewer rows.

use crate::{
    backup::{done, files, flip, refused, text},
    harness::Folder,
};
use std::{fs, path::Path};

/// More than the log takes, on each of two cores.
fn fill(from: i64, to: i64) -> String {
    format!("INSERT INTO t SELECT n, repeat('x', 200) FROM generate_series({from}, {to}) n")
}

/// Neither the scrubber nor a start may do with what lies here; both have to say all of `words`.
fn check_refused(folder: &Folder, words: &[&str]) {
    let started = folder.start_with(&[]).err().unwrap_or_else(|| panic!("it started: {words:?}"));
    for said in [refused(&["scrub", "--data-dir", text(&folder.path().join("data"))]), started] {
        for word in words {
            assert!(said.contains(word), "{word}: {said}");
        }
    }
}

fn check_count(folder: &Folder, expected: i64) {
    let node = folder.start();
    let row = node.connect().query_one("SELECT count(*) FROM t", &[]).expect("a count");
    assert_eq!(row.get::<_, i64>(0), expected);
    assert_eq!(node.terminate().0, Some(0));
}

/// Rows that were loaded are in no log: only the manifest knows their tables.
#[test]
fn an_old_manifest_is_refused_and_the_right_one_can_be_put_back() {
    let folder = Folder::new();
    let (node, home) = (folder.start(), folder.path().join("data/shard_0"));
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a INT8 PRIMARY KEY, b STRING)").expect("a table");
    client.batch_execute(&fill(1, 30_000)).expect("rows");
    let manifest = files(&home, ".manifest").remove(0);
    let old = fs::read(&manifest).expect("a manifest");
    client.batch_execute(&fill(30_001, 40_000)).expect("more rows");
    node.kill();
    let whole = fs::read(&manifest).expect("a manifest");
    fs::write(&manifest, old).expect("written");
    // If compaction has removed a table that the old one names, that is what is told.
    check_refused(&folder, &[text(&home)]);
    fs::write(&manifest, whole).expect("written");
    check_count(&folder, 40_000);
}

#[test]
fn a_core_without_its_tree_or_its_log_is_not_taken_for_a_new_one() {
    let folder = Folder::hashed();
    let node = folder.start();
    let rows = "CREATE TABLE t (a INT8 PRIMARY KEY); INSERT INTO t SELECT n FROM generate_series(1, 100) n";
    node.connect().batch_execute(rows).expect("rows");
    assert_eq!(node.terminate().0, Some(0));
    let aside = folder.path().join("aside");
    for lost in ["data/shard_1", "data/wal/shard_1"].map(|name| folder.path().join(name)) {
        fs::rename(&lost, &aside).expect("renamed");
        check_refused(&folder, &[text(&lost)]);
        fs::create_dir(&lost).expect("a folder");
        check_refused(&folder, &[text(&lost), "is missing"]);
        fs::remove_dir_all(&lost).expect("removed");
        fs::rename(&aside, &lost).expect("renamed");
    }
    check_count(&folder, 100);
}

/// Puts zeros over the last block that has something in it.
fn lose_last_block(path: &Path) {
    let mut bytes = fs::read(path).expect("a file");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("records") / 4096 * 4096;
    bytes[used..].fill(0);
    fs::write(path, bytes).expect("written");
}

#[test]
fn labels_and_the_ends_of_logs_are_checked() {
    let folder = Folder::new();
    let (node, place) = (folder.start(), folder.path().join("backups"));
    node.connect().batch_execute("CREATE TABLE t (a INT8 PRIMARY KEY); INSERT INTO t VALUES (1), (2)").expect("rows");
    done(&["backup", text(&place), "--http-port", &node.http_port.to_string()]);
    assert_eq!(node.terminate().0, Some(0));
    let label = folder.path().join("data/NODE");
    flip(&label, 40);
    check_refused(&folder, &[text(&label), "is damaged"]);
    flip(&label, 40);
    let segment = folder.path().join("data/wal/shard_0/segment-000000");
    let whole = fs::read(&segment).expect("a segment");
    lose_last_block(&segment);
    check_refused(&folder, &[text(&segment), "is damaged"]);
    fs::write(&segment, whole).expect("written");
    check_count(&folder, 2);
    let (backup, log) = (files(&place, "BACKUP").remove(0), files(&place, "segment-000000").remove(0));
    let scrub = || refused(&["scrub", "--data-dir", text(backup.parent().expect("a folder"))]);
    flip(&backup, 40);
    assert!(scrub().contains(text(&backup)));
    flip(&backup, 40);
    lose_last_block(&log);
    assert!(scrub().contains(text(&log)));
}
