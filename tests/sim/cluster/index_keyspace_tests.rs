//! Indexes with their own keyspace.

use super::{
    Adjust, Fault, Plan, Restart, Tables,
    backup_tests::{export_with, restore},
    commit_tests::small,
    cost::{Meter, Shape, with_meter_of},
    run,
    statement_tests::ask,
    tests::found,
    verify,
};
use distdb::{
    base::generate::Random,
    catalog::index_keyspace,
    coordinator::{ExportOptions, PartitionAction, TableName, VerifyScope},
    txn::Broken,
};
use futures_lite::future::zip;
use std::{cell::RefCell, rc::Rc, time::Duration};

const SHAPES: [Shape; 2] = [Shape::Single { cores: 3 }, Shape::Cluster { nodes: 3, cores: 1 }];

/// `t` has indexes that lie on several tablets, with bounds between equal values and between NULLs. `plain` has the same rows.
async fn create_tables(meter: &Meter) {
    meter
        .setup(&[
            "CREATE TABLE plain AS SELECT n AS k, n % 7 AS v, CASE WHEN n % 3 = 0 THEN n END AS u, n AS d FROM generate_series(1, 90) n",
            "CREATE TABLE t (k int PRIMARY KEY, v int, u int UNIQUE WITH (placement = 'global'), d int)",
            "INSERT INTO t SELECT * FROM plain",
            "ALTER TABLE t ADD UNIQUE (d) WITH (placement = 'global') DEFERRABLE",
            "CREATE INDEX t_v ON t (v DESC)",
            "ALTER INDEX t_v SET (placement = 'global')",
        ])
        .await;
    for (index, key) in [("t_v", "5"), ("t_u_key", "30"), ("t_d_key", "20")] {
        split(meter, index, 0, None).await;
        split(meter, index, 0, Some(key)).await;
    }
}

async fn split(meter: &Meter, index: &str, pid: usize, key: Option<&str>) {
    let action = PartitionAction::Split { pid, key: key.map(String::from) };
    meter.door(0, 0).coordinator.partitions().run(&TableName::table(index), action, true).await.unwrap();
}

/// Compares `t` with `plain`, with shortcuts and without, and all entries with their rows.
async fn assert_sound(meter: &Meter, after: &str) {
    let queries = [
        "SELECT k FROM @ WHERE v = 3 ORDER BY k",
        "SELECT sum(d) FROM @ WHERE v IN (0, 3, 6)",
        "SELECT d FROM @ WHERE v <= 5 ORDER BY v DESC, k LIMIT 40",
        "SELECT v FROM @ WHERE v > 1 ORDER BY v LIMIT 40",
        "SELECT count(*) FROM @ WHERE u IS NULL",
        "SELECT v FROM @ WHERE u = 30",
        "SELECT k FROM @ WHERE d BETWEEN 18 AND 22 ORDER BY d",
        "SELECT sum(b.d) FROM @ a JOIN @ b ON b.v = a.v WHERE a.k = 3",
    ];
    let mut session = meter.session(0, 0);
    for query in queries {
        let expected = ask(&mut session, &query.replace('@', "plain")).await.unwrap();
        for shortcuts in ["off", "on"] {
            ask(&mut session, &format!("SET distdb.shortcuts = {shortcuts}")).await.unwrap();
            assert_eq!(ask(&mut session, &query.replace('@', "t")).await.unwrap(), expected, "{query} after {after}");
        }
    }
    let (findings, _) = verify::run(meter.door(0, 0), VerifyScope::default()).await.unwrap();
    assert_eq!(Vec::from_iter(findings.into_iter().map(|finding| finding.message)), [""; 0], "after {after}");
}

async fn count_partitions(meter: &Meter, index: &str) -> usize {
    meter.door(0, 0).coordinator.partitions().list(&TableName::table(index)).await.unwrap().1.len()
}

