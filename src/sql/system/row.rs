//! Rows of system relations, written by column name. A value takes the type of its column.

use super::Relation;
use crate::{
    base::{
        fiber,
        ids::{RoleId, SchemaId, TableId},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
};

/// Makes a [`Row`] of `column: value` pairs.
#[macro_export]
macro_rules! row {
    ($($column:ident: $value:expr),* $(,)?) => {
        $crate::sql::system::row::Row::new(vec![
            $((stringify!($column), $crate::sql::system::row::ToValue::to_value($value))),*
        ])
    };
}
pub use row;

/// Some columns of a row. An empty name stands for the column after the previous one.
#[derive(Clone, Default)]
pub struct Row(Vec<(&'static str, Value)>);

impl Row {
    pub fn new(fields: Vec<(&'static str, Value)>) -> Row {
        fiber::charge(50 * fields.len());
        Row(fields)
    }

    /// The first columns, in order.
    pub fn of(values: Vec<Value>) -> Row {
        Row::new(values.into_iter().map(|value| ("", value)).collect())
    }

    /// With more columns, or other values for some.
    pub fn and(mut self, more: Row) -> Row {
        self.0.extend(more.0);
        self
    }

    /// The value of a column; NULL if it has none.
    pub(super) fn value(&self, column: &str) -> Value {
        self.0.iter().rfind(|(name, _)| *name == column).map_or(Value::Null, |(_, value)| value.clone())
    }

    /// Puts its values at their places in a row of the relation.
    pub(super) fn into_values(self, relation: &Relation, mut values: Vec<Value>) -> Result<Vec<Value>> {
        let (columns, mut next) = (relation.columns, 0);
        for (name, value) in self.0 {
            // Columns are mostly given in order.
            let mut places = (next..columns.len()).chain(0..next);
            let Some(place) = places.find(|place| name.is_empty() || columns[*place].0 == name) else {
                return Err(Error::internal(format!("{} has no column {name}", relation.name)));
            };
            values[place] = fitted(value, columns[place].1);
            next = place + 1;
        }
        Ok(values)
    }
}

/// Gives a number the width of its column. In a column of text, as `information_schema` has them, a truth value is YES or NO.
pub(super) fn fitted(value: Value, data_type: DataType) -> Value {
    match (value, data_type.kind) {
        (Value::Array(array), _) => {
            let values = array.values.iter().map(|value| fitted(value.clone(), data_type.element())).collect();
            if data_type.is_vector() { Value::vector(values) } else { Value::array(values) }
        }
        (Value::Int8(number), TypeKind::Int2) => Value::Int2(number as i16),
        (Value::Int8(number), TypeKind::Int4) => Value::Int4(number as i32),
        (Value::Int8(number), TypeKind::Float4) => Value::Float4(number as f32),
        (Value::Int8(number), TypeKind::Float8) => Value::Float8(number as f64),
        (Value::Int8(number), kind) if kind.is_oid() => Value::Oid(number as u32),
        (Value::Int8(number), kind) if kind.is_textual() => Value::text(number.to_string()),
        (Value::Float8(number), TypeKind::Float4) => Value::Float4(number as f32),
        (Value::Bool(truth), kind) if kind.is_textual() => Value::text(if truth { "YES" } else { "NO" }),
        (value, _) => value,
    }
}

/// What may be given for a column.
pub trait ToValue {
    fn to_value(self) -> Value;
}

macro_rules! conversions {
    ($($($from:ty),+ => |$it:ident| $value:expr;)*) => {
        $($(impl ToValue for $from {
            fn to_value(self) -> Value {
                let $it = self;
                $value
            }
        })+)*
    };
}

conversions! {
    Value => |it| it;
    bool => |it| Value::Bool(it);
    &str, String, &String => |it| Value::text(it);
    char => |it| Value::text(it.to_string());
    i16, i32, u32 => |it| Value::Int8(it.into());
    i64 => |it| Value::Int8(it);
    u64, usize => |it| Value::Int8(i64::try_from(it).unwrap_or(i64::MAX));
    f64 => |it| Value::Float8(it);
    RoleId, SchemaId, TableId => |it| Value::Int8(it.0.into());
}

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(self) -> Value {
        self.map_or(Value::Null, T::to_value)
    }
}

impl<T: ToValue> ToValue for Vec<T> {
    fn to_value(self) -> Value {
        Value::array(self.into_iter().map(T::to_value).collect())
    }
}

/// An array, or NULL in place of an empty one.
pub fn non_empty<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|items| !items.is_empty())
}
