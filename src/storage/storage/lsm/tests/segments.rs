//! Runs that are opened only when a scan reaches them, and the segments that scans share.

use super::{open, row_key, simulated, write_rows};
use crate::{
    base::time::Timestamp,
    env::Env,
    storage::lsm::{Cursor, Direction, Lsm, Options, View},
};
use std::ops::{Bound, Range};

async fn tree(env: &Env) -> Lsm {
    // Compaction leaves the tables as they are flushed, and where they are.
    let options =
        Options { block_bytes: 500, level_zero_depth: 50, level_zero_depth_max: 100, ..Options::new("/lsm", 64 << 20) };
    open(env, &options).await
}

fn cursor(lsm: &Lsm, rows: Range<u64>, at: u64, direction: Direction) -> Cursor {
    let range = (Bound::Included(row_key(5, rows.start)), Bound::Excluded(row_key(5, rows.end)));
    lsm.cursor(View::at(Timestamp(at)), range, direction)
}

#[test]
fn a_short_scan_seeks_only_in_the_tables_that_it_reaches() {
    simulated(|env| async move {
        let lsm = tree(&env).await;
        // Each overlaps the one before, so none can join it in a run.
        for table in 0..20 {
            write_rows(&lsm, 5, table * 100..table * 100 + 101, Some(b"value"), table + 1);
            lsm.flush().await.unwrap();
        }
        for (rows, direction) in [(10..5000, Direction::Forward), (0..1990, Direction::Backward)] {
            let mut seeks = Vec::new();
            for limit in [20, 1990] {
                let (before, mut cursor) =
                    (lsm.memory().reads().seeks.get(), cursor(&lsm, rows.clone(), 99, direction));
                for _ in 0..limit {
                    assert!(cursor.next().await.unwrap());
                }
                seeks.push(lsm.memory().reads().seeks.get() - before);
            }
            // The control: the long scan does need them.
            assert!(seeks[0] == 1 && seeks[1] > 10, "{seeks:?}");
        }
    });
}

/// The values of a scan, and the rows of each segment that it took: those that were known, and the new ones.
async fn scan(lsm: &Lsm, rows: Range<u64>, at: u64) -> (Vec<Vec<u8>>, [usize; 2]) {
    let (mut cursor, mut values, mut counts) = (cursor(lsm, rows, at, Direction::Forward), Vec::new(), [0; 2]);
    while cursor.next().await.unwrap() {
        if !cursor.is_at_segment() {
            values.push(cursor.value().to_vec());
            continue;
        }
        let (mut segment, kind) = match cursor.take_known_segment().unwrap() {
            Some(segment) => (segment, 0),
            None => (cursor.take_new_segment().await.unwrap(), 1),
        };
        segment.load(false).await.unwrap();
        counts[kind] += segment.rows();
        values.extend(segment.values().unwrap().into_iter().map(<[u8]>::to_vec));
    }
    (values, counts)
}

#[test]
fn known_segments_are_taken_only_where_nothing_has_changed() {
    simulated(|env| async move {
        let lsm = tree(&env).await;
        write_rows(&lsm, 5, 0..10_000, Some(b"old"), 10);
        lsm.flush().await.unwrap();
        let mut expected = vec![b"old".to_vec(); 10_000];
        assert_eq!(scan(&lsm, 0..10_000, 10).await, (expected.clone(), [0, 10_000]));
        assert_eq!(scan(&lsm, 0..10_000, 10).await, (expected.clone(), [10_000, 0]));
        assert_eq!(scan(&lsm, 0..10_000, 9).await, (Vec::new(), [0, 0]));

        // A scan that starts elsewhere joins the known segments.
        let (values, [known, _]) = scan(&lsm, 333..7777, 10).await;
        assert!(values.len() == 7444 && known > 7444 - 2048, "{known}");

        write_rows(&lsm, 5, 5000..5001, Some(b"new"), 11);
        write_rows(&lsm, 5, 8000..8001, None, 11);
        assert_eq!(scan(&lsm, 0..10_000, 10).await.0, expected);
        expected[5000] = b"new".to_vec();
        expected.remove(8000);
        let (values, [known, new]) = scan(&lsm, 0..10_000, 11).await;
        assert!(values == expected && known > 7000 && known + new < 9999, "{known} {new}");
    });
}
