//! Conflict checks skip the SSTables that cannot hold a conflict, and no others.

use super::{open, row_key, simulated, tiny, write_rows};
use crate::{
    base::{pack::Pack, time::Timestamp},
    env::Env,
    error::Error,
    storage::{
        log::LogPosition,
        lsm::{Bulk, BulkRow, DeletedRange, Lsm, Newest, Resolution, Retention, View},
    },
};
use std::{path::Path, rc::Rc};

const ROWS: u64 = 20;
const VALUE: Option<&[u8]> = Some(b"value");

fn writer(own: u64) -> View {
    View { snapshot: Timestamp(20), own: Rc::from([Timestamp(own)]) }
}

/// For how many rows of a storage a conflict is ruled out.
fn ruled_out(lsm: &Lsm, writer: &View, storage: u32) -> u64 {
    (0..ROWS).map(|row| u64::from(lsm.rules_out_conflict(writer, &row_key(storage, row)))).sum()
}

/// How many rows of a bulk load are looked up.
async fn looked_up(env: &Env, lsm: &Lsm, storage: u32, insert: bool) -> u64 {
    let (mut bulk, mut pack, mut count) = (Bulk::default(), Pack::default(), 0);
    for row in 0..ROWS {
        pack.push(&row_key(storage, row), VALUE, insert, 0);
    }
    bulk.take(pack).unwrap();
    assert!(bulk.sort(env).await.is_none());
    let mut show = |_: BulkRow<'_>, _: Newest| {
        count += 1;
        Ok::<(), Error>(())
    };
    lsm.look(&bulk, &writer(30), None, &mut show).await.unwrap();
    count
}

#[test]
fn only_old_commits_and_own_spills_are_skipped() {
    simulated(|env| async move {
        let retention = Rc::new(Retention::default());
        let lsm = open(&env, &tiny(Path::new("/tree"), retention.clone(), 1)).await;
        retention.provisional.borrow_mut().set(Timestamp(30), Resolution::Open);
        write_rows(&lsm, 1, 0..ROWS, VALUE, 10);
        lsm.flush().await.unwrap();
        write_rows(&lsm, 1, 0..ROWS, VALUE, 30);
        write_rows(&lsm, 2, 0..ROWS, None, 40);
        assert_eq!(ruled_out(&lsm, &writer(30), 2), 0);
        lsm.flush().await.unwrap();
        for _ in ["flushed", "merged"] {
            assert_eq!([1, 2].map(|storage| ruled_out(&lsm, &writer(30), storage)), [ROWS, 0]);
            assert_eq!(ruled_out(&lsm, &writer(31), 1), 0, "the spill of another transaction");
            assert_eq!(looked_up(&env, &lsm, 1, false).await, 0);
            assert_eq!(looked_up(&env, &lsm, 1, true).await, ROWS);
            assert_eq!(looked_up(&env, &lsm, 2, false).await, ROWS);
            lsm.vacuum(None).await.unwrap();
        }
    });
}

#[test]
fn later_commits_of_earlier_spills_and_deleted_ranges_conflict() {
    simulated(|env| async move {
        let retention = Rc::new(Retention::default());
        let lsm = open(&env, &tiny(Path::new("/tree"), retention.clone(), 1)).await;
        retention.provisional.borrow_mut().set(Timestamp(15), Resolution::Open);
        write_rows(&lsm, 1, 0..ROWS, VALUE, 15);
        lsm.flush().await.unwrap();
        retention.provisional.borrow_mut().set(Timestamp(15), Resolution::Committed(Timestamp(25)));
        assert_eq!(ruled_out(&lsm, &writer(30), 1), 0);
        lsm.settle().await.unwrap();
        assert_eq!(ruled_out(&lsm, &writer(30), 1), 0, "with a stamp");
        let range = DeletedRange { start: row_key(2, 0).into(), end: row_key(2, 5).into(), at: Timestamp(40) };
        lsm.delete_range(Rc::new(range), [], LogPosition(40));
        assert_eq!(ruled_out(&lsm, &writer(30), 2), ROWS - 5);
    });
}
