//! Shards on real threads with real files. What can go wrong between two disk operations is the simulator's (`distdb-sim`).

mod cores;

pub(crate) use crate::sql::expr::system_catalog::EMPTY as SYSTEM_CATALOG;
pub(crate) use cores::{alone, open_alone, open_cores, together, together_as};

use super::*;
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId, TableId, TransactionId},
        key,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    env::Task,
    rpc::{ToTablet, calls},
    storage::lsm,
    tablet::Call,
    txn::{Decision, ReadView, TableUse},
};

/// The binder is in a crate that these tests do not depend on.
pub(crate) fn bind_rules(_: &Catalog, table: &crate::catalog::Table) -> Result<Arc<dyn crate::catalog::RowRules>> {
    panic!("the table {} has rules: test it in distdb-sim", table.name)
}

/// A user key in a storage that the tests use.
pub(crate) fn user_key(name: &str) -> Vec<u8> {
    [&key::prefix(StorageId(100), IndexId::PRIMARY, PartitionId(0)), name.as_bytes()].concat()
}

pub(crate) fn put(name: &str, value: &str) -> Write {
    Write { key: user_key(name), kind: WriteKind::Put(value.into()) }
}

pub(crate) fn insert(name: &str, value: &str) -> Write {
    Write { key: user_key(name), kind: WriteKind::Insert(value.into()) }
}

/// The call that locks a table exclusively on one tablet.
pub(crate) fn fence(table: TableId, transaction: TransactionId) -> calls::FenceTablets {
    let (others, expected) = (Vec::new(), crate::txn::Expected::Nothing);
    calls::FenceTablets { table, transaction, others, is_shared: false, spares_key_share: false, expected }
}

pub(crate) async fn get(shard: &Shard, target: u16, view: ReadView, name: &str) -> Option<String> {
    shard
        .router()
        .call(TabletId(target.into()), calls::Get { view, key: user_key(name) })
        .await
        .unwrap()
        .into_value()
        .map(|value| String::from_utf8(value).unwrap())
}

pub(crate) async fn commit_one(shard: &Shard, target: u16, writes: Vec<Write>) -> crate::Result<Timestamp> {
    let snapshot = shard.begin_snapshot();
    let request = calls::CommitOne { snapshot: snapshot.timestamp(), writes, tables: Default::default() };
    match shard.router().call(TabletId(target.into()), request).await? {
        calls::CommitResult::Committed(at) => Ok(at),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn now(shard: &Shard) -> ReadView {
    ReadView::at(shard.sequencer().now())
}

#[test]
fn what_was_committed_is_there_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        commit_one(&shard, 0, vec![insert("a", "1"), insert("b", "2")]).await.unwrap();
        let before = now(&shard);
        commit_one(&shard, 0, vec![put("a", "3")]).await.unwrap();
        assert_eq!(get(&shard, 0, before, "a").await.as_deref(), Some("1"));
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("3"));
        let error = commit_one(&shard, 0, vec![insert("b", "4")]).await.unwrap_err();
        assert_eq!(error.state().as_str(), "23505");
    });
    alone(dir.path().into(), |shard| async move {
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("3"));
        assert_eq!(get(&shard, 0, now(&shard), "b").await.as_deref(), Some("2"));
        commit_one(&shard, 0, vec![Write { key: user_key("a"), kind: WriteKind::Delete }]).await.unwrap();
        commit_one(&shard, 0, vec![insert("a", "5")]).await.unwrap();
        shard.router().call(TabletId(0), calls::Flush).await.unwrap();
    });
    alone(dir.path().into(), |shard| async move {
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("5"));
    });
}

