//! Blocks that compaction copies, and absent keys that index blocks rule out.

use super::{Random, open, row_key, scan, simulated, write_rows};
use crate::{
    base::{ids::StorageId, time::Timestamp},
    env::Env,
    storage::{
        log::LogPosition,
        lsm::{DeletedRange, Direction, Gone, Lsm, Newest, Options, Resolution, View},
    },
};
use std::{collections::BTreeMap, ops::Range, rc::Rc};

const CLUSTER_ROWS: u64 = 20;
const VALUE: Option<&[u8]> = Some(&[7; 20]);

async fn tree(env: &Env, dir: &str, filter_bits_per_key: usize) -> (Lsm, Options) {
    let options = Options { block_bytes: 1024, filter_bits_per_key, ..Options::new(dir, 16 << 20) };
    options.retention.horizon.set(Timestamp(1));
    (open(env, &options).await, options)
}

fn cluster(random: &mut Random, rows: u64) -> Range<u64> {
    let first = random.next() >> 1;
    first..first + rows
}

fn copied(lsm: &Lsm) -> u64 {
    lsm.engine().store.copied_entries.get()
}

/// Three SSTables with 1,000 rows each, in clusters of this size.
async fn fill(lsm: &Lsm, random: &mut Random, rows: u64) {
    for at in 2..5 {
        (0..1000 / rows).for_each(|_| write_rows(lsm, 100, cluster(random, rows), VALUE, at));
        lsm.flush().await.unwrap();
    }
}

/// The number of data blocks. It reads all index blocks into memory.
async fn blocks(lsm: &Lsm) -> usize {
    let (snapshot, mut blocks) = (lsm.engine().current(), 0);
    for table in snapshot.version.tables() {
        for part in 0..table.metadata.parts.len() {
            blocks += table.part(part).await.unwrap().1.entries();
        }
    }
    blocks
}

#[test]
fn a_merge_copies_clusters_but_not_interleaved_keys() {
    simulated(|env| async move {
        for (dir, rows, expected) in [("/clustered", CLUSTER_ROWS, 2900..3000), ("/scattered", 1, 0..100)] {
            let (lsm, _) = tree(&env, dir, 10).await;
            fill(&lsm, &mut Random(1), rows).await;
            lsm.vacuum(None).await.unwrap();
            assert!(expected.contains(&copied(&lsm)), "{dir}: {}", copied(&lsm));
            assert_eq!((lsm.statistics().entries, scan(&lsm, 100, 9, Direction::Forward).await.len()), (3000, 3000));
        }
    });
}

#[test]
fn sparse_inserts_neither_end_the_copying_nor_leave_small_blocks() {
    simulated(|env| async move {
        let ((lsm, _), mut random) = (tree(&env, "/lsm", 10).await, Random(2));
        (0..2000).for_each(|row| write_rows(&lsm, 100, 2 * row..2 * row + 1, VALUE, 2));
        lsm.vacuum(None).await.unwrap();
        let (full, before) = (blocks(&lsm).await, copied(&lsm));
        for at in 3..33 {
            for row in [(); 4].map(|()| 2 * random.below(2000) + 1) {
                write_rows(&lsm, 100, row..row + 1, VALUE, at);
            }
            lsm.vacuum(None).await.unwrap();
        }
        assert!(copied(&lsm) - before > 30 * 1500, "{}", copied(&lsm));
        // As in a B-tree, blocks that split end up about two thirds full.
        assert!(blocks(&lsm).await < full * 7 / 4, "{} blocks after {full}", blocks(&lsm).await);
    });
}

/// Without filters, only the index can save a read.
#[test]
fn new_clusters_are_checked_without_data_blocks_and_mostly_without_sstables() {
    simulated(|env| async move {
        for (dir, rows) in [("/clustered", CLUSTER_ROWS), ("/scattered", 1)] {
            let ((lsm, _), mut random) = (tree(&env, dir, 0).await, Random(3));
            fill(&lsm, &mut random, rows).await;
            blocks(&lsm).await;
            let (mut unknown, mut skipped) = (0, 0);
            for key in (0..50).flat_map(|_| cluster(&mut random, CLUSTER_ROWS)).map(|row| row_key(100, row)) {
                skipped += u32::from(lsm.engine().current().version.vacancy.covers(&key));
                unknown += u32::from(lsm.newest_cached(&key).unwrap() != Newest::Absent);
            }
            assert_eq!((unknown == 0, skipped > 800), (rows > 1, rows > 1), "{dir}: {unknown}, {skipped}");
        }
    });
}

