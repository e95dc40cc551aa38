//! Descriptors: one serialisable struct per kind of object.

use super::{
    Defaults, HiddenColumn, Index, IndexColumn, Locale, MultiOptions, RowSecurity, StoredSql,
    constraint::{CheckConstraint, ForeignKey},
    expiry::Expiry,
    publication::ReplicaIdentity,
    recorded::Recorded,
    replacement::ReplicationChange,
    trigger::Trigger,
};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, IndexId, KeyspaceId, SchemaId, StorageId, TableId},
        key,
        modes::{CrdtKind, is_default},
        row,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    pub id: DatabaseId,
    pub name: String,
    /// The built-in functions whose privileges were changed here. A key is a name, a space and the argument types.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secured_functions: BTreeMap<String, SecuredFunction>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub defaults: Defaults,
    /// `None` is `C`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locale: Option<Locale>,
    /// `DEFAULTS scalable`: new tables have `partitioning = 'auto'`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_scalable: bool,
}

impl Database {
    /// One in which every role may call every built-in function.
    pub fn new(id: DatabaseId, name: &str) -> Database {
        let (secured_functions, defaults) = (BTreeMap::new(), Defaults::Distdb);
        Database { id, name: name.into(), secured_functions, defaults, locale: None, is_scalable: false }
    }
}

/// A built-in function that has privileges of its own in one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecuredFunction {
    /// The oid under which its privileges are stored. Its oid in `pg_proc` differs between builds.
    pub oid: u32,
    /// The extension that it is dropped with.
    pub extension: Option<u32>,
}

/// A schema within a database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    pub id: SchemaId,
    pub database: DatabaseId,
    pub name: String,
}

/// A table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Table {
    pub id: TableId,
    pub schema: SchemaId,
    pub name: String,
    pub keyspace: KeyspaceId,
    /// Where its rows lie; changes with TRUNCATE and rewrites.
    pub storage: StorageId,
    /// Grows with every change of this descriptor; stands in front of stored rows and is checked when writes prepare.
    pub version: u32,
    /// By position in stored rows (`ColumnId`); dropped columns stay in place, marked.
    pub columns: Vec<Column>,
    /// The primary key; without one the table has a hidden 64-bit row id as its key.
    pub primary_key: Option<PrimaryKey>,
    /// Secondary indexes.
    pub indexes: Vec<Index>,
    /// The number of the next index: numbers are not used twice, as entries of a dropped index stay for a while.
    pub next_index: IndexId,
    /// How many leading columns of the primary key form the partition key. `None`: no PARTITION BY was given, so all do.
    #[serde(default)]
    pub partition_columns: Option<u16>,
    #[serde(default)]
    pub engine: Engine,
    /// Present exactly if its keyspace has multi-leader replication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multi: Option<MultiOptions>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub kind: TableKind,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckConstraint>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub foreign_keys: Vec<ForeignKey>,
    /// The tables with a foreign key to this one, possibly itself, in ascending order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub referenced_by: Vec<TableId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<Trigger>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub row_security: RowSecurity,
    /// After DISABLE TRIGGER ALL, changes of this table neither check foreign keys nor run their actions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub foreign_keys_disabled: bool,
    /// Declared UNLOGGED. That only permits the loss of rows in a crash, so the table is logged like any other.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unlogged: bool,
    #[serde(default, skip_serializing_if = "Recorded::is_empty")]
    pub recorded: Recorded,
    /// PostgreSQL's storage parameters, each as `name=value`. Only the catalog shows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameters: Vec<String>,
    /// Present in the hidden table that takes the rows of one whose replication changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Box<ReplicationChange>>,
    /// It has `partitioning = 'auto'` (`auto.rs`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_auto: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub replica_identity: ReplicaIdentity,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Box<Expiry>>,
    /// Counts TRUNCATEs, which change streams must tell from rewrites.
    #[serde(default, skip_serializing_if = "is_default")]
    pub truncations: u32,
}

/// What a table descriptor stores the rows of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableKind {
    #[default]
    Ordinary,
    MaterializedView,
    Temporary,
}

