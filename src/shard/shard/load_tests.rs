//! Bulk loads through a shard: what they check, who sees them, and what they leave behind.

use super::{
    tests::{alone, commit_one, count_rows, get, insert, now, put, user_key},
    *,
};
use crate::{
    base::{
        ids::TransactionId,
        pack::Pack,
        write::{Write, WriteKind},
    },
    env::{Task, TaskClass},
    rpc::{ToTablet, calls},
    tablet::Call,
    txn::{Decision, LoadStep, ReadView},
};

/// A transaction that loads.
#[derive(Clone)]
struct Loading {
    shard: Shard,
    snapshot: Rc<Snapshot>,
    transaction: TransactionId,
}

impl Loading {
    fn begin(shard: &Shard) -> Loading {
        let (snapshot, transaction) = (Rc::new(shard.begin_snapshot()), TransactionId(shard.sequencer().next().0));
        Loading { shard: shard.clone(), snapshot, transaction }
    }

    /// Does something in a task of its own, until it waits for another transaction.
    async fn until_it_waits<F>(&self, what: impl FnOnce(Loading) -> F) -> Task<crate::Result<()>>
    where
        F: Future<Output = crate::Result<()>> + 'static,
    {
        let waits = || self.shard.status().transactions.lock_waits;
        let before = waits();
        let task = self.shard.env().spawn(TaskClass::Query, what(self.clone()));
        while waits() == before {
            futures_lite::future::yield_now().await;
        }
        task
    }

    async fn request<C: Call<Family: ToTablet>>(&self, request: C) -> crate::Result<C::Reply> {
        self.shard.router().call(TabletId(0), request).await
    }

    /// One statement's load of these rows, in packs of a hundred.
    async fn load(&self, statement: u32, rows: impl IntoIterator<Item = u32>) -> crate::Result<()> {
        let rows: Vec<u32> = rows.into_iter().collect();
        for (number, chunk) in rows.chunks(100).enumerate() {
            let mut pack = Pack::default();
            let entries = (number as u64 * 100 + 1..).zip(chunk);
            entries.for_each(|(at, row)| pack.push_write(&insert(&name(*row), &value(statement, *row)), at));
            let step = if (number + 1) * 100 >= rows.len() { LoadStep::Keep } else { LoadStep::More };
            let (transaction, snapshot) = (self.transaction, self.snapshot.timestamp());
            let tables = Default::default();
            self.request(calls::Load {
                transaction,
                snapshot,
                statement,
                writes: pack,
                tables,
                step,
                lock_timeout: None,
                expected: crate::txn::Expected::Nothing,
            })
            .await?;
        }
        Ok(())
    }

    async fn write(&self, statement: u32, writes: Vec<Write>) -> crate::Result<()> {
        let (transaction, snapshot) = (self.transaction, self.snapshot.timestamp());
        let tables = Default::default();
        let request = calls::BufferWrites {
            transaction,
            snapshot,
            statement,
            writes,
            tables,
            lock_timeout: None,
            expected: crate::txn::Expected::Nothing,
        };
        self.request(request).await.map(|_| ())
    }

    async fn roll_back(&self, statement: u32) {
        let (transaction, statements) = (self.transaction, statement..=statement);
        self.request(calls::Rollback { transaction, statements, keep_locks: false }).await.unwrap();
    }

    async fn commit(self) -> crate::Result<()> {
        self.request(calls::CommitTransaction { transaction: self.transaction }).await.map(|_| ())
    }

    fn view(&self, statement: u32) -> ReadView {
        ReadView { transaction: Some(self.transaction), statement, ..ReadView::at(self.snapshot.timestamp()) }
    }
}

fn name(row: u32) -> String {
    format!("row-{row:06}")
}

fn value(statement: u32, row: u32) -> String {
    format!("{statement} {row} {}", "x".repeat(100))
}

/// All numbers below `count`, well mixed.
fn mixed(count: u32) -> impl Iterator<Item = u32> {
    (0..count).map(move |row| (row * 7919) % count)
}

fn state(failed: crate::Result<()>) -> String {
    failed.unwrap_err().state().as_str().into()
}

