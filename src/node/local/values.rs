//! Converts a program's values to the types of their columns.

use crate::{
    base::{
        binary, convert,
        sqlstate::SqlState,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::{Array, Value},
    },
    error::{Error, Result},
};
use std::sync::Arc;

/// Whether a value is not NULL and can be stored as it is. It knows only the common types.
#[inline]
pub fn fits(value: &Value, to: DataType) -> bool {
    match (value, to.kind) {
        _ if to.array => false,
        (Value::Text(text), TypeKind::Text) => !text.contains('\0'),
        (Value::Int8(_), TypeKind::Int8)
        | (Value::Int4(_), TypeKind::Int4)
        | (Value::Int2(_), TypeKind::Int2)
        | (Value::Float8(_), TypeKind::Float8)
        | (Value::Bool(_), TypeKind::Bool)
        | (Value::Uuid(_), TypeKind::Uuid)
        | (Value::Bytea(_), TypeKind::Bytea) => true,
        _ => false,
    }
}

/// Applies the length or scale, and converts between numbers without rounding to an integer. Text is read like a quoted literal.
pub fn convert(value: &Value, to: DataType, style: &dyn Fn() -> Style) -> Result<Value> {
    let from = value.natural_type();
    let is_number = from.kind.is_number() && to.kind.is_number() && (from.kind.is_integer() || !to.kind.is_integer());
    let converted = match value {
        Value::Null => return Ok(Value::Null),
        Value::Text(written) => return text::parse_with(written, to, &style()),
        Value::Array(array) if to.array && array.is_consistent() => {
            let values = array.values.iter().map(|value| convert(value, to.element(), style)).collect::<Result<_>>()?;
            return Ok(Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values })));
        }
        _ if from.array || to.array => return Err(mismatch(from, to)),
        Value::Record(_) if to.kind.is_row() => return text::parse_with(&text::to_text(value, from), to, &style()),
        Value::Date(_) | Value::Time(_) | Value::Timetz(..) | Value::Timestamp(_) | Value::Timestamptz(_)
            if from.kind == to.kind =>
        {
            // A program can put any integer into these. The decoder of binary parameters checks their ranges.
            let mut bytes = Vec::new();
            binary::encode(value, from, &mut bytes);
            binary::decode(&bytes, from)?
        }
        _ if from.kind == to.kind || from.kind.is_oid() && to.kind.is_oid() => value.clone(),
        _ if is_number => convert::number(value, to.kind)?,
        _ => return Err(mismatch(from, to)),
    };
    convert::apply_modifier(converted, to, false)
}

fn mismatch(from: DataType, to: DataType) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("a value of type {from} was given for a column of type {to}"))
        .with_hint("Give a value of the column's type, or its text.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_times_must_be_in_range() {
        let converted = |value: Value| convert(&value, value.natural_type(), &Style::default);
        assert!(matches!(converted(Value::Time(5)), Ok(Value::Time(5))));
        for value in
            [Value::Time(-5), Value::Timetz(0, i32::MAX), Value::Date(i32::MIN + 1), Value::Timestamp(i64::MAX - 1)]
        {
            assert!(converted(value).is_err());
        }
    }
}
