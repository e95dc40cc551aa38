//! `status::text = 'new'` on a `varchar` column means `status = 'new'`. Dumps write conditions so, also those of partial indexes.
//! Without the cast, statistics and indexes apply, and a query matches an index however each was written.

use super::{descend, tree::Plan};
use crate::{
    base::types::TypeKind,
    sql::expr::{Expr, function::Function},
};

/// Rewrites the conditions of all filters and joins.
pub fn rule(plan: &mut Plan) {
    plan.bottom_up(&mut |plan| plan.operator.conditions_mut().iter_mut().for_each(one));
}

/// Rewrites one condition.
pub fn one(condition: &mut Expr) {
    match condition {
        Expr::And(parts) | Expr::Or(parts) => parts.iter_mut().for_each(|part| descend(|| one(part))),
        Expr::Not(operand) => descend(|| one(operand)),
        Expr::Compare { left, right, .. } => {
            remove(left);
            remove(right);
        }
        Expr::InList { operand, .. } | Expr::IsNull { operand, .. } => remove(operand),
        Expr::Call { function: Function::Quantified { .. }, arguments, .. } => {
            arguments.iter_mut().take(1).for_each(remove)
        }
        _ => {}
    }
}

/// Removes such a cast from a column, unless it changes the collation.
pub fn remove(expr: &mut Expr) {
    if let Expr::Cast { operand, to, .. } = expr
        && let Expr::Column { position, data_type: from } = **operand
        && (from.kind, to.kind, from.array, to.array) == (TypeKind::Varchar, TypeKind::Text, false, false)
        && from.collation() == to.collation()
        && from.rules() == to.rules()
    {
        *expr = Expr::Column { position, data_type: from };
    }
}
