//! SERIALIZABLE: a transaction commits only if all that it has read is still the same at its commit timestamp.
//!
//! 1. Every participant reserves a timestamp and makes the written keys pending (`txn/reserve.rs`). The greatest is the commit
//!    timestamp, and the other reservations are raised to it.
//! 2. Each read is repeated at that timestamp, with its predicate (`fragment/validate.rs`). Like any read, this waits for the commits
//!    below the timestamp, and makes all later ones come after it.
//! 3. The participants prepare, and propose exactly that timestamp.
//!
//! So the transaction is the same as one that ran at its commit timestamp, whatever the levels of the others. One that only reads is
//! the same as one that ran at its snapshot, and needs no validation. A validation waits only for lower timestamps, so two never wait
//! for each other.

use super::{Transaction, all, inner_reads::replace_shorter};
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, StorageId, TableId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    catalog::{Catalog, Table},
    error::{Effect, Error, Result},
    rpc::{Reread, calls},
    txn::Broken,
};
use futures_lite::future;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// The most reads that are repeated one by one. Further ones make their whole tables count as read.
const READS_MAX: usize = 10_000;
const READS_PER_CALL: usize = 256;

/// Records the reads of a serializable transaction. Clones share the record. At other levels it records only for `after_lock.rs`.
#[derive(Clone, Default)]
pub struct Recorder(Option<Rc<RefCell<Recorded>>>);

#[derive(Default)]
pub(super) struct Recorded {
    reads: Vec<(TabletId, Reread)>,
    /// Storages that count as read in full.
    whole: BTreeSet<StorageId>,
    /// Storages that the running statement may read.
    in_statement: BTreeSet<StorageId>,
}

impl Recorded {
    pub fn of(reads: Vec<(TabletId, Reread)>) -> Recorded {
        Recorded { reads, ..Recorded::default() }
    }

    /// Forgets the reads that concern none of these storages.
    pub fn keep_only(&mut self, storages: &[StorageId]) {
        self.reads.retain(|(_, read)| read.storages().iter().any(|storage| storages.contains(storage)));
        self.whole.retain(|storage| storages.contains(storage));
    }
}

/// How much of a scan under a LIMIT is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    AllRows,
    /// Those that the query is likely to have used. This is not enough to move a snapshot.
    FirstRows,
}

impl Recorder {
    pub(super) fn recording() -> Recorder {
        Recorder(Some(Rc::default()))
    }

    /// Whether it keeps the reads that it is given.
    pub fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// Records a read on a tablet.
    pub fn add(&self, tablet: TabletId, read: Reread) {
        let Some(mut recorded) = self.0.as_ref().map(|recorded| recorded.borrow_mut()) else { return };
        if !recorded.whole.is_empty() && read.storages().iter().all(|storage| recorded.whole.contains(storage)) {
            return;
        }
        if recorded.reads.len() < READS_MAX {
            return recorded.reads.push((tablet, read));
        }
        recorded.whole.extend(read.storages());
    }

    /// The same for a scan that may take the place of a `shorter` one; see [`replace_shorter`].
    pub(super) fn widen(&self, tablet: TabletId, shorter: Option<&Reread>, read: &Reread) {
        if self.0.as_ref().is_some_and(|it| !replace_shorter(&mut it.borrow_mut().reads, tablet, shorter, read)) {
            self.add(tablet, read.clone());
        }
    }

    /// Counts a storage as read in full, so that its further reads take no memory.
    pub(super) fn add_whole(&self, storage: StorageId) {
        if let Some(recorded) = &self.0 {
            recorded.borrow_mut().whole.insert(storage);
        }
    }

    /// For a read that cannot be repeated: all tables of the running statement count as read in full.
    pub fn give_up(&self) {
        if let Some(recorded) = &self.0 {
            let Recorded { whole, in_statement, .. } = &mut *recorded.borrow_mut();
            whole.extend(in_statement.iter());
        }
    }

    /// Names the storages that the running statement may read, for [`Recorder::give_up`].
    pub fn set_statement_storages(&self, storages: &BTreeSet<StorageId>) {
        self.0.iter().for_each(|recorded| recorded.borrow_mut().in_statement.clone_from(storages));
    }

    pub(super) fn take(&self) -> Recorded {
        self.0.as_ref().map(|recorded| recorded.take()).unwrap_or_default()
    }

    pub(super) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |recorded| recorded.borrow().reads.len())
    }

    /// Forgets the reads of an attempt that is repeated.
    pub(super) fn truncate(&self, reads: usize) {
        self.0.iter().for_each(|recorded| recorded.borrow_mut().reads.truncate(reads));
    }

    /// Whether the commit has anything to validate.
    pub(super) fn has_reads(&self) -> bool {
        self.len() > 0 || self.0.as_ref().is_some_and(|recorded| !recorded.borrow().whole.is_empty())
    }
}

/// Steps 1 and 2, if the transaction needs them, after its last write. After an error the caller rolls the transaction back.
pub(super) async fn validate(transaction: &Transaction) -> Result<()> {
    if !transaction.reads.recorder.has_reads() {
        return Ok(());
    }
    boxed(try_validate(transaction)).await.map_err(|error| error.with_effect(Effect::NotDone))
}

