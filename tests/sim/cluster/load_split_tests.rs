//! Splits by load in a simulated cluster.

use super::{
    job_tests::{keyspace, settle, small, sql},
    statement_tests::shard,
    tests::with_table_of,
    *,
};
use distdb::txn::Broken;

const KEYS: i64 = 600;

fn with_hot_table<F: Future<Output = ()> + 'static>(adjust: Adjust, test: impl FnOnce(Scenario) -> F + 'static) {
    let mut plan = Plan { adjust, ..small(1) };
    (plan.settings.hot_spot_interval, plan.settings.starts_compact) = (Some(1), true);
    with_table_of(plan, |scenario| async move {
        sql(&scenario, "CREATE TABLE IF NOT EXISTS hot (k INT PRIMARY KEY) PARTITION BY RANGE (k)").await;
        settle(&scenario).await;
        test(scenario).await;
    });
}

/// One operation on each of [`KEYS`] keys, in about a second.
async fn touch(scenario: &Scenario, first: i64) {
    for offset in 0..3 {
        let keys = format!("generate_series({first} + {offset}, {first} + {KEYS} - 1, 3)");
        sql(scenario, &format!("INSERT INTO hot SELECT {keys} ON CONFLICT DO NOTHING")).await;
        scenario.env.sleep(Duration::from_millis(250)).await;
    }
}

#[test]
fn a_hot_range_spreads_over_all_cores_despite_crashes_and_schema_changes() {
    with_hot_table(
        |_| {},
        |scenario| async move {
            let (scenario, machines, mut rounds) = (&scenario, &scenario.machines, 0);
            while keyspace(scenario, "hot").tablets().len() < 3 {
                touch(scenario, 0).await;
                rounds += 1;
                if rounds == 3 || rounds == 9 {
                    sql(scenario, &format!("ALTER TABLE hot ADD COLUMN IF NOT EXISTS c{rounds} INT")).await;
                    let machine = &machines.all[if rounds == 3 { 1 } else { 2 }];
                    machines.stop(machine, true);
                    machines.start(machine).expect("it starts");
                }
                assert!(
                    rounds < 60,
                    "{:?}\n{:?}",
                    keyspace(scenario, "hot"),
                    shard(&machines.all[0]).control().topology()
                );
            }
            settle(scenario).await;
            assert!(keyspace(scenario, "hot").partitions().len() <= 5, "{:?}", keyspace(scenario, "hot"));
            assert_eq!(sql(scenario, "SELECT count(*) FROM hot").await, format!("Int8({KEYS})\nSELECT 1"));
            let counted =
                format!("SELECT sum(ops) >= {} FROM system.partitions WHERE table_name = 'hot'", rounds * KEYS);
            assert_eq!(sql(scenario, &counted).await, "Bool(true)\nSELECT 1");
        },
    );
}

#[test]
fn ascending_keys_are_split_only_by_the_control() {
    let (whole, broken): (Adjust, Adjust) = (|_| {}, |it| it.transactions.broken = Some(Broken::SplitsMovingLoad));
    for (adjust, splits) in [(whole, false), (broken, true)] {
        with_hot_table(adjust, move |scenario| async move {
            for round in 0..10 {
                touch(&scenario, round * KEYS).await;
            }
            assert_eq!(keyspace(&scenario, "hot").partitions().len() > 1, splits);
        });
    }
}
