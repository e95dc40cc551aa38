//! Window functions. With PARTITION BY and many rows, each core sorts and computes the partitions that hash to it.
//!
//! DISTINCT ON and further windows rely on the order of a window's rows. Its fragments therefore remember their order
//! ([`Part::order`]), and are merged by it when they are gathered.

use super::{
    Part, Place, Placed,
    exchange::{Prices, repartitioned},
    gathered, placed_in_order, sort,
};
use crate::sql::{
    expr::Expr,
    optimize::{cost, estimate::Rows},
    plan::{
        Node, SortKey,
        coordinated::Operation,
        expressions::{is_volatile, needs_coordinator},
        logical::Logical,
        statistics::Statistics,
    },
};

/// An operation over the rows of a plan in their order; `rows` come out.
pub fn placed(
    input: Logical,
    mut expected: Rows,
    operation: Box<Operation>,
    rows: f64,
    known: &dyn Statistics,
) -> Placed {
    let added = operation.added_types();
    let own_cost = rows * added.len() as f64 * cost::PROBED;
    let partition = partition_of(&operation);
    let is_column = |key: &SortKey| matches!(key.expression, Expr::Column { .. });
    let below = match input {
        Logical::Sort { input, keys } if !partition.is_empty() && keys.iter().all(is_column) => {
            match sort::by_index(&input, &keys, f64::INFINITY, known) {
                Some(in_order) => gathered(in_order, Some(keys)),
                None => {
                    let expected = expected.inputs.pop().unwrap_or(expected);
                    sorted(placed_in_order(*input, expected, known), keys, &partition, own_cost, known)
                }
            }
        }
        input => placed_in_order(input, expected, known),
    };
    let has_whole_partitions = |part: &Part| !part.order.is_empty() && part.hashed.keeps_groups_of(&partition);
    let mut below = match &below.place {
        Place::Fragment(part) if has_whole_partitions(part) => below,
        _ => gathered(below, None),
    };
    below.types.extend(added);
    below.over(rows, own_cost, |input| Node::Sequential { input, operation })
}

/// The PARTITION BY of a window that may run in fragments; else empty.
fn partition_of(operation: &Operation) -> Vec<Expr> {
    match operation {
        Operation::Window(window)
            if !window.expressions().into_iter().any(|expr| needs_coordinator(expr) || is_volatile(expr)) =>
        {
            window.partition.iter().map(|key| key.expression.clone()).collect()
        }
        _ => Vec::new(),
    }
}

/// Sorted rows: in fragments that have whole partitions if that pays for a window with so much `work`, and else gathered.
fn sorted(below: Placed, keys: Vec<SortKey>, partition: &[Expr], work: f64, known: &dyn Statistics) -> Placed {
    let rows = below.rows();
    let is_partitioned = matches!(&below.place, Place::Fragment(part) if part.hashed.keeps_groups_of(partition));
    let spreads =
        Prices::of(&[&below], rows, known).is_some_and(|prices| is_partitioned || prices.pays(rows, work, rows));
    let below = if spreads && !is_partitioned { repartitioned(below, partition.to_vec()) } else { below };
    let mut sorted =
        below.over(rows, cost::sort(rows, f64::INFINITY), |input| Node::Sort { input, keys: keys.clone() });
    match &mut sorted.place {
        Place::Fragment(part) if spreads => part.order = keys,
        _ => return gathered(sorted, Some(keys)),
    }
    sorted
}
