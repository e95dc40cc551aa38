//! Mixed transactions see their own writes to multi-leader tables, and no NULL gets into a NOT NULL column of such a table.

use super::{
    clock_tests::{cut, pass, run_on},
    statement_tests::{ask, session},
    tests::{plan, with_table_of},
    *,
};
use distdb::coordinator::{Listing, RecordChange, RecordKey, RecordOptions, Session, TransactionOptions};

const MIXED: &str = "SET distdb.mixed_transactions = on; BEGIN";
const CREATE: &str = "CREATE TABLE t (k INT PRIMARY KEY, v INT) WITH (replication = 'multi')";

/// A cluster, and a single node.
fn plans() -> [Plan; 2] {
    [plan(1), Plan { nodes: 1, restarts: Restart::draw(&mut Random::new(1, 11), 1), ..plan(1) }]
}

/// The answer to a statement, or its SQLSTATE.
async fn outcome(session: &mut Session, statement: &str) -> String {
    ask(session, statement).await.unwrap_or_else(|error| error.state().to_string())
}

/// Each reads what those before it have written, by key, by scan, by index or in a subquery.
const SCRIPT: &[&str] = &[
    "UPDATE $ SET a = 1 WHERE k = 1",
    "UPDATE $ SET b = a + 1 WHERE k = 1 RETURNING a",
    "DELETE FROM $ WHERE k = 2",
    "UPDATE $ SET b = b + 10 WHERE k = 2",
    "INSERT INTO $ VALUES (7, 7, NULL), (8, 8, 8)",
    "SAVEPOINT s",
    "INSERT INTO $ VALUES (7, 0, 0)",
    "ROLLBACK TO s",
    "DELETE FROM $ WHERE a >= 7",
    "SELECT count(*) FROM $",
    "ROLLBACK TO s",
    "INSERT INTO $ VALUES (7, 0, 0), (2, 2, 2) ON CONFLICT (k) DO UPDATE SET a = $.a + 1 RETURNING a",
    "INSERT INTO $ VALUES (8, 0, 0) ON CONFLICT DO NOTHING",
    "INSERT INTO $ VALUES (8, 9, 9) ON CONFLICT (k) DO UPDATE SET a = excluded.a, b = excluded.b",
    "INSERT INTO $ VALUES (9, 0, 0)",
    "DELETE FROM $ WHERE k = 9",
    "SELECT a FROM $ WHERE k = 9",
    "SELECT a + 1 FROM $ WHERE k = 8",
    "SELECT k FROM $ WHERE a = 0 ORDER BY k",
    "SELECT k FROM $ WHERE k IN (1, 3, 9) ORDER BY k",
    "SELECT k FROM $ ORDER BY a DESC, k LIMIT 2",
    "UPDATE $ SET a = a + 100 WHERE a > 1",
    "INSERT INTO $ SELECT k + 20, a, b FROM $ WHERE b IS NULL OR k < 3",
    "UPDATE $ SET b = (SELECT max(a) FROM $) WHERE k = 3",
    "UPDATE $ SET b = o.a FROM $ o WHERE o.k = $.k + 20",
    "DELETE FROM $ WHERE EXISTS (SELECT FROM $ o WHERE o.k = $.k + 20 AND o.a = 102)",
    "SELECT (SELECT count(*) FROM $ o WHERE o.a < x.a) FROM $ x ORDER BY k",
    "SELECT sum(a) FROM view_$",
    "SELECT sum_$()",
    "SELECT (k, a, b)::text FROM $ ORDER BY k",
    "COMMIT",
    "SELECT (k, a, b)::text FROM $ ORDER BY k",
];

