//! A transaction keeps the gaps that it has not written, whenever others write them, and loses only its own keys to a load.

use super::gaps::{DIRECTIONS, cost};
use super::undecided::{load, purged_queue, register, scan_at, spill};
use super::{bulk_of, row_key, simulated, write_rows};
use crate::base::{ids::TransactionId, time::Timestamp};
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Resolution, View};
use std::ops::Bound;

/// Registers the versions of one transaction, as a spill does before it writes the last.
fn open_all(lsm: &Lsm, own: &[u64]) {
    own.iter().for_each(|at| lsm.retention().provisional.borrow_mut().open(Timestamp(*at), TransactionId(own[0])));
    lsm.note_own_versions(&own.iter().copied().map(Timestamp).collect());
}

fn decide(lsm: &Lsm, versions: &[u64], resolution: Resolution) {
    register(lsm, versions, resolution);
    lsm.note_decisions();
}

/// The poller spills elsewhere, and does not scan before the other's second write.
#[test]
fn a_transaction_keeps_the_gaps_that_another_writes_before_and_after_its_spill() {
    let ways = ["spill", "load", "sstables"].into_iter().flat_map(|way| [(way, true), (way, false)]);
    for ((way, is_known), direction) in ways.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            cost(&lsm, 4, direction).await;
            for (first, own) in [(1, &[10][..]), (3, &[10, 12])] {
                let (rows, version) = ((first..2000).step_by(4), own[own.len() - 1]);
                open_all(&lsm, own);
                match way {
                    "spill" => spill(&lsm, rows, Some(b"job"), version),
                    _ => load(&env, &lsm, rows, version, way == "sstables").await,
                }
                // The control is a poller whose transaction the tree does not know.
                if is_known { open_all(&lsm, &[11]) } else { register(&lsm, &[11], Resolution::Open) }
            }
            let (rows, steps, has_passed_newer) = scan_at(&lsm, 4, &[11], direction).await;
            assert_eq!(
                (rows, steps <= 2, has_passed_newer),
                (1, is_known, true),
                "{way}, {direction:?}: {steps} steps"
            );
            assert_eq!(scan_at(&lsm, 4, &[10], direction).await.0, 501);
            assert_eq!(scan_at(&lsm, 4, &[10, 12], direction).await.0, 1001);
            lsm.close().await.unwrap();
        });
    }
}

