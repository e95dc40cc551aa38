//! Garbage collection, VACUUM and memory tables in a simulated cluster.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_table, with_table_of},
    *,
};
use distdb::{coordinator::Session, error::Result, storage::lsm};

const SUM: &str = "SELECT sum(n) FROM hot";
const MINUTE: Duration = Duration::from_secs(60);
/// Enough for the horizon to reach every tree.
const SETTLED: Duration = Duration::from_secs(10);

/// A session on the first machine, which has made a table of 100 rows.
async fn with_hot_rows(Scenario { env, machines, .. }: &Scenario) -> Session {
    env.sleep(BALANCED).await;
    let mut writer = session(&machines.all[0]);
    let table = "CREATE TABLE hot (k INT PRIMARY KEY, n INT); INSERT INTO hot SELECT generate_series(1, 100), 0";
    ask(&mut writer, table).await.unwrap();
    writer
}

async fn update(writer: &mut Session, times: usize) {
    for _ in 0..times {
        assert_eq!(ask(writer, "UPDATE hot SET n = n + 1").await.unwrap(), "UPDATE 100");
    }
}

fn statistics(machine: &Machine) -> lsm::Statistics {
    shard(machine).tablets().tree_statistics()
}

/// Versions in the SSTables of each machine after a VACUUM.
async fn versions_after_vacuum(writer: &mut Session, machines: &[Machine]) -> Vec<u64> {
    assert_eq!(ask(writer, "VACUUM hot").await.unwrap(), "VACUUM");
    let of_system = |machine: &Machine| {
        let system = shard(machine).tablets().raft()?.replica(distdb::catalog::CLUSTER_SYSTEM_TABLET)?;
        Some(system.lsm()?.statistics().entries)
    };
    machines.iter().map(|machine| statistics(machine).entries - of_system(machine).unwrap()).collect()
}

/// What a transaction on the third machine reads after a minute in which its rows were updated and compacted.
async fn old_reader(scenario: &Scenario, ignores_reader: bool) -> Result<String> {
    let Scenario { env, machines, .. } = scenario;
    let (writer, reader) = (&mut with_hot_rows(scenario).await, &mut session(&machines.all[2]));
    assert_eq!(ask(reader, &format!("BEGIN; {SUM}")).await?, "Int8(0)\nSELECT 1");
    update(writer, 3).await;
    env.sleep(MINUTE).await;
    for machine in machines.all[..2].iter().filter(|_| ignores_reader) {
        let sequencer = shard(machine).sequencer().shared().clone();
        sequencer.advance_horizon(sequencer.oldest_snapshot());
    }
    let kept = versions_after_vacuum(writer, &machines.all).await;
    let read = ask(reader, SUM).await?;
    assert_eq!(kept, [400; 3]);
    ask(reader, "COMMIT").await?;
    assert_eq!(versions_after_vacuum(writer, &machines.all).await, [100; 3]);
    Ok(read)
}

#[test]
fn versions_stay_exactly_as_long_as_a_snapshot_of_any_node_needs_them() {
    with_table(|scenario| async move { assert_eq!(old_reader(&scenario, false).await.unwrap(), "Int8(0)\nSELECT 1") });
}

#[test]
fn a_horizon_that_ignores_another_node_is_caught() {
    with_table(|scenario| async move {
        assert_eq!(old_reader(&scenario, true).await.unwrap_err().state(), SqlState::SNAPSHOT_TOO_OLD);
    });
}

#[test]
fn a_silent_node_stops_holding_the_horizon_and_its_readers_are_refused() {
    with_table(|scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let (others, silent) = (&machines.all[..2], &machines.all[2]);
        let (writer, reader) = (&mut with_hot_rows(&scenario).await, &mut session(silent));
        ask(reader, &format!("BEGIN; {SUM}")).await.unwrap();
        let cut = |other: &Machine| {
            machines.simulation.cut(silent.address, other.address);
            machines.simulation.cut(other.address, silent.address);
        };
        update(writer, 1).await;
        env.sleep(SETTLED).await;
        // The second node relays its reports.
        cut(&others[0]);
        env.sleep(MINUTE).await;
        assert_eq!(versions_after_vacuum(writer, others).await, [200; 2]);
        cut(&others[1]);
        env.sleep(SETTLED).await;
        assert_eq!(versions_after_vacuum(writer, others).await, [200; 2]);
        env.sleep(MINUTE / 2).await;
        assert_eq!(versions_after_vacuum(writer, others).await, [100; 2]);
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(3)).await;
        assert_eq!(ask(reader, SUM).await.unwrap_err().state(), SqlState::SNAPSHOT_TOO_OLD);
        ask(reader, "ROLLBACK; INSERT INTO hot VALUES (0, 1)").await.unwrap();
        assert_eq!(ask(reader, SUM).await.unwrap(), "Int8(101)\nSELECT 1");
    });
}

