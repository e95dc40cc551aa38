//! What a leader answers that was deposed and does not know. A process that has stood still is one for a moment; here it stays one,
//! as it never steps down by itself.

use super::{
    statement_tests::{BALANCED, ask, session, shard},
    tests::{adjust_raft, led, plan, with_table_of},
    *,
};
use distdb::{
    base::{
        ids::{IndexId, TableId, TabletId, TransactionId},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    error::{Effect, Result},
    replication::raft::ReplicaId,
    rpc::{calls, probe, reads::follower_term},
    storage::lsm::{self, Direction},
    tablet::raft::FollowerTerm,
    txn::{self, Decision, Expected, ReadView, SchemaVersion},
};
use futures_lite::future::zip;
use std::ops::Bound;

/// Runs a test once the first machine hears nobody and is heard by nobody, and others lead in its place. It gets one of its tablets.
fn with_deposed<F: Future<Output = ()> + 'static>(test: impl FnOnce(Scenario, TabletId) -> F + 'static) {
    let adjust: Adjust = |options| adjust_raft(options, |raft| raft.check_quorum = false);
    with_table_of(Plan { adjust, ..plan(1) }, |scenario| async move {
        let Scenario { env, machines, .. } = &scenario;
        env.sleep(BALANCED).await;
        let deposed = &machines.all[0];
        ask(&mut session(deposed), "INSERT INTO late SELECT generate_series(1, 24)").await.unwrap();
        env.sleep(Duration::from_secs(1)).await;
        let (tablet, _) = led(deposed).pop().expect("it leads some");
        for other in &machines.all[1..] {
            machines.simulation.cut(deposed.address, other.address);
            machines.simulation.cut(other.address, deposed.address);
        }
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(ask(&mut session(&machines.all[1]), "DELETE FROM late").await.unwrap(), "DELETE 24");
        assert!(led(deposed).iter().any(|(led, _)| *led == tablet), "it still believes that it leads");
        test(scenario, tablet).await;
    });
}

#[track_caller]
fn assert_sends_elsewhere(answer: Result<impl std::fmt::Debug>) {
    let error = answer.expect_err("it speaks for a tablet that others lead");
    assert_eq!((error.state(), error.effect()), (SqlState::CANNOT_CONNECT_NOW, Effect::NotDone), "{error:?}");
}

/// The other participants would forget the commit, and the leader, who has the promise, would take it for aborted.
#[test]
fn it_does_not_take_a_commit_that_it_never_heard_of_for_forgotten() {
    with_deposed(|Scenario { machines, .. }, tablet| async move {
        let (shard, decision) = (shard(&machines.all[0]), Decision::Commit(Timestamp(1)));
        let transaction = shard.kv().begin_transaction().id();
        assert_sends_elsewhere(shard.router().call(tablet, calls::Decide { transaction, decision, flush: true }).await);
    });
}

/// The rest of the transaction would be committed with the leader.
#[test]
fn it_takes_no_write_that_comes_beside_the_first_and_ends_nothing() {
    with_deposed(|Scenario { machines, .. }, tablet| async move {
        let shard = shard(&machines.all[0]);
        let (begun, snapshot, catalog) = (shard.kv().begin_transaction(), shard.begin_snapshot(), shard.catalog());
        let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
        let (transaction, snapshot) = (begun.id(), snapshot.timestamp());
        let write = |last: u8| {
            let key = super::tests::key_in(&catalog, table, tablet, &[last]);
            let (statement, writes, tables) = (1, vec![Write { key, kind: WriteKind::Delete }], Default::default());
            shard.router().call(
                tablet,
                calls::BufferWrites {
                    transaction,
                    snapshot,
                    statement,
                    writes,
                    tables,
                    lock_timeout: None,
                    expected: Expected::Nothing,
                },
            )
        };
        let (first, second) = zip(write(1), write(2)).await;
        assert_sends_elsewhere(first);
        assert_sends_elsewhere(second);
        let rollback = calls::Rollback { transaction, statements: 1..=1, keep_locks: false };
        assert_sends_elsewhere(shard.router().call(tablet, rollback).await);
        assert_sends_elsewhere(shard.router().call(tablet, calls::CommitTransaction { transaction }).await);
    });
}

