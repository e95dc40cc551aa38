//! The calls of one user, waiting for their results.

use super::{AsyncKvClient, AsyncTransaction, Consistency, CrdtOp, Key, Receipt, Record, Rows, Table};
use crate::{base::locking::TransactionOptions, error::Result};
use futures_lite::future::block_on;
use std::ops::Deref;

/// One user's calls on one namespace. Each blocks its thread; any number of threads may share a handle. Cheap to clone.
#[derive(Clone)]
pub struct KvClient(pub(super) AsyncKvClient);

impl KvClient {
    /// The same calls as futures.
    pub fn as_async(&self) -> &AsyncKvClient {
        &self.0
    }

    /// See [`AsyncKvClient::user`].
    pub fn user(&self, user: &str) -> KvClient {
        KvClient(self.0.user(user))
    }

    /// See [`AsyncKvClient::namespace`].
    pub fn namespace(&self, name: &str) -> KvClient {
        KvClient(self.0.namespace(name))
    }

    /// See [`AsyncKvClient::table`].
    pub fn table(&self, name: &str) -> Table {
        Table(self.0.table(name))
    }

    /// See [`AsyncKvClient::with_consistency`].
    pub fn with_consistency(&self, level: Consistency) -> KvClient {
        KvClient(self.0.with_consistency(level))
    }

    /// See [`AsyncKvClient::with_quorums`].
    pub fn with_quorums(&self, write: u8, read: u8) -> KvClient {
        KvClient(self.0.with_quorums(write, read))
    }

    /// See [`AsyncKvClient::with_sloppy`].
    pub fn with_sloppy(&self, sloppy: bool) -> KvClient {
        KvClient(self.0.with_sloppy(sloppy))
    }

    /// See [`AsyncKvClient::with_load_balance_reads`].
    pub fn with_load_balance_reads(&self, load_balance_reads: bool) -> KvClient {
        KvClient(self.0.with_load_balance_reads(load_balance_reads))
    }

    /// See [`AsyncKvClient::through_node`].
    pub fn through_node(&self, name: &str, forwarding: bool) -> KvClient {
        KvClient(self.0.through_node(name, forwarding))
    }

    /// See [`AsyncKvClient::get`].
    pub fn get(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        block_on(self.0.get(key))
    }

    /// See [`AsyncKvClient::get_record`].
    pub fn get_record(&self, key: impl Into<Key>) -> Result<Option<Record>> {
        block_on(self.0.get_record(key))
    }

    /// See [`AsyncKvClient::put`].
    pub fn put(&self, key: impl Into<Key>, value: impl AsRef<[u8]>) -> Result<Receipt> {
        block_on(self.0.put(key, value))
    }

    /// See [`AsyncKvClient::put_with_context`].
    pub fn put_with_context(&self, key: impl Into<Key>, value: impl AsRef<[u8]>, context: &str) -> Result<Receipt> {
        block_on(self.0.put_with_context(key, value, context))
    }

    /// See [`AsyncKvClient::delete`].
    pub fn delete(&self, key: impl Into<Key>) -> Result<Receipt> {
        block_on(self.0.delete(key))
    }

    /// See [`AsyncKvClient::get_many`].
    pub fn get_many<K: Into<Key>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Option<Vec<u8>>>> {
        block_on(self.0.get_many(keys))
    }

    /// See [`AsyncKvClient::put_many`].
    pub fn put_many<K: Into<Key>, V: AsRef<[u8]>>(
        &self,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Vec<Result<Receipt>> {
        block_on(self.0.put_many(records))
    }

    /// See [`AsyncKvClient::delete_many`].
    pub fn delete_many<K: Into<Key>>(&self, keys: impl IntoIterator<Item = K>) -> Vec<Result<Receipt>> {
        block_on(self.0.delete_many(keys))
    }

    /// See [`AsyncKvClient::apply_crdt`].
    pub fn apply_crdt(&self, key: impl Into<Key>, op: impl Into<CrdtOp>) -> Result<Receipt> {
        block_on(self.0.apply_crdt(key, op))
    }

    /// See [`AsyncKvClient::get_range`].
    pub fn get_range(
        &self,
        partition_key: impl AsRef<[u8]>,
        from: impl AsRef<[u8]>,
        to: impl AsRef<[u8]>,
    ) -> Result<Vec<Record>> {
        block_on(self.0.get_range(partition_key, from, to))
    }

    /// See [`AsyncKvClient::secondary_query`].
    pub fn secondary_query(&self, field: &str, value: &str) -> Result<Vec<Key>> {
        block_on(self.0.secondary_query(field, value))
    }

    /// See [`AsyncKvClient::execute`].
    pub fn execute(&self, sql: &str, params: &[Option<&str>]) -> Result<Rows> {
        block_on(self.0.execute(sql, params))
    }

    /// See [`AsyncKvClient::execute_ddl`].
    pub fn execute_ddl(&self, sql: &str) -> Result<()> {
        block_on(self.0.execute_ddl(sql))
    }

    /// See [`AsyncKvClient::ping`].
    pub fn ping(&self) -> Result<Vec<String>> {
        block_on(self.0.ping())
    }

    /// See [`AsyncKvClient::begin_transaction`].
    pub fn begin_transaction(&self) -> Result<Transaction> {
        self.begin_transaction_with(TransactionOptions::default())
    }

    /// See [`AsyncKvClient::begin_transaction_with`].
    pub fn begin_transaction_with(&self, options: TransactionOptions) -> Result<Transaction> {
        let inner = block_on(self.0.begin_transaction_with(options))?;
        Ok(Transaction { client: KvClient(inner.clone()), inner })
    }

    /// See [`AsyncKvClient::session_token`].
    pub fn session_token(&self) -> String {
        self.0.session_token()
    }

    /// See [`AsyncKvClient::resume_session`].
    pub fn resume_session(&self, token: &str) -> Result<()> {
        self.0.resume_session(token)
    }
}

/// An [`AsyncTransaction`] whose calls block. The calls of [`KvClient`] on it are its steps.
pub struct Transaction {
    client: KvClient,
    inner: AsyncTransaction,
}

impl Transaction {
    /// See [`AsyncTransaction::get_for_update`].
    pub fn get_for_update(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        block_on(self.inner.get_for_update(key))
    }

    /// See [`AsyncTransaction::get_for_update_in`].
    pub fn get_for_update_in(&self, namespace: &str, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        block_on(self.inner.get_for_update_in(namespace, key))
    }

    /// See [`AsyncTransaction::get_for_share`].
    pub fn get_for_share(&self, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        block_on(self.inner.get_for_share(key))
    }

    /// See [`AsyncTransaction::get_for_share_in`].
    pub fn get_for_share_in(&self, namespace: &str, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        block_on(self.inner.get_for_share_in(namespace, key))
    }

    /// See [`AsyncTransaction::commit`].
    pub fn commit(self) -> Result<()> {
        block_on(self.inner.commit())
    }

    /// See [`AsyncTransaction::abort`].
    pub fn abort(self) -> Result<()> {
        block_on(self.inner.abort())
    }
}

impl Deref for Transaction {
    type Target = KvClient;

    fn deref(&self) -> &KvClient {
        &self.client
    }
}
