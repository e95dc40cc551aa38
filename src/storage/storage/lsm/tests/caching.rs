//! What reads take from the disk, and what compaction writes to it, in bytes.

use super::{Random, open, row_key, simulated, write_rows};
use crate::{
    base::time::Timestamp,
    storage::lsm::{
        Cached, Compression, Lsm, Options, Resolution, View,
        run::{Reading, RunCursor, Walk},
        table::filter,
    },
};
use std::{ops::Bound, time::Duration};

const VALUE: Option<&[u8]> = Some(&[7; 1000]);

fn options(dir: &str) -> Options {
    let options = Options::new(dir, 64 << 20);
    options.retention.horizon.set(Timestamp(1));
    options
}

fn cached(lsm: &Lsm, row: u64, at: u64) -> Option<Timestamp> {
    match lsm.get_cached(&View::at(Timestamp(at)), &row_key(100, row)).unwrap() {
        Cached::Found(value) => Some(value.timestamp()),
        Cached::Absent | Cached::Unknown => None,
    }
}

#[test]
fn flushes_and_compactions_leave_the_cache_warm_and_without_dead_blocks() {
    simulated(|env| async move {
        let options = options("/lsm");
        let (lsm, mut sizes) = (open(&env, &options).await, Vec::new());
        for at in 2..5 {
            write_rows(&lsm, 100, 0..3000, VALUE, at);
            options.retention.horizon.set(Timestamp(at));
            lsm.vacuum(None).await.unwrap();
            env.sleep(Duration::from_secs(5)).await;
            assert!((0..3000).all(|row| cached(&lsm, row, at) == Some(Timestamp(at))));
            sizes.push(lsm.statistics().cache_bytes);
        }
        assert!(sizes[2] < sizes[0] + (1 << 20), "{sizes:?}");
    });
}

#[test]
fn a_cache_holds_more_than_its_size_of_compressible_rows() {
    simulated(|env| async move {
        for (dir, compression) in [("/lz4", Compression::Lz4), ("/plain", Compression::None)] {
            let lsm = open(&env, &Options { cache_bytes: 512 << 10, compression, ..options(dir) }).await;
            write_rows(&lsm, 100, 0..1500, VALUE, 2);
            lsm.flush().await.unwrap();
            let (mut random, mut misses) = (Random(1), 0);
            for step in 0..3000 {
                let before = lsm.statistics().disk_bytes_read;
                let value = lsm.get(&View::at(Timestamp(2)), &row_key(100, random.below(1500))).await.unwrap();
                assert_eq!(value.as_deref(), VALUE);
                assert!(lsm.statistics().cache_bytes <= 512 << 10);
                misses += u32::from(step >= 2000 && lsm.statistics().disk_bytes_read > before);
            }
            assert_eq!(misses < 150, compression == Compression::Lz4, "{misses} of 1000 lookups read from {dir}");
        }
    });
}

#[test]
fn a_prefetch_reads_each_missing_block_once() {
    simulated(|env| async move {
        let lsm = open(&env, &options("/lsm")).await;
        write_rows(&lsm, 100, 0..1000, VALUE, 2);
        lsm.flush().await.unwrap();
        let (rows, before) = ((0..4).chain(500..504).chain(900..904), lsm.statistics().disk_bytes_read);
        assert!(rows.clone().all(|row| cached(&lsm, row, 2).is_none()));
        let keys = Vec::from_iter(rows.clone().map(|row| row_key(100, row)));
        lsm.prefetch(&View::at(Timestamp(2)), keys.iter().map(Vec::as_slice)).await;
        assert!(rows.clone().all(|row| cached(&lsm, row, 2).is_some()));
        assert!(lsm.statistics().disk_bytes_read - before < 10 * 4096);
    });
}

