//! The key-value API: records in namespaces, read and written without planning.
//!
//! A namespace is an ordinary table (`namespace.rs`), which DDL statements create and change (`definition.rs`). [`Records`] has
//! the calls that are a transaction each. `transaction.rs` has the longer transactions, and `registry.rs` makes these reachable
//! from any core or thread. `plain.rs` has the library's calls on `kv.records`. `multi.rs` reads and writes multi-leader
//! namespaces, and `mixed.rs` has what a transaction may do with them. `batch.rs` runs the batches of drivers, and
//! `key_calls.rs` those of the library. `rows` has the same calls for the rows of any table.

pub mod batch;
mod definition;
mod followers;
pub mod key_calls;
mod listing;
mod mixed;
mod multi;
mod multi_batch;
pub(super) mod namespace;
mod plain;
mod registry;
mod routes;
pub mod rows;
mod transaction;

pub use crate::base::locking::{LockStrategy, TransactionOptions};
pub use definition::{NamespaceInfo, NamespaceOptions, Namespaces};
pub use listing::{Listing, Page};
pub use multi::{MergeState, MultiReceipt, RecordChange, RecordOptions, Sibling, WriteReceipt};
pub(super) use namespace::namespace_table;
pub use namespace::{DEFAULT_NAMESPACE, Record, RecordKey};
pub use plain::Change;
pub use registry::{TransactionHandle, TransactionRegistry};
pub use routes::Routes;

use self::{
    listing::Reader,
    mixed::DeferredWrite,
    multi::MultiRecords,
    namespace::{Namespace, NamespaceCache},
    transaction::RecordTransaction,
};
use super::Coordinator;
use crate::{
    base::{boxed::boxed, sqlstate::SqlState, time::Timestamp},
    env::signal::Signal,
    error::{Error, Result},
    kv::{
        Kv,
        followers::{FollowerReads, FollowerRoutes, check_epochs, has_followers},
        records::Retry,
    },
};
use std::{cell::RefCell, mem::take, rc::Rc};

/// What the key-value API keeps on one core.
#[derive(Default)]
pub(super) struct KeyValueState {
    namespaces: NamespaceCache,
    pub registry: RefCell<TransactionRegistry>,
    /// Aborts the transactions that run on this core.
    pub stop: Signal,
    /// The node is stopping, and begins no more transactions.
    pub is_draining: std::cell::Cell<bool>,
}

/// The records of all namespaces, as one core reaches them.
#[derive(Clone, Copy)]
pub struct Records<'a>(pub(super) &'a Coordinator);

