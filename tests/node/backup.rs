//! `distdb backup` and `distdb restore` with a real node under load.

use crate::harness::{Folder, Node};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    thread,
};

const ACCOUNTS: i64 = 64;
const BALANCE: i64 = 100;

pub fn distdb(words: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_distdb")).args(words).output().expect("the binary runs")
}

/// Runs a command that must succeed; gives what it printed.
pub fn done(words: &[&str]) -> String {
    let output = distdb(words);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{words:?}: {said}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a command that must fail; gives what it said.
pub fn refused(words: &[&str]) -> String {
    let output = distdb(words);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && !said.contains("panicked"), "{words:?}: {said}");
    said
}

fn backup(node: &Node, place: &Path) -> String {
    done(&["backup", text(place), "--http-port", &node.http_port.to_string()])
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("a path that is text")
}

/// The backups in a place, oldest first.
fn backups(place: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(place).expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut found: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    found.sort();
    found
}

/// Files below a folder whose names end so.
pub fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        match entry.is_dir() {
            true => found.extend(files(&entry, ending)),
            false if text(&entry).ends_with(ending) => found.push(entry),
            false => {}
        }
    }
    found.sort();
    found
}

pub fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).expect("a file");
    bytes[offset] ^= 0x10;
    // Its other names shall keep what they had.
    fs::remove_file(path).expect("removed");
    fs::write(path, bytes).expect("written");
}

/// Moves money between accounts on different cores until told to stop.
fn move_money(node: &Node, seed: i64, stop: &AtomicBool) {
    let mut client = node.connect();
    let mut random = seed;
    while !stop.load(Ordering::Relaxed) {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (from, to) = ((random >> 33) & 63, (random >> 45) & 63);
        let moved = client.batch_execute(&format!(
            "BEGIN; UPDATE accounts SET balance = balance - 1 WHERE id = {from}; \
             UPDATE accounts SET balance = balance + 1 WHERE id = {to}; COMMIT"
        ));
        if moved.is_err() {
            client.batch_execute("ROLLBACK").expect("a rollback");
        }
    }
}

/// Writes 1, 2, 3, …, each when the one before was acknowledged; they lie on both cores.
fn count_up(node: &Node, written: &AtomicI64, stop: &AtomicBool) {
    let mut client = node.connect();
    while !stop.load(Ordering::Relaxed) {
        let next = written.load(Ordering::SeqCst) + 1;
        client.execute("INSERT INTO steps VALUES ($1)", &[&next]).expect("a step");
        written.store(next, Ordering::SeqCst);
    }
}

/// The node that a backup becomes has all money and every step up to its last one.
fn check_restored(place: &Path, folder: &Path, acknowledged: i64) {
    done(&["restore", text(place), "--data-dir", text(folder)]);
    let node = Node::start(folder.to_path_buf(), &[]).unwrap_or_else(|log| panic!("{log}"));
    let mut client = node.connect();
    let row = client.query_one("SELECT count(*), sum(balance)::INT8 FROM accounts", &[]).expect("a sum");
    assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1)), (ACCOUNTS, ACCOUNTS * BALANCE));
    let row = client.query_one("SELECT count(*), max(id) FROM steps", &[]).expect("a count");
    let (count, last): (i64, i64) = (row.get(0), row.get(1));
    assert!(last >= acknowledged, "{acknowledged} was acknowledged before, and the last one there is {last}");
    assert_eq!(count, last, "a later step is there without an earlier one");
    client.execute("INSERT INTO steps VALUES ($1)", &[&(last + 1)]).expect("it takes writes");
    drop(client);
    assert_eq!(node.terminate().0, Some(0));
}

#[test]
fn a_backup_under_load_is_of_one_moment() {
    let folder = Folder::new();
    let node = folder.start();
    let (place, stop, written) = (folder.path().join("backups"), AtomicBool::new(false), AtomicI64::new(0));
    let mut client = node.connect();
    let filled = format!(
        "CREATE TABLE accounts (id INT8 PRIMARY KEY, balance INT8 NOT NULL); CREATE TABLE steps (id INT8 PRIMARY KEY); \
         INSERT INTO accounts SELECT n, {BALANCE} FROM generate_series(0, {}) n",
        ACCOUNTS - 1
    );
    client.batch_execute(&filled).expect("tables");
    let mut acknowledged = Vec::new();
    thread::scope(|scope| {
        let (node, stop) = (&node, &stop);
        for seed in 1..4 {
            scope.spawn(move || move_money(node, seed, stop));
        }
        scope.spawn(|| count_up(node, &written, stop));
        for _ in 0..6 {
            thread::sleep(std::time::Duration::from_millis(300));
            acknowledged.push(written.load(Ordering::SeqCst));
            backup(node, &place);
        }
        stop.store(true, Ordering::Relaxed);
    });
    drop(client);
    node.kill();
    let made = backups(&place);
    assert_eq!(made.len(), acknowledged.len());
    assert!(acknowledged[1] > acknowledged[0], "nothing was written meanwhile");
    for (number, (backup, acknowledged)) in made.iter().zip(acknowledged).enumerate() {
        check_restored(backup, &folder.path().join(format!("restored-{number}")), acknowledged);
    }
}

