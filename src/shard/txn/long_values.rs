//! Splits rows with long values on their way into the log or a bulk's SSTables (`base::row::long`).
//!
//! Buffers, locks and calls know only whole rows. Each write of a row is compared with the version that it replaces: an unchanged
//! value is left out, and one that the row has no more is deleted. If that version is not known, every value is written and every
//! other long key that the row could have is deleted, which is right whatever was there.
//!
//! A row may refer to a value of a pending commit, which precedes it in the same log, or of an earlier statement of its own
//! transaction, which is never rolled back alone.

use super::{
    Broken, Failure, ReadView, Transactions,
    applying::Changes,
    fence::Fences,
    pending::{Pending, PendingTable},
    row_change::is_committed,
    state::State,
};
use crate::{
    base::{
        ids::{StorageId, TransactionId},
        limits::BATCH_BYTES,
        pack::Pack,
        row::long::{self, INLINE_BYTES_MAX, Unread},
        time::Timestamp,
    },
    catalog::FIRST_USER_STORAGE,
    storage::lsm::{Bulk, Newest, RowLookup, View},
};

/// Whether a value is long enough to be a row with a long value.
#[inline]
pub(super) fn is_long(value: Option<&[u8]>) -> bool {
    value.is_some_and(|value| value.len() > INLINE_BYTES_MAX)
}

/// Splits the rows that a tablet's leader writes.
#[derive(Clone, Copy)]
pub(super) struct Splitter<'a>(pub &'a Transactions);

