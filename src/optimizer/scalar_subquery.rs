//! `(SELECT value FROM t WHERE t.key = outer.key)` as a left join, if `key` is unique so that no second row can be an error.

use super::{
    Planner,
    correlation::peel,
    equality::key_of,
    properties::matches_once,
    unnest::{Replacement, Subquery},
    unnest_lateral::where_present,
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, expressions::needs_coordinator},
};

/// The join, if there can be one, and the value of the subquery over its output.
pub fn join(subquery: Subquery<'_>, planner: &mut Planner<'_>) -> Option<(Replacement, Expr)> {
    let (mut right, mut value, correlation) = (subquery.plan, subquery.value?, subquery.correlation);
    peel(&mut right, &mut value);
    let condition = correlation.rebound(correlation.pull_all(&mut right, planner)?);
    if needs_coordinator(&value) || !matches_once(&right, &condition, planner.known) {
        return None;
    }
    if !matches!(value, Expr::Column { .. }) {
        let defined = right.defined();
        let marker = condition.iter().find_map(|part| key_of(part, &defined))?;
        correlation.rebind(&mut value);
        value = where_present(planner.column(marker), value);
    }
    Some((Replacement { right, kind: JoinKind::Left, condition }, value))
}
