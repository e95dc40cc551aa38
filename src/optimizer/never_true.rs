//! A filter or inner join whose condition is constant false or NULL reads nothing.

use super::{
    Planner, folded,
    tree::{Id, Operator, Plan, Scan},
};
use crate::{
    base::value::Value,
    sql::{
        expr::Expr,
        plan::{JoinKind, expressions::is_free_of_columns, logical::Logical},
    },
};

/// Replaces such operators, with all below them, by no rows.
pub fn rule(plan: &mut Plan, planner: &Planner<'_>) {
    plan.top_down(&mut |plan| {
        if let Operator::Filter(list) | Operator::Join { kind: JoinKind::Inner, condition: list } = &plan.operator
            && list.iter().any(is_never_true)
        {
            empty(plan, planner);
        }
    });
}

/// The same for the scans of a union. `kind = 'post'` becomes constant in each input that puts out its own `kind`.
pub fn in_unions(plan: &mut Plan, planner: &Planner<'_>) {
    let excludes = |part: &Expr| is_free_of_columns(part) && is_never_true(&folded(part.clone()));
    if !plan.operators().any(|plan| matches!(plan.operator, Operator::Append { .. })) {
        return;
    }
    plan.top_down(&mut |plan| {
        if matches!(&plan.operator, Operator::Scan(Scan { filter, with_key: false, .. }) if filter.iter().any(excludes))
        {
            empty(plan, planner);
        }
    });
}

/// Whether a condition is the constant false or NULL.
pub fn is_never_true(part: &Expr) -> bool {
    matches!(part, Expr::Literal { value: Value::Bool(false) | Value::Null, .. })
}

fn empty(plan: &mut Plan, planner: &Planner<'_>) {
    let ids: Vec<Id> = plan.defined().into_iter().collect();
    let types = ids.iter().map(|&id| planner.types[id]).collect();
    *plan = Plan::source(Logical::Values { rows: Vec::new(), types }, ids);
}