#[test]
fn a_hint_outlives_a_stamp_and_other_sstables_but_not_a_newer_version() {
    simulated(|env| async move {
        let options = options("/lsm");
        let (lsm, provisional) = (open(&env, &options).await, &options.retention.provisional);
        let hinted = || lsm.memory().cache.get_hinted(lsm.engine().store.tree, filter::hash(&row_key(100, 5)));
        provisional.borrow_mut().set(Timestamp(2), Resolution::Open);
        write_rows(&lsm, 100, 0..10, VALUE, 2);
        lsm.flush().await.unwrap();
        lsm.newest(&row_key(100, 5)).await.unwrap();
        lsm.newest_cached(&row_key(100, 5)).unwrap();
        provisional.borrow_mut().set(Timestamp(2), Resolution::Committed(Timestamp(4)));
        lsm.settle().await.unwrap();
        provisional.borrow_mut().remove(Timestamp(2));
        write_rows(&lsm, 101, 0..10, VALUE, 5);
        lsm.flush().await.unwrap();
        // The stamped SSTable was opened anew and has no index in memory, so only the hint can find the row.
        assert_eq!([cached(&lsm, 5, 5), cached(&lsm, 5, 3), cached(&lsm, 6, 5)], [Some(Timestamp(4)), None, None]);
        assert_eq!(hinted().unwrap().stamp, Some(Timestamp(4)));
        write_rows(&lsm, 100, 5..6, VALUE, 6);
        lsm.flush().await.unwrap();
        lsm.newest(&row_key(100, 5)).await.unwrap();
        assert_eq!(cached(&lsm, 5, 6), Some(Timestamp(6)));
    });
}

#[test]
fn writes_on_both_sides_of_a_load_do_not_have_it_rewritten() {
    simulated(|env| async move {
        let lsm = open(&env, &Options { compression: Compression::None, ..options("/lsm") }).await;
        write_rows(&lsm, 100, 0..3000, VALUE, 2);
        for at in 3..12 {
            lsm.flush().await.unwrap();
            lsm.settle().await.unwrap();
            write_rows(&lsm, 99, 0..1, VALUE, at);
            write_rows(&lsm, 101, 0..1, VALUE, at);
        }
        let written = lsm.statistics().compaction_bytes_written;
        assert!((1..1 << 20).contains(&written), "{written}");
    });
}

#[test]
fn appended_rows_are_not_rewritten_for_the_counter_before_them() {
    simulated(|env| async move {
        let lsm =
            open(&env, &Options { compression: Compression::None, table_bytes: 1 << 20, ..options("/lsm") }).await;
        for step in 0..40 {
            write_rows(&lsm, 1, 0..1, Some(b"counter"), 2 + step);
            write_rows(&lsm, 100, step * 100..(step + 1) * 100, VALUE, 2 + step);
            lsm.flush().await.unwrap();
            lsm.settle().await.unwrap();
        }
        let written = lsm.statistics().compaction_bytes_written;
        assert!(written < 2_000_000, "compaction wrote {written} bytes for 4 MB of rows");
    });
}

#[test]
fn a_seek_into_another_sstable_takes_no_block_that_was_read_ahead() {
    simulated(|env| async move {
        let lsm = open(&env, &Options { compression: Compression::None, ..options("/lsm") }).await;
        // Both have their blocks at the same offsets.
        for storage in [100, 101] {
            write_rows(&lsm, storage, 0..50, VALUE, 2);
            lsm.flush().await.unwrap();
        }
        let mut tables = Vec::from_iter(lsm.engine().current().version.tables().cloned());
        tables.sort_by_key(|table| table.meta.number);
        for (forward, storage, row) in [(true, 101, 25), (false, 100, 24)] {
            let reading = Reading { read_ahead_bytes: 1 << 20, keep: false, eager: true };
            let mut run = RunCursor::new(tables.clone(), forward, Bound::Unbounded, reading);
            let bound = row_key(storage, 25);
            for target in [None, Some((&bound[..], Timestamp::MAX))] {
                run.seek(target);
                while run.resume().unwrap() == Walk::Load {
                    run.load().await.unwrap();
                }
            }
            assert_eq!(run.key(), &row_key(storage, row)[..]);
        }
    });
}
