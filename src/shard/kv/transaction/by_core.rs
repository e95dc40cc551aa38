//! Two-phase commit with one call for each core that leads several participants. `tablet/together.rs` is the other side.
//!
//! The leaders are known only from earlier calls. A core names the tablets that it has dealt with, and the others are called one by one.

use super::{
    all,
    commit::{combine, forget, log_undelivered},
};
use crate::{
    base::{
        ids::{Seat, TabletId, TransactionId},
        join::join_all,
        time::Timestamp,
    },
    cluster::Mode,
    error::Result,
    kv::Kv,
    rpc::{Router, calls},
    txn::Decision,
};

/// The participants, grouped by the core that probably leads them.
pub(super) struct Groups(Vec<Vec<TabletId>>);

/// The core that led a Raft tablet when it was last called, if it is within reach.
pub(super) fn raft_leader(router: &Router, tablet: TabletId) -> Option<Seat> {
    if router.topology().pool_of(tablet).mode == Mode::Leader {
        return None;
    }
    match router.tablets().get(tablet) {
        Some(_) => Some(Seat { node: router.node(), core: router.core() }),
        None => router.network()?.usual_leader(tablet),
    }
}

impl Groups {
    /// `None` unless some participants share a core.
    pub fn of(router: &Router, participants: &[TabletId]) -> Option<Groups> {
        if !router.leaders_can_change() {
            return None;
        }
        let mut seats: Vec<_> = participants.iter().map(|&tablet| (raft_leader(router, tablet), tablet)).collect();
        seats.sort_unstable_by_key(|(seat, tablet)| (seat.map(|seat| (seat.node, seat.core)), *tablet));
        let groups = seats.chunk_by(|left, right| left.0.is_some() && left.0 == right.0);
        let groups: Vec<Vec<TabletId>> = groups.map(|group| group.iter().map(|it| it.1).collect()).collect();
        (groups.len() < participants.len()).then_some(Groups(groups))
    }

    /// Groups any tablets, each group in ascending order. No group is empty.
    pub fn split(router: &Router, tablets: &[TabletId]) -> Vec<Vec<TabletId>> {
        Groups::of(router, tablets).map_or_else(|| tablets.iter().map(|it| vec![*it]).collect(), |groups| groups.0)
    }

    /// Prepares on all participants, like [`prepare`](super::commit::prepare). Also tells whether they have the decision already.
    pub async fn prepare(&self, kv: &Kv, id: TransactionId, participants: &[TabletId]) -> (Result<Timestamp>, bool) {
        let calls = self.0.iter().map(|group| Box::pin(prepare_group(kv.router(), id, group, participants)));
        let answers = join_all(calls.collect()).await;
        let is_decided = matches!(answers[..], [Ok((_, true))]);
        (combine(answers.into_iter().map(|answer| answer.map(|(at, _)| at))), is_decided)
    }

    /// Tells all participants of the commit, and has them forget it once all have it durably.
    pub async fn commit(&self, kv: &Kv, id: TransactionId, participants: &[TabletId], at: Timestamp) {
        match all(self.0.iter().map(|group| commit_group(kv.router(), id, group, at)).collect()).await {
            Ok(_) => forget(kv, id, participants),
            Err(error) => {
                log_undelivered(&error, format_args!("the end of transaction {id} did not reach its tablets"));
            }
        }
    }
}

async fn prepare_group(
    router: &Router,
    transaction: TransactionId,
    group: &[TabletId],
    participants: &[TabletId],
) -> Result<(Timestamp, bool)> {
    let (proposals, is_decided) = match group {
        [first, _, ..] => {
            let call = calls::PrepareMany { transaction, tablets: group.to_vec(), participants: participants.to_vec() };
            router.call(*first, call).await?
        }
        _ => (Vec::new(), false),
    };
    let left = group.iter().filter(|tablet| proposals.iter().all(|(prepared, _)| prepared != *tablet));
    let request = || calls::Prepare { transaction, participants: participants.to_vec() };
    let answers = join_all(left.map(|&tablet| Box::pin(router.call(tablet, request()))).collect()).await;
    Ok((combine(proposals.iter().map(|(_, at)| Ok(*at)).chain(answers))?, is_decided))
}

async fn commit_group(router: &Router, transaction: TransactionId, group: &[TabletId], at: Timestamp) -> Result<()> {
    let done = match group {
        // After a failure each is told by itself, since the first one may be the only one without a leader.
        [first, _, ..] => router
            .call(*first, calls::CommitMany { transaction, tablets: group.to_vec(), at })
            .await
            .unwrap_or_default(),
        _ => Vec::new(),
    };
    let request = || calls::Decide { transaction, decision: Decision::Commit(at), flush: false };
    let left = group.iter().filter(|tablet| !done.contains(tablet));
    all(left.map(|&tablet| router.call(tablet, request())).collect()).await.map(drop)
}
