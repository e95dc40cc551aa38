//! Plans that stop reading when a LIMIT has its rows, although operators of the coordinator lie between it and the scan.
//!
//! The wanted order and number of rows are passed down through projections, filters, row locks, windows, aggregates, unions, lookups
//! and dependent joins, to an index that has at least the first keys of that order. An [`Incremental`] operator completes the order. The scan has
//! no limit of its own, because the planner cannot know how many rows the operators above will need: it gets only an estimate.

use super::{Placed, lookup, merge_append, nested, project, run_condition::RunCondition, sort, ties::tied_rows};
use crate::{
    base::{
        limits::BATCH_ROWS,
        types::{DataType, Order, TypeKind},
    },
    sql::{
        expr::{
            Aggregate, Expr,
            collation_key::collation_key,
            function::{Volatility, volatility},
            functions::{
                locks::{locks_or_notifies, skips_locked},
                subquery::needed_by,
            },
        },
        optimize::{cost, descend, estimate::Rows},
        plan::{
            Node, SortKey,
            coordinated::{Batching, Incremental, Nesting, Operation, SetCall, SetFunction},
            expressions::{
                any, column, columns, columns_of, conjunction, effects, is_volatile, move_columns, needs_coordinator,
                of_aggregate, size, substitute, walk,
            },
            logical::{Logical, with_plan_stack},
            statistics::Statistics,
            window::{Computed, FrameBound, FrameUnits, Window, WindowCall, WindowFunction},
        },
    },
};
use std::cell::Cell;

/// Operators that one search may look at. Each sort tries several prefixes of its keys, so nested ones multiply.
const STEPS_MAX: usize = 64;
/// The most keys that are asked of an index, unless it has the whole order.
const PREFIX_KEYS_MAX: usize = 4;
/// Nodes of a sort key that is rewritten for the input of an operator.
const KEY_NODES_MAX: usize = 64;
/// Dependent joins within the inner plan of one. That plan is made twice, and so for each level.
const INNER_JOINS_MAX: usize = 2;
/// Outer rows of a dependent join for which batches are planned, although a limit should take fewer: most may have no inner rows.
const BATCH_GUESS: f64 = 16.0;
/// Rows that SKIP LOCKED is expected to pass over.
const SKIPPED_GUESS: f64 = 8.0;

/// A plan with the rows that are expected of its operators.
pub type Source<'p> = (&'p Logical, &'p Rows);

/// The rows of a plan on the coordinator, made as they are read. `None` for a scan alone, which takes the limit into its fragments.
pub fn first_rows(plan: &Logical, expected: &Rows, wanted: f64, known: &dyn Statistics) -> Option<Placed> {
    if is_scan(plan) { None } else { Search::new(known).streamed((plan, expected), &[], wanted) }
}

/// The same in an order, for a limit with its estimate.
pub fn first_in_order(
    plan: &Logical,
    expected: &Rows,
    keys: &[SortKey],
    (limit, wanted): (&Expr, f64),
    known: &dyn Statistics,
) -> Option<Placed> {
    Search::new(known).sorted((plan, expected), keys, wanted, Some(limit))
}

/// The rows of a side of a join in exactly this order, if that takes no sort.
pub fn unsorted(source: Source<'_>, keys: &[SortKey], wanted: f64, known: &dyn Statistics) -> Option<Placed> {
    if is_scan(source.0) {
        return sort::streamed_by_index(source.0, keys, wanted, known);
    }
    Search { may_sort: false, ..Search::new(known) }.streamed(source, keys, wanted)
}

/// Such a plan, unless the ordinary one costs less. At about the same cost it is safer: there may be more rows than expected.
pub fn unless_dearer(streamed: Option<Placed>, ordinary: &Placed) -> Option<Placed> {
    streamed.filter(|streamed| streamed.estimate.cost <= ordinary.estimate.cost + cost::FRAGMENT)
}