#[test]
fn split_indexes_follow_writes_and_schema_changes() {
    for shape in SHAPES {
        with_meter_of(small(1), shape, |meter| async move {
            let catalog = || meter.door(0, 0).coordinator.shard().catalog();
            let (keyspaces, mut session) = (catalog().keyspaces().count(), meter.session(0, 0));
            create_tables(&meter).await;
            assert_sound(&meter, "the splits").await;
            let writes = "UPDATE @ SET v = 6 - v WHERE v >= 3; UPDATE @ SET d = d + 1; DELETE FROM @ WHERE u = 33; \
                          UPDATE @ SET v = 6, u = 1 WHERE k = 1; INSERT INTO @ VALUES (0, 3, 2, 0)";
            let writes = format!("{}; {}", writes.replace('@', "t"), writes.replace('@', "plain"));
            let changes = [
                writes.as_str(),
                "TRUNCATE t; INSERT INTO t SELECT * FROM plain",
                "REINDEX TABLE CONCURRENTLY t",
                "ALTER TABLE t SET (replication_factor = 1)",
            ];
            for change in changes {
                ask(&mut session, change).await.unwrap();
                assert_sound(&meter, change).await;
                assert_eq!(count_partitions(&meter, "t_v").await, 3, "{change}");
            }
            for duplicate in ["(100, 0, 90, 100)", "(100, 0, NULL, 20)"] {
                let refused = ask(&mut session, &format!("INSERT INTO t VALUES {duplicate}")).await;
                assert_eq!(refused.unwrap_err().state().as_str(), "23505");
            }
            let rewrite = "ALTER TABLE t ALTER d TYPE bigint; ALTER TABLE plain ALTER d TYPE bigint";
            meter.setup(&[rewrite, "ALTER INDEX t_v RESET (placement)"]).await;
            assert_sound(&meter, rewrite).await;
            assert!(index_keyspace::is_marked(&catalog()));
            meter.setup(&["ALTER TABLE t DROP u", "DROP TABLE t"]).await;
            assert_eq!((catalog().keyspaces().count(), index_keyspace::is_marked(&catalog())), (keyspaces, false));
        });
    }
}

#[test]
fn an_expression_that_fails_in_the_sample_names_its_row() {
    with_meter_of(small(1), SHAPES[0], |meter| async move {
        meter
            .setup(&["CREATE TABLE z (k int PRIMARY KEY, v int)", "INSERT INTO z SELECT generate_series(1, 64), 0"])
            .await;
        let mut session = meter.session(0, 0);
        let create = "CREATE INDEX CONCURRENTLY inverse ON z ((1 / v)) WITH (placement = 'global')";
        let error = ask(&mut session, create).await.unwrap_err();
        assert!(error.hint().is_some_and(|hint| hint.starts_with("The index entry of the row (k)=(")), "{error:?}");
        // A later failure would have left an invalid index.
        assert_eq!(ask(&mut session, "DROP INDEX inverse").await.unwrap_err().state().as_str(), "42704");
    });
}

#[test]
fn the_general_plan_asks_only_the_partitions_that_it_needs() {
    with_meter_of(small(1), SHAPES[0], |meter| async move {
        create_tables(&meter).await;
        let mut session = meter.session(0, 0);
        for (placement, fragments) in [("global", 1), ("local", 3)] {
            meter.setup(&[&format!("ALTER INDEX t_v SET (placement = '{placement}')")]).await;
            for query in ["SELECT count(*) FROM t WHERE v = 1", "SELECT k FROM t ORDER BY v DESC LIMIT 3"] {
                let plan = ask(&mut session, &format!("EXPLAIN ANALYZE {query}")).await.unwrap();
                assert!(plan.contains("t_v") && plan.contains(&format!("Fragments: {fragments}")), "{plan}");
            }
        }
    });
}

