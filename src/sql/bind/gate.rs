//! Keeps a subquery with effects from running for a part of the plan that never starts, and one that depends on settings from
//! running before they are changed (`setting_order.rs`).
//!
//! An indexed condition, a LIMIT or a window frame needs the value of its subquery before its operator starts, so it cannot ask for
//! it row by row (`lazy_subquery.rs`). If the operator starts with the statement, the subquery runs before the statement. Otherwise a
//! *gate* goes above the part of the plan that may not start: a dependent join with one outer row, whose keys run the subqueries.

use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Comparison, Expr,
            functions::subquery::{for_gate, when_needed},
        },
        optimize,
        plan::{
            Generator, SubplanRuns,
            coordinated::{Batching, Lateral, Nesting},
            expressions::{any, change, effects, is_free_of_columns, is_volatile, subplan_of, walk},
            logical::{BoundSubplan, Logical},
        },
    },
};
use std::collections::{BTreeMap, BTreeSet};

/// The calls that run subplans, by their numbers.
type Calls = BTreeMap<usize, Expr>;

/// What the subplans of a statement have to do with settings.
#[derive(Default)]
pub(super) struct SettingUses {
    /// Those that read or change settings.
    pub dependent: BTreeSet<usize>,
    /// The WITH queries with a known change. Their plans need not show it: it may be in RETURNING or in a trigger.
    pub with_queries: BTreeSet<usize>,
}

/// Defers the subplans that have effects or depend on settings, unless they are needed whenever the statement starts.
/// WITH queries must be expanded.
pub(super) fn add_gates(
    root: Option<&mut Logical>,
    subplans: &mut [BoundSubplan],
    SettingUses { dependent: of_settings, with_queries }: SettingUses,
) -> Result<()> {
    let with_effects = with_effects(subplans, with_queries);
    if with_effects.is_empty() && of_settings.is_empty() {
        return Ok(());
    }
    let (mut used, mut certain, mut early) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
    if let Some(root) = root.as_deref() {
        note_uses(root, &mut used);
        certain.extend(needed_at_start(root, false));
        if !of_settings.is_empty() {
            early.extend(before_effects(root, &with_effects));
        }
    }
    let mut calls = Calls::new();
    // A subplan refers only to earlier ones.
    for (number, subplan) in subplans.iter_mut().enumerate().rev() {
        let has_effects = with_effects.contains(&number);
        let is_deferred = match subplan.runs {
            SubplanRuns::Once | SubplanRuns::Before(_) => {
                (has_effects || of_settings.contains(&number) && !early.contains(&number)) && !certain.contains(&number)
            }
            // Another copy of its expression asks for it.
            runs => runs == SubplanRuns::WhenNeeded,
        };
        if is_deferred && let Some(&data_type) = used.get(&number) {
            calls.insert(number, when_needed(number, data_type, has_effects)?);
            subplan.runs = SubplanRuns::WhenNeeded;
        }
        note_uses(&subplan.plan, &mut used);
        // The plan of a slot is that of a data-modifying WITH query, which always runs, or it names the subplans of a row program.
        if matches!(subplan.runs, SubplanRuns::Once | SubplanRuns::Slot) {
            certain.extend(needed_at_start(&subplan.plan, false));
        }
        if matches!(subplan.runs, SubplanRuns::Once | SubplanRuns::PerRow) && early.contains(&number) {
            early.extend(before_effects(&subplan.plan, &with_effects));
        }
    }
    if !calls.is_empty() {
        for plan in root.into_iter().chain(subplans.iter_mut().map(|subplan| &mut subplan.plan)) {
            put_calls_in_readers(plan, &calls);
            gate_all(plan, &calls);
        }
    }
    Ok(())
}

/// Adds the subplans that have effects or read a subplan with effects.
fn with_effects(subplans: &[BoundSubplan], mut found: BTreeSet<usize>) -> BTreeSet<usize> {
    for (number, subplan) in subplans.iter().enumerate().filter(|(_, it)| it.runs != SubplanRuns::Slot) {
        let mut has_effects = subplan.plan.any_expression(&|expr| effects(expr) > 0)
            || subplan.is_volatile && subplan.plan.calls_set_routine();
        subplan.plan.walk(&mut |part| has_effects |= subplan_of(part).is_some_and(|inner| found.contains(&inner)));
        if has_effects {
            found.insert(number);
        }
    }
    found
}

