//! Runtime filters: where a hash join on the coordinator has a small side, its keys are sent to the fragments of the large side,
//! which then send only the rows that may match.

use super::{Place, Placed, gathered, lookup::is_among};
use crate::sql::{
    expr::Expr,
    optimize::{cost, key_value::key_value},
    plan::{
        JoinKind, Node,
        coordinated::{FILTER_ROWS_MAX, Nesting, RuntimeFilter},
        estimate::Estimate,
        expressions::{conjunction, conjuncts, substitute},
        logical::Logical,
    },
};
use std::sync::Arc;

/// The large side has at least so many rows, and so many times as many as come out of the join.
const LARGE_ROWS_MIN: f64 = 20_000.0;
const REDUCTION_MIN: f64 = 10.0;

/// A slot that neither side reads, if their sizes and that of the join make a filter worthwhile.
pub fn slot_for(sides: [&Logical; 2], [left, right]: [f64; 2], rows: f64) -> Option<usize> {
    let (small, large) = (left.min(right), left.max(right));
    if 2.0 * small > FILTER_ROWS_MAX as f64 || large < LARGE_ROWS_MIN.max(REDUCTION_MIN * rows) {
        return None;
    }
    let mut free = 0;
    for side in sides {
        side.walk(&mut |part| {
            if let Expr::Subplan { number, .. } = part {
                free = free.max(number + 1);
            }
        });
    }
    Some(free)
}

/// The filter for a hash join, if its small side is on the coordinator and the rows of the large one matter only with a match.
/// With it comes the column that it tests.
pub fn filter_for(
    (left, right): (&Placed, &Placed),
    kind: JoinKind,
    (keys, rest): (&[(Expr, Expr)], &[Expr]),
    slot: usize,
) -> Option<(RuntimeFilter, Expr)> {
    let is_outer_left = match (kind, &left.place, &right.place) {
        (JoinKind::Inner | JoinKind::Right | JoinKind::Semi, Place::Fragment(_), Place::Here)
            if left.rows() > right.rows() =>
        {
            false
        }
        (JoinKind::Semi | JoinKind::Anti, _, Place::Fragment(_)) if left.rows() < right.rows() => true,
        _ => return None,
    };
    let (key, tested) = keys.iter().find_map(|(of_left, of_right)| {
        let (small, large) = if is_outer_left { (of_left, of_right) } else { (of_right, of_left) };
        let is_plain =
            matches!(large, Expr::Column { .. }) && !small.data_type().array && !small.data_type().kind.is_row();
        Some((key_value(small, large.data_type(), true).filter(|_| is_plain)?, large.clone()))
    })?;
    let (keys, residual) = (keys.to_vec(), conjunction(rest.to_vec()));
    Some((RuntimeFilter { slot, key, is_outer_left, kind, keys, residual }, tested))
}

/// The join with its filter; `rows` come out.
pub fn placed(left: Placed, right: Placed, (filter, tested): (RuntimeFilter, Expr), rows: f64) -> Placed {
    let mut types = left.types.clone();
    types.extend(right.types.iter().filter(|_| !matches!(filter.kind, JoinKind::Semi | JoinKind::Anti)));
    let (outer, inner) = if filter.is_outer_left { (left, right) } else { (right, left) };
    let among = is_among(tested, filter.slot);
    let is_off = among.children().last().map(|&list| Expr::IsNull { operand: Box::new(list.clone()), negated: false });
    let (predicate, checks) = (Expr::Or(is_off.into_iter().chain([among]).collect()), inner.rows() * cost::CHECK);
    let outer = gathered(outer, None);
    let inner = gathered(filtered(inner, predicate, rows.max(outer.rows()), checks), None);
    let own_cost = (outer.rows() + inner.rows()) * cost::HASHED;
    let estimate = Estimate::over(vec![outer.estimate, inner.estimate], rows, own_cost);
    let nesting = Box::new(Nesting::RuntimeFilter(filter));
    let node = Node::Nested { outer: Box::new(outer.node), inner: Arc::new(inner.node), nesting };
    Placed { node, types, place: Place::Here, estimate }
}

/// A plan with one more condition. A scan takes it into its own filter, which runs before the other columns are decoded.
fn filtered(mut below: Placed, mut predicate: Expr, rows: f64, checks: f64) -> Placed {
    let scan = match &mut below.node {
        Node::Scan(scan) => Some(scan),
        Node::Project { input, expressions } if expressions.iter().all(|expr| matches!(expr, Expr::Column { .. })) => {
            match &mut **input {
                Node::Scan(scan) => {
                    substitute(&mut predicate, expressions);
                    Some(scan)
                }
                _ => None,
            }
        }
        _ => None,
    };
    let Some(scan) = scan else { return below.over(rows, checks, |input| Node::Filter { input, predicate }) };
    scan.filter = conjunction(scan.filter.take().into_iter().flat_map(conjuncts).chain([predicate]).collect());
    (below.estimate.rows, below.estimate.cost) = (rows, below.estimate.cost + checks);
    below.estimate.inputs.iter_mut().for_each(|scan| scan.rows = rows);
    below
}