#[test]
fn an_idle_cluster_removes_old_versions_by_itself() {
    with_table(|scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let writer = &mut with_hot_rows(&scenario).await;
        update(writer, 60).await;
        let versions = || machines.all.iter().map(|machine| statistics(machine).entries).collect::<Vec<_>>();
        assert!(versions().iter().all(|versions| *versions > 1000), "{:?}", versions());
        env.sleep(MINUTE).await;
        assert!(versions().iter().all(|versions| *versions < 300), "{:?}", versions());
    });
}

#[test]
fn a_schema_change_may_stay_open_while_the_horizon_moves() {
    with_table(|scenario| async move {
        let (writer, other) = (&mut with_hot_rows(&scenario).await, &mut session(&scenario.machines.all[1]));
        ask(other, "BEGIN; CREATE TABLE slow (k INT)").await.unwrap();
        update(writer, 1).await;
        scenario.env.sleep(SETTLED).await;
        assert_eq!(ask(other, "COMMIT").await.unwrap(), "COMMIT");
    });
}

#[test]
fn garbage_collection_keeps_the_spilled_rows_of_an_open_schema_change() {
    let limits = Limits { buffer_bytes: Some(256), ..Limits::default() };
    with_table_of(Plan { limits, ..plan(1) }, |scenario| async move {
        let (writer, other) = (&mut with_hot_rows(&scenario).await, &mut session(&scenario.machines.all[1]));
        let create = "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE TABLE slow AS SELECT generate_series(1, 500) AS k";
        ask(other, create).await.unwrap();
        ask(writer, "CREATE TABLE later AS SELECT 1 AS k").await.unwrap();
        for next in ["SELECT 1", "SELECT 1", "COMMIT", "SELECT 1"] {
            scenario.env.sleep(SETTLED).await;
            ask(writer, "VACUUM").await.unwrap();
            ask(other, next).await.unwrap();
            assert_eq!(ask(other, "SELECT count(*) FROM slow").await.unwrap(), "Int8(500)\nSELECT 1");
        }
    });
}

#[test]
fn a_memory_table_is_bounded_and_is_read_without_the_disk_after_a_restart() {
    let adjust: Adjust = |options| {
        let small = lsm::Options { cache_bytes: 0, resident_bytes_max: 200 << 10, ..lsm::Options::new("", 8 << 20) };
        options.lsm.shared = small.with_shared_memory().shared;
        options.replication.iter_mut().for_each(|replication| replication.lsm.shared = options.lsm.shared.clone());
    };
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        let writer = &mut with_hot_rows(&scenario).await;
        ask(writer, "CREATE TABLE fast (k INT PRIMARY KEY, v TEXT) WITH (engine = 'memory')").await.unwrap();
        ask(writer, "INSERT INTO hot SELECT generate_series(101, 1500), 0").await.unwrap();
        let insert = |from: u32| {
            format!("INSERT INTO fast SELECT g, repeat('x', 1000) FROM generate_series({from}, {from} + 9) g")
        };
        let mut rows = 0;
        let refusal = loop {
            match ask(writer, &insert(rows)).await {
                Ok(_) => rows += 10,
                Err(error) => break error,
            }
            assert!(rows < 400, "nothing is refused");
        };
        assert!(refusal.state() == SqlState::OUT_OF_MEMORY && refusal.hint().is_some() && rows > 100, "{refusal:?}");
        ask(writer, "DELETE FROM fast WHERE k >= 50").await.unwrap();
        ask(writer, "VACUUM").await.unwrap();
        ask(writer, &insert(50)).await.unwrap();
        ask(writer, "VACUUM FULL fast").await.unwrap();
        machines.all.iter().for_each(|machine| machines.stop(machine, true));
        machines.all.iter().for_each(|machine| machines.start(machine).unwrap());
        env.sleep(BALANCED).await;
        let reader = &mut session(&machines.all[1]);
        // The system tablet is read all the time.
        let read_bytes = || {
            let replicas = machines.all.iter().flat_map(|machine| shard(machine).tablets().raft().unwrap().all());
            let of_users = replicas.filter(|replica| replica.tablet != distdb::catalog::CLUSTER_SYSTEM_TABLET);
            of_users.map(|replica| replica.lsm().unwrap().statistics().disk_bytes_read).sum::<u64>()
        };
        // Reads each tablet's ownership row, which is kept in memory from then on.
        ask(reader, SUM).await.unwrap();
        let before = read_bytes();
        assert_eq!(ask(reader, "SELECT count(v) FROM fast").await.unwrap(), "Int8(60)\nSELECT 1");
        assert_eq!(ask(reader, "SELECT length(v) FROM fast WHERE k = 7").await.unwrap(), "Int4(1000)\nSELECT 1");
        assert_eq!(read_bytes(), before);
        ask(reader, SUM).await.unwrap();
        assert!(read_bytes() > before, "without a cache, an ordinary table is read from the disk");
        assert!(machines.all.iter().all(|machine| (60_000..120_000).contains(&statistics(machine).resident_bytes)));
    });
}
