//! A namespace: a table `(partition_key, clustering_key, value)` of schema `kv`, and how records are its rows.
//!
//! An absent clustering key is the empty string. A row whose value is NULL is no record. Keys encode `text` and `bytea` alike, so
//! their order is that of their bytes.

use super::{invalid, multi::MergeState};
use crate::{
    base::{
        boxed::boxed,
        ids::{ColumnId, IndexId, SchemaId, TabletId},
        key::{self, PREFIX_BYTES},
        limits::{KEY_BYTES_MAX, RECORD_KEY_BYTES_MAX},
        modes::CrdtKind,
        row::{RowEncoder, RowReader},
        sqlstate::SqlState,
        text::shorten,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
        write::{Write, WriteKind, check_key_bytes},
    },
    catalog::{Catalog, Column, Index, Keyspace, RECORDS_COLUMNS, Table, trigger::TriggerEvent},
    error::{Error, Result},
    kv::{
        Kv,
        records::{bucket_tablets, check_value},
    },
    rpc::calls,
    sql::{modify::Layout, names::quote},
    txn::{ReadView, SchemaVersion, TableUse},
};
use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
    sync::Arc,
};

/// The namespace of the built-in table, whatever name the catalog has recorded for that.
pub const DEFAULT_NAMESPACE: &str = "records";
/// The position of `value` in a row.
pub(super) const VALUE: usize = 2;

/// Names a record within its namespace.
#[derive(Clone, Copy, Debug)]
pub struct RecordKey<'a> {
    /// Decides the record's partition.
    pub partition: &'a [u8],
    /// Orders the records of one partition key. Empty if there is none.
    pub clustering: &'a [u8],
}

/// One version of a record.
#[derive(Clone, Debug)]
pub struct Record {
    bytes: Vec<u8>,
    /// Where both keys and the value lie in `bytes`.
    columns: [Range<usize>; 3],
    /// When it was committed. For a transaction's own write, the snapshot at which that was made.
    pub timestamp: Timestamp,
    pub(super) state: Option<Box<MergeState>>,
}

impl Record {
    pub(super) fn uncommitted(key: RecordKey<'_>, value: &[u8], timestamp: Timestamp) -> Record {
        let bytes = [key.partition, key.clustering, value].concat();
        let (first, second) = (key.partition.len(), key.partition.len() + key.clustering.len());
        Record { columns: [0..first, first..second, second..bytes.len()], bytes, timestamp, state: None }
    }

    /// Its keys.
    pub fn key(&self) -> RecordKey<'_> {
        RecordKey { partition: &self.bytes[self.columns[0].clone()], clustering: &self.bytes[self.columns[1].clone()] }
    }

    /// Its value; empty for a counter or set.
    pub fn value(&self) -> &[u8] {
        &self.bytes[self.columns[VALUE].clone()]
    }

    /// Its siblings, or the value of a counter or set.
    pub fn state(&self) -> Option<&MergeState> {
        self.state.as_deref()
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.bytes.len() + self.state().map_or(0, MergeState::bytes) + size_of::<Record>()
    }
}

/// The namespaces that were used with this core's current catalog.
#[derive(Default)]
pub(super) struct NamespaceCache(RefCell<(Arc<Catalog>, BTreeMap<String, Rc<Namespace>>)>);

impl NamespaceCache {
    #[inline]
    pub fn get(&self, kv: &Kv, name: &str) -> Result<Rc<Namespace>> {
        let (catalog, namespaces) = &mut *self.0.borrow_mut();
        if !kv.router().tablets().own().with_catalog(|current| std::ptr::eq(current, &**catalog)) {
            *catalog = kv.router().catalog();
            namespaces.clear();
        }
        if let Some(found) = namespaces.get(name) {
            return Ok(found.clone());
        }
        let found = Rc::new(Namespace::resolve(catalog, name)?);
        namespaces.insert(name.into(), found.clone());
        Ok(found)
    }
}

