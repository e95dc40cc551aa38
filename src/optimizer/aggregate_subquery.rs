//! `(SELECT aggregate FROM t WHERE t.key = outer.key)` as a left join with the aggregates of `t` by key; likewise under LATERAL.
//!
//! If the outer row is named in other conditions than equalities, `t` is first joined with the distinct outer values, and grouped
//! by those (Neumann and Kemper's unnesting with a domain).

use super::{
    Planner,
    correlation::{Correlation, peel},
    equality::equal,
    properties::{cannot_fail, groups_cannot_fail, is_repeatable},
    push_down::refuses_nulls,
    substitution::Definitions,
    tree::{Id, Operator, Plan},
    unnest::{Replacement, Subquery},
};
use crate::{
    base::value::Value,
    sql::{
        expr::{Aggregate, Expr, function::AggregateFunction},
        plan::{JoinKind, expressions::needs_coordinator},
    },
};

/// Whether a plan computes values from one row of aggregates.
pub fn is_one(plan: &Plan) -> bool {
    matches!(&plan.below_computes().operator, Operator::Aggregate { groups, .. } if groups.is_empty())
}

/// The join with the rows `left`, if there can be one, and the value of the subquery over its output.
pub fn join(left: &Plan, subquery: Subquery<'_>, planner: &mut Planner<'_>) -> Option<(Replacement, Expr)> {
    let (mut plan, mut value, correlation) = (subquery.plan, subquery.value?, subquery.correlation);
    peel(&mut plan, &mut value);
    let ids = plan.ids.clone();
    let (join, results) = grouped(left, plan, correlation, planner)?;
    Definitions { ids: &ids, expressions: &results }.substitute(&mut value);
    correlation.rebind(&mut value);
    (!needs_coordinator(&value)).then_some((join, value))
}

/// The join for an aggregate without groups, and the value of each of its columns over the join's output.
pub fn grouped(
    left: &Plan,
    mut plan: Plan,
    correlation: Correlation<'_>,
    planner: &mut Planner<'_>,
) -> Option<(Replacement, Vec<Expr>)> {
    let Operator::Aggregate { groups, aggregates } = &plan.operator else { return None };
    let reads_outer_row = plan.operator.expressions().into_iter().any(|expr| correlation.is_read_by(expr));
    if !groups.is_empty() || reads_outer_row || !groups_cannot_fail(&plan.operator) {
        return None;
    }
    plan.ids = planner.new_ids(aggregates.iter().map(|call| call.data_type));
    let results = aggregates.iter().zip(&plan.ids).map(|(call, &id)| result(planner.column(id), call));
    let results = results.collect::<Option<Vec<Expr>>>()?;
    let pulled = correlation.pull_all(&mut plan.inputs[0], planner)?;
    let condition = if pulled.iter().all(|part| correlation.can_group(part)) {
        correlation.rebound(correlation.through_groups(&mut plan, pulled, planner)?)
    } else {
        by_domain(left, &mut plan, pulled, correlation, planner)?
    };
    Some((Replacement { right: plan, kind: JoinKind::Left, condition }, results))
}

/// Joins the input of an aggregate with the distinct outer values and groups by them. Gives the condition that finds a row's group.
fn by_domain(
    left: &Plan,
    plan: &mut Plan,
    pulled: Vec<Expr>,
    correlation: Correlation<'_>,
    planner: &mut Planner<'_>,
) -> Option<Vec<Expr>> {
    let outer = correlation.keys.iter().map(|key| planner.id_of(key)).collect::<Option<Vec<Id>>>()?;
    let is_comparable = |key: &Expr| key.data_type().has_ordered_keys() && !key.data_type().array;
    if !is_repeatable(left) || !pulled.iter().all(cannot_fail) || !correlation.keys.iter().all(is_comparable) {
        return None;
    }
    let (domain, ids) = planner.copy(left, &outer);
    let keys: Vec<Expr> = ids.iter().map(|&id| planner.column(id)).collect();
    let condition = Correlation { slots: correlation.slots, keys: &keys }.rebound(pulled);
    // A row with a NULL among its values finds no group, so its subquery must have no rows.
    let is_strict = |&key: &Id| condition.iter().any(|part| refuses_nulls(part, &|id| id == key));
    let is_repeated = (1..ids.len()).any(|place| ids[..place].contains(&ids[place]));
    let Operator::Aggregate { groups, .. } = &mut plan.operator else { return None };
    if is_repeated || !ids.iter().all(is_strict) {
        return None;
    }
    groups.clone_from(&keys);
    plan.ids.splice(0..0, ids.iter().copied());
    plan.inputs[0].replace(|input| input.joined(domain.under(Operator::Distinct, ids), JoinKind::Inner, condition));
    Some(correlation.keys.iter().cloned().zip(keys).map(|(outer, own)| equal(outer, own)).collect())
}

/// The result of an aggregate from a column that is NULL where the join found no group.
pub fn result(found: Expr, call: &Aggregate) -> Option<Expr> {
    let data_type = call.data_type;
    match call.function {
        AggregateFunction::CountRows | AggregateFunction::Count => Some(Expr::Coalesce {
            operands: vec![found, Expr::Literal { value: Value::Int8(0), data_type }],
            data_type,
        }),
        // What they give for no rows is not known here.
        AggregateFunction::Registered(_) => None,
        _ => Some(found),
    }
}
