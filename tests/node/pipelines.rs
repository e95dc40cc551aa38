//! Pipelines of short reads or writes, which run together: they must answer as if each statement ran by itself.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node, message, startup},
};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

const READ: &str = "SELECT 100 / v FROM t WHERE k = $1";

/// Sends the messages at once, and gives the values, errors and other tags up to the last of so many ReadyForQuery.
pub fn ask(socket: &mut TcpStream, messages: &[Vec<u8>], mut batches: usize) -> String {
    socket.write_all(&messages.concat()).unwrap();
    let mut answers = Vec::new();
    while batches > 0 {
        let mut header = [0; 5];
        socket.read_exact(&mut header).unwrap();
        let mut body = vec![0; u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4];
        socket.read_exact(&mut body).unwrap();
        let text = String::from_utf8_lossy(&body);
        match header[0] {
            b'Z' => batches -= 1,
            b'D' => answers.push(String::from_utf8_lossy(&body[6..]).into_owned()),
            b'E' => answers.push(text.split('\0').find_map(|field| field.strip_prefix('C')).unwrap().to_string()),
            b'C' if text != "SELECT 1\0" => answers.push(format!("({})", text.trim_end_matches('\0'))),
            _ => {}
        }
    }
    answers.join(" ")
}

pub fn parse(name: &str, text: &str) -> Vec<u8> {
    message(b'P', format!("{name}\0{text}\0\0\0").as_bytes())
}

