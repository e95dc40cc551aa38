//! The interface of [`Transaction`] on two cores. SQL exercises the same code in clusters, with faults.

use super::{Transaction, WriteBatch, scan::RESULT_BYTES_MAX};
use crate::{
    base::{
        ids::{IndexId, KeyspaceId, TableId},
        key::{self, PREFIX_BYTES},
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{Keyspace, Partition, Partitioner, Replication, Table},
    kv::Kv,
    rpc::calls,
    shard::tests::together,
    tablet::LockedRow,
    txn::{Outcome, TableUses},
};
use futures_lite::future;
use std::time::Duration;

/// A table with four partitions, which alternate between the two tablets.
#[derive(Clone)]
struct Fixture {
    kv: Kv,
    table: Table,
    buckets: u16,
}

fn with_table<F: Future<Output = ()> + 'static>(partitioner: Partitioner, test: fn(Fixture) -> F) {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, move |shard| async move {
        shard.control().start_node().await.unwrap();
        test(Fixture::create(shard.kv().clone(), partitioner).await).await;
    });
}

impl Fixture {
    async fn create(kv: Kv, partitioner: Partitioner) -> Fixture {
        let starts = match partitioner.is_ordered() {
            true => ["", "k025", "k050", "k075"].map(|start| start.as_bytes().to_vec()).to_vec(),
            false => partitioner.equal_intervals(4),
        };
        let (tablets, buckets) = (kv.router().topology().local_tablets(), partitioner.buckets());
        let partitions = starts.into_iter().zip(tablets.iter().cycle());
        let partitions = partitions.map(|(start, tablet)| Partition::new(start, *tablet)).collect();
        let mut transaction = Transaction::begin(&kv);
        transaction.lock_catalog(None, future::pending()).await.unwrap();
        let catalog = transaction.catalog_mut().unwrap();
        let database = catalog.databases().next().unwrap().id;
        let schema = catalog.schemas(database).next().unwrap().id;
        let table = Table::new(TableId(catalog.next_oid()), schema, "t", KeyspaceId(900), catalog.next_storage());
        catalog.put_keyspace(Keyspace::new(
            table.keyspace,
            "t".into(),
            Replication::default(),
            partitioner,
            partitions,
        ));
        catalog.put_table(table.clone());
        transaction.commit().await.unwrap();
        Fixture { kv, table, buckets }
    }

    fn begin(&self) -> Transaction {
        Transaction::begin(&self.kv)
    }

    fn key(&self, number: usize) -> Vec<u8> {
        let name = name(number);
        [&key::prefix(self.table.storage, IndexId::PRIMARY, key::partition_of(&name, self.buckets)), &name[..]].concat()
    }

    /// Does not wait long for a lock.
    async fn put(&self, transaction: &mut Transaction, numbers: &[usize], value: &str) -> Result<(), SqlState> {
        let writes = numbers.iter().map(|number| Write { key: self.key(*number), kind: WriteKind::Put(value.into()) });
        let tables = transaction.table_use(&self.table).into_iter().collect();
        transaction
            .write(tables, writes.collect(), Some(Duration::from_millis(20)))
            .await
            .map_err(|error| error.state())
    }

    async fn store(&self, numbers: &[usize], value: &str) {
        let mut transaction = self.begin();
        self.put(&mut transaction, numbers, value).await.unwrap();
        transaction.commit().await.unwrap();
    }

    async fn get(&self, transaction: &mut Transaction, number: usize) -> Option<String> {
        transaction.get(self.key(number)).await.unwrap().map(|value| String::from_utf8(value).unwrap())
    }

    async fn committed(&self, number: usize) -> Option<String> {
        self.get(&mut self.begin(), number).await
    }

    async fn scan(&self, transaction: &mut Transaction, start: usize, end: Option<usize>, limit: usize) -> Vec<usize> {
        let rows = transaction.scan(&self.table, &name(start), end.map(name).as_deref(), limit).await.unwrap();
        rows.iter().map(|(key, _)| str::from_utf8(&key[PREFIX_BYTES + 1..]).unwrap().parse().unwrap()).collect()
    }
}

fn name(number: usize) -> Vec<u8> {
    format!("k{number:03}").into_bytes()
}