#[test]
fn a_load_is_its_own_until_it_commits_and_everybodys_then() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let loading = Loading::begin(&shard);
        let logged = shard.status().log.payload_bytes;
        loading.load(1, mixed(3000)).await.unwrap();
        assert!(shard.status().transactions.spills > 3, "several bulks");
        assert_eq!(count_rows(&shard, loading.view(1)).await, 0);
        assert_eq!(count_rows(&shard, loading.view(2)).await, 3000);
        assert_eq!(get(&shard, 0, loading.view(2), &name(77)).await, Some(value(1, 77)));
        assert_eq!(count_rows(&shard, now(&shard)).await, 0);
        loading.commit().await.unwrap();
        assert_eq!(count_rows(&shard, now(&shard)).await, 3000);
        let logged = shard.status().log.payload_bytes - logged;
        assert!(logged < 10_000, "rows went past the log, and yet it has {logged} bytes more");
        assert_eq!(shard.status().transactions.buffered_bytes, 0);
    });
    alone(dir.path().into(), |shard| async move {
        assert_eq!(count_rows(&shard, now(&shard)).await, 3000);
        assert_eq!(get(&shard, 0, now(&shard), &name(2999)).await, Some(value(1, 2999)));
    });
}

/// Between its spill and another transaction's, the poller has loaded rows, or has loaded some and rolled them back.
#[test]
fn a_transaction_finds_only_its_loaded_rows_beside_its_deletes() {
    for (rolls_back, polls_first) in [(false, true), (true, true), (true, false)] {
        let dir = tempfile::tempdir().unwrap();
        alone(dir.path().into(), move |shard| async move {
            let jobs = |first| (first..4000).step_by(2).map(name);
            commit_one(&shard, 0, jobs(0).map(|job| insert(&job, "")).collect()).await.unwrap();
            let (poller, idle) = (Loading::begin(&shard), Loading::begin(&shard));
            let poll = async |statement| count_rows(&shard, poller.view(statement)).await;
            let deletes = jobs(0).map(|job| Write { key: user_key(&job), kind: WriteKind::Delete });
            poller.write(1, deletes.collect()).await.unwrap();
            if polls_first {
                assert_eq!(poll(2).await, 0);
            }
            poller.load(3, 10_000..10_100).await.unwrap();
            if rolls_back {
                poller.roll_back(3).await;
            }
            if !polls_first {
                assert_eq!(poll(4).await, 0);
            }
            idle.write(1, jobs(1).map(|job| insert(&job, "")).collect()).await.unwrap();
            assert_eq!(poll(4).await, if rolls_back { 0 } else { 100 });
        });
    }
}

/// Sorted rows are written once: what became of them is noted in the manifest, and no table is written anew for it.
#[test]
fn a_sorted_load_is_settled_without_rewriting() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        commit_one(&shard, 0, vec![insert("first", "")]).await.unwrap();
        let before_all = shard.begin_snapshot();
        let loading = Loading::begin(&shard);
        loading.load(1, 0..2000).await.unwrap();
        let aborted = Loading::begin(&shard);
        aborted.load(1, 10_000..12_000).await.unwrap();
        loading.commit().await.unwrap();
        let (transaction, decision) = (aborted.transaction, Decision::Abort);
        aborted.request(calls::Decide { transaction, decision, flush: true }).await.unwrap();
        aborted.request(calls::Flush).await.unwrap();
        let before = shard.status().lsm;
        let lsm = shard.transactions().lsm();
        while !lsm.provisionals().is_empty() {
            // Compaction has nothing to wait for once the horizon has moved.
            shard.transactions().tick();
            lsm.note_decisions();
            shard.env().sleep(std::time::Duration::from_millis(1)).await;
        }
        lsm.settle().await.unwrap();
        shard.transactions().tick();
        let after = shard.status();
        assert_eq!(after.transactions.provisional, 0);
        assert_eq!(after.lsm.entries, 2001);
        assert_eq!(after.lsm.compactions - before.compactions, after.lsm.moves - before.moves, "{after:?}");
        assert_eq!(count_rows(&shard, now(&shard)).await, 2001);
        assert_eq!(get(&shard, 0, now(&shard), &name(1234)).await, Some(value(1, 1234)));
        // The time it was committed at is the time its rows count from.
        assert_eq!(count_rows(&shard, ReadView::at(before_all.timestamp())).await, 1);
    });
    alone(dir.path().into(), |shard| async move {
        shard.transactions().tick();
        assert_eq!(shard.status().transactions.provisional, 0);
        assert_eq!(count_rows(&shard, now(&shard)).await, 2001);
        let error = commit_one(&shard, 0, vec![insert(&name(5), "again")]).await.unwrap_err();
        assert_eq!(error.state().as_str(), "23505");
        commit_one(&shard, 0, vec![put(&name(5), "newer")]).await.unwrap();
        assert_eq!(get(&shard, 0, now(&shard), &name(5)).await.as_deref(), Some("newer"));
    });
}

