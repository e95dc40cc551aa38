//! A transaction that polls again at its snapshot seeks past what was written since, and still finds every row that it sees.

use super::gaps::{DIRECTIONS, cost};
use super::undecided::{load, register, spill};
use super::{bulk_of, open, row_key, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Cursor, Direction, Lsm, Options, Resolution, View};
use std::{ops::Bound, time::Duration};

/// The poller's.
const SNAPSHOT: u64 = 10;
const JOB: Option<&[u8]> = Some(b"job");

/// Ten jobs at the multiples of 1,000, with deleted ones at the other multiples of 10.
async fn queue(env: &Env) -> Lsm {
    let lsm = open(env, &Options::new("/lsm", 64 << 20)).await;
    for row in (0..10_000).step_by(10) {
        write_rows(&lsm, 1, row..row + 1, JOB, 2);
    }
    for row in (0..10_000).step_by(10).filter(|row| row % 1000 > 0) {
        write_rows(&lsm, 1, row..row + 1, None, 3);
    }
    lsm
}

/// Others insert and delete 100 jobs among those and behind them, and update the ten.
fn churn(lsm: &Lsm, at: u64) {
    for row in (at % 10 + 10..12_000).step_by(120).filter(|row| row % 10 > 0) {
        write_rows(lsm, 1, row..row + 1, JOB, at);
        write_rows(lsm, 1, row..row + 1, None, at + 1);
    }
    (0..10).for_each(|job| write_rows(lsm, 1, 1000 * job..1000 * job + 1, Some(b"taken"), at));
}

fn begin(lsm: &Lsm, (snapshot, own): (u64, &[u64]), is_repeated: bool, direction: Direction) -> Cursor {
    let view = View { snapshot: Timestamp(snapshot), own: own.iter().copied().map(Timestamp).collect() };
    let range = (Bound::Included(row_key(1, 0)), Bound::Excluded(row_key(1, 1 << 40)));
    lsm.cursor_for((view, is_repeated), range, direction)
}

/// Reads at most so many rows. Returns their number and the steps.
async fn read(lsm: &Lsm, mut cursor: Cursor, limit: usize) -> (usize, u64) {
    let (before, mut rows) = (lsm.statistics().skipped_entries, 0);
    while rows < limit && cursor.next().await.unwrap() {
        assert_eq!(Some(cursor.value()), JOB);
        rows += 1;
    }
    drop(cursor);
    (rows, lsm.statistics().skipped_entries - before)
}

async fn poll(lsm: &Lsm, own: &[u64], direction: Direction) -> (usize, u64) {
    read(lsm, begin(lsm, (SNAPSHOT, own), true, direction), usize::MAX).await
}

