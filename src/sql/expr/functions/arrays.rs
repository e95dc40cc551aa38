//! Functions on arrays, and those on any type.

use super::{Call, append, charged, integer, members};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::Order,
        value::{ARRAY_DIMENSIONS_MAX, Array, ArrayBuilder, Value, too_many_dimensions},
    },
    error::{Error, Result},
    sql::expr::{
        Comparison,
        convert::to_text,
        function::Function as F,
        kinds::{ANY, ARRAY, COMPATIBLE, ELEMENT, INT4, INT4_ARRAY, TEXT, TEXT_ARRAY},
        resolve::{Signature, signature},
    },
};
use std::{cmp::Ordering, iter, ops::Range, sync::Arc};

/// Functions of this file.
pub const SIGNATURES: &[Signature<F>] = &[
    signature("nullif", F::NullIf, &[COMPATIBLE, COMPATIBLE], COMPATIBLE).nullable(),
    signature("num_nulls", F::NumNulls, &[ANY], INT4).variadic().nullable(),
    signature("num_nonnulls", F::NumNonNulls, &[ANY], INT4).variadic().nullable(),
    signature("array_position", F::ArrayPosition, &[ARRAY, ELEMENT, INT4], INT4).optional(1).nullable(),
    signature("array_positions", F::ArrayPositions, &[ARRAY, ELEMENT], INT4_ARRAY).nullable(),
    signature("array_length", F::ArrayLength, &[ARRAY, INT4], INT4),
    signature("array_upper", F::ArrayUpper, &[ARRAY, INT4], INT4),
    signature("array_lower", F::ArrayLower, &[ARRAY, INT4], INT4),
    signature("array_ndims", F::ArrayNdims, &[ARRAY], INT4),
    signature("array_dims", F::ArrayDims, &[ARRAY], TEXT),
    signature("cardinality", F::Cardinality, &[ARRAY], INT4),
    signature("array_append", F::ArrayAppend, &[ARRAY, ELEMENT], ARRAY).nullable(),
    signature("array_prepend", F::ArrayPrepend, &[ELEMENT, ARRAY], ARRAY).nullable(),
    signature("array_cat", F::ArrayConcatenate, &[ARRAY, ARRAY], ARRAY).nullable(),
    signature("array_remove", F::ArrayRemove, &[ARRAY, ELEMENT], ARRAY).nullable(),
    signature("array_replace", F::ArrayReplace, &[ARRAY, ELEMENT, ELEMENT], ARRAY).nullable(),
    signature("array_to_string", F::ArrayToString, &[ARRAY, TEXT, TEXT], TEXT).optional(1).nullable().stable(),
    signature("string_to_array", F::StringToArray, &[TEXT, TEXT, TEXT], TEXT_ARRAY).optional(1).nullable(),
    signature("array_fill", F::ArrayFill, &[ELEMENT, INT4_ARRAY, INT4_ARRAY], ARRAY).optional(1).nullable(),
    signature("trim_array", F::TrimArray, &[ARRAY, INT4], ARRAY),
];

