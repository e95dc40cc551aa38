//! Scans seek past the dead keys that earlier scans have found, and give the same rows.

use super::{DIRECTIONS, bulk_of, cost, cursor_in, open, resolve, row_key, scan, simulated, spill, write_rows};
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Cursor, DeletedRange, Direction, Lsm, Options, Resolution, Step, View};
use std::rc::Rc;

const JOB: Option<&[u8]> = Some(b"job");
/// The most steps of a poll, from the third on.
const STEPS_MAX: u64 = 200;

/// Runs a test in either direction. The horizon keeps all versions.
fn with_tree(cache_bytes: usize, test: impl AsyncFn(&Env, &Lsm, Direction) + Copy + 'static) {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options { cache_bytes, ..Options::new("/lsm", 64 << 20) }).await;
            test(&env, &lsm, direction).await;
            lsm.close().await.unwrap();
        });
    }
}

/// The rows 0 to 999 are written at 2, and all but the last are deleted at 3.
fn purge(lsm: &Lsm) {
    write_rows(lsm, 1, 0..1000, JOB, 2);
    write_rows(lsm, 1, 0..999, None, 3);
}

fn cursor_at(lsm: &Lsm, at: u64, direction: Direction) -> Cursor {
    cursor_in(lsm, 1, View::at(Timestamp(at)), direction)
}

async fn rows_of(mut cursor: Cursor) -> usize {
    let mut rows = 0;
    while cursor.next().await.unwrap() {
        rows += 1;
    }
    rows
}

/// A queue whose jobs are added and taken in the order of a direction.
struct Queue<'a> {
    lsm: &'a Lsm,
    direction: Direction,
    now: u64,
    added: u64,
}

impl Queue<'_> {
    fn key(&self, job: u64) -> Vec<u8> {
        row_key(1, if self.direction == Direction::Forward { job } else { u64::MAX - job })
    }

    fn write(&mut self, job: u64, value: Option<&[u8]>) {
        self.now += 1;
        self.lsm.apply([(&self.key(job)[..], value)], Timestamp(self.now), LogPosition(self.now));
    }

    fn add(&mut self) {
        self.added += 1;
        self.write(self.added - 1, JOB);
    }

    /// Expects the first job at a snapshot, and returns the steps. A job is added whenever the poll waits for a block.
    async fn poll(&mut self, at: u64, job: u64) -> u64 {
        let (before, mut cursor) = (self.lsm.statistics().skipped_entries, cursor_at(self.lsm, at, self.direction));
        while cursor.try_next().unwrap() == Step::Load {
            self.add();
            cursor.load().await.unwrap();
        }
        assert_eq!(cursor.key(), self.key(job));
        drop(cursor);
        self.lsm.statistics().skipped_entries - before
    }
}

/// Without a cache every poll is cold.
#[test]
fn polls_pass_a_hundred_thousand_deleted_jobs_beside_an_old_snapshot_and_constant_inserts() {
    const JOBS: u64 = 100_000;
    for cache_bytes in [0, 64 << 20] {
        with_tree(cache_bytes, async |_, lsm, direction| {
            let mut queue = Queue { lsm, direction, now: 1, added: 0 };
            (0..JOBS + 50).for_each(|_| queue.add());
            let old = queue.now;
            (0..JOBS).for_each(|job| queue.write(job, None));
            lsm.flush().await.unwrap();
            assert!(queue.poll(queue.now, JOBS).await >= 2 * JOBS, "the control");
            for job in JOBS..JOBS + 300 {
                let steps = queue.poll(queue.now, job).await;
                assert!(steps <= STEPS_MAX, "{direction:?}, job {job}: {steps} steps");
                queue.write(job, None);
                queue.add();
                if job % 100 == 0 {
                    lsm.flush().await.unwrap();
                }
            }
            assert_eq!(cost(lsm, old, direction).await.0 as u64, JOBS + 50);
        });
    }
}

