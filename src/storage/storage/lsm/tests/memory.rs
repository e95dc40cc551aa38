//! The trees of a core share their cache and budgets, and resident storages are read without the disk.

use super::{Random, open, row_key, scan, simulated, write_rows};
use crate::{
    base::{ids::StorageId, time::Timestamp},
    env::Env,
    storage::lsm::{Cached, Direction, Lsm, Options, View},
};
use std::{rc::Rc, time::Duration};

const ROW: &[u8] = &[7; 200];

async fn trees<const N: usize>(env: &Env, options: &Options) -> [Lsm; N] {
    let mut trees = Vec::new();
    for number in 0..N {
        let options = Options { dir: format!("/lsm{number}").into(), retention: Rc::default(), ..options.clone() };
        options.retention.horizon.set(Timestamp(1));
        trees.push(open(env, &options).await);
    }
    trees.try_into().ok().unwrap()
}

#[test]
fn the_largest_memtable_is_flushed_when_all_together_pass_the_budget() {
    simulated(|env| async move {
        let options = Options::new("", 8 << 20).with_shared_memory();
        let trees: [Lsm; 8] = trees(&env, &options).await;
        let mut random = Random(1);
        for row in 0..40_000 {
            // The last tree gets a single row, and the first gets half of the rest.
            let number = if row == 0 { 7 } else { random.below(12).saturating_sub(5) as usize };
            trees[number].throttle().await;
            write_rows(&trees[number], 1, row..row + 1, Some(ROW), 2);
            let bytes: u64 = trees.iter().map(|tree| tree.statistics().memtable_bytes).sum();
            assert!(bytes <= 3 << 20, "{bytes} bytes in memtables");
        }
        let flushes = trees.each_ref().map(|tree| tree.statistics().flushes);
        assert!(flushes[7] == 0 && flushes[1..7].iter().all(|&other| (1..flushes[0]).contains(&other)), "{flushes:?}");
    });
}

#[test]
fn a_tree_waits_for_the_memtables_of_another_until_that_is_closed() {
    simulated(|env| async move {
        let options = Options::new("/stuck", 8 << 20).with_shared_memory();
        // It never begins, so it flushes nothing.
        let stuck = Lsm::read(&env, options.clone()).await.unwrap();
        let [other] = trees(&env, &options).await;
        let waits = async || {
            let before = env.now();
            other.throttle().await;
            env.now() > before
        };
        assert!(!waits().await);
        write_rows(&stuck, 1, 0..12_000, Some(ROW), 2);
        assert!(waits().await);
        stuck.close().await.unwrap();
        assert!(!waits().await);
    });
}

/// Their tables have the same numbers, offsets and keys, and each lookup leaves a hint for the next.
#[test]
fn trees_share_one_cache_and_never_each_others_blocks() {
    simulated(|env| async move {
        let options = Options::new("", 8 << 20).with_shared_memory();
        let trees: [Lsm; 4] = trees(&env, &options).await;
        for (number, tree) in trees.iter().enumerate() {
            write_rows(tree, 1, 0..10_000, Some(&[number as u8; 200]), 2);
            tree.vacuum(None).await.unwrap();
        }
        let view = View::at(Timestamp(2));
        for (number, tree) in trees.iter().enumerate().cycle().take(12) {
            assert_eq!(tree.get(&view, &row_key(1, 5)).await.unwrap().unwrap()[0], number as u8);
            let Cached::Found(value) = tree.get_cached(&view, &row_key(1, 5)).unwrap() else { panic!("not cached") };
            assert_eq!(value[0], number as u8);
        }
        // One tree may take more than a quarter of the cache, and all together no more than the whole.
        scan(&trees[0], 1, 2, Direction::Forward).await;
        let before = trees[0].statistics();
        scan(&trees[0], 1, 2, Direction::Forward).await;
        assert!(before.cache_bytes > before.cache_bytes_max / 3, "{before:?}");
        assert_eq!(trees[0].statistics().disk_bytes_read, before.disk_bytes_read);
        for tree in &trees {
            scan(tree, 1, 2, Direction::Forward).await;
            assert!(tree.statistics().cache_bytes <= before.cache_bytes_max);
        }
    });
}

/// Bytes read from the disk for scans and lookups of a storage that has rows 0 to 999, if any.
async fn bytes_read_for(lsm: &Lsm, storage: u32, rows: usize) -> u64 {
    let before = lsm.statistics().disk_bytes_read;
    for direction in [Direction::Forward, Direction::Backward] {
        assert_eq!(scan(lsm, storage, 9, direction).await.len(), rows);
    }
    for row in (0..3000).step_by(7) {
        let found = lsm.get(&View::at(Timestamp(9)), &row_key(storage, row)).await.unwrap();
        assert_eq!(found.is_some(), row < rows as u64);
    }
    lsm.statistics().disk_bytes_read - before
}

