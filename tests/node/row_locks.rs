//! The row locks that statements take by themselves, their order, and what a statement does after it has waited for one.
//! The expected results are PostgreSQL's.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks::{code, waiters},
    sql::{rows, state},
};
use postgres::Client;
use std::{
    io::{Read, Write},
    panic::{AssertUnwindSafe, catch_unwind},
    thread::{scope, spawn},
    time::Instant,
};

const TABLES: &str = "DROP TABLE IF EXISTS child, t, other;
    CREATE TABLE t (k int PRIMARY KEY, u int UNIQUE, v int);
    INSERT INTO t SELECT k, k, 0 FROM generate_series(1, 12) k;
    CREATE OR REPLACE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.v < 0 THEN RAISE 'negative'; END IF;
        IF TG_OP = 'DELETE' AND OLD.v > 0 THEN RETURN OLD; END IF;
        RETURN NEW; END $$;
    CREATE OR REPLACE FUNCTION checked(n int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
        IF n < 0 THEN RAISE 'negative' USING ERRCODE = 'NEG01'; END IF;
        RETURN n; END $$;
    CREATE OR REPLACE FUNCTION stable_next(n int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN n + 1; END'";
const CHILD: &str = "CREATE TABLE child (u int REFERENCES t (u) ON DELETE CASCADE)";
const GUARD: &str = "CREATE TRIGGER guard BEFORE UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION guard()";
const DEFERRABLE: &str =
    "CREATE TABLE other (k int PRIMARY KEY, u int UNIQUE DEFERRABLE); INSERT INTO other VALUES (1, 1)";
const FIRST_ROW: &str = "SELECT v FROM t WHERE k = 1";

/// One transaction holds a lock, a second one waits for it, and the first one goes on and commits.
struct Meeting {
    setup: &'static str,
    held: &'static str,
    waiting: &'static str,
    then: &'static str,
    /// The SQLSTATE of the second transaction.
    state: &'static str,
    /// A query, and the values of its rows in the end.
    result: (&'static str, &'static str),
}

const MEETING: Meeting = Meeting { setup: "", held: "", waiting: "", then: "", state: "", result: (FIRST_ROW, "0") };

const UPSERTS: &[Meeting] = &[
    Meeting {
        held: "INSERT INTO t VALUES (20, 1, 5) ON CONFLICT (u) DO UPDATE SET v = 5 WHERE false",
        waiting: "DELETE FROM t WHERE k = 1",
        result: (FIRST_ROW, ""),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 2 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (2, 2, 0), (1, 1, 0) ON CONFLICT (k) DO UPDATE SET v = 0 WHERE t.v <> 0",
        ..MEETING
    },
    Meeting {
        setup: "ALTER TABLE t ADD CHECK (v >= 0)",
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (1, 1, 0) ON CONFLICT (k) DO UPDATE SET v = t.v - 4",
        result: (FIRST_ROW, "6"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET v = checked(t.v - 4)",
        result: (FIRST_ROW, "6"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET v = t.v / 2 RETURNING 1 / v",
        result: (FIRST_ROW, "5"),
        ..MEETING
    },
    Meeting {
        held: "DELETE FROM t WHERE k = 1",
        waiting: "INSERT INTO t VALUES (1, 30, 7) ON CONFLICT DO NOTHING",
        result: (FIRST_ROW, "7"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 1 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (20, 1, 7) ON CONFLICT DO NOTHING",
        then: "DELETE FROM t WHERE k = 1",
        result: ("SELECT k FROM t WHERE u = 1", "20"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET u = 30 WHERE k = 1",
        waiting: "INSERT INTO t VALUES (20, 1, 7) ON CONFLICT DO NOTHING",
        result: ("SELECT k FROM t WHERE u = 1", "20"),
        ..MEETING
    },
];

const KEYS: &[Meeting] = &[
    Meeting {
        setup: DEFERRABLE,
        held: "DELETE FROM other",
        waiting: "INSERT INTO other VALUES (2, 1)",
        result: ("SELECT k FROM other", "2"),
        ..MEETING
    },
    Meeting {
        setup: DEFERRABLE,
        held: "SAVEPOINT s; UPDATE other SET u = 5",
        waiting: "SET CONSTRAINTS ALL DEFERRED; INSERT INTO other VALUES (2, 1)",
        then: "ROLLBACK TO s",
        state: "23505",
        result: ("SELECT k FROM other", "1"),
    },
    Meeting {
        setup: CHILD,
        held: "SELECT FROM t WHERE k = 1 FOR UPDATE",
        waiting: "INSERT INTO child VALUES (1)",
        then: "DELETE FROM t WHERE k = 1",
        state: "23503",
        result: (FIRST_ROW, ""),
    },
    // So many rows become a bulk load.
    Meeting {
        held: "DELETE FROM t WHERE k = 12",
        waiting: "INSERT INTO t SELECT generate_series(12, 40000)",
        result: ("SELECT count(*) FROM t", "40000"),
        ..MEETING
    },
    Meeting {
        setup: CHILD,
        held: "INSERT INTO child VALUES (1)",
        waiting: "DELETE FROM t WHERE k = 1",
        then: "UPDATE t SET v = 1 WHERE k = 1",
        result: ("SELECT u FROM child", ""),
        ..MEETING
    },
    Meeting { held: "SELECT FROM t FOR KEY SHARE", waiting: "UPDATE t SET u = 30 WHERE k = 1", ..MEETING },
    Meeting { setup: CHILD, held: "SELECT FROM t FOR KEY SHARE", waiting: "UPDATE t SET u = u + 30", ..MEETING },
    Meeting {
        held: "UPDATE t SET u = 30 WHERE k = 1; SAVEPOINT s; ROLLBACK TO s",
        waiting: "UPDATE t SET v = (SELECT count(*) FROM (SELECT FROM t WHERE u = 1 FOR KEY SHARE) s) WHERE k = 2",
        result: ("SELECT v FROM t WHERE k = 2", "0"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET k = 21, u = 21 WHERE k = 1",
        waiting: "MERGE INTO t USING (VALUES (1)) s (k) ON t.k = s.k
            WHEN MATCHED THEN UPDATE SET k = 21, u = 21 WHEN NOT MATCHED THEN INSERT VALUES (1, 1, 7)",
        result: (FIRST_ROW, "7"),
        ..MEETING
    },
];

const TRIGGERS: &[Meeting] = &[
    Meeting {
        setup: GUARD,
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "UPDATE t SET v = v - 4 WHERE k = 1",
        result: (FIRST_ROW, "6"),
        ..MEETING
    },
    Meeting {
        setup: GUARD,
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "DELETE FROM t WHERE k = 1",
        result: (FIRST_ROW, ""),
        ..MEETING
    },
];

/// The second transaction has changed the catalog when it meets the conflict.
const DEFINITIONS: &[Meeting] = &[
    Meeting {
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "DO $$ BEGIN CREATE TABLE other (k int); INSERT INTO other VALUES (1); UPDATE t SET v = v + 1; END $$",
        result: ("SELECT sum(v) + (SELECT count(*) FROM other) FROM t", "23"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "CREATE TABLE other AS SELECT * FROM t FOR UPDATE",
        result: ("SELECT sum(v) FROM other", "10"),
        ..MEETING
    },
    Meeting {
        held: "UPDATE t SET v = 10 WHERE k = 1",
        waiting: "DO $$ BEGIN CREATE TABLE child (k int); CREATE TABLE other AS SELECT * FROM t FOR SHARE; END $$",
        result: ("SELECT sum(v) + (SELECT count(*) FROM child) FROM other", "10"),
        ..MEETING
    },
];

/// The second transaction waits for the first row, and must not hold later ones meanwhile.
const fn in_order(setup: &'static str, waiting: &'static str) -> Meeting {
    let (held, then) = ("UPDATE t SET v = v + 1 WHERE k = 1", "UPDATE t SET v = v + 1 WHERE k > 1");
    Meeting { setup, held, waiting, then, state: "", result: ("SELECT DISTINCT v FROM t", "2") }
}

const ORDERS: &[Meeting] = &[
    in_order("", "UPDATE t SET v = v + 1"),
    in_order(GUARD, "UPDATE t SET v = v + 1"),
    in_order(GUARD, "UPDATE t SET v = v + 1 FROM generate_series(1, 12) n WHERE k = n"),
    in_order(GUARD, "MERGE INTO t USING generate_series(1, 12) n ON k = n WHEN MATCHED THEN UPDATE SET v = v + 1"),
    in_order("", "UPDATE t SET v = checked(v + 1)"),
    in_order("", "UPDATE t SET v = stable_next(v)"),
    in_order("", "UPDATE t SET v = v + 1 RETURNING checked(v)"),
    in_order("", "SELECT FROM t FOR UPDATE; UPDATE t SET v = v + 1"),
    in_order("", "EXPLAIN ANALYZE UPDATE t SET v = v + 1"),
    in_order("", "UPDATE t SET v = v + 1 WHERE k IN (1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)"),
    in_order("ALTER TABLE t ADD CHECK (v >= 0)", "UPDATE t SET v = v + 1"),
    in_order("", "INSERT INTO t SELECT generate_series(1, 12) ON CONFLICT (k) DO UPDATE SET v = t.v + 1"),
    in_order("", "INSERT INTO t SELECT generate_series(1, 12) ON CONFLICT (k) DO UPDATE SET v = t.v + 1 WHERE t.v < 9"),
    Meeting {
        held: "INSERT INTO t VALUES (0, 0, 1)",
        ..in_order(
            "DELETE FROM t WHERE k = 1",
            "INSERT INTO t SELECT k FROM generate_series(0, 12) k WHERE k <> 1
            ON CONFLICT (k) DO UPDATE SET v = t.v + 1 WHERE t.v < 9",
        )
    },
    Meeting {
        setup: CHILD,
        held: "SELECT FROM t WHERE k = 1 FOR UPDATE",
        waiting: "INSERT INTO child SELECT generate_series(1, 12)",
        then: "SELECT FROM t FOR UPDATE",
        result: ("SELECT count(*) FROM child", "12"),
        ..MEETING
    },
    Meeting {
        held: "INSERT INTO t VALUES (21)",
        waiting: "INSERT INTO t SELECT generate_series(21, 32)",
        then: "INSERT INTO t SELECT generate_series(22, 32)",
        state: "23505",
        ..MEETING
    },
];

fn run(client: &mut Client, text: &str) {
    client.batch_execute(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
}

/// Two sessions under READ COMMITTED, on different nodes if there are several, and new tables.
fn sessions(nodes: &[Node], setup: &str) -> [Client; 2] {
    let mut clients = [nodes[0].connect(), nodes[1 % nodes.len()].connect()];
    clients.iter_mut().for_each(|client| run(client, "SET default_transaction_isolation = 'read committed'"));
    run(&mut clients[0], TABLES);
    run(&mut clients[0], setup);
    clients
}

fn await_waiter(nodes: &[Node], has_ended: impl Fn() -> bool, text: &str) {
    let began = Instant::now();
    while nodes.iter().map(waiters).sum::<u64>() == 0 {
        assert!(!has_ended(), "it did not wait: {text}");
        assert!(began.elapsed().as_secs() < 60, "no wait is reported: {text}");
    }
}

fn meet(nodes: &[Node], &Meeting { setup, held, waiting, then, state, result }: &Meeting) {
    let [mut first, mut second] = sessions(nodes, setup);
    run(&mut first, &format!("BEGIN; {held}"));
    let running = spawn(move || second.batch_execute(&format!("BEGIN; {waiting}; COMMIT")));
    await_waiter(nodes, || running.is_finished(), waiting);
    run(&mut first, &format!("{then}; COMMIT"));
    let error = running.join().unwrap().err();
    assert_eq!(error.as_ref().map_or("", code), state, "{waiting}: {error:?}");
    assert_eq!(rows(&mut first, result.0).concat().join(" "), result.1, "{waiting}");
}

fn other_statements_do_not_wait(nodes: &[Node]) {
    let [mut first, mut second] = sessions(nodes, &format!("{CHILD}; {GUARD}"));
    let (skipped, child) = ("INSERT INTO t VALUES (1, 1) ON CONFLICT DO NOTHING", "INSERT INTO child VALUES (1)");
    for (held, free) in [
        ("SELECT FROM t FOR UPDATE", skipped),
        (skipped, "SELECT FROM t FOR UPDATE"),
        ("UPDATE t SET v = 1", child),
        ("INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET v = 1 WHERE false", child),
        (child, "UPDATE t SET v = 1"),
    ] {
        run(&mut first, &format!("BEGIN; {held}"));
        run(&mut second, &format!("BEGIN; SET LOCAL lock_timeout = '10s'; {free}; ROLLBACK"));
        run(&mut first, "ROLLBACK");
    }
}

fn a_routine_locks_only_the_row_that_it_takes(nodes: &[Node]) {
    let next = "FROM t ORDER BY k FOR UPDATE SKIP LOCKED";
    let functions = format!(
        "CREATE OR REPLACE FUNCTION by_into(OUT n int) LANGUAGE plpgsql AS 'BEGIN SELECT k INTO n {next}; END';
        CREATE OR REPLACE FUNCTION by_text(OUT n int) LANGUAGE plpgsql AS 'BEGIN EXECUTE ''SELECT k {next}'' INTO n; END';
        CREATE OR REPLACE FUNCTION by_sql() RETURNS int LANGUAGE sql AS 'SELECT k {next}'"
    );
    let [mut first, mut second] = sessions(nodes, &functions);
    for function in ["by_into", "by_text", "by_sql"] {
        assert_eq!(rows(&mut first, &format!("BEGIN; SELECT {function}()")), [["1"]]);
        assert_eq!(rows(&mut second, &format!("SELECT {function}()")), [["2"]]);
        run(&mut first, "COMMIT");
    }
}

fn a_cursor_that_skips_locks_only_the_fetched_rows(nodes: &[Node]) {
    let next = "SELECT k FROM t ORDER BY k FOR UPDATE SKIP LOCKED";
    let function = format!(
        "CREATE OR REPLACE FUNCTION by_loop(OUT n int) LANGUAGE plpgsql
        AS 'BEGIN FOR n IN {next} LOOP RETURN; END LOOP; END'"
    );
    let [mut first, mut second] = sessions(nodes, &function);
    assert_eq!(rows(&mut first, "BEGIN; SELECT by_loop()"), [["1"]]);
    assert_eq!(rows(&mut second, &format!("BEGIN; DECLARE jobs CURSOR FOR {next}; FETCH jobs")), [["2"]]);
    run(&mut first, "UPDATE t SET v = 1 WHERE k = 3; COMMIT");
    assert_eq!(rows(&mut second, "FETCH jobs"), [["4"]]);
    run(&mut second, "UPDATE t SET v = 2 WHERE CURRENT OF jobs; COMMIT");
    assert_eq!(rows(&mut first, "SELECT k FROM t WHERE v = 2"), [["4"]]);
}

fn copy_of_a_locking_query_goes_on_after_a_wait(nodes: &[Node]) {
    let copy = "COPY (SELECT v FROM t WHERE k < 3 ORDER BY k FOR UPDATE) TO STDOUT";
    let [mut first, mut second] = sessions(nodes, "");
    run(&mut first, "BEGIN; UPDATE t SET v = 10 WHERE k = 2");
    let running = spawn(move || {
        let mut text = String::new();
        second.copy_out(copy).unwrap().read_to_string(&mut text).unwrap();
        text
    });
    await_waiter(nodes, || running.is_finished(), copy);
    run(&mut first, "COMMIT");
    assert_eq!(running.join().unwrap(), "0\n10\n");
}

fn a_procedure_goes_on_after_a_commit(nodes: &[Node]) {
    let batches =
        "DO $$ BEGIN FOR n IN 0..2 LOOP UPDATE t SET v = v + 1 WHERE (k - 1) / 4 = n; COMMIT; END LOOP; END $$";
    let [mut first, mut second] = sessions(nodes, "");
    run(&mut first, "BEGIN; UPDATE t SET v = 10 WHERE k = 7");
    let running = spawn(move || second.batch_execute(batches));
    await_waiter(nodes, || running.is_finished(), batches);
    run(&mut first, "COMMIT");
    running.join().unwrap().unwrap();
    assert_eq!(rows(&mut first, "SELECT sum(v) FROM t"), [["22"]]);
}

fn copy_goes_on_after_a_wait(nodes: &[Node]) {
    let (index, delete) = ("CREATE INDEX ON t (v)", "DELETE FROM t WHERE k = 1");
    let trigger = "CREATE TRIGGER guard BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()";
    let counting = "CREATE OR REPLACE FUNCTION count_row() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN UPDATE t SET v = v + 1 WHERE k IN (1, 2); RETURN NEW; END';
        CREATE TRIGGER count_row BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION count_row()";
    for (setup, held, table, row, expected) in [
        (counting, "UPDATE t SET v = 10 WHERE k = 1", "t", "20,20,0", ""),
        (index, delete, "t", "1,1,0", ""),
        (trigger, delete, "t", "1,1,0", ""),
        ("", trigger, "t", "20,20,0", ""),
        ("", trigger, "t", "20,20,-1", "P0001"),
        (CHILD, delete, "child", "1", "23503"),
        (CHILD, "ALTER TABLE t ADD w int", "child", "1", ""),
    ] {
        let [mut first, mut second] = sessions(nodes, setup);
        run(&mut first, &format!("BEGIN; {held}"));
        let running = spawn(move || {
            let mut writer = second.copy_in(&format!("COPY {table} FROM STDIN (FORMAT csv)"))?;
            writeln!(writer, "{row}").unwrap();
            writer.finish()
        });
        await_waiter(nodes, || running.is_finished(), held);
        run(&mut first, "COMMIT");
        let error = running.join().unwrap().err();
        assert_eq!(error.as_ref().map_or("", code), expected, "{held}: {error:?}");
        let found = rows(&mut first, &format!("SELECT 1 FROM {table} r WHERE r::text = '({row})'"));
        assert_eq!(found.len(), usize::from(expected.is_empty()), "{held}");
    }
}

fn equal_updates_do_not_deadlock(nodes: &[Node]) {
    let update = "BEGIN; UPDATE t SET v = v + 1 WHERE k IN (1, 2, 3, 4, 5, 6); COMMIT";
    let [mut first, _] = sessions(nodes, "");
    scope(|scope| {
        for mut client in nodes.iter().cycle().take(4).map(Node::connect) {
            run(&mut client, "SET default_transaction_isolation = 'read committed'");
            scope.spawn(move || (0..25).for_each(|_| run(&mut client, update)));
        }
    });
    assert_eq!(rows(&mut first, "SELECT sum(v) FROM t"), [["600"]]);
}

fn a_key_whose_absence_was_read_is_a_serialization_failure(nodes: &[Node]) {
    let [mut first, mut second] = sessions(nodes, DEFERRABLE);
    for (read, [theirs, own], expected) in [
        ("SELECT max(k) FROM t", ["t VALUES (13)"; 2], "40001"),
        (FIRST_ROW, ["t VALUES (14)"; 2], "23505"),
        ("SELECT max(u) FROM other", ["other VALUES (2, 2)", "other VALUES (3, 2)"], "40001"),
        ("SELECT max(u) FROM other", ["t VALUES (15)", "other VALUES (3, 1)"], "23505"),
    ] {
        run(&mut first, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {read}"));
        run(&mut second, &format!("INSERT INTO {theirs}"));
        assert_eq!(state(&mut first, &format!("INSERT INTO {own}")), expected, "{own}");
        run(&mut first, "ROLLBACK");
    }
}

fn check_all(nodes: &[Node], tries: usize) {
    let check = |part: &dyn Fn()| assert!((0..tries).any(|_| catch_unwind(AssertUnwindSafe(part)).is_ok()));
    for meeting in [UPSERTS, KEYS, TRIGGERS, DEFINITIONS, ORDERS].into_iter().flatten() {
        check(&|| meet(nodes, meeting));
    }
    check(&|| other_statements_do_not_wait(nodes));
    check(&|| a_routine_locks_only_the_row_that_it_takes(nodes));
    check(&|| a_cursor_that_skips_locks_only_the_fetched_rows(nodes));
    check(&|| copy_of_a_locking_query_goes_on_after_a_wait(nodes));
    check(&|| a_procedure_goes_on_after_a_commit(nodes));
    check(&|| copy_goes_on_after_a_wait(nodes));
    check(&|| equal_updates_do_not_deadlock(nodes));
    check(&|| a_key_whose_absence_was_read_is_a_serialization_failure(nodes));
}

#[test]
fn statements_on_one_node_lock_their_rows() {
    let folder = Folder::hashed();
    check_all(&[folder.start()], 1);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn statements_on_several_nodes_lock_their_rows() {
    let plan = Plan::new();
    // A new cluster still moves its leaders, which fails the transactions that hold table locks.
    check_all(&start_all(&plan), 3);
}

/// PostgreSQL stores the second booking at this level.
#[test]
fn a_copy_fails_if_its_trigger_has_read_outdated_rows_after_a_lock() {
    let folder = Folder::hashed();
    let node = folder.start();
    let (mut loader, mut other) = (node.connect(), node.connect());
    let schema = "CREATE TABLE room (id int PRIMARY KEY); INSERT INTO room VALUES (1), (2), (3); CREATE TABLE booking (room int);
        CREATE FUNCTION vacant() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            PERFORM FROM room WHERE id = NEW.room FOR UPDATE;
            IF EXISTS (SELECT FROM booking WHERE room = NEW.room) THEN RAISE 'full'; END IF;
            RETURN NEW; END $$;
        CREATE TRIGGER vacant BEFORE INSERT ON booking FOR EACH ROW EXECUTE FUNCTION vacant()";
    other.batch_execute(schema).unwrap();
    for (booked, loaded, expected) in [(1, 1, Some("40001")), (2, 3, None)] {
        loader.batch_execute("BEGIN; SELECT * FROM room").unwrap();
        other.batch_execute(&format!("INSERT INTO booking VALUES ({booked})")).unwrap();
        let mut copy = loader.copy_in("COPY booking FROM STDIN").unwrap();
        writeln!(copy, "{loaded}").unwrap();
        assert_eq!(copy.finish().as_ref().err().and_then(|error| Some(error.code()?.code())), expected);
        loader.batch_execute("COMMIT").unwrap();
    }
    assert_eq!(rows(&mut other, "SELECT room FROM booking ORDER BY 1"), [["1"], ["2"], ["3"]]);
}
