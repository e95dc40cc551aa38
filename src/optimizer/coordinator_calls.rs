//! Conditions that call a function of the coordinator leave their scans, which run in fragments.
//!
//! If such a condition compares a column with one value for the whole scan, as in `tenant = current_tenant()`, the value is computed
//! first and handed to the scan in a slot, so that an index can still serve the condition. An index learns of the
//! other conditions by hints (`inverted.rs`).

use super::{
    Planner, inverted,
    key_value::is_constant,
    scan_cost,
    tree::{Operator, Plan},
};
use crate::base::fiber;
use crate::sql::{
    expr::{Expr, functions::subquery::needed_by},
    plan::{
        coordinated::{Batching, Lateral},
        expressions::{any, free_slot, is_free_of_columns, move_columns, needs_coordinator},
        logical::Logical,
    },
};

const ALTERNATIVES_GAIN_MIN: f64 = 10.0;

/// Rewrites every scan of a plan.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    plan.bottom_up(&mut |plan| {
        let opens_alternatives = alternatives_pay(plan, planner);
        let Operator::Scan(scan) = &mut plan.operator else { return };
        if !scan.filter.iter().any(needs_coordinator) {
            return;
        }
        let (first_slot, mut values) = (free_slot(&scan.filter), Vec::new());
        let mut compute_first = |operand: &mut Expr| {
            let slot = Expr::Subplan { number: first_slot + values.len(), data_type: operand.data_type() };
            values.push(std::mem::replace(operand, slot));
        };
        let opened = scan.filter.iter_mut().filter(|part| opens_alternatives || !matches!(part, Expr::Or(_)));
        opened.flat_map(known_values).for_each(&mut compute_first);
        let above: Vec<Expr> = scan.filter.extract_if(.., |part| needs_coordinator(part)).collect();
        if inverted::takes_hints(&scan.table, planner.known) {
            let mut all = [&scan.filter[..], &above[..]].concat();
            all.iter_mut().for_each(|part| move_columns(part, &|id| plan.ids.binary_search(&id).unwrap_or(usize::MAX)));
            for mut hint in inverted::hints(&scan.table, (&all, &scan.columns), scan.filter.len(), planner.known) {
                each_call(&mut hint, &mut compute_first);
                scan.filter.push(hint);
            }
        }
        if !values.is_empty() {
            let ids = planner.new_ids(values.iter().map(Expr::data_type));
            let keys = ids.iter().map(|&id| planner.column(id)).collect();
            let slots = (first_slot..first_slot + ids.len()).collect();
            let lateral = Lateral { slots, keys, is_left: false, is_gate: false, batching: Batching::Never };
            let outer = Plan::source(Logical::one_row(), Vec::new()).computed(ids, values);
            plan.replace(|scan| Plan::new(Operator::Lateral(lateral), vec![outer, scan], Vec::new()));
        }
        plan.replace(|plan| plan.filtered(above));
    });
}

/// Whether a scan reads far fewer rows if the values in its alternatives are computed first. That costs it the order of an index.
fn alternatives_pay(plan: &Plan, planner: &Planner<'_>) -> bool {
    let is_closed = |part: &Expr| matches!(part, Expr::Or(_)) && needs_coordinator(part);
    if !matches!(&plan.operator, Operator::Scan(scan) if scan.filter.iter().any(is_closed)) {
        return false;
    }
    let cost = |is_opened: bool| {
        let mut trial = plan.clone();
        if let Operator::Scan(scan) = &mut trial.operator {
            scan.filter.retain(|part| is_opened || !is_closed(part));
            for value in scan.filter.iter_mut().flat_map(known_values) {
                *value = Expr::Parameter { number: 0, data_type: value.data_type() };
            }
            scan.filter.retain(|part| !needs_coordinator(part));
        }
        scan_cost::of_all(&trial, planner.known)
    };
    ALTERNATIVES_GAIN_MIN * cost(true) < cost(false)
}

/// The values to compute first. Those within alternatives only if the scan can then check the whole condition.
fn known_values(condition: &mut Expr) -> Vec<&mut Expr> {
    if !matches!(condition, Expr::Or(_)) {
        return Vec::from_iter(compared_values(condition));
    }
    let (mut values, mut open) = (Vec::new(), vec![condition]);
    while let Some(part) = open.pop() {
        match part {
            Expr::Or(parts) | Expr::And(parts) => open.extend(parts.iter_mut().rev()),
            // It may be there to keep a call from failing. A subquery must not run unless it is needed.
            _ if is_free_of_columns(part) || any(part, &|it| needed_by(it).is_some()) => return Vec::new(),
            _ if !needs_coordinator(part) => {}
            _ => match compared_values(part) {
                Some(value) => values.push(value),
                None => return Vec::new(),
            },
        }
    }
    values
}

/// Visits the operands in a hint that call the coordinator. They have one value for the whole scan.
fn each_call(expr: &mut Expr, visit: &mut dyn FnMut(&mut Expr)) {
    match expr {
        _ if !needs_coordinator(expr) => {}
        _ if !inverted::has_keys(expr) => visit(expr),
        _ => expr.children_mut().into_iter().for_each(|child| fiber::recurse(|| each_call(child, visit))),
    }
}

/// The constant operand of a comparison, if nothing else in it needs the coordinator.
fn compared_values(condition: &mut Expr) -> Option<&mut Expr> {
    let Expr::Compare { left, right, .. } = condition else { return None };
    match (needs_coordinator(left), needs_coordinator(right)) {
        (true, false) if is_constant(left) => Some(left),
        (false, true) if is_constant(right) => Some(right),
        _ => None,
    }
}
