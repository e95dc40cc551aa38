//! When the expressions of a projection may take the place of its columns in the expressions above it.
//!
//! An expression that is put in twice doubles with each level of a query, in size and in the time to evaluate it.

use crate::{
    base::limits::SUBSTITUTED_DEPTH_MAX,
    sql::{
        expr::Expr,
        plan::expressions::{depth, is_volatile, walk},
    },
};
use std::collections::BTreeMap;

/// Whether substituting `below` into all of `above` repeats no computation, moves nothing volatile and nests not too deep.
pub fn is_allowed(above: &[Expr], below: &[Expr]) -> bool {
    let mut uses: BTreeMap<usize, usize> = BTreeMap::new();
    for expr in above {
        walk(expr, &mut |part| {
            if let Expr::Column { position, .. } = part {
                *uses.entry(*position).or_default() += 1;
            }
        });
    }
    let depth_left = SUBSTITUTED_DEPTH_MAX.saturating_sub(above.iter().map(depth).max().unwrap_or(0));
    uses.into_iter().all(|(position, uses)| match below.get(position) {
        None => false,
        Some(expr) if is_leaf(expr) => true,
        // Set operations widen columns so, and an index can still serve a condition on the result.
        Some(Expr::Cast { operand, .. }) if matches!(**operand, Expr::Column { .. }) && uses <= CAST_USES_MAX => {
            depth_left > 1
        }
        Some(expr) => uses == 1 && !is_volatile(expr) && depth(expr) <= depth_left,
    })
}

/// Uses of a cast column that may each repeat the cast.
const CAST_USES_MAX: usize = 32;

fn is_leaf(expr: &Expr) -> bool {
    matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. } | Expr::Subplan { .. })
}
