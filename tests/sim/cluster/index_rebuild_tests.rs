//! The automatic rebuild of an outdated index, while the system tablet changes its leader.

use super::{
    job_tests::small,
    statement_tests::{BALANCED, shard},
    tests::{led, with_table_of},
    verify_tests::{on, set_up},
    *,
};
use distdb::{
    catalog::{CLUSTER_SYSTEM_TABLET, Index, Table, index::MIXED_RELEASES},
    coordinator::VerifyScope,
    kv::Transaction,
};
use std::future::pending;

/// The function is slow for a rebuild only.
const SCHEMA: &str = "CREATE FUNCTION slow(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN \
        PERFORM pg_sleep(1) WHERE current_setting('application_name') = 'distdb_rebuild'; RETURN n; END$$;
    CREATE TABLE t (k int PRIMARY KEY, v int);
    INSERT INTO t SELECT i, i FROM generate_series(1, 20) i;
    CREATE UNIQUE INDEX outdated ON t (slow(v));
    CREATE UNIQUE INDEX twin ON t (slow(v))";

fn table(machine: &Machine) -> Table {
    Table::clone(shard(machine).catalog().tables().find(|table| table.name == "t").expect("it was created"))
}

/// Marks the first index as a node with other time zone rules would.
async fn withdraw(machine: &Machine) {
    let mut transaction = Transaction::begin(shard(machine).kv());
    transaction.lock_catalog(None, pending()).await.unwrap();
    let mut table = table(machine);
    table.indexes[0].zone_rules.as_mut().expect("it calls a routine").release = MIXED_RELEASES.into();
    table.version += 1;
    transaction.catalog_mut().unwrap().put_table(table);
    transaction.commit().await.unwrap();
}

async fn await_index(env: &Env, machine: &Machine, is_wanted: impl Fn(&Index) -> bool) -> Index {
    for _ in 0..1200 {
        if let Some(index) = table(machine).indexes.into_iter().find(&is_wanted) {
            return index;
        }
        env.sleep(Duration::from_millis(100)).await;
    }
    panic!("{:?}", table(machine).indexes);
}

#[test]
fn another_leader_finishes_a_rebuild_and_leaves_no_copy() {
    for crashes in [true, false] {
        with_table_of(small(1), move |Scenario { env, machines, .. }| async move {
            env.sleep(BALANCED).await;
            let leads = |machine: &Machine| led(machine).iter().any(|(tablet, _)| *tablet == CLUSTER_SYSTEM_TABLET);
            let place = machines.all.iter().position(leads).expect("a leader");
            let [old, other, third] = [0, 1, 2].map(|step| &machines.all[(place + step) % 3]);
            set_up(other, SCHEMA).await;
            withdraw(other).await;
            let first = await_index(&env, other, |index| index.copy_of.is_some()).await;
            set_up(other, "DROP INDEX twin").await;
            assert!(table(other).indexes.contains(&first), "the copy belongs to the other index");

            if crashes {
                machines.stop(old, true);
            }
            for peer in [other, third] {
                machines.simulation.cut(old.address, peer.address);
                machines.simulation.cut(peer.address, old.address);
            }
            let second = await_index(&env, other, |index| index.copy_of.is_some() && index.oid != first.oid).await;
            set_up(other, "INSERT INTO t VALUES (21, 21)").await;
            assert!(on(other, "INSERT INTO t VALUES (22, 1)").await.starts_with("23505"));
            let successor = if leads(other) { other } else { third };
            machines.simulation.mend_all();
            if crashes {
                machines.start(old).unwrap();
            }

            // Balancing may move the leadership again, and the next leader starts afresh.
            while table(other).indexes.contains(&second) {
                env.sleep(Duration::from_millis(10)).await;
            }
            let has_moved = !leads(successor);
            let rebuilt = await_index(&env, other, |index| index.name == "outdated" && index.completed.is_some()).await;
            assert!(has_moved || rebuilt.id == second.id, "the former leader has dropped its successor's copy");
            assert_eq!(table(other).indexes, [rebuilt]);
            let (found, _) = verify::run(other.door(0).expect("it serves"), VerifyScope::default()).await.unwrap();
            assert!(found.is_empty(), "{found:?}");
        });
    }
}
