//! Equality and order of anonymous rows, whose fields compare as values of their types.

use super::{DataType, Order, RowField, TypeKind, described_fields, field_values};
use crate::base::value::{Array, Value};
use std::{cmp::Ordering, sync::Arc};

/// The order of an anonymous row type, or of an array of it.
pub(super) fn order_of(data_type: DataType) -> Order {
    // Inner rows are not looked into: a few shapes that contain each other twice make a huge tree.
    let is_natural =
        |field: &RowField| field.data_type.kind != TypeKind::Record && Order::of(field.data_type) == Order::Natural;
    match data_type.shape() {
        Some(fields) if fields.iter().all(is_natural) => Order::Natural,
        _ => Order::Fields { shape: data_type.modifier },
    }
}

fn fields_of(shape: i32) -> Option<Arc<[RowField]>> {
    DataType::of(TypeKind::Record).with_modifier(shape).shape()
}

/// Compares two rows of a shape.
pub(crate) fn compare_fields(a: &Arc<[Value]>, b: &Arc<[Value]>, shape: i32) -> Ordering {
    let fits = |fields: &[RowField], row: &[Value]| row.len() <= fields.len() && field_values(row).len() == row.len();
    let Some(fields) = fields_of(shape).filter(|fields| fits(fields, a) && fits(fields, b)) else {
        return row_key(a, shape).compare(&row_key(b, shape));
    };
    // A row that was stored before its type got more attributes has NULL in those.
    let order = |(at, field): (usize, &RowField)| {
        a.get(at).unwrap_or(&Value::Null).compare_as(b.get(at).unwrap_or(&Value::Null), field.data_type)
    };
    let mut orders = fields.iter().enumerate().filter(|(_, field)| !field.dropped).map(order);
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

/// A value that [`Value::compare`] and hashing treat as `order` treats the given one. The collations of fields do not count.
pub fn comparison_key(value: Value, order: Order) -> Value {
    match (&value, order) {
        (_, Order::Natural) => value,
        (Value::Text(text), Order::Padded | Order::Caseless | Order::UnicodeCaseless) => {
            Value::text(String::from_utf8_lossy(&order.key(text.as_bytes())))
        }
        (Value::Text(text), _) => Value::bytea(order.key(text.as_bytes())),
        (Value::Array(array), _) => {
            let values = array.values.iter().map(|element| comparison_key(element.clone(), order)).collect();
            Value::Array(Arc::new(Array { dimensions: array.dimensions.clone(), values }))
        }
        (Value::Record(row), Order::Fields { shape }) => row_key(row, shape),
        _ => value,
    }
}

fn row_key(row: &Arc<[Value]>, shape: i32) -> Value {
    let (values, fields) =
        (field_values(row), described_fields(row).map(Arc::<[RowField]>::from).or_else(|| fields_of(shape)));
    let Some(fields) = fields.filter(|fields| fields.len() >= values.len()) else { return Value::Record(row.clone()) };
    let key = |(value, field): (&Value, &RowField)| match field.dropped {
        true => Value::Null,
        false => comparison_key(value.clone(), Order::uncollated(field.data_type)),
    };
    Value::Record(values.iter().zip(fields.iter()).map(key).collect())
}
