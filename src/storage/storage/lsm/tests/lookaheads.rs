//! Background scans find the dead keys in the ranges that polls read.

use super::gaps::{DIRECTIONS, cost, index_of, poll};
use super::{open, row_key, scan, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::storage::lsm::{Direction, Options, Purpose, Resolution, Usage, View};
use std::ops::{Bound, Range};
use std::time::Duration;

/// Each poll takes one job and ends before the next, as a poll of timers does.
#[test]
fn a_lookahead_finds_the_runs_that_later_polls_reach() {
    for (direction, flushes) in DIRECTIONS.into_iter().flat_map(|direction| (0..3).map(move |it| (direction, it))) {
        // The control: without a pause between the polls, no lookahead runs. Short runs are one core's share of long ones.
        for (pauses, apart) in [(true, 200), (false, 200), (true, 10), (false, 10)] {
            simulated(|env| async move {
                let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
                write_rows(&lsm, 1, 1..41 * apart, Some(b"job"), 2);
                if flushes > 0 {
                    lsm.flush().await.unwrap();
                }
                (0..41).for_each(|job| write_rows(&lsm, 1, apart * job + 1..apart * (job + 1), None, 3));
                if flushes > 1 {
                    lsm.flush().await.unwrap();
                }
                let mut most = 0;
                for taken in 0..40 {
                    let (row, all) = (apart * (taken + 1), index_of(&row_key(1, 0)));
                    let (row, keys) = match direction {
                        Direction::Forward => (row, all.start..row_key(1, row + 1)),
                        Direction::Backward => (41 * apart - row, row_key(1, 41 * apart - row)..all.end),
                    };
                    let (job, steps) = poll(&lsm, 3 + taken, keys, direction).await;
                    assert_eq!(job, Some(row_key(1, row)));
                    most = most.max(if taken > 0 { steps } else { 0 });
                    write_rows(&lsm, 1, row..row + 1, None, 4 + taken);
                    if pauses {
                        env.sleep(Duration::from_secs(1)).await;
                    }
                }
                assert_eq!(most <= 10, pauses, "{direction:?}, {flushes} flushes, {apart} apart: {most}");
                lsm.close().await.unwrap();
            });
        }
    }
}

#[test]
fn a_lookahead_finds_the_batch_that_was_deleted_since_the_last_poll() {
    // The control: without a pause between the polls, no lookahead runs.
    for (direction, pauses) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let mut most = 0;
            for batch in 1..20 {
                let (rows, before) = (100 * batch..100 * batch + 100, lsm.statistics().skipped_entries);
                write_rows(&lsm, 1, rows.clone(), Some(b"job"), 2 * batch);
                let (view, all) = (View::at(Timestamp(2 * batch)), index_of(&row_key(1, 0)));
                let mut cursor = lsm.cursor(view, (Bound::Included(all.start), Bound::Excluded(all.end)), direction);
                while cursor.next().await.unwrap() {}
                drop(cursor);
                most = most.max(lsm.statistics().skipped_entries - before);
                write_rows(&lsm, 1, rows, None, 2 * batch + 1);
                if pauses {
                    env.sleep(Duration::from_micros(10)).await;
                }
            }
            assert_eq!(most <= 2, pauses, "{direction:?}: {most}");
            lsm.close().await.unwrap();
        });
    }
}

/// The purge reaches far behind the rows that the poll has read.
#[test]
fn a_lookahead_follows_a_purge_also_among_the_gaps_and_scans_of_other_tables() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let poll_queue = async |at| poll(&lsm, at, index_of(&row_key(1, 0)), Direction::Forward).await;
        write_rows(&lsm, 1, 0..2000, Some(b"job"), 2);
        poll_queue(2).await;
        write_rows(&lsm, 1, 0..1, None, 3);
        poll_queue(3).await;
        env.sleep(Duration::from_secs(1)).await;
        for table in 2..30 {
            write_rows(&lsm, table, 0..500, Some(b"row"), 2);
            (0..500).step_by(5).for_each(|row| write_rows(&lsm, table, row + 1..row + 5, None, 3));
            scan(&lsm, table, 3, Direction::Forward).await;
        }
        write_rows(&lsm, 1, 1..1990, None, 4);
        env.sleep(Duration::from_secs(1)).await;
        let (job, steps) = poll_queue(4).await;
        assert!(job == Some(row_key(1, 1990)) && steps <= 2, "{steps} steps");
        lsm.close().await.unwrap();
    });
}

