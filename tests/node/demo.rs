//! `distdb demo`: three nodes that begin and end together.

use crate::{
    api::Api,
    backup::{refused, text},
    cluster::PATIENCE,
    harness::{Folder, free_ports, is_free},
};
use distdb::client::{Driver, DriverOptions};
use std::{
    io::{BufRead, BufReader},
    net::{TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// The ports of the first node: PostgreSQL, HTTP, and its own traffic. The others have the next, and of the last those 32 apart.
struct Ports([u16; 3]);

/// A demo, and what it has said until it told how to end it.
struct Demo {
    process: Child,
    said: String,
}

impl Drop for Demo {
    fn drop(&mut self) {
        // A failed assertion must not leave a process behind.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn signal(name: &str, process: u32) {
    let status = Command::new("kill").args([name, &process.to_string()]).status().expect("kill");
    assert!(status.success(), "kill {name} {process}");
}

impl Ports {
    fn run(&self, folder: &Folder, flags: &[&str]) -> Demo {
        let [pg, http, own] = self.0.map(|port| port.to_string());
        let mut process = Command::new(env!("CARGO_BIN_EXE_distdb"))
            .arg("demo")
            .arg("--dir")
            .arg(folder.path().join("demo"))
            .args(["--pg-port", &pg, "--http-port", &http, "--port", &own])
            .args(flags)
            .env_remove("RUST_LOG")
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary starts");
        let lines = BufReader::new(process.stdout.take().expect("its output")).lines().map_while(Result::ok);
        let mut demo = Demo { process, said: String::new() };
        let (serves, hangs) = mpsc::channel::<()>();
        let id = demo.process.id();
        let watchdog = thread::spawn(move || {
            if hangs.recv_timeout(PATIENCE) == Err(mpsc::RecvTimeoutError::Timeout) {
                signal("-KILL", id);
            }
        });
        for line in lines {
            demo.said.push_str(&line);
            demo.said.push('\n');
            if line.starts_with("Ctrl-C") {
                drop(serves);
                watchdog.join().expect("it watches no more");
                return demo;
            }
        }
        panic!("the demo has ended, or hung:\n{}", demo.said);
    }

    /// Waits until no node answers any more, and none holds the port of its own traffic, which it may let go of later.
    fn wait_for_the_end(&self) {
        let deadline = Instant::now() + PATIENCE;
        let answers = |number| TcpStream::connect(("127.0.0.1", self.0[1] + number)).is_ok();
        while (0..3).any(|number| answers(number) || !is_free(self.0[2] + 32 * number)) {
            assert!(Instant::now() < deadline, "a node is left behind");
            thread::sleep(Duration::from_millis(50));
        }
    }
}

#[test]
fn the_demo_leaves_nobody_behind_and_says_who_is_missing() {
    let (folder, ports) = (Folder::new(), Ports([free_ports(3), free_ports(3), free_ports(66)]));
    let node3 = format!("node3   psql -h 127.0.0.1 -p {}", ports.0[0] + 2);
    let demo = ports.run(&folder, &[]);
    let said = &demo.said;
    assert!(said.contains(&node3) && said.contains("kill -9") && !said.contains("has ended"), "{said}");
    let door = format!("host=127.0.0.1 port={} user=demo dbname=distdb", ports.0[0] + 2);
    let mut client = postgres::Client::connect(&door, postgres::NoTls).expect("a connection");
    assert_eq!(client.query_one("SELECT count(*) FROM places", &[]).unwrap().get::<_, i64>(0), 1000);
    let modes = "SELECT string_agg(table_name || ' ' || replication, ', ' ORDER BY table_name) FROM system.tables";
    let modes: String = client.query_one(modes, &[]).unwrap().get(0);
    assert_eq!(modes, "likes multi, places raft, records multi, reviews leader, seats raft");
    // Killed without warning.
    drop(demo);
    ports.wait_for_the_end();

    let [pg, http, own] = ports.0.map(|port| port.to_string());
    let (dir, another) = (folder.path().join("demo"), (ports.0[2] + 1).to_string());
    let moved = refused(&["demo", "--dir", text(&dir), "--pg-port", &pg, "--http-port", &http, "--port", &another]);
    assert!(moved.contains(&format!("Start them with --port {own}")), "{moved}");

    let _taken = TcpListener::bind(("127.0.0.1", ports.0[0] + 2)).expect("the port is free again");
    let mut demo = ports.run(&folder, &[]);
    let said = &demo.said;
    assert!(said.contains("node3 has ended: error: cannot listen for PostgreSQL"), "{said}");
    assert!(!said.contains(&node3) && !said.contains("kill -9"), "{said}");
    signal("-INT", demo.process.id());
    assert_eq!(demo.process.wait().expect("its end").code(), Some(0));
    ports.wait_for_the_end();
}

/// Runs the printed lines that use curl, and those that use psql through the built-in shell. Returns their output.
fn try_suggestions(said: &str) -> String {
    let is_client = |line: &&str| ["export ", "psql ", "curl ", "tx="].iter().any(|start| line.starts_with(start));
    let lines: Vec<&str> = said.lines().map(str::trim).filter(is_client).collect();
    let clients = r#"curl() { command curl --fail-with-body "$@"; }
                     psql() { "$0" sql --host "$2" -p "$4" -c "${@: -1}"; }"#;
    let script = format!("{clients}\n{}", lines.join("\n"));
    let done = Command::new("bash").args(["-ec", &script, env!("CARGO_BIN_EXE_distdb")]).output().expect("bash");
    assert!(done.status.success(), "{script}\n{done:?}");
    String::from_utf8(done.stdout).expect("text")
}

#[test]
fn the_suggested_commands_work_before_and_after_a_password_is_generated() {
    let (folder, ports) = (Folder::new(), Ports([free_ports(3), free_ports(3), free_ports(66)]));
    let file = folder.path().join("demo/password");
    for (flags, expected, has_password) in [
        (&["--example", "range"][..], "lisbon", false),
        (&["--example", "index", "--listen", "127.0.0.1"], "products_by_price", true),
        (&["--example", "hash"], "Carol", true),
    ] {
        let mut demo = ports.run(&folder, flags);
        let output = try_suggestions(&demo.said);
        assert!(output.contains(expected) && output.contains(r#"{"keys":["p1"]}"#), "{output}");
        assert_eq!(Api::new(ports.0[1]).get("/nodes").0, if has_password { 401 } else { 200 });
        assert_eq!(std::fs::read_to_string(&file).is_ok_and(|it| !demo.said.contains(it.trim())), has_password);
        signal("-INT", demo.process.id());
        assert_eq!(demo.process.wait().expect("its end").code(), Some(0));
        ports.wait_for_the_end();
    }
    assert!(refused(&["demo", "--dir", text(folder.path()), "--router-port", "1"]).contains("--example router"));
}

#[test]
fn drivers_reach_the_router_after_its_address_has_changed() {
    let (folder, ports) = (Folder::new(), Ports([free_ports(3), free_ports(3), free_ports(66)]));
    let port = free_ports(1).to_string();
    for host in ["127.0.0.1", "127.0.0.2"] {
        let mut demo = ports.run(&folder, &["--example", "router", "--router-port", &port, "--listen", host]);
        let options = DriverOptions::load(&format!("{host}:{port}"), folder.path().join("demo/certs"), "client");
        let password = std::fs::read_to_string(folder.path().join("demo/password")).unwrap();
        let driver = Driver::connect(options.unwrap().with_password("distdb", password.trim())).unwrap();
        assert!(driver.client("ann").get("p1").unwrap().is_some());
        signal("-INT", demo.process.id());
        assert_eq!(demo.process.wait().expect("its end").code(), Some(0));
        ports.wait_for_the_end();
    }
}