/// Each round changes some clusters in a way that forbids copying their blocks.
#[test]
fn copies_and_vacancies_agree_with_a_model() {
    simulated(|env| async move {
        let ((mut lsm, options), mut random) = (tree(&env, "/lsm", 1).await, Random(4));
        let (mut model, mut clusters) = (BTreeMap::<u64, u64>::new(), Vec::new());
        let provisional = &options.retention.provisional;
        for at in (10..70).step_by(10) {
            for rows in [1, 9, 20, 20, 20, 50, 90].map(|rows| cluster(&mut random, rows)) {
                write_rows(&lsm, 100, rows.clone(), VALUE, at);
                model.extend(rows.clone().map(|row| (row, at)));
                clusters.push(rows);
            }
            write_rows(&lsm, 101, 0..200, VALUE, at);
            lsm.flush().await.unwrap();
            for (number, rows) in clusters.iter().enumerate().filter(|_| random.one_in(3)) {
                let row = if number % 2 == 0 { rows.start } else { rows.end - 1 };
                let value = VALUE.filter(|_| number % 3 > 0);
                write_rows(&lsm, 100, row..row + 1, value, at + 1);
                model.remove(&row);
                model.extend(value.map(|_| (row, at + 1)));
            }
            let (aborted, committed) = (cluster(&mut random, 90), cluster(&mut random, 90));
            for (rows, at) in [(&aborted, at + 2), (&committed, at + 3)] {
                provisional.borrow_mut().set(Timestamp(at), Resolution::Open);
                write_rows(&lsm, 100, rows.clone(), VALUE, at);
                // Alone in an SSTable, a version is settled by a stamp.
                if at > 40 {
                    lsm.flush().await.unwrap();
                }
            }
            lsm.flush().await.unwrap();
            provisional.borrow_mut().set(Timestamp(at + 2), Resolution::Aborted);
            provisional.borrow_mut().set(Timestamp(at + 3), Resolution::Committed(Timestamp(at + 4)));
            model.extend(committed.clone().map(|row| (row, at + 4)));
            let first = clusters[clusters.len() - 1].start + 40;
            let (start, end) = (row_key(100, first).into(), row_key(100, first + 3).into());
            lsm.delete_range(Rc::new(DeletedRange { start, end, at: Timestamp(at + 5) }), [], LogPosition(at + 5));
            model.retain(|row, _| !(first..first + 3).contains(row));
            clusters.extend([aborted, committed]);
            lsm.leave_out(Rc::new(Gone { storages: [StorageId(101)].into(), ..Gone::default() }));
            options.retention.horizon.set(Timestamp(at + 5));
            lsm.vacuum(None).await.unwrap();
            assert!(lsm.provisionals().is_empty() && copied(&lsm) > 0);
            provisional.take();
            lsm.close().await.unwrap();
            lsm = open(&env, &options).await;
            assert_eq!(lsm.statistics().entries, model.len() as u64);
            for (number, _) in lsm.unverified_tables() {
                assert!(!lsm.verify(number, async |_| Ok(())).await.unwrap());
            }
            assert_eq!(scan(&lsm, 100, at + 5, Direction::Backward).await.len(), model.len());
            for row in clusters
                .iter()
                .flat_map(|rows| (rows.start - 70_003..rows.start - 70_000).chain(rows.start - 3..rows.end + 3))
            {
                let (key, expected) = (row_key(100, row), model.get(&row).map(|at| (Timestamp(*at), true)));
                assert_eq!(lsm.newest(&key).await.unwrap(), expected, "row {row} at {at}");
                assert_eq!(lsm.get(&View::at(Timestamp(at + 5)), &key).await.unwrap().as_deref(), expected.and(VALUE));
            }
        }
    });
}
