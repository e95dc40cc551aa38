//! The anomalies that each isolation level prevents, named as in Adya's thesis and the Hermitage suite, and READ COMMITTED under
//! contention.

use crate::{
    cluster::{Plan, start_all},
    harness::{Folder, Node},
    locks::{code, waiters},
    sql::{rows, state},
};
use postgres::{Client, Error, SimpleQueryMessage};
use std::{
    thread::{JoinHandle, scope, spawn},
    time::Instant,
};

/// A statement's rows as `a,b;c,d`, or its SQLSTATE.
fn outcome(result: &Result<Vec<SimpleQueryMessage>, Error>) -> String {
    let messages = match result {
        Ok(messages) => messages,
        Err(error) => return code(error).to_string(),
    };
    let row = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => Some(Vec::from_iter((0..row.len()).filter_map(|at| row.get(at))).join(",")),
        _ => None,
    };
    Vec::from_iter(messages.iter().filter_map(row)).join(";")
}

/// An interleaving of transactions over `t (k, v)`, which begins as (1, 10), (2, 20). Each step is the number of its transaction
/// and a statement; `~` marks one that waits for a lock.
struct Case {
    name: &'static str,
    steps: &'static [&'static str],
    /// Given the outcome of each step, and the rows at the end.
    is_anomaly: fn(&[String], &str) -> bool,
}

const CASES: [Case; 10] = [
    Case {
        name: "G0",
        steps: &[
            "1 UPDATE t SET v = 11 WHERE k = 1",
            "2~UPDATE t SET v = 12 WHERE k = 1",
            "1 UPDATE t SET v = 21 WHERE k = 2",
            "1 COMMIT",
            "2 UPDATE t SET v = 22 WHERE k = 2",
            "2 COMMIT",
        ],
        is_anomaly: |_, end| end != "1,11;2,21" && end != "1,12;2,22",
    },
    Case {
        name: "G1a",
        steps: &[
            "1 UPDATE t SET v = 99 WHERE k = 1",
            "2 SELECT v FROM t WHERE k = 1",
            "1 ROLLBACK",
            "2 SELECT min(v) FROM t",
        ],
        is_anomaly: |seen, _| seen[1] != "10" || seen[3] != "10",
    },
    Case {
        name: "G1b",
        steps: &[
            "1 UPDATE t SET v = 99 WHERE k = 1",
            "2 SELECT v FROM t WHERE k = 1",
            "1 UPDATE t SET v = 11 WHERE k = 1",
            "1 COMMIT",
            "2 SELECT v FROM t WHERE k = 1",
        ],
        is_anomaly: |seen, _| seen[1] != "10" || seen[4] == "99",
    },
    Case {
        name: "G1c",
        steps: &[
            "1 UPDATE t SET v = 11 WHERE k = 1",
            "2 UPDATE t SET v = 22 WHERE k = 2",
            "1 SELECT v FROM t WHERE k = 2",
            "2 SELECT v FROM t WHERE k = 1",
            "1 COMMIT",
            "2 COMMIT",
        ],
        is_anomaly: |seen, _| seen[2] != "20" || seen[3] != "10",
    },
    Case {
        name: "OTV",
        steps: &[
            "1 UPDATE t SET v = v + 1",
            "2~UPDATE t SET v = 12 WHERE k = 1",
            "1 COMMIT",
            "3 SELECT v FROM t WHERE k = 1",
            "2 UPDATE t SET v = 22 WHERE k = 2",
            "3 SELECT v FROM t WHERE k = 2",
            "2 COMMIT",
            "3 SELECT v FROM t ORDER BY k",
        ],
        is_anomaly: |seen, _| seen[3] != "11" || seen[5] != "21" || seen[7] != "11;21" && seen[7] != "12;22",
    },
    Case {
        name: "PMP",
        steps: &[
            "1 SELECT count(*) FROM t WHERE v > 25",
            "2 INSERT INTO t VALUES (3, 30)",
            "2 COMMIT",
            "1 SELECT count(*) FROM t WHERE v > 25",
        ],
        is_anomaly: |seen, _| seen[0] != seen[3],
    },
    Case {
        name: "P4",
        steps: &[
            "1 SELECT v FROM t WHERE k = 1",
            "2 SELECT v FROM t WHERE k = 1",
            "1 UPDATE t SET v = 11 WHERE k = 1",
            "2~UPDATE t SET v = 15 WHERE k = 1",
            "1 COMMIT",
            "2 COMMIT",
        ],
        is_anomaly: |_, end| end != "1,11;2,20",
    },
    Case {
        name: "G-single",
        steps: &[
            "1 SELECT v FROM t WHERE k = 1",
            "2 UPDATE t SET v = 15",
            "2 COMMIT",
            "1 SELECT v FROM t WHERE k = 2",
            "1 COMMIT",
        ],
        is_anomaly: |seen, _| seen[3] != "20" || !seen[4].is_empty(),
    },
    Case {
        name: "G2-item",
        steps: &[
            "1 SELECT v FROM t WHERE k = 2",
            "2 SELECT v FROM t WHERE k = 1",
            "1 UPDATE t SET v = 0 WHERE k = 1",
            "2 UPDATE t SET v = 0 WHERE k = 2",
            "1 COMMIT",
            "2 COMMIT",
        ],
        is_anomaly: |_, end| end != "1,0;2,20",
    },
    Case {
        name: "G2",
        steps: &[
            "1 SELECT count(*) FROM t WHERE v > 25",
            "2 SELECT count(*) FROM t WHERE v > 25",
            "1 INSERT INTO t VALUES (0, 30)",
            "2 INSERT INTO t VALUES (4, 40)",
            "1 COMMIT",
            "2 COMMIT",
        ],
        is_anomaly: |_, end| end != "0,30;1,10;2,20",
    },
];

