//! Hot and cold partitions, and the middle of a load.

use distdb::{
    base::ids::{KeyspaceId, TabletId},
    catalog::{Keyspace, Partition, Partitioner, Replication},
    coordinator::{ColdRule, HotRule, for_tests::Load},
};
use std::sync::Arc;

/// Partitions that begin at 0, 10, 20 and so on, with these operations and numbers of keys.
fn load(partitions: &[(u64, u32)]) -> Load {
    let bounds = (0..partitions.len() as u8).map(|pid| Partition::new(vec![10 * pid], TabletId(0)));
    let keyspace =
        Keyspace::new(KeyspaceId(9), "k".into(), Replication::default(), Partitioner::Range, bounds.collect());
    let mut load = Load::idle(Arc::new(keyspace));
    for (pid, (ops, keys)) in partitions.iter().enumerate() {
        load.ops[pid] = *ops;
        load.keys[pid].merge(&Vec::from_iter(1..=*keys));
    }
    load
}

#[test]
fn thresholds_are_strict_and_key_limits_inclusive() {
    let skewed = load(&[(0, 0), (1, 1), (0, 0), (4, 2), (5, 1), (20, 9), (29, 1), (21, 2)]);
    assert_eq!(skewed.hot(HotRule::default()), [7]);
    assert_eq!(skewed.hot(HotRule { min_keys: 0, ..HotRule::default() }), [6, 7]);
    assert_eq!(skewed.cold_pairs(ColdRule::default()), [[0, 1]]);
    assert_eq!(skewed.cold_pairs(ColdRule { max_keys: 2, threshold: 0.5 }), [[0, 1], [2, 3]]);
    let idle = load(&[(0, 0), (0, 0)]);
    assert!(idle.hot(HotRule::default()).is_empty() && idle.cold_pairs(ColdRule::default()).is_empty());
}

#[test]
fn the_middle_divides_operations_and_not_keys() {
    let mut load = load(&[(0, 0); 3]);
    load.samples =
        [(9, 500), (10, 1), (11, 1), (12, 1), (18, 40), (19, 45), (20, 500)].map(|(at, ops)| (vec![at], ops)).into();
    assert_eq!([0, 1, 2].map(|pid| load.middle(pid)), [None, Some(vec![19]), None]);
    load.samples.insert(vec![10], 900);
    assert_eq!(load.middle(1), Some(vec![11]), "a dominant key gets a partition of its own");
}
