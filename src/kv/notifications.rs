//! Carries notifications (NOTIFY) to the listeners on all cores of the cluster.
//!
//! Nothing is stored. The sender waits until every core that it can reach has queued them, so those of one session, and those of
//! transactions that commit one after the other, arrive in order.

use super::{Kv, locks::reachable_seats};
use crate::{
    base::{
        ids::{DatabaseId, Seat},
        join::join_all,
    },
    env::signal::Signal,
    rpc::calls::{self, Notification},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
};

/// The most that waits for one listener.
const INBOX_BYTES_MAX: usize = 16 << 20;

/// The notifications that wait for one session.
#[derive(Default)]
pub struct Inbox {
    queue: RefCell<VecDeque<Rc<Notification>>>,
    bytes: Cell<usize>,
    has_overflowed: Cell<bool>,
    arrived: Signal,
}

impl Inbox {
    fn push(&self, notification: &Rc<Notification>) {
        if self.has_overflowed.get() || self.bytes.get() + notification.bytes() > INBOX_BYTES_MAX {
            self.has_overflowed.set(true);
        } else {
            self.bytes.update(|bytes| bytes + notification.bytes());
            self.queue.borrow_mut().push_back(notification.clone());
        }
        self.arrived.set();
    }

    /// The oldest one.
    pub fn pop(&self) -> Option<Rc<Notification>> {
        let notification = self.queue.borrow_mut().pop_front()?;
        self.bytes.update(|bytes| bytes - notification.bytes());
        Some(notification)
    }

    /// Whether notifications were dropped because the session did not take them.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.get()
    }

    /// Resolves when it has a notification, or has overflowed.
    pub async fn wait(&self) {
        while self.queue.borrow().is_empty() && !self.has_overflowed() {
            self.arrived.wait().await;
        }
    }
}

/// A database, a channel and a process id.
type Subscription = (DatabaseId, String, i32);

/// The listening sessions of one core.
#[derive(Default)]
pub struct Listeners(RefCell<BTreeMap<Subscription, Rc<Inbox>>>);

impl Listeners {
    pub fn add(&self, subscription: Subscription, inbox: Rc<Inbox>) {
        self.0.borrow_mut().insert(subscription, inbox);
    }

    pub fn remove(&self, subscription: &Subscription) {
        self.0.borrow_mut().remove(subscription);
    }

    /// Handles [`calls::Notify`].
    pub fn deliver(&self, notifications: Vec<Notification>) {
        let listeners = self.0.borrow();
        for notification in notifications.into_iter().map(Rc::new) {
            let bound = |process: i32| (notification.database, notification.channel.clone(), process);
            listeners.range(bound(i32::MIN)..=bound(i32::MAX)).for_each(|(_, inbox)| inbox.push(&notification));
        }
    }
}

impl Kv {
    /// The listening sessions of this core.
    pub fn listeners(&self) -> &Listeners {
        &self.0.listeners
    }

    /// Sends the notifications of a transaction that has committed. Returns how many cores did not confirm them.
    pub async fn notify(&self, notifications: Vec<Notification>) -> usize {
        let send = |seat: Seat| {
            Box::pin(self.router().call_seat(seat, calls::Notify { notifications: notifications.clone() }))
        };
        let replies = join_all(reachable_seats(self.router()).into_iter().map(send).collect()).await;
        replies.into_iter().filter(Result::is_err).count()
    }
}
