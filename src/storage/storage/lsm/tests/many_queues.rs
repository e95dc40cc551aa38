//! The steps of a poll do not depend on how many queues share its table or its tree.

use super::gaps::DIRECTIONS;
use super::undecided::register;
use super::{open, row_key, simulated, write_rows};
use crate::base::{ids::TransactionId, time::Timestamp};
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View};
use std::ops::Bound;

const JOBS: u64 = 100;
/// The row numbers from one job to the next.
const SPACING: u64 = 5;
const SMALL_BUDGET: usize = 1 << 20;

/// Queues of a hundred jobs.
struct Queues {
    lsm: Lsm,
    count: u64,
    share_a_table: bool,
}

impl Queues {
    /// The table and the first row of a queue.
    fn place_of(&self, queue: u64) -> (u32, u64) {
        // Odd tables leave out the storage of change journals.
        if self.share_a_table { (1, queue * 1000) } else { (1 + 2 * queue as u32, 0) }
    }

    /// Writes the rows at these distances behind each job of a queue.
    fn write(&self, queue: u64, offsets: std::ops::Range<u64>, value: Option<&[u8]>, at: u64) {
        let (table, first) = self.place_of(queue);
        for job in (0..JOBS).map(|job| first + job * SPACING) {
            write_rows(&self.lsm, table, job + offsets.start..job + offsets.end, value, at);
        }
    }

    fn write_all(&self, offsets: std::ops::Range<u64>, value: Option<&[u8]>, at: u64) {
        (0..self.count).for_each(|queue| self.write(queue, offsets.clone(), value, at));
    }

    /// The rows of a queue for a reader with these versions, and its steps.
    async fn poll(&self, queue: u64, own: &[u64], direction: Direction) -> (u64, u64) {
        let ((table, first), before) = (self.place_of(queue), self.lsm.statistics().skipped_entries);
        let view = View { snapshot: Timestamp(9), own: own.iter().copied().map(Timestamp).collect() };
        let range = (Bound::Included(row_key(table, first)), Bound::Excluded(row_key(table, first + 1000)));
        let (mut cursor, mut rows) = (self.lsm.cursor(view, range, direction), 0);
        while cursor.next().await.unwrap() {
            rows += 1;
        }
        drop(cursor);
        (rows, self.lsm.statistics().skipped_entries - before)
    }

    /// Polls all in an order that fills an index from many places, and returns the most steps.
    async fn poll_all(&self, direction: Direction) -> u64 {
        let mut most = 0;
        for queue in (0..self.count).map(|queue| queue * 37 % self.count) {
            let (rows, steps) = self.poll(queue, &[], direction).await;
            assert_eq!(rows, JOBS);
            most = most.max(steps);
        }
        most
    }
}

fn with_queues(count: u64, test: impl AsyncFn(&Queues, Direction) + Copy + 'static) {
    for (share_a_table, direction) in [true, false].into_iter().flat_map(|it| DIRECTIONS.map(|way| (it, way))) {
        simulated(|env| async move {
            let queues = Queues { lsm: open(&env, &Options::new("/lsm", 512 << 20)).await, count, share_a_table };
            test(&queues, direction).await;
            queues.lsm.close().await.unwrap();
        });
    }
}

async fn expect_few_steps(queues: &Queues, direction: Direction, first_steps: u64) {
    assert!(queues.poll_all(direction).await >= first_steps, "the control");
    for round in 1..4 {
        let steps = queues.poll_all(direction).await;
        assert!(steps <= 100, "{}, {direction:?}, round {round}: {steps} steps", queues.share_a_table);
    }
}

#[test]
fn queues_with_deleted_rows_between_their_jobs() {
    with_queues(500, async |queues, direction| {
        queues.write_all(0..SPACING, Some(b"job"), 2);
        queues.write_all(1..SPACING, None, 3);
        expect_few_steps(queues, direction, 800).await;
    });
}

/// Their gaps need five times the budget, unless they are packed.
#[test]
fn more_queues_than_the_budget_holds() {
    for has_old_versions in [false, true] {
        with_queues(200, async move |queues, direction| {
            let gaps = &queues.lsm.engine().cleanup.gaps;
            gaps.budget.set_limits(SMALL_BUDGET, 1024);
            queues.write_all(0..SPACING, Some(b"job"), 2);
            queues.write_all(1..SPACING, None, 3);
            (4..6).filter(|_| has_old_versions).for_each(|at| queues.write_all(0..1, Some(b"job"), at));
            expect_few_steps(queues, direction, 800).await;
            assert!(gaps.packed_bytes() > 0 && gaps.budget.used() <= SMALL_BUDGET + (32 << 10));
            // The flush keeps the tombstones, but the gaps cannot know that.
            queues.lsm.retention().horizon.set(Timestamp(9));
            queues.lsm.flush().await.unwrap();
            let steps = queues.poll_all(direction).await;
            assert!(steps <= 100, "{}, {direction:?}: {steps} steps", queues.share_a_table);
        });
    }
}

#[test]
fn queues_whose_jobs_have_old_versions() {
    with_queues(200, async |queues, direction| {
        (2..4).for_each(|at| queues.write_all(0..1, Some(b"job"), at));
        queues.lsm.flush().await.unwrap();
        (4..6).for_each(|at| queues.write_all(0..1, Some(b"job"), at));
        expect_few_steps(queues, direction, 200).await;
    });
}

