//! A filter or inner join whose condition is constant false or NULL reads nothing.

use super::{
    Planner,
    tree::{Id, Operator, Plan},
};
use crate::{
    base::value::Value,
    sql::{
        expr::Expr,
        plan::{JoinKind, logical::Logical},
    },
};

/// Replaces such operators, with all below them, by no rows.
pub fn rule(plan: &mut Plan, planner: &Planner<'_>) {
    let is_never_true = |part: &Expr| matches!(part, Expr::Literal { value: Value::Bool(false) | Value::Null, .. });
    plan.top_down(&mut |plan| {
        if let Operator::Filter(list) | Operator::Join { kind: JoinKind::Inner, condition: list } = &plan.operator
            && list.iter().any(is_never_true)
        {
            let ids: Vec<Id> = plan.defined().into_iter().collect();
            let types = ids.iter().map(|&id| planner.types[id]).collect();
            *plan = Plan::source(Logical::Values { rows: Vec::new(), types }, ids);
        }
    });
}
