//! Polls seek past the versions of open transactions, and find the rows that their decisions bring or bring back.

use super::gaps::{DIRECTIONS, cost};
use super::{bulk_of, open, row_key, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View, head::head_of};
use std::{ops::Bound, time::Duration};

pub fn register(lsm: &Lsm, versions: &[u64], resolution: Resolution) {
    let versions = Vec::from_iter(versions.iter().copied().map(Timestamp));
    lsm.engine().options.retention.provisional.borrow_mut().set_all(&versions, resolution);
}

pub fn spill(lsm: &Lsm, rows: impl Iterator<Item = u64>, value: Option<&[u8]>, version: u64) {
    register(lsm, &[version], Resolution::Open);
    rows.for_each(|row| write_rows(lsm, 1, row..row + 1, value, version));
}

pub async fn load(env: &Env, lsm: &Lsm, rows: impl Iterator<Item = u64>, version: u64, as_sstables: bool) {
    register(lsm, &[version], Resolution::Open);
    let mut bulk = bulk_of(env, rows.map(|row| (row_key(1, row), Some(&b"job"[..]))), version).await;
    if as_sstables {
        for sstable in lsm.build_sstables(&mut bulk).await {
            lsm.ingest(sstable.clone(), Timestamp(version), LogPosition(version));
        }
        lsm.flush().await.unwrap();
    } else {
        drop(lsm.install(bulk));
    }
}

/// The rows that a transaction with these versions finds, its steps, and whether it has passed versions that it does not see.
pub async fn scan_as(lsm: &Lsm, own: &[u64], direction: Direction) -> (usize, u64, bool) {
    scan_at(lsm, 4, own, direction).await
}

pub async fn scan_at(lsm: &Lsm, snapshot: u64, own: &[u64], direction: Direction) -> (usize, u64, bool) {
    let view = View { snapshot: Timestamp(snapshot), own: own.iter().copied().map(Timestamp).collect() };
    lsm.note_own_versions(&view.own);
    scan_with(lsm, view, direction).await
}

/// The same for a view that may lack the last versions of its transaction.
pub async fn scan_with(lsm: &Lsm, view: View, direction: Direction) -> (usize, u64, bool) {
    let (before, mut rows) = (lsm.statistics().skipped_entries, 0);
    let mut cursor =
        lsm.cursor(view, (Bound::Included(row_key(1, 0)), Bound::Excluded(row_key(1, 1 << 40))), direction);
    while cursor.next().await.unwrap() {
        rows += 1;
    }
    let has_passed_newer = cursor.has_passed_newer();
    drop(cursor);
    (rows, lsm.statistics().skipped_entries - before, has_passed_newer)
}

/// A queue whose jobs with even numbers below 2,000 were deleted. One job is left behind them.
pub async fn purged_queue(env: &Env) -> Lsm {
    let lsm = open(env, &Options::new("/lsm", 64 << 20)).await;
    for (rows, value, at) in [(1001, Some(&b"job"[..]), 2), (1000, None, 3)] {
        (0..rows).for_each(|row| write_rows(&lsm, 1, 2 * row..2 * row + 1, value, at));
    }
    lsm
}

