//! Arithmetic and bitwise operators.

use super::{Call, datetime_operators, integer, mismatch};
use crate::{
    base::{
        numeric::{Decimal, Numeric},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        convert::to_numeric,
        evaluate::{check_float, integer_of, kernel, out_of_range, whole_values},
        function::Function as F,
        kinds::{DATE, FLOAT4, FLOAT8, INT2, INT4, INT8, INTERVAL, NUMERIC, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ},
        registry::{Entry, overload, overloaded, symbol},
    },
};

pub(crate) static ADD: Entry = overloaded(
    "Add",
    &[
        symbol(0, "+", &[INT2, INT2], INT2),
        symbol(1, "+", &[INT4, INT4], INT4),
        symbol(2, "+", &[INT8, INT8], INT8),
        symbol(3, "+", &[INT2, INT4], INT4),
        symbol(4, "+", &[INT4, INT2], INT4),
        symbol(5, "+", &[INT2, INT8], INT8),
        symbol(6, "+", &[INT8, INT2], INT8),
        symbol(7, "+", &[INT4, INT8], INT8),
        symbol(8, "+", &[INT8, INT4], INT8),
        symbol(9, "+", &[FLOAT4, FLOAT4], FLOAT4),
        symbol(10, "+", &[FLOAT8, FLOAT8], FLOAT8),
        symbol(11, "+", &[FLOAT4, FLOAT8], FLOAT8),
        symbol(12, "+", &[FLOAT8, FLOAT4], FLOAT8),
        symbol(13, "+", &[NUMERIC, NUMERIC], NUMERIC),
        symbol(14, "+", &[DATE, INT4], DATE),
        symbol(15, "+", &[INT4, DATE], DATE),
        symbol(16, "+", &[DATE, INTERVAL], TIMESTAMP),
        symbol(17, "+", &[INTERVAL, DATE], TIMESTAMP),
        symbol(18, "+", &[DATE, TIME], TIMESTAMP),
        symbol(19, "+", &[TIME, DATE], TIMESTAMP),
        symbol(20, "+", &[DATE, TIMETZ], TIMESTAMPTZ),
        symbol(21, "+", &[TIMETZ, DATE], TIMESTAMPTZ),
        symbol(22, "+", &[TIME, INTERVAL], TIME),
        symbol(23, "+", &[INTERVAL, TIME], TIME),
        symbol(24, "+", &[TIMETZ, INTERVAL], TIMETZ),
        symbol(25, "+", &[INTERVAL, TIMETZ], TIMETZ),
        symbol(26, "+", &[TIMESTAMP, INTERVAL], TIMESTAMP),
        symbol(27, "+", &[INTERVAL, TIMESTAMP], TIMESTAMP),
        symbol(28, "+", &[TIMESTAMPTZ, INTERVAL], TIMESTAMPTZ).stable(),
        symbol(29, "+", &[INTERVAL, TIMESTAMPTZ], TIMESTAMPTZ).stable(),
        symbol(30, "+", &[INTERVAL, INTERVAL], INTERVAL),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static SUBTRACT: Entry = overloaded(
    "Subtract",
    &[
        symbol(37, "-", &[INT2, INT2], INT2),
        symbol(38, "-", &[INT4, INT4], INT4),
        symbol(39, "-", &[INT8, INT8], INT8),
        symbol(40, "-", &[INT2, INT4], INT4),
        symbol(41, "-", &[INT4, INT2], INT4),
        symbol(42, "-", &[INT2, INT8], INT8),
        symbol(43, "-", &[INT8, INT2], INT8),
        symbol(44, "-", &[INT4, INT8], INT8),
        symbol(45, "-", &[INT8, INT4], INT8),
        symbol(46, "-", &[FLOAT4, FLOAT4], FLOAT4),
        symbol(47, "-", &[FLOAT8, FLOAT8], FLOAT8),
        symbol(48, "-", &[FLOAT4, FLOAT8], FLOAT8),
        symbol(49, "-", &[FLOAT8, FLOAT4], FLOAT8),
        symbol(50, "-", &[NUMERIC, NUMERIC], NUMERIC),
        symbol(51, "-", &[DATE, INT4], DATE),
        symbol(52, "-", &[DATE, DATE], INT4),
        symbol(53, "-", &[DATE, INTERVAL], TIMESTAMP),
        symbol(54, "-", &[TIME, TIME], INTERVAL),
        symbol(55, "-", &[TIME, INTERVAL], TIME),
        symbol(56, "-", &[TIMETZ, INTERVAL], TIMETZ),
        symbol(57, "-", &[TIMESTAMP, TIMESTAMP], INTERVAL),
        symbol(58, "-", &[TIMESTAMP, INTERVAL], TIMESTAMP),
        symbol(59, "-", &[TIMESTAMPTZ, TIMESTAMPTZ], INTERVAL),
        symbol(60, "-", &[TIMESTAMPTZ, INTERVAL], TIMESTAMPTZ).stable(),
        symbol(61, "-", &[INTERVAL, INTERVAL], INTERVAL),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static MULTIPLY: Entry = overloaded(
    "Multiply",
    &[
        symbol(69, "*", &[INT2, INT2], INT2),
        symbol(70, "*", &[INT4, INT4], INT4),
        symbol(71, "*", &[INT8, INT8], INT8),
        symbol(72, "*", &[INT2, INT4], INT4),
        symbol(73, "*", &[INT4, INT2], INT4),
        symbol(74, "*", &[INT2, INT8], INT8),
        symbol(75, "*", &[INT8, INT2], INT8),
        symbol(76, "*", &[INT4, INT8], INT8),
        symbol(77, "*", &[INT8, INT4], INT8),
        symbol(78, "*", &[FLOAT4, FLOAT4], FLOAT4),
        symbol(79, "*", &[FLOAT8, FLOAT8], FLOAT8),
        symbol(80, "*", &[FLOAT4, FLOAT8], FLOAT8),
        symbol(81, "*", &[FLOAT8, FLOAT4], FLOAT8),
        symbol(82, "*", &[NUMERIC, NUMERIC], NUMERIC),
        symbol(83, "*", &[INTERVAL, FLOAT8], INTERVAL),
        symbol(84, "*", &[FLOAT8, INTERVAL], INTERVAL),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static DIVIDE: Entry = overloaded(
    "Divide",
    &[
        symbol(85, "/", &[INT2, INT2], INT2),
        symbol(86, "/", &[INT4, INT4], INT4),
        symbol(87, "/", &[INT8, INT8], INT8),
        symbol(88, "/", &[INT2, INT4], INT4),
        symbol(89, "/", &[INT4, INT2], INT4),
        symbol(90, "/", &[INT2, INT8], INT8),
        symbol(91, "/", &[INT8, INT2], INT8),
        symbol(92, "/", &[INT4, INT8], INT8),
        symbol(93, "/", &[INT8, INT4], INT8),
        symbol(94, "/", &[FLOAT4, FLOAT4], FLOAT4),
        symbol(95, "/", &[FLOAT8, FLOAT8], FLOAT8),
        symbol(96, "/", &[FLOAT4, FLOAT8], FLOAT8),
        symbol(97, "/", &[FLOAT8, FLOAT4], FLOAT8),
        symbol(98, "/", &[NUMERIC, NUMERIC], NUMERIC),
        symbol(99, "/", &[INTERVAL, FLOAT8], INTERVAL),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static REMAINDER: Entry = overloaded(
    "Remainder",
    &[
        symbol(100, "%", &[INT2, INT2], INT2),
        symbol(101, "%", &[INT4, INT4], INT4),
        symbol(102, "%", &[INT8, INT8], INT8),
        symbol(103, "%", &[NUMERIC, NUMERIC], NUMERIC),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static MODULO: Entry = overloaded(
    "Modulo",
    &[
        overload(18, "mod", &[INT2, INT2], INT2),
        overload(19, "mod", &[INT4, INT4], INT4),
        overload(20, "mod", &[INT8, INT8], INT8),
        overload(21, "mod", &[NUMERIC, NUMERIC], NUMERIC),
    ],
    operate,
)
.vectorized(kernel::operate);

pub(crate) static NEGATE: Entry = overloaded(
    "Negate",
    &[
        symbol(62, "-", &[INT2], INT2),
        symbol(63, "-", &[INT4], INT4),
        symbol(64, "-", &[INT8], INT8),
        symbol(65, "-", &[FLOAT4], FLOAT4),
        symbol(66, "-", &[FLOAT8], FLOAT8),
        symbol(67, "-", &[NUMERIC], NUMERIC),
        symbol(68, "-", &[INTERVAL], INTERVAL),
    ],
    operate,
)
.vectorized(|call| {
    kernel::map_integers(call, i64::checked_neg)
        .or_else(|| kernel::map_floats(call, |x| Some(-x)))
        .or_else(|| kernel::map_decimals(call, |x, _| Some(Decimal { digits: x.digits.checked_neg()?, ..x })))
});

pub(crate) const ENTRIES: &[Entry] = &[
    overloaded(
        "Absolute",
        &[
            overload(0, "abs", &[INT2], INT2),
            overload(1, "abs", &[INT4], INT4),
            overload(2, "abs", &[INT8], INT8),
            overload(3, "abs", &[FLOAT4], FLOAT4),
            overload(4, "abs", &[FLOAT8], FLOAT8),
            overload(5, "abs", &[NUMERIC], NUMERIC),
            symbol(108, "@", &[INT2], INT2),
            symbol(109, "@", &[INT4], INT4),
            symbol(110, "@", &[INT8], INT8),
            symbol(111, "@", &[FLOAT4], FLOAT4),
            symbol(112, "@", &[FLOAT8], FLOAT8),
            symbol(113, "@", &[NUMERIC], NUMERIC),
        ],
        |call, arguments| absolute(&arguments[0], call.result)?.ok_or_else(|| mismatch(call)),
    )
    .vectorized(|call| {
        kernel::map_integers(call, i64::checked_abs)
            .or_else(|| kernel::map_floats(call, |x| Some(x.abs())))
            .or_else(|| kernel::map_decimals(call, |x, _| Some(Decimal { digits: x.digits.checked_abs()?, ..x })))
    }),
    overloaded(
        "BitAnd",
        &[
            symbol(114, "&", &[INT2, INT2], INT2),
            symbol(115, "&", &[INT4, INT4], INT4),
            symbol(116, "&", &[INT8, INT8], INT8),
        ],
        |call, arguments| narrow(integer(arguments, 0)? & integer(arguments, 1)?, call.result),
    )
    .vectorized(|call| kernel::bitwise(call, |a, b| a & b)),
    overloaded(
        "BitOr",
        &[
            symbol(117, "|", &[INT2, INT2], INT2),
            symbol(118, "|", &[INT4, INT4], INT4),
            symbol(119, "|", &[INT8, INT8], INT8),
        ],
        |call, arguments| narrow(integer(arguments, 0)? | integer(arguments, 1)?, call.result),
    )
    .vectorized(|call| kernel::bitwise(call, |a, b| a | b)),
    // Unary plus.
    overloaded(
        "Identity",
        &[
            symbol(31, "+", &[INT2], INT2),
            symbol(32, "+", &[INT4], INT4),
            symbol(33, "+", &[INT8], INT8),
            symbol(34, "+", &[FLOAT4], FLOAT4),
            symbol(35, "+", &[FLOAT8], FLOAT8),
            symbol(36, "+", &[NUMERIC], NUMERIC),
        ],
        |call, arguments| arguments.first().cloned().ok_or_else(|| mismatch(call)),
    ),
    overloaded(
        "BitXor",
        &[
            symbol(120, "#", &[INT2, INT2], INT2),
            symbol(121, "#", &[INT4, INT4], INT4),
            symbol(122, "#", &[INT8, INT8], INT8),
        ],
        |call, arguments| narrow(integer(arguments, 0)? ^ integer(arguments, 1)?, call.result),
    )
    .vectorized(|call| kernel::bitwise(call, |a, b| a ^ b)),
    overloaded(
        "BitNot",
        &[symbol(123, "~", &[INT2], INT2), symbol(124, "~", &[INT4], INT4), symbol(125, "~", &[INT8], INT8)],
        |call, arguments| narrow(!integer(arguments, 0)?, call.result),
    )
    .vectorized(|call| kernel::map_integers(call, |x| Some(!x))),
    overloaded(
        "ShiftLeft",
        &[
            symbol(126, "<<", &[INT2, INT4], INT2),
            symbol(127, "<<", &[INT4, INT4], INT4),
            symbol(128, "<<", &[INT8, INT4], INT8),
        ],
        |_, arguments| shift(arguments, i32::wrapping_shl, i64::wrapping_shl),
    ),
    overloaded(
        "ShiftRight",
        &[
            symbol(129, ">>", &[INT2, INT4], INT2),
            symbol(130, ">>", &[INT4, INT4], INT4),
            symbol(131, ">>", &[INT8, INT4], INT8),
        ],
        |_, arguments| shift(arguments, i32::wrapping_shr, i64::wrapping_shr),
    ),
];

/// An arithmetic operator on numbers, or else on dates, times and intervals.
fn operate(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let number = match arguments {
        [left, right] => binary(call, left, right)?,
        [value] => negate(value, call.result)?,
        _ => None,
    };
    match number {
        Some(number) => Ok(number),
        None => datetime_operators::operate(call, arguments)?.ok_or_else(|| mismatch(call)),
    }
}

fn binary(call: &Call<'_>, left: &Value, right: &Value) -> Result<Option<Value>> {
    if let Some(result) = whole_values(call.function, left, right) {
        return result.map(Some);
    }
    match call.result.kind {
        TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8 => {
            // Integers of different widths (dates come here too, and are not for this file).
            let (Some(a), Some(b)) = (whole(left), whole(right)) else { return Ok(None) };
            let result = whole_values(call.function, &Value::Int8(a), &Value::Int8(b));
            let Some(wide) = result.transpose()? else { return Ok(None) };
            narrow(wide.as_integer().unwrap_or(0), call.result).map(Some)
        }
        TypeKind::Float4 => {
            let (Value::Float4(a), Value::Float4(b)) = (left, right) else { return Ok(None) };
            float4(call.function, *a, *b).map(Some)
        }
        TypeKind::Float8 => {
            let (Some(a), Some(b)) = (float(left), float(right)) else { return Ok(None) };
            float8(call.function, a, b).map(Some)
        }
        TypeKind::Numeric => {
            let (a, b) = (to_numeric(left)?, to_numeric(right)?);
            Ok(Some(Value::Numeric(match call.function {
                F::Add => a.add(&b)?,
                F::Subtract => a.subtract(&b)?,
                F::Multiply => a.multiply(&b)?,
                F::Divide => a.divide(&b)?,
                _ => a.remainder(&b)?,
            })))
        }
        _ => Ok(None),
    }
}

/// An integer type's value; oids and the like are none.
fn whole(value: &Value) -> Option<i64> {
    match value {
        Value::Int2(_) | Value::Int4(_) | Value::Int8(_) => value.as_integer(),
        _ => None,
    }
}

/// Brings a 64-bit result back to its type.
pub(crate) fn narrow(number: i64, data_type: DataType) -> Result<Value> {
    integer_of(data_type.kind, number).ok_or_else(|| out_of_range(data_type))
}

/// A number as a float, without regard to its type.
pub(crate) fn float(value: &Value) -> Option<f64> {
    match value {
        Value::Float8(number) => Some(*number),
        Value::Float4(number) => Some(f64::from(*number)),
        Value::Int2(_) | Value::Int4(_) | Value::Int8(_) => value.as_integer().map(|number| number as f64),
        Value::Numeric(number) => Some(number.to_f64()),
        _ => None,
    }
}

fn float8(function: F, a: f64, b: f64) -> Result<Value> {
    let result = match function {
        F::Add => a + b,
        F::Subtract => a - b,
        F::Multiply => a * b,
        _ => a / b,
    };
    check_float(function, a, b, result)?;
    Ok(Value::Float8(result))
}

fn float4(function: F, a: f32, b: f32) -> Result<Value> {
    let result = match function {
        F::Add => a + b,
        F::Subtract => a - b,
        F::Multiply => a * b,
        _ => a / b,
    };
    check_float(function, f64::from(a), f64::from(b), f64::from(result))?;
    Ok(Value::Float4(result))
}

fn negate(value: &Value, result: DataType) -> Result<Option<Value>> {
    let overflow = || out_of_range(result);
    Ok(Some(match value {
        Value::Int2(number) => Value::Int2(number.checked_neg().ok_or_else(overflow)?),
        Value::Int4(number) => Value::Int4(number.checked_neg().ok_or_else(overflow)?),
        Value::Int8(number) => Value::Int8(number.checked_neg().ok_or_else(overflow)?),
        Value::Float4(number) => Value::Float4(-number),
        Value::Float8(number) => Value::Float8(-number),
        Value::Numeric(number) => Value::Numeric(number.negate()),
        _ => return Ok(None),
    }))
}

fn absolute(value: &Value, result: DataType) -> Result<Option<Value>> {
    match value {
        Value::Float4(number) => Ok(Some(Value::Float4(number.abs()))),
        Value::Float8(number) => Ok(Some(Value::Float8(number.abs()))),
        Value::Numeric(number) => Ok(Some(Value::Numeric(number.absolute()))),
        Value::Int2(_) | Value::Int4(_) | Value::Int8(_) => match value.as_integer() {
            Some(number) if number < 0 => negate(value, result),
            _ => Ok(Some(value.clone())),
        },
        _ => Ok(None),
    }
}

/// The distance counts modulo the width, as in the processor.
fn shift(arguments: &[Value], of_int4: impl Fn(i32, u32) -> i32, of_int8: impl Fn(i64, u32) -> i64) -> Result<Value> {
    let distance = integer(arguments, 1)? as u32;
    Ok(match arguments[0] {
        // PostgreSQL computes shifts of smallint in 32 bits and cuts the result.
        Value::Int2(number) => Value::Int2(of_int4(i32::from(number), distance) as i16),
        Value::Int4(number) => Value::Int4(of_int4(number, distance)),
        _ => Value::Int8(of_int8(integer(arguments, 0)?, distance)),
    })
}

/// A finite numeric's integer part in 64 bits, for counts and scales.
pub(crate) fn small_whole(number: &Numeric) -> Result<i64> {
    number.to_i64_rounded().ok_or_else(|| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range"))
}
