//! Secondary indexes. Each replica derives the entries from its own merged rows, in the same commit; they are never replicated.
//!
//! A schema change cannot stop the writers of all replicas, some of which may be cut off. So a replica builds a new index by
//! itself when its catalog shows it, a page at a time between other writes, and reads of the index wait for that.

use super::{
    batch::Batch,
    long_entries, not_yet,
    replica::Replica,
    state::{HEAD_BYTES, Kind, field, row_key, rows_between},
    writer::Work,
};
use crate::{
    base::{
        ids::{IndexId, PartitionId, StorageId},
        key::{self, PREFIX_BYTES},
        merge,
        row::RowReader,
        sqlstate::SqlState,
        time::Timestamp,
        value::Value,
    },
    catalog::{Catalog, Index, Table},
    error::{Error, Result},
    storage::lsm::Lsm,
};
use std::{collections::BTreeMap, rc::Rc};

/// Rows that one commit indexes.
const PAGE_ROWS: usize = 1024;
/// A page also ends at so many bytes of entries.
const PAGE_BYTES: usize = 1 << 20;

/// How far an index is built.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// The tablet's last change of ownership when the build began. Rows that have moved here since may lack their entries.
    ownership: Timestamp,
    /// The row to go on from; `None` when all are indexed.
    next: Option<Vec<u8>>,
}

/// The indexes that a replica has entries of. `None` removes one, in a batch.
#[derive(Default)]
pub(super) struct Indexes {
    progress: BTreeMap<(StorageId, IndexId), Option<Progress>>,
    /// False if no row has an entry that is too long, which spares scans the search for those.
    pub has_long_entries: bool,
}

impl Indexes {
    pub async fn read(lsm: &Lsm) -> Result<Indexes> {
        let (prefix, mut indexes) = (row_key(Kind::Index, &[]), Indexes::default());
        let mut cursor = rows_between(lsm, prefix.clone(), &prefix);
        while cursor.next().await? {
            let storage = StorageId(u32::from_be_bytes(field(cursor.key(), HEAD_BYTES)?));
            let index = IndexId(u16::from_be_bytes(field(cursor.key(), HEAD_BYTES + 4)?));
            let progress = match cursor.value() {
                [] => Progress::unbuilt(),
                value => Progress { ownership: Timestamp(u64::from_be_bytes(field(value, 0)?)), next: None },
            };
            indexes.progress.insert((storage, index), Some(progress));
        }
        indexes.has_long_entries = long_entries::exist(lsm).await?;
        Ok(indexes)
    }

    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> + '_ {
        self.progress.iter().map(|((storage, index), progress)| {
            let value =
                |it: &Progress| if it.next.is_none() { it.ownership.0.to_be_bytes().to_vec() } else { Vec::new() };
            (row_key(Kind::Index, &[&storage.0.to_be_bytes(), &index.0.to_be_bytes()]), progress.as_ref().map(value))
        })
    }

    /// Takes over the changes of a batch that was committed.
    pub fn publish(&mut self, changes: Indexes) {
        for (index, progress) in changes.progress {
            match progress {
                None => self.progress.remove(&index),
                progress => self.progress.insert(index, progress),
            };
        }
    }

    /// Fails if a catalog is older than an index here, as it may be after a restart: a write would leave its entries behind.
    pub fn check_known(&self, catalog: &Catalog, storage: StorageId) -> Result<()> {
        let newest = self.progress.range((storage, IndexId::PRIMARY)..=(storage, IndexId(u16::MAX))).next_back();
        match newest.is_some_and(|((_, index), _)| is_newer(catalog, storage, *index)) {
            true => Err(outdated_catalog()),
            false => Ok(()),
        }
    }

    /// The removal of those that were dropped. Their entries are collected with other dropped data.
    pub fn dropped(&self, catalog: &Catalog) -> Indexes {
        let dropped = self.progress.keys().filter(|(storage, index)| is_dropped(catalog, *storage, *index));
        Indexes { progress: dropped.map(|index| (*index, None)).collect(), has_long_entries: false }
    }

    pub fn is_empty(&self) -> bool {
        self.progress.is_empty()
    }

    /// The row at which the build goes on; `None` if it is complete.
    fn next_row(&self, storage: StorageId, index: IndexId, ownership: Timestamp) -> Option<Vec<u8>> {
        let progress =
            self.progress.get(&(storage, index)).and_then(Option::as_ref).filter(|it| it.ownership == ownership);
        progress.map_or(Some(Vec::new()), |progress| progress.next.clone())
    }
}