impl Splitter<'_> {
    /// Whether a write may add or delete long keys.
    #[inline]
    fn concerns(self, key: &[u8], value: Option<&[u8]>) -> bool {
        is_long(value) || self.0.lsm().long_columns().concern(key, Unread::default())
    }

    /// Splits changes of different keys, in the step that appends their record.
    #[inline]
    pub fn split(self, changes: &mut Changes, state: &State, transaction: Option<TransactionId>) {
        if changes.iter().any(|(key, value)| self.concerns(key, value.as_deref())) {
            self.split_changes(changes, state, transaction);
        }
    }

    #[cold]
    fn split_changes(self, changes: &mut Changes, state: &State, transaction: Option<TransactionId>) {
        let (stored, mut added) = (RowLookup::new(self.0.lsm(), Unread::all_but([])), Changes::new());
        let State { pending, fences, .. } = state;
        let is_other = |commit: &Pending| transaction.is_none() || commit.transaction != transaction;
        for (key, value) in changes.iter_mut().filter(|(key, value)| self.concerns(key, value.as_deref())) {
            let applied;
            let old = if pending.on_key(key, is_other).is_some() && !self.0.is_broken(Broken::KeepsReplacedValues) {
                pending.newest_commit(key).and_then(|commit| commit.version_of(key))
            } else {
                applied = stored.newest_cached(key).unwrap_or((Newest::Unknown, None));
                // A transaction has waited for the open versions of all others.
                let is_known = is_committed(self.0, applied.0) || transaction.is_some() && applied.0 != Newest::Unknown;
                is_known.then_some(applied.1.as_deref())
            };
            if let Some(row) =
                self.split_row(key, value.as_deref(), old.map(Option::unwrap_or_default), fences, &mut added)
            {
                *value = Some(row);
            }
        }
        changes.append(&mut added);
    }

    /// Adds the changes of a row's long keys, and returns the row if it is split. `old` is the stored version that the write
    /// replaces: empty if there is none, and `None` if that is not known.
    fn split_row(
        self,
        key: &[u8],
        row: Option<&[u8]>,
        old: Option<&[u8]>,
        fences: &Fences,
        added: &mut Changes,
    ) -> Option<Vec<u8>> {
        let storage = long::storage_of_row(key).filter(|storage| *storage >= FIRST_USER_STORAGE)?;
        let (columns, old) = (self.0.lsm().long_columns(), old.and_then(|old| long::references(old).ok()));
        let mut unused = match &old {
            Some(references) => references.iter().map(|it| it.column).collect(),
            None => columns.of(storage),
        };
        let split = row.filter(|row| is_long(Some(row)) && self.may_split(storage, fences)).and_then(|row| {
            let random = || u128::from(self.0.0.env.random_u64());
            long::split(row, old.as_deref().unwrap_or_default(), (random() << 64) | random(), |column| {
                columns.admit(storage, column)
            })
        });
        let (row, values) = split.map(|split| (split.row, split.values)).unzip();
        for (column, value) in values.unwrap_or_default() {
            unused.retain(|other| *other != column);
            added.extend(value.map(|value| (long::long_key(key, column), Some(value))));
        }
        if !self.0.is_broken(Broken::LeaksLongValues) {
            added.extend(unused.into_iter().map(|column| (long::long_key(key, column), None)));
        }
        row
    }

    /// Multi-leader replicas merge whole records. The key-value calls always read and write the value, so they would gain nothing.
    ///
    /// The rows of the table that serves as `kv.records` must not be split while it does (`delete_range.rs`). Earlier ones may be.
    fn may_split(self, storage: StorageId, fences: &Fences) -> bool {
        let catalog = self.0.0.catalog.borrow();
        let records = catalog.records_table().map(|table| table.id);
        let stays_whole = match catalog.table_of_storage(storage) {
            Some(table) => {
                // A table that is being restored or copied has no schema yet.
                let may_become_namespace = table.is_companion() && table.namespace_type().is_some();
                table.is_multi() || records == Some(table.id) || catalog.is_namespace(table) || may_become_namespace
            }
            // The storage is temporary, or new in the writer's transaction. `kv.records` gets a new one only while it is locked.
            None => !storage.is_temporary() && records.is_some_and(|table| fences.is_locked(table)),
        };
        !stays_whole
    }

    /// Whether a bulk needs [`Splitter::split_bulk`].
    pub fn concerns_bulk(self, bulk: &Bulk) -> bool {
        let has_columns = |storage: StorageId| !self.0.lsm().long_columns().of(storage).is_empty();
        let may_concern = bulk.longest_entry > INLINE_BYTES_MAX || bulk.storages().into_iter().any(has_columns);
        may_concern && bulk.entries().any(|it| is_long(it.value) || !it.insert && self.concerns(it.key, None))
    }

    /// Splits the rows of a sorted bulk. It must be installed only if the `writer` sees the newest version of each key.
    pub async fn split_bulk(self, bulk: &Bulk, writer: &View) -> Result<Bulk, Failure> {
        let stored = RowLookup::new(self.0.lsm(), Unread::all_but([]));
        let (mut split, mut pack, mut added) = (Bulk::default(), Pack::default(), Changes::new());
        for entry in bulk.entries() {
            let found;
            let old = if entry.insert || !self.concerns(entry.key, entry.value) {
                Some(&[][..])
            } else if writer.snapshot == Timestamp::MAX
                || self.0.commit_before(&ReadView::at(writer.snapshot), entry.key).is_some()
            {
                None
            } else {
                found = stored.get(writer, entry.key).await?;
                Some(found.as_deref().unwrap_or_default())
            };
            let row = self.split_row(entry.key, entry.value, old, &self.0.0.state.borrow().fences, &mut added);
            pack.push(entry.key, row.as_deref().or(entry.value), entry.insert, entry.row);
            added.drain(..).for_each(|(key, value)| pack.push(&key, value.as_deref(), false, entry.row));
            if pack.bytes() >= BATCH_BYTES {
                split.take(std::mem::take(&mut pack))?;
            }
            self.0.0.env.yield_if_needed().await;
        }
        if !pack.is_empty() {
            split.take(pack)?;
        }
        Ok(split)
    }

    /// The whole form of the newest pending version of a row. `None` if one of its values is not in memory.
    #[cold]
    pub fn join_pending(self, key: &[u8], row: &[u8], pending: &PendingTable) -> Option<Vec<u8>> {
        let mut values = Vec::new();
        for reference in long::references(row).ok()? {
            let key = long::long_key(key, reference.column);
            let logged = pending.newest_commit(&key).and_then(|commit| commit.version_of(&key)).flatten();
            values.push((reference, logged, self.0.lsm().newest_value_cached(&key).ok()?.1));
        }
        long::join(row, values.iter().map(|(reference, logged, applied)| (*reference, logged.or(applied.as_deref()))))
            .ok()
    }
}
