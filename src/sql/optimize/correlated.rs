//! Subqueries that are run for each row become columns of a projection below the operator that uses their values.
//!
//! That projection runs on the coordinator, since a subquery reads rows of all cores. What can be decided without a
//! subquery is decided first, so that it runs for fewer rows. Where the rule does not reach (conditions of outer joins, ON
//! CONFLICT, RETURNING), evaluation says that this is not supported.

use super::map_inputs;
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{any, column, columns, of_aggregate, of_aggregate_mut},
        logical::Logical,
    },
};

/// Lifts all correlated subqueries of a plan out of its expressions.
pub fn rule(plan: Logical) -> Logical {
    match map_inputs(plan, &mut rule) {
        Logical::Project { input, mut expressions } if expressions.iter().any(is_nested) => {
            let input = below(*input, &mut expressions.iter_mut().collect::<Vec<_>>());
            input.projected(expressions)
        }
        Logical::Filter { input, predicate } if predicate.iter().any(holds_one) => filtered(*input, predicate),
        Logical::Join { left, right, kind: JoinKind::Inner, condition } if condition.iter().any(holds_one) => {
            let (later, condition) = condition.into_iter().partition(holds_one);
            filtered(Logical::Join { left, right, kind: JoinKind::Inner, condition }, later)
        }
        Logical::Aggregate { input, mut groups, mut aggregates }
            if groups.iter().chain(aggregates.iter().flat_map(of_aggregate)).any(holds_one) =>
        {
            let expressions = groups.iter_mut().chain(aggregates.iter_mut().flat_map(of_aggregate_mut));
            let input = Box::new(below(*input, &mut expressions.collect::<Vec<_>>()));
            Logical::Aggregate { input, groups, aggregates }
        }
        Logical::Sequential { input, mut operation } if operation.expressions().into_iter().any(holds_one) => {
            let (own, added) = (input.types(), operation.added_types());
            let input = below(*input, &mut operation.expressions_mut());
            let added = (input.width()..).zip(added).map(|(place, data_type)| column(place, data_type));
            let kept = columns(own).into_iter().chain(added).collect();
            input.sequential(*operation).projected(kept)
        }
        Logical::Values { rows, .. } if rows.iter().flatten().any(holds_one) => {
            Logical::Append { inputs: rows.into_iter().map(|row| Logical::one_row().projected(row)).collect() }
        }
        plan => plan,
    }
}

fn is_correlated(expr: &Expr) -> bool {
    matches!(expr, Expr::Correlated { .. })
}

/// Whether a subquery is run for each row somewhere in an expression.
pub fn holds_one(expr: &Expr) -> bool {
    any(expr, &is_correlated)
}

/// The same, but not as the whole expression.
fn is_nested(expr: &Expr) -> bool {
    !is_correlated(expr) && holds_one(expr)
}

fn filtered(input: Logical, predicate: Vec<Expr>) -> Logical {
    let types = input.types();
    let (later, first): (Vec<Expr>, Vec<Expr>) = predicate.into_iter().partition(holds_one);
    let mut later = Vec::from_iter(crate::sql::plan::expressions::conjunction(later));
    let input = below(input.filtered(first), &mut later.iter_mut().collect::<Vec<_>>());
    let kept = types.into_iter().enumerate().map(|(place, data_type)| column(place, data_type));
    input.filtered(later).projected(kept.collect())
}

/// The input with one more column for each subquery in the expressions, which name the columns now.
fn below(input: Logical, expressions: &mut [&mut Expr]) -> Logical {
    let types = input.types().into_iter().enumerate();
    let mut columns: Vec<Expr> = types.map(|(place, data_type)| column(place, data_type)).collect();
    for expression in expressions.iter_mut() {
        let mut open = vec![&mut **expression];
        while let Some(part) = open.pop() {
            // A subquery in a branch moves with the conditions that decide for which rows it runs.
            if is_correlated(part) || (part.controls_evaluation() && holds_one(part)) {
                let place = column(columns.len(), part.data_type());
                columns.push(std::mem::replace(part, place));
            } else {
                open.extend(part.children_mut().into_iter().rev());
            }
        }
    }
    input.projected(columns)
}
