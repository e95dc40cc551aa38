//! Finds the subqueries and dependent joins that may get a [`batched`](super::batched) plan.
//!
//! A subquery within another can read the outer one's slots without naming them. In a batched plan those values are columns, so
//! this rule first adds them to the keys of the inner subquery.

use super::{
    Planner, correlated, estimate::Estimator, holds_subquery, import::import, limits, push_down, tree::Operator,
};
use crate::{
    base::types::DataType,
    sql::{
        expr::{
            Expr,
            function::{Function, Volatility, volatility},
        },
        plan::{
            SubplanRuns,
            coordinated::{Batching, Nesting, Operation, SetFunction},
            expressions::{change, walk},
            logical::{BoundSubplan, Logical},
            statistics::Statistics,
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// How a correlated subquery is run.
pub struct Use {
    pub slots: Vec<usize>,
    /// Those of the slots.
    pub types: Vec<DataType>,
    /// The outer rows that are expected.
    pub rows: f64,
}

/// What is known of a subplan, with those within it.
#[derive(Default)]
struct Facts {
    /// The slots of enclosing queries that it reads, other than its own.
    further: BTreeMap<usize, DataType>,
    has_no_effects: bool,
}

/// Completes the keys of all subqueries, and marks the dependent joins without effects. Gives the subqueries without effects, by number.
pub fn rule(
    statement: Option<&mut Logical>,
    subplans: &mut [BoundSubplan],
    known: &dyn Statistics,
) -> BTreeMap<usize, Use> {
    let mut uses = BTreeMap::new();
    if subplans.iter().all(|subplan| subplan.runs != SubplanRuns::Slot) {
        return uses;
    }
    // By slot, the subquery that fills it; `None` for a dependent join.
    let mut owners: BTreeMap<usize, Option<usize>> = BTreeMap::new();
    for plan in statement.as_deref().into_iter().chain(subplans.iter().map(|subplan| &subplan.plan)) {
        owners.extend(lateral_slots(plan).into_iter().map(|slot| (slot, None)));
        plan.walk(&mut |part| {
            if let Expr::Correlated { number, slots, .. } = part {
                owners.extend(slots.iter().map(|&slot| (slot, Some(*number))));
            }
        });
    }
    // Those within others come before them.
    let mut facts: Vec<Facts> = Vec::with_capacity(subplans.len());
    for (own, subplan) in subplans.iter_mut().enumerate() {
        complete(&mut subplan.plan, &facts);
        let (within, mut further) = (lateral_slots(&subplan.plan), BTreeMap::new());
        subplan.plan.walk(&mut |part| {
            if let Expr::Subplan { number, data_type } = part
                && owners.get(number).is_some_and(|owner| *owner != Some(own))
                && !within.contains(number)
            {
                further.insert(*number, *data_type);
            }
        });
        facts.push(Facts { further, has_no_effects: !subplan.is_volatile && has_no_effects(&subplan.plan, &facts) });
    }
    if let Some(plan) = statement {
        complete(plan, &facts);
        add_uses(plan, 1.0, &mut uses, known);
    }
    for (number, subplan) in subplans.iter().enumerate().rev() {
        let runs = uses.get(&number).map_or(1.0, |used| used.rows);
        add_uses(&subplan.plan, runs, &mut uses, known);
    }
    uses.retain(|&number, _| facts[number].has_no_effects);
    uses
}

fn lateral_slots(plan: &Logical) -> BTreeSet<usize> {
    let mut slots = BTreeSet::new();
    plan.each_operator(&mut |operator| {
        if let Logical::Nested { nesting, .. } = operator
            && let Nesting::Lateral(lateral) = &**nesting
        {
            slots.extend(&lateral.slots);
        }
    });
    slots
}

fn complete(plan: &mut Logical, facts: &[Facts]) {
    let mut add_keys = |part: &mut Expr| {
        let Expr::Correlated { number, slots, keys, .. } = part else { return };
        for (&number, &data_type) in facts.get(*number).into_iter().flat_map(|facts| &facts.further) {
            slots.push(number);
            keys.push(Expr::Subplan { number, data_type });
        }
    };
    let mut pending = vec![plan];
    while let Some(plan) = pending.pop() {
        plan.expressions_mut().into_iter().for_each(|expr| change(expr, &mut add_keys));
        if let Logical::Nested { inner, nesting, .. } = plan
            && let Nesting::Lateral(lateral) = &mut **nesting
            && has_no_effects(inner, facts)
        {
            lateral.batching = Batching::Allowed;
        }
        pending.extend(plan.inputs_mut());
    }
}

/// Whether a plan may be computed for more rows than the query needs, and once more after it has failed.
fn has_no_effects(plan: &Logical, facts: &[Facts]) -> bool {
    let is_pure = |function: Function| volatility(function) != Volatility::Volatile && !function.runs_on_coordinator();
    let mut is_free = true;
    plan.walk(&mut |part| match part {
        Expr::Call { function, .. } => is_free &= is_pure(*function),
        Expr::Correlated { number, .. } => is_free &= facts.get(*number).is_some_and(|facts| facts.has_no_effects),
        _ => {}
    });
    plan.each_operator(&mut |operator| {
        let Logical::Sequential { operation, .. } = operator else { return };
        is_free &= match &**operation {
            Operation::Window(_) => true,
            Operation::TableSample(_) | Operation::RunCondition(_) => false,
            Operation::SetFunctions(functions) => functions.calls.iter().all(|call| match call.function {
                SetFunction::Single => true,
                SetFunction::Registered(function) => is_pure(function),
            }),
        };
    });
    is_free
}

/// Notes the subqueries of a plan that runs so many times.
fn add_uses(plan: &Logical, runs: f64, uses: &mut BTreeMap<usize, Use>, known: &dyn Statistics) {
    if !plan.any_expression(&holds_subquery) {
        return;
    }
    let mut planner = Planner::new(known);
    let (mut plan, _) = import(plan.copy(), &mut planner);
    correlated::rule(&mut plan, &mut planner);
    push_down::rule(&mut plan);
    limits::rule(&mut plan);
    Estimator::new(known).annotate(&mut plan);
    let mut pending = vec![(&plan, runs)];
    while let Some((plan, runs)) = pending.pop() {
        let rows = runs * plan.inputs.first().map_or(1.0, |input| input.rows);
        let mut note = |part: &Expr| {
            let Expr::Correlated { number, slots, keys, .. } = part else { return };
            let first = || Use { slots: slots.clone(), types: keys.iter().map(Expr::data_type).collect(), rows };
            let used = uses.entry(*number).or_insert_with(first);
            used.rows = used.rows.max(rows);
        };
        plan.operator.expressions().into_iter().for_each(|expr| walk(expr, &mut note));
        for (place, input) in plan.inputs.iter().enumerate() {
            let is_inner = place == 1 && matches!(plan.operator, Operator::Lateral(_));
            pending.push((input, if is_inner { rows } else { runs }));
        }
    }
}
