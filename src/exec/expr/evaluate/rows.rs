//! Comparing row values field by field.

use super::{Evaluator, logic::Truth, meter::reading_units, operand::Operand};
use crate::{
    base::{
        batch::ColumnData,
        fiber,
        types::{Order, comparison_key},
        value::Value,
    },
    error::Result,
    sql::expr::{Comparison, Expr, functions::arrays::rows_equal},
};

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
        Ok(Truth { values, nulls: nulls.contains(&true).then(|| nulls.into()) })
    }
}

/// `row operator ANY | ALL (rows)`.
pub(super) fn quantified<'a>(
    comparison: Comparison,
    all: bool,
    left: &Operand<'_>,
    right: &Operand<'_>,
    rows: usize,
    order: Order,
) -> Operand<'a> {
    let of_row = |row: usize| {
        let (left, Value::Array(members)) = (left.value(row), right.value(row)) else { return None };
        let left = comparison_key(left, order);
        let mut result = Some(all);
        for member in &members.values {
            fiber::charge(reading_units(member));
            match compare_fields(comparison, &left, &comparison_key(member.clone(), order)) {
                Some(holds) if holds != all => return Some(holds),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    };
    let (values, nulls): (_, Vec<bool>) =
        (0..rows).map(of_row).map(|truth| (truth == Some(true), truth.is_none())).unzip();
    Operand::owned(ColumnData::Bool(values), Some(nulls.into()))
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