#[test]
fn polls_seek_past_the_inserts_of_an_open_transaction_until_it_commits() {
    let ways = ["spill", "statements", "load", "sstables"].into_iter();
    let cases = ways.flat_map(|way| [(way, 0, true), (way, 0, false), (way, 1, true), (way, 1, false)]);
    for ((way, offset, is_polled), direction) in cases.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let (lsm, case) = (purged_queue(&env).await, (way, offset, is_polled, direction));
            if is_polled {
                assert_eq!(cost(&lsm, 4, direction).await, (1, 2000));
            }
            let rows = (0..1000).map(|row| 2 * row + offset);
            let versions = Vec::from_iter(10..if way == "statements" { 1010 } else { 11 });
            match way {
                "spill" => spill(&lsm, rows, Some(b"job"), 10),
                "statements" => rows.zip(10..).for_each(|(row, at)| spill(&lsm, row..row + 1, Some(b"job"), at)),
                _ => load(&env, &lsm, rows, 10, way == "sstables").await,
            }
            if !is_polled {
                assert_eq!(cost(&lsm, 4, direction).await, (1, 3000), "the control: {case:?}");
            }
            // Other transactions come and go.
            for version in 2000..2200 {
                register(&lsm, &[version], Resolution::Aborted);
                lsm.note_decisions();
            }
            for own in [&[][..], &[3000]] {
                let (rows, steps, has_passed_newer) = scan_as(&lsm, own, direction).await;
                assert!(rows == 1 && steps <= 2 && has_passed_newer, "{case:?}: {rows} rows, {steps} steps");
            }
            let mut early = lsm.cursor(View::at(Timestamp(4)), (Bound::Unbounded, Bound::Unbounded), direction);
            if offset == 0 {
                assert_eq!(scan_as(&lsm, &versions, direction).await.0, 1001, "{case:?}");
            }
            while early.next().await.unwrap() {}
            register(&lsm, &versions, Resolution::Committed(Timestamp(5000)));
            drop(early);
            assert_eq!(cost(&lsm, 5000, direction).await.0, 1001, "{case:?}");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_transaction_seeks_past_its_own_deletes_which_no_other_reader_sees() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..1001, Some(b"job"), 2);
            spill(&lsm, (0..1000).step_by(2), None, 10);
            spill(&lsm, (1..1000).step_by(2), None, 12);
            assert_eq!(scan_as(&lsm, &[10, 12], direction).await, (1, 2000, false));
            for (other, rows) in [(&[][..], 1001), (&[10], 501), (&[11], 1001), (&[11, 13], 1001)] {
                scan_as(&lsm, &[10, 12], direction).await;
                let (found, steps, has_passed_newer) = scan_as(&lsm, &[10, 12, 14], direction).await;
                assert!(found == 1 && steps <= 2 && !has_passed_newer, "{direction:?}: {steps} steps");
                assert_eq!(scan_as(&lsm, other, direction).await.0, rows, "{direction:?}, {other:?}");
            }
            scan_as(&lsm, &[10, 12], direction).await;
            register(&lsm, &[12], Resolution::Aborted);
            assert_eq!(scan_as(&lsm, &[10], direction).await.0, 501);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_commit_of_a_few_inserts_leaves_the_gaps_around_them() {
    for (direction, is_polled) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            if is_polled {
                cost(&lsm, 4, direction).await;
            }
            spill(&lsm, [501, 1000, 1501].into_iter(), Some(b"job"), 10);
            assert_eq!(cost(&lsm, 4, direction).await.1 > 2000, !is_polled);
            register(&lsm, &[10], Resolution::Committed(Timestamp(11)));
            let (rows, steps) = cost(&lsm, 11, direction).await;
            assert!(rows == 4 && steps <= 110, "{direction:?}, {is_polled}: {rows} rows, {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_gap_outlasts_the_rollback_of_its_inserts() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            cost(&lsm, 4, direction).await;
            spill(&lsm, (1..2000).step_by(4), Some(b"job"), 10);
            spill(&lsm, (3..2000).step_by(4), Some(b"job"), 11);
            for (version, has_open) in [(11, true), (10, false)] {
                register(&lsm, &[version], Resolution::Aborted);
                let (rows, steps, has_passed_newer) = scan_as(&lsm, &[], direction).await;
                assert!((rows, has_passed_newer) == (1, has_open) && steps <= 2, "{direction:?}: {steps} steps");
                if has_open {
                    assert_eq!(scan_as(&lsm, &[10], direction).await.0, 501);
                    cost(&lsm, 4, direction).await;
                }
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_lookahead_finds_the_gap_that_a_commit_has_ended() {
    // The control: without notice of the commit, no lookahead runs.
    for (direction, notifies) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, true), (direction, false)]) {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            scan_as(&lsm, &[], direction).await;
            env.sleep(Duration::from_millis(10)).await;
            load(&env, &lsm, 1001..1002, 4, true).await;
            register(&lsm, &[4], Resolution::Committed(Timestamp(4)));
            if notifies {
                lsm.note_decisions();
            }
            env.sleep(Duration::from_millis(10)).await;
            let (rows, steps, has_passed_newer) = scan_as(&lsm, &[], direction).await;
            assert_eq!((rows, steps <= 2, has_passed_newer), (2, notifies, false), "{direction:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// Each producer commits some jobs among those of the idle transaction, and they are done before the next poll.
#[test]
fn the_commits_of_other_transactions_leave_the_gap_of_an_idle_one() {
    for (idle, jobs) in [(0, 20), (0, 200), (8, 20), (1000, 1), (1000, 20)] {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            spill(&lsm, (0..idle).map(|row| 2 * row + 1), Some(b"job"), 10);
            cost(&lsm, 4, Direction::Forward).await;
            for at in (20..320).step_by(10) {
                let rows = (0..jobs).map(|job| 2 * ((at / 10 + 47 * job) % 1000));
                spill(&lsm, rows.clone(), Some(b"job"), at);
                register(&lsm, &[at], Resolution::Committed(Timestamp(at + 1)));
                lsm.note_decisions();
                let (found, steps) = cost(&lsm, at + 1, Direction::Forward).await;
                assert!(found as u64 == jobs + 1 && steps <= 4 * jobs + 4, "{idle}, {jobs}: {steps} steps at {at}");
                rows.for_each(|row| write_rows(&lsm, 1, row..row + 1, None, at + 2));
                cost(&lsm, at + 2, Direction::Forward).await;
            }
            lsm.close().await.unwrap();
        });
    }
}

/// The poller has spilled elsewhere, between two statements of the idle transaction, or has deleted its own inserts.
#[test]
fn no_lookahead_takes_its_gap_from_a_transaction_that_has_spilled() {
    for (direction, own) in
        DIRECTIONS.into_iter().flat_map(|direction| [(direction, &[11][..]), (direction, &[10, 12])])
    {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            spill(&lsm, (1..2000).step_by(2), Some(b"job"), 10);
            spill(&lsm, (1..2000).step_by(2), None, 12);
            assert!(scan_as(&lsm, own, direction).await.1 >= 4000, "the control");
            for reader in [own, if own == [11] { &[] } else { own }, own] {
                env.sleep(Duration::from_millis(10)).await;
                let (rows, steps, _) = scan_as(&lsm, reader, direction).await;
                assert!(rows == 1 && steps <= 2, "{direction:?}, {own:?}, {reader:?}: {steps} steps");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// Two transactions have deleted their own inserts, and two others have spilled elsewhere meanwhile.
#[test]
fn transactions_that_poll_in_turns_keep_their_gaps() {
    const READERS: [&[u64]; 5] = [&[10, 14], &[11, 15], &[12], &[13], &[]];
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = purged_queue(&env).await;
            for (first, value, version) in [(1, true, 10), (3, true, 11), (1, false, 14), (3, false, 15)] {
                spill(&lsm, (first..2000).step_by(4), value.then_some(b"job"), version);
            }
            register(&lsm, &[12, 13], Resolution::Open);
            for own in &READERS[..4] {
                assert!(scan_as(&lsm, own, direction).await.1 >= 2000, "the control: {own:?}");
            }
            for (round, own) in (1..4).flat_map(|round| READERS.map(|own| (round, own))) {
                let (rows, steps, _) = scan_as(&lsm, own, direction).await;
                assert!(rows == round && steps <= 6, "{direction:?}, {round}, {own:?}: {rows} rows, {steps} steps");
                if own.is_empty() {
                    write_rows(&lsm, 1, 100 * round as u64..100 * round as u64 + 1, Some(b"job"), 4);
                }
            }
            register(&lsm, &[14], Resolution::Aborted);
            assert_eq!(scan_as(&lsm, &[10], direction).await.0, 504);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn transactions_with_gaps_of_their_own_evict_none_of_the_others() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        write_rows(&lsm, 1, 0..8000, Some(b"job"), 2);
        (0..8000).step_by(40).for_each(|row| write_rows(&lsm, 1, row + 1..row + 40, None, 3));
        (10..20).for_each(|version| spill(&lsm, 40 * version..40 * version + 1, None, version));
        assert!(cost(&lsm, 4, Direction::Forward).await.1 > 15_000, "the control");
        for (round, own) in (0..3).flat_map(|round| (9..20).map(move |own| (round, own))) {
            let (_, steps, _) = scan_as(&lsm, &[own], Direction::Forward).await;
            assert!(steps <= 20, "{round}, {own}: {steps} steps");
        }
        lsm.close().await.unwrap();
    });
}

/// A load has one version for all its parts, and the first goes to another table.
#[test]
fn a_transaction_sees_what_it_loads_into_a_gap_that_has_served_it() {
    simulated(|env| async move {
        let lsm = purged_queue(&env).await;
        [10, 12].into_iter().for_each(|version| spill(&lsm, (version..2000).step_by(10), Some(b"job"), version));
        register(&lsm, &[11], Resolution::Open);
        assert_eq!(scan_as(&lsm, &[11], Direction::Forward).await.0, 1);
        load(&env, &lsm, 1001..1002, 11, false).await;
        assert_eq!(scan_as(&lsm, &[11], Direction::Forward).await.0, 2);
        lsm.close().await.unwrap();
    });
}

/// Each poll adds a gap to those of the earlier ones, so that some are joined.
#[test]
fn joined_gaps_end_with_the_commit_of_any_of_their_transactions() {
    for committed in [0, 1, 100, 255, 256, 299] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            for number in 0..300 {
                spill(&lsm, 10 * number..10 * number + 10, Some(b"job"), 10 + number);
                assert!(scan_as(&lsm, &[], Direction::Forward).await.1 <= 12);
            }
            register(&lsm, &[10 + committed], Resolution::Committed(Timestamp(1000)));
            assert_eq!(cost(&lsm, 1000, Direction::Forward).await.0, 10);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_old_versions_under_an_undecided_one_get_no_gap_that_outlasts_it() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        write_rows(&lsm, 1, 4..5, None, 3);
        for version in 10..60 {
            spill(&lsm, 5..6, Some(b"job"), version);
            register(&lsm, &[version], Resolution::Aborted);
        }
        spill(&lsm, 5..6, Some(b"job"), 60);
        assert_eq!(cost(&lsm, 60, Direction::Forward).await, (0, 52));
        register(&lsm, &[60], Resolution::Committed(Timestamp(61)));
        assert_eq!(cost(&lsm, 61, Direction::Forward).await.0, 1);
        lsm.close().await.unwrap();
    });
}

