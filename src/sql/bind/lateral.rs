//! Joins whose right side reads the row of the left side.

use super::subquery::new_slot;
use crate::{
    base::sqlstate::SqlState,
    error::Result,
    sql::{
        expr::Expr,
        optimize::holds_subquery,
        parse::SourceText,
        plan::{
            JoinKind,
            coordinated::{Lateral, Nesting},
            expressions::{change, column, columns, columns_of, move_columns},
            logical::{BoundSubplan, Logical},
        },
    },
};
use sqlparser::tokenizer::Span;

/// Makes a dependent join of a join whose right side has read values of the left one, which `lateral` lists. So it does of an
/// outer join with a correlated subquery in its condition, which no join operator evaluates.
pub(super) fn dependent(
    source: &SourceText,
    subplans: &mut Vec<BoundSubplan>,
    plan: Logical,
    lateral: Lateral,
    span: Span,
) -> Result<Logical> {
    let Logical::Join { left, right, kind, mut condition } = plan else { return Ok(plan) };
    let is_lateral = !lateral.slots.is_empty();
    match kind {
        JoinKind::Inner if is_lateral => Ok(left.nested(*right, Nesting::Lateral(lateral)).filtered(condition)),
        JoinKind::Left if is_lateral => Ok(left_lateral(subplans, *left, *right, lateral, condition)),
        _ if is_lateral => Err(source
            .error(SqlState::INVALID_COLUMN_REFERENCE, "invalid reference to FROM-clause entry", span)
            .with_detail("The combining JOIN type must be INNER or LEFT for a LATERAL reference.")),
        JoinKind::Left if condition.iter().any(holds_subquery) => {
            Ok(left_lateral(subplans, *left, *right, lateral, condition))
        }
        JoinKind::Right if condition.iter().any(holds_subquery) => {
            let (left_width, right_width) = (left.width(), right.width());
            let swapped = |place: usize| if place < left_width { place + right_width } else { place - left_width };
            let mut back = columns(left.types().into_iter().chain(right.types()));
            back.iter_mut().chain(&mut condition).for_each(|expr| move_columns(expr, &swapped));
            Ok(left_lateral(subplans, *right, *left, lateral, condition).projected(back))
        }
        _ => Ok(Logical::Join { left, right, kind, condition }),
    }
}

/// The condition becomes a filter of the inner plan, and reads the outer columns from slots.
fn left_lateral(
    subplans: &mut Vec<BoundSubplan>,
    outer: Logical,
    inner: Logical,
    mut lateral: Lateral,
    mut condition: Vec<Expr>,
) -> Logical {
    let (types, first_added) = (outer.types(), lateral.slots.len());
    let read: std::collections::BTreeSet<usize> = condition.iter().flat_map(columns_of).collect();
    let read: Vec<usize> = read.range(..types.len()).copied().collect();
    for &position in &read {
        lateral.slots.push(new_slot(subplans));
        lateral.keys.push(column(position, types[position]));
    }
    for part in &mut condition {
        change(part, &mut |part| {
            let Expr::Column { position, data_type } = *part else { return };
            *part = match read.binary_search(&position) {
                Ok(place) => Expr::Subplan { number: lateral.slots[first_added + place], data_type },
                Err(_) => column(position - types.len(), data_type),
            };
        });
    }
    outer.nested(inner.filtered(condition), Nesting::Lateral(Lateral { is_left: true, ..lateral }))
}
