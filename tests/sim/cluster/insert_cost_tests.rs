//! The work that concurrent inserts cause beside their commits: appends to spare followers, and automatic ANALYZE.

use super::{
    Plan,
    cost::{Cost, Meter, Shape, with_meter, with_meter_of},
    machines::Adjust,
    sequence_tests::numbers,
    statement_tests::{ask, shard},
    tests::{adjust_raft, plan},
    timestamp_tests::THREE,
};
use distdb::base::{ids::TabletId, join::join_all};
use std::time::Duration;

const CLIENTS: u64 = 6;
const ROWS: u64 = CLIENTS * 40;

/// Creates a table of one partition. Gives its tablet, and the node that leads it.
async fn create(meter: &Meter) -> (TabletId, usize) {
    meter.setup(&["CREATE TABLE t (id int PRIMARY KEY) WITH (partitions = 1)"]).await;
    let catalog = meter.door(0, 0).coordinator.shard().catalog();
    let table = catalog.tables().find(|table| table.name == "t").unwrap();
    let tablet = catalog.keyspace(table.keyspace).unwrap().partitions()[0].tablet;
    (tablet, meter.shards().position(|shard| shard.tablets().peek(tablet).is_some()).unwrap())
}

/// Inserts the rows of a round. Gives their cost on each node, and the longest statement in simulated time.
async fn insert(meter: &Meter, node: usize, round: u64) -> (Vec<Cost>, Duration) {
    let (env, longest) = (&meter.scenario.env, &std::cell::Cell::new(Duration::ZERO));
    let clients = (0..CLIENTS).map(|client| {
        Box::pin(async move {
            let mut session = meter.session(node, 0);
            for id in (round * ROWS..(round + 1) * ROWS).filter(|id| id % CLIENTS == client) {
                env.sleep(Duration::from_micros(100 * client)).await;
                let began = env.now();
                ask(&mut session, &format!("INSERT INTO t VALUES ({id})")).await.unwrap();
                longest.set(longest.get().max(env.now() - began));
            }
        })
    });
    (meter.measure_cores(ROWS, async { _ = join_all(clients.collect()).await }).await, longest.get())
}

#[test]
fn a_busy_leader_sends_few_appends_to_the_follower_that_commits_do_not_need() {
    let cases: [(Adjust, bool); 2] =
        [(|_| {}, true), (|options| adjust_raft(options, |raft| raft.busy_overlaps = None), false)];
    for (adjust, has_spares) in cases {
        with_meter_of(Plan { adjust, ..plan(1) }, THREE, move |meter| async move {
            let (_, leader) = create(&meter).await;
            insert(&meter, leader, 0).await;
            let (costs, _) = insert(&meter, leader, 1).await;
            let (all, own) = (Cost::sum(&costs), costs[leader]);
            let (appends, syncs) = (all.entry_messages / own.log_records, all.syncs / own.syncs);
            println!("{appends:.2} appends a write, {syncs:.2} syncs for one of the leader, {:.0} µs", all.micros);
            assert_eq!((appends < 1.3, syncs < 2.4), (has_spares, has_spares), "{costs:?}");
        });
    }
}

#[test]
fn a_spare_replaces_a_stalled_follower_and_a_failover_loses_no_row() {
    with_meter(THREE, |meter| async move {
        let (env, machines) = (&meter.scenario.env, &meter.scenario.machines);
        let (tablet, leader) = create(&meter).await;
        let followers = [1, 2].map(|offset| &machines.all[(leader + offset) % 3]);
        insert(&meter, leader, 0).await;
        // Commits rely on the second one when it stalls, since the first has stalled before.
        for (round, stalled) in [1, 3].into_iter().zip(followers) {
            stalled.node().unwrap().set_sync_latency(Duration::from_millis(40));
            let (costs, longest) = insert(&meter, leader, round).await;
            assert!(longest < Duration::from_millis(11) && costs[0].micros < 400.0, "{longest:?}, {costs:?}");
            stalled.node().unwrap().set_sync_latency(Duration::ZERO);
            env.sleep(Duration::from_millis(40)).await;
            insert(&meter, leader, round + 1).await;
        }
        machines.stop(&machines.all[leader], true);
        env.sleep(Duration::from_secs(6)).await;
        assert!(followers.iter().any(|it| shard(it).tablets().peek(tablet).is_some()));
        assert_eq!(numbers(followers[0], "SELECT count(*) FROM t").await, [5 * ROWS as i64]);
    });
}

#[test]
fn routine_refreshes_of_statistics_take_turns_and_a_doubled_table_does_not_wait() {
    with_meter(Shape::Single { cores: 1 }, |meter| async move {
        let (env, machine, names) = (&meter.scenario.env, &meter.scenario.machines.all[0], ["a", "b", "c", "d"]);
        let create = names.map(|name| format!("CREATE TABLE {name} AS SELECT generate_series(1, 200) n"));
        meter.setup(&[&create.join(";"), "ANALYZE"]).await;
        env.sleep(Duration::from_secs(70)).await;
        let grow = names.iter().zip([100, 100, 100, 300]);
        let grow =
            Vec::from_iter(grow.map(|(name, rows)| format!("INSERT INTO {name} SELECT generate_series(1, {rows})")));
        ask(&mut meter.session(0, 0), &grow.join(";")).await.unwrap();
        // Computing takes no simulated time, so slow syncs give an ANALYZE its duration.
        machine.node().unwrap().set_sync_latency(Duration::from_millis(200));
        env.sleep(Duration::from_secs(70)).await;
        let catalog = shard(machine).catalog();
        let found = names.map(|name| catalog.statistics(catalog.tables().find(|it| it.name == name).unwrap()).unwrap());
        assert_eq!(found.map(|it| it.rows), [300.0, 300.0, 300.0, 500.0]);
        let [a, b, c, d] = found.map(|it| it.gathered_micros);
        assert!(a < d && d < b && b < c && b - a > 10 * (d - a), "{:?}", [a, b, c, d]);
    });
}
