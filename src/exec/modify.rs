//! From rows to writes: which keys a changed row touches, its index entries included.
//!
//! Pure: it neither reads what is there nor decides conflicts; that is done by the shard that owns each key. NOT NULL is
//! checked here, because it needs nothing but the row.
//!
//! A row's key is its primary key (or a hidden 64-bit row id). It is stored under the bucket of its partition key.
//! A table may have indexes with expressions or predicates, whose stored SQL is not evaluated here. Each row of such a table is
//! followed by the values of [`Table::index_expressions`].
//!
//! Start with [`Layout::insert`].

use super::inverted;
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key,
        limits::{KEY_BYTES_MAX, RECORD_ENCODED_KEY_BYTES_MAX, RECORD_OVERHEAD_BYTES_MAX, ROW_BYTES_MAX},
        row,
        sqlstate::SqlState,
        types::{DataType, Order, TypeKind},
        value::Value,
        write::{Write, WriteKind, check_row_bytes},
    },
    catalog::{Index, IndexColumn, Keyspace, Table, show_value},
    error::{Error, Result},
};
use std::collections::BTreeMap;

/// More writes of one row than this, as a GIN index causes, are not compared pair by pair.
const COMPARED_WRITES_MAX: usize = 64;

/// A table with what turning rows into writes needs at hand.
pub struct Layout<'a> {
    table: &'a Table,
    /// Buckets of the table's keyspace.
    buckets: u16,
    /// Types by stored position.
    types: Vec<DataType>,
}

