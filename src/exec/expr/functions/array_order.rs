//! The functions that put the first dimension of an array in another order.

use super::{Call, boolean, integer};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{Order, TypeKind},
        value::{Array, Value},
    },
    error::{Error, Result},
    sql::expr::{
        kinds::{ARRAY, BOOL, INT4},
        registry::{Entry, scalar},
    },
};
use std::{cmp::Ordering, sync::Arc};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("array_reverse", &[ARRAY], ARRAY, |_, it| Ok(arranged(&it[0], |slices| slices.reverse()))).overridable(),
    scalar("array_sort", &[ARRAY, BOOL, BOOL], ARRAY, sort).optional(2).overridable(),
    scalar("array_shuffle", &[ARRAY], ARRAY, |call, it| Ok(arranged(&it[0], |slices| shuffle(call, slices))))
        .volatile()
        .overridable(),
    scalar("array_sample", &[ARRAY, INT4], ARRAY, sample).volatile().overridable(),
];

fn length(array: &Array) -> usize {
    array.dimensions.first().map_or(0, |(length, _)| *length as usize)
}

/// `arrange` gets the values at each subscript of the first dimension, and may drop some.
fn arranged(value: &Value, arrange: impl FnOnce(&mut Vec<&[Value]>)) -> Value {
    let Value::Array(array) = value else { return Value::Null };
    fiber::charge(20 * array.values.len());
    let mut slices = Vec::from_iter(array.values.chunks((array.values.len() / length(array).max(1)).max(1)));
    arrange(&mut slices);
    if slices.is_empty() {
        return Value::array(Vec::new());
    }
    let mut dimensions = array.dimensions.clone();
    dimensions[0].0 = slices.len() as u32;
    Value::Array(Arc::new(Array { dimensions, values: slices.concat() }))
}

fn shuffle(call: &Call<'_>, slices: &mut [&[Value]]) {
    for last in (1..slices.len()).rev() {
        fiber::charge(50);
        slices.swap(last, (call.context.draw() % (last as u128 + 1)) as usize);
    }
}

fn sample(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let available = if let Value::Array(array) = &arguments[0] { length(array) } else { 0 };
    let Some(count) = usize::try_from(integer(arguments, 1)?).ok().filter(|count| *count <= available) else {
        return Err(Error::new(
            SqlState::INVALID_PARAMETER_VALUE,
            format!("sample size must be between 0 and {available}"),
        ));
    };
    let mut sampled = arranged(&arguments[0], |slices| {
        shuffle(call, slices);
        slices.truncate(count);
    });
    if let Value::Array(array) = &mut sampled {
        Arc::make_mut(array).dimensions.iter_mut().take(1).for_each(|(_, lower)| *lower = 1);
    }
    Ok(sampled)
}

fn sort(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let element = call.types[0].element();
    if element.kind == TypeKind::Json {
        return Err(Error::new(SqlState::UNDEFINED_FUNCTION, "could not identify a comparison function for type json"));
    }
    let descending = arguments.len() > 1 && boolean(arguments, 1)?;
    let nulls_first = if arguments.len() > 2 { boolean(arguments, 2)? } else { descending };
    let order = Order::of(element);
    let ascending = |a: &Value, b: &Value| match (a.is_null(), b.is_null()) {
        (false, false) => order.compare_values(a, b),
        (a, b) => a.cmp(&b),
    };
    let compare = |a: &&[Value], b: &&[Value]| {
        fiber::charge(50 * a.len());
        let first = a.iter().zip(*b).map(|(a, b)| ascending(a, b)).find(|it| it.is_ne()).unwrap_or(Ordering::Equal);
        let has_null = matches!((a, b), ([a], [b]) if a.is_null() || b.is_null());
        if has_null && nulls_first || !has_null && descending { first.reverse() } else { first }
    };
    Ok(arranged(&arguments[0], |slices| slices.sort_by(compare)))
}
