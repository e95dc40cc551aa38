//! The trees of a core keep their gaps within one budget, and forget those that are of no use.

use super::{open, row_key, simulated, undecided::register, write_rows};
use crate::base::{ids::StorageId, time::Timestamp};
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View, head::head_of, retention::Gone};
use std::ops::{Bound, Range};

const LIMIT: usize = 1 << 20;

/// Leaves a run of so many deleted rows behind every tenth row.
fn scatter(lsm: &Lsm, table: u32, runs: Range<u64>, deleted: u64) {
    for run in runs {
        write_rows(lsm, table, 10 * run..10 * run + 1 + deleted, Some(b"job"), 2);
        write_rows(lsm, table, 10 * run + 1..10 * run + 1 + deleted, None, 3);
    }
}

/// Reads those rows in scans of a hundred, and returns the most steps of one.
async fn poll(lsm: &Lsm, table: u32, runs: Range<u64>) -> u64 {
    let mut most = 0;
    for first in runs.clone().step_by(100) {
        let (before, last) = (lsm.statistics().skipped_entries, runs.end.min(first + 100));
        let range = (Bound::Included(row_key(table, 10 * first)), Bound::Excluded(row_key(table, 10 * last)));
        let (mut cursor, mut rows) = (lsm.cursor(View::at(Timestamp(3)), range, Direction::Forward), 0);
        while cursor.next().await.unwrap() {
            rows += 1;
        }
        drop(cursor);
        assert_eq!(rows, last - first);
        most = most.max(lsm.statistics().skipped_entries - before);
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
        assert!(costly <= 10, "{costly} of 99 polls");
        assert_eq!(poll(&lsm, 1, 0..100).await, 0);
        assert!(used(&lsm) > LIMIT / 2 && poll(&lsm, 2, 100..10_000).await >= 1800, "the control");
        lsm.close().await.unwrap();
    });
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