impl<'a> Layout<'a> {
    /// The layout of a table in its keyspace.
    pub fn new(table: &'a Table, keyspace: &Keyspace) -> Layout<'a> {
        let types = table.columns.iter().map(|column| column.data_type).collect();
        Layout { table, buckets: keyspace.partitioner().buckets(), types }
    }

    /// The writes of a new row. `values` has one value per stored position (NULL for dropped columns); `row_id` is used by
    /// tables without a primary key.
    pub fn insert(&self, values: &[Value], row_id: i64) -> Result<Vec<Write>> {
        let mut writes = Vec::with_capacity(1 + self.table.indexes.len());
        self.insert_into(values, row_id, &mut writes)?;
        Ok(writes)
    }

    /// Appends those writes, of which the row's own is the first.
    #[inline]
    pub fn insert_into(&self, values: &[Value], row_id: i64, writes: &mut Vec<Write>) -> Result<()> {
        self.check_not_null(values)?;
        let (key, first) = (self.row_key(values, row_id)?, writes.len());
        self.index_entries(&key, values, |entry, value| writes.push(Write { key: entry, kind: value }))?;
        writes.insert(first, Write { key, kind: WriteKind::Insert(self.encode_checked(values)?) });
        Ok(())
    }

    /// The writes that remove the row at `key`, which holds `old`.
    pub fn delete(&self, key: &[u8], old: &[Value]) -> Result<Vec<Write>> {
        let mut writes = Vec::with_capacity(1 + self.table.indexes.len());
        writes.push(Write { key: key.to_vec(), kind: WriteKind::Delete });
        self.index_entries(key, old, |entry, _| writes.push(Write { key: entry, kind: WriteKind::Delete }))?;
        Ok(writes)
    }

    /// The writes that turn the row at `key` from `old` into `new`.
    pub fn update(&self, key: &[u8], old: &[Value], new: &[Value]) -> Result<Vec<Write>> {
        self.check_not_null(new)?;
        let moved = self.table.key_positions().any(|position| !same(&old[position], &new[position]));
        if moved {
            let mut writes = self.delete(key, old)?;
            // The row comes last: another one that gets its key then cannot lose the entries that it makes.
            writes.rotate_left(1);
            writes.extend(self.insert(new, 0)?);
            return Ok(merge_same_key(writes));
        }
        let mut writes = vec![Write { key: key.to_vec(), kind: WriteKind::Put(self.encode_checked(new)?) }];
        for index in self.table.indexes.iter().filter(|index| index.is_maintained()) {
            let is_computed = !index.expressions.is_empty() || index.predicate.is_some();
            let unchanged = |part: &IndexColumn| {
                let position = usize::from(part.column.0);
                same(&old[position], &new[position])
            };
            if !is_computed && index.include.is_empty() && index.columns.iter().all(unchanged) {
                continue;
            }
            if index.is_inverted() {
                self.change_inverted_entries(index, key, (old, new), &mut writes)?;
                continue;
            }
            let (before, after) = (self.entry(index, key, old)?, self.entry(index, key, new)?);
            if before == after {
                continue;
            }
            writes.extend(before.map(|(key, _)| Write { key, kind: WriteKind::Delete }));
            writes.extend(after.map(|(key, kind)| Write { key, kind }));
        }
        Ok(merge_same_key(writes))
    }

    /// Adds the writes for the entries of a GIN index that only the old or only the new row has.
    fn change_inverted_entries(
        &self,
        index: &Index,
        key: &[u8],
        (old, new): (&[Value], &[Value]),
        writes: &mut Vec<Write>,
    ) -> Result<()> {
        let (before, after) = (self.inverted_entries(index, key, old)?, self.inverted_entries(index, key, new)?);
        for (own, other, kind) in [(&before, &after, WriteKind::Delete), (&after, &before, WriteKind::Put(Vec::new()))]
        {
            let differing = own.iter().filter(|entry| other.binary_search(entry).is_err());
            writes.extend(differing.map(|entry| Write { key: entry.clone(), kind: kind.clone() }));
        }
        Ok(())
    }

    /// The lock that goes before the writes of an update that changes a unique key. A new primary key needs none: it is a delete.
    pub fn key_change_lock(&self, key: &[u8], old: &[Value], new: &[Value]) -> Option<Write> {
        let changes = |position: usize| !same(&old[position], &new[position]);
        let is_needed = unique_positions(self.table).any(changes) && !self.table.key_positions().any(changes);
        is_needed.then(|| Write { key: key.to_vec(), kind: WriteKind::Lock })
    }

    /// The user key of a row.
    pub fn row_key(&self, values: &[Value], row_id: i64) -> Result<Vec<u8>> {
        let mut draft = KeyDraft::new(24);
        match &self.table.primary_key {
            None => encode_part(&Value::Int8(row_id), DataType::of(TypeKind::Int8), &mut draft.0),
            Some(_) => {
                for position in self.table.key_positions() {
                    encode_part(&values[position], self.types[position], &mut draft.0);
                }
            }
        }
        let bucket = key::partition_of(self.table.partition_key(draft.columns()), self.buckets);
        draft.finish(self.table, IndexId::PRIMARY, bucket)
    }

    /// The user key of the row whose encoded key columns are given.
    pub fn primary_key_from(&self, columns: &[u8]) -> Result<Vec<u8>> {
        row_key_of(self.table, self.buckets, columns)
    }

    /// The stored form of a row.
    pub fn encode(&self, values: &[Value]) -> Vec<u8> {
        row::encode(self.table.version, self.stored(values), &self.types)
    }

    /// The same for a row that is to be written. The tablet checks its size again, but a longer one may not even get there.
    fn encode_checked(&self, values: &[Value]) -> Result<Vec<u8>> {
        let bytes_max = ROW_BYTES_MAX + if self.table.has_record_limits() { RECORD_OVERHEAD_BYTES_MAX } else { 0 };
        // Long strings are refused before they are copied.
        check_row_bytes(row::string_bytes(self.stored(values)), bytes_max)?;
        let row = self.encode(values);
        check_row_bytes(row.len(), bytes_max)?;
        Ok(row)
    }

    /// The entries of all indexes for a row that lies at `row_key`.
    pub fn index_entries(
        &self,
        row_key: &[u8],
        values: &[Value],
        mut entry: impl FnMut(Vec<u8>, WriteKind),
    ) -> Result<()> {
        for index in self.table.indexes.iter().filter(|index| index.is_maintained()) {
            if index.is_inverted() {
                let keys = self.inverted_entries(index, row_key, values)?;
                keys.into_iter().for_each(|key| entry(key, WriteKind::Put(Vec::new())));
            } else if let Some((key, kind)) = self.entry(index, row_key, values)? {
                entry(key, kind);
            }
        }
        Ok(())
    }

    /// The keys of a row's entries in a GIN index, in order.
    fn inverted_entries(&self, index: &Index, row_key: &[u8], values: &[Value]) -> Result<Vec<Vec<u8>>> {
        if !self.meets_predicate(index, values)? {
            return Ok(Vec::new());
        }
        let keys = index.columns.iter().map(|part| match part.expression() {
            None => Ok(&values[usize::from(part.column.0)]),
            Some(place) => self.computed(index, place, values),
        });
        inverted::entries(self.table, index, row_key, &keys.collect::<Result<Vec<_>>>()?)
    }

    /// The entry of one ordered index for a row that lies at `row_key`; `None` if the row does not meet the index's predicate.
    #[inline]
    pub fn entry(&self, index: &Index, row_key: &[u8], values: &[Value]) -> Result<Option<(Vec<u8>, WriteKind)>> {
        if !self.meets_predicate(index, values)? {
            return Ok(None);
        }
        self.index_entry(index, row_key, values).map(Some)
    }

    /// The entry of one index for a row that lies at `row_key`, whatever the predicate says.
    pub fn index_entry(&self, index: &Index, row_key: &[u8], values: &[Value]) -> Result<(Vec<u8>, WriteKind)> {
        let Some((_, _, row_partition, primary_key)) = key::split(row_key) else {
            return Err(Error::internal("row key without a prefix"));
        };
        let (mut draft, is_distinct) = self.key_columns(index, values)?;
        let partition = if index.is_global() { self.global_bucket(index, draft.columns()) } else { row_partition };
        // The primary key is in the value of every unique entry, so that readers treat them alike.
        let mut value = if index.unique { primary_key.to_vec() } else { Vec::new() };
        if !index.include.is_empty() {
            let positions = index.include.iter().map(|column| usize::from(column.0));
            let (included, types): (Vec<Value>, Vec<DataType>) =
                positions.map(|position| (values[position].clone(), self.types[position])).unzip();
            value.extend(row::encode(0, &included, &types));
        }
        if index.is_immediate() && !is_distinct {
            return Ok((draft.finish(self.table, index.id, partition)?, WriteKind::Insert(value)));
        }
        draft.0.extend_from_slice(primary_key);
        Ok((draft.finish(self.table, index.id, partition)?, WriteKind::Put(value)))
    }

    /// The key of a row's entry in a local index that is not unique, however long it is. It may be too long to be stored.
    pub fn long_index_entry(&self, index: &Index, row_key: &[u8], values: &[Value]) -> Result<Vec<u8>> {
        let (_, _, bucket, primary_key) =
            key::split(row_key).ok_or_else(|| Error::internal("row key without a prefix"))?;
        let (draft, _) = self.key_columns(index, values)?;
        Ok([&key::prefix(self.table.storage, index.id, bucket)[..], draft.columns(), primary_key].concat())
    }

    /// What the entries of all rows that collide with this one in a unique index begin with. That is the whole key of the entry
    /// unless the index is deferrable. `None` if the row collides with none: it has a NULL there, or does not meet the predicate.
    pub fn unique_prefix(&self, index: &Index, values: &[Value]) -> Result<Option<Vec<u8>>> {
        if !self.meets_predicate(index, values)? {
            return Ok(None);
        }
        let (draft, is_distinct) = self.key_columns(index, values)?;
        let partition = self.global_bucket(index, draft.columns());
        (!is_distinct).then(|| draft.finish(self.table, index.id, partition)).transpose()
    }

    /// A key in a unique index that all nodes compute alike, and whose lock can stand for all of its values.
    pub fn common_key(&self, index: &Index) -> Result<Vec<u8>> {
        let mut columns = Vec::new();
        for part in &index.columns {
            let data_type = self.table.key_type(index, part);
            key::encode_value(&Value::Null, data_type, part.descending, part.nulls_first, &mut columns);
        }
        assemble(self.table, index.id, self.global_bucket(index, &columns), &columns)
    }

    /// The bucket of the entries of a global index that have these columns.
    #[inline]
    fn global_bucket(&self, index: &Index, columns: &[u8]) -> PartitionId {
        if index.keyspace.is_some() { PartitionId(0) } else { key::partition_of(columns, self.buckets) }
    }

    /// The values of a row in the keys of an index.
    pub fn key_values(&self, index: &Index, values: &[Value]) -> Result<Vec<Value>> {
        let value = |part: &crate::catalog::IndexColumn| match part.expression() {
            None => Ok(values[usize::from(part.column.0)].clone()),
            Some(place) => self.computed(index, place, values).cloned(),
        };
        index.columns.iter().map(value).collect()
    }

    /// The encoded key columns of an index, and whether a NULL makes them distinct from all others.
    fn key_columns(&self, index: &Index, values: &[Value]) -> Result<(KeyDraft, bool)> {
        let mut draft = KeyDraft::new(40);
        let mut null = false;
        index.require_current_keys()?;
        for part in &index.columns {
            let (value, data_type) = match part.expression() {
                None if index.collated.is_empty() => {
                    (&values[usize::from(part.column.0)], self.types[usize::from(part.column.0)])
                }
                None => (&values[usize::from(part.column.0)], self.table.key_type(index, part)),
                Some(place) => (self.computed(index, place, values)?, self.table.key_type(index, part)),
            };
            let field = index.expression.as_ref().map(|expression| expression.evaluate(value));
            let value = field.as_ref().unwrap_or(value);
            if !index.collated.is_empty() {
                check_text_length(self.table, index.id, value, data_type)?;
            }
            null |= matches!(value, Value::Null);
            key::encode_value(value, data_type, part.descending, part.nulls_first, &mut draft.0);
        }
        Ok((draft, null && !index.nulls_not_distinct))
    }

    #[inline]
    fn meets_predicate(&self, index: &Index, values: &[Value]) -> Result<bool> {
        Ok(index.predicate.is_none()
            || matches!(self.computed(index, index.expressions.len(), values)?, Value::Bool(true)))
    }

    /// The value that the caller has computed for an item of [`Index::stored_sql`].
    fn computed<'v>(&self, index: &Index, place: usize, values: &'v [Value]) -> Result<&'v Value> {
        let earlier = self.table.indexes.iter().take_while(|other| other.id != index.id);
        let first: usize = earlier.filter(|other| other.is_maintained()).map(|other| other.stored_sql().count()).sum();
        let value = values.get(self.types.len() + first + place);
        value.ok_or_else(|| Error::internal(format!("a row lacks the computed values of index \"{}\"", index.name)))
    }

    /// A row without the computed values that may follow it.
    #[inline]
    fn stored<'v>(&self, values: &'v [Value]) -> &'v [Value] {
        values.get(..self.types.len()).unwrap_or(values)
    }

    fn check_not_null(&self, values: &[Value]) -> Result<()> {
        for (position, column) in self.table.live_columns() {
            if column.not_null && matches!(values[position], Value::Null) {
                let message = format!(
                    "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
                    column.name, self.table.name
                );
                return Err(Error::new(SqlState::NOT_NULL_VIOLATION, message)
                    .with_detail(format!("Failing row contains ({}).", self.show(values)))
                    .with_table("public", &self.table.name)
                    .with_column(&column.name));
            }
        }
        Ok(())
    }

    fn show(&self, values: &[Value]) -> String {
        let shown = self.table.live_columns().map(|(position, column)| show_value(&values[position], column.data_type));
        shown.collect::<Vec<_>>().join(", ")
    }
}

