//! Writes of keys that belong to one transaction and to no table, such as the chunks of a change journal.

use super::{Transaction, all};
use crate::{
    base::{ids::TabletId, time::Timestamp, write::Write},
    error::Result,
    rpc::calls,
    txn::{Expected, is_interrupted},
};
use std::time::Duration;

/// How often, and how soon again, a write follows its leader.
const TRIES_MAX: usize = 10;
const PAUSE: Duration = Duration::from_millis(20);
/// No other transaction has such a key, so this only bounds a wait for a lock with the same hash.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(15);

impl Transaction {
    /// Sends each write to its tablet, all at once and as one statement. A write may arrive twice.
    pub async fn write_unrouted(&mut self, writes: Vec<(TabletId, Write)>) -> Result<()> {
        self.begin_statement();
        self.participants.extend(writes.iter().map(|(tablet, _)| *tablet));
        all(writes.iter().map(|(tablet, write)| self.send_unrouted(*tablet, write)).collect()).await.map(drop)
    }

    async fn send_unrouted(&self, tablet: TabletId, write: &Write) -> Result<()> {
        let (router, mut tries) = (self.kv.router(), 1);
        loop {
            let call = calls::BufferWrites {
                transaction: self.id,
                snapshot: Timestamp::MAX,
                statement: self.statement,
                writes: vec![write.clone()],
                tables: Default::default(),
                lock_timeout: Some(LOCK_WAIT_MAX),
                expected: Expected::Nothing,
            };
            match router.call(tablet, call).await {
                Err(error) if tries < TRIES_MAX && is_interrupted(&error) => router.env().sleep(PAUSE).await,
                sent => return sent,
            }
            tries += 1;
        }
    }
}
