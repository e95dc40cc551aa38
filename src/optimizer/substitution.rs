//! When the expressions of a projection may take the place of its columns in the expressions above it.
//!
//! An expression that is put in twice doubles with each level of a query, in size and in the time to evaluate it.

use super::tree::Id;
use crate::{
    base::{fiber, limits::SUBSTITUTED_DEPTH_MAX},
    sql::{
        expr::Expr,
        plan::expressions::{change, depth, is_volatile, walk},
    },
};
use std::collections::BTreeMap;

/// Columns and the expressions that they stand for. There may be more ids than expressions.
#[derive(Clone, Copy)]
pub struct Definitions<'a> {
    pub ids: &'a [Id],
    pub expressions: &'a [Expr],
}

impl<'a> Definitions<'a> {
    pub fn get(&self, id: Id) -> Option<&'a Expr> {
        fiber::charge(self.ids.len());
        self.expressions.get(self.ids.iter().position(|&own| own == id)?)
    }

    /// See [`is_allowed`].
    pub fn may_substitute(&self, expr: &Expr) -> bool {
        is_allowed(std::slice::from_ref(expr), |id| self.get(id))
    }

    /// Puts the expressions in the place of their columns. Other columns stay.
    pub fn substitute(&self, expr: &mut Expr) {
        change(expr, &mut |part| {
            if let Expr::Column { position, .. } = part
                && let Some(defined) = self.get(*position)
            {
                *part = defined.clone();
            }
        });
    }
}

/// Whether substituting what `below` gives into all of `above` repeats no computation, moves nothing volatile and nests not too deep.
pub fn is_allowed<'e>(above: &[Expr], below: impl Fn(usize) -> Option<&'e Expr>) -> bool {
    let mut uses: BTreeMap<usize, usize> = BTreeMap::new();
    for expr in above {
        walk(expr, &mut |part| {
            if let Expr::Column { position, .. } = part {
                *uses.entry(*position).or_default() += 1;
            }
        });
    }
    let depth_left = SUBSTITUTED_DEPTH_MAX.saturating_sub(above.iter().map(depth).max().unwrap_or(0));
    uses.into_iter().all(|(position, uses)| match below(position) {
        None => true,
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
