//! PostgreSQL's protocol message by message: descriptions, portals, reported settings and startup options.

use crate::harness::{Folder, Node, message};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

/// A connection whose answers are given as short text: the type of each message, with what matters of its body.
struct Wire(TcpStream);

impl Wire {
    /// Also gives the greeting. `pairs` are further names and values of the startup packet.
    fn open(node: &Node, pairs: &str) -> (Wire, String) {
        let body = format!("\0\x03\0\0user\0ann\0database\0distdb\0{pairs}\0");
        let mut wire = Wire(node.socket());
        let greeting = wire.ask(&[(body.len() as u32 + 4).to_be_bytes().to_vec(), body.into_bytes()]);
        (wire, greeting)
    }

    fn query(&mut self, text: &str) -> String {
        self.ask(&[message(b'Q', format!("{text}\0").as_bytes())])
    }

    /// Sends the messages and a Sync.
    fn batch(&mut self, messages: &[Vec<u8>]) -> String {
        self.ask(&[messages.concat(), message(b'S', b"")])
    }

    fn ask(&mut self, parts: &[Vec<u8>]) -> String {
        self.0.write_all(&parts.concat()).unwrap();
        let mut answers = Vec::new();
        let mut header = [0; 5];
        while self.0.read_exact(&mut header).is_ok() && header[0] != b'Z' {
            let mut body = vec![0; u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4];
            self.0.read_exact(&mut body).unwrap();
            answers.push(shown(header[0], &body));
        }
        let _ = self.0.read_exact(&mut header[..1]);
        answers.join(" ")
    }
}

fn shown(kind: u8, body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let detail = match kind {
        b'C' | b'S' => text.trim_end_matches('\0').replace('\0', "="),
        b'E' | b'N' => text.split('\0').find_map(|field| field.strip_prefix('C')).unwrap().to_string(),
        b'T' => body[1].to_string(),
        b'D' => String::from_utf8_lossy(body.get(6..).unwrap_or_default()).into_owned(),
        b'v' => format!("{}.{}", body[1], body[3]),
        _ => return char::from(kind).to_string(),
    };
    format!("{}({detail})", char::from(kind))
}

fn parse(name: &str, text: &str) -> Vec<u8> {
    message(b'P', format!("{name}\0{text}\0\0\0").as_bytes())
}

fn bind(portal: &str, statement: &str) -> Vec<u8> {
    message(b'B', format!("{portal}\0{statement}\0\0\0\0\0\0\0").as_bytes())
}

fn describe(portal: &str) -> Vec<u8> {
    message(b'D', format!("P{portal}\0").as_bytes())
}

fn execute(portal: &str, rows_max: u8) -> Vec<u8> {
    message(b'E', &[portal.as_bytes(), &[0, 0, 0, 0, rows_max]].concat())
}

fn with_row(node: &Node) -> Wire {
    let (mut wire, _) = Wire::open(node, "");
    assert_eq!(wire.query("CREATE TABLE t (a int); INSERT INTO t VALUES (7)"), "C(CREATE TABLE) C(INSERT 0 1)");
    wire
}

#[test]
fn rows_are_described_before_they_come() {
    let folder = Folder::new();
    let node = folder.start();
    let mut wire = with_row(&node);
    let run = [bind("", "s"), describe(""), execute("", 0)].concat();
    wire.query("PREPARE q AS SELECT a FROM t");
    assert_eq!(wire.batch(&[parse("s", "EXECUTE q"), run.clone()]), "1 2 T(1) D(7) C(SELECT 1)");
    wire.query("DEALLOCATE q; PREPARE q AS UPDATE t SET a = 8");
    assert_eq!(wire.batch(std::slice::from_ref(&run)), "2 n C(UPDATE 1)");
    wire.query("DEALLOCATE s");
    assert_eq!(wire.batch(&[parse("s", "SELECT FROM t"), run]), "1 2 T(0) D() C(SELECT 1)");
}

#[test]
fn a_parameter_that_is_compared_with_ctid_takes_a_key_unless_it_is_cast() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut wire, _) = Wire::open(&node, "");
    wire.query("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (3), (-4)");
    let mut run = |condition: &str, value: &str| {
        let body = [&b"\0\0\0\0\0\x01\0\0\0"[..], &[value.len() as u8], value.as_bytes(), b"\0\0"].concat();
        wire.batch(&[parse("", &format!("SELECT k FROM t WHERE {condition}")), message(b'B', &body), execute("", 0)])
    };
    assert_eq!(run("ctid = $1", "-4"), "1 2 D(-4) C(SELECT 1)");
    assert_eq!(run("ctid = $1", "(0,4)"), "1 E(22P02)");
    assert_eq!(run("ctid = $1::tid", "(0,4)"), "1 2 D(3) C(SELECT 1)");
}

