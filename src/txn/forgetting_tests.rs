//! What a leader has dropped or given up may cause an error, but never a success.

use super::{
    Expected, Failure, Journal, ReadView, Sequencer, Transactions,
    follower_tests::{lead, put, replica, replica_with, simulate, user_key},
};
use crate::{
    base::{
        ids::{TableId, TransactionId},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    env::Env,
    storage::lsm::Direction,
};
use std::ops::Bound;

/// More than a buffer holds, so the write is spilled.
const LARGE: usize = 4000;

async fn leader(env: &Env) -> Transactions {
    let (common, follower) = replica(env, "/leader").await;
    lead(env, &common, follower).1
}

async fn write(leader: &Transactions, id: TransactionId, name: &str, bytes: usize) -> Result<(), Failure> {
    let writer = leader.begin(id, 1, leader.sequencer().last(), None)?;
    leader.write(&writer, vec![put(name.into(), vec![1; bytes])], &[]).await
}

fn state<T>(outcome: Result<T, Failure>) -> String {
    match outcome {
        Ok(_) => "ok".into(),
        Err(Failure::Error(error)) => error.state().as_str().into(),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn a_scan_fails_when_its_spilled_writes_are_aborted_under_it() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        let id = TransactionId(leader.draw().0);
        for name in ["a", "b", "c"] {
            write(&leader, id, name, LARGE).await.unwrap();
        }
        assert_eq!(leader.statistics().buffered_bytes, 0);
        let view = ReadView { transaction: Some(id), statement: 2, ..ReadView::at(leader.sequencer().last()) };
        let mut scan = leader.scan(view, (Bound::Included(user_key("")), Bound::Unbounded), Direction::Forward).await;
        assert!(scan.next().await.unwrap());
        leader.abandon(|_, _| true);
        assert_eq!(state(scan.next().await), "40001");
    });
}

#[test]
fn a_transaction_whose_spill_has_failed_stays_refused() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        let id = TransactionId(leader.draw().0);
        write(&leader, id, "small", 1).await.unwrap();
        let Journal::Replicated(journal) = leader.journal() else { panic!("it is replicated") };
        journal.close();
        write(&leader, id, "large", LARGE).await.unwrap_err();
        for _ in 0..=leader.options().aborts_remembered_max {
            leader.abort(TransactionId(leader.draw().0));
        }
        assert_eq!(state(leader.begin(id, 2, leader.sequencer().last(), None)), "40001");
    });
}

#[test]
fn a_write_does_not_miss_a_delete_whose_tombstone_was_collected() {
    simulate(async |env: Env| {
        let (common, follower) = replica_with(&env, "/leader", Sequencer::following(1, 1)).await;
        common.sequencer.hand(Timestamp::from_millis(1000), env.now());
        let leader = lead(&env, &common, follower).1;
        leader.commit_blind(vec![put("row".into(), vec![1])]).await.unwrap();
        let writer = leader.begin(TransactionId(leader.draw().0), 1, leader.sequencer().last(), None).unwrap();
        leader.commit_blind(vec![Write { key: user_key("row"), kind: WriteKind::Delete }]).await.unwrap();

        // As when the writer's node has been silent for too long.
        leader.sequencer().advance_horizon(leader.draw());
        leader.tick();
        leader.lsm().flush().await.unwrap();
        leader.lsm().vacuum(None).await.unwrap();
        assert_eq!(leader.lsm().newest(&user_key("row")).await.unwrap(), None);
        assert_eq!(state(leader.write(&writer, vec![put("row".into(), vec![2])], &[]).await), "72000");
    });
}

#[test]
fn a_table_lock_does_not_count_once_the_leader_has_begun_to_release_it() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        let (table, id) = (TableId(7), TransactionId(leader.draw().0));
        leader.fence(leader.ask(table, id).unwrap(), true).await.unwrap();
        let states = async || {
            let drained = leader.drain(leader.ask(table, id).unwrap()).await;
            [state(drained), state(leader.check_expected_fence(table, id, Expected::Open))]
        };
        assert_eq!(states().await, ["ok"; 2]);
        assert_eq!(leader.abandon(|_, _| true), [id]);
        assert_eq!(states().await, ["40001"; 2]);

        // The owner rolls back to a savepoint and locks the table again, before the leader's release comes.
        leader.unfence(id, Some(table));
        leader.fence(leader.ask(table, id).unwrap(), true).await.unwrap();
        leader.unfence_abandoned(id);
        assert_eq!(states().await, ["ok"; 2]);
    });
}
