//! Descriptors: one serialisable struct per kind of object.

use super::{HiddenColumn, MultiOptions};
use crate::{
    base::{
        ids::{ColumnId, DatabaseId, IndexId, KeyspaceId, SchemaId, StorageId, TableId},
        json_field, key,
        modes::CrdtKind,
        row,
        types::DataType,
        value::Value,
    },
    error::Result,
};
use serde::{Deserialize, Serialize};

/// A database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Database {
    pub id: DatabaseId,
    pub name: String,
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
    /// Positions of the partition key's columns; empty for a table with a hidden row id.
    pub fn partition_positions(&self) -> impl Iterator<Item = usize> + '_ {
        self.key_positions().take(self.partition_columns.map_or(usize::MAX, usize::from))
    }

    /// The partition key at the front of an encoded primary key.
    #[inline]
    pub fn partition_key<'k>(&self, primary_key: &'k [u8]) -> &'k [u8] {
        let key_columns = self.primary_key.as_ref().map_or(0, |key| key.columns.len());
        if self.partition_columns.is_none_or(|count| usize::from(count) >= key_columns) {
            return primary_key;
        }
        let rest = self.skip_columns(primary_key, self.partition_positions().map(|position| (position, false)));
        &primary_key[..primary_key.len() - rest.len()]
    }

    /// The bytes that place a row or index entry, given the columns of its key: the entry's own columns for a global index, else
    /// the row's partition key. `None` if the table has no such index.
    #[inline]
    pub fn partition_key_of<'k>(&self, index: IndexId, columns: &'k [u8]) -> Option<&'k [u8]> {
        if index == IndexId::PRIMARY {
            return Some(self.partition_key(columns));
        }
        let index = self.index(index)?;
        let parts = index.columns.iter().map(|part| (usize::from(part.column.0), part.descending));
        let rest = self.skip_columns(columns, parts);
        Some(if index.is_global() { &columns[..columns.len() - rest.len()] } else { self.partition_key(rest) })
    }

    /// Whether the leading columns of an index's keys decide where its entries lie.
    pub fn is_placed_by_own_columns(&self, index: IndexId) -> bool {
        index == IndexId::PRIMARY || self.index(index).is_some_and(Index::is_global)
    }

    /// The bytes after some key columns, each given by its position and direction; none if they cannot be decoded.
    fn skip_columns<'k>(&self, bytes: &'k [u8], mut columns: impl Iterator<Item = (usize, bool)>) -> &'k [u8] {
        let skip = |bytes, (position, descending): (usize, bool)| {
            key::skip_value(bytes, self.columns.get(position)?.data_type, descending)
        };
        columns.try_fold(bytes, skip).unwrap_or_default()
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
    pub fn index(&self, id: IndexId) -> Option<&Index> {
        self.indexes.iter().find(|index| index.id == id)
    }
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    pub id: ColumnId,
    pub name: String,
    pub data_type: DataType,
    pub not_null: bool,
    /// SQL text of the DEFAULT expression, as `pg_get_expr` shows it; bound anew where it is used.
    pub default: Option<String>,
    /// What rows written before the column existed have in it, as a stored row of one column; `None` for NULL.
    pub missing: Option<Vec<u8>>,
    pub dropped: bool,
    /// Its declared type if that is a CRDT; `data_type` is then what it reads as.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crdt: Option<CrdtKind>,
    /// A hidden column is also marked as dropped, since rows do not store it and statements neither list nor fill it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden: Option<HiddenColumn>,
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
}

/// A secondary index.
///
/// The key of an entry is the index's columns and then the primary key. An entry of a unique index has the primary key as its
/// value, and in its key only if a column is NULL, as NULLs never collide.
///
/// The entry of a global index lies at the position of its own columns, so one tablet has all entries with equal values. That of
/// a local index lies with its row, and is written in the same log record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub id: IndexId,
    /// Oid in the PostgreSQL catalog.
    pub oid: u32,
    pub name: String,
    pub columns: Vec<IndexColumn>,
    pub unique: bool,
    /// Whether it was made by a UNIQUE constraint.
    pub constraint: bool,
    /// It was created `USING HASH`, which makes it global.
    #[serde(default)]
    pub hash: bool,
    /// If there is one, the index has a single column, and its keys hold this function of the column's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression: Option<IndexExpression>,
}

/// What an index holds in place of a column's value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexExpression {
    /// `distdb_field(column, name)` of a `text`, `varchar` or `bytea` column. Its result is text, which keys encode as they encode
    /// these types, so code that only skips over the key column may take it for the column itself.
    Field(String),
}

impl IndexExpression {
    /// The indexed value for a value of the column.
    pub fn evaluate(&self, column: &Value) -> Value {
        let IndexExpression::Field(name) = self;
        let field = match column {
            Value::Text(text) => json_field::field(text.as_bytes(), name),
            Value::Bytea(bytes) => json_field::field(bytes, name),
            _ => None,
        };
        field.map_or(Value::Null, Value::text)
    }
}

impl Index {
    /// Whether entries are placed by their own columns instead of with their rows.
    #[inline]
    pub fn is_global(&self) -> bool {
        self.unique || self.hash
    }

    /// The column and the name of the JSON field that it holds, if it is an index on a field.
    pub fn field(&self) -> Option<(ColumnId, &str)> {
        let IndexExpression::Field(name) = self.expression.as_ref()?;
        Some((self.columns.first()?.column, name))
    }
}

/// A column of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexColumn {
    pub column: ColumnId,
    pub descending: bool,
    pub nulls_first: bool,
}