/// The stored positions in unique indexes on plain columns of all rows. A KEY SHARE lock keeps their values, like the primary key.
pub fn unique_positions(table: &Table) -> impl Iterator<Item = usize> + '_ {
    let is_key = |index: &&Index| index.unique && index.is_plain() && index.expression.is_none();
    table.indexes.iter().filter(is_key).flat_map(|index| &index.columns).map(|part| usize::from(part.column.0))
}

/// The user key of the row whose encoded key columns are given.
pub fn row_key_of(table: &Table, buckets: u16, columns: &[u8]) -> Result<Vec<u8>> {
    assemble(table, IndexId::PRIMARY, key::partition_of(table.partition_key(columns), buckets), columns)
}

/// A collated key holds its text, so one that is too long is refused before the work of making its sort key.
fn check_text_length(table: &Table, index: IndexId, value: &Value, data_type: DataType) -> Result<()> {
    let text = value.as_text().filter(|text| text.len() > KEY_BYTES_MAX && data_type.rules().is_some());
    text.map_or(Ok(()), |text| check_key_length(table, index, Order::uncollated(data_type).key(text.as_bytes()).len()))
}

#[inline]
fn check_key_length(table: &Table, index: IndexId, length: usize) -> Result<()> {
    let length_max = if table.has_record_limits() { RECORD_ENCODED_KEY_BYTES_MAX } else { KEY_BYTES_MAX };
    if length > length_max { Err(long_key(table, index, length, length_max)) } else { Ok(()) }
}