#[test]
fn duplicates_are_found_wherever_they_are() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        commit_one(&shard, 0, vec![insert(&name(500), "committed")]).await.unwrap();
        let loading = Loading::begin(&shard);
        loading.write(1, vec![insert(&name(700), "own")]).await.unwrap();
        let mut statement = 1;
        // Within a bulk, in another bulk of the statement, of another transaction, and of its own.
        for rows in [
            mixed(400).chain([17]).collect::<Vec<_>>(),
            (1000..3000).chain([1001]).collect(),
            (1000..3000).rev().chain([500]).collect(),
            (400..900).filter(|row| *row != 500).collect(),
        ] {
            statement += 1;
            assert_eq!(state(loading.load(statement, rows).await), "23505");
            loading.roll_back(statement).await;
            assert_eq!(count_rows(&shard, loading.view(statement + 1)).await, 2);
        }
        // So few that they are written one by one.
        assert_eq!(state(loading.load(6, [600, 601, 500]).await), "23505");
        loading.roll_back(6).await;
        loading.load(7, mixed(400)).await.unwrap();
        assert_eq!(state(loading.load(8, 399..2000).await), "23505");
        loading.roll_back(8).await;
        loading.commit().await.unwrap();
        assert_eq!(count_rows(&shard, now(&shard)).await, 402);
        assert_eq!(shard.status().transactions.buffered_bytes, 0);
    });
}

#[test]
fn the_first_to_commit_wins_over_a_load() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        commit_one(&shard, 0, vec![insert(&name(7), "old")]).await.unwrap();
        let late = Loading::begin(&shard);
        // Deleted after the snapshot: no duplicate any more, but a conflict.
        commit_one(&shard, 0, vec![Write { key: user_key(&name(7)), kind: WriteKind::Delete }]).await.unwrap();
        assert_eq!(state(late.load(1, 0..400).await), "40001");
        late.roll_back(1).await;
        // Inserted after it: a duplicate.
        commit_one(&shard, 0, vec![insert(&name(8), "new")]).await.unwrap();
        assert_eq!(state(late.load(2, 8..400).await), "23505");
        late.roll_back(2).await;
        late.load(3, 9..400).await.unwrap();
        late.commit().await.unwrap();
        assert_eq!(count_rows(&shard, now(&shard)).await, 392);
    });
}

/// Who has come first on a key is waited for, whether it loads, writes, or both.
#[test]
fn loads_and_writes_of_the_same_keys_wait_for_each_other() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let (first, second, third) = (Loading::begin(&shard), Loading::begin(&shard), Loading::begin(&shard));
        first.write(1, vec![insert(&name(2000), "written")]).await.unwrap();
        let loads = second.until_it_waits(|second| async move { second.load(1, 1000..3000).await }).await;
        first.load(2, 5000..6000).await.unwrap();
        let writes =
            third.until_it_waits(|third| async move { third.write(1, vec![insert(&name(5500), "")]).await }).await;
        let snapshot = shard.sequencer().now();
        let alone = calls::CommitOne { snapshot, writes: vec![insert(&name(5999), "")], tables: Default::default() };
        assert!(
            matches!(first.request(alone).await.unwrap(), calls::CommitResult::Locked(writes) if writes.len() == 1)
        );
        // More than is checked one by one.
        let many = (5990..6010).map(|row| insert(&name(row), "")).collect();
        let alone = calls::CommitOne { snapshot, writes: many, tables: Default::default() };
        assert!(
            matches!(first.request(alone).await.unwrap(), calls::CommitResult::Locked(writes) if writes.len() == 20)
        );
        first.commit().await.unwrap();
        let error = loads.await.unwrap().unwrap_err();
        // The row is the one of the load, not of the table.
        assert_eq!((error.state().as_str(), error.row()), ("23505", Some(1001)));
        assert_eq!(state(writes.await.unwrap()), "23505");
        // The same, but one of them gives up.
        let (first, second) = (Loading::begin(&shard), Loading::begin(&shard));
        first.load(1, 10_000..12_000).await.unwrap();
        let loads = second.until_it_waits(|second| async move { second.load(1, 11_000..13_000).await }).await;
        let waits = shard.sequencer().shared().waits().oldest();
        waits.iter().for_each(|wait| shard.transactions().give_way(wait));
        assert_eq!(state(loads.await.unwrap()), "40P01");
        second.roll_back(1).await;
        let second = Loading::begin(&shard);
        let loads = second.until_it_waits(|second| async move { second.load(1, 11_000..13_000).await }).await;
        first.roll_back(1).await;
        loads.await.unwrap().unwrap();
        second.commit().await.unwrap();
        assert_eq!(count_rows(&shard, now(&shard)).await, 1 + 1000 + 2000);
        assert_eq!(shard.status().transactions.lock_waiters, 0);
    });
}

