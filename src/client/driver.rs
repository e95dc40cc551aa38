//! The entry point: the calls that name their user, and the partition map.

use super::{AsyncKvClient, DriverOptions, Key, KvClient, Receipt};
use crate::error::Result;
use futures_lite::future::block_on;
use std::collections::BTreeMap;

/// A connection to a cluster, for any number of users and threads. Cheap to clone; it closes with its last handle.
///
/// Each user reads their own writes, and never older data than they have read. A user is any string, and has nothing to do with
/// permissions: those are of the role in [`DriverOptions::with_password`].
#[derive(Clone)]
pub struct Driver(AsyncKvClient);

impl Driver {
    /// Returns once a contact has answered. [`AsyncKvClient::connect`] does the same without blocking.
    pub fn connect(options: DriverOptions) -> Result<Driver> {
        block_on(AsyncKvClient::connect(options)).map(Driver)
    }

    /// All calls of a user.
    pub fn client(&self, user: &str) -> KvClient {
        KvClient(self.0.user(user))
    }

    /// The same as futures.
    pub fn async_client(&self, user: &str) -> AsyncKvClient {
        self.0.user(user)
    }

    /// The same driver for another namespace than `records`.
    pub fn namespace(&self, name: &str) -> Driver {
        Driver(self.0.namespace(name))
    }

    /// The same driver with another [`DriverOptions::load_balance_reads`].
    pub fn with_load_balance_reads(&self, load_balance_reads: bool) -> Driver {
        Driver(self.0.with_load_balance_reads(load_balance_reads))
    }

    /// See [`AsyncKvClient::get`].
    pub fn get(&self, user: &str, key: impl Into<Key>) -> Result<Option<Vec<u8>>> {
        self.client(user).get(key)
    }

    /// See [`AsyncKvClient::put`].
    pub fn put(&self, user: &str, key: impl Into<Key>, value: impl AsRef<[u8]>) -> Result<Receipt> {
        self.client(user).put(key, value)
    }

    /// See [`AsyncKvClient::delete`].
    pub fn delete(&self, user: &str, key: impl Into<Key>) -> Result<Receipt> {
        self.client(user).delete(key)
    }

    /// See [`AsyncKvClient::secondary_query`]. It is a call of the anonymous user, whose name is empty.
    pub fn secondary_query(&self, field: &str, value: &str) -> Result<Vec<Key>> {
        block_on(self.0.secondary_query(field, value))
    }

    /// The cached map: by partition id, the node with the first replica. The driver keeps it current by itself.
    pub fn get_partition_map(&self) -> Result<BTreeMap<usize, String>> {
        Ok(block_on(self.0.partition_map(false))?.owners())
    }

    /// Fetches the map now, and returns it. Behind a router, it has the router fetch it.
    pub fn update_partition_map(&self) -> Result<BTreeMap<usize, String>> {
        Ok(block_on(self.0.partition_map(true))?.owners())
    }

    /// The id of a key's partition in the cached map.
    pub fn get_partition_id(&self, key: impl Into<Key>) -> Result<usize> {
        Ok(block_on(self.0.partition_map(false))?.partition_of(&key.into().encode()))
    }
}
