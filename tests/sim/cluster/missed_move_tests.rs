//! Sessions on a node whose replicas were replaced, and whose rows were moved, while it was cut off.

use super::{
    late_write_tests::{RANGES, run_all},
    statement_tests::{ask, session, shard},
    tests::{plan, with_table_of},
    *,
};
use distdb::{
    base::sqlstate::SqlState,
    coordinator::{PartitionAction, TableName},
};

#[test]
fn a_node_that_has_missed_a_move_refuses_a_session_that_has_not() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        run_all(&scenario.machines.all[0], &[RANGES]).await;
        let [away, other] = scenario.cut_off_replica().await;
        scenario.await_eviction([away, other]).await;
        scenario.split_t(other).await;
        let (mut writer, mut reader) = (session(other), session(away));
        ask(&mut writer, "INSERT INTO t VALUES (7, 'moved')").await.unwrap();
        let shown = ask(&mut writer, "SHOW distdb.session").await.unwrap();
        let set = format!("SET distdb.session = '{}'", shown.split('"').nth(1).unwrap());
        let queries = ["SELECT k FROM t WHERE k = 7", "SELECT k FROM t WHERE k > 6"];
        for query in queries {
            assert_eq!(ask(&mut session(away), query).await.unwrap(), "SELECT 0");
            ask(&mut reader, &set).await.unwrap();
            assert_eq!(ask(&mut reader, query).await.unwrap_err().state(), SqlState::CANNOT_CONNECT_NOW);
        }
        scenario.heal_and_settle().await;
        for query in queries {
            assert_eq!(ask(&mut reader, query).await.unwrap(), "Int4(7)\nSELECT 1");
        }
    });
}

#[test]
fn a_node_that_learns_of_a_move_before_its_eviction_refuses_sessions() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        run_all(&scenario.machines.all[0], &[RANGES]).await;
        let [away, other] = scenario.cut_off_replica().await;
        scenario.await_eviction([away, other]).await;
        let (mut writer, mut reader) = (session(other), session(away));
        ask(&mut writer, "INSERT INTO t VALUES (70, 'moved')").await.unwrap();
        let shown = ask(&mut writer, "SHOW distdb.session").await.unwrap();
        ask(&mut reader, &format!("SET distdb.session = '{}'", shown.split('"').nth(1).unwrap())).await.unwrap();
        // The row must reach a tablet that the token does not name, and of which the node has a replaced replica.
        for pid in 0..10 {
            let (door, split) = (other.door(0).unwrap(), PartitionAction::Split { pid, key: Some(pid.to_string()) });
            door.coordinator.partitions().run(&TableName::table("t"), split, true).await.unwrap();
            let catalog = shard(other).catalog();
            let table = catalog.tables().find(|table| table.name == "t").unwrap();
            let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[pid + 1].tablet;
            let topology = shard(away).control().topology();
            if tablet != scenario.tablet_of_t() && topology.places(tablet).any(|place| place.seat.node == away.id) {
                break;
            }
        }
        shard(away).tablets().own().install_catalog(shard(other).catalog());
        let queries = ["SELECT k FROM t WHERE k = 70", "SELECT k FROM t WHERE k > 60"];
        for query in queries {
            assert_eq!(ask(&mut session(away), query).await.unwrap(), "SELECT 0");
            assert_eq!(ask(&mut reader, query).await.unwrap_err().state(), SqlState::CANNOT_CONNECT_NOW);
        }
        scenario.heal_and_settle().await;
        for query in queries {
            assert_eq!(ask(&mut reader, query).await.unwrap(), "Int4(70)\nSELECT 1");
        }
    });
}
