//! LISTEN and NOTIFY in a session. Both take effect when their transaction commits; `kv/notifications.rs` carries the notifications.

use crate::{
    base::{boxed::boxed, ids::DatabaseId, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    fragment::scratch::{RowStore, SpillLimits},
    rpc::calls::Notification,
    shard::{Inbox, Shard},
    sql::execute::memory::Held,
};
use std::{collections::BTreeSet, rc::Rc};
use xxhash_rust::xxh3::xxh3_128;

/// The notifications of a transaction travel in messages of about this size.
const MESSAGE_BYTES: usize = 512 << 10;
/// What stays in memory of a notification that has spilled.
const HASH_BYTES: usize = 48;
/// What it takes to listen on a channel, or to have asked for that.
const CHANNEL_BYTES: usize = 256;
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

/// The actions of the open transaction. Most transactions have none.
#[derive(Default)]
pub struct PendingActions(Option<Box<ActionLog>>);

struct ActionLog {
    /// LISTEN and UNLISTEN, each with its position among all actions.
    subscriptions: Vec<(usize, Action)>,
    /// Each is a text: the channel, a NUL and the payload.
    notifications: RowStore,
    /// Their hashes, in order and as a set: a transaction sends each notification once.
    hashes: Vec<u128>,
    distinct: BTreeSet<u128>,
    held: Held,
}

impl PendingActions {
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |log| log.subscriptions.len() + log.hashes.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds an action; 54000 for too many channels, and 53200 if the core has no memory for it.
    pub async fn push(&mut self, action: Action, listening: &Listening, limits: SpillLimits) -> Result<()> {
        if matches!(action, Action::Listen(_)) && listening.channels.len() >= CHANNELS_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many channels")
                .with_hint("UNLISTEN those that are not needed any more."));
        }
        if matches!(action, Action::Listen(_)) && !listening.channels.is_empty() {
            listening.shard.scratch().budget().check()?;
        }
        let position = self.len();
        let log = self.0.get_or_insert_with(|| {
            Box::new(ActionLog {
                subscriptions: Vec::new(),
                notifications: RowStore::new(listening.shard.scratch(), limits),
                hashes: Vec::new(),
                distinct: BTreeSet::new(),
                held: listening.shard.scratch().budget().hold(0),
            })
        });
        let Action::Notify(Notification { channel, payload, .. }) = &action else {
            log.subscriptions.push((position, action));
            return log.held.grow(CHANNEL_BYTES);
        };
        let text = format!("{channel}\0{payload}");
        let hash = xxh3_128(text.as_bytes());
        if !log.distinct.insert(hash) {
            return Ok(());
        }
        log.hashes.push(hash);
        log.notifications.push_value(Value::text(text)).await?;
        log.held.grow(HASH_BYTES)
    }

    /// Keeps the first actions only.
    pub fn truncate(&mut self, kept: usize) {
        let Some(log) = self.0.as_deref_mut() else { return };
        let subscriptions = log.subscriptions.partition_point(|(position, _)| *position < kept);
        let notifications = (kept - subscriptions).min(log.hashes.len());
        log.subscriptions.truncate(subscriptions);
        for hash in log.hashes.drain(notifications..) {
            log.distinct.remove(&hash);
        }
        log.notifications.truncate(notifications as u64);
        log.held.change(subscriptions * CHANNEL_BYTES + notifications * HASH_BYTES);
    }
}

/// The notifications of a transaction that may commit. They count as lost if this is dropped before it is kept.
pub struct Promise {
    shard: Shard,
    is_kept: bool,
}

impl Promise {
    /// They were sent, or the transaction has certainly not committed.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        if !self.is_kept {
            self.shard.kv().lose_notifications();
        }
        self.shard.kv().end_notifying();
    }
}

/// The channels that a session listens on, until it is dropped.
pub struct Listening {
    shard: Shard,
    database: DatabaseId,
    process_id: i32,
    channels: BTreeSet<String>,
    /// The memory of `channels`.
    held: Held,
    /// From its first LISTEN on.
    inbox: Option<Rc<Inbox>>,
}

impl Listening {
    pub fn new(shard: &Shard, database: DatabaseId, process_id: i32) -> Listening {
        let (shard, held) = (shard.clone(), shard.scratch().budget().hold(0));
        Listening { shard, held, database, process_id, channels: BTreeSet::new(), inbox: None }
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
        let mut log = pending.0?;
        for (_, action) in std::mem::take(&mut log.subscriptions) {
            if let Action::Listen(channel) = action {
                let inbox = self.inbox.get_or_insert_with(|| self.shard.listeners().open_inbox()).clone();
                self.shard.listeners().add((self.database, channel.clone(), self.process_id), inbox);
                self.channels.insert(channel);
            } else if let Action::Unlisten(only) = action {
                self.unlisten(only.as_deref());
            }
        }
        self.held.change(self.channels.len() * CHANNEL_BYTES);
        let problem = match boxed(self.send(&mut log.notifications)).await {
            Ok(true) => return None,
            Ok(false) => "a node has not confirmed its notifications".to_owned(),
            Err(error) => {
                self.shard.kv().lose_notifications();
                format!("not all of its notifications were sent: {}", error.message())
            }
        };
        Some(Error::new(SqlState::WARNING, format!("the transaction has committed, but {problem}")))
    }

    /// Precedes the commit of a transaction. `None` if it has no notifications.
    pub fn promise(&self, pending: &PendingActions) -> Option<Promise> {
        pending.0.as_ref().filter(|log| !log.hashes.is_empty())?;
        self.shard.kv().begin_notifying();
        Some(Promise { shard: self.shard.clone(), is_kept: false })
    }

    /// Returns whether every core has confirmed all of them.
    async fn send(&self, texts: &mut RowStore) -> Result<bool> {
        let (database, sender, mut unconfirmed) = (self.database, self.process_id, Vec::new());
        loop {
            let (mut message, mut bytes) = (Vec::new(), 0);
            while bytes < MESSAGE_BYTES
                && let Some(batch) = texts.pop().await?
            {
                bytes += batch.bytes();
                for text in batch.columns.iter().flat_map(|column| column.values()) {
                    let parts = text.as_text().and_then(|text| text.split_once('\0'));
                    let (channel, payload) = parts.ok_or_else(|| Error::internal("a notification has no channel"))?;
                    message.push(Notification { database, channel: channel.into(), payload: payload.into(), sender });
                }
            }
            if message.is_empty() {
                return Ok(unconfirmed.is_empty());
            }
            self.shard.kv().notify(&message, &mut unconfirmed).await;
        }
    }

    fn unlisten(&mut self, only: Option<&str>) {
        for channel in self.channels.extract_if(.., |channel| only.is_none_or(|only| only == channel)) {
            self.shard.listeners().remove(&(self.database, channel, self.process_id));
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        self.unlisten(None);
    }
}