#[test]
fn a_mixed_transaction_gives_the_answers_of_one_on_a_raft_table() {
    for plan in plans() {
        with_table_of(plan, |Scenario { machines, .. }| async move {
            let mut expected = Vec::new();
            for name in ["raft", "lww", "vector", "crdt"] {
                let options = format!("WITH (replication = 'multi', conflict = '{name}')");
                let options = if name == "raft" { "" } else { &options };
                let (mut own, name) = (session(&machines.all[0]), format!("t_{name}"));
                for statement in [
                    &format!("CREATE TABLE $ (k INT PRIMARY KEY, a INT, b INT) {options}"),
                    "CREATE INDEX ON $ (a)",
                    "CREATE VIEW view_$ AS SELECT * FROM $",
                    "CREATE FUNCTION sum_$() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT sum(a) FROM $); END'",
                    "INSERT INTO $ SELECT n, 0, 0 FROM generate_series(1, 4) n",
                    MIXED,
                ] {
                    ask(&mut own, &statement.replace('$', &name)).await.unwrap();
                }
                for (number, statement) in SCRIPT.iter().enumerate() {
                    let answer = outcome(&mut own, &statement.replace('$', &name)).await;
                    assert_eq!(answer.len() == 5, number == 6, "{name}: {statement}: {answer}");
                    if number == expected.len() {
                        expected.push(answer.clone());
                    }
                    assert_eq!(answer, expected[number], "{name}: {statement}");
                }
            }
            assert_eq!(run_on(&machines.all[0], &["SELECT max(_siblings) FROM t_vector"]).await, "Int4(1)\nSELECT 1");
        });
    }
}

#[test]
fn a_mixed_transaction_sees_its_counters_and_sets_and_counts_once() {
    with_table_of(plan(1), |Scenario { machines, .. }| async move {
        let create = "CREATE TABLE c (k INT PRIMARY KEY, n pncounter, s orset) WITH (replication = 'multi')";
        run_on(&machines.all[0], &[create, "INSERT INTO c VALUES (1, 10, '{x}'), (2, 10, '{x}')"]).await;
        let (mut own, read) = (session(&machines.all[0]), "SELECT n || s::text FROM c ORDER BY k");
        for statement in [
            MIXED,
            "UPDATE c SET n = n + 1, s = array_append(s, 'y')",
            "UPDATE c SET n = n + 1, s = array_remove(s, 'x') WHERE n = 11",
            "DELETE FROM c WHERE k = 2",
            "INSERT INTO c VALUES (2, 5, '{b,a,b}')",
        ] {
            ask(&mut own, statement).await.unwrap();
        }
        let rows = |first: &str| format!("Text(\"{first}\")\nText(\"5{{a,b}}\")\nSELECT 2");
        assert_eq!(outcome(&mut own, read).await, rows("12{y}"));
        run_on(&machines.all[1], &["UPDATE c SET n = n + 100 WHERE k = 1"]).await;
        ask(&mut own, "COMMIT").await.unwrap();
        assert_eq!(run_on(&machines.all[2], &[read]).await, rows("112{y}"));
    });
}

#[test]
fn a_mixed_key_value_transaction_sees_its_own_writes() {
    with_table_of(plan(1), |Scenario { machines, .. }| async move {
        let coordinator = machines.all[0].door(0).expect("it serves").coordinator;
        let (records, options) = (coordinator.records(), RecordOptions::default());
        let [old, new, gone] = [b"a", b"b", b"c"].map(|partition| RecordKey { partition, clustering: b"" });
        for name in ["lww", "vector", "crdt"] {
            let create = format!(
                "CREATE TABLE kv.{name} (partition_key TEXT, clustering_key TEXT, value TEXT, \
                 PRIMARY KEY (partition_key, clustering_key)) WITH (replication = 'multi', conflict = '{name}')"
            );
            run_on(&machines.all[0], &[&create]).await;
            records.write(name, old, Some(b"old")).await.unwrap();
            let transaction = records.begin(TransactionOptions::default().with_mixed(true)).await.unwrap();
            for (key, value) in [(old, None), (new, Some(&b"new"[..])), (gone, Some(&b"gone"[..])), (gone, None)] {
                let change = RecordChange::Write { value, context: None };
                records.change_in(&transaction, name, key, change, &options).await.unwrap();
            }
            assert!(transaction.get(name, old, false).await.unwrap().is_none(), "{name}");
            assert_eq!(transaction.get(name, new, false).await.unwrap().unwrap().value(), b"new");
            let inside = transaction.list(name, Listing::new(10).unwrap()).await.unwrap();
            transaction.commit().await.unwrap();
            for page in [inside, records.list(name, &Listing::new(10).unwrap(), &options).await.unwrap()] {
                assert_eq!(Vec::from_iter(page.records.iter().map(|record| record.value())), [b"new"], "{name}");
            }
        }
    });
}