#[test]
fn queues_whose_jobs_an_idle_transaction_has_spilled() {
    with_queues(200, async |queues, direction| {
        queues.write_all(0..1, Some(b"job"), 2);
        for version in 10..14 {
            register(&queues.lsm, &[version], Resolution::Open);
            queues.write_all(0..2, Some(b"taken"), version);
        }
        expect_few_steps(queues, direction, 800).await;
    });
}

/// They are more than a tree remembers. The last commit is that of a transaction with one row among those of the idle one.
#[test]
fn the_decisions_of_other_transactions_leave_the_gaps_and_piles_of_an_idle_one() {
    for decisions in [3, 200] {
        with_queues(30, async move |queues, direction| {
            let (lsm, (table, _)) = (&queues.lsm, queues.place_of(0));
            let open = |at, transaction| {
                lsm.retention().provisional.borrow_mut().open(Timestamp(at), TransactionId(transaction))
            };
            let commit = |at| {
                lsm.retention().provisional.borrow_mut().set(Timestamp(at), Resolution::Committed(Timestamp(5000)));
                lsm.note_decisions();
            };
            queues.write_all(0..1, Some(b"job"), 2);
            for version in [10, 12, 13, 14] {
                open(version, 1);
                queues.write_all(0..SPACING, Some(b"taken"), version);
            }
            open(11, 2);
            write_rows(lsm, table, 999..1000, Some(b"new"), 11);
            expect_few_steps(queues, direction, 800).await;
            for version in 20..20 + decisions {
                open(version, version);
                write_rows(lsm, 1000, version..version + 1, Some(b"other"), version);
                commit(version);
            }
            commit(11);
            let steps = queues.poll_all(direction).await;
            assert!(steps <= 15, "{}, {direction:?}, {decisions}: {steps} steps", queues.share_a_table);
        });
    }
}

/// The third transaction gets the bit of the second, whose commit the gaps and piles of the first were not told of.
#[test]
fn a_commit_does_not_pass_for_that_of_a_later_writer() {
    with_queues(30, async |queues, direction| {
        let provisional = &queues.lsm.retention().provisional;
        let open = |at, transaction| provisional.borrow_mut().open(Timestamp(at), TransactionId(transaction));
        queues.write_all(0..1, Some(b"job"), 2);
        for version in 10..14 {
            open(version, 1);
            queues.write_all(0..SPACING, Some(b"taken"), version);
        }
        expect_few_steps(queues, direction, 800).await;
        open(20, 2);
        write_rows(&queues.lsm, 1000, 0..1, Some(b"other"), 20);
        provisional.borrow_mut().set(Timestamp(20), Resolution::Committed(Timestamp(21)));
        queues.lsm.note_decisions();
        open(30, 3);
        (0..queues.count).for_each(|queue| {
            let (table, first) = queues.place_of(queue);
            let keys =
                Vec::from_iter((0..JOBS).map(|job| [row_key(table, first + job * SPACING + 2), vec![1]].concat()));
            queues.lsm.apply(keys.iter().map(|key| (&key[..], Some(&b"new"[..]))), Timestamp(30), LogPosition(30));
        });
        let steps = queues.poll_all(direction).await;
        assert!(steps <= 100, "{}, {direction:?}: {steps} steps", queues.share_a_table);
    });
}

/// It has deleted the jobs of two queues that lie far apart.
#[test]
fn a_transaction_copies_only_the_gaps_around_its_own() {
    with_queues(200, async |queues, direction| {
        queues.write_all(0..SPACING, Some(b"job"), 2);
        queues.write_all(1..SPACING, None, 3);
        expect_few_steps(queues, direction, 800).await;
        let used = || queues.lsm.engine().cleanup.gaps.budget.used();
        let before = used();
        register(&queues.lsm, &[10], Resolution::Open);
        queues.lsm.note_own_versions(&[Timestamp(10)].into());
        for queue in [50, 150] {
            queues.write(queue, 0..1, None, 10);
            assert_eq!(queues.poll(queue, &[10], direction).await.0, 0);
        }
        assert!((before + 1..before + before / 3).contains(&used()), "{before} bytes, then {}", used());
        for queue in 0..queues.count {
            let (rows, steps) = queues.poll(queue, &[10], direction).await;
            assert!(rows == if queue % 100 == 50 { 0 } else { JOBS } && steps <= 100, "{queue}: {rows}, {steps} steps");
        }
    });
}

/// The new gap covers many regions.
#[test]
fn a_purge_of_all_queues_costs_one_poll() {
    with_queues(200, async |queues, direction| {
        queues.write_all(0..SPACING, Some(b"job"), 2);
        queues.write_all(1..SPACING, None, 3);
        queues.poll_all(direction).await;
        queues.write_all(0..1, None, 4);
        let steps = async || super::gaps::cost(&queues.lsm, 9, direction).await;
        assert!(steps().await.1 >= 100, "the control");
        let (rows, steps) = steps().await;
        assert!(rows == 0 && steps <= 50, "{}, {direction:?}: {steps} steps", queues.share_a_table);
    });
}
