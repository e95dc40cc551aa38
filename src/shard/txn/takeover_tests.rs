//! What a new leader and its followers know of the transactions of the former leader.

use super::{
    Common, Decision, Follower, Journal, ReadView, Replicated, Transactions,
    follower_tests::{Entries, apply, keep_all, lead, put, replica, simulate, user_key},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId, TransactionId},
        key,
    },
    catalog::SYSTEM_STORAGE,
    env::Env,
    storage::lsm::{Direction, Resolution},
};
use std::{ops::Bound, time::Duration};

const WAIT: Duration = Duration::from_millis(50);
/// More than a buffer holds, so the write goes into the tree before its transaction ends.
const LARGE: usize = 4000;

/// Begins a transaction whose first statement writes one row.
async fn write(transactions: &Transactions, bytes: usize) -> TransactionId {
    let id = TransactionId(transactions.draw().0);
    let writer = transactions.begin(id, 1, transactions.sequencer().last(), None).unwrap();
    transactions.write(&writer, vec![put("row".into(), vec![1; bytes])], &[]).await.unwrap();
    id
}

/// A replica that has applied all entries so far.
async fn follow(env: &Env, dir: &str, entries: &Entries) -> (Common, Follower) {
    let (common, mut follower) = replica(env, dir).await;
    let all = entries.0.borrow().len() as u64;
    apply(&mut follower, entries, 0..all).await;
    (common, follower)
}

/// The journal of the next leader.
fn journal(env: &Env, entries: &Entries) -> Journal {
    let journal = Replicated::new(entries.0.borrow().len() as u64, Box::new(entries.clone()));
    keep_all(env, &journal, entries);
    Journal::Replicated(journal)
}

fn versions(follower: &Follower) -> Vec<Resolution> {
    follower.retained.retention.provisional.borrow().iter().map(|(_, resolution)| resolution).collect()
}

/// As after `CREATE TABLE` and `COPY` in one transaction: other nodes get the new catalog before this tablet gets the decision.
#[test]
fn readers_wait_for_a_large_prepared_transaction_in_a_table_that_the_new_leader_does_not_know() {
    simulate(async |env: Env| {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, leader) = lead(&env, &common, follower);
        let id = write(&leader, LARGE).await;
        let at = leader.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();

        let (common, follower) = follow(&env, "/next", &entries).await;
        let next = follower.lead(&common, journal(&env, &entries));
        let (view, row) = (ReadView::at(at), user_key("row"));
        assert!(next.catalog().table_of_storage(key::split(&row).unwrap().0).is_none());
        assert!(env.timeout(WAIT, next.get(&view, &row)).await.is_none(), "a read misses the row");
        let range = (Bound::Included(user_key("")), Bound::Unbounded);
        assert!(env.timeout(WAIT, next.scan(view, range, Direction::Forward)).await.is_none(), "a scan misses it");
        let epochs = key::prefix(SYSTEM_STORAGE, IndexId(1), PartitionId(0));
        assert!(env.timeout(WAIT, next.get(&view, &epochs)).await.is_some(), "the oracle must go on");

        next.decide(id, Decision::Commit(at), true).await.unwrap();
        assert_eq!(next.get(&view, &row).await.unwrap(), Some(vec![1; LARGE]));
    });
}

#[test]
fn a_handover_leaves_no_decision_remembered_for_ever() {
    simulate(async |env: Env| {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, leader) = lead(&env, &common, follower);
        let commit = async || {
            let id = write(&leader, 1).await;
            let at = leader.prepare(id, vec![TabletId(0), TabletId(1)]).await.unwrap();
            leader.decide(id, Decision::Commit(at), true).await.unwrap();
            id
        };
        let (before, during) = (commit().await, commit().await);
        leader.forget_soon(before);
        let _pause = leader.pause();
        assert_eq!(Vec::from_iter(follow(&env, "/first", &entries).await.1.decided.into_keys()), [during]);
        leader.forget_soon(during);
        assert!(follow(&env, "/second", &entries).await.1.decided.is_empty());
    });
}

#[test]
fn followers_drop_what_an_inherited_transaction_had_rolled_back() {
    simulate(async |env: Env| {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, leader) = lead(&env, &common, follower);
        let id = write(&leader, LARGE).await;
        leader.rollback(id, 1..=1, false);
        env.sleep(WAIT).await;
        let _pause = leader.pause();
        drop(leader.step_down());

        let (common, follower) = follow(&env, "/next", &entries).await;
        let next = follower.succeed(&common, journal(&env, &entries), leader.leader_state().unwrap());
        assert_eq!(versions(&follow(&env, "/before", &entries).await.1), [Resolution::Open]);
        next.commit(id).await.unwrap();
        assert_eq!(versions(&follow(&env, "/after", &entries).await.1), [Resolution::Aborted]);
    });
}

/// The list is stored with every flush, so it must not grow with each load that a follower has ever seen.
#[test]
fn a_follower_forgets_the_versions_that_its_tree_has_settled() {
    simulate(async |env: Env| {
        let (common, follower) = replica(&env, "/leader").await;
        let (entries, leader) = lead(&env, &common, follower);
        let at = leader.commit(write(&leader, LARGE).await).await.unwrap();

        let (common, follower) = follow(&env, "/follower", &entries).await;
        follower.tick();
        assert_eq!(versions(&follower), [Resolution::Committed(at)], "the memtable still has it");
        follower.lsm().flush().await.unwrap();
        env.sleep(WAIT).await;
        follower.tick();
        assert!(versions(&follower).is_empty());
        let next = follower.lead(&common, journal(&env, &entries));
        assert_eq!(next.get(&ReadView::at(at), &user_key("row")).await.unwrap(), Some(vec![1; LARGE]));
    });
}
