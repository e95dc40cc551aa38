//! What a leader has dropped or given up may cause an error, but never a success.

use super::{
    Expected, Failure, Journal, Ownership, ReadView, Sequencer, Span, Transactions,
    follower_tests::{lead, put, replica, replica_with, simulate, user_key},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId, TableId, TabletId, TransactionId},
        key,
        limits::PARTICIPANTS_MAX,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::SQL_KEYSPACE,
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

#[test]
fn a_transaction_is_refused_once_the_leader_has_released_its_table_lock() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        let (table, id) = (TableId(7), TransactionId(leader.draw().0));
        leader.fence(leader.ask(table, id).unwrap(), false).await.unwrap();
        assert_eq!(leader.abandon(|_, _| true), [id]);
        // The owner's node is back before the leader has asked the system tablet.
        write(&leader, id, "early", 1).await.unwrap();
        leader.unfence_abandoned(id);
        for _ in 0..=leader.options().aborts_remembered_max {
            leader.abort(TransactionId(leader.draw().0));
        }
        assert_eq!(state(write(&leader, id, "late", 1).await), "40001");
        assert_eq!(state(leader.commit(id).await), "40001");
    });
}

/// Spills a row without a snapshot, as COPY does under READ COMMITTED, and commits. With `is_moved` the tablet gives all its
/// positions away in between.
async fn commit_without_snapshot(env: &Env, is_moved: bool) -> String {
    let leader = leader(env).await;
    let (id, catalog) = (TransactionId(leader.draw().0), leader.catalog());
    // Temporary rows lie in the default keyspace, and need no table in the catalog.
    let key = [&key::prefix(StorageId::FIRST_TEMPORARY, IndexId::PRIMARY, PartitionId(0))[..], b"row"].concat();
    let writer = leader.begin(id, 1, Timestamp::MAX, None).unwrap();
    leader.write(&writer, vec![Write { key, kind: WriteKind::Insert(vec![1; LARGE]) }], &[]).await.unwrap();
    assert_eq!(leader.statistics().buffered_bytes, 0);

    let mut ownership = Ownership::default();
    ownership.prepare(TabletId(0), SQL_KEYSPACE, &catalog, Timestamp::MIN);
    if is_moved {
        let positions = catalog.keyspace(SQL_KEYSPACE).unwrap().owned_by(TabletId(0));
        ownership.give(&Span { keyspace: SQL_KEYSPACE, positions });
    }
    leader.commit_blind(vec![ownership.to_write().unwrap()]).await.unwrap();
    state(leader.commit(id).await)
}

#[test]
fn a_writer_without_a_snapshot_does_not_commit_rows_whose_partition_has_moved() {
    simulate(async |env: Env| assert_eq!(commit_without_snapshot(&env, false).await, "ok"));
    simulate(async |env: Env| assert_eq!(commit_without_snapshot(&env, true).await, "40001"));
}

#[test]
fn a_prepare_that_recovery_could_not_read_is_refused() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        for (count, expected) in [(PARTICIPANTS_MAX + 1, "54000"), (PARTICIPANTS_MAX, "ok")] {
            let id = TransactionId(leader.draw().0);
            write(&leader, id, "row", 1).await.unwrap();
            assert_eq!(state(leader.prepare(id, (0..count as u32).map(TabletId).collect()).await), expected);
        }
    });
}

#[test]
fn an_ownership_row_that_is_larger_than_the_buffer_takes_effect() {
    simulate(async |env: Env| {
        let leader = leader(&env).await;
        let (id, mut ownership) = (TransactionId(leader.draw().0), Ownership::default());
        ownership.prepare(TabletId(0), SQL_KEYSPACE, &leader.catalog(), Timestamp::MIN);
        let writer = leader.begin(id, 1, leader.sequencer().last(), None).unwrap();
        let writes = vec![ownership.to_write().unwrap(), put("row".into(), vec![1; LARGE])];
        leader.write(&writer, writes, &[]).await.unwrap();
        let at = leader.commit(id).await.unwrap();
        assert_eq!(leader.ownership_now().map(|ownership| ownership.committed_at()), Some(at));
    });
}
