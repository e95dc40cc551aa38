//! A semi join becomes an inner join if each left row matches at most once. Either side may then be hashed or looked up.
//!
//! If few right rows can be looked up in a large left table, their duplicates are removed to make it so.

use super::{
    cost,
    equality::{key_of, sides},
    estimate::Estimator,
    key_value::column_of,
    properties::matches_once,
    scan_cost,
    tree::{Id, Operator, Plan},
};
use crate::sql::{
    expr::Expr,
    plan::{
        JoinKind,
        expressions::{columns_of, is_volatile},
        statistics::Statistics,
    },
};
use std::collections::BTreeSet;

/// Rewrites every semi join for which it is possible.
pub fn rule(plan: &mut Plan, known: &dyn Statistics) {
    plan.bottom_up(&mut |plan| {
        let Operator::Join { kind: kind @ JoinKind::Semi, condition } = &mut plan.operator else { return };
        let [left, right] = &mut plan.inputs[..] else { return };
        if condition.iter().any(is_volatile) {
            return;
        }
        if matches_once(right, condition, known) {
            *kind = JoinKind::Inner;
        } else if let Some(keys) = keys_to_look_up(left, right, condition, known) {
            right.replace(|right| right.under(Operator::Distinct, keys.into_iter().collect()));
            *kind = JoinKind::Inner;
        }
    });
}

/// The right columns of a condition that has only equalities, if looking them up costs less than a scan of the left side.
fn keys_to_look_up(left: &Plan, right: &mut Plan, condition: &[Expr], known: &dyn Statistics) -> Option<BTreeSet<Id>> {
    let defined = right.defined();
    let keys = condition.iter().map(|part| key_of(part, &defined)).collect::<Option<BTreeSet<Id>>>()?;
    let mut targets: Vec<Id> = condition.iter().filter_map(|part| column_of(sides(part, &defined)?.1)).collect();
    let first = match targets.first() {
        Some(first) => *first,
        None => *columns_of(sides(condition.first()?, &defined)?.1).first()?,
    };
    let scan = left.operators().find(|plan| plan.ids.contains(&first))?;
    targets.retain(|id| scan.ids.contains(id));
    let lookup = if targets.is_empty() {
        // An index on an expression may serve it.
        cost::LOOKUP_MARGIN * scan_cost::of_search(scan, &Vec::from_iter(condition), known)?
    } else {
        scan_cost::of_lookup(scan, &targets, known)?
    };
    let mut estimator = Estimator::new(known);
    estimator.note_tables(scan);
    (estimator.annotate(right) * lookup < scan_cost::of_all(scan, known)).then_some(keys)
}
