//! The catalog as tables: `pg_catalog` and `information_schema`, made from the [`Catalog`] when they are read.
//!
//! `sql/builtin/relations.txt` declares each relation with its columns. A module provides its rows in its `ROWS`; the
//! relations of features that do not exist here are empty. The coordinator provides those that show the running cluster.
//! A query that names its objects gets only their rows ([`lookup`]).
//! Nothing is stored. Start with [`relation`] and [`rows`].

pub(crate) mod acl;
mod cache;
pub mod class;
mod columns;
pub(crate) mod constraints;
pub(crate) mod database;
pub(crate) mod definitions;
pub(crate) mod dependencies;
pub mod describe;
pub(crate) mod dump;
mod entries;
pub mod functions;
pub(crate) mod information;
pub mod lookup;
mod policies;
pub(crate) mod privileges;
mod publications;
pub mod relations;
mod roles;
pub(crate) mod routines;
pub mod row;
pub mod show;
mod statistics;
pub(crate) mod statistics_objects;
mod text_search;
pub(crate) mod types;
mod viewer;

pub use entries::SYSTEM_CATALOG;

pub use super::builtin::placement;
pub use super::builtin::relations::{INFORMATION_SCHEMA_OID, PG_CATALOG_OID, Relation, namespace_oid, relation};
pub use cache::Cache;
pub use viewer::Viewer;

use super::{builtin::relations::all, expr::Context};
use crate::{
    base::{
        batch::Batch,
        fiber,
        ids::{DatabaseId, RoleId},
        limits::BATCH_ROWS,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Catalog,
    error::{Error, Result},
};
use row::Row;

/// The owner of the system's objects.
pub const OWNER_OID: u32 = RoleId::ADMINISTRATOR.0;
/// The `xmin` of every row. Rows have no versions, so they count as frozen.
const FROZEN_XID: u32 = 2;

/// The name of a relation, and what makes its rows.
type Provider = (&'static str, fn(&Viewer<'_>) -> Vec<Row>);

const PROVIDERS: &[&[Provider]] = &[
    columns::ROWS,
    constraints::ROWS,
    database::ROWS,
    dependencies::ROWS,
    functions::ROWS,
    information::constraints::ROWS,
    information::grants::ROWS,
    information::routines::ROWS,
    information::tables::ROWS,
    information::types::ROWS,
    information::usage::ROWS,
    policies::ROWS,
    publications::ROWS,
    relations::ROWS,
    roles::ROWS,
    statistics::ROWS,
    statistics_objects::ROWS,
    text_search::ROWS,
    types::ROWS,
];

impl Relation {
    /// Its rows for a session.
    pub fn rows(&self, context: &Context) -> Vec<Row> {
        self.rows_for(&Viewer::of(context))
    }

    fn rows_for(&self, viewer: &Viewer<'_>) -> Vec<Row> {
        // `system.tables` has the name of a view of `information_schema`.
        if self.schema == placement::SCHEMA {
            return Vec::new();
        }
        let provider = PROVIDERS.iter().copied().flatten().find(|provider| provider.0 == self.name);
        provider.map_or_else(Vec::new, |provider| provider.1(viewer))
    }

    /// Some of its rows as batches of all its columns, followed by `tableoid` and `xmin`.
    pub fn batches(&self, rows: Vec<Row>) -> Result<Vec<Batch>> {
        let types = || self.columns.iter().map(|column| column.1).chain([DataType::of(TypeKind::Oid); 2]);
        crate::base::steps::count(rows.len());
        let (unset, mut batches) = (self.unset_values(), Vec::<Batch>::new());
        for row in rows {
            fiber::charge(50 * self.columns.len());
            let values = row.into_values(self, unset.clone())?;
            if batches.last().is_none_or(|batch| batch.rows == BATCH_ROWS) {
                batches.push(Batch::new(types()));
            }
            if let Some(batch) = batches.last_mut() {
                batch.push_row(values.into_iter().chain([Value::Oid(self.oid), Value::Oid(FROZEN_XID)]));
            }
        }
        Ok(batches)
    }

    /// What a row has in the columns that it does not name. In PostgreSQL's catalog tables those of fixed width are not NULL.
    fn unset_values(&self) -> Vec<Value> {
        let unset = |&(_, data_type): &(&str, DataType)| match data_type.kind {
            _ if data_type.array || !self.is_table() => Value::Null,
            TypeKind::Bool => Value::Bool(false),
            TypeKind::Char => Value::text(""),
            kind if kind.is_number() || kind.is_oid() => row::fitted(Value::Int8(0), data_type),
            _ => Value::Null,
        };
        self.columns.iter().map(unset).collect()
    }
}

/// A system relation by its name as `schema.name`.
pub fn find(name: &str) -> Result<&'static Relation> {
    let found = name.split_once('.').and_then(|(schema, name)| relation(Some(schema), name));
    found.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
}

/// All rows of a relation, named `schema.name`, as a session in `database` sees them.
pub fn rows(relation: &str, catalog: &Catalog, database: DatabaseId, context: &Context) -> Result<Vec<Vec<Value>>> {
    let found = find(relation)?;
    let rows = found.rows_for(&Viewer::new(catalog, database, context));
    rows.into_iter().map(|row| row.into_values(found, found.unset_values())).collect()
}

/// Rows as batches of the columns at `columns`, whose types are `types`.
pub fn batches(rows: Vec<Vec<Value>>, columns: &[usize], types: &[DataType]) -> Vec<Batch> {
    let mut batches = Vec::with_capacity(rows.len() / BATCH_ROWS + 1);
    for part in rows.chunks(BATCH_ROWS) {
        let mut batch = Batch::new(types.iter().copied());
        for row in part {
            batch.push_row(columns.iter().map(|&column| row.get(column).cloned().unwrap_or(Value::Null)));
        }
        batches.push(batch);
    }
    batches
}

/// These columns of some batches.
pub fn projected(whole: &[Batch], columns: &[usize]) -> Vec<Batch> {
    let project = |batch: &Batch| Batch {
        rows: batch.rows,
        columns: columns.iter().filter_map(|&column| batch.columns.get(column).cloned()).collect(),
    };
    whole.iter().map(project).collect()
}

#[cfg(test)]
mod tests;
