//! Keeps the comparison of anonymous rows on the coordinator during an upgrade.
//!
//! A node without the feature `bound_definitions` compares `jsonb`, `citext` and collated fields by their bytes. The coordinator
//! could not merge what such a node has sorted or grouped.

use crate::sql::{
    optimize::estimate::Rows,
    plan::{
        expressions::{compares_typed_rows, has_typed_order},
        logical::Logical,
    },
};

/// Puts a fence, which gathers the rows, below each operator that compares such rows.
pub fn keep_on_coordinator(plan: &mut Logical, expected: &mut Rows) {
    let mut pending = vec![(plan, expected)];
    while let Some((plan, expected)) = pending.pop() {
        if let Logical::Scan { filter, .. } = plan
            && filter.iter().any(compares_typed_rows)
        {
            let above = Vec::from_iter(filter.extract_if(.., |part| compares_typed_rows(part)));
            wrap(plan, expected, |scan| scan.filtered(above));
        }
        let needs_fence = compares_rows(plan);
        for (input, rows) in plan.inputs_mut().into_iter().zip(&mut expected.inputs) {
            if needs_fence {
                wrap(input, rows, Logical::fenced);
            }
            pending.push((input, rows));
        }
    }
}

fn compares_rows(plan: &Logical) -> bool {
    let has_keys = match plan {
        Logical::Limit { .. } => return false,
        Logical::Distinct { .. } => return plan.types().into_iter().any(has_typed_order),
        Logical::Sort { .. } | Logical::Aggregate { .. } | Logical::Sequential { .. } => true,
        _ => false,
    };
    plan.expressions()
        .into_iter()
        .any(|expr| compares_typed_rows(expr) || has_keys && has_typed_order(expr.data_type()))
}

fn wrap(plan: &mut Logical, expected: &mut Rows, operator: impl FnOnce(Logical) -> Logical) {
    *plan = operator(std::mem::replace(plan, Logical::one_row()));
    expected.inputs = vec![Rows { rows: expected.rows, inputs: std::mem::take(&mut expected.inputs) }];
}
