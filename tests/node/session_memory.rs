//! What sessions keep is charged to their core: plans are evicted, rows spill, notices are sent, and the rest is refused.

use crate::{
    harness::{Folder, Node, message, startup},
    long_rows::{assert_within_memory, start_small},
    memory::figure,
    partitions::eventually,
    plans::rows,
    sql::state,
};
use postgres::{Client, fallible_iterator::FallibleIterator};
use std::{
    io::{BufReader, Read, Write},
    thread,
    time::Duration,
};

/// All sessions share one core with 12.8 MiB of statement memory.
fn start_tiny(folder: &Folder) -> Node {
    folder.start_with(&["--memory", "64MiB", "--cores", "1"]).unwrap_or_else(|log| panic!("{log}"))
}

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

#[test]
fn an_evicted_statement_keeps_its_meaning() {
    let folder = Folder::hashed();
    let node = start_tiny(&folder);
    let (mut client, mut other) = (node.connect(), node.connect());
    run(&mut client, "CREATE TABLE t (a int); INSERT INTO t VALUES (1); SET datestyle = 'ISO, DMY'");
    run(&mut client, "CREATE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN n + 1; END'");
    run(&mut client, "PREPARE dated (int) AS SELECT f($1), date '01/02/2020', timestamp 'now'");
    run(&mut client, "PREPARE star AS TABLE t");
    let (first, by_protocol) =
        (rows(&mut client, "EXECUTE dated (1)"), client.prepare("SELECT a + $1 FROM t").unwrap());
    run(&mut client, "SET datestyle = 'ISO, MDY'; ALTER TABLE t ADD b int");

    // Together their trees are larger than the session memory and the statement memory.
    let long = ["SELECT 1"; 30].join(" UNION ALL ");
    (0..100).for_each(|number| run(&mut other, &format!("PREPARE p{number} AS {long}")));
    assert_eq!(figure(&node, "statement_memory_bytes"), 0);
    assert_eq!(rows(&mut other, "EXECUTE p0").len(), 30);

    assert_eq!(rows(&mut client, "SELECT statement FROM pg_prepared_statements WHERE name = 'star'"), ["TABLE t"]);
    assert_eq!(rows(&mut client, "EXECUTE dated (1)"), first);
    assert_eq!(rows(&mut client, "SELECT generic_plans FROM pg_prepared_statements WHERE name = 'dated'"), ["2"]);
    assert_eq!(client.query_one(&by_protocol, &[&2]).unwrap().get::<_, i32>(0), 3);
    assert_eq!(state(&mut client, "EXECUTE star"), "0A000");
    run(&mut client, "DEALLOCATE star");
}

/// Reads one message; gives its tag and body.
fn next_message(socket: &mut impl Read) -> (u8, Vec<u8>) {
    let mut header = [0; 5];
    socket.read_exact(&mut header).unwrap();
    let [tag, length @ ..] = header;
    let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
    socket.read_exact(&mut body).unwrap();
    (tag, body)
}

/// The tags of the messages before the next ReadyForQuery.
fn next_answer(socket: &mut impl Read) -> Vec<u8> {
    std::iter::repeat_with(|| next_message(socket).0).take_while(|tag| *tag != b'Z').collect()
}

#[test]
fn a_long_unnamed_statement_gives_its_memory_back_and_can_run_again() {
    let folder = Folder::hashed();
    let node = start_tiny(&folder);
    let mut socket = node.socket();
    let parse = format!("\0SELECT 1 WHERE 1 IN (1{})\0\0\0", ", 1".repeat(10_000));
    socket.write_all(&[startup(), message(b'P', parse.as_bytes()), message(b'S', b"")].concat()).unwrap();
    next_answer(&mut socket);
    assert_eq!(next_answer(&mut socket), b"1");
    assert!(figure(&node, "statement_memory_bytes") > 1 << 20);
    for _ in 0..2 {
        socket.write_all(&[message(b'B', &[0; 8]), message(b'E', &[0; 5]), message(b'S', b"")].concat()).unwrap();
        assert_eq!(next_answer(&mut socket), b"2DC");
        assert_eq!(figure(&node, "statement_memory_bytes"), 0);
    }
}

#[test]
fn the_cursors_of_a_routine_are_refused_before_they_take_too_much() {
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut client = node.connect();
    run(&mut client, "CREATE TABLE t (a int PRIMARY KEY, b text)");
    run(&mut client, "INSERT INTO t SELECT n, repeat('x', 100000) FROM generate_series(1, 20) n");
    for query in ["SELECT * FROM t", "SELECT * FROM t WHERE a = 1"] {
        let block = |end: &str| {
            let body = format!("c := NULL; OPEN c FOR {query}; FETCH c INTO r; {end}");
            format!("DO 'DECLARE c refcursor; r record; BEGIN FOR i IN 1..300 LOOP {body} END LOOP; END'")
        };
        assert_eq!(state(&mut client, &block("")), "53200");
        run(&mut client, &block("CLOSE c;"));
    }
    assert_within_memory(&node);
}

