//! The memory that a core's sessions keep between statements: prepared statements, portals, and the code and plans of routines.
//!
//! It has a budget of its own, so that idle sessions do not make running statements spill. When that is used up, the core evicts
//! plans of any session by the clock algorithm. What still does not fit, or is very large, is charged to the statement memory.

use crate::{
    error::Result,
    sql::execute::memory::{Budget, Held},
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::{Rc, Weak},
};

/// One value may take this part of the budget. A larger one would evict too many others.
const VALUE_PART: usize = 4;

/// A value that its owner can make again. The value holds its own charge, which so lasts as long as any reference to it.
pub struct Cached<T> {
    value: RefCell<Option<Rc<T>>>,
    /// It was read since the clock's hand last passed it.
    was_used: Cell<bool>,
}

impl<T> Cached<T> {
    /// A value that only its owner evicts. [`SessionMemory::cache`] makes one that the core evicts too.
    pub fn pinned(value: Rc<T>) -> Rc<Cached<T>> {
        Rc::new(Cached { value: RefCell::new(Some(value)), was_used: Cell::new(true) })
    }

    /// `None` once it is evicted.
    pub fn get(&self) -> Option<Rc<T>> {
        self.was_used.set(true);
        self.value.borrow().clone()
    }

    pub fn evict(&self) {
        self.value.take();
    }

    pub fn is_evicted(&self) -> bool {
        self.value.borrow().is_none()
    }

    /// Evicts the value unless it is in use or was used since the last call. Returns whether it is gone.
    pub fn evict_if_unused(&self) -> bool {
        if !self.was_used.replace(false) {
            self.value.borrow_mut().take_if(|value| Rc::strong_count(value) == 1);
        }
        self.is_evicted()
    }
}

trait ClockEntry {
    /// See [`Cached::evict_if_unused`].
    fn try_evict(&self) -> bool;
}

impl<T> ClockEntry for Cached<T> {
    fn try_evict(&self) -> bool {
        self.evict_if_unused()
    }
}

/// The budget for what the sessions of one core keep, and the values that can be evicted.
pub struct SessionMemory {
    budget: Budget,
    statements: Budget,
    /// The hand is at the front.
    clock: RefCell<VecDeque<Weak<dyn ClockEntry>>>,
}

impl SessionMemory {
    /// Its budget is three quarters of the size of the core's statement memory.
    pub fn new(statements: &Budget) -> SessionMemory {
        let budget = Budget::new(statements.limit() / 4 * 3);
        SessionMemory { budget, statements: statements.clone(), clock: RefCell::default() }
    }

    /// Whether a value of this size always goes to the statement memory.
    pub fn is_oversized(&self, bytes: usize) -> bool {
        bytes > self.budget.limit() / VALUE_PART
    }

    /// Charges memory that lasts; 53200 if eviction makes no room and the statement memory has none either.
    pub fn reserve(&self, bytes: usize) -> Result<Held> {
        let budget = self.budget_for(bytes);
        let held = budget.hold(bytes);
        budget.check().map(|()| held)
    }

    /// The same for memory that must not be refused.
    pub fn hold(&self, bytes: usize) -> Held {
        self.budget_for(bytes).hold(bytes)
    }

    /// The same for memory that nobody needs, which never goes to the statement memory.
    pub fn hold_if_room(&self, bytes: usize) -> Option<Held> {
        std::ptr::eq(self.budget_for(bytes), &self.budget).then(|| self.budget.hold(bytes))
    }

    /// Keeps a value until the core needs its memory.
    pub fn cache<T: 'static>(&self, value: Rc<T>) -> Rc<Cached<T>> {
        let (cached, mut clock) = (Cached::pinned(value), self.clock.borrow_mut());
        if clock.len() == clock.capacity() {
            clock.retain(|entry| entry.strong_count() > 0);
            // The next sweep then comes after as many insertions as this one has left entries.
            let live = clock.len();
            clock.reserve(live);
        }
        let entry: Weak<Cached<T>> = Rc::downgrade(&cached);
        clock.push_back(entry);
        cached
    }

    fn budget_for(&self, bytes: usize) -> &Budget {
        if self.is_oversized(bytes) {
            return &self.statements;
        }
        let fits = || self.budget.used() + bytes <= self.budget.limit();
        let mut clock = self.clock.borrow_mut();
        // The first turn may only clear the marks.
        let mut steps = 2 * clock.len();
        while steps > 0
            && !fits()
            && let Some(entry) = clock.pop_front()
        {
            if entry.upgrade().is_some_and(|entry| !entry.try_evict()) {
                clock.push_back(entry);
            }
            steps -= 1;
        }
        if fits() { &self.budget } else { &self.statements }
    }
}
