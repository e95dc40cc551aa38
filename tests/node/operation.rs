//! What an operator relies on: a log that cannot harm the node, the HTTP endpoints, and `status`, `scrub` and `inspect`.

use crate::{
    backup::{done, files, flip, refused, text},
    cluster::{PATIENCE, Plan, start_all},
    harness::{Folder, free_port, free_ports},
};
use postgres::{Client, NoTls};
use std::{
    fs::File,
    io::{Read, Write},
    net::TcpStream,
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "{what}");
        thread::sleep(Duration::from_millis(50));
    }
}

/// A node whose standard error the test chooses; killed when dropped.
struct Process {
    child: Child,
    pg_port: u16,
}

impl Process {
    fn start(folder: &Folder, stderr: impl Into<Stdio>, flags: &[&str]) -> Process {
        let [pg_port, http_port, port] = [free_port(), free_port(), free_ports(2)];
        let mut command = Command::new(env!("CARGO_BIN_EXE_distdb"));
        command.args(["start", "--cores", "1", "--memory", "128MiB"]).args(flags);
        for (flag, port) in [("--pg-port", pg_port), ("--http-port", http_port), ("--port", port)] {
            command.args([flag, &port.to_string()]);
        }
        command.current_dir(folder.path()).env("HOME", folder.path().join("home")).stderr(stderr);
        Process { child: command.spawn().expect("the binary starts"), pg_port }
    }

    fn connect(&self) -> Result<Client, postgres::Error> {
        Client::connect(&format!("host=127.0.0.1 port={} user=test dbname=distdb", self.pg_port), NoTls)
    }

    fn serve_and_stop(&mut self) {
        eventually("it serves", || self.connect().ok()).batch_execute("CREATE TABLE t (a int)").unwrap();
        Command::new("kill").args(["-TERM", &self.child.id().to_string()]).status().expect("kill");
        assert_eq!(eventually("it stops", || self.child.try_wait().unwrap()).code(), Some(0));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn closed_pipe() -> Stdio {
    std::io::pipe().expect("a pipe").1.into()
}

fn full_device() -> Stdio {
    File::options().write(true).open("/dev/full").expect("/dev/full").into()
}

#[test]
fn a_node_serves_and_stops_when_its_log_cannot_be_written() {
    // A socket with a full buffer: the next write blocks for as long as the other end is open.
    let (mut stalled, _unread) = UnixStream::pair().unwrap();
    stalled.set_nonblocking(true).unwrap();
    while stalled.write(&[b'x'; 64]).is_ok() {}
    stalled.set_nonblocking(false).unwrap();
    for stderr in [closed_pipe(), full_device(), OwnedFd::from(stalled).into()] {
        let folder = Folder::new();
        Process::start(&folder, stderr, &["--log", "debug"]).serve_and_stop();
    }
}

#[test]
fn commands_keep_their_exit_status_when_their_output_cannot_be_written() {
    let port = free_port().to_string();
    for output in [closed_pipe, full_device] {
        for (words, code) in [(&["version"][..], 0), (&["status", "--http-port", &port], 69)] {
            let status =
                Command::new(env!("CARGO_BIN_EXE_distdb")).args(words).stdout(output()).stderr(output()).status();
            assert_eq!(status.unwrap().code(), Some(code), "{words:?}");
        }
    }
}

#[test]
fn warning_is_a_log_level_and_a_tilde_is_the_home_directory() {
    let folder = Folder::new();
    assert!(refused(&["start", "--log", "verbose"]).contains("\"verbose\" is not a log filter"));
    let log = folder.path().join("log");
    Process::start(&folder, File::create(&log).unwrap(), &["--log", "warning", "--data-dir", "~/db"]).serve_and_stop();
    let log = std::fs::read_to_string(log).unwrap();
    assert!(log.contains("WARN") && !log.contains("INFO"), "{log}");
    assert!(folder.path().join("home/db/NODE").exists() && !folder.path().join("~").exists());
}

#[test]
fn a_node_that_waits_for_its_cluster_tells_clients_so() {
    let plan = Plan::new();
    let (certs, nodes) = (plan.certs(), plan.addresses());
    let flags = ["--node-id", "node0", "--certs-dir", text(&certs), "--join", &nodes];
    let node = Process::start(&plan.folder, Stdio::null(), &flags);
    let refusal = eventually("a refusal", || node.connect().err()?.as_db_error().cloned());
    assert_eq!(refusal.code().code(), "57P03");
    assert!(refusal.message().contains(&nodes), "{refusal}");
}

#[test]
fn http_checks_host_and_accept() {
    let folder = Folder::new();
    let node = folder.start();
    let get = |path: &str, headers: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.http_port)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    };
    for (path, status) in [("/health", 200), ("/ready", 200), ("/metrics", 200), ("/cluster", 403)] {
        assert!(get(path, "Host: db.example").starts_with(&format!("HTTP/1.1 {status}")), "{path}");
    }
    assert!(get("/cluster", "Host: 127.0.0.1:8000").starts_with("HTTP/1.1 200"));
    for accept in ["*/*", "text/plain", "application/openmetrics-text;q=0.2, text/plain;version=0.0.4;q=0.5"] {
        let plain = get("/metrics", &format!("Host: localhost\r\nAccept: {accept}"));
        assert!(plain.contains("text/plain; version=0.0.4") && !plain.contains("# EOF"), "{accept}");
        for name in plain.lines().filter_map(|line| line.split_once('{')).map(|(name, _)| name) {
            let family = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name);
            assert!(plain.contains(&format!("# HELP {family} ")), "{name}");
        }
        assert!(plain.contains("# TYPE distdb_commits_total counter\ndistdb_commits_total{"), "{plain}");
    }
    let open = get("/metrics", "Host: localhost\r\nAccept: application/openmetrics-text;version=1.0.0;q=0.5,*/*;q=0.1");
    assert!(open.contains("# TYPE distdb_commits counter") && open.ends_with("# EOF\n"), "{open}");
}

