//! Which readers keep old versions, and how VACUUM FULL erases dropped columns.

use super::{
    history_tests::set_retention,
    job_tests::{settle, small, split, sql},
    machines::Door,
    statement_tests::{ask, session, shard},
    tests::with_machines_of,
    *,
};
use distdb::{
    base::system_time::show,
    coordinator::{Export, ExportOptions, Session, Startup, VerifyScope},
    env::sim::Faults,
    node::client::run_script,
    txn::Broken,
};
use futures_lite::future::zip;

const SECOND: Duration = Duration::from_secs(1);
const JOBS: &str = "CREATE TABLE job (id INT PRIMARY KEY) PARTITION BY RANGE (id)";
const FILL: &str = "INSERT INTO job SELECT generate_series(1, 300)";
const COUNT: &str = "SELECT count(*) FROM job";
const ALL: &str = "Int8(300)\nSELECT 1";
/// The bytes that 60 documents take at least, and that no machine has without them.
const DOCUMENT_BYTES: u64 = 50_000;

/// Runs a test on a single node with two cores, or on a cluster.
fn with_nodes(nodes: u32, adjust: Adjust, test: impl AsyncFnOnce(&Scenario) + 'static) {
    let cores = if nodes == 1 { 2 } else { 1 };
    let plan = Plan { nodes, cores, adjust, by_address: nodes == 1, restarts: Vec::new(), ..small(1) };
    with_machines_of(plan, move |scenario| async move {
        if let [single] = &scenario.machines.all[..] {
            single.is_single.set(true);
            single.configure.set(|config| config.replication_factor = 1);
        }
        scenario.begin_with_table().await;
        scenario.env.sleep(10 * SECOND).await;
        test(&scenario).await;
    });
}

/// A session on the last machine, which has run these statements.
async fn reader(scenario: &Scenario, database: &str, statements: &[&str]) -> Session {
    let startup = Startup { user: "distdb".into(), database: database.into(), ..Startup::default() };
    let door = scenario.machines.all.last().unwrap().door(0).unwrap();
    let mut session = door.coordinator.open_session(startup).unwrap();
    for statement in statements {
        ask(&mut session, statement).await.unwrap();
    }
    session
}

/// A long report in another database, whose rows are deleted after its snapshot.
async fn report(scenario: &Scenario) -> Session {
    let report = reader(scenario, "postgres", &[JOBS, FILL, "BEGIN ISOLATION LEVEL REPEATABLE READ", COUNT]).await;
    reader(scenario, "postgres", &["DELETE FROM job", "VACUUM job"]).await;
    scenario.env.sleep(SECOND).await;
    report
}

/// The tombstones in the first machine's SSTables after a VACUUM, in whole tables of jobs.
async fn kept(scenario: &Scenario) -> u64 {
    sql(scenario, "VACUUM").await;
    let doors = scenario.machines.all[0].doors();
    doors.map(|door| door.coordinator.shard().tablets().tree_statistics().tombstones).sum::<u64>() / 300
}

async fn churn(scenario: &Scenario) -> u64 {
    sql(scenario, FILL).await;
    sql(scenario, "DELETE FROM job").await;
    kept(scenario).await
}

/// Whether each machine's SSTables are large enough for the documents.
fn has_documents(scenario: &Scenario) -> Vec<bool> {
    let levels = |door: Door| door.coordinator.shard().tablets().tree_statistics().levels;
    let bytes = |machine: &Machine| machine.doors().flat_map(levels).map(|(_, bytes)| bytes).sum::<u64>();
    scenario.machines.all.iter().map(|machine| bytes(machine) > DOCUMENT_BYTES).collect()
}