/// Computes a function of this file.
pub(crate) fn call(call: &Call<'_>, arguments: &[Value]) -> Result<Option<Value>> {
    let order = Order::uncollated(call.types.first().copied().unwrap_or(call.result));
    let value = match call.function {
        F::NullIf => {
            let [left, right] = arguments else { return Err(Error::internal("nullif wants two arguments")) };
            let same = !left.is_null() && !right.is_null() && compare(left, right, order).is_eq();
            if same { Value::Null } else { left.clone() }
        }
        F::NumNulls => Value::Int4(arguments.iter().filter(|value| value.is_null()).count() as i32),
        F::NumNonNulls => Value::Int4(arguments.iter().filter(|value| !value.is_null()).count() as i32),
        F::Quantified { comparison, all } => quantified(comparison, all, arguments, order)?,
        F::AmongRows { negated } => among_rows(negated, arguments, order)?,
        F::Subscript => subscript(arguments)?,
        F::Slice => slice(arguments)?,
        F::ArrayContains => Value::Bool(contains(array(arguments, 0)?, array(arguments, 1)?, order)),
        F::ArrayContainedBy => Value::Bool(contains(array(arguments, 1)?, array(arguments, 0)?, order)),
        F::ArrayOverlaps => Value::Bool(overlaps(array(arguments, 0)?, array(arguments, 1)?, order)),
        F::ArrayPosition | F::ArrayPositions => positions(call.function, arguments, order)?,
        F::ArrayLength => dimension(arguments)?.map_or(Value::Null, |(length, _)| Value::Int4(length as i32)),
        F::ArrayLower => dimension(arguments)?.map_or(Value::Null, |(_, low)| Value::Int4(low)),
        F::ArrayUpper => dimension(arguments)?
            .map_or(Value::Null, |(length, low)| Value::Int4(low.wrapping_add(length as i32).wrapping_sub(1))),
        F::ArrayNdims => match array(arguments, 0)?.dimensions.len() {
            0 => Value::Null,
            count => Value::Int4(count as i32),
        },
        F::ArrayDims => dimensions_text(array(arguments, 0)?),
        F::Cardinality => Value::Int4(array(arguments, 0)?.values.len() as i32),
        F::ArrayAppend => add_element(&arguments[0], &arguments[1], false)?,
        F::ArrayPrepend => add_element(&arguments[1], &arguments[0], true)?,
        F::ArrayConcatenate => concatenate(&arguments[0], &arguments[1])?,
        F::ArrayRemove => remove(arguments, order)?,
        F::ArrayReplace => replace(arguments, order)?,
        F::ArrayToString => array_to_string(call, arguments)?,
        F::StringToArray => string_to_array(arguments)?,
        F::ArrayFill => fill(arguments)?,
        F::TrimArray => trim(arguments)?,
        _ => return Ok(None),
    };
    Ok(Some(value))
}

fn array(arguments: &[Value], position: usize) -> Result<&Array> {
    match arguments.get(position) {
        Some(Value::Array(array)) => Ok(array),
        other => Err(Error::internal(format!("argument {} of a function is not an array but {other:?}", position + 1))),
    }
}

/// The elements of an array; none for NULL.
pub(super) fn elements(array: Value) -> Vec<Value> {
    if let Value::Array(array) = array { Arc::unwrap_or_clone(array).values } else { Vec::new() }
}

fn compare(left: &Value, right: &Value, order: Order) -> Ordering {
    fiber::charge(10 + left.heap_bytes().min(right.heap_bytes()) / 4);
    order.compare_values(left, right)
}

fn one_dimension(values: impl Iterator<Item = Value>, low: i32) -> Result<Value> {
    let values = members(values)?;
    let dimensions = if values.is_empty() { Vec::new() } else { vec![(values.len() as u32, low)] };
    Ok(Value::Array(Arc::new(Array { dimensions, values })))
}

/// ANY and ALL with three-valued logic.
fn quantified(comparison: Comparison, all: bool, arguments: &[Value], order: Order) -> Result<Value> {
    let left = &arguments[0];
    if arguments[1].is_null() {
        return Ok(Value::Null);
    }
    let mut unknown = false;
    for member in charged(array(arguments, 1)?.values.iter(), 10) {
        if left.is_null() || member.is_null() {
            unknown = true;
        } else if comparison.holds(compare(left, member, order)) != all {
            return Ok(Value::Bool(!all));
        }
    }
    Ok(if unknown { Value::Null } else { Value::Bool(all) })
}

fn among_rows(negated: bool, arguments: &[Value], order: Order) -> Result<Value> {
    let key = |value: &Value| crate::base::types::comparison_key(value.clone(), order);
    let row = key(&arguments[0]);
    let mut unknown = false;
    for member in charged(array(arguments, 1)?.values.iter(), 10) {
        let (Value::Record(left), Value::Record(right)) = (&row, &key(member)) else {
            return Err(Error::internal("a row is looked for among other values"));
        };
        match rows_equal(left, right) {
            Some(true) => return Ok(Value::Bool(!negated)),
            Some(false) => {}
            None => unknown = true,
        }
    }
    Ok(if unknown { Value::Null } else { Value::Bool(negated) })
}

