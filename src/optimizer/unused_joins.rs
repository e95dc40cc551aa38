//! A left join goes if nothing reads its right side and each left row matches at most once.

use super::{
    properties::matches_once,
    tree::{Id, Operator, Plan},
};
use crate::sql::plan::{JoinKind, expressions::is_volatile, statistics::Statistics};
use std::collections::BTreeSet;

/// Removes such joins from a plan whose columns `output` are read.
pub fn rule(plan: &mut Plan, output: &[Id], known: &dyn Statistics) {
    let mut read: BTreeSet<Id> = output.iter().copied().collect();
    plan.top_down(&mut |plan| {
        while is_unused(plan, &read, known) {
            *plan = plan.take_input(0);
        }
        plan.add_read(&mut read);
    });
}

fn is_unused(plan: &Plan, read: &BTreeSet<Id>, known: &dyn Statistics) -> bool {
    let Operator::Join { kind: JoinKind::Left, condition } = &plan.operator else { return false };
    let right = &plan.inputs[1];
    right.defined().is_disjoint(read)
        && matches_once(right, condition, known)
        && !condition.iter().chain(right.expressions()).any(is_volatile)
}
