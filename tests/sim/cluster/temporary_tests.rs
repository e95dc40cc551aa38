//! The rows of temporary tables in a simulated cluster, whose tablets have no descriptors of them.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{plan, with_table, with_table_of},
    *,
};
use distdb::{
    base::ids::StorageId,
    catalog::TEMPORARY_KEYSPACE,
    cluster::Change,
    coordinator::{PartitionAction, Session, TableName},
};
use std::collections::BTreeSet;

const TABLE: &str = "CREATE TEMP TABLE own (id INT PRIMARY KEY, a INT UNIQUE, b INT); CREATE INDEX ON own (b); \
                     INSERT INTO own SELECT g, -g, g % 10 FROM generate_series(1, 200) g";
/// Enough to find that a storage is unused, for the horizon to pass that time, and to compact.
const COLLECTED: Duration = Duration::from_secs(30);

async fn with_own_table(machine: &Machine) -> Session {
    let mut session = session(machine);
    ask(&mut session, TABLE).await.unwrap();
    session
}

async fn check_rows(session: &mut Session) {
    for (query, expected) in [
        ("SELECT sum(id) FROM own", "Int8(20100)\nSELECT 1"),
        ("SELECT count(*) FROM own WHERE b = 3", "Int8(20)\nSELECT 1"),
        ("SELECT id FROM own WHERE a = -77", "Int4(77)\nSELECT 1"),
        ("INSERT INTO own SELECT g, g FROM generate_series(1, 200) g ON CONFLICT DO NOTHING", "INSERT 0 0"),
        ("INSERT INTO own SELECT -g, -g FROM generate_series(1, 200) g ON CONFLICT DO NOTHING", "INSERT 0 0"),
        ("UPDATE own SET b = b", "UPDATE 200"),
    ] {
        assert_eq!(ask(session, query).await.unwrap(), expected, "{query}");
    }
}

/// The temporary storages that any machine has rows of, once garbage collection has had its time.
async fn stored(Scenario { env, machines, .. }: &Scenario) -> BTreeSet<StorageId> {
    ask(&mut session(&machines.all[0]), "VACUUM").await.unwrap();
    env.sleep(COLLECTED).await;
    let serving = machines.all.iter().filter(|machine| machine.door(0).is_some());
    serving.flat_map(|machine| shard(machine).tablets().temporary_storages()).collect()
}

#[test]
fn temporary_rows_move_with_the_default_keyspace() {
    with_table(|Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let own = &mut with_own_table(&machines.all[2]).await;
        let operator = machines.all[0].door(0).unwrap().coordinator;
        let map = || operator.shard().catalog().keyspace(TEMPORARY_KEYSPACE).cloned();
        let mut moves = 0;
        let splits = (0..4).map(|number| PartitionAction::Split { pid: 2 * number, key: None });
        for action in splits.chain([PartitionAction::Merge { pids: [1, 2] }, PartitionAction::Rebalance]) {
            let before = map();
            operator.partitions().run(&TableName::table("late"), action, true).await.unwrap();
            // The source deletes the rows that it has given away.
            env.sleep(Duration::from_secs(2)).await;
            moves += usize::from(map() != before);
            check_rows(own).await;
        }
        assert!(moves >= 2, "buckets have moved {moves} times");
    });
}

#[test]
fn temporary_rows_are_reclaimed_when_their_table_session_or_node_has_ended_and_not_before() {
    with_table_of(Plan { nodes: 4, ..plan(1) }, |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        env.sleep(BALANCED).await;
        let lasting = &mut with_own_table(&machines.all[1]).await;
        let needed = stored(&scenario).await;
        assert_eq!(needed.len(), 1);

        let (mut dropping, ending) = (with_own_table(&machines.all[1]).await, with_own_table(&machines.all[2]).await);
        ask(lasting, "BEGIN; DROP TABLE own").await.unwrap();
        assert_eq!(stored(&scenario).await.len(), 3);
        ask(lasting, "ROLLBACK").await.unwrap();
        ask(&mut dropping, "DROP TABLE own").await.unwrap();
        drop(ending);
        assert_eq!(stored(&scenario).await, needed);

        // A node that is cut off cannot be told from one that has crashed.
        let (away, others) = (&machines.all[3], &machines.all[..3]);
        let mut cut_off = with_own_table(away).await;
        assert_eq!(stored(&scenario).await.len(), 2);
        for other in others {
            machines.simulation.cut(away.address, other.address);
            machines.simulation.cut(other.address, away.address);
        }
        env.sleep(2 * COLLECTED).await;
        machines.simulation.mend_all();
        env.sleep(BALANCED).await;
        check_rows(&mut cut_off).await;

        machines.stop(away, true);
        machines.start(away).unwrap();
        env.sleep(BALANCED).await;
        // The session was never closed, and a new one must not find its rows.
        let mut removed = with_own_table(away).await;
        check_rows(&mut removed).await;
        assert_eq!(stored(&scenario).await.len(), 2);

        shard(&others[0]).control().change_topology(Change::Leave { name: away.name() }).await.unwrap();
        while shard(&others[0]).control().topology().members.len() > others.len() {
            env.sleep(Duration::from_secs(1)).await;
        }
        machines.stop(away, true);
        env.sleep(COLLECTED).await;
        assert_eq!(stored(&scenario).await, needed);
        check_rows(lasting).await;
    });
}
