//! The second phase of a commit whose participants are the cores of a single node.
//!
//! The coordinator needs a participant's reply only to learn that the decision is durable, so that all may forget it. So it sends each
//! decision without a task and without a reply, and later has each participant confirm many at once. That call repeats the decisions,
//! in case a log has refused one. Until then the prepare records alone decide the outcome after a crash.

use super::{
    all,
    commit::{FORGET_DELAY, RESOLVE_PAUSE, RESOLVE_TRIES, log_undelivered},
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    env::TaskClass,
    error::Result,
    kv::Kv,
    rpc::{Router, calls},
};
use std::{cell::RefCell, collections::BTreeMap};

type Commits = BTreeMap<TabletId, Vec<(TransactionId, Timestamp)>>;

/// The commits that were announced in the last [`FORGET_DELAY`], by participant.
#[derive(Default)]
pub struct Unconfirmed(RefCell<Commits>);

/// Tells all participants of a commit. After false the caller has to tell them by ordinary calls.
pub(super) fn announce(kv: &Kv, id: TransactionId, participants: &[TabletId], at: Timestamp) -> bool {
    if !participants.iter().all(|tablet| kv.router().announce_commit(*tablet, id, at)) {
        return false;
    }
    let mut unconfirmed = kv.0.unconfirmed.0.borrow_mut();
    let is_first = unconfirmed.is_empty();
    participants.iter().for_each(|tablet| unconfirmed.entry(*tablet).or_default().push((id, at)));
    drop(unconfirmed);
    if is_first {
        kv.router().env().spawn(TaskClass::Background, collect(kv.clone())).detach();
    }
    true
}

async fn collect(kv: Kv) {
    kv.router().env().sleep(FORGET_DELAY).await;
    let commits = kv.0.unconfirmed.0.take();
    for tries in 1.. {
        let Err(error) = confirm_and_forget(kv.router(), &commits).await else { return };
        if tries == RESOLVE_TRIES || error.state() == SqlState::ADMIN_SHUTDOWN {
            return log_undelivered(&error, format_args!("ended transactions are remembered until the next start"));
        }
        kv.router().env().sleep(RESOLVE_PAUSE).await;
    }
}

async fn confirm_and_forget(router: &Router, commits: &Commits) -> Result<()> {
    let confirming = commits
        .iter()
        .map(|(tablet, commits)| router.call(*tablet, calls::ConfirmCommits { commits: commits.clone() }));
    all(confirming.collect()).await?;
    let forgetting = commits.iter().map(|(tablet, commits)| {
        router.call(*tablet, calls::Forget { transactions: commits.iter().map(|(id, _)| *id).collect() })
    });
    all(forgetting.collect()).await.map(drop)
}
