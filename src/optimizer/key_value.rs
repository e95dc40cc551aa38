//! Values that a predicate compares a column with, as values of the column's own type, so that they can be keys.

use crate::{
    base::{
        convert,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Expr, function::Volatility, volatility},
        plan::expressions::{data_type, is_free_of_columns},
    },
};

/// Whether an expression has one value for the whole statement.
pub fn is_constant(expr: &Expr) -> bool {
    is_free_of_columns(expr) && volatility(expr) < Volatility::Volatile
}

/// The column that an expression is, or an integer column that it widens.
pub fn column_of(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Column { position, .. } => Some(*position),
        Expr::Cast { operand, to, .. } if is_integer(*to) => match &**operand {
            Expr::Column { position, data_type } if is_integer(*data_type) => Some(*position),
            _ => None,
        },
        _ => None,
    }
}

pub fn is_integer(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8) && !data_type.array
}

fn width(data_type: DataType) -> u8 {
    match data_type.kind {
        TypeKind::Int2 => 2,
        TypeKind::Int4 => 4,
        _ => 8,
    }
}

/// A constant as a key of a column; a bound with it says all that the predicate says. `equality`: it is compared with `=` (a
/// value that does not fit then finds nothing).
pub fn key_value(value: &Expr, column: DataType, equality: bool) -> Option<Expr> {
    let from = data_type(value);
    if column.array {
        return None;
    }
    if from.array {
        // Elements are taken as they are, so they must be of the column's kind. An integer that does not fit has no key.
        let text = |kind| matches!(kind, TypeKind::Text | TypeKind::Varchar);
        let same = from.kind == column.kind || (text(from.kind) && text(column.kind));
        let same = same || (from.kind.is_integer() && column.kind.is_integer());
        return (same && equality).then(|| value.clone());
    }
    match (from.kind, column.kind) {
        (from, to) if from == to => Some(value.clone()),
        (TypeKind::Text | TypeKind::Varchar, TypeKind::Text | TypeKind::Varchar) => Some(value.clone()),
        _ if is_integer(from) && is_integer(column) => integer(value, from, column, equality),
        _ => None,
    }
}

/// The same for the bound of a scan, which takes an integer parameter of any width as it is: the key encoder checks that it fits.
/// Many drivers send all integers as `bigint`.
pub fn bound_value(value: &Expr, column: DataType, equality: bool) -> Option<Expr> {
    match value {
        Expr::Parameter { data_type, .. }
            if is_integer(*data_type) && is_integer(column) && width(*data_type) > width(column) =>
        {
            Some(value.clone())
        }
        _ => key_value(value, column, equality),
    }
}

fn integer(value: &Expr, from: DataType, column: DataType, equality: bool) -> Option<Expr> {
    let cast = |operand: &Expr| Expr::Cast { operand: Box::new(operand.clone()), to: column, explicit: false };
    if width(from) <= width(column) {
        return Some(cast(value));
    }
    if let Expr::Literal { value: literal, .. } = value {
        let number = match literal {
            Value::Int8(number) => *number,
            Value::Int4(number) => i64::from(*number),
            Value::Null => return Some(null(column)),
            _ => return None,
        };
        return match convert::integer(number, column.kind).ok() {
            Some(value) => Some(Expr::Literal { value, data_type: column }),
            None => equality.then(|| null(column)),
        };
    }
    if !equality {
        return None;
    }
    // A value of a wider type: one that does not fit becomes NULL, which equals nothing.
    let (low, high) = match column.kind {
        TypeKind::Int2 => (i64::from(i16::MIN), i64::from(i16::MAX)),
        _ => (i64::from(i32::MIN), i64::from(i32::MAX)),
    };
    let limit = |operator: Comparison, bound: i64| Expr::Compare {
        operator,
        left: Box::new(Expr::Cast {
            operand: Box::new(value.clone()),
            to: DataType::of(TypeKind::Int8),
            explicit: false,
        }),
        right: Box::new(Expr::Literal { value: Value::Int8(bound), data_type: DataType::of(TypeKind::Int8) }),
    };
    let fits = Expr::And(vec![limit(Comparison::GreaterOrEqual, low), limit(Comparison::LessOrEqual, high)]);
    Some(Expr::Case { branches: vec![(fits, cast(value))], otherwise: None, data_type: column })
}

fn null(data_type: DataType) -> Expr {
    Expr::Literal { value: Value::Null, data_type }
}
