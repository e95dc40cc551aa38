//! Key-value transactions: snapshot reads, buffered writes, and a lock on every key that was read.
//!
//! The writes stay on the coordinating core until the commit or a write of a row. A key is locked when it is read (`for_update`, two-phase locking), or
//! else at the commit. Either way the lock fails if the key has changed since the snapshot, and holds until the commit is decided.
//! So transactions are serializable as far as they read by key, whether the keys had values or not. A list or index lookup counts
//! as a read of the records that it returns; records that others add to its range are not noticed.
//!
//! A locking read that meets a newer version keeps its lock and moves the snapshot forward, if all keys that the transaction has
//! touched without a lock are unchanged there.

mod rows;

use self::rows::Inner;
use super::{
    Records, invalid,
    listing::{Listing, Page, Reader, columns_of},
    mixed::{self, DeferredWrite, DeferredWrites},
    multi::{RecordChange, RecordOptions},
    namespace::{Namespace, Record, RecordKey, decode_key},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{TableId, TabletId},
        key::PREFIX_BYTES,
        limits::{RECORD_TRANSACTION_BYTES_MAX, RECORD_TRANSACTION_KEYS_MAX},
        lock_mode::LockMode,
        locking::{KeyLock, LockStrategy, TransactionOptions},
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, index_keyspace::tablets_of},
    coordinator::{
        Coordinator,
        state::transaction::visibility::{Made, Newer},
    },
    error::{Effect, Error, Result},
    kv::{self, Kv, WriteBatch},
    sql::execute::memory::Held,
    txn::{LockRequest, ReadView, stale_snapshot},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

const LOCK_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// How often one call moves the snapshot. Each time it has gained at least one lock, or a newer catalog.
const SNAPSHOT_MOVES_MAX: usize = 64;
/// Bytes that a key takes besides its own.
const ACCESS_BYTES: usize = 192;

pub(super) fn check_options(options: &TransactionOptions) -> Result<()> {
    if options.shared_read_locks && options.lock_strategy != LockStrategy::TwoPhase {
        let hint = "Choose the lock strategy 2pl, or lock single keys with for_share.";
        return Err(invalid("shared_read_locks needs two-phase locking", hint));
    }
    if options.lock_timeout <= LOCK_TIMEOUT_MAX {
        return Ok(());
    }
    Err(invalid("the lock timeout is too long", format!("The maximum is {} ms.", LOCK_TIMEOUT_MAX.as_millis())))
}

fn write_lock(options: &TransactionOptions) -> KeyLock {
    if options.lock_strategy == LockStrategy::TwoPhase { KeyLock::Exclusive } else { KeyLock::None }
}

/// The lock of a read: the one that its caller asks for, or else that of the strategy.
fn read_lock(options: &TransactionOptions, asked: KeyLock) -> KeyLock {
    match asked {
        KeyLock::None if options.shared_read_locks => KeyLock::Shared,
        KeyLock::None => write_lock(options),
        asked => asked,
    }
}

/// To a tablet, a timeout of zero means that the caller would rather move its snapshot than wait.
fn lock_wait(options: &TransactionOptions) -> Option<Duration> {
    Some(options.lock_timeout.max(Duration::from_millis(1)))
}

/// What a transaction has done to one key. Without a write it has read the key, or has sent the write.
#[derive(Default)]
pub(super) struct Access {
    lock: KeyLock,
    /// `Some(None)`: the record is deleted.
    pub write: Option<Option<Record>>,
}

/// By encoded key columns.
pub(super) type Accesses = BTreeMap<Vec<u8>, Access>;

struct TableAccesses {
    /// As it was at the first access.
    namespace: Rc<Namespace>,
    keys: Accesses,
}

impl TableAccesses {
    fn stored_key(&self, columns: &[u8]) -> Vec<u8> {
        [&self.namespace.prefix_of(columns), columns].concat()
    }
}

