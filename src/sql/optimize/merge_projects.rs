//! A projection over a projection becomes one, and one that changes nothing goes.

use super::{map_inputs, substitution};
use crate::sql::{
    expr::Expr,
    plan::{
        expressions::{calls_volatile, substitute},
        logical::Logical,
    },
};

/// Merges projections bottom-up.
pub fn rule(plan: Logical) -> Logical {
    let plan = map_inputs(plan, &mut rule);
    let Logical::Project { input, expressions } = plan else { return plan };
    match *input {
        Logical::Project { input: inner, expressions: below } if may_merge(&expressions, &below) => {
            let mut merged = expressions;
            merged.iter_mut().for_each(|expr| substitute(expr, &below));
            unless_same(*inner, merged)
        }
        input => unless_same(input, expressions),
    }
}

fn unless_same(input: Logical, expressions: Vec<Expr>) -> Logical {
    let same = expressions.len() == input.width()
        && expressions
            .iter()
            .enumerate()
            .all(|(place, expr)| matches!(expr, Expr::Column { position, .. } if *position == place));
    if same { input } else { input.projected(expressions) }
}

/// A volatile call stays where it is even if nothing above reads its value.
fn may_merge(above: &[Expr], below: &[Expr]) -> bool {
    substitution::is_allowed(above, below) && !below.iter().any(calls_volatile)
}