#[test]
fn scrub_checks_every_backup_in_a_directory_of_backups() {
    let folder = Folder::new();
    let (node, place) = (folder.start(), folder.path().join("backups"));
    for _ in 0..2 {
        done(&["backup", text(&place), "--http-port", &node.http_port.to_string()]);
    }
    assert_eq!(done(&["scrub", "--data-dir", text(&place)]).matches("nothing is damaged").count(), 2);
    assert!(done(&["inspect", "manifest", "--data-dir", text(&place)]).contains("backup-"));
    let oldest = files(&place, "BACKUP").into_iter().min().unwrap();
    flip(&oldest, 40);
    assert!(refused(&["scrub", "--data-dir", text(&place)]).contains(text(&oldest)));
}

#[test]
fn status_and_inspect_explain_a_cluster_that_has_lost_a_node() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let table = "\"odd\n\u{1b}name\"";
    nodes[0].connect().batch_execute(&format!("CREATE TABLE {table} (a int PRIMARY KEY)")).unwrap();
    nodes[0].connect().batch_execute(&format!("INSERT INTO {table} VALUES (4711)")).unwrap();
    let data = plan.folder.path().join("data0");
    let shown = eventually("the row is shown", || {
        let shown = done(&["inspect", "memtable", "--limit", "10000", "--data-dir", text(&data)]);
        shown.lines().any(|line| line.starts_with("odd\\n\\u{1b}name") && line.contains(" 4711 ")).then_some(shown)
    });
    assert!(!shown.contains('\u{1b}') && !shown.contains("(storage "), "{shown}");

    assert!(nodes[0].http("GET", "/health").1.contains("\"tolerated_node_failures\":1"));
    nodes.pop().unwrap().kill();
    let port = nodes[0].http_port.to_string();
    eventually("status warns in its first line", || {
        let output = crate::backup::distdb(&["status", "--http-port", &port]).stdout;
        let first = String::from_utf8(output).unwrap().lines().next()?.to_owned();
        first.ends_with("degraded: node2 is unreachable: no further node may be lost").then_some(())
    });
}
