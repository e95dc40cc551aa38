//! What the scans of a plan cost, for rules that choose between plans before the physical planner sees one.

use super::{
    access::{Access, Wanted, access},
    cost, descend,
    order::{Order, order_keys},
    tree::{Id, Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        SortKey, Targets,
        expressions::{change, column, move_columns},
        statistics::Statistics,
    },
};

/// The way to the rows of a scan whose columns `fixed` equal some constants, with the first so many wanted in an order.
fn way(plan: &Plan, fixed: &[Id], order: Option<(&[SortKey], f64)>, known: &dyn Statistics) -> Option<Access> {
    let Operator::Scan(scan) = &plan.operator else { return None };
    let position = |id: Id| plan.ids.binary_search(&id).unwrap_or(usize::MAX);
    let mut filter = scan.filter.clone();
    filter.iter_mut().for_each(|part| move_columns(part, &position));
    for &id in fixed {
        let data_type = scan.table.columns.get(*scan.columns.get(position(id))?)?.data_type;
        filter.push(super::equality::equal(column(position(id), data_type), Expr::Parameter { number: 0, data_type }));
    }
    let mut keys = order.map(|(keys, _)| keys.to_vec()).unwrap_or_default();
    keys.iter_mut().for_each(|key| move_columns(&mut key.expression, &position));
    let keys = order_keys(&keys, &scan.columns)?;
    let order = order.map(|(_, limit)| Order { keys: &keys, limit });
    Some(access(&scan.table, &scan.columns, filter, Wanted { read: None, order }, known))
}

/// Of all scans in a plan together.
pub fn of_all(plan: &Plan, known: &dyn Statistics) -> f64 {
    plan.operators().filter_map(|plan| way(plan, &[], None, known)).map(|way| way.cost).sum()
}

/// Of reading the rows of a scan that have one value in each of these columns, as a lookup join weighs it.
pub fn of_lookup(plan: &Plan, keys: &[Id], known: &dyn Statistics) -> Option<f64> {
    let plan = plan.below_computes();
    if let Operator::Append { sources } = &plan.operator {
        let places: Vec<usize> = keys.iter().filter_map(|key| plan.ids.iter().position(|id| id == key)).collect();
        let of_input = |(input, source): (&Plan, &Vec<Id>)| {
            let keys: Vec<Id> = places.iter().map(|&place| source[place]).collect();
            descend(|| of_lookup(input, &keys, known)).unwrap_or_else(|| of_all(input, known))
        };
        return (!places.is_empty()).then(|| plan.inputs.iter().zip(sources).map(of_input).sum());
    }
    let way = way(plan, keys, None, known).filter(|_| !keys.is_empty())?;
    let elsewhere = if matches!(way.targets, Targets::All) { known.cores().saturating_sub(1) } else { 0 };
    Some(cost::LOOKUP_MARGIN * (way.cost + elsewhere as f64 * cost::SEEK))
}

/// The same for other conditions than equalities, in which the columns of other plans have one value each.
pub fn of_search(plan: &Plan, conditions: &[&Expr], known: &dyn Statistics) -> Option<f64> {
    let mut plan = Some(plan.below_computes()).filter(|plan| plan.inputs.is_empty())?.clone();
    let Plan { operator: Operator::Scan(scan), ids, .. } = &mut plan else { return None };
    for mut condition in conditions.iter().copied().cloned() {
        change(&mut condition, &mut |part| {
            if let Expr::Column { position, data_type } = *part
                && !ids.contains(&position)
            {
                *part = Expr::Parameter { number: position, data_type };
            }
        });
        scan.filter.push(condition);
    }
    way(&plan, &[], None, known).map(|way| way.cost + known.cores() as f64 * cost::SEEK)
}

/// Of reading all rows of a scan in an order, if an index has that order and is the best way to the first `wanted` rows.
pub fn in_order(plan: &Plan, keys: &[SortKey], wanted: f64, known: &dyn Statistics) -> Option<f64> {
    let way = way(plan.below_computes(), &[], Some((keys, wanted)), known)?;
    way.in_order.map(|_| way.cost)
}

/// Whether the first `wanted` rows of a scan in an order are the first entries within the bounds of an index.
pub fn has_first_rows(plan: &Plan, keys: &[SortKey], wanted: f64, known: &dyn Statistics) -> bool {
    way(plan, &[], Some((keys, wanted)), known)
        .is_some_and(|way| way.in_order.is_some() && way.filter.is_empty() && !way.point)
}
