//! The usual expressions of VALUES, without the evaluator of batches, whose setup costs several times as much as they do.
//!
//! None of them has an effect or reads a setting. At any other expression, and at an error, the general evaluator starts over.

use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::expr::{
        Context, Expr,
        cast::is_relabel,
        convert::convert,
        evaluate::{is_whole_operator, whole_values},
    },
};

const DEPTH_MAX: usize = 4;

/// The value of a literal, a parameter or `now()`, of integer arithmetic, or of a cast between integers or between strings.
#[inline]
pub(super) fn simple_value(expr: &Expr, context: &Context) -> Option<Value> {
    value_within(DEPTH_MAX, expr, context)
}

#[inline]
fn value_within(depth: usize, expr: &Expr, context: &Context) -> Option<Value> {
    match expr {
        Expr::Literal { value, .. } => Some(value.clone()),
        Expr::Parameter { number, .. } => context.parameters.get(*number).cloned(),
        _ => computed(depth.checked_sub(1)?, expr, context),
    }
}

fn computed(depth: usize, expr: &Expr, context: &Context) -> Option<Value> {
    let is_integer = |it: DataType| !it.array && it.kind.is_integer();
    let is_string =
        |it: DataType| !it.array && matches!(it.kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Bpchar);
    match expr {
        Expr::Call { function, arguments, data_type } => match &arguments[..] {
            [] if function.overloads().any(|overload| overload.name == "now") => {
                Some(Value::Timestamptz(context.transaction_timestamp()))
            }
            [left, right] if is_integer(*data_type) && is_whole_operator(*function) => {
                let (left, right) = (value_within(depth, left, context)?, value_within(depth, right, context)?);
                whole_values(*function, &left, &right)?.ok()
            }
            _ => None,
        },
        Expr::Cast { operand, to, explicit } => {
            let from = operand.data_type();
            (is_integer(from) && is_integer(*to) || is_string(from) && is_string(*to)).then_some(())?;
            let value = value_within(depth, operand, context)?;
            if value.is_null() || is_relabel(from, *to) {
                return Some(value);
            }
            let converted = convert(&value, from, *to, *explicit, context).ok()?;
            fiber::charge(value.heap_bytes() + converted.heap_bytes());
            Some(converted)
        }
        _ => None,
    }
}
