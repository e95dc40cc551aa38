//! Key-value transactions from any thread.

pub use crate::coordinator::{LockStrategy, TransactionOptions};

use super::Table;
use crate::{
    base::locking::KeyLock,
    coordinator::{DEFAULT_NAMESPACE, Listing, RecordKey, TransactionHandle},
    error::Result,
};
use futures_lite::future::block_on;

/// A transaction over the keys of [`Node::get`](super::Node::get) and [`Node::put`](super::Node::put), on any nodes of a cluster.
///
/// It reads a snapshot and its own writes, which nobody else sees before the commit. The commit fails with 40001 if a key that was
/// read or written has changed, even one that had no value. Run the transaction again if
/// [`Error::is_retryable`](crate::Error::is_retryable) says so. It is aborted when it is dropped, and after 30 seconds without a
/// call. Its calls wait for their results, so they are not for a core's own thread.
///
/// ```
/// use distdb::{Config, Node};
///
/// # let folder = std::env::temp_dir().join(format!("distdb-transaction-{}", std::process::id()));
/// let node = Node::start(Config::embedded(&folder))?;
/// node.put("seat 12", "free")?;
///
/// let book = || -> distdb::Result<bool> {
///     let mut transaction = node.begin_transaction()?;
///     if transaction.get("seat 12")?.as_deref() != Some(b"free") {
///         return Ok(false);
///     }
///     transaction.put("seat 12", "Ann")?;
///     transaction.put("ticket of Ann", "seat 12")?;
///     transaction.commit().map(|()| true)
/// };
/// let is_booked = loop {
///     match book() {
///         Err(error) if error.is_retryable() => continue,
///         outcome => break outcome?,
///     }
/// };
/// assert!(is_booked);
/// node.stop()?;
/// # std::fs::remove_dir_all(&folder).ok();
/// # Ok::<(), distdb::Error>(())
/// ```
pub struct Transaction(pub(super) TransactionHandle);

impl Transaction {
    /// The value of a key.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        self.read(key.as_ref(), KeyLock::None)
    }

    /// Locks a key until the transaction ends, and returns its newest value. Waits for another transaction's lock, and fails with
    /// 55P03 after the lock timeout, with 40P01 in a deadlock, and with 40001 if something that was read before has changed.
    pub fn get_for_update(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        self.read(key.as_ref(), KeyLock::Exclusive)
    }

    /// The same with a lock that other readers may hold too.
    pub fn get_for_share(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        self.read(key.as_ref(), KeyLock::Shared)
    }

    /// The rows of `table` or `schema.table`. Its calls are steps of this transaction, and a write locks its row at once.
    pub fn table(&self, name: &str) -> Table {
        Table::in_transaction(self.0.clone(), name)
    }

    /// Writes a value, whatever was there.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<()> {
        block_on(self.0.write(DEFAULT_NAMESPACE, plain(key.as_ref()), Some(value.as_ref().to_vec())))
    }

    /// Removes a key; it is no error if there is none.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> Result<()> {
        block_on(self.0.write(DEFAULT_NAMESPACE, plain(key.as_ref()), None))
    }

    /// The first keys from `from` on in the order of their bytes, `limit` at most, with their values. These keys count as read. A key
    /// that another transaction adds between them does not fail the commit.
    pub fn scan(&mut self, from: impl AsRef<[u8]>, limit: usize) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (mut found, mut cursor) = (Vec::new(), None::<Vec<u8>>);
        while found.len() < limit {
            let listing = Listing::unclustered(from.as_ref(), limit - found.len())?;
            let listing = if let Some(cursor) = &cursor { listing.after(cursor)? } else { listing };
            let page = block_on(self.0.list(DEFAULT_NAMESPACE, listing))?;
            found.extend(page.records.iter().map(|record| (record.key().partition.to_vec(), record.value().to_vec())));
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        Ok(found)
    }

    /// Makes all writes durable, or none. After 40003 it is not known which.
    pub fn commit(self) -> Result<()> {
        block_on(self.0.commit()).map(drop)
    }

    /// Discards the writes, and returns when the locks are released.
    pub fn abort(self) {
        self.0.abort().into_iter().for_each(block_on);
    }

    fn read(&self, key: &[u8], lock: KeyLock) -> Result<Option<Vec<u8>>> {
        let record = block_on(self.0.get_locked(DEFAULT_NAMESPACE, plain(key), lock))?;
        Ok(record.map(|record| record.value().to_vec()))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        // It fails if the transaction has ended already.
        drop(self.0.abort());
    }
}

fn plain(key: &[u8]) -> RecordKey<'_> {
    RecordKey { partition: key, clustering: &[] }
}
