//! Keeps a subquery with effects from running for a part of the plan that never starts.
//!
//! An indexed condition, a LIMIT or a window frame needs the value of its subquery before its operator starts, so it cannot ask for
//! it row by row (`lazy_subquery.rs`). If the operator starts with the statement, the subquery runs before the statement. Otherwise a
//! *gate* goes above the part of the plan that may not start: a dependent join with one outer row, whose keys run the subqueries.

use super::{lazy_subquery::subplan_of, setting_source::is_setting_source};
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Comparison, Expr, functions::subquery::when_needed},
        optimize,
        plan::{
            Generator, SubplanRuns,
            coordinated::{Batching, Lateral, Nesting},
            expressions::{any, change, effects, is_free_of_columns, is_volatile, walk},
            logical::{BoundSubplan, Logical},
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// The calls that run subplans, by their numbers.
type Calls = BTreeMap<usize, Expr>;

/// Defers the subplans with effects that are not needed whenever the statement starts. WITH queries must be expanded.
pub(super) fn add_gates(root: Option<&mut Logical>, subplans: &mut [BoundSubplan]) -> Result<()> {
    let candidates = early_with_effects(subplans);
    if candidates.is_empty() {
        return Ok(());
    }
    let (mut used, mut certain) = (BTreeMap::new(), BTreeSet::new());
    if let Some(root) = root.as_deref() {
        note_uses(root, &mut used);
        certain.extend(needed_at_start(root, false));
        // `LIMIT $1` is hardly ever 0, and a deferred setting source would run after the subqueries that must see it.
        let limited = needed_at_start(below_parameter_limit(root), false);
        certain.extend(limited.into_iter().filter(|number| is_setting_source(&subplans[*number].plan)));
    }
    let mut calls = Calls::new();
    // A subplan refers only to earlier ones.
    for (number, subplan) in subplans.iter_mut().enumerate().rev() {
        if let Some(&data_type) = used.get(&number)
            && candidates.contains(&number)
            && !certain.contains(&number)
        {
            calls.insert(number, when_needed(number, data_type, true)?);
            subplan.runs = SubplanRuns::WhenNeeded;
        }
        note_uses(&subplan.plan, &mut used);
        // The plan of a slot is that of a data-modifying WITH query, which always runs, or it names the subplans of a row program.
        if matches!(subplan.runs, SubplanRuns::Once | SubplanRuns::Slot) {
            certain.extend(needed_at_start(&subplan.plan, false));
        }
    }
    if !calls.is_empty() {
        // A setting source must run before the scans beside its reader, so it needs a gate above them all.
        let mut by_readers = calls.clone();
        by_readers.retain(|number, _| !is_setting_source(&subplans[*number].plan));
        for plan in root.into_iter().chain(subplans.iter_mut().map(|subplan| &mut subplan.plan)) {
            put_calls_in_readers(plan, &by_readers);
            gate_all(plan, &calls);
        }
    }
    Ok(())
}

/// The subplans that would run before their users, and that have effects or read a subplan with effects.
fn early_with_effects(subplans: &[BoundSubplan]) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    for (number, subplan) in subplans.iter().enumerate().filter(|(_, it)| it.runs != SubplanRuns::Slot) {
        let mut has_effects = subplan.plan.any_expression(&|expr| effects(expr) > 0)
            || subplan.is_volatile && subplan.plan.calls_set_routine();
        subplan.plan.walk(&mut |part| has_effects |= subplan_of(part).is_some_and(|inner| found.contains(&inner)));
        if has_effects {
            found.insert(number);
        }
    }
    found.retain(|number| matches!(subplans[*number].runs, SubplanRuns::Once | SubplanRuns::Before(_)));
    found
}

/// The input of a statement's LIMIT, if that has a parameter.
fn below_parameter_limit(mut plan: &Logical) -> &Logical {
    let is_parameter = |part: &Expr| matches!(part, Expr::Parameter { .. });
    loop {
        match plan {
            Logical::Project { input, .. } => plan = input,
            Logical::Limit { input, limit: Some(limit), .. } if any(limit, &is_parameter) => plan = input,
            _ => return plan,
        }
    }
}

fn note_uses(plan: &Logical, used: &mut BTreeMap<usize, DataType>) {
    plan.walk(&mut |part| {
        if let Expr::Subplan { number, data_type } = part {
            used.insert(*number, *data_type);
        }
    });
}

fn add_subplans(expr: &Expr, numbers: &mut BTreeSet<usize>) {
    walk(expr, &mut |part| {
        if let Expr::Subplan { number, .. } = part {
            numbers.insert(*number);
        }
    });
}

