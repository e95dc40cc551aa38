//! Names the constraint and the values behind a duplicate key.

use super::{Catalog, Table};
use crate::{
    base::{ids::IndexId, key, sqlstate::SqlState, types::DataType, value::Value},
    error::Error,
};

/// The error for a key that exists already (23505), with the constraint's name and the values; with the key alone where
/// this catalog does not have the constraint (yet).
pub fn duplicate_key(catalog: &Catalog, user_key: &[u8]) -> Error {
    let fallback =
        || Error::new(SqlState::UNIQUE_VIOLATION, "duplicate key value violates unique constraint").with_key(user_key);
    let Some((storage, index, _, columns)) = key::split(user_key) else { return fallback() };
    let Some(table) = catalog.table_of_storage(storage) else { return fallback() };
    let (name, parts): (&str, Vec<(usize, bool)>) = match (index, &table.primary_key) {
        (IndexId::PRIMARY, Some(primary)) => {
            (&primary.name, table.key_positions().map(|position| (position, false)).collect())
        }
        _ => match table.index(index) {
            Some(index) => {
                let parts = index.columns.iter();
                let parts = parts.map(|part| (usize::from(part.column.0), part.descending));
                (&index.name, parts.collect())
            }
            None => return fallback(),
        },
    };
    let schema = catalog.schema(table.schema).map_or("public", |schema| schema.name.as_str());
    let message = format!("duplicate key value violates unique constraint \"{name}\"");
    let error = Error::new(SqlState::UNIQUE_VIOLATION, message).with_table(schema, &table.name).with_constraint(name);
    let error = error.with_key(user_key);
    match decode_parts(table, &parts, columns) {
        Some((names, values)) => error.with_detail(format!("Key ({names})=({values}) already exists.")),
        None => error,
    }
}

fn decode_parts(table: &Table, parts: &[(usize, bool)], mut bytes: &[u8]) -> Option<(String, String)> {
    let (mut names, mut values) = (Vec::new(), Vec::new());
    for &(position, descending) in parts {
        let column = &table.columns[position];
        let value = key::decode_value(&mut bytes, column.data_type, descending).ok()?;
        names.push(column.name.clone());
        values.push(show_value(&value, column.data_type));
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
    match text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        None => text.into_owned(),
        Some((end, _)) => format!("{}...", &text[..end]),
    }
}