#[test]
fn a_poll_that_is_some_deletes_behind_takes_steps_only_for_about_as_many() {
    with_tree(1 << 20, async |_, lsm, direction| {
        let (mut queue, mut most_ranges) = (Queue { lsm, direction, now: 1, added: 0 }, 0);
        (0..50).for_each(|_| queue.add());
        for job in 0..5000 {
            queue.write(job, None);
            queue.add();
            queue.poll(queue.now, job + 1).await;
            let behind = [1, 3, 20][job as usize % 3].min(job);
            let steps = queue.poll(queue.now - 2 * behind, job + 1 - behind).await;
            assert!(steps <= 32 + 8 * behind, "{direction:?}, job {job}, {behind} behind: {steps} steps");
            most_ranges = most_ranges.max(lsm.engine().cleanup.dead_ranges.contents().0.len());
        }
        assert!(most_ranges <= 50, "{direction:?}: {most_ranges} ranges");
    });
}

#[test]
fn a_range_serves_both_directions_and_no_earlier_snapshot() {
    with_tree(1 << 20, async |_, lsm, first| {
        purge(lsm);
        assert_eq!(cost(lsm, 3, first).await, (1, 2 * 999));
        assert_eq!(cost(lsm, 3, Direction::Forward).await, (1, 1));
        assert_eq!(cost(lsm, 3, Direction::Backward).await, (1, 2));
        assert_eq!(cost(lsm, 2, first).await.0, 1000);
        assert_eq!(lsm.newest(&row_key(1, 1)).await.unwrap(), Some((Timestamp(3), false)));
    });
}

#[test]
fn a_deleted_key_range_counts_as_the_delete_of_its_keys() {
    with_tree(1 << 20, async |_, lsm, direction| {
        write_rows(lsm, 1, 0..1000, JOB, 2);
        let range = DeletedRange { start: row_key(1, 0).into(), end: row_key(1, 999).into(), at: Timestamp(4) };
        lsm.delete_range(Rc::new(range), [], LogPosition(4));
        assert_eq!(cost(lsm, 4, direction).await, (1, 999));
        assert_eq!(cost(lsm, 4, direction).await, (1, 1));
        assert_eq!(cost(lsm, 3, direction).await.0, 1000);
    });
}

#[test]
fn open_versions_enter_no_range_until_they_are_decided() {
    with_tree(1 << 20, async |_, lsm, direction| {
        purge(lsm);
        cost(lsm, 3, direction).await;
        spill(lsm, 100..200, JOB, 4);
        spill(lsm, 500..600, JOB, 5);
        for _ in 0..2 {
            let mut cursor = cursor_at(lsm, 5, direction);
            while cursor.next().await.unwrap() {}
            assert!(cursor.has_passed_newer());
        }
        resolve(lsm, 4, Resolution::Aborted);
        resolve(lsm, 5, Resolution::Committed(Timestamp(6)));
        assert_eq!(cost(lsm, 6, direction).await.0, 101);
        // The new rows have older versions.
        let (rows, steps) = cost(lsm, 6, direction).await;
        assert!(rows == 101 && steps <= 2 * 100 + 4, "{direction:?}: {rows} rows, {steps} steps");
    });
}

#[test]
fn a_row_that_arrives_in_any_way_while_a_scan_waits_stays_out_of_its_range() {
    for way in ["write", "write and flush", "many writes", "load", "ingest"] {
        // Before the scan has registered its claim, and after that.
        for loads in [0, 20] {
            with_tree(0, async move |env, lsm, direction| {
                write_rows(lsm, 1, 0..50_000, JOB, 2);
                write_rows(lsm, 1, 0..50_000, None, 3);
                lsm.flush().await.unwrap();
                let mut slow = cursor_at(lsm, 3, direction);
                for _ in 0..loads {
                    if slow.try_next().unwrap() == Step::Load && lsm.engine().cleanup.dead_ranges.claims() == 0 {
                        slow.load().await.unwrap();
                    }
                }
                assert_eq!(lsm.engine().cleanup.dead_ranges.claims(), loads.min(1), "the control");
                resolve(lsm, 4, Resolution::Committed(Timestamp(5)));
                let mut bulk = bulk_of(env, [(row_key(1, 25_000), JOB)], 4).await;
                match way {
                    "load" => drop(lsm.install(bulk)),
                    "ingest" => {
                        lsm.ingest(lsm.build_sstables(&mut bulk).await[0].clone(), Timestamp(4), LogPosition(4))
                    }
                    _ => {
                        write_rows(lsm, 2, 0..if way == "many writes" { 2000 } else { 1 }, JOB, 4);
                        write_rows(lsm, 1, 25_000..25_001, JOB, 4);
                    }
                }
                if way == "write and flush" || way == "ingest" {
                    lsm.flush().await.unwrap();
                }
                assert_eq!(rows_of(slow).await, 0);
                assert_eq!(scan(lsm, 1, 5, direction).await, [b"job"], "{way} after {loads}, {direction:?}");
            });
        }
    }
}

