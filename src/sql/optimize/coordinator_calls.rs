//! Conditions that call a function of the coordinator leave their scans, which run in fragments.
//!
//! If such a condition compares a column with one value for the whole scan, as in `tenant = current_tenant()`, the value is computed
//! first and handed to the scan in a slot, so that an index can still serve the condition.

use super::{
    Planner,
    key_value::is_constant,
    tree::{Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        coordinated::{Batching, Lateral},
        expressions::{free_slot, needs_coordinator},
        logical::Logical,
        search::is_search,
    },
};

/// Rewrites every scan of a plan.
pub fn rule(plan: &mut Plan, planner: &mut Planner<'_>) {
    plan.bottom_up(&mut |plan| {
        let Operator::Scan(scan) = &mut plan.operator else { return };
        if !scan.filter.iter().any(needs_coordinator) {
            return;
        }
        let (first_slot, mut values) = (free_slot(&scan.filter), Vec::new());
        for operand in scan.filter.iter_mut().flat_map(compared_values) {
            let slot = Expr::Subplan { number: first_slot + values.len(), data_type: operand.data_type() };
            values.push(std::mem::replace(operand, slot));
        }
        let above: Vec<Expr> = scan.filter.extract_if(.., |part| needs_coordinator(part)).collect();
        if !values.is_empty() {
            let ids = planner.new_ids(values.iter().map(Expr::data_type));
            let keys = ids.iter().map(|&id| planner.column(id)).collect();
            let slots = (first_slot..first_slot + ids.len()).collect();
            let lateral = Lateral { slots, keys, is_left: false, batching: Batching::Never };
            let outer = Plan::source(Logical::one_row(), Vec::new()).computed(ids, values);
            plan.replace(|scan| Plan::new(Operator::Lateral(lateral), vec![outer, scan], Vec::new()));
        }
        plan.replace(|plan| plan.filtered(above));
    });
}

/// The constant operand of a comparison or search, if nothing else in it needs the coordinator.
fn compared_values(condition: &mut Expr) -> Option<&mut Expr> {
    let (left, right) = match condition {
        Expr::Compare { left, right, .. } => (&mut **left, &mut **right),
        Expr::Call { function, arguments, .. } if is_search(*function) && !function.runs_on_coordinator() => {
            let [left, right] = &mut arguments[..] else { return None };
            (left, right)
        }
        _ => return None,
    };
    match (needs_coordinator(left), needs_coordinator(right)) {
        (true, false) if is_constant(left) => Some(left),
        (false, true) if is_constant(right) => Some(right),
        _ => None,
    }
}
