//! Bounds from a comparison of rows, as keyset paging writes it: `(a, b) > ($1, $2)`.
//!
//! The first pair limits its key column, as `a >= $1`. Each further pair is one more range behind that one, which `spans` appends
//! to the limit, so that the scan begins at the very key. The comparison stays in the filter: a node that ignores these further
//! ranges only reads more.

use super::{
    key_value::{column_of, is_constant, key_value},
    order::KeyPart,
};
use crate::{
    base::types::{DataType, TypeKind},
    sql::{
        expr::{Comparison, Expr, collation_key::collated_operand},
        plan::Bound,
    },
};

/// The limits that one comparison gives a run of key columns.
pub struct RowLimit {
    pub conjunct: usize,
    is_low: bool,
    /// One for each key column, at least one. All are inclusive.
    values: Vec<Expr>,
}

/// The comparisons of rows in a filter (over `columns`) that begin with the first of these key columns.
pub fn row_limits(filter: &[Expr], columns: &[usize], parts: &[KeyPart]) -> Vec<RowLimit> {
    let mut limits = Vec::new();
    for (conjunct, condition) in filter.iter().enumerate() {
        let Expr::CompareRows { operator, pairs } = condition else { continue };
        let is_greater = matches!(operator, Comparison::Greater | Comparison::GreaterOrEqual);
        for is_mirrored in [false, true] {
            let limit = |((left, right), part): (&(Expr, Expr), &KeyPart)| {
                let (key, value) = if is_mirrored { (right, left) } else { (left, right) };
                let (key, order) = collated_operand(key).map_or((key, None), |(text, order)| (text, Some(order)));
                let data_type = if order.is_some() { DataType::of(TypeKind::Bytea) } else { part.data_type };
                let is_key = columns.get(column_of(key)?) == Some(&part.column);
                let fits =
                    is_key && part.has_order(order) && part.descending == parts[0].descending && is_constant(value);
                key_value(value, data_type, false).filter(|_| fits)
            };
            let values: Vec<Expr> = pairs.iter().zip(parts).map_while(limit).collect();
            if !values.is_empty() {
                limits.push(RowLimit { conjunct, is_low: is_greater != is_mirrored, values });
            }
        }
    }
    limits
}

impl RowLimit {
    /// Narrows the ranges of a run of key columns; false if the first has another limit on this side.
    pub fn apply(&self, ranges: &mut Vec<Bound>) -> bool {
        for (place, value) in self.values.iter().enumerate() {
            if ranges.len() == place {
                ranges.push(Bound::Range { low: None, high: None });
            }
            let Bound::Range { low, high } = &mut ranges[place] else { return false };
            let end = if self.is_low { low } else { high };
            if end.is_some() {
                return false;
            }
            *end = Some((value.clone(), true));
        }
        true
    }
}
