//! Pipelines of reads by key, whose rows are fetched together: they must answer as if each statement ran by itself.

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
fn ask(socket: &mut TcpStream, messages: &[Vec<u8>], mut batches: usize) -> String {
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

fn parse(name: &str, text: &str) -> Vec<u8> {
    message(b'P', format!("{name}\0{text}\0\0\0").as_bytes())
}

/// Bind and Execute, with one parameter in text or none.
fn run(statement: &str, parameter: Option<&str>) -> Vec<u8> {
    let value = parameter.map(|text| [&(text.len() as u32).to_be_bytes()[..], text.as_bytes()].concat());
    let count = [0, 0, 0, u8::from(value.is_some())];
    let body = [format!("\0{statement}\0").as_bytes(), &count, &value.unwrap_or_default(), &[0, 0]].concat();
    [message(b'B', &body), message(b'E', &[0; 5])].concat()
}

fn reads(keys: &str) -> Vec<u8> {
    keys.split(' ').flat_map(|key| run("read", Some(key))).collect()
}

fn statement(text: &str) -> Vec<u8> {
    [parse("", text), run("", None)].concat()
}

fn sync() -> Vec<u8> {
    message(b'S', b"")
}

fn check_pipelines(node: &Node) {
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

    other.batch_execute("TRUNCATE t; INSERT INTO t VALUES (1, 2)").unwrap();
    assert_eq!(ask(&[reads("1 2 1"), sync()], 1), "50 (SELECT 0) 50");
}

#[test]
fn pipelined_reads_answer_in_order_on_one_node() {
    let folder = Folder::new();
    check_pipelines(&folder.start_encoded());
}

#[test]
fn pipelined_reads_answer_in_order_in_a_cluster() {
    let plan = Plan::new();
    check_pipelines(&start_all(&plan)[0]);
}
