//! LIMIT moves below computed columns, next to the sort that it shortens. Fences go: no rule that they stop comes after this one.

use super::tree::{Operator, Plan};
use crate::sql::plan::expressions::calls_volatile;

/// Swaps each limit with the computations below it.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Limit { limit: None, offset: None } = plan.operator {
            *plan = plan.take_input(0);
        }
    });
    plan.top_down(&mut |plan| {
        if let Operator::Limit { offset, .. } = &plan.operator
            && let Operator::Compute(expressions) = &plan.inputs[0].operator
            // Rows that OFFSET skips are computed too.
            && (offset.is_none() || !expressions.iter().any(calls_volatile))
        {
            let below = &mut plan.inputs[0];
            std::mem::swap(&mut plan.operator, &mut below.operator);
            std::mem::swap(&mut plan.ids, &mut below.ids);
        }
    });
}
