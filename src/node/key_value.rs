//! The key-value calls from any thread. Each goes to the core that leads its key, or from any core to the node that does.
//!
//! Who wants to save that way runs a closure there ([`Node::run_on`]) with the calls of [`Shard`](crate::shard::Shard) whose
//! names begin with `local`. Writes are durable when a call returns. None of this may be called from a core itself.

use super::{Node, Transaction, TransactionOptions, call};
use crate::{base::ids::ShardId, coordinator::Change, error::Result};

impl Node {
    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        let key = key.as_ref().to_vec();
        self.run_on(self.core_for(&key), |coordinator| async move {
            coordinator.count_kv_request(coordinator.read_key(&key)).await
        })?
    }

    /// Writes a value, whatever was there.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        self.batch([(key, Some(value))])
    }

    /// Removes a key; it is no error if there is none.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<()> {
        self.batch([(key, None::<&[u8]>)])
    }

    /// Writes values and removes keys (`None`), all or nothing, wherever the keys lie; of two changes of one key the last
    /// counts. If `kv.records` was created anew as a multi-leader table, only each change by itself is atomic.
    pub fn batch<K, V>(&self, changes: impl IntoIterator<Item = (K, Option<V>)>) -> Result<()>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let changes = changes.into_iter();
        let changes = changes.map(|(key, value)| (key.as_ref().to_vec(), value.map(|value| value.as_ref().to_vec())));
        let changes: Vec<Change> = changes.collect();
        let Some((first, _)) = changes.first() else { return Ok(()) };
        self.run_on(self.core_for(first), |coordinator| async move {
            coordinator.count_kv_request(coordinator.write_keys(changes)).await
        })?
    }

    /// The first keys from `from` on in the order of their bytes, `limit` at most, with their values, all as of one moment.
    pub fn scan(&self, from: impl AsRef<[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = from.as_ref().to_vec();
        let first = self.run_on(self.any_core(), move |coordinator| async move {
            coordinator.count_kv_request(coordinator.first_keys(from, limit)).await
        })??;
        Ok(first.into_iter().collect())
    }

    /// Begins an optimistic [`Transaction`] over keys, whose snapshot is taken now.
    pub fn begin_transaction(&self) -> Result<Transaction> {
        self.begin_transaction_with(TransactionOptions::default())
    }

    /// The same with another lock strategy or lock timeout.
    pub fn begin_transaction_with(&self, options: TransactionOptions) -> Result<Transaction> {
        let core = ShardId(call::next_core(self.config.cores) as u16);
        self.run_on(core, move |coordinator| async move { coordinator.records().begin(options).await })?
            .map(Transaction)
    }

    fn core_for(&self, key: &[u8]) -> ShardId {
        self.routes.core_of(key).unwrap_or_else(|| self.any_core())
    }

    fn any_core(&self) -> ShardId {
        ShardId(call::next_core(self.commands.len()) as u16)
    }
}