impl Progress {
    fn unbuilt() -> Progress {
        Progress { ownership: Timestamp::MIN, next: Some(Vec::new()) }
    }
}

fn is_newer(catalog: &Catalog, storage: StorageId, index: IndexId) -> bool {
    catalog.table_of_storage(storage).map_or(!catalog.is_gone(storage), |table| index >= table.next_index)
}

pub(super) fn is_dropped(catalog: &Catalog, storage: StorageId, index: IndexId) -> bool {
    !is_newer(catalog, storage, index) && find(catalog, storage, index).is_none()
}

fn find(catalog: &Catalog, storage: StorageId, index: IndexId) -> Option<(&Table, &Index)> {
    let table = catalog.table_of_storage(storage)?;
    Some((table, table.index(index)?))
}

/// A table that is being restored gets its entries afterwards if they may need types that are not in the catalog yet.
fn is_indexed(table: &Table) -> bool {
    !table.is_companion() || !table.has_computed_columns()
}

fn outdated_catalog() -> Error {
    not_yet("this replica does not have the table's newest definition yet")
}

/// The key of a row's entry in an index. With `is_limited`, one that is too long to be stored fails with 54000.
pub(super) fn entry(
    replica: &Replica,
    catalog: &Catalog,
    (table, index): (&Table, &Index),
    (key, row): (&[u8], &[u8]),
    is_limited: bool,
) -> Result<Vec<u8>> {
    let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::corrupt("a table has no keyspace"))?;
    let is_computed = index.columns.iter().any(|part| table.is_computed(usize::from(part.column.0)));
    let rules = if is_computed { replica.host.rules.get(catalog, table)? } else { None };
    let completed = rules.map(|rules| rules.complete(row, &|_| false)).transpose()?;
    let row = completed.as_deref().unwrap_or(row);
    let (reader, mut values) = (RowReader::new(row)?, vec![Value::Null; table.columns.len()]);
    for position in index.columns.iter().map(|part| usize::from(part.column.0)) {
        let column = &table.columns[position];
        values[position] = reader.get(position, column.data_type)?.map_or_else(|| column.missing_value(), Ok)?;
    }
    (replica.host.index_key)(table, keyspace, index, key, &values, is_limited)
}

/// The key and value that are stored for a row which cannot be refused any more: its entry, or a marker if that is too long.
fn stored_entry(
    batch: &Batch<'_>,
    table: &Table,
    index: &Index,
    key: &[u8],
    row: Option<&[u8]>,
) -> Result<Option<(Vec<u8>, Vec<u8>)>> {
    let Some(row) = row else { return Ok(None) };
    match entry(batch.replica, &batch.catalog, (table, index), (key, row), true) {
        Err(error) if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => {
            // Before the commit, whose rows readers see a moment before its state is published.
            batch.replica.indexes.borrow_mut().has_long_entries = true;
            Ok(Some((long_entries::marker(table.storage, index.id, key), key.to_vec())))
        }
        entry => entry.map(|entry| Some((entry, Vec::new()))),
    }
}

/// Fails if an origin must refuse a row because one of its entries would be too long (54000).
pub(super) fn check_row(batch: &Batch<'_>, storage: StorageId, key: &[u8], row: Option<&[u8]>) -> Result<()> {
    let Some((table, row)) = batch.catalog.table_of_storage(storage).filter(|it| is_indexed(it)).zip(row) else {
        return Ok(());
    };
    table
        .indexes
        .iter()
        .try_for_each(|index| entry(batch.replica, &batch.catalog, (table, index), (key, row), true).map(drop))
}