/// Bind and Execute, with one parameter in text or none.
pub fn run(statement: &str, parameter: Option<&str>) -> Vec<u8> {
    let value = parameter.map(|text| [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat());
    let count = [0, 0, 0, u8::from(value.is_some())];
    let body = [format!("\0{statement}\0").as_bytes(), &count, &value.unwrap_or_default(), &[0, 0]].concat();
    [message(b'B', &body), message(b'E', &[0; 5])].concat()
}

fn reads(keys: &str) -> Vec<u8> {
    keys.split(' ').flat_map(|key| run("read", Some(key))).collect()
}

pub fn statement(text: &str) -> Vec<u8> {
    [parse("", text), run("", None)].concat()
}

pub fn sync() -> Vec<u8> {
    message(b'S', b"")
}

fn check_writes(node: &Node) {
    let (mut other, mut socket) = (node.connect(), node.socket());
    other.batch_execute("CREATE TABLE w (k INT PRIMARY KEY, v INT CHECK (v < 3))").unwrap();
    let (add, bump) = ("INSERT INTO w VALUES ($1, 0)", "UPDATE w SET v = v + 1 WHERE k = $1 RETURNING v");
    ask(&mut socket, &[startup(), parse("add", add), parse("bump", bump), sync()], 2);
    let mut ask = |messages: &[Vec<u8>], batches| {
        ask(&mut socket, messages, batches).replace(" (UPDATE 1)", "").replace("(INSERT 0 1)", "+")
    };
    let each = |name, keys: &str| keys.split(' ').flat_map(|key| run(name, Some(key))).collect::<Vec<u8>>();
    let all = || [statement("SELECT string_agg(v::text, '' ORDER BY k) FROM w"), sync()].concat();

    // A Sync commits what precedes it, and nothing that follows.
    let two = [each("add", "1 2 3 4 5 6"), sync(), each("add", "7 8 1 9"), sync(), all()];
    assert_eq!(ask(&two, 3), "+ + + + + + + + 23505 000000");
    // The statements behind one that changes nothing take effect once.
    assert_eq!(ask(&[each("bump", "1 2 3 3 99 4 5 6"), sync(), all()], 2), "1 1 1 2 (UPDATE 0) 1 1 1 112111");
    for begin in ["BEGIN", "BEGIN ISOLATION LEVEL READ COMMITTED"] {
        let start = [statement(begin), each("add", "11 12 13 14 15 16 17 18 19"), statement("SAVEPOINT s"), sync()];
        ask(&start, 1);
        let back = || [sync(), statement("ROLLBACK TO s"), all()].concat();
        // An error between two statements undoes those that have run ahead.
        let broken = [each("bump", "1 2"), message(b'D', b"Smissing\0"), each("bump", "4 5 6"), back()];
        assert_eq!(ask(&broken, 2), "2 2 26000 (ROLLBACK) 112111000000000");
        assert_eq!(ask(&[each("bump", "1 11 3 4 5"), back()], 2), "2 1 23514 (ROLLBACK) 112111000000000");
        other.batch_execute("SELECT * FROM w FOR UPDATE NOWAIT").unwrap();
        ask(&[statement("ROLLBACK"), sync()], 1);
    }
}

/// A connection that runs scripts on the table `m`.
struct Mixed(TcpStream);

impl Mixed {
    fn new(node: &Node) -> Mixed {
        let statements = [
            ("get", "SELECT v FROM m WHERE k = $1"),
            ("div", "SELECT 6 / v FROM m WHERE k = $1"),
            ("lock", "SELECT v + 100 FROM m WHERE k = $1 FOR UPDATE"),
            ("bump", "UPDATE m SET v = v + 1 WHERE k = $1"),
            ("add", "INSERT INTO m VALUES ($1, 0)"),
            ("drop", "DELETE FROM m WHERE k = $1 RETURNING 6 / v"),
            ("committed", "BEGIN ISOLATION LEVEL READ COMMITTED"),
            ("repeatable", "BEGIN"),
            ("serializable", "BEGIN ISOLATION LEVEL SERIALIZABLE"),
            ("reading", "BEGIN READ ONLY"),
            ("hurry", "SET LOCAL lock_timeout = 20"),
            ("save", "SAVEPOINT s"),
            ("back", "ROLLBACK TO s"),
            ("commit", "COMMIT"),
        ];
        let mut socket = node.socket();
        ask(&mut socket, &[startup(), statements.map(|(name, text)| parse(name, text)).concat(), sync()], 2);
        Mixed(socket)
    }

    /// A word is a statement with its keys, or a dot for Sync.
    fn send(&mut self, script: &str) {
        let messages = |word: &str| match word.split_once(':') {
            Some((name, keys)) => keys.split(',').flat_map(|key| run(name, Some(key))).collect(),
            None if word == "." => sync(),
            None => run(word, None),
        };
        self.0.write_all(&Vec::from_iter(script.split(' ').flat_map(messages))).unwrap();
    }

    /// The values and errors up to so many Sync messages.
    fn answers(&mut self, syncs: usize) -> String {
        let all = ask(&mut self.0, &[], syncs).replace("(SELECT 0)", "none");
        Vec::from_iter(all.split(['(', ')']).step_by(2).flat_map(str::split_whitespace)).join(" ")
    }

    fn ask(&mut self, script: &str) -> String {
        self.send(script);
        self.answers(script.matches('.').count())
    }
}

fn check_mixed(node: &Node) {
    let mut other = node.connect();
    other.batch_execute("CREATE TABLE m (k INT PRIMARY KEY, v INT)").unwrap();
    let scripts = [
        // A read sees the writes before it, and none behind it.
        ("get:1,2,3,9 bump:1,2 get:1,2,3 bump:3,1 add:9 get:9,1 drop:1 get:1 commit .", "0 0 0 none 1 1 0 0 2 3 none"),
        ("lock:1,2 bump:1 . lock:1,9,3 get:1 . bump:2 div:2 commit . get:1,2 .", "100 100 101 none 100 1 6 1 1"),
        // After an error in a read, in RETURNING or in a parameter, a pipelined COMMIT commits nothing.
        ("div:1 . bump:1,2,3 . commit . get:1,2,3 .", "22012 25P02 0 0 0"),
        ("bump:1 drop:2 bump:3,4 commit . commit . get:1,2,3,4 .", "22012 0 0 0 0"),
        ("bump:1,2 get:x bump:3 commit . commit . get:1,2,3 .", "22P02 0 0 0"),
        ("bump:1,2 save add:9 div:9 bump:1,3,4 . back get:1,9 bump:4 commit . get:1,2,3,4 .", "22012 1 none 1 1 0 1"),
    ];
    for begin in ["committed", "repeatable", "serializable"] {
        for (script, answers) in scripts {
            other.batch_execute("DELETE FROM m; INSERT INTO m SELECT generate_series(1, 6), 0").unwrap();
            assert_eq!(Mixed::new(node).ask(&format!("{begin} {script}")), answers, "{begin} {script}");
        }
    }
    let mut client = Mixed::new(node);
    assert_eq!(client.ask("reading get:5 bump:5,6 . commit ."), "0 25006");
    // The reads of a batch are validated, and its locks are held.
    assert_eq!(client.ask("serializable get:5 bump:1,2 ."), "0");
    other.batch_execute("UPDATE m SET v = 1 WHERE k = 5").unwrap();
    assert_eq!(client.ask("commit . committed lock:5,6 ."), "40001 101 100");
    assert_eq!(other.execute("SELECT FROM m FOR KEY SHARE SKIP LOCKED", &[]).unwrap(), 4);
    assert_eq!(Mixed::new(node).ask("committed hurry bump:5,5 . commit ."), "55P03");
    client.ask("commit .");
}

/// A statement that waits for row 1 holds no lock of a later one, and the reads behind it see what the holder has committed.
fn check_conflicts(node: &Node) {
    let mut other = node.connect();
    let scripts = [
        ("bump:1 get:1,2,3,4,5,6", "8 7 7 7 7 0"),
        ("lock:1 bump:1 get:1", "107 8"),
        ("get:2 bump:6,1,2,3,4 get:5,1,2,3,4,6", "0 7 8 8 8 8 1"),
    ];
    for (script, answers) in scripts {
        other.batch_execute("UPDATE m SET v = 0").unwrap();
        other.batch_execute("BEGIN; SELECT FROM m WHERE k = 1 FOR UPDATE").unwrap();
        let mut client = Mixed::new(node);
        client.send(&format!("committed {script} commit ."));
        assert!(sees_waiter(&mut other), "{script}");
        other
            .batch_execute("SELECT FROM m WHERE k < 6 FOR UPDATE NOWAIT; UPDATE m SET v = 7 WHERE k < 6; COMMIT")
            .unwrap();
        assert_eq!(client.answers(1), answers, "{script}");
    }
}

/// While FOR UPDATE waits for KEY SHARE, as that of a new child row, the holder can still update the row.
fn check_wait_for_key_share(node: &Node) {
    let (mut other, mut client) = (node.connect(), Mixed::new(node));
    other.batch_execute("BEGIN; SELECT FROM m WHERE k = 1 FOR KEY SHARE").unwrap();
    client.send("committed lock:1 bump:1 get:1 commit .");
    assert!(sees_waiter(&mut other));
    other.batch_execute("UPDATE m SET v = 20 WHERE k = 1; COMMIT").unwrap();
    assert_eq!(client.answers(1), "120 21");
}

/// Whether any session comes to wait for a lock.
fn sees_waiter(client: &mut postgres::Client) -> bool {
    (0..6000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        client.execute("SELECT FROM pg_locks WHERE NOT granted", &[]).unwrap() > 0
    })
}

