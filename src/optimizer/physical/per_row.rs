//! A join that scans its inner side for each outer row, with the condition as a filter. It serves what no batch of lookups can, such
//! as `ON t.a = o.x OR t.b = o.y`, where the scan for one row is a union of indexes.

use super::{
    Placed, gathered,
    join::equi_keys,
    lookup::{Join, repeated},
    project, scan,
    search::is_repeatable,
};
use crate::sql::{
    expr::Expr,
    optimize::{
        access::{Wanted, access},
        barriers::is_leakproof,
        cost,
    },
    plan::{
        JoinKind,
        coordinated::{Batching, Lateral, Nesting},
        expressions::{self, column, columns_of, free_slot, is_volatile, needs_coordinator, substitute},
        logical::Logical,
        statistics::Statistics,
    },
};
use std::collections::BTreeSet;

/// How to scan one side.
pub struct Choice {
    /// The other side: 0 for the left one.
    pub outer: usize,
    inner: Placed,
    lateral: Lateral,
    cost: f64,
}

impl Choice {
    /// The join of the outer side, with its columns as they were written; `rows` come out.
    pub fn placed(self, outer: Placed, rows: f64) -> Placed {
        repeated((outer, self.inner), Nesting::Lateral(self.lateral), self.outer, (rows, self.cost))
    }
}

/// The cheaper of the two directions, if it costs less than trying all pairs.
pub fn choose(join: &Join<'_>, known: &dyn Statistics) -> Option<Choice> {
    let is_fixed = |part: &Expr| is_volatile(part) || needs_coordinator(part);
    if join.condition.is_empty() || join.condition.iter().any(is_fixed) {
        return None;
    }
    let each = (0..2).filter_map(|outer| starting_from(join, outer, known));
    each.min_by(|one, other| one.cost.total_cmp(&other.cost))
}

fn starting_from(join: &Join<'_>, outer: usize, known: &dyn Statistics) -> Option<Choice> {
    let kind = join.kind_from(outer).filter(|kind| matches!(kind, JoinKind::Inner | JoinKind::Left))?;
    let side = join.sides[1 - outer];
    let (scanned, projection) = match side {
        Logical::Project { input, expressions } => (&**input, Some(expressions)),
        scanned => (scanned, None),
    };
    let Logical::Scan { table, columns, filter, with_key } = scanned else { return None };
    let outer_types = join.sides[outer].types();
    let (equalities, mut condition) = equi_keys(join.condition_from(outer), outer_types.len());
    if !equalities.is_empty() || !is_repeatable(side) {
        return None;
    }
    let first_slot = free_slot(condition.iter().chain(filter).chain(projection.into_iter().flatten()));
    let read: BTreeSet<usize> = condition.iter().flat_map(columns_of).filter(|at| *at < outer_types.len()).collect();
    let mut behind = expressions::columns(outer_types.iter().copied());
    for (number, &position) in (first_slot..).zip(&read) {
        behind[position] = Expr::Subplan { number, data_type: outer_types[position] };
    }
    behind.extend(projection.cloned().unwrap_or_else(|| expressions::columns(scanned.types())));
    condition.iter_mut().for_each(|part| substitute(part, &behind));
    // In the scan it could meet rows that the policies hide.
    if table.row_security.is_enabled && !condition.iter().all(is_leakproof) {
        return None;
    }

    let way = access(table, columns, [&filter[..], &condition[..]].concat(), Wanted::default(), known);
    let whole = access(table, columns, filter.clone(), Wanted::default(), known).cost;
    let (outer_rows, inner_rows) = (join.side_rows[outer], join.side_rows[1 - outer]);
    let cost = outer_rows * (way.union.len().max(1) as f64 * cost::RUN + way.cost);
    if way.cost >= whole || cost >= whole + outer_rows * inner_rows * cost::PAIR_BESIDE_SCANS {
        return None;
    }
    let mut inner = scan::through(table.clone(), columns.clone(), *with_key, way);
    if let Some(expressions) = projection {
        inner = project(inner, expressions.clone());
    }
    let lateral = Lateral {
        slots: (first_slot..first_slot + read.len()).collect(),
        keys: read.iter().map(|&position| column(position, outer_types[position])).collect(),
        is_left: kind == JoinKind::Left,
        is_gate: false,
        batching: Batching::Never,
    };
    Some(Choice { outer, inner: gathered(inner, None), lateral, cost })
}