/// An open key-value transaction. Every method but `commit` may be cancelled, after which it must be dropped or rolled back.
pub(super) struct RecordTransaction {
    coordinator: Coordinator,
    inner: Inner,
    options: TransactionOptions,
    /// The tables and indexes that the snapshot shows.
    made: Made,
    tables: BTreeMap<TableId, TableAccesses>,
    deferred: DeferredWrites,
    keys: usize,
    memory: Held,
    /// A request for locks has failed in a way that leaves open whether it still waits, a statement was not undone, or records were not sent.
    is_broken: bool,
}

impl RecordTransaction {
    pub async fn begin(coordinator: &Coordinator, options: TransactionOptions) -> Result<RecordTransaction> {
        let shard = coordinator.shard();
        let made = Made::by(&shard.catalog());
        shard.kv().catch_up().await?;
        let mut inner = kv::Transaction::begin(shard.kv());
        inner.view();
        let (coordinator, memory) = (coordinator.clone(), shard.scratch().budget().hold(0));
        Ok(RecordTransaction {
            coordinator,
            inner: Inner::new(inner),
            options,
            made,
            tables: BTreeMap::new(),
            deferred: DeferredWrites::default(),
            keys: 0,
            memory,
            is_broken: false,
        })
    }

    /// See [`kv::Transaction::is_block`].
    pub fn mark_as_block(&mut self) {
        self.inner.kv().is_block = true;
    }

    /// Keeps later commits out of its snapshot. Precedes each answer to a client that may make further calls.
    pub async fn seal(&mut self) -> Result<()> {
        let Some(snapshot) = self.inner.kv().snapshot().filter(|it| !it.is_sealed()).cloned() else { return Ok(()) };
        boxed(self.kv().control().seals().seal(&snapshot)).await
    }

    /// Precedes a read of one record, or of any in the namespace.
    fn check_sealed(&mut self, namespace: &Namespace, stored: Option<&[u8]>) -> Result<()> {
        let Some(snapshot) = self.inner.kv().snapshot().filter(|it| !it.unsealed().is_empty()) else { return Ok(()) };
        match stored {
            Some(stored) => snapshot.check_sealed([namespace.tablet_of(stored)?]),
            None => snapshot.check_sealed(tablets_of(&self.coordinator.shard().catalog(), &namespace.table)),
        }
    }

    /// Whether the transaction cannot go on after a call has failed with this error.
    pub fn is_ended_by(&self, error: &Error) -> bool {
        self.is_broken || error.is_retryable()
    }

    pub async fn get(&mut self, name: &str, key: RecordKey<'_>, lock: KeyLock) -> Result<Option<Record>> {
        if self.is_multi(name, lock != KeyLock::None).await? {
            return boxed(self.get_multi(name, key)).await;
        }
        self.attempt(name, async |this, namespace| {
            let stored = namespace.stored_key(key)?;
            let columns = stored[PREFIX_BYTES..].to_vec();
            this.check_sealed(namespace, Some(&stored))?;
            this.lock_for_read(namespace, &columns, lock).await?;
            let own = this.accesses(namespace).and_then(|keys| keys.get(&columns)?.write.clone());
            let view = this.view(namespace);
            let record = match own {
                Some(own) => own,
                None => namespace.read_in(this.kv(), stored.clone(), view).await?,
            };
            this.touch(namespace, vec![columns], KeyLock::None).await?;
            namespace.count_op(this.kv(), &stored);
            Ok(record)
        })
        .await
    }

    pub async fn write(&mut self, name: &str, key: RecordKey<'_>, value: Option<&[u8]>) -> Result<()> {
        if self.is_multi(name, false).await? {
            let (change, options) = (RecordChange::Write { value, context: None }, RecordOptions::default());
            let write = boxed(Records(&self.coordinator).deferred(name, key, change, &options)).await?;
            return self.defer(write);
        }
        let (namespace, stored) = self.buffer(name, key, value).await?;
        namespace.count_op(self.kv(), &stored);
        Ok(())
    }