#[test]
fn a_scan_that_is_dropped_among_aborted_versions_leaves_the_row_below_them() {
    with_tree(0, async |_, lsm, direction| {
        write_rows(lsm, 1, 0..1, JOB, 2);
        (3..2003).for_each(|version| spill(lsm, 0..1, Some(&[7; 1000]), version));
        lsm.flush().await.unwrap();
        (3..2003).for_each(|version| resolve(lsm, version, Resolution::Aborted));
        let mut was_within = false;
        for loads in 1..8 {
            let (before, mut cursor) = (lsm.statistics().skipped_entries, cursor_at(lsm, 2003, direction));
            for _ in 0..loads {
                if cursor.try_next().unwrap() == Step::Load {
                    cursor.load().await.unwrap();
                }
            }
            drop(cursor);
            was_within |= (32..2000).contains(&(lsm.statistics().skipped_entries - before));
            assert_eq!(scan(lsm, 1, 2003, direction).await, [b"job"]);
        }
        assert!(was_within, "the control");
    });
}

/// The later range has no trace of the deletes that the compaction has removed.
#[test]
fn a_cursor_ignores_a_range_of_a_later_state() {
    with_tree(1 << 20, async |_, lsm, direction| {
        write_rows(lsm, 1, 500..501, JOB, 2);
        resolve(lsm, 3, Resolution::Aborted);
        [0..1, 999..1000].into_iter().for_each(|rows| write_rows(lsm, 1, rows, JOB, 3));
        write_rows(lsm, 1, 500..501, None, 4);
        let old = cursor_at(lsm, 3, direction);
        lsm.retention().horizon.set(Timestamp(4));
        lsm.vacuum(None).await.unwrap();
        resolve(lsm, 5, Resolution::Aborted);
        [0..100, 900..1000].into_iter().for_each(|rows| write_rows(lsm, 1, rows, JOB, 5));
        assert_eq!(cost(lsm, 5, direction).await, (0, 200));
        assert_eq!(cost(lsm, 5, direction).await, (0, 1));
        assert_eq!(rows_of(old).await, 1);
    });
}

#[test]
fn a_tree_keeps_the_ranges_in_use_within_its_bounds() {
    for (padding, runs) in [(0, 3000_u64), (2000, 200)] {
        with_tree(1 << 20, async move |_, lsm, direction| {
            purge(lsm);
            cost(lsm, 3, direction).await;
            for storage in (2..).take(runs as usize / 10) {
                for row in 0..10 * 40 {
                    let key = [row_key(storage, row), vec![1; padding]].concat();
                    lsm.apply([(&key[..], JOB.filter(|_| row % 40 == 0))], Timestamp(3), LogPosition(3));
                }
                assert_eq!(scan(lsm, storage, 3, direction).await.len(), 10);
                let (ranges, bytes) = lsm.engine().cleanup.dead_ranges.contents();
                assert!((10..=1024).contains(&ranges.len()) && bytes <= 256 << 10, "{}, {bytes}", ranges.len());
                assert!(cost(lsm, 3, direction).await.1 <= 2, "the polled range was evicted");
            }
        });
    }
}

#[test]
fn a_reload_of_the_deleted_keys_soon_ends_their_range() {
    with_tree(1 << 20, async |_, lsm, direction| {
        write_rows(lsm, 1, 0..10_000, None, 2);
        cost(lsm, 2, direction).await;
        (0..2000).for_each(|row| write_rows(lsm, 1, row..row + 1, JOB, 3));
        let (ranges, _) = lsm.engine().cleanup.dead_ranges.contents();
        assert!(!ranges.iter().any(|range| range.contains(&row_key(1, 9000))), "each further write would cut it");
        assert_eq!(cost(lsm, 3, direction).await.0, 2000);
    });
}
