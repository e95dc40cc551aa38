//! The transactions that this core coordinates.
//!
//! Invariant: a transaction is registered before its first call, and unregistered only when nothing of it can commit any more
//! unless it has prepared. `orphans.rs` relies on this.

use crate::base::{hash::HashMap, ids::TransactionId};
use std::{cell::RefCell, rc::Rc};

/// The ids of the open transactions, with the process ids of their sessions.
#[derive(Default)]
pub(super) struct Registry(RefCell<HashMap<TransactionId, Option<i32>>>);

impl Registry {
    pub fn register(self: &Rc<Self>, id: TransactionId) -> Registration {
        self.0.borrow_mut().insert(id, None);
        Registration { registry: self.clone(), id }
    }

    pub fn sessions(&self) -> Vec<(TransactionId, i32)> {
        self.0.borrow().iter().filter_map(|(id, process)| Some((*id, (*process)?))).collect()
    }

    pub fn find_ended(&self, mut transactions: Vec<TransactionId>) -> Vec<TransactionId> {
        let open = self.0.borrow();
        transactions.retain(|transaction| !open.contains_key(transaction));
        transactions
    }
}

/// Keeps a transaction registered as open.
pub struct Registration {
    registry: Rc<Registry>,
    id: TransactionId,
}

impl Registration {
    /// Names the transaction's session in lists of locks.
    pub fn set_session(&self, process_id: i32) {
        self.registry.0.borrow_mut().insert(self.id, Some(process_id));
    }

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
