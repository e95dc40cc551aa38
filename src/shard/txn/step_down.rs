//! The end of leading: from transactions under way back to what the records tell.
//!
//! What a majority has is kept: prepared transactions, and decisions. Everything else is either known to later leaders from
//! the records or never was: open transactions end here (`handover.rs`), waiters are let go and find out that the replica leads no more, and
//! commits whose records are not there to stay are forgotten. Their records may still come to stay; then they arrive like
//! everybody's, and whoever waits for them hears of it from the journal.

use super::{
    Follower, Journal, Transactions,
    follower::Found,
    state::{Prepared, State},
};
use crate::{
    base::ids::TransactionId,
    storage::{log::LogPosition, lsm::RecentWrites},
};
use std::mem;

impl Transactions {
    /// Stops taking transactions for good and gives back what the records up to now add up to.
    pub fn step_down(&self) -> Follower {
        self.apply_durable();
        self.0.closed.set(true);
        RecentWrites::stop(&self.0.lsm);
        if let Journal::Replicated(replicated) = &self.0.journal {
            replicated.close();
        }
        let kept = self.0.journal.durable_end();
        let mut follower = Follower::after(self, kept);
        let mut state = self.0.state.borrow_mut();
        self.take_back_decisions(&mut state);
        self.freeze(&mut state);
        for (transaction, prepared) in mem::take(&mut state.prepared) {
            self.hand_over(&mut follower, transaction, prepared, kept);
        }
        follower.decided = mem::take(&mut state.decided);
        while state.applying.pop(LogPosition(u64::MAX)).is_some() {}
        let pending = state.pending.take_all();
        state.former_pending.extend(pending);
        state.fences.clear();
        drop(state);
        self.0.retained.held.wake_writers();
        self.end_drain();
        self.settle_waits();
        follower
    }

    /// Decisions that are not there to stay are open again, though they can only be found to be the same.
    fn take_back_decisions(&self, state: &mut State) {
        for (_, transaction, _, prepared) in mem::take(&mut state.deciding) {
            state.decided.remove(&transaction);
            state.prepared.insert(transaction, prepared);
        }
    }

    /// A promise that is there to stay still holds; of another one only the provisional versions may be.
    fn hand_over(&self, follower: &mut Follower, transaction: TransactionId, prepared: Prepared, kept: LogPosition) {
        let Prepared { pending, participants, versions, locked, start, end, .. } = prepared;
        if end <= kept {
            let changes = pending.changes.clone();
            let found = Found { proposed: pending.proposed, participants, versions, changes, locked, start, end };
            follower.prepared.insert(transaction, found);
        } else {
            self.0.retained.prepares.borrow_mut().remove(&(start, transaction));
            let open = versions.into_iter().map(|version| (version, transaction));
            self.0.retained.open.borrow_mut().extend(open);
        }
    }
}