#[test]
fn writes_to_two_tablets_are_seen_by_their_transaction_and_by_those_after_its_commit() {
    with_table(Partitioner::Range, |t| async move {
        let (mut writer, mut earlier) = (t.begin(), t.begin());
        t.put(&mut writer, &[1, 30], "a").await.unwrap();
        assert_eq!(writer.participants().len(), 2);
        assert_eq!(t.get(&mut writer, 30).await.as_deref(), Some("a"));
        assert_eq!(t.get(&mut earlier, 1).await, None);
        writer.commit().await.unwrap();
        assert_eq!(t.get(&mut earlier, 30).await, None);
        let mut later = t.begin();
        let view = later.view();
        let found = later.get_many(view, vec![t.key(30), t.key(2), t.key(1)], |_| Ok(())).await.unwrap();
        assert_eq!(found, [(t.key(30), b"a".to_vec()), (t.key(1), b"a".to_vec())]);
    });
}

#[test]
fn a_rollback_or_a_drop_discards_writes_and_releases_locks() {
    with_table(Partitioner::Range, |t| async move {
        for is_dropped in [false, true] {
            let (mut first, mut second) = (t.begin(), t.begin());
            t.put(&mut first, &[1, 30], "a").await.unwrap();
            assert_eq!(t.put(&mut second, &[30], "b").await, Err(SqlState::LOCK_NOT_AVAILABLE));
            if is_dropped {
                drop(first)
            } else {
                first.rollback().await
            }
            second.write(Vec::new(), vec![Write { key: t.key(30), kind: WriteKind::Delete }], None).await.unwrap();
            second.commit().await.unwrap();
            assert_eq!(t.committed(1).await, None);
        }
    });
}

#[test]
fn a_savepoint_keeps_what_came_before_it() {
    with_table(Partitioner::Range, |t| async move {
        let mut transaction = t.begin();
        t.put(&mut transaction, &[1], "before").await.unwrap();
        let savepoint = transaction.savepoint().unwrap();
        t.put(&mut transaction, &[1, 30], "after").await.unwrap();
        let later = transaction.savepoint().unwrap();
        assert!(transaction.rollback_to_savepoint(savepoint, Box::pin(future::pending::<()>())).await.unwrap());
        assert!(transaction.rollback_to_savepoint(later, Box::pin(future::pending::<()>())).await.is_err());
        t.store(&[30], "other").await;
        transaction.commit().await.unwrap();
        assert_eq!(t.committed(1).await.as_deref(), Some("before"));
        assert_eq!(t.committed(30).await.as_deref(), Some("other"));
    });
}

#[test]
fn a_snapshot_is_refreshed_only_if_its_reads_are_unchanged() {
    with_table(Partitioner::Range, |t| async move {
        for (changed, is_refreshed) in [(&[30][..], true), (&[1, 30], false)] {
            let mut transaction = t.begin();
            t.get(&mut transaction, 1).await;
            t.store(changed, "other").await;
            let mark = transaction.mark();
            assert_eq!(t.put(&mut transaction, &[30], "own").await, Err(SqlState::SERIALIZATION_FAILURE));
            assert_eq!(transaction.refresh(mark, true).await.unwrap(), is_refreshed);
            assert_eq!(t.put(&mut transaction, &[30], "own").await.is_ok(), is_refreshed);
            transaction.rollback().await;
        }
    });
}

#[test]
fn a_small_batch_commits_in_one_hop_unless_a_key_is_locked() {
    with_table(Partitioner::Range, |t| async move {
        let mut holder = t.begin();
        t.put(&mut holder, &[31], "held").await.unwrap();
        for (numbers, commits) in [([1, 60], true), ([2, 30], true), ([3, 31], false)] {
            let mut transaction = t.begin();
            let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
            for number in numbers {
                batch.push(Write { key: t.key(number), kind: WriteKind::Put(b"a".into()) }).unwrap();
            }
            assert_eq!(transaction.commit_in_one_hop(&mut batch, None).await.unwrap().is_some(), commits);
            for number in numbers {
                assert_eq!(t.committed(number).await.is_some(), commits);
            }
        }
        holder.rollback().await;
    });
}

#[test]
fn a_table_lock_waits_for_writers_and_then_keeps_them_out() {
    with_table(Partitioner::Range, |t| async move {
        let (mut writer, mut locker) = (t.begin(), t.begin());
        t.put(&mut writer, &[30], "a").await.unwrap();
        let refused = locker.lock_table(t.table.id, Some(Duration::from_millis(20)), future::pending()).await;
        assert_eq!(refused.unwrap_err().state(), SqlState::LOCK_NOT_AVAILABLE);
        writer.commit().await.unwrap();
        locker.lock_table(t.table.id, None, future::pending()).await.unwrap();
        assert_eq!(t.put(&mut t.begin(), &[1], "b").await, Err(SqlState::LOCK_NOT_AVAILABLE));
        locker.rollback().await;
        t.store(&[1], "b").await;
    });
}

