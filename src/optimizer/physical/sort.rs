//! ORDER BY and LIMIT: by sorting, or by reading an index that has the order already.

use super::{Part, Place, Placed, gathered, lookup, merge_join, project, scan, streaming};
use crate::{
    base::{
        limits::BATCH_ROWS,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Expr, function::Function},
        optimize::{
            access::{Wanted, access},
            cost, descend,
            estimate::{self, Rows},
            order::{Order, order_keys},
        },
        plan::{
            Node, SortKey, Targets,
            expressions::{add_columns, columns_of, is_volatile, needs_coordinator, substitute},
            logical::Logical,
            statistics::Statistics,
        },
    },
};
use std::collections::BTreeSet;

/// Rows of a LIMIT whose count is not known yet.
pub const LIMIT_GUESS: f64 = 100.0;

/// All rows of a plan in order.
pub fn sorted(input: Logical, expected: Rows, keys: Vec<SortKey>, known: &dyn Statistics) -> Placed {
    if let Some(in_order) = by_index(&input, &keys, f64::INFINITY, known) {
        return gathered(in_order, Some(keys));
    }
    if let Some(merged) = merge_join::in_order(&input, &expected, &keys, f64::INFINITY, known) {
        return gathered(merged, Some(keys));
    }
    let below = super::placed_in_order(input, expected, known);
    let (rows, own_cost) = (below.rows(), cost::sort(below.rows(), f64::INFINITY));
    let sorted = below.over(rows, own_cost, |input| Node::Sort { input, keys: keys.clone() });
    gathered(sorted, Some(keys))
}

/// LIMIT and OFFSET over a plan; `rows` of it come out.
pub fn limited(
    input: Logical,
    mut expected: Rows,
    limit: Option<Expr>,
    offset: Option<Expr>,
    rows: f64,
    known: &dyn Statistics,
) -> Placed {
    let is_all = matches!(limit, Some(Expr::Literal { value: Value::Null, .. }));
    let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref()).filter(|_| !is_all) else {
        let below = gathered(super::placed(input, expected, known), None);
        return below.over(rows, 0.0, |input| Node::Limit { input, limit, offset });
    };
    let count = match estimate::literal_count(Some(&most)) {
        count if count.is_finite() => count.max(1.0),
        _ => LIMIT_GUESS,
    };
    let above = match input {
        Logical::Sort { input, keys } => {
            let expected = expected.inputs.pop().unwrap_or(expected);
            let (top, was_here) = first(*input, expected, keys, &most, count, known);
            if was_here && offset.is_none() {
                return top;
            }
            top
        }
        input if let Some(joined) = lookup::in_order(&input, &expected, &[], count, known) => joined,
        input => {
            // The estimate is lower than the guess for a parameter that limits locked rows.
            let wanted = if matches!(most, Expr::Literal { .. }) || offset.is_some() { count } else { count.min(rows) };
            let streamed = streaming::first_rows(&input, &expected, wanted, known);
            let below = super::placed(input, expected, known);
            match streaming::unless_dearer(streamed, &below) {
                Some(streamed) => streamed,
                None if matches!(below.place, Place::Here) => below,
                None => gathered(at_most(below, &most, count), None),
            }
        }
    };
    above.over(rows, 0.0, |input| Node::Limit { input, limit, offset })
}

/// The first rows of an order; and whether they were put together on the coordinator, so that they are just these.
fn first(
    input: Logical,
    expected: Rows,
    keys: Vec<SortKey>,
    most: &Expr,
    count: f64,
    known: &dyn Statistics,
) -> (Placed, bool) {
    if let Some(in_order) = by_index(&input, &keys, count, known) {
        return (gathered(at_most(in_order, most, count), Some(keys)), false);
    }
    if let Some(joined) = lookup::in_order(&input, &expected, &keys, count, known) {
        return (joined, false);
    }
    if let Some(merged) = merge_join::in_order(&input, &expected, &keys, count, known) {
        return (gathered(at_most(merged, most, count), Some(keys)), false);
    }
    let streamed = streaming::first_in_order(&input, &expected, &keys, (most, count), known);
    let below = super::placed_in_order(input, expected, known);
    let was_here = matches!(below.place, Place::Here);
    let (rows, own_cost) = (below.rows().min(count), cost::sort(below.rows(), count));
    let limit = most.clone();
    let top = below.over(rows, own_cost, |input| Node::TopN { input, keys: keys.clone(), limit });
    let top = gathered(top, Some(keys));
    streaming::unless_dearer(streamed, &top).map_or((top, was_here), |streamed| (streamed, false))
}

/// At most so many rows of each fragment.
fn at_most(below: Placed, most: &Expr, count: f64) -> Placed {
    let rows = below.rows().min(count);
    // What is not asked for is not computed.
    let part = (count / below.rows().max(1.0)).min(1.0);
    let limit = Some(most.clone());
    let mut limited = below.over(rows, 0.0, |input| Node::Limit { input, limit, offset: None });
    limited.estimate.cost *= part;
    hint(&mut limited.node, count);
    limited
}