/// The anomalies that each level shows.
const ALLOWED: [(&str, &[&str]); 3] = [
    ("READ COMMITTED", &["PMP", "P4", "G-single", "G2-item", "G2"]),
    ("REPEATABLE READ", &["G2-item", "G2"]),
    ("SERIALIZABLE", &[]),
];

type Running = JoinHandle<(Result<Vec<SimpleQueryMessage>, Error>, Client)>;

/// Whether a case shows its anomaly. `None` if a partition changed its leader meanwhile, as it does in a new cluster.
fn play(nodes: &[Node], case: &Case, level: &str) -> Option<bool> {
    nodes[0].connect().batch_execute("DELETE FROM t; INSERT INTO t VALUES (1, 10), (2, 20)").ok()?;
    let begin = |number: usize| {
        let mut client = nodes[number % nodes.len()].connect();
        client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).unwrap();
        Some(client)
    };
    let mut clients = [begin(0), begin(1), begin(2)];
    let mut waiting: [Option<(usize, Running)>; 3] = Default::default();
    let mut results: Vec<_> = case.steps.iter().map(|_| Ok(Vec::new())).collect();
    for (position, step) in case.steps.iter().enumerate() {
        let (number, text) = (usize::from(step.as_bytes()[0] - b'1'), &step[2..]);
        if let Some((earlier, running)) = waiting[number].take() {
            let (result, client) = running.join().unwrap();
            (results[earlier], clients[number]) = (result, Some(client));
        }
        let mut client = clients[number].take().unwrap();
        if step.as_bytes()[1] == b'~' {
            let running = spawn(move || (client.simple_query(text), client));
            let began = Instant::now();
            while !running.is_finished() && nodes.iter().map(waiters).sum::<u64>() == 0 {
                assert!(began.elapsed().as_secs() < 60, "no wait is reported: {text}");
            }
            waiting[number] = Some((position, running));
        } else {
            results[position] = client.simple_query(text);
            clients[number] = Some(client);
        }
    }
    let is_conflict =
        |error: &Error| error.as_db_error().is_some_and(|it| it.message().starts_with("could not serialize"));
    for error in results.iter().filter_map(|result| result.as_ref().err()).filter(|error| code(error) != "25P02") {
        assert_eq!(code(error), "40001", "{} at {level}: {error:?}", case.name);
        is_conflict(error).then_some(())?;
        assert_ne!(level, "READ COMMITTED", "{}: {error:?}", case.name);
    }
    let end = outcome(&nodes[0].connect().simple_query("SELECT k, v FROM t ORDER BY k"));
    Some((case.is_anomaly)(&Vec::from_iter(results.iter().map(outcome)), &end))
}