/// A namespace in one version of the catalog.
pub struct Namespace {
    catalog: Arc<Catalog>,
    pub table: Arc<Table>,
    pub keyspace: Arc<Keyspace>,
    /// Whether its columns are `text`, and not `bytea`.
    pub is_text: bool,
    is_plain: bool,
    bucket_tablets: OnceCell<Vec<Option<TabletId>>>,
}

/// The schema and the name of the table that a namespace is, or would be.
pub(super) fn table_name<'a>(catalog: &'a Catalog, namespace: &'a str) -> Option<(SchemaId, &'a str)> {
    match catalog.records_entry().filter(|_| namespace == DEFAULT_NAMESPACE) {
        Some(entry) => Some((entry.schema, &entry.name)),
        None => Some((catalog.namespace_schema()?, namespace)),
    }
}

/// The table that has the name of a namespace; 42P01 if there is none.
pub(in crate::coordinator) fn namespace_table<'c>(catalog: &'c Catalog, name: &str) -> Result<&'c Arc<Table>> {
    match table_name(catalog, name).and_then(|(schema, name)| catalog.relation(schema, name)) {
        Some(crate::catalog::Relation::Table(id)) => catalog.table(id).ok_or_else(|| missing(name)),
        _ => Err(missing(name)),
    }
}

fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_TABLE, format!("namespace \"{}\" does not exist", shorten(name)))
        .with_hint("GET /namespaces lists the namespaces, and POST /namespaces creates one.")
}

impl Namespace {
    /// Fails with 42P01 if there is no such table, or it has other columns or another primary key.
    pub fn resolve(catalog: &Arc<Catalog>, name: &str) -> Result<Namespace> {
        let table = namespace_table(catalog, name)?;
        table.namespace_type().ok_or_else(|| {
            missing(name)
                .with_detail("The table of this name has other columns or another primary key than a namespace.")
        })?;
        Namespace::of_table(catalog, table)
    }

    /// Any table, for placing and locking its keys. Its rows are records only if it has the columns of a namespace.
    pub fn of_table(catalog: &Arc<Catalog>, table: &Arc<Table>) -> Result<Namespace> {
        let keyspace = catalog.keyspace(table.keyspace).ok_or_else(|| Error::corrupt("a table has no keyspace"))?;
        Ok(Namespace {
            catalog: catalog.clone(),
            is_text: table.namespace_type() == Some(TypeKind::Text),
            is_plain: table.indexes.is_empty()
                && table.triggers.is_empty()
                && table.live_columns().count() == RECORDS_COLUMNS.len(),
            bucket_tablets: OnceCell::new(),
            table: table.clone(),
            keyspace: keyspace.clone(),
        })
    }

    /// Whether record calls can name it.
    pub fn has_records(&self) -> bool {
        self.table.namespace_type().is_some() && self.catalog.namespace_schema() == Some(self.table.schema)
    }

