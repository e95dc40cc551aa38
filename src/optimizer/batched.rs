//! Plans a correlated subquery, or the inner side of a dependent join, for a batch of outer rows at once.
//!
//! [`dependent_join`](super::dependent_join) unnests the plan. This module weighs the result against one run for each row, and finds
//! the size of a batch from which on it is cheaper. The choice is made for each batch when the statement runs, so it does not depend
//! on the estimate of the outer rows.
//!
//! The batched plan evaluates expressions for rows that single runs would skip. If it fails, the batch is run row by row, which
//! raises only the errors that the query as written has. So the plan must have no effects ([`subquery_uses`](super::subquery_uses)).

use super::{
    Planner, correlated, cost, dependent_join::Unnesting, descend, fold, here, import::import, limits, push_down,
    subquery_uses::Use, tree::Operator, unnest_lateral, work::Work,
};
use crate::{
    base::limits::BATCH_ROWS,
    sql::{
        expr::{Expr, functions::series::SERIES},
        plan::{
            Generator, Node, SubplanKind,
            coordinated::{Batched, Nesting, Operation, SetCall, SetFunction},
            estimate::Estimate,
            logical::Logical,
            statistics::Statistics,
        },
    },
};
use std::sync::Arc;

/// Fewer outer rows are run one by one, and no second plan is made for them.
const ROWS_MIN: f64 = 8.0;
/// Operators and expression nodes of a plan that is planned a second time.
const SIZE_MAX: usize = 2000;
/// Operators on its longest path. Unnesting adds several for each.
const DEPTH_MAX: usize = 100;
/// Levels of dependent joins within such a plan. Each level doubles the work of planning.
const LEVELS_MAX: usize = 3;
/// How many times more a run costs if it waits for other nodes.
const NETWORK_FACTOR: f64 = 4.0;

/// Whether it is worth keeping a plan for [`plan`]. `kind` is `None` for a dependent join.
pub fn is_candidate(plan: &Logical, kind: Option<SubplanKind>, used: &Use) -> bool {
    if used.slots.is_empty() || used.rows < ROWS_MIN || plan.depth() > DEPTH_MAX {
        return false;
    }
    let (mut size, mut is_plain, mut has_series) = (0, true, false);
    let mut stops_early = kind == Some(SubplanKind::Exists);
    plan.walk(&mut |_: &Expr| size += 1);
    plan.each_operator(&mut |operator| {
        size += 1;
        match operator {
            Logical::Scan { table, with_key, .. } => is_plain &= !table.is_multi() && !with_key,
            Logical::Nested { nesting, .. } => is_plain &= matches!(&**nesting, Nesting::Lateral(it) if !it.is_gate),
            Logical::Limit { limit, .. } => stops_early |= limit.is_some(),
            Logical::Generate { generator, .. } => has_series |= matches!(generator, Generator::Series { .. }),
            Logical::Sequential { operation, .. } => {
                has_series |= matches!(&**operation, Operation::SetFunctions(it) if it.calls.iter().any(is_series));
            }
            _ => {}
        }
    });
    // A series or a recursion may be meant to end by a limit, and the batched plan would compute all of it.
    is_plain && !(stops_early && has_series) && size <= SIZE_MAX && levels(plan) <= LEVELS_MAX
}

fn is_series(call: &SetCall) -> bool {
    matches!(call.function, SetFunction::Registered(function)
        if function.entry().is_some_and(|entry| entry.signature.name == SERIES))
}

fn levels(plan: &Logical) -> usize {
    let is_inner = |place: usize| place == 1 && matches!(plan, Logical::Nested { .. });
    let each = plan.inputs().into_iter().enumerate();
    each.map(|(place, input)| descend(|| levels(input)) + usize::from(is_inner(place))).max().unwrap_or(0)
}

/// The batched form of a plan, if some batch makes it cheaper than runs of `single`.
pub fn plan(
    plan: Logical,
    kind: Option<SubplanKind>,
    used: &Use,
    single: (&Node, &Estimate),
    known: &dyn Statistics,
) -> Option<Arc<Batched>> {
    let rows = used.rows.min(BATCH_ROWS as f64);
    let (plan, estimate) = unnested(plan, kind, used, rows as usize, known)?;
    let run = cost::RUN * if known.parallelism().has_network { NETWORK_FACTOR } else { 1.0 };
    let (one, all) = (Work::of(single.0, single.1), Work::of(&plan, &estimate));
    let part = if kind == Some(SubplanKind::Exists) { 1.0 / single.1.rows.max(1.0) } else { 1.0 };
    let of_single = one.total * part + one.scans.max(0.25) * run;
    // The rows of a whole scan are also probed, however few outer rows there are.
    let fixed = all.total.min(2.0 * all.scanning);
    let saved = of_single - (all.total - fixed) / rows;
    let rows_min = ((fixed + all.scans * run) / saved).ceil().max(ROWS_MIN);
    (saved > 0.0 && rows_min <= BATCH_ROWS as f64).then(|| {
        Arc::new(Batched { plan: Arc::new(plan), estimate, slots: used.slots.clone(), rows_min: rows_min as usize })
    })
}

fn unnested(
    plan: Logical,
    kind: Option<SubplanKind>,
    used: &Use,
    rows: usize,
    known: &dyn Statistics,
) -> Option<(Node, Estimate)> {
    let mut planner = Planner::new(known);
    let (mut plan, mut output) = import(plan, &mut planner);
    fold::rule(&mut plan);
    unnest_lateral::rule(&mut plan, &mut planner);
    correlated::rule(&mut plan, &mut planner);
    push_down::rule(&mut plan);
    limits::rule(&mut plan);
    let mut unnesting = Unnesting { slots: &used.slots, types: &used.types, rows, planner: &mut planner };
    let numbered = unnesting.whole(plan, kind == Some(SubplanKind::Exists))?;
    let number = numbered.number;
    let plan = match kind {
        // Sorted even if it is in order, so that no row comes out before the last error can.
        None => numbered.sorted().plan,
        Some(SubplanKind::Exists) => {
            output.clear();
            numbered.plan.under(Operator::Distinct, vec![number])
        }
        Some(_) => {
            output.truncate(1);
            numbered.plan
        }
    };
    output.push(number);
    Some(here(planner.optimized(plan, &output), known))
}
