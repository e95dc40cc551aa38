//! Scans seek past the dead keys that earlier scans have found, and give the same rows.

use super::{bulk_of, open, row_key, scan, simulated, write_rows};
use crate::base::{key::prefix_end, time::Timestamp};
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View};
use std::ops::{Bound, Range};
use std::time::Duration;

pub const DIRECTIONS: [Direction; 2] = [Direction::Forward, Direction::Backward];

/// The rows of storage 1, and the entries stepped over.
pub async fn cost(lsm: &Lsm, at: u64, direction: Direction) -> (usize, u64) {
    let before = lsm.statistics().skipped_entries;
    (scan(lsm, 1, at, direction).await.len(), lsm.statistics().skipped_entries - before)
}

#[test]
fn a_run_of_dead_keys_costs_at_most_one_step() {
    for (spacing, flushes) in
        [2, 3, 7, 40].into_iter().flat_map(|spacing| (0..3).map(move |flushes| (spacing, flushes)))
    {
        for first in DIRECTIONS {
            simulated(|env| async move {
                let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
                write_rows(&lsm, 1, 0..60 * spacing, Some(b"job"), 2);
                if flushes > 0 {
                    lsm.flush().await.unwrap();
                }
                (0..60).for_each(|row| write_rows(&lsm, 1, row * spacing + 1..(row + 1) * spacing, None, 3));
                if flushes > 1 {
                    lsm.flush().await.unwrap();
                }
                assert!(cost(&lsm, 3, first).await.1 >= 120 * (spacing - 1));
                // A descending scan steps into each gap, unless the first one was descending too and has tiled the range.
                for (direction, steps) in
                    DIRECTIONS.into_iter().zip([0, if first == Direction::Forward { 60 } else { 1 }])
                {
                    let found = cost(&lsm, 3, direction).await;
                    assert_eq!(found, (60, steps), "{spacing} {flushes} {first:?} {direction:?}");
                    assert_eq!(cost(&lsm, 2, direction).await.0 as u64, 60 * spacing);
                }
                assert_eq!(lsm.newest(&row_key(1, 1)).await.unwrap(), Some((Timestamp(3), false)));
                lsm.close().await.unwrap();
            });
        }
    }
}

