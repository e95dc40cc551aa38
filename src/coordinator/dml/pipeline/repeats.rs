//! Tells whether the input of a change can have a row of its table twice. Only then must the statement remember the changed keys.

use crate::{
    catalog::Table,
    sql::{
        execute::output_types,
        expr::Expr,
        plan::{JoinKind, Node},
    },
};

/// Whether a plan may put out a row more than once, of the table whose keys are in the column `key`.
pub fn may_repeat_rows(mut plan: &Node, key: usize) -> bool {
    let mut key = Some(key);
    loop {
        (plan, key) = below_row_operators(plan, key);
        let (left, right, keys) = match plan {
            Node::Scan(_) | Node::Values { .. } => return false,
            Node::HashJoin { left, right, keys, .. } | Node::MergeJoin { left, right, keys, .. } => (left, right, keys),
            _ => return true,
        };
        let Some(position) = key else { return true };
        // Values that differ in one type may be equal in another.
        let keys = keys.iter().filter(|(left, right)| left.data_type() == right.data_type());
        (plan, key) = match position.checked_sub(output_types(left).len()) {
            None if has_primary_key(right, keys.clone().map(|pair| &pair.1)) => (&**left, key),
            Some(position) if has_primary_key(left, keys.clone().map(|pair| &pair.0)) => (&**right, Some(position)),
            _ => return true,
        };
    }
}

/// Skips the operators that put out each row of their input at most once, and follows a column through them unless it is computed.
fn below_row_operators(mut plan: &Node, mut column: Option<usize>) -> (&Node, Option<usize>) {
    loop {
        plan = match plan {
            Node::Gather(gather) => &gather.input,
            // A join finds each pair once, also if one side is broadcast.
            Node::Exchange(exchange) => &exchange.input,
            Node::Filter { input, .. } | Node::Sort { input, .. } => input,
            Node::Project { input, expressions } => {
                column = column.and_then(|column| position_of(expressions.get(column)?));
                input
            }
            Node::HashJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. }
            | Node::MergeJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. }
            | Node::LoopJoin { left, kind: JoinKind::Semi | JoinKind::Anti, .. } => left,
            _ => return (plan, column),
        };
    }
}

fn position_of(expr: &Expr) -> Option<usize> {
    if let Expr::Column { position, .. } = expr { Some(*position) } else { None }
}

/// Whether one side of a join reads a single table, whose whole primary key is among the join keys.
fn has_primary_key<'e>(side: &Node, keys: impl Iterator<Item = &'e Expr>) -> bool {
    let (Node::Scan(scan), _) = below_row_operators(side, None) else { return false };
    let table: &Table = &scan.table;
    let stored = |key: &Expr| {
        let stored = *scan.columns.get(below_row_operators(side, position_of(key)).1?)?;
        let data_type = table.columns.get(stored)?.data_type;
        (data_type == key.data_type() && data_type.has_ordered_keys()).then_some(stored)
    };
    let joined: Vec<usize> = keys.filter_map(stored).collect();
    !table.is_multi()
        && table.key_positions().next().is_some()
        && table.key_positions().all(|key| joined.contains(&key))
}