/// The subplans in the parts of a plan that have no effects and follow none. They see the settings that the plan starts with, so
/// they need no gate, which would keep those parts from being joined by their indexes.
fn before_effects(plan: &Logical, with_effects: &BTreeSet<usize>) -> BTreeSet<usize> {
    let has_effects = |expr: &Expr| {
        effects(expr) > 0 || any(expr, &|part| subplan_of(part).is_some_and(|it| with_effects.contains(&it)))
    };
    let (mut found, mut pending) = (BTreeSet::new(), vec![plan]);
    while let Some(plan) = pending.pop() {
        if !plan.any_expression(&has_effects) && !plan.calls_set_routine() {
            plan.walk(&mut |part| found.extend(subplan_of(part)));
        } else if !preconditions(plan).iter().any(has_effects) {
            pending.extend(started_inputs(plan));
        }
    }
    found
}

fn started_inputs(plan: &Logical) -> impl Iterator<Item = &Logical> {
    plan.inputs().into_iter().take(if delays_later_inputs(plan) { 1 } else { usize::MAX })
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

pub(super) fn is_constant(expr: &Expr) -> bool {
    is_free_of_columns(expr) && !is_volatile(expr)
}

/// The conditions, over no row, without which an operator reads nothing.
pub(super) fn preconditions(plan: &Logical) -> Vec<Expr> {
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

/// Moves them out of a filter, for a gate above it. Behind the gate they could fail, if that changes a setting.
pub(super) fn take_preconditions(plan: &mut Logical) -> Vec<Expr> {
    let conditions = preconditions(plan);
    if let Logical::Filter { predicate, .. } = plan {
        predicate.retain(|part| !is_constant(part));
    }
    conditions
}

/// A dependent join that starts `inner` after `outer` has given its only row.
pub(super) fn gate(outer: Logical, slots: Vec<usize>, keys: Vec<Expr>, inner: Logical) -> Logical {
    let lateral = Lateral { slots, keys, is_left: false, is_gate: true, batching: Batching::Never };
    outer.nested(inner, Nesting::Lateral(lateral))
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
        pending.extend(started_inputs(plan).map(|input| (input, false)));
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

/// A materialized WITH query is read on the coordinator, so its readers can ask for it themselves. So does a branch of CASE or
/// COALESCE, whose subquery must not change settings where it is not needed.
fn put_calls_in_readers(plan: &mut Logical, calls: &Calls) {
    let mut pending = vec![plan];
    while let Some(plan) = pending.pop() {
        if let Logical::Generate { generator: Generator::Rows(rows), .. } = plan {
            put_calls(rows, calls);
        } else if let Logical::Filter { predicate: list, .. } | Logical::Project { expressions: list, .. } = plan {
            let mut parts = Vec::from_iter(list);
            while let Some(part) = parts.pop() {
                match part {
                    Expr::Case { .. } | Expr::Coalesce { .. } => put_calls(part, calls),
                    _ => parts.extend(part.children_mut()),
                }
            }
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
            plan = gated(plan, &needed, false, calls);
        }
        if let Some(first) = preconditions(plan).first() {
            let mut known = BTreeSet::new();
            add_subplans(first, &mut known);
            let needed = &needed_at_start(plan, true) - &known;
            plan = gated(plan, &needed, true, calls);
        }
        let delays = delays_later_inputs(plan);
        pending.extend(plan.inputs_mut().into_iter().enumerate().map(|(place, input)| (input, delays && place > 0)));
    }
}

/// Puts a gate above a plan if it needs deferred subplans. Returns the original plan, wherever it is then.
fn gated<'p>(
    plan: &'p mut Logical,
    needed: &BTreeSet<usize>,
    tests_preconditions: bool,
    calls: &Calls,
) -> &'p mut Logical {
    let deferred = needed.iter().filter_map(|number| Some((*number, for_gate(calls.get(number)?.clone()))));
    let (slots, keys): (Vec<usize>, Vec<Expr>) = deferred.unzip();
    if slots.is_empty() {
        return plan;
    }
    let mut conditions = if tests_preconditions { take_preconditions(plan) } else { Vec::new() };
    conditions.iter_mut().for_each(|part| put_calls(part, calls));
    let inner = std::mem::replace(plan, Logical::one_row());
    *plan = gate(Logical::one_row().filtered(conditions), slots, keys, inner);
    plan.inputs_mut().swap_remove(1)
}
