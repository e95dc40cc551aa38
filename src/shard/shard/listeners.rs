//! The sessions of one core that LISTEN, and the notifications that wait for them.
//!
//! Their queues share one bound. A listener that is behind but reads slows the sender down. Beyond the bound, the listener with the
//! longest queue loses it and is disconnected. So are all listeners if a notification may have been lost (`kv/notifications.rs`).

use crate::{
    base::{ids::DatabaseId, sqlstate::SqlState},
    env::{Env, signal::Signal},
    error::{Error, Result},
    rpc::calls::Notification,
    sql::execute::memory::{Budget, Held},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::{Rc, Weak},
    time::Duration,
};

/// The part of a core's allowance for results that its listeners' queues may take.
const QUEUES_PART: usize = 2;
/// The part of that allowance in one queue from which the sender waits for its listener.
const BACKLOG_PART: usize = 8;
/// How long one delivery waits for listeners.
const BACKLOG_WAIT_MAX: Duration = Duration::from_millis(500);
/// What a notification takes in each queue, which grows by doubling.
const ENTRY_BYTES: usize = 16;

/// A notification that the queues of a core share, with its charges to them and to the core's results.
struct SharedNotification {
    notification: Notification,
    _memory: [Held; 2],
}

/// Why a session has not got all its notifications.
#[derive(Clone, Copy)]
enum Loss {
    Overflow,
    Failure,
}

/// The notifications that wait for one session.
pub struct Inbox {
    queue: RefCell<VecDeque<Rc<SharedNotification>>>,
    /// The memory of `queue` itself.
    entries: RefCell<Held>,
    bytes: Cell<usize>,
    loss: Cell<Option<Loss>>,
    /// The session has taken nothing since a sender last began to wait for it, so no sender waits again.
    is_stalled: Cell<bool>,
    arrived: Signal,
    taken: Signal,
}

impl Inbox {
    fn push(&self, shared: &Rc<SharedNotification>) {
        if self.loss.get().is_none() {
            self.bytes.update(|bytes| bytes + shared.notification.bytes());
            self.queue.borrow_mut().push_back(shared.clone());
            self.entries.borrow_mut().change(self.waiting() * ENTRY_BYTES);
            self.arrived.set();
        }
    }

    /// How many notifications it has.
    pub fn waiting(&self) -> usize {
        self.queue.borrow().len()
    }

    /// Removes the oldest notification, if there is one, and passes it to `send`.
    pub fn pop(&self, send: impl FnOnce(&Notification)) {
        let Some(shared) = self.queue.borrow_mut().pop_front() else { return };
        self.bytes.update(|bytes| bytes - shared.notification.bytes());
        self.entries.borrow_mut().change(self.waiting() * ENTRY_BYTES);
        if self.waiting() == 0 {
            self.queue.take();
        }
        self.is_stalled.set(false);
        self.taken.set();
        send(&shared.notification);
    }

    fn close(&self, loss: Loss) {
        self.loss.set(Some(loss));
        self.queue.take();
        self.bytes.set(0);
        self.entries.borrow_mut().change(0);
        self.arrived.set();
        self.taken.set();
    }

    /// Fails if the session may have missed notifications. It must end then, which is how a client of PostgreSQL learns of that.
    pub fn check(&self) -> Result<()> {
        let (state, cause, hint) = match self.loss.get() {
            None => return Ok(()),
            Some(Loss::Overflow) => (
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "it has not taken its notifications",
                "Read from a listening connection, and keep its transactions short.",
            ),
            Some(Loss::Failure) => (
                SqlState::ADMIN_SHUTDOWN,
                "it may have missed notifications when a node failed",
                "Connect and LISTEN again, and then read what the notifications stand for.",
            ),
        };
        Err(Error::new(state, format!("terminating connection because {cause}")).with_hint(hint))
    }