    /// What messages call it.
    pub fn noun(&self) -> &'static str {
        if self.has_records() { "namespace" } else { "table" }
    }

    /// The table's name in SQL, with its schema.
    pub fn qualified_name(&self) -> String {
        let schema = self.catalog.schema(self.table.schema).map_or("", |schema| schema.name.as_str());
        format!("{}.{}", quote(schema), quote(&self.table.name))
    }

    /// Whether a row can be written without reading the old one or looking at triggers.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// The type of its values, if they are counters or sets.
    pub fn crdt(&self) -> Option<CrdtKind> {
        self.table.columns.get(VALUE)?.crdt
    }

    pub fn catalog_version(&self) -> u64 {
        self.catalog.version()
    }

    pub fn version(&self) -> TableUse {
        TableUse::of(&self.table)
    }

    /// A view that a leader rejects if it knows a newer version of the table.
    pub fn view(&self, at: Timestamp) -> ReadView {
        let schema = SchemaVersion { catalog: self.catalog.version(), table: Some(self.version()) };
        ReadView { schema: Some(schema), ..ReadView::at(at) }
    }

    pub fn count_op(&self, kv: &Kv, stored: &[u8]) {
        kv.ops().record(&self.catalog, &self.table, stored);
    }

    /// The same for a sampled operation, which stands for `weight` of them.
    pub fn count_weighted(&self, kv: &Kv, stored: &[u8], weight: u64) {
        kv.ops().record_weighted(&self.catalog, &self.table, stored, weight);
    }

    /// The indexes on fields of the value, each with its field.
    pub fn field_indexes(&self) -> impl Iterator<Item = (&Index, &str)> {
        self.table.indexes.iter().filter_map(|index| {
            let (column, field) = index.field()?;
            (column == ColumnId(VALUE as u16)).then_some((index, field))
        })
    }

    /// The index to look a field up in: a global one if there is one. 42704 if there is none.
    pub fn index_on(&self, field: &str) -> Result<&Index> {
        let indexes = self.field_indexes().filter(|(_, indexed)| *indexed == field).map(|(index, _)| index);
        let ascending = indexes.filter(|index| index.columns.iter().all(|part| !part.descending));
        ascending.max_by_key(|index| index.is_global()).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_OBJECT, format!("field \"{}\" has no index", shorten(field))).with_hint(
                "Add it to the namespace's index_fields or global_index_fields with PATCH /namespaces/{name}.",
            )
        })
    }

    /// Fails with 22021 for bytes that a `text` column cannot hold.
    #[inline]
    fn check_encoding(&self, bytes: &[u8]) -> Result<()> {
        if self.is_text { as_text(bytes).map(drop) } else { Ok(()) }
    }

    /// The user key of a record's row.
    pub fn stored_key(&self, key: RecordKey<'_>) -> Result<Vec<u8>> {
        let mut stored = Vec::new();
        self.locate(key, &mut stored)?;
        Ok(stored)
    }

    /// Appends that key to `out`, and returns its tablet. After an error, `out` may end with a part of it.
    pub fn locate(&self, key: RecordKey<'_>, out: &mut Vec<u8>) -> Result<TabletId> {
        self.check_encoding(key.partition)?;
        self.check_encoding(key.clustering)?;
        let bytes = key.partition.len() + key.clustering.len();
        check_key_bytes(bytes, RECORD_KEY_BYTES_MAX)?;
        let start = out.len();
        out.resize(start + PREFIX_BYTES + 2 * (bytes + 3), 0);
        let (prefix, columns) = out[start..].split_at_mut(PREFIX_BYTES);
        let first_end = key::write_bytes(key.partition, columns);
        let end = first_end + key::write_bytes(key.clustering, &mut columns[first_end..]);
        if PREFIX_BYTES + end > KEY_BYTES_MAX && !self.table.has_record_limits() {
            check_key_bytes(PREFIX_BYTES + end, KEY_BYTES_MAX)?;
        }
        let partition_key = match self.table.partition_columns {
            Some(1) => &columns[..first_end],
            _ => self.table.partition_key(&columns[..end]),
        };
        let position = self.keyspace.partitioner().position(partition_key);
        prefix.copy_from_slice(&key::prefix(self.table.storage, IndexId::PRIMARY, position.bucket()));
        let tablets = self.bucket_tablets.get_or_init(|| bucket_tablets(&self.keyspace));
        let tablet = tablets[usize::from(position.bucket().0)].unwrap_or_else(|| self.keyspace.tablet_at(&position));
        out.truncate(start + PREFIX_BYTES + end);
        Ok(tablet)
    }

    /// What precedes the encoded key columns of a row in its user key.
    pub fn prefix_of(&self, columns: &[u8]) -> [u8; PREFIX_BYTES] {
        let bucket = key::partition_of(self.table.partition_key(columns), self.keyspace.partitioner().buckets());
        key::prefix(self.table.storage, IndexId::PRIMARY, bucket)
    }

    pub fn tablet_of(&self, stored: &[u8]) -> Result<TabletId> {
        self.keyspace.tablet_of_key(&self.table, stored).ok_or_else(|| Error::internal("a key belongs to no tablet"))
    }

    /// The record with a user key, at the timestamp of an open snapshot.
    pub async fn read(&self, kv: &Kv, stored: Vec<u8>, at: Timestamp) -> Result<Option<Record>> {
        let tablet = self.tablet_of(&stored)?;
        match kv.router().call(tablet, calls::GetVersion { view: self.view(at), key: stored }).await? {
            Some((row, at)) => self.decode(row, at),
            None => Ok(None),
        }
    }

    /// The same with the writes that the view's transaction has sent, which have the timestamp of its snapshot.
    pub async fn read_in(&self, kv: &Kv, stored: Vec<u8>, view: ReadView) -> Result<Option<Record>> {
        if view.transaction.is_none() {
            return self.read(kv, stored, view.snapshot).await;
        }
        // The call that tells a timestamp sees only committed versions.
        let committed = self.read(kv, stored.clone(), view.snapshot).await?;
        let keys = [(self.tablet_of(&stored)?, stored)];
        let Some(row) = boxed(kv.get_many(view, &keys, |_| Ok(()))).await?.pop().flatten() else { return Ok(None) };
        let at = committed.filter(|record| record.bytes == row).map_or(view.snapshot, |record| record.timestamp);
        self.decode(row, at)
    }

    /// The record in a stored row, which is not copied.
    pub fn decode(&self, row: Vec<u8>, at: Timestamp) -> Result<Option<Record>> {
        let reader = RowReader::new(&row)?;
        let columns = match self.crdt() {
            None => self.leading_columns(reader)?,
            Some(_) => {
                let [partition, clustering] = self.leading_columns(reader)?;
                [partition, clustering, Some(&row[..0])]
            }
        };
        let [Some(partition), Some(clustering), Some(value)] = columns else { return Ok(None) };
        let columns = [partition, clustering, value].map(|column| {
            let start = column.as_ptr().addr() - row.as_ptr().addr();
            start..start + column.len()
        });
        Ok(Some(Record { bytes: row, columns, timestamp: at, state: None }))
    }

    /// The value in a stored row, unless that is a counter or set.
    #[inline]
    pub fn value_of<'r>(&self, row: &'r [u8]) -> Result<Option<&'r [u8]>> {
        let [_, _, value] = self.leading_columns(RowReader::new(row)?)?;
        Ok(value)
    }

    #[inline]
    fn leading_columns<'r, const N: usize>(&self, reader: RowReader<'r>) -> Result<[Option<&'r [u8]>; N]> {
        match self.is_text {
            true => Ok(reader.leading_text::<N>()?.map(|column| column.map(str::as_bytes))),
            false => reader.leading_bytes(),
        }
    }

    /// Fails for a value that is too long, or is not of the namespace's type.
    pub fn check_value(&self, kv: &Kv, value: Option<&[u8]>) -> Result<()> {
        check_value(kv, value)?;
        self.check_encoding(value.unwrap_or_default())
    }

    /// Fails with 0A000 if a put or delete would skip a trigger. CREATE TRIGGER refuses a namespace, but a catalog of an
    /// earlier release may have one.
    pub fn check_no_trigger(&self, is_delete: bool) -> Result<()> {
        let events: &[TriggerEvent] =
            if is_delete { &[TriggerEvent::Delete] } else { &[TriggerEvent::Insert, TriggerEvent::Update] };
        let mut triggers = self.table.triggers.iter();
        let skipped = triggers.find(|it| it.is_enabled(false) && it.events.iter().any(|event| events.contains(event)));
        let Some(trigger) = skipped else { return Ok(()) };
        let message =
            format!("a key-value call cannot fire trigger \"{}\" of table \"{}\"", trigger.name, self.table.name);
        Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Write with SQL, or drop the trigger."))
    }

    /// The only write that a change takes if the namespace [is plain](Namespace::is_plain).
    pub fn blind_write(&self, kv: &Kv, stored: Vec<u8>, key: RecordKey<'_>, value: Option<&[u8]>) -> Result<Write> {
        check_value(kv, value)?;
        let Some(value) = value else { return Ok(Write { key: stored, kind: WriteKind::Delete }) };
        Ok(Write { key: stored, kind: WriteKind::Put(self.encode_row(key, value)?) })
    }

    /// The stored row of a record, without further columns.
    pub fn encode_row(&self, key: RecordKey<'_>, value: &[u8]) -> Result<Vec<u8>> {
        let mut row = Vec::with_capacity(key.partition.len() + key.clustering.len() + value.len() + 24);
        let mut encoder = RowEncoder::new(self.table.version, RECORDS_COLUMNS.len(), &mut row);
        for column in [key.partition, key.clustering, value] {
            match self.is_text {
                true => encoder.push_text(as_text(column)?),
                false => encoder.push_bytes(column),
            }
        }
        Ok(row)
    }

    /// The writes of a row and its index entries, given the stored row that they replace. Further columns keep their values.
    pub fn writes(&self, key: RecordKey<'_>, old: Option<&[u8]>, value: Option<&[u8]>) -> Result<Vec<Write>> {
        let (layout, stored) = (Layout::new(&self.table, &self.keyspace), self.stored_key(key)?);
        let old = old.map(|row| self.row_values(row)).transpose()?;
        match (old, value) {
            (None, None) => Ok(vec![Write { key: stored, kind: WriteKind::Delete }]),
            (Some(old), None) => layout.delete(&stored, &old),
            (Some(old), Some(value)) => {
                let mut new = old.clone();
                new[VALUE] = self.to_value(value)?;
                layout.update(&stored, &old, &new)
            }
            (None, Some(value)) => {
                let mut writes = layout.insert(&self.new_row(key, value)?, 0)?;
                // A record that another transaction has created meanwhile is a conflict, not a duplicate.
                if let Some(Write { kind, .. }) = writes.first_mut()
                    && let WriteKind::Insert(row) = kind
                {
                    *kind = WriteKind::Put(std::mem::take(row));
                }
                Ok(writes)
            }
        }
    }

    fn row_values(&self, row: &[u8]) -> Result<Vec<Value>> {
        let column = |column: &Column| Ok((column.data_type, column.missing_value()?));
        RowReader::new(row)?.values(&self.table.columns.iter().map(column).collect::<Result<Vec<_>>>()?)
    }

    fn new_row(&self, key: RecordKey<'_>, value: &[u8]) -> Result<Vec<Value>> {
        let mut further = self.table.live_columns().skip(RECORDS_COLUMNS.len());
        if let Some((_, column)) = further.find(|(_, column)| column.default.is_some()) {
            let what = format_args!("creating a record in a namespace whose column \"{}\" has a default", column.name);
            return Err(Error::unsupported(what).with_hint("Insert the row with SQL, or drop the default."));
        }
        let mut values = vec![self.to_value(key.partition)?, self.to_value(key.clustering)?, self.to_value(value)?];
        values.resize(self.table.columns.len(), Value::Null);
        Ok(values)
    }

    pub fn to_value(&self, bytes: &[u8]) -> Result<Value> {
        Ok(if self.is_text { Value::text(as_text(bytes)?) } else { Value::bytea(bytes) })
    }
}