#[test]
fn large_transactions_spill_and_can_be_taken_back_by_statement() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let (snapshot, transaction) = (shard.begin_snapshot(), TransactionId(shard.sequencer().next().0));
        let value = "x".repeat(1000);
        for statement in 1..=3 {
            let writes = (0..40).map(|row| insert(&format!("{statement}-{row:02}"), &value)).collect();
            let request = calls::BufferWrites {
                transaction,
                snapshot: snapshot.timestamp(),
                statement,
                writes,
                tables: Default::default(),
                lock_timeout: None,
                expected: crate::txn::Expected::Nothing,
            };
            shard.router().call(TabletId(0), request).await.unwrap();
        }
        assert!(shard.status().transactions.spills > 2);
        let view =
            |statement| ReadView { transaction: Some(transaction), statement, ..ReadView::at(snapshot.timestamp()) };
        assert_eq!(count_rows(&shard, view(4)).await, 120);
        assert_eq!(count_rows(&shard, view(2)).await, 40);
        assert_eq!(count_rows(&shard, now(&shard)).await, 0);
        shard
            .router()
            .call(TabletId(0), calls::Rollback { transaction, statements: 3..=3, keep_locks: false })
            .await
            .unwrap();
        assert_eq!(count_rows(&shard, view(4)).await, 80);
        // Others keep off what was spilled: they have to wait.
        let snapshot_of_other = shard.begin_snapshot();
        let writes = vec![put("1-00", "other")];
        let other = calls::CommitOne { snapshot: snapshot_of_other.timestamp(), writes, tables: Default::default() };
        assert!(
            matches!(shard.router().call(TabletId(0), other).await, Ok(calls::CommitResult::Locked(writes)) if writes.len() == 1)
        );
        let request = calls::BufferWrites {
            transaction,
            snapshot: snapshot.timestamp(),
            statement: 4,
            writes: vec![Write { key: user_key("1-00"), kind: WriteKind::Delete }, put("2-00", "new")],
            tables: Default::default(),
            lock_timeout: None,
            expected: crate::txn::Expected::Nothing,
        };
        shard.router().call(TabletId(0), request).await.unwrap();
        shard.router().call(TabletId(0), calls::CommitTransaction { transaction }).await.unwrap();
        assert_eq!(count_rows(&shard, now(&shard)).await, 79);
        assert_eq!(get(&shard, 0, now(&shard), "2-00").await.as_deref(), Some("new"));
    });
    alone(dir.path().into(), |shard| async move {
        assert_eq!(count_rows(&shard, now(&shard)).await, 79);
    });
}

pub(crate) async fn count_rows(shard: &Shard, view: ReadView) -> usize {
    let prefix = key::prefix(StorageId(100), IndexId::PRIMARY, PartitionId(0));
    let range =
        (std::ops::Bound::Included(prefix.to_vec()), std::ops::Bound::Excluded(key::prefix_end(&prefix).unwrap()));
    let mut counts = Vec::new();
    for direction in [lsm::Direction::Forward, lsm::Direction::Backward] {
        let mut scan = shard.transactions().scan(view, range.clone(), direction).await;
        let mut keys = Vec::new();
        while scan.next().await.unwrap() {
            keys.push(scan.key().to_vec());
        }
        if direction == lsm::Direction::Backward {
            keys.reverse();
        }
        assert!(keys.is_sorted());
        counts.push(keys.len());
    }
    assert_eq!(counts[0], counts[1]);
    counts[0]
}

#[test]
fn a_transaction_over_two_cores_is_there_as_a_whole() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let (snapshot, transaction) = (shard.begin_snapshot(), TransactionId(shard.sequencer().next().0));
        for target in [0, 1] {
            let request = calls::BufferWrites {
                transaction,
                snapshot: snapshot.timestamp(),
                statement: 1,
                writes: vec![insert("a", "1")],
                tables: Default::default(),
                lock_timeout: None,
                expected: crate::txn::Expected::Nothing,
            };
            shard.router().call(TabletId(target), request).await.unwrap();
        }
        let participants = vec![TabletId(0), TabletId(1)];
        let mut at = Timestamp::MIN;
        for target in &participants {
            let request = calls::Prepare { transaction, participants: participants.clone() };
            let proposed = shard.router().call(*target, request).await.unwrap();
            at = at.max(proposed);
        }
        let view = now(&shard);
        // A reader who comes now waits for the decision.
        let reader = shard.clone();
        let read = shard.env().spawn(crate::env::TaskClass::Query, async move { get(&reader, 1, view, "a").await });
        shard.env().sleep(std::time::Duration::from_millis(5)).await;
        for target in &participants {
            let request = calls::Decide { transaction, decision: Decision::Commit(at), flush: true };
            shard.router().call(*target, request).await.unwrap();
        }
        assert_eq!(read.await.unwrap().as_deref(), Some("1"));
        for target in &participants {
            shard.router().call(*target, calls::Forget { transactions: vec![transaction] }).await.unwrap();
            assert_eq!(get(&shard, target.0 as u16, now(&shard), "a").await.as_deref(), Some("1"));
        }
    });
    together(dir.path().into(), 2, |shard| async move {
        for target in [0, 1] {
            assert_eq!(get(&shard, target, now(&shard), "a").await.as_deref(), Some("1"));
        }
    });
}