struct Search<'a> {
    known: &'a dyn Statistics,
    steps_left: Cell<usize>,
    /// Each join starts a search of its own. Without sorts that one follows a single path.
    may_sort: bool,
}

impl<'a> Search<'a> {
    fn new(known: &'a dyn Statistics) -> Search<'a> {
        Search { known, steps_left: Cell::new(STEPS_MAX), may_sort: true }
    }

    /// The rows in an order, of which the plan gives at least the first key.
    fn sorted(&self, source: Source<'_>, keys: &[SortKey], wanted: f64, limit: Option<&Expr>) -> Option<Placed> {
        if let Some(whole) = self.streamed(source, keys, wanted) {
            return Some(whole);
        }
        let (below, presorted) = self.presorted(source, keys.split_last()?.1, wanted)?;
        let own_cost = cost::RUN + cost::sort(below.rows(), wanted);
        let incremental =
            Box::new(Incremental { presorted, aggregation: None, keys: keys.to_vec(), limit: limit.cloned() });
        Some(below.over(source.1.rows.min(wanted), own_cost, |input| Node::Incremental { input, incremental }))
    }

    /// The rows in the order of the longest prefix of `keys` that can be had, and that prefix.
    fn presorted(&self, source: Source<'_>, keys: &[SortKey], wanted: f64) -> Option<(Placed, Vec<SortKey>)> {
        let longest = if self.may_sort { keys.len().min(PREFIX_KEYS_MAX) } else { 0 };
        (1..=longest).rev().find_map(|count| {
            let prefix = &keys[..count];
            Some((self.streamed(source, prefix, self.with_ties(source, prefix, wanted))?, prefix.to_vec()))
        })
    }

    /// The rows that are read until so many have come and the keys change. Values differ in their frequency, hence the margin.
    fn with_ties(&self, (plan, expected): Source<'_>, keys: &[SortKey], wanted: f64) -> f64 {
        wanted + 2.0 * tied_rows(plan, expected, keys, self.known)
    }

    /// The rows in exactly this order, on the coordinator, with the cost of the first `wanted`.
    fn streamed(&self, source: Source<'_>, keys: &[SortKey], wanted: f64) -> Option<Placed> {
        self.steps_left.set(self.steps_left.get().checked_sub(1)?);
        let (plan, expected) = source;
        // With a sort above it, a function with effects is called for all rows.
        let is_filter = matches!(plan, Logical::Filter { .. });
        let has_effects = |expr: &Expr| effects(expr) > if is_filter { effects_of_queues(expr) } else { 0 };
        if !keys.is_empty() && plan.expressions().into_iter().any(has_effects) {
            return None;
        }
        match plan {
            _ if is_scan(plan) && keys.is_empty() => {
                let scan = super::placed(plan.copy(), Rows { rows: expected.rows, inputs: Vec::new() }, self.known);
                Some(sort::streamed(scan, keys, wanted.ceil()))
            }
            _ if is_scan(plan) => sort::streamed_by_index(plan, keys, wanted.ceil(), self.known),
            Logical::Join { .. } => lookup::in_order(plan, expected, keys, wanted, self.known),
            Logical::Nested { .. } => descend(|| self.dependent(source, keys, wanted)),
            Logical::Append { .. } => {
                let of_input = |input: Source<'_>| descend(|| self.input_of_union(input, keys, wanted));
                merge_append::streamed(source, keys, wanted, of_input, self.known)
            }
            _ => descend(|| self.over_input(source, keys, wanted)),
        }
    }

    /// The same for an input of a union. A scan takes none of this search's steps, because a union may have many.
    fn input_of_union(&self, source: Source<'_>, keys: &[SortKey], wanted: f64) -> Option<Placed> {
        let own = Search { may_sort: self.may_sort, ..Search::new(self.known) };
        if is_scan(source.0) { &own } else { self }.sorted(source, keys, wanted.min(source.1.rows).max(1.0), None)
    }

    /// The same for a dependent join. It keeps the order of its outer rows, and for a single outer row that of the inner ones.
    fn dependent(&self, (plan, expected): Source<'_>, keys: &[SortKey], wanted: f64) -> Option<Placed> {
        let (Logical::Nested { outer, inner, nesting }, [of_outer, of_inner]) = (plan, &expected.inputs[..]) else {
            return None;
        };
        let is_lateral = matches!(&**nesting, Nesting::Lateral(it) if !matches!(it.batching, Batching::FirstRows));
        let joins = inner.operators().filter(|(operator, _)| matches!(operator, Logical::Nested { .. })).count();
        let has_effects = inner.any_expression(&|expr| effects(expr) > 0) || inner.calls_set_routine();
        if !is_lateral || joins > INNER_JOINS_MAX || (has_effects && !keys.is_empty()) {
            return None;
        }
        let copy = |plan: &Logical, expected: &Rows| with_plan_stack(|| (plan.clone(), expected.clone()));
        let (width, rows) = (outer.width(), expected.rows.min(wanted));
        if is_one_row(outer)
            && !keys.is_empty()
            && keys.iter().flat_map(|key| columns_of(&key.expression)).all(|at| at >= width)
        {
            let mut keys = keys.to_vec();
            keys.iter_mut().for_each(|key| move_columns(&mut key.expression, &|position| position - width));
            let (inner, (outer, of_outer)) = (self.streamed((inner, of_inner), &keys, wanted)?, copy(outer, of_outer));
            return Some(nested::once(super::placed(outer, of_outer, self.known), inner, nesting.clone(), rows));
        }
        if !are_within(keys, width) {
            return None;
        }
        let needed = (wanted * of_outer.rows / expected.rows.max(1.0)).ceil().max(1.0);
        let first = self.streamed((outer, of_outer), keys, needed)?;
        let batch_min = of_outer.rows.min(BATCH_GUESS);
        Some(nested::placed((first, batch_min), copy(inner, of_inner), nesting.clone(), rows, self.known))
    }

    /// The same for an operator with one input.
    fn over_input(&self, (plan, expected): Source<'_>, keys: &[SortKey], wanted: f64) -> Option<Placed> {
        let [below] = &expected.inputs[..] else { return None };
        let (rows, needed) = (expected.rows.min(wanted), wanted * (below.rows / expected.rows.max(1.0)).max(1.0));
        match plan {
            Logical::Project { input, expressions } => {
                let keys: Vec<SortKey> = keys.iter().map(|key| key_behind(key, expressions)).collect::<Option<_>>()?;
                Some(project(self.streamed((input, below), &keys, wanted)?, expressions.clone()))
            }
            // The ordinary plan of a run condition stops early too, and also if the limit is never reached.
            Logical::Filter { input, predicate } if RunCondition::of(input, predicate).is_none() => {
                let skipped = if predicate.iter().any(skips_locked) { SKIPPED_GUESS } else { 0.0 };
                let below = self.streamed((input, below), keys, needed + skipped)?;
                let checks = below.rows() * predicate.len() as f64 * cost::CHECK;
                let predicate = conjunction(predicate.clone())?;
                Some(below.over(rows, checks, |input| Node::Filter { input, predicate }))
            }
            Logical::Sort { input, keys: own } => {
                self.sorted((input, below), longer_order(own, keys, input)?, wanted, None)
            }
            Logical::Sequential { input, operation } => {
                let source = are_within(keys, input.width()).then_some((&**input, below))?;
                let (needed, calls) = match &**operation {
                    Operation::Window(window) => {
                        let with_ties = |awaited: Vec<SortKey>| self.with_ties(source, &awaited, wanted);
                        (awaited_keys(window).map_or(wanted, with_ties), window.calls.len())
                    }
                    Operation::SetFunctions(it) if !it.calls.iter().any(is_volatile_call) => (wanted, it.calls.len()),
                    _ => return None,
                };
                let (mut below, operation) = (self.streamed(source, keys, needed)?, operation.clone());
                let own_cost = below.rows() * calls as f64 * cost::PROBED;
                below.types.extend(operation.added_types());
                Some(below.over(rows, own_cost, |input| Node::Sequential { input, operation }))
            }
            Logical::Aggregate { input, groups, aggregates } => {
                let needed = needed.min(self.rows_in_union((input, below), groups, wanted));
                self.grouped((input, below), (groups, aggregates), keys, (rows, needed))
            }
            Logical::Distinct { input } => {
                let groups = columns(input.types());
                let needed = needed.min(self.rows_in_union((input, below), &groups, wanted));
                if !keys.is_empty() {
                    return self.grouped((input, below), (&groups, &[]), keys, (rows, needed));
                }
                // The ordinary operator puts its rows out as they come too, and drops duplicates in the fragments.
                let source = (needed < below.rows.min(BATCH_ROWS as f64)).then_some((&**input, below))?;
                let below = self.streamed(source, keys, needed)?;
                let own_cost = below.rows() * cost::PROBED;
                Some(below.over(rows, own_cost, |input| Node::Distinct { input }))
            }
            _ => None,
        }
    }

    /// The rows that so many groups of a union have, whose columns have no estimates of their own. Infinite for another plan.
    fn rows_in_union(&self, (plan, expected): Source<'_>, groups: &[Expr], count: f64) -> f64 {
        if !merge_append::has_union(plan) {
            return f64::INFINITY;
        }
        count * tied_rows(plan, expected, &Vec::from_iter(groups.iter().cloned().map(ascending)), self.known)
    }

    /// An aggregate in the order of some of its groups, of which `rows` are wanted. Those take `needed` rows of its input.
    fn grouped(
        &self,
        source: Source<'_>,
        (groups, aggregates): (&[Expr], &[Aggregate]),
        keys: &[SortKey],
        (rows, needed): (f64, f64),
    ) -> Option<Placed> {
        if groups.iter().chain(aggregates.iter().flat_map(of_aggregate)).any(is_volatile) {
            return None;
        }
        let by = |keys: Vec<SortKey>| {
            let behind = |key: &SortKey| key_behind(key, groups).filter(|_| is_one_for_equal_values(&key.expression));
            let of_input: Vec<SortKey> = keys.iter().map(behind).collect::<Option<_>>()?;
            Some((self.presorted(source, &of_input, needed)?, keys))
        };
        let by_group = |(position, group): (usize, &Expr)| {
            let group = column(position, group.data_type());
            // Any order keeps a group together. An index has that of the collation, and a primary key that of the bytes.
            let collated = match Order::of(group.data_type()) {
                Order::Collated { rules, .. } => collation_key(group.clone(), rules).ok(),
                _ => None,
            };
            collated.into_iter().chain([group]).find_map(|key| by(vec![ascending(key)]))
        };
        let ((below, presorted), keys) = match keys {
            [] => groups.iter().enumerate().take(PREFIX_KEYS_MAX).find_map(by_group)?,
            _ => by(keys.to_vec())?,
        };
        let own_cost = cost::RUN + below.rows() * (cost::PROBED + aggregates.len() as f64 * cost::PASSED);
        let types = groups.iter().map(Expr::data_type).chain(aggregates.iter().map(|call| call.data_type)).collect();
        let aggregation = Some((groups.to_vec(), aggregates.to_vec()));
        let incremental = Box::new(Incremental { presorted, aggregation, keys, limit: None });
        Some(Placed { types, ..below.over(rows, own_cost, |input| Node::Incremental { input, incremental }) })
    }
}

/// The effects of a condition by which a queue takes a job, and that must see only the first rows: one advisory lock, and subqueries
/// that run once in any order of the rows.
fn effects_of_queues(condition: &Expr) -> usize {
    let mut count = usize::from(locks_or_notifies(condition));
    walk(condition, &mut |part| count += needed_by(part).map_or(0, |_| effects(part)));
    count
}

fn ascending(expression: Expr) -> SortKey {
    SortKey { expression, descending: false, nulls_first: false }
}

fn is_volatile_call(call: &SetCall) -> bool {
    matches!(call.function, SetFunction::Registered(function) if volatility(function) == Volatility::Volatile)
}

/// Whether keys read only the first so many columns.
fn are_within(keys: &[SortKey], width: usize) -> bool {
    keys.iter().all(|key| columns_of(&key.expression).last().is_none_or(|&last| last < width))
}

fn is_one_row(mut plan: &Logical) -> bool {
    while let Logical::Project { input, .. } = plan {
        plan = input;
    }
    matches!(plan, Logical::Values { rows, .. } if rows.len() == 1)
}

/// Whether a plan is a scan, perhaps with a projection that runs in its fragments.
fn is_scan(plan: &Logical) -> bool {
    match plan {
        Logical::Project { input, expressions } => {
            matches!(**input, Logical::Scan { .. }) && !expressions.iter().any(needs_coordinator)
        }
        _ => matches!(plan, Logical::Scan { .. }),
    }
}

/// A key over the input of an operator whose first columns are these expressions. `None` unless it can be computed there once more.
pub fn key_behind(key: &SortKey, expressions: &[Expr]) -> Option<SortKey> {
    let is_given = |position: usize| expressions.get(position).is_some_and(is_repeatable_key);
    (is_repeatable_key(&key.expression) && columns_of(&key.expression).into_iter().all(is_given)).then(|| {
        let mut key = key.clone();
        substitute(&mut key.expression, expressions);
        key
    })
}

/// Whether a sort key may be computed several times, and in a fragment.
pub fn is_repeatable_key(key: &Expr) -> bool {
    size(key) <= KEY_NODES_MAX && !is_volatile(key) && !needs_coordinator(key)
}

/// Whether a key is the same for all rows of a group. `x::text` is not, for the numbers 1.0 and 1.00.
fn is_one_for_equal_values(key: &Expr) -> bool {
    use TypeKind::{Bool, Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    let has_one_form = |it: DataType| {
        matches!(it.kind, Bool | Date | Int2 | Int4 | Int8 | Text | Timestamp | Timestamptz | Uuid | Varchar)
    };
    matches!(key, Expr::Column { .. })
        || !any(key, &|part| matches!(part, Expr::Column { data_type, .. } if !has_one_form(*data_type)))
}

/// The order that satisfies two over a plan, if one begins with the other. One may compute a key that the other has as a column.
fn longer_order<'k>(one: &'k [SortKey], other: &'k [SortKey], plan: &Logical) -> Option<&'k [SortKey]> {
    let computed = |key: &SortKey| match plan {
        Logical::Project { expressions, .. } => key_behind(key, expressions).map(|key| key.expression),
        _ => None,
    };
    let is_same = |(a, b): (&SortKey, &SortKey)| {
        (a.descending, a.nulls_first) == (b.descending, b.nulls_first)
            && (a.expression.is_same(&b.expression) || computed(a).zip(computed(b)).is_some_and(|(a, b)| a.is_same(&b)))
    };
    one.iter().zip(other).all(is_same).then_some(if one.len() >= other.len() { one } else { other })
}

/// The keys that must change before a row has its results. `None` if a few further rows are enough.
fn awaited_keys(window: &Window) -> Option<Vec<SortKey>> {
    use WindowFunction::{CumeDist, DenseRank, Lag, Lead, Ntile, PercentRank, Rank, RowNumber};
    let all = [&window.partition[..], &window.order].concat();
    let count = |call: &WindowCall| match (&call.computed, &call.frame.end) {
        (Computed::Function(RowNumber | Rank | DenseRank | Lag | Lead, _), _) => None,
        (Computed::Function(CumeDist | Ntile | PercentRank, _), _) | (_, FrameBound::Unbounded) => {
            Some(window.partition.len())
        }
        _ => (call.frame.units != FrameUnits::Rows).then_some(all.len()),
    };
    window.calls.iter().filter_map(count).min().map(|count| all[..count].to_vec())
}
