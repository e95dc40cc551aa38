//! INSERT … ON CONFLICT, and changes of rows that a whole query finds: what they do, and what they do at the same time.

use crate::{
    harness::Folder,
    sql::{rows, state},
};
use std::thread::spawn;

const WRITERS: usize = 4;
const UPSERTS: usize = 150;
const KEYS: usize = 5;

#[test]
fn rows_that_are_there_are_left_alone_or_updated() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, mail text UNIQUE, hits int DEFAULT 0, gone int);
             ALTER TABLE t DROP COLUMN gone; INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0)",
        )
        .unwrap();
    let count = |client: &mut postgres::Client, text: &str| client.execute(text, &[]).unwrap();
    assert_eq!(count(&mut client, "INSERT INTO t VALUES (1, 'x'), (3, 'b'), (4, 'd') ON CONFLICT DO NOTHING"), 1);
    assert_eq!(count(&mut client, "INSERT INTO t VALUES (5, 'e'), (5, 'f'), (6, 'e') ON CONFLICT DO NOTHING"), 1);
    let update = "INSERT INTO t (id, mail) VALUES (9, 'a'), (7, 'g') ON CONFLICT (mail) DO UPDATE
        SET hits = t.hits + excluded.id WHERE t.hits < 9 RETURNING id, mail, hits";
    assert_eq!(rows(&mut client, update), [["1", "a", "9"], ["7", "g", "0"]]);
    assert_eq!(rows(&mut client, update), [["7", "g", "7"]]);
    // A row may get another key, which is free for the next one then.
    let moved = "INSERT INTO t VALUES (2, 'b'), (2, 'c') ON CONFLICT (id) DO UPDATE SET id = 20 RETURNING id, mail";
    assert_eq!(rows(&mut client, moved), [["20", "b"], ["2", "c"]]);
    // NULL is never there already.
    assert_eq!(count(&mut client, "INSERT INTO t VALUES (30, NULL), (31, NULL) ON CONFLICT (mail) DO NOTHING"), 2);
    for (text, code) in [
        ("INSERT INTO t VALUES (50, 'y'), (50, 'z') ON CONFLICT (id) DO UPDATE SET hits = 1", "21000"),
        ("INSERT INTO t VALUES (50, 'a') ON CONFLICT (id) DO NOTHING", "23505"),
        ("INSERT INTO t VALUES (1, 'q') ON CONFLICT (id) DO UPDATE SET mail = 'c'", "23505"),
        ("INSERT INTO t VALUES (NULL, 'q') ON CONFLICT DO NOTHING", "23502"),
        ("INSERT INTO t VALUES (1) ON CONFLICT (hits) DO NOTHING", "42P10"),
        ("INSERT INTO t VALUES (1) ON CONFLICT (nope) DO NOTHING", "42703"),
        ("INSERT INTO t VALUES (1) ON CONFLICT ON CONSTRAINT nope DO NOTHING", "42704"),
        ("INSERT INTO t VALUES (1) ON CONFLICT DO UPDATE SET hits = 1", "42601"),
        ("INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET hits = hits + 1", "42702"),
    ] {
        assert_eq!(state(&mut client, text), code, "{text}");
    }
    client.batch_execute("BEGIN; INSERT INTO t VALUES (60, 'own', 1)").unwrap();
    let own = "INSERT INTO t VALUES (60, 'own', 5) ON CONFLICT ON CONSTRAINT t_pkey DO UPDATE SET hits = excluded.hits";
    assert_eq!(count(&mut client, own), 1, "a transaction sees what it has written");
    assert_eq!(rows(&mut client, "SELECT hits FROM t WHERE id = 60"), [["5"]]);
    client.batch_execute("ROLLBACK").unwrap();
    let many =
        "INSERT INTO t (id, hits) SELECT n, 1 FROM generate_series(1, 5000) n ON CONFLICT (id) DO UPDATE SET hits = 1";
    assert_eq!(count(&mut client, many), 5000);
    assert_eq!(rows(&mut client, "SELECT count(*), sum(hits) FROM t WHERE id <= 5000"), [["5000", "5000"]]);
}

