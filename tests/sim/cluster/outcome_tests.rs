//! `txid_status` tells what became of a transaction, on any node and after any failure.

use super::{
    commit_tests::small,
    connection::Connection,
    snapshot_tests::{done, on_both_shapes, told},
    statement_tests::{BALANCED, session, shard},
    tests::with_table_of,
    workload::number,
    *,
};
use distdb::{base::time::Timestamp, coordinator::Session, kv::outcomes::forget_before};
use futures_lite::future::zip;

/// The number that a text ends with.
async fn id_after(session: &mut Session, text: &str) -> String {
    let id = told(session, text).await;
    id.strip_prefix("Int8(").and_then(|id| id.strip_suffix(')')).unwrap_or_else(|| panic!("{text}: {id}")).to_owned()
}

async fn has_status(session: &mut Session, id: impl std::fmt::Display, status: &str) -> bool {
    let query = format!("SELECT coalesce(pg_xact_status('{id}'::xid8), 'unknown') = '{status}'");
    told(session, &query).await == "Bool(true)"
}

#[test]
fn the_status_follows_the_transaction_until_it_is_forgotten() {
    on_both_shapes(async |meter, second| {
        let (writer, asker) = (&mut meter.session(0, 0), &mut meter.session(second, 0));
        done(writer, "CREATE TABLE log (k INT PRIMARY KEY, id BIGINT)").await;
        assert_eq!(told(writer, "SELECT txid_current_if_assigned()").await, "Null");
        let mut ids = Vec::new();
        for (work, end, status) in [
            ("INSERT INTO late SELECT generate_series(1, 9)", "COMMIT", "committed"),
            ("DELETE FROM late", "ROLLBACK", "aborted"),
            ("SELECT 1", "COMMIT", "committed"),
            ("SELECT 1 / 0", "COMMIT", "aborted"),
            ("ROLLBACK TO s", "COMMIT", "committed"),
            ("CREATE TABLE made (k INT)", "COMMIT", "committed"),
        ] {
            let id = id_after(writer, "BEGIN; SAVEPOINT s; SELECT txid_current()").await;
            assert_eq!(id_after(writer, "SELECT pg_current_xact_id()").await, id);
            assert!(has_status(asker, &id, "in progress").await && has_status(writer, &id, "in progress").await);
            told(writer, work).await;
            done(writer, end).await;
            assert!(has_status(asker, &id, status).await && has_status(writer, &id, status).await, "{work}; {end}");
            ids.push(id);
        }
        for alone in [
            "SELECT txid_current()",
            "INSERT INTO log VALUES (1, txid_current()) RETURNING id",
            "INSERT INTO log VALUES (2, 0) RETURNING txid_current()",
            "UPDATE log SET id = txid_current() WHERE k = 2 RETURNING id",
            "DELETE FROM log WHERE k = 2 RETURNING txid_current()",
        ] {
            let id = id_after(writer, alone).await;
            assert!(has_status(asker, &id, "committed").await, "{alone}");
        }
        assert!(has_status(asker, 12345, "unknown").await);

        // This leaves rows in the system tablet that must not be taken for outcomes.
        done(writer, "CREATE TABLE gone (k INT PRIMARY KEY) WITH (replication = 'multi')").await;
        done(writer, "DROP TABLE gone").await;
        let open = id_after(writer, "BEGIN; SELECT txid_current()").await;
        forget_before(meter.door(0, 0).coordinator.shard().kv(), Timestamp::MAX).await.unwrap();
        for id in ids {
            assert!(has_status(asker, &id, "unknown").await);
        }
        done(writer, "COMMIT").await;
        assert!(has_status(asker, &open, "committed").await);
    });
}

#[test]
fn the_status_matches_the_rows_when_the_coordinator_fails_during_the_commit() {
    with_table_of(small(1), async |Scenario { env, machines, .. }| {
        let mut outcomes = Vec::new();
        for (round, micros) in [0, 1, 300, 1_500, 4_000, 500_000].into_iter().enumerate() {
            env.sleep(BALANCED).await;
            let (failing, other) = (&machines.all[round % 3], &machines.all[(round + 1) % 3]);
            let client = Connection::open(&env, failing, 0).expect("it serves");
            let insert = format!("BEGIN; INSERT INTO late SELECT {round} * 10 + g FROM generate_series(0, 9) g");
            let (rows, _) = client.run(&format!("{insert}; SELECT txid_current()")).await.unwrap();
            let id = number(&rows[0], 0);
            let crashing = async {
                if micros > 0 {
                    env.sleep(Duration::from_micros(micros)).await;
                }
                machines.stop(failing, true);
            };
            let is_acknowledged = zip(client.run("COMMIT"), crashing).await.0.is_ok();
            let asker = &mut session(other);
            let is_committed = loop {
                if has_status(asker, id, "committed").await {
                    break true;
                } else if has_status(asker, id, "aborted").await {
                    break false;
                }
                env.sleep(Duration::from_millis(200)).await;
            };
            machines.start(failing).expect("it starts");
            env.sleep(BALANCED).await;
            let again = &mut session(failing);
            let count = told(again, &format!("SELECT count(*) FROM late WHERE k / 10 = {round}")).await;
            assert_eq!(count, if is_committed { "Int8(10)" } else { "Int8(0)" }, "round {round}");
            assert!(has_status(again, id, if is_committed { "committed" } else { "aborted" }).await);
            outcomes.push((is_acknowledged, is_committed));
        }
        for expected in [(false, false), (false, true), (true, true)] {
            assert!(outcomes.contains(&expected), "{outcomes:?}");
        }
        assert!(!outcomes.contains(&(true, false)), "{outcomes:?}");
    });
}

#[test]
fn a_transaction_that_was_reported_as_aborted_cannot_commit() {
    with_table_of(small(1), async |Scenario { env, machines, .. }| {
        env.sleep(BALANCED).await;
        let system = distdb::catalog::CLUSTER_SYSTEM_TABLET;
        let away = machines.all.iter().find(|machine| shard(machine).tablets().peek(system).is_none()).expect("one");
        let others: Vec<&Machine> = machines.all.iter().filter(|machine| machine.id != away.id).collect();
        let (writer, asker) = (&mut session(away), &mut session(others[0]));
        let id = id_after(writer, "BEGIN; SELECT txid_current()").await;
        for other in &others {
            machines.simulation.cut(away.address, other.address);
            machines.simulation.cut(other.address, away.address);
        }
        assert!(has_status(asker, &id, "aborted").await);
        machines.simulation.mend_all();
        env.sleep(Duration::from_secs(5)).await;
        assert_eq!(told(writer, "COMMIT").await, "40001");
        assert!(has_status(writer, &id, "aborted").await);
    });
}