/// Where a table's rows are read from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Engine {
    /// From memtables and SSTables, through the block cache.
    #[default]
    Lsm,
    /// From memory alone; the log and SSTables only make them durable.
    Memory,
}

impl Table {
    /// The first version of an ordinary table without columns.
    pub fn new(id: TableId, schema: SchemaId, name: &str, keyspace: KeyspaceId, storage: StorageId) -> Table {
        Table {
            id,
            schema,
            name: name.into(),
            keyspace,
            storage,
            version: 1,
            columns: Vec::new(),
            primary_key: None,
            indexes: Vec::new(),
            next_index: IndexId(1),
            partition_columns: None,
            engine: Engine::default(),
            multi: None,
            kind: TableKind::default(),
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            referenced_by: Vec::new(),
            triggers: Vec::new(),
            row_security: RowSecurity::default(),
            foreign_keys_disabled: false,
            unlogged: false,
            recorded: Recorded::default(),
            parameters: Vec::new(),
            replaces: None,
            is_auto: false,
            replica_identity: ReplicaIdentity::Default,
            expiry: None,
            truncations: 0,
        }
    }

    /// Whether writing a row needs stored SQL or other rows, so that only the coordinator's write pipeline may change the table.
    pub fn needs_pipeline(&self) -> bool {
        !self.checks.is_empty()
            || !self.foreign_keys.is_empty()
            || !self.referenced_by.is_empty()
            || !self.triggers.is_empty()
            || self.live_columns().any(|(_, column)| column.generated.is_some() || column.domain.is_some())
            || self.indexes.iter().any(Index::needs_pipeline)
    }

    /// Whether a node without the feature `application_sql` would misread or mishandle the table.
    pub fn needs_application_sql(&self) -> bool {
        self.needs_pipeline()
            || self.kind != TableKind::Ordinary
            || self.columns.iter().any(|column| column.identity.is_some() || !column.data_type.is_released())
            || self.indexes.iter().any(|index| !index.is_plain() || index.has_extended_entries())
            || self.indexes.iter().any(|index| index.completed.is_some())
    }

    /// The stored SQL whose values follow a row when its index entries are made: for each maintained index, the key
    /// expressions and then the predicate.
    pub fn index_expressions(&self) -> impl Iterator<Item = &StoredSql> {
        self.indexes.iter().filter(|index| index.is_maintained()).flat_map(Index::stored_sql)
    }

    /// The type in which a key column of an index is encoded.
    #[inline]
    pub fn key_type(&self, index: &Index, part: &IndexColumn) -> DataType {
        let declared = self.declared_key_type(index, part);
        let order = index.order_of(part.column).filter(|_| super::collation::has_collated_keys(declared));
        order.map_or(declared, |order| declared.with_rules(order))
    }

    /// The type of the values of such a column.
    #[inline]
    pub fn declared_key_type(&self, index: &Index, part: &IndexColumn) -> DataType {
        let found = match part.expression() {
            Some(place) => index.expressions.get(place).map(|expression| expression.data_type),
            None => self.columns.get(usize::from(part.column.0)).map(|column| column.data_type),
        };
        found.unwrap_or(DataType::of(TypeKind::Bytea))
    }

