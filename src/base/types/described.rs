//! Rows that carry a description of their fields.
//!
//! A plan knows the fields of most rows from their type. It does not where a function returns `record`, or where rows with different
//! fields meet in one column. Such a row has two more values after its fields: their names and types, and a mark. The description
//! thus survives spill files and messages. No column can store a `record`, and clients get only the fields.

use super::{DataType, RowField, TypeKind, Types};
use crate::base::value::{Array, Value};
use std::sync::Arc;

/// No time of day is negative, so no field has this value.
const MARK_MICROS: i64 = -0x7265_636f_7264;

/// The values of a row without its description.
#[inline]
pub fn field_values(row: &[Value]) -> &[Value] {
    if let [fields @ .., _, Value::Time(MARK_MICROS)] = row { fields } else { row }
}

/// The fields that a row describes, if it does.
pub fn described_fields(row: &[Value]) -> Option<Vec<RowField>> {
    let [.., Value::Bytea(encoded), Value::Time(MARK_MICROS)] = row else { return None };
    let fields: Vec<(String, DataType)> = rmp_serde::from_slice(encoded).ok()?;
    Some(fields.into_iter().map(|(name, data_type)| RowField::new(name, data_type)).collect())
}

/// A row, or an array of rows, that no longer needs its type to be read.
pub fn describe(value: &Value, data_type: DataType, types: &Types) -> Value {
    let row = match value {
        Value::Record(row) => types.row(data_type, row),
        Value::Array(array) if data_type.kind.is_row() => {
            let values = array.values.iter().map(|element| describe(element, data_type.element(), types)).collect();
            return Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values }));
        }
        other => return other.clone(),
    };
    let (mut fields, mut values) = (Vec::with_capacity(row.len()), Vec::with_capacity(row.len() + 2));
    for (RowField { name, data_type, .. }, value) in row {
        // The number of a shape means nothing on another node, so an inner row describes itself.
        values.push(if data_type.kind == TypeKind::Record { describe(&value, data_type, types) } else { value });
        fields.push((name, if data_type.is_vector() { data_type } else { data_type.with_modifier(-1) }));
    }
    if let Ok(encoded) = rmp_serde::to_vec(&fields) {
        values.extend([Value::bytea(encoded), Value::Time(MARK_MICROS)]);
    }
    Value::Record(values.into())
}