#[test]
fn later_backups_copy_what_is_new_and_stand_alone() {
    let folder = Folder::new();
    let (node, place) = (folder.start(), folder.path().join("backups"));
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a INT8 PRIMARY KEY, b STRING)").expect("a table");
    let fill = |from: i64, to: i64| format!("INSERT INTO t SELECT n, 'row ' || n FROM generate_series({from}, {to}) n");
    client.batch_execute(&fill(1, 50_000)).expect("rows");
    backup(&node, &place);
    client.batch_execute(&fill(50_001, 50_010)).expect("rows");
    let first = backups(&place).remove(0);
    let said = backup(&node, &place);
    let made = backups(&place);
    let inode = |path: &PathBuf| fs::metadata(path).expect("a file").ino();
    let (old, new) = (files(&first, ".table"), files(&made[1], ".table"));
    let shared = new.iter().filter(|path| old.iter().any(|other| inode(other) == inode(path))).count();
    assert!(shared > 0 && said.contains(&format!("; {shared} SSTables linked")), "{shared}: {said}");
    // One that was cut off is no backup, and goes when the next is whole.
    let cut = place.join("backup-20990101-000000.partial");
    fs::create_dir_all(cut.join("shard_0")).expect("a folder");
    fs::remove_dir_all(&made[0]).expect("removed");
    done(&["restore", text(&place), "--data-dir", text(&folder.path().join("new"))]);
    let port = node.http_port.to_string();
    let said = done(&["backup", text(&place), "--keep", "1", "--http-port", &port]);
    assert!(said.contains(&format!("removed {}", made[1].display())), "{said}");
    assert_eq!(backups(&place).len(), 1);
    drop(client);
    drop(node);
    let restored = Node::start(folder.path().join("new"), &[]).unwrap_or_else(|log| panic!("{log}"));
    let row = restored.connect().query_one("SELECT count(*) FROM t", &[]).expect("a count");
    assert_eq!(row.get::<_, i64>(0), 50_010);
}

#[test]
fn damage_to_an_earlier_backup_does_not_spread() {
    let folder = Folder::new();
    let (node, place) = (folder.start(), folder.path().join("backups"));
    let filled = "CREATE TABLE t (a INT8 PRIMARY KEY); INSERT INTO t SELECT n FROM generate_series(1, 100) n";
    node.connect().batch_execute(filled).expect("rows");
    backup(&node, &place);
    let old = files(&backups(&place)[0], ".table");
    old.iter().for_each(|table| flip(table, 100));
    let made = distdb(&["backup", text(&place), "--http-port", &node.http_port.to_string()]);
    let (said, warned) = (String::from_utf8_lossy(&made.stdout), String::from_utf8_lossy(&made.stderr));
    assert!(made.status.success() && said.contains("; 0 SSTables linked"), "{said}{warned}");
    for table in &old {
        assert!(warned.contains(&format!("warning: table {} is damaged at offset", table.display())), "{warned}");
    }
    drop(node);
    let new = folder.path().join("new");
    done(&["restore", text(&place), "--data-dir", text(&new)]);
    let restored = Node::start(new, &[]).unwrap_or_else(|log| panic!("{log}"));
    let row = restored.connect().query_one("SELECT count(*) FROM t", &[]).expect("a count");
    assert_eq!(row.get::<_, i64>(0), 100);
}

#[test]
fn what_is_no_whole_backup_is_refused() {
    let folder = Folder::new();
    let (node, place, new) = (folder.start(), folder.path().join("backups"), folder.path().join("new"));
    node.connect().batch_execute("CREATE TABLE t (a INT8 PRIMARY KEY); INSERT INTO t VALUES (1), (2)").expect("rows");
    let restore = |from: &Path| refused(&["restore", text(from), "--data-dir", text(&new)]);
    let data = folder.path().join("data");
    let port = node.http_port.to_string();
    assert!(refused(&["backup", text(&data), "--http-port", &port]).contains("files other than backups"));
    // Nobody answers there.
    refused(&["backup", text(&place), "--http-port", "1"]);
    assert!(!place.exists(), "a backup that was never begun has left something");
    assert!(restore(&place).contains("there is no complete backup in"));
    backup(&node, &place);
    let made = backups(&place).remove(0);
    let (partial, log) = (place.join("backup-20200101-000000.partial"), files(&made, "segment-000000").remove(0));
    fs::rename(&made, &partial).expect("renamed");
    assert!(restore(&place).contains("there is no complete backup in"));
    fs::rename(&partial, &made).expect("renamed");
    assert!(refused(&["restore", text(&place), "--data-dir", text(&data)]).contains("is not empty"));
    assert!(refused(&["restore", text(&place), "--data-dir", ""]).contains("it is empty"));
    // Each of these is found, named, and leaves nothing that could be started.
    let table = files(&made, ".table").remove(0);
    for (damaged, offset) in [(&table, 100), (&log, 4096 + 20)] {
        flip(damaged, offset);
        let said = restore(&made);
        assert!(said.contains("damaged") && said.contains(text(damaged)), "{said}");
        assert_eq!(fs::read_dir(&new).map_or(0, |left| left.count()), 0, "{said}");
        flip(damaged, offset);
    }
    // The end of a log may be torn after a crash, but not in a backup.
    let whole = fs::read(&log).expect("a file");
    let used = whole.iter().rposition(|byte| *byte != 0).expect("records") / 4096 * 4096;
    fs::write(&log, [&whole[..used], &vec![0; whole.len() - used]].concat()).expect("written");
    let said = restore(&made);
    assert!(said.contains("ends at") || said.contains("damaged"), "{said}");
    fs::write(&log, whole).expect("written");
    done(&["restore", text(&made), "--data-dir", text(&new)]);
}
