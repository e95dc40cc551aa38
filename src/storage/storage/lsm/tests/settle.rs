//! What becomes of the versions of a transaction once it has committed.

use super::{open, simulated, tiny, write_rows};
use crate::base::ids::{IndexId, PartitionId, StorageId};
use crate::base::key;
use crate::base::time::Timestamp;
use crate::env::sim::{Disk, Simulation};
use crate::storage::log::LogPosition;
use crate::storage::lsm::{Lsm, Options, Resolution, Retention};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// Few rows in many blocks of the log are written out as well, or a restart would have to read all of it.
#[test]
fn a_long_log_is_let_go() {
    let simulation = Simulation::new(7);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let options = Options { log_bytes_max: 40_960, ..Options::new("/lsm", 1 << 20) };
        let lsm = Lsm::open(&own, options).await.unwrap();
        for commit in 1..=100u64 {
            lsm.apply([(&commit.to_be_bytes()[..], Some(&[][..]))], Timestamp(commit), LogPosition(commit * 4096));
        }
        // Eleven blocks each are more than ten.
        assert_eq!(lsm.statistics().sealed_memtables, 9);
        lsm.flush().await.unwrap();
        assert_eq!(lsm.flushed(), LogPosition(409_600));
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}

/// A transaction of many statements that wrote to two tables: each is written anew once, not once for each statement.
#[test]
fn tables_of_one_transaction_do_not_wait_for_each_other() {
    const STATEMENTS: u64 = 100;
    let simulation = Simulation::new(7);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let (own, retention) = (env.clone(), Rc::<Retention>::default());
    let done = simulation.block_on(&env, 10_000_000, async move {
        let options = Options { memtable_bytes: 1 << 20, ..tiny(Path::new("/lsm"), retention.clone(), 1) };
        let lsm = Lsm::open(&own, options).await.unwrap();
        let row = [7; 100];
        for statement in 1..=STATEMENTS {
            let at = Timestamp(100 + statement);
            retention.provisional.borrow_mut().set(at, Resolution::Open);
            let key_in = |partition| {
                let prefix = key::prefix(StorageId(1), IndexId::default(), PartitionId(partition));
                [&prefix[..], &statement.to_be_bytes()].concat()
            };
            let keys = [key_in(1), key_in(2)];
            let writes = keys.iter().map(|key| (&key[..], Some(&row[..])));
            lsm.apply(writes, at, LogPosition(statement));
        }
        lsm.flush().await.unwrap();
        lsm.settle().await.unwrap();
        let before = lsm.statistics();
        let tables: u64 = before.levels.iter().map(|(tables, _)| tables).sum();
        assert!(tables > 1, "{before:?}");
        for statement in 1..=STATEMENTS {
            let committed = Resolution::Committed(Timestamp(1000));
            retention.provisional.borrow_mut().set(Timestamp(100 + statement), committed);
        }
        retention.horizon.set(Timestamp(1000));
        lsm.note_decisions();
        lsm.settle().await.unwrap();
        let after = lsm.statistics();
        assert!(lsm.provisionals().is_empty());
        assert_eq!(after.entries, 2 * STATEMENTS);
        assert!(after.compactions - before.compactions <= tables, "{before:?} {after:?}");
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}

/// Deleted rows and old versions are there while somebody may read them, and then nothing is left of them.
#[test]
fn what_is_deleted_or_replaced_leaves() {
    const ROWS: u64 = 1000;
    const OLD: &[u8] = &[7; 50];
    const NEW: &[u8] = &[8; 50];
    for (value, left) in [(None, 0), (Some(NEW), ROWS)] {
        let simulation = Simulation::new(7);
        let node = simulation.node(Disk::new());
        let env = node.env();
        let (own, retention) = (env.clone(), Rc::<Retention>::default());
        let done = simulation.block_on(&env, 10_000_000, async move {
            retention.horizon.set(Timestamp(1));
            let options = Options { retention: retention.clone(), ..Options::new("/lsm", 1 << 20) };
            let lsm = Lsm::open(&own, options).await.unwrap();
            for (at, value) in [(5, Some(OLD)), (6, value)] {
                let keys: Vec<[u8; 8]> = (0..ROWS).map(u64::to_be_bytes).collect();
                lsm.apply(keys.iter().map(|key| (&key[..], value)), Timestamp(at), LogPosition(at));
                lsm.flush().await.unwrap();
                lsm.settle().await.unwrap();
            }
            assert_eq!(lsm.statistics().entries, 2 * ROWS);
            retention.horizon.set(Timestamp(6));
            lsm.settle().await.unwrap();
            let statistics = lsm.statistics();
            assert_eq!((statistics.entries, statistics.tombstones), (left, 0), "{statistics:?}");
            lsm.close().await.unwrap();
        });
        assert!(done.is_some());
    }
}

/// A tree that has nothing to do is not looked at, but what readers let go of late is removed all the same.
#[test]
fn files_go_when_the_last_reader_of_a_tree_at_rest_lets_go() {
    let simulation = Simulation::new(7);
    let node = simulation.node(Disk::new());
    let (env, disk) = (node.env(), node.disk().clone());
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let options = Options::new("/lsm", 1 << 20);
        options.retention.horizon.set(Timestamp(1000));
        let lsm = Lsm::open(&own, options).await.unwrap();
        let tables =
            || disk.files().iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "table")).count();
        for at in 1..=2 {
            lsm.apply([(&b"key"[..], Some(&b"value"[..]))], Timestamp(at), LogPosition(at));
            lsm.flush().await.unwrap();
            if at == 1 {
                lsm.settle().await.unwrap();
            }
        }
        let reader = lsm.tables();
        lsm.settle().await.unwrap();
        own.sleep(Duration::from_secs(100)).await;
        assert_eq!((lsm.statistics().entries, tables()), (1, 3));
        drop(reader);
        own.sleep(Duration::from_secs(30)).await;
        assert_eq!(tables(), 1);
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}

