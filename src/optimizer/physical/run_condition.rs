//! A filter such as `row_number() OVER (ORDER BY …) <= 10` is a limit: the numbers only grow, so the window can stop reading after
//! the first row that fails. `FETCH … WITH TIES` is such a filter too.

use super::{Placed, gathered, sort::LIMIT_GUESS, streaming};
use crate::sql::{
    expr::{Comparison, Expr, function::Function},
    optimize::{
        estimate::{Rows, literal_count},
        key_value::is_constant,
    },
    plan::{
        Node,
        coordinated::Operation,
        expressions::needs_coordinator,
        logical::Logical,
        statistics::Statistics,
        window::{Computed, WindowFunction},
    },
};

/// A condition that holds for the first rows of a window only, and the number that the last of them has.
pub struct RunCondition {
    condition: Expr,
    last: f64,
}

impl RunCondition {
    /// That which follows from a filter over a plan, if there is one.
    pub fn of(plan: &Logical, predicate: &[Expr]) -> Option<RunCondition> {
        use WindowFunction::{DenseRank, Rank, RowNumber};
        let Logical::Sequential { input, operation } = plan else { return None };
        let Operation::Window(window) = &**operation else { return None };
        let is_number = |expr: &Expr| {
            let Expr::Column { position, .. } = expr else { return false };
            let call = position.checked_sub(input.width()).and_then(|place| window.calls.get(place));
            call.is_some_and(|call| matches!(call.computed, Computed::Function(RowNumber | Rank | DenseRank, _)))
        };
        predicate.iter().filter(|_| window.partition.is_empty()).find_map(|part| upper_bound(part, &is_number))
    }

    /// The rows of the plan as far as the condition holds, and some more.
    pub fn placed(self, plan: Logical, expected: Rows, known: &dyn Statistics) -> Placed {
        // One row shows that the condition has failed.
        let wanted = if self.last.is_finite() { self.last.max(0.0) + 1.0 } else { LIMIT_GUESS };
        let streamed = streaming::first_rows(&plan, &expected, wanted, known);
        let ordinary = gathered(super::placed(plan, expected, known), None);
        let below = streaming::unless_dearer(streamed, &ordinary).unwrap_or(ordinary);
        let (rows, operation) = (below.rows().min(wanted), Box::new(Operation::RunCondition(self.condition)));
        below.over(rows, 0.0, |input| Node::Sequential { input, operation })
    }
}

fn upper_bound(part: &Expr, is_number: &dyn Fn(&Expr) -> bool) -> Option<RunCondition> {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    let is_fixed = |expr: &Expr| is_constant(expr) && !needs_coordinator(expr);
    if let Expr::IsBool { operand, is: true, negated: true } = part
        && let Expr::Compare { operator: Greater, left, right: limit } = &**operand
        && let Expr::Call { function: Function::Subtract, arguments, .. } = &**left
        && let [rank, offset] = &arguments[..]
    {
        let last = literal_count(Some(limit)) + literal_count(Some(offset));
        return (is_number(rank) && is_fixed(offset) && is_fixed(limit))
            .then(|| RunCondition { condition: part.clone(), last });
    }
    let (number, bound) = match part {
        Expr::Compare { operator: Less | LessOrEqual | Equal, left, right } if is_number(left) => (left, right),
        Expr::Compare { operator: Greater | GreaterOrEqual | Equal, left, right } if is_number(right) => (right, left),
        _ => return None,
    };
    let condition = Expr::Compare { operator: LessOrEqual, left: number.clone(), right: bound.clone() };
    is_fixed(bound).then(|| RunCondition { condition, last: literal_count(Some(bound)) })
}
