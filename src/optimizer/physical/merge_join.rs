//! The merge join, for sides that indexes give in the order of all join keys.
//!
//! It serves an ORDER BY on those keys without a sort, and under a LIMIT it reads only the start of both sides. Where no order is
//! wanted it replaces a hash join only if reading in order costs nothing extra or the hash table would spill: merging the rows of
//! many partitions is slower than probing.

use super::{
    Part, Place, Placed, gathered,
    join::{are_together, equi_keys, place_of_join},
    lookup::Join,
    partitioning::hash_alike,
    project, sort,
};
use crate::{
    base::types::TypeKind,
    sql::{
        expr::Expr,
        optimize::{
            access::{Wanted, access},
            cost,
            estimate::Rows,
        },
        plan::{
            Bound, JoinKind, Node, SortKey, Targets,
            estimate::Estimate,
            expressions::{conjunction, needs_coordinator, substitute},
            logical::Logical,
            statistics::Statistics,
        },
    },
};

/// A row of either side that is compared with the other side's.
const COMPARED: f64 = 0.3;
/// Rows of the smaller side below which a hash join is as good.
const ROWS_MIN: f64 = 500.0;
/// Rows from which a hash table is expected to spill.
const SPILLING_ROWS: f64 = 2_000_000.0;
/// Rows of both sides up to which other cores would not help.
const ONE_CORE_ROWS_MAX: f64 = 50_000.0;
/// Reading in order counts as free if it costs at most so many times the cheapest way.
const ORDER_COST_MAX: f64 = 1.5;
/// Keys whose orders are all tried, and levels of operators that are looked through. Both bound the time of planning.
const PERMUTED_KEYS_MAX: usize = 3;
const DEPTH_MAX: usize = 6;

/// A join key with its direction, as a sort key over each side.
type Key = [SortKey; 2];

/// A merge join in place of a hash join whose order does not matter.
pub fn unordered(join: &Join<'_>, known: &dyn Statistics) -> Option<Placed> {
    let [left_rows, right_rows] = join.side_rows;
    let (keys, rest) = keys_of(join)?;
    let unsorted_cost = join.sides.iter().map(|side| reading_cost(side, DEPTH_MAX, known)).sum::<Option<f64>>()?;
    let read = |side: usize, order: &[SortKey]| sort::by_index(join.sides[side], order, f64::INFINITY, known);
    let (keys, left, right) = sorted_sides(keys, 0, read)?;
    let cores = known.cores() as f64;
    let is_one_stream = |side: &Placed| match &side.place {
        Place::Fragment(Part { targets: Targets::Matching(pruning), .. }) => {
            pruning.bounds.iter().all(|bound| matches!(bound, Bound::Equal(_)))
        }
        Place::Fragment(part) => matches!(part.targets, Targets::PartitionOf(_) | Targets::InOrder { .. }),
        Place::Here => false,
    };
    let are_streams = is_one_stream(&left) && is_one_stream(&right);
    let pays = match runs_in_fragments(&left, &right, &keys) {
        true => are_streams || left_rows.min(right_rows) >= SPILLING_ROWS * cores,
        false if known.cores() == 1 => are_streams || left_rows.min(right_rows) >= SPILLING_ROWS,
        false => are_streams && left_rows + right_rows <= ONE_CORE_ROWS_MAX,
    };
    let is_free = left.estimate.cost + right.estimate.cost <= ORDER_COST_MAX * unsorted_cost;
    (pays && is_free).then(|| merged(join, [left, right], keys, rest))
}

/// A merge join whose rows come in the order of `keys`, if that is cheaper than sorting when only the first `wanted` are read.
pub fn in_order(
    plan: &Logical,
    expected: &Rows,
    keys: &[SortKey],
    wanted: f64,
    known: &dyn Statistics,
) -> Option<Placed> {
    let part = (wanted / expected.rows.max(1.0)).min(1.0);
    let merged = ordered(plan, expected, keys, (part, DEPTH_MAX), known)?;
    let sorting = reading_cost(plan, DEPTH_MAX, known)? + hashing_cost(expected) + cost::sort(expected.rows, wanted);
    (part * merged.estimate.cost < sorting).then_some(merged)
}

