//! Assignment to an element or a slice of an array, and the array functions of the registry.

use super::{Call, boolean, integer, members, rows_of};
use crate::{
    base::{
        sqlstate::SqlState,
        value::{ARRAY_DIMENSIONS_MAX, Array, ArrayBuilder, Value, too_many_dimensions},
    },
    error::{Error, Result},
    sql::expr::{
        kinds::{ARRAY, BOOL, ELEMENT, INT4},
        registry::{Entry, Rows, internal, scalar, set_of},
    },
};
use std::{ops::RangeInclusive, sync::Arc};

pub(crate) const ENTRIES: &[Entry] = &[
    // The array, the new element, and an index for each dimension.
    internal("array_assign", assign_element).nullable(),
    // The array, an array of new elements, and two bounds for each dimension. `false` stands for a bound that was left out.
    internal("array_assign_slice", assign_slice).nullable(),
    set_of("generate_subscripts", &[ARRAY, INT4, BOOL], INT4, subscripts).optional(1),
    scalar("width_bucket", &[ELEMENT, ARRAY], INT4, width_bucket),
];

fn subscript_error(message: &str) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

/// The array, the new value and the subscripts of a call. NULL counts as the empty array.
fn parts(arguments: &[Value]) -> Result<(Array, &Value, &[Value])> {
    let [array, value, subscripts @ ..] = arguments else {
        return Err(Error::internal("an assignment lacks arguments"));
    };
    if subscripts.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null"));
    }
    let array = if let Value::Array(array) = array { Array::clone(array) } else { Array::from_values(Vec::new()) };
    Ok((array, value, subscripts))
}

fn assign_element(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (array, value, subscripts) = parts(arguments)?;
    if !array.dimensions.is_empty() && array.dimensions.len() != subscripts.len() {
        return Err(subscript_error("wrong number of array subscripts"));
    }
    let ranges: Vec<_> = subscripts.iter().filter_map(Value::as_integer).map(|index| index..=index).collect();
    assign(array, &ranges, std::slice::from_ref(value))
}

fn assign_slice(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (array, source, subscripts) = parts(arguments)?;
    let Value::Array(source) = source else { return Ok(arguments[0].clone()) };
    let (bounds, _) = subscripts.as_chunks::<2>();
    if !array.dimensions.is_empty() && bounds.len() > array.dimensions.len() {
        return Err(subscript_error("wrong number of array subscripts"));
    }
    let mut ranges = Vec::new();
    for number in 0..bounds.len().max(array.dimensions.len()) {
        let own = array.dimensions.get(number).map(range_of);
        let given = |side: usize| bounds.get(number).and_then(|pair| pair[side].as_integer());
        let (low, high) = (given(0).or(own.as_ref().map(|it| *it.start())), given(1).or(own.map(|it| *it.end())));
        let (low, high) =
            low.zip(high).ok_or_else(|| subscript_error("array slice subscript must provide both boundaries"))?;
        if low > high {
            return Err(subscript_error("upper bound cannot be less than lower bound"));
        }
        ranges.push(low..=high);
    }
    assign(array, &ranges, &source.values)
}

fn range_of(&(length, low): &(u32, i32)) -> RangeInclusive<i64> {
    i64::from(low)..=i64::from(low) + i64::from(length) - 1
}

fn length_of(range: &RangeInclusive<i64>) -> usize {
    usize::try_from(range.end().saturating_sub(*range.start())).map_or(0, |distance| distance.saturating_add(1))
}

/// Puts values into a range of each dimension. Only an empty array and one of a single dimension grow.
fn assign(mut array: Array, ranges: &[RangeInclusive<i64>], values: &[Value]) -> Result<Value> {
    if ranges.len() > ARRAY_DIMENSIONS_MAX {
        return Err(too_many_dimensions(ranges.len()));
    }
    let count = ranges.iter().map(length_of).fold(1, usize::saturating_mul);
    ArrayBuilder::check_copies(&Value::Null, count)?;
    if values.len() < count {
        return Err(subscript_error("source array too small"));
    }
    let dimension = |range: &RangeInclusive<i64>| (length_of(range) as u32, *range.start() as i32);
    match (&array.dimensions[..], ranges) {
        ([], _) => {
            array = Array { dimensions: ranges.iter().map(dimension).collect(), values: vec![Value::Null; count] }
        }
        ([own], [range]) => {
            let own = range_of(own);
            let whole = *own.start().min(range.start())..=*own.end().max(range.end());
            ArrayBuilder::check_copies(&Value::Null, length_of(&whole))?;
            array.values.splice(0..0, std::iter::repeat_n(Value::Null, (own.start() - whole.start()) as usize));
            array.values.resize(length_of(&whole), Value::Null);
            array.dimensions = vec![dimension(&whole)];
        }
        _ => {}
    }
    let mut positions = vec![0];
    for (range, own) in ranges.iter().zip(array.dimensions.iter().map(range_of)) {
        if !own.contains(range.start()) || !own.contains(range.end()) {
            return Err(subscript_error("array subscript out of range"));
        }
        let (length, low) = (length_of(&own), *own.start());
        let within = |outer: usize| range.clone().map(move |index| outer * length + (index - low) as usize);
        positions = positions.into_iter().flat_map(within).collect();
    }
    positions.into_iter().zip(values).for_each(|(position, value)| array.values[position] = value.clone());
    array.values = members(array.values.into_iter())?;
    Ok(Value::Array(Arc::new(array)))
}

fn subscripts(_: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let number = usize::try_from(integer(arguments, 1)? - 1).ok();
    let dimension =
        if let Value::Array(array) = &arguments[0] { number.and_then(|it| array.dimensions.get(it)) } else { None };
    let Some(range) = dimension.map(range_of) else { return Ok(rows_of(Vec::new())) };
    let values = range.map(|index| Ok(Value::Int4(index as i32)));
    Ok(if arguments.len() > 2 && boolean(arguments, 2)? { Box::new(values.rev()) } else { Box::new(values) })
}

/// How many of the ascending thresholds the value has reached.
fn width_bucket(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let ([value, Value::Array(thresholds)], [data_type, _]) = (arguments, call.types) else { return Ok(Value::Null) };
    if thresholds.dimensions.len() > 1 {
        return Err(subscript_error("thresholds must be one-dimensional array"));
    }
    if thresholds.values.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "thresholds array must not contain NULLs"));
    }
    Ok(Value::Int4(thresholds.values.partition_point(|it| it.compare_as(value, *data_type).is_le()) as i32))
}
