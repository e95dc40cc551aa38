//! Writes of keys that belong to no table, such as the chunks of a change journal. The caller names the tablet.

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

/// Sends each write to its tablet, all at once and as one statement. A write may arrive twice.
pub async fn write_unrouted(transaction: &mut Transaction, writes: Vec<(TabletId, Write)>) -> Result<()> {
    transaction.begin_statement();
    transaction.participants.extend(writes.iter().map(|(tablet, _)| *tablet));
    all(writes.iter().map(|(tablet, write)| send(transaction, *tablet, write)).collect()).await.map(drop)
}

async fn send(transaction: &Transaction, tablet: TabletId, write: &Write) -> Result<()> {
    let (env, mut tries) = (transaction.kv.router().env(), 1);
    loop {
        match buffer(transaction, tablet, Timestamp::MAX, vec![write.clone()], LOCK_WAIT_MAX).await {
            Err(error) if tries < TRIES_MAX && is_interrupted(&error) => env.sleep(PAUSE).await,
            sent => return sent,
        }
        tries += 1;
    }
}

/// One call with writes of the running statement. The tablet must be a participant already.
pub(super) async fn buffer(
    transaction: &Transaction,
    tablet: TabletId,
    snapshot: Timestamp,
    writes: Vec<Write>,
    lock_timeout: Duration,
) -> Result<()> {
    let call = calls::BufferWrites {
        transaction: transaction.id,
        snapshot,
        statement: transaction.statement,
        writes,
        tables: Default::default(),
        lock_timeout: Some(lock_timeout),
        expected: Expected::Nothing,
    };
    transaction.kv.router().call(tablet, call).await
}