#[inline]
pub(super) fn as_text(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).ok().filter(|_| memchr::memchr(0, bytes).is_none()).ok_or_else(|| {
        Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, "a text namespace takes only UTF-8 without NUL characters")
            .with_hint("Use a namespace whose value_type is bytea.")
    })
}

/// Adds a key column.
#[inline]
pub(super) fn encode_column(bytes: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + 2 * bytes.len() + 3, 0);
    let length = key::write_bytes(bytes, &mut out[start..]);
    out.truncate(start + length);
}

/// Takes a key column from the front.
pub(super) fn decode_column(columns: &mut &[u8]) -> Option<Vec<u8>> {
    match key::decode_value(columns, DataType::of(TypeKind::Bytea), false) {
        Ok(Value::Bytea(bytes)) => Some(bytes.to_vec()),
        _ => None,
    }
}

/// The partition key and the clustering key in encoded key columns; 22023 for other bytes.
pub(super) fn decode_key(mut columns: &[u8]) -> Result<[Vec<u8>; 2]> {
    match (decode_column(&mut columns), decode_column(&mut columns), columns) {
        (Some(partition), Some(clustering), []) => Ok([partition, clustering]),
        _ => Err(invalid("the cursor names no record", "Pass the `next` of the page before, unchanged.")),
    }
}
