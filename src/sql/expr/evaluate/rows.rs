//! Row values: building them within bounds, and comparing them field by field.

use super::{Evaluator, VALUE_UNITS, logic::Truth, meter::reading_units, operand::Operand};
use crate::{
    base::{
        batch::ColumnData,
        fiber,
        limits::{ROW_BYTES_MAX, VALUE_DEPTH_MAX},
        sqlstate::SqlState,
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{Comparison, Expr, functions::arrays::rows_equal},
};
use std::sync::Arc;

impl Evaluator<'_, '_> {
    /// An ordering of two rows. A pair is evaluated only over the rows whose earlier pairs are equal.
    pub(super) fn compare_rows(&self, operator: Comparison, pairs: &[(Expr, Expr)]) -> Result<Truth> {
        let rows = self.batch.rows;
        let mut values = vec![operator.holds(std::cmp::Ordering::Equal); rows];
        let mut nulls = vec![false; rows];
        let mut open: Vec<u32> = (0..rows as u32).collect();
        for (left, right) in pairs {
            if open.is_empty() {
                break;
            }
            let before = self.meter.made();
            let (equal, holds) = self.on_rows(&[left, right], &open, |inner| {
                let sides = inner.sides(left, right)?;
                Ok((sides.compare(Comparison::Equal), sides.compare(operator)))
            })?;
            self.meter.drop_since(before);
            let mut undecided = Vec::new();
            for (at, &row) in open.iter().enumerate() {
                if equal.is_null(at) {
                    nulls[row as usize] = true;
                } else if equal.values[at] {
                    undecided.push(row);
                } else {
                    values[row as usize] = holds.values[at];
                }
            }
            open = undecided;
        }
        Ok(Truth { values, nulls: nulls.contains(&true).then_some(nulls) })
    }
}

/// `row operator ANY | ALL (rows)`.
pub(super) fn quantified<'a>(
    comparison: Comparison,
    all: bool,
    left: &Operand<'_>,
    right: &Operand<'_>,
    rows: usize,
) -> Operand<'a> {
    let of_row = |row: usize| {
        let (left, Value::Array(members)) = (left.value(row), right.value(row)) else { return None };
        let mut result = Some(all);
        for member in &members.values {
            fiber::charge(reading_units(member));
            match compare_fields(comparison, &left, member) {
                Some(holds) if holds != all => return Some(holds),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    };
    let (values, nulls) = (0..rows).map(of_row).map(|truth| (truth == Some(true), truth.is_none())).unzip();
    Operand::owned(ColumnData::Bool(values), Some(nulls))
}

/// `None` where a NULL decides.
fn compare_fields(comparison: Comparison, left: &Value, right: &Value) -> Option<bool> {
    let (Value::Record(left), Value::Record(right)) = (left, right) else { return None };
    if matches!(comparison, Comparison::Equal | Comparison::NotEqual) {
        return rows_equal(left, right).map(|equal| equal == (comparison == Comparison::Equal));
    }
    for (left, right) in left.iter().zip(right.iter()) {
        if left.is_null() || right.is_null() {
            return None;
        }
        let order = left.compare(right);
        if order.is_ne() {
            return Some(comparison.holds(order));
        }
    }
    Some(comparison.holds(std::cmp::Ordering::Equal))
}

/// A row of values. Writing a value as text cannot fail, so one whose text would be too long is refused here.
pub(super) fn record(fields: &[Value]) -> Result<Value> {
    if fields.iter().any(|field| matches!(field, Value::Record(_) | Value::Array(_))) {
        let mut added_bytes = 0;
        add_quoting(fields, 1, &mut added_bytes)?;
    }
    Ok(Value::Record(Arc::from(fields)))
}

/// Adds up the bytes that quoting adds to the text of `values`, which `depth` rows or arrays enclose. Each of those doubles the
/// quotes and backslashes within it.
fn add_quoting(values: &[Value], depth: usize, added_bytes: &mut usize) -> Result<()> {
    if depth > VALUE_DEPTH_MAX {
        let message = format!("rows and arrays are nested more than {VALUE_DEPTH_MAX} levels deep");
        return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message).with_hint("Put the fields into one flat row."));
    }
    for value in values {
        fiber::charge(VALUE_UNITS);
        let escaped = match value {
            Value::Null | Value::Bool(_) | Value::Int2(_) | Value::Int4(_) | Value::Int8(_) => continue,
            Value::Text(text) => text.bytes().filter(|byte| matches!(byte, b'"' | b'\\')).count(),
            Value::Bytea(_) => 1,
            Value::Record(fields) => add_quoting(fields, depth + 1, added_bytes).map(|()| 0)?,
            Value::Array(array) => add_quoting(&array.values, depth + 1, added_bytes).map(|()| 0)?,
            _ => 0,
        };
        // The quotes around the value itself count as one more.
        *added_bytes = added_bytes.saturating_add((escaped + 1).saturating_mul(1 << depth));
        if *added_bytes > ROW_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "nested row value is too large")
                .with_detail(format!("The quotes in its text form would take more than {ROW_BYTES_MAX} bytes."))
                .with_hint("Put the fields into one flat row."));
        }
    }
    Ok(())
}