/// Runs a test in both directions on a queue that was polled once.
fn after_first_poll(test: impl AsyncFn(&Env, &Lsm, Direction) + Copy + 'static) {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = queue(&env).await;
            assert_eq!(poll(&lsm, &[], direction).await.0, 10);
            test(&env, &lsm, direction).await;
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn later_polls_take_a_step_for_each_job_at_most_whatever_others_have_written() {
    after_first_poll(async |_, lsm, direction| {
        for round in 0..20 {
            churn(lsm, 101 + 2 * round);
            cost(lsm, 1000, direction).await;
            if round % 8 == 7 {
                lsm.flush().await.unwrap();
            }
            let (rows, steps) = poll(lsm, &[], direction).await;
            assert!(rows == 10 && steps <= 11, "{direction:?}, round {round}: {rows} rows, {steps} steps");
        }
        let (rows, steps) = read(lsm, begin(lsm, (SNAPSHOT, &[]), false, direction), usize::MAX).await;
        assert!(rows == 10 && steps > 1000, "the control: {steps} steps without the list");
    });
}

#[test]
fn a_poll_knows_whether_its_list_has_passed_newer_versions() {
    after_first_poll(async |_, lsm, direction| {
        for has_newer in [false, true, true] {
            let mut cursor = begin(lsm, (SNAPSHOT, &[]), true, direction);
            while cursor.next().await.unwrap() {}
            assert_eq!(cursor.has_passed_newer(), has_newer);
            drop(cursor);
            if !has_newer {
                write_rows(lsm, 1, 505..506, JOB, 20);
            }
        }
    });
}

#[test]
fn a_list_outlasts_the_spills_and_commits_of_others() {
    after_first_poll(async |env, lsm, direction| {
        spill(lsm, (5..10_000).step_by(10), JOB, 20);
        load(env, lsm, (6..10_000).step_by(10), 21, false).await;
        for resolution in [Resolution::Open, Resolution::Committed(Timestamp(30))] {
            register(lsm, &[20, 21], resolution);
            let (rows, steps) = poll(lsm, &[], direction).await;
            assert!(rows == 10 && steps <= 11, "{direction:?}: {rows} rows, {steps} steps");
        }
    });
}

#[test]
fn a_poll_finds_what_its_transaction_has_spilled_or_rolled_back_since() {
    after_first_poll(async |env, lsm, direction| {
        churn(lsm, 101);
        spill(lsm, (8..10_000).step_by(10), JOB, 199);
        spill(lsm, [505, 20_000].into_iter(), JOB, 200);
        let (rows, steps) = poll(lsm, &[200], direction).await;
        assert!(rows == 12 && steps <= 40, "{direction:?}: {rows} rows, {steps} steps");
        // More keys than a list tracks.
        spill(lsm, (7..1000).step_by(10), JOB, 201);
        assert_eq!(poll(lsm, &[200, 201], direction).await.0, 112);
        spill(lsm, (7..1000).step_by(10).chain([505]), None, 202);
        assert_eq!(poll(lsm, &[200, 201, 202], direction).await.0, 11);
        load(env, lsm, [2505].into_iter(), 203, false).await;
        assert_eq!(poll(lsm, &[200, 201, 202, 203], direction).await.0, 12);
        register(lsm, &[202, 203], Resolution::Aborted);
        for own in [&[200, 201, 202, 203][..], &[200, 201]] {
            assert_eq!(poll(lsm, own, direction).await.0, 112);
        }
        assert_eq!(poll(lsm, &[], direction).await.0, 10);
    });
}

#[test]
fn a_poll_finds_the_rows_that_arrive_late_in_its_snapshot() {
    after_first_poll(async |env, lsm, direction| {
        write_rows(lsm, 1, 505..506, JOB, SNAPSHOT);
        assert_eq!(poll(lsm, &[], direction).await.0, 11);

        spill(lsm, [1505].into_iter(), JOB, 5);
        assert_eq!(poll(lsm, &[], direction).await.0, 11);
        register(lsm, &[5], Resolution::Committed(Timestamp(SNAPSHOT)));
        assert_eq!(poll(lsm, &[], direction).await.0, 12);

        drop(lsm.install(bulk_of(env, [(row_key(1, 2505), JOB)], 6).await));
        assert_eq!(poll(lsm, &[], direction).await.0, 13);

        // This one is written behind a scan that is still open.
        let mut slow = begin(lsm, (SNAPSHOT, &[]), true, direction);
        while slow.next().await.unwrap() {}
        write_rows(lsm, 1, 3505..3506, JOB, 7);
        drop(slow);
        assert_eq!(poll(lsm, &[], direction).await.0, 14);
    });
}

#[test]
fn a_lookahead_extends_the_list_of_polls_that_go_further_each_time() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = queue(&env).await;
            for limit in 1..=10 {
                let (rows, steps) = read(&lsm, begin(&lsm, (SNAPSHOT, &[]), true, direction), limit).await;
                assert!(rows == limit && (limit <= 2 || steps <= 11), "{direction:?}, {limit}: {steps} steps");
                env.sleep(Duration::from_millis(100)).await;
                churn(&lsm, 100 + 2 * limit as u64 + 1);
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_list_of_a_long_transaction_outlasts_those_of_short_ones() {
    after_first_poll(async |_, lsm, direction| {
        for snapshot in SNAPSHOT + 1..1000 {
            read(lsm, begin(lsm, (snapshot, &[]), true, direction), 10).await;
        }
        churn(lsm, 1001);
        assert!(poll(lsm, &[], direction).await.1 <= 11);
        let (_, steps) = read(lsm, begin(lsm, (500, &[]), true, direction), 10).await;
        assert!(steps > 11, "the control: most lists were evicted, but one took {steps} steps");
    });
}

#[test]
fn a_scan_seeks_past_the_newer_versions_of_a_row() {
    for (direction, is_flushed) in DIRECTIONS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..3, JOB, 2);
            (20..500).for_each(|at| write_rows(&lsm, 1, 0..3, Some(b"taken"), at));
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            assert_eq!(read(&lsm, begin(&lsm, (SNAPSHOT, &[]), false, direction), 10).await, (3, 6));
            lsm.close().await.unwrap();
        });
    }
}

