//! Reads by key that are answered without portals must not differ from the others in any byte, count or check.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node, message, startup},
    pipelines::{ask, parse, run, statement, sync},
};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

const TABLE: &str = "CREATE TABLE p (k INT PRIMARY KEY, n NUMERIC, t TEXT, at TIMESTAMPTZ, a INT[]); \
    INSERT INTO p SELECT g, round(g / 7.0, g % 5), repeat('x', g % 3), '2020-01-01', ARRAY[g] FROM generate_series(3, 40) g; \
    INSERT INTO p (k, n, t) VALUES (0, 'NaN', repeat('y', 300000)), (1, NULL, NULL), (2, 1e30, repeat('z', 70000)); \
    ALTER TABLE p ADD late INT DEFAULT 9; ANALYZE p; CREATE ROLE guest; GRANT SELECT ON p TO guest";
const LISTS: [(&str, &str); 6] =
    [("k", "k"), ("n", "n"), ("all", "*"), ("picked", "late, at, k"), ("none", ""), ("sum", "k + 1")];

fn connect(node: &Node, setting: &str) -> TcpStream {
    let mut socket = node.socket();
    let statements = LISTS.map(|(name, list)| parse(name, &format!("SELECT {list} FROM p WHERE k = $1")));
    let zone = statement("SET TIME ZONE 'Asia/Tokyo'");
    ask(&mut socket, &[startup(), statement(setting), zone, sync(), statements.concat(), sync()], 3);
    socket
}

/// `name:key` is a Bind, with binary results after `!`. `D` is Describe, a digit Execute with that limit, and a dot Sync.
fn messages(script: &str) -> Vec<u8> {
    let one = |word: &str| match (word, word.trim_start_matches('!').split_once(':')) {
        (_, Some((name, key))) => {
            let value =
                if key.is_empty() { vec![0xff; 4] } else { [&[0, 0, 0, key.len() as u8][..], key.as_bytes()].concat() };
            let formats = [0, 1, 0, u8::from(word.starts_with('!'))];
            message(b'B', &[format!("\0{name}\0\0\0\0\x01").as_bytes(), &value, &formats].concat())
        }
        ("D", _) => message(b'D', b"P\0"),
        (".", _) => sync(),
        _ => message(b'E', &[0, 0, 0, 0, word.parse().unwrap()]),
    };
    script.split_whitespace().flat_map(one).collect()
}

/// All that the node answers to a script.
fn transcript(socket: &mut TcpStream, script: &str) -> Vec<(u8, Vec<u8>)> {
    socket.write_all(&messages(script)).unwrap();
    let (mut answers, mut syncs) = (Vec::new(), script.matches('.').count());
    while syncs > 0 {
        let mut header = [0; 5];
        socket.read_exact(&mut header).unwrap();
        let mut body = vec![0; u32::from_be_bytes(header[1..].try_into().unwrap()) as usize - 4];
        socket.read_exact(&mut body).unwrap();
        syncs -= usize::from(header[0] == b'Z');
        answers.push((header[0], body));
    }
    answers
}

fn check(node: &Node) {
    let mut other = node.connect();
    other.batch_execute(TABLE).unwrap();
    let (mut direct, mut general) = (connect(node, "SET ROLE guest"), connect(node, "SET distdb.row_programs = off"));
    let long = Vec::from_iter((0..140).map(|key| format!("n:{} 0", key % 43))).join(" ") + " .";
    for script in [
        "k:3 0 .",
        "all:4 D 0 .",
        "all:5 D 0 !all:6 D 0 picked:7 0 . !picked:8 D 2 none:9 D 0 all:1 0 . k:99 0 k: 0 sum:3 0 k:4 0 .",
        "all:3 0 all:2 0 all:0 0 all:2 0 . all:2 0 all:2 0 all:2 0 all:4 0 !n:0 0 !n:8 0 .",
        // The portal lasts until the Sync, with its formats.
        "k:3 0 !n:4 0 D 0 k:5 0 k:6 0 D . 0 .",
        "k:3 1 1 k:4 1 k:5 0 0 k:6 . k:7 k:8 0 .",
        "k:3 0 k:4 0 k:x 0 k:5 0 . k:6 0 missing:1 0 . k:7 0 .",
        &long,
    ] {
        assert!(transcript(&mut direct, script) == transcript(&mut general, script), "{script}");
    }

    let reads = [["3", "99", "4", "5"].map(|key| run("k", Some(key))).concat(), sync()];
    other.batch_execute("SELECT pg_stat_statements_reset()").unwrap();
    assert_eq!(ask(&mut direct, &reads, 1), "3 (SELECT 0) 4 5");
    let counts = "SELECT calls, rows FROM pg_stat_statements WHERE query LIKE 'SELECT k FROM p%'";
    let counts = other.query_one(counts, &[]).unwrap();
    assert_eq!((counts.get::<_, i64>(0), counts.get::<_, i64>(1)), (4, 3));
    for (change, expected) in [
        ("DELETE FROM p WHERE k = 4", "3 (SELECT 0) (SELECT 0) 5"),
        ("TRUNCATE p; INSERT INTO p VALUES (99), (4), (5)", "(SELECT 0) 99 4 5"),
        ("REVOKE SELECT ON p FROM guest", "42501"),
    ] {
        other.batch_execute(change).unwrap();
        assert_eq!(ask(&mut direct, &reads, 1), expected, "{change}");
    }
}

#[test]
fn point_reads_answer_as_portals_do_on_one_node() {
    let folder = Folder::hashed();
    check(&folder.start());
}

#[test]
fn point_reads_answer_as_portals_do_in_a_cluster() {
    let plan = Plan::new();
    let nodes = start_all(&plan);
    check(&nodes[0]);
}
