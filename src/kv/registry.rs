//! The transactions that this core coordinates.
//!
//! Invariant: a transaction is registered before its first call, and unregistered only when nothing of it can commit any more
//! unless it has prepared. `orphans.rs` relies on this.

use crate::base::{hash::HashSet, ids::TransactionId};
use std::{cell::RefCell, rc::Rc};

/// The ids of the open transactions.
#[derive(Default)]
pub(super) struct Registry(RefCell<HashSet<TransactionId>>);

impl Registry {
    pub fn register(self: &Rc<Self>, id: TransactionId) -> Registration {
        self.0.borrow_mut().insert(id);
        Registration { registry: self.clone(), id }
    }

    pub fn find_ended(&self, mut transactions: Vec<TransactionId>) -> Vec<TransactionId> {
        let open = self.0.borrow();
        transactions.retain(|transaction| !open.contains(transaction));
        transactions
    }
}

/// Keeps a transaction registered as open.
pub struct Registration {
    registry: Rc<Registry>,
    id: TransactionId,
}

impl Registration {
    /// The transaction's id.
    pub fn id(&self) -> TransactionId {
        self.id
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.0.borrow_mut().remove(&self.id);
    }
}
