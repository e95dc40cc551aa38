//! Functions on arrays, and those on any type.

use super::{Call, append, charged, integer, members, mismatch};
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
        kinds::{ANY, ARRAY, BOOL, COMPATIBLE, ELEMENT, INT4, INT4_ARRAY, TEXT, TEXT_ARRAY},
        registry::{Entry, overload, overloaded, symbol},
    },
};
use std::{cmp::Ordering, iter, ops::Range, sync::Arc};

/// `a[i]`: array, then one index per dimension.
pub const SUBSCRIPT: Entry = overloaded("Subscript", &[], |_, arguments| subscript(arguments));

/// `a[low:high]`: array, low, high; NULL means the array's own limit.
pub const SLICE: Entry = overloaded("Slice", &[], |_, arguments| slice(arguments));

pub const ARRAY_APPEND: Entry = overloaded(
    "ArrayAppend",
    &[
        overload(282, "array_append", &[ARRAY, ELEMENT], ARRAY).nullable(),
        symbol(137, "||", &[ARRAY, ELEMENT], ARRAY).nullable(),
    ],
    |_, arguments| add_element(&arguments[0], &arguments[1], false),
);

pub const ARRAY_CONCATENATE: Entry = overloaded(
    "ArrayConcatenate",
    &[
        overload(284, "array_cat", &[ARRAY, ARRAY], ARRAY).nullable(),
        symbol(136, "||", &[ARRAY, ARRAY], ARRAY).nullable(),
    ],
    |_, arguments| concatenate(&arguments[0], &arguments[1]),
);

pub(crate) static QUANTIFIED: Entry = overloaded("Quantified", &[], |call, arguments| match call.function {
    F::Quantified { comparison, all } => quantified(comparison, all, arguments, order_of(call)),
    _ => Err(mismatch(call)),
})
.nullable();

pub(crate) static AMONG_ROWS: Entry = overloaded("AmongRows", &[], |call, arguments| match call.function {
    F::AmongRows { negated } => among_rows(negated, arguments, order_of(call)),
    _ => Err(mismatch(call)),
})
.nullable();

/// The evaluator computes it for whole batches, also of constants.
pub(crate) static QUANTIFIED_ROWS: Entry = overloaded("QuantifiedRows", &[], |call, _| Err(mismatch(call)));