/// The spill is stored with a timestamp before the snapshot, so a seek for the snapshot would find it again.
#[test]
fn a_scan_seeks_past_a_spill_that_has_committed_after_its_snapshot() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        lsm.engine().options.retention.horizon.set(Timestamp(1));
        spill(&lsm, 0..3, JOB, 5);
        lsm.flush().await.unwrap();
        register(&lsm, &[5], Resolution::Committed(Timestamp(20)));
        lsm.settle().await.unwrap();
        assert!(lsm.engine().current().version.tables().any(|table| table.meta.stamp.is_some()), "the control");
        write_rows(&lsm, 1, 0..3, None, 30);
        let cursor = begin(&lsm, (SNAPSHOT, &[]), false, Direction::Forward);
        assert_eq!(read(&lsm, cursor, 10).await, (0, 6));
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_poll_finds_its_own_spill_behind_more_spills_of_others_than_a_list_tracks() {
    after_first_poll(async |_, lsm, direction| {
        (100..170).for_each(|version| spill(lsm, [10 * version + 1].into_iter(), JOB, version));
        spill(lsm, [5005].into_iter(), JOB, 200);
        assert_eq!(poll(lsm, &[200], direction).await.0, 11);
    });
}

#[test]
fn a_short_poll_keeps_the_later_writes_of_its_transaction_in_the_rest_of_the_list() {
    after_first_poll(async |_, lsm, direction| {
        spill(lsm, [5000].into_iter(), None, 200);
        assert_eq!(read(lsm, begin(lsm, (SNAPSHOT, &[200]), true, direction), 1).await.0, 1);
        write_rows(lsm, 1, 505..506, JOB, 201);
        assert_eq!(poll(lsm, &[200], direction).await.0, 9);
    });
}

#[test]
fn a_list_ends_before_the_rows_that_its_scan_has_not_recorded() {
    for (direction, takes_segments) in DIRECTIONS.map(|it| (it, false)).into_iter().chain([(Direction::Forward, true)])
    {
        simulated(|env| async move {
            let lsm = open(&env, &Options { block_bytes: 500, ..Options::new("/lsm", 64 << 20) }).await;
            let jobs = if takes_segments { 120 } else { 300 };
            write_rows(&lsm, 1, 0..jobs, JOB, 2);
            lsm.flush().await.unwrap();
            let (mut cursor, mut segments) = (begin(&lsm, (SNAPSHOT, &[]), true, direction), 0);
            while cursor.next().await.unwrap() {
                if takes_segments && cursor.is_at_segment() {
                    segments += cursor.take_new_segment().await.map(|_| 1).unwrap();
                }
            }
            assert_eq!(segments > 0, takes_segments, "the control");
            drop(cursor);
            write_rows(&lsm, 1, 0..jobs, None, 20);
            assert_eq!(poll(&lsm, &[], direction).await.0, jobs as usize);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_spilled_keys_that_lists_track_count_towards_their_memory() {
    after_first_poll(async |_, lsm, direction| {
        for snapshot in SNAPSHOT + 1..200 {
            read(lsm, begin(lsm, (snapshot, &[]), true, direction), usize::MAX).await;
        }
        register(lsm, &[300], Resolution::Open);
        for row in 0..20 {
            let key = [row_key(1, row), vec![0; 2000]].concat();
            lsm.apply([(&key[..], JOB)], Timestamp(300), LogPosition(300));
        }
        let bytes = lsm.engine().cleanup.gaps.row_lists.bytes();
        assert!((128 << 10..=256 << 10).contains(&bytes), "{bytes}");
    });
}

#[test]
fn a_poll_that_starts_outside_its_list_follows_it() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = queue(&env).await;
            for round in 0..20 {
                let (first, end) = (row_key(1, 1500 - round), row_key(1, 8500 + round));
                let (range, view) = ((Bound::Included(first), Bound::Excluded(end)), View::at(Timestamp(SNAPSHOT)));
                let (rows, steps) = read(&lsm, lsm.cursor_for((view, true), range, direction), 10).await;
                assert!(rows == 7 && (round == 0 || steps <= 12), "{direction:?}, {round}: {steps} steps");
                churn(&lsm, 101 + 2 * round);
            }
            // This one ends before it comes to the list, and must not take the rows between for absent.
            for (limit, rows) in [(1, 1), (20, 10)] {
                write_rows(&lsm, 1, 1..10_000, Some(b"taken"), 200 + limit as u64);
                assert_eq!(read(&lsm, begin(&lsm, (SNAPSHOT, &[]), true, direction), limit).await.0, rows);
            }
            lsm.close().await.unwrap();
        });
    }
}
