//! Old versions and tombstones stop costing reads.

use super::{Random, cost, open, row_key, scan, simulated, tiny, write_rows};
use crate::{
    base::{ids::StorageId, time::Timestamp},
    storage::{
        log::LogPosition,
        lsm::{Direction, Lsm, Options, Resolution, View},
    },
};
use std::{path::Path, rc::Rc, time::Duration};

const MINUTE: Duration = Duration::from_secs(60);

fn options() -> Options {
    let options = Options::new("/lsm", 256 << 20);
    options.retention.horizon.set(Timestamp(1));
    options
}

fn update_often(lsm: &Lsm, rows: u64, times: u64) {
    (2..times + 2).for_each(|at| write_rows(lsm, 1, 0..rows, Some(&[at.to_be_bytes(); 8].concat()), at));
}

#[test]
fn a_scan_seeks_past_long_version_chains() {
    simulated(|env| async move {
        let lsm = open(&env, &Options { cache_bytes: 0, read_ahead_bytes: 0, ..options() }).await;
        update_often(&lsm, 10, 5000);
        let at = |at: u64| vec![[at.to_be_bytes(); 8].concat(); 10];
        for direction in [Direction::Forward, Direction::Backward] {
            let (rows, skipped) = cost(&lsm, 5001, direction).await;
            assert!(rows == 10 && skipped <= 10 * 20, "{direction:?}: {rows} rows, {skipped} skipped");
            for snapshot in [2, 9, 10, 11, 12, 2500, 5001] {
                assert_eq!(scan(&lsm, 1, snapshot, direction).await, at(snapshot), "{direction:?}");
            }
        }
        lsm.flush().await.unwrap();
        assert_eq!(lsm.statistics().entries, 50_000, "the horizon keeps them all");
        for direction in [Direction::Forward, Direction::Backward] {
            let (rows, skipped) = cost(&lsm, 5001, direction).await;
            assert!(rows == 10 && skipped <= 10 * 30, "{direction:?}: {rows} rows, {skipped} skipped");
            for snapshot in [2, 9, 10, 11, 12, 2500, 5001] {
                assert_eq!(scan(&lsm, 1, snapshot, direction).await, at(snapshot), "{direction:?}");
            }
        }
        lsm.close().await.unwrap();
    });
}