impl Records<'_> {
    /// The latest version of a record.
    pub async fn get(self, namespace: &str, key: RecordKey<'_>, options: &RecordOptions) -> Result<Option<Record>> {
        let (kv, mut retry, mut is_first) = (self.kv(), Retry::default(), true);
        loop {
            let namespace = self.namespace(namespace).await?;
            options.check(kv, &namespace)?;
            let stored = namespace.stored_key(key)?;
            if take(&mut is_first) {
                namespace.count_op(kv, &stored);
            }
            let found = if namespace.table.is_multi() {
                boxed(MultiRecords { kv, namespace: &namespace, options }.get(&stored)).await
            } else if has_followers(kv, &namespace.keyspace) {
                boxed(followers::get(kv, &namespace, stored, options)).await
            } else {
                // Keeps the version from being collected during the read.
                let snapshot = kv.router().tablets().own().begin_snapshot();
                namespace.read(kv, stored, kv.control().read_timestamp_for_latest(snapshot.timestamp())).await
            };
            match found {
                Ok(record) => return Ok(record),
                Err(error) => boxed(retry.after(kv, error)).await?,
            }
        }
    }

    /// Writes a record, whatever was there, or removes it (`None`). Returns the commit timestamp when that is durable. The
    /// future must be run to its end.
    pub async fn write(self, namespace: &str, key: RecordKey<'_>, value: Option<&[u8]>) -> Result<Timestamp> {
        let change = RecordChange::Write { value, context: None };
        Ok(self.change(namespace, key, change, &RecordOptions::default()).await?.timestamp)
    }

    /// The same for any change that the namespace has.
    pub async fn change(
        self,
        namespace: &str,
        key: RecordKey<'_>,
        change: RecordChange<'_>,
        options: &RecordOptions,
    ) -> Result<WriteReceipt> {
        let (kv, mut retry, mut is_first) = (self.kv(), Retry::default(), true);
        loop {
            let (found, is_first) = (self.namespace(namespace).await?, take(&mut is_first));
            options.check(kv, &found)?;
            change.check(&found)?;
            let stored = found.stored_key(key)?;
            if is_first {
                found.count_op(kv, &stored);
            }
            let written = match change {
                RecordChange::Write { value, .. } if has_followers(kv, &found.keyspace) => {
                    boxed(check_epochs(kv, &found.keyspace, &options.session)).await?;
                    let committing = self.commit((namespace, &found), (key, stored.clone()), value, is_first);
                    boxed(committing).await.and_then(|timestamp| {
                        followers::note_write(&found, &stored, timestamp, options)?;
                        Ok(WriteReceipt { timestamp, multi: None })
                    })
                }
                RecordChange::Write { value, .. } if !found.table.is_multi() => {
                    let committed = self.commit((namespace, &found), (key, stored), value, is_first).await;
                    committed.map(|timestamp| WriteReceipt { timestamp, multi: None })
                }
                _ => boxed(MultiRecords { kv, namespace: &found, options }.write(key, &stored, change)).await,
            };
            match written {
                Ok(receipt) => return Ok(receipt),
                Err(error) => boxed(retry.after(kv, error)).await?,
            }
        }
    }

    /// Buffers a change in a transaction.
    pub async fn change_in(
        self,
        transaction: &TransactionHandle,
        namespace: &str,
        key: RecordKey<'_>,
        change: RecordChange<'_>,
        options: &RecordOptions,
    ) -> Result<()> {
        self.check_change(namespace, change).await?;
        match (change, self.is_multi(namespace, options).await?) {
            (RecordChange::Write { value, .. }, false) => transaction.write(namespace, key, value.map(Vec::from)).await,
            _ => {
                transaction.check_mixed(false).await?;
                transaction.defer(self.deferred(namespace, key, change, options).await?).await
            }
        }
    }

    /// Fails unless a namespace has such a change.
    pub async fn check_change(self, namespace: &str, change: RecordChange<'_>) -> Result<()> {
        change.check(&*self.namespace(namespace).await?)
    }

    /// Whether the receipts of a namespace's changes have the record's counter, set or siblings.
    pub async fn shows_merged_state(self, namespace: &str) -> Result<bool> {
        let namespace = self.namespace(namespace).await?;
        Ok(namespace.table.multi.as_ref().is_some_and(|multi| multi.conflict != crate::base::modes::Conflict::Lww))
    }

    /// Whether a namespace is a multi-leader table. Fails unless it takes the options.
    pub async fn is_multi(self, namespace: &str, options: &RecordOptions) -> Result<bool> {
        let namespace = self.namespace(namespace).await?;
        options.check(self.kv(), &namespace).map(|()| namespace.table.is_multi())
    }

    /// A page of records, all at one snapshot unless the namespace is a multi-leader table.
    pub async fn list(self, namespace: &str, listing: &Listing, options: &RecordOptions) -> Result<Page> {
        self.at_snapshot(namespace, options, async |reader| reader.list(listing).await).await
    }

    /// The partition and clustering keys of the records whose value has a field with this text. 42704 unless the field is indexed.
    pub async fn query_index(
        self,
        namespace: &str,
        field: &str,
        value: &str,
        options: &RecordOptions,
    ) -> Result<Vec<[Vec<u8>; 2]>> {
        self.at_snapshot(namespace, options, async |reader| {
            if reader.namespace.index_on(field).is_err() {
                // Another node may just have created it.
                self.kv().control().try_refresh_catalog().await;
                if self.0.shard().catalog().version() > reader.namespace.catalog_version() {
                    return Err(crate::txn::stale_snapshot());
                }
            }
            reader.query_index(field, value).await?.iter().map(|columns| namespace::decode_key(columns)).collect()
        })
        .await
    }

    /// Begins a transaction, whose snapshot is taken now.
    pub async fn begin(self, options: TransactionOptions) -> Result<TransactionHandle> {
        transaction::check_options(&options)?;
        let mut transaction = RecordTransaction::begin(self.0, options).await?;
        transaction.mark_as_block();
        transaction.seal().await?;
        if self.0.0.stopping.get() || self.0.is_draining() {
            return Err(Error::new(SqlState::ADMIN_SHUTDOWN, "the node is stopping"));
        }
        self.0.1.registry.borrow().start(self.0.shard().env(), transaction, self.0.1.stop.wait())
    }

    /// A transaction that was begun on any core of this node; 42704 if there is none with this id.
    pub fn transaction(self, id: &str) -> Result<TransactionHandle> {
        self.0.1.registry.borrow().find(id)
    }
}