/// Adds the changes of the entries of a row, given as it was and as it will be.
pub(super) fn update(
    batch: &mut Batch<'_>,
    storage: StorageId,
    key: &[u8],
    [old, new]: [Option<&[u8]>; 2],
) -> Result<()> {
    let Some(table) = batch.catalog.table_of_storage(storage).filter(|it| old != new && is_indexed(it)) else {
        return Ok(());
    };
    for index in &table.indexes {
        if !batch.replica.indexes.borrow().progress.contains_key(&(storage, index.id)) {
            batch.indexes.progress.entry((storage, index.id)).or_insert_with(|| Some(Progress::unbuilt()));
        }
        let before = stored_entry(batch, table, index, key, old)?;
        let after = stored_entry(batch, table, index, key, new)?;
        if before != after {
            batch.changes.extend(before.map(|(entry, _)| (entry, None)));
            batch.changes.extend(after.map(|(entry, value)| (entry, Some(value))));
        }
    }
    Ok(())
}

/// Indexes the next page of rows.
pub(super) async fn build_page(batch: &mut Batch<'_>, storage: StorageId, id: IndexId) -> Result<()> {
    let (replica, catalog) = (batch.replica, batch.catalog.clone());
    let ownership = replica.transactions().ownership_changed_at();
    let from = replica.indexes.borrow().next_row(storage, id, ownership);
    let (Some(from), Some((table, index))) = (from, find(&catalog, storage, id)) else { return Ok(()) };
    let first = key::prefix(storage, IndexId::PRIMARY, PartitionId(0));
    let mut cursor = rows_between(replica.transactions().lsm(), from.max(first.to_vec()), &first[..PREFIX_BYTES - 2]);
    let (mut entries, mut rows, mut bytes, mut next) = (Vec::new(), 0, 0, None);
    while cursor.next().await? {
        if rows == PAGE_ROWS || bytes >= PAGE_BYTES {
            next = Some(cursor.key().to_vec());
            break;
        }
        let row = merge::header(cursor.value())?.row.filter(|_| batch.writer.owns(cursor.key()));
        if let Some((entry, value)) = stored_entry(batch, table, index, cursor.key(), row)? {
            bytes += entry.len() + value.len();
            entries.push((entry, Some(value)));
        }
        rows += 1;
        replica.env().yield_if_needed().await;
    }
    batch.changes.append(&mut entries);
    batch.indexes.progress.insert((storage, id), Some(Progress { ownership, next }));
    Ok(())
}

/// Builds an index unless it is complete.
pub(super) async fn ensure_built(replica: &Replica, storage: StorageId, index: IndexId) -> Result<()> {
    let transactions = replica.transactions();
    while index != IndexId::PRIMARY
        && replica.indexes.borrow().next_row(storage, index, transactions.ownership_changed_at()).is_some()
    {
        if transactions.with_catalog(|catalog| find(catalog, storage, index).is_none()) {
            let error = Error::new(SqlState::SERIALIZATION_FAILURE, "the index was dropped or is not known here yet");
            return Err(error.with_hint("Run the statement again.").with_stale_catalog());
        }
        replica.queue.submit(Work::BuildIndex(storage, index)).await?;
    }
    Ok(())
}

/// Builds the indexes of all tables in the tablet, so that no read has to wait for that.
pub(super) async fn build_all(replica: &Rc<Replica>) -> Result<()> {
    let catalog = replica.transactions().catalog();
    let is_here =
        |table: &Table| catalog.keyspace(table.keyspace).is_some_and(|it| !it.owned_by(replica.tablet.id).is_empty());
    for table in catalog
        .tables()
        .filter(|table| table.is_multi() && !table.indexes.is_empty() && is_indexed(table) && is_here(table))
    {
        for index in &table.indexes {
            ensure_built(replica, table.storage, index.id).await?;
        }
    }
    Ok(())
}
