//! The key-value calls from any thread. Each goes to the core that leads its key, or from any core to the node that does.
//!
//! Who wants to save that way runs a closure there ([`Node::run_on`]) with the calls of [`Shard`](crate::shard::Shard) whose
//! names begin with `local`. Writes are durable when a call returns. None of this may be called from a core itself.

use super::{
    Call, Node, Table, Transaction, TransactionOptions,
    call::{self, Caller, Command},
};
use crate::{
    base::ids::ShardId,
    coordinator::{Change, Coordinator},
    error::Result,
    kv::records,
};
use std::collections::BTreeMap;

impl Node {
    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        let key = key.as_ref().to_vec();
        self.send(self.core_for(&key), |caller| Command::Get(key, caller))
    }

    /// The values of several keys, in their order, with one message to each core. Each is as current as with [`Node::get`], but
    /// they share no snapshot: a [`Transaction`] does that.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Result<Vec<Option<Vec<u8>>>> {
        self.get_many_async(keys).wait()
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
        let changes = owned(changes);
        let Some((first, _)) = changes.first() else { return Ok(()) };
        self.send(self.core_for(first), |caller| writing(changes, caller))
    }

    /// The first keys from `from` on in the order of their bytes, `limit` at most, with their values, all as of one moment.
    pub fn scan(&self, from: impl AsRef<[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = from.as_ref().to_vec();
        let found = self.run_on(self.core_for(&from), move |coordinator| async move {
            coordinator.count_kv_request(coordinator.scan_packed(from, limit)).await
        })??;
        Ok(found.into_pairs())
    }

    /// Partitions the keys by range instead of by hash, so that [`Node::scan`] reads only where its keys are. Does nothing if they
    /// are already; otherwise fails with 55000 if `kv.records` has rows, or anything was added to it.
    pub fn order_keys(&self) -> Result<()> {
        self.run_on(self.any_core(), |coordinator| async move { coordinator.order_keys().await })?
    }

    /// The rows of `table` or `schema.table`, spelled as in the catalog. Each call is a transaction of its own.
    pub fn table(&self, name: &str) -> Table {
        Table::on_cores(self.commands.iter().cloned().collect(), name)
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

    /// Starts [`Node::get`].
    pub fn get_async(&self, key: impl AsRef<[u8]>) -> Call<Option<Vec<u8>>> {
        let key = key.as_ref().to_vec();
        self.start_on(self.core_for(&key), |caller| Command::Get(key, caller))
    }

    /// Starts [`Node::get_many`].
    pub fn get_many_async<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Call<Vec<Option<Vec<u8>>>> {
        let mut by_core: BTreeMap<ShardId, (Vec<usize>, Vec<Vec<u8>>)> = BTreeMap::new();
        // One core takes all keys of which this node has no replica.
        let (other, mut count) = (self.any_core(), 0);
        for key in keys {
            let (places, keys) = by_core.entry(self.routes.core_of(key.as_ref()).unwrap_or(other)).or_default();
            places.push(count);
            keys.push(key.as_ref().to_vec());
            count += 1;
        }
        let start = |(core, (places, keys))| (places, self.start_on(core, |caller| reading(keys, caller)));
        let calls: Vec<(Vec<usize>, _)> = by_core.into_iter().map(start).collect();
        Call::of(async move {
            let mut values = vec![None; count];
            for (places, call) in calls {
                let read = call.await?;
                places.into_iter().zip(read).for_each(|(place, value)| values[place] = value);
            }
            Ok(values)
        })
    }

    /// Starts [`Node::put`]. Writes that are in flight together share their syncs.
    pub fn put_async(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Call<()> {
        self.batch_async([(key, Some(value))])
    }

    /// Starts [`Node::delete`].
    pub fn delete_async(&self, key: impl AsRef<[u8]>) -> Call<()> {
        self.batch_async([(key, None::<&[u8]>)])
    }

    /// Starts [`Node::batch`].
    pub fn batch_async<K, V>(&self, changes: impl IntoIterator<Item = (K, Option<V>)>) -> Call<()>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let changes = owned(changes);
        let Some((first, _)) = changes.first() else { return Call::of(async { Ok(()) }) };
        self.start_on(self.core_for(first), |caller| writing(changes, caller))
    }

    fn send<T>(&self, core: ShardId, command: impl FnOnce(Caller<Result<T>>) -> Command) -> Result<T> {
        call::send_blocking(&self.commands[usize::from(core.0) % self.commands.len()], command)?
    }

    fn start_on<T: Send + 'static>(
        &self,
        core: ShardId,
        command: impl FnOnce(Caller<Result<T>>) -> Command + Send + 'static,
    ) -> Call<T> {
        // Any core can run any call, also while a topology still names one that the node no longer has.
        let core = usize::from(core.0) % self.commands.len();
        Call::start(&self.commands[core], &self.in_flight[core], command)
    }

    fn core_for(&self, key: &[u8]) -> ShardId {
        self.routes.core_of(key).unwrap_or_else(|| self.any_core())
    }

    fn any_core(&self) -> ShardId {
        ShardId(call::next_core(self.commands.len()) as u16)
    }
}

fn owned<K: AsRef<[u8]>, V: AsRef<[u8]>>(changes: impl IntoIterator<Item = (K, Option<V>)>) -> Vec<Change> {
    let owned = |(key, value): (K, Option<V>)| (key.as_ref().to_vec(), value.map(|value| value.as_ref().to_vec()));
    changes.into_iter().map(owned).collect()
}

fn reading(keys: Vec<Vec<u8>>, caller: Caller<Result<Vec<Option<Vec<u8>>>>>) -> Command {
    let read = |coordinator: Coordinator| async move {
        coordinator.count_kv_request(records::get_many(coordinator.shard().kv(), &keys)).await
    };
    call::running(read, caller)
}

fn writing(changes: Vec<Change>, caller: Caller<Result<()>>) -> Command {
    let changes = match <[Change; 1]>::try_from(changes) {
        Ok([change]) => return Command::Write(change, caller),
        Err(changes) => changes,
    };
    let write =
        |coordinator: Coordinator| async move { coordinator.count_kv_request(coordinator.write_keys(changes)).await };
    call::running(write, caller)
}
