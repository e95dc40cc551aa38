//! `a JOIN b … GROUP BY a.key` with aggregates of `b` alone aggregates `b` by its join keys first. Each row of `a` is one group and
//! meets one such row, so no aggregate is left above the join.

use super::{
    Planner,
    equality::key_of,
    estimate::Estimator,
    properties::{groups_cannot_fail, is_unique},
    tree::{Id, Operator, Plan},
};
use crate::{
    base::value::Value,
    sql::{
        expr::{Aggregate, Expr, function::AggregateFunction},
        plan::{
            JoinKind,
            expressions::{columns_of, of_aggregate},
        },
    },
};
use std::collections::BTreeSet;

/// Rows of `b` from which on it pays, if they become so many times fewer and the join would keep this part of them.
const ROWS_MIN: f64 = 1000.0;
const REDUCTION_MIN: f64 = 2.0;
const JOINED_MIN: f64 = 0.5;

/// Moves aggregates below joins.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    plan.bottom_up(&mut |plan| {
        for side in [1, 0] {
            if let Some(keys) = keys(plan, side, planner).filter(|keys| pays(&mut plan.inputs[0], side, keys, planner))
            {
                plan.replace(|plan| aggregated_first(plan, side, keys, planner));
                return;
            }
        }
    });
}

/// The columns by which one side of the join below an aggregate can be aggregated.
fn keys(plan: &Plan, side: usize, planner: &Planner<'_>) -> Option<BTreeSet<Id>> {
    let Operator::Aggregate { groups, aggregates } = &plan.operator else { return None };
    let join = &plan.inputs[0];
    let Operator::Join { kind, condition } = &join.operator else { return None };
    let is_possible = match kind {
        JoinKind::Inner => true,
        JoinKind::Left => side == 1 && aggregates.iter().all(|call| of_unmatched_row(call).is_some()),
        _ => false,
    };
    let own = join.inputs[side].defined();
    let is_own = |expr: &Expr| columns_of(expr).is_subset(&own);
    let plain = |group: &Expr| if let Expr::Column { position, .. } = group { Some(*position) } else { None };
    let is_possible = is_possible
        && !groups.is_empty()
        && !condition.is_empty()
        && groups_cannot_fail(&plan.operator)
        && aggregates.iter().flat_map(of_aggregate).all(is_own)
        && groups.iter().all(|group| plain(group).is_some_and(|id| !own.contains(&id)))
        && is_unique(&join.inputs[1 - side], &groups.iter().filter_map(plain).collect(), planner.known);
    is_possible.then(|| condition.iter().map(|part| key_of(part, &own)).collect())?
}

/// The result of an aggregate over the one row of NULLs that a left join makes.
fn of_unmatched_row(call: &Aggregate) -> Option<Value> {
    use AggregateFunction::{Average, Count, CountRows, Maximum, Minimum, Sum};
    match (call.function, call.arguments.as_slice()) {
        _ if call.filter.is_some() => None,
        (CountRows, _) => Some(Value::Int8(1)),
        (Count, [Expr::Column { .. }]) => Some(Value::Int8(0)),
        (Sum | Average | Minimum | Maximum, [Expr::Column { .. }]) => Some(Value::Null),
        _ => None,
    }
}

fn pays(join: &mut Plan, side: usize, keys: &BTreeSet<Id>, planner: &Planner<'_>) -> bool {
    let mut estimator = Estimator::new(planner.known);
    let rows = estimator.annotate(&mut join.inputs[side]);
    let groups = estimator.groups(keys.iter().copied(), rows);
    rows >= ROWS_MIN.max(REDUCTION_MIN * groups) && estimator.annotate(join) >= JOINED_MIN * rows
}

fn aggregated_first(mut plan: Plan, side: usize, keys: BTreeSet<Id>, planner: &mut Planner<'_>) -> Plan {
    let Operator::Aggregate { groups, aggregates } = plan.operator.clone() else { return plan };
    let mut join = plan.take_input(0);
    let is_left = matches!(join.operator, Operator::Join { kind: JoinKind::Left, .. });
    let results = planner.new_ids(aggregates.iter().map(|call| call.data_type));
    let result =
        |(call, &id): (&Aggregate, &Id)| match of_unmatched_row(call).filter(|value| is_left && !value.is_null()) {
            Some(value) => {
                let data_type = call.data_type;
                Expr::Coalesce { operands: vec![planner.column(id), Expr::Literal { value, data_type }], data_type }
            }
            None => planner.column(id),
        };
    let values = groups.into_iter().chain(aggregates.iter().zip(&results).map(result));
    let is_new = |(id, value): &(Id, Expr)| planner.id_of(value) != Some(*id);
    let (ids, values): (Vec<Id>, Vec<Expr>) = plan.ids.iter().copied().zip(values).filter(is_new).unzip();
    let groups = keys.iter().map(|&id| planner.column(id)).collect();
    let output = keys.into_iter().chain(results).collect();
    join.inputs[side].replace(|input| input.under(Operator::Aggregate { groups, aggregates }, output));
    join.computed(ids, values)
}
