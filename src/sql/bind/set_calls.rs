//! Set-returning functions among the expressions of a SELECT. They are bound as ordinary calls, and then taken out into an
//! operator below the expressions.

use super::{
    scope::{Clause, Scope},
    select_state::{SelectState, is_output_clause},
    setting_order::may_read_settings,
    size::check_depth,
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{Comparison, Expr},
        plan::{
            coordinated::{Operation, SetCall, SetFunction, SetFunctions},
            expressions::{RoutineCalls, any, column, columns},
            logical::Logical,
        },
    },
};

const INT8: DataType = DataType::of(TypeKind::Int8);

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
        let (early, first_early) = (computed_early(&expressions), plan.width());
        if !early.is_empty() {
            let mut values = columns(plan.types());
            values.extend(early.iter().map(|place| expressions[*place].clone()));
            plan = plan.projected(values);
        }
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
                let call = std::mem::replace(part, result);
                calls.extend(known.is_none().then_some(call));
            }
            if calls.is_empty() {
                break;
            }
            let functions = SetFunctions::of(calls.into_iter().map(set_call).collect());
            let functions = SetFunctions { has_ordinality: !early.is_empty(), ..functions };
            plan = plan.sequential(Operation::SetFunctions(functions));
            check_depth(&plan)?;
        }
        for (number, place) in early.into_iter().enumerate() {
            let value = early_or_again(expressions[place].clone(), first_early + number, plan.width() - 1);
            *expressions[place] = value;
        }
        Ok(plan)
    }
}

/// The places of the expressions that are computed before the set-returning calls start, because they may change settings for a call
/// that is written behind them. There are none if calls are nested, since the results of several levels have no common number.
fn computed_early(expressions: &[&mut Expr]) -> Vec<usize> {
    let is_nested = |part: &Expr| is_set_call(part) && part.children().into_iter().any(has_set_call);
    let reader = expressions.iter().position(|expr| is_set_call(expr) && may_read_settings(expr));
    let Some(reader) = reader.filter(|_| !expressions.iter().any(|expr| any(expr, &is_nested))) else {
        return Vec::new();
    };
    let takes_turn = |place: &usize| {
        let expr: &Expr = expressions[*place];
        may_read_settings(expr)
            && !any(expr, &|part| is_set_call(part) || matches!(part, Expr::Correlated { .. }))
            // Later steps recognise a row constructor, and the output that a key of ORDER BY repeats, by their form.
            && !matches!(expr, Expr::Row(_))
            && !expressions[*place + 1..].iter().any(|later| later.is_same(expr))
    };
    let early = Vec::from_iter((0..reader).filter(takes_turn));
    let calls = RoutineCalls::of(early.iter().map(|place| &*expressions[*place]));
    if calls == RoutineCalls::Volatile { early } else { Vec::new() }
}

/// Such an expression for each result: the first has the value in the column `early`, and the others compute it again.
fn early_or_again(expr: Expr, early: usize, ordinality: usize) -> Expr {
    let (data_type, one) = (expr.data_type(), Expr::Literal { value: Value::Int8(1), data_type: INT8 });
    let (left, right) = (Box::new(column(ordinality, INT8)), Box::new(one));
    let branches = vec![(Expr::Compare { operator: Comparison::Equal, left, right }, column(early, data_type))];
    Expr::Case { branches, otherwise: Some(Box::new(expr)), data_type }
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
