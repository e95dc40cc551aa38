//! Arithmetic on integers and floats over typed vectors.
//!
//! Sums and products wrap and note whether any row overflowed, so that their loops have no branch.

use super::{
    kernel::{Rows, Vectors},
    operand::{Float8Kind, Int4Kind, Operand, Side, zip},
};
use crate::{
    base::{
        batch::ColumnData,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::function::Function,
};

/// `integer out of range` and the like.
pub(crate) fn out_of_range(data_type: DataType) -> Error {
    let name = crate::sql::expr::function::type_name(data_type);
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("{name} out of range"))
}

/// `division by zero`.
pub(crate) fn division_by_zero() -> Error {
    Error::new(SqlState::DIVISION_BY_ZERO, "division by zero")
}

/// Defines the binary operators over vectors of one integer type.
macro_rules! operators {
    ($name:ident, $native:ty) => {
        fn $name(
            function: Function,
            left: Side<'_, $native>,
            right: Side<'_, $native>,
            rows: Rows<'_>,
        ) -> Option<Vec<$native>> {
            // The sign bit is set by an overflow. Unlike the processor's flag, this vectorises.
            let mut overflow: $native = 0;
            let values = match function {
                Function::Add => zip(left, right, rows.count, |a, b| {
                    let sum = a.wrapping_add(b);
                    overflow |= (a ^ sum) & (b ^ sum);
                    sum
                }),
                Function::Subtract => zip(left, right, rows.count, |a, b| {
                    let difference = a.wrapping_sub(b);
                    overflow |= (a ^ b) & (a ^ difference);
                    difference
                }),
                Function::Multiply => zip(left, right, rows.count, |a, b| {
                    let (product, overflowed) = a.overflowing_mul(b);
                    overflow |= -<$native>::from(overflowed);
                    product
                }),
                Function::Divide => rows.each(|row| left.at(row).checked_div(right.at(row)))?,
                Function::Remainder | Function::Modulo => rows.each(|row| left.at(row).checked_rem(right.at(row)))?,
                _ => return None,
            };
            (overflow >= 0).then_some(values)
        }
    };
}

operators!(operator_32, i32);
operators!(operator_64, i64);

/// An operator on integers. Mixed and 16-bit ones are computed in 64 bits.
pub(super) fn integers(call: &Vectors<'_>, left: &Operand<'_>, right: &Operand<'_>) -> Option<ColumnData> {
    let &Vectors { function, rows, .. } = call;
    if let (Some(left), Some(right), TypeKind::Int4) =
        (left.side::<Int4Kind>(), right.side::<Int4Kind>(), call.result.kind)
    {
        return operator_32(function, left, right, rows).map(ColumnData::Int4);
    }
    let wide = operator_64(function, left.integers()?.side(), right.integers()?.side(), rows)?;
    narrowed(wide, call.result.kind, rows)
}

/// Combines two integers bit by bit, so that the result fits their type.
pub(crate) fn bitwise(call: &Vectors<'_>, combine: impl Fn(i64, i64) -> i64) -> Option<ColumnData> {
    let [left, right] = call.operands else { return None };
    if let (Some(left), Some(right)) = (left.side::<Int4Kind>(), right.side::<Int4Kind>()) {
        return Some(ColumnData::Int4(zip(left, right, call.rows.count, |a, b| {
            combine(i64::from(a), i64::from(b)) as i32
        })));
    }
    let wide = zip(left.integers()?.side(), right.integers()?.side(), call.rows.count, combine);
    narrowed(wide, call.result.kind, call.rows)
}

/// A function from one integer to another; `None` for other arguments.
pub(crate) fn map_integers(call: &Vectors<'_>, compute: impl Fn(i64) -> Option<i64>) -> Option<ColumnData> {
    let [operand] = call.operands else { return None };
    let wide = call.rows.map(operand.integers()?.side(), compute)?;
    narrowed(wide, call.result.kind, call.rows)
}

/// Integers as a vector of an integer type, if they fit.
pub(super) fn narrowed(wide: Vec<i64>, kind: TypeKind, rows: Rows<'_>) -> Option<ColumnData> {
    match kind {
        TypeKind::Int2 => rows.each(|row| i16::try_from(wide[row]).ok()).map(ColumnData::Int2),
        TypeKind::Int4 => rows.each(|row| i32::try_from(wide[row]).ok()).map(ColumnData::Int4),
        TypeKind::Int8 => Some(ColumnData::Int8(wide)),
        _ => None,
    }
}

