//! Joins: which side is built, how rows meet, and where.
//!
//! A join runs in the fragments of its left side when the right side's rows are where the left ones are (both are spread by
//! partition keys that the join compares), or when the right side is small enough to be brought to every core. Otherwise
//! both sides are gathered, unless an exchange is faster.

use super::{
    Part, Place, Placed,
    exchange::{self, Alternative},
    gathered, is_partial,
    partitioning::{hash_alike, is_same_kind},
    runtime_filter,
};
use crate::sql::{
    expr::{Comparison, Expr},
    optimize::{cost, descend},
    plan::{
        JoinKind, Node, Targets,
        estimate::Estimate,
        expressions::{column, columns_of, conjunction, is_volatile, move_columns, needs_coordinator},
        statistics::Statistics,
    },
};

/// A join of which so many rows are expected. With a slot, it may get a runtime filter.
pub fn placed(
    (left, right): (Placed, Placed),
    kind: JoinKind,
    mut condition: Vec<Expr>,
    expected: (f64, Option<usize>),
    known: &dyn Statistics,
) -> Placed {
    let (left_width, right_width) = (left.types.len(), right.types.len());
    // The right side is built: it should be the smaller one.
    let swap = left.rows() < right.rows() && !matches!(kind, JoinKind::Semi | JoinKind::Anti);
    if !swap {
        return joined(left, right, kind, condition, expected, known);
    }
    condition.iter_mut().for_each(|part| {
        move_columns(part, &|place| if place < left_width { place + right_width } else { place - left_width });
    });
    let kind = match kind {
        JoinKind::Left => JoinKind::Right,
        JoinKind::Right => JoinKind::Left,
        same => same,
    };
    let of_left = left.types.iter().enumerate().map(|(place, &data_type)| column(place + right_width, data_type));
    let of_right = right.types.iter().enumerate().map(|(place, &data_type)| column(place, data_type));
    let back: Vec<Expr> = of_left.chain(of_right).collect();
    super::project(joined(right, left, kind, condition, expected, known), back)
}

fn joined(
    left: Placed,
    right: Placed,
    kind: JoinKind,
    condition: Vec<Expr>,
    (rows, slot): (f64, Option<usize>),
    known: &dyn Statistics,
) -> Placed {
    let is_local = condition.iter().any(needs_coordinator);
    let (left, right) = if is_local { (gathered(left, None), gathered(right, None)) } else { (left, right) };
    let (keys, rest) = equi_keys(condition, left.types.len());
    let filter = slot.and_then(|slot| runtime_filter::filter_for((&left, &right), kind, (&keys, &rest), slot));
    let is_together = is_partial(&left.place) && is_partial(&right.place) && are_together(&left, &right, &keys);
    let bringing = if is_together { None } else { cost_of_bringing(&left, &right, kind, rows, known) };
    let alternative = match (&filter, bringing) {
        (Some(_), _) => Alternative::Filtered,
        (None, Some(_)) => Alternative::Brought,
        (None, None) => Alternative::Gathered,
    };
    let join = exchange::Join { sides: [&left, &right], kind, keys: &keys, rows };
    let strategy = if is_together { None } else { join.choose(alternative, known) };
    let (left, right) = match (strategy, filter, bringing) {
        (Some(strategy), ..) => strategy.apply(left, right, &keys),
        (None, Some(filter), _) => return runtime_filter::placed(left, right, filter, rows),
        (None, None, _) if is_together => (left, right),
        (None, None, None) => (gathered(left, None), gathered(right, None)),
        (None, None, Some(again)) => {
            let mut right = gathered(right, None);
            // Every core does the work below.
            right.estimate.cost += again;
            (left, right)
        }
    };
    let place = place_of_keyed_join(left.place, right.place, kind, &keys, left.types.len());
    let mut types = left.types;
    if !matches!(kind, JoinKind::Semi | JoinKind::Anti) {
        types.extend(right.types);
    }
    let (left_rows, right_rows) = (left.estimate.rows, right.estimate.rows);
    let own_cost = if keys.is_empty() {
        left_rows * right_rows * cost::PAIR
    } else {
        right_rows * cost::HASHED + left_rows * cost::PROBED
    };
    let estimate = Estimate::over(vec![left.estimate, right.estimate], rows, own_cost + rows * cost::PASSED);
    let (left, right) = (Box::new(left.node), Box::new(right.node));
    let node = if keys.is_empty() {
        Node::LoopJoin { left, right, kind, condition: conjunction(rest) }
    } else {
        Node::HashJoin { left, right, kind, keys, residual: conjunction(rest) }
    };
    Placed { node, types, place, estimate }
}

/// A join of co-located sides runs on the tablets that can have rows of a side without which it puts out nothing.
pub fn place_of_join(left: Place, right: Place, kind: JoinKind) -> Place {
    match (left, right) {
        (Place::Fragment(left), Place::Fragment(right)) => {
            let targets = match (kind, left.targets) {
                (_, Targets::Workers) => Targets::Workers,
                (JoinKind::Full, _) => Targets::All,
                (JoinKind::Right, _) | (JoinKind::Inner | JoinKind::Semi, Targets::All) => right.targets,
                (_, of_left) => of_left,
            };
            Place::Fragment(Part { targets, hashed: left.hashed.of_left(kind), ..left })
        }
        (left, _) => left,
    }
}

