//! Clients that do not read their results take neither the node's memory nor that of other clients' statements.

use crate::{
    harness::{Folder, Node, message, startup},
    long_rows::{assert_within_memory, start_small},
    plans::rows,
};
use postgres::Client;
use std::{
    io::{BufReader, Read, Write},
    net::TcpStream,
};

const ROWS: usize = 20_000;

fn start_filled(folder: &Folder) -> (Node, Client) {
    let node = start_small(folder);
    let mut client = node.connect();
    let insert = format!("INSERT INTO t SELECT g, repeat(md5(g::text), 32) FROM generate_series(1, {ROWS}) g");
    client.batch_execute(&format!("CREATE TABLE t (a int PRIMARY KEY, b text); {insert}")).unwrap();
    (node, client)
}

/// Reads messages up to one with one of these tags; gives that one's tag and body, and the number of rows before it.
fn read_until(socket: &mut BufReader<TcpStream>, tags: &[u8]) -> (u8, Vec<u8>, usize) {
    let mut rows = 0;
    loop {
        let mut header = [0; 5];
        socket.read_exact(&mut header).unwrap();
        let [tag, length @ ..] = header;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        socket.read_exact(&mut body).unwrap();
        if tags.contains(&tag) {
            return (tag, body, rows);
        }
        rows += usize::from(tag == b'D');
    }
}

#[test]
fn results_that_nobody_reads_stay_within_the_memory() {
    let folder = Folder::hashed();
    let (node, mut client) = start_filled(&folder);
    let ask = |_| {
        let mut socket = node.socket();
        socket.set_read_timeout(None).unwrap();
        socket.write_all(&[startup(), message(b'Q', b"SELECT * FROM t\0")].concat()).unwrap();
        BufReader::new(socket)
    };
    let mut sockets: Vec<_> = (0..100).map(ask).collect();
    let began: Vec<u8> = sockets.iter_mut().map(|socket| read_until(socket, b"DE").0).collect();
    assert_eq!(rows(&mut client, "SELECT count(*), max(a) FROM t"), [format!("{ROWS}|{ROWS}")]);
    assert_eq!(rows(&mut client, "SELECT * FROM t").len(), ROWS);
    assert_within_memory(&node);
    assert!(!began.contains(&b'E'));
    for socket in sockets.iter_mut().step_by(33) {
        assert_eq!(read_until(socket, b"CE"), (b'C', format!("SELECT {ROWS}\0").into_bytes(), ROWS - 1));
    }
}

#[test]
fn open_cursors_are_refused_before_they_take_too_much() {
    let folder = Folder::hashed();
    let (node, mut client) = start_filled(&folder);
    let mut holder = node.connect();
    holder.batch_execute("BEGIN").unwrap();
    let open = |number| {
        let declare = format!("SAVEPOINT s; DECLARE c{number} CURSOR FOR SELECT * FROM t; MOVE 1 IN c{number}");
        holder.batch_execute(&declare).err()
    };
    let refusal = (0..900).find_map(open).expect("a cursor is refused");
    assert_eq!(refusal.code().unwrap().code(), "53200");
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), [ROWS.to_string()]);
    assert_within_memory(&node);
    holder.batch_execute("ROLLBACK TO s").unwrap();
    assert_eq!(rows(&mut holder, "FETCH 2 FROM c0").len(), 2);
}

/// So many scans are open at once that their cursors on the tree are closed between batches, and opened again.
#[test]
fn interleaved_scans_give_each_row_once_and_in_order() {
    let folder = Folder::hashed();
    let (node, mut client) = start_filled(&folder);
    client.batch_execute("BEGIN; DELETE FROM t WHERE a % 500 = 0; INSERT INTO t VALUES (0, '')").unwrap();
    let orders = ["", "ORDER BY a", "ORDER BY a DESC"];
    let mut found = vec![Vec::new(); 6 * orders.len()];
    for (number, order) in orders.iter().cycle().take(found.len()).enumerate() {
        client.batch_execute(&format!("DECLARE c{number} CURSOR FOR SELECT a FROM t {order}")).unwrap();
    }
    node.connect().batch_execute("DELETE FROM t WHERE a % 500 = 1").unwrap();
    for _ in 0..=ROWS / 2000 {
        for (number, found) in found.iter_mut().enumerate() {
            let fetched = rows(&mut client, &format!("FETCH 2000 FROM c{number}"));
            found.extend(fetched.iter().map(|a| a.parse::<usize>().unwrap()));
        }
    }
    let expected: Vec<usize> = (0..=ROWS).filter(|a| *a == 0 || a % 500 != 0).collect();
    for (order, mut found) in orders.iter().cycle().zip(found) {
        match *order {
            "" => found.sort_unstable(),
            "ORDER BY a DESC" => found.reverse(),
            _ => {}
        }
        assert!(found == expected, "{order}: {} rows", found.len());
    }
}