fn check_pipelines(node: &Node) {
    check_mixed(node);
    check_conflicts(node);
    check_wait_for_key_share(node);
    check_writes(node);
    let mut other = node.connect();
    let table = "CREATE TABLE t (k INT PRIMARY KEY, v INT); INSERT INTO t SELECT g, g FROM generate_series(0, 300) g";
    other.batch_execute(table).unwrap();
    let mut socket = node.socket();
    ask(&mut socket, &[startup(), parse("read", READ), sync()], 2);
    let mut ask = |messages: &[Vec<u8>], batches| ask(&mut socket, messages, batches);

    // More than one batch of rows, in order.
    let keys: Vec<String> = (1..=300).map(|key| key.to_string()).collect();
    let expected: Vec<String> = (1..=300).map(|key| (100 / key).to_string()).collect();
    for _ in 0..2 {
        assert_eq!(ask(&[reads(&keys.join(" ")), sync()], 1), expected.join(" "));
    }
    assert_eq!(ask(&[reads("1 999 2 2"), sync(), reads("4"), sync()], 2), "100 (SELECT 0) 50 50 25");
    let unnamed = |key| [parse("", READ), run("", Some(key))].concat();
    assert_eq!(ask(&[unnamed("1"), unnamed("2"), unnamed("5"), sync()], 1), "100 50 20");
    // The same text with another parameter type has another plan, and runs by itself.
    let as_real = message(b'P', &[format!("\0{READ}\0").as_bytes(), &[0, 1], &700_u32.to_be_bytes()].concat());
    assert_eq!(ask(&[unnamed("1"), as_real, run("", Some("2")), unnamed("4"), sync()], 1), "100 50 25");

    // An error ends its batch only, and what was read ahead for it is not used later.
    assert_eq!(ask(&[reads("1 x 2"), sync(), reads("4 5"), sync()], 2), "100 22P02 25 20");
    assert_eq!(ask(&[reads("1 0 2 4"), sync()], 1), "100 22012");
    other.batch_execute("UPDATE t SET v = 10 WHERE k = 2").unwrap();
    assert_eq!(ask(&[reads("2 4"), sync()], 1), "10 25");

    // Reads see the writes before them, which an error takes back.
    let update = statement("UPDATE t SET v = 20 WHERE k = 1");
    let mixed = [reads("1 1"), update, reads("1 4 1 0"), sync(), reads("1 4"), sync()];
    assert_eq!(ask(&mixed, 2), "100 100 (UPDATE 1) 5 25 5 22012 100 25");

    // A transaction keeps its snapshot, and a serializable one its reads.
    let begin = statement("BEGIN ISOLATION LEVEL SERIALIZABLE");
    assert_eq!(ask(&[begin, reads("1 4 5"), sync()], 1), "(BEGIN) 100 25 20");
    other.batch_execute("UPDATE t SET v = 1 WHERE k = 10").unwrap();
    assert_eq!(ask(&[reads("5 10 20"), sync()], 1), "20 10 5");
    let end = [statement("UPDATE t SET v = 7 WHERE k = 200"), statement("COMMIT"), sync()];
    assert_eq!(ask(&end, 1), "(UPDATE 1) 40001");

    // Under READ COMMITTED each pipeline sees what was committed before it, and the transaction's own writes.
    let begin = statement("BEGIN ISOLATION LEVEL READ COMMITTED");
    assert_eq!(ask(&[begin, reads("1 4 5"), sync()], 1), "(BEGIN) 100 25 20");
    other.batch_execute("UPDATE t SET v = 2 WHERE k = 4").unwrap();
    let delete = statement("DELETE FROM t WHERE k = 5");
    let mixed = [reads("1 4 5"), delete, reads("4 5 1"), statement("ROLLBACK"), reads("5"), sync()];
    assert_eq!(ask(&mixed, 1), "100 50 20 (DELETE 1) 50 (SELECT 0) 100 (ROLLBACK) 20");

    other.batch_execute("TRUNCATE t; INSERT INTO t VALUES (1, 2)").unwrap();
    assert_eq!(ask(&[reads("1 2 1"), sync()], 1), "50 (SELECT 0) 50");
}

