//! Long values.

use crate::{
    base::{
        limits::{READ_AHEAD_BYTES_MAX, ROW_BYTES_MAX},
        time::Timestamp,
    },
    env::sim::{Disk, Simulation},
    storage::{
        log::LogPosition,
        lsm::{Direction, Lsm, Options, Stored, View},
    },
};
use std::{ops::Bound, path::Path};

/// Release 0.1.0 acknowledged such rows and wrote them in the same format.
#[test]
fn a_block_longer_than_any_new_row_is_read_checked_and_compacted() {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let lsm = Lsm::open(&own, Options::new("/lsm", 1 << 20)).await.unwrap();
        let long = vec![7; ROW_BYTES_MAX + (6 << 20)];
        lsm.apply([(&b"a"[..], Some(&long[..]))], Timestamp(1), LogPosition(1));
        lsm.flush().await.unwrap();
        lsm.apply([(&b"a"[..], None)], Timestamp(2), LogPosition(2));
        lsm.flush().await.unwrap();
        lsm.compact_range(b"a", b"b").await.unwrap();
        assert!(lsm.get(&View::at(Timestamp(1)), b"a").await.unwrap().as_deref() == Some(&long[..]));
        assert!(lsm.get(&View::at(Timestamp(2)), b"a").await.unwrap().is_none());
        lsm.close().await.unwrap();
        let stored = Stored::read(&own, Path::new("/lsm")).await.unwrap().unwrap();
        for (_, table) in stored.tables() {
            stored.open(table).await.unwrap().read_all(|_| Ok(())).await.unwrap();
        }
    });
    assert!(done.is_some());
}

#[test]
fn read_ahead_is_bounded_after_decompression() {
    const VALUE_BYTES: usize = 256 << 10;
    let simulation = Simulation::new(2);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let lsm = Lsm::open(&own, Options::new("/lsm", 1 << 20)).await.unwrap();
        let (keys, value): (Vec<[u8; 1]>, _) = ((0..40).map(|key| [key]).collect(), vec![7; VALUE_BYTES]);
        lsm.apply(keys.iter().map(|key| (&key[..], Some(&value[..]))), Timestamp(1), LogPosition(1));
        lsm.flush().await.unwrap();
        for direction in [Direction::Forward, Direction::Backward] {
            let mut cursor = lsm.cursor(View::at(Timestamp(1)), (Bound::Unbounded, Bound::Unbounded), direction);
            let mut found = Vec::new();
            while cursor.next().await.unwrap() {
                assert!(cursor.held_bytes() <= READ_AHEAD_BYTES_MAX + 2 * VALUE_BYTES);
                found.push([cursor.key()[0]]);
            }
            if direction == Direction::Backward {
                found.reverse();
            }
            assert_eq!(found, keys);
        }
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}