/// The first document is long enough to be stored apart from its row.
async fn create_documents(scenario: &Scenario) {
    let noise =
        "SELECT string_agg(md5(g || '.' || i), '') FROM generate_series(1, CASE g WHEN 1 THEN 3200 ELSE 60 END) i";
    sql(scenario, "CREATE TABLE doc (id INT PRIMARY KEY, body TEXT, n INT) PARTITION BY RANGE (id)").await;
    sql(scenario, &format!("INSERT INTO doc SELECT g, ({noise}), 0 FROM generate_series(1, 60) g")).await;
    sql(scenario, "VACUUM").await;
    assert!(!has_documents(scenario).contains(&false));
}

async fn assert_erased(scenario: &Scenario) {
    sql(scenario, "VACUUM FULL").await;
    assert!(!has_documents(scenario).contains(&true), "{:?}", has_documents(scenario));
    let (findings, _) = verify::run(scenario.machines.all[0].door(0).unwrap(), VerifyScope::default()).await.unwrap();
    assert!(findings.is_empty());
}

#[test]
fn read_committed_keeps_versions_only_for_its_cursors() {
    for nodes in [1, 3] {
        with_nodes(
            nodes,
            |_| {},
            async |scenario| {
                let idle = &mut reader(scenario, "distdb", &[JOBS, "BEGIN ISOLATION LEVEL READ COMMITTED"]).await;
                for statement in [COUNT, "INSERT INTO late VALUES (1)", "SELECT k FROM late FOR UPDATE"] {
                    ask(idle, statement).await.unwrap();
                    assert_eq!(churn(scenario).await, 0, "{statement}");
                }
                sql(scenario, FILL).await;
                ask(idle, "DECLARE c CURSOR FOR SELECT id FROM job").await.unwrap();
                sql(scenario, "DELETE FROM job").await;
                assert_eq!(kept(scenario).await, 1);
                assert_eq!(ask(idle, "MOVE ALL IN c").await.unwrap(), "MOVE 300");
                ask(idle, "CLOSE c; SAVEPOINT s; SELECT 1 / count(*) FROM job").await.unwrap_err();
                assert_eq!(churn(scenario).await, 0);
                ask(idle, "ROLLBACK TO s; COMMIT").await.unwrap();
                assert_eq!(sql(scenario, "SELECT k FROM late").await, "Int4(1)\nSELECT 1");
            },
        );
    }
}

#[test]
fn a_reader_holds_back_only_its_own_database() {
    for nodes in [1, 3] {
        with_nodes(
            nodes,
            |_| {},
            async |scenario| {
                let report = &mut report(scenario).await;
                sql(scenario, JOBS).await;
                assert_eq!(churn(scenario).await, 1);
                create_documents(scenario).await;
                sql(scenario, "DROP TABLE doc").await;
                scenario.env.sleep(20 * SECOND).await;
                assert!(!has_documents(scenario).contains(&true));
                assert_eq!(ask(report, COUNT).await.unwrap(), ALL);
                let conflict = ask(report, "DELETE FROM job WHERE id = 7").await.unwrap_err();
                assert_eq!(conflict.state(), SqlState::SERIALIZATION_FAILURE);
            },
        );
    }
}

#[test]
fn control_a_forgotten_reader_of_another_node_is_refused() {
    let adjust: Adjust = |options| options.transactions.broken = Some(Broken::ForgetsDatabaseReaders);
    with_nodes(3, adjust, async |scenario| {
        let report = &mut report(scenario).await;
        assert_eq!(kept(scenario).await, 0);
        assert_eq!(ask(report, COUNT).await.unwrap_err().state(), SqlState::SNAPSHOT_TOO_OLD);
    });
}

