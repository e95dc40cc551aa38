//! The second phase of commits, shared by many transactions.
//!
//! The coordinator needs a participant's reply only to learn that the decision is durable, so that all may forget it. So it announces
//! each commit without a reply (`rpc/decisions.rs`), and later has each participant confirm many at once. That call repeats the
//! decisions, so a lost announcement only delays the readers of its keys.
//!
//! Invariant: no participant forgets a commit until all have confirmed it. Until then each has its prepare record or the decision,
//! from which any of them finds the outcome after a crash or a failover (`txn/two_phase.rs`).
//!
//! Leader-follower tablets, whose replies wait for their followers, get a call for each transaction.

use super::{
    all,
    by_core::raft_leader,
    commit::{FORGET_DELAY, RESOLVE_PAUSE, RESOLVE_TRIES, log_undelivered},
};
use crate::{
    base::{
        ids::{Seat, TabletId, TransactionId},
        join::join_all,
        sqlstate::SqlState,
        time::Timestamp,
    },
    env::TaskClass,
    error::Result,
    kv::Kv,
    rpc::{
        Router, calls,
        decisions::{Commit, Outbox},
    },
    txn::Broken,
};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

type Commits = BTreeMap<TabletId, Vec<Commit>>;

/// See [`confirm_delay`].
const DELAY_PER_CORE: Duration = Duration::from_millis(30);
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The commits of the last [`confirm_delay`].
#[derive(Default)]
pub struct Unconfirmed {
    by_participant: RefCell<Commits>,
    outbox: Outbox,
}

/// The core that probably leads a tablet, unless that is a leader-follower tablet.
pub(super) fn leader(router: &Router, tablet: TabletId) -> Option<Seat> {
    match router.local_core(tablet) {
        Some(core) => Some(Seat { node: router.node(), core }),
        None => raft_leader(router, tablet),
    }
}

fn is_broken(router: &Router, rule: Broken) -> bool {
    router.tablets().own().is_broken(rule) || router.tablets().own().is_broken(Broken::TrustsAnnouncements)
}

/// Tells all participants of a commit. After false the caller has to tell them by ordinary calls.
pub(super) fn announce(kv: &Kv, id: TransactionId, participants: &[TabletId], at: Timestamp) -> bool {
    let (router, Unconfirmed { by_participant, outbox }) = (kv.router(), &kv.0.unconfirmed);
    let tell = |&tablet: &TabletId| {
        let is_lost = is_broken(router, Broken::LosesAnnouncements) && router.tablets().peek(tablet).is_none();
        leader(router, tablet).is_some_and(|seat| is_lost || outbox.announce(router, seat, tablet, (id, at)))
    };
    if !participants.iter().all(tell) {
        return false;
    }
    let mut unconfirmed = by_participant.borrow_mut();
    let is_first = unconfirmed.is_empty();
    participants.iter().for_each(|tablet| unconfirmed.entry(*tablet).or_default().push((id, at)));
    drop(unconfirmed);
    if is_first {
        router.env().spawn(TaskClass::Background, collect(kv.clone())).detach();
    }
    true
}

/// How long commits are collected. A round calls each participant twice, so a node with more cores makes fewer rounds. A cluster
/// cannot wait longer, because it may lose an announcement, and readers then wait for the round.
fn confirm_delay(router: &Router) -> Duration {
    if router.has_other_nodes() {
        return FORGET_DELAY;
    }
    (DELAY_PER_CORE * router.cores().len() as u32).clamp(FORGET_DELAY, DELAY_MAX)
}

async fn collect(kv: Kv) {
    kv.router().env().sleep(confirm_delay(kv.router())).await;
    let mut commits = kv.0.unconfirmed.by_participant.take();
    for tries in 1.. {
        let Err(error) = confirm_and_forget(kv.router(), &mut commits).await else { return };
        if commits.is_empty() || tries == RESOLVE_TRIES || error.state() == SqlState::ADMIN_SHUTDOWN {
            return log_undelivered(&error, format_args!("ended transactions are remembered until the next start"));
        }
        kv.router().env().sleep(RESOLVE_PAUSE).await;
    }
}

/// Leaves only the commits that some participant has not confirmed.
async fn confirm_and_forget(router: &Router, commits: &mut Commits) -> Result<()> {
    let asked = commits.iter().filter(|_| !is_broken(router, Broken::ForgetsUnconfirmed));
    let confirming =
        asked.map(|(tablet, own)| Box::pin(router.call(*tablet, calls::ConfirmCommits { commits: own.clone() })));
    let replies = join_all(confirming.collect()).await;
    let failed = commits.values().zip(&replies).filter(|(_, reply)| reply.is_err());
    let kept: BTreeSet<TransactionId> = failed.flat_map(|(own, _)| own).map(|(id, _)| *id).collect();
    let mut forgetting = Vec::new();
    commits.retain(|tablet, own| {
        let transactions = Vec::from_iter(own.extract_if(.., |(id, _)| !kept.contains(id)).map(|(id, _)| id));
        if !transactions.is_empty() {
            forgetting.push(router.call(*tablet, calls::Forget { transactions }));
        }
        !own.is_empty()
    });
    all(forgetting).await?;
    replies.into_iter().collect()
}
