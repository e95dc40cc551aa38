//! Index bounds for a number column that is compared with a value of a wider type: `integer` with a computed `bigint`,
//! or `real` with `double precision`. The bound is the nearest value of the column's type, and the comparison stays in the filter.

use super::{folded, key_value::is_integer};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr},
        plan::expressions::size,
    },
};

const REAL: DataType = DataType::of(TypeKind::Float4);
const DOUBLE: DataType = DataType::of(TypeKind::Float8);
const INT8: DataType = DataType::of(TypeKind::Int8);
/// A bound has up to five copies of the value.
const VALUE_NODES_MAX: usize = 32;
/// Nearer to zero than the inverse of this, or further from it than this, a cast to `real` may fail.
const MAGNITUDE_MAX: f64 = 1e30;

/// The `real` column that an expression widens.
pub fn real_column(expr: &Expr) -> Option<usize> {
    let Expr::Cast { operand, to, .. } = expr else { return None };
    let Expr::Column { position, data_type } = **operand else { return None };
    (data_type == REAL && *to == DOUBLE).then_some(position)
}

/// An included limit for a column of this type, with no value beyond it that a comparison with `value` could accept.
pub fn limit(value: &Expr, column: DataType, is_upper: bool) -> Option<Expr> {
    let (from, data_type) = (value.data_type(), DataType::of(column.kind));
    let branches = match column.kind {
        _ if column.array || size(value) > VALUE_NODES_MAX => return None,
        TypeKind::Int2 if is_integer(from) => {
            clamped(value, [i16::MIN, i16::MAX].map(|end| (end.into(), Value::Int2(end))), data_type)
        }
        TypeKind::Int4 if is_integer(from) => {
            clamped(value, [i32::MIN, i32::MAX].map(|end| (end.into(), Value::Int4(end))), data_type)
        }
        TypeKind::Float4 if from == DOUBLE => beyond_reals(value, is_upper),
        _ => return None,
    };
    Some(folded(Expr::Case { branches, otherwise: Some(Box::new(cast(value, data_type))), data_type }))
}

/// The branches for an integer outside the ends of a type.
fn clamped(value: &Expr, ends: [(i64, Value); 2], data_type: DataType) -> Vec<(Expr, Expr)> {
    let branch = |(operator, (number, end)): (Comparison, (i64, Value))| {
        let number = Expr::Literal { value: Value::Int8(number), data_type: INT8 };
        (compare(cast(value, INT8), operator, number), Expr::Literal { value: end, data_type })
    };
    [Comparison::Less, Comparison::Greater].into_iter().zip(ends).map(branch).collect()
}

/// The branches for a value that `real` may not hold. Any other is rounded to the nearest one, which skips none.
fn beyond_reals(value: &Expr, is_upper: bool) -> Vec<(Expr, Expr)> {
    let is = |operator: Comparison, number: f64| {
        compare(value.clone(), operator, Expr::Literal { value: Value::Float8(number), data_type: DOUBLE })
    };
    let real = |number: f32| Expr::Literal { value: Value::Float4(number), data_type: REAL };
    let tiny = 1.0 / MAGNITUDE_MAX;
    let is_huge = Expr::Or(vec![is(Comparison::Less, -MAGNITUDE_MAX), is(Comparison::Greater, MAGNITUDE_MAX)]);
    let is_tiny = Expr::And(vec![is(Comparison::Greater, -tiny), is(Comparison::Less, tiny)]);
    // NaN is the greatest value.
    let (widest, near_zero) = if is_upper { (f32::NAN, 1e-29) } else { (f32::NEG_INFINITY, -1e-29) };
    vec![(is_huge, real(widest)), (is_tiny, real(near_zero))]
}

fn compare(left: Expr, operator: Comparison, right: Expr) -> Expr {
    Expr::Compare { operator, left: Box::new(left), right: Box::new(right) }
}

fn cast(operand: &Expr, to: DataType) -> Expr {
    Expr::Cast { operand: Box::new(operand.clone()), to, explicit: false }
}