/// Two transactions have spilled their deletes, and commit one after the other.
#[test]
fn a_lookahead_that_meets_undecided_deletes_runs_again_after_their_commit() {
    // The control: without notice of the commits, no lookahead runs.
    for (direction, notifies) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let provisional = &lsm.engine().options.retention.provisional;
            write_rows(&lsm, 1, 0..200, Some(b"job"), 2);
            let all = index_of(&row_key(1, 0));
            let range = (Bound::Included(all.start), Bound::Excluded(all.end));
            let mut cursor = lsm.cursor(View::at(Timestamp(2)), range, direction);
            while cursor.next().await.unwrap() {}
            drop(cursor);
            for (version, rows) in [(3, 1..100), (4, 100..199)] {
                provisional.borrow_mut().set(Timestamp(version), Resolution::Open);
                write_rows(&lsm, 1, rows, None, version);
                env.sleep(Duration::from_secs(1)).await;
            }
            for version in [3, 4] {
                provisional.borrow_mut().set(Timestamp(version), Resolution::Committed(Timestamp(version + 2)));
                if notifies {
                    lsm.note_decisions();
                }
                env.sleep(Duration::from_millis(100)).await;
            }
            let (rows, steps) = cost(&lsm, 6, direction).await;
            assert_eq!((rows, steps <= 2), (2, notifies), "{direction:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_watches_of_idle_tables_leave_room_for_a_queue() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        for table in 1..20 {
            write_rows(&lsm, table, 0..60, Some(b"row"), 2);
        }
        for idle in 3..20 {
            scan(&lsm, idle, 2, Direction::Forward).await;
            write_rows(&lsm, idle, 0..60, None, 3);
        }
        // The worker reads another table before it commits.
        for table in [1, 2] {
            scan(&lsm, table, 3, Direction::Forward).await;
        }
        write_rows(&lsm, 1, 0..60, None, 4);
        env.sleep(Duration::from_secs(1)).await;
        assert_eq!(cost(&lsm, 4, Direction::Forward).await, (0, 0));
        lsm.close().await.unwrap();
    });
}

#[test]
fn only_deletes_in_a_range_that_is_still_polled_start_lookaheads() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let looks_ahead = async |rows: Range<u64>| {
            let before = lsm.statistics().lookahead_entries;
            write_rows(&lsm, 1, rows, None, 3);
            env.sleep(Duration::from_micros(10)).await;
            lsm.statistics().lookahead_entries > before
        };
        write_rows(&lsm, 1, 9000..9100, Some(b"job"), 2);
        assert!(!looks_ahead(9090..9100).await, "nothing is polled");
        poll(&lsm, 3, index_of(&row_key(1, 0)), Direction::Forward).await;
        assert!(!looks_ahead(9080..9090).await, "the poll has read only the first row");
        assert!(!looks_ahead(0..1).await, "a single delete");
        assert!(looks_ahead(1..2).await);
        let mut lookaheads = 0;
        for row in (2..2000).step_by(2) {
            lookaheads += u32::from(looks_ahead(row..row + 2).await);
        }
        assert!((100..600).contains(&lookaheads), "{lookaheads}");
        lsm.close().await.unwrap();
    });
}

/// Each tenant's queue is a range inside one index.
#[test]
fn the_last_pages_of_an_index_are_watched_in_either_direction() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..5000, Some(b"job"), 2);
            let read_page = async |tenant: u64| {
                let range = (Bound::Included(row_key(1, 100 * tenant)), Bound::Excluded(row_key(1, 100 * tenant + 20)));
                let mut cursor = lsm.cursor(View::at(Timestamp(2)), range, direction);
                cursor.set_usage(Usage::new(Purpose::Page, 1));
                while cursor.next().await.unwrap() {}
            };
            let looks_ahead = async |tenant: u64| {
                let before = lsm.statistics().lookahead_entries;
                write_rows(&lsm, 1, 100 * tenant..100 * tenant + 20, None, 3);
                env.sleep(Duration::from_secs(1)).await;
                lsm.statistics().lookahead_entries > before
            };
            // A repeated poll finds its watch, and displaces no other.
            for tenant in (1..=40).chain([30; 20]) {
                read_page(tenant).await;
            }
            assert!(!looks_ahead(24).await, "{direction:?}: the control, which later pages have displaced");
            for tenant in [25, 30, 40] {
                assert!(looks_ahead(tenant).await, "{direction:?}: {tenant}");
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_lookahead_finds_the_runs_that_a_slow_poll_had_to_discard() {
    // The control: without a pause between the polls, no lookahead runs.
    // A portal reads far ahead of the rows that its client has fetched.
    for (pauses, rows) in [(true, 1), (true, 200), (true, 2000), (false, 1)] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..2500, Some(b"job"), 2);
            write_rows(&lsm, 1, 0..30, None, 3);
            let all = index_of(&row_key(1, 0));
            let range = (Bound::Included(all.start.clone()), Bound::Excluded(all.end.clone()));
            let mut slow = lsm.cursor(View::at(Timestamp(3)), range, Direction::Forward);
            for _ in 0..rows {
                assert!(slow.next().await.unwrap());
            }
            write_rows(&lsm, 1, 3000..8000, Some(b"job"), 4);
            drop(slow);
            if pauses {
                env.sleep(Duration::from_micros(10)).await;
            }
            let (job, steps) = poll(&lsm, 4, all, Direction::Forward).await;
            assert_eq!((job, steps == 0), (Some(row_key(1, 30)), pauses), "{rows} rows: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}