/// Whether two rows of as many values are equal; `None` if a NULL decides it.
pub(crate) fn rows_equal(left: &[Value], right: &[Value]) -> Option<bool> {
    let mut known = true;
    for (left, right) in left.iter().zip(right) {
        if left.is_null() || right.is_null() {
            known = false;
        } else if left.compare(right).is_ne() {
            return Some(false);
        }
    }
    known.then_some(true)
}

fn check_rank(count: usize) -> Result<()> {
    if count <= ARRAY_DIMENSIONS_MAX { Ok(()) } else { Err(too_many_dimensions(count)) }
}

/// `a[i]…`: NULL outside the array.
fn subscript(arguments: &[Value]) -> Result<Value> {
    let array = array(arguments, 0)?;
    check_rank(arguments.len() - 1)?;
    if array.dimensions.len() != arguments.len() - 1 {
        return Ok(Value::Null);
    }
    let mut at = 0;
    for (number, &(length, low)) in array.dimensions.iter().enumerate() {
        let offset = integer(arguments, number + 1)? - i64::from(low);
        if offset < 0 || offset >= i64::from(length) {
            return Ok(Value::Null);
        }
        at = at * length as usize + offset as usize;
    }
    Ok(array.values.get(at).cloned().unwrap_or(Value::Null))
}

/// `a[low:high]…`: two limits for each dimension, of which the last ones may be left out.
fn slice(arguments: &[Value]) -> Result<Value> {
    let array = array(arguments, 0)?;
    let limit = |position: usize, own: i64| arguments.get(position).and_then(Value::as_integer).unwrap_or(own);
    let of_dimension = |(number, &(length, low)): (usize, &(u32, i32))| {
        let (length, low) = (i64::from(length), i64::from(low));
        let start = (limit(2 * number + 1, low) - low).clamp(0, length);
        let end = (limit(2 * number + 2, low + length - 1).saturating_add(1) - low).clamp(start, length);
        start as usize..end as usize
    };
    let ranges: Vec<Range<usize>> = array.dimensions.iter().enumerate().map(of_dimension).collect();
    if ranges.is_empty() || ranges.iter().any(Range::is_empty) || arguments.len() > 1 + 2 * ranges.len() {
        return one_dimension(iter::empty(), 1);
    }
    // Where each element that is taken stands, dimension by dimension.
    let mut places = vec![0];
    for (range, &(length, _)) in ranges.iter().zip(&array.dimensions) {
        let below = |place: usize| range.clone().map(move |at| place * length as usize + at);
        places = places.into_iter().flat_map(below).collect();
    }
    let values = members(places.into_iter().filter_map(|place| array.values.get(place).cloned()))?;
    let dimensions = ranges.iter().map(|range| (range.len() as u32, 1)).collect();
    Ok(Value::Array(Arc::new(Array { dimensions, values })))
}

/// The values of an array in order, without NULLs.
struct Members<'a> {
    values: Vec<&'a Value>,
    order: Order,
}

impl Members<'_> {
    fn of(array: &Array, order: Order) -> Members<'_> {
        let mut values: Vec<&Value> = charged(array.values.iter(), 2).filter(|value| !value.is_null()).collect();
        values.sort_unstable_by(|a, b| compare(a, b, order));
        Members { values, order }
    }

    fn have(&self, wanted: &Value) -> bool {
        self.values.binary_search_by(|value| compare(value, wanted, self.order)).is_ok()
    }
}

/// Whether all members of `part` are in `whole`; NULLs are in nothing.
fn contains(whole: &Array, part: &Array, order: Order) -> bool {
    let present = Members::of(whole, order);
    part.values.iter().all(|value| present.have(value))
}

fn overlaps(left: &Array, right: &Array, order: Order) -> bool {
    let present = Members::of(left, order);
    charged(right.values.iter(), 2).any(|value| present.have(value))
}

