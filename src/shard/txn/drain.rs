//! Lets the writers of some positions finish before a migration closes them, which would abort those transactions.
//!
//! A transaction that has written there goes on; any other waits before its first write there. A writer may in turn wait for one that
//! is kept out, so the migration bounds the drain. It is kept in memory only, and no invariant rests on it.

use super::{Transactions, gate::Gate, ownership::Span, state::Open};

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
        open.spilled_storages.iter().any(|storage| self.keyspace_of(*storage) == Some(span.keyspace))
            || open.keys().any(|key| self.is_in(span, key))
    }

    fn is_in(&self, span: &Span, key: &[u8]) -> bool {
        let catalog = self.0.catalog.borrow();
        let found = catalog.position_of_key(key);
        found.is_some_and(|(keyspace, position)| keyspace.id == span.keyspace && span.positions.contains(&position))
    }
}
