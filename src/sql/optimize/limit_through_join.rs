//! A LIMIT over a left join is applied to the left side too, with its ORDER BY if that reads only the left side: each left row
//! gives at least one row, so the first rows of the join come from the first left rows.

use super::{
    descend,
    physical::sum_of_limits,
    tree::{Id, Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, SortKey, expressions::calls_volatile},
};

/// Copies each limit to the leftmost side that it can reach.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Limit { limit, offset } = &plan.operator
            && let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref())
        {
            let input = &mut plan.inputs[0];
            if let Operator::Sort(keys) = &input.operator {
                push(&mut input.inputs[0], keys, &most);
            } else {
                push(input, &[], &most);
            }
        }
    });
}

/// Limits the left side of a left join at or below the plan. Says whether there was one.
fn push(plan: &mut Plan, keys: &[SortKey], most: &Expr) -> bool {
    let are_columns = |is_allowed: &dyn Fn(Id) -> bool| {
        keys.iter().all(|key| matches!(key.expression, Expr::Column { position, .. } if is_allowed(position)))
    };
    match &plan.operator {
        Operator::Compute(expressions) if !expressions.iter().any(calls_volatile) => {
            are_columns(&|id| !plan.ids.contains(&id)) && descend(|| push(&mut plan.inputs[0], keys, most))
        }
        Operator::Join { kind: JoinKind::Left, .. } => {
            let right = plan.inputs[1].defined();
            let is_of_left = are_columns(&|id| !right.contains(&id));
            if is_of_left && !descend(|| push(&mut plan.inputs[0], keys, most)) {
                plan.inputs[0].replace(|left| left.first_rows(keys.to_vec(), most.clone()));
            }
            is_of_left
        }
        _ => false,
    }
}
