//! Polls begin below the undecided and rolled-back versions on a live row, and never below a version that they see.

use super::gaps::{DIRECTIONS, cost};
use super::undecided::{register, scan_as, spill};
use super::{open, scan, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::storage::lsm::{Direction, Options, Resolution, View};
use std::ops::Bound;

#[test]
fn polls_seek_past_the_versions_that_a_transaction_has_piled_on_a_row() {
    let ends = [Resolution::Aborted, Resolution::Committed(Timestamp(1000))];
    let cases = ends.into_iter().flat_map(|end| [(end, false), (end, true)]);
    for ((end, is_flushed), direction) in cases.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let (lsm, versions) = (open(&env, &Options::new("/lsm", 64 << 20)).await, Vec::from_iter(10..610));
            write_rows(&lsm, 1, 0..3, Some(b"job"), 2);
            for part in versions.chunks(300) {
                // The last statement deletes the jobs.
                part.iter().for_each(|at| spill(&lsm, 0..3, (*at < 609).then_some(&[7; 100][..]), *at));
                if is_flushed && part[0] == 10 {
                    lsm.flush().await.unwrap();
                }
                // Later versions extend the piles.
                assert_eq!(scan_as(&lsm, &[], direction).await.1 >= 900, part[0] == 10, "the control");
                let (rows, steps, has_passed_newer) = scan_as(&lsm, &[], direction).await;
                assert!(rows == 3 && steps <= 2 && has_passed_newer, "{direction:?}, {is_flushed}: {steps} steps");
            }
            assert_eq!(scan(&lsm, 1, 700, direction).await, [b"job"; 3]);
            assert_eq!(scan_as(&lsm, &versions, direction).await.0, 0);
            register(&lsm, &versions, end);
            let (rows, steps) = cost(&lsm, 1000, direction).await;
            assert!(if end == Resolution::Aborted { rows == 3 && steps <= 2 } else { rows == 0 }, "{rows}, {steps}");
            lsm.close().await.unwrap();
        });
    }
}

/// The row's transaction has rolled back to a savepoint before its commit, so a version of the pile is older than that commit.
#[test]
fn a_flush_that_gives_a_row_its_commit_time_does_not_move_it_into_a_pile() {
    for (direction, snapshot) in DIRECTIONS.into_iter().flat_map(|direction| [(direction, 5), (direction, 50)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..1, Some(b"old"), 2);
            spill(&lsm, 0..1, Some(b"new"), 10);
            spill(&lsm, 0..1, Some(b"undone"), 11);
            register(&lsm, &[11], Resolution::Aborted);
            register(&lsm, &[10], Resolution::Committed(Timestamp(12)));
            (20..50).for_each(|version| spill(&lsm, 0..1, Some(b"open"), version));
            cost(&lsm, snapshot, direction).await;
            lsm.flush().await.unwrap();
            let (_, steps) = cost(&lsm, 50, Direction::Forward).await;
            assert!(steps <= 3, "{direction:?}, {snapshot}: {steps} steps");
            for direction in DIRECTIONS {
                assert_eq!(scan(&lsm, 1, 50, direction).await, [b"new"], "{direction:?}, {snapshot}");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// Scans of other tables record more piles than a tree can keep.
#[test]
fn the_piles_of_a_polled_queue_outlast_those_that_no_scan_uses() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        lsm.engine().cleanup.gaps.budget.set_limits(512 << 10, 1024);
        (1..50).for_each(|table| write_rows(&lsm, table, 0..100, Some(b"job"), 2));
        for version in 10..20 {
            register(&lsm, &[version], Resolution::Open);
            (1..50).for_each(|table| write_rows(&lsm, table, 0..100, Some(b"open"), version));
        }
        assert_eq!(cost(&lsm, 4, Direction::Forward).await, (100, 1000));
        let mut costly = 0;
        for table in 2..50 {
            let (rows, steps) = cost(&lsm, 4, Direction::Forward).await;
            assert_eq!(rows, 100);
            costly += u32::from(steps > 0);
            scan(&lsm, table, 4, Direction::Forward).await;
        }
        // At the first eviction, every table has been used since the start.
        assert!(costly <= 1, "{costly} polls took steps");
        let before = lsm.statistics().skipped_entries;
        scan(&lsm, 2, 4, Direction::Forward).await;
        assert!(lsm.statistics().skipped_entries > before + 500, "the control: most of its piles were evicted");
        lsm.close().await.unwrap();
    });
}

/// A new leader's clock may be behind the versions that the old one has rolled back.
#[test]
fn a_version_that_lands_in_a_pile_is_found() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        write_rows(&lsm, 1, 0..1, Some(b"job"), 2);
        let versions = Vec::from_iter((10..60).step_by(2));
        versions.iter().for_each(|at| spill(&lsm, 0..1, Some(b"lost"), *at));
        register(&lsm, &versions, Resolution::Aborted);
        assert_eq!(
            [cost(&lsm, 60, Direction::Forward).await, cost(&lsm, 60, Direction::Forward).await],
            [(1, 25), (1, 0)]
        );
        write_rows(&lsm, 1, 0..1, Some(b"new"), 21);
        assert_eq!(scan(&lsm, 1, 60, Direction::Forward).await, [b"new"]);
        lsm.close().await.unwrap();
    });
}