#[test]
fn a_tree_that_is_written_steadily_is_not_at_rest_between_flushes() {
    let simulation = Simulation::new(7);
    let env = simulation.node(Disk::new()).env();
    let own = env.clone();
    let done = simulation.block_on(&env, 10_000_000, async move {
        let options = Options::new("/lsm", 1 << 20);
        options.retention.horizon.set(Timestamp(1));
        let lsm = Lsm::open(&own, options).await.unwrap();
        let mut at = 1u64;
        while lsm.statistics().flushes < 3 {
            at += 1;
            lsm.apply([(&at.to_le_bytes()[..], Some(&[7; 400][..]))], Timestamp(at), LogPosition(at));
            own.sleep(Duration::from_millis(20)).await;
        }
        assert!(own.now() > Duration::from_secs(9));
        assert_eq!(lsm.statistics().compaction_bytes_written, 0);
        own.sleep(Duration::from_secs(3)).await;
        assert!(lsm.statistics().compaction_bytes_written > 0);
        lsm.close().await.unwrap();
    });
    assert!(done.is_some());
}

#[test]
fn rows_that_compress_well_fill_levels_by_their_uncompressed_size() {
    simulated(|env| async move {
        let options = Options { table_bytes: 128 << 10, level_one_bytes: 256 << 10, ..Options::new("/lsm", 64 << 20) };
        options.retention.horizon.set(Timestamp(10));
        let lsm = open(&env, &options).await;
        for at in 1..=2 {
            write_rows(&lsm, 1, 0..2000, Some(&[7; 500]), at);
            lsm.flush().await.unwrap();
        }
        lsm.settle().await.unwrap();
        let levels = lsm.statistics().levels;
        assert!(levels.iter().map(|(_, bytes)| bytes).sum::<u64>() < options.level_one_bytes, "{levels:?}");
        assert!(levels[2].0 >= 2, "{levels:?}");
    });
}