    /// Those of the leader-follower namespaces that it has touched.
    pub fn tablets_with_followers(&self) -> Vec<TabletId> {
        let keyspaces = self.tables.values().map(|table| &table.namespace.keyspace);
        let replicated = keyspaces.filter(|keyspace| kv::followers::has_followers(self.kv(), keyspace));
        replicated.flat_map(|keyspace| keyspace.tablets().map(|(tablet, _)| tablet)).collect()
    }

    pub fn check_mixed(&self, for_update: bool) -> Result<()> {
        mixed::check_access(self.options.mixed, for_update)
    }

    pub fn defer(&mut self, write: DeferredWrite) -> Result<()> {
        self.check_room(1, write.bytes())?;
        self.keys += 1;
        self.memory.change(self.memory.bytes() + write.bytes());
        self.deferred.push(write);
        Ok(())
    }

    async fn get_multi(&self, name: &str, key: RecordKey<'_>) -> Result<Option<Record>> {
        let (records, namespace) = (Records(&self.coordinator), Records(&self.coordinator).namespace(name).await?);
        let stored = namespace.stored_key(key)?;
        match self.deferred.has_key(&stored) {
            true => self.deferred.record(self.kv(), &namespace, &stored).await,
            false => records.get(name, key, &RecordOptions::default()).await,
        }
    }

    async fn list_multi(&self, name: &str, listing: &Listing) -> Result<Page> {
        let (records, namespace) = (Records(&self.coordinator), Records(&self.coordinator).namespace(name).await?);
        let (mut own, mut listed) = (Accesses::new(), 0);
        let written = self.deferred.keys(&namespace.table);
        for (columns, stored) in written.into_iter().filter(|(columns, _)| listing.covers(columns)) {
            // Each may cost a quorum read, and the page ends before the others.
            if listed > listing.records_max() {
                break;
            }
            let record = self.deferred.record(self.kv(), &namespace, stored).await?;
            listed += usize::from(record.as_ref().is_some_and(|record| listing.takes(record)));
            own.insert(columns.to_vec(), Access { lock: KeyLock::None, write: Some(record) });
            self.kv().router().env().yield_if_needed().await;
        }
        let list = async |reader: Reader<'_>| Reader { own: Some(&own), ..reader }.list(listing).await;
        records.at_snapshot(name, &RecordOptions::default(), list).await
    }

    /// Whether a namespace is a multi-leader table. Fails if it is one, and the transaction may not use it.
    async fn is_multi(&self, name: &str, for_update: bool) -> Result<bool> {
        let is_multi = Records(&self.coordinator).namespace(name).await?.table.is_multi();
        if is_multi { self.check_mixed(for_update).map(|()| true) } else { Ok(false) }
    }

    /// A write that is not counted in the statistics. Returns its namespace and user key.
    pub async fn buffer(
        &mut self,
        name: &str,
        key: RecordKey<'_>,
        value: Option<&[u8]>,
    ) -> Result<(Rc<Namespace>, Vec<u8>)> {
        self.attempt(name, async |this, namespace| {
            let stored = namespace.stored_key(key)?;
            let columns = &stored[PREFIX_BYTES..];
            namespace.check_value(this.kv(), value)?;
            namespace.check_no_trigger(value.is_none())?;
            let record = value.map(|value| Record::uncommitted(key, value, this.snapshot()));
            let replaced = this.accesses(namespace).and_then(|keys| keys.get(columns)?.write.as_ref()?.as_ref());
            let (before, after) = (replaced.map_or(0, Record::bytes), record.as_ref().map_or(0, Record::bytes));
            this.check_room(0, after.saturating_sub(before))?;
            this.touch(namespace, vec![columns.to_vec()], write_lock(&this.options)).await?;
            this.memory.change(this.memory.bytes() + after - before);
            this.accesses_mut(namespace).entry(columns.to_vec()).or_default().write = Some(record);
            Ok((namespace.clone(), stored))
        })
        .await
    }

