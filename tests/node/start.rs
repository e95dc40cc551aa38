//! Starting, stopping, and the reasons not to start.

use crate::harness::{Folder, Node, free_port};
use postgres::{Client, NoTls};
use std::{
    fs,
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
};

/// Everything below a folder.
fn tree(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).into_iter().flatten() {
        let path = entry.unwrap().path();
        found.extend(tree(&path));
        found.push(path);
    }
    found.sort();
    found
}

/// Starts a node that must not start; it has to say all of `words`, and to leave the folder as it is.
fn refused(folder: &Folder, data: &Path, flags: &[&str], words: &[&str]) {
    let before = tree(folder.path());
    let said = Node::start(data.to_path_buf(), flags).err().unwrap_or_else(|| panic!("it started: {flags:?}"));
    for word in words {
        assert!(said.contains(word), "{flags:?}: {word}: {said}");
    }
    assert_eq!(tree(folder.path()), before, "{flags:?}: {said}");
}

#[test]
fn a_node_serves_says_so_over_http_and_stops_cleanly() {
    let folder = Folder::new();
    let node = folder.start();
    assert_eq!(node.http("GET", "/health").0, "HTTP/1.1 200 OK");
    assert_eq!(node.http("GET", "/ready").0, "HTTP/1.1 200 OK");
    let (status, metrics) = node.http("GET", "/metrics");
    assert_eq!(status, "HTTP/1.1 200 OK");
    assert!(metrics.contains("# TYPE distdb_"), "{metrics}");
    assert!(node.http("GET", "/nowhere").0.contains("404"));
    assert!(node.http("DELETE", "/health").0.contains("405"));
    // What a command has no use for may be set to anything.
    let mut status = Command::new(env!("CARGO_BIN_EXE_distdb"));
    status.args(["status", "--http-port", &node.http_port.to_string()]).env("DISTDB_MEMORY", "much");
    assert!(status.output().expect("the binary runs").status.success());
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a int primary key); INSERT INTO t VALUES (1)").unwrap();
    let (code, log) = node.terminate();
    assert_eq!(code, Some(0), "{log}");
    let node = folder.start();
    let rows = node.connect().query("SELECT a FROM t", &[]).unwrap();
    assert_eq!(rows.len(), 1);
}

#[test]
fn a_folder_in_use_is_refused_by_name() {
    let folder = Folder::new();
    let _first = folder.start();
    let second = folder.start_with(&[]).err().expect("the second is refused");
    assert!(second.contains(&folder.path().join("data").display().to_string()), "{second}");
}

#[test]
fn a_folder_of_another_node_is_refused() {
    let folder = Folder::new();
    drop(folder.start());
    let other = folder.start_with(&["--node-id", "other"]).err().expect("another node's folder is refused");
    assert!(other.contains("belongs to node"), "{other}");
}

#[test]
fn a_newer_format_is_refused() {
    let folder = Folder::new();
    drop(folder.start());
    let path = folder.path().join("data/NODE");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains("format = 3"), "{text}");
    // Its first line is a checksum, which not every version writes.
    let (_, content) = text.split_once('\n').unwrap();
    std::fs::write(&path, content.replace("format = 3", "format = 9")).unwrap();
    let newer = folder.start_with(&[]).err().expect("a newer format is refused");
    assert!(newer.contains("format 9"), "{newer}");
}

#[test]
fn an_address_beyond_loopback_is_refused_without_credentials() {
    let folder = Folder::new();
    let refused = folder.start_with(&["--host", "0.0.0.0"]).err().expect("it is refused");
    assert!(refused.contains("no credentials"), "{refused}");
}

#[test]
fn a_port_that_is_taken_is_told_before_anything_is_made() {
    let folder = Folder::new();
    let data = folder.path().join("new/data");
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = tcp.local_addr().unwrap().port().to_string();
    refused(&folder, &data, &["--pg-port", &taken], &["cannot listen for PostgreSQL", &taken, "--pg-port"]);
    refused(&folder, &data, &["--http-port", &taken], &["cannot listen for HTTP", &taken, "--http-port"]);
    let everywhere = TcpListener::bind("0.0.0.0:0").unwrap();
    let taken = everywhere.local_addr().unwrap().port().to_string();
    refused(&folder, &data, &["--http-port", &taken], &["cannot listen for HTTP", &taken]);
    // The second core's port is taken.
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let taken = udp.local_addr().unwrap().port();
    refused(&folder, &data, &["--port", &(taken - 1).to_string()], &["other nodes", &taken.to_string(), "--port"]);
    let same = free_port().to_string();
    refused(&folder, &data, &["--pg-port", &same, "--http-port", &same], &[&same]);
    drop((tcp, udp, everywhere));
    Node::start(data, &[]).unwrap_or_else(|said| panic!("{said}"));
}

