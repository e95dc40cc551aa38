//! Operators that run an inner plan again and again: dependent joins and recursion.

use super::{Place, Placed, first_rows, gathered};
use crate::{
    base::limits::BATCH_ROWS,
    sql::{
        expr::Expr,
        optimize::{
            batched, cost,
            estimate::{self, Rows},
            subquery_uses::Use,
        },
        plan::{
            Node,
            coordinated::{Batching, Lateral, Nesting},
            estimate::Estimate,
            logical::Logical,
            statistics::Statistics,
        },
    },
};
use std::sync::Arc;

/// Either of them, with what is expected of its inner plan; `rows` come out. Batches are planned for at least `batch_min` outer rows.
pub fn placed(
    (outer, batch_min): (Placed, f64),
    (inner, expected): (Logical, Rows),
    mut nesting: Box<Nesting>,
    rows: f64,
    known: &dyn Statistics,
) -> Placed {
    let outer = gathered(outer, None);
    let mut candidate = None;
    if let Nesting::Lateral(lateral) = &*nesting {
        if matches!(lateral.batching, Batching::FirstRows)
            && let Some(choice) = first_rows::choice(&inner, lateral, outer.rows(), known)
        {
            return first_rows::placed(choice, outer, inner.width(), rows);
        }
        candidate = for_batches(&inner, lateral, outer.rows().max(batch_min));
    }
    let inner = gathered(super::placed(inner, expected, known), None);
    let runs = if let Nesting::Recursive { .. } = *nesting { estimate::ITERATIONS } else { outer.rows() };
    let mut running = (runs - 1.0).max(0.0) * inner.estimate.cost;
    if let (Some((plan, used)), Nesting::Lateral(lateral)) = (candidate, &mut *nesting)
        && let Some(batched) = batched::plan(plan, None, &used, (&inner.node, &inner.estimate), known)
    {
        running = running.min(batched.estimate.cost * (runs / BATCH_ROWS as f64).max(1.0));
        lateral.batching = Batching::Planned(batched);
    }
    joined([outer, inner], nesting, rows, running)
}

/// A dependent join with one outer row, whose inner plan is made already.
pub fn once(outer: Placed, inner: Placed, nesting: Box<Nesting>, rows: f64) -> Placed {
    joined([gathered(outer, None), gathered(inner, None)], nesting, rows, 0.0)
}

/// `running` is the cost of the runs after the first.
fn joined([outer, inner]: [Placed; 2], nesting: Box<Nesting>, rows: f64, running: f64) -> Placed {
    let mut types = outer.types;
    types.extend(inner.types.into_iter().filter(|_| nesting.has_right_columns()));
    let estimate = Estimate::over(vec![outer.estimate, inner.estimate], rows, running + rows * cost::PASSED);
    let node = Node::Nested { outer: Box::new(outer.node), inner: Arc::new(inner.node), nesting };
    Placed { node, types, place: Place::Here, estimate }
}

/// A copy of the inner plan, if it may get a batched one for so many outer rows.
fn for_batches(inner: &Logical, lateral: &Lateral, rows: f64) -> Option<(Logical, Use)> {
    let used = Use { slots: lateral.slots.clone(), types: lateral.keys.iter().map(Expr::data_type).collect(), rows };
    // The plan has lost its barriers, so the rules must not see it again.
    let is_secured =
        |(it, _): (&Logical, usize)| matches!(it, Logical::Scan { table, .. } if table.row_security.is_enabled);
    let is_allowed =
        matches!(lateral.batching, Batching::Allowed) && !lateral.is_gate && !inner.operators().any(is_secured);
    (is_allowed && batched::is_candidate(inner, None, &used)).then(|| (inner.copy(), used))
}
