//! The decisions to split and merge partitions by their load.

use distdb::{
    base::ids::KeyspaceId,
    catalog::{Keyspace, Partitioner, Replication, ReplicationMode},
    cluster::Topology,
    coordinator::for_tests::{CoreLoads, HOT_CORE_RATIO, Load, Round, Streaks},
};
use std::sync::Arc;

fn table(mode: ReplicationMode) -> Keyspace {
    let replication = Replication { mode, ..Replication::default() };
    Keyspace::new(KeyspaceId(9), "k".into(), replication, Partitioner::Range, Vec::new())
}

/// Runs intervals of a second, with the operations on each of 1,000 keys. Gives the keyspace, and the load of the busiest core
/// as a multiple of the mean.
fn after(mut keyspace: Keyspace, cores: u16, intervals: u32, ops: impl Fn(u32, u32) -> u64) -> (Keyspace, f64) {
    let (topology, mut streaks, mut ratio) = (Topology::single("one", cores), Streaks::default(), 0.0);
    for interval in 0..intervals {
        let mut load = Load::idle(Arc::new(keyspace.clone()));
        for (key, ops) in (0..1000u32).map(|key| (key.to_be_bytes(), ops(interval, key))).filter(|it| it.1 > 0) {
            load.ops[keyspace.pid_at(&key)] += ops;
            load.samples.insert(key.to_vec(), ops);
        }
        let (cores, after) = (CoreLoads::of(&topology, [&load]), Streaks::default());
        ratio = keyspace.tablets().map(|(tablet, _)| cores.peak(tablet) / cores.mean()).fold(0.0, f64::max);
        let mut round =
            Round { topology: &topology, cores, seconds: 1.0, before: streaks, after, ignores_drift: false };
        keyspace = round.decide(&load).apply(&keyspace).edited(|all| {
            all.iter_mut().for_each(|it| (it.tablet, it.target) = (it.destination(), None));
        });
        streaks = round.after;
    }
    (keyspace, ratio)
}

fn count(intervals: u32, ops: impl Fn(u32, u32) -> u64) -> usize {
    after(table(ReplicationMode::Raft), 4, intervals, ops).0.partitions().len()
}

#[test]
fn a_uniform_load_spreads_and_then_nothing_changes() {
    for cores in [1, 2, 3, 5, 6, 16] {
        let (spread, ratio) = after(table(ReplicationMode::Raft), cores, 20, |_, _| 20);
        assert!(ratio < HOT_CORE_RATIO && spread.partitions().len() < 2 * usize::from(cores), "{cores}: {ratio}");
        assert_eq!(after(spread.clone(), cores, 15, |_, _| 20).0, spread);
    }
}

#[test]
fn light_brief_and_indivisible_loads_split_nothing() {
    assert_eq!(count(9, |_, key| u64::from(key < 199)), 1);
    assert_eq!(count(3, |_, key| u64::from(key < 200)), 2);
    assert_eq!(count(9, |interval, _| u64::from(interval % 3 > 0)), 1);
    assert_eq!(count(9, |_, key| if key == 500 { 50_000 } else { 1 }), 1);
    assert_eq!(count(20, |interval, key| if key / 50 == interval { 100 } else { 0 }), 1);
    assert_eq!(after(table(ReplicationMode::Leader), 4, 9, |_, _| 20).0.partitions().len(), 1);
}

#[test]
fn only_the_neighbours_of_a_hot_key_are_split_off() {
    for hot in [0, 500, 999] {
        let count = count(40, |_, key| if key == hot { 2000 } else { 1 });
        assert!((2..=3).contains(&count), "{count} partitions around key {hot}");
    }
}

#[test]
fn cold_parts_are_merged_unless_the_table_is_idle() {
    assert_eq!(count(40, |interval, _| u64::from(interval < 10)), 4);
    assert_eq!(count(40, |interval, key| u64::from(interval < 10 || key == 0)), 2);
}