/// Merge joins at or below the projections of a plan, of whose rows such a `part` is read.
fn ordered(
    plan: &Logical,
    expected: &Rows,
    order: &[SortKey],
    (part, depth): (f64, usize),
    known: &dyn Statistics,
) -> Option<Placed> {
    let below = (part, depth.checked_sub(1)?);
    match (plan, &expected.inputs[..]) {
        (Logical::Project { input, expressions }, [of_input]) if !expressions.iter().any(needs_coordinator) => {
            let mut order = order.to_vec();
            order.iter_mut().for_each(|key| substitute(&mut key.expression, expressions));
            if !order.iter().all(|key| matches!(key.expression, Expr::Column { .. })) {
                return None;
            }
            Some(project(ordered(input, of_input, &order, below, known)?, expressions.clone()))
        }
        (Logical::Join { left, right, kind, condition }, [of_left, of_right]) => {
            let (sides, side_rows) = ([&**left, &**right], [of_left.rows, of_right.rows]);
            let join = Join { sides, kind: *kind, condition, rows: expected.rows, side_rows };
            let (mut keys, rest) = keys_of(&join)?;
            let fixed = put_first(&mut keys, order, &join)?;
            // Few rows that meet many are looked up, and sorted afterwards.
            if part >= 1.0 && join.choose(known).is_some() {
                return None;
            }
            let read = |side: usize, order: &[SortKey]| {
                let needed = if part < 1.0 { (part * side_rows[side]).max(1.0) } else { f64::INFINITY };
                let scanned = sort::by_index(sides[side], order, needed, known);
                let mut placed =
                    scanned.or_else(|| ordered(sides[side], &expected.inputs[side], order, below, known))?;
                sort::hint(&mut placed.node, needed);
                Some(placed)
            };
            let (keys, left, right) = sorted_sides(keys, fixed, read)?;
            Some(merged(&join, [left, right], keys, rest))
        }
        _ => None,
    }
}

/// The keys of a join in ascending order and the rest of its condition, if a merge join can compute it and is worth a try.
fn keys_of(join: &Join<'_>) -> Option<(Vec<Key>, Vec<Expr>)> {
    if join.side_rows[0].min(join.side_rows[1]) < ROWS_MIN || join.condition.iter().any(needs_coordinator) {
        return None;
    }
    let (keys, rest) = equi_keys(join.condition.to_vec(), join.sides[0].width());
    let key = |(left, right): (Expr, Expr)| {
        let types = [left.data_type(), right.data_type()];
        let is_plain = types.iter().all(|it| !it.array && !it.kind.is_row() && it.collation().is_none());
        let is_text = types.iter().all(|it| matches!(it.kind, TypeKind::Text | TypeKind::Varchar));
        let are_columns = [&left, &right].into_iter().all(|key| matches!(uncast(key), Expr::Column { .. }));
        let ascending = |expression| SortKey { expression, descending: false, nulls_first: false };
        (is_plain && are_columns && (is_text || types[0].kind == types[1].kind))
            .then(|| [ascending(left), ascending(right)])
    };
    let keys = keys.into_iter().map(key).collect::<Option<Vec<Key>>>()?;
    (!keys.is_empty()).then_some((keys, rest))
}

/// A key without a cast that keeps the order.
fn uncast(key: &Expr) -> &Expr {
    match key {
        Expr::Cast { operand, to, .. }
            if matches!(to.kind, TypeKind::Int4 | TypeKind::Int8 | TypeKind::Text)
                && hash_alike(operand.data_type(), *to)
                && operand.data_type().collation().is_none() =>
        {
            operand
        }
        key => key,
    }
}

/// Moves the keys that give an order of the join's rows to the front, and counts them. `None` if they cannot give it.
fn put_first(keys: &mut [Key], order: &[SortKey], join: &Join<'_>) -> Option<usize> {
    let left_width = join.sides[0].width();
    for (place, wanted) in order.iter().enumerate() {
        let Expr::Column { position, data_type } = *uncast(&wanted.expression) else { return None };
        let side = usize::from(position >= left_width);
        let keeps_order = match join.kind {
            JoinKind::Inner => true,
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti => side == 0,
            JoinKind::Right | JoinKind::Full => false,
        };
        let is_wanted = |key: &Key| matches!(uncast(&key[side].expression), Expr::Column { position: own, .. } if own + side * left_width == position);
        let found = keys.get(place..)?.iter().position(is_wanted);
        keys.swap(place, place + found.filter(|_| keeps_order && data_type.collation().is_none())?);
        for key in &mut keys[place] {
            (key.descending, key.nulls_first) = (wanted.descending, wanted.nulls_first);
        }
    }
    // An index is read in one direction.
    for key in keys[order.len()..].iter_mut().flatten().filter(|_| order.first().is_some_and(|first| first.descending))
    {
        (key.descending, key.nulls_first) = (true, true);
    }
    Some(order.len())
}