#[test]
fn an_update_through_an_index_calls_only_the_tablets_that_it_writes_to() {
    with_meter_of(small(1), Shape::Single { cores: 16 }, |meter| async move {
        meter.setup(&["CREATE TABLE plain AS SELECT n AS k, n AS d FROM generate_series(1, 500) n"]).await;
        let update = |number| format!("UPDATE plain SET d = 0 WHERE k = {number}");
        meter.setup(&["CREATE INDEX plain_k ON plain (k)"]).await;
        let local = meter.statements(&mut meter.session(0, 0), 20, update).await.hops();
        meter.setup(&["ALTER INDEX plain_k SET (placement = 'global')"]).await;
        let global = meter.statements(&mut meter.session(0, 0), 20, update).await.hops();
        assert!(local >= 15.0 && global <= 6.0, "{local} and {global} hops");
    });
}

#[test]
fn an_update_through_an_index_holds_no_entry_while_it_waits_for_the_row() {
    with_meter_of(small(1), SHAPES[0], |meter| async move {
        create_tables(&meter).await;
        meter.setup(&["ALTER TABLE t DROP d"]).await;
        let (mut holder, mut other) = (meter.session(0, 0), meter.session(0, 1));
        let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
        for k in 1..7 {
            ask(&mut holder, &format!("{begin}; SELECT k FROM t WHERE k = {k} FOR UPDATE")).await.unwrap();
            let by_key = async {
                meter.scenario.env.sleep(Duration::from_millis(100)).await;
                ask(&mut holder, &format!("UPDATE t SET v = 10 WHERE k = {k}; COMMIT")).await
            };
            let by_index = format!("{begin}; UPDATE t SET v = 20 WHERE v = {k}; COMMIT");
            let (first, second) = zip(by_key, ask(&mut other, &by_index)).await;
            first.and(second).unwrap();
        }
        assert!(ask(&mut holder, "SELECT count(*) FROM t WHERE v = 10").await.unwrap().starts_with("Int8(6)"));
    });
}

#[test]
fn neither_does_a_change_through_a_unique_or_hash_index_in_the_partitions_of_its_table() {
    with_meter_of(small(1), SHAPES[0], |meter| async move {
        let (table, index) =
            ("CREATE TABLE t (k int PRIMARY KEY, u int UNIQUE, h int)", "CREATE INDEX ON t USING hash (h)");
        meter.setup(&[table, index, "INSERT INTO t SELECT n, -n, -n FROM generate_series(1, 300) n"]).await;
        let (mut holder, mut other) = (meter.session(0, 0), meter.session(0, 1));
        let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
        let changes = ["UPDATE t SET u = NULL WHERE u", "UPDATE t SET h = NULL WHERE h", "DELETE FROM t WHERE u"];
        for (k, change) in (1..=12).zip(changes.iter().cycle()) {
            ask(&mut holder, &format!("{begin}; SELECT k FROM t WHERE k = {k} FOR UPDATE")).await.unwrap();
            let by_key = async {
                meter.scenario.env.sleep(Duration::from_millis(100)).await;
                ask(&mut holder, &format!("UPDATE t SET u = k, h = k WHERE k = {k}; COMMIT")).await
            };
            let (first, second) = zip(by_key, ask(&mut other, &format!("{begin}; {change} = -{k}; COMMIT"))).await;
            first.and(second).unwrap();
        }
        assert!(
            ask(&mut holder, "SELECT count(*) FROM t WHERE u = k AND h = k").await.unwrap().starts_with("Int8(12)")
        );
    });
}

#[test]
fn snapshots_and_serializable_reads_cover_the_partitions_of_an_index() {
    for shape in SHAPES {
        with_meter_of(small(1), shape, |meter| async move {
            create_tables(&meter).await;
            let (mut reader, mut writer) = (meter.session(0, 0), meter.session(0, 0));
            // Only the second row is a phantom.
            for (v, expected) in [(6, None), (1, Some("40001".to_owned()))] {
                let read = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM t WHERE v = 1";
                ask(&mut reader, read).await.unwrap();
                ask(&mut writer, &format!("INSERT INTO t VALUES (100 + {v}, {v})")).await.unwrap();
                ask(&mut reader, "INSERT INTO plain VALUES (0)").await.unwrap();
                assert_eq!(ask(&mut reader, "COMMIT").await.err().map(|error| error.state().to_string()), expected);
            }
            let query = "SELECT d FROM t WHERE v <= 2 ORDER BY v DESC, k LIMIT 30";
            let before = ask(&mut reader, &format!("BEGIN READ ONLY; {query}")).await.unwrap();
            split(&meter, "t_v", 2, Some("1")).await;
            ask(&mut writer, "DELETE FROM t").await.unwrap();
            assert_eq!(ask(&mut reader, query).await.unwrap(), before);
        });
    }
}

