//! How the keys and values of the key-value calls are rows of `kv.records`, for one version of the catalog.
//!
//! The key is the partition key and the clustering key is empty. Rows with another clustering key, or whose value is NULL, do not
//! exist for these calls.

use crate::{
    base::{
        ids::{ColumnId, IndexId, PartitionId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::{KEY_BYTES_MAX, RECORD_KEY_BYTES_MAX},
        modes::Conflict,
        position::Intervals,
        row::{RowEncoder, RowReader},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        write::{Write, WriteKind, check_key_bytes},
    },
    catalog::{Catalog, Column, Keyspace, RECORDS_COLUMNS, Table},
    error::{Error, Result},
    txn::TableUse,
};
use std::{ops::Range, sync::Arc};

/// Bytes of a stored key beside those of the key itself: the prefix, and the marker and terminator of two columns.
const KEY_FRAME_BYTES: usize = PREFIX_BYTES + 6;
/// The most that a row has beside its key and value.
const ROW_FRAME_BYTES: usize = 16;
/// Stored keys that cannot be longer than this are built on the stack.
const STACK_BYTES: usize = 144;

/// The table of the key-value calls, with what they need to route and encode rows.
#[derive(Debug)]
pub struct RecordLayout {
    catalog_version: u64,
    table: Arc<Table>,
    keyspace: Arc<Keyspace>,
    /// The tablet of each bucket; `None` where several share it.
    bucket_tablets: Vec<Option<TabletId>>,
    /// Whether the first key column alone decides a row's position.
    is_placed_by_key: bool,
    is_plain: bool,
    is_multi: bool,
}

/// Room for one stored key.
pub struct KeyBuffer {
    stack: [u8; STACK_BYTES],
    heap: Vec<u8>,
}

impl Default for KeyBuffer {
    #[inline]
    fn default() -> KeyBuffer {
        KeyBuffer { stack: [0; STACK_BYTES], heap: Vec::new() }
    }
}

impl RecordLayout {
    /// Fails with 55000 if the table was dropped, or has other columns than the calls need.
    pub fn resolve(catalog: &Catalog) -> Result<RecordLayout> {
        let table = catalog.records_table().ok_or_else(|| unusable(catalog, "does not exist"))?;
        let is_usable = |(column, name): (&Column, &str)| {
            let is_bytea = column.data_type == DataType::of(TypeKind::Bytea);
            is_bytea && column.name == name && !column.dropped && column.missing.is_none()
        };
        let usable = table.columns.iter().zip(RECORDS_COLUMNS).filter(|pair| is_usable(*pair)).count();
        let has_key = table.primary_key.as_ref().is_some_and(|key| key.columns == [ColumnId(0), ColumnId(1)]);
        if usable < RECORDS_COLUMNS.len() || !has_key {
            return Err(unusable(catalog, "has other columns or another primary key than the key-value calls need"));
        }
        if table.conflict().is_some_and(|conflict| conflict != Conflict::Lww) {
            return Err(unusable(catalog, "has another conflict mode than 'lww', which the key-value calls need"));
        }
        let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::corrupt("a table has no keyspace"))?;

        Ok(RecordLayout {
            catalog_version: catalog.version(),
            bucket_tablets: bucket_tablets(keyspace),
            is_placed_by_key: table.partition_columns == Some(1),
            // Multi-leader replicas derive their indexes themselves.
            is_plain: (table.indexes.is_empty() || table.is_multi())
                && table.triggers.is_empty()
                && table.live_columns().count() == RECORDS_COLUMNS.len(),
            is_multi: table.is_multi(),
            table: table.clone(),
            keyspace: keyspace.clone(),
        })
    }

    /// The version of the catalog that it was resolved in.
    pub fn catalog_version(&self) -> u64 {
        self.catalog_version
    }

    /// The table.
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Its partition map.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The version of the table that rows are encoded for.
    #[inline]
    pub fn tables(&self) -> [TableUse; 1] {
        [TableUse::of(&self.table)]
    }

    /// Whether a row can be written without reading the old one: the table has no indexes, triggers or further columns.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Whether it is a multi-leader table, whose stored values are records instead of rows.
    #[inline]
    pub fn is_multi(&self) -> bool {
        self.is_multi
    }

    /// Fails with 0A000 if it is a multi-leader table, which has no order of writes and no snapshots that `what` could rely on.
    pub fn check_ordered(&self, what: &str) -> Result<()> {
        if !self.is_multi {
            return Ok(());
        }
        let message = format!("{what} is not possible in the multi-leader table \"{}\"", self.table.name);
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Use the calls on single keys, or create the table anew with replication = 'raft'."))
    }

    /// The stored key of a key, and the tablet that has it.
    #[inline]
    pub fn locate<'b>(&self, key: &[u8], buffer: &'b mut KeyBuffer) -> Result<(&'b [u8], TabletId)> {
        check_key_bytes(key.len(), RECORD_KEY_BYTES_MAX)?;
        let bytes_max = 2 * key.len() + KEY_FRAME_BYTES;
        let stored = if bytes_max <= STACK_BYTES {
            &mut buffer.stack[..]
        } else {
            buffer.heap.resize(bytes_max, 0);
            &mut buffer.heap[..]
        };
        let first_end = PREFIX_BYTES + key::write_bytes(key, &mut stored[PREFIX_BYTES..]);
        let end = first_end + key::write_bytes(&[], &mut stored[first_end..]);
        if end > KEY_BYTES_MAX && !self.table.has_record_limits() {
            check_key_bytes(end, KEY_BYTES_MAX)?;
        }
        let partition_key = &stored[PREFIX_BYTES..if self.is_placed_by_key { first_end } else { end }];
        let position = self.keyspace.partitioner().position(partition_key);
        let bucket = position.bucket();
        let tablet = self.tablet_of_bucket(bucket).unwrap_or_else(|| self.keyspace.tablet_at(&position));
        stored[..PREFIX_BYTES].copy_from_slice(&key::prefix(self.table.storage, IndexId::PRIMARY, bucket));
        Ok((&stored[..end], tablet))
    }

    /// The tablet that has a key.
    pub fn tablet_of(&self, key: &[u8]) -> Result<TabletId> {
        self.locate(key, &mut KeyBuffer::default()).map(|(_, tablet)| tablet)
    }

    /// The bucket that a key is stored under.
    pub fn bucket_of(&self, key: &[u8]) -> Result<PartitionId> {
        let mut buffer = KeyBuffer::default();
        let (stored, _) = self.locate(key, &mut buffer)?;
        Ok(key::split(stored).map(|(_, _, bucket, _)| bucket).unwrap_or_default())
    }

    /// Whether a stored key is at one of these positions.
    pub fn is_at(&self, stored: &[u8], positions: &Intervals) -> bool {
        self.keyspace.partitioner().position_of_key(&self.table, stored).is_some_and(|at| positions.contains(&at))
    }

    /// All buckets.
    pub fn buckets(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.bucket_tablets.len() as u16).map(PartitionId)
    }

    /// The tablet that has all of a bucket, if one does.
    #[inline]
    pub fn tablet_of_bucket(&self, bucket: PartitionId) -> Option<TabletId> {
        self.bucket_tablets.get(usize::from(bucket.0)).copied().flatten()
    }

    /// The positions of a bucket; 22023 if there is no such bucket.
    pub fn positions(&self, bucket: PartitionId) -> Result<Intervals> {
        if usize::from(bucket.0) >= self.bucket_tablets.len() {
            let message = format!("the key-value namespace has no partition {bucket}");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_hint("Ask key_value_partition for the partition of a key."));
        }
        Ok(positions_of(&self.keyspace, bucket))
    }

    /// The stored keys of a bucket from `from` up to `to`, which is excluded, or to the end of the bucket.
    pub fn range(&self, bucket: PartitionId, from: &[u8], to: Option<&[u8]>) -> Range<Vec<u8>> {
        let prefix = key::prefix(self.table.storage, IndexId::PRIMARY, bucket);
        let bound = |key: &[u8]| {
            let mut bound = vec![0; 2 * key.len() + KEY_FRAME_BYTES];
            bound[..PREFIX_BYTES].copy_from_slice(&prefix);
            let length = PREFIX_BYTES + key::write_bytes(key, &mut bound[PREFIX_BYTES..]);
            bound.truncate(length);
            bound
        };
        // No key column begins with this byte.
        bound(from)..to.map_or_else(|| [&prefix[..], &[u8::MAX]].concat(), bound)
    }

    /// Adds the row of a key and value to `out`.
    #[inline]
    pub fn encode_row(&self, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        out.reserve(key.len() + value.len() + ROW_FRAME_BYTES);
        let mut row = RowEncoder::new(self.table.version, RECORDS_COLUMNS.len(), out);
        for column in [key, &[], value] {
            row.push_bytes(column);
        }
    }

    /// The write that gives a key a value, or removes it, and the tablet that takes it.
    pub fn write(&self, key: &[u8], value: Option<&[u8]>) -> Result<(TabletId, Write)> {
        let mut buffer = KeyBuffer::default();
        let (stored, tablet) = self.locate(key, &mut buffer)?;
        let kind = value.map_or(WriteKind::Delete, |value| {
            let mut row = Vec::new();
            self.encode_row(key, value, &mut row);
            WriteKind::Put(row)
        });
        Ok((tablet, Write { key: stored.to_vec(), kind }))
    }
}

