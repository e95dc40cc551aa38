//! Commits a small batch of writes to several tablets in one round: each tablet gets its writes together with the prepare.
//!
//! The attempt is a transaction of its own that waits for nobody (`txn/one_round.rs`). If any tablet refuses, for whatever reason, it
//! is aborted, and the caller sends the writes in the ordinary way. So that way alone waits for locks and reports duplicates and
//! conflicts, and the client sees no difference.

use super::{
    by_core::raft_leader,
    commit::{combine, finish_in_background, resolve_in_background},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        join::join_all,
        time::Timestamp,
        write::Write,
    },
    error::{Effect, Result},
    kv::Kv,
    rpc::{Interrupt, calls},
    txn::TableUses,
};

/// Resolves an attempt whose caller has stopped waiting for the prepares, unless its participants were taken out.
struct ResolveOnDrop<'a> {
    kv: &'a Kv,
    transaction: TransactionId,
    participants: Vec<TabletId>,
}

impl Drop for ResolveOnDrop<'_> {
    fn drop(&mut self) {
        if !self.participants.is_empty() {
            resolve_in_background(self.kv, self.transaction, std::mem::take(&mut self.participants));
        }
    }
}

/// The commit timestamp; `None` if nothing has happened.
pub(super) async fn commit(
    kv: &Kv,
    snapshot: Timestamp,
    writes: Vec<(TabletId, &[Write])>,
    tables: &TableUses,
    interrupt: Interrupt<'_>,
) -> Result<Option<Timestamp>> {
    let router = kv.router();
    // While one participant is looked for, the keys on the others would be pending, and their readers would wait.
    let is_at_hand = |tablet| router.local_core(tablet).is_some() || raft_leader(router, tablet).is_some();
    if !writes.iter().all(|(tablet, _)| is_at_hand(*tablet)) {
        return Ok(None);
    }
    let registration = kv.begin_transaction();
    let transaction = registration.id();
    let mut attempt =
        ResolveOnDrop { kv, transaction, participants: writes.iter().map(|(tablet, _)| *tablet).collect() };
    let calls = writes.into_iter().map(|(tablet, writes)| {
        let (writes, tables, participants) = (writes.to_vec(), tables.clone(), attempt.participants.clone());
        let call = calls::PrepareWrites { transaction, snapshot, writes, tables, participants };
        Box::pin(router.call_until(tablet, call, interrupt))
    });
    let prepared = combine(join_all(calls.collect()).await);
    finish_in_background(kv, transaction, std::mem::take(&mut attempt.participants), &prepared);
    match prepared {
        // After a search that has found no leader, a second one would only double the wait.
        Err(error) if error.effect() == Effect::NotDone && !error.has_lost_leader() => Ok(None),
        prepared => prepared.map(Some),
    }
}
