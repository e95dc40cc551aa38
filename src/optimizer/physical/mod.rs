//! Logical plans → physical ones: which operators run in fragments where the rows are, and which on the coordinator.
//!
//! A fragment grows from a scan upwards as long as an operator can work on a part of the rows: filters, projections,
//! partial aggregates, sorts, limits, and joins whose other side is on the same core or is brought to every core. A
//! fragment that reads one partition only has all the rows, so whole operators stay in it. Where many rows must meet by a
//! key, an exchange sends them to fragments on all cores instead of to the coordinator (`exchange.rs`).
//!
//! Every step notes what it expects, so that steps above can choose and EXPLAIN can show it.

mod aggregate;
mod exchange;
mod first_rows;
mod join;
mod lookup;
mod merge_append;
mod merge_join;
mod nested;
mod partitioning;
mod past;
mod per_row;
mod row_ids;
mod run_condition;
mod runtime_filter;
mod scan;
mod search;
mod sort;
mod streaming;
mod ties;
mod window;

pub use scan::{fragment_of_rows, narrowed};
pub use sort::sum_of_limits;
pub use streaming::is_repeatable_key;

use super::{cost, descend, estimate::Rows};
use crate::{
    base::{fiber, ids::KeyspaceId, types::DataType},
    sql::{
        expr::Expr,
        plan::{
            Gather, JoinKind, Node, SortKey, Targets,
            estimate::Estimate,
            expressions::{conjunction, data_type, needs_coordinator, substitute},
            logical::Logical,
            statistics::Statistics,
        },
    },
};
use partitioning::Partitioning;
use run_condition::RunCondition;
use std::sync::Arc;

/// Up to so many rows and this cost, which includes the rows that a filter drops, a fragment [reads few](Gather::reads_few).
const FEW_ROWS_MAX: f64 = 64.0;
const FEW_ROWS_COST_MAX: f64 = 200.0;

/// A physical plan and where it runs.
struct Placed {
    node: Node,
    types: Vec<DataType>,
    place: Place,
    estimate: Estimate,
}

enum Place {
    /// In fragments, whose rows have to be gathered.
    Fragment(Part),
    /// On the coordinator.
    Here,
}

/// Which rows a fragment has.
struct Part {
    targets: Targets,
    /// `None` on workers.
    keyspace: Option<KeyspaceId>,
    hashed: Partitioning,
    /// The order that the rows must keep when they are gathered. Only [`placed_in_order`] gives fragments that have one.
    order: Vec<SortKey>,
}

impl Placed {
    /// An operator over a plan, in the same place and of the same columns.
    fn over(self, rows: f64, own_cost: f64, make: impl FnOnce(Box<Node>) -> Node) -> Placed {
        let estimate = Estimate::over(vec![self.estimate], rows, own_cost);
        Placed { node: make(Box::new(self.node)), estimate, ..self }
    }

    fn rows(&self) -> f64 {
        self.estimate.rows
    }
}

/// The physical plan with its rows on the coordinator, and its estimates. `expected` has the rows of the logical operators.
pub fn planned(plan: Logical, expected: Rows, known: &dyn Statistics) -> (Node, Estimate) {
    let placed = gathered(placed(plan, expected, known), None);
    (placed.node, placed.estimate)
}

fn gathered(placed: Placed, merge: Option<Vec<SortKey>>) -> Placed {
    match placed.place {
        Place::Here => placed,
        Place::Fragment(part) => {
            let Placed { node, types, estimate, .. } = placed;
            let rows = estimate.rows;
            let reads_few = rows <= FEW_ROWS_MAX && estimate.cost <= FEW_ROWS_COST_MAX;
            let merge = merge.or(Some(part.order).filter(|order| !order.is_empty()));
            let merge = merge.filter(|_| !matches!(part.targets, Targets::InOrder { .. }));
            let merging = if merge.is_some() { rows * cost::MERGE } else { 0.0 };
            let estimate = Estimate::over(vec![estimate], rows, cost::FRAGMENT + rows * cost::SENT + merging);
            let gather =
                Gather { input: Arc::new(node), targets: part.targets, merge, types: types.clone(), reads_few };
            Placed { node: Node::Gather(gather), types, place: Place::Here, estimate }
        }
    }
}