/// The call that locks a table exclusively on one tablet.
pub(super) fn fence(table: TableId, transaction: TransactionId) -> calls::FenceTablets {
    let (others, expected) = (Vec::new(), Expected::Nothing);
    calls::FenceTablets { table, transaction, others, is_shared: false, spares_key_share: false, expected }
}

/// The leader would let writers in while an index is made.
#[test]
fn it_does_not_say_that_a_fence_stands() {
    with_deposed(|Scenario { machines, .. }, tablet| async move {
        let shard = shard(&machines.all[0]);
        let (begun, catalog) = (shard.kv().begin_transaction(), shard.catalog());
        let (transaction, table) = (begun.id(), catalog.tables().find(|table| table.name == "late").expect("made").id);
        assert_sends_elsewhere(shard.router().call(tablet, fence(table, transaction)).await);
        assert_sends_elsewhere(shard.router().call(tablet, calls::DrainWriters { table, transaction }).await);
    });
}

#[test]
fn it_does_not_say_that_a_row_is_there_which_was_deleted() {
    with_deposed(|Scenario { machines, .. }, _| async move {
        let session = &mut session(&machines.all[0]);
        for key in 1..=24 {
            let refused = ask(session, &format!("INSERT INTO late VALUES ({key})")).await.unwrap_err();
            assert_eq!(refused.state(), SqlState::CANNOT_CONNECT_NOW, "{refused:?}");
        }
    });
}

/// Whether a probe that a follower has vouched for shows a commit which is decided only after that follower was cut off.
fn probe_shows_late_decision(adjust: Adjust) -> bool {
    let is_shown = Rc::new(std::cell::Cell::new(false));
    let outcome = is_shown.clone();
    with_table_of(Plan { adjust, ..plan(1) }, move |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let (leader, caller) = (shard(&machines.all[0]), shard(&machines.all[1]));
        let (tablet, transactions) = led(&machines.all[0]).pop().expect("it leads some");
        let (begun, open, catalog) = (leader.kv().begin_transaction(), leader.begin_snapshot(), leader.catalog());
        let (transaction, snapshot, router) = (begun.id(), open.timestamp(), leader.router());
        let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
        let key = super::tests::key_in(&catalog, table, tablet, &[1]);
        let (writes, expected) = (vec![Write { key: key.clone(), kind: WriteKind::Put(vec![1]) }], Expected::Nothing);
        let (tables, lock_timeout) = (Default::default(), None);
        let write = calls::BufferWrites { transaction, snapshot, statement: 1, writes, tables, lock_timeout, expected };
        router.call(tablet, write).await.unwrap();
        assert!(transactions.prepare(transaction, vec![tablet]).await.is_ok());

        let schema = Some(SchemaVersion { catalog: catalog.version(), table: None });
        let mut call =
            calls::Probe::new(ReadView { schema, ..ReadView::at(snapshot) }, table.storage, IndexId::PRIMARY, 9);
        (call.must_be_latest, call.is_alone) = (true, true);
        call.parts.push((tablet, catalog.keyspace(table.keyspace).unwrap().owned_by(tablet)));
        call.followers.push((tablet, follower_term(caller.router(), tablet).expect("it follows")));
        probe::push_range(&[], None, &mut call.ranges);
        for other in &machines.all[1..] {
            machines.simulation.cut(machines.all[0].address, other.address);
            machines.simulation.cut(other.address, machines.all[0].address);
        }
        // Another participant has proposed a later timestamp.
        assert!(transactions.decide_now(transaction, Decision::Commit(leader.sequencer().next())).is_ok());
        let reply = router.call_at(probe::seat_of(router, tablet).unwrap(), tablet, call).await.unwrap();
        outcome.set(reply.is_some_and(|reply| probe::entries(&reply).any(|(found, _)| found == key)));
    });
    is_shown.get()
}

