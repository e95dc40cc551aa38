//! Constant folding: what depends on nothing is computed once, when the statement is planned.
//!
//! An expression whose evaluation fails (1/0) is left as it is, so that the error comes only if a row needs it.

use super::map_inputs;
use crate::{
    base::{fiber, value::Value},
    sql::{
        expr::{Context, Expr, function::Volatility},
        plan::logical::Logical,
    },
};

/// Folds every expression of a plan.
pub fn rule(plan: Logical) -> Logical {
    let context = Context::default();
    folded(plan, &context)
}

fn folded(plan: Logical, context: &Context) -> Logical {
    let mut plan = map_inputs(plan, &mut |input| folded(input, context));
    plan.expressions_mut().into_iter().for_each(|expr| one(expr, context));
    match plan {
        Logical::Filter { input, predicate } => {
            let predicate = predicate.into_iter().filter(|part| !is_true(part)).collect();
            input.filtered(predicate)
        }
        plan => plan,
    }
}

/// Folds one expression.
pub fn one(expr: &mut Expr, context: &Context) {
    fiber::charge(50);
    crate::sql::expr::fold(expr, Volatility::Immutable, context);
}

fn is_true(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal { value: Value::Bool(true), .. })
}