/// Whether only the first input of an operator is sure to start with it.
fn delays_later_inputs(plan: &Logical) -> bool {
    matches!(plan, Logical::Append { .. } | Logical::Nested { .. })
}

fn is_constant(expr: &Expr) -> bool {
    is_free_of_columns(expr) && !is_volatile(expr)
}

/// The conditions, over no row, without which an operator reads nothing.
fn preconditions(plan: &Logical) -> Vec<Expr> {
    let all: Vec<Expr> = match plan {
        Logical::Filter { predicate, .. } => predicate.iter().filter(|part| is_constant(part)).cloned().collect(),
        Logical::Limit { limit: Some(limit), .. } if is_constant(limit) => {
            let zero = Expr::Literal { value: Value::Int8(0), data_type: DataType::of(TypeKind::Int8) };
            let (left, right) = (Box::new(limit.clone()), Box::new(zero));
            vec![Expr::Compare { operator: Comparison::DistinctFrom, left, right }]
        }
        _ => Vec::new(),
    };
    let is_true = |expr: &Expr| matches!(expr, Expr::Literal { value: Value::Bool(true), .. });
    all.into_iter().map(optimize::folded).filter(|part| !is_true(part)).collect()
}

/// The subplans whose values a plan needs whenever it starts. `is_admitted`: the preconditions of its first operator hold.
fn needed_at_start(plan: &Logical, is_admitted: bool) -> BTreeSet<usize> {
    let (mut needed, mut pending) = (BTreeSet::new(), vec![(plan, is_admitted)]);
    while let Some((plan, is_admitted)) = pending.pop() {
        if !is_admitted && let Some(first) = preconditions(plan).first() {
            add_subplans(first, &mut needed);
            continue;
        }
        plan.expressions().into_iter().for_each(|expr| add_subplans(expr, &mut needed));
        let started = if delays_later_inputs(plan) { 1 } else { usize::MAX };
        pending.extend(plan.inputs().into_iter().take(started).map(|input| (input, false)));
    }
    needed
}

fn put_calls(expr: &mut Expr, calls: &Calls) {
    change(expr, &mut |part| {
        if let Expr::Subplan { number, .. } = part
            && let Some(call) = calls.get(&*number)
        {
            *part = call.clone();
        }
    });
}

/// A materialized WITH query is read on the coordinator, so its readers can ask for it themselves.
fn put_calls_in_readers(plan: &mut Logical, calls: &Calls) {
    let mut pending = vec![plan];
    while let Some(plan) = pending.pop() {
        if let Logical::Generate { generator: Generator::Rows(rows), .. } = plan {
            put_calls(rows, calls);
        }
        pending.extend(plan.inputs_mut());
    }
}

/// Puts gates above a plan and its parts, wherever they need a deferred subplan.
fn gate_all(plan: &mut Logical, calls: &Calls) {
    let mut pending = vec![(plan, true)];
    while let Some((mut plan, may_not_start)) = pending.pop() {
        if may_not_start {
            let needed = needed_at_start(plan, false);
            plan = gated(plan, &needed, Vec::new(), calls);
        }
        let conditions = preconditions(plan);
        if let Some(first) = conditions.first() {
            let mut known = BTreeSet::new();
            add_subplans(first, &mut known);
            let needed = &needed_at_start(plan, true) - &known;
            plan = gated(plan, &needed, conditions, calls);
        }
        let delays = delays_later_inputs(plan);
        pending.extend(plan.inputs_mut().into_iter().enumerate().map(|(place, input)| (input, delays && place > 0)));
    }
}

/// Puts a gate above a plan if it needs deferred subplans. Returns the original plan, wherever it is then.
fn gated<'p>(
    plan: &'p mut Logical,
    needed: &BTreeSet<usize>,
    mut conditions: Vec<Expr>,
    calls: &Calls,
) -> &'p mut Logical {
    let deferred = needed.iter().filter_map(|number| Some((*number, calls.get(number)?.clone())));
    let (slots, keys): (Vec<usize>, Vec<Expr>) = deferred.unzip();
    if slots.is_empty() {
        return plan;
    }
    // The gate takes over the preconditions. Behind it they could fail, if one of its subplans changes a setting.
    if let Logical::Filter { predicate, .. } = plan
        && !conditions.is_empty()
    {
        predicate.retain(|part| !is_constant(part));
    }
    conditions.iter_mut().for_each(|part| put_calls(part, calls));
    let lateral = Lateral { slots, keys, is_left: false, batching: Batching::Never };
    let inner = std::mem::replace(plan, Logical::one_row());
    *plan = Logical::one_row().filtered(conditions).nested(inner, Nesting::Lateral(lateral));
    plan.inputs_mut().swap_remove(1)
}