#[test]
fn of_upserts_at_the_same_time_none_is_lost_and_none_is_there_twice() {
    let folder = Folder::hashed();
    let node = folder.start();
    node.connect()
        .batch_execute(
            "CREATE TABLE t (id uuid DEFAULT gen_random_uuid() PRIMARY KEY, k int UNIQUE, n int);
             CREATE TABLE u (id int PRIMARY KEY, k int UNIQUE, n int)",
        )
        .unwrap();
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let mut client = node.connect();
            spawn(move || {
                let upsert = "INSERT INTO t (k, n) VALUES ($1, 1) ON CONFLICT (k) DO UPDATE SET n = t.n + 1";
                let upsert = client.prepare(upsert).unwrap();
                // Who comes second may meet either constraint first.
                let both = "INSERT INTO u VALUES ($1, $1, 1) ON CONFLICT (k) DO UPDATE SET n = u.n + 1";
                let both = client.prepare(both).unwrap();
                for number in 0..UPSERTS {
                    assert_eq!(client.execute(&both, &[&(number as i32)]).unwrap(), 1);
                    let key = ((number + writer) % KEYS) as i32;
                    assert_eq!(client.execute(&upsert, &[&key]).unwrap(), 1);
                }
            })
        })
        .collect();
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    let all = (WRITERS * UPSERTS).to_string();
    assert_eq!(rows(&mut node.connect(), "SELECT count(*), sum(n) FROM t"), [[KEYS.to_string(), all.clone()]]);
    assert_eq!(rows(&mut node.connect(), "SELECT count(*), sum(n) FROM u"), [[UPSERTS.to_string(), all]]);
    // A transaction that has read what is not the same any more has to run again; one that has not goes on.
    let (mut one, mut two) = (node.connect(), node.connect());
    let insert = "INSERT INTO t (k, n) VALUES (100, 1) ON CONFLICT (k) DO NOTHING";
    one.batch_execute("BEGIN; SELECT 1").unwrap();
    two.batch_execute("BEGIN; SELECT count(*) FROM t").unwrap();
    node.connect().batch_execute(insert).unwrap();
    assert_eq!(one.execute(insert, &[]).unwrap(), 0);
    assert_eq!(state(&mut two, insert), "40001");
}

#[test]
fn other_tables_and_subqueries_say_what_is_changed() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, name text, total int); CREATE INDEX ON t (name);
             CREATE TABLE u (t int, amount int); INSERT INTO t SELECT n, 'n' || n, 0 FROM generate_series(1, 100) n;
             INSERT INTO u SELECT n % 10 + 1, n FROM generate_series(1, 50) n",
        )
        .unwrap();
    let count = |client: &mut postgres::Client, text: &str| client.execute(text, &[]).unwrap();
    let total = "UPDATE t SET total = (SELECT sum(amount) FROM u WHERE u.t = t.id) WHERE id <= 10";
    assert_eq!(count(&mut client, total), 10);
    assert_eq!(rows(&mut client, "SELECT total FROM t WHERE id IN (1, 2) ORDER BY id"), [["150"], ["105"]]);
    let from = "UPDATE t AS x SET name = v.name, total = x.total + 1 FROM (VALUES (1, 'one'), (2, 'two')) v (id, name)
        WHERE v.id = x.id RETURNING x.id, x.name, x.total, v.name";
    let mut changed = rows(&mut client, from);
    changed.sort();
    assert_eq!(changed, [["1", "one", "151", "one"], ["2", "two", "106", "two"]]);
    assert_eq!(rows(&mut client, "SELECT id FROM t WHERE name = 'two'"), [["2"]], "its index entry is new");
    // A row that several others match is changed once.
    assert_eq!(count(&mut client, "UPDATE t SET total = -1 FROM u WHERE u.t = t.id AND t.id = 3"), 1);
    assert_eq!(count(&mut client, "DELETE FROM t USING u WHERE u.t = t.id AND u.amount > 45"), 5);
    assert_eq!(count(&mut client, "DELETE FROM t WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.t = t.id)"), 90);
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), [["5"]]);
    assert_eq!(state(&mut client, "UPDATE t SET total = 1 FROM t"), "42712");
}

#[test]
fn a_session_is_stopped_by_its_number() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    for _ in 0..4 {
        let mut other = node.connect();
        let number = rows(&mut other, "SELECT pg_backend_pid()").remove(0).remove(0);
        let sleeping = spawn(move || (state(&mut other, "SELECT pg_sleep(60)"), other));
        // Before it has begun there is nothing to cancel.
        let mut cancelled = 0;
        while !sleeping.is_finished() {
            assert_eq!(rows(&mut client, &format!("SELECT pg_cancel_backend({number})")), [["t"]]);
            cancelled += 1;
            assert!(cancelled < 10_000);
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        let (code, mut other) = sleeping.join().unwrap();
        assert_eq!(code, "57014");
        assert_eq!(rows(&mut other, "SELECT 1"), [["1"]]);
        assert_eq!(rows(&mut client, &format!("SELECT pg_terminate_backend({number})")), [["t"]]);
        assert!(other.simple_query("SELECT 1").is_err());
    }
    assert_eq!(rows(&mut client, "SELECT pg_terminate_backend(n) FROM (VALUES (-1), (0)) v (n)"), [["f"], ["f"]]);
    assert!(rows(&mut client, "SELECT pg_terminate_backend(pg_backend_pid()) WHERE false").is_empty());
}
