//! The trees of a core keep their gaps within one budget, and forget those that are of no use.

use super::{bulk_of, open, row_key, simulated, undecided::register, write_rows};
use crate::base::{ids::StorageId, time::Timestamp};
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View, head::head_of, retention::Gone};
use std::ops::{Bound, Range};

const LIMIT: usize = 1 << 20;
const SMALL_LIMIT: usize = 128 << 10;

/// Leaves a run of so many deleted rows behind every tenth row.
fn scatter(lsm: &Lsm, table: u32, runs: Range<u64>, deleted: u64) {
    for run in runs {
        write_rows(lsm, table, 10 * run..10 * run + 1 + deleted, Some(b"job"), 2);
        write_rows(lsm, table, 10 * run + 1..10 * run + 1 + deleted, None, 3);
    }
}

/// The rows and the steps of a scan over some of those runs.
async fn scan(lsm: &Lsm, table: u32, runs: Range<u64>, snapshot: u64) -> (u64, u64) {
    let before = lsm.statistics().skipped_entries;
    let range = (Bound::Included(row_key(table, 10 * runs.start)), Bound::Excluded(row_key(table, 10 * runs.end)));
    let (mut cursor, mut rows) = (lsm.cursor(View::at(Timestamp(snapshot)), range, Direction::Forward), 0);
    while cursor.next().await.unwrap() {
        rows += 1;
    }
    drop(cursor);
    (rows, lsm.statistics().skipped_entries - before)
}

/// Reads those rows in scans of a hundred, and returns the most steps of one.
async fn poll(lsm: &Lsm, table: u32, runs: Range<u64>) -> u64 {
    let mut most = 0;
    for first in runs.clone().step_by(100) {
        let last = runs.end.min(first + 100);
        let (rows, steps) = scan(lsm, table, first..last, 3).await;
        assert_eq!(rows, last - first);
        most = most.max(steps);
    }
    most
}

fn used(lsm: &Lsm) -> usize {
    lsm.engine().cleanup.gaps.budget.used()
}

#[test]
fn a_large_index_evicts_only_its_own_gaps_and_keeps_those_in_use() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        lsm.engine().cleanup.gaps.budget.set_limits(LIMIT, 256);
        // The gaps of the large index save more steps.
        [(1, 100, 2), (2, 10_000, 9)].into_iter().for_each(|(table, runs, dead)| scatter(&lsm, table, 0..runs, dead));
        assert!(poll(&lsm, 1, 0..100).await >= 400 && poll(&lsm, 2, 0..100).await >= 1800, "the control");
        let mut costly = 0;
        for first in (100..10_000).step_by(100) {
            poll(&lsm, 2, first..first + 100).await;
            costly += u32::from(poll(&lsm, 2, 0..100).await > 100);
            assert!(used(&lsm) <= LIMIT);
        }
        assert_eq!(costly, 0);
        assert_eq!(poll(&lsm, 1, 0..100).await, 0);
        assert!(used(&lsm) > LIMIT / 2 && lsm.engine().cleanup.gaps.packed_bytes() > 0, "the control");
        lsm.close().await.unwrap();
    });
}

#[test]
fn packs_take_at_most_half_of_the_budget() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 256 << 20)).await;
        let gaps = &lsm.engine().cleanup.gaps;
        gaps.budget.set_limits(SMALL_LIMIT, 128);
        scatter(&lsm, 1, 0..10_000, 1);
        poll(&lsm, 1, 0..10_000).await;
        assert!((SMALL_LIMIT / 4..=SMALL_LIMIT / 2).contains(&gaps.packed_bytes()), "{}", gaps.packed_bytes());
        assert!(poll(&lsm, 1, 0..10_000).await >= 200, "the control: some were evicted");
        lsm.close().await.unwrap();
    });
}

/// A tree with packed gaps between the rows of table 1.
async fn with_packs(env: &Env) -> Lsm {
    let lsm = open(env, &Options::new("/lsm", 64 << 20)).await;
    lsm.engine().cleanup.gaps.budget.set_limits(SMALL_LIMIT, 128);
    scatter(&lsm, 1, 0..2000, 4);
    poll(&lsm, 1, 0..2000).await;
    assert!(lsm.engine().cleanup.gaps.packed_bytes() > 0);
    lsm
}

