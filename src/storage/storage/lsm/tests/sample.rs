//! Size estimates and key samples.

use super::{Random, open, row_key, simulated, write_rows};
use crate::{
    base::{ids::StorageId, time::Timestamp},
    storage::{
        log::LogPosition,
        lsm::{Compression, KeySample, Options, storage_range},
    },
};

fn row_of(sample: &KeySample) -> u64 {
    u64::from_be_bytes(sample.key[8..].try_into().unwrap())
}

#[test]
fn a_small_table_is_measured_exactly_in_the_memtable_and_closely_within_one_block() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 8 << 20)).await;
        (1..4).for_each(|storage| write_rows(&lsm, storage, 0..10, Some(&[7; 84]), 2));
        let (start, end) = storage_range(StorageId(2));
        for error_max in [0, 10] {
            assert!(lsm.approximate_bytes(&start, &end).await.unwrap().abs_diff(1000) <= error_max);
            let samples = lsm.sample_keys(&start, &end, 100).await.unwrap();
            assert_eq!(samples.iter().map(row_of).collect::<Vec<_>>(), Vec::from_iter(0..10));
            assert!(samples.iter().all(|sample| sample.bytes.abs_diff(100) <= 2 * error_max), "{samples:?}");
            let halves = lsm.sample_keys(&start, &end, 2).await.unwrap();
            assert_eq!(halves.iter().map(row_of).collect::<Vec<_>>(), [2, 7]);
            for (start, end) in [(&end, &start), (&start, &start), (&row_key(2, 10), &end)] {
                assert_eq!(lsm.approximate_bytes(start, end).await.unwrap(), 0);
                assert_eq!(lsm.sample_keys(start, end, 5).await.unwrap(), []);
            }
            assert_eq!(lsm.sample_keys(&start, &end, 0).await.unwrap(), []);
            lsm.flush().await.unwrap();
        }
    });
}

#[test]
fn samples_are_spread_by_bytes_and_read_few_blocks() {
    simulated(|env| async move {
        let options = Options { cache_bytes: 0, compression: Compression::None, ..Options::new("/lsm", 32 << 20) };
        let lsm = open(&env, &Options { block_bytes: 2 << 10, ..options }).await;
        // Rows from 30,000 on are three times as long, so half of the bytes lie on either side. They come in random order.
        let mut rows = Vec::from_iter(0..40_000u64);
        let mut random = Random(3);
        (1..rows.len()).for_each(|at| rows.swap(at, random.below(at as u64 + 1) as usize));
        for row in rows {
            let value = vec![7; if row < 30_000 { 184 } else { 584 }];
            lsm.apply([(&row_key(2, row)[..], Some(&value[..]))], Timestamp(2), LogPosition(2));
        }
        env.sleep(std::time::Duration::from_secs(5)).await;
        let before = lsm.statistics();
        assert!(before.flushes >= 3 && before.entries < 40_000, "{before:?}");
        for (from, to, bytes) in [(0, 40_000, 12_000_000), (5000, 15_000, 2_000_000), (29_000, 31_000, 800_000)] {
            let estimate = lsm.approximate_bytes(&row_key(2, from), &row_key(2, to)).await.unwrap();
            assert!(estimate.abs_diff(bytes) < bytes / 10, "{estimate} for {bytes}");
        }
        let (start, end) = storage_range(StorageId(2));
        let samples = lsm.sample_keys(&start, &end, 64).await.unwrap();
        assert!((48..=65).contains(&samples.len()) && samples.is_sorted_by(|a, b| a.key < b.key), "{}", samples.len());
        let below: u64 = samples.iter().filter(|sample| row_of(sample) < 30_000).map(|sample| sample.bytes).sum();
        let all: u64 = samples.iter().map(|sample| sample.bytes).sum();
        assert!(all.abs_diff(12_000_000) < 600_000 && below.abs_diff(all / 2) < all / 20, "{below} of {all}");
        let read = lsm.statistics().disk_bytes_read - before.disk_bytes_read;
        assert!(read < all / 10, "{read} bytes read");
    });
}
