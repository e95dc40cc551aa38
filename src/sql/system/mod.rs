//! The catalog as tables: `pg_catalog` and `information_schema`, made from the [`Catalog`] when they are read.
//!
//! Each relation has its columns as in PostgreSQL 15 and a function that makes its rows; those of features that do not
//! exist here are empty. Nothing is stored. Start with [`relation`] and [`rows`].

mod cache;
mod columns;
mod constraints;
mod database;
pub mod describe;
mod empty;
pub mod functions;
mod information;
pub(crate) mod placement;
pub(crate) mod privileges;
mod relations;
mod roles;
pub(crate) mod show;
mod statistics;
mod types;

pub(crate) use cache::Cache;

use super::expr::Context;
use crate::{
    base::{
        batch::Batch,
        ids::{DatabaseId, RoleId},
        limits::BATCH_ROWS,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    catalog::{Catalog, Object, Privileges, Schema, Table},
    error::{Error, Result},
};
use std::sync::Arc;

/// A relation of the system.
pub struct Relation {
    pub oid: u32,
    pub schema: &'static str,
    pub name: &'static str,
    pub columns: &'static [(&'static str, DataType)],
    rows: fn(&View<'_>) -> Vec<Vec<Value>>,
}

impl Relation {
    /// Appends `tableoid` and `xmin`. Rows have no versions, so all of them count as frozen.
    pub(crate) fn with_system_columns(&self, mut rows: Vec<Vec<Value>>) -> Vec<Vec<Value>> {
        rows.iter_mut().for_each(|row| row.extend([Value::Oid(self.oid), Value::Oid(2)]));
        rows
    }

    /// All its rows and columns, with the system columns.
    pub(crate) fn batches(&self, context: &Context) -> Vec<Batch> {
        let session = &context.session;
        let rows = (self.rows)(&View { catalog: &session.catalog, database: session.database_id, context });
        let types: Vec<DataType> = self.columns.iter().map(|column| column.1).chain([words::OID; 2]).collect();
        batches(self.with_system_columns(rows), &Vec::from_iter(0..types.len()), &types)
    }

    /// Whether it shows password verifiers, or values of every table.
    pub fn is_for_superusers(&self) -> bool {
        matches!(self.name, "pg_authid" | "pg_shadow" | "pg_statistic")
    }
}

/// What rows are made from.
struct View<'a> {
    catalog: &'a Catalog,
    database: DatabaseId,
    context: &'a Context,
}

impl<'a> View<'a> {
    /// Schemas of the database, but for the system's own.
    fn schemas(&self) -> impl Iterator<Item = &'a Arc<Schema>> {
        let catalog = self.catalog;
        let schemas = catalog.schemas(self.database);
        schemas.filter(|schema| !catalog.is_built_in_schema(schema.id) && !catalog.is_divergent_ops_schema(schema))
    }

    /// Tables of the database, with their schemas.
    fn tables(&self) -> impl Iterator<Item = (&'a Arc<Schema>, &'a Arc<Table>)> {
        let (catalog, database) = (self.catalog, self.database);
        catalog.user_tables().filter_map(move |table| {
            let schema = catalog.schema(table.schema).filter(|schema| schema.database == database)?;
            Some((schema, table))
        })
    }

    /// Those of them that the session's role owns or has some privilege on, as `information_schema` lists them.
    fn accessible_tables(&self) -> impl Iterator<Item = (&'a Arc<Schema>, &'a Arc<Table>)> {
        self.tables().filter(move |(_, table)| self.is_accessible(Object::Table(table.id)))
    }

    fn is_accessible(&self, object: Object) -> bool {
        let held = self.catalog.held(self.role(), object);
        held.privileges | held.grantable != Privileges::NONE
    }

    fn role(&self) -> RoleId {
        self.context.session.current_role()
    }

    fn role_name(&self, role: RoleId) -> String {
        privileges::role_name(self.context, role.0)
    }

    /// The owner of an object, and its list of grants as a column shows it.
    fn security(&self, object: Object) -> (RoleId, Value) {
        let acl = self.catalog.changed_acl(object).map_or(Value::Null, |acl| roles::acl_items(self, acl));
        (self.catalog.owner(object), acl)
    }

    fn database_name(&self) -> String {
        let mut databases = self.catalog.databases();
        databases.find(|database| database.id == self.database).map(|found| found.name.clone()).unwrap_or_default()
    }
}

