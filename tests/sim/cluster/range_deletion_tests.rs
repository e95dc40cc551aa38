//! Range deletions that go key by key, because history keeps the earlier ranges, stay atomic beside other writers.

use super::{
    commit_tests::small,
    cost::{Meter, Shape, with_meter_of},
    history_tests::set_retention,
};
use distdb::{
    base::{ids::PartitionId, limits::DELETED_RANGES_MAX},
    shard::Shard,
};
use futures_lite::future;
use std::{cell::Cell, time::Duration};

const SHAPES: [Shape; 2] = [Shape::Single { cores: 2 }, Shape::Cluster { nodes: 3, cores: 2 }];

/// A bucket whose tree is close to its limit of ranges, its shard, and some of its keys in order.
async fn full_bucket(meter: &Meter, keys: usize) -> (Shard, PartitionId, Vec<[u8; 4]>) {
    set_retention(&meter.scenario, 3600).await;
    let shard = meter.shards().find(|shard| shard.owns(b"")).unwrap();
    let bucket = shard.key_value_partition(b"");
    for _ in 0..DELETED_RANGES_MAX {
        shard.local_delete_range(bucket, b"", None).await.unwrap();
    }
    let all = (0_u32..).map(u32::to_be_bytes);
    let keys = Vec::from_iter(all.filter(|key| shard.key_value_partition(key) == bucket).take(keys));
    (shard, bucket, keys)
}

async fn count(shard: &Shard, bucket: PartitionId) -> usize {
    let mut found = 0;
    let visit = |_: &[u8], _: &[u8]| {
        found += 1;
        true
    };
    shard.local_scan(bucket, b"", visit).await.unwrap();
    found
}

#[test]
fn of_two_replacements_of_an_empty_range_one_remains() {
    for shape in SHAPES {
        with_meter_of(small(1), shape, |meter| async move {
            let (shard, bucket, keys) = full_bucket(&meter, 2).await;
            let replace = |at: usize| shard.local_replace_range(bucket, b"", None, [(&keys[at][..], Some(&b"x"[..]))]);
            let (first, second) = future::zip(Box::pin(replace(0)), Box::pin(replace(1))).await;
            first.and(second).unwrap();
            assert_eq!(count(&shard, bucket).await, 1);
        });
    }
}

#[test]
fn a_steady_writer_does_not_fail_the_deletion_of_a_range() {
    for shape in SHAPES {
        with_meter_of(small(1), shape, |meter| async move {
            let (shard, bucket, keys) = full_bucket(&meter, 2500).await;
            for some in keys.chunks(100) {
                shard.local_batch(some.iter().map(|key| (&key[..], Some(&b"x"[..])))).await.unwrap();
            }
            assert_eq!(count(&shard, bucket).await, keys.len());
            let is_deleted = Cell::new(false);
            let writing = async {
                while !is_deleted.get() {
                    for _ in 0..16 {
                        shard.local_put(&keys[keys.len() - 1], b"y").await.unwrap();
                    }
                    // A simulated write may take no time, and timers must still fire.
                    meter.scenario.env.sleep(Duration::from_micros(10)).await;
                }
            };
            let deleting = async {
                shard.local_delete_range(bucket, b"", None).await.unwrap();
                is_deleted.set(true);
            };
            future::zip(Box::pin(writing), Box::pin(deleting)).await;
            assert!(count(&shard, bucket).await <= 1);
        });
    }
}