fn leaf(node: Node, types: Vec<DataType>, rows: f64) -> Placed {
    Placed { node, types, place: Place::Here, estimate: Estimate::leaf(rows, rows * cost::PASSED) }
}

/// Places a plan of whose operators so many rows are expected.
fn placed(plan: Logical, expected: Rows, known: &dyn Statistics) -> Placed {
    let placed = placed_in_order(plan, expected, known);
    if order_of(&placed).is_empty() { placed } else { gathered(placed, None) }
}

fn order_of(placed: &Placed) -> &[SortKey] {
    if let Place::Fragment(part) = &placed.place { &part.order } else { &[] }
}

/// The same for an operator that keeps the order of its rows, or needs none: fragments that have an order are not gathered yet.
fn placed_in_order(plan: Logical, expected: Rows, known: &dyn Statistics) -> Placed {
    let placed = descend(|| placed_operator(plan, expected, known));
    fiber::charge(10 * placed.types.len());
    placed
}

fn placed_operator(plan: Logical, expected: Rows, known: &dyn Statistics) -> Placed {
    let Rows { rows, inputs } = expected;
    let mut below = inputs.into_iter();
    let mut next = || below.next().unwrap_or(Rows { rows: 1.0, inputs: Vec::new() });
    match plan {
        Logical::Scan { table, columns, filter, with_key } => scan::placed(table, columns, filter, with_key, known),
        Logical::Virtual { past: Some(table), columns, .. } => past::placed(table, columns, Vec::new(), known),
        Logical::Virtual { relation, columns, types, .. } => {
            let output = columns.iter().filter_map(|&column| types.get(column).copied()).collect::<Vec<_>>();
            leaf(Node::Virtual { relation, columns, types: output.clone() }, output, rows)
        }
        Logical::Values { rows: values, types } => {
            leaf(Node::Values { rows: values, types: types.clone() }, types, rows)
        }
        Logical::Generate { generator, types } => leaf(Node::Generate { generator, types: types.clone() }, types, rows),
        Logical::Filter { input, predicate } => {
            if let Logical::Virtual { past: Some(table), columns, .. } = *input {
                return past::placed(table, columns, predicate, known);
            }
            let below = match RunCondition::of(&input, &predicate) {
                Some(condition) => condition.placed(*input, next(), known),
                None => row_ids::placed(&input, &predicate).unwrap_or_else(|| placed_in_order(*input, next(), known)),
            };
            let below = if predicate.iter().any(needs_coordinator) { gathered(below, None) } else { below };
            let checks = below.rows() * predicate.len() as f64 * cost::CHECK;
            match conjunction(predicate) {
                None => below,
                Some(predicate) => below.over(rows, checks, |input| Node::Filter { input, predicate }),
            }
        }
        Logical::Project { input, expressions } if expressions.iter().any(needs_coordinator) => {
            project(gathered(placed(*input, next(), known), None), expressions)
        }
        Logical::Project { input, expressions } => match *input {
            Logical::Scan { table, columns, filter, with_key: false } => {
                scan::projected(table, columns, filter, expressions, known)
            }
            input => project(placed_in_order(input, next(), known), expressions),
        },
        Logical::Aggregate { input, groups, aggregates } => {
            aggregate::placed(*input, next(), groups, aggregates, rows, known)
        }
        Logical::Barrier { input, .. } => placed(*input, next(), known),
        Logical::Sort { input, keys } => sort::sorted(*input, next(), keys, known),
        Logical::Limit { input, limit, offset } => sort::limited(*input, next(), limit, offset, rows, known),
        Logical::Distinct { input } => aggregate::distinct(placed(*input, next(), known), rows, known),
        Logical::Join { left, right, kind, condition } => {
            joined([(*left, next()), (*right, next())], kind, condition, rows, known)
        }
        Logical::Sequential { input, operation } => window::placed(*input, next(), operation, rows, known),
        Logical::Nested { outer, inner, nesting } => {
            nested::placed((placed(*outer, next(), known), 0.0), (*inner, next()), nesting, rows, known)
        }
        Logical::Append { inputs } => {
            appended(inputs.into_iter().map(|input| placed(input, next(), known)).collect(), rows)
        }
    }
}