/// Each such job divides a gap with a condition. Without joins the parts would fill the memory, and be evicted.
#[test]
fn jobs_that_come_and_go_among_the_writes_of_an_open_transaction_leave_its_gaps() {
    let cases = [(&[][..], 1), (&[], 1000), (&[10, 12], 1), (&[10, 12], 1000)];
    for ((own, padding), direction) in cases.into_iter().flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, if own.is_empty() { 1000 } else { 0 }..1001, Some(b"job"), 2);
            for (version, rows, known) in [(10, 0..500, 1), (12, 500..1000, 2)] {
                spill(&lsm, rows, own.is_empty().then_some(b"job"), version);
                assert!(scan_as(&lsm, own.get(..known).unwrap_or_default(), direction).await.1 >= 500, "the control");
            }
            for job in 0..3000_u64 {
                let (key, at) =
                    ([row_key(1, job * 337 % 1000), job.to_be_bytes().repeat(padding / 8 + 1)].concat(), 20 + 2 * job);
                lsm.apply([(&key[..], Some(&b"job"[..]))], Timestamp(at), LogPosition(at));
                lsm.apply([(&key[..], None)], Timestamp(at + 1), LogPosition(at + 1));
                for snapshot in [at + 1, at - 1] {
                    let (rows, steps, _) = scan_at(&lsm, snapshot, own, direction).await;
                    assert!(rows == 1 && steps <= 10, "{own:?}, {padding}, {direction:?}, {job}: {steps} steps");
                }
                let shared = lsm.engine().cleanup.gaps.count_in(head_of(&key, 0));
                assert!(!own.is_empty() || shared < 700, "every poll follows {shared} gaps");
            }
            assert_eq!(scan_at(&lsm, 10_000, &[10], direction).await.0, 501);
            lsm.close().await.unwrap();
        });
    }
}

/// The gaps of each of its statements have another condition.
#[test]
fn a_transaction_that_keeps_taking_jobs_keeps_its_gaps() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let (lsm, mut own) = (purged_queue(&env).await, Vec::new());
            cost(&lsm, 4, direction).await;
            for job in 0..3000 {
                let (key, at) = ([row_key(1, job * 337 % 2000), u64::to_be_bytes(job).to_vec()].concat(), 10 + 2 * job);
                lsm.apply([(&key[..], Some(&b"job"[..]))], Timestamp(at), LogPosition(at));
                register(&lsm, &[at + 1], Resolution::Open);
                lsm.apply([(&key[..], None)], Timestamp(at + 1), LogPosition(at + 1));
                own.push(at + 1);
                let (rows, steps, _) = scan_at(&lsm, at, &own, direction).await;
                assert!(rows == 1 && steps <= 10, "{direction:?}, {job}: {steps} steps");
            }
            for statements in [2000, 1, 0] {
                assert_eq!(scan_at(&lsm, 10_000, &own[..statements], direction).await.0, 3001 - statements);
            }
            lsm.close().await.unwrap();
        });
    }
}
