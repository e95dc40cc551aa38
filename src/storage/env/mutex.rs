//! A mutex for the tasks of one core. It is granted in the order of the requests, so a caller in a loop starves no other.

use super::signal::Signal;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

/// It guards no data: the holder of its [`Guard`] has the turn.
#[derive(Default)]
pub struct FairMutex {
    /// The lowest ticket holds the mutex.
    tickets: RefCell<BTreeSet<u64>>,
    next_ticket: Cell<u64>,
    released: Signal,
}

/// Releases the mutex, or withdraws the request for it, when it is dropped.
pub struct Guard<'a> {
    mutex: &'a FairMutex,
    ticket: u64,
}

impl FairMutex {
    /// Waits until all earlier requests are released or withdrawn.
    pub async fn lock(&self) -> Guard<'_> {
        let guard = Guard { mutex: self, ticket: self.next_ticket.replace(self.next_ticket.get() + 1) };
        self.tickets.borrow_mut().insert(guard.ticket);
        while !guard.is_first() {
            self.released.wait().await;
        }
        guard
    }
}

impl Guard<'_> {
    fn is_first(&self) -> bool {
        self.mutex.tickets.borrow().first() == Some(&self.ticket)
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.mutex.tickets.borrow_mut().remove(&self.ticket);
        self.mutex.released.set();
    }
}