    pub async fn list(&mut self, name: &str, listing: &Listing) -> Result<Page> {
        if self.is_multi(name, false).await? {
            return boxed(self.list_multi(name, listing)).await;
        }
        self.attempt(name, async |this, namespace| {
            this.check_sealed(namespace, None)?;
            let view = this.view(namespace);
            let page = this.reader(namespace, view).list(listing).await?;
            let keys = page.records.iter().map(|record| columns_of(record.key())).collect::<Result<_>>()?;
            this.touch(namespace, keys, read_lock(&this.options, KeyLock::None)).await.map(|()| page)
        })
        .await
    }

    pub async fn query_index(&mut self, name: &str, field: &str, value: &str) -> Result<Vec<[Vec<u8>; 2]>> {
        self.attempt(name, async |this, namespace| {
            if this.newer().has_index(namespace.index_on(field)?) {
                return Err(stale_snapshot());
            }
            this.check_sealed(namespace, None)?;
            let view = this.view(namespace);
            let found = Vec::from_iter(this.reader(namespace, view).query_index(field, value).await?);
            let keys = found.iter().map(|columns| decode_key(columns)).collect::<Result<Vec<_>>>()?;
            this.touch(namespace, found, read_lock(&this.options, KeyLock::None)).await.map(|()| keys)
        })
        .await
    }

    /// Returns the commit timestamp. The future must be run to its end.
    pub async fn commit(mut self) -> Result<Timestamp> {
        match self.last_batch().await {
            Ok(batch) => {
                let at = self.inner.commit_with(batch, lock_wait(&self.options)).await?;
                self.deferred.send(self.coordinator.shard().kv()).await.map(|()| at)
            }
            Err(error) => {
                self.rollback().await;
                Err(error.with_effect(Effect::NotDone))
            }
        }
    }

    pub async fn rollback(self) {
        self.inner.rollback().await;
    }

    /// Runs a call, and again at a later snapshot as long as only the snapshot's age is in its way.
    async fn attempt<T>(
        &mut self,
        name: &str,
        mut call: impl AsyncFnMut(&mut Self, &Rc<Namespace>) -> Result<T>,
    ) -> Result<T> {
        for _ in 0..SNAPSHOT_MOVES_MAX {
            let namespace = Records(&self.coordinator).namespace(name).await?;
            self.check_tables(&self.kv().router().catalog())?;
            if namespace.table.is_multi() {
                return Err(stale_snapshot().with_detail("The namespace has just been created anew."));
            }
            let is_too_new = self.newer().has_rows_of(&namespace.table);
            let error = match if is_too_new { Err(stale_snapshot()) } else { call(self, &namespace).await } {
                Err(error) if error.is_stale_snapshot() || error.is_stale_catalog() => error,
                outcome => return outcome,
            };
            self.recover(error).await?;
        }
        Err(stale_snapshot())
    }

    /// Moves the snapshot after a call was too late for it, or returns the call's error.
    async fn recover(&mut self, error: Error) -> Result<()> {
        if error.is_stale_catalog() {
            self.kv().control().try_refresh_catalog().await;
        }
        if self.move_snapshot().await? {
            return Ok(());
        }
        Err(error.with_detail("A key that the transaction has read or written has changed since."))
    }

    async fn lock_for_read(&mut self, namespace: &Rc<Namespace>, columns: &[u8], asked: KeyLock) -> Result<()> {
        let lock = read_lock(&self.options, asked);
        if lock == KeyLock::None {
            return Ok(());
        }
        self.touch(namespace, vec![columns.to_vec()], lock).await?;
        self.check_unlocked_keys().await
    }

    /// Fails with 40001 if the commit is bound to, so that a client does not act on a locked value in vain.
    async fn check_unlocked_keys(&mut self) -> Result<()> {
        let unlocked = self.unlocked_keys();
        if unlocked.is_empty() || self.inner.kv().are_keys_unchanged(unlocked.iter().map(Vec::as_slice)).await? {
            return Ok(());
        }
        Err(stale_snapshot())
    }

