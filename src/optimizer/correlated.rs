//! Subqueries that are run for each row become columns of a projection below the operator that uses their values.
//!
//! That projection runs on the coordinator, since a subquery reads rows of all cores. What can be decided without a
//! subquery is decided first, so that it runs for fewer rows. Where the rule does not reach (conditions of outer joins, ON
//! CONFLICT, RETURNING), evaluation says that this is not supported.

use super::{
    Planner,
    tree::{Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{RoutineCalls, any, conjunction},
        logical::Logical,
    },
};

/// Lifts all correlated subqueries of a plan out of its expressions.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    plan.bottom_up(&mut |plan| {
        if !plan.operator.expressions().into_iter().any(holds_one) {
            return;
        }
        match &mut plan.operator {
            Operator::Compute(expressions) if !expressions.iter().any(is_nested) => {}
            // Its subqueries must see the settings that the calls before them change.
            Operator::Compute(expressions) if RoutineCalls::of(expressions.iter()) == RoutineCalls::Volatile => {}
            Operator::Compute(_) | Operator::Aggregate { .. } | Operator::Sequential(_) => lift(plan, planner),
            Operator::Filter(list) | Operator::Join { kind: JoinKind::Inner, condition: list } => {
                let later = conjunction(list.extract_if(.., |part| holds_one(part)).collect());
                plan.replace(|plan| plan.filtered(Vec::from_iter(later)));
                lift(plan, planner);
            }
            Operator::Source(source) => {
                if let Logical::Values { rows, .. } = &mut **source {
                    let rows = std::mem::take(rows);
                    *plan = row_by_row(rows, std::mem::take(&mut plan.ids), planner);
                }
            }
            _ => {}
        }
    });
}

/// VALUES as a union of projections.
pub fn row_by_row(rows: Vec<Vec<Expr>>, ids: Vec<usize>, planner: &mut Planner<'_>) -> Plan {
    let computed = |row: Vec<Expr>| {
        let ids = planner.new_ids(row.iter().map(Expr::data_type));
        (Plan::source(Logical::one_row(), Vec::new()).computed(ids.clone(), row), ids)
    };
    let (inputs, sources): (Vec<Plan>, Vec<Vec<usize>>) = rows.into_iter().map(computed).unzip();
    Plan::new(Operator::Append { sources }, inputs, ids)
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

/// Gives the input of an operator one more column for each subquery in its expressions, which name the columns now.
fn lift(plan: &mut Plan, planner: &mut Planner<'_>) {
    let (mut ids, mut lifted) = (Vec::new(), Vec::new());
    let mut open: Vec<&mut Expr> = plan.operator.expressions_mut().into_iter().rev().collect();
    while let Some(part) = open.pop() {
        // A subquery in a branch moves with the conditions that decide for which rows it runs.
        if is_correlated(part) || (part.controls_evaluation() && holds_one(part)) {
            let id = planner.new_id(part.data_type());
            ids.push(id);
            lifted.push(std::mem::replace(part, planner.column(id)));
        } else {
            open.extend(part.children_mut().into_iter().rev());
        }
    }
    plan.inputs[0].replace(|input| input.computed(ids, lifted));
}
