//! Locks between transactions, on one core and over two.

use super::{
    tests::{alone, commit_one, fence, get, now, put, together},
    *,
};
use crate::{
    base::{ids::TransactionId, limits, write::Write},
    env::{Task, TaskClass},
    rpc::calls,
    txn::{Decision, ReadView},
};
use std::time::Duration;

/// A transaction as a coordinator drives it.
#[derive(Clone)]
struct Client {
    shard: Shard,
    id: TransactionId,
    snapshot: Rc<Snapshot>,
    patience: Option<Duration>,
}

impl Client {
    fn begin(shard: &Shard) -> Client {
        let id = TransactionId(shard.sequencer().next().0);
        Client { shard: shard.clone(), id, snapshot: Rc::new(shard.begin_snapshot()), patience: None }
    }

    async fn write(&self, target: u16, statement: u32, writes: Vec<Write>) -> crate::Result<()> {
        let request = calls::BufferWrites {
            transaction: self.id,
            snapshot: self.snapshot.timestamp(),
            statement,
            writes,
            tables: Default::default(),
            lock_timeout: self.patience,
            expected: crate::txn::Expected::Nothing,
        };
        self.shard.router().call(TabletId(target.into()), request).await
    }

    /// Writes in a task of its own, until it waits.
    async fn begin_to_write(&self, target: u16, statement: u32, write: Write) -> Task<crate::Result<()>> {
        let before = self.waiters(target).await;
        let client = self.clone();
        let task =
            self.shard.env().spawn(TaskClass::Query, async move { client.write(target, statement, vec![write]).await });
        while self.waiters(target).await == before {
            futures_lite::future::yield_now().await;
        }
        task
    }

    async fn waiters(&self, target: u16) -> usize {
        status(&self.shard, target).await.transactions.lock_waiters
    }

    async fn commit(&self, target: u16) -> crate::Result<Timestamp> {
        self.shard.router().call(TabletId(target.into()), calls::CommitTransaction { transaction: self.id }).await
    }

    async fn roll_back(&self, target: u16) {
        let request = calls::Decide { transaction: self.id, decision: Decision::Abort, flush: true };
        self.shard.router().call(TabletId(target.into()), request).await.unwrap();
    }
}

async fn status(shard: &Shard, target: u16) -> Status {
    *shard.router().call_core(ShardId(target), calls::GetStatus).await.unwrap()
}

fn state(result: crate::Result<()>) -> String {
    result.unwrap_err().state().as_str().to_string()
}

#[test]
fn a_writer_waits_for_the_first_and_then_is_stale() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        commit_one(&shard, 0, vec![put("a", "0")]).await.unwrap();
        let (first, second, third) = (Client::begin(&shard), Client::begin(&shard), Client::begin(&shard));
        first.write(0, 1, vec![put("a", "1")]).await.unwrap();
        let own = ReadView { transaction: Some(first.id), statement: 2, ..ReadView::at(first.snapshot.timestamp()) };
        assert_eq!(get(&shard, 0, own, "a").await.as_deref(), Some("1"));
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("0"));
        let waits = second.begin_to_write(0, 1, put("a", "2")).await;
        let waits_too = third.begin_to_write(0, 1, put("a", "3")).await;
        first.commit(0).await.unwrap();
        let error = waits.await.unwrap().unwrap_err();
        assert!(error.state().as_str() == "40001" && error.is_stale_snapshot());
        // It keeps the lock, so that at a later snapshot it comes before those behind it.
        let again = Client { snapshot: Rc::new(shard.begin_snapshot()), ..second.clone() };
        again.write(0, 2, vec![put("a", "2")]).await.unwrap();
        second.commit(0).await.unwrap();
        assert_eq!(state(waits_too.await.unwrap()), "40001");
        third.roll_back(0).await;
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("2"));
        assert_eq!(status(&shard, 0).await.transactions.locks, 0);
    });
}

#[test]
fn who_takes_no_locks_is_told_of_them_or_dooms_their_holder() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let holder = Client::begin(&shard);
        holder.write(0, 1, vec![put("a", "1")]).await.unwrap();
        let whole = |snapshot| calls::CommitOne { snapshot, writes: vec![put("a", "2")], tables: Default::default() };
        let answer = shard.router().call(TabletId(0), whole(shard.sequencer().now())).await.unwrap();
        assert!(matches!(answer, calls::CommitResult::Locked(writes) if writes.len() == 1));
        shard.router().call(TabletId(0), whole(Timestamp::MAX)).await.unwrap();
        let error = holder.commit(0).await.unwrap_err();
        assert!(error.state().as_str() == "40001" && !error.is_stale_snapshot());
        assert_eq!(get(&shard, 0, now(&shard), "a").await.as_deref(), Some("2"));
    });
}

