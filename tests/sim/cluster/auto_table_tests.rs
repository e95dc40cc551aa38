//! The schema changes of tables with `partitioning = 'auto'`: where they put rows, and what they leave behind.

use super::{
    job_tests::keyspace,
    statement_tests::{ask, session, shard},
    tests::{plan, with_table_of},
    *,
};
use distdb::cluster::{Change, Settings};
use futures_lite::future::zip;

const AUTO: &str = "WITH (partitioning = 'auto')";

fn small() -> Plan {
    Plan { settings: Settings { tablets_per_core: 1, ..Settings::default() }, ..plan(1) }
}

async fn answer(scenario: &Scenario, sql: &str) -> String {
    ask(&mut session(&scenario.machines.all[0]), sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
}

/// The number of tablets of each `auto` keyspace, oldest first.
fn widths(scenario: &Scenario) -> Vec<usize> {
    let catalog = shard(&scenario.machines.all[0]).catalog();
    catalog.keyspaces().filter(|it| it.is_auto()).map(|it| it.tablets().len()).collect()
}

#[test]
fn small_tables_share_a_tablet_and_a_new_key_spreads_a_large_one() {
    with_table_of(small(), |scenario| async move {
        let (scenario, first) = (&scenario, shard(&scenario.machines.all[0]));
        for name in ["a", "b", "c"] {
            answer(scenario, &format!("CREATE TABLE {name} (k INT PRIMARY KEY, u INT UNIQUE) {AUTO}")).await;
        }
        let (catalog, home) = (first.catalog(), keyspace(scenario, "a").only_tablet());
        assert_eq!(Vec::from_iter(catalog.keyspaces().filter(|it| it.is_auto()).map(|it| it.only_tablet())), [home; 6]);
        answer(scenario, &format!("DROP TABLE a, b, c; CREATE TABLE t (k INT, u INT) {AUTO}")).await;
        let tiny = Change::Set { name: "auto_split_bytes".into(), value: Some(1024) };
        first.control().change_topology(tiny).await.unwrap();
        answer(scenario, "INSERT INTO t SELECT g, -g FROM generate_series(1, 1500) g").await;
        answer(scenario, "ALTER TABLE t ADD PRIMARY KEY (k), ADD UNIQUE (u)").await;
        assert_eq!(widths(scenario), [3, 3]);
        for (condition, asked) in
            [("true", "3"), ("k < 100", "1"), ("k > 750", "2"), ("k < (SELECT max(k) FROM late)", "at most 3")]
        {
            let shown = answer(scenario, &format!("EXPLAIN SELECT * FROM t WHERE {condition}")).await;
            assert!(shown.contains(&format!("Tablets Asked: {asked} of 3")), "{condition}: {shown}");
        }
        answer(scenario, "ALTER TABLE t ALTER k TYPE text").await;
        assert_eq!(widths(scenario), [3, 3]);
        answer(scenario, "ALTER TABLE t DROP CONSTRAINT t_pkey").await;
        assert_eq!(widths(scenario), [3]);
        assert!(answer(scenario, "SELECT k FROM t WHERE u = -1234").await.contains("1234"));
    });
}

#[test]
fn a_concurrent_build_samples_its_bounds_and_still_waits_for_earlier_writers() {
    with_table_of(small(), |scenario| async move {
        let (scenario, mut writer) = (&scenario, session(&scenario.machines.all[1]));
        scenario.env.sleep(Duration::from_secs(10)).await;
        let tiny = Change::Set { name: "auto_split_bytes".into(), value: Some(1024) };
        shard(&scenario.machines.all[0]).control().change_topology(tiny).await.unwrap();
        answer(scenario, "CREATE TABLE t AS SELECT generate_series(1, 600) AS k").await;
        ask(&mut writer, "BEGIN; INSERT INTO t VALUES (700)").await.unwrap();
        let writing = async {
            scenario.env.sleep(Duration::from_secs(3)).await;
            answer(scenario, "INSERT INTO t VALUES (701)").await;
            assert_eq!(widths(scenario), [0; 0]);
            // The waiting build holds up no job of another table.
            answer(scenario, "CREATE TABLE other (k int PRIMARY KEY)").await;
            let mut third = session(&scenario.machines.all[0]);
            ask(&mut third, "SET statement_timeout = '60s'").await.unwrap();
            ask(&mut third, "ALTER TABLE other SET (replication = 'leader')").await.unwrap();
            ask(&mut writer, "COMMIT").await.unwrap();
        };
        zip(answer(scenario, "CREATE INDEX CONCURRENTLY ON t ((k + 1)) WITH (placement = 'global')"), writing).await;
        assert_eq!(widths(scenario), [3]);
        let last = answer(scenario, "SET enable_seqscan = off; SELECT count(*) FROM t WHERE k + 1 > 600").await;
        assert_eq!(last, "Int8(3)\nSELECT 1");
    });
}

#[test]
fn a_writer_notices_no_change_of_partitioning() {
    with_table_of(small(), |scenario| async move {
        let (scenario, is_done) = (&scenario, std::cell::Cell::new(false));
        answer(scenario, "CREATE TABLE t (k INT PRIMARY KEY, u INT UNIQUE)").await;
        scenario.env.sleep(Duration::from_secs(10)).await;
        let altering = async {
            for options in ["'auto'", "'range', bounds = '{9}'", "'hash'", "'auto'"] {
                answer(scenario, &format!("ALTER TABLE t SET (partitioning = {options})")).await;
            }
            is_done.set(true);
        };
        let writing = async {
            let (mut writer, mut count) = (session(&scenario.machines.all[1]), 0);
            while !is_done.get() {
                count += 1;
                let (insert, update) = (
                    format!("INSERT INTO t VALUES ({count}, -{count})"),
                    format!("UPDATE t SET u = k WHERE u = -{count}"),
                );
                for sql in ["BEGIN ISOLATION LEVEL READ COMMITTED", insert.as_str(), update.as_str(), "COMMIT"] {
                    ask(&mut writer, sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
                    scenario.env.sleep(Duration::from_millis(5)).await;
                }
            }
            count
        };
        let ((), count) = zip(altering, writing).await;
        for sql in ["SELECT k FROM t WHERE u + 0 = k", "SELECT u FROM t ORDER BY u LIMIT 100000"] {
            assert_eq!(answer(scenario, sql).await.lines().count(), count + 1, "{sql}");
        }
        assert_eq!(widths(scenario), [1, 1]);
    });
}
