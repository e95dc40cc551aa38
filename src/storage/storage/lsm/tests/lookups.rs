//! After the first, a poll of a short queue takes no step for its rows, whatever versions and dead keys lie around them.

use super::gaps::{DIRECTIONS, index_of};
use super::undecided::register;
use super::{open, row_key, simulated};
use crate::base::{ids::TransactionId, time::Timestamp};
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Purpose, Resolution, Usage, View};
use std::ops::Bound;

const JOBS: u64 = 128;

/// Its jobs are the rows `spacing`, `2 * spacing` and so on. A value is the timestamp of its version.
struct Queue {
    lsm: Lsm,
    spacing: u64,
    padding: usize,
    purpose: Purpose,
}

/// What a poll has found.
#[derive(Debug, PartialEq, Eq)]
struct Polled {
    rows: u64,
    /// The oldest and the newest of their versions.
    versions: (u64, u64),
    steps: u64,
}

impl Queue {
    /// Each job has two versions in each of two SSTables and in the memtable. The newest is 9.
    async fn new(env: &Env, options: &Options, spacing: u64, padding: usize) -> Queue {
        let queue = Queue { lsm: open(env, options).await, spacing, padding, purpose: Purpose::Page };
        let all = 1..(JOBS + 1) * spacing;
        queue.write(all.clone(), true, 2);
        queue.write(all.filter(|row| row % spacing > 0), false, 3);
        for at in 4..10 {
            queue.write(queue.jobs(), true, at);
            if at == 5 || at == 7 {
                queue.lsm.flush().await.unwrap();
            }
        }
        queue
    }

    fn jobs(&self) -> impl Iterator<Item = u64> {
        (1..=JOBS).map(|job| job * self.spacing)
    }

    fn key(&self, row: u64) -> Vec<u8> {
        [row_key(1, row), vec![1; self.padding]].concat()
    }

    fn write(&self, rows: impl Iterator<Item = u64>, is_live: bool, at: u64) {
        let value = at.to_be_bytes();
        for row in rows {
            self.lsm.apply([(&self.key(row)[..], is_live.then_some(&value[..]))], Timestamp(at), LogPosition(at));
        }
    }

    /// A transaction with these versions writes the last one.
    fn spill(&self, rows: impl Iterator<Item = u64>, is_live: bool, own: &[u64]) {
        let version = own[own.len() - 1];
        self.lsm.retention().provisional.borrow_mut().open(Timestamp(version), TransactionId(own[0]));
        self.lsm.note_own_versions(&own.iter().copied().map(Timestamp).collect());
        self.write(rows, is_live, version);
    }

    fn decide(&self, versions: &[u64], resolution: Resolution) {
        register(&self.lsm, versions, resolution);
        self.lsm.note_decisions();
    }

    async fn poll(&self, snapshot: u64, own: &[u64], direction: Direction) -> Polled {
        let (before, all) = (self.lsm.statistics().skipped_entries, index_of(&row_key(1, 0)));
        let view = View { snapshot: Timestamp(snapshot), own: own.iter().copied().map(Timestamp).collect() };
        let mut cursor = self.lsm.cursor(view, (Bound::Included(all.start), Bound::Excluded(all.end)), direction);
        cursor.set_usage(Usage::new(self.purpose, 1));
        let (mut rows, mut versions) = (0, (u64::MAX, 0));
        while cursor.next().await.unwrap() {
            let at = u64::from_be_bytes(cursor.value().try_into().unwrap());
            (rows, versions) = (rows + 1, (versions.0.min(at), versions.1.max(at)));
        }
        drop(cursor);
        Polled { rows, versions, steps: self.lsm.statistics().skipped_entries - before }
    }

    /// Both directions find this version of all jobs, without a step.
    async fn expect(&self, snapshot: u64, own: &[u64], version: u64) {
        for direction in DIRECTIONS {
            let (found, case) = (self.poll(snapshot, own, direction).await, (self.spacing, self.padding, direction));
            assert_eq!(found, Polled { rows: JOBS, versions: (version, version), steps: 0 }, "{case:?}, {own:?}");
        }
    }
}

