//! Shard-local writes through a power loss.

use super::{
    Adjust, Plan,
    cost::{Shape, with_meter_of},
    machines::Machine,
    statement_tests::ask,
    tests::plan,
};
use crate::{base::value::Value, node::local::LocalTable, txn::Broken};
use std::time::Duration;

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