fn check_queries(node: &Node) {
    let mut other = node.connect();
    let table = "CREATE TABLE q (k INT PRIMARY KEY, v INT UNIQUE); INSERT INTO q SELECT g, g + 1 FROM generate_series(0, 99) g; \
        CREATE TABLE secret (k INT PRIMARY KEY); INSERT INTO secret VALUES (1); CREATE ROLE guest; GRANT SELECT ON q TO guest";
    other.batch_execute(table).unwrap();
    let statements = [
        parse("join", "SELECT 100 / (b.v - 12) FROM q a JOIN q b ON b.k = a.v WHERE a.k = $1"),
        parse("unique", "SELECT k FROM q WHERE v = $1"),
        parse("next", "SELECT k FROM q WHERE k > $1 ORDER BY k LIMIT 2"),
        parse("read", "SELECT v FROM q WHERE k = $1"),
        parse("secret", "SELECT k FROM secret WHERE k >= $1 LIMIT 1"),
    ];
    let mut socket = node.socket();
    ask(&mut socket, &[startup(), statements.concat(), sync()], 2);
    // A dot stands for a Sync.
    let mut ask = |before: &[Vec<u8>], script: &str| {
        let message = |word: &str| word.split_once(':').map_or_else(sync, |(name, key)| run(name, Some(key)));
        let messages = [before.concat(), script.split(' ').flat_map(message).collect()];
        ask(&mut socket, &messages, script.matches('.').count())
    };
    for _ in 0..2 {
        let answers = "100 4 8 9 (SELECT 2) 3 (SELECT 0) 99";
        assert_eq!(ask(&[], "join:11 unique:5 next:7 read:2 join:99 next:98 ."), answers);
        assert_eq!(ask(&[], "join:11 . unique:5 . next:7 . read:2 . join:99 . next:98 ."), answers);
        assert_eq!(ask(&[], "join:11 . unique:5 next:7 . read:2 join:99 . next:98 ."), answers);
    }

    // An error ends its batch only, and what has run ahead is not used later.
    assert_eq!(ask(&[], "unique:5 . join:10 . unique:6 . unique:x . unique:7 ."), "4 22012 5 22P02 6");
    assert_eq!(ask(&[], "unique:5 unique:6 unique:x read:7 ."), "4 5 22P02");
    other.batch_execute("UPDATE q SET v = 500 WHERE k = 7").unwrap();
    assert_eq!(ask(&[], "unique:8 read:7 ."), "(SELECT 0) 500");

    // A serializable transaction records what has run ahead.
    for (change, script) in [("20", "unique:5 join:19 ."), ("31", "unique:5 unique:32 .")] {
        ask(&[statement("BEGIN ISOLATION LEVEL SERIALIZABLE")], script);
        other.batch_execute(&format!("UPDATE q SET v = -v WHERE k = {change}")).unwrap();
        let end = [statement("UPDATE q SET v = 700 WHERE k = 70"), statement("COMMIT")];
        assert_eq!(ask(&end, "."), "(UPDATE 1) 40001");
    }

    assert_eq!(ask(&[], "unique:5 . secret:0 . unique:6 ."), "4 1 5");
    assert_eq!(
        ask(&[statement("SET ROLE guest")], ". unique:5 . unique:6 . secret:0 . unique:6 ."),
        "(SET) 4 5 42501 5"
    );
}

#[test]
fn pipelined_reads_answer_in_order_on_one_node() {
    let folder = Folder::hashed();
    let node = folder.start_encoded();
    check_pipelines(&node);
    check_queries(&node);
}

#[test]
fn pipelined_reads_answer_in_order_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check_pipelines(&nodes[0]);
    check_queries(&nodes[0]);
}