#[test]
fn a_deleted_range_comes_before_those_who_write_there() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let write = |key: &[u8], value: &[u8]| vec![shard.key_value_write(key, Some(value)).unwrap().1];
        let partition = shard.key_value_partition(b"b");
        let other = (0u8..).map(|byte| [b'b', byte]).find(|key| shard.key_value_partition(key) != partition).unwrap();
        shard.local_put(b"b", b"0").await.unwrap();
        let [before, elsewhere, after] = [(); 3].map(|()| Client::begin(&shard));
        before.write(0, 1, write(b"b", b"1")).await.unwrap();
        elsewhere.write(0, 1, write(&other, b"1")).await.unwrap();
        shard.local_delete_range(partition, b"a", Some(b"c")).await.unwrap();
        let error = before.commit(0).await.unwrap_err();
        assert!(error.state().as_str() == "40001" && !error.is_stale_snapshot());
        elsewhere.commit(0).await.unwrap();
        // Its snapshot has the key, and a later one would do.
        let error = after.write(0, 1, write(b"b", b"1")).await.unwrap_err();
        assert!(error.state().as_str() == "40001" && error.is_stale_snapshot());
        after.roll_back(0).await;
        assert_eq!(shard.local_get(b"b").await.unwrap(), None);

        let large = Client::begin(&shard);
        let value = vec![1; limits::TRANSACTION_BUFFER_BYTES_MAX];
        large.write(0, 1, write(b"b", &value)).await.unwrap();
        let error = shard.local_delete_range(partition, b"a", Some(b"c")).await.unwrap_err();
        assert_eq!(error.state().as_str(), "40001");
        large.commit(0).await.unwrap();
        assert_eq!(shard.local_get_with(b"b", <[u8]>::len).await.unwrap(), Some(value.len()));
        shard.local_delete_range(partition, b"a", Some(b"c")).await.unwrap();
        assert_eq!(shard.local_get(b"b").await.unwrap(), None);
    });
}

#[test]
fn a_deadlock_over_two_cores_is_found_at_once() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let (one, two) = (Client::begin(&shard), Client::begin(&shard));
        one.write(0, 1, vec![put("a", "1")]).await.unwrap();
        two.write(1, 1, vec![put("b", "2")]).await.unwrap();
        let waits = one.begin_to_write(1, 2, put("b", "1")).await;
        assert_eq!(state(two.write(0, 2, vec![put("a", "2")]).await), "40P01");
        two.roll_back(0).await;
        two.roll_back(1).await;
        waits.await.unwrap().unwrap();
        one.roll_back(0).await;
        one.roll_back(1).await;
        for target in [0, 1] {
            let figures = status(&shard, target).await.transactions;
            assert_eq!((figures.locks, figures.lock_waiters), (0, 0));
        }
        assert_eq!(status(&shard, 0).await.transactions.deadlocks, 1);
    });
}

#[test]
fn a_wait_can_be_made_to_give_way_and_no_later_one_is() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let give_way = || {
            let waits = shard.sequencer().shared().waits().oldest();
            waits.iter().for_each(|wait| shard.transactions().give_way(wait));
            waits
        };
        let (holder, other) = (Client::begin(&shard), Client::begin(&shard));
        holder.write(0, 1, vec![put("a", "1")]).await.unwrap();
        let waits = other.begin_to_write(0, 1, put("a", "2")).await;
        let before = give_way();
        assert_eq!(state(waits.await.unwrap()), "40P01");
        // The same two wait again: that is another wait.
        let waits = other.begin_to_write(0, 2, put("a", "2")).await;
        before.iter().for_each(|wait| shard.transactions().give_way(wait));
        assert_eq!(other.waiters(0).await, 1);
        holder.roll_back(0).await;
        waits.await.unwrap().unwrap();
        // Those who change a table, too.
        let table = crate::base::ids::TableId(7);
        shard.router().call(TabletId(0), fence(table, holder.id)).await.unwrap();
        let (asking, request) = (shard.clone(), fence(table, other.id));
        let waits =
            shard.env().spawn(TaskClass::Query, async move { asking.router().call(TabletId(0), request).await });
        while other.waiters(0).await == 0 {
            futures_lite::future::yield_now().await;
        }
        give_way();
        assert_eq!(state(waits.await.unwrap().map(drop)), "40P01");
        let figures = status(&shard, 0).await.transactions;
        assert_eq!((figures.lock_waiters, figures.deadlocks), (0, 2));
        assert!(give_way().is_empty());
    });
}

