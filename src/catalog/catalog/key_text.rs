//! Stored keys and names as text for people. What the catalog cannot explain is shown in hexadecimal.

use super::{Catalog, RECORDS_COLUMNS, SYSTEM_STORAGE, Table};
use crate::base::{
    ids::IndexId,
    key::{self, decode_value},
    types::{DataType, TypeKind, Types},
    value::Value,
};

/// The characters of a stored key's values, and the undecoded bytes, that are shown.
const CHARACTERS_MAX: usize = 200;
const BYTES_MAX: usize = 40;

/// The values of a key's columns with their types; `None` if the bytes do not fit the descriptor.
pub fn key_values(table: &Table, index: IndexId, mut columns: &[u8]) -> Option<Vec<(Value, DataType)>> {
    let type_of = |position: usize| table.columns.get(position).map(|column| column.data_type);
    let of_index = table.index(index).into_iter().flat_map(|index| index.columns.iter().map(move |part| (index, part)));
    let mut types: Vec<(DataType, bool)> =
        of_index.map(|(index, part)| (table.key_type(index, part), part.descending)).collect();
    if table.index(index).is_some_and(|index| index.is_inverted()) {
        types = vec![(DataType::of(TypeKind::Bytea), false)];
    }
    // The primary key, or a hidden number, is last, unless the index alone tells entries apart.
    match &table.primary_key {
        Some(_) => types.extend(table.key_positions().filter_map(type_of).map(|data_type| (data_type, false))),
        None => types.push((DataType::of(TypeKind::Int8), false)),
    }
    let mut values = Vec::new();
    for (data_type, descending) in types {
        if columns.is_empty() {
            break;
        }
        values.push((decode_value(&mut columns, data_type, descending).ok()?, data_type));
    }
    columns.is_empty().then_some(values)
}

/// The database, the schema and the name of an object. `None` for an internal table.
pub fn name_path(catalog: &Catalog, oid: u32) -> Option<[&str; 3]> {
    let (schema, name) = catalog.schema_and_name(oid)?;
    let schema = catalog.schema(schema)?;
    let database = catalog.databases().find(|database| database.id == schema.database)?;
    Some([database.name.as_str(), schema.name.as_str(), name])
}

/// The same as `database.schema.name`.
pub fn qualified_name(catalog: &Catalog, oid: u32) -> Option<String> {
    name_path(catalog, oid).map(|path| path.join("."))
}

/// A row's key as `users (17)`, an index entry's as `users.users_email (a@b.c, 17)`.
pub fn stored_key(catalog: &Catalog, stored: &[u8]) -> String {
    let Some((storage, index, _, columns)) = key::split(stored) else { return hexadecimal(stored) };
    let table = match catalog.table_of_storage(storage) {
        Some(table) => table,
        None if storage == SYSTEM_STORAGE => return format!("(catalog) {}", hexadecimal(stored)),
        None => return format!("(storage {storage}) {}", hexadecimal(columns)),
    };
    let texts = key_texts(table, index, columns, &catalog.types());
    let mut values = texts.map_or_else(|| hexadecimal(columns), |texts| texts.join(", "));
    if let Some((end, _)) = values.char_indices().nth(CHARACTERS_MAX) {
        values = format!("{}…", &values[..end]);
    }
    match table.index(index) {
        Some(index) => format!("{}.{} ({values})", table.name, index.name),
        None if index == IndexId::PRIMARY => format!("{} ({values})", table.name),
        None => format!("{}.(index {index}) ({values})", table.name),
    }
}

/// An encoded primary key as its values between vertical bars. A bar or backslash in a value is escaped by a backslash.
pub fn primary_key(table: &Table, columns: &[u8], types: &Types) -> String {
    let Some(texts) = key_texts(table, IndexId::PRIMARY, columns, types) else { return hexadecimal(columns) };
    texts.iter().map(|text| text.replace('\\', "\\\\").replace('|', "\\|")).collect::<Vec<_>>().join("|")
}

/// Bytes that are printable UTF-8 are shown as text, and an absent clustering key is left out.
fn key_texts(table: &Table, index: IndexId, columns: &[u8], types: &Types) -> Option<Vec<String>> {
    let text = |(value, data_type): &(Value, DataType)| match value {
        Value::Null => "NULL".into(),
        Value::Bytea(bytes) if data_type.kind == TypeKind::Bytea => match std::str::from_utf8(bytes) {
            Ok(text) if !text.contains(char::is_control) => text.into(),
            _ => types.text_of(value, *data_type),
        },
        _ => types.text_of(value, *data_type),
    };
    let mut texts: Vec<String> = key_values(table, index, columns)?.iter().map(text).collect();
    let last = table.key_positions().last().and_then(|position| table.columns.get(position));
    if last.is_some_and(|column| column.name == RECORDS_COLUMNS[1]) {
        texts.pop_if(|text| text.is_empty());
    }
    Some(texts)
}

fn hexadecimal(bytes: &[u8]) -> String {
    let shown: String = bytes.iter().take(BYTES_MAX).map(|byte| format!("{byte:02x}")).collect();
    if bytes.len() > BYTES_MAX { shown + "…" } else { shown }
}