/// All rows of several plans, on the coordinator.
fn appended(inputs: Vec<Placed>, rows: f64) -> Placed {
    let types = inputs.first().map(|input| input.types.clone()).unwrap_or_default();
    let inputs = inputs.into_iter().map(|input| gathered(input, None));
    let (inputs, estimates) = inputs.map(|input| (input.node, input.estimate)).unzip();
    let estimate = Estimate::over(estimates, rows, rows * cost::PASSED);
    Placed { node: Node::Append { inputs }, types, place: Place::Here, estimate }
}

/// A join of two sides with what is expected of them, by lookups where that pays.
fn joined(
    sides: [(Logical, Rows); 2],
    kind: JoinKind,
    condition: Vec<Expr>,
    rows: f64,
    known: &dyn Statistics,
) -> Placed {
    let [(left, of_left), (right, of_right)] = sides;
    let side_rows = [of_left.rows, of_right.rows];
    let join = lookup::Join { sides: [&left, &right], kind, condition: &condition, rows, side_rows };
    match join.choose(known) {
        Some(choice) if choice.outer == 0 => choice.placed(placed(left, of_left, known), rows),
        Some(choice) => choice.placed(placed(right, of_right, known), rows),
        None if let Some(choice) = per_row::choose(&join, known) => match choice.outer {
            0 => choice.placed(placed(left, of_left, known), rows),
            _ => choice.placed(placed(right, of_right, known), rows),
        },
        None if let Some(merged) = merge_join::unordered(&join, known) => merged,
        None => {
            let slot = runtime_filter::slot_for([&left, &right], side_rows, rows);
            join::placed(
                (placed(left, of_left, known), placed(right, of_right, known)),
                kind,
                condition,
                (rows, slot),
                known,
            )
        }
    }
}

/// A projection; none where it would change nothing, and one where there would be two.
fn project(below: Placed, mut expressions: Vec<Expr>) -> Placed {
    let types: Vec<DataType> = expressions.iter().map(data_type).collect();
    let order = moved_order(order_of(&below), &expressions);
    let below = if order.is_some() { below } else { gathered(below, None) };
    let rows = below.rows();
    let place = match below.place {
        Place::Here => Place::Here,
        Place::Fragment(part) => Place::Fragment(Part {
            hashed: part.hashed.projected(&expressions),
            order: order.unwrap_or_default(),
            ..part
        }),
    };
    let (node, mut inputs) = match below.node {
        Node::Project { input, expressions: inner } if inner.iter().all(|expr| matches!(expr, Expr::Column { .. })) => {
            expressions.iter_mut().for_each(|expr| substitute(expr, &inner));
            (*input, below.estimate.inputs)
        }
        node => {
            let same = expressions.len() == below.types.len()
                && expressions
                    .iter()
                    .enumerate()
                    .all(|(place, expr)| matches!(expr, Expr::Column { position, .. } if *position == place));
            if same {
                return Placed { node, place, ..below };
            }
            (node, vec![below.estimate])
        }
    };
    inputs.truncate(1);
    let estimate = Estimate::over(inputs, rows, rows * cost::PASSED);
    Placed { node: Node::Project { input: Box::new(node), expressions }, types, place, estimate }
}

/// An order by columns after a projection; `None` if that drops one of them.
fn moved_order(order: &[SortKey], expressions: &[Expr]) -> Option<Vec<SortKey>> {
    let moved = |key: &SortKey| {
        let Expr::Column { position: wanted, data_type } = key.expression else { return None };
        let is_wanted = |expr: &Expr| matches!(expr, Expr::Column { position, .. } if *position == wanted);
        let expression = Expr::Column { position: expressions.iter().position(is_wanted)?, data_type };
        Some(SortKey { expression, ..*key })
    };
    order.iter().map(moved).collect()
}

/// Whether each fragment has only a part of the rows.
fn is_partial(place: &Place) -> bool {
    matches!(place, Place::Fragment(part) if !matches!(part.targets, Targets::PartitionOf(_)))
}