#[test]
fn packed_gaps_hide_no_row_that_is_written_or_loaded_later() {
    for (step, is_loaded) in [(100, false), (1, false), (100, true), (1, true)] {
        simulated(|env| async move {
            let lsm = with_packs(&env).await;
            let keys = Vec::from_iter((0..2000).step_by(step).map(|run| row_key(1, 10 * run + 2)));
            if is_loaded {
                register(&lsm, &[4], Resolution::Open);
                drop(lsm.install(bulk_of(&env, keys.iter().map(|key| (key.clone(), Some(&b"new"[..]))), 4).await));
                register(&lsm, &[4], Resolution::Committed(Timestamp(5)));
            } else {
                lsm.apply(keys.iter().map(|key| (&key[..], Some(&b"new"[..]))), Timestamp(4), LogPosition(4));
            }
            for first in (0..2000).step_by(100) {
                assert_eq!(scan(&lsm, 1, first..first + 100, 5).await.0, 100 + 100 / step as u64);
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn only_a_scan_that_has_taken_some_steps_unpacks_gaps() {
    simulated(|env| async move {
        let lsm = with_packs(&env).await;
        let gaps = &lsm.engine().cleanup.gaps;
        gaps.budget.set_limits(LIMIT, 128);
        let before = gaps.packed_bytes();
        for run in (0..2000).step_by(20) {
            poll(&lsm, 1, run..run + 1).await;
        }
        assert_eq!(gaps.packed_bytes(), before);
        assert!(poll(&lsm, 1, 0..2000).await <= 60 && gaps.packed_bytes() < before / 10);
        lsm.close().await.unwrap();
    });
}

/// The gaps and piles of table 2 need more than half of the budget.
#[test]
fn idle_packs_make_room_for_what_cannot_be_packed() {
    for (ticks, is_packable, stay) in [(0, false, true), (10, false, false), (10, true, true)] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            lsm.engine().cleanup.gaps.budget.set_limits(SMALL_LIMIT, 128);
            scatter(&lsm, 1, 0..3000, 4);
            poll(&lsm, 1, 0..3000).await;
            scatter(&lsm, 2, 0..300, 4);
            for version in (10..14).filter(|_| !is_packable) {
                register(&lsm, &[version], Resolution::Open);
                (0..300).for_each(|run| write_rows(&lsm, 2, 10 * run..10 * run + 1, Some(b"taken"), version));
            }
            for _ in 0..4 {
                (0..ticks).for_each(|_| lsm.engine().store.memory.tick());
                poll(&lsm, 2, 0..300).await;
            }
            let packed = lsm.engine().cleanup.gaps.packed_bytes();
            assert_eq!(packed > SMALL_LIMIT / 3, stay, "{ticks}, {is_packable}: {packed} bytes");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn only_the_first_page_of_a_scan_takes_those_steps() {
    simulated(|env| async move {
        let lsm = with_packs(&env).await;
        let gaps = &lsm.engine().cleanup.gaps;
        gaps.budget.set_limits(LIMIT, 128);
        let (before, mut steps) = (gaps.packed_bytes(), 0);
        for first in (0..2000).step_by(20) {
            steps += poll(&lsm, 1, first..first + 20).await;
        }
        assert!(steps <= 70 && gaps.packed_bytes() < before / 10, "{steps} steps");
        lsm.close().await.unwrap();
    });
}

#[test]
fn packs_go_with_a_cleanup_or_their_table() {
    for reason in ["cleanup", "drop", "none"] {
        simulated(|env| async move {
            let lsm = with_packs(&env).await;
            let gaps = &lsm.engine().cleanup.gaps;
            match reason {
                "cleanup" => gaps.note_cleanup(&[(vec![], row_key(2, 0))], |_| Timestamp(3)),
                "drop" => {
                    _ = lsm.engine().gone.replace(Gone { storages: [StorageId(1)].into(), ..Gone::default() }.into())
                }
                _ => gaps.note_cleanup(&[(vec![], row_key(2, 0))], |_| Timestamp(2)),
            }
            lsm.flush().await.unwrap();
            assert_eq!(gaps.packed_bytes() > 0, reason == "none", "{reason}");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn margins_are_joined_to_their_gaps_before_any_is_evicted() {
    for limit in [4 * LIMIT, LIMIT] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            lsm.engine().cleanup.gaps.budget.set_limits(limit, 1024);
            scatter(&lsm, 1, 0..5000, 4);
            poll(&lsm, 1, 0..5000).await;
            assert_eq!(used(&lsm) > LIMIT, limit > LIMIT, "the control");
            let steps = poll(&lsm, 1, 0..5000).await;
            assert!(steps <= 10, "{limit}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn an_idle_tree_gives_way_to_another_of_its_core() {
    simulated(|env| async move {
        let options = Options::new("/idle", 64 << 20).with_shared_memory();
        let (idle, busy) = (open(&env, &options).await, open(&env, &Options { dir: "/busy".into(), ..options }).await);
        idle.engine().cleanup.gaps.budget.set_limits(LIMIT, 256);
        scatter(&idle, 1, 0..10_000, 4);
        poll(&idle, 1, 0..10_000).await;
        assert!(used(&busy) > LIMIT / 4 * 3, "the control");
        scatter(&busy, 1, 0..200, 4);
        assert!(poll(&busy, 1, 0..200).await >= 800, "the control");
        assert!(poll(&busy, 1, 0..200).await <= 10 && used(&busy) <= LIMIT);
        idle.close().await.unwrap();
        drop(idle);
        assert!((1..LIMIT / 2).contains(&used(&busy)), "{} bytes", used(&busy));
        busy.close().await.unwrap();
    });
}

/// The polls begin in the middle of their index, and meet only old versions.
#[test]
fn stale_gaps_make_room_for_tiling_unless_evictions_go_on() {
    for (stale_runs, ticks, is_tiled) in [(4000, 0, true), (20_000, 0, false), (20_000, 60, true)] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            lsm.engine().cleanup.gaps.budget.set_limits(LIMIT, 256);
            scatter(&lsm, 1, 0..stale_runs, 4);
            poll(&lsm, 1, 0..stale_runs).await;
            assert!(used(&lsm) > LIMIT / 4 * 3, "the control");
            (0..ticks).for_each(|_| lsm.engine().store.memory.tick());
            (0..600)
                .for_each(|job| (2..4).for_each(|at| write_rows(&lsm, 2, 10 * job..10 * job + 1, Some(b"job"), at)));
            assert!(poll(&lsm, 2, 0..600).await >= 99, "the control");
            assert_eq!(poll(&lsm, 2, 0..600).await <= 25, is_tiled, "{stale_runs}, {ticks}");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_block_cache_gives_up_what_the_gaps_take() {
    simulated(|env| async move {
        let cache_bytes = 8 << 20;
        let lsm = open(&env, &Options { cache_bytes, ..Options::new("/lsm", 256 << 20) }).await;
        write_rows(&lsm, 2, 0..12_000, Some(&[7; 1000]), 2);
        lsm.flush().await.unwrap();
        for row in (0..12_000).flat_map(|row| [row; 2]) {
            lsm.newest(&row_key(2, row)).await.unwrap();
        }
        let blocks = || lsm.engine().store.memory.cache.counts().bytes;
        let before = blocks();
        scatter(&lsm, 1, 0..2000, 4);
        poll(&lsm, 1, 0..2000).await;
        assert!(before + used(&lsm) > cache_bytes + (128 << 10), "the control: {before} and {}", used(&lsm));
        assert!(blocks() + used(&lsm) <= cache_bytes + (64 << 10));
        assert!((blocks() + used(&lsm) / 2..=cache_bytes).contains(&(lsm.statistics().cache_bytes as usize)));
        lsm.close().await.unwrap();
    });
}

#[test]
fn the_gaps_and_piles_of_a_dropped_table_go_with_the_next_flush() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        for table in 1..3 {
            scatter(&lsm, table, 0..1000, 4);
            for version in 10..14 {
                register(&lsm, &[version], Resolution::Open);
                (0..1000).for_each(|run| write_rows(&lsm, table, 10 * run..10 * run + 1, Some(b"taken"), version));
            }
            poll(&lsm, table, 0..1000).await;
        }
        let before = used(&lsm);
        lsm.engine().gone.replace(Gone { storages: [StorageId(1)].into(), ..Gone::default() }.into());
        lsm.flush().await.unwrap();
        let have_gaps = [1, 2].map(|table| lsm.engine().cleanup.gaps.count_in(head_of(&row_key(table, 0), 0)) > 0);
        assert!(have_gaps == [false, true] && used(&lsm) <= before / 8 * 5);
        lsm.close().await.unwrap();
    });
}

#[test]
fn writes_into_one_region_leave_the_gaps_of_the_others() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        scatter(&lsm, 1, 0..3000, 4);
        poll(&lsm, 1, 0..3000).await;
        write_rows(&lsm, 1, 100_000..170_000, Some(b"job"), 4);
        assert!(poll(&lsm, 1, 0..1500).await <= 10);
        assert!(poll(&lsm, 1, 2900..3000).await >= 800, "the control: the written region has forgotten its gaps");
        lsm.close().await.unwrap();
    });
}