#[test]
fn the_pages_of_a_mixed_key_value_transaction_have_its_writes() {
    with_table_of(plan(1), |Scenario { machines, .. }| async move {
        let create = "CREATE TABLE kv.notes (partition_key TEXT, clustering_key TEXT, value TEXT, \
                      PRIMARY KEY (partition_key, clustering_key)) WITH (replication = 'multi', conflict = 'vector')";
        let fill = "INSERT INTO kv.notes SELECT k, '', 'stored' FROM unnest('{a,c,e,h}'::text[]) k";
        run_on(&machines.all[0], &[create, fill]).await;
        let coordinator = machines.all[0].door(0).expect("it serves").coordinator;
        let (records, options) = (coordinator.records(), RecordOptions::default());
        let transaction = records.begin(TransactionOptions::default().with_mixed(true)).await.unwrap();
        for (keys, value) in [(b"bdfg", Some(&b"own"[..])), (b"adhx", None)] {
            for partition in keys.chunks(1) {
                let (key, change) =
                    (RecordKey { partition, clustering: b"" }, RecordChange::Write { value, context: None });
                records.change_in(&transaction, "notes", key, change, &options).await.unwrap();
            }
        }
        let (mut listed, mut next) = (Vec::new(), Some(Listing::new(1).unwrap()));
        while let Some(listing) = next {
            let page = transaction.list("notes", listing).await.unwrap();
            listed.extend(page.records.iter().map(|record| record.key().partition[0]));
            next = page.next.map(|cursor| Listing::new(1).unwrap().after(&cursor).unwrap());
        }
        assert_eq!(listed, b"bcefg");
    });
}

#[test]
fn not_null_covers_the_writes_of_open_transactions() {
    for plan in plans() {
        with_table_of(plan, |Scenario { machines, .. }| async move {
            let (node, set) = (&machines.all[0], "ALTER TABLE t ALTER v SET NOT NULL");
            let (mut own, insert) = (session(node), format!("{MIXED}; INSERT INTO t VALUES (1, NULL)"));
            run_on(node, &[CREATE]).await;
            for alter in [set, "ALTER TABLE t ADD COLUMN w INT NOT NULL"] {
                ask(&mut own, &insert).await.unwrap();
                assert_eq!(outcome(&mut own, alter).await, "23502");
                ask(&mut own, "ROLLBACK").await.unwrap();
            }

            ask(&mut own, &format!("{insert}; INSERT INTO late VALUES (1)")).await.unwrap();
            run_on(node, &[set]).await;
            assert_eq!(outcome(&mut own, "COMMIT").await, "23502");
            assert_eq!(run_on(node, &["SELECT k FROM t UNION ALL SELECT k FROM late"]).await, "SELECT 0");

            run_on(node, &["ALTER TABLE t ALTER v DROP NOT NULL", "INSERT INTO t VALUES (1, NULL)"]).await;
            run_on(node, &[MIXED, "UPDATE t SET v = 1", set, "COMMIT"]).await;
            assert_eq!(outcome(&mut own, "UPDATE t SET v = NULL").await, "23502");
        });
    }
}

