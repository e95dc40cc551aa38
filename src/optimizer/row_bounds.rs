//! Bounds from a comparison of rows, as keyset paging writes it: `(a, b) > ($1, $2)`.
//!
//! The first pair limits its key column, as `a >= $1`. Each further pair is one more range behind that one, which `spans` appends
//! to the limit, so that the scan begins at the very key. The comparison stays in the filter: a node that ignores these further
//! ranges only reads more.

use super::{
    candidates::wider_limit,
    key_value::{column_of, is_constant, key_value},
    order::KeyPart,
    zoned_bounds::{MOMENT_NODES_MAX, widened_column},
};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr, collation_key::collated_operand, function::Function, registry::find_internal},
        plan::{Bound, expressions::size},
    },
};
use std::borrow::Cow;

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
        let Some((operator, pairs)) = compared_rows(condition) else { continue };
        let is_greater = matches!(operator, Comparison::Greater | Comparison::GreaterOrEqual);
        for is_mirrored in [false, true] {
            let (is_low, mut values) = (is_greater != is_mirrored, Vec::new());
            for ((left, right), part) in pairs.iter().zip(parts) {
                let (key, value) = if is_mirrored { (right, left) } else { (left, right) };
                let (key, order) = collated_operand(key).map_or((key, None), |(text, order)| (text, Some(order)));
                let data_type = if order.is_some() { DataType::of(TypeKind::Bytea) } else { part.data_type };
                let position = column_of(key).or_else(|| widened_column(key));
                let is_key = position.and_then(|position| columns.get(position)) == Some(&part.column);
                if !(is_key && part.has_order(order) && part.descending == parts[0].descending && is_constant(value)) {
                    break;
                }
                let Some(exact) = key_value(value, data_type, false) else {
                    // Further fields say nothing about the rows at a limit that is only near the value.
                    let near = (size(value) <= MOMENT_NODES_MAX).then(|| wider_limit(value, data_type, !is_low));
                    values.extend(near.flatten());
                    break;
                };
                values.push(exact);
            }
            if !values.is_empty() {
                limits.push(RowLimit { conjunct, is_low, values });
            }
        }
    }
    limits
}

/// The fields of two rows, side by side.
type Pairs<'e> = Cow<'e, [(Expr, Expr)]>;

/// The operator and the pairs of an ordering of rows. The right one may be a subquery: `(a, b) > (SELECT x, y …)`.
fn compared_rows(condition: &Expr) -> Option<(Comparison, Pairs<'_>)> {
    use Comparison::{Greater, GreaterOrEqual, Less, LessOrEqual};
    match condition {
        Expr::CompareRows { operator, pairs } => Some((*operator, Cow::Borrowed(&pairs[..]))),
        Expr::Call {
            function:
                Function::QuantifiedRows { comparison: operator @ (Less | LessOrEqual | Greater | GreaterOrEqual), .. },
            arguments,
            ..
        } => {
            let [Expr::Row(fields), Expr::Array { elements, .. }] = &arguments[..] else { return None };
            let [row @ Expr::Subplan { .. }] = &elements[..] else { return None };
            let function = find_internal("row_field").ok()?;
            let pair = |(place, field): (i32, &Expr)| {
                let place = Expr::Literal { value: Value::Int4(place), data_type: DataType::of(TypeKind::Int4) };
                (
                    field.clone(),
                    Expr::Call { function, arguments: vec![row.clone(), place], data_type: field.data_type() },
                )
            };
            // Fields of these types compare within a row as they do alone.
            let is_plain = |field: &&Expr| {
                use TypeKind::{Bool, Bytea, Date, Float8, Numeric, Text, Timestamp, Timestamptz, Uuid, Varchar};
                let DataType { kind, array, .. } = field.data_type();
                let is_other = matches!(
                    kind,
                    Bool | Bytea | Date | Float8 | Numeric | Text | Timestamp | Timestamptz | Uuid | Varchar
                );
                !array && (kind.is_integer() || is_other)
            };
            Some((*operator, Cow::Owned((0..).zip(fields.iter().take_while(is_plain)).map(pair).collect())))
        }
        _ => None,
    }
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
