//! Setting sources: items of FROM and WITH that call `set_config` and read no table.
//!
//! Applications use them to choose a tenant for the rest of a statement. So a setting source is materialized before the statement's
//! scans and other subqueries start, and the join order cannot decide which tenant a row policy sees. It stays in its place
//! if an earlier item saves the old value, as in `FROM current_setting(…), set_config(…)`.

use super::{Binder, lazy_subquery::subplan_of, with::used_by};
use crate::sql::{
    expr::{Expr, function::candidates},
    plan::{
        SubplanKind, SubplanRuns,
        coordinated::{Operation, SetFunction},
        expressions::{any, setting_changes},
        logical::{BoundSubplan, Logical},
    },
};
use std::collections::BTreeSet;

/// What the items that are bound so far do with settings.
#[derive(Default)]
pub(super) struct SettingItems {
    has_saved: bool,
    /// The subplans of the setting sources.
    pub materialized: BTreeSet<usize>,
}

/// Whether a plan reads no table and has at most one row.
fn is_one_row(plan: &Logical) -> bool {
    plan.operators().all(|(operator, _)| match operator {
        Logical::Values { rows, .. } => rows.len() == 1,
        Logical::Sequential { operation, .. } => match &**operation {
            Operation::SetFunctions(functions) => functions.calls.iter().all(|it| it.function == SetFunction::Single),
            _ => true,
        },
        other => other.inputs().len() == 1,
    })
}

/// Whether a plan calls `set_config` for at most one row.
pub(super) fn is_setting_source(plan: &Logical) -> bool {
    is_one_row(plan) && plan.any_expression(&|expr| setting_changes(expr) > 0)
}

/// Whether a plan reads settings into one row. A bare select list does not count: PostgreSQL evaluates it where it is used.
fn saves_settings(plan: &Logical) -> bool {
    let reads = |part: &Expr| match part {
        Expr::Call { function, .. } => candidates("current_setting").any(|it| it.function == *function),
        _ => false,
    };
    is_one_row(plan)
        && plan.any_expression(&|expr| any(expr, &reads))
        && !plan.operators().all(|(operator, _)| matches!(operator, Logical::Project { .. } | Logical::Values { .. }))
}

/// Turns an item of FROM into a WITH query if it is a setting source that reads no row beside it. Its subqueries are the
/// subplans from `first_subplan` on.
pub(super) fn hoisted(binder: &mut Binder<'_>, item: Logical, first_subplan: usize) -> Logical {
    if matches!(item, Logical::Scan { .. }) {
        return item;
    }
    let cte = used_by(&item);
    let plan = cte.and_then(|number| binder.subplans.get(number)).map_or(&item, |subplan| &subplan.plan);
    let varies = |number: usize| matches!(binder.subplans[number].runs, SubplanRuns::Slot | SubplanRuns::PerRow);
    if !is_setting_source(plan) {
        binder.with.setting_items.has_saved |= saves_settings(plan);
        return item;
    }
    let is_correlated = plan.any_expression(&|expr| any(expr, &|part| subplan_of(part).is_some_and(varies)));
    if is_correlated || binder.with.setting_items.has_saved {
        return item;
    }
    let rows = if cte.is_some() { item } else { binder.unnamed_cte(item, first_subplan, false) };
    binder.with.setting_items.materialized.extend(used_by(&rows));
    rows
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