#[test]
fn a_closed_read_finds_rows_that_are_not_in_the_tablet_of_their_entries() {
    with_meter_of(small(1), SHAPES[1], |meter| async move {
        let create = "CREATE TABLE t (k int PRIMARY KEY, u int UNIQUE, v int) WITH (partitioning = 'auto')";
        meter.setup(&[create, "INSERT INTO t SELECT n, n, n FROM generate_series(1, 500) n"]).await;
        split(&meter, "t_u_key", 0, Some("50")).await;
        for node in 0..3 {
            let mut session = meter.session(node, 0);
            ask(&mut session, "SET distdb.read_from = closed").await.unwrap();
            let sum = ask(&mut session, "SELECT sum(v) FROM t WHERE u IN (70, 71)").await.unwrap();
            assert!(sum.starts_with("Int8(141)"), "{sum}");
        }
    });
}

#[test]
fn a_table_with_such_an_index_cannot_become_a_namespace() {
    with_meter_of(small(1), SHAPES[0], |meter| async move {
        let index = "CREATE INDEX t_f ON t (distdb_field(value, 'f')) WITH (placement = 'global')";
        meter.setup(&["CREATE TABLE t (LIKE kv.records INCLUDING ALL)", index]).await;
        let refused = ask(&mut meter.session(0, 0), "ALTER TABLE t SET SCHEMA kv").await;
        assert_eq!(refused.unwrap_err().state().as_str(), "0A000");
        meter.setup(&["DROP INDEX t_f", "ALTER TABLE t SET SCHEMA kv"]).await;
    });
}

#[test]
fn a_backup_keeps_the_partitions_of_indexes() {
    let saved = Rc::new(RefCell::new(None));
    let slot = saved.clone();
    with_meter_of(small(1), SHAPES[1], |meter| async move {
        create_tables(&meter).await;
        slot.replace(Some(export_with(meter.door(0, 0), ExportOptions::default()).await.unwrap()));
    });
    with_meter_of(small(2), Shape::Cluster { nodes: 2, cores: 1 }, |meter| async move {
        meter.setup(&["DROP TABLE late"]).await;
        restore(meter.scenario.client(1), saved.take().unwrap()).await;
        assert_sound(&meter, "the restore").await;
        assert_eq!(count_partitions(&meter, "t_v").await, 3);
    });
}

fn labels(seed: u64) -> Plan {
    Plan { clients: 0, global_indexes: true, repartitions: true, faults: 4, errands: Vec::new(), ..small(seed) }
}

#[test]
fn indexes_agree_with_their_table_under_faults_and_while_a_node_grows() {
    let restarts = Restart::draw(&mut Random::new(1, 11), 2);
    for plan in [labels(1), Plan { restarts, cores: 2, tables: Tables::Range, faults: 2, ..labels(2) }] {
        let outcome = run(&plan);
        assert!(outcome.violations.is_empty(), "{}\n{:#?}", outcome.trace.join("\n"), outcome.violations);
        for what in ["partitions split", "index placements set", "indexes compared", "labels written"] {
            assert!(outcome.counts.get(what).is_some_and(|count| *count > 0), "{what}: {:#?}", outcome.counts);
        }
    }
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn an_entry_that_is_written_to_a_leaving_partition_is_caught() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::WritesAnywhere);
    found(|seed| Plan { adjust, kinds: &[Fault::DiskSlow], ..labels(seed) }, &["by index and by table", "labels_"]);
}