impl<'a> Records<'a> {
    fn kv(self) -> &'a Kv {
        self.0.shard().kv()
    }

    /// A namespace counts as missing only if the current catalog says so: another node may just have created it.
    async fn namespace(self, name: &str) -> Result<Rc<Namespace>> {
        if let Ok(found) = self.0.1.namespaces.get(self.kv(), name) {
            return Ok(found);
        }
        boxed(self.kv().control().try_refresh_catalog()).await;
        self.0.1.namespaces.get(self.kv(), name)
    }

    async fn at_snapshot<T>(
        self,
        namespace: &str,
        options: &RecordOptions,
        read: impl AsyncFn(Reader<'_>) -> Result<T>,
    ) -> Result<T> {
        let (kv, mut retry) = (self.kv(), Retry::default());
        loop {
            // Before the snapshot, which must not be older than the table or its indexes.
            let namespace = self.namespace(namespace).await?;
            options.check(kv, &namespace)?;
            // Multi-leader replicas take their own snapshots, and serve without the system tablet.
            let multi = namespace.table.is_multi().then_some(options);
            if multi.is_none() {
                kv.catch_up().await?;
            }
            let snapshot = self.0.shard().begin_snapshot();
            let (view, budget) = (namespace.view(snapshot.timestamp()), self.0.shard().scratch().budget());
            let (reads, mut followers) = (FollowerReads::default(), None);
            if has_followers(kv, &namespace.keyspace) {
                check_epochs(kv, &namespace.keyspace, &options.session).await?;
                followers =
                    options.read_from_any.then_some(FollowerRoutes { kv, reads: &reads, session: &options.session });
            }
            match read(Reader { kv, namespace: &namespace, view, own: None, budget, multi, followers }).await {
                Ok(found) => return Ok(found),
                Err(error) => retry.after(kv, error).await?,
            }
        }
    }

    /// One attempt at a write to a namespace that has a leader. It and the key come both as named and as resolved.
    async fn commit(
        self,
        (name, namespace): (&str, &Namespace),
        (key, stored): (RecordKey<'_>, Vec<u8>),
        value: Option<&[u8]>,
        is_first: bool,
    ) -> Result<Timestamp> {
        let kv = self.kv();
        if namespace.is_plain() {
            let tablet = namespace.tablet_of(&stored)?;
            let write = namespace.blind_write(kv, stored, key, value)?;
            if let Some(at) = kv.commit_blind(tablet, namespace.version(), write).await? {
                return Ok(at);
            }
        }
        // Waiting for the lock is slower, but of many optimistic writers of one key each could lose every time.
        let strategy =
            if is_first && !namespace.is_plain() { LockStrategy::Optimistic } else { LockStrategy::TwoPhase };
        boxed(self.write_in_transaction(name, key, value, strategy)).await
    }

    /// A change of a multi-leader namespace, for a mixed transaction to send after its commit.
    async fn deferred(
        self,
        namespace: &str,
        key: RecordKey<'_>,
        change: RecordChange<'_>,
        options: &RecordOptions,
    ) -> Result<DeferredWrite> {
        let (kv, namespace) = (self.kv(), self.namespace(namespace).await?);
        change.check(&namespace)?;
        let stored = namespace.stored_key(key)?;
        namespace.count_op(kv, &stored);
        let mutation = MultiRecords { kv, namespace: &namespace, options }.mutation(key, &stored, change).await?;
        let (consistency, seen) = (options.consistency, options.session.borrow().clock());
        let replaces_versions = mutation.change.context().is_some()
            && !matches!(change, RecordChange::Write { value: Some(_), context: None });
        Ok(DeferredWrite { table: namespace.table.clone(), mutation, consistency, seen, replaces_versions })
    }

    async fn write_in_transaction(
        self,
        namespace: &str,
        key: RecordKey<'_>,
        value: Option<&[u8]>,
        lock_strategy: LockStrategy,
    ) -> Result<Timestamp> {
        let options = TransactionOptions::default().with_lock_strategy(lock_strategy);
        let mut transaction = RecordTransaction::begin(self.0, options).await?;
        transaction.buffer(namespace, key, value).await?;
        transaction.commit().await
    }
}

fn invalid(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}
