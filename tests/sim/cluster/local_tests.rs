//! Shard-local calls: that they stay on their core, and that their writes survive a power loss.

use super::{
    Adjust, Plan,
    cost::{Shape, with_meter_of},
    machines::Machine,
    statement_tests::ask,
    tests::plan,
};
use distdb::{
    base::value::Value,
    node::local::{LocalScan, LocalTable},
    txn::Broken,
};
use std::time::Duration;

#[test]
fn accepted_calls_send_nothing_to_another_core() {
    with_meter_of(plan(1), Shape::Single { cores: 2 }, |meter| async move {
        let child = "CREATE TABLE c (k INT REFERENCES p ON DELETE CASCADE, c INT, n INT, PRIMARY KEY (k, c)) \
            PARTITION BY HASH (k)";
        meter.setup(&["CREATE TABLE p (k INT PRIMARY KEY)", child, "CREATE INDEX ON c (n)"]).await;
        let core = meter.door(0, 1).coordinator.clone();
        let (p, c) = (LocalTable::open(&core, "p").await.unwrap(), LocalTable::open(&core, "c").await.unwrap());
        let own = (0..100).map(|number| [Value::Int4(number)]).find(|key| p.owns(key).unwrap()).unwrap();
        let (row, columns) = ([own[0].clone(), Value::Int4(1)], [("n", Value::Int4(1))]);
        let calls = Box::pin(async {
            for _ in 0..10 {
                p.put(&own, &[]).await.unwrap();
                let mut transaction = p.begin(&own).await.unwrap();
                transaction.get_for_update(&p, &own).await.unwrap();
                transaction.scan(&c, LocalScan::new(&own, 9)).await.unwrap();
                transaction.put(&c, &row, &columns).await.unwrap();
                transaction.commit().await.unwrap();
                assert!(c.compare_and_set(&row, &columns, &columns).await.unwrap());
                p.delete(&own).await.unwrap();
            }
        });
        // Background jobs may add a few hops, but not one to each round.
        let hops = meter.measure(10, calls).await.hops();
        assert!(hops < 0.5, "{hops}");
        let control = meter.statements(&mut meter.session(0, 1), 10, |_| "SELECT * FROM c".into()).await;
        assert!(control.hops() >= 1.0);
    });
}

#[test]
fn an_acknowledged_local_write_survives_a_power_loss() {
    let control: Adjust = |options| options.transactions.broken = Some(Broken::AcknowledgesBeforeSync);
    for is_control in [false, true] {
        let plan = if is_control { Plan { adjust: control, ..plan(1) } } else { plan(1) };
        with_meter_of(plan, Shape::Single { cores: 1 }, move |meter| async move {
            let machines = &meter.scenario.machines;
            meter.setup(&["CREATE TABLE t (k INT PRIMARY KEY)"]).await;
            for number in 0..10 {
                meter.scenario.env.sleep(Duration::from_secs(1)).await;
                machines
                    .all
                    .iter()
                    .filter_map(Machine::node)
                    .for_each(|it| it.set_sync_latency(Duration::from_millis(30)));
                let table = LocalTable::open(&meter.door(0, 0).coordinator, "t").await.unwrap();
                let key = [Value::Int4(number)];
                if number < 5 {
                    table.put(&key, &[]).await.unwrap();
                } else {
                    let mut transaction = table.begin(&key).await.unwrap();
                    transaction.insert(&table, &key, &[]).await.unwrap();
                    transaction.commit().await.unwrap();
                }
                drop(table);
                machines.all.iter().for_each(|machine| machines.stop(machine, true));
                meter.scenario.begin_with_table().await;
            }
            let rows = ask(&mut meter.session(0, 0), "SELECT k FROM t").await.unwrap();
            assert_eq!(rows.ends_with("SELECT 10"), !is_control, "{rows}");
        });
    }
}
