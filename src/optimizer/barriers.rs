//! Keeps the rows that policies hide from the expressions of a statement.
//!
//! A function or a cast can reveal its argument, by an effect or in an error. So a condition passes a barrier only if it is
//! *leakproof*, or in a form that tests the policies first. Rules that do not know the barrier cannot move anything across it.

use super::{
    key_value::is_constant,
    prefixes::is_starts_with,
    properties::is_widening,
    tree::{Operator, Plan},
};
use crate::{
    base::types::{DataType, TypeKind},
    sql::{
        expr::{Expr, cast::is_relabel, function::Function},
        plan::expressions::{
            BOOL, add_columns, any, conjunction, is_free_of_columns, is_volatile, needs_coordinator, size,
        },
    },
};
use std::collections::BTreeSet;

/// The conditions that may go below a barrier over `input`, and those that stay above it. `may_copy` grants nodes.
pub fn split(conditions: Vec<Expr>, input: &Plan, mut may_copy: impl FnMut(usize) -> bool) -> (Vec<Expr>, Vec<Expr>) {
    let (mut below, mut above): (Vec<Expr>, Vec<Expr>) = conditions.into_iter().partition(is_leakproof);
    // In the scan they leave it free to be read in the order of an index, or by lookups.
    if let Operator::Scan(scan) = &input.operator
        && !above.is_empty()
        && !scan.filter.iter().chain(&above).any(|part| is_volatile(part) || needs_coordinator(part))
        && may_copy(scan.filter.iter().map(size).sum())
        && let Some(guarded) = conjunction(std::mem::take(&mut above))
    {
        below.push(match conjunction(scan.filter.clone()) {
            Some(is_visible) => Expr::Case { branches: vec![(is_visible, guarded)], otherwise: None, data_type: BOOL },
            None => guarded,
        });
    }
    (below, above)
}

/// Removes the barriers over scans whose columns only leakproof conditions still test, so that joins can be ordered for lookups.
pub fn remove_unneeded(plan: &mut Plan) {
    if !has_barrier(plan) {
        return;
    }
    let (mut tested, mut exposed, mut is_any_exposed) = (BTreeSet::new(), BTreeSet::new(), false);
    // An operator comes before those that define its columns.
    for plan in plan.operators() {
        match &plan.operator {
            Operator::Filter(conditions) | Operator::Join { condition: conditions, .. } => {
                for condition in conditions {
                    add_columns(condition, &mut tested);
                    if !is_leakproof(condition) {
                        add_columns(condition, &mut exposed);
                        is_any_exposed |= is_free_of_columns(condition);
                    }
                }
            }
            Operator::Scan(_) => {}
            // A later rule may put the definition of a column into a condition.
            _ if plan.ids.iter().any(|id| tested.contains(id)) => {
                plan.add_read(&mut tested);
                plan.add_read(&mut exposed);
            }
            _ => {}
        }
    }
    plan.bottom_up(&mut |plan| {
        if let (Operator::Barrier(_), [Plan { operator: Operator::Scan(_), ids, .. }]) =
            (&plan.operator, &plan.inputs[..])
            && !is_any_exposed
            && !ids.iter().any(|id| exposed.contains(id))
        {
            *plan = plan.take_input(0);
        }
    });
}

/// Removes all barriers. No rule that moves expressions may follow.
pub fn remove_all(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Barrier(_) = plan.operator {
            *plan = plan.take_input(0);
        }
    });
}

fn has_barrier(plan: &Plan) -> bool {
    plan.operators().any(|plan| matches!(plan.operator, Operator::Barrier(_)))
}

/// Whether no value of a column can make a condition fail or have an effect.
pub fn is_leakproof(condition: &Expr) -> bool {
    // What a column is compared with may be any constant, since every row reaches it.
    let is_comparison = matches!(
        condition,
        Expr::Compare { .. }
            | Expr::InList { .. }
            | Expr::CompareRows { .. }
            | Expr::Call { function: Function::Quantified { .. }, .. }
    ) || matches!(condition, Expr::Call { function, .. } if is_starts_with(*function));
    match is_comparison && !is_free_of_columns(condition) {
        true => condition.children().into_iter().all(|operand| is_constant(operand) || is_harmless(operand)),
        false => is_harmless(condition),
    }
}

fn is_harmless(expr: &Expr) -> bool {
    !any(expr, &|part| match part {
        // The fields of rows are compared by their types, which can fail.
        Expr::Column { data_type, .. } => data_type.kind.is_row(),
        Expr::Cast { operand, to, .. } => !keeps_value(operand.data_type(), *to),
        Expr::Literal { .. }
        | Expr::Parameter { .. }
        | Expr::Subplan { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::IsBool { .. }
        | Expr::Compare { .. }
        | Expr::CompareRows { .. }
        | Expr::InList { .. }
        | Expr::InSorted { .. }
        | Expr::Call { function: Function::Quantified { .. }, .. } => false,
        _ => true,
    })
}

fn keeps_value(from: DataType, to: DataType) -> bool {
    let is_float = (from, to) == (DataType::of(TypeKind::Float4), DataType::of(TypeKind::Float8));
    is_float || is_widening(from, to) || is_relabel(from, to)
}