fn with_queues(test: impl AsyncFn(Queue, Direction) + Copy + 'static) {
    for (spacing, padding) in [(1, 0), (2, 0), (10, 0), (1, 1500), (3, 1500)] {
        for direction in DIRECTIONS {
            simulated(move |env| async move {
                test(Queue::new(&env, &Options::new("/lsm", 256 << 20), spacing, padding).await, direction).await;
            });
        }
    }
}

#[test]
fn old_versions_cost_only_the_first_poll() {
    with_queues(async |queue, direction| {
        assert!(queue.poll(9, &[], direction).await.steps >= 3 * JOBS, "the control");
        queue.expect(9, &[], 9).await;
        for at in 10..13 {
            queue.write(queue.jobs(), true, at);
            queue.expect(at, &[], at).await;
            queue.lsm.flush().await.unwrap();
            queue.expect(at, &[], at).await;
        }
        // An old snapshot takes one step for each row, however many versions are newer.
        assert_eq!(queue.poll(4, &[], direction).await, Polled { rows: JOBS, versions: (4, 4), steps: JOBS });
    });
}

#[test]
fn the_versions_of_an_open_transaction_cost_only_the_first_poll() {
    for (is_tiled, end) in [(false, Resolution::Aborted), (true, Resolution::Committed(Timestamp(30)))] {
        with_queues(async move |queue, direction| {
            let own = [10, 11, 12, 13];
            if is_tiled {
                queue.poll(9, &[], direction).await;
            }
            queue.spill(queue.jobs(), false, &own[..1]);
            assert!(queue.poll(20, &[], direction).await.steps >= JOBS, "the control");
            for count in 2..=own.len() {
                queue.expect(20, &[], 9).await;
                queue.spill(queue.jobs(), true, &own[..count]);
                queue.expect(20, &own[..count], own[count - 1]).await;
            }
            queue.lsm.flush().await.unwrap();
            queue.expect(20, &[], 9).await;
            queue.decide(&own, end);
            queue.expect(30, &[], if is_tiled { 13 } else { 9 }).await;
        });
    }
}

/// Before each savepoint it spills elsewhere, and after it twice on every job.
#[test]
fn a_transaction_that_rolls_back_again_and_again_keeps_its_piles() {
    with_queues(async |queue, direction| {
        let mut own = vec![10];
        queue.spill(queue.jobs(), true, &own);
        for first in (11..30).step_by(3) {
            own.push(first);
            queue.spill(std::iter::empty(), true, &own);
            let all = [&own[..], &[first + 1, first + 2]].concat();
            (1..=2).for_each(|more| queue.spill(queue.jobs(), true, &all[..own.len() + more]));
            queue.decide(&all[own.len()..], Resolution::Aborted);
            if first == 11 {
                assert!(queue.poll(9, &own, direction).await.steps >= 2 * JOBS, "the control");
                assert!(queue.poll(9, &[], direction).await.steps >= 3 * JOBS, "the control");
            }
            queue.expect(9, &own, 10).await;
            queue.expect(9, &[], 9).await;
        }
    });
}

#[test]
fn a_deleted_job_costs_one_step_and_a_new_one_none() {
    with_queues(async |queue, direction| {
        queue.poll(9, &[], direction).await;
        queue.write(queue.jobs().step_by(2), false, 10);
        for steps in [JOBS / 2, 0] {
            assert_eq!(queue.poll(10, &[], direction).await, Polled { rows: JOBS / 2, versions: (9, 9), steps });
        }
        queue.write(queue.jobs(), true, 11);
        queue.expect(11, &[], 11).await;
    });
}

#[test]
fn new_rows_in_the_margins_leave_the_jobs_enclosed() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let queue = Queue { lsm, spacing: 10, padding: 0, purpose: Purpose::Page };
            (2..5).for_each(|at| queue.write(queue.jobs().take(60), true, at));
            assert!(queue.poll(4, &[], direction).await.steps >= 60, "the control");
            queue.write(queue.jobs().take(60).skip(1).map(|job| job - 5), true, 5);
            assert_eq!(queue.poll(5, &[], direction).await, Polled { rows: 119, versions: (4, 5), steps: 0 });
        });
    }
}