/// Tells a scan that few rows are wanted of it.
pub fn hint(node: &mut Node, count: f64) {
    match node {
        Node::Scan(scan) => scan.first_rows = (count.max(1.0) as usize).min(BATCH_ROWS),
        Node::Limit { input, .. } | Node::Project { input, .. } | Node::Filter { input, .. } => {
            descend(|| hint(input, count))
        }
        _ => {}
    }
}

/// The first rows of an order, if an index has it and that is cheaper than sorting.
pub fn first_by_index(input: Logical, keys: &[SortKey], count: u32, known: &dyn Statistics) -> Option<Placed> {
    let in_order = by_index(&input, keys, f64::from(count), known)?;
    let most = Expr::Literal { value: Value::Int8(i64::from(count)), data_type: DataType::of(TypeKind::Int8) };
    let first = at_most(in_order, &most, f64::from(count));
    if !matches!(first.place, Place::Fragment(Part { targets: Targets::InOrder { .. }, .. })) {
        return Some(first);
    }
    // A limit above the exchange keeps the later partitions from being read.
    Some(gathered(first, None).over(f64::from(count), 0.0, |input| Node::Limit {
        input,
        limit: Some(most),
        offset: None,
    }))
}

/// All rows in order, read as they are needed, if an index has that order and about so many will be.
pub fn streamed_by_index(input: &Logical, keys: &[SortKey], count: f64, known: &dyn Statistics) -> Option<Placed> {
    by_index(input, keys, count, known).map(|in_order| streamed(in_order, keys, count))
}

/// Gathers a scan that has this order, of which about so many rows will be read.
pub fn streamed(mut scan: Placed, keys: &[SortKey], count: f64) -> Placed {
    scan.estimate.cost *= (count / scan.rows().max(1.0)).min(1.0);
    scan.estimate.rows = scan.rows().min(count);
    hint(&mut scan.node, count);
    gathered(scan, Some(keys.to_vec()).filter(|keys| !keys.is_empty()))
}

/// A scan (with a projection) whose way has the order already; none if sorting is cheaper.
pub fn by_index(input: &Logical, keys: &[SortKey], limit: f64, known: &dyn Statistics) -> Option<Placed> {
    let (scan, expressions) = match input {
        Logical::Project { expressions, .. } if expressions.iter().any(needs_coordinator) => {
            return None;
        }
        Logical::Project { input, expressions } => (&**input, Some(expressions)),
        scan => (scan, None),
    };
    let Logical::Scan { table, columns, filter, with_key } = scan else { return None };
    let mut below = keys.to_vec();
    if let Some(expressions) = expressions {
        below.iter_mut().for_each(|key| substitute(&mut key.expression, expressions));
    }
    let order = order_keys(&below, columns)?;
    let mut read: BTreeSet<usize> = BTreeSet::new();
    match expressions {
        Some(expressions) => expressions.iter().for_each(|expr| add_columns(expr, &mut read)),
        None => read.extend(0..columns.len() + usize::from(*with_key)),
    }
    let reads_key = |expr: &Expr| columns_of(expr).contains(&columns.len());
    let with_key = read.contains(&columns.len()) || (*with_key && filter.iter().any(reads_key));
    let wanted = Wanted { read: (!with_key).then_some(&read), order: Some(Order { keys: &order, limit }) };
    let mut access = access(table, columns, filter.clone(), wanted, known);
    access.in_order?;
    let Some(expressions) = expressions else {
        return Some(scan::through(table.clone(), columns.clone(), with_key, access));
    };
    let left = std::mem::take(&mut access.filter);
    let (columns, filter, expressions) = scan::narrowed(columns, left, expressions.clone());
    access.filter = filter;
    Some(project(scan::through(table.clone(), columns, with_key, access), expressions))
}

/// LIMIT and OFFSET together: how many rows a fragment has to put out at most. A volatile count is evaluated once, above the
/// exchange.
pub fn sum_of_limits(limit: Option<&Expr>, offset: Option<&Expr>) -> Option<Expr> {
    if limit.into_iter().chain(offset).any(|count| is_volatile(count) || needs_coordinator(count)) {
        return None;
    }
    let limit = limit?;
    let Some(offset) = offset else { return Some(limit.clone()) };
    let int8 = DataType::of(TypeKind::Int8);
    if let (Expr::Literal { value: Value::Int8(limit), .. }, Expr::Literal { value: Value::Int8(offset), .. }) =
        (limit, offset)
    {
        // A negative one is an error, which the LIMIT above the exchange gives.
        let value = Value::Int8(limit.saturating_add(*offset).max(0));
        return Some(Expr::Literal { value, data_type: int8 });
    }
    let arguments = vec![limit.clone(), offset.clone()];
    Some(Expr::Call { function: Function::Add, arguments, data_type: int8 })
}
