//! What functions tell about objects: definitions of indexes and constraints, sizes, names.
//!
//! Sizes are estimates from the statistics in the session's catalog, in PostgreSQL's pages. The coordinator brings those up
//! to date for a statement that asks for a size.

use super::{View, constraints, namespace_oid, relations};
use crate::{
    base::{
        ids::TableId,
        text,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Relation, Schema, Table},
    sql::{expr::Context, names},
};
use std::sync::Arc;

/// What of a relation a size is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum Part {
    /// The relation alone.
    Own,
    /// All indexes of a table.
    Indexes,
    /// Both.
    All,
}

/// What the session sees.
fn view(context: &Context) -> View<'_> {
    let session = &context.session;
    View { catalog: &session.catalog, database: session.database_id, context }
}

/// CREATE INDEX, as `pg_get_indexdef` gives it; with a number only that column of it, without its order.
pub fn index_definition(context: &Context, oid: u32, column: usize) -> Option<String> {
    let view = view(context);
    let (schema, table) = view.tables().find(|(_, table)| relations::index_names(table).any(|index| index.0 == oid))?;
    match column.checked_sub(1) {
        None => relations::definition_of(schema, table, oid),
        Some(place) => {
            let primary = table.primary_key.as_ref().filter(|key| key.oid == oid);
            let positions: Vec<usize> = match primary {
                Some(_) => table.key_positions().collect(),
                None => {
                    let index = table.indexes.iter().find(|index| index.oid == oid)?;
                    if let Some(field) = crate::sql::names::index_expression(table, index).filter(|_| place == 0) {
                        return Some(field);
                    }
                    index.columns.iter().map(|part| usize::from(part.column.0)).collect()
                }
            };
            Some(positions.get(place).map(|&position| relations::column_name(table, position)).unwrap_or_default())
        }
    }
}

/// A constraint as ALTER TABLE … ADD CONSTRAINT takes it.
pub fn constraint_definition(context: &Context, oid: u32) -> Option<String> {
    let view = view(context);
    view.tables().find_map(|(_, table)| {
        let key = constraints::keys(table).into_iter().find(|key| constraints::oid(key) == oid)?;
        let columns: Vec<String> =
            key.columns.iter().map(|&position| relations::column_name(table, position)).collect();
        let kind = if key.primary { "PRIMARY KEY" } else { "UNIQUE" };
        Some(format!("{kind} ({})", columns.join(", ")))
    })
}

/// The oid of a relation by its name as SQL writes it.
pub fn relation_oid(context: &Context, written: &str) -> Option<u32> {
    let parts: Vec<String> = written.split('.').map(names::unquoted).collect();
    let (schema, name) = match parts.as_slice() {
        [name] => (None, name),
        [schema, name] => (Some(schema.as_str()), name),
        _ => return None,
    };
    find(context, schema, name)
}

/// Whether a relation is found by its name alone: its schema is in the search path, and none before it has the name too.
/// `None` if there is no relation with this oid.
pub fn is_visible(context: &Context, oid: u32) -> Option<bool> {
    let (_, name) = relation_named(context, oid)?;
    Some(find(context, None, name) == Some(oid))
}

/// The schema and name of a relation of the session's database.
fn relation_named(context: &Context, oid: u32) -> Option<(&str, &str)> {
    if let Some(relation) = super::all().find(|relation| relation.oid == oid) {
        return Some((relation.schema, relation.name));
    }
    let session = &context.session;
    let own = |table: &Arc<Table>| {
        let schema = session.catalog.schema(table.schema).filter(|schema| schema.database == session.database_id);
        schema.map(|schema| schema.name.as_str())
    };
    if let Some(table) = session.catalog.table(TableId(oid)) {
        return Some((own(table)?, table.name.as_str()));
    }
    session.catalog.tables().find_map(|table| {
        let (_, name) = relations::index_names(table).find(|&(known, _)| known == oid)?;
        Some((own(table)?, name))
    })
}

