//! The writes of a transaction.
//!
//! Writes are collected by tablet and sent in batches of bounded size; the tablets lock the keys and buffer the writes until the
//! transaction ends. A transaction whose only writes are one small batch can instead commit in the same hop.

use super::{
    Loader, Transaction,
    commit::{dismiss_bystanders, outcome_unknown},
    one_round,
    ordered::{conflict_first, is_conflict},
    route,
};
use crate::{
    base::{
        boxed::boxed,
        ids::TabletId,
        join::join_all,
        lock_mode::LockMode,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{Catalog, Table},
    error::{Effect, Result},
    rpc::{Interrupt, calls},
    txn::{Expected, TableUse, Transactions, new_rows},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Bytes of writes that are collected for one tablet before they are sent.
const BATCH_BYTES: usize = 256 << 10;
/// The most writes that are sent optimistically, with a copy for a second attempt.
const OPTIMISTIC_WRITES_MAX: usize = 256;
/// The most bytes that are copied so that they can be sent again in the order of their rows.
const ORDERED_BYTES_MAX: usize = 4 << 20;

/// The unsent writes of one statement, by tablet.
pub struct WriteBatch {
    catalog: Arc<Catalog>,
    tables: Vec<TableUse>,
    pending: BTreeMap<TabletId, Pending>,
    /// The tablet of each write, from the first one for a second tablet on, until any is sent.
    order: Vec<TabletId>,
    /// Whether any was sent already.
    sent: bool,
    /// It only inserts rows that depend on nothing read, so versions after the snapshot are no conflict.
    pub ignores_snapshot: bool,
    /// The client has chosen the order of the rows that it changes. Otherwise a scan has, and they are locked by primary key.
    pub has_chosen_order: bool,
    /// A key that another transaction has locked is a conflict at once.
    pub never_waits: bool,
}

#[derive(Clone, Default)]
struct Pending {
    writes: Vec<Write>,
    bytes: usize,
}

impl WriteBatch {
    /// An empty batch that routes keys by `catalog`. For `tables` see [`Transaction::table_use`].
    pub fn new(catalog: Arc<Catalog>, tables: Vec<TableUse>) -> WriteBatch {
        WriteBatch {
            catalog,
            tables,
            pending: BTreeMap::new(),
            order: Vec::new(),
            sent: false,
            ignores_snapshot: false,
            has_chosen_order: false,
            never_waits: false,
        }
    }

    /// The catalog that it routes by.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Adds a write. Returns its tablet if the writes for that one should be sent now.
    pub fn push(&mut self, write: Write) -> Result<Option<TabletId>> {
        let tablet = self.tablet_of(&write)?;
        Ok(self.push_to(tablet, write).then_some(tablet))
    }

    /// The tablet that owns the key of a write.
    pub fn tablet_of(&self, write: &Write) -> Result<TabletId> {
        route(&self.catalog, &write.key)
    }

    /// Adds a write whose tablet is known. Returns whether the writes for that one should be sent now.
    pub fn push_to(&mut self, tablet: TabletId, write: Write) -> bool {
        let pending = self.pending.entry(tablet).or_default();
        pending.bytes += write.key.len() + write.value().map_or(0, <[u8]>::len);
        pending.writes.push(write);
        let is_full = pending.bytes >= BATCH_BYTES;
        if self.pending.len() > 1 && !self.sent {
            self.order.push(tablet);
        }
        is_full
    }

    /// Adds writes that are sent together, however many a tablet gets.
    pub fn push_all(&mut self, writes: impl IntoIterator<Item = Write>) -> Result<()> {
        writes.into_iter().try_for_each(|write| self.push(write).map(drop))
    }

    /// Its writes with their tablets in the order in which they were added, if they go to several tablets and none was sent.
    pub(super) fn copy_if_spread(&self) -> Option<Vec<(TabletId, Write)>> {
        let bytes = || self.pending.values().map(|pending| pending.bytes).sum::<usize>();
        if self.sent || self.pending.len() < 2 || bytes() > ORDERED_BYTES_MAX {
            return None;
        }
        let (mut left, mut writes) = (self.pending.clone(), Vec::with_capacity(self.order.len() + 1));
        for tablet in self.order.iter().rev() {
            writes.push((*tablet, left.get_mut(tablet)?.writes.pop()?));
        }
        for (tablet, first) in left {
            writes.extend(first.writes.into_iter().rev().map(|write| (tablet, write)));
        }
        writes.reverse();
        Some(writes)
    }

    /// Moves its writes into a new bulk load.
    pub fn take_loader(&mut self) -> Result<Loader> {
        let mut loader = Loader::new(self.catalog.clone(), self.tables.clone());
        loader.ignores_snapshot = self.ignores_snapshot;
        for pending in std::mem::take(&mut self.pending).into_values() {
            pending.writes.iter().try_for_each(|write| loader.push_write(write, 0))?;
        }
        Ok(loader)
    }

    /// Whether nothing was sent, and a few writes go to several tablets.
    fn is_small_and_spread(&self) -> bool {
        let sum = |part: fn(&Pending) -> usize| self.pending.values().map(part).sum::<usize>();
        !self.sent
            && self.pending.len() > 1
            && sum(|pending| pending.writes.len()) <= OPTIMISTIC_WRITES_MAX
            && sum(|pending| pending.bytes) <= BATCH_BYTES
    }

    /// Whether nothing was sent, and each of several tablets gets a few writes, or new rows that it can prepare in one step.
    fn is_spread_new_rows(&self, transactions: &Transactions) -> bool {
        let (batches, others): (Vec<&Pending>, Vec<&Pending>) =
            self.pending.values().partition(|pending| new_rows::is_batch(transactions, &pending.writes));
        !self.sent
            && !batches.is_empty()
            && self.pending.len() > 1
            && others.iter().map(|pending| pending.writes.len()).sum::<usize>() <= OPTIMISTIC_WRITES_MAX
            && self.pending.values().map(|pending| pending.bytes).sum::<usize>() <= BATCH_BYTES
    }

    /// The only tablet, if nothing was sent and all writes go to one.
    fn only_tablet(&self) -> Option<TabletId> {
        match (self.sent, self.pending.len()) {
            (false, 1) => self.pending.keys().next().copied(),
            _ => None,
        }
    }
}

impl Transaction {
    /// Locks keys and buffers writes, as one statement. Fails with 40001 if a key has a version after the snapshot, with 23505 if an
    /// insert meets a value, and with 55P03 after waiting `lock_timeout` for a lock. For `tables` see [`Transaction::table_use`].
    pub async fn write(
        &mut self,
        tables: Vec<TableUse>,
        writes: Vec<Write>,
        lock_timeout: Option<Duration>,
    ) -> Result<()> {
        self.begin_statement();
        let mut batch = WriteBatch::new(self.catalog(), tables);
        for write in writes {
            if let Some(full) = batch.push(write)? {
                self.send(&mut batch, Some(full), lock_timeout).await?;
            }
        }
        self.send(&mut batch, None, lock_timeout).await
    }

    /// Sends the writes of a batch for one tablet, or for all, as part of the running statement.
    pub async fn send(
        &mut self,
        batch: &mut WriteBatch,
        only: Option<TabletId>,
        lock_timeout: Option<Duration>,
    ) -> Result<()> {
        let (transaction, snapshot, statement) = (self.id, self.view().snapshot, self.statement);
        let snapshot = if batch.ignores_snapshot { Timestamp::MAX } else { snapshot };
        let lock_timeout = if batch.never_waits { Some(Duration::ZERO) } else { lock_timeout };
        let (mut sending, is_single) = (Vec::new(), only.is_some() || batch.pending.len() == 1);
        batch.sent = true;
        let mut next = || match only {
            Some(tablet) => batch.pending.remove_entry(&tablet),
            None => batch.pending.pop_first(),
        };
        while let Some((tablet, Pending { writes, .. })) = next() {
            self.participants.insert(tablet);
            let tables = self.written_tables(batch.tables.clone());
            let call = calls::BufferWrites {
                transaction,
                snapshot,
                statement,
                writes,
                tables,
                lock_timeout,
                expected: Expected::Nothing,
            };
            if is_single {
                return self.kv.router().call(tablet, call).await;
            }
            sending.push(Box::pin(self.kv.router().call(tablet, call)));
        }
        conflict_first(join_all(sending).await)
    }

    /// Whether a single call may commit the running statement in its place.
    pub fn may_commit_in_one_hop(&self) -> bool {
        // After a refresh the statement holds row locks, which a commit in one hop would wait for.
        let is_fresh = self.participants.is_empty() && self.table_locks.is_empty() && self.earlier_attempts.is_none();
        is_fresh && self.catalog_change.is_none() && !self.relies_on_names && !self.reads.recorder.has_reads()
    }

    /// Follows such a call. Earlier statements may have locked rows that they then did not change.
    pub fn note_committed(&mut self) {
        if !self.contacted.is_empty() {
            dismiss_bystanders(self);
            self.contacted.clear();
        }
    }

    /// Tries to commit with `batch` as the only writes, in one hop. After a timestamp the transaction has ended. After `None` nothing has
    /// happened, because the batch is large or a key is locked: send the batch and commit. The caller passes errors through
    /// [`outcome_unknown`]. If the future is dropped, the outcome is unknown too.
    pub async fn commit_in_one_hop(
        &mut self,
        batch: &mut WriteBatch,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<Timestamp>> {
        if !self.may_commit_in_one_hop() {
            return Ok(None);
        }
        let Some(tablet) = batch.only_tablet() else { return boxed(self.commit_in_one_round(batch, interrupt)).await };
        let writes = batch.pending.remove(&tablet).unwrap_or_default().writes;
        let tables = self.written_tables(batch.tables.clone());
        let call = calls::CommitOne { snapshot: self.view().snapshot, writes, tables };
        let at = match self.kv.router().call_until(tablet, call, interrupt).await? {
            calls::CommitResult::Committed(at) => at,
            calls::CommitResult::Locked(writes) => {
                batch.pending.entry(tablet).or_default().writes = writes;
                return Ok(None);
            }
        };
        self.kv.router().note_commit(at);
        self.note_committed();
        Ok(Some(at))
    }

    async fn commit_in_one_round(&mut self, batch: &WriteBatch, interrupt: Interrupt<'_>) -> Result<Option<Timestamp>> {
        if !batch.is_small_and_spread() && !batch.is_spread_new_rows(self.kv.router().tablets().own()) {
            return Ok(None);
        }
        let snapshot = self.view().snapshot;
        let writes = batch.pending.iter().map(|(tablet, pending)| (*tablet, pending.writes.as_slice())).collect();
        let tables = self.written_tables(batch.tables.clone());
        let committed = one_round::commit(&self.kv, snapshot, writes, &tables, interrupt).await?;
        if let Some(at) = committed {
            self.kv.router().note_commit(at);
            self.note_committed();
        }
        Ok(committed)
    }

    /// Locks user keys until the transaction ends, as one statement; they need not have values. Errors are those of
    /// [`Transaction::write`]. After 40001 for a newer version the lock is kept, so that the caller can move the snapshot and ask
    /// again without being overtaken. If a lock is lost, the commit fails (`txn/row_locks.rs`).
    pub async fn lock(
        &mut self,
        tables: Vec<TableUse>,
        keys: Vec<Vec<u8>>,
        lock_timeout: Option<Duration>,
    ) -> Result<()> {
        let mut batch = WriteBatch::new(self.catalog(), tables);
        keys.into_iter().try_for_each(|key| batch.push(Write { key, kind: WriteKind::Lock }).map(drop))?;
        self.send_in_order(&mut batch, lock_timeout).await
    }

    /// Sends the last writes and locks, and commits; returns the commit timestamp. The future must be run to its end.
    pub async fn commit_with(mut self, mut batch: WriteBatch, lock_timeout: Option<Duration>) -> Result<Timestamp> {
        if let Some(at) = self.commit_in_one_hop(&mut batch, None).await.map_err(outcome_unknown)? {
            return Ok(at);
        }
        if let Err(error) = self.send_last(&mut batch, lock_timeout).await {
            self.rollback().await;
            // Whatever became of the call, nothing was committed.
            return Err(error.with_effect(Effect::NotDone));
        }
        self.commit_rows().await
    }

    /// Sends a small batch to all its tablets at once, without waiting for locks, which cannot deadlock. Only if a lock is taken does
    /// it start over and wait for one tablet after the other.
    pub async fn send_last(&mut self, batch: &mut WriteBatch, lock_timeout: Option<Duration>) -> Result<()> {
        if batch.is_small_and_spread() {
            let copy = batch.pending.clone();
            self.begin_statement();
            match self.send(batch, None, Some(Duration::ZERO)).await {
                Err(error) if error.is_stale_snapshot() || error.state() == SqlState::LOCK_NOT_AVAILABLE => {}
                sent => return sent,
            }
            self.undo_statements(self.statement..=self.statement, false).await?;
            batch.pending = copy;
        }
        self.send_in_order(batch, lock_timeout).await
    }

    /// Sends a batch as one statement, in the order of tablets and keys, so that two such statements do not deadlock.
    async fn send_in_order(&mut self, batch: &mut WriteBatch, lock_timeout: Option<Duration>) -> Result<()> {
        self.begin_statement();
        while let Some(mut first) = batch.pending.first_entry() {
            first.get_mut().writes.sort_by(|left, right| left.key.cmp(&right.key));
            let tablet = *first.key();
            self.send(batch, Some(tablet), lock_timeout).await?;
        }
        Ok(())
    }

    /// Becomes a writer of a table without writing, as one statement. Schema changes wait for the writers on every tablet, so one is
    /// enough to keep them out. False if the snapshot may lack what the holder of a lock of the table has committed: the caller takes
    /// a new one, and later statements need not run again for that lock.
    /// In the mode ROW SHARE it holds the table only as a KEY SHARE lock does.
    pub async fn use_table(&mut self, table: &Table, mode: LockMode, lock_timeout: Option<Duration>) -> Result<bool> {
        let is_here = |tablet: &TabletId| self.kv.router().tablets().peek(*tablet).is_some();
        let nearest = self.catalog().keyspace(table.keyspace).and_then(|keyspace| {
            let tablets = || keyspace.tablets().map(|it| it.0);
            tablets().find(is_here).or_else(|| tablets().next())
        });
        let used = self.table_use(table).filter(|_| !self.table_locks.is_used(table.id));
        let (Some(tablet), Some(used)) = (nearest, used) else { return Ok(true) };
        let is_shared = mode == LockMode::RowShare;
        let uses = [used].into_iter().chain(is_shared.then(|| TableUse::key_share(table.id))).collect();
        self.begin_statement();
        self.contacted.insert(tablet);
        let call = calls::BufferWrites {
            transaction: self.id,
            snapshot: self.view().snapshot,
            statement: self.statement,
            writes: Vec::new(),
            tables: self.reading_tables(uses),
            lock_timeout,
            expected: Expected::Nothing,
        };
        let is_current = match self.kv.router().call(tablet, call).await {
            Ok(()) => true,
            Err(error) if is_conflict(&error) => false,
            Err(error) => return Err(error),
        };
        if !is_shared {
            self.table_locks.note_use(table.id, self.statement);
        }
        Ok(is_current)
    }

    /// Writes rows that the catalog does not route, such as a tablet's ownership row, as part of the running statement. Fails at once
    /// (40001) if a key is locked or has changed since `read_at`.
    pub async fn write_to(&mut self, tablet: TabletId, read_at: Timestamp, writes: Vec<Write>) -> Result<()> {
        self.participants.insert(tablet);
        super::unrouted::buffer(self, tablet, read_at, writes, Duration::ZERO).await
    }

    /// For a caller that writes by other means, such as fragments: to be called before tablets can lock or write anything.
    pub fn add_contacted(&mut self, tablets: impl IntoIterator<Item = TabletId>) {
        self.contacted.extend(tablets);
    }

    /// The same for tablets that a statement may or may not reach. Gives those that the transaction had not contacted.
    pub fn add_possible_contacts(&mut self, mut tablets: BTreeSet<TabletId>) -> BTreeSet<TabletId> {
        tablets.retain(|tablet| self.contacted.insert(*tablet));
        tablets
    }

    /// Takes those back that the statement has not written to, once it has succeeded. They need not hear of the transaction's end.
    pub fn remove_unreached(&mut self, possible: &BTreeSet<TabletId>) {
        for tablet in possible.iter().filter(|tablet| !self.participants.contains(tablet)) {
            self.contacted.remove(tablet);
        }
    }

    /// For the same caller: these tablets hold writes now.
    pub fn add_participants(&mut self, tablets: impl IntoIterator<Item = TabletId>) {
        for tablet in tablets {
            self.participants.insert(tablet);
            self.kv.router().note_open(self.id, tablet);
        }
    }
}
