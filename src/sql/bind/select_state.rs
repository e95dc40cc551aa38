//! The calls that a SELECT computes apart from the expressions that they stand in: windows, GROUPING and set-returning functions.
//!
//! Until the SELECT is laid out, a column beyond [`AGGREGATE_BASE`] stands for each aggregate, window call and GROUPING.

use super::{call::AGGREGATE_BASE, scope::Clause, window::Windows};
use crate::sql::{expr::Expr, plan::expressions::any};

/// Columns from this position on stand for window calls.
pub(super) const WINDOW_BASE: usize = 2 * AGGREGATE_BASE;
/// Columns from this position on stand for calls of GROUPING.
pub(super) const GROUPING_BASE: usize = 3 * AGGREGATE_BASE;

/// What the binder collects of one SELECT while it binds its expressions.
#[derive(Default)]
pub(super) struct SelectState {
    /// `None` where no window function may stand.
    pub windows: Option<Windows>,
    /// The arguments of each call of GROUPING.
    pub groupings: Vec<Vec<Expr>>,
    /// With GROUP BY: the correlated subqueries so far by their text, so that one can be recognized as a group.
    pub subqueries: Option<Vec<(String, Expr)>>,
    pub has_set_calls: bool,
    /// GROUP BY has ROLLUP, CUBE or GROUPING SETS.
    pub has_grouping_sets: bool,
    /// VALUES may call set-returning functions: it is the only row of an INSERT.
    pub values_allow_sets: bool,
}

/// Whether an expression has a call of the kind whose columns begin at `base`.
pub(super) fn has_call_of(expr: &Expr, base: usize) -> bool {
    any(expr, &|part| matches!(part, Expr::Column { position, .. } if (base..base + AGGREGATE_BASE).contains(position)))
}

/// Whether a clause is computed from the rows that are left after grouping.
pub(super) fn is_output_clause(clause: Clause) -> bool {
    matches!(clause, Clause::Select | Clause::OrderBy)
}