#[test]
fn a_scan_keeps_a_few_steps_and_a_validation_none() {
    use Purpose::{Page, Scan, Validation};
    let cases =
        [(Scan, 128, 32, 32), (Scan, 128, 33, 0), (Page, 30, 24, 24), (Page, 30, 25, 0), (Validation, 128, 1, 0)];
    for (purpose, rows, updated, later_steps) in cases {
        simulated(move |env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let queue = Queue { lsm, spacing: 1, padding: 0, purpose };
            queue.write(queue.jobs().take(rows), true, 2);
            queue.write(queue.jobs().take(updated), true, 3);
            for steps in [updated as u64, later_steps] {
                assert_eq!(queue.poll(3, &[], Direction::Forward).await.steps, steps, "{purpose:?}, {updated}");
            }
        });
    }
}

/// The steps over a job's spilled version count as a run, because they follow the gap of the deleted jobs before it.
#[test]
fn a_scan_tiles_jobs_that_lie_between_deletes_and_below_spilled_versions() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let queue = Queue { lsm, spacing: 4, padding: 0, purpose: Purpose::Scan };
        queue.write((1..4 * JOBS).filter(|row| row % 4 > 0), false, 2);
        queue.write(queue.jobs(), true, 3);
        queue.poll(9, &[], Direction::Forward).await;
        queue.spill(queue.jobs(), true, &[10]);
        assert!(queue.poll(9, &[], Direction::Forward).await.steps >= JOBS, "the control");
        queue.expect(9, &[], 3).await;
    });
}

#[test]
fn lookups_read_their_blocks_through_a_cache_that_keeps_nothing() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options { cache_bytes: 0, ..Options::new("/lsm", 64 << 20) }).await;
            let queue = Queue { lsm, spacing: 1, padding: 0, purpose: Purpose::Page };
            (2..5).for_each(|at| queue.write(queue.jobs(), true, at));
            queue.spill(queue.jobs(), true, &[5]);
            queue.poll(9, &[], direction).await;
            queue.lsm.flush().await.unwrap();
            queue.expect(9, &[], 4).await;
        });
    }
}

/// Only a scan with a step for most rows goes on tiling then, and only until it has caused many evictions.
#[test]
fn pages_at_random_places_stop_tiling_when_their_index_is_crowded() {
    for (spacing, limit, tiled) in [(2, 4 << 20, 60..85), (1, 4 << 20, 200..201), (1, 384 << 10, 130..180)] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            lsm.engine().cleanup.gaps.budget.set_limits(limit, 1024);
            let queue = Queue { lsm, spacing: 1, padding: 0, purpose: Purpose::Page };
            queue.write(0..5000, true, 2);
            queue.write((0..5000).step_by(spacing), true, 3);
            let mut without_steps = 0;
            for first in (0..5000).step_by(25).flat_map(|first| [first; 2]) {
                let range = (Bound::Included(queue.key(first)), Bound::Excluded(queue.key(first + 20)));
                let mut cursor = queue.lsm.cursor(View::at(Timestamp(3)), range, Direction::Forward);
                let before = queue.lsm.statistics().skipped_entries;
                cursor.set_usage(Usage::new(Purpose::Page, 16));
                while cursor.next().await.unwrap() {}
                drop(cursor);
                without_steps += usize::from(queue.lsm.statistics().skipped_entries < before + 5);
            }
            assert!(tiled.contains(&without_steps), "{spacing}, {limit}: {without_steps} pages");
        });
    }
}

/// They are more than a tree has bits for. Each has deleted its own inserts, which lie between those of the others.
#[test]
fn any_number_of_transactions_poll_in_turns() {
    simulated(|env| async move {
        let queue = Queue::new(&env, &Options::new("/lsm", 256 << 20), 200, 0).await;
        let transactions = Vec::from_iter((1..=80).map(|number| (number, [100 + number, 300 + number])));
        for (count, is_live) in [(1, true), (2, false)] {
            for (number, own) in &transactions {
                queue.spill(queue.jobs().map(|job| job + number), is_live, &own[..count]);
            }
        }
        for round in 0..3 {
            for (_, own) in &transactions {
                let Polled { rows, steps, .. } = queue.poll(9, own, Direction::Forward).await;
                assert!(rows == JOBS && (steps > JOBS) == (round == 0), "{round}, {own:?}: {steps} steps");
            }
        }
    });
}