/// Blocks and SSTables have random shapes, and long keys spread the versions of a row over several index blocks.
#[test]
fn seeks_in_random_version_chains_find_the_version_of_every_snapshot() {
    for seed in 1..=12_u64 {
        simulated(|env| async move {
            let options = tiny(Path::new("/lsm"), Rc::default(), seed);
            let (lsm, mut random) = (open(&env, &options).await, Random(seed));
            let mut commits: Vec<(u64, u64, Option<Vec<u8>>)> = Vec::new();
            for at in (2..1200_u64).step_by(2) {
                let (row, value) = (random.below(3), (!random.one_in(5)).then(|| at.to_be_bytes().to_vec()));
                let resolve = |resolution| options.retention.provisional.borrow_mut().set(Timestamp(at), resolution);
                match random.below(8) {
                    0 => resolve(Resolution::Aborted),
                    1 => {
                        resolve(Resolution::Committed(Timestamp(at + 1)));
                        commits.push((row, at + 1, value.clone()));
                    }
                    _ => commits.push((row, at, value.clone())),
                }
                let key = [row_key(1, row), vec![7; seed as usize % 2 * 400]].concat();
                lsm.apply([(&key[..], value.as_deref())], Timestamp(at), LogPosition(at));
                if at.is_multiple_of(250) {
                    lsm.flush().await.unwrap();
                }
            }
            for snapshot in (2..1200_u64).step_by(23) {
                let newest = |row: u64| commits.iter().rfind(|it| it.0 == row && it.1 <= snapshot)?.2.clone();
                let expected = Vec::from_iter((0..3).rev().filter_map(newest));
                assert_eq!(scan(&lsm, 1, snapshot, Direction::Backward).await, expected, "seed {seed} at {snapshot}");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// The versions of each row span blocks, SSTables and the memtable. Some are tombstones, and some are undecided.
#[test]
fn a_seek_in_a_version_chain_finds_the_version_of_every_snapshot() {
    simulated(|env| async move {
        let options = options();
        let lsm = open(&env, &options).await;
        let is_open = |at: u64| at % 7 < 2 && at > 2;
        let value = |at: u64| (!at.is_multiple_of(5)).then(|| [at.to_be_bytes(); 16].concat());
        for at in 2..600 {
            if is_open(at) {
                options.retention.provisional.borrow_mut().set(Timestamp(at), Resolution::Open);
            }
            write_rows(&lsm, 1, 0..3, value(at).as_deref(), at);
            if at.is_multiple_of(280) {
                lsm.flush().await.unwrap();
            }
        }
        for snapshot in 2..600 {
            let newest = (2..=snapshot).rfind(|at| !is_open(*at)).and_then(value);
            let expected = newest.map_or(Vec::new(), |value| vec![value; 3]);
            for direction in [Direction::Backward, Direction::Forward] {
                assert_eq!(scan(&lsm, 1, snapshot, direction).await, expected, "{snapshot} {direction:?}");
            }
        }
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_memtable_of_old_versions_is_flushed_once_writes_pause_and_the_horizon_has_passed() {
    simulated(|env| async move {
        let options = options();
        let lsm = open(&env, &options).await;
        update_often(&lsm, 100, 1000);
        env.sleep(MINUTE).await;
        assert_eq!(lsm.statistics().flushes, 0, "a snapshot still needs the versions");
        options.retention.horizon.set(Timestamp(1001));
        env.sleep(Duration::from_secs(5)).await;
        assert_eq!(lsm.statistics().entries, 100);
        assert_eq!(cost(&lsm, 1001, Direction::Forward).await, (100, 0));
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_memtable_of_live_rows_is_left_alone() {
    simulated(|env| async move {
        let options = options();
        let lsm = open(&env, &options).await;
        write_rows(&lsm, 1, 0..20_000, Some(b"row"), 2);
        write_rows(&lsm, 1, 0..2000, None, 3);
        options.retention.horizon.set(Timestamp(3));
        assert_eq!(cost(&lsm, 3, Direction::Forward).await, (18_000, 4000));
        for _ in 0..30 {
            assert_eq!(cost(&lsm, 3, Direction::Forward).await, (18_000, 1));
            env.sleep(Duration::from_secs(2)).await;
        }
        assert_eq!(lsm.statistics().flushes, 0);
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_few_long_rows_are_freed_soon_after_their_deletion() {
    // The last is the control: as many short rows are not worth a compaction.
    for (is_flushed, storage, entries) in [(false, 1, 5000), (true, 1, 5000), (true, 2, 5100)] {
        simulated(|env| async move {
            let options = options();
            let lsm = open(&env, &options).await;
            let mut long = vec![0; 10_000];
            env.fill_random(&mut long);
            write_rows(&lsm, 1, 0..100, Some(&long), 2);
            write_rows(&lsm, 2, 0..5000, Some(b"short"), 2);
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            env.sleep(MINUTE).await;
            write_rows(&lsm, storage, 0..100, None, 3);
            options.retention.horizon.set(Timestamp(3));
            env.sleep(MINUTE).await;
            assert_eq!(lsm.statistics().entries, entries, "flushed: {is_flushed}, storage {storage}");
            lsm.close().await.unwrap();
        });
    }
}

/// The memtable is mostly live and the tombstones hide little of the tree, so only the readers can tell.
#[test]
fn readers_have_an_emptied_queue_compacted() {
    for direction in [Direction::Forward, Direction::Backward] {
        simulated(|env| async move {
            let options = options();
            let lsm = open(&env, &options).await;
            write_rows(&lsm, 1, 0..3001, Some(b"job"), 2);
            write_rows(&lsm, 2, 0..30_000, Some(b"other"), 2);
            lsm.flush().await.unwrap();
            write_rows(&lsm, 1, 0..3000, None, 3);
            write_rows(&lsm, 3, 0..3000, Some(b"other"), 3);
            options.retention.horizon.set(Timestamp(3));
            env.sleep(MINUTE).await;
            assert_eq!(cost(&lsm, 3, direction).await, (1, 6000));
            let mut scans = 1;
            while lsm.statistics().flushes == 1 {
                assert_eq!(cost(&lsm, 3, direction).await.0, 1);
                scans += 1;
                assert!(scans < 20, "{:?}", lsm.statistics());
                env.sleep(Duration::from_secs(1)).await;
            }
            let statistics = lsm.statistics();
            assert!(scans > 5, "one slow scan is cheaper than a compaction");
            assert_eq!((statistics.entries, statistics.tombstones), (33_001, 0));
            // The dead range outlives its entries, and must not ask for another cleanup.
            write_rows(&lsm, 3, 3000..3001, Some(b"other"), 3);
            for _ in 0..60 {
                assert_eq!(cost(&lsm, 3, direction).await, (1, 0));
                env.sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(lsm.statistics().flushes, statistics.flushes);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn vacuum_removes_what_the_horizon_has_passed_and_the_tree_remembers_that_horizon() {
    simulated(|env| async move {
        let options = options();
        let lsm = open(&env, &options).await;
        write_rows(&lsm, 1, 0..1000, Some(b"old"), 2);
        write_rows(&lsm, 1, 0..100, Some(b"new"), 3);
        write_rows(&lsm, 1, 100..200, None, 4);
        lsm.vacuum(Some(&[StorageId(2)])).await.unwrap();
        assert_eq!(lsm.statistics().flushes, 0, "the storage has nothing here");
        for (horizon, entries) in [(2, 1200), (3, 1100), (4, 900)] {
            options.retention.horizon.set(Timestamp(horizon));
            lsm.vacuum(Some(&[StorageId(1)])).await.unwrap();
            assert_eq!((lsm.statistics().entries, lsm.stored_horizon()), (entries, Timestamp(horizon)));
            assert_eq!(lsm.get(&View::at(Timestamp(horizon)), &row_key(1, 150)).await.unwrap().is_some(), horizon < 4);
        }
        let compactions = lsm.statistics().compactions;
        lsm.vacuum(None).await.unwrap();
        assert_eq!(lsm.statistics().compactions, compactions, "nothing is left to remove");
        lsm.close().await.unwrap();
        let lsm = open(&env, &Options::new("/lsm", 1 << 20)).await;
        assert_eq!(lsm.stored_horizon(), Timestamp(4));
        lsm.close().await.unwrap();
    });
}
