//! Commits a small batch of writes to several tablets in one round: each tablet gets its writes together with the prepare.
//!
//! The attempt is a transaction of its own that waits for nobody (`txn/one_round.rs`). If any tablet refuses, for whatever reason, it
//! is aborted, and the caller sends the writes in the ordinary way. So that way alone waits for locks and reports duplicates and
//! conflicts, and the client sees no difference.

use super::{
    by_core::raft_leader,
    commit::{combine, finish_in_background, outcome_unknown},
};
use crate::{
    base::{features::Feature, ids::TabletId, join::join_all, time::Timestamp, write::Write},
    error::{Effect, Result},
    kv::Kv,
    rpc::calls,
    txn::TableUses,
};

/// The commit timestamp; `None` if nothing has happened. The future must be run to its end.
pub(super) async fn commit(
    kv: &Kv,
    snapshot: Timestamp,
    writes: Vec<(TabletId, &[Write])>,
    tables: &TableUses,
) -> Result<Option<Timestamp>> {
    let router = kv.router();
    // While one participant is looked for, the keys on the others would be pending, and their readers would wait.
    let is_at_hand = |tablet| router.local_core(tablet).is_some() || raft_leader(router, tablet).is_some();
    if !router.is_enabled(Feature::BatchedCalls) || !writes.iter().all(|(tablet, _)| is_at_hand(*tablet)) {
        return Ok(None);
    }
    let registration = kv.begin_transaction();
    let transaction = registration.id();
    let participants: Vec<TabletId> = writes.iter().map(|(tablet, _)| *tablet).collect();
    let calls = writes.into_iter().map(|(tablet, writes)| {
        let (writes, tables, participants) = (writes.to_vec(), tables.clone(), participants.clone());
        Box::pin(router.call(tablet, calls::PrepareWrites { transaction, snapshot, writes, tables, participants }))
    });
    let prepared = combine(join_all(calls.collect()).await);
    finish_in_background(kv, transaction, participants, &prepared);
    match prepared {
        // After a search that has found no leader, a second one would only double the wait.
        Err(error) if error.effect() == Effect::NotDone && !error.has_lost_leader() => Ok(None),
        prepared => prepared.map(Some).map_err(outcome_unknown),
    }
}