#[test]
fn backups_history_and_silent_members_hold_back_all_databases() {
    with_nodes(
        3,
        |_| {},
        async |scenario| {
            let Scenario { env, machines, .. } = scenario;
            let report = &mut report(scenario).await;
            sql(scenario, JOBS).await;
            let backup = Export::begin_with(&shard(&machines.all[1]), ExportOptions::default()).await.unwrap();
            env.sleep(SECOND).await;
            assert_eq!(churn(scenario).await, 2);
            drop(backup);
            assert_eq!(kept(scenario).await, 1);

            machines.stop(&machines.all[1], true);
            churn(scenario).await;
            env.sleep(40 * SECOND).await;
            assert_eq!(kept(scenario).await, 2);
            machines.start(&machines.all[1]).unwrap();
            env.sleep(15 * SECOND).await;
            assert_eq!(kept(scenario).await, 1);

            sql(scenario, FILL).await;
            split(scenario, "job", 150).await;
            sql(scenario, "DELETE FROM job").await;
            kept(scenario).await;
            settle(scenario).await;
            assert_eq!(sql(scenario, COUNT).await, "Int8(0)\nSELECT 1");

            sql(scenario, FILL).await;
            set_retention(scenario, 3600).await;
            let then = show(machines.all[0].door(0).unwrap().env.wall_micros());
            env.sleep(3 * SECOND).await;
            sql(scenario, "DELETE FROM job").await;
            // The table has two tablets now, so its replicas learn the outcome later.
            env.sleep(3 * SECOND).await;
            sql(scenario, "VACUUM").await;
            assert_eq!(sql(scenario, &format!("{COUNT} AS OF SYSTEM TIME '{then}'")).await, ALL);
            assert_eq!(ask(report, COUNT).await.unwrap(), ALL);
        },
    );
}

#[test]
fn vacuum_full_erases_what_no_cursor_and_no_history_reads() {
    for nodes in [1, 3] {
        with_nodes(
            nodes,
            |_| {},
            async |scenario| {
                create_documents(scenario).await;
                let writer = &mut session(&scenario.machines.all[0]);
                ask(writer, "ALTER TABLE doc DROP COLUMN body; VACUUM FULL doc; SELECT 1 / 0").await.unwrap_err();
                let trigger = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''fired''; END'; \
                CREATE TRIGGER refuse BEFORE UPDATE ON doc FOR EACH ROW EXECUTE FUNCTION refuse(); CREATE INDEX ON doc (n)";
                ask(writer, trigger).await.unwrap();
                set_retention(scenario, 3600).await;
                let then = show(scenario.machines.all[0].door(0).unwrap().env.wall_micros());
                let declare = "DECLARE c CURSOR FOR SELECT count(body) FROM doc";
                let cursor = &mut reader(scenario, "distdb", &["BEGIN", declare]).await;
                scenario.env.sleep(3 * SECOND).await;
                sql(scenario, "ALTER TABLE doc DROP COLUMN body").await;
                sql(scenario, "VACUUM FULL doc").await;
                assert_eq!(ask(cursor, "FETCH c").await.unwrap(), "Int8(60)\nFETCH 1");
                ask(cursor, "COMMIT").await.unwrap();
                sql(scenario, "VACUUM (FULL) doc").await;
                let past = format!("SELECT count(body) FROM doc AS OF SYSTEM TIME '{then}'");
                assert_eq!(sql(scenario, &past).await, "Int8(60)\nSELECT 1");
                set_retention(scenario, 0).await;
                assert_erased(scenario).await;
            },
        );
    }
}

#[test]
fn vacuum_full_erases_indexes_and_warns_of_multi_leader_tables() {
    with_nodes(
        1,
        |_| {},
        async |scenario| {
            create_documents(scenario).await;
            sql(scenario, "CREATE INDEX ON doc (left(body, 1900))").await;
            sql(scenario, "ALTER TABLE doc DROP COLUMN body").await;
            assert_erased(scenario).await;
            let create = "CREATE TABLE m (k INT PRIMARY KEY, v INT) WITH (replication = 'multi')";
            let client = &mut reader(scenario, "distdb", &[create]).await;
            for (statement, warnings) in [("SELECT 1", 0), ("ALTER TABLE m DROP COLUMN v", 1)] {
                ask(client, statement).await.unwrap();
                run_script(client, "VACUUM FULL m").await.unwrap();
                assert_eq!(client.take_notices().len(), warnings);
            }
        },
    );
}