#[test]
fn undecided_prepares_are_decided_by_a_restart() {
    for prepared_on in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        together(dir.path().into(), 2, move |shard| async move {
            let (snapshot, transaction) = (shard.begin_snapshot(), TransactionId(shard.sequencer().next().0));
            for target in [0, 1] {
                let request = calls::BufferWrites {
                    transaction,
                    snapshot: snapshot.timestamp(),
                    statement: 1,
                    writes: vec![insert("a", "1")],
                    tables: Default::default(),
                    lock_timeout: None,
                    expected: crate::txn::Expected::Nothing,
                };
                shard.router().call(TabletId(target), request).await.unwrap();
            }
            for target in 0..prepared_on {
                let participants = vec![TabletId(0), TabletId(1)];
                shard.router().call(TabletId(target), calls::Prepare { transaction, participants }).await.unwrap();
            }
        });
        together(dir.path().into(), 2, move |shard| async move {
            let expected = (prepared_on == 2).then_some("1");
            for target in [0, 1] {
                assert_eq!(get(&shard, target, now(&shard), "a").await.as_deref(), expected);
            }
        });
    }
}

#[test]
fn many_calls_at_once_all_get_their_answers() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let tasks: Vec<_> = (0..2000)
            .map(|number| {
                let (shard, env) = (shard.clone(), shard.env().clone());
                let write = async move {
                    let name = format!("{}", number % 100);
                    let target = number % 2;
                    let writes = vec![put(&name, &number.to_string())];
                    let request = calls::CommitOne { snapshot: Timestamp::MAX, writes, tables: Default::default() };
                    shard.router().call(TabletId(target.into()), request).await.unwrap();
                    get(&shard, target, now(&shard), &name).await.unwrap()
                };
                env.spawn(crate::env::TaskClass::Query, write)
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let status = shard.router().call_core(crate::base::ids::ShardId(1), calls::GetStatus).await.unwrap();
        assert_eq!(status.transactions.committed, 1000);
        assert_eq!(status.transactions.pending, 0);
    });
}

#[test]
fn local_calls_serve_the_key_value_namespace() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        shard.local_put(b"k", b"v").await.unwrap();
        assert_eq!(shard.local_get_with(b"k", |value| value.len()).await.unwrap(), Some(1));
        shard.local_batch([(&b"k"[..], None), (b"l", Some(&b"w"[..]))]).await.unwrap();
        assert_eq!(shard.local_get(b"k").await.unwrap(), None);
        let mut seen = Vec::new();
        let partition = shard.key_value_partition(b"l");
        let visit = |key: &[u8], value: &[u8]| {
            seen.push((key.to_vec(), value.to_vec()));
            true
        };
        shard.local_scan(partition, b"", visit).await.unwrap();
        assert_eq!(seen, [(b"l".to_vec(), b"w".to_vec())]);
        assert!(shard.local_put(&[0; 20_000], b"").await.is_err());
    });
}

#[test]
fn a_range_of_keys_is_deleted_at_once() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let partition = shard.key_value_partition(b"");
        let is_there = |key: &Vec<u8>| shard.key_value_partition(key) == partition;
        let keys: Vec<Vec<u8>> =
            (0u32..).map(|number| number.to_be_bytes().to_vec()).filter(is_there).take(9).collect();
        let rows = async || {
            let mut rows = Vec::new();
            let visit = |key: &[u8], _: &[u8]| {
                rows.push(keys.iter().position(|one| one == key).unwrap());
                true
            };
            shard.local_scan(partition, b"", visit).await.unwrap();
            rows
        };
        shard.local_batch(keys.iter().map(|key| (&key[..], Some(&b"v"[..])))).await.unwrap();
        shard.local_delete_range(partition, &keys[2], Some(&keys[5])).await.unwrap();
        assert_eq!(rows().await, [0, 1, 5, 6, 7, 8]);
        assert_eq!(shard.local_get(&keys[2]).await.unwrap(), None);
        let changes = [(&keys[7][..], Some(&b"w"[..])), (&keys[0], None), (&keys[7], Some(b"x"))];
        shard.local_replace_range(partition, &keys[6], None, changes).await.unwrap();
        assert_eq!(rows().await, [1, 5, 7]);
        assert_eq!(shard.local_get(&keys[7]).await.unwrap().as_deref(), Some(&b"x"[..]));
        shard.local_replace_range(partition, &keys[5], Some(&keys[5]), [(&keys[1][..], None)]).await.unwrap();
        assert_eq!(rows().await, [5, 7]);
        let state = async |partition, from: &[u8], to: Option<&[u8]>| {
            shard.local_delete_range(partition, from, to).await.unwrap_err().state().as_str().to_string()
        };
        assert_eq!(state(partition, b"b", Some(b"a")).await, "22023");
        assert_eq!(state(PartitionId(u16::MAX), b"", None).await, "22023");
        assert_eq!(state(partition, &[0; 20_000], None).await, "54000");
        assert_eq!(rows().await, [5, 7]);
    });
}