    fn unlocked_keys(&self) -> Vec<Vec<u8>> {
        let mut unlocked = Vec::new();
        for table in self.tables.values() {
            let keys = table.keys.iter().filter(|(_, access)| access.lock == KeyLock::None);
            unlocked.extend(keys.map(|(columns, _)| table.stored_key(columns)));
        }
        unlocked
    }

    async fn move_snapshot(&mut self) -> Result<bool> {
        let (made, unlocked) = (Made::by(&self.kv().router().catalog()), self.unlocked_keys());
        let has_moved = self.inner.advance_snapshot(&unlocked, &made).await?;
        if has_moved {
            self.made = made;
        }
        Ok(has_moved)
    }

    /// Adds keys to those that the transaction relies on, and with `lock` locks them now.
    async fn touch(&mut self, namespace: &Rc<Namespace>, mut keys: Vec<Vec<u8>>, lock: KeyLock) -> Result<()> {
        let known = self.accesses(namespace);
        let access = |columns: &[u8]| known.and_then(|known| known.get(columns));
        keys.retain(|columns| access(columns).is_none_or(|access| access.lock < lock));
        let new = keys.iter().filter(|columns| access(columns).is_none());
        let (count, bytes) = new.fold((0, 0), |(count, bytes), key| (count + 1, bytes + key.len() + ACCESS_BYTES));
        if keys.is_empty() {
            return Ok(());
        }
        self.check_room(count, bytes)?;
        let stored = keys.iter().map(|columns| [&namespace.prefix_of(columns), &columns[..]].concat());
        match lock {
            KeyLock::None => self.inner.note_reads(stored),
            _ => self.lock(namespace, stored.collect(), lock).await?,
        }
        self.keys += count;
        self.memory.change(self.memory.bytes() + bytes);
        let accesses = self.accesses_mut(namespace);
        keys.into_iter().for_each(|columns| accesses.entry(columns).or_default().lock = lock);
        Ok(())
    }

    async fn lock(&mut self, namespace: &Namespace, stored: Vec<Vec<u8>>, lock: KeyLock) -> Result<()> {
        check_current(&self.kv().router().catalog(), namespace).map_err(Error::with_stale_catalog)?;
        let (tables, wait) = (vec![namespace.version()], lock_wait(&self.options));
        let locked = if lock == KeyLock::Shared {
            let request =
                LockRequest { mode: LockMode::SHARED_KEY, waits: true, skips_changed: false, is_covered: false };
            boxed(self.inner.kv().lock_rows(tables, &stored, request, wait)).await.map(drop)
        } else {
            self.inner.kv().lock(tables, stored, wait).await
        };
        locked.inspect_err(|error| {
            self.is_broken |= !error.is_retryable() && error.state() != SqlState::LOCK_NOT_AVAILABLE;
        })
    }

