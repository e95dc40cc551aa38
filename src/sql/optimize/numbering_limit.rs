//! `row_number() OVER (ORDER BY …) <= n` is a LIMIT on that window, which can then stop reading. The condition stays.

use super::tree::{Id, Operator, Plan};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr},
        plan::{
            coordinated::Operation,
            window::{Computed, WindowFunction},
        },
    },
};

const INT8: DataType = DataType::of(TypeKind::Int8);

/// Puts a limit between each such condition and its window.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Filter(predicate) = &plan.operator
            && let Some(number) = row_number_of(&plan.inputs[0])
            && let Some(limit) = predicate.iter().find_map(|part| limit_of(part, number))
        {
            plan.inputs[0].replace(|window| window.first_rows(Vec::new(), limit));
        }
    });
}

/// The column that numbers all rows of a window.
fn row_number_of(plan: &Plan) -> Option<Id> {
    let Operator::Sequential(operation) = &plan.operator else { return None };
    let Operation::Window(window) = &**operation else { return None };
    let place = window
        .calls
        .iter()
        .position(|call| matches!(call.computed, Computed::Function(WindowFunction::RowNumber, _)))?;
    plan.ids.get(place).copied().filter(|_| window.partition.is_empty())
}

/// How many rows a condition on their number leaves at most.
fn limit_of(condition: &Expr, number: Id) -> Option<Expr> {
    use Comparison::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual};
    let Expr::Compare { operator, left, right } = condition else { return None };
    let is_number = |expr: &Expr| matches!(expr, Expr::Column { position, .. } if *position == number);
    let bound: &Expr = match operator {
        Less | LessOrEqual | Equal if is_number(left) => right,
        Greater | GreaterOrEqual | Equal if is_number(right) => left,
        _ => return None,
    };
    let literal = |count: i64| Expr::Literal { value: Value::Int8(count), data_type: INT8 };
    let given = if let Expr::Cast { operand, .. } = bound { &**operand } else { bound };
    match (bound, given) {
        (Expr::Literal { value: Value::Int8(count), .. }, _) => Some(literal((*count).max(0))),
        // LIMIT refuses a negative count, and takes NULL for no limit.
        (_, Expr::Parameter { .. }) if bound.data_type() == INT8 => {
            let is_positive =
                Expr::Compare { operator: Greater, left: Box::new(bound.clone()), right: Box::new(literal(0)) };
            Some(Expr::Case {
                branches: vec![(is_positive, bound.clone())],
                otherwise: Some(Box::new(literal(0))),
                data_type: INT8,
            })
        }
        _ => None,
    }
}