#[test]
fn a_fence_keeps_new_writers_out_and_lets_others_finish() {
    use crate::fragment::tests::table;
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let mut catalog = Catalog::bootstrap(1);
        catalog.put_table(table());
        catalog.advance();
        shard
            .router()
            .call_core(shard.id(), calls::InstallCatalog { catalog: Arc::new(catalog.clone()) })
            .await
            .unwrap();
        let (table, ours, theirs, late) = (table().id, TransactionId(1), TransactionId(2), TransactionId(3));
        let write = |transaction, key: &str, version| calls::BufferWrites {
            transaction,
            snapshot: Timestamp::MAX,
            statement: 1,
            writes: vec![put(key, "1")],
            tables: vec![TableUse::new(table, version)].into(),
            lock_timeout: None,
            expected: crate::txn::Expected::Nothing,
        };
        fn begin<C: Call<Family: ToTablet> + 'static>(shard: &Shard, request: C) -> Task<crate::Result<C::Reply>> {
            let shard = shard.clone();
            shard
                .env()
                .clone()
                .spawn(crate::env::TaskClass::Query, async move { shard.router().call(TabletId(0), request).await })
        }
        let waiting = || shard.transactions().statistics().lock_waiters;
        shard.router().call(TabletId(0), write(theirs, "a", 1)).await.unwrap();
        let fenced = shard.router().call(TabletId(0), fence(table, ours)).await.unwrap();
        assert_eq!(fenced, [(TabletId(0), Some(vec![theirs]))]);
        let new = begin(&shard, write(late, "b", 1));
        let drained = begin(&shard, calls::DrainWriters { table, transaction: ours });
        while waiting() < 2 {
            futures_lite::future::yield_now().await;
        }
        // Who has begun goes on, also with what it waits for; who waits for it would never be through.
        shard.router().call(TabletId(0), write(theirs, "c", 1)).await.unwrap();
        let circle = shard.router().call(TabletId(0), fence(table, theirs)).await.unwrap_err();
        assert_eq!(circle.state(), SqlState::DEADLOCK_DETECTED);
        shard.router().call(TabletId(0), calls::CommitTransaction { transaction: theirs }).await.unwrap();
        drained.await.unwrap().unwrap();
        assert_eq!(waiting(), 1);
        shard.router().call(TabletId(0), write(ours, "d", 2)).await.unwrap();
        let mut changed = catalog.table(table).unwrap().as_ref().clone();
        changed.version = 2;
        catalog.put_table(changed);
        catalog.advance();
        shard.router().call_core(shard.id(), calls::InstallCatalog { catalog: Arc::new(catalog) }).await.unwrap();
        shard.router().call(TabletId(0), calls::CommitTransaction { transaction: ours }).await.unwrap();
        shard.router().call(TabletId(0), calls::UnlockTable { transaction: ours, only: None }).await.unwrap();
        let error = new.await.unwrap().unwrap_err();
        assert_eq!(error.message(), "table was changed by another session");
        assert!(error.is_stale_snapshot());
        shard.router().call(TabletId(0), calls::UnlockTable { transaction: theirs, only: None }).await.unwrap();
        assert_eq!(waiting(), 0);
    });
}

#[test]
fn a_request_for_a_fence_that_is_taken_back_takes_none() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let (table, first, second) = (TableId(7), TransactionId(1), TransactionId(2));
        shard.router().call(TabletId(0), fence(table, first)).await.unwrap();
        let other = shard.clone();
        let request = fence(table, second);
        let waits = shard
            .env()
            .spawn(crate::env::TaskClass::Query, async move { other.router().call(TabletId(0), request).await });
        while shard.transactions().statistics().lock_waiters == 0 {
            futures_lite::future::yield_now().await;
        }
        shard.router().call(TabletId(0), calls::UnlockTable { transaction: second, only: Some(table) }).await.unwrap();
        assert!(waits.await.unwrap().is_err());
        shard.router().call(TabletId(0), calls::UnlockTable { transaction: first, only: Some(table) }).await.unwrap();
        shard.router().call(TabletId(0), fence(table, TransactionId(3))).await.unwrap();
        assert_eq!(shard.transactions().statistics().lock_waiters, 0);
    });
}
