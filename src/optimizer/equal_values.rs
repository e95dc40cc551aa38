//! Values that are equal but differ, such as 1.0 and 1.00. A condition that can tell them apart must stay above their group.

use super::descend;
use crate::{
    base::types::{DataType, TypeKind},
    sql::expr::{Expr, cast::is_relabel, collation_key::collated_operand, function::Function},
};

/// Whether a condition gives one answer for all rows whose columns are equal.
pub fn treats_alike(expr: &Expr) -> bool {
    let compares = match expr {
        Expr::Column { data_type, .. } => return !has_variants(*data_type),
        Expr::Compare { .. } | Expr::CompareRows { .. } | Expr::IsNull { .. } => true,
        Expr::InList { .. } | Expr::InSorted { .. } => true,
        Expr::Call { function, .. } => matches!(function, Function::Quantified { .. }),
        _ => false,
    };
    expr.children().into_iter().all(|child| descend(|| if compares { stays_equal(child) } else { treats_alike(child) }))
}

/// Whether an expression has equal values for all such rows.
fn stays_equal(expr: &Expr) -> bool {
    let operand = match expr {
        Expr::Column { .. } => return true,
        Expr::Cast { operand, to, .. } if keeps_equality(operand.data_type(), *to) => &**operand,
        // A row in the type in which it compares.
        Expr::Coalesce { operands, .. } if operands.len() == 1 => &operands[0],
        Expr::Call { arguments, .. } if collated_operand(expr).is_some() => &arguments[0],
        _ => return treats_alike(expr),
    };
    descend(|| stays_equal(operand))
}

fn keeps_equality(from: DataType, to: DataType) -> bool {
    from.kind.is_number() && to.kind.is_number() || from.kind == to.kind && is_relabel(from, to)
}

/// Whether equal values of a type, or of its arrays, can differ.
fn has_variants(data_type: DataType) -> bool {
    match data_type.kind {
        TypeKind::Numeric => data_type.precision_and_scale().is_none(),
        TypeKind::Bpchar => data_type.length().is_none(),
        // Floats have two zeros.
        TypeKind::Float4 | TypeKind::Float8 | TypeKind::Interval | TypeKind::Jsonb => true,
        kind => kind.is_citext() || kind.is_row(),
    }
}