#[test]
fn not_null_needs_every_replica() {
    with_table_of(plan(1), |Scenario { env, machines, .. }| async move {
        let (mut own, away) = (session(&machines.all[0]), &machines.all[2]);
        run_on(&machines.all[0], &[CREATE]).await;
        pass(&env, 5).await;
        cut(&machines, 2, &[0, 1]);
        pass(&env, 15).await;
        run_on(away, &["SET distdb.write_quorum = 1", "SET distdb.read_quorum = 1", "INSERT INTO t VALUES (1, NULL)"])
            .await;
        let alters = ["ALTER TABLE t ADD COLUMN w INT NOT NULL", "ALTER TABLE t ALTER v SET NOT NULL"];
        for alter in alters {
            assert_eq!(outcome(&mut own, alter).await, "57P03");
        }
        ask(&mut own, "ALTER TABLE t ADD COLUMN x INT NOT NULL DEFAULT 7").await.unwrap();
        machines.simulation.mend_all();
        pass(&env, 15).await;
        for alter in alters {
            assert_eq!(outcome(&mut own, alter).await, "23502");
        }
        assert_eq!(outcome(&mut own, "SELECT x FROM t").await, "Int4(7)\nSELECT 1");
    });
}

#[test]
fn a_null_that_is_written_during_the_check_takes_the_constraint_back() {
    for plan in plans() {
        with_table_of(plan, |Scenario { machines, .. }| async move {
            let (mut own, other) = (session(&machines.all[0]), machines.all.last().expect("a node"));
            run_on(&machines.all[0], &[CREATE]).await;
            ask(&mut own, "BEGIN; ALTER TABLE t ALTER v SET NOT NULL").await.unwrap();
            run_on(other, &["INSERT INTO t VALUES (1, NULL)"]).await;
            assert_eq!(outcome(&mut own, "COMMIT").await, "23502");
            let nullable =
                "SELECT is_nullable::text FROM information_schema.columns WHERE table_name = 't' AND column_name = 'v'";
            assert_eq!(run_on(other, &[nullable]).await, "Text(\"YES\")\nSELECT 1");
            assert_eq!(run_on(other, &["SELECT k FROM t"]).await, "Int4(1)\nSELECT 1");
        });
    }
}

#[test]
fn a_mixed_transaction_fails_if_another_session_has_truncated_its_table() {
    for plan in plans() {
        with_table_of(plan, |Scenario { machines, .. }| async move {
            let (node, mut own) = (&machines.all[0], session(&machines.all[0]));
            run_on(node, &[CREATE, "CREATE TABLE r (k INT)"]).await;
            let writes = format!("{MIXED}; INSERT INTO r VALUES (1); INSERT INTO t VALUES (1, 1)");
            ask(&mut own, &format!("{writes}; TRUNCATE t; COMMIT")).await.unwrap();
            for change in ["TRUNCATE t", "DROP TABLE t"] {
                ask(&mut own, &writes).await.unwrap();
                run_on(node, &[change]).await;
                assert_eq!(outcome(&mut own, "COMMIT").await, "40001", "{change}");
            }
            assert_eq!(outcome(&mut own, "SELECT count(*) FROM r").await, "Int8(1)\nSELECT 1");
        });
    }
}

#[test]
fn current_of_does_not_take_a_row_that_has_replaced_that_of_the_cursor() {
    for plan in plans() {
        with_table_of(plan, |Scenario { machines, .. }| async move {
            let (node, mut own) = (&machines.all[0], session(&machines.all[0]));
            run_on(node, &[CREATE, "INSERT INTO t VALUES (1, 1)"]).await;
            let steps = "DECLARE c CURSOR FOR TABLE t; FETCH c; DELETE FROM t; INSERT INTO t VALUES (1, 2)";
            ask(&mut own, &format!("{MIXED}; {steps}; DELETE FROM t WHERE CURRENT OF c; COMMIT")).await.unwrap();
            assert_eq!(outcome(&mut own, "SELECT v FROM t").await, "Int4(2)\nSELECT 1");
        });
    }
}
