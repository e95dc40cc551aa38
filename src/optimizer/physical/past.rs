//! Scans of a table as of a past time. Each is a plan of its own, because a fragment has only one snapshot and one partition map.

use super::{Place, Placed, gathered, scan};
use crate::{
    catalog::past::PastTable,
    sql::{
        expr::Expr,
        plan::{
            Node,
            coordinated::PastScan,
            estimate::Estimate,
            expressions::{any, conjunction, is_volatile, needs_coordinator},
            statistics::Statistics,
        },
    },
};
use std::sync::Arc;

/// The rows for which all of `filter` holds. `columns` are positions in the table.
pub(super) fn placed(past: Arc<PastTable>, columns: Vec<usize>, filter: Vec<Expr>, known: &dyn Statistics) -> Placed {
    // Walks over the statement's plan do not enter the scan's, and must find all subqueries and effects.
    let stays_outside = |part: &Expr| {
        needs_coordinator(part) || is_volatile(part) || any(part, &|it| matches!(it, Expr::Subplan { .. }))
    };
    let (outside, inside): (Vec<Expr>, Vec<Expr>) = filter.into_iter().partition(stays_outside);
    let Placed { node, types, estimate, .. } =
        gathered(scan::placed(past.table.clone(), columns, inside, false, known), None);
    let node = Node::Past(Box::new(PastScan { past, plan: Arc::new(node), types: types.clone() }));
    let scanned = Placed { node, types, place: Place::Here, estimate: Estimate::leaf(estimate.rows, estimate.cost) };
    match conjunction(outside) {
        Some(predicate) => scanned.over(estimate.rows, 0.0, |input| Node::Filter { input, predicate }),
        None => scanned,
    }
}
