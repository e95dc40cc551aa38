//! `lower(a) BETWEEN x AND y` is bound so that it computes its operand once. An index on the operand needs two plain comparisons.

use super::{
    correlated::holds_one,
    descend, indexed_expressions,
    tree::{Id, Operator, Plan},
};
use crate::{
    catalog::Table,
    sql::{
        expr::Expr,
        plan::expressions::{columns_of, is_volatile, size},
    },
};
use std::collections::BTreeSet;

/// Nodes of an operand that is copied.
const NODES_MAX: usize = 32;

/// Rewrites the conditions of all scans, filters and joins.
pub fn rule(plan: &mut Plan) {
    let mut indexed = BTreeSet::new();
    plan.bottom_up(&mut |plan| {
        if let Operator::Scan(scan) = &plan.operator {
            let each = plan.ids.iter().zip(&scan.columns);
            indexed.extend(each.filter(|(_, column)| gains(&scan.table, **column)).map(|(id, _)| *id));
        }
        if !indexed.is_empty() {
            plan.operator.conditions_mut().iter_mut().for_each(|condition| one(condition, &indexed));
        }
    });
}

/// Whether conditions on a column are rewritten. One that the predicate of a partial index may repeat has to keep its form.
fn gains(table: &Table, column: usize) -> bool {
    let mut selecting = table.indexes.iter().flat_map(|index| &index.predicate).flat_map(|sql| sql.row_columns());
    indexed_expressions::reads_column(table, column) && !selecting.any(|id| usize::from(id.0) == column)
}

fn one(condition: &mut Expr, indexed: &BTreeSet<Id>) {
    let is_copyable = |value: &Expr| size(value) <= NODES_MAX && !is_volatile(value) && !holds_one(value);
    match condition {
        Expr::And(parts) => parts.iter_mut().for_each(|part| descend(|| one(part, indexed))),
        Expr::Let { values, body }
            if matches!(&**body, Expr::And(ends) if matches!(ends[..], [Expr::Compare { .. }, Expr::Compare { .. }]))
                && values.iter().all(is_copyable)
                && values.first().is_some_and(|operand| !columns_of(operand).is_disjoint(indexed)) =>
        {
            let mut ends = Expr::clone(body);
            ends.replace_locals(values);
            *condition = ends;
        }
        _ => {}
    }
}
