//! CREATE INDEX CONCURRENTLY beside writers and older snapshots.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    sql::{rows, state},
};
use postgres::Client;
use std::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::Duration,
};

const ROWS: i32 = 1_500;

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// Changes keys, predicates and INCLUDE columns, and moves, deletes and inserts rows. `code` stays unique.
fn write(mut client: Client, writer: i32, stop: &AtomicBool, done: &AtomicUsize) {
    for step in (1..).take_while(|_| !stop.load(Ordering::Acquire)) {
        let (id, fresh) = (step * 37 % (ROWS / 2) * 2 + writer, ROWS + step * 2 + writer);
        let text = match step % 5 {
            0 => format!("DELETE FROM item WHERE id = {id}"),
            1 => format!("INSERT INTO item VALUES ({fresh}, {fresh}, {step} % 10)"),
            2 => format!("UPDATE item SET code = {fresh} WHERE id = {id}"),
            3 => format!("UPDATE item SET id = {fresh} WHERE id = {id}"),
            _ => format!("UPDATE item SET kind = kind + 1 WHERE id = {id}"),
        };
        run(&mut client, &text);
        done.fetch_add(1, Ordering::Release);
    }
}

/// The index, which the first query must use, gives the rows that the second finds without it.
fn check_same_rows(client: &mut Client, index: &str, through_index: &str, through_table: &str) {
    let plan = |client: &mut Client, query: &str| rows(client, &format!("EXPLAIN {query}")).concat().join("\n");
    assert!(plan(client, through_index).contains(index), "{}", plan(client, through_index));
    assert!(!plan(client, through_table).contains("Index"), "{}", plan(client, through_table));
    let sorted = |mut found: Vec<Vec<String>>| {
        found.sort();
        found
    };
    let expected = sorted(rows(client, through_table));
    assert!(expected.len() > 100);
    assert!(sorted(rows(client, through_index)) == expected, "{index} differs from its table");
}

fn check_beside_writers(nodes: &[&Node]) {
    let (mut client, stop, done) = (nodes[0].connect(), AtomicBool::new(false), AtomicUsize::new(0));
    thread::scope(|scope| {
        for (writer, node) in (0..2).zip(nodes.iter().rev().cycle()) {
            let (client, stop, done) = (node.connect(), &stop, &done);
            scope.spawn(move || write(client, writer, stop, done));
        }
        let built = [
            "CREATE UNIQUE INDEX CONCURRENTLY item_code ON item (code) INCLUDE (kind)",
            "CREATE INDEX CONCURRENTLY item_kind ON item ((kind * 2)) WHERE kind < 5",
            "REINDEX INDEX CONCURRENTLY item_code",
        ]
        .map(|text| client.batch_execute(text));
        stop.store(true, Ordering::Release);
        assert!(built.iter().all(Result::is_ok), "{built:?}");
    });
    assert!(done.load(Ordering::Acquire) > 0);
    let (all, few) = ("SELECT id, code, kind FROM item WHERE", "SELECT id FROM item WHERE");
    check_same_rows(&mut client, "item_code", &format!("{all} code >= 0"), &format!("{all} code + 0 >= 0"));
    check_same_rows(&mut client, "item_kind", &format!("{few} kind < 5"), &format!("{few} kind + 0 < 5"));
}

/// The index expression waits for an advisory lock at one row, which holds the build in its backfill.
fn check_held_build(nodes: &[&Node]) {
    let [mut builder, mut holder, mut old] = [0, 1, 2].map(|number| nodes[number % nodes.len()].connect());
    run(
        &mut holder,
        "CREATE TABLE slow (id int PRIMARY KEY, n int); INSERT INTO slow SELECT n, n FROM generate_series(1, 200) n;
         CREATE FUNCTION gate(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
             IF n = 100 THEN PERFORM pg_advisory_lock_shared(7), pg_advisory_unlock_shared(7); END IF; RETURN n; END $$",
    );
    run(&mut holder, "SELECT pg_advisory_lock(7)");
    let is_valid = "SELECT indisvalid FROM pg_index WHERE indrelid = 'slow'::regclass AND NOT indisprimary";
    thread::scope(|scope| {
        let build =
            scope.spawn(|| builder.batch_execute("CREATE UNIQUE INDEX CONCURRENTLY slow_n ON slow (n, gate(n))"));
        while rows(&mut holder, is_valid).is_empty() && !build.is_finished() {
            thread::sleep(Duration::from_millis(20));
        }
        let written = holder.batch_execute(
            "SET lock_timeout = '30s'; DELETE FROM slow WHERE id = 99; UPDATE slow SET n = 501 WHERE id = 101;
             INSERT INTO slow VALUES (500, 500)",
        );
        let (duplicate, during) =
            (state(&mut holder, "INSERT INTO slow VALUES (502, 500)"), rows(&mut holder, is_valid));
        run(&mut old, "BEGIN; SELECT count(*) FROM slow");
        run(&mut holder, "SELECT pg_advisory_unlock(7)");
        written.expect("writes go on during the build");
        assert_eq!((duplicate.as_str(), during.concat().concat().as_str()), ("23505", "f"));
        build.join().unwrap().expect("the build");
    });
    assert_eq!(rows(&mut holder, is_valid), [["t"]]);
    let lookup = "SELECT id FROM slow WHERE n IN (99, 100, 101, 500, 501) ORDER BY id";
    assert!(rows(&mut holder, &format!("EXPLAIN {lookup}")).concat().concat().contains("slow_n"));
    // The older snapshot has no entry for row 100.
    for client in [&mut holder, &mut old] {
        assert_eq!(rows(client, lookup), [["100"], ["101"], ["500"]]);
    }
}

fn check_all(nodes: &[&Node]) {
    let fill = format!("INSERT INTO item SELECT n, n, n % 10 FROM generate_series(0, {ROWS} - 1) n; ANALYZE item");
    run(&mut nodes[0].connect(), "CREATE TABLE item (id int PRIMARY KEY, code int, kind int)");
    run(&mut nodes[0].connect(), &fill);
    check_beside_writers(nodes);
    check_held_build(nodes);
}

#[test]
fn an_index_is_built_beside_writers_on_one_node() {
    let folder = Folder::hashed();
    check_all(&[&folder.start()]);
}

#[test]
fn an_index_is_built_beside_writers_across_nodes() {
    let plan = Plan::new();
    check_all(&start_all(&plan).iter().collect::<Vec<_>>());
}
