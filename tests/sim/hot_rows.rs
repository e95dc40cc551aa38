//! Scans over rows that have many versions, in the memtable and in SSTables.

use distdb::{
    base::{random::splitmix64, time::Timestamp},
    env::sim::{Disk, Simulation},
    storage::{
        log::LogPosition,
        lsm::{Direction, Lsm, Options, View},
    },
};
use std::{collections::BTreeMap, ops::Bound::Unbounded};

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn with_tree(test: impl AsyncFnOnce(&Lsm) + 'static) {
    let simulation = Simulation::new(7);
    let env = simulation.node(Disk::new()).env();
    let own = env.clone();
    let run = async move {
        let lsm = Lsm::open(&own, Options { block_bytes: 300, ..Options::new("/lsm", 64 << 20) }).await.unwrap();
        test(&lsm).await;
        lsm.close().await.unwrap();
    };
    assert!(simulation.block_on(&env, 50_000_000, run).is_some());
}

/// Some keys differ only in trailing zeros, and some only far behind their first difference from a neighbour.
fn key(number: u64) -> Vec<u8> {
    let tail = [&[][..], &[0], b"a long common part 1", b"a long common part 2"][number as usize % 4];
    [&[0, 0, 0, 1, 0, 0, 0, 0], &(number / 4).to_be_bytes()[..], tail].concat()
}

#[test]
fn a_scan_beside_writes_gives_the_rows_of_its_snapshot() {
    with_tree(async |lsm| {
        let (mut state, mut now, mut rows) = (1, 1_u64, Rows::new());
        let mut write = |rows: &mut Rows| {
            now += 1;
            let among = [2, 30, 300, 300][splitmix64(&mut state) as usize % 4];
            let (key, value) = (key(splitmix64(&mut state) % among * 7 % 300), now.to_be_bytes());
            let value = (now % 5 != 0).then_some(&value[..]);
            lsm.apply([(&key[..], value)], Timestamp(now), LogPosition(now));
            rows.remove(&key);
            rows.extend(value.map(|value| (key, value.to_vec())));
            Timestamp(now)
        };
        let mut snapshots = Vec::new();
        for round in 1..=24 {
            snapshots.push((write(&mut rows), rows.clone()));
            for (at, expected) in [&snapshots[round - 1], &snapshots[round / 2]] {
                let mut cursor = lsm.cursor(View::at(*at), (Unbounded, Unbounded), Direction::Forward);
                let mut found = Vec::new();
                while cursor.next().await.unwrap() {
                    found.push((cursor.key().to_vec(), cursor.value().to_vec()));
                    (0..found.len() % 3).for_each(|_| _ = write(&mut rows));
                }
                assert_eq!(found, Vec::from_iter(expected.clone()), "round {round}");
            }
            if round % 7 == 0 {
                lsm.flush().await.unwrap();
            }
        }
    });
}

#[test]
fn a_scan_passes_the_old_versions_of_a_row_in_one_step() {
    with_tree(async |lsm| {
        for at in 1..=8 {
            (0..500).for_each(|row| lsm.apply([(&key(row)[..], Some(&b"row"[..]))], Timestamp(at), LogPosition(at)));
        }
        let steps = async |direction| {
            let (before, mut rows) = (lsm.statistics().skipped_entries, 0);
            let mut cursor = lsm.cursor(View::at(Timestamp(8)), (Unbounded, Unbounded), direction);
            while cursor.next().await.unwrap() {
                rows += 1;
            }
            drop(cursor);
            assert_eq!(rows, 500);
            lsm.statistics().skipped_entries - before
        };
        // There are 3,500 old versions.
        let (forward, backward) = (steps(Direction::Forward).await, steps(Direction::Backward).await);
        assert!((500..700).contains(&forward) && (500..700).contains(&backward), "{forward} and {backward} steps");
    });
}