fn positions(function: F, arguments: &[Value], order: Order) -> Result<Value> {
    if arguments[0].is_null() {
        return Ok(Value::Null);
    }
    let (array, wanted) = (array(arguments, 0)?, &arguments[1]);
    if array.dimensions.len() > 1 {
        return Err(Error::unsupported("searching for elements in multidimensional arrays"));
    }
    let low = array.dimensions.first().map_or(1, |dimension| dimension.1);
    let found = array.values.iter().enumerate().filter(|(_, value)| compare(value, wanted, order).is_eq());
    let mut numbers = found.map(|(at, _)| low.wrapping_add(at as i32));
    if function == F::ArrayPositions {
        return one_dimension(numbers.map(Value::Int4), 1);
    }
    let start = match arguments.get(2) {
        Some(Value::Null) => {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "initial position must not be null"));
        }
        Some(_) => integer(arguments, 2)?,
        None => i64::MIN,
    };
    Ok(numbers.find(|&number| i64::from(number) >= start).map_or(Value::Null, Value::Int4))
}

/// Length and lower bound of the dimension that argument 2 names.
fn dimension(arguments: &[Value]) -> Result<Option<(u32, i32)>> {
    let number = integer(arguments, 1)?;
    let place = usize::try_from(number).ok().and_then(|number| number.checked_sub(1));
    Ok(place.and_then(|place| array(arguments, 0).ok()?.dimensions.get(place).copied()))
}

fn dimensions_text(array: &Array) -> Value {
    if array.dimensions.is_empty() {
        return Value::Null;
    }
    let each = array.dimensions.iter().map(|&(length, low)| {
        let high = i64::from(low) + i64::from(length) - 1;
        format!("[{low}:{high}]")
    });
    Value::text(each.collect::<String>())
}

fn not_one_dimension() -> Error {
    Error::new(SqlState::DATA_EXCEPTION, "argument must be empty or one-dimensional array")
}

fn add_element(to: &Value, element: &Value, first: bool) -> Result<Value> {
    let (values, low): (&[Value], i32) = match to {
        Value::Null => (&[], 1),
        Value::Array(array) if array.dimensions.len() <= 1 => {
            (&array.values, array.dimensions.first().map_or(1, |dimension| dimension.1))
        }
        _ => return Err(not_one_dimension()),
    };
    let (before, after) = if first { (Some(element), None) } else { (None, Some(element)) };
    one_dimension(before.into_iter().chain(values).chain(after).cloned(), low)
}

