//! Conditions that call a function of the coordinator leave their scans, which run in fragments.
//!
//! If such a condition compares a column with one value for the whole scan, as in `tenant = current_tenant()`, the value is computed
//! first and handed to the scan in a slot, so that an index can still serve the condition.

use super::{key_value::is_constant, map_inputs};
use crate::sql::{
    expr::Expr,
    plan::{
        coordinated::{Lateral, Nesting},
        expressions::{column, columns, free_slot, needs_coordinator},
        logical::{Logical, scan_types},
    },
};

/// Rewrites every scan of a plan.
pub fn rule(plan: Logical) -> Logical {
    match plan {
        Logical::Scan { table, columns: stored, mut filter, with_key } if filter.iter().any(needs_coordinator) => {
            let (first_slot, mut values) = (free_slot(&filter), Vec::new());
            for operand in filter.iter_mut().flat_map(compared_values) {
                let slot = Expr::Subplan { number: first_slot + values.len(), data_type: operand.data_type() };
                values.push(std::mem::replace(operand, slot));
            }
            let types = scan_types(&table, &stored, with_key);
            let (above, filter): (Vec<Expr>, Vec<Expr>) = filter.into_iter().partition(needs_coordinator);
            let scan = Logical::Scan { table, columns: stored, filter, with_key };
            if values.is_empty() {
                return scan.filtered(above);
            }
            let (count, keys) = (values.len(), columns(values.iter().map(Expr::data_type)));
            let lateral = Lateral { slots: (first_slot..first_slot + count).collect(), keys, is_left: false };
            let kept = types.into_iter().enumerate().map(|(place, data_type)| column(count + place, data_type));
            let outer = Logical::one_row().projected(values);
            outer.nested(scan, Nesting::Lateral(lateral)).projected(kept.collect()).filtered(above)
        }
        plan => map_inputs(plan, &mut rule),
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