#[test]
fn the_old_versions_of_a_row_are_passed_with_the_gap_beside_it() {
    for (is_flushed, direction, most) in
        [(false, Direction::Forward, 0), (true, Direction::Forward, 0), (false, Direction::Backward, 62)]
    {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..1200, Some(b"job"), 2);
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            for row in (0..1200).step_by(20) {
                write_rows(&lsm, 1, row + 1..row + 20, None, 3);
                (4..7).for_each(|at| write_rows(&lsm, 1, row..row + 1, Some(&[at as u8]), at));
            }
            assert!(cost(&lsm, 6, direction).await.1 > 2000);
            let (rows, steps) = cost(&lsm, 6, direction).await;
            assert!(rows == 60 && steps <= most, "{is_flushed} {direction:?}: {steps}");
            for at in 4..7 {
                assert_eq!(scan(&lsm, 1, at, direction).await, vec![vec![at as u8]; 60]);
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_short_queue_keeps_its_gaps_however_long_its_keys_are() {
    for (direction, bytes) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, 2000), (direction, 16_000)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 256 << 20)).await;
            for (row, at) in (0..400_u64).flat_map(|row| [(row, 2), (row, 3)]) {
                let key = [row_key(1, 0), vec![7; bytes], row.to_be_bytes().into()].concat();
                let value = (at == 2 || row % 10 == 0).then_some(&b"job"[..]);
                lsm.apply([(&key[..], value)], Timestamp(at), LogPosition(at));
            }
            assert!(cost(&lsm, 3, direction).await.1 > 700, "the control");
            for _ in 0..3 {
                let (rows, steps) = cost(&lsm, 3, direction).await;
                assert!(rows == 40 && steps <= 80, "{direction:?}, {bytes}: {steps} steps");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// A seek costs more than a step to the next row.
#[test]
fn a_scan_does_not_seek_past_gaps_that_may_be_empty() {
    // While a snapshot keeps the entries, a flush changes nothing.
    for (refills, horizon, may_be_empty) in [(true, 1, true), (false, 3, true), (false, 1, false)] {
        simulated(|env| async move {
            let options = Options::new("/lsm", 64 << 20);
            options.retention.horizon.set(Timestamp(horizon));
            let lsm = open(&env, &options).await;
            write_rows(&lsm, 1, 0..100, Some(b"job"), 2);
            (0..100).step_by(10).for_each(|row| write_rows(&lsm, 1, row + 1..row + 10, None, 3));
            cost(&lsm, 3, Direction::Forward).await;
            assert_eq!(cost(&lsm, 3, Direction::Forward).await, (10, 0));
            match refills {
                true => (0..100).step_by(10).for_each(|row| write_rows(&lsm, 1, row + 5..row + 6, Some(b"job"), 4)),
                false => lsm.flush().await.unwrap(),
            }
            let mut cursor =
                lsm.cursor(View::at(Timestamp(4)), (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
            while cursor.next().await.unwrap() {}
            assert_eq!(cursor.jumps(), if may_be_empty { 0 } else { 10 });
            drop(cursor);
            assert_eq!(cost(&lsm, 4, Direction::Forward).await, (if refills { 20 } else { 10 }, 0));
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_scan_checks_only_some_of_many_gaps_that_may_be_empty() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        write_rows(&lsm, 1, 0..300, Some(b"job"), 2);
        lsm.flush().await.unwrap();
        (0..300).step_by(10).for_each(|row| write_rows(&lsm, 1, row + 1..row + 10, None, 3));
        cost(&lsm, 3, Direction::Forward).await;
        lsm.retention().horizon.set(Timestamp(3));
        lsm.flush().await.unwrap();
        for steps in [13, 13, 4, 0] {
            assert_eq!(cost(&lsm, 3, Direction::Forward).await, (30, steps));
        }
        lsm.close().await.unwrap();
    });
}

/// The keys are those of an index on a priority and a serial number, so new jobs land between dead ones.
#[test]
fn a_poll_stays_cheap_when_newer_polls_have_overtaken_it() {
    for (direction, priorities) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, 1), (direction, 3)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let mut most = (0, 0);
            for job in 5..2000 {
                let row = ((job % priorities) << 32) + job;
                write_rows(&lsm, 1, row..row + 1, Some(b"job"), 2 * job);
                write_rows(&lsm, 1, row..row + 1, None, 2 * job + 1);
                most.0 = most.0.max(cost(&lsm, 2 * job + 1, direction).await.1);
                most.1 = most.1.max(cost(&lsm, 2 * job - 5, direction).await.1);
            }
            assert!(most.0 <= 10 && most.1 <= 100, "{direction:?}, {priorities} priorities: {most:?}");
            lsm.close().await.unwrap();
        });
    }
}