#[test]
fn function_results_and_scroll_cursors_are_larger_than_the_statement_memory() {
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut client = node.connect();
    let wide = "SELECT repeat('x', 100000) || n FROM generate_series(1, 300) n";
    run(
        &mut client,
        &format!("CREATE FUNCTION f() RETURNS SETOF text LANGUAGE plpgsql AS $$BEGIN RETURN QUERY {wide}; END$$"),
    );
    assert_eq!(rows(&mut client, "SELECT count(*) FROM f()"), ["300"]);
    assert_eq!(rows(&mut client, "SELECT f()").len(), 300);
    assert_eq!(rows(&mut client, "SELECT f() LIMIT 1").len(), 1);
    run(&mut client, &format!("BEGIN; DECLARE c SCROLL CURSOR FOR {wide}; MOVE LAST IN c"));
    assert!(figure(&node, "temporary_files") > 0);
    let numbers = rows(&mut client, "FETCH BACKWARD ALL IN c").into_iter().map(|row| row[100_000..].to_owned());
    assert!(numbers.eq((1..300).rev().map(|number: i32| number.to_string())));
    run(&mut client, "COMMIT; SET temp_file_limit = '8kB'");
    assert_eq!(state(&mut client, "SELECT count(*) FROM f()"), "53400");
    eventually("no rows are left", || figure(&node, "temporary_files") + figure(&node, "statement_memory_bytes") == 0);
    assert_within_memory(&node);
}

#[test]
fn notices_are_sent_while_their_statement_runs() {
    let folder = Folder::hashed();
    let node = start_small(&folder);
    let mut socket = BufReader::new(node.socket());
    let endless = b"DO $$DECLARE n int = 0; BEGIN LOOP n = n + 1; RAISE NOTICE '<%>', n; END LOOP; END$$\0";
    socket.get_mut().write_all(&[startup(), message(b'Q', endless)].concat()).unwrap();
    next_answer(&mut socket);
    for number in 1..12_000 {
        let (tag, body) = next_message(&mut socket);
        assert!(tag == b'N' && String::from_utf8_lossy(&body).contains(&format!("<{number}>")), "{number}");
    }
    assert!(figure(&node, "statement_memory_bytes") < 1 << 20);
    run(&mut node.connect(), "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'DO %'");
    assert_eq!(next_answer(&mut socket).last(), Some(&b'E'));
}

#[test]
fn a_listener_that_reads_gets_a_large_transaction_and_one_that_does_not_is_disconnected() {
    let folder = Folder::hashed();
    let node = start_tiny(&folder);
    let [mut sender, mut reader, mut stalled] = [(); 3].map(|()| node.connect());
    run(&mut reader, "LISTEN c");
    run(&mut stalled, "LISTEN c; COMMIT; BEGIN");
    let reading = thread::spawn(move || {
        let mut arrived = reader.notifications();
        let all = arrived.timeout_iter(Duration::from_secs(60)).take(2000);
        all.map(|it| Ok(it.payload()[7000..].parse::<i32>().unwrap())).collect::<Vec<_>>().unwrap()
    });
    let notify = |range: &str| format!("SELECT pg_notify('c', repeat('x', 7000) || n) FROM generate_series({range}) n");
    let [first, undone, rest] = ["1, 1000", "1500, 1900", "900, 2000"].map(notify);
    run(&mut sender, &format!("BEGIN; {first}; SAVEPOINT s; {undone}; ROLLBACK TO s; {rest}; COMMIT"));
    assert_eq!(reading.join().unwrap(), Vec::from_iter(1..=2000));
    eventually("the disconnection", || stalled.batch_execute("COMMIT").is_err());
}

#[test]
fn sessions_recurse_and_loop_over_wide_rows_at_the_same_time() {
    let folder = Folder::hashed();
    let node = start_tiny(&folder);
    let mut client = node.connect();
    run(&mut client, "CREATE TABLE t (a int PRIMARY KEY, b text)");
    (0..8).for_each(|key| run(&mut client, &format!("INSERT INTO t VALUES ({key}, repeat('x', 500000))")));
    let wait = "PERFORM pg_advisory_xact_lock_shared(1)";
    let body = format!("BEGIN IF n = 0 THEN {wait}; RETURN 0; END IF; RETURN f(n - 1) + 1; END");
    run(&mut client, &format!("CREATE FUNCTION f(n int) RETURNS int LANGUAGE plpgsql AS '{body}'"));
    let looping = format!("DO 'DECLARE r record; BEGIN FOR r IN SELECT * FROM t LOOP {wait}; EXIT; END LOOP; END'");
    for (sessions, text) in [(4, "SELECT f(80)"), (16, looping.as_str())] {
        run(&mut client, "BEGIN; SELECT pg_advisory_xact_lock(1)");
        let mut running = Vec::new();
        for count in 1..=sessions {
            let (mut session, text) = (node.connect(), text.to_owned());
            running.push(thread::spawn(move || run(&mut session, &text)));
            let waiting = "SELECT 1 FROM pg_locks WHERE NOT granted";
            eventually("the session waits", || rows(&mut node.connect(), waiting).len() == count);
        }
        run(&mut client, "COMMIT");
        running.into_iter().for_each(|session| session.join().unwrap());
    }
}

#[test]
fn notices_are_kept_while_a_listener_is_behind() {
    let folder = Folder::hashed();
    let node = start_tiny(&folder);
    let (mut stalled, mut socket) = (node.connect(), node.socket());
    run(&mut stalled, "LISTEN c; COMMIT; BEGIN");
    run(&mut node.connect(), "SELECT pg_notify('c', repeat('x', 7000) || n) FROM generate_series(1, 650) n");
    let names = Vec::from_iter((0..150).map(|number| format!("t{number}"))).join(", ");
    let text = format!("DROP TABLE IF EXISTS {names}\0");
    socket.write_all(&[startup(), message(b'Q', text.as_bytes())].concat()).unwrap();
    next_answer(&mut socket);
    assert_eq!(next_answer(&mut socket).into_iter().filter(|tag| *tag == b'N').count(), 150);
    run(&mut stalled, "COMMIT");
}
