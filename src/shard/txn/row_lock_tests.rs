//! Explicit row locks on one tablet.

use super::{
    Decision, Failure, Journal, KeyState, LockRequest, ReadView, Replicated, TableUse, Transactions, Whole,
    follower_tests::{apply, keep_all, lead, put, replica, simulate, user_key},
};
use crate::base::{
    ids::{TableId, TabletId, TransactionId},
    lock_mode::RowLockMode,
    time::Timestamp,
    write::{Write, WriteKind},
};
use std::time::Duration;

const WAIT: Duration = Duration::from_millis(50);

fn lock(name: &str) -> Write {
    Write { key: user_key(name), kind: WriteKind::Lock }
}

/// Runs one statement at the current snapshot, and returns its SQLSTATE.
async fn run(transactions: &Transactions, id: TransactionId, statement: u32, write: Write) -> String {
    let writer = transactions.begin(id, statement, transactions.sequencer().last(), Some(WAIT)).unwrap();
    state(transactions.write(&writer, vec![write], &[]).await)
}

fn state<T>(outcome: Result<T, Failure>) -> String {
    match outcome {
        Ok(_) => "ok".into(),
        Err(Failure::Error(error)) => error.state().as_str().into(),
        Err(other) => panic!("{other:?}"),
    }
}

async fn blind_put(transactions: &Transactions, name: &str) -> Whole {
    transactions.commit_one(Timestamp::MAX, vec![put(name.into(), vec![1])], &[]).await.unwrap()
}

#[test]
fn a_lock_outlives_a_spill_and_the_rollback_of_later_statements() {
    simulate(|env| async move {
        let (common, follower) = replica(&env, "/node").await;
        let (_, transactions) = lead(&env, &common, follower);
        let [holder, other] = [(); 2].map(|()| TransactionId(transactions.draw().0));
        assert_eq!(run(&transactions, holder, 1, lock("kept")).await, "ok");
        assert_eq!(run(&transactions, holder, 2, put("long".into(), vec![1; 4000])).await, "ok");
        assert_eq!(transactions.statistics().spills, 1);
        assert_eq!(run(&transactions, holder, 3, lock("undone")).await, "ok");
        assert_eq!(run(&transactions, holder, 3, lock("kept")).await, "ok");
        transactions.rollback(holder, 3..=3, false);
        assert_eq!(run(&transactions, other, 1, lock("kept")).await, "55P03");
        assert!(matches!(blind_put(&transactions, "kept").await, Whole::Locked(_)));
        assert_eq!(run(&transactions, other, 2, lock("undone")).await, "ok");

        let before = transactions.sequencer().last();
        transactions.commit(holder).await.unwrap();
        let writer = transactions.begin(other, 3, before, Some(WAIT)).unwrap();
        assert_eq!(state(transactions.write(&writer, vec![lock("kept")], &[]).await), "ok", "a lock is no change");
        assert_eq!(state(transactions.write(&writer, vec![lock("long")], &[]).await), "40001");
    });
}

#[test]
fn a_statement_that_is_rolled_back_stops_waiting_for_a_table_lock() {
    simulate(|env| async move {
        let (common, follower) = replica(&env, "/node").await;
        let (_, transactions) = lead(&env, &common, follower);
        let [owner, other] = [(); 2].map(|()| TransactionId(transactions.draw().0));
        let tables = [TableUse { table: TableId(7), version: 1 }];
        transactions.fence(transactions.ask(TableId(7), owner).unwrap(), false).await.unwrap();
        let writer = transactions.begin(other, 1, transactions.sequencer().last(), None).unwrap();
        let mut writing = std::pin::pin!(transactions.write(&writer, vec![lock("row")], &tables));
        assert!(env.timeout(WAIT, writing.as_mut()).await.is_none());
        transactions.rollback(other, 1..=1, false);
        assert_eq!(env.timeout(WAIT, writing).await.map(state).as_deref(), Some("40001"));
        assert_eq!(transactions.0.sequencer.waits().len(), 0);
    });
}

