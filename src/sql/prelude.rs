//! Plans what the write pipeline runs besides the main statement: data-modifying WITH queries, and the subqueries that must wait
//! for them or for a BEFORE STATEMENT trigger.

use super::{
    bind::write::BoundWrite,
    plan::{
        Node, Subplan, SubplanRuns,
        expressions::{RoutineCalls, subplan_of, walk},
        logical::Logical,
        write::{Change, Needs, PolicyChecks, PreludeStep, RowProgram},
    },
};
use crate::{base::fiber, catalog::trigger::TriggerTiming};
use std::collections::BTreeSet;

/// The subplans that a plan names.
pub(super) fn reads_of(plan: &Logical) -> Vec<usize> {
    let mut reads = Vec::new();
    plan.walk(&mut |part| reads.extend(subplan_of(part)));
    reads
}

fn has_trigger(change: &Change, timing: TriggerTiming, for_each_row: bool) -> bool {
    change.rules.triggers.iter().any(|(trigger, _)| trigger.timing == timing && trigger.for_each_row == for_each_row)
}

/// Whether a statement has a prelude.
pub(super) fn is_needed(write: &BoundWrite) -> bool {
    !write.with.is_empty() || write.change.as_ref().is_some_and(|it| has_trigger(it, TriggerTiming::Before, false))
}

/// Whether triggers or routines can tell in which order the rows of different changes are written.
fn is_order_observed(changes: &[&Change]) -> bool {
    let runs_code = |change: &Change| {
        let of_rules = RoutineCalls::of(change.rules.programs().flat_map(|program| &program.expressions));
        of_rules.max(change.input_calls).max(change.row_calls) == RoutineCalls::Volatile
            || has_trigger(change, TriggerTiming::Before, true)
            || has_trigger(change, TriggerTiming::InsteadOf, true)
    };
    changes.len() > 1 && changes.iter().any(|change| runs_code(change))
        || changes.iter().filter(|change| has_trigger(change, TriggerTiming::After, true)).count() > 1
}

/// Takes the WITH queries of a statement, and its subplans that would run before it. `reads` has [`reads_of`] each subplan.
/// Also gives the needs of the main statement.
pub(super) fn plan(
    write: &mut BoundWrite,
    subplans: &mut [Subplan],
    reads: &[Vec<usize>],
    calls_volatile_routine: bool,
) -> (Vec<PreludeStep>, Needs) {
    let mut with = std::mem::take(&mut write.with);
    let changes: Vec<&Change> = with.iter().map(|(_, change)| change).chain(&write.change).collect();
    let is_observed = calls_volatile_routine || is_order_observed(&changes);
    let tables: Vec<_> = changes.iter().map(|change| change.rules.table.id).collect();
    let mut steps = Vec::new();
    for (number, subplan) in subplans.iter_mut().enumerate() {
        let change = with.iter().position(|(slot, _)| *slot == number).map(|place| with.swap_remove(place).1);
        if change.is_none() && subplan.runs != SubplanRuns::Once {
            continue;
        }
        // Only VALUES has an order of its own, which decides what a reader that writes the same table meets there.
        let shares_table = |change: &Change| tables.iter().filter(|id| **id == change.rules.table.id).count() > 1;
        let is_stepwise =
            is_observed || matches!(subplan.plan, Node::Values { .. }) && change.as_ref().is_some_and(shares_table);
        let runs = if change.is_some() { SubplanRuns::WhenRead } else { SubplanRuns::Never };
        steps.push(PreludeStep { number, subplan: subplan.clone(), change, needs: Needs::default(), is_stepwise });
        subplan.runs = runs;
    }
    for place in 0..steps.len() {
        if let Some(change) = &steps[place].change {
            let found = needs(reads[steps[place].number].clone(), Some(change), &steps, reads);
            steps[place].needs = found;
        }
    }
    let main = needs(reads_of(&write.input), write.change.as_ref(), &steps, reads);
    (steps, main)
}

fn needs(of_input: Vec<usize>, change: Option<&Change>, steps: &[PreludeStep], reads: &[Vec<usize>]) -> Needs {
    let subqueries = |numbers: Vec<usize>| {
        let mut places = reached(numbers, steps, reads);
        places.retain(|place| steps[*place].change.is_none());
        places
    };
    let update = change.and_then(|change| change.conflict.as_ref()?.update.as_deref());
    let of_conflict = update.into_iter().flat_map(|update| update.condition.iter().chain([&update.values]));
    let policies = change.and_then(|change| change.policies.as_deref());
    let checks = change.and_then(|change| change.view_checks.as_ref()).map(|(_, program)| program);
    let of_rows = checks.into_iter().chain(change.and_then(|change| change.returning.as_ref()));
    Needs {
        input: subqueries([of_input, named_by(policies.into_iter().flat_map(PolicyChecks::programs))].concat()),
        conflict: reached(named_by(of_conflict), steps, reads),
        rows: subqueries(named_by(of_rows)),
    }
}

fn named_by<'p>(programs: impl Iterator<Item = &'p RowProgram>) -> Vec<usize> {
    let mut numbers = Vec::new();
    for expr in programs.flat_map(|program| &program.expressions) {
        walk(expr, &mut |part| numbers.extend(subplan_of(part)));
    }
    numbers
}

/// The places of the steps among some subplans and those that they read, in the order in which they run.
/// A change runs what it reads itself.
fn reached(mut pending: Vec<usize>, steps: &[PreludeStep], reads: &[Vec<usize>]) -> Vec<usize> {
    let (mut seen, mut places) = (BTreeSet::new(), BTreeSet::new());
    while let Some(number) = pending.pop() {
        fiber::charge(20);
        let place = steps.binary_search_by_key(&number, |step| step.number).ok();
        places.extend(place);
        if seen.insert(number) && place.is_none_or(|place| steps[place].change.is_none()) {
            pending.extend(reads.get(number).into_iter().flatten());
        }
    }
    places.into_iter().collect()
}
