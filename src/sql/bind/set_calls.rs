//! Set-returning functions among the expressions of a SELECT. They are bound as ordinary calls, and then taken out into an
//! operator below the expressions.

use super::{
    scope::{Clause, Scope},
    select_state::{SelectState, is_output_clause},
    size::check_depth,
};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    sql::{
        expr::Expr,
        plan::{
            coordinated::{Operation, SetCall, SetFunction, SetFunctions},
            expressions::{any, column},
            logical::Logical,
        },
    },
};

fn is_set_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Call { function, .. } if function.returns_set())
}

/// Whether a set-returning function is called anywhere in an expression.
pub(super) fn has_set_call(expr: &Expr) -> bool {
    any(expr, &is_set_call)
}

/// The error for a set-returning function in some place.
pub(super) fn misplaced_set_call(place: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("set-returning functions are not allowed in {place}"))
        .with_hint("Call the function in FROM, with LATERAL if it reads columns.")
}

/// A call as an operator makes it. An expression that is no set-returning call has one result.
pub(super) fn set_call(expr: Expr) -> SetCall {
    match expr {
        Expr::Call { function, arguments, data_type } if function.returns_set() => {
            SetCall { function: SetFunction::Registered(function), arguments, data_type }
        }
        single => SetCall { function: SetFunction::Single, data_type: single.data_type(), arguments: vec![single] },
    }
}

impl SelectState {
    /// Checks that a call may stand in its clause if it returns a set.
    pub(super) fn take_set_call(&mut self, bound: Expr, scope: Scope<'_>) -> Result<Expr> {
        if !is_set_call(&bound) || scope.clause == Clause::FromFunction {
            return Ok(bound);
        }
        let is_in_insert = scope.clause == Clause::Values && self.values_allow_sets;
        if !is_output_clause(scope.clause) && scope.clause != Clause::GroupBy && !is_in_insert {
            return Err(misplaced_set_call(scope.clause.name()));
        }
        self.has_set_calls = true;
        Ok(bound)
    }

    /// The rows of a plan with the results of the set-returning calls in some expressions, which read those from then on. Calls
    /// within the arguments of others come first.
    pub(super) fn unfolded(&self, mut plan: Logical, mut expressions: Vec<&mut Expr>) -> Result<Logical> {
        if !self.has_set_calls {
            return Ok(plan);
        }
        expressions.iter().try_for_each(|expr| check_unconditional(expr))?;
        loop {
            let (width, mut calls) = (plan.width(), Vec::<Expr>::new());
            let mut open: Vec<&mut Expr> = expressions.iter_mut().rev().map(|expr| &mut **expr).collect();
            while let Some(part) = open.pop() {
                if !is_set_call(part) || part.children().into_iter().any(has_set_call) {
                    open.extend(part.children_mut().into_iter().rev());
                    continue;
                }
                let known = calls.iter().position(|call| call.is_same(part));
                let result = column(width + known.unwrap_or(calls.len()), part.data_type());
                calls.extend(Some(std::mem::replace(part, result)).filter(|_| known.is_none()));
            }
            if calls.is_empty() {
                return Ok(plan);
            }
            plan =
                plan.sequential(Operation::SetFunctions(SetFunctions::of(calls.into_iter().map(set_call).collect())));
            check_depth(&plan)?;
        }
    }
}

/// The results of a call do not depend on a condition around it, so none may be.
fn check_unconditional(expr: &Expr) -> Result<()> {
    if any(expr, &|part| matches!(part, Expr::Case { .. }) && has_set_call(part)) {
        return Err(misplaced_set_call("CASE"));
    }
    if any(expr, &|part| matches!(part, Expr::Coalesce { operands, .. } if operands.len() > 1) && has_set_call(part)) {
        return Err(misplaced_set_call("COALESCE"));
    }
    Ok(())
}
