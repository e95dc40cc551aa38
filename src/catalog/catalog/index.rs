//! The descriptor of a secondary index.

use super::{StoredSql, constraint::Deferral, index_keyspace::IndexPlacement};
use crate::base::{
    ids::{ColumnId, IndexId, KeyspaceId},
    json_field,
    modes::is_default,
    types::DataType,
    value::Value,
};
use serde::{Deserialize, Serialize};

/// The column number of an index's first key expression. It is beyond those of any table.
const FIRST_EXPRESSION: u16 = 0x8000;

/// A secondary index.
///
/// The key of an entry is the index's columns and then the primary key. An entry of a unique index has the primary key as its
/// value, and in its key only if entries may share the columns: if one is NULL and NULLs are distinct, or if the index is
/// deferrable. INCLUDE columns are last in the value, as a stored row.
///
/// The entry of a global index lies at the position of its own columns, so one tablet has all entries with equal values. That of
/// a local index lies with its row, and is written in the same log record. A GIN index has other entries (`sql/inverted`).
/// An index with its own keyspace is global too, but equal values may span its partitions (`index_keyspace.rs`).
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
    /// Present if that constraint is an EXCLUDE with `=`, which is a unique index whatever method it names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusion: Option<ExclusionMethod>,
    /// It was created `USING HASH`, which makes it global.
    #[serde(default)]
    pub hash: bool,
    /// If there is one, the index has a single column, and its keys hold this function of the column's value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression: Option<IndexExpression>,
    /// What [`IndexColumn::expression`] refers to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expressions: Vec<KeyExpression>,
    /// Only rows for which this is true have an entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicate: Option<StoredSql>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<ColumnId>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub nulls_not_distinct: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub deferral: Deferral,
    /// It is a deferrable primary key. Such a key may be violated for a while, so the rows are stored by a hidden row id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub primary: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub method: IndexMethod,
    /// Empty, or one for each key column.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_options: Vec<KeyOptions>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: IndexState,
    /// An oid that was drawn when its entries became complete, if that was after its creation. Transactions whose snapshot is
    /// older than this oid do not read the index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed: Option<u32>,
    /// `placement`, and PostgreSQL's storage parameters, which only the catalog shows. Each is `name=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parameters: Vec<String>,
    /// The rules under which its stored SQL has computed the entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone_rules: Option<Box<ZoneRules>>,
    /// The key columns that are not in the order of their bytes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub collated: Vec<super::collation::CollatedKey>,
    /// If it is the copy that an automatic rebuild fills, the oid of the index that will get its entries. No user has made such a
    /// copy, so it is no part of the schema that users see.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<u32>,
    /// The range keyspace of its entries, if they are not in the table's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<KeyspaceId>,
    /// Why the cluster makes, or has made, it global.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conversion: Option<Box<super::index_conversion::Conversion>>,
}

/// Raised by a release that changes the result of an immutable expression. `sql/bind/outdated_indexes.rs` says which are affected.
pub const KEY_REVISION: u16 = 3;

/// The [`ZoneRules::release`] of an index to which nodes may have written under different rules.
pub const MIXED_RELEASES: &str = "mixed";

/// Why the entries of an index may have other keys than this node computes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outdated {
    /// It may use something that was corrected after its [`ZoneRules::revision`].
    Corrected,
    /// It was built with other time zone rules, and nodes that have those still trust it.
    OtherZones,
    /// It has [`MIXED_RELEASES`].
    MixedZones,
}

impl Outdated {
    /// The message for logs and reports.
    pub fn describe(self, index: &Index) -> String {
        let cause = match self {
            Outdated::Corrected => "the functions of an earlier release",
            Outdated::OtherZones | Outdated::MixedZones => "time zone rules that a node has replaced",
        };
        format!("index \"{}\" was built with {cause}", index.name)
    }
}

/// The time zone rules, settings and functions that the entries of an index depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRules {
    pub release: String,
    /// The zones that the index uses, each with the checksum of its rules. `None` if it may use any.
    pub zones: Option<Vec<(String, u64)>>,
    /// `TimeZone` and `search_path` of the session that built the index. Routines can depend on both.
    pub time_zone: String,
    pub search_path: Vec<String>,
    /// If it calls routines, that session's settings for the text of values, such as `DateStyle`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub text_settings: Vec<(String, String)>,
    /// The routines that the build may have called, directly or not. Its transaction locks them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routines: Vec<u32>,
    /// The [`KEY_REVISION`] that all nodes had when it was built.
    #[serde(default, skip_serializing_if = "is_default")]
    pub revision: u16,
}

/// A computed key column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyExpression {
    pub sql: StoredSql,
    pub data_type: DataType,
}

/// What was declared for a key column besides its direction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOptions {
    /// An operator class other than the type's default.
    pub class: Option<String>,
    pub collation: Option<u32>,
}

/// The access method that an index was declared with, apart from [`Index::hash`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexMethod {
    #[default]
    Btree,
    /// Stored as a B-tree, which serves the same conditions.
    Brin,
    /// A GIN index as a statement declares it, or as an old release has recorded it. It has no entries, nor have the next two methods.
    Gin,
    Gist,
    Spgist,
    /// A GIN index with entries.
    Inverted,
}

impl IndexMethod {
    /// Whether an index of this method stores entries.
    pub fn has_entries(self) -> bool {
        self.has_ordered_entries() || self == IndexMethod::Inverted
    }

    /// Whether it stores one entry for each row, in the order of the key columns.
    pub fn has_ordered_entries(self) -> bool {
        matches!(self, IndexMethod::Btree | IndexMethod::Brin)
    }