fn concatenate(left: &Value, right: &Value) -> Result<Value> {
    let (left, right) = match (left, right) {
        (Value::Null, other) | (other, Value::Null) => return Ok(other.clone()),
        (Value::Array(left), Value::Array(right)) => (left, right),
        _ => return Err(Error::internal("arrays expected")),
    };
    if left.values.is_empty() {
        return Ok(Value::Array(right.clone()));
    }
    if right.values.is_empty() {
        return Ok(Value::Array(left.clone()));
    }
    let values = members(left.values.iter().chain(&right.values).cloned())?;
    let (a, b) = (left.dimensions.len(), right.dimensions.len());
    let mut dimensions = if a >= b { left.dimensions.clone() } else { right.dimensions.clone() };
    // Of equal rank: end to end. Of ranks that differ by one: the smaller is one more member of the larger.
    let (fits, more) = match a as i64 - b as i64 {
        0 => (left.dimensions[1..] == right.dimensions[1..], right.dimensions[0].0),
        1 => (left.dimensions[1..] == right.dimensions[..], 1),
        -1 => (right.dimensions[1..] == left.dimensions[..], 1),
        _ => (false, 0),
    };
    if !fits {
        let message = "cannot concatenate incompatible arrays";
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    dimensions[0].0 += more;
    Ok(Value::Array(Arc::new(Array { dimensions, values })))
}

fn remove(arguments: &[Value], order: Order) -> Result<Value> {
    if arguments[0].is_null() {
        return Ok(Value::Null);
    }
    let from = array(arguments, 0)?;
    if from.dimensions.len() > 1 {
        return Err(Error::unsupported("removing elements from multidimensional arrays"));
    }
    let low = from.dimensions.first().map_or(1, |dimension| dimension.1);
    let kept = from.values.iter().filter(|value| compare(value, &arguments[1], order).is_ne());
    one_dimension(kept.cloned(), low)
}

fn replace(arguments: &[Value], order: Order) -> Result<Value> {
    if arguments[0].is_null() {
        return Ok(Value::Null);
    }
    let from = array(arguments, 0)?;
    let change = |value: &Value| match compare(value, &arguments[1], order).is_eq() {
        true => arguments[2].clone(),
        false => value.clone(),
    };
    let values = members(from.values.iter().map(change))?;
    Ok(Value::Array(Arc::new(Array { dimensions: from.dimensions.clone(), values })))
}

fn array_to_string(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (Value::Array(array), Value::Text(separator)) = (&arguments[0], &arguments[1]) else { return Ok(Value::Null) };
    let null_text = arguments.get(2).and_then(Value::as_text);
    let element = call.types[0].element();
    let mut out = String::new();
    let mut first = true;
    for value in charged(array.values.iter(), 50) {
        let shown = match value {
            Value::Null => match null_text {
                Some(text) => text.to_owned(),
                None => continue,
            },
            value => to_text(value, element, call.context),
        };
        if !first {
            append(&mut out, separator)?;
        }
        first = false;
        append(&mut out, &shown)?;
    }
    Ok(Value::text(out))
}

/// A NULL delimiter splits between all characters, an empty one not at all.
pub(super) fn string_to_array(arguments: &[Value]) -> Result<Value> {
    let Value::Text(whole) = &arguments[0] else { return Ok(Value::Null) };
    let null_text = arguments.get(2).and_then(Value::as_text);
    let element = |part: &str| if Some(part) == null_text { Value::Null } else { Value::text(part) };
    match &arguments[1] {
        _ if whole.is_empty() => one_dimension(iter::empty(), 1),
        Value::Text(delimiter) if delimiter.is_empty() => one_dimension(iter::once(element(whole)), 1),
        Value::Text(delimiter) => one_dimension(whole.split(&**delimiter).map(element), 1),
        _ => one_dimension(whole.chars().map(|character| element(character.encode_utf8(&mut [0; 4]))), 1),
    }
}

fn fill(arguments: &[Value]) -> Result<Value> {
    let null = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "dimension array or low bound array cannot be null");
    let wrong_subscripts = || Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts");
    let numbers = |position: usize| -> Result<Vec<i64>> {
        match &arguments[position] {
            Value::Array(array) if array.dimensions.len() > 1 => Err(wrong_subscripts()),
            Value::Array(array) => {
                let message = "dimension values cannot be null";
                let missing = || Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message);
                array.values.iter().map(|value| value.as_integer().ok_or_else(missing)).collect()
            }
            _ => Err(null()),
        }
    };
    let lengths = numbers(1)?;
    let lows = if arguments.len() > 2 { numbers(2)? } else { vec![1; lengths.len()] };
    if lows.len() != lengths.len() {
        return Err(wrong_subscripts());
    }
    check_rank(lengths.len())?;
    let mut count: usize = 1;
    for &length in &lengths {
        // A negative length is too large, as in PostgreSQL.
        count = count.saturating_mul(usize::try_from(length).unwrap_or(usize::MAX));
        ArrayBuilder::check_copies(&arguments[0], if length < 0 { usize::MAX } else { count })?;
    }
    if count == 0 || lengths.is_empty() {
        return one_dimension(iter::empty(), 1);
    }
    let dimensions = lengths.iter().zip(&lows).map(|(&length, &low)| (length as u32, low as i32)).collect();
    Ok(Value::Array(Arc::new(Array { dimensions, values: members(iter::repeat_n(&arguments[0], count).cloned())? })))
}

fn trim(arguments: &[Value]) -> Result<Value> {
    let (from, count) = (array(arguments, 0)?, integer(arguments, 1)?);
    let length = from.dimensions.first().map_or(0, |dimension| dimension.0);
    if count < 0 || count > i64::from(length) {
        let message = format!("number of elements to trim must be between 0 and {length}");
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    let stride = from.values.len() / (length.max(1) as usize);
    let keep = (i64::from(length) - count) as usize;
    let mut dimensions: Vec<_> = from.dimensions.iter().map(|&(length, _)| (length, 1)).collect();
    match dimensions.first_mut() {
        Some(first) if keep > 0 => first.0 = keep as u32,
        _ => dimensions.clear(),
    }
    Ok(Value::Array(Arc::new(Array { dimensions, values: members(from.values[..keep * stride].iter().cloned())? })))
}
