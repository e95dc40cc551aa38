//! Ranges of keys that are deleted at once. That any history with them reads right is `model`'s.

use super::tiny;
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key,
        pack::Pack,
        time::Timestamp,
    },
    env::sim::{Disk, Simulation},
    storage::{
        log::LogPosition,
        lsm::{Bulk, Compression, DeletedRange, Direction, Lsm, Options, Resolution, Retention, View},
    },
};
use std::{ops::Bound, path::Path, rc::Rc};

const ROWS: u64 = 4000;
const ROW: &[u8] = &[7; 50];

fn key(number: u64) -> Vec<u8> {
    let prefix = key::prefix(StorageId(1), IndexId::default(), PartitionId(1));
    [&prefix[..], &number.to_be_bytes()].concat()
}

fn range(keys: std::ops::Range<u64>, at: u64) -> Rc<DeletedRange> {
    let [start, end] = [keys.start, keys.end].map(|number| key(number).into());
    Rc::new(DeletedRange { start, end, at: Timestamp(at) })
}

async fn count(lsm: &Lsm, snapshot: u64) -> u64 {
    let mut counts = Vec::new();
    for direction in [Direction::Forward, Direction::Backward] {
        let range = (Bound::Unbounded, Bound::Unbounded);
        let (mut cursor, mut rows) = (lsm.cursor(View::at(Timestamp(snapshot)), range, direction), 0);
        while cursor.next().await.unwrap() {
            rows += 1;
        }
        counts.push(rows);
    }
    assert_eq!(counts[0], counts[1]);
    counts[0]
}

/// Runs a test on a tree with `ROWS` rows in small tables, written at time 5; all that began before 6 is over.
fn with_rows<F: Future<Output = ()> + 'static>(test: impl FnOnce(Lsm, Rc<Retention>) -> F + 'static) {
    let simulation = Simulation::new(7);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let own = env.clone();
    let done = simulation.block_on(&env, 50_000_000, async move {
        let retention = Rc::<Retention>::default();
        let small = tiny(Path::new("/lsm"), retention.clone(), 1);
        let options = Options { table_bytes: 4 << 10, compression: Compression::None, ..small };
        let lsm = Lsm::open(&own, options).await.unwrap();
        let keys: Vec<Vec<u8>> = (0..ROWS).map(key).collect();
        lsm.apply(keys.iter().map(|key| (&key[..], Some(ROW))), Timestamp(5), LogPosition(5));
        retention.horizon.set(Timestamp(6));
        lsm.flush().await.unwrap();
        lsm.settle().await.unwrap();
        test(lsm.clone(), retention).await;
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}

#[test]
fn rows_leave_with_the_range_that_deletes_them_and_hardly_any_is_read_for_it() {
    with_rows(|lsm, retention| async move {
        let before = lsm.statistics();
        assert!(before.levels.iter().map(|(tables, _)| tables).sum::<u64>() > 20, "{before:?}");
        lsm.delete_range(range(100..ROWS - 100, 10), [(&key(500)[..], Some(ROW))], LogPosition(10));
        assert_eq!((count(&lsm, 9).await, count(&lsm, 10).await), (ROWS, 201));
        lsm.flush().await.unwrap();
        lsm.settle().await.unwrap();
        // Somebody may still read them.
        assert_eq!((count(&lsm, 9).await, count(&lsm, 10).await), (ROWS, 201));
        assert_eq!((lsm.statistics().entries, lsm.deleted_ranges()), (ROWS + 1, 1));
        retention.horizon.set(Timestamp(10));
        lsm.settle().await.unwrap();
        assert_eq!((lsm.statistics().entries, lsm.deleted_ranges()), (201, 0));
        assert_eq!(count(&lsm, 10).await, 201);
        let after = lsm.statistics();
        let (read, all) = (after.compaction_bytes_read - before.compaction_bytes_read, ROWS * ROW.len() as u64);
        assert!(read < all / 4, "{read} of {all} bytes");
    });
}

#[test]
fn a_range_over_nothing_is_forgotten_with_its_memtable() {
    with_rows(|lsm, _| async move {
        lsm.delete_range(range(ROWS..2 * ROWS, 10), [], LogPosition(10));
        // Whoever has not seen that must not write there.
        assert_eq!(lsm.newest(&key(ROWS)).await.unwrap(), Some((Timestamp(10), false)));
        assert_eq!(lsm.newest(&key(2 * ROWS)).await.unwrap(), None);
        lsm.flush().await.unwrap();
        assert_eq!((lsm.deleted_ranges(), count(&lsm, 10).await), (0, ROWS));
    });
}

#[test]
fn who_copies_changes_hears_of_deleted_rows() {
    with_rows(|lsm, _| async move {
        lsm.delete_range(range(10..20, 10), [(&key(15)[..], Some(ROW))], LogPosition(10));
        for _ in 0..2 {
            let (mut latest, mut changed) = (lsm.latest(Vec::new(), Timestamp(9)), Vec::new());
            while latest.next().await.unwrap() {
                if latest.timestamp() > Timestamp(9) {
                    changed.push((latest.key().to_vec(), latest.value().is_some()));
                }
            }
            assert_eq!(changed, (10..20).map(|number| (key(number), number == 15)).collect::<Vec<_>>());
            lsm.flush().await.unwrap();
        }
    });
}

/// What is loaded past the log lets the log go when it is in tables, and the records of ranges with it.
#[test]
fn a_load_does_not_overtake_a_range() {
    with_rows(|lsm, retention| async move {
        lsm.delete_range(range(0..10, 10), [], LogPosition(10));
        let (env, at) = (lsm.engine().env.clone(), Timestamp(20));
        retention.provisional.borrow_mut().set(at, Resolution::Open);
        let (mut bulk, mut pack) = (Bulk::default(), Pack::default());
        pack.push(&key(ROWS), Some(ROW), true, 1);
        bulk.take(pack).unwrap();
        assert!(bulk.sort(&env).await.is_none());
        bulk.arrange(&env).await;
        bulk.set_version(at);
        let installed = lsm.install(bulk);
        lsm.saved(&installed).await.unwrap();
        assert_eq!((lsm.flushed(), lsm.engine().state.borrow().deleted.len()), (LogPosition(10), 1));
    });
}