#[test]
fn a_portal_sees_what_there_was_at_bind_and_runs_once() {
    let folder = Folder::new();
    let node = folder.start();
    let mut wire = with_row(&node);
    wire.batch(&[parse("read", "SELECT a FROM t"), parse("change", "UPDATE t SET a = a + 1")]);
    let crossed = [bind("p", "read"), bind("", "change"), execute("", 0), execute("p", 0)];
    assert_eq!(wire.batch(&crossed), "2 2 C(UPDATE 1) D(7) C(SELECT 1)");
    wire.query("BEGIN");
    wire.batch(&[bind("p", "read"), bind("q", "read")]);
    wire.query("DELETE FROM t");
    assert_eq!(wire.batch(&[execute("p", 0), execute("p", 0)]), "D(8) C(SELECT 1) C(SELECT 0)");
    assert_eq!(wire.query("FETCH 1 FROM q"), "T(1) D(8) C(FETCH 1)");
    assert_eq!(wire.batch(&[bind("", "change"), execute("", 0), execute("", 0)]), "2 C(UPDATE 0) E(55000)");
}

#[test]
fn clients_are_told_the_settings_that_hold() {
    let folder = Folder::new();
    let node = folder.start();
    let (mut wire, _) = Wire::open(&node, "application_name\0first\0");
    assert_eq!(
        wire.query("START TRANSACTION; SET application_name = second"),
        "C(START TRANSACTION) C(SET) S(application_name=second)"
    );
    assert_eq!(wire.query("SHOW nothing"), "E(42704) S(application_name=first)");
    wire.query("ROLLBACK");
    let set = [parse("", "SET application_name = third"), bind("", ""), execute("", 0)].concat();
    assert_eq!(wire.batch(&[set, parse("", "nonsense")]), "1 2 C(SET) E(42601)");
    // Drivers ask for one row when they want one value, and never for the rest.
    let call = [parse("", "SELECT set_config('application_name', 'fourth', false)"), bind("", ""), execute("", 1)];
    assert_eq!(wire.batch(&call), "1 2 D(fourth) s S(application_name=fourth)");
    assert_eq!(wire.query("DISCARD ALL"), "C(DISCARD ALL) S(application_name=first)");
    assert_eq!(wire.query("COMMIT"), "N(25P01) C(COMMIT)");
    assert_eq!(wire.query("SET client_min_messages = error; COMMIT; DISCARD TEMP"), "C(SET) C(COMMIT) C(DISCARD TEMP)");
}

#[test]
fn startup_options_hold_or_end_the_connection() {
    let folder = Folder::new();
    let node = folder.start();
    let (mut wire, greeting) = Wire::open(&node, "_pq_.new\0on\0options\0-c default-transaction-read-only=on\0");
    assert!(greeting.starts_with("v(3.0) R"), "{greeting}");
    assert_eq!(wire.query("CREATE TABLE t (a int)"), "E(25006)");
    assert_eq!(Wire::open(&node, "default_transaction_isolation\0chaotic\0").1, "E(22023)");
}

#[test]
fn small_prepared_statements_cannot_outgrow_the_memory_budget() {
    let folder = Folder::new();
    let node = folder.start();
    let (mut wire, _) = Wire::open(&node, "");
    let padding = "n".repeat(60_000);
    let mut answers = (0..3000).map(|number| wire.batch(&[parse(&format!("{number}{padding}"), "SELECT 1")]));
    assert_eq!(answers.find(|answer| answer != "1").as_deref(), Some("E(53200)"));
    assert_eq!(wire.query("DEALLOCATE ALL"), "C(DEALLOCATE ALL)");
    assert_eq!(wire.batch(&[parse(&padding, "SELECT 1")]), "1");
}

#[test]
fn the_timeout_covers_parsing_and_planning() {
    let folder = Folder::new();
    let node = folder.start();
    let mut wire = with_row(&node);
    let values: Vec<String> = (0..20_000).map(|number| number.to_string()).collect();
    let long = format!("SELECT a FROM t WHERE a IN ({})", values.join(","));
    wire.query("SET statement_timeout = 1");
    assert_eq!(wire.batch(&[parse("", &long)]), "E(57014)");
    assert_eq!(wire.query(&format!("PREPARE q AS {long}")), "E(57014)");
}

#[test]
fn a_commit_in_one_hop_ends_the_settings_of_its_transaction() {
    let folder = Folder::new();
    let node = folder.start();
    let mut wire = with_row(&node);
    let run = |text: &str| [parse("", text), bind("", ""), execute("", 0)].concat();
    let settings = "SELECT set_config('app.kept', 'yes', false), set_config('app.local', 'yes', true)";
    assert!(wire.batch(&[run(settings), run("INSERT INTO t VALUES (8)")]).ends_with("C(INSERT 0 1)"));
    assert_eq!(wire.query("SHOW app.local"), "T(1) D() C(SHOW)");
    assert!(wire.query("INSERT INTO t SELECT a / 0 FROM t").contains("E(22012)"));
    assert_eq!(wire.query("SHOW app.kept"), "T(1) D(yes) C(SHOW)");
}
