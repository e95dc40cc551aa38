//! Lets the writers of some positions finish before a migration closes them, which would abort those transactions.
//!
//! A transaction that has written there goes on; any other waits before its first write there. A writer may in turn wait for one that
//! is kept out, so the migration bounds the drain. It is kept in memory only, and no invariant rests on it.

use super::{Transactions, gate::Gate, ownership::Span, state::Open};
use crate::base::ids::TransactionId;

/// Keeps new writers out of some positions until it is dropped.
pub struct Drain {
    transactions: Transactions,
    span: Span,
}

impl Drain {
    /// Whether no open transaction has written or locked a key there.
    pub fn is_done(&self) -> bool {
        let state = self.transactions.0.state.borrow();
        !state.open.values().any(|open| self.transactions.has_written_in(open, &self.span))
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.transactions.end_drain();
    }
}

impl Transactions {
    /// Begins a drain in place of any earlier one.
    pub fn drain_span(&self, span: Span) -> Drain {
        self.end_drain();
        self.0.draining.replace(Some((span.clone(), Gate::default())));
        Drain { transactions: self.clone(), span }
    }

    /// The open transactions that have written or locked a key at some positions, in ascending order.
    pub fn writers_in(&self, span: &Span) -> Vec<TransactionId> {
        let state = self.0.state.borrow();
        let writers = state.open.iter().filter(|(_, open)| self.has_written_in(open, span));
        let mut writers = Vec::from_iter(writers.map(|(id, _)| *id));
        writers.sort_unstable();
        writers
    }

    /// Records for the open transactions that no move so far has taken any of their rows. Their commits then need no earlier
    /// period of the ownership row, which no snapshot keeps for a READ COMMITTED transaction.
    pub fn confirm_places(&self) {
        let Some(changed) = self.ownership_now().map(|ownership| ownership.committed_at()) else { return };
        let is_confirmed = |open: &Open| {
            // The rows of a running load are not among those that are checked.
            let is_loading = open.load.bytes() > 0 || open.installing.is_some();
            open.first_snapshot < changed && !is_loading && self.check_places(open).is_ok()
        };
        let confirmed =
            Vec::from_iter(self.0.state.borrow().open.iter().filter(|it| is_confirmed(it.1)).map(|it| *it.0));
        for id in confirmed {
            self.0.state.borrow_mut().open.entry(id).and_modify(|open| open.first_snapshot = changed);
        }
    }

    pub(super) fn end_drain(&self) {
        self.0.draining.take().iter().for_each(|(_, ended)| ended.open());
    }

    /// The gate that a transaction waits for before it writes a key.
    #[inline]
    pub(super) fn drain_gate(&self, open: &Open, key: &[u8]) -> Option<Gate> {
        let draining = self.0.draining.borrow();
        let (span, ended) = draining.as_ref()?;
        (self.is_in(span, key) && !self.has_written_in(open, span)).then(|| ended.clone())
    }

    fn has_written_in(&self, open: &Open, span: &Span) -> bool {
        // The positions of spilled keys are not known.
        open.spilled_storages.iter().any(|storage| self.has_keys_in(*storage, span.keyspace))
            || open.keys().any(|key| self.is_in(span, key))
    }

    fn is_in(&self, span: &Span, key: &[u8]) -> bool {
        let catalog = self.0.catalog.borrow();
        let found = catalog.position_of_key(key);
        found.is_some_and(|(keyspace, position)| keyspace.id == span.keyspace && span.positions.contains(&position))
    }
}