/// The same, knowing which of the right side's columns tell where a row is.
fn place_of_keyed_join(left: Place, right: Place, kind: JoinKind, keys: &[(Expr, Expr)], left_width: usize) -> Place {
    let of_right = match &right {
        Place::Fragment(part) if kind == JoinKind::Right => Some(part.hashed.of_right(left_width)),
        _ => None,
    };
    let mut place = place_of_join(left, right, kind);
    match (&mut place, of_right) {
        (Place::Fragment(part), Some(of_right)) => part.hashed = of_right,
        (Place::Fragment(part), None) if kind == JoinKind::Inner => part.hashed.add_equal(keys, left_width),
        _ => {}
    }
    place
}

/// What it adds to the cost of the right side that each fragment of the left one reads it for itself, if that beats gathering both.
fn cost_of_bringing(left: &Placed, right: &Placed, kind: JoinKind, rows: f64, known: &dyn Statistics) -> Option<f64> {
    let is_on_tablets = matches!(&left.place, Place::Fragment(part) if part.keyspace.is_some());
    if !is_on_tablets || !is_partial(&left.place) || !is_partial(&right.place) {
        return None;
    }
    let cores = known.cores() as f64;
    let brought = right.estimate.cost + right.rows() * (cost::SENT + cost::HASHED) + cost::FRAGMENT * cores;
    let again = (cores - 1.0) * brought;
    // A join that makes more rows than it reads is better done where the rows end.
    let saved = (left.rows() - rows.min(left.rows() * EXPANDING_MAX)) * cost::SENT + left.rows() * SPREAD_GAIN;
    let splits = matches!(kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti);
    (splits && again < saved && right.rows() <= BROUGHT_ROWS_MAX && is_repeatable(&right.node)).then_some(again)
}

/// Whether every core may compute a fragment for itself. A volatile function would give each core other rows, and an exchange
/// within it would make cores wait for each other. Replicas of a multi-leader table may differ, and only the coordinator chooses one.
fn is_repeatable(node: &Node) -> bool {
    let is_volatile = match node {
        Node::Scan(scan) => scan.table.is_multi() || scan.filter.iter().any(is_volatile),
        Node::Filter { predicate, .. } => is_volatile(predicate),
        Node::Project { expressions, .. } => expressions.iter().any(is_volatile),
        Node::HashJoin { residual: condition, .. } | Node::LoopJoin { condition, .. } => {
            condition.iter().any(is_volatile)
        }
        _ => return false,
    };
    !is_volatile && node.inputs().into_iter().all(|input| descend(|| is_repeatable(input)))
}

/// Rows of a side that may be brought to every core.
const BROUGHT_ROWS_MAX: f64 = 100_000.0;
/// Rows that a join may make of each left row before it is counted as one that expands.
const EXPANDING_MAX: f64 = 4.0;
/// What it is worth that all cores probe instead of one, for each row.
const SPREAD_GAIN: f64 = 0.2;

/// Whether rows that meet are on the same core already: both sides are spread by their partition keys over the same map, or by
/// exchanges over the workers, and the join compares these keys, column by column.
pub fn are_together(left: &Placed, right: &Placed, keys: &[(Expr, Expr)]) -> bool {
    let (Place::Fragment(left), Place::Fragment(right)) = (&left.place, &right.place) else { return false };
    let are_alike = if left.keyspace.is_some() { is_same_kind } else { hash_alike };
    left.keyspace == right.keyspace && left.hashed.meets(&right.hashed, keys, are_alike)
}

/// The equalities between the two sides as keys of each, and the rest of a condition.
pub fn equi_keys(condition: Vec<Expr>, width: usize) -> (Vec<(Expr, Expr)>, Vec<Expr>) {
    let (mut keys, mut rest) = (Vec::new(), Vec::new());
    for part in condition {
        match equi_key(part, width) {
            Ok(key) => keys.push(key),
            Err(part) => rest.push(part),
        }
    }
    (keys, rest)
}

/// An equality between the two sides as a key of each, or the condition back.
fn equi_key(part: Expr, width: usize) -> Result<(Expr, Expr), Expr> {
    // A key is computed for each row of its side, a condition for each pair.
    if is_volatile(&part) {
        return Err(part);
    }
    let Expr::Compare { operator: Comparison::Equal, left, right } = part else { return Err(part) };
    let is_left = |expr: &Expr| {
        let columns = columns_of(expr);
        !columns.is_empty() && columns.iter().all(|&place| place < width)
    };
    let is_right = |expr: &Expr| {
        let columns = columns_of(expr);
        !columns.is_empty() && columns.iter().all(|&place| place >= width)
    };
    let (of_left, mut of_right) = match (is_left(&left), is_right(&right), is_right(&left), is_left(&right)) {
        (true, true, _, _) => (*left, *right),
        (_, _, true, true) => (*right, *left),
        _ => return Err(Expr::Compare { operator: Comparison::Equal, left, right }),
    };
    move_columns(&mut of_right, &|place| place.saturating_sub(width));
    Ok((of_left, of_right))
}
