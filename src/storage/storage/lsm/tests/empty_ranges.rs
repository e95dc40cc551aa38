//! The tree cuts its new keys out of the empty ranges of open transactions, within bounds.

use super::undecided::load;
use super::{open, row_key, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::storage::lsm::{EmptyRanges, Lsm, Options, Readers, Unseen, View, WriteMark};
use std::ops::Range;

fn reader() -> Readers {
    Readers { view: View::at(Timestamp(4)), statement: 1, unseen: Unseen::default() }
}

fn ranges_of(lsm: &Lsm, rows: &[Range<u64>]) -> EmptyRanges {
    let mut ranges = EmptyRanges::default();
    for rows in rows {
        ranges.add((row_key(1, rows.start)..row_key(1, rows.end), 2), &reader(), WriteMark::now(lsm), lsm);
    }
    ranges
}

fn has(ranges: &EmptyRanges, row: u64, lsm: &Lsm) -> bool {
    ranges.follow(&row_key(1, row), &mut reader(), lsm, |_| Some(())).is_some()
}

#[test]
fn a_write_cuts_its_key_and_a_load_ends_the_ranges_that_it_touches() {
    for as_sstables in [false, true] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let ranges = ranges_of(&lsm, &[100..110, 0..10, 200..210]);
            [5, 205].into_iter().for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 5));
            load(&env, &lsm, 105..106, 10, as_sstables).await;
            let rows = [4, 5, 6, 10, 104, 105, 204, 205].into_iter().filter(|row| has(&ranges, *row, &lsm));
            assert_eq!(Vec::from_iter(rows), [4, 6, 204]);
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn the_ranges_of_a_tree_are_bounded() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let mut all = vec![ranges_of(&lsm, &[0..5, 6..9])];
        for _ in 1..130 {
            assert!(has(&all[0], 1, &lsm));
            all.push(ranges_of(&lsm, &[0..5, 6..9]));
        }
        assert_eq!(Vec::from_iter((0..130).filter(|place| !has(&all[*place], 1, &lsm))), [1, 2]);

        // Those in use outlast any number of writes. An evicted buffer may find new ones, which the tree cuts again.
        for rows in [20_000..25_000, 25_000..30_000] {
            write_rows(&lsm, 1, rows, Some(b"job"), 5);
            assert!(has(&all[0], 1, &lsm));
        }
        all[1].add((row_key(1, 0)..row_key(1, 5), 2), &reader(), WriteMark::now(&lsm), &lsm);
        write_rows(&lsm, 1, 2..3, Some(b"job"), 5);
        assert_eq!(Vec::from_iter((0..130).filter(|place| has(&all[*place], 1, &lsm))), [0, 1]);
        assert!(!has(&all[1], 2, &lsm));

        let ranges = ranges_of(&lsm, &[0..5, 10..10_000]);
        (10..10_000).step_by(2).for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 5));
        let pieces = (11..10_000).step_by(2).filter(|row| has(&ranges, *row, &lsm)).count();
        assert!((500..1000).contains(&pieces) && has(&ranges, 1, &lsm), "{pieces} pieces");
        lsm.close().await.unwrap();
    });
}
