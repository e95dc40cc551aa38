//! An aggregate or DISTINCT below a [`dependent_join`](super::dependent_join) also groups by the outer row.
//!
//! An aggregate without groups has a result for an outer row without rows too, so the domain is left-joined with it.

use super::{
    Planner,
    aggregate_subquery::result,
    dependent_join::{NUMBER, Numbered, Unnesting, same_number},
    tree::{Id, Operator, Plan},
};
use crate::{
    base::types::DataType,
    sql::{
        expr::{Aggregate, Expr},
        plan::{
            JoinKind,
            expressions::{column, columns_of, is_free_of_columns, move_columns, of_aggregate, of_aggregate_mut},
            logical::Logical,
        },
    },
};
use std::collections::BTreeSet;

/// Unnests either of them.
pub fn groups(mut plan: Plan, unnesting: &mut Unnesting<'_, '_>) -> Option<Numbered> {
    if let Operator::Aggregate { aggregates, .. } = &plan.operator {
        // An aggregate may rely on such an argument being the same for all groups, as the fractions of percentiles are.
        let mut arguments = aggregates.iter().flat_map(|call| &call.arguments);
        if arguments.any(|argument| is_free_of_columns(argument) && unnesting.is_read_by(argument)) {
            return None;
        }
    }
    let Numbered { plan: input, number, keys, .. } = unnesting.push(plan.take_input(0), None)?;
    unnesting.rebind(plan.operator.expressions_mut(), &keys);
    plan.inputs[0] = input;
    plan.ids.insert(0, number);
    if let Operator::Aggregate { groups, aggregates } = &mut plan.operator {
        groups.insert(0, column(number, NUMBER));
        if groups.len() == 1 {
            let calls = aggregates.clone();
            return Some(for_all_rows(plan, calls, unnesting));
        }
    }
    Some(unnesting.with_keys(plan, number))
}

/// One row for each outer row, from an aggregate of some calls whose only group is the number.
fn for_all_rows(mut grouped: Plan, calls: Vec<Aggregate>, unnesting: &mut Unnesting<'_, '_>) -> Numbered {
    let domain = unnesting.domain();
    let planner = &mut *unnesting.planner;
    let (output, number) = (grouped.ids.split_off(1), grouped.ids[0]);
    let (mut values, mut unknown, mut of_unknown) = (Vec::new(), Vec::new(), Vec::new());
    for call in calls {
        let (id, data_type) = (planner.new_id(call.data_type), call.data_type);
        grouped.ids.push(id);
        let found = column(id, data_type);
        values.push(result(found.clone(), &call).unwrap_or_else(|| {
            let empty = planner.new_id(data_type);
            unknown.push(call.clone());
            of_unknown.push(empty);
            let is_missing = Expr::IsNull { operand: Box::new(column(number, NUMBER)), negated: false };
            let branches = vec![(is_missing, column(empty, data_type))];
            Expr::Case { branches, otherwise: Some(Box::new(found)), data_type }
        }));
    }
    let condition = vec![same_number(domain.number, number)];
    let mut rows = domain.map(|domain| domain.joined(grouped, JoinKind::Left, condition));
    if !unknown.is_empty() {
        let empty = of_no_rows(unknown, of_unknown, planner);
        rows = rows.map(|plan| plan.joined(empty, JoinKind::Inner, Vec::new()));
    }
    rows.map(|plan| plan.computed(output, values))
}

/// The one row, with these ids, that some aggregates give for no rows.
fn of_no_rows(mut aggregates: Vec<Aggregate>, ids: Vec<Id>, planner: &mut Planner<'_>) -> Plan {
    let read: BTreeSet<Id> = aggregates.iter().flat_map(of_aggregate).flat_map(columns_of).collect();
    let types: Vec<DataType> = read.iter().map(|&id| planner.types[id]).collect();
    let own = planner.new_ids(types.iter().copied());
    for expr in aggregates.iter_mut().flat_map(of_aggregate_mut) {
        move_columns(expr, &|id| own[read.range(..id).count()]);
    }
    let nothing = Plan::source(Logical::Values { rows: Vec::new(), types }, own);
    nothing.under(Operator::Aggregate { groups: Vec::new(), aggregates }, ids)
}
