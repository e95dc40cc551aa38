//! The choice of the I/O back end, on machines that forbid io_uring in different ways.

use crate::harness::{Folder, Node};
use std::process::Command;

const SECCOMP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/seccomp.py");
const WARNING: &str = "using the portable I/O back end";

fn backend(node: &Node) -> String {
    let health: serde_json::Value = serde_json::from_str(&node.http("GET", "/health").1).unwrap();
    health["io_backend"].as_str().unwrap().to_string()
}

fn count(node: &Node) -> i64 {
    node.connect().query_one("SELECT count(*) FROM t", &[]).unwrap().get(0)
}

#[test]
fn a_node_falls_back_with_one_warning_and_keeps_what_it_has_acknowledged() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    let docker = format!("exec python3 '{SECCOMP}'");
    let node = Node::start_by(&docker, data.clone(), &[]).unwrap();
    let fill = "CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t SELECT n FROM generate_series(1, 100) AS s(n)";
    node.connect().batch_execute(fill).unwrap();
    node.kill();

    let only = |call| (format!("{docker} --only io_uring_{call}"), "seccomp filter");
    let memlock = ("ulimit -l 64; exec".to_string(), "64 KiB of memory may be locked");
    for (words, reason) in [only("setup"), only("enter"), only("register"), memlock] {
        let refusal = Node::start_by(&words, data.clone(), &["--io-backend", "io-uring"]).err().expect("a refusal");
        assert!(refusal.contains(reason) && refusal.contains("fix:") && !refusal.contains("panicked"), "{refusal}");
        let node = Node::start_by(&words, data.clone(), &[]).unwrap();
        assert_eq!((backend(&node), count(&node)), ("portable".into(), 100), "{words}");
        let (code, log) = node.terminate();
        assert!(code == Some(0) && log.matches(WARNING).count() == 1 && log.contains(reason), "{words}: {log}");
    }
}

/// systemd's `SystemCallFilter=` kills by default.
#[test]
fn the_portable_back_end_makes_no_io_uring_call_when_it_is_chosen() {
    let folder = Folder::new();
    let data = folder.path().join("data");
    let killing = ["--kill", "--only", "io_uring_setup"];
    let words = format!("exec python3 '{SECCOMP}' {}", killing.join(" "));
    assert!(Node::start_by(&words, data.clone(), &[]).is_err(), "the probe is fatal under this filter");

    let node = Node::start_by(&words, data.clone(), &["--io-backend", "portable"]).unwrap();
    node.connect().batch_execute("CREATE TABLE t (a int PRIMARY KEY); INSERT INTO t VALUES (1)").unwrap();
    assert_eq!((backend(&node), count(&node)), ("portable".into(), 1));
    let (code, log) = node.terminate();
    assert!(code == Some(0) && !log.contains(WARNING), "{log}");

    let scrub = |backend: &str| {
        let mut command = Command::new("python3");
        command.arg(SECCOMP).args(killing).args([env!("CARGO_BIN_EXE_distdb"), "scrub"]);
        command.env("DISTDB_DATA_DIR", &data).env("DISTDB_IO_BACKEND", backend).output().unwrap().status.code()
    };
    assert_eq!(["portable", "auto", "epoll"].map(scrub), [Some(0), None, Some(78)]);

    // Its files are those of the other back end, if this machine has that.
    assert_eq!(count(&folder.start()), 1);
}

/// The limit is a multiple of a sector but not of a block, so the kernel shortens the same write again and again.
#[test]
fn a_write_that_makes_no_progress_fails() {
    for backend in ["auto", "portable"] {
        let folder = Folder::new();
        let started = Node::start_under("ulimit -f 3907;", folder.path().join("data"), &["--io-backend", backend]);
        let log = started.err().expect("no log segment fits");
        // A device with sectors of 4 KiB refuses the shortened write itself.
        assert!(log.contains("no data beyond byte 2000384") || log.contains("Invalid argument"), "{backend}: {log}");
    }
}
