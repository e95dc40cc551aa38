//! The input of an UPDATE or DELETE, in a form that can be computed again for newer versions of some rows.

use super::{
    JoinKind, Node, Subplan,
    coordinated::Nesting,
    expressions::{RoutineCalls, any, calls_volatile, is_free_of_columns},
    logical::Logical,
    write::{Change, ChangeSource},
};
use crate::{
    base::value::Value,
    catalog::Table,
    sql::expr::{
        Comparison, Expr,
        function::{self, Volatility},
        functions::routines::calls_routine,
    },
};
use std::sync::Arc;

/// A statement with fewer rows runs again when one has changed, which costs little and gives it a single snapshot.
pub const RECHECKED_ROWS_MIN: usize = 256;
/// Deeper plans are not kept, since they need a large stack.
const DEPTH_MAX: usize = 32;

/// A plan whose leftmost leaf scans the changed table, and whose result for one row of it does not depend on the others.
#[derive(Debug)]
pub struct Recheck(Logical);

impl Recheck {
    /// For a change that sets these stored positions. `None` if the statement must run again instead.
    pub fn of(
        input: &Logical,
        table: &Table,
        mut assigned: impl Iterator<Item = usize>,
        subplans: &[Subplan],
    ) -> Option<Arc<Recheck>> {
        let is_possible = !assigned.any(|position| table.key_positions().any(|key| key == position))
            && treats_rows_apart(input, table)
            && input.depth() <= DEPTH_MAX
            && !input.any_expression(&|expr| any(expr, &may_read_old_row))
            && !subplans.iter().any(|subplan| scans(&subplan.plan, table));
        is_possible.then(|| Arc::new(Recheck(input.copy())))
    }

    /// The same for a change through the write pipeline.
    pub fn of_change(input: &Logical, change: &Change, subplans: &[Subplan]) -> Option<Arc<Recheck>> {
        let assigned = match &change.source {
            ChangeSource::Update(assigned) => &assigned[..],
            ChangeSource::Delete => &[],
            ChangeSource::Insert | ChangeSource::Merge(_) => return None,
        };
        // A rechecked row keeps its turn only if the rows come one at a time.
        let is_sorted = matches!(input, Logical::Project { input, .. } if matches!(**input, Logical::Sort { .. }));
        if change.rules.is_view || is_sorted && change.input_calls != RoutineCalls::Volatile {
            return None;
        }
        Recheck::of(input, &change.rules.table, assigned.iter().copied(), subplans)
    }

    /// The plan with these rows in the place of the table. Each has the live columns and the key.
    pub fn with_rows(&self, rows: Vec<Vec<Value>>) -> Logical {
        let mut plan = self.0.copy();
        let mut leaf = &mut plan;
        while !leaf.inputs().is_empty() {
            leaf = leaf.inputs_mut().swap_remove(0);
        }
        let types = leaf.types();
        let literal = |(value, data_type)| Expr::Literal { value, data_type };
        let rows =
            rows.into_iter().map(|row| row.into_iter().zip(types.iter().copied()).map(literal).collect()).collect();
        let filter = if let Logical::Scan { filter, .. } = leaf { std::mem::take(filter) } else { Vec::new() };
        // The fence keeps the optimizer from computing expressions for a row that a condition or a policy rejects.
        *leaf = Logical::Values { rows, types }.fenced().filtered(filter);
        plan
    }
}

/// Whether a plan fits [`Recheck`], and may have many rows.
fn treats_rows_apart(mut plan: &Logical, target: &Table) -> bool {
    loop {
        plan = match plan {
            Logical::Scan { table, columns, filter, with_key } => {
                return table.id == target.id
                    && *with_key
                    && columns.iter().copied().eq(table.live_columns().map(|(position, _)| position))
                    && !fixes_key(plan, filter);
            }
            Logical::Filter { input, predicate } if !fixes_key(input.below_policies(), predicate) => input,
            Logical::Project { input, .. }
            | Logical::Sort { input, .. }
            | Logical::Barrier { input, .. }
            | Logical::Limit { input, limit: None, offset: None } => input,
            Logical::Join { kind: JoinKind::Right | JoinKind::Full, .. } => return false,
            Logical::Join { left, right, .. } if is_repeatable(right, target) => left,
            Logical::Nested { outer, inner, nesting }
                if matches!(**nesting, Nesting::Lateral(_)) && is_repeatable(inner, target) =>
            {
                outer
            }
            _ => return false,
        };
    }
}

/// Whether conditions over a scan give its whole primary key.
fn fixes_key(scan: &Logical, conditions: &[Expr]) -> bool {
    let Logical::Scan { table, columns, .. } = scan else { return false };
    let fixes = |condition: &Expr, key: usize| {
        let Expr::Compare { operator: Comparison::Equal, left, right } = condition else { return false };
        [(left, right), (right, left)].into_iter().any(|(side, other)| {
            matches!(**side, Expr::Column { position, .. } if columns.get(position) == Some(&key))
                && is_free_of_columns(other)
        })
    };
    table.primary_key.is_some() && table.key_positions().all(|key| conditions.iter().any(|it| fixes(it, key)))
}

/// Whether the other side of a join gives the same rows again. It must not read the changed table: a value computed from the old
/// version of a row would overwrite the new one.
fn is_repeatable(plan: &Logical, target: &Table) -> bool {
    let is_obstacle = |(operator, _): (&Logical, usize)| match operator {
        Logical::Scan { table, .. } => table.id == target.id || table.is_multi(),
        Logical::Limit { limit, offset, .. } => limit.is_some() || offset.is_some(),
        _ => false,
    };
    !plan.operators().any(is_obstacle) && !plan.any_expression(&calls_volatile) && !plan.calls_set_routine()
}

/// Whether this calls a stable routine with values of a row. It reads at the statement's snapshot, so it could look up the old version.
fn may_read_old_row(expr: &Expr) -> bool {
    let Expr::Call { function, .. } = expr else { return false };
    calls_routine(*function)
        && function::volatility(*function) == Volatility::Stable
        && any(expr, &|part| matches!(part, Expr::Column { .. } | Expr::Subplan { .. }))
}

fn scans(plan: &Node, table: &Table) -> bool {
    let mut pending = vec![plan];
    while let Some(node) = pending.pop() {
        if matches!(node, Node::Scan(scan) if scan.table.id == table.id) {
            return true;
        }
        pending.extend(node.inputs());
    }
    false
}
