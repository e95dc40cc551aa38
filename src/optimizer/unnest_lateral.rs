//! A dependent join becomes ordinary operators where its inner plan only filters, computes, joins and calls set-returning
//! functions. That is never slower; [`aggregate_subquery`](super::aggregate_subquery) has the case that must be weighed.

use super::{
    Planner,
    correlation::Correlation,
    descend, holds_subquery,
    tree::{Id, Operator, Plan},
};
use crate::{
    base::{
        limits::PLAN_DEPTH_MAX,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::Expr,
        plan::{JoinKind, coordinated::Operation, expressions::BOOL, logical::Logical},
    },
};

/// Unnests from the inside out.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    plan.bottom_up(&mut |plan| {
        let Operator::Lateral(lateral) = &plan.operator else { return };
        let [outer, inner] = &mut plan.inputs[..] else { return };
        // A correlated subquery may read the slots without naming them here. The inner operators go on top of the outer ones.
        if inner.expressions().any(holds_subquery) || outer.depth() + inner.depth() > PLAN_DEPTH_MAX {
            return;
        }
        let is_gate = |plan: &Plan| matches!(&plan.operator, Operator::Lateral(inner) if inner.is_gate);
        if lateral.is_gate || inner.operators().any(is_gate) {
            return;
        }
        let correlation = Correlation { slots: &lateral.slots, keys: &lateral.keys };
        if can_attach(inner, correlation) && (!lateral.is_left || is_no_table(inner.below_computes())) {
            attach(std::mem::take(outer), inner, correlation);
        } else if lateral.is_left && can_join_left(inner.below_computes(), correlation) {
            join_left(std::mem::take(outer), inner, correlation, planner);
        } else {
            return;
        }
        *plan = plan.take_input(1);
    });
}

/// Whether it is what a SELECT without FROM reads.
pub fn is_no_table(plan: &Plan) -> bool {
    matches!(&plan.operator, Operator::Source(source)
        if matches!(&**source, Logical::Values { rows, types } if rows.len() == 1 && types.is_empty()))
}

fn calls_set_functions(plan: &Plan) -> bool {
    matches!(&plan.operator, Operator::Sequential(operation) if matches!(**operation, Operation::SetFunctions(_)))
}

fn can_attach(inner: &Plan, correlation: Correlation<'_>) -> bool {
    let passes = match &inner.operator {
        _ if !correlation.is_read_in(inner) => return true,
        Operator::Compute(_) | Operator::Filter(_) => true,
        Operator::Join { kind, .. } => *kind != JoinKind::Full && !correlation.is_read_in(&inner.inputs[1]),
        _ => calls_set_functions(inner),
    };
    passes && descend(|| can_attach(&inner.inputs[0], correlation))
}

/// Puts the outer plan below the operators of the inner one that read its values.
fn attach(outer: Plan, inner: &mut Plan, correlation: Correlation<'_>) {
    if is_no_table(inner) {
        *inner = outer;
    } else if correlation.is_read_in(inner) || is_no_table(inner.below_computes()) {
        inner.operator.expressions_mut().into_iter().for_each(|expr| correlation.rebind(expr));
        descend(|| attach(outer, &mut inner.inputs[0], correlation));
    } else {
        inner.replace(|inner| outer.joined(inner, JoinKind::Inner, Vec::new()));
    }
}

/// Set-returning functions alone, or a filter of rows that do not depend on the outer row.
fn can_join_left(inner: &Plan, correlation: Correlation<'_>) -> bool {
    match inner.operator {
        Operator::Filter(_) => !correlation.is_read_in(&inner.inputs[0]),
        _ => calls_set_functions(inner) && is_no_table(&inner.inputs[0]),
    }
}

/// Makes the inner plan a left join of the outer one. Gives a column that is NULL only where there was no inner row.
fn join_left(outer: Plan, inner: &mut Plan, correlation: Correlation<'_>, planner: &mut Planner<'_>) -> Option<Id> {
    inner.operator.expressions_mut().into_iter().for_each(|expr| correlation.rebind(expr));
    match &mut inner.operator {
        Operator::Compute(expressions) => {
            let marker = descend(|| join_left(outer, &mut inner.inputs[0], correlation, planner))?;
            let guarded = |expr: Expr| where_present(planner.column(marker), expr);
            *expressions = std::mem::take(expressions).into_iter().map(guarded).collect();
            Some(marker)
        }
        Operator::Sequential(operation) => {
            let Operation::SetFunctions(functions) = &mut **operation else { return None };
            if !functions.has_ordinality {
                inner.ids.push(planner.new_id(DataType::of(TypeKind::Int8)));
            }
            (functions.keeps_empty, functions.has_ordinality) = (true, true);
            inner.inputs[0] = outer;
            inner.ids.last().copied()
        }
        Operator::Filter(predicate) => {
            let (predicate, marker) = (std::mem::take(predicate), planner.new_id(BOOL));
            let present = Expr::Literal { value: Value::Bool(true), data_type: BOOL };
            let right = inner.take_input(0).computed(vec![marker], vec![present]);
            *inner = outer.joined(right, JoinKind::Left, predicate);
            Some(marker)
        }
        _ => None,
    }
}

/// A value for the rows of a left join in which `marker` is not NULL, and NULL for the others.
pub fn where_present(marker: Expr, value: Expr) -> Expr {
    let is_present = Expr::IsNull { operand: Box::new(marker), negated: true };
    Expr::Case { data_type: value.data_type(), branches: vec![(is_present, value)], otherwise: None }
}
