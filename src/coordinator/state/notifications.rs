//! LISTEN and NOTIFY in a session. Both take effect when their transaction commits; `kv/notifications.rs` carries the notifications.

use crate::{
    base::{ids::DatabaseId, sqlstate::SqlState},
    error::{Error, Result},
    kv::{Inbox, Kv},
    rpc::calls::Notification,
};
use std::{collections::BTreeSet, rc::Rc};

/// The most that one transaction may send.
const PENDING_BYTES_MAX: usize = 8 << 20;
/// The most channels that one session listens on.
const CHANNELS_MAX: usize = 65_536;

/// What a transaction has asked for.
#[derive(Clone, Debug)]
pub enum Action {
    Listen(String),
    /// `None` is every channel.
    Unlisten(Option<String>),
    Notify(Notification),
}

impl Action {
    fn bytes(&self) -> usize {
        match self {
            Action::Listen(channel) | Action::Unlisten(Some(channel)) => size_of::<Action>() + channel.len(),
            Action::Unlisten(None) => size_of::<Action>(),
            Action::Notify(notification) => notification.bytes(),
        }
    }
}

/// The actions of the open transaction, in order.
#[derive(Default)]
pub struct PendingActions {
    actions: Vec<Action>,
    /// A transaction sends each notification once.
    sent: BTreeSet<Notification>,
    bytes: usize,
}

impl PendingActions {
    pub fn len(&self) -> usize {
        self.actions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Adds an action; 54000 if there are too many.
    pub fn push(&mut self, action: Action, listening: &Listening) -> Result<()> {
        let is_full = match &action {
            Action::Notify(notification) if self.sent.contains(notification) => return Ok(()),
            Action::Listen(_) => listening.channels.len() >= CHANNELS_MAX,
            Action::Notify(_) | Action::Unlisten(_) => false,
        };
        if is_full || self.bytes + action.bytes() > PENDING_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many notifications or channels")
                .with_hint("Send fewer notifications in one transaction, or UNLISTEN channels."));
        }
        if let Action::Notify(notification) = &action {
            self.sent.insert(notification.clone());
        }
        self.bytes += action.bytes();
        self.actions.push(action);
        Ok(())
    }

    /// Keeps the first actions only.
    pub fn truncate(&mut self, kept: usize) {
        for action in self.actions.drain(kept.min(self.actions.len())..) {
            self.bytes -= action.bytes();
            if let Action::Notify(notification) = action {
                self.sent.remove(&notification);
            }
        }
    }
}

/// The channels that a session listens on, until it is dropped.
pub struct Listening {
    kv: Kv,
    database: DatabaseId,
    process_id: i32,
    channels: BTreeSet<String>,
    /// From its first LISTEN on.
    inbox: Option<Rc<Inbox>>,
}

impl Listening {
    pub fn new(kv: Kv, database: DatabaseId, process_id: i32) -> Listening {
        Listening { kv, database, process_id, channels: BTreeSet::new(), inbox: None }
    }

    /// The notifications that have arrived.
    pub fn inbox(&self) -> Option<&Rc<Inbox>> {
        self.inbox.as_ref()
    }

    pub fn channels(&self) -> impl Iterator<Item = &str> {
        self.channels.iter().map(String::as_str)
    }

    /// Carries out the actions of a transaction that has committed. Gives a warning if listeners may have missed notifications.
    pub async fn commit(&mut self, pending: PendingActions) -> Option<Error> {
        let mut notifications = Vec::new();
        for action in pending.actions {
            match action {
                Action::Listen(channel) => {
                    let inbox = self.inbox.get_or_insert_default().clone();
                    self.kv.listeners().add((self.database, channel.clone(), self.process_id), inbox);
                    self.channels.insert(channel);
                }
                Action::Unlisten(only) => self.unlisten(only.as_deref()),
                Action::Notify(notification) => notifications.push(notification),
            }
        }
        let has_missed = !notifications.is_empty() && self.kv.notify(notifications).await > 0;
        let message = "the transaction has committed, but a node has not confirmed its notifications";
        has_missed.then(|| Error::new(SqlState::WARNING, message))
    }

    fn unlisten(&mut self, only: Option<&str>) {
        for channel in self.channels.extract_if(.., |channel| only.is_none_or(|only| only == channel)) {
            self.kv.listeners().remove(&(self.database, channel, self.process_id));
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.unlisten(None);
    }
}