/// A function from one `double precision` to another; `None` for other arguments.
pub(crate) fn map_floats(call: &Vectors<'_>, compute: fn(f64) -> Option<f64>) -> Option<ColumnData> {
    let [operand] = call.operands else { return None };
    call.rows.map(operand.side::<Float8Kind>()?, compute).map(ColumnData::Float8)
}

/// An operator on `double precision`.
pub(super) fn floats(call: &Vectors<'_>, left: &Operand<'_>, right: &Operand<'_>) -> Option<ColumnData> {
    let &Vectors { function, rows, .. } = call;
    let (left, right) = (left.side::<Float8Kind>()?, right.side::<Float8Kind>()?);
    let values = match function {
        Function::Add => zip(left, right, rows.count, |a, b| a + b),
        Function::Subtract => zip(left, right, rows.count, |a, b| a - b),
        Function::Multiply => zip(left, right, rows.count, |a, b| a * b),
        Function::Divide => zip(left, right, rows.count, |a, b| a / b),
        _ => return None,
    };
    // Every error leaves a result that is zero or not finite.
    let fails = |(row, &value): (usize, &f64)| {
        (value == 0.0 || !value.is_finite())
            && !rows.is_null(row)
            && check_float(function, left.at(row), right.at(row), value).is_err()
    };
    if values.iter().enumerate().any(fails) { None } else { Some(ColumnData::Float8(values)) }
}

/// PostgreSQL's rules for float results: infinite only from infinite operands, 0 only where mathematics says so.
pub(crate) fn check_float(function: Function, a: f64, b: f64, result: f64) -> Result<()> {
    if function == Function::Divide && b == 0.0 && !a.is_nan() {
        return Err(division_by_zero());
    }
    if result.is_infinite() && !a.is_infinite() && !b.is_infinite() {
        return Err(float_overflow());
    }
    let underflowed = match function {
        Function::Multiply => result == 0.0 && a != 0.0 && b != 0.0,
        Function::Divide => result == 0.0 && a != 0.0 && !b.is_infinite(),
        _ => false,
    };
    if underflowed { Err(float_underflow()) } else { Ok(()) }
}

/// `value out of range: overflow`.
pub(crate) fn float_overflow() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow")
}

/// `value out of range: underflow`.
pub(crate) fn float_underflow() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow")
}

/// `+ - * / %` on two single integers of one width, or on an `integer` and a `bigint`.
pub(crate) fn whole_values(function: Function, left: &Value, right: &Value) -> Option<Result<Value>> {
    let (kind, a, b) = match (left, right) {
        (&Value::Int2(a), &Value::Int2(b)) => (TypeKind::Int2, i64::from(a), i64::from(b)),
        (&Value::Int4(a), &Value::Int4(b)) => (TypeKind::Int4, i64::from(a), i64::from(b)),
        (&Value::Int4(a), &Value::Int8(b)) => (TypeKind::Int8, i64::from(a), b),
        (&Value::Int8(a), &Value::Int4(b)) => (TypeKind::Int8, a, i64::from(b)),
        (&Value::Int8(a), &Value::Int8(b)) => (TypeKind::Int8, a, b),
        _ => return None,
    };
    if let Some(value) = whole_words(function, a, b).and_then(|word| integer_of(kind, word)) {
        return Some(Ok(value));
    }
    match function {
        Function::Divide | Function::Remainder | Function::Modulo if b == 0 => Some(Err(division_by_zero())),
        _ => is_whole_operator(function).then(|| Err(out_of_range(DataType::of(kind)))),
    }
}

/// The same in 64 bits. `None` for an overflow, a division by zero and any other function.
#[inline]
pub(crate) fn whole_words(function: Function, a: i64, b: i64) -> Option<i64> {
    match function {
        Function::Add => a.checked_add(b),
        Function::Subtract => a.checked_sub(b),
        Function::Multiply => a.checked_mul(b),
        Function::Divide => a.checked_div(b),
        // The least number modulo -1 is 0.
        Function::Remainder | Function::Modulo => (b != 0).then(|| a.wrapping_rem(b)),
        _ => None,
    }
}

/// Whether [`whole_words`] computes a function.
pub(crate) fn is_whole_operator(function: Function) -> bool {
    whole_words(function, 1, 1).is_some()
}

/// A number as a value of an integer type, if it fits.
#[inline]
pub(crate) fn integer_of(kind: TypeKind, word: i64) -> Option<Value> {
    match kind {
        TypeKind::Int2 => word.try_into().ok().map(Value::Int2),
        TypeKind::Int4 => word.try_into().ok().map(Value::Int4),
        _ => Some(Value::Int8(word)),
    }
}
