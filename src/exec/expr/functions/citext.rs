//! The pattern matching and the aggregates of `citext`.

use super::{Call, regexp};
use crate::{
    base::{types::Order, value::Value},
    error::Result,
    sql::expr::{
        function::Function,
        kinds::{BOOL, CITEXT, TEXT},
        registry::{AggregateKernel, Entry, aggregate, operator},
    },
};
use std::cmp::Ordering;

const EXTENSION: &str = "citext";

pub(crate) const ENTRIES: &[Entry] = &[
    operator("~~", &[CITEXT, TEXT], BOOL, |call, values| apply(call, Function::InsensitiveLike, values))
        .of_extension(EXTENSION),
    operator("!~~", &[CITEXT, TEXT], BOOL, |call, values| apply(call, Function::NotInsensitiveLike, values))
        .of_extension(EXTENSION),
    operator("~", &[CITEXT, TEXT], BOOL, |call, values| {
        apply(call, Function::of(&regexp::INSENSITIVE_MATCHES), values)
    })
    .of_extension(EXTENSION),
    operator("!~", &[CITEXT, TEXT], BOOL, |call, values| {
        apply(call, Function::of(&regexp::NOT_INSENSITIVE_MATCHES), values)
    })
    .of_extension(EXTENSION),
    aggregate("min", &[CITEXT], CITEXT, extreme(|state, row| keep(state, row, Ordering::Less))).of_extension(EXTENSION),
    aggregate("max", &[CITEXT], CITEXT, extreme(|state, row| keep(state, row, Ordering::Greater)))
        .of_extension(EXTENSION),
];

fn apply(call: &Call<'_>, function: Function, values: &[Value]) -> Result<Value> {
    super::call(&Call { function, ..*call }, values)
}

const fn extreme(step: fn(&mut Vec<Value>, &[Value]) -> Result<()>) -> AggregateKernel {
    AggregateKernel { step, finish: |state, _| Ok(state.first().cloned().unwrap_or(Value::Null)) }
}

fn keep(state: &mut Vec<Value>, row: &[Value], wanted: Ordering) -> Result<()> {
    let is_better =
        |value: &&Value| state.first().is_none_or(|best| Order::Caseless.compare_values(value, best) == wanted);
    if let Some(value) = row.first().filter(|value| !value.is_null()).filter(is_better) {
        *state = vec![value.clone()];
    }
    Ok(())
}
