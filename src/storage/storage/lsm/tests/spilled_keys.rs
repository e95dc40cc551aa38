//! A commit or a rollback changes only its own keys in the gaps, piles and row lists of open transactions.

use super::gaps::DIRECTIONS;
use super::undecided::{load, register, scan_at, scan_with, spill};
use super::{open, row_key, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Direction, Lsm, Options, Resolution, View};
use std::ops::Bound;

/// It lies among the versions of the idle transaction.
const OTHER: u64 = 511;
const COMMIT: u64 = 5000;

/// An idle transaction has inserted or deleted 1,000 rows with even numbers, each in a statement of its own. Returns the versions
/// of the reader that finds none of them.
async fn beside_idle(env: &Env, deletes: bool) -> (Lsm, Vec<u64>) {
    let lsm = open(env, &Options::new("/lsm", 64 << 20)).await;
    let versions = Vec::from_iter((0..1000).map(|row| 10 + 2 * row));
    for (row, version) in (0..).step_by(2).zip(&versions) {
        write_rows(&lsm, 1, row..row + u64::from(deletes), Some(b"job"), 2);
        spill(&lsm, row..row + 1, (!deletes).then_some(b"job"), *version);
    }
    (lsm, if deletes { versions } else { Vec::new() })
}

fn listed_bytes(lsm: &Lsm) -> usize {
    lsm.engine().cleanup.gaps.spilled_keys.borrow().bytes()
}

fn decide(lsm: &Lsm, resolution: Resolution) {
    register(lsm, &[OTHER], resolution);
    lsm.note_decisions();
}

