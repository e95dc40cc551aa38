//! A join on `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` needs only the rows with `a.x = 1 OR a.x = 3`, and likewise of `b`.

use super::{
    key_value::is_constant,
    or_factors::parts,
    push_down,
    tree::{Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{JoinKind, expressions::conjunction},
};

/// Branches of an OR up to which it is looked at.
const BRANCHES_MAX: usize = 32;

/// Adds the conditions that joins imply for the sides whose unmatched rows they drop, and pushes them down.
pub fn rule(plan: &mut Plan) {
    let mut has_added = false;
    plan.bottom_up(&mut |plan| {
        if let Operator::Join { kind, condition } = &mut plan.operator
            && *kind != JoinKind::Full
            && condition.iter().any(|part| matches!(part, Expr::Or(_)))
        {
            let right = plan.inputs[1].defined();
            let is_inner = *kind == JoinKind::Inner;
            let of_side = |part: &Expr, is_right: bool| {
                implied(part, &|id| right.contains(&id) == is_right).filter(|_| is_right || is_inner)
            };
            let of_sides = |part: &Expr| [false, true].map(|is_right| of_side(part, is_right));
            let added: Vec<Expr> = condition.iter().flat_map(of_sides).flatten().collect();
            has_added |= !added.is_empty();
            condition.extend(added);
        }
    });
    if has_added {
        push_down::rule(plan);
    }
}

/// What an OR says of the columns of one side, if each branch says something.
fn implied(condition: &Expr, is_of_side: &dyn Fn(usize) -> bool) -> Option<Expr> {
    let Expr::Or(branches) = condition else { return None };
    let of_branch = |branch: &Expr| {
        conjunction(parts(branch).iter().filter(|part| tested_column(part).is_some_and(is_of_side)).cloned().collect())
    };
    (branches.len() <= BRANCHES_MAX).then(|| branches.iter().map(of_branch).collect::<Option<_>>())?.map(Expr::Or)
}

/// The column that a condition compares with constants. No row makes such a condition fail, so it needs none of those beside it.
fn tested_column(condition: &Expr) -> Option<usize> {
    if !matches!(condition, Expr::Compare { .. } | Expr::InList { .. } | Expr::IsNull { .. }) {
        return None;
    }
    let operands = condition.children();
    let [Expr::Column { position, .. }, others @ ..] = operands.as_slice() else { return None };
    others.iter().all(|other| is_constant(other)).then_some(*position)
}
