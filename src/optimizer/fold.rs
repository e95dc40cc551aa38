//! Constant folding: what depends on nothing is computed once, when the statement is planned.
//!
//! An expression whose evaluation fails (1/0) is left as it is, so that the error comes only if a row needs it.

use super::{
    conditions,
    tree::{Operator, Plan, Scan},
};
use crate::{
    base::{fiber, value::Value},
    sql::{
        expr::{Context, Expr, function::Volatility},
        plan::expressions::conjuncts,
    },
};

/// Folds every expression of a plan, and normalizes its conditions.
pub fn rule(plan: &mut Plan) {
    let context = Context::default();
    plan.bottom_up(&mut |plan| {
        plan.operator.expressions_mut().into_iter().for_each(|expr| one(expr, &context));
        if let Operator::Filter(list)
        | Operator::Join { condition: list, .. }
        | Operator::Scan(Scan { filter: list, .. }) = &mut plan.operator
        {
            list.iter_mut().for_each(conditions::normalize);
            // An OR may have been negated, or have become its only remaining branch.
            if list.iter().any(|part| matches!(part, Expr::And(_))) {
                *list = std::mem::take(list).into_iter().flat_map(conjuncts).collect();
            }
        }
        if let Operator::Scan(scan) = &mut plan.operator {
            scan.filter.retain(|part| !is_true(part));
        }
        if let Operator::Filter(predicate) = &mut plan.operator {
            predicate.retain(|part| !is_true(part));
            if predicate.is_empty() {
                *plan = plan.take_input(0);
            }
        }
    });
}

/// Folds one expression.
pub fn one(expr: &mut Expr, context: &Context) {
    fiber::charge(50);
    crate::sql::expr::fold(expr, Volatility::Immutable, context);
}

fn is_true(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal { value: Value::Bool(true), .. })
}