#[test]
fn vacuum_full_waits_until_all_cores_release_a_dropped_index() {
    for (nodes, has_reader) in [(1, false), (3, false), (3, true)] {
        with_nodes(
            nodes,
            |_| {},
            async move |scenario| {
                create_documents(scenario).await;
                sql(scenario, "CREATE INDEX ON doc (left(body, 1900))").await;
                let declare = "BEGIN; DECLARE c CURSOR FOR SELECT id FROM doc ORDER BY left(body, 1900) LIMIT 5";
                let cursor = &mut reader(scenario, "distdb", &[if has_reader { declare } else { "SELECT 1" }]).await;
                let client = &mut reader(scenario, "distdb", &["ALTER TABLE doc DROP COLUMN body"]).await;
                if has_reader {
                    run_script(client, "VACUUM FULL doc").await.unwrap();
                    assert_eq!(client.take_notices().len(), 1);
                    assert!(!has_documents(scenario).contains(&false));
                    assert_eq!(ask(cursor, "MOVE ALL IN c").await.unwrap(), "MOVE 5");
                    ask(cursor, "COMMIT").await.unwrap();
                }
                let began = scenario.env.now();
                assert_erased(scenario).await;
                let simulated = scenario.env.now() - began;
                assert!(simulated < 2 * nodes * SECOND, "{simulated:?}");
            },
        );
    }
}

/// Erases a column while its rows are updated and moved, and compares whether all updates are there with `is_sound`.
fn erase_beside_writes(adjust: Adjust, is_sound: bool) {
    with_nodes(3, adjust, async move |scenario| {
        create_documents(scenario).await;
        let writer = &mut reader(scenario, "distdb", &["ALTER TABLE doc DROP COLUMN body"]).await;
        let writing = async {
            for id in 20..50 {
                ask(writer, &format!("UPDATE doc SET n = 1 WHERE id = {id}")).await.unwrap();
            }
        };
        let erasing = async {
            if is_sound {
                split(scenario, "doc", 30).await;
            }
            sql(scenario, "VACUUM FULL doc").await;
        };
        zip(writing, erasing).await;
        assert_eq!(sql(scenario, "SELECT sum(n) FROM doc").await == "Int8(30)\nSELECT 1", is_sound);
        settle(scenario).await;
        scenario.env.sleep(20 * SECOND).await;
        assert_erased(scenario).await;
    });
}

#[test]
fn erasure_loses_no_concurrent_write() {
    erase_beside_writes(|_| {}, true);
}

#[test]
fn control_blind_erasure_loses_writes() {
    erase_beside_writes(|options| options.transactions.broken = Some(Broken::ErasesBlindly), false);
}

#[test]
fn a_crash_during_erasure_beside_a_report_loses_no_row() {
    for point in [1, 2, 4, 8, 13, 21] {
        with_nodes(
            1,
            |_| {},
            async move |scenario| {
                let (machines, machine) = (&scenario.machines, &scenario.machines.all[0]);
                let report = report(scenario).await;
                create_documents(scenario).await;
                sql(scenario, "DELETE FROM doc WHERE id > 50; ALTER TABLE doc DROP COLUMN body").await;
                let stop_at_operation = Some(machine.disk().operations() + point);
                machine.set_disk_faults(Faults { stop_at_operation, ..Faults::default() });
                let mut client = session(machine);
                let erasing = async move { drop((ask(&mut client, "VACUUM FULL doc").await, report)) };
                machine.door(0).unwrap().env.spawn(TaskClass::Query, erasing).detach();
                scenario.env.sleep(SECOND).await;
                machines.stop(machine, true);
                scenario.begin_with_table().await;
                assert_eq!(sql(scenario, "SELECT count(n) FROM doc").await, "Int8(50)\nSELECT 1", "{point}");
                assert_erased(scenario).await;
            },
        );
    }
}