#[test]
fn a_scan_merges_all_tablets_in_key_order() {
    for partitioner in [Partitioner::Range, Partitioner::Hash { buckets: 1 }, Partitioner::Hash { buckets: 37 }] {
        with_table(partitioner, |t| async move {
            let all: Vec<usize> = (0..100).collect();
            t.store(&all[..99], "a").await;
            let mut reader = t.begin();
            t.put(&mut reader, &[99], "own").await.unwrap();
            t.store(&[100], "too late").await;
            assert_eq!(t.scan(&mut reader, 0, None, 1000).await, all);
            assert_eq!(t.scan(&mut reader, 20, None, 40).await, all[20..60]);
            assert_eq!(t.scan(&mut reader, 49, Some(76), 1000).await, all[49..76]);
            assert_eq!(t.scan(&mut reader, 50, None, 1).await, [50]);
            for (start, end, limit) in [(0, None, 0), (30, Some(30), 5), (60, Some(30), 5), (100, None, 5)] {
                assert!(t.scan(&mut reader, start, end, limit).await.is_empty());
            }
            reader.rollback().await;
        });
    }
}

#[test]
fn a_scan_of_long_values_ends_early_and_skips_none() {
    with_table(Partitioner::Hash { buckets: 1 }, |t| async move {
        let all: Vec<usize> = (0..20).collect();
        t.store(&all, &"x".repeat(RESULT_BYTES_MAX / 8)).await;
        let (mut reader, mut seen) = (t.begin(), Vec::new());
        while seen.len() < all.len() {
            let part = t.scan(&mut reader, seen.len(), None, 1000).await;
            assert!((1..8).contains(&part.len()), "{part:?}");
            seen.extend(part);
        }
        assert_eq!(seen, all);
    });
}

#[test]
fn a_commit_on_two_cores_is_confirmed_and_forgotten_later() {
    with_table(Partitioner::Range, |t| async move {
        let (router, mut writer) = (t.kv.router(), t.begin());
        t.put(&mut writer, &[1, 30], "a").await.unwrap();
        let (transaction, participants) = (writer.id(), writer.participants().clone());
        writer.commit().await.unwrap();
        for tablet in participants {
            let mut outcome = router.call(tablet, calls::GetOutcome { transaction }).await.unwrap();
            while matches!(outcome, Outcome::Committed(_)) {
                router.env().sleep(Duration::from_millis(20)).await;
                outcome = router.call(tablet, calls::GetOutcome { transaction }).await.unwrap();
            }
            assert_eq!(outcome, Outcome::Unknown);
        }
        assert_eq!([t.committed(1).await, t.committed(30).await], [Some("a".into()), Some("a".into())]);
    });
}

/// A future is copied whenever it is boxed or spawned, and is a part of the futures of all its callers.
#[test]
fn the_futures_of_short_calls_are_small() {
    with_table(Partitioner::Range, |t| async move {
        let (router, mut transaction, tables) = (t.kv.router(), t.begin(), TableUses::default());
        let (tablet, view) = (router.tablets().led().remove(0), transaction.view());
        let mut batch = WriteBatch::new(transaction.catalog(), Vec::new());
        let writer = tablet.begin_writer(transaction.id(), 1, &view, None).unwrap();
        let row = LockedRow {
            key: &[],
            snapshot: view.snapshot,
            tables: &tables,
            may_move: false,
            looks_first: false,
            vouch: Default::default(),
        };
        let mut large = Vec::new();
        let mut check =
            |name: &'static str, bytes: usize, most: usize| large.extend((bytes > most).then_some((name, bytes)));
        check("call", size_of_val(&router.call(tablet.id, calls::Get { view, key: Vec::new() })), 512);
        check("finish", size_of_val(&tablet.finish(tablet.start(calls::TabletRequest::Flush(calls::Flush)))), 1536);
        check("change", size_of_val(&tablet.change_locked_row(writer, row, |_, _| Ok(()))), 1024);
        check("commit_row", size_of_val(&tablet.commit_row(&[], &[], None, |_, _| Ok(()))), 1024);
        check("get", size_of_val(&transaction.get_at(view, tablet.id, Vec::new())), 1024);
        check("send", size_of_val(&transaction.send(&mut batch, None, None)), 1024);
        check("one hop", size_of_val(&transaction.commit_in_one_hop(&mut batch, None)), 1024);
        check("commit", size_of_val(&transaction.commit()), 2048);
        assert_eq!(large, []);
    });
}