/// They all have had the poller's bit, and one has left a key in the same gap as the idle transaction.
#[test]
fn a_gap_forgets_the_transactions_that_have_ended() {
    for resolution in [Resolution::Aborted, Resolution::Committed(Timestamp(12))] {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            for (first, own) in [(1, &[10][..]), (3, &[11])] {
                open_all(&lsm, own);
                spill(&lsm, (first..2000).step_by(if first == 1 { 4 } else { 2000 }), Some(b"job"), own[0]);
            }
            assert!(cost(&lsm, 4, Direction::Forward).await.1 > 2000, "the control");
            decide(&lsm, &[11], resolution);
            open_all(&lsm, &[13]);
            open_all(&lsm, &[10, 14]);
            load(&env, &lsm, (7..2000).step_by(4), 14, true).await;
            let (rows, steps, _) = scan_at(&lsm, 12, &[13], Direction::Forward).await;
            assert!(rows == 1 + usize::from(resolution != Resolution::Aborted) && steps <= 4, "{steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// The tree knows none of its keys, and its time lies within that of the idle transaction.
#[test]
fn a_commit_ends_only_the_gaps_that_its_transaction_has_written() {
    for (is_within, notifies) in [(false, true), (false, false), (true, true), (true, false)] {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            [&[10, 12][..], &[11]].into_iter().for_each(|own| open_all(&lsm, own));
            [(1, 10), (3, 12)].into_iter().for_each(|(row, at)| spill(&lsm, (row..2000).step_by(8), Some(b"job"), at));
            load(&env, &lsm, if is_within { 1005..1006 } else { 1 << 41..(1 << 41) + 1 }, 11, true).await;
            assert!(scan_at(&lsm, 4, &[], Direction::Forward).await.1 > 2000, "the control");
            register(&lsm, &[11], Resolution::Committed(Timestamp(13)));
            if notifies {
                lsm.note_decisions();
            }
            let (rows, steps, _) = scan_at(&lsm, 13, &[], Direction::Forward).await;
            assert_eq!((rows, steps > 2), (1 + usize::from(is_within), is_within), "{steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// Both transactions have written the gap. The large one has more keys than the tree lists, in other tables or behind the gap.
#[test]
fn only_the_indexes_in_which_a_transaction_has_many_keys_lose_them() {
    let cases = [2..3, 2..12, 1..2].into_iter().flat_map(|tables| [("small", tables.clone()), ("large", tables)]);
    for (committed, tables) in cases {
        simulated(|env| async move {
            let (lsm, large) = (purged_queue(&env).await, Vec::from_iter(11..2000));
            [&[10][..], &large].into_iter().for_each(|own| open_all(&lsm, own));
            spill(&lsm, 1001..1002, Some(b"job"), 10);
            spill(&lsm, 1003..1004, Some(b"job"), 11);
            for (at, table) in large.iter().zip(tables.clone().cycle()) {
                write_rows(&lsm, table, (1 << 41) + at..(1 << 41) + at + 3, None, *at);
            }
            spill(&lsm, (5..2000).step_by(20), Some(b"job"), 1999);
            assert!(scan_at(&lsm, 4, &[], Direction::Forward).await.1 > 2000, "the control");
            decide(&lsm, if committed == "small" { &[10] } else { &large }, Resolution::Committed(Timestamp(2000)));
            let (rows, steps, _) = scan_at(&lsm, 2000, &[], Direction::Forward).await;
            let expected = if committed == "small" { (2, false) } else { (102, tables.start == 1) };
            assert_eq!((rows, steps > 200), expected, "{committed}, {tables:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// The other's many statements make the tree join the gaps around the poller's rows. If it has taken many jobs, it has a layer, and
/// too many gaps there to be spared.
#[test]
fn the_rows_of_a_transaction_with_few_stay_out_of_joined_gaps() {
    let cases = [(1, 0), (40, 0), (1, 120)].into_iter();
    for ((jobs, taken), direction) in cases.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let (lsm, mut other) = (purged_queue(&env).await, Vec::new());
            open_all(&lsm, &[9]);
            for row in (0..taken).map(|job| 3000 + 10 * job) {
                write_rows(&lsm, 1, row..row + 1, Some(b"job"), 4);
                write_rows(&lsm, 1, row + 1..row + 2, Some(b"job"), 4);
                spill(&lsm, row..row + 1, None, 9);
            }
            scan_at(&lsm, 4, &[9], direction).await;
            open_all(&lsm, &[9, 10]);
            spill(&lsm, (0..jobs).map(|job| 1000 + 20 * job), Some(b"job"), 10);
            for number in 0..1000 {
                other.push(11 + number);
                open_all(&lsm, &other);
                spill(&lsm, [2 * (number * 337 % 1000) + 1].into_iter(), Some(b"job"), 11 + number);
            }
            let (rows, steps, _) = scan_at(&lsm, 4, &[9, 10], direction).await;
            assert!(
                rows as u64 == jobs + taken + 1 && steps <= 2 * (jobs + taken) + 4,
                "{jobs}, {direction:?}: {steps} steps"
            );
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_few_rows_with_long_keys_stay_out_of_joined_gaps() {
    simulated(|env| async move {
        let (lsm, mut other) = (purged_queue(&env).await, Vec::new());
        let write = |row: u64, at: u64| {
            let key = [row_key(1, row), at.to_be_bytes().repeat(200)].concat();
            lsm.apply([(&key[..], Some(&b"job"[..]))], Timestamp(at), LogPosition(at));
        };
        cost(&lsm, 4, Direction::Forward).await;
        open_all(&lsm, &[10]);
        [500, 1000, 1500].into_iter().for_each(|row| write(row, 10));
        for at in 11..23 {
            other.push(at);
            open_all(&lsm, &other);
            (at..2000).step_by(67).for_each(|row| write(row, at));
            let (rows, steps, _) = scan_at(&lsm, 4, &[10], Direction::Forward).await;
            assert!(rows == 4 && steps <= 10, "{at}: {steps} steps");
        }
        lsm.close().await.unwrap();
    });
}

/// It has deleted the jobs, or has a row list because of newer commits. The load also has many rows of the tables around the queue.
#[test]
fn a_transaction_keeps_its_gaps_and_row_lists_when_it_loads_a_few_rows_into_them() {
    let cases = [("purged", 20), ("deleted", 20), ("listed", 20), ("purged", 600), ("deleted", 600), ("listed", 600)];
    for ((way, jobs), direction) in cases.into_iter().flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            let scan = async |own: &[u64]| {
                let view = View { snapshot: Timestamp(4), own: own.iter().copied().map(Timestamp).collect() };
                let range = (Bound::Included(row_key(1, 0)), Bound::Excluded(row_key(1, 3000)));
                let (before, mut rows) = (lsm.statistics().skipped_entries, 0);
                let mut cursor = lsm.cursor_for((view, way == "listed"), range, direction);
                while cursor.next().await.unwrap() {
                    rows += 1;
                }
                drop(cursor);
                (rows, lsm.statistics().skipped_entries - before)
            };
            open_all(&lsm, &[10]);
            for row in (0..2000).step_by(2).filter(|_| way != "purged") {
                write_rows(&lsm, 1, row..row + 1, Some(b"job"), if way == "listed" { 5 } else { 4 });
                spill(&lsm, (row..row + 1).filter(|_| way == "deleted"), None, 10);
            }
            assert!(scan(&[10]).await.1 >= 2000, "the control");
            open_all(&lsm, &[10, 11]);
            let ballast = |table| (0..600).map(move |row| row_key(table, row));
            let keys = ballast(0).chain((0..jobs).map(|job| row_key(1, 2 * job + 501))).chain(ballast(2));
            drop(lsm.install(bulk_of(&env, keys.map(|key| (key, Some(&b"job"[..]))), 11).await));
            let (rows, steps) = scan(&[10, 11]).await;
            assert_eq!((rows, steps <= 45), (jobs + 1, jobs == 20), "{way}, {direction:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}