/// The key and value of a stored row, where they lie; `None` for a row that the key-value calls do not see.
#[inline]
pub fn decode_record(row: &[u8]) -> Result<Option<(&[u8], &[u8])>> {
    Ok(match RowReader::new(row)?.leading_bytes()? {
        [Some(key), Some([]), Some(value)] => Some((key, value)),
        _ => None,
    })
}

/// The tablet of each bucket; `None` where several share it.
pub fn bucket_tablets(keyspace: &Keyspace) -> Vec<Option<TabletId>> {
    let only_tablet = |bucket| {
        let positions = positions_of(keyspace, PartitionId(bucket));
        let tablet = keyspace.tablet_at(positions.bounds().first()?);
        keyspace.owned_by(tablet).covers(&positions).then_some(tablet)
    };
    (0..keyspace.partitioner().buckets()).map(only_tablet).collect()
}

/// A range table has one bucket for all its positions.
fn positions_of(keyspace: &Keyspace, bucket: PartitionId) -> Intervals {
    if keyspace.partitioner().is_ordered() { Intervals::between(&[], None) } else { Intervals::bucket(bucket) }
}

fn unusable(catalog: &Catalog, why: &str) -> Error {
    let entry = catalog.records_entry();
    let name = entry.and_then(|entry| Some(format!("{}.{}", catalog.schema(entry.schema)?.name, entry.name)));
    let name = name.unwrap_or_else(|| "kv.records".into());
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("the table {name} {why}")).with_hint(format!(
        "Create it anew: CREATE TABLE {name} (partition_key bytea, clustering_key bytea, value bytea, \
         PRIMARY KEY (partition_key, clustering_key)) PARTITION BY HASH (partition_key)."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{limits::RECORD_ENCODED_KEY_BYTES_MAX, row, value::Value};

    #[test]
    fn records_are_encoded_and_placed_like_other_rows() {
        let catalog = Catalog::bootstrap(3);
        let layout = RecordLayout::resolve(&catalog).unwrap();
        let bytea = DataType::of(TypeKind::Bytea);
        let of_zeros = [1, 64, 65, 66, RECORD_KEY_BYTES_MAX].map(|length| vec![0; length]);
        let with_one_zero = (0..20).map(|at| Vec::from_iter((0..20).map(|place| u8::from(place != at))));
        let others = [vec![], vec![0, 0xFF, 0, 1], vec![0xFF; 200], b"key".to_vec()];
        for key in others.into_iter().chain(of_zeros).chain(with_one_zero) {
            let values = [&key[..], b"", b"value"].map(|bytes| Value::Bytea(bytes.into()));
            let mut columns = Vec::new();
            values[..2].iter().for_each(|value| key::encode_value(value, bytea, false, false, &mut columns));
            let bucket = key::partition_of(layout.table().partition_key(&columns), 128);

            let (tablet, write) = layout.write(&key, Some(b"value")).unwrap();
            assert_eq!(key::split(&write.key), Some((layout.table().storage, IndexId::PRIMARY, bucket, &columns[..])));
            assert!(write.key.len() <= RECORD_ENCODED_KEY_BYTES_MAX);
            assert_eq!(catalog.tablet_of_key(&write.key), Some(tablet));
            assert_eq!(write.value().unwrap(), row::encode(1, &values, &[bytea; 3]));
            assert_eq!(decode_record(write.value().unwrap()).unwrap(), Some((&key[..], &b"value"[..])));
            assert!(layout.range(bucket, &key, None).contains(&write.key));
            assert!(!layout.range(bucket, b"", Some(&key)).contains(&write.key));
        }
        assert!(layout.write(&[1; RECORD_KEY_BYTES_MAX + 1], None).is_err());
    }
}
