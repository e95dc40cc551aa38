//! Bounds of range partitions, between text and the encoding of keys.

use crate::{
    base::{
        ids::IndexId,
        key,
        limits::KEY_BYTES_MAX,
        sqlstate::SqlState,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Index, Table, key_text::key_values},
    error::{Error, Result},
};

/// Reads a value of a table's first partition column as a bound. Fails with 22023 if the text is no such value.
pub fn parse_bound(table: &Table, written: &str) -> Result<Vec<u8>> {
    let Some(column) = table.partition_positions().next().and_then(|position| table.columns.get(position)) else {
        let error = invalid(format!("table \"{}\" has no partition column", table.name));
        return Err(error.with_hint("Only a table with PARTITION BY RANGE has bounds."));
    };
    let column = BoundColumn::new(&column.name, column.data_type);
    column.encode(&column.parse(written, &Style::default())?)
}

/// A bound as text: one column as its value, several as a row such as `(7,abc)`. Bytes that are not a prefix of the table's
/// partition key are shown in hexadecimal.
pub fn bound_text(table: &Table, bound: &[u8]) -> String {
    let (mut rest, mut values) = (bound, Vec::new());
    for column in table.partition_positions().filter_map(|position| table.columns.get(position)) {
        let mut after = rest;
        let Ok(value) = key::decode_value(&mut after, column.data_type, false) else { break };
        values.push(if value.is_null() { String::new() } else { text::to_text(&value, column.data_type) });
        rest = after;
    }
    if rest.is_empty() { row_text(&values) } else { bytes_text(bound) }
}

/// Reads a value of an index's first column as a bound of its keyspace.
pub fn parse_index_bound(table: &Table, index: &Index, written: &str) -> Result<Vec<u8>> {
    let part = index.columns.first().ok_or_else(|| Error::internal("an index without columns"))?;
    let name = table.columns.get(usize::from(part.column.0)).map_or("expr", |column| column.name.as_str());
    let (declared, key_type) = match index.expression {
        Some(_) => (DataType::of(TypeKind::Text), DataType::of(TypeKind::Text)),
        None => (table.declared_key_type(index, part), table.key_type(index, part)),
    };
    let column = BoundColumn::new(name, declared);
    let (value, mut bytes) = (column.parse(written, &Style::default())?, Vec::new());
    // Refuses a value that is too long.
    column.encode(&value)?;
    key::encode_value(&value, key_type, part.descending, part.nulls_first, &mut bytes);
    Ok(bytes)
}

/// Like [`bound_text`] for the keyspace of an index, whose columns the primary key may follow.
pub fn index_bound_text(table: &Table, index: IndexId, bound: &[u8]) -> String {
    let Some(values) = key_values(table, index, bound) else { return bytes_text(bound) };
    let shown = |(value, data_type): (Value, DataType)| match value {
        Value::Null => "NULL".to_owned(),
        value => text::to_text(&value, data_type),
    };
    row_text(&Vec::from_iter(values.into_iter().map(shown)))
}

fn bytes_text(bound: &[u8]) -> String {
    text::to_text(&Value::Bytea(bound.into()), DataType::of(TypeKind::Bytea))
}

fn row_text(values: &[String]) -> String {
    match values {
        [] => String::new(),
        [only] => only.clone(),
        several => format!("({})", several.iter().map(|value| row_field(value)).collect::<Vec<_>>().join(",")),
    }
}

/// A field in the text form of a row, quoted if it could be misread.
fn row_field(value: &str) -> String {
    if !value.is_empty() && !value.contains(|c: char| c.is_whitespace() || "\"\\(),".contains(c)) {
        return value.to_owned();
    }
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\"\""))
}

/// The first partition column of a table.
#[derive(Clone, Copy)]
pub struct BoundColumn<'a> {
    pub name: &'a str,
    /// Without its modifier: a bound lies between values, so it is neither rounded nor cut.
    pub data_type: DataType,
}

impl<'a> BoundColumn<'a> {
    pub fn new(name: &'a str, data_type: DataType) -> BoundColumn<'a> {
        BoundColumn { name, data_type: data_type.with_modifier(-1) }
    }

    pub fn parse(&self, written: &str, style: &Style) -> Result<Value> {
        text::parse_with(written, self.data_type, style).map_err(|error| self.invalid(error.message()))
    }

    pub fn encode(&self, value: &Value) -> Result<Vec<u8>> {
        if value.is_null() {
            return Err(self.invalid("a bound cannot be NULL"));
        }
        let mut bytes = Vec::new();
        key::encode_value(value, self.data_type, false, false, &mut bytes);
        if key::PREFIX_BYTES + bytes.len() > KEY_BYTES_MAX {
            return Err(self.invalid(&format!("a bound is longer than a key, which has at most {KEY_BYTES_MAX} bytes")));
        }
        Ok(bytes)
    }

    /// 22023 for something that is no bound of this column.
    pub fn invalid(&self, problem: &str) -> Error {
        let hint = format!("A bound is a value of column \"{}\", of type {}.", self.name, self.data_type.name());
        invalid(format!("invalid partition bound: {problem}")).with_hint(hint)
    }
}

fn invalid(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}
