//! A scan passes the old versions of a row in one step for each memtable or SSTable that has any, however many they are.

use super::{DIRECTIONS, cost, open, scan, scan_in, simulated, spill, write_rows};
use crate::base::time::Timestamp;
use crate::storage::lsm::{Direction, Options, View};

#[test]
fn the_old_versions_in_an_sstable_cost_one_step() {
    const ROWS: u64 = 130;
    let shapes = [(1, 4000, 1), (4, 4000, 1), (16, 4000, 1), (4, 200, 1), (4, 4000, 2), (4, 200, 2)];
    for ((restart_interval, block_bytes, sstables), versions) in
        shapes.into_iter().flat_map(|shape| [2_u64, 3, 8, 9, 300].map(|versions| (shape, versions)))
    {
        simulated(|env| async move {
            let lsm = open(&env, &Options { restart_interval, block_bytes, ..Options::new("/lsm", 64 << 20) }).await;
            let last: u64 = sstables * versions;
            for at in 1..=last {
                write_rows(&lsm, 1, 0..ROWS, Some(&at.to_be_bytes()), at);
                if at % versions == 0 {
                    lsm.flush().await.unwrap();
                }
            }
            for direction in DIRECTIONS {
                for at in [1, 2, last / 2, last - 1, last] {
                    assert_eq!(scan(&lsm, 1, at, direction).await, vec![at.to_be_bytes(); ROWS as usize]);
                }
                // A descending scan meets the oldest version of each SSTable, and then its newest.
                let steps = if direction == Direction::Forward { sstables } else { 2 * sstables - 1 };
                let case = (restart_interval, block_bytes, sstables, versions, direction);
                // Some of its rows span two index blocks.
                let more = if direction == Direction::Backward && block_bytes == 200 { ROWS / 4 } else { 0 };
                let (_, found) = cost(&lsm, last, direction).await;
                assert!((ROWS * steps..=ROWS * steps + more).contains(&found), "{case:?}: {found} steps");
            }
            lsm.close().await.unwrap();
        });
    }
}

/// The newest version at the snapshot is none that the scan sees, or the newest that it sees is after the snapshot.
#[test]
fn a_descending_scan_finds_its_version_below_undecided_ones_and_among_its_own() {
    for (open_versions, is_flushed) in [1, 2, 300].into_iter().flat_map(|open| [(open, false), (open, true)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            (1..=500_u64).for_each(|at| write_rows(&lsm, 1, 0..3, Some(&at.to_be_bytes()), at << 20));
            let own = Vec::from_iter((501..501 + open_versions).map(|at| at << 20));
            own.iter().for_each(|at| spill(&lsm, 0..3, Some(b"open"), *at));
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            assert_eq!(scan(&lsm, 1, 1000 << 20, Direction::Backward).await, vec![500_u64.to_be_bytes(); 3]);
            let (_, steps) = cost(&lsm, 1000 << 20, Direction::Backward).await;
            assert!(steps <= 3 * (open_versions + 5), "{open_versions}, {is_flushed}: {steps} steps");
            let view = View { snapshot: Timestamp(4), own: own.into_iter().map(Timestamp).collect() };
            let before = lsm.statistics().skipped_entries;
            assert_eq!(scan_in(&lsm, 1, view, Direction::Backward).await, vec![b"open"; 3]);
            let steps = lsm.statistics().skipped_entries - before;
            assert!(steps <= 3 * 5, "{open_versions}, {is_flushed}: {steps} own steps");
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_scan_seeks_past_the_versions_after_its_snapshot() {
    for (direction, is_flushed) in DIRECTIONS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            (2..500).for_each(|at| write_rows(&lsm, 1, 0..10, Some(b"row"), at));
            (500..600).for_each(|version| spill(&lsm, 0..10, None, version));
            if is_flushed {
                lsm.flush().await.unwrap();
            }
            let (rows, steps) = cost(&lsm, 2, direction).await;
            assert!(rows == 10 && steps <= 10 * 2, "{direction:?}, {is_flushed}: {rows} rows, {steps} steps");
            lsm.close().await.unwrap();
        });
    }
}