    /// Resolves when it has a notification, or has lost some.
    pub async fn wait(&self) {
        while self.waiting() == 0 && self.loss.get().is_none() {
            self.arrived.wait().await;
        }
    }
}

/// A database, a channel and a process id.
type Subscription = (DatabaseId, String, i32);

/// The listening sessions of one core.
pub struct Listeners {
    subscriptions: RefCell<BTreeMap<Subscription, Rc<Inbox>>>,
    /// Also those of sessions that listen no more, which may still have a queue.
    inboxes: RefCell<Vec<Weak<Inbox>>>,
    /// Counts the memory of all queues.
    queued: Budget,
}

impl Default for Listeners {
    fn default() -> Listeners {
        Listeners { subscriptions: RefCell::default(), inboxes: RefCell::default(), queued: Budget::unlimited() }
    }
}

impl Listeners {
    /// The inbox of a session that begins to listen.
    pub fn open_inbox(&self) -> Rc<Inbox> {
        let inbox = Rc::new(Inbox {
            queue: RefCell::default(),
            entries: RefCell::new(self.queued.hold(0)),
            bytes: Cell::new(0),
            loss: Cell::new(None),
            is_stalled: Cell::new(false),
            arrived: Signal::new(),
            taken: Signal::new(),
        });
        let mut inboxes = self.inboxes.borrow_mut();
        inboxes.retain(|inbox| inbox.strong_count() > 0);
        inboxes.push(Rc::downgrade(&inbox));
        inbox
    }

    pub fn add(&self, subscription: Subscription, inbox: Rc<Inbox>) {
        self.subscriptions.borrow_mut().insert(subscription, inbox);
    }

    pub fn remove(&self, subscription: &Subscription) {
        self.subscriptions.borrow_mut().remove(subscription);
    }

    pub fn is_empty(&self) -> bool {
        self.subscriptions.borrow().is_empty()
    }

    /// Ends all sessions that listen, because a notification may have been lost.
    pub fn disconnect_all(&self) {
        self.subscriptions.borrow().values().for_each(|inbox| inbox.close(Loss::Failure));
    }

    /// Handles [`Notify`](crate::rpc::calls::Notify).
    pub async fn deliver(&self, notifications: Vec<Notification>, budget: &Budget, env: &Env) {
        if notifications.is_empty() {
            self.disconnect_all();
        }
        let backlog_max = budget.limit() / BACKLOG_PART;
        let mut behind: Vec<Rc<Inbox>> = Vec::new();
        for notification in notifications {
            let bytes = size_of::<SharedNotification>() + notification.bytes();
            let bound = |process: i32| (notification.database, notification.channel.clone(), process);
            let range = bound(i32::MIN)..=bound(i32::MAX);
            let memory = [self.queued.hold(bytes), budget.hold_result(bytes)];
            let shared = Rc::new(SharedNotification { notification, _memory: memory });
            for (_, inbox) in self.subscriptions.borrow().range(range) {
                inbox.push(&shared);
                if inbox.bytes.get() > backlog_max && !inbox.is_stalled.replace(true) {
                    behind.push(inbox.clone());
                }
            }
            drop(shared);
            self.shed(budget.limit() / QUEUES_PART);
        }
        let caught_up = async {
            for inbox in &behind {
                while inbox.bytes.get() > backlog_max {
                    inbox.taken.wait().await;
                }
            }
        };
        if !behind.is_empty() {
            env.timeout(BACKLOG_WAIT_MAX, caught_up).await;
        }
    }

    /// Drops the longest queues until all together are within their bound.
    fn shed(&self, bytes_max: usize) {
        while self.queued.used() > bytes_max {
            let longest = self.inboxes.borrow().iter().filter_map(Weak::upgrade).max_by_key(|inbox| inbox.bytes.get());
            let Some(longest) = longest.filter(|inbox| inbox.waiting() > 0) else { return };
            longest.close(Loss::Overflow);
        }
    }
}
