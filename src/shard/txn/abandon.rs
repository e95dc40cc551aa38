//! Transactions whose session is gone, as others know who watch the sessions' nodes.

use super::{Transactions, state::Ender};
use crate::base::ids::TransactionId;
use std::time::Duration;

impl Transactions {
    /// Whether anybody has something open here, has promised to commit, or keeps writers out of a table: it may have to be ended
    /// for them.
    pub fn holds_anything(&self) -> bool {
        let state = self.0.state.borrow();
        let is_free = state.open.is_empty() && state.prepared.is_empty() && state.deciding.is_empty();
        !is_free || !state.fences.is_empty()
    }

    /// Transactions of sessions that hold keys or tables here and have not been used since.
    pub fn still_since(&self, then: Duration) -> Vec<TransactionId> {
        let state = self.0.state.borrow();
        let open = state.open.iter().filter(|(_, open)| open.has_session && open.used < then);
        let mut still: Vec<TransactionId> = open.map(|(transaction, _)| *transaction).collect();
        still.extend(state.fences.owners_since(then));
        still.sort_unstable();
        still.dedup();
        still
    }

    /// Rolls back what is open and has not promised to commit; what has promised is in doubt at once. `is_gone` is asked about
    /// a transaction and when its session last used it here. Gives those that keep writers out of tables: their fences
    /// stay until it is known what became of the change.
    pub fn abandon(&self, is_gone: impl Fn(TransactionId, Duration) -> bool) -> Vec<TransactionId> {
        let mut state = self.0.state.borrow_mut();
        let open =
            state.open.iter().filter(|(transaction, open)| is_gone(**transaction, open.used) && !self.is_leased(open));
        let mut open: Vec<TransactionId> = open.map(|(transaction, _)| *transaction).collect();
        open.sort_unstable();
        for (transaction, prepared) in &mut state.prepared {
            if let Ender::Coordinator(since) = prepared.ender
                && is_gone(*transaction, since)
            {
                prepared.ender = Ender::Participants { are_asked: false };
            }
        }
        let changers = state.fences.take_abandoned(is_gone, self.0.env.now());
        drop(state);
        for transaction in open {
            tracing::info!(%transaction, "rolling back a transaction that its session will not end");
            self.abort_unilaterally(transaction);
        }
        changers
    }
}
