//! Bounds the memory of all scans of a core, which is mostly the blocks that their cursors hold.
//!
//! A scan that must read from disk first gets a [`Permit`], in order of arrival, and gives it back with its batch. Between
//! batches its position is parked here. When the parked ones hold too much, or one has waited for long (its client does not
//! read, or it belongs to a cursor), its cursors are closed, which also lets go of the memtables and tables that they pinned.
//! It goes on later from its last key, at the same snapshot.
//!
//! Invariant: a scan with a permit waits for nothing but the disk.

use super::position::Position;
use crate::env::signal::Signal;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

/// What a scan may take while it reads, about: a few tables' read-ahead.
const READING_BYTES: usize = 4 << 20;
/// Scans that may read at the same time, whatever the budget.
const PERMITS: std::ops::RangeInclusive<usize> = 4..=256;

/// Clones share it.
#[derive(Clone)]
pub(super) struct Scans(Rc<Shared>);

struct Shared {
    next_number: Cell<u64>,
    permits: usize,
    /// Scans in order of arrival; the first `permits` may read.
    readers: RefCell<BTreeMap<u64, Signal>>,
    /// Positions with open cursors and the bytes of these, oldest first.
    open: RefCell<BTreeMap<u64, (Position, usize)>>,
    open_bytes: Cell<usize>,
    open_bytes_max: usize,
    closed: RefCell<BTreeMap<u64, Position>>,
    /// What has a lower number was parked before the last tick.
    last_tick: Cell<u64>,
}

/// Leave to read from disk, until it is dropped.
pub(super) struct Permit {
    scans: Scans,
    number: u64,
}

/// Stands for a parked position, which is dropped with it.
pub(super) struct Parked {
    scans: Scans,
    number: u64,
}

impl Scans {
    /// For a core whose statements may hold so many bytes.
    pub fn new(budget_bytes: usize) -> Scans {
        Scans(Rc::new(Shared {
            next_number: Cell::new(0),
            permits: (budget_bytes / READING_BYTES).clamp(*PERMITS.start(), *PERMITS.end()),
            readers: RefCell::default(),
            open: RefCell::default(),
            open_bytes: Cell::new(0),
            open_bytes_max: budget_bytes / 4,
            closed: RefCell::default(),
            last_tick: Cell::new(0),
        }))
    }

    fn number(&self) -> u64 {
        self.0.next_number.replace(self.0.next_number.get() + 1)
    }

    pub(super) async fn permit(&self) -> Permit {
        let (permit, turn) = (Permit { scans: self.clone(), number: self.number() }, Signal::new());
        self.0.readers.borrow_mut().insert(permit.number, turn.clone());
        if self.0.readers.borrow().len() > self.0.permits {
            turn.wait().await;
        }
        permit
    }

    pub(super) fn park(&self, position: Position) -> Parked {
        let (number, bytes) = (self.number(), position.held_bytes());
        self.0.open.borrow_mut().insert(number, (position, bytes));
        self.0.open_bytes.set(self.0.open_bytes.get() + bytes);
        // Not the newest: a scan that runs alone is never slowed.
        self.close_while(|oldest| oldest < number && self.0.open_bytes.get() > self.0.open_bytes_max);
        Parked { scans: self.clone(), number }
    }

    /// Closes the cursors of scans that have not gone on since the last call.
    pub fn tick(&self) {
        let last_tick = self.0.last_tick.replace(self.0.next_number.get());
        self.close_while(|oldest| oldest < last_tick);
    }

    fn close_while(&self, is_due: impl Fn(u64) -> bool) {
        let mut open = self.0.open.borrow_mut();
        while let Some(oldest) = open.first_entry().filter(|oldest| is_due(*oldest.key())) {
            let (number, (mut position, bytes)) = oldest.remove_entry();
            self.0.open_bytes.set(self.0.open_bytes.get() - bytes);
            position.close();
            self.0.closed.borrow_mut().insert(number, position);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let shared = &self.scans.0;
        let mut readers = shared.readers.borrow_mut();
        readers.remove(&self.number);
        if readers.len() >= shared.permits
            && let Some(turn) = readers.values().nth(shared.permits - 1)
        {
            turn.set();
        }
    }
}

impl Parked {
    /// Takes the position back; `None` the second time.
    pub fn take(&self) -> Option<Position> {
        let shared = &self.scans.0;
        let open = shared.open.borrow_mut().remove(&self.number);
        let Some((position, bytes)) = open else { return shared.closed.borrow_mut().remove(&self.number) };
        shared.open_bytes.set(shared.open_bytes.get() - bytes);
        Some(position)
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn permits_go_to_waiters_in_order() {
        let scans = Scans::new(0);
        let mut held: Vec<Permit> = (0..*PERMITS.start()).map(|_| block_on(scans.permit())).collect();
        let [mut gone, mut first, mut second] = [(); 3].map(|()| Box::pin(scans.permit()));
        for waiter in [&mut gone, &mut first, &mut second] {
            assert!(block_on(poll_once(waiter)).is_none());
        }
        drop(gone);
        assert!(block_on(poll_once(&mut first)).is_none());
        held.pop();
        assert!(block_on(poll_once(&mut second)).is_none());
        drop(block_on(first));
        assert!(block_on(poll_once(&mut second)).is_some());
    }
}