#[test]
fn loads_that_wait_for_each_other_are_a_deadlock_at_once() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let (first, second) = (Loading::begin(&shard), Loading::begin(&shard));
        first.load(1, 0..1000).await.unwrap();
        second.load(1, 1000..2000).await.unwrap();
        let waits = first.until_it_waits(|first| async move { first.load(2, 1500..2500).await }).await;
        let error = second.load(2, 500..900).await.unwrap_err();
        assert_eq!(
            (error.state().as_str(), error.key(), error.row()),
            ("40P01", Some(&user_key(&name(500))[..]), Some(1))
        );
        // It can give way, and see what comes of it.
        second.roll_back(1).await;
        second.roll_back(2).await;
        let tries =
            second.until_it_waits(|second| async move { second.write(3, vec![insert(&name(500), "")]).await }).await;
        waits.await.unwrap().unwrap();
        first.commit().await.unwrap();
        assert_eq!(state(tries.await.unwrap()), "23505");
        assert_eq!(count_rows(&shard, now(&shard)).await, 2000);
    });
}

#[test]
fn statements_of_a_transaction_build_on_its_loads() {
    // A restart that finds all of it in tables, and one that finds what was not loaded in the log.
    for is_flushed in [true, false] {
        statements_build_on_loads(is_flushed);
    }
}

fn statements_build_on_loads(is_flushed: bool) {
    let dir = tempfile::tempdir().unwrap();
    let check = |shard: Shard| async move {
        assert_eq!(count_rows(&shard, now(&shard)).await, 1999);
        assert_eq!(get(&shard, 0, now(&shard), &name(3)).await, Some(value(2, 3)));
        assert_eq!(get(&shard, 0, now(&shard), &name(1000)).await.as_deref(), Some("changed"));
        assert_eq!(get(&shard, 0, now(&shard), &name(1001)).await, None);
    };
    let flush = move |shard: Shard| async move {
        shard.router().call(TabletId(0), calls::Flush).await.unwrap();
        shard.transactions().tick();
        shard.transactions().lsm().compact_range(&[], &[0xFF; 40]).await.unwrap();
        check(shard).await;
    };
    alone(dir.path().into(), move |shard| async move {
        commit_one(&shard, 0, (0..20).map(|row| insert(&name(row), "before")).collect()).await.unwrap();
        let loading = Loading::begin(&shard);
        let delete = |row| Write { key: user_key(&name(row)), kind: WriteKind::Delete };
        loading.write(1, (0..20).map(delete).collect()).await.unwrap();
        loading.load(2, mixed(2000)).await.unwrap();
        loading.load(3, 5000..9000).await.unwrap();
        loading.roll_back(3).await;
        loading.write(4, vec![put(&name(1000), "changed"), delete(1001)]).await.unwrap();
        assert_eq!(count_rows(&shard, loading.view(5)).await, 1999);
        loading.commit().await.unwrap();
        check(shard.clone()).await;
        if is_flushed {
            flush(shard).await;
        }
    });
    alone(dir.path().into(), move |shard| async move {
        check(shard.clone()).await;
        flush(shard).await;
    });
}
