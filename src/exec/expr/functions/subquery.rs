//! The kernel through which an expression runs an uncorrelated subquery when it first needs its value.

use super::Call;
use crate::{
    base::{
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr,
        host::{self, HostCall},
        registry::{Entry, find_internal, internal},
    },
};
use std::sync::Arc;

const SUBPLAN: &str = "subplan";
/// Volatile, so that the optimizer keeps the call even if nothing reads its value.
const WITH_EFFECTS: &str = "volatile_subplan";

pub(crate) const ENTRIES: &[Entry] =
    &[internal(SUBPLAN, value).stable().on_coordinator(), internal(WITH_EFFECTS, value).volatile().on_coordinator()];

/// The call that gives the value of a subplan. Its argument counts from 1, as EXPLAIN does.
pub fn when_needed(number: usize, data_type: DataType, has_effects: bool) -> Result<Expr> {
    let number = Expr::Literal { value: Value::Int8(number as i64 + 1), data_type: DataType::of(TypeKind::Int8) };
    Ok(Expr::Call {
        function: find_internal(if has_effects { WITH_EFFECTS } else { SUBPLAN })?,
        arguments: vec![number],
        data_type,
    })
}

/// Such a call as the key of a gate. If the subquery fails, the error waits for the first row behind the gate that needs the value.
pub fn for_gate(mut call: Expr) -> Expr {
    if let Expr::Call { arguments, .. } = &mut call {
        arguments.push(Expr::Literal { value: Value::Bool(true), data_type: DataType::of(TypeKind::Bool) });
    }
    call
}

/// The number of the subplan, if an expression is such a call.
pub fn needed_by(expr: &Expr) -> Option<usize> {
    let Expr::Call { function, arguments, .. } = expr else { return None };
    let [Expr::Literal { value, .. }, ..] = &arguments[..] else { return None };
    function
        .entry()
        .filter(|entry| matches!(entry.signature.name, SUBPLAN | WITH_EFFECTS))
        .and_then(|_| number_of(value))
}

fn number_of(value: &Value) -> Option<usize> {
    usize::try_from(value.as_integer()?).ok()?.checked_sub(1)
}

fn value(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let number = arguments.first().and_then(number_of).ok_or_else(|| Error::internal("a subquery without a number"))?;
    let is_early = arguments.len() > 1;
    match call.context.subquery_value(number) {
        Some(Err(_)) if is_early => Ok(Value::Null),
        Some(result) => result,
        None => host::call(HostCall::Subquery { number, context: Arc::new(call.context.clone()), is_early }),
    }
}
