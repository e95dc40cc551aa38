//! Values made of Rust's own types, and read as them.
//!
//! What is read must be in the value: a number that does not fit its type is an error, and so is NULL, unless an [`Option`] is
//! asked for.

use super::Value;
use crate::{
    base::{
        convert,
        numeric::Numeric,
        sqlstate::SqlState,
        text,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
};

macro_rules! made_of {
    ($($rust:ty => $value:ident),*) => {$(
        impl From<$rust> for Value {
            fn from(value: $rust) -> Value {
                Value::$value(value)
            }
        }
    )*};
}

made_of!(bool => Bool, i16 => Int2, i32 => Int4, i64 => Int8, f32 => Float4, f64 => Float8, Numeric => Numeric);

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::text(text)
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::Text(text.into())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Value {
        Value::bytea(bytes)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        Value::Bytea(bytes.into())
    }
}

/// `None` is NULL.
impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, T::into)
    }
}

/// A type of Rust that values can be read as.
pub trait FromValue: Sized {
    /// Reads a value of a type of SQL.
    fn from_value(value: &Value, data_type: DataType) -> Result<Self>;
}

fn unreadable(value: &Value, data_type: DataType, wanted: &str) -> Error {
    if value.is_null() {
        let error = Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("NULL cannot be read as {wanted}"));
        return error.with_hint(format!("Read it as Option<{wanted}>."));
    }
    Error::new(SqlState::DATATYPE_MISMATCH, format!("a value of type {data_type} cannot be read as {wanted}"))
}

macro_rules! read_integers {
    ($($rust:ident),*) => {$(
        impl FromValue for $rust {
            fn from_value(value: &Value, data_type: DataType) -> Result<$rust> {
                let whole = match value {
                    Value::Numeric(number) => number.to_i64_exact(),
                    value => Some(value.as_integer().ok_or_else(|| unreadable(value, data_type, stringify!($rust)))?),
                };
                whole.and_then(|whole| whole.try_into().ok()).ok_or_else(|| {
                    let message = format!("{} does not fit {}", text::to_text(value, data_type), stringify!($rust));
                    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message)
                })
            }
        }
    )*};
}

read_integers!(i16, i32, i64);

/// Any number, to the nearest there is.
impl FromValue for f64 {
    fn from_value(value: &Value, data_type: DataType) -> Result<f64> {
        match data_type.kind.is_number() && !data_type.array && !value.is_null() {
            true => convert::to_float_8(value),
            false => Err(unreadable(value, data_type, "f64")),
        }
    }
}

impl FromValue for bool {
    fn from_value(value: &Value, data_type: DataType) -> Result<bool> {
        value.as_bool().ok_or_else(|| unreadable(value, data_type, "bool"))
    }
}

/// A value of any type as PostgreSQL writes it: a date is `2024-02-29`.
impl FromValue for String {
    fn from_value(value: &Value, data_type: DataType) -> Result<String> {
        match value {
            Value::Null => Err(unreadable(value, data_type, "String")),
            // A program has no catalog, so the fields of a composite value are printed by their own types.
            value if data_type.kind.is_row() => {
                Ok(text::to_text(value, DataType { kind: TypeKind::Record, modifier: -1, ..data_type }))
            }
            value => Ok(text::to_text(value, data_type)),
        }
    }
}

impl FromValue for Vec<u8> {
    fn from_value(value: &Value, data_type: DataType) -> Result<Vec<u8>> {
        match value {
            Value::Bytea(bytes) if data_type.kind == TypeKind::Bytea => Ok(bytes.to_vec()),
            value => Err(unreadable(value, data_type, "Vec<u8>")),
        }
    }
}

impl FromValue for Value {
    fn from_value(value: &Value, _: DataType) -> Result<Value> {
        Ok(value.clone())
    }
}

/// NULL is `None`.
impl<T: FromValue> FromValue for Option<T> {
    fn from_value(value: &Value, data_type: DataType) -> Result<Option<T>> {
        match value {
            Value::Null => Ok(None),
            value => T::from_value(value, data_type).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{numeric, types::TypeKind};

    fn read<T: FromValue>(value: impl Into<Value>) -> Result<T> {
        let value = value.into();
        T::from_value(&value, value.natural_type())
    }

    #[test]
    fn what_goes_in_comes_out() {
        assert_eq!(read::<i64>(7).unwrap(), 7);
        assert_eq!(read::<f64>(7).unwrap(), 7.0);
        assert_eq!(read::<String>("text").unwrap(), "text");
        assert_eq!(read::<Vec<u8>>(vec![1, 2]).unwrap(), [1, 2]);
        assert_eq!(read::<Option<bool>>(true).unwrap(), Some(true));
        assert_eq!(read::<Option<bool>>(None::<bool>).unwrap(), None);
        assert_eq!(read::<i32>(numeric::parse("12.00").unwrap()).unwrap(), 12);
        let date = String::from_value(&Value::Date(1), DataType::of(TypeKind::Date));
        assert_eq!(date.unwrap(), "2000-01-02");
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        let refused = |error: Error| format!("{error:?}");
        assert_eq!(refused(read::<i32>(1_i64 << 40).unwrap_err()), "22003: 1099511627776 does not fit i32");
        assert_eq!(refused(read::<i64>(numeric::parse("1.5").unwrap()).unwrap_err()), "22003: 1.5 does not fit i64");
        assert_eq!(refused(read::<i64>("7").unwrap_err()), "42804: a value of type text cannot be read as i64");
        assert_eq!(refused(read::<f64>(true).unwrap_err()), "42804: a value of type boolean cannot be read as f64");
        assert_eq!(refused(read::<String>(None::<i32>).unwrap_err()), "22004: NULL cannot be read as String");
        assert_eq!(read::<bool>(None::<bool>).unwrap_err().hint(), Some("Read it as Option<bool>."));
    }
}