/// The first order of the keys in which both sides can be read. So many keys are `fixed` at the front.
fn sorted_sides(
    mut keys: Vec<Key>,
    fixed: usize,
    read: impl Fn(usize, &[SortKey]) -> Option<Placed>,
) -> Option<(Vec<Key>, Placed, Placed)> {
    let free = keys.len() - fixed;
    let orders: usize = if free <= PERMUTED_KEYS_MAX { (1..=free).product() } else { 1 };
    for number in 0..orders {
        if number > 0 {
            // Swapping the first two and the last two in turn goes through all orders of up to three.
            let first = if number % 2 == 1 { fixed } else { keys.len() - 2 };
            keys.swap(first, first + 1);
        }
        if let Some(right) = read(1, &order_of(&keys, 1))
            && let Some(left) = read(0, &order_of(&keys, 0))
        {
            return Some((keys, left, right));
        }
    }
    None
}

/// The order of one side, by its columns.
fn order_of(keys: &[Key], side: usize) -> Vec<SortKey> {
    keys.iter().map(|key| SortKey { expression: uncast(&key[side].expression).clone(), ..key[side] }).collect()
}

fn pairs_of(keys: &[Key]) -> Vec<(Expr, Expr)> {
    keys.iter().map(|[left, right]| (left.expression.clone(), right.expression.clone())).collect()
}

/// Whether the sides are co-located. Partitions that are read one after the other are joined as they reach the coordinator.
fn runs_in_fragments(left: &Placed, right: &Placed, keys: &[Key]) -> bool {
    let is_serial =
        |side: &Placed| matches!(side.place, Place::Fragment(Part { targets: Targets::InOrder { .. }, .. }));
    !is_serial(left) && !is_serial(right) && are_together(left, right, &pairs_of(keys))
}

fn merged(join: &Join<'_>, [left, right]: [Placed; 2], keys: Vec<Key>, rest: Vec<Expr>) -> Placed {
    let (left, right) = match runs_in_fragments(&left, &right, &keys) {
        true => (left, right),
        false => (gathered(left, Some(order_of(&keys, 0))), gathered(right, Some(order_of(&keys, 1)))),
    };
    let (kind, own_cost) = (join.kind, (left.rows() + right.rows()) * COMPARED + join.rows * cost::PASSED);
    let mut types = left.types;
    types.extend(right.types.into_iter().filter(|_| !matches!(kind, JoinKind::Semi | JoinKind::Anti)));
    let node = Node::MergeJoin {
        left: Box::new(left.node),
        right: Box::new(right.node),
        kind,
        keys: pairs_of(&keys),
        order: order_of(&keys, 0),
        residual: conjunction(rest),
    };
    let estimate = Estimate::over(vec![left.estimate, right.estimate], join.rows, own_cost);
    Placed { node, types, place: place_of_join(left.place, right.place, kind), estimate }
}

/// What the scans below projections and joins cost in any order; `None` if the plan has another operator.
fn reading_cost(plan: &Logical, depth: usize, known: &dyn Statistics) -> Option<f64> {
    match plan {
        Logical::Scan { table, columns, filter, .. } => {
            Some(access(table, columns, filter.clone(), Wanted::default(), known).cost)
        }
        Logical::Project { input, .. } if matches!(**input, Logical::Scan { .. }) => reading_cost(input, depth, known),
        Logical::Project { .. } | Logical::Join { .. } => {
            plan.inputs().into_iter().map(|input| reading_cost(input, depth.checked_sub(1)?, known)).sum()
        }
        _ => None,
    }
}

/// What hash joins would cost for the joins of a plan that [`reading_cost`] accepts. Their inputs are sent to where they meet.
fn hashing_cost(expected: &Rows) -> f64 {
    let own = match &expected.inputs[..] {
        [left, right] => {
            let (small, large) = (left.rows.min(right.rows), left.rows.max(right.rows));
            small * cost::HASHED + large * cost::PROBED + (small + expected.rows) * cost::SENT
        }
        _ => 0.0,
    };
    own + expected.inputs.iter().map(hashing_cost).sum::<f64>()
}
