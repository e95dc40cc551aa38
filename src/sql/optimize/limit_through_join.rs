//! A LIMIT over a left join is applied to the left side too, with its ORDER BY if that reads only the left side: each left row
//! gives at least one row, so the first rows of the join come from the first left rows.

use super::{descend, map_inputs, physical::sum_of_limits};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind, SortKey,
        expressions::{calls_volatile, substitute},
        logical::Logical,
    },
};

/// Copies each limit to the leftmost side that it can reach.
pub fn rule(plan: Logical) -> Logical {
    let mut plan = map_inputs(plan, &mut rule);
    if let Logical::Limit { input, limit, offset } = &mut plan
        && let Some(most) = sum_of_limits(limit.as_ref(), offset.as_ref())
    {
        match &mut **input {
            Logical::Sort { input, keys } => push(input, keys.clone(), most),
            input => push(input, Vec::new(), most),
        };
    }
    plan
}

/// Limits the left side of a left join at or below the plan. Says whether there was one.
fn push(plan: &mut Logical, mut keys: Vec<SortKey>, most: Expr) -> bool {
    let are_below = |keys: &[SortKey], width: usize| {
        keys.iter().all(|key| matches!(key.expression, Expr::Column { position, .. } if position < width))
    };
    match plan {
        Logical::Project { input, expressions } if !expressions.iter().any(calls_volatile) => {
            keys.iter_mut().for_each(|key| substitute(&mut key.expression, expressions));
            are_below(&keys, usize::MAX) && descend(|| push(input, keys, most))
        }
        Logical::Join { left, kind: JoinKind::Left, .. } if are_below(&keys, left.width()) => {
            if !descend(|| push(left, keys.clone(), most.clone())) {
                let input = std::mem::replace(left, Box::new(Logical::one_row()));
                let input = if keys.is_empty() { input } else { Box::new(Logical::Sort { input, keys }) };
                **left = Logical::Limit { input, limit: Some(most), offset: None };
            }
            true
        }
        _ => false,
    }
}
