//! Names the constraint and the values behind a duplicate key.

use super::{Catalog, IndexColumn, Table};
use crate::{
    base::{
        ids::{ColumnId, IndexId},
        key,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    error::Error,
};

/// The error for a key that exists already (23505), with the constraint's name and the values; with the key alone where
/// this catalog does not have the constraint (yet).
pub fn duplicate_key(catalog: &Catalog, user_key: &[u8]) -> Error {
    let fallback =
        || Error::new(SqlState::UNIQUE_VIOLATION, "duplicate key value violates unique constraint").with_key(user_key);
    let Some((storage, index, _, columns)) = key::split(user_key) else { return fallback() };
    let Some(table) = catalog.table_of_storage(storage) else { return fallback() };
    let (name, parts): (&str, Vec<Part>) = match (table.index(index), &table.primary_key) {
        (Some(index), _) => {
            let part = |part: &IndexColumn| {
                let name = match part.expression() {
                    Some(place) => {
                        index.expressions.get(place).map(|expression| shown_expression(expression.sql.text()))
                    }
                    None => table.columns.get(usize::from(part.column.0)).map(|column| column.name.clone()),
                };
                (name.unwrap_or_default(), table.key_type(index, part), part.descending)
            };
            (&index.name, index.columns.iter().map(part).collect())
        }
        (None, Some(primary)) if index == IndexId::PRIMARY => {
            let columns = table.key_positions().map(|position| &table.columns[position]);
            (&primary.name, columns.map(|column| (column.name.clone(), column.data_type, false)).collect())
        }
        (None, _) => return fallback(),
    };
    let schema = catalog.schema(table.schema).map_or("public", |schema| schema.name.as_str());
    let message = format!("duplicate key value violates unique constraint \"{name}\"");
    let error = Error::new(SqlState::UNIQUE_VIOLATION, message).with_table(schema, &table.name).with_constraint(name);
    let error = error.with_key(user_key);
    match decode_parts(&parts, columns) {
        Some((names, values)) => error.with_detail(format!("Key ({names})=({values}) already exists.")),
        None => error,
    }
}

/// The same error as a client gets it, which differs for an exclusion constraint.
pub fn violated_key(catalog: &Catalog, user_key: &[u8]) -> Error {
    let error = duplicate_key(catalog, user_key);
    let index = key::split(user_key).and_then(|(storage, index, ..)| catalog.table_of_storage(storage)?.index(index));
    let Some(index) = index.filter(|index| index.exclusion.is_some()) else { return error };
    let message = format!("conflicting key value violates exclusion constraint \"{}\"", index.name);
    let told = Error::new(SqlState::EXCLUSION_VIOLATION, message)
        .with_table(error.schema().unwrap_or_default(), error.table().unwrap_or_default())
        .with_constraint(&index.name)
        .with_key(user_key);
    match error.detail().and_then(|detail| detail.strip_prefix("Key ")?.strip_suffix(" already exists.")) {
        Some(key) => told.with_detail(format!("Key {key} conflicts with existing key {key}.")),
        None => told,
    }
}

/// The table of a key, and the columns whose values it holds. An expression has a number that no column has.
pub fn columns_of_key<'c>(catalog: &'c Catalog, user_key: &[u8]) -> Option<(&'c Table, Vec<ColumnId>)> {
    let (storage, index, ..) = key::split(user_key)?;
    let table: &Table = catalog.table_of_storage(storage)?;
    let columns = match table.index(index) {
        Some(index) => index.columns.iter().map(|part| part.column).collect(),
        None => table.key_positions().map(|position| table.columns[position].id).collect(),
    };
    Some((table, columns))
}

/// A key column's name or expression, its type, and whether it is descending.
type Part = (String, DataType, bool);

/// As in an index definition, all but a function call is in parentheses.
fn shown_expression(text: &str) -> String {
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    let is_call = text.ends_with(')') && text.split('(').next().is_some_and(is_name);
    if is_call { text.to_owned() } else { format!("({text})") }
}

fn decode_parts(parts: &[Part], mut bytes: &[u8]) -> Option<(String, String)> {
    let (mut names, mut values) = (Vec::new(), Vec::new());
    for &(ref name, data_type, descending) in parts {
        let value = key::decode_value(&mut bytes, data_type, descending).ok()?;
        names.push(name.as_str());
        values.push(show_value(&value, data_type));
    }
    Some((names.join(", "), values.join(", ")))
}

/// A value as error details show it, shortened as PostgreSQL does.
pub fn show_value(value: &Value, data_type: DataType) -> String {
    const SHOWN_CHARACTERS_MAX: usize = 64;
    if matches!(value, Value::Null) {
        return "null".into();
    }
    let mut bytes = Vec::new();
    crate::base::text::write(value, data_type, &mut bytes);
    let text = String::from_utf8_lossy(&bytes);
    // The value of a user's type is a placeholder here, which the session expands.
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX).filter(|_| data_type.kind.user_oid().is_none()) {
        None => text.into_owned(),
        Some((end, _)) => format!("{}...", &text[..end]),
    }
}
