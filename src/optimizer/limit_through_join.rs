//! A LIMIT over a left join is applied to the left side too, with its ORDER BY if that reads only the left side: each left row
//! gives at least one row, so the first rows of the join come from the first left rows. The same holds for a LATERAL
//! that drops no row, and for groups that each come from one left row.

use super::{
    aggregate_subquery, descend,
    physical::sum_of_limits,
    properties::is_unique,
    tree::{Id, Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, SortKey, expressions::calls_volatile, statistics::Statistics},
};
use std::collections::BTreeSet;

/// Copies each limit to the leftmost side that it can reach.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Limit { limit, offset } = &plan.operator
            && let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref())
        {
            let input = &mut plan.inputs[0];
            if let Operator::Sort(keys) = &input.operator {
                push(&mut input.inputs[0], keys, &most);
            } else {
                push(input, &[], &most);
            }
        }
    });
}

/// Whether each row of the first input gives at least one row.
fn keeps_left_rows(plan: &Plan) -> bool {
    match &plan.operator {
        Operator::Join { kind, .. } => *kind == JoinKind::Left,
        Operator::Lateral(lateral) => {
            (lateral.is_left || aggregate_subquery::is_one(&plan.inputs[1]))
                && !lateral.is_gate
                && !plan.inputs[1].expressions().any(calls_volatile)
        }
        _ => false,
    }
}

/// Copies limits below aggregates. It precedes the rules that weigh how many rows an aggregate gets.
pub fn below_groups(plan: &mut Plan, known: &dyn Statistics) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Limit { limit, offset } = &plan.operator
            && let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref())
        {
            limit_groups(&mut plan.inputs[0], most, known);
        }
    });
}

/// `None` if the plan is not of that kind.
fn limit_groups(plan: &mut Plan, most: Expr, known: &dyn Statistics) -> Option<()> {
    let (mut plan, mut keys) = (below_computes(plan), Vec::new());
    if let Operator::Sort(order) = &plan.operator {
        keys.clone_from(order);
        plan = below_computes(&mut plan.inputs[0]);
    }
    let Operator::Aggregate { groups, .. } = &plan.operator else { return None };
    let id_of = |expr: &Expr| if let Expr::Column { position, .. } = expr { Some(*position) } else { None };
    for key in &mut keys {
        key.expression = groups.get(plan.ids.iter().position(|id| Some(*id) == id_of(&key.expression))?)?.clone();
    }
    let grouped: BTreeSet<Id> = groups.iter().map(id_of).collect::<Option<_>>()?;
    if grouped.is_empty() || plan.operator.expressions().into_iter().any(calls_volatile) {
        return None;
    }
    let mut join = below_computes(&mut plan.inputs[0]);
    while keeps_left_rows(join) && grouped.is_subset(&join.inputs[0].defined()) {
        if is_unique(&join.inputs[0], &grouped, known) {
            join.inputs[0].replace(|left| left.first_rows(keys, most));
            return Some(());
        }
        join = below_computes(&mut join.inputs[0]);
    }
    None
}

/// Skips the computations that may be left out for some rows.
fn below_computes(mut plan: &mut Plan) -> &mut Plan {
    while matches!(&plan.operator, Operator::Compute(expressions) if !expressions.iter().any(calls_volatile)) {
        plan = &mut plan.inputs[0];
    }
    plan
}

/// Limits the left side of a left join at or below the plan. Says whether there was one.
fn push(plan: &mut Plan, keys: &[SortKey], most: &Expr) -> bool {
    let are_columns = |is_allowed: &dyn Fn(Id) -> bool| {
        keys.iter().all(|key| matches!(key.expression, Expr::Column { position, .. } if is_allowed(position)))
    };
    match &plan.operator {
        Operator::Compute(expressions) if !expressions.iter().any(calls_volatile) => {
            are_columns(&|id| !plan.ids.contains(&id)) && descend(|| push(&mut plan.inputs[0], keys, most))
        }
        _ if keeps_left_rows(plan) => {
            let mut right = plan.inputs[1].defined();
            right.extend(&plan.ids);
            let is_of_left = are_columns(&|id| !right.contains(&id));
            if is_of_left && !descend(|| push(&mut plan.inputs[0], keys, most)) {
                plan.inputs[0].replace(|left| left.first_rows(keys.to_vec(), most.clone()));
            }
            is_of_left
        }
        _ => false,
    }
}