    /// The name in `pg_am`.
    pub fn name(self) -> &'static str {
        match self {
            IndexMethod::Btree => "btree",
            IndexMethod::Brin => "brin",
            IndexMethod::Gin | IndexMethod::Inverted => "gin",
            IndexMethod::Gist => "gist",
            IndexMethod::Spgist => "spgist",
        }
    }
}

/// The access method that an exclusion constraint was declared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExclusionMethod {
    Btree,
    Hash,
    Gist,
    Spgist,
}

/// Whether writes maintain an index, and queries read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    #[default]
    Valid,
    /// Writes maintain it, but older rows may lack entries, so queries do not read it.
    Building,
    /// Neither maintained nor read, until REINDEX.
    Invalid,
    /// A function that it calls has changed since it was built. Queries do not read it until REINDEX, and writes compute its
    /// expressions only if it enforces a constraint.
    Stale,
    /// A GIN index that was recorded without entries is getting them. Writes maintain it and queries do not read it, as while
    /// `Building`, but the catalog and dumps show a valid index.
    Filling,
}

impl IndexState {
    /// Whether the statement that made the index has run to its end.
    pub fn is_built(self) -> bool {
        matches!(self, IndexState::Valid | IndexState::Stale | IndexState::Filling)
    }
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
    /// A valid, local B-tree index on columns that is not unique.
    pub fn new(id: IndexId, oid: u32, name: String, columns: Vec<IndexColumn>) -> Index {
        Index {
            id,
            oid,
            name,
            columns,
            unique: false,
            constraint: false,
            exclusion: None,
            hash: false,
            expression: None,
            expressions: Vec::new(),
            predicate: None,
            include: Vec::new(),
            nulls_not_distinct: false,
            deferral: Deferral::default(),
            primary: false,
            method: IndexMethod::default(),
            key_options: Vec::new(),
            state: IndexState::default(),
            completed: None,
            parameters: Vec::new(),
            zone_rules: None,
            collated: Vec::new(),
            copy_of: None,
            keyspace: None,
            conversion: None,
        }
    }

    /// Whether writes of rows change its entries.
    #[inline]
    pub fn is_maintained(&self) -> bool {
        self.method.has_entries() && self.state != IndexState::Invalid
    }

    /// Whether it has the entries of every row that meets its predicate.
    #[inline]
    pub fn is_complete(&self) -> bool {
        self.method.has_entries() && self.state == IndexState::Valid
    }

    /// Whether it is complete, and can be read in the order of its key columns.
    #[inline]
    pub fn is_readable(&self) -> bool {
        self.method.has_ordered_entries() && self.state == IndexState::Valid
    }

    /// Whether it is a GIN index with entries.
    #[inline]
    pub fn is_inverted(&self) -> bool {
        self.method == IndexMethod::Inverted
    }

    /// Whether it is a GIN index that was recorded without entries, and has not got all of them since.
    pub fn awaits_entries(&self) -> bool {
        self.method == IndexMethod::Gin || self.state == IndexState::Filling
    }

    /// Whether it is readable or stale.
    pub fn is_built(&self) -> bool {
        self.method.has_ordered_entries() && self.state.is_built()
    }

    /// Whether it is readable, has an entry for every row, and needs no stored SQL for its keys.
    #[inline]
    pub fn is_plain(&self) -> bool {
        self.is_readable() && self.expressions.is_empty() && self.predicate.is_none()
    }

    /// Whether it is unique and checked as each entry is written.
    #[inline]
    pub fn is_immediate(&self) -> bool {
        self.unique && self.deferral == Deferral::NotDeferrable
    }

    /// Whether its entries have more than the key columns and the primary key, or treat NULLs as equal.
    #[inline]
    pub fn has_extended_entries(&self) -> bool {
        !self.include.is_empty() || self.nulls_not_distinct
    }

    pub fn needs_pipeline(&self) -> bool {
        self.is_maintained() && (self.deferral != Deferral::NotDeferrable || self.stored_sql().next().is_some())
    }

    /// The key expressions, then the predicate.
    pub fn stored_sql(&self) -> impl Iterator<Item = &StoredSql> {
        self.expressions.iter().map(|expression| &expression.sql).chain(&self.predicate)
    }

    /// The name of its method in `pg_am`.
    pub fn method_name(&self) -> &'static str {
        match self.exclusion {
            Some(ExclusionMethod::Gist) => "gist",
            Some(ExclusionMethod::Spgist) => "spgist",
            declared if self.hash || declared == Some(ExclusionMethod::Hash) => "hash",
            _ => self.method.name(),
        }
    }

    /// Whether entries are placed by their own columns instead of with their rows.
    #[inline]
    pub fn is_global(&self) -> bool {
        self.unique || self.hash || self.keyspace.is_some()
    }

    /// Its option `placement`. Without one, the table's partitioning decides whether it has a keyspace.
    pub fn declared_placement(&self) -> Option<IndexPlacement> {
        IndexPlacement::among(&self.parameters)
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

impl IndexColumn {
    /// An ascending key with NULLs last.
    pub fn ascending(column: ColumnId) -> IndexColumn {
        IndexColumn { column, descending: false, nulls_first: false }
    }

    /// The column number that stands for a place in [`Index::expressions`].
    pub fn expression_id(place: usize) -> ColumnId {
        ColumnId(FIRST_EXPRESSION + place as u16)
    }

    /// Its place in [`Index::expressions`], if it is computed.
    #[inline]
    pub fn expression(&self) -> Option<usize> {
        self.column.0.checked_sub(FIRST_EXPRESSION).map(usize::from)
    }
}