/// What text shows in place of the number of an object: a relation's name, with its schema where the name alone means
/// something else, or a schema's or function's. `None` if there is no such object.
pub fn object_name(context: &Context, oid: u32, kind: TypeKind) -> Option<String> {
    if kind == TypeKind::Regproc {
        return super::functions::name_of(oid);
    }
    if kind == TypeKind::Regnamespace {
        let session = &context.session;
        let schema = session.catalog.schemas(session.database_id).find(|schema| schema.id.0 == oid);
        let system = || ["pg_catalog", "information_schema"].into_iter().find(|name| namespace_oid(name) == Some(oid));
        return schema.map(|schema| schema.name.as_str()).or_else(system).map(names::quote);
    }
    let (schema, name) = relation_named(context, oid)?;
    match find(context, None, name) == Some(oid) {
        true => Some(names::quote(name)),
        false => Some(format!("{}.{}", names::quote(schema), names::quote(name))),
    }
}

fn find(context: &Context, schema: Option<&str>, name: &str) -> Option<u32> {
    let session = &context.session;
    let found = session.catalog.resolve_relation(session.database_id, &session.search_path, schema, name);
    match found {
        Some(Relation::Table(id)) => Some(id.0),
        Some(Relation::Index(id, index)) => session.catalog.table(id).and_then(|table| match index {
            Some(index) => table.index(index).map(|index| index.oid),
            None => table.primary_key.as_ref().map(|key| key.oid),
        }),
        None => super::relation(schema, name).map(|relation| relation.oid),
    }
}

/// `pg_column_size`: the bytes that PostgreSQL takes for a value, uncompressed and with a header of four bytes.
pub(crate) fn value_bytes(value: &Value, data_type: DataType) -> usize {
    const HEADER: usize = 4;
    if let Ok(fixed) = usize::try_from(data_type.length_bytes()) {
        return fixed;
    }
    match value {
        Value::Text(text) => HEADER + text.len(),
        Value::Bytea(bytes) => HEADER + bytes.len(),
        Value::Numeric(_) => {
            // Two bytes for each group of four digits, counted from the point, without groups of zeros at the ends.
            let text = text::to_text(value, data_type);
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            let places = whole.bytes().rev().zip(0_i64..).chain(fraction.bytes().zip((1_i64..).map(|place| -place)));
            let groups =
                places.filter(|(digit, _)| (b'1'..=b'9').contains(digit)).map(|(_, place)| place.div_euclid(4));
            let count = groups.clone().max().zip(groups.min()).map_or(0, |(first, last)| first - last + 1);
            HEADER + 2 + 2 * count as usize
        }
        Value::Array(array) => {
            let has_nulls = array.values.iter().any(Value::is_null);
            let header = 16 + 8 * array.dimensions.len() + if has_nulls { array.values.len().div_ceil(8) } else { 0 };
            let alignment = if data_type.element().length_bytes() < 0 { 4 } else { 1 };
            let present = array.values.iter().filter(|value| !value.is_null());
            let sizes = present.map(|value| value_bytes(value, data_type.element()).next_multiple_of(alignment));
            header.next_multiple_of(8) + sizes.sum::<usize>()
        }
        other => HEADER + text::to_text(other, data_type).len(),
    }
}

/// Bytes of a relation; `None` if there is none with this oid.
pub fn relation_bytes(context: &Context, oid: u32, part: Part) -> Option<i64> {
    let catalog = &context.session.catalog;
    if let Some(table) = catalog.table(TableId(oid)) {
        return Some(table_bytes(catalog, table, part));
    }
    if super::all().any(|relation| relation.oid == oid) {
        return Some(0);
    }
    let owner = catalog.tables().find(|table| relations::index_names(table).any(|index| index.0 == oid))?;
    Some(if part == Part::Indexes { 0 } else { relations::bytes(catalog, owner, "i") })
}

fn table_bytes(catalog: &Catalog, table: &Arc<Table>, part: Part) -> i64 {
    let own = if part == Part::Indexes { 0 } else { relations::bytes(catalog, table, "r") };
    let count = if part == Part::Own { 0 } else { relations::index_names(table).count() as i64 };
    own + count * relations::bytes(catalog, table, "i")
}

/// Bytes of all tables of a database with their indexes; `None` if there is no such database.
pub fn database_bytes(context: &Context, name: Option<&str>, oid: u32) -> Option<i64> {
    let catalog = &context.session.catalog;
    let database = catalog.databases().find(|database| match name {
        Some(name) => database.name == name,
        None => database.id.0 == oid,
    })?;
    let here = |schema: &Arc<Schema>| schema.database == database.id;
    let tables = catalog.tables().filter(|table| catalog.schema(table.schema).is_some_and(here));
    Some(tables.map(|table| table_bytes(catalog, table, Part::All)).sum())
}
