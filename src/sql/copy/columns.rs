//! Rows of a batch straight to keys, stored rows and index entries, without a value or an allocation for the common types. Schema
//! changes fill new primary keys and indexes with it.
//!
//! It makes what [`Layout`](crate::sql::modify::Layout) makes, for plain indexes and valid rows only. The caller gives all other rows
//! to that, which also reports what is wrong with them.

use super::Made;
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{IndexId, PartitionId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::{KEY_BYTES_MAX, ROW_BYTES_MAX},
        row::encode_batch_row,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Index, Keyspace, Table},
};

/// The buffers in which the writes of one row are put together. Batches have a column for each stored position.
pub struct BatchEncoder<'a> {
    table: &'a Table,
    keyspace: &'a Keyspace,
    key: Vec<u8>,
    row: Vec<u8>,
    /// The row's tablet, if the row itself is written.
    tablet: Option<TabletId>,
    entries: Vec<Entry<'a>>,
}

struct Entry<'a> {
    index: &'a Index,
    /// `None` until [`BatchEncoder::with_index_keyspaces`] has found the index's own.
    keyspace: Option<&'a Keyspace>,
    key: Vec<u8>,
    tablet: TabletId,
    insert: bool,
}

impl<'a> BatchEncoder<'a> {
    /// `None` unless all indexes of the table are plain.
    pub fn new(table: &'a Table, keyspace: &'a Keyspace) -> Option<BatchEncoder<'a>> {
        let entry = |index: &'a Index| {
            let is_plain = index.expression.is_none()
                && index.is_plain()
                && !index.has_extended_entries()
                && index.collated.is_empty();
            let keyspace = index.keyspace.is_none().then_some(keyspace);
            is_plain.then(|| Entry { index, keyspace, key: Vec::new(), tablet: TabletId::default(), insert: false })
        };
        let entries = table.indexes.iter().filter(|index| index.is_maintained()).map(entry).collect::<Option<_>>()?;
        Some(BatchEncoder { table, keyspace, key: Vec::new(), row: Vec::new(), tablet: None, entries })
    }

    /// Adds the keyspaces of the indexes that have their own. Without them, it encodes no row of such a table.
    pub fn with_index_keyspaces(mut self, catalog: &'a Catalog) -> Option<BatchEncoder<'a>> {
        for entry in &mut self.entries {
            if let Some(id) = entry.index.keyspace {
                entry.keyspace = Some(&**catalog.keyspace(id)?);
            }
        }
        Some(self)
    }

    /// Encodes a new row and its index entries. `row_id` is used by tables without a primary key.
    pub fn insert(&mut self, batch: &Batch, row: usize, row_id: i64) -> Option<()> {
        let table = self.table;
        let columns = batch.columns.get(..table.columns.len())?;
        if table.live_columns().any(|(position, column)| column.not_null && columns[position].is_null(row)) {
            return None;
        }
        begin(&mut self.key, table, IndexId::PRIMARY);
        if table.primary_key.is_none() {
            key::encode_value(&Value::Int8(row_id), DataType::of(TypeKind::Int8), false, false, &mut self.key);
        }
        for position in table.key_positions() {
            let data_type = table.columns[position].data_type;
            key::encode_column_value(&columns[position], row, data_type, false, false, &mut self.key);
        }
        let bucket = key::partition_of(table.partition_key(&self.key[PREFIX_BYTES..]), self.buckets());
        self.key[..PREFIX_BYTES].copy_from_slice(&key::prefix(table.storage, IndexId::PRIMARY, bucket));
        self.row.clear();
        encode_batch_row(table.version, columns, row, &mut self.row);
        if self.key.len() > KEY_BYTES_MAX || self.row.len() > ROW_BYTES_MAX {
            return None;
        }
        self.tablet = Some(self.keyspace.tablet_of_key(table, &self.key)?);
        self.encode_entries(columns, row)
    }

    /// Encodes only the index entries of the row that is stored at `row_key`.
    pub fn index(&mut self, batch: &Batch, row: usize, row_key: &[u8]) -> Option<()> {
        self.tablet = None;
        self.key.clear();
        self.key.extend_from_slice(row_key);
        self.encode_entries(&batch.columns, row)
    }

    fn encode_entries(&mut self, columns: &[Column], row: usize) -> Option<()> {
        let table = self.table;
        let (_, _, row_bucket, primary_key) = key::split(&self.key)?;
        for Entry { index, keyspace, key, tablet, insert } in &mut self.entries {
            let keyspace = (*keyspace)?;
            let buckets = keyspace.partitioner().buckets();
            begin(key, table, index.id);
            *insert = index.is_immediate();
            for part in &index.columns {
                let position = usize::from(part.column.0);
                let (column, data_type) = (columns.get(position)?, table.columns[position].data_type);
                // Entries with NULL are never duplicates.
                *insert &= !column.is_null(row);
                key::encode_column_value(column, row, data_type, part.descending, part.nulls_first, key);
            }
            let bucket = if index.is_global() { key::partition_of(&key[PREFIX_BYTES..], buckets) } else { row_bucket };
            key[..PREFIX_BYTES].copy_from_slice(&key::prefix(table.storage, index.id, bucket));
            if !*insert {
                key.extend_from_slice(primary_key);
            }
            *tablet = keyspace.tablet_of_key(table, key).filter(|_| key.len() <= KEY_BYTES_MAX)?;
        }
        Some(())
    }

    fn buckets(&self) -> u16 {
        self.keyspace.partitioner().buckets()
    }

    /// The writes of the row that was encoded last: the row itself, then its index entries.
    pub fn writes(&self) -> impl Iterator<Item = Made<'_>> {
        let row = self.tablet.map(|tablet| Made { tablet, key: &self.key, value: &self.row, insert: true });
        let primary_key = &self.key[PREFIX_BYTES..];
        let entries = self.entries.iter().map(move |entry| Made {
            tablet: entry.tablet,
            key: &entry.key,
            value: if entry.index.unique { primary_key } else { &[] },
            insert: entry.insert,
        });
        row.into_iter().chain(entries)
    }
}

/// Starts a key. Its bucket is set when the columns are known.
fn begin(key: &mut Vec<u8>, table: &Table, index: IndexId) {
    key.clear();
    key.extend_from_slice(&key::prefix(table.storage, index, PartitionId(0)));
}