async fn try_validate(transaction: &Transaction) -> Result<()> {
    let (router, id) = (transaction.kv.router(), transaction.id);
    let (Some(recorded), Some(snapshot)) = (&transaction.reads.recorder.0, &transaction.snapshot) else {
        return Ok(());
    };
    let catalog = router.catalog();
    let mut recorded = recorded.take();
    // No other transaction can write this one's own storages, and after a rollback to a savepoint no tablet could read them.
    let lacks = |catalog: &Catalog, storage: &StorageId| catalog.table_of_storage(*storage).is_none();
    let is_own = |storage: &StorageId| {
        lacks(&catalog, storage) && transaction.reads.catalog.as_ref().is_some_and(|then| lacks(then, storage))
    };
    recorded.whole.retain(|storage| !is_own(storage));
    let is_private = |storages: Vec<StorageId>| !storages.is_empty() && storages.iter().all(is_own);
    recorded.reads.retain(|(_, read)| !is_private(read.storages()) || !read.brought().is_empty());
    let read = || recorded.reads.iter().flat_map(|(_, read)| read.storages()).chain(recorded.whole.clone()).collect();
    if transaction.reads.is_redefined(&catalog, read) {
        return Err(not_serializable());
    }
    let from = snapshot.timestamp();
    let reserve = |tablet: &TabletId, least| router.call(*tablet, calls::ReserveCommit { transaction: id, least });
    let reserved = all(transaction.participants.iter().map(|tablet| reserve(tablet, from)).collect()).await?;
    let to = reserved.iter().copied().max().unwrap_or(from);
    router.tablets().clock().shared().saw(to);
    let lower = transaction.participants.iter().zip(reserved).filter(|(_, at)| *at < to);
    let raising = all(lower.map(|(tablet, _)| reserve(tablet, to)).collect());
    let (raised, checked) = future::zip(raising, are_unchanged(transaction, recorded, Extent::AllRows, from, to)).await;
    raised?;
    let is_broken = router.tablets().own().is_broken(Broken::SkipsReadValidation);
    if checked? || is_broken { Ok(()) } else { Err(not_serializable()) }
}

/// See [`Transaction::is_table_unchanged`].
pub(super) async fn is_table_unchanged(transaction: &Transaction, table: TableId) -> Result<bool> {
    let Some(snapshot) = &transaction.snapshot else { return Ok(true) };
    let (router, from) = (transaction.kv.router(), snapshot.timestamp());
    let catalog = router.catalog();
    let Some(table) = catalog.table(table) else {
        return Ok(false);
    };
    transaction.kv.catch_up().await?;
    let now = router.tablets().own().begin_snapshot();
    let whole = Recorded { whole: [table.storage].into(), ..Recorded::default() };
    are_unchanged(transaction, whole, Extent::AllRows, from, now.timestamp()).await
}

/// Whether reads of any size give the same committed rows at two times.
pub(super) async fn are_unchanged(
    transaction: &Transaction,
    recorded: Recorded,
    extent: Extent,
    from: Timestamp,
    to: Timestamp,
) -> Result<bool> {
    let (router, transaction) = (transaction.kv.router(), transaction.id);
    let check = |tablet, reads, storages: Vec<StorageId>| async move {
        match extent == Extent::FirstRows && storages.is_empty() {
            true => router.call(tablet, calls::ValidateFirstRows { transaction, reads, from, to }).await,
            false => router.call(tablet, calls::ValidateCommit { transaction, reads, storages, from, to }).await,
        }
    };
    let mut checks = Vec::new();
    for (tablet, (reads, storages)) in by_tablet(recorded, &router.catalog())? {
        checks.extend(reads.chunks(READS_PER_CALL).map(|some| check(tablet, some.to_vec(), Vec::new())));
        if !storages.is_empty() {
            checks.push(check(tablet, Vec::new(), storages));
        }
    }
    Ok(all(checks).await?.into_iter().all(|is_same| is_same))
}

type Checks = BTreeMap<TabletId, (Vec<Reread>, Vec<StorageId>)>;

/// What each tablet has to compare.
fn by_tablet(recorded: Recorded, catalog: &Catalog) -> Result<Checks> {
    let tablets_of = |keyspace: KeyspaceId| {
        catalog.keyspace(keyspace).into_iter().flat_map(|keyspace| keyspace.tablets()).map(|(tablet, _)| tablet)
    };
    let is_checked = |table: &Table| !table.is_multi() && !recorded.whole.contains(&table.storage);
    let mut checks = Checks::new();
    let first = Reread::with_first_settings(&recorded.reads);
    for (tablet, read) in recorded.reads.iter().chain(&first) {
        for (_, keyspace, brought) in read.brought().into_iter().filter(|(table, ..)| is_checked(table)) {
            tablets_of(keyspace).for_each(|other| add_once(&mut checks.entry(other).or_default().0, brought.clone()));
        }
        checks.entry(*tablet).or_default().0.push(read.clone());
    }
    // Later storages are the transaction's own.
    for storage in recorded.whole.iter().filter(|storage| catalog.header().has_issued_storage(**storage)) {
        let table = catalog.table_of_storage(*storage).ok_or_else(not_serializable)?;
        for tablet in tablets_of(table.keyspace).filter(|_| !table.is_multi()) {
            checks.entry(tablet).or_default().1.push(*storage);
        }
    }
    Ok(checks)
}

/// The fragments of one exchange all bring the same rows, and are recorded one after the other.
fn add_once(reads: &mut Vec<Reread>, read: Reread) {
    let is_same = |known: &Reread| match (known, &read) {
        (Reread::Scans { plan, context }, Reread::Scans { plan: other, context: of_other }) => {
            std::sync::Arc::ptr_eq(plan, other) && std::sync::Arc::ptr_eq(context, of_other)
        }
        _ => false,
    };
    if !reads.iter().rev().take(8).any(is_same) {
        reads.push(read);
    }
}

fn not_serializable() -> Error {
    let message = "could not serialize access due to read/write dependencies among transactions";
    Error::new(SqlState::SERIALIZATION_FAILURE, message)
        .with_detail("Another transaction has changed rows that this one has read, or rows that its conditions match.")
        .with_hint("The transaction might succeed if retried.")
}