/// The slow scan stands for a lookahead that opens during a purge, and ends after the first poll.
#[test]
fn a_scan_that_missed_writes_cuts_them_only_out_of_its_own_gaps() {
    for (direction, is_polled) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 100..9000, Some(b"job"), 2);
            [100..2000, 7000..9000].into_iter().for_each(|rows| write_rows(&lsm, 1, rows, None, 3));
            let all = index_of(&row_key(1, 0));
            let range = (Bound::Included(all.start), Bound::Excluded(all.end));
            let mut slow = lsm.cursor(View::at(Timestamp(3)), range, direction);
            assert!(slow.next().await.unwrap());
            write_rows(&lsm, 1, 2000..7000, None, 4);
            // In either direction, one lands in the margin of the slow scan and one in its run.
            [50, 500, 8500, 9500].into_iter().for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 5));
            if is_polled {
                assert!(cost(&lsm, 5, direction).await.1 >= 10_000);
            }
            drop(slow);
            // The control: the slow scan alone knows nothing of the purge.
            let (rows, steps) = cost(&lsm, 5, direction).await;
            assert_eq!((rows, steps <= 5), (4, is_polled), "{direction:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn writes_flushes_and_loads_of_other_tables_do_not_cost_a_slow_scan_its_gaps() {
    // The control: the same in its own table, unless the run is so long that the scan has recorded it at its first row.
    let cases = [(2, 30, true), (1, 30, false), (1, 500, true)];
    for ((table, dead, stays), way) in cases.into_iter().flat_map(|it| ["writes", "flush", "load"].map(|way| (it, way)))
    {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 10..dead + 11, Some(b"job"), 2);
            write_rows(&lsm, 1, 10..dead + 10, None, 3);
            let all = index_of(&row_key(1, 0));
            let range = (Bound::Included(all.start), Bound::Excluded(all.end));
            let mut slow = lsm.cursor(View::at(Timestamp(3)), range, Direction::Forward);
            assert!(slow.next().await.unwrap());
            match way {
                "writes" => (4..5000).for_each(|at| write_rows(&lsm, table, 7..8, Some(b"job"), at)),
                "flush" => {
                    lsm.flush().await.unwrap();
                    write_rows(&lsm, table, 7..8, Some(b"job"), 4);
                }
                _ => drop(lsm.install(bulk_of(&env, [(row_key(table, 7), Some(&b"job"[..]))], 4).await)),
            }
            drop(slow);
            let (rows, steps) = cost(&lsm, 5000, Direction::Forward).await;
            // While that scan reads a block, a lookahead may find the discarded run for it.
            let steps = steps + lsm.statistics().lookahead_entries;
            assert_eq!((rows, steps <= 2), (if table == 1 { 2 } else { 1 }, stays), "{table} {dead} {way}: {steps}");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_slow_scan_records_a_long_run_at_a_row_that_has_a_newer_version() {
    for (direction, is_open) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let (lsm, all) = (open(&env, &Options::new("/lsm", 64 << 20)).await, index_of(&row_key(1, 0)));
            write_rows(&lsm, 1, 0..1001, Some(b"job"), 2);
            [0..500, 501..1001].into_iter().for_each(|rows| write_rows(&lsm, 1, rows, None, 3));
            if is_open {
                lsm.engine().options.retention.provisional.borrow_mut().set(Timestamp(4), Resolution::Open);
            }
            write_rows(&lsm, 1, 500..501, Some(b"taken"), 4);
            let range = (Bound::Included(all.start.clone()), Bound::Excluded(all.end.clone()));
            let mut slow = lsm.cursor(View::at(Timestamp(3)), range, direction);
            assert!(slow.next().await.unwrap());
            let (job, steps) = poll(&lsm, 4, all, direction).await;
            assert!(job == Some(row_key(1, 500)) && steps <= 4, "{direction:?}, {is_open}: {steps} steps");
            drop(slow);
            lsm.close().await.unwrap();
        });
    }
}

