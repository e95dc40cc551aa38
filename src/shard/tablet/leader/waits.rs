//! What a leader waits for from its followers before it answers.
//!
//! | Answer | Waits until |
//! |---|---|
//! | A read | nothing: a deposed leader may give stale rows |
//! | A commit | `sync_followers` other nodes have it |
//! | The first write of another node's open transaction; a table lock | all followers in sync have answered a heartbeat |
//! | Two-phase commit, the end of a table's writers, a partition move | both, and all followers in sync have the whole log |
//!
//! A successor is chosen only after a follower in sync was fenced, so their heartbeats prove that there is none yet.

use super::Appointee;
use crate::{
    base::{
        ids::{NodeId, TransactionId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Effect, Error, Result},
    replication::raft::{FollowerProgress, Index, Term},
    storage::reserve::ReserveUse,
    tablet::raft::{Proposer, WeakReplicas},
    txn,
};
use std::{collections::BTreeSet, time::Duration};

/// The longest wait for followers.
const WAIT_MAX: Duration = Duration::from_secs(5);

impl Appointee {
    /// Whether a follower does not answer.
    pub(super) fn is_silent(&self, follower: &FollowerProgress) -> bool {
        follower.is_away || self.replicas.suspects(follower.id.node)
    }

    /// Whether entries can reach a follower, as far as is known.
    pub(super) fn is_available(&self, follower: &FollowerProgress) -> bool {
        let node = follower.id.node;
        !self.is_silent(follower) && !self.replicas.is_paused_with(node) && !self.replicas.is_disk_full(node)
    }

    /// Whether `sync_followers` other nodes have a follower that `counts`.
    pub(super) fn has_sync_followers(&self, counts: impl Fn(&FollowerProgress) -> bool) -> bool {
        let (leading, group) = (self.state.leading.borrow(), self.replica.group.borrow());
        if leading.sync_followers == 0 {
            return true;
        }
        let nodes = group.followers().filter(|it| !leading.is_retiring(it.id) && counts(it)).map(|it| it.id.node);
        nodes.filter(|node| *node != self.replica.id.node).collect::<BTreeSet<NodeId>>().len() >= leading.sync_followers
    }

    /// Whether something holds for all followers in sync.
    pub(super) fn all_in_sync(&self, holds: impl Fn(&FollowerProgress) -> bool) -> bool {
        let (leading, group) = (self.state.leading.borrow(), self.replica.group.borrow());
        group.followers().all(|follower| !leading.in_sync.contains(&follower.id) || holds(&follower))
    }

    /// Whether the group leads a term. The replica's transactions may learn of its end a moment later.
    fn leads(&self, term: Term) -> bool {
        self.replica.leads() == Some(term) && self.replica.group.borrow().status().term == term
    }

    /// Waits until `is_done`. False after [`WAIT_MAX`], and when the term has ended.
    async fn wait_until(&self, term: Term, is_done: impl Fn() -> bool) -> bool {
        let waiting = async {
            while self.leads(term) && !is_done() {
                self.state.progress.wait().await;
            }
            self.leads(term)
        };
        self.replicas.env().timeout(WAIT_MAX, waiting).await == Some(true)
    }

    /// Fails with 57P03 if it is known that a commit would not be acknowledged.
    fn check_sync_followers(&self) -> Result<()> {
        // A deposed leader has no followers, and refuses the write in another way.
        if self.has_sync_followers(|follower| self.is_available(follower))
            || self.replica.leads().is_none_or(|term| !self.leads(term))
        {
            return Ok(());
        }
        if let Some(full) = self.replicas.no_space(self.replica.group.borrow().followers().map(|it| it.id.node)) {
            return Err(full);
        }
        let wanted = self.state.leading.borrow().sync_followers;
        let message = format!("tablet {} has fewer live followers than sync_followers = {wanted}", self.tablet());
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message)
            .with_hint("Nothing was written. Start its followers or resume their replication; see system.replicas.")
            .with_final())
    }

    /// Fails with 57P03 if a pause keeps the log from all followers in sync. They are not dropped for that, or no failover
    /// would be possible.
    pub fn check_not_paused(&self) -> Result<()> {
        if self.all_in_sync(|_| false) || !self.all_in_sync(|it| self.replicas.is_paused_with(it.id.node)) {
            return Ok(());
        }
        Err(Error::new(SqlState::CANNOT_CONNECT_NOW, format!("replication of tablet {} is paused", self.tablet()))
            .with_detail("Transactions over several tablets and schema changes need the followers in sync.")
            .with_hint("Resume it with POST /nodes/{id}/replication.")
            .with_final())
    }

    /// Succeeds only if no successor was chosen before the call.
    pub async fn confirm_leadership(&self) -> Result<()> {
        self.barrier(Index(0)).await
    }

    /// The same, and then no failover loses what the log has now.
    pub async fn replicate_all(&self) -> Result<()> {
        let last = self.replica.group.borrow().status().last.index;
        if !self.all_in_sync(|follower| follower.matched >= last) {
            self.check_not_paused()?;
        }
        self.barrier(last).await
    }

    async fn barrier(&self, index: Index) -> Result<()> {
        let round = self.replica.group.borrow_mut().begin_round();
        let Some((term, round)) = self.replica.leads().zip(round) else {
            return Err(self.replicas.led_elsewhere(self.tablet()));
        };
        self.replicas.push(&self.replica);
        self.state.leading.borrow_mut().note_barrier(index, round);
        let is_done = || {
            self.all_in_sync(|follower| follower.matched >= index && follower.round >= round)
                && self.has_sync_followers(|follower| follower.matched >= index)
        };
        match self.wait_until(term, is_done).await {
            true => Ok(()),
            false if !self.leads(term) => Err(self.replicas.led_elsewhere(self.tablet())),
            false => {
                let message = format!("the followers of tablet {} do not answer", self.tablet());
                Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("system.replicas shows their state."))
            }
        }
    }

    /// Precedes a transaction's first write, so that it cannot leave some writes with a deposed leader and commit the others with
    /// the successor. A coordinator on this node need not wait: it learns of a deposition from the node's sequencer.
    pub async fn admit_writer(&self, transaction: TransactionId) -> Result<()> {
        let id = Timestamp(transaction.0);
        if u64::from(id.node()) != u64::from(self.replica.id.node.0) % Timestamp::NODES_MAX {
            return self.confirm_leadership().await;
        }
        self.replica.leads().ok_or_else(|| self.replicas.led_elsewhere(self.tablet()))?;
        self.state.unconfirmed.update(|newest| newest.max(id));
        Ok(())
    }
}