#[test]
fn a_wait_ends_with_its_patience_its_statement_or_its_transaction() {
    let dir = tempfile::tempdir().unwrap();
    together(dir.path().into(), 2, |shard| async move {
        let holder = Client::begin(&shard);
        holder.write(1, 1, vec![put("a", "1")]).await.unwrap();
        let hasty = Client { patience: Some(Duration::from_millis(20)), ..Client::begin(&shard) };
        assert_eq!(state(hasty.write(1, 1, vec![put("a", "2")]).await), "55P03");
        let undone = Client::begin(&shard);
        let waits = undone.begin_to_write(1, 1, put("a", "3")).await;
        let request = calls::Rollback { transaction: undone.id, statements: 1..=1, keep_locks: false };
        shard.router().call(TabletId(1), request).await.unwrap();
        assert_eq!(state(waits.await.unwrap()), "40001");
        let aborted = Client::begin(&shard);
        let waits = aborted.begin_to_write(1, 1, put("a", "4")).await;
        aborted.roll_back(1).await;
        assert_eq!(state(waits.await.unwrap()), "40001");
        assert_eq!(status(&shard, 1).await.transactions.lock_waiters, 0);
        holder.commit(1).await.unwrap();
        let figures = status(&shard, 1).await.transactions;
        assert_eq!((figures.locks, figures.lock_waiters), (0, 0));
    });
}

#[test]
fn a_write_that_comes_after_the_end_of_its_transaction_holds_nothing() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let late = Client::begin(&shard);
        late.roll_back(0).await;
        assert_eq!(state(late.write(0, 1, vec![put("a", "1")]).await), "40001");
        let asked = Client::begin(&shard);
        asked.write(0, 1, vec![put("a", "1")]).await.unwrap();
        shard.router().call(TabletId(0), calls::GetOutcome { transaction: asked.id }).await.unwrap();
        assert_eq!(state(asked.write(0, 2, vec![put("a", "2")]).await), "40001");
        let figures = status(&shard, 0).await.transactions;
        assert_eq!((figures.locks, figures.open), (0, 0));
    });
}

#[test]
fn a_first_write_that_was_overtaken_by_its_rollback_is_not_committed() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let client = Client::begin(&shard);
        let rollback = calls::Rollback { transaction: client.id, statements: 1..=2, keep_locks: false };
        shard.router().call(TabletId(0), rollback).await.unwrap();
        assert_eq!(state(client.write(0, 1, vec![put("late", "1")]).await), "40001");
        client.write(0, 3, vec![put("kept", "3")]).await.unwrap();
        assert_eq!(state(client.write(0, 2, vec![put("late", "2")]).await), "40001");
        client.commit(0).await.unwrap();
        assert_eq!(get(&shard, 0, now(&shard), "late").await, None);
        assert_eq!(get(&shard, 0, now(&shard), "kept").await.as_deref(), Some("3"));
    });
}

#[test]
fn a_rollback_to_a_savepoint_gives_back_what_was_locked_since() {
    let dir = tempfile::tempdir().unwrap();
    alone(dir.path().into(), |shard| async move {
        let (holder, other) = (Client::begin(&shard), Client::begin(&shard));
        holder.write(0, 1, vec![put("kept", "1")]).await.unwrap();
        holder.write(0, 2, vec![put("given back", "1"), put("kept", "2")]).await.unwrap();
        let waits = other.begin_to_write(0, 1, put("given back", "2")).await;
        let rollback = |statements, keep_locks| calls::Rollback { transaction: holder.id, statements, keep_locks };
        shard.router().call(TabletId(0), rollback(2..=2, true)).await.unwrap();
        assert_eq!(other.waiters(0).await, 1);
        shard.router().call(TabletId(0), rollback(2..=2, false)).await.unwrap();
        waits.await.unwrap().unwrap();
        let waits = other.begin_to_write(0, 2, put("kept", "3")).await;
        holder.commit(0).await.unwrap();
        assert_eq!(state(waits.await.unwrap()), "40001");
        assert_eq!(get(&shard, 0, now(&shard), "kept").await.as_deref(), Some("1"));
    });
}
