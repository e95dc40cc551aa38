//! The timers of a core, looked at by its pump ([`super::pump`]). glommio's own are seen only by a round of its executor.
//!
//! Invariant: a timer never fires early. It is late by a turn on a busy core, and by up to a millisecond on one that sleeps.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

/// All that wait, by their time and a number that tells them apart.
#[derive(Default)]
pub(super) struct Timers {
    waiting: RefCell<BTreeMap<(Instant, u64), Waker>>,
    made: Cell<u64>,
    ended: Cell<bool>,
}

impl Timers {
    /// A future that resolves at that time, and not before the pump has looked once.
    pub(super) fn at(self: &Rc<Timers>, time: Instant) -> Timer {
        self.made.update(|made| made + 1);
        Timer { timers: self.clone(), key: (time, self.made.get()), is_set: false }
    }

    /// How long it is until the first one is due.
    pub(super) fn next_in(&self, now: Instant) -> Option<Duration> {
        let waiting = self.waiting.borrow();
        waiting.first_key_value().map(|((time, _), _)| time.saturating_duration_since(now))
    }

    #[inline]
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.waiting.borrow().first_key_value().is_some_and(|((time, _), _)| *time <= now)
    }

    /// Wakes those whose time has come.
    #[inline]
    pub(super) fn fire(&self, now: Instant) {
        if self.is_due(now) {
            self.fire_due(now);
        }
    }

    #[inline(never)]
    fn fire_due(&self, now: Instant) {
        let mut waiting = self.waiting.borrow_mut();
        while let Some(due) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            due.remove().wake();
        }
    }

    /// Nobody will look any more: lets go of the tasks that wait, which keep the timers in turn.
    pub(super) fn end(&self) {
        self.ended.set(true);
        self.waiting.take();
    }
}

/// See [`Timers::at`].
pub(super) struct Timer {
    timers: Rc<Timers>,
    key: (Instant, u64),
    is_set: bool,
}

impl Timer {
    pub(super) fn time(&self) -> Instant {
        self.key.0
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Timer { timers, key, is_set } = self.get_mut();
        if timers.ended.get() {
            return Poll::Pending;
        }
        let mut waiting = timers.waiting.borrow_mut();
        if !std::mem::replace(is_set, true) {
            waiting.insert(*key, context.waker().clone());
            return Poll::Pending;
        }
        let Some(waker) = waiting.get_mut(key) else { return Poll::Ready(()) };
        waker.clone_from(context.waker());
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.timers.waiting.borrow_mut().remove(&self.key);
    }
}
