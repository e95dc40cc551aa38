//! `value IN (SELECT …)` as a semi join: in a filter, it makes no difference whether the condition is false or NULL. A correlated
//! `NOT IN` is an anti join in which a NULL on either side matches.

use super::{
    Planner,
    correlation::peel,
    equality::equal,
    unnest::{Replacement, Subquery},
};
use crate::sql::{
    expr::{Comparison, Expr, function::Function},
    plan::{
        JoinKind, SubplanKind,
        expressions::{is_volatile, needs_coordinator},
    },
};

/// The value and the subquery of such a condition, and how they would be joined.
pub fn operands(part: &Expr) -> Option<(&Expr, &Expr, JoinKind)> {
    let (call, is_negated) = if let Expr::Not(call) = part { (&**call, true) } else { (part, false) };
    let Expr::Call { function: Function::Quantified { comparison, all }, arguments, .. } = call else { return None };
    let kind = match (*comparison, *all, is_negated) {
        (Comparison::Equal, false, false) | (Comparison::NotEqual, true, true) => JoinKind::Semi,
        (Comparison::Equal, false, true) | (Comparison::NotEqual, true, false) => JoinKind::Anti,
        _ => return None,
    };
    match &arguments[..] {
        [value, list @ (Expr::Correlated { .. } | Expr::Subplan { .. })] if !is_volatile(value) => {
            Some((value, list, kind))
        }
        _ => None,
    }
}

/// The join, if there can be one.
pub fn join(value: &Expr, subquery: Subquery<'_>, kind: JoinKind, planner: &mut Planner<'_>) -> Option<Replacement> {
    let Subquery { kind: SubplanKind::Array, plan: mut right, value: Some(mut member), correlation } = subquery else {
        return None;
    };
    // Without a correlation the member is better computed below the join, where it can be a key like any column.
    if !correlation.slots.is_empty() {
        peel(&mut right, &mut member);
    }
    let (own, listed) = (value.data_type(), member.data_type());
    // Rows compare differently as members of a list.
    if needs_coordinator(&member) || own.array || listed.array || own.kind != listed.kind || own.kind.is_row() {
        return None;
    }
    let mut condition = correlation.rebound(correlation.pull_all(&mut right, planner)?);
    correlation.rebind(&mut member);
    let is_member = equal(value.clone(), member);
    condition.push(match kind {
        JoinKind::Anti => Expr::IsBool { operand: Box::new(is_member), is: false, negated: true },
        _ => is_member,
    });
    Some(Replacement { right, kind, condition })
}
