//! How far a Raft leader's leadership is confirmed, in timestamps.
//!
//! Every message between replicas carries its sender's clock, and a new leader starts later than anything that a quorum has heard
//! (`tablet/raft/hearsay.rs`). So once a quorum has answered a message that left when the clock had reached T, any later leader
//!
//! - commits after T only, which makes this leader's reads at snapshots up to T final, and
//! - refuses the transactions with ids up to T, unless it has inherited them with their writes.
//!
//! That is all that a read barrier gives a transaction whose snapshot is fixed. A barrier is such a message, and so is every record
//! that commits. Under write load the bound therefore follows the clock closely, at no cost. No wall clock is involved.
//!
//! It says nothing about freshness: the snapshot itself must include what was acknowledged before the statement. It means nothing in
//! a leader-follower tablet, whose leader commits alone.

use super::{Broken, Transactions};
use crate::base::time::Timestamp;

impl Transactions {
    /// Whether a quorum has heard from this leader since its clock reached `at`.
    #[inline]
    pub fn is_confirmed_at(&self, at: Timestamp) -> bool {
        at <= self.0.state.borrow().confirmed_at || self.is_broken(Broken::OutdatedConfirmation)
    }

    /// Records that a quorum has answered a message that left when the clock had reached `at`.
    #[inline]
    pub fn note_confirmed_at(&self, at: Timestamp) {
        let mut state = self.0.state.borrow_mut();
        state.confirmed_at = state.confirmed_at.max(at);
    }
}
