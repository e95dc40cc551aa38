//! The value that an expression such as `now() - interval '1 day'` has while a statement is planned.
//!
//! It serves estimates only. The plan keeps the expression, because it may run later and in another session.

use crate::{
    base::types::{DataType, TypeKind},
    sql::{
        expr::{
            self, Expr,
            evaluate::own_volatility,
            function::{Function, Volatility},
        },
        plan::{
            expressions::{any, size},
            statistics::Statistics,
        },
    },
};

/// A condition is estimated many times, so a larger expression is not worth computing.
const NODES_MAX: usize = 32;

/// A literal to compare with the statistics of a column of this type. `None` if `value` is one already, or cannot be computed yet.
pub fn estimated(value: &Expr, column: DataType, known: &dyn Statistics) -> Option<Expr> {
    let is_wider = super::zoned_bounds::is_widened(column, value.data_type().bare());
    let is_final = matches!(value, Expr::Literal { .. }) && !is_wider;
    if is_final || any(value, &|part| !is_computable(part)) || size(value) > NODES_MAX {
        return None;
    }
    let value = match is_wider {
        true => Expr::Cast { operand: Box::new(value.clone()), to: DataType::of(column.kind), explicit: true },
        false => value.clone(),
    };
    Some(Expr::Literal { value: expr::constant(&value, known.clock()?).ok()?, data_type: value.data_type() })
}

/// Whether a part needs nothing but its operands, the time and the session's zone and formats.
fn is_computable(part: &Expr) -> bool {
    match part {
        Expr::Literal { .. } => true,
        Expr::Column { .. } | Expr::Parameter { .. } | Expr::Subplan { .. } => false,
        Expr::Call { function, .. }
            if function.runs_on_coordinator() || function.reads_catalog() || function.reads_settings() =>
        {
            false
        }
        // As in `($1 || ' days')::interval`.
        Expr::Call { function: Function::Concatenate, .. } => true,
        Expr::Chain { links, .. } if links.iter().all(|link| link.0 == Function::Concatenate) => true,
        _ => match own_volatility(part) {
            // Folding leaves such a text uncomputed if it is long.
            Volatility::Immutable => !part.data_type().kind.is_textual(),
            Volatility::Stable => is_time(part) || part.children().into_iter().any(is_time),
            Volatility::Volatile => false,
        },
    }
}

fn is_time(expr: &Expr) -> bool {
    use TypeKind::{Date, Interval, Time, Timestamp, Timestamptz, Timetz};
    matches!(expr.data_type().kind, Date | Interval | Time | Timestamp | Timestamptz | Timetz)
}