#[test]
fn a_commit_leaves_the_gap_of_an_idle_transaction_between_its_keys() {
    let cases = [("spill", 0), ("spill", 3), ("spill", 200), ("load", 40)];
    let cases = cases.into_iter().flat_map(|case| [(case, false), (case, true)]);
    for (((way, jobs), deletes), direction) in cases.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let ((lsm, own), case) = (beside_idle(&env, deletes).await, (way, jobs, deletes, direction));
            let rows = (0..jobs).map(|job| 10 * job + 1);
            match way {
                "spill" => spill(&lsm, rows, Some(b"job"), OTHER),
                _ => load(&env, &lsm, rows, OTHER, false).await,
            }
            if way == "spill" {
                // These displace no key of the queue.
                write_rows(&lsm, 2, 0..5000, Some(b"ballast"), OTHER);
            }
            assert!(scan_at(&lsm, 4, &own, direction).await.1 >= 1000, "the control: {case:?}");
            decide(&lsm, Resolution::Committed(Timestamp(COMMIT)));
            let (rows, steps, _) = scan_at(&lsm, COMMIT, &own, direction).await;
            assert!(rows as u64 == jobs && steps <= jobs + 2, "{case:?}: {rows} rows, {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_transaction_keeps_the_gap_of_its_deletes_when_another_rolls_back() {
    simulated(|env| async move {
        let (lsm, own) = beside_idle(&env, true).await;
        spill(&lsm, 501..502, Some(b"job"), OTHER);
        assert!(scan_at(&lsm, 4, &own, Direction::Forward).await.1 >= 1000, "the control");
        decide(&lsm, Resolution::Aborted);
        let (rows, steps, _) = scan_at(&lsm, 4, &own, Direction::Forward).await;
        assert!(rows == 0 && steps <= 2, "{rows} rows, {steps} steps");

        // A scan that began before its own rollback still has the versions in its view.
        register(&lsm, &own[990..], Resolution::Aborted);
        lsm.note_decisions();
        assert_eq!(scan_at(&lsm, 4, &own, Direction::Forward).await.0, 10);
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_commit_whose_keys_are_not_all_known_ends_the_gap() {
    for way in ["large", "large load", "sstables", "forgotten", "no notice", "reopened"] {
        simulated(|env| async move {
            let (mut lsm, _) = beside_idle(&env, false).await;
            let jobs = if way.starts_with("large") { 1000 } else { 3 };
            let rows = (0..jobs).map(|job| 2 * job + 1);
            match way {
                "large load" | "sstables" => load(&env, &lsm, rows, OTHER, way == "sstables").await,
                _ => spill(&lsm, rows, Some(b"job"), OTHER),
            }
            if way == "forgotten" {
                register(&lsm, &Vec::from_iter(10_000..15_000), Resolution::Open);
                (10_000..15_000).for_each(|version| write_rows(&lsm, 2, version..version + 1, None, version));
                assert!(listed_bytes(&lsm) <= 256 << 10);
            } else if way == "reopened" {
                let options =
                    Options { retention: lsm.engine().options.retention.clone(), ..Options::new("/lsm", 64 << 20) };
                lsm.flush().await.unwrap();
                lsm.close().await.unwrap();
                lsm = open(&env, &options).await;
            }
            assert_eq!(scan_at(&lsm, 4, &[], Direction::Forward).await.0, 0);
            register(&lsm, &[OTHER], Resolution::Committed(Timestamp(COMMIT)));
            if way == "no notice" {
                // As on a follower: a flush frees the keys of the oldest versions, if those are decided.
                register(&lsm, &Vec::from_iter((10..OTHER).step_by(2)), Resolution::Aborted);
                let before = listed_bytes(&lsm);
                lsm.flush().await.unwrap();
                assert!(listed_bytes(&lsm) < before);
            }
            lsm.note_decisions();
            assert_eq!(scan_at(&lsm, COMMIT, &[], Direction::Forward).await.0 as u64, jobs, "{way}");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_commit_leaves_the_piles_on_other_rows() {
    for direction in DIRECTIONS {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..10, Some(b"job"), 2);
            (500..520).step_by(2).for_each(|version| spill(&lsm, 0..10, Some(b"taken"), version));
            register(&lsm, &[OTHER], Resolution::Open);
            lsm.apply([(&row_key(1, 50)[..], Some(&b"job"[..]))], Timestamp(OTHER), LogPosition(600));
            assert!(scan_at(&lsm, 4, &[], direction).await.1 >= 100, "the control");
            decide(&lsm, Resolution::Committed(Timestamp(COMMIT)));
            let (rows, steps, _) = scan_at(&lsm, COMMIT, &[], direction).await;
            assert!(rows == 11 && steps <= 20, "{direction:?}: {rows} rows, {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

/// The reader has taken its jobs with one statement each, and undoes the last ten. Only a row list serves it beside newer commits.
#[test]
fn a_rollback_to_a_savepoint_brings_back_only_its_own_rows() {
    let ways =
        ["listed", "large", "forgotten", "large and no notice"].into_iter().flat_map(|way| [(way, false), (way, true)]);
    for ((way, repeats), direction) in ways.flat_map(|case| DIRECTIONS.map(|it| (case, it))) {
        simulated(|env| async move {
            let (lsm, own) = beside_idle(&env, true).await;
            let scan = async |own: &[u64]| {
                let view = View { snapshot: Timestamp(4), own: own.iter().copied().map(Timestamp).collect() };
                let range = (Bound::Included(row_key(1, 0)), Bound::Excluded(row_key(1, 2000)));
                let (before, mut rows) = (lsm.statistics().skipped_entries, 0);
                let mut cursor = lsm.cursor_for((view, repeats), range, direction);
                while cursor.next().await.unwrap() {
                    assert_eq!(cursor.value() == b"updated", cursor.key() == row_key(1, 1998));
                    rows += 1;
                }
                drop(cursor);
                (rows, lsm.statistics().skipped_entries - before)
            };
            if repeats {
                (1..2000).step_by(4).for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 5));
            }
            // The row of the last job is then one that the reader has written itself, before the version that the setup gave it.
            lsm.replay([(&row_key(1, 1998)[..], Some(&b"updated"[..]))], Timestamp(own[989]), LogPosition(own[989]));
            if way.starts_with("large") {
                write_rows(&lsm, 1, 5000..7000, None, own[999]);
            } else if way == "forgotten" {
                (10_000..15_000).for_each(|version| spill(&lsm, version..version + 1, None, version));
            }
            lsm.note_own_versions(&own.iter().copied().map(Timestamp).collect());
            assert!(scan(&own).await.1 >= 1000, "the control");
            register(&lsm, &own[990..], Resolution::Aborted);
            if way.ends_with("no notice") {
                // The leader has changed and returned, and a compaction has dropped the versions meanwhile.
                lsm.vacuum(None).await.unwrap();
                own[990..].iter().for_each(|at| lsm.retention().provisional.borrow_mut().remove(Timestamp(*at)));
            }
            lsm.note_decisions();
            let (rows, steps) = scan(&own[..990]).await;
            assert_eq!((rows, steps <= 30), (10, way == "listed"), "{way}, {repeats}, {direction:?}: {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}

async fn write_jobs(env: &Env, lsm: &Lsm, (way, jobs): (&str, u64), version: u64) {
    let rows = (1..2000).step_by(2000 / jobs as usize);
    match way {
        "spill" => spill(lsm, rows, Some(b"job"), version),
        _ => load(env, lsm, rows, version, way == "sstables").await,
    }
}

/// Beyond 256 keys a spill adds its version to whole gaps, as a load does.
const WAYS: [(&str, u64); 4] = [("spill", 200), ("spill", 1000), ("load", 200), ("sstables", 200)];

#[test]
fn a_transaction_seeks_past_what_another_writes_among_its_deletes() {
    // It may also write the rows itself: in a new version, or in a further part of its last one.
    let writers = [(3000, false), (3000, true), (2008, true)].into_iter();
    for ((version, is_own), way) in writers.flat_map(|writer| WAYS.map(|way| (writer, way))) {
        simulated(|env| async move {
            let (lsm, mut own) = beside_idle(&env, true).await;
            assert!(scan_at(&lsm, 4, &own, Direction::Forward).await.1 >= 1000, "the control");
            own.extend((is_own && !own.contains(&version)).then_some(version));
            lsm.note_own_versions(&own.iter().copied().map(Timestamp).collect());
            write_jobs(&env, &lsm, way, version).await;
            let (rows, steps, has_passed_newer) = scan_at(&lsm, 4, &own, Direction::Forward).await;
            assert_eq!((rows as u64, has_passed_newer), if is_own { (way.1, false) } else { (0, true) });
            assert!(is_own || steps <= 2, "{way:?}: {steps} steps");
            if !is_own {
                register(&lsm, &[version], Resolution::Committed(Timestamp(COMMIT)));
                lsm.note_decisions();
                assert_eq!(scan_at(&lsm, COMMIT, &own, Direction::Forward).await.0 as u64, way.1);
            }
            lsm.close().await.unwrap();
        });
    }
}

/// The scans of a statement do not see what it has spilled itself. The poller has deleted the jobs, or has only spilled elsewhere.
#[test]
fn a_scan_that_sees_only_some_versions_of_its_transaction_costs_it_no_gap() {
    for (deletes, way) in [true, false].into_iter().flat_map(|deletes| WAYS.map(|way| (deletes, way))) {
        simulated(|env| async move {
            let (lsm, mut own) = beside_idle(&env, deletes).await;
            own.extend((!deletes).then_some(OTHER).into_iter().chain([2500]));
            register(&lsm, &own, Resolution::Open);
            let all = View { snapshot: Timestamp(4), own: own.iter().copied().map(Timestamp).collect() };
            let earlier = View { own: all.own[..own.len() - 1].into(), ..all.clone() };
            lsm.note_own_versions(&all.own);
            assert!(scan_with(&lsm, earlier, Direction::Forward).await.1 >= 1000, "the control");
            write_jobs(&env, &lsm, way, 3000).await;
            let (rows, steps, _) = scan_with(&lsm, all, Direction::Forward).await;
            assert!(rows == 0 && steps <= 2, "{deletes}, {way:?}: {rows} rows, {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}
