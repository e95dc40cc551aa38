//! The catalog as tables: `pg_catalog` and `information_schema`, made from the [`Catalog`] when they are read.
//!
//! `relations.txt` declares each relation with its columns as in PostgreSQL 15. A module provides its rows in its `ROWS`; the
//! relations of features that do not exist here are empty. The coordinator provides those that show the running cluster.
//! Nothing is stored. Start with [`relation`] and [`rows`].

pub(crate) mod acl;
mod cache;
pub(crate) mod class;
mod columns;
pub(crate) mod constraints;
pub(crate) mod database;
pub(crate) mod definitions;
pub(crate) mod dependencies;
pub mod describe;
mod entries;
pub mod functions;
pub(crate) mod information;
pub(crate) mod placement;
pub(crate) mod privileges;
pub(crate) mod relations;
pub(crate) mod resolve;
mod roles;
pub(crate) mod routines;
pub(crate) mod row;
pub(crate) mod show;
mod statistics;
pub(crate) mod types;
mod viewer;

pub(crate) use cache::Cache;
pub(crate) use viewer::Viewer;

use super::expr::Context;
use crate::{
    base::{
        batch::Batch,
        fiber,
        ids::{DatabaseId, RoleId},
        limits::BATCH_ROWS,
        sqlstate::SqlState,
        types::{DataType, KINDS, TypeKind},
        value::Value,
    },
    catalog::Catalog,
    error::{Error, Result},
};
use row::Row;
use std::{collections::BTreeMap, sync::LazyLock};

/// The oid of `pg_catalog`.
pub const PG_CATALOG_OID: u32 = 11;
/// The oid of `information_schema`.
pub const INFORMATION_SCHEMA_OID: u32 = 13_000;
/// The owner of the system's objects.
pub const OWNER_OID: u32 = RoleId::ADMINISTRATOR.0;
/// PostgreSQL's catalog tables have lower oids than its views.
const FIRST_VIEW_OID: u32 = 12_000;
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
    relations::ROWS,
    roles::ROWS,
    statistics::ROWS,
    types::ROWS,
];

/// A relation of the system.
pub struct Relation {
    pub oid: u32,
    pub schema: &'static str,
    pub name: &'static str,
    pub columns: &'static [(&'static str, DataType)],
    rows: fn(&Viewer<'_>) -> Vec<Row>,
}

impl Relation {
    /// Whether it shows password verifiers, or values of every table.
    pub fn is_for_superusers(&self) -> bool {
        matches!(self.name, "pg_authid" | "pg_shadow" | "pg_statistic")
    }

    /// Whether PostgreSQL stores it as a table.
    fn is_table(&self) -> bool {
        self.oid < FIRST_VIEW_OID
    }

    /// The error for a statement that would change its definition, or its rows.
    pub(crate) fn refusal(&self, changes_rows: bool) -> Error {
        let name = self.name;
        match changes_rows {
            _ if self.is_table() => Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                format!("permission denied: \"{name}\" is a system catalog"),
            ),
            true => Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot change view \"{name}\"")),
            false => Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is a system view")),
        }
        .with_hint("System relations follow from the catalog. Change the objects that they show.")
    }

    /// Its rows for a session.
    pub(crate) fn rows(&self, context: &Context) -> Vec<Row> {
        (self.rows)(&Viewer::of(context))
    }

    /// Some of its rows as batches of all its columns, followed by `tableoid` and `xmin`.
    pub(crate) fn batches(&self, rows: Vec<Row>) -> Result<Vec<Batch>> {
        let types = || self.columns.iter().map(|column| column.1).chain([DataType::of(TypeKind::Oid); 2]);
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

static RELATIONS: LazyLock<Vec<Relation>> = LazyLock::new(|| {
    let mut relations = Vec::new();
    let lines = include_str!("relations.txt").lines().filter(|line| !line.starts_with('#'));
    let mut words = lines.flat_map(str::split_ascii_whitespace).peekable();
    while let (Some(oid), Some(name)) = (words.next(), words.next()) {
        let columns = std::iter::from_fn(|| words.next_if(|word| word.contains(':'))?.split_once(':'));
        let columns = columns.map(|(name, of)| (name, type_named(of))).collect::<Vec<_>>().leak();
        let (schema, name) = name.split_once('.').unwrap_or_default();
        let provider = PROVIDERS.iter().copied().flatten().find(|provider| provider.0 == name);
        let rows = provider.map_or(no_rows as fn(&Viewer<'_>) -> Vec<Row>, |provider| provider.1);
        relations.push(Relation { oid: oid.parse().unwrap_or(0), schema, name, columns, rows });
    }
    relations
});

static BY_NAME: LazyLock<BTreeMap<&'static str, Vec<&'static Relation>>> = LazyLock::new(|| {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    all().chain(placement::ALL).for_each(|relation| by_name.entry(relation.name).or_default().push(relation));
    by_name
});

fn no_rows(_: &Viewer<'_>) -> Vec<Row> {
    Vec::new()
}

/// A type by its `typname`. One that does not exist here reads as text.
fn type_named(name: &str) -> DataType {
    let kind = |name: &str| KINDS.iter().copied().find(|kind| kind.name() == name).unwrap_or(TypeKind::Text);
    match (name.strip_prefix('_'), name.strip_suffix("vector")) {
        (Some(element), _) => DataType::array_of(kind(element)),
        (_, Some(element)) => DataType::vector_of(kind(element)),
        _ => DataType::of(kind(name)),
    }
}

/// The relations of `pg_catalog` and `information_schema`.
fn all() -> impl Iterator<Item = &'static Relation> {
    RELATIONS.iter()
}

/// A system relation by name; without a schema those of `pg_catalog` are found.
pub fn relation(schema: Option<&str>, name: &str) -> Option<&'static Relation> {
    // PostgreSQL has the views of an extension in the schema that it was installed in.
    let schema = schema.filter(|schema| *schema != "public" || !name.starts_with("pg_stat_statements"));
    BY_NAME.get(name)?.iter().copied().find(|relation| relation.schema == schema.unwrap_or("pg_catalog"))
}

/// A system relation by its name as `schema.name`.
pub(crate) fn find(name: &str) -> Result<&'static Relation> {
    let found = name.split_once('.').and_then(|(schema, name)| relation(Some(schema), name));
    found.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
}

/// The oid of a system schema.
pub fn namespace_oid(name: &str) -> Option<u32> {
    match name {
        "pg_catalog" => Some(PG_CATALOG_OID),
        "information_schema" => Some(INFORMATION_SCHEMA_OID),
        _ => None,
    }
}

/// All rows of a relation, named `schema.name`, as a session in `database` sees them.
pub fn rows(relation: &str, catalog: &Catalog, database: DatabaseId, context: &Context) -> Result<Vec<Vec<Value>>> {
    let found = find(relation)?;
    let rows = (found.rows)(&Viewer::new(catalog, database, context));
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
pub(crate) fn projected(whole: &[Batch], columns: &[usize]) -> Vec<Batch> {
    let project = |batch: &Batch| Batch {
        rows: batch.rows,
        columns: columns.iter().filter_map(|&column| batch.columns.get(column).cloned()).collect(),
    };
    whole.iter().map(project).collect()
}

#[cfg(test)]
mod tests;
