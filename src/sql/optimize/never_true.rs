//! A filter or inner join whose condition is constant false or NULL reads nothing.

use super::map_inputs;
use crate::{
    base::value::Value,
    sql::{
        expr::Expr,
        plan::{JoinKind, logical::Logical},
    },
};

/// Replaces such operators, with all below them, by no rows.
pub fn rule(plan: Logical) -> Logical {
    let is_never_true = |part: &Expr| matches!(part, Expr::Literal { value: Value::Bool(false) | Value::Null, .. });
    match &plan {
        Logical::Filter { predicate: list, .. } | Logical::Join { condition: list, kind: JoinKind::Inner, .. }
            if list.iter().any(is_never_true) =>
        {
            Logical::Values { rows: Vec::new(), types: plan.types() }
        }
        _ => map_inputs(plan, &mut rule),
    }
}
