//! The first rows for each outer row by an index lookup join, whose scan stops after so many entries of each key.
//!
//! Every partition gives its own first rows, so the join has more than are wanted. The operators above it pick the right ones.

use super::{Placed, gathered, lookup::Choice, project, scan};
use crate::{
    base::limits::BATCH_ROWS,
    sql::{
        expr::Expr,
        optimize::{
            correlation::Correlation,
            cost,
            dependent_join::reads_slots,
            dependent_limit::{expected_count, key_sides},
            key_value::{column_of, key_value},
            lookup_keys::{Key, Target},
            order::{Order, order_keys},
        },
        plan::{
            JoinKind, Node, SortKey, Targets,
            coordinated::{Lateral, Lookup},
            expressions::{column, columns, free_slot, substitute},
            logical::{Logical, scan_types},
            statistics::Statistics,
        },
    },
};

/// `ORDER BY … LIMIT` over a scan, with all expressions over that scan.
struct Top<'p> {
    scan: &'p Logical,
    output: Vec<Expr>,
    order: Vec<SortKey>,
    count: &'p Expr,
}

impl<'p> Top<'p> {
    fn of(mut plan: &'p Logical) -> Option<Top<'p>> {
        let (mut output, mut count) = (columns(plan.types()), None);
        let mut order: Vec<SortKey> = Vec::new();
        loop {
            plan = match plan {
                Logical::Project { input, expressions } => {
                    let keys = order.iter_mut().map(|key| &mut key.expression);
                    output.iter_mut().chain(keys).for_each(|expr| substitute(expr, expressions));
                    &**input
                }
                Logical::Limit { input, limit: Some(limit), offset: None } if count.is_none() => {
                    count = Some(limit);
                    &**input
                }
                Logical::Sort { input, keys } if count.is_some() && order.is_empty() => {
                    order.clone_from(keys);
                    &**input
                }
                scan => return Some(Top { scan, output, order, count: count? }),
            };
        }
    }
}

/// The lookup in place of a dependent join with so many outer rows. Its inner side has the key columns behind those of `inner`.
pub fn choice(inner: &Logical, lateral: &Lateral, outer_rows: f64, known: &dyn Statistics) -> Option<Choice> {
    let Top { scan, mut output, order, count } = Top::of(inner)?;
    let Logical::Scan { table, columns, filter, with_key: false } = scan else { return None };
    let (types, correlation) =
        (scan_types(table, columns, false), Correlation { slots: &lateral.slots, keys: &lateral.keys });
    let (mut looked_up, mut keys, mut rest) = (Vec::new(), Vec::new(), Vec::new());
    for part in filter {
        if !reads_slots(part, &lateral.slots) {
            rest.push(part.clone());
            continue;
        }
        let (own, value) = key_sides(part, &lateral.slots)?;
        let (position, mut value) = (column_of(own)?, value.clone());
        correlation.rebind(&mut value);
        let data_type = *types.get(position)?;
        looked_up.push(Key { column: column(position, data_type), value: key_value(&value, data_type, true)? });
        keys.push((value, column(output.len(), own.data_type())));
        output.push(own.clone());
    }
    let (slot, limit) = (free_slot(rest.iter().chain([count])), expected_count(count));
    let target = Target { table, columns, filter: &rest, with_key: false, slot, known };
    let way = target.in_order(&looked_up, Order { keys: &order_keys(&order, columns)?, limit })?;

    let parts = if matches!(way.access.targets, Targets::All) { known.cores() as f64 } else { 1.0 };
    let of_key = parts * cost::SEEK + way.access.cost * (parts * limit / way.access.rows).min(1.0);
    let mut rows = scan::through(table.clone(), columns.clone(), false, way.access);
    if let Node::Scan(scan) = &mut rows.node {
        (scan.ordered, scan.rows_per_key) = (false, Some(Box::new(count.clone())));
    }
    let (kind, order) = (JoinKind::Inner, Vec::new());
    let lookup = Lookup { slot, key: way.key, kind, keys, residual: None, search: None, order, first_rows: BATCH_ROWS };
    Some(Choice { outer: 0, inner: gathered(project(rows, output), None), lookup, cost: outer_rows * of_key })
}

/// The join, with the columns of the outer side and the first `width` of the inner one.
pub fn placed(choice: Choice, outer: Placed, width: usize, rows: f64) -> Placed {
    let width = outer.types.len() + width;
    let joined = choice.placed(outer, rows);
    let kept = columns(joined.types[..width].iter().copied());
    project(joined, kept)
}