#[test]
fn readers_with_an_old_snapshot_or_versions_of_their_own_record_piles() {
    // The snapshot of `scan_as` is 4. The last reader is the transaction that has the row, after a rollback to a savepoint.
    let cases: [(u64, &[&[u64]]); 3] = [(5, &[&[]]), (3, &[&[13], &[15], &[]]), (3, &[&[10], &[]])];
    for ((committed, readers), direction) in cases.into_iter().flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let (lsm, versions) =
                (open(&env, &Options::new("/lsm", 64 << 20)).await, Vec::from_iter((10..500).step_by(2)));
            [2, committed].into_iter().for_each(|at| write_rows(&lsm, 1, 0..1, Some(b"job"), at));
            versions.iter().for_each(|at| spill(&lsm, 0..1, Some(b"open"), *at));
            register(&lsm, &[13, 15], Resolution::Open);
            if readers[0] == [10] {
                register(&lsm, &versions[1..], Resolution::Aborted);
            }
            assert!(scan_as(&lsm, readers[0], direction).await.1 >= 240, "the control");
            for (round, own) in (0..3).flat_map(|round| readers.iter().map(move |own| (round, own))) {
                let (rows, steps, _) = scan_as(&lsm, own, direction).await;
                assert!(rows == 1 && (round == 0 || steps <= 4), "{direction:?}, {committed}, {own:?}: {steps} steps");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// The transaction polls its own row below the versions that it has rolled back. Its commit time lies among those.
#[test]
fn the_commit_of_a_row_ends_the_pile_that_its_own_transaction_has_recorded() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let (lsm, undone) =
                (open(&env, &Options::new("/lsm", 64 << 20)).await, Vec::from_iter((12..40).step_by(2)));
            spill(&lsm, 0..1, Some(b"new"), 10);
            undone.iter().for_each(|at| spill(&lsm, 0..1, Some(b"undone"), *at));
            register(&lsm, &undone, Resolution::Aborted);
            assert!(scan_as(&lsm, &[10], direction).await.1 == 14 && scan_as(&lsm, &[10], direction).await.1 <= 2);
            register(&lsm, &[10], Resolution::Committed(Timestamp(21)));
            assert!(matches!(cost(&lsm, 60, direction).await, (1, 14..=15)));
            lsm.close().await.unwrap();
        });
    }
}

/// A reader with an old snapshot records the pile on the tombstone. The next one meets only its rolled-back version.
#[test]
fn a_gap_over_a_known_pile_ends_with_its_commit() {
    simulated(|env| async move {
        let (lsm, versions) = (open(&env, &Options::new("/lsm", 64 << 20)).await, Vec::from_iter(10..40));
        write_rows(&lsm, 1, 0..1, Some(b"old"), 2);
        write_rows(&lsm, 1, 0..1, None, 5);
        versions.iter().for_each(|at| spill(&lsm, 0..1, Some(b"new"), *at));
        register(&lsm, &versions[29..], Resolution::Aborted);
        assert_eq!(cost(&lsm, 4, Direction::Forward).await.0, 1);
        assert_eq!(cost(&lsm, 40, Direction::Forward).await, (0, 0));
        register(&lsm, &versions[..29], Resolution::Committed(Timestamp(41)));
        assert_eq!(scan(&lsm, 1, 41, Direction::Forward).await, [b"new"]);
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_scan_that_has_missed_a_write_records_no_pile() {
    simulated(|env| async move {
        let (lsm, versions) = (open(&env, &Options::new("/lsm", 64 << 20)).await, Vec::from_iter((10..50).step_by(2)));
        write_rows(&lsm, 1, 0..1, Some(b"job"), 2);
        versions.iter().for_each(|at| spill(&lsm, 0..1, Some(b"lost"), *at));
        let mut slow = lsm.cursor(View::at(Timestamp(4)), (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
        lsm.flush().await.unwrap();
        register(&lsm, &versions, Resolution::Aborted);
        write_rows(&lsm, 1, 0..1, Some(b"new"), 21);
        assert!(slow.next().await.unwrap());
        drop(slow);
        assert_eq!(scan(&lsm, 1, 60, Direction::Forward).await, [b"new"]);
        lsm.close().await.unwrap();
    });
}

/// The key lies among so many rows that it gets no gap.
#[test]
fn a_flush_does_not_move_a_tombstone_into_a_pile() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        write_rows(&lsm, 1, 0..100, Some(b"job"), 2);
        spill(&lsm, 50..51, None, 10);
        spill(&lsm, 50..51, Some(b"undone"), 11);
        register(&lsm, &[11], Resolution::Aborted);
        register(&lsm, &[10], Resolution::Committed(Timestamp(12)));
        (20..30).for_each(|version| spill(&lsm, 50..51, Some(b"open"), version));
        assert_eq!(cost(&lsm, 50, Direction::Backward).await.0, 99);
        lsm.flush().await.unwrap();
        assert_eq!(cost(&lsm, 50, Direction::Forward).await.0, 99);
        lsm.close().await.unwrap();
    });
}