#[test]
fn resident_storages_are_read_without_the_disk() {
    simulated(|env| async move {
        // Small blocks give tables of several parts.
        let options = || Options { cache_bytes: 0, block_bytes: 300, ..Options::new("", 8 << 20) }.with_shared_memory();
        let resident = || [StorageId(2), StorageId(4)].into();
        let [lsm] = trees(&env, &options()).await;
        lsm.memory().set_resident(resident());
        for at in 2..5 {
            [1, 2, 3, 5].into_iter().for_each(|storage| write_rows(&lsm, storage, 0..1000, Some(&ROW[..100]), at));
            lsm.flush().await.unwrap();
            lsm.settle().await.unwrap();
            assert_eq!((bytes_read_for(&lsm, 2, 1000).await, bytes_read_for(&lsm, 4, 0).await), (0, 0));
        }
        assert!(bytes_read_for(&lsm, 3, 1000).await > 0);
        lsm.close().await.unwrap();
        assert_eq!(lsm.memory().resident_bytes(), 0);

        let [lsm] = trees(&env, &options()).await;
        assert!(bytes_read_for(&lsm, 2, 1000).await > 0);
        lsm.memory().set_resident(resident());
        lsm.memory().load_resident().await;
        assert_eq!((bytes_read_for(&lsm, 2, 1000).await, bytes_read_for(&lsm, 4, 0).await), (0, 0));
        let bytes = lsm.memory().resident_bytes();
        assert!((350_000..1_000_000).contains(&bytes), "{bytes} bytes for three versions of 1000 rows");
        lsm.memory().set_resident([].into());
        env.sleep(Duration::from_secs(1)).await;
        assert_eq!(lsm.memory().resident_bytes(), 0);
    });
}

#[test]
fn resident_data_is_bounded_and_deletes_make_room() {
    simulated(|env| async move {
        let options = Options { resident_bytes_max: 1 << 20, ..Options::new("/lsm", 8 << 20) };
        options.retention.horizon.set(Timestamp(2));
        let lsm = open(&env, &options).await;
        lsm.memory().set_resident([StorageId(1)].into());
        let admit = |storage, value| lsm.memory().admit_writes([(&row_key(storage, 0)[..], value)]);
        let mut rows = 0;
        while admit(1, Some(ROW)).is_ok() {
            write_rows(&lsm, 1, rows..rows + 1, Some(ROW), 2);
            rows += 1;
        }
        assert!((4000..5000).contains(&rows), "{rows} rows");
        let refusal = admit(1, Some(ROW)).unwrap_err();
        assert!(refusal.state().as_str() == "53200" && refusal.hint().is_some());
        assert!(admit(1, None).is_ok() && admit(2, Some(ROW)).is_ok());
        env.sleep(Duration::from_secs(60)).await;
        assert!(lsm.memory().resident_bytes() > 900_000 && lsm.statistics().entries == rows);
        write_rows(&lsm, 1, 0..rows / 2, None, 3);
        options.retention.horizon.set(Timestamp(3));
        env.sleep(Duration::from_secs(1)).await;
        assert!(lsm.memory().resident_bytes() < 600_000, "{}", lsm.memory().resident_bytes());
        admit(1, Some(ROW)).unwrap();
    });
}

/// A follower applies whatever its leader has accepted.
#[test]
fn data_beyond_the_ceiling_is_read_from_the_disk_until_there_is_room() {
    simulated(|env| async move {
        let options = Options { resident_bytes_max: 200 << 10, cache_bytes: 0, ..Options::new("/lsm", 32 << 20) };
        options.retention.horizon.set(Timestamp(2));
        let lsm = open(&env, &options).await;
        lsm.memory().set_resident([StorageId(1), StorageId(2)].into());
        write_rows(&lsm, 1, 0..10_000, Some(ROW), 2);
        write_rows(&lsm, 2, 0..100, Some(ROW), 2);
        lsm.vacuum(None).await.unwrap();
        assert!(lsm.memory().resident_bytes() > 1 << 20 && lsm.memory().overflow().is_some());
        assert!(bytes_read_for(&lsm, 2, 100).await > 0);
        lsm.memory().set_resident([StorageId(2)].into());
        env.sleep(Duration::from_secs(30)).await;
        assert!(lsm.memory().overflow().is_none());
        assert_eq!(bytes_read_for(&lsm, 2, 100).await, 0);
    });
}
