//! `(a AND b) OR (a AND c)` becomes `a AND (b OR c)`, so that `a` can join two tables or use an index.

use super::tree::{Operator, Plan};
use crate::sql::{
    expr::Expr,
    plan::expressions::{conjunction, conjuncts, is_volatile},
};

/// Conditions of the first branch that are looked for in the others.
const CANDIDATES_MAX: usize = 32;

/// Factors the conditions of all filters and joins.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| {
        if let Operator::Filter(list) | Operator::Join { condition: list, .. } = &mut plan.operator
            && list.iter().any(|part| matches!(part, Expr::Or(_)))
        {
            *list = std::mem::take(list).into_iter().flat_map(factored).collect();
        }
    });
}

/// Conditions that together say the same as one.
fn factored(condition: Expr) -> Vec<Expr> {
    let Expr::Or(branches) = condition else { return vec![condition] };
    let is_in = |factor: &Expr, branch: &Expr| parts(branch).iter().any(|part| part.is_same(factor));
    let is_common =
        |factor: &&Expr| branches.iter().skip(1).all(|branch| is_in(factor, branch)) && !is_volatile(factor);
    let candidates = branches.first().map(parts).unwrap_or_default().iter().take(CANDIDATES_MAX);
    let mut common: Vec<Expr> = candidates.filter(is_common).cloned().collect();
    if common.is_empty() {
        return vec![Expr::Or(branches)];
    }
    let rest = |branch: Expr| {
        let mut parts = conjuncts(branch);
        parts.retain(|part| !common.iter().any(|factor| factor.is_same(part)));
        conjunction(parts)
    };
    // A branch of which nothing is left is true, and so is the whole OR.
    let rests: Option<Vec<Expr>> = branches.into_iter().map(rest).collect();
    common.extend(rests.map(Expr::Or));
    common
}

/// The conditions that must all hold in a branch.
pub fn parts(branch: &Expr) -> &[Expr] {
    match branch {
        Expr::And(parts) => parts,
        single => std::slice::from_ref(single),
    }
}