/// New jobs with random keys split the gap of the earlier ones, so a purge leaves hundreds of runs between gaps.
#[test]
fn one_poll_records_a_purge_among_many_gaps_whatever_the_keys() {
    // The gaps may also be newer than the purge, and a run that spans them must not serve an older snapshot.
    let cases = [(0, 3, 4), (60, 3, 4), (250, 3, 4), (250, 4, 3)];
    for (direction, (padding, gaps_at, purge_at)) in DIRECTIONS.into_iter().flat_map(|it| cases.map(|case| (it, case)))
    {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let key = |row: u64| [row_key(1, row), vec![1; padding]].concat();
            let write = |rows: &mut dyn Iterator<Item = u64>, value: Option<&[u8]>, at: u64| {
                rows.for_each(|row| lsm.apply([(&key(row)[..], value)], Timestamp(at), LogPosition(at)));
            };
            write(&mut (0..10_000), Some(b"job"), 2);
            write(&mut (0..10_000).filter(|row| row % 10 > 0), None, gaps_at);
            for _ in 0..3 {
                assert_eq!(cost(&lsm, 4, direction).await.0, 1000);
            }
            write(&mut (0..10_000).filter(|row| row % 10 == 0 && row % 200 > 0), None, purge_at);
            assert!(cost(&lsm, 4, direction).await.1 > 2000, "the control");
            let (rows, steps) = cost(&lsm, 4, direction).await;
            assert!(rows == 50 && steps <= 100, "{direction:?}, keys of {padding} more bytes: {steps} steps");
            for row in (10..10_000).step_by(200) {
                let (job, _) = poll(&lsm, 3, key(row)..key(row + 10), Direction::Forward).await;
                assert_eq!(job, Some(key(row + u64::from(purge_at == 3))));
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_gap_outlasts_thousands_of_writes_between_two_polls() {
    // The control: after so many, the upkeep has cost more than another scan does.
    for (writes, stays) in [(20_000, true), (70_000, false)] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..101, Some(b"job"), 2);
            write_rows(&lsm, 1, 0..100, None, 3);
            assert_eq!(poll(&lsm, 3, index_of(&row_key(1, 0)), Direction::Forward).await.1, 200);
            write_rows(&lsm, 1, 1000..1000 + writes, Some(b"job"), 4);
            let (job, steps) = poll(&lsm, 4, index_of(&row_key(1, 0)), Direction::Forward).await;
            assert_eq!((job, steps == 0), (Some(row_key(1, 100)), stays), "{writes} writes: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// The first row of a range, and the entries stepped over.
pub async fn poll(lsm: &Lsm, at: u64, keys: Range<Vec<u8>>, direction: Direction) -> (Option<Vec<u8>>, u64) {
    let before = lsm.statistics().skipped_entries;
    let range = (Bound::Included(keys.start), Bound::Excluded(keys.end));
    let mut cursor = lsm.cursor(View::at(Timestamp(at)), range, direction);
    let first = cursor.next().await.unwrap().then(|| cursor.key().to_vec());
    drop(cursor);
    (first, lsm.statistics().skipped_entries - before)
}

/// All keys of the index that has this one.
pub fn index_of(key: &[u8]) -> Range<Vec<u8>> {
    key[..8].to_vec()..prefix_end(&key[..8]).unwrap()
}

#[test]
fn a_poll_opens_behind_the_dead_keys_at_its_start() {
    for (dead, is_flushed) in [(1, false), (1, true), (300, false), (300, true)] {
        for (direction, early) in [(Direction::Forward, 650), (Direction::Backward, 1350)] {
            simulated(|env| async move {
                let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
                (1..=3).for_each(|storage| write_rows(&lsm, storage, 1000 - dead..1001 + dead, Some(b"job"), 2));
                write_rows(&lsm, 2, 1000 - dead..1000, None, 3);
                write_rows(&lsm, 2, 1001..1001 + dead, None, 3);
                if is_flushed {
                    lsm.flush().await.unwrap();
                }
                let (job, all) = (Some(row_key(2, 1000)), || index_of(&row_key(2, 0)));
                let around = |reach: u64| row_key(2, 1000 - reach)..row_key(2, 1000 + reach);
                assert_eq!(poll(&lsm, 3, around(400), direction).await, (job.clone(), 2 * dead));
                for keys in [around(400), around(500), all()] {
                    assert_eq!(poll(&lsm, 3, keys, direction).await, (job.clone(), 0), "{dead} {direction:?}");
                }
                let oldest = if direction == Direction::Forward { 1000 - dead } else { 1000 + dead };
                assert_eq!(poll(&lsm, 2, all(), direction).await.0, Some(row_key(2, oldest)));

                write_rows(&lsm, 2, early..early + 1, Some(b"job"), 4);
                assert_eq!(poll(&lsm, 3, all(), direction).await.0, job);
                assert_eq!(poll(&lsm, 4, all(), direction).await, (Some(row_key(2, early)), 0));
                write_rows(&lsm, 2, early..early + 1, None, 5);
                assert_eq!(poll(&lsm, 5, all(), direction).await, (job.clone(), 3));
                assert_eq!(poll(&lsm, 5, all(), direction).await, (job, 0));
                lsm.close().await.unwrap();
            });
        }
    }
}

#[test]
fn polls_of_a_margin_or_a_part_of_a_gap_lead_to_one_cleanup_of_all_of_it() {
    for polled in [0..500, 0..1010, 2000..2010] {
        simulated(|env| async move {
            let options = Options::new("/lsm", 64 << 20);
            options.retention.horizon.set(Timestamp(1));
            let lsm = open(&env, &options).await;
            write_rows(&lsm, 1, 1000..4001, Some(b"job"), 2);
            write_rows(&lsm, 2, 0..30_000, Some(b"other"), 2);
            write_rows(&lsm, 1, 1000..4000, None, 3);
            poll(&lsm, 3, index_of(&row_key(1, 0)), Direction::Forward).await;
            options.retention.horizon.set(Timestamp(3));
            for row in 0..100 {
                write_rows(&lsm, 3, row..row + 1, Some(b"other"), 3);
                poll(&lsm, 3, row_key(1, polled.start)..row_key(1, polled.end), Direction::Forward).await;
                env.sleep(Duration::from_secs(1)).await;
            }
            assert_eq!((lsm.statistics().flushes, lsm.statistics().tombstones), (1, 0), "{polled:?}");
            lsm.close().await.unwrap();
        });
    }
}