#[test]
fn clients_of_this_machine_may_come_by_a_unix_socket() {
    let folder = Folder::new();
    let (port, sockets) = (free_port().to_string(), folder.path().join("sockets"));
    let file = sockets.join(format!(".s.PGSQL.{port}"));
    let flags = ["--pg-port", &port, "--socket-dir", sockets.to_str().unwrap()];
    refused(&folder, &folder.path().join("data"), &flags, &["There is no such directory", "--socket-dir"]);
    fs::create_dir(&sockets).unwrap();
    fs::write(&file, "somebody's").unwrap();
    refused(&folder, &folder.path().join("data"), &flags, &[file.to_str().unwrap(), "Another file is in the way"]);
    fs::remove_file(&file).unwrap();

    let node = folder.start_with(&flags).unwrap_or_else(|said| panic!("{said}"));
    let address = format!("host={} port={port} user=test dbname=distdb", sockets.display());
    let connect = || Client::connect(&address, NoTls).expect("a connection");
    let (mut one, mut other) = (connect(), connect());
    one.batch_execute("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 20000)").unwrap();
    // More than the sockets keep.
    assert_eq!(other.query("SELECT a, repeat('x', 100) FROM t", &[]).unwrap().len(), 20_000);
    let (_, metrics) = node.http("GET", "/metrics");
    for shard in 0..2 {
        assert!(metrics.contains(&format!("distdb_sessions{{shard=\"{shard}\"}} 1\n")), "{metrics}");
    }
    drop((one, other));
    node.kill();
    assert!(file.exists());
    let node = folder.start_with(&flags).unwrap_or_else(|said| panic!("{said}"));
    assert_eq!(connect().query("SELECT a FROM t", &[]).unwrap().len(), 20_000);
    assert_eq!(node.terminate().0, Some(0));
    assert!(!file.exists());
}

#[test]
fn folders_of_others_are_left_alone() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("letters.txt"), "Dear").unwrap();
    refused(&folder, &data, &[], &["is not empty", "letters.txt", "--data-dir"]);
    let log = folder.path().join("log");
    let log_flag = log.display().to_string();
    let new = folder.path().join("new");
    fs::create_dir(&log).unwrap();
    fs::write(log.join("notes"), "").unwrap();
    refused(&folder, &new, &["--wal-dir", &log_flag], &["log directory", "is not empty", "notes", "--wal-dir"]);
    fs::remove_file(log.join("notes")).unwrap();
    drop(Node::start(new.clone(), &["--wal-dir", &log_flag]).unwrap_or_else(|said| panic!("{said}")));
    // Another node on these logs, and this one without them.
    refused(&folder, &folder.path().join("other"), &["--wal-dir", &log_flag], &["logs of another node", "--wal-dir"]);
    refused(&folder, &new, &[], &["the logs of the data directory", "--wal-dir"]);
    fs::remove_file(new.join("NODE")).unwrap();
    refused(&folder, &new, &["--wal-dir", &log_flag], &["is not empty", "backup"]);
}

#[test]
fn log_folders_in_the_way_of_the_data_are_refused() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    for (log, words) in [
        (data.clone(), "is the data directory"),
        (data.join("../data/."), "is the data directory"),
        (data.join("shard_0"), "is already in use"),
        (data.join("shard_1/wal"), "is already in use"),
        (data.join("NODE"), "is already in use"),
    ] {
        refused(&folder, &data, &["--wal-dir", &log.display().to_string()], &[words, "--wal-dir"]);
    }
    let log = folder.path().join("log");
    let flag = log.display().to_string();
    refused(&folder, &log.join("shard_0"), &["--wal-dir", &flag], &["in place of a shard's log", "--wal-dir"]);
    drop(Node::start(data.clone(), &["--wal-dir", &data.join("a/b").display().to_string()]).unwrap());
}

#[test]
fn folders_that_cannot_be_used_come_with_a_way_out() {
    let folder = Folder::new();
    fs::write(folder.path().join("file"), "").unwrap();
    let new = folder.path().join("new");
    refused(&folder, Path::new("/proc/distdb/data"), &[], &["where the kernel shows itself", "--data-dir"]);
    refused(&folder, &folder.path().join("file/data"), &[], &["is a file", "--data-dir"]);
    // Nothing is left of the data folder either.
    refused(&folder, &new, &["--wal-dir", "/proc/distdb"], &["where the kernel shows itself"]);
}
