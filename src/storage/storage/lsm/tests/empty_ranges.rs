//! The tree cuts its new keys out of the empty ranges of open transactions, within bounds.

use super::undecided::{load, register, spill};
use super::{open, row_key, simulated, write_rows};
use crate::base::time::Timestamp;
use crate::storage::lsm::{Direction, EmptyRanges, Lsm, Options, Readers, Resolution, Unseen, View, WriteMark};
use std::ops::{Bound, Range};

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
fn a_write_cuts_its_key_once_the_reader_sees_it() {
    let ways = ["spill", "load", "sstables"].into_iter();
    for (way, is_own) in ways.flat_map(|way| [(way, false), (way, true)]) {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            let view = View { own: is_own.then_some(Timestamp(10)).into_iter().collect(), ..reader().view };
            let (mut ranges, reader) = (EmptyRanges::default(), Readers { view, ..reader() });
            for first in [100, 0, 200] {
                ranges.add((row_key(1, first)..row_key(1, first + 10), 2), &reader, WriteMark::now(&lsm), &lsm);
            }
            let empty = |reader: &mut Readers| {
                let rows = [4, 5, 6, 10, 104, 105, 204, 205].into_iter();
                Vec::from_iter(
                    rows.filter(|row| ranges.follow(&row_key(1, *row), reader, &lsm, |_| Some(())).is_some()),
                )
            };
            [5, 205].into_iter().for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 5));
            for (row, version) in [(50, 9), (105, 10)] {
                match way {
                    "spill" => spill(&lsm, row..row + 1, Some(b"job"), version),
                    _ => load(&env, &lsm, row..row + 1, version, way == "sstables").await,
                }
                let mut reader = reader.clone();
                assert_eq!(empty(&mut reader).contains(&105), row == 50 || !is_own, "{way}, {is_own}, {row}");
                assert_eq!(reader.unseen.decision.is_some(), row == 105 && !is_own, "{way}, {is_own}, {row}");
            }
            if !is_own {
                register(&lsm, &[10], Resolution::Committed(Timestamp(11)));
                lsm.note_decisions();
                let expected = if way == "sstables" { &[][..] } else { &[4, 6, 104, 204] };
                assert_eq!(empty(&mut Readers { view: View::at(Timestamp(11)), ..reader }), expected, "{way}");
            }
            lsm.close().await.unwrap();
        });
    }
}

#[test]
fn a_large_spill_between_the_ranges_stops_searching_them() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let ranges = ranges_of(&lsm, &[0..5, 30_000..30_005]);
        for (rows, has_unseen) in [(10..8000, false), (8000..20_000, true)] {
            spill(&lsm, rows, Some(b"job"), 10);
            let mut reader = reader();
            assert!(ranges.follow(&row_key(1, 1), &mut reader, &lsm, |_| Some(())).is_some());
            assert_eq!(reader.unseen.decision.is_some(), has_unseen);
        }
        lsm.close().await.unwrap();
    });
}

#[test]
fn every_buffer_keeps_the_ranges_that_it_uses_within_its_own_bounds() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let mut all = Vec::from_iter((0..200).map(|_| ranges_of(&lsm, &[0..5, 6..30_000])));
        write_rows(&lsm, 1, 2..3, Some(b"job"), 5);
        assert_eq!([1, 2].map(|row| all.iter().filter(|ranges| has(ranges, row, &lsm)).count()), [200, 0]);

        all = Vec::from([0..5, 0..5, 30_000..30_005].map(|first| ranges_of(&lsm, &[first, 30_010..30_015])));
        for rows in [20_000..25_000, 25_000..30_000] {
            write_rows(&lsm, 1, rows, Some(b"job"), 5);
            assert!(has(&all[0], 1, &lsm));
        }
        let stay = Vec::from_iter(all.iter().map(|ranges| has(ranges, 30_010, &lsm)));
        assert_eq!(stay, [true, false, true], "in use; idle; idle beside the writes");

        let ranges = ranges_of(&lsm, &[0..5, 10..10_000]);
        (10..10_000).step_by(2).for_each(|row| write_rows(&lsm, 1, row..row + 1, Some(b"job"), 6));
        let pieces = (11..10_000).step_by(2).filter(|row| has(&ranges, *row, &lsm)).count();
        assert!((500..1000).contains(&pieces) && has(&ranges, 1, &lsm), "{pieces} pieces");
        lsm.close().await.unwrap();
    });
}

#[test]
fn a_buffer_keeps_the_ranges_of_many_queues() {
    simulated(|env| async move {
        let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
        let ranges = ranges_of(&lsm, &Vec::from_iter((0..2000).map(|job| 5 * job + 1..5 * job + 5)));
        assert!((0..10_000).all(|row| has(&ranges, row, &lsm) == (row % 5 > 0)));
        lsm.close().await.unwrap();
    });
}

/// The other transaction had prepared before the reader's snapshot, and the tree does not know its keys.
#[test]
fn a_spill_hands_over_no_range_that_a_commit_has_given_a_row() {
    for has_commits in [false, true] {
        simulated(|env| async move {
            let lsm = open(&env, &Options::new("/lsm", 64 << 20)).await;
            write_rows(&lsm, 1, 0..5, Some(b"job"), 2);
            load(&env, &lsm, 7..8, 3, true).await;
            let (mut ranges, unseen) = (EmptyRanges::default(), Unseen { has_commits, decision: Some(0) });
            let range = (Bound::Included(row_key(1, 0)), Bound::Excluded(row_key(1, 10)));
            ranges.add((row_key(1, 0)..row_key(1, 10), 5), &Readers { unseen, ..reader() }, WriteMark::now(&lsm), &lsm);
            register(&lsm, &[3], Resolution::Committed(Timestamp(4)));
            lsm.note_decisions();

            let (spilled, view) = (ranges.into_spilled(&[]), View { own: [Timestamp(10)].into(), ..reader().view });
            spill(&lsm, 0..5, None, 10);
            spilled.hand_over(&view.own, 5, &lsm);
            let mut cursor = lsm.cursor_for((view, true), range, Direction::Forward);
            assert!(cursor.next().await.unwrap() && cursor.key() == row_key(1, 7), "{has_commits}");
            drop(cursor);
            lsm.close().await.unwrap();
        });
    }
}
