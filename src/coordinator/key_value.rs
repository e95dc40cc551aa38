//! The key-value namespace over all cores of a node: changes that are one transaction, and the rows of all in one order.
//!
//! Reads and writes of keys that one core owns take none of this: they are [`Shard`]'s, in `shard/local.rs`.

use super::{Coordinator, state::shared::Core};
use crate::{
    base::{ids::TabletId, write::Write},
    error::Result,
    kv::Transaction,
    rpc::calls,
};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// How often changes are tried while others change the same keys, and how long they are left alone in between.
const TRIES_MAX: u32 = 100;
const PAUSE: Duration = Duration::from_millis(1);

/// A key with its new value; `None` removes it.
pub type Change = (Vec<u8>, Option<Vec<u8>>);

type Writes = BTreeMap<TabletId, Vec<Write>>;

impl Coordinator {
    /// Makes changes all or nothing, whichever cores own the keys; of two changes of one key the last counts. Returns when they
    /// are durable.
    pub async fn write_keys(&self, changes: Vec<Change>) -> Result<()> {
        let shard = self.shard();
        shard.check_alone()?;
        if changes.iter().all(|(key, _)| shard.owns(key)) {
            let changes = changes.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
            return shard.local_batch(changes).await;
        }
        // In the order of their keys, so that nobody waits in a circle.
        let mut newest = BTreeMap::new();
        for (key, value) in &changes {
            let (owner, write) = shard.key_value_write(key, value.as_deref())?;
            newest.insert(write.key, (owner, write.kind));
        }
        let mut writes = Writes::new();
        for (key, (owner, kind)) in newest {
            writes.entry(owner).or_default().push(Write { key, kind });
        }
        for _ in 1..TRIES_MAX {
            match try_write(&self.0, writes.clone()).await {
                Err(error) if error.is_retryable() => shard.env().sleep(PAUSE).await,
                outcome => return outcome,
            }
        }
        try_write(&self.0, writes).await
    }

    /// The first keys of all cores from `from` on, `limit` at most, with their values, all as of one moment.
    pub async fn first_keys(&self, from: Vec<u8>, limit: usize) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let shard = self.shard();
        shard.check_alone()?;
        let snapshot = shard.begin_snapshot();
        let at = snapshot.timestamp();
        let mut first = BTreeMap::new();
        for core in shard.router().cores() {
            first.extend(shard.router().call_core(core, calls::FirstKeys { from: from.clone(), limit, at }).await?);
            while first.len() > limit {
                first.pop_last();
            }
        }
        Ok(first)
    }
}

async fn try_write(core: &Rc<Core>, writes: Writes) -> Result<()> {
    let mut transaction = Transaction::begin(core.shard.kv());
    // One tablet after the other, so that two batches do not deadlock.
    for writes in writes.into_values() {
        if let Err(error) = transaction.write(Vec::new(), writes, None).await {
            transaction.rollback().await;
            return Err(error);
        }
    }
    transaction.commit().await
}