    /// Fails with 54000 if the transaction cannot grow by so much, and with 53200 if its core cannot.
    fn check_room(&mut self, keys: usize, bytes: usize) -> Result<()> {
        let held = self.memory.bytes();
        if self.keys + keys > RECORD_TRANSACTION_KEYS_MAX || held + bytes > RECORD_TRANSACTION_BYTES_MAX {
            let mib = RECORD_TRANSACTION_BYTES_MAX >> 20;
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction is too large")
                .with_detail(format!("It may touch {RECORD_TRANSACTION_KEYS_MAX} keys and hold {mib} MiB."))
                .with_hint("Split the work over several transactions, or use SQL."));
        }
        let grown = self.memory.grow(bytes);
        self.memory.change(held);
        grown
    }

    async fn last_batch(&mut self) -> Result<WriteBatch> {
        let catalog = self.kv().router().catalog();
        self.check_tables(&catalog)?;
        self.deferred.check(self.kv())?;
        let tables = std::mem::take(&mut self.tables);
        self.batch(catalog, tables).await
    }

    /// The writes, and a lock for each key that was only read and is not locked yet.
    async fn batch(&mut self, catalog: Arc<Catalog>, tables: BTreeMap<TableId, TableAccesses>) -> Result<WriteBatch> {
        let versions = tables.values().map(|table| table.namespace.version()).collect();
        let mut batch = WriteBatch::new(catalog, versions);
        for table in tables.into_values() {
            let mut old_rows = self.old_rows(&table, batch.catalog()).await?.into_iter();
            for (columns, access) in &table.keys {
                let writes = match &access.write {
                    None if access.lock != KeyLock::None => continue,
                    None => vec![Write { key: table.stored_key(columns), kind: WriteKind::Lock }],
                    Some(write) => {
                        let [partition, clustering] = &decode_key(columns)?;
                        let (key, value) = (RecordKey { partition, clustering }, write.as_ref().map(Record::value));
                        match old_rows.next() {
                            Some(old) => table.namespace.writes(key, old.as_deref(), value)?,
                            None => {
                                vec![table.namespace.blind_write(self.kv(), table.stored_key(columns), key, value)?]
                            }
                        }
                    }
                };
                batch.push_all(writes)?;
                self.kv().router().env().yield_if_needed().await;
            }
        }
        Ok(batch)
    }

    /// The rows that the writes to a table replace, in key order; none at all if the writes do not depend on them.
    async fn old_rows(&mut self, table: &TableAccesses, catalog: &Catalog) -> Result<Vec<Option<Vec<u8>>>> {
        let written = table.keys.iter().filter(|(_, access)| access.write.is_some() && !table.namespace.is_plain());
        let route = |key: Vec<u8>| Some((catalog.tablet_of_key(&key)?, key));
        let keys: Option<Vec<_>> = written.map(|(columns, _)| route(table.stored_key(columns))).collect();
        let keys = keys.ok_or_else(|| Error::internal("a key belongs to no tablet"))?;
        let view = self.view(&table.namespace);
        let (kv, memory) = (self.coordinator.shard().kv(), &mut self.memory);
        kv.get_many(view, &keys, |bytes| memory.grow(bytes)).await
    }

    fn check_tables(&self, catalog: &Catalog) -> Result<()> {
        self.tables.values().try_for_each(|table| check_current(catalog, &table.namespace))
    }

    fn kv(&self) -> &Kv {
        self.coordinator.shard().kv()
    }

    fn snapshot(&mut self) -> Timestamp {
        self.inner.kv().view().snapshot
    }

    /// Only after calls on rows can the tablets have writes of this transaction.
    fn view(&mut self, namespace: &Namespace) -> ReadView {
        let own = self.inner.kv().view();
        let committed = namespace.view(own.snapshot);
        if self.inner.has_session() { ReadView { schema: committed.schema, ..own } } else { committed }
    }

    fn newer(&self) -> Newer {
        Newer::between(&self.made, &Made::by(&self.kv().router().catalog()))
    }

    fn accesses(&self, namespace: &Namespace) -> Option<&Accesses> {
        self.tables.get(&namespace.table.id).map(|table| &table.keys)
    }

    fn accesses_mut(&mut self, namespace: &Rc<Namespace>) -> &mut Accesses {
        let first = || TableAccesses { namespace: namespace.clone(), keys: Accesses::new() };
        &mut self.tables.entry(namespace.table.id).or_insert_with(first).keys
    }

    fn reader<'r>(&'r self, namespace: &'r Namespace, view: ReadView) -> Reader<'r> {
        let budget = self.coordinator.shard().scratch().budget();
        Reader { kv: self.kv(), namespace, view, own: self.accesses(namespace), budget, multi: None, followers: None }
    }
}

/// Fails with 40001 if a namespace was altered, emptied or dropped.
fn check_current(catalog: &Catalog, namespace: &Namespace) -> Result<()> {
    if catalog.table(namespace.table.id).is_some_and(|table| table.version == namespace.table.version) {
        return Ok(());
    }
    let message = format!("{} \"{}\" was changed during the transaction", namespace.noun(), namespace.table.name);
    Err(Error::new(SqlState::SERIALIZATION_FAILURE, message).with_hint("Run the transaction again."))
}
