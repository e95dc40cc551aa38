//! Gives the columns of a bound plan their ids. A projection that only picks columns leaves nothing behind.

use super::{
    Planner, descend,
    tree::{Id, Operator, Plan, Scan},
};
use crate::{
    base::fiber,
    sql::{
        expr::Expr,
        plan::{JoinKind, coordinated::Nesting, expressions::move_columns, logical::Logical},
    },
};
use std::collections::BTreeSet;

/// The plan with ids, and its output columns in order.
pub fn import(plan: Logical, planner: &mut Planner<'_>) -> (Plan, Vec<Id>) {
    let (plan, output) = descend(|| operator(plan, planner));
    fiber::charge(5 * output.len());
    (plan, output)
}

fn operator(plan: Logical, planner: &mut Planner<'_>) -> (Plan, Vec<Id>) {
    match plan {
        Logical::Scan { .. } | Logical::Virtual { .. } | Logical::Values { .. } | Logical::Generate { .. } => {
            let ids = planner.new_ids(plan.types());
            let Logical::Scan { table, columns, filter, with_key } = plan else {
                return (Plan::source(plan, ids.clone()), ids);
            };
            let scan = named(Operator::Scan(Scan { table, columns, filter, with_key }), &ids);
            (Plan::new(scan, Vec::new(), ids.clone()), ids)
        }
        Logical::Filter { input, predicate } => passing(*input, Operator::Filter(predicate), planner),
        Logical::Barrier { input, owner } => passing(*input, Operator::Barrier(owner), planner),
        Logical::Sort { input, keys } => passing(*input, Operator::Sort(keys), planner),
        Logical::Limit { input, limit, offset } => passing(*input, Operator::Limit { limit, offset }, planner),
        Logical::Sequential { input, operation } => {
            let added = operation.added_types();
            let (mut plan, mut output) = passing(*input, Operator::Sequential(operation), planner);
            plan.ids = planner.new_ids(added);
            output.extend(&plan.ids);
            (plan, output)
        }
        Logical::Project { input, expressions } => projection(*input, expressions, planner),
        Logical::Aggregate { input, groups, aggregates } => {
            let (mut plan, _) = passing(*input, Operator::Aggregate { groups, aggregates }, planner);
            plan.ids = aggregate_ids(&plan.operator, planner);
            let output = plan.ids.clone();
            (plan, output)
        }
        Logical::Distinct { input } => {
            let (input, output) = import(*input, planner);
            let mut seen = BTreeSet::new();
            let compared = output.iter().copied().filter(|&id| seen.insert(id)).collect();
            (input.under(Operator::Distinct, compared), output)
        }
        Logical::Join { left, right, kind, mut condition } => {
            let ((left, mut output), (right, of_right)) = (import(*left, planner), import(*right, planner));
            let left_width = output.len();
            output.extend(of_right);
            condition.iter_mut().for_each(|part| name(part, &output));
            if matches!(kind, JoinKind::Semi | JoinKind::Anti) {
                output.truncate(left_width);
            }
            (left.joined(right, kind, condition), output)
        }
        Logical::Append { inputs } => union(inputs, planner, |sources| Operator::Append { sources }),
        Logical::Nested { outer, inner, nesting } => match *nesting {
            Nesting::Lateral(lateral) => {
                let (mut plan, mut output) = passing(*outer, Operator::Lateral(lateral), planner);
                let (inner, of_inner) = import(*inner, planner);
                plan.inputs.push(inner);
                output.extend(of_inner);
                (plan, output)
            }
            other => {
                let nesting = Box::new(other);
                union(vec![*outer, *inner], planner, |sources| Operator::Recursive { nesting, sources })
            }
        },
    }
}

fn name(expr: &mut Expr, ids: &[Id]) {
    move_columns(expr, &|position| ids[position]);
}

fn named(mut operator: Operator, ids: &[Id]) -> Operator {
    operator.expressions_mut().into_iter().for_each(|expr| name(expr, ids));
    operator
}

/// An operator over an input, and the output of that input.
fn passing(input: Logical, operator: Operator, planner: &mut Planner<'_>) -> (Plan, Vec<Id>) {
    let (input, output) = import(input, planner);
    (input.under(named(operator, &output), Vec::new()), output)
}

fn projection(input: Logical, expressions: Vec<Expr>, planner: &mut Planner<'_>) -> (Plan, Vec<Id>) {
    let (input, below) = import(input, planner);
    let (mut output, mut ids, mut computed) = (Vec::with_capacity(expressions.len()), Vec::new(), Vec::new());
    for mut expr in expressions {
        name(&mut expr, &below);
        output.push(planner.id_of(&expr).unwrap_or_else(|| {
            let id = planner.new_id(expr.data_type());
            ids.push(id);
            computed.push(expr);
            id
        }));
    }
    (input.computed(ids, computed), output)
}

fn aggregate_ids(operator: &Operator, planner: &mut Planner<'_>) -> Vec<Id> {
    let Operator::Aggregate { groups, aggregates } = operator else { return Vec::new() };
    let (mut ids, mut seen) = (Vec::new(), BTreeSet::new());
    for group in groups {
        let kept = planner.id_of(group).filter(|&id| seen.insert(id));
        ids.push(kept.unwrap_or_else(|| planner.new_id(group.data_type())));
    }
    ids.extend(planner.new_ids(aggregates.iter().map(|call| call.data_type)));
    ids
}

fn union(
    inputs: Vec<Logical>,
    planner: &mut Planner<'_>,
    make: impl FnOnce(Vec<Vec<Id>>) -> Operator,
) -> (Plan, Vec<Id>) {
    let ids = planner.new_ids(inputs.first().map(Logical::types).unwrap_or_default());
    let (inputs, sources): (Vec<Plan>, Vec<Vec<Id>>) = inputs.into_iter().map(|input| import(input, planner)).unzip();
    (Plan::new(make(sources), inputs, ids.clone()), ids)
}