/// `distdb replicate` finds the index by its name in the detail.
#[cold]
fn long_key(table: &Table, index: IndexId, length: usize, length_max: usize) -> Error {
    let found = table.indexes.iter().find(|it| it.id == index);
    let place = found.map(|index| format!(" for index \"{}\"", index.name)).unwrap_or_default();
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("key of table \"{}\" has {length} bytes", table.name))
        .with_detail(format!("The maximum{place} is {length_max} bytes."))
        .with_hint("Index a shorter column, or a hash of the value.")
}

/// A user key whose columns are encoded in place, behind room for its prefix.
struct KeyDraft(Vec<u8>);

impl KeyDraft {
    /// Buffers count a key by its length, so it may not keep more unused memory than this.
    const SPARE_BYTES_MAX: usize = 48;

    #[inline]
    fn new(column_bytes: usize) -> KeyDraft {
        let mut bytes = Vec::with_capacity(key::PREFIX_BYTES + column_bytes);
        bytes.extend_from_slice(&[0; key::PREFIX_BYTES]);
        KeyDraft(bytes)
    }

    #[inline]
    fn columns(&self) -> &[u8] {
        &self.0[key::PREFIX_BYTES..]
    }

    #[inline]
    fn finish(self, table: &Table, index: IndexId, bucket: PartitionId) -> Result<Vec<u8>> {
        let mut bytes = self.0;
        check_key_length(table, index, bytes.len())?;
        bytes[..key::PREFIX_BYTES].copy_from_slice(&key::prefix(table.storage, index, bucket));
        bytes.shrink_to(bytes.len() + Self::SPARE_BYTES_MAX);
        Ok(bytes)
    }
}

