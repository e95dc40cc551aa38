//! `[NOT] EXISTS (SELECT …)` over columns of the row around it as a semi or anti join. What the subquery puts out does not matter
//! to EXISTS, and is not computed.

use super::{
    estimate, fold,
    unnest::{Replacement, Subquery},
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, SubplanKind, logical::Logical},
};

/// The subquery that a condition asks about, and how it would be joined if that is by EXISTS.
pub fn tested(part: &Expr) -> Option<(&Expr, JoinKind)> {
    match part {
        Expr::Correlated { .. } => Some((part, JoinKind::Semi)),
        Expr::Not(part) if matches!(**part, Expr::Correlated { .. }) => Some((part, JoinKind::Anti)),
        _ => None,
    }
}

/// The join, if there can be one.
pub fn join(subquery: Subquery<'_>, kind: JoinKind) -> Option<Replacement> {
    let plan = (subquery.subplan.kind == SubplanKind::Exists).then(|| fold::rule(subquery.subplan.plan.clone()))?;
    let (right, mut condition) = subquery.apart(rows_of(plan)?)?;
    condition.iter_mut().for_each(|part| subquery.rebind(part));
    Some(Replacement { right, kind, condition })
}

/// What has a row if and only if the query has one, without what it makes of its rows; nothing if it may leave out all of them.
fn rows_of(mut plan: Logical) -> Option<Logical> {
    loop {
        plan = match plan {
            Logical::Project { input, .. } | Logical::Sort { input, .. } | Logical::Distinct { input } => *input,
            Logical::Limit { input, limit: Some(limit), offset: None } => {
                (1.0..f64::INFINITY).contains(&estimate::literal_count(Some(&limit))).then_some(*input)?
            }
            plan => return Some(plan),
        };
    }
}