/// The journal's view of a leader-follower group.
pub struct LeaderJournal {
    pub proposer: Proposer,
    pub replicas: WeakReplicas,
}

impl LeaderJournal {
    fn appointee(&self) -> Option<Appointee> {
        Appointee::new(&self.replicas.upgrade()?, self.proposer.replica.upgrade()?)
    }
}

impl txn::Group for LeaderJournal {
    fn propose(&self, record: Vec<u8>) -> Result<u64> {
        if self
            .appointee()
            .is_some_and(|it| it.state.successor.get().or(it.replica.integrity.forced_successor.get()).is_some())
        {
            let error = Error::new(SqlState::CANNOT_CONNECT_NOW, "the tablet is being handed to another leader");
            return Err(error.with_hint("Run the transaction again."));
        }
        self.proposer.propose(record)
    }

    fn hurry(&self) {
        self.proposer.hurry();
    }

    fn check_reserve(&self, from: ReserveUse) -> Result<()> {
        self.proposer.check_reserve(from)
    }

    fn check_followers(&self) -> Result<()> {
        self.proposer.check_followers()?;
        self.appointee().map_or(Ok(()), |appointee| appointee.check_sync_followers())
    }

    fn acknowledgement(&self, index: u64) -> Option<txn::Acknowledgement> {
        let (appointee, term) = (self.appointee(), self.proposer.term);
        if appointee.as_ref().is_some_and(|it| it.state.leading.borrow().sync_followers == 0) {
            return None;
        }
        Some(Box::pin(async move {
            if let Some(appointee) = appointee
                && appointee.wait_until(term, || appointee.has_sync_followers(|it| it.matched.0 >= index)).await
            {
                return Ok(());
            }
            let message = "fewer followers than sync_followers have confirmed the write";
            Err(Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, message)
                .with_hint("The leader has it, and it may still spread. Look for it before running it again.")
                .with_effect(Effect::Unknown))
        }))
    }
}
