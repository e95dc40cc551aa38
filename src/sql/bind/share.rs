//! Operands that a construct uses more than once, such as `x` in `x BETWEEN a AND b`.
//!
//! A copy for each use would evaluate a volatile operand several times, and would double the expression with each level of
//! nesting. So the operand becomes a value of an [`Expr::Let`]. Columns and constants stay as they are: they cost nothing, and
//! the optimizer looks for them to choose an index.

use super::{BindContext, size::count_implied};
use crate::{
    base::fiber,
    error::Result,
    sql::{
        expr::{Expr, cast::is_relabel, function::Volatility, volatility},
        plan::expressions::size,
    },
};

/// Nodes of a constant expression that [`Shared::bound`] still copies.
const SMALL_NODES_MAX: usize = 16;

/// The operands of one construct.
#[derive(Default)]
pub(super) struct Shared {
    values: Vec<Expr>,
}

impl Shared {
    /// What stands for an operand at each use. A row constructor stays one, since it compares field by field.
    pub fn operand(&mut self, operand: Expr) -> Expr {
        match operand {
            Expr::Row(fields) => {
                Expr::Row(fields.into_iter().map(|field| fiber::recurse(|| self.operand(field))).collect())
            }
            plain if is_plain(&plain) => plain,
            value => {
                let local = Expr::Local { index: self.values.len(), data_type: value.data_type() };
                self.values.push(value);
                local
            }
        }
    }

    /// The same for an operand of BETWEEN, where a small constant such as `now() - $1` may bound an index scan.
    pub fn bound(&mut self, operand: Expr) -> Expr {
        if is_small_constant(&operand) { operand } else { self.operand(operand) }
    }

    /// The whole construct, given its `body` over the operands.
    pub fn around(self, body: Expr) -> Expr {
        if self.values.is_empty() { body } else { Expr::Let { values: self.values, body: Box::new(body) } }
    }
}

/// One more use of what [`Shared`] gave, or of a table's columns as a row.
pub(super) fn repeat(context: &BindContext<'_>, expr: &Expr) -> Result<Expr> {
    // The text of each use pays for one node.
    count_implied(context, size(expr) - 1)?;
    Ok(expr.clone())
}

/// It includes everything whose type is still undecided, which each use decides for itself.
fn is_plain(expr: &Expr) -> bool {
    let is_leaf = |expr: &Expr| {
        matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. } | Expr::Subplan { .. })
    };
    match expr {
        Expr::Cast { operand, to, .. } => {
            let from = operand.data_type();
            is_leaf(operand) && (is_relabel(from, *to) || (from.kind.is_integer() && to.kind.is_integer() && !to.array))
        }
        Expr::Array { elements, .. } => elements.is_empty(),
        other => is_leaf(other),
    }
}

fn is_small_constant(expr: &Expr) -> bool {
    let (mut open, mut nodes) = (vec![expr], 0);
    while let Some(part) = open.pop() {
        nodes += 1;
        if nodes > SMALL_NODES_MAX || matches!(part, Expr::Column { .. }) {
            return false;
        }
        open.extend(part.children());
    }
    volatility(expr) < Volatility::Volatile
}