pub(crate) const ENTRIES: &[Entry] = &[
    SUBSCRIPT,
    SLICE,
    ARRAY_APPEND,
    ARRAY_CONCATENATE,
    overloaded(
        "NullIf",
        &[overload(271, "nullif", &[COMPATIBLE, COMPATIBLE], COMPATIBLE).nullable()],
        |call, arguments| {
            let [left, right] = arguments else { return Err(Error::internal("nullif wants two arguments")) };
            let same = !left.is_null() && !right.is_null() && compare(left, right, order_of(call)).is_eq();
            Ok(if same { Value::Null } else { left.clone() })
        },
    ),
    overloaded("NumNulls", &[overload(272, "num_nulls", &[ANY], INT4).variadic().nullable()], |_, arguments| {
        Ok(Value::Int4(arguments.iter().filter(|value| value.is_null()).count() as i32))
    }),
    overloaded("NumNonNulls", &[overload(273, "num_nonnulls", &[ANY], INT4).variadic().nullable()], |_, arguments| {
        Ok(Value::Int4(arguments.iter().filter(|value| !value.is_null()).count() as i32))
    }),
    overloaded("ArrayContains", &[symbol(166, "@>", &[ARRAY, ARRAY], BOOL)], |call, arguments| {
        Ok(Value::Bool(contains(array(arguments, 0)?, array(arguments, 1)?, order_of(call))))
    }),
    overloaded("ArrayContainedBy", &[symbol(167, "<@", &[ARRAY, ARRAY], BOOL)], |call, arguments| {
        Ok(Value::Bool(contains(array(arguments, 1)?, array(arguments, 0)?, order_of(call))))
    }),
    overloaded("ArrayOverlaps", &[symbol(168, "&&", &[ARRAY, ARRAY], BOOL)], |call, arguments| {
        Ok(Value::Bool(overlaps(array(arguments, 0)?, array(arguments, 1)?, order_of(call))))
    }),
    overloaded(
        "ArrayPosition",
        &[overload(274, "array_position", &[ARRAY, ELEMENT, INT4], INT4).optional(1).nullable()],
        |call, arguments| positions(arguments, order_of(call), false),
    ),
    overloaded(
        "ArrayPositions",
        &[overload(275, "array_positions", &[ARRAY, ELEMENT], INT4_ARRAY).nullable()],
        |call, arguments| positions(arguments, order_of(call), true),
    ),
    overloaded("ArrayLength", &[overload(276, "array_length", &[ARRAY, INT4], INT4)], |_, arguments| {
        Ok(dimension(arguments)?.map_or(Value::Null, |(length, _)| Value::Int4(length as i32)))
    })
    .needs_array_type(),
    overloaded("ArrayLower", &[overload(278, "array_lower", &[ARRAY, INT4], INT4)], |_, arguments| {
        Ok(dimension(arguments)?.map_or(Value::Null, |(_, low)| Value::Int4(low)))
    })
    .needs_array_type(),
    overloaded("ArrayUpper", &[overload(277, "array_upper", &[ARRAY, INT4], INT4)], |_, arguments| {
        Ok(dimension(arguments)?
            .map_or(Value::Null, |(length, low)| Value::Int4(low.wrapping_add(length as i32).wrapping_sub(1))))
    })
    .needs_array_type(),
    overloaded("ArrayNdims", &[overload(279, "array_ndims", &[ARRAY], INT4)], |_, arguments| {
        Ok(match array(arguments, 0)?.dimensions.len() {
            0 => Value::Null,
            count => Value::Int4(count as i32),
        })
    })
    .needs_array_type(),
    overloaded("ArrayDims", &[overload(280, "array_dims", &[ARRAY], TEXT)], |_, arguments| {
        Ok(dimensions_text(array(arguments, 0)?))
    })
    .needs_array_type(),
    overloaded("Cardinality", &[overload(281, "cardinality", &[ARRAY], INT4)], |_, arguments| {
        Ok(Value::Int4(array(arguments, 0)?.values.len() as i32))
    })
    .needs_array_type(),
    overloaded(
        "ArrayPrepend",
        &[
            overload(283, "array_prepend", &[ELEMENT, ARRAY], ARRAY).nullable(),
            symbol(138, "||", &[ELEMENT, ARRAY], ARRAY).nullable(),
        ],
        |_, arguments| add_element(&arguments[1], &arguments[0], true),
    ),
    overloaded(
        "ArrayRemove",
        &[overload(285, "array_remove", &[ARRAY, ELEMENT], ARRAY).nullable()],
        |call, arguments| remove(arguments, order_of(call)),
    ),
    overloaded(
        "ArrayReplace",
        &[overload(286, "array_replace", &[ARRAY, ELEMENT, ELEMENT], ARRAY).nullable()],
        |call, arguments| replace(arguments, order_of(call)),
    ),
    overloaded(
        "ArrayToString",
        &[overload(287, "array_to_string", &[ARRAY, TEXT, TEXT], TEXT).optional(1).nullable().stable()],
        array_to_string,
    )
    .needs_array_type(),
    overloaded(
        "StringToArray",
        &[overload(288, "string_to_array", &[TEXT, TEXT, TEXT], TEXT_ARRAY).optional(1).nullable()],
        |_, arguments| string_to_array(arguments),
    ),
    overloaded(
        "ArrayFill",
        &[overload(289, "array_fill", &[ELEMENT, INT4_ARRAY, INT4_ARRAY], ARRAY).optional(1).nullable()],
        |_, arguments| fill(arguments),
    )
    .needs_array_type(),
    overloaded("TrimArray", &[overload(290, "trim_array", &[ARRAY, INT4], ARRAY)], |_, arguments| trim(arguments))
        .needs_array_type(),
];

/// How the elements of the first argument compare.
fn order_of(call: &Call<'_>) -> Order {
    Order::uncollated(call.types.first().copied().unwrap_or(call.result))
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

fn positions(arguments: &[Value], order: Order, all: bool) -> Result<Value> {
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
    if all {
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