    /// The encoded primary key at the front of the value of a unique index's entry.
    #[inline]
    pub fn entry_row_key<'v>(&self, index: &Index, value: &'v [u8]) -> &'v [u8] {
        if index.include.is_empty() {
            return value;
        }
        let rest = match self.primary_key {
            Some(_) => self.skip_columns(value, self.key_positions()),
            None => key::skip_value(value, DataType::of(TypeKind::Int8), false).unwrap_or_default(),
        };
        &value[..value.len() - rest.len()]
    }

    /// Positions of the partition key's columns; empty for a table with a hidden row id.
    pub fn partition_positions(&self) -> impl Iterator<Item = usize> + '_ {
        self.key_positions().take(self.partition_columns.map_or(usize::MAX, usize::from))
    }

    /// The partition key at the front of an encoded primary key.
    #[inline(always)]
    pub fn partition_key<'k>(&self, primary_key: &'k [u8]) -> &'k [u8] {
        let key_columns = self.primary_key.as_ref().map_or(0, |key| key.columns.len());
        if self.partition_columns.is_none_or(|count| usize::from(count) >= key_columns) {
            return primary_key;
        }
        let rest = self.skip_columns(primary_key, self.partition_positions());
        &primary_key[..primary_key.len() - rest.len()]
    }

    /// The bytes that place a row or index entry, given the columns of its key: the entry's own columns for a global index, else
    /// the row's partition key. In an index's own keyspace it is the whole key, unless a deferred check has to find equal values
    /// in one tablet. `None` if the table has no such index.
    #[inline(always)]
    pub fn partition_key_of<'k>(&self, index: IndexId, columns: &'k [u8]) -> Option<&'k [u8]> {
        if index == IndexId::PRIMARY {
            return Some(self.partition_key(columns));
        }
        let index = self.index(index)?;
        if index.keyspace.is_some() && !index.deferral.is_deferrable() {
            return Some(columns);
        }
        let rest = self.behind_index_columns(index, columns).unwrap_or_default();
        Some(if index.is_global() { &columns[..columns.len() - rest.len()] } else { self.partition_key(rest) })
    }

    /// What follows the columns of an index, or the token of a GIN index, in the key of an entry without its prefix.
    #[inline]
    pub fn behind_index_columns<'k>(&self, index: &Index, columns: &'k [u8]) -> Option<&'k [u8]> {
        if index.is_inverted() {
            return key::skip_value(columns, DataType::of(TypeKind::Bytea), false);
        }
        let skip = |bytes, part: &IndexColumn| key::skip_value(bytes, self.key_type(index, part), part.descending);
        index.columns.iter().try_fold(columns, skip)
    }

    /// Whether the leading columns of an index's keys decide where its entries lie.
    #[inline]
    pub fn is_placed_by_own_columns(&self, index: IndexId) -> bool {
        index == IndexId::PRIMARY || self.index(index).is_some_and(Index::is_global)
    }

    /// The keyspace of an index that has its own.
    #[inline]
    pub fn own_keyspace_of(&self, index: IndexId) -> Option<KeyspaceId> {
        if index == IndexId::PRIMARY { None } else { self.index(index)?.keyspace }
    }

    /// The keyspace that has the entries of an index, or the rows.
    #[inline]
    pub fn keyspace_of(&self, index: IndexId) -> KeyspaceId {
        self.own_keyspace_of(index).unwrap_or(self.keyspace)
    }

    /// The keyspace of the rows, and then those of the indexes. An index and the copy that will replace it may name the same.
    #[inline]
    pub fn keyspaces(&self) -> impl Iterator<Item = KeyspaceId> + '_ {
        std::iter::once(self.keyspace).chain(self.indexes.iter().filter_map(|index| index.keyspace))
    }

    /// Whether any index has its own keyspace.
    #[inline]
    pub fn has_index_keyspaces(&self) -> bool {
        self.indexes.iter().any(|index| index.keyspace.is_some())
    }

    /// The indexes whose entries are in a keyspace, after [`IndexId::PRIMARY`] if the rows are.
    pub fn indexes_in(&self, keyspace: KeyspaceId) -> impl Iterator<Item = IndexId> + '_ {
        let indexes = self.indexes.iter().filter(move |index| index.keyspace.unwrap_or(self.keyspace) == keyspace);
        (self.keyspace == keyspace).then_some(IndexId::PRIMARY).into_iter().chain(indexes.map(|index| index.id))
    }

    /// The bytes after some columns of the primary key; none if they cannot be decoded.
    fn skip_columns<'k>(&self, bytes: &'k [u8], mut positions: impl Iterator<Item = usize>) -> &'k [u8] {
        let skip = |bytes, position: usize| key::skip_value(bytes, self.columns.get(position)?.data_type, false);
        positions.try_fold(bytes, skip).unwrap_or_default()
    }

    /// The columns that exist, with their position in stored rows.
    pub fn live_columns(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.columns.iter().enumerate().filter(|(_, column)| !column.dropped)
    }

    /// A column by name: its position in stored rows.
    pub fn column_by_name(&self, name: &str) -> Option<(usize, &Column)> {
        self.live_columns().find(|(_, column)| column.name == name)
    }

    /// Positions of the primary key's columns; empty for a table with a hidden row id.
    pub fn key_positions(&self) -> impl Iterator<Item = usize> + '_ {
        self.primary_key.iter().flat_map(|key| key.columns.iter().map(|column| usize::from(column.0)))
    }

    /// Numbers of indexes that were dropped.
    pub fn dropped_indexes(&self) -> impl Iterator<Item = IndexId> + '_ {
        let numbers = (IndexId::PRIMARY.0 + 1..self.next_index.0).map(IndexId);
        numbers.filter(|id| self.index(*id).is_none())
    }

    /// An index by its number.
    #[inline]
    pub fn index(&self, id: IndexId) -> Option<&Index> {
        self.indexes.iter().find(|index| index.id == id)
    }

    /// The named not-null constraint of a column, valid or not.
    pub fn not_null_constraint(&self, column: ColumnId) -> Option<&CheckConstraint> {
        self.checks.iter().chain(&self.recorded.checks).find(|it| it.is_not_null && it.columns == [column])
    }
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    pub id: ColumnId,
    pub name: String,
    pub data_type: DataType,
    pub not_null: bool,
    /// The DEFAULT expression; bound anew where it is used.
    pub default: Option<StoredSql>,
    /// What rows written before the column existed have in it, as a stored row of one column; `None` for NULL.
    pub missing: Option<Vec<u8>>,
    pub dropped: bool,
    /// Its declared type if that is a CRDT; `data_type` is then what it reads as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crdt: Option<CrdtKind>,
    /// A hidden column is also marked as dropped, since rows do not store it and statements neither list nor fill it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden: Option<HiddenColumn>,
    /// `default` then holds the call that draws from the sequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// The expression of GENERATED ALWAYS AS (…) STORED.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generated: Option<StoredSql>,
    /// `generated` was declared VIRTUAL. Its values are stored all the same.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_virtual: bool,
    /// A change of its type has converted the values of `generated` instead of computing them again, so they may differ from the
    /// expression.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_converted: bool,
    /// Those of ALTER COLUMN … SET (…), each as `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
    /// The oid of the declared domain; `data_type` is then its base type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<u32>,
    /// The target of SET STATISTICS. Only the catalog shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statistics: Option<i16>,
    /// The `attstorage` of SET STORAGE. Only the catalog shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<char>,
}