/// Plays all cases with both rows in one partition, and in two.
fn check_anomalies(nodes: &[Node]) {
    for bounds in ["", "WITH (bounds = '{2}')"] {
        let create = format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v int) PARTITION BY RANGE (k) {bounds}"
        );
        (0..20).find(|_| nodes[0].connect().batch_execute(&create).is_ok()).expect("the table is created");
        for (level, allowed) in ALLOWED {
            let shows = |case: &&Case| (0..20).find_map(|_| play(nodes, case, level)).expect("leaders come to rest");
            assert_eq!(Vec::from_iter(CASES.iter().filter(shows).map(|case| case.name)), allowed, "{level} {bounds}");
        }
    }
}

#[test]
fn each_level_prevents_its_anomalies_on_one_node() {
    let folder = Folder::hashed();
    check_anomalies(&[folder.start()]);
}

#[test]
fn each_level_prevents_its_anomalies_across_nodes() {
    let plan = Plan::new();
    check_anomalies(&start_all(&plan));
}

#[test]
fn read_committed_never_fails_on_hot_rows_and_can_be_the_default() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)").unwrap();
    client.batch_execute("ALTER SYSTEM SET default_transaction_isolation = 'serializable'").unwrap();
    client.batch_execute("ALTER DATABASE distdb SET default_transaction_isolation = 'read committed'").unwrap();
    assert_eq!(rows(&mut client, "SHOW transaction_isolation"), [["repeatable read"]]);
    let changes = [
        "UPDATE t SET v = v + 1 WHERE k = 1",
        "UPDATE t SET v = v + 1 WHERE k + 0 = 1",
        "INSERT INTO t VALUES (1, 0) ON CONFLICT (k) DO UPDATE SET v = t.v + 1",
        "UPDATE t SET v = s.v + 1 FROM (SELECT v FROM t WHERE k = 1 FOR UPDATE) s WHERE k = 1",
    ];
    scope(|scope| {
        for change in changes {
            let mut client = node.connect();
            scope.spawn(move || {
                for _ in 0..30 {
                    for text in ["BEGIN", "SELECT sum(v) FROM t", change, "COMMIT"] {
                        client.batch_execute(text).unwrap();
                    }
                }
            });
        }
    });
    assert_eq!(rows(&mut client, "SELECT v FROM t WHERE k = 1"), [["120"]]);

    client.batch_execute("ALTER DATABASE distdb RESET ALL").unwrap();
    drop(client);
    node.terminate();
    let node = folder.start();
    let (mut one, mut two) = (node.connect(), node.connect());
    assert_eq!(rows(&mut one, "SHOW transaction_isolation"), [["serializable"]]);
    // Changes outside of a transaction's predicate are no conflict, and a rollback to a savepoint forgets no read.
    one.batch_execute("BEGIN; SELECT * FROM t WHERE v < 0; INSERT INTO t VALUES (3, 0)").unwrap();
    two.batch_execute("UPDATE t SET v = v + 1").unwrap();
    one.batch_execute("COMMIT; BEGIN; SAVEPOINT s; UPDATE t SET v = 0 WHERE k = 1 RETURNING v; ROLLBACK TO s").unwrap();
    two.batch_execute("DELETE FROM t WHERE k = 1").unwrap();
    assert_eq!(state(&mut one, "INSERT INTO t VALUES (4, 0); COMMIT"), "40001");
}