fn assemble(table: &Table, index: IndexId, partition: PartitionId, columns: &[u8]) -> Result<Vec<u8>> {
    let length = key::PREFIX_BYTES + columns.len();
    check_key_length(table, index, length)?;
    let mut bytes = Vec::with_capacity(length);
    bytes.extend_from_slice(&key::prefix(table.storage, index, partition));
    bytes.extend_from_slice(columns);
    Ok(bytes)
}

fn encode_part(value: &Value, data_type: DataType, out: &mut Vec<u8>) {
    key::encode_value(value, data_type, false, false, out);
}

/// Equality in which NULL equals NULL and values that print differently (1.0 and 1.00) are different.
fn same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Null, Value::Null) => true,
        (Value::Null, _) | (_, Value::Null) => false,
        _ => left.compare(right).is_eq(),
    }
}

/// Where a key is deleted and written again, the write alone remains, as a put: the old version is the row's own.
fn merge_same_key(writes: Vec<Write>) -> Vec<Write> {
    let mut merged: Vec<Write> = Vec::with_capacity(writes.len());
    let mut places = (writes.len() > COMPARED_WRITES_MAX).then(BTreeMap::new);
    for write in writes {
        let place = match &mut places {
            Some(places) => Some(*places.entry(write.key.clone()).or_insert(merged.len())),
            None => merged.iter().position(|before| before.key == write.key),
        };
        match place.and_then(|place| merged.get_mut(place)) {
            Some(before) => {
                before.kind = match write.kind {
                    WriteKind::Insert(value) | WriteKind::Put(value) => WriteKind::Put(value),
                    other => other,
                };
            }
            None => merged.push(write),
        }
    }
    merged
}
