//! `value IN (SELECT …)` as a semi join. In a filter, it makes no difference whether the condition is false or NULL.

use super::unnest::{Replacement, Subquery};
use crate::sql::{
    expr::{Comparison, Expr, function::Function},
    plan::{
        JoinKind, SubplanKind,
        expressions::{column, is_volatile, needs_coordinator},
        logical::Logical,
    },
};

/// The value and the subquery of such a condition.
pub fn operands(part: &Expr) -> Option<(&Expr, &Expr)> {
    let Expr::Call { function: Function::Quantified { comparison: Comparison::Equal, all: false }, arguments, .. } =
        part
    else {
        return None;
    };
    match &arguments[..] {
        [value, list @ (Expr::Correlated { .. } | Expr::Subplan { .. })] if !is_volatile(value) => Some((value, list)),
        _ => None,
    }
}

/// The join, if there can be one.
pub fn join(value: &Expr, subquery: Subquery<'_>) -> Option<Replacement> {
    let plan = (subquery.subplan.kind == SubplanKind::Array).then(|| subquery.subplan.plan.clone())?;
    let (rows, mut member) = match plan {
        Logical::Project { input, mut expressions } if expressions.len() == 1 => (*input, expressions.pop()?),
        other => {
            let member = column(0, *other.types().first()?);
            (other, member)
        }
    };
    let (own, listed) = (value.data_type(), member.data_type());
    // Rows compare differently as members of a list.
    if needs_coordinator(&member) || own.array || listed.array || own.kind != listed.kind || own.kind.is_row() {
        return None;
    }
    let (right, mut condition) = subquery.apart(rows)?;
    condition.iter_mut().chain([&mut member]).for_each(|part| subquery.rebind(part));
    condition.push(Expr::Compare {
        operator: Comparison::Equal,
        left: Box::new(value.clone()),
        right: Box::new(member),
    });
    Some(Replacement { right, kind: JoinKind::Semi, condition })
}
