//! An aggregate that is joined by one of its groups computes only the groups that the other side can ask for.
//!
//! The part of the other side that makes the keys is computed a second time, and semi-joined with the aggregate's input. This is
//! what makes an unnested subquery cheap when the query around it has few rows.

use super::{
    Planner,
    equality::{equal, sides},
    estimate::Estimator,
    key_value::column_of,
    properties::is_repeatable,
    scan_cost,
    substitution::Definitions,
    tree::{Id, Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{is_volatile, move_columns},
    },
};
use std::collections::BTreeSet;

/// The part of the groups that may be left for a transfer to pay.
const KEPT_MAX: f64 = 0.2;
/// Rows of an aggregate's input from which on it pays.
const ROWS_MIN: f64 = 1000.0;
/// Equalities of a plan that are weighed. Each transfer copies a plan, which may hold earlier copies.
const WEIGHED_MAX: usize = 16;

/// Transfers at most one key to each side of each join.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    let mut weighed = 0;
    plan.bottom_up(&mut |plan| {
        let Operator::Join { kind, condition } = &plan.operator else { return };
        let [left, right] = &mut plan.inputs[..] else { return };
        if *kind != JoinKind::Full {
            transfer(left, right, condition, planner, &mut weighed);
        }
        if *kind == JoinKind::Inner {
            transfer(right, left, condition, planner, &mut weighed);
        }
    });
}

fn transfer(from: &mut Plan, mut to: &mut Plan, condition: &[Expr], planner: &mut Planner<'_>, weighed: &mut usize) {
    while matches!(to.operator, Operator::Compute(_) | Operator::Filter(_)) {
        to = &mut to.inputs[0];
    }
    let Operator::Aggregate { groups, .. } = &to.operator else { return };
    if to.expressions().any(is_volatile) {
        return;
    }
    let grouped: BTreeSet<Id> = to.ids[..groups.len()].iter().copied().collect();
    let defined = Definitions { ids: &to.ids, expressions: groups };
    for (group, key) in condition.iter().filter_map(|part| sides(part, &grouped)) {
        let Some(id) = column_of(key).filter(|_| column_of(group).is_some() && *weighed < WEIGHED_MAX) else {
            continue;
        };
        *weighed += 1;
        let (mut group, mut key) = (group.clone(), key.clone());
        defined.substitute(&mut group);
        if let Some(source) = source(from, id, &mut to.inputs[0], &group, planner) {
            let (keys, copied) = planner.copy(source, &[id]);
            move_columns(&mut key, &|_| copied[0]);
            to.inputs[0].replace(|input| input.joined(keys, JoinKind::Semi, vec![equal(group, key)]));
            return;
        }
    }
}

/// The part of `from` with the fewest rows that has all its values of column `id`, if those leave few groups of `input` and take less
/// reading than it.
fn source<'p>(from: &'p mut Plan, id: Id, input: &mut Plan, group: &Expr, planner: &Planner<'_>) -> Option<&'p Plan> {
    let known = planner.known;
    let mut estimator = Estimator::new(known);
    if estimator.annotate(input) < ROWS_MIN {
        return None;
    }
    let (rows_max, cost_max) = (KEPT_MAX * estimator.distinct(group), scan_cost::of_all(input, known));
    estimator.annotate(from);
    let below = |plan: &&'p Plan| {
        let is_passing = matches!(plan.operator, Operator::Filter(_) | Operator::Compute(_) | Operator::Join { .. });
        plan.inputs.iter().find(|input| is_passing && input.defined().contains(&id))
    };
    let candidates = std::iter::successors(Some(&*from).filter(|from| from.defined().contains(&id)), below)
        .filter(|plan| plan.rows <= rows_max && is_repeatable(plan) && scan_cost::of_all(plan, known) <= cost_max);
    candidates.min_by(|one, other| one.rows.total_cmp(&other.rows))
}