/// The oid of `pg_catalog`.
pub const PG_CATALOG_OID: u32 = 11;
/// The oid of `information_schema`.
pub const INFORMATION_SCHEMA_OID: u32 = 13_000;
/// The owner of the system's objects.
pub const OWNER_OID: u32 = RoleId::ADMINISTRATOR.0;

/// All relations.
fn all() -> impl Iterator<Item = &'static Relation> {
    [
        relations::ALL,
        columns::ALL,
        types::ALL,
        constraints::ALL,
        database::ALL,
        roles::ALL,
        information::ALL,
        empty::ALL,
        functions::ALL,
        statistics::ALL,
    ]
    .into_iter()
    .flatten()
}

/// A system relation by name; without a schema those of `pg_catalog` are found.
pub fn relation(schema: Option<&str>, name: &str) -> Option<&'static Relation> {
    let schema = schema.unwrap_or("pg_catalog");
    all().chain(placement::ALL).find(|relation| relation.schema == schema && relation.name == name)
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
    let found = relation.split_once('.').and_then(|(schema, name)| self::relation(Some(schema), name));
    let Some(found) = found else {
        return Err(Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{relation}\" does not exist")));
    };
    Ok((found.rows)(&View { catalog, database, context }))
}

/// A system relation by its name as `schema.name`.
pub(crate) fn find(name: &str) -> Result<&'static Relation> {
    let found = name.split_once('.').and_then(|(schema, name)| relation(Some(schema), name));
    found.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist")))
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

/// Short words for the tables of columns and values.
mod words {
    use crate::base::{
        types::{DataType, TypeKind},
        value::Value,
    };

    pub const OID: DataType = DataType::of(TypeKind::Oid);
    pub const NAME: DataType = DataType::of(TypeKind::Name);
    pub const TEXT: DataType = DataType::of(TypeKind::Text);
    pub const BOOL: DataType = DataType::of(TypeKind::Bool);
    pub const CHAR: DataType = DataType::of(TypeKind::Char);
    pub const INT2: DataType = DataType::of(TypeKind::Int2);
    pub const INT4: DataType = DataType::of(TypeKind::Int4);
    pub const INT8: DataType = DataType::of(TypeKind::Int8);
    pub const FLOAT4: DataType = DataType::of(TypeKind::Float4);
    pub const TIMESTAMPTZ: DataType = DataType::of(TypeKind::Timestamptz);
    pub const REGPROC: DataType = DataType::of(TypeKind::Regproc);
    pub const INT2_ARRAY: DataType = DataType::array_of(TypeKind::Int2);
    pub const OID_ARRAY: DataType = DataType::array_of(TypeKind::Oid);
    pub const INT2_VECTOR: DataType = DataType::vector_of(TypeKind::Int2);
    pub const OID_VECTOR: DataType = DataType::vector_of(TypeKind::Oid);
    pub const TEXT_ARRAY: DataType = DataType::array_of(TypeKind::Text);
    pub const NULL: Value = Value::Null;
    pub const NO: Value = Value::Bool(false);
    pub const YES: Value = Value::Bool(true);
    pub const ZERO: Value = Value::Int4(0);
    pub const NO_OID: Value = Value::Oid(0);

    pub fn text(text: impl AsRef<str>) -> Value {
        Value::text(text)
    }

    pub fn int2(number: usize) -> Value {
        Value::Int2(i16::try_from(number).unwrap_or(i16::MAX))
    }

    pub fn int4(number: usize) -> Value {
        Value::Int4(i32::try_from(number).unwrap_or(i32::MAX))
    }

    pub fn vector(values: impl Iterator<Item = Value>) -> Value {
        Value::vector(values.collect())
    }

    /// Column numbers as an array.
    pub fn numbers(positions: impl Iterator<Item = usize>) -> Value {
        Value::array(positions.map(|position| int2(position + 1)).collect())
    }
}

#[cfg(test)]
mod tests;