/// GENERATED … AS IDENTITY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// ALWAYS, else BY DEFAULT.
    pub always: bool,
    /// The oid of its sequence.
    pub sequence: u32,
}

impl Column {
    /// An ordinary nullable column without a default.
    pub fn new(id: ColumnId, name: &str, data_type: DataType) -> Column {
        Column {
            id,
            name: name.into(),
            data_type,
            not_null: false,
            default: None,
            missing: None,
            dropped: false,
            crdt: None,
            hidden: None,
            identity: None,
            generated: None,
            is_virtual: false,
            is_converted: false,
            options: Vec::new(),
            domain: None,
            statistics: None,
            storage: None,
        }
    }

    /// What rows that are older than the column have in it.
    pub fn missing_value(&self) -> Result<Value> {
        match &self.missing {
            None => Ok(Value::Null),
            Some(bytes) => Ok(row::RowReader::new(bytes)?.get(0, self.data_type)?.unwrap_or(Value::Null)),
        }
    }

    /// Sets that value.
    pub fn set_missing_value(&mut self, value: &Value) {
        self.missing = match value {
            Value::Null => None,
            value => Some(row::encode(0, std::slice::from_ref(value), &[self.data_type])),
        };
    }
}

/// The primary key of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryKey {
    /// Constraint name, `<table>_pkey` unless given.
    pub name: String,
    /// Oid of its index in the PostgreSQL catalog.
    pub oid: u32,
    pub columns: Vec<ColumnId>,
    /// INCLUDE columns. The row has them anyway, so only the catalog shows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<ColumnId>,
}

impl PrimaryKey {
    /// A key without INCLUDE columns.
    pub fn new(name: String, oid: u32, columns: Vec<ColumnId>) -> PrimaryKey {
        PrimaryKey { name, oid, columns, include: Vec::new() }
    }
}
