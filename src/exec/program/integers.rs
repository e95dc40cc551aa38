//! Evaluates expressions of integers and truth values as machine words. Copying and dropping values costs more than their arithmetic.
//!
//! It gives up at NULL and at any error.

use crate::{
    base::{types::TypeKind, value::Value},
    sql::{
        expr::{
            Expr,
            evaluate::{integer_of, is_whole_operator, whole_words},
        },
        plan::expressions::any,
    },
};

/// The type of an expression, if [`value`] can compute all its parts.
pub fn kind_of(expr: &Expr) -> Option<TypeKind> {
    (!any(expr, &|part| !is_supported(part))).then(|| expr.data_type().kind)
}

fn is_supported(part: &Expr) -> bool {
    let is_integer = |expr: &Expr| !expr.data_type().array && expr.data_type().kind.is_integer();
    match part {
        Expr::Column { data_type, .. } | Expr::Literal { data_type, .. } => {
            is_integer(part) || !data_type.array && data_type.kind == TypeKind::Bool
        }
        Expr::Call { function, arguments, .. } => {
            is_integer(part) && arguments.len() == 2 && is_whole_operator(*function)
        }
        Expr::Cast { operand, .. } => is_integer(part) && is_integer(operand),
        Expr::Compare { .. } | Expr::And(_) | Expr::Or(_) | Expr::Not(_) => true,
        _ => false,
    }
}

/// The value of an expression of that type.
#[inline]
pub fn value(expr: &Expr, kind: TypeKind, row: &[Value]) -> Option<Value> {
    let word = word(expr, row)?;
    if kind == TypeKind::Bool { Some(Value::Bool(word != 0)) } else { integer_of(kind, word) }
}

#[inline]
fn word(expr: &Expr, row: &[Value]) -> Option<i64> {
    let value = match expr {
        Expr::Column { position, .. } => row.get(*position)?,
        Expr::Literal { value, .. } => value,
        _ => return computed(expr, row),
    };
    match *value {
        Value::Bool(truth) => Some(truth.into()),
        Value::Int2(number) => Some(number.into()),
        Value::Int4(number) => Some(number.into()),
        Value::Int8(number) => Some(number),
        _ => None,
    }
}

fn computed(expr: &Expr, row: &[Value]) -> Option<i64> {
    match expr {
        Expr::Call { function, arguments, data_type } => {
            let [left, right] = &arguments[..] else { return None };
            within(data_type.kind, whole_words(*function, word(left, row)?, word(right, row)?)?)
        }
        Expr::Cast { operand, to, .. } => within(to.kind, word(operand, row)?),
        Expr::Compare { operator, left, right } => {
            Some(operator.holds(word(left, row)?.cmp(&word(right, row)?)).into())
        }
        Expr::And(parts) => decide(parts, 0, row),
        Expr::Or(parts) => decide(parts, 1, row),
        Expr::Not(operand) => Some(1 - word(operand, row)?),
        _ => None,
    }
}

#[inline]
fn within(kind: TypeKind, number: i64) -> Option<i64> {
    let fits = match kind {
        TypeKind::Int2 => i16::try_from(number).is_ok(),
        TypeKind::Int4 => i32::try_from(number).is_ok(),
        _ => true,
    };
    fits.then_some(number)
}

/// AND, whose `decisive` value is 0, or OR.
fn decide(parts: &[Expr], decisive: i64, row: &[Value]) -> Option<i64> {
    for part in parts {
        if word(part, row)? == decisive {
            return Some(decisive);
        }
    }
    Some(1 - decisive)
}