/// A successor may have changed another row of the range at an earlier timestamp, and the reply would lack that.
#[test]
fn it_moves_no_probe_past_a_decision_that_only_it_has() {
    assert!(!probe_shows_late_decision(plan(1).adjust));
    assert!(probe_shows_late_decision(|options| options.transactions.broken = Some(txn::Broken::TrustsLeadership)));
}

/// Short SQL scans confirm the leadership by the same code.
#[test]
fn it_serves_no_scan_of_several_tablets() {
    with_deposed(|Scenario { machines, .. }, _| async move {
        let shard = shard(&machines.all[0]);
        let (snapshot, catalog, router) = (shard.begin_snapshot(), shard.catalog(), shard.router());
        let table = catalog.tables().find(|table| table.name == "late").expect("it was made");
        let (view, storage) = (ReadView::at(snapshot.timestamp()), table.storage);
        let all = catalog.keyspace(table.keyspace).unwrap().tablets().map(|(id, owned)| (id, owned.clone()));
        let (seat, parts) = router.by_leader(all).pop().expect("the group of this core");

        // The control: without the barrier it would find rows that were deleted.
        let mut stale = 0;
        for (id, _) in &parts {
            let (start, end) = lsm::storage_range(storage);
            let (tablet, rows) = (shard.tablets().get(*id).unwrap(), (Bound::Included(start), Bound::Excluded(end)));
            let mut scan = tablet.transactions.scan(view, rows, Direction::Forward).await;
            stale += usize::from(matches!(scan.next().await, Ok(true)));
        }
        assert!(stale > 0);

        let (first, index, other) = (parts[0].0, IndexId::PRIMARY, super::statement_tests::shard(&machines.all[1]));
        let scan = |followers| {
            let mut call = calls::Probe::new(view, storage, index, 5).of(parts.clone(), Vec::new());
            probe::push_range(&[], None, &mut call.ranges);
            (call.followers, call.wants_versions) = (followers, true);
            router.call_at(seat.unwrap(), first, call)
        };
        let votes = |term: fn(u64) -> u64| {
            let vote = |tablet| {
                let ReplicaId { node, incarnation } = other.tablets().raft().unwrap().replica(tablet).unwrap().id;
                FollowerTerm { node, incarnation, term: term(shard.tablets().get(tablet).unwrap().term()) }
            };
            Vec::from_iter(parts.iter().map(|(tablet, _)| (*tablet, vote(*tablet))))
        };
        assert_eq!(scan(Vec::new()).await.unwrap(), None);
        assert_eq!(scan(votes(|term| term + 1)).await.unwrap(), None);
        // The control: a follower that claimed the old term would get those rows.
        assert!(scan(votes(|term| term)).await.unwrap().is_some_and(|entries| !entries.is_empty()));
    });
}

/// The epoch would be older than the commits that its successor has ordered.
#[test]
fn it_allocates_no_epoch_for_a_follower_of_a_later_term() {
    let adjust: Adjust = |options| adjust_raft(options, |raft| raft.check_quorum = false);
    with_table_of(Plan { adjust, ..plan(1) }, |Scenario { env, machines, .. }| async move {
        env.sleep(BALANCED).await;
        let system = distdb::catalog::CLUSTER_SYSTEM_TABLET;
        let (deposed, others): (Vec<_>, Vec<_>) =
            machines.all.iter().partition(|machine| led(machine).iter().any(|(tablet, _)| *tablet == system));
        let term_of = |machine| follower_term(shard(machine).router(), system);
        let before = term_of(others[0]).expect("it follows");
        let allocate =
            async |follower| shard(deposed[0]).router().call(system, calls::AllocateEpochWith { follower }).await;
        // Renews the reservation of epochs if it has run out, which takes a majority.
        allocate(before).await.unwrap();
        for other in &others {
            machines.simulation.cut(deposed[0].address, other.address);
            machines.simulation.cut(other.address, deposed[0].address);
        }
        // The control: the vote alone lets it answer.
        allocate(before).await.unwrap();
        assert_sends_elsewhere(allocate(FollowerTerm { term: before.term + 1, ..before }).await);
    });
}
