//! `[NOT] EXISTS (SELECT …)` over columns of the outer row as a semi or anti join; within a larger expression, as a left join with
//! the subquery's distinct keys. What the subquery puts out does not matter to EXISTS, and is not computed.

use super::{
    Planner,
    equality::key_of,
    estimate,
    properties::matches_once,
    tree::{Id, Operator},
    unnest::{Replacement, Subquery},
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, SubplanKind},
};
use std::collections::BTreeSet;

/// The subquery that a condition asks about, and how it would be joined if that is by EXISTS.
pub fn tested(part: &Expr) -> Option<(&Expr, JoinKind)> {
    match part {
        Expr::Correlated { .. } => Some((part, JoinKind::Semi)),
        Expr::Not(part) if matches!(**part, Expr::Correlated { .. }) => Some((part, JoinKind::Anti)),
        _ => None,
    }
}

/// The join, if there can be one.
pub fn join(subquery: Subquery<'_>, kind: JoinKind, planner: &mut Planner<'_>) -> Option<Replacement> {
    let mut right = (subquery.kind == SubplanKind::Exists).then_some(subquery.plan)?;
    loop {
        match &right.operator {
            Operator::Compute(_) | Operator::Sort(_) | Operator::Distinct => {}
            Operator::Limit { limit, offset: None }
                if (1.0..f64::INFINITY).contains(&estimate::literal_count(limit.as_ref())) => {}
            _ => break,
        }
        right = right.take_input(0);
    }
    let condition = subquery.correlation.pull_all(&mut right, planner)?;
    Some(Replacement { right, kind, condition: subquery.correlation.rebound(condition) })
}

/// The left join, if there can be one, and the value of EXISTS over its output.
pub fn marked(subquery: Subquery<'_>, planner: &mut Planner<'_>) -> Option<(Replacement, Expr)> {
    let mut join = join(subquery, JoinKind::Left, planner)?;
    let defined = join.right.defined();
    let keys: Vec<Option<Id>> = join.condition.iter().map(|part| key_of(part, &defined)).collect();
    let marker = planner.column(keys.iter().flatten().copied().next()?);
    if !matches_once(&join.right, &join.condition, planner.known) {
        let keys: BTreeSet<Id> = keys.into_iter().collect::<Option<_>>()?;
        join.right.replace(|right| right.under(Operator::Distinct, keys.into_iter().collect()));
    }
    Some((join, Expr::IsNull { operand: Box::new(marker), negated: true }))
}