#[test]
fn a_prepared_lock_holds_on_every_leader_until_the_decision() {
    simulate(|env| async move {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, transactions) = lead(&env, &common, follower);
        let id = TransactionId(transactions.draw().0);
        assert_eq!(run(&transactions, id, 1, lock("read")).await, "ok");
        let proposed = transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();
        assert!(env.timeout(WAIT, blind_put(&transactions, "read")).await.is_none());

        let (other_common, mut other) = replica(&env, "/other").await;
        let kept = entries.0.borrow().len() as u64;
        apply(&mut other, &entries, 0..kept).await;
        for (common, follower) in [(&other_common, other), (&common, transactions.step_down())] {
            let journal = Replicated::new(entries.0.borrow().len() as u64, Box::new(entries.clone()));
            let leader = follower.lead(common, Journal::Replicated(journal.clone()));
            keep_all(&env, &journal, &entries);
            assert!(matches!(blind_put(&leader, "free").await, Whole::Committed(_)));
            assert!(env.timeout(WAIT, blind_put(&leader, "read")).await.is_none());
            leader.decide(id, Decision::Commit(proposed), true).await.unwrap();
            assert!(matches!(blind_put(&leader, "read").await, Whole::Committed(at) if at > proposed));
        }
    });
}

#[test]
fn a_prepared_key_share_lock_delays_deletes_only_on_every_leader() {
    simulate(|env| async move {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, transactions) = lead(&env, &common, follower);
        let before = transactions.sequencer().last();
        blind_put(&transactions, "parent").await;
        let id = TransactionId(transactions.draw().0);
        let writer = transactions.begin(id, 1, before, Some(WAIT)).unwrap();
        let request =
            LockRequest { mode: RowLockMode::KeyShare.into(), waits: true, skips_changed: false, is_covered: false };
        let states = transactions.lock_keys(&writer, vec![user_key("parent"), user_key("none")], request, &[]).await;
        assert_eq!(states.unwrap(), [KeyState::Locked, KeyState::Missing]);
        let proposed = transactions.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();

        let journal = Replicated::new(entries.0.borrow().len() as u64, Box::new(entries.clone()));
        let leader = transactions.step_down().lead(&common, Journal::Replicated(journal.clone()));
        keep_all(&env, &journal, &entries);
        let other = TransactionId(leader.draw().0);
        let delete = || Write { key: user_key("parent"), kind: WriteKind::Delete };
        assert_eq!(run(&leader, other, 1, put("parent".into(), vec![2])).await, "ok");
        assert!(env.timeout(WAIT, run(&leader, other, 2, delete())).await.is_none());
        leader.decide(id, Decision::Commit(proposed), true).await.unwrap();
        assert_eq!(run(&leader, other, 3, delete()).await, "ok");
    });
}

#[test]
fn readers_wait_for_a_reserved_commit_unless_it_is_raised_above_them() {
    simulate(|env| async move {
        let (common, follower) = replica(&env, "/node").await;
        let (_, transactions) = lead(&env, &common, follower);
        let (id, key) = (TransactionId(transactions.draw().0), user_key("row"));
        assert_eq!(run(&transactions, id, 1, put("row".into(), vec![1])).await, "ok");
        let reserved = transactions.reserve_commit(id, Timestamp::MIN).await.unwrap();
        let (view, later) = (ReadView::at(reserved), transactions.draw());
        assert!(env.timeout(WAIT, transactions.get(&view, &key)).await.is_none());
        assert_eq!(transactions.reserve_commit(id, later).await.unwrap(), later);
        assert_eq!(transactions.get(&view, &key).await.unwrap(), None);
        assert_eq!(transactions.prepare(id, vec![TabletId(0)]).await.unwrap(), later);
    });
}
