//! Setting sources: items of FROM and WITH that call `set_config` and read no table.
//!
//! Applications use them to choose a tenant for the rest of a statement. So a setting source is materialized before the statement's
//! scans and other subqueries start, and the join order cannot decide which tenant a row policy sees.

use super::{Binder, lazy_subquery::subplan_of};
use crate::sql::plan::{
    SubplanKind, SubplanRuns,
    coordinated::{Operation, SetFunction},
    expressions::{any, setting_changes},
    logical::{BoundSubplan, Logical},
};
use std::collections::BTreeSet;

/// Whether a plan calls `set_config` for at most one row.
pub(super) fn is_setting_source(plan: &Logical) -> bool {
    let is_one_row = |operator: &Logical| match operator {
        Logical::Values { rows, .. } => rows.len() == 1,
        Logical::Sequential { operation, .. } => match &**operation {
            Operation::SetFunctions(functions) => functions.calls.iter().all(|it| it.function == SetFunction::Single),
            _ => true,
        },
        other => other.inputs().len() == 1,
    };
    plan.operators().all(|(operator, _)| is_one_row(operator)) && plan.any_expression(&|expr| setting_changes(expr) > 0)
}

/// Turns an item of FROM into a WITH query if it is a setting source that reads no row beside it. Its subqueries are the subplans
/// from `first_subplan` on.
pub(super) fn hoisted(binder: &mut Binder<'_>, plan: Logical, first_subplan: usize) -> Logical {
    let varies = |number: usize| matches!(binder.subplans[number].runs, SubplanRuns::Slot | SubplanRuns::PerRow);
    if is_setting_source(&plan) && !plan.any_expression(&|expr| any(expr, &|part| subplan_of(part).is_some_and(varies)))
    {
        binder.volatile_cte(plan, first_subplan)
    } else {
        plan
    }
}

/// The subplans that run before the others: the setting sources, the volatile WITH queries that precede one, and all that these
/// read. `reads` has, by subplan, the earlier ones that it names.
pub(in crate::sql) fn leading_subplans(subplans: &[BoundSubplan], reads: &[Vec<usize>]) -> BTreeSet<usize> {
    let mut leading = BTreeSet::new();
    for (number, subplan) in subplans.iter().enumerate().rev() {
        let is_materialized = subplan.kind == SubplanKind::Rows && subplan.runs == SubplanRuns::Once;
        if is_materialized && (subplan.is_volatile && !leading.is_empty() || is_setting_source(&subplan.plan)) {
            leading.insert(number);
        }
        if leading.contains(&number) {
            leading.extend(&reads[number]);
        }
    }
    leading
}
