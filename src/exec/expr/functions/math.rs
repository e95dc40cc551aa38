//! Mathematical functions.

use super::{
    Call,
    arithmetic::{float, narrow, small_whole},
    float8, integer, mistyped,
};
use crate::{
    base::{
        numeric::{Decimal, Numeric, arithmetic::factorial},
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        evaluate::{float_overflow, float_underflow, kernel, out_of_range},
        kinds::{COMPATIBLE, FLOAT8, INT4, INT8, NUMERIC},
        registry::{Entry, overload, overloaded, symbol},
    },
};
use std::{cmp::Ordering, ops::RangeInclusive};

pub const GREATEST: Entry = overloaded(
    "Greatest",
    &[overload(71, "greatest", &[COMPATIBLE], COMPATIBLE).variadic().nullable()],
    |call, arguments| Ok(extreme(call, arguments, Ordering::Greater)),
);

pub const LEAST: Entry = overloaded(
    "Least",
    &[overload(72, "least", &[COMPATIBLE], COMPATIBLE).variadic().nullable()],
    |call, arguments| Ok(extreme(call, arguments, Ordering::Less)),
);

pub(crate) const ENTRIES: &[Entry] = &[
    overloaded(
        "Ceiling",
        &[
            overload(6, "ceil", &[FLOAT8], FLOAT8),
            overload(7, "ceil", &[NUMERIC], NUMERIC),
            overload(8, "ceiling", &[FLOAT8], FLOAT8),
            overload(9, "ceiling", &[NUMERIC], NUMERIC),
        ],
        |_, arguments| on_number(arguments, Numeric::ceiling, |x| Ok(x.ceil())),
    )
    .vectorized(|call| {
        kernel::map_floats(call, |x| Some(x.ceil())).or_else(|| kernel::map_decimals(call, |x, _| Some(x.ceiling())))
    }),
    overloaded(
        "Floor",
        &[overload(10, "floor", &[FLOAT8], FLOAT8), overload(11, "floor", &[NUMERIC], NUMERIC)],
        |_, arguments| on_number(arguments, Numeric::floor, |x| Ok(x.floor())),
    )
    .vectorized(|call| {
        kernel::map_floats(call, |x| Some(x.floor())).or_else(|| kernel::map_decimals(call, |x, _| Some(x.floor())))
    }),
    overloaded(
        "Round",
        &[
            overload(12, "round", &[FLOAT8], FLOAT8),
            overload(13, "round", &[NUMERIC], NUMERIC),
            overload(14, "round", &[NUMERIC, INT4], NUMERIC),
        ],
        |_, arguments| {
            on_number(arguments, |number| number.round(wanted_scale(arguments)), |x| Ok(x.round_ties_even()))
        },
    )
    .vectorized(|call| {
        kernel::map_floats(call, |x| Some(x.round_ties_even())).or_else(|| kernel::map_decimals(call, Decimal::round))
    }),
    overloaded(
        "Truncate",
        &[
            overload(15, "trunc", &[FLOAT8], FLOAT8),
            overload(16, "trunc", &[NUMERIC], NUMERIC),
            overload(17, "trunc", &[NUMERIC, INT4], NUMERIC),
        ],
        |_, arguments| on_number(arguments, |number| number.truncate(wanted_scale(arguments)), |x| Ok(x.trunc())),
    )
    .vectorized(|call| {
        kernel::map_floats(call, |x| Some(x.trunc())).or_else(|| kernel::map_decimals(call, Decimal::truncate))
    }),
    overloaded(
        "SquareRoot",
        &[
            overload(27, "sqrt", &[FLOAT8], FLOAT8),
            overload(28, "sqrt", &[NUMERIC], NUMERIC),
            symbol(106, "|/", &[FLOAT8], FLOAT8),
        ],
        |_, arguments| on_number(arguments, Numeric::square_root, square_root),
    )
    .vectorized(|call| kernel::map_floats(call, |x| square_root(x).ok())),
    GREATEST,
    LEAST,
    overloaded("IntegerDivide", &[overload(22, "div", &[NUMERIC, NUMERIC], NUMERIC)], |_, arguments| {
        numeric(arguments, 0)?.divide_whole(numeric(arguments, 1)?).map(Value::Numeric)
    }),
    overloaded(
        "Power",
        &[
            overload(23, "power", &[FLOAT8, FLOAT8], FLOAT8),
            overload(24, "power", &[NUMERIC, NUMERIC], NUMERIC),
            overload(25, "pow", &[FLOAT8, FLOAT8], FLOAT8),
            overload(26, "pow", &[NUMERIC, NUMERIC], NUMERIC),
            symbol(104, "^", &[FLOAT8, FLOAT8], FLOAT8),
            symbol(105, "^", &[NUMERIC, NUMERIC], NUMERIC),
        ],
        |_, arguments| {
            on_number(arguments, |number| number.power(numeric(arguments, 1)?), |x| power(x, float8(arguments, 1)?))
        },
    ),
    overloaded(
        "CubeRoot",
        &[overload(29, "cbrt", &[FLOAT8], FLOAT8), symbol(107, "||/", &[FLOAT8], FLOAT8)],
        |_, arguments| on_float(arguments, f64::cbrt),
    ),
    overloaded(
        "Exponential",
        &[overload(30, "exp", &[FLOAT8], FLOAT8), overload(31, "exp", &[NUMERIC], NUMERIC)],
        |_, arguments| on_number(arguments, Numeric::exponential, exponential),
    )
    .vectorized(|call| kernel::map_floats(call, |x| exponential(x).ok())),
    overloaded(
        "NaturalLogarithm",
        &[overload(32, "ln", &[FLOAT8], FLOAT8), overload(33, "ln", &[NUMERIC], NUMERIC)],
        |_, arguments| on_number(arguments, Numeric::natural_logarithm, |x| Ok(logarithm(x)?.ln())),
    )
    .vectorized(|call| kernel::map_floats(call, |x| logarithm(x).ok().map(f64::ln))),
    // log(x) base 10, or log(b, x).
    overloaded(
        "Logarithm",
        &[
            overload(34, "log", &[FLOAT8], FLOAT8),
            overload(35, "log", &[NUMERIC], NUMERIC),
            overload(36, "log", &[NUMERIC, NUMERIC], NUMERIC),
            overload(37, "log10", &[FLOAT8], FLOAT8),
            overload(38, "log10", &[NUMERIC], NUMERIC),
        ],
        |_, arguments| match arguments {
            [Value::Numeric(base), Value::Numeric(number)] => number.logarithm(base).map(Value::Numeric),
            _ => on_number(arguments, |number| number.logarithm(&Numeric::from(10)), |x| Ok(logarithm(x)?.log10())),
        },
    ),
    overloaded(
        "Sign",
        &[overload(39, "sign", &[FLOAT8], FLOAT8), overload(40, "sign", &[NUMERIC], NUMERIC)],
        |_, arguments| {
            on_number(
                arguments,
                |number| Ok(if number.is_nan() { Numeric::NaN } else { Numeric::from(i64::from(number.sign())) }),
                |x| Ok(f64::from(i8::from(x > 0.0) - i8::from(x < 0.0))),
            )
        },
    ),
    overloaded("Pi", &[overload(41, "pi", &[], FLOAT8)], |_, _| Ok(Value::Float8(std::f64::consts::PI))),
    overloaded("Degrees", &[overload(42, "degrees", &[FLOAT8], FLOAT8)], |_, arguments| {
        float8(arguments, 0).and_then(|x| checked(x.to_degrees(), x)).map(Value::Float8)
    }),
    overloaded("Radians", &[overload(43, "radians", &[FLOAT8], FLOAT8)], |_, arguments| {
        let x = float8(arguments, 0)?;
        if x != 0.0 && x.to_radians() == 0.0 { Err(float_underflow()) } else { Ok(Value::Float8(x.to_radians())) }
    }),
    overloaded("Sine", &[overload(44, "sin", &[FLOAT8], FLOAT8)], |_, arguments| within(arguments, FINITE, f64::sin)),
    overloaded("Cosine", &[overload(45, "cos", &[FLOAT8], FLOAT8)], |_, arguments| within(arguments, FINITE, f64::cos)),
    overloaded("Tangent", &[overload(46, "tan", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, FINITE, f64::tan)
    }),
    overloaded("Cotangent", &[overload(47, "cot", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, FINITE, |x| 1.0 / x.tan())
    }),
    overloaded("ArcSine", &[overload(48, "asin", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, -1.0..=1.0, f64::asin)
    }),
    overloaded("ArcCosine", &[overload(49, "acos", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, -1.0..=1.0, f64::acos)
    }),
    overloaded("ArcTangent", &[overload(50, "atan", &[FLOAT8], FLOAT8)], |_, arguments| on_float(arguments, f64::atan)),
    overloaded("ArcTangent2", &[overload(51, "atan2", &[FLOAT8, FLOAT8], FLOAT8)], |_, arguments| {
        Ok(Value::Float8(float8(arguments, 0)?.atan2(float8(arguments, 1)?)))
    }),
    overloaded("HyperbolicSine", &[overload(52, "sinh", &[FLOAT8], FLOAT8)], |_, arguments| {
        on_float(arguments, f64::sinh)
    }),
    overloaded("HyperbolicCosine", &[overload(53, "cosh", &[FLOAT8], FLOAT8)], |_, arguments| {
        on_float(arguments, f64::cosh)
    }),
    overloaded("HyperbolicTangent", &[overload(54, "tanh", &[FLOAT8], FLOAT8)], |_, arguments| {
        on_float(arguments, f64::tanh)
    }),
    overloaded("HyperbolicArcSine", &[overload(55, "asinh", &[FLOAT8], FLOAT8)], |_, arguments| {
        on_float(arguments, |x| inverse_hyperbolic(x, f64::asinh))
    }),
    overloaded("HyperbolicArcCosine", &[overload(56, "acosh", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, 1.0..=f64::INFINITY, |x| inverse_hyperbolic(x, f64::acosh))
    }),
    overloaded("HyperbolicArcTangent", &[overload(57, "atanh", &[FLOAT8], FLOAT8)], |_, arguments| {
        within(arguments, -1.0..=1.0, f64::atanh)
    }),
    overloaded("Random", &[overload(58, "random", &[], FLOAT8).volatile()], |call, _| {
        Ok(Value::Float8((call.context.draw() as u64 >> 11) as f64 / (1_u64 << 53) as f64))
    }),
    overloaded(
        "GreatestCommonDivisor",
        &[
            overload(59, "gcd", &[INT4, INT4], INT4),
            overload(60, "gcd", &[INT8, INT8], INT8),
            overload(61, "gcd", &[NUMERIC, NUMERIC], NUMERIC),
        ],
        |call, arguments| divisor(call, arguments, false),
    ),
    overloaded(
        "LeastCommonMultiple",
        &[
            overload(62, "lcm", &[INT4, INT4], INT4),
            overload(63, "lcm", &[INT8, INT8], INT8),
            overload(64, "lcm", &[NUMERIC, NUMERIC], NUMERIC),
        ],
        |call, arguments| divisor(call, arguments, true),
    ),
    overloaded("Factorial", &[overload(65, "factorial", &[INT8], NUMERIC)], |_, arguments| {
        Ok(Value::Numeric(factorial(integer(arguments, 0)?)?))
    }),
    overloaded(
        "WidthBucket",
        &[
            overload(66, "width_bucket", &[FLOAT8, FLOAT8, FLOAT8, INT4], INT4),
            overload(67, "width_bucket", &[NUMERIC, NUMERIC, NUMERIC, INT4], INT4),
        ],
        |_, arguments| width_bucket(arguments),
    ),
    overloaded("Scale", &[overload(68, "scale", &[NUMERIC], INT4)], |_, arguments| {
        numeric(arguments, 0).map(|number| finite_or_null(number, number.scale()))
    }),
    overloaded("MinimalScale", &[overload(69, "min_scale", &[NUMERIC], INT4)], |_, arguments| {
        numeric(arguments, 0).map(|number| finite_or_null(number, number.minimum_scale()))
    }),
    overloaded("TrimScale", &[overload(70, "trim_scale", &[NUMERIC], NUMERIC)], |_, arguments| {
        Ok(Value::Numeric(numeric(arguments, 0)?.trim_scale()))
    }),
];

const FINITE: RangeInclusive<f64> = f64::MIN..=f64::MAX;

fn numeric(arguments: &[Value], position: usize) -> Result<&Numeric> {
    match arguments.get(position) {
        Some(Value::Numeric(value)) => Ok(value),
        other => Err(mistyped("numeric", position, other)),
    }
}

/// A function whose result has the type of its first argument, numeric or float8.
fn on_number(
    arguments: &[Value],
    of_numeric: impl FnOnce(&Numeric) -> Result<Numeric>,
    of_float: impl FnOnce(f64) -> Result<f64>,
) -> Result<Value> {
    match arguments.first() {
        Some(Value::Numeric(number)) => of_numeric(number).map(Value::Numeric),
        _ => of_float(float8(arguments, 0)?).map(Value::Float8),
    }
}

fn on_float(arguments: &[Value], compute: impl FnOnce(f64) -> f64) -> Result<Value> {
    Ok(Value::Float8(compute(float8(arguments, 0)?)))
}

/// A function that is defined only within a range, and for NaN.
fn within(arguments: &[Value], domain: RangeInclusive<f64>, compute: impl FnOnce(f64) -> f64) -> Result<Value> {
    let x = float8(arguments, 0)?;
    if !domain.contains(&x) && !x.is_nan() {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range"));
    }
    Ok(Value::Float8(compute(x)))
}

/// The standard library's asinh and acosh overflow for large arguments, where both equal ln(2x).
fn inverse_hyperbolic(x: f64, standard: impl FnOnce(f64) -> f64) -> f64 {
    if x.abs() > 1e150 { (x.abs().ln() + std::f64::consts::LN_2).copysign(x) } else { standard(x) }
}

/// The second argument of round and trunc. Far beyond the format nothing changes any more.
fn wanted_scale(arguments: &[Value]) -> i64 {
    arguments.get(1).and_then(Value::as_integer).unwrap_or(0).clamp(-200_000, 20_000)
}

fn square_root(x: f64) -> Result<f64> {
    if x < 0.0 {
        let message = "cannot take square root of a negative number";
        return Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_POWER_FUNCTION, message));
    }
    Ok(x.sqrt())
}

fn finite_or_null(number: &Numeric, scale: i64) -> Value {
    if number.is_nan() || number.is_infinite() { Value::Null } else { Value::Int4(scale as i32) }
}

fn checked(result: f64, input: f64) -> Result<f64> {
    if result.is_infinite() && input.is_finite() { Err(float_overflow()) } else { Ok(result) }
}

fn exponential(x: f64) -> Result<f64> {
    let result = x.exp();
    if result == 0.0 && x.is_finite() {
        return Err(float_underflow());
    }
    checked(result, x)
}

fn logarithm(x: f64) -> Result<f64> {
    let message = match x {
        0.0 => "cannot take logarithm of zero",
        _ if x < 0.0 => "cannot take logarithm of a negative number",
        _ => return Ok(x),
    };
    Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_LOG, message))
}

fn power(x: f64, exponent: f64) -> Result<f64> {
    let refused = |message| Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_POWER_FUNCTION, message));
    if x == 0.0 && exponent < 0.0 {
        return refused("zero raised to a negative power is undefined");
    }
    if x < 0.0 && exponent.is_finite() && exponent.trunc() != exponent {
        return refused("a negative number raised to a non-integer power yields a complex result");
    }
    let result = x.powf(exponent);
    if result == 0.0 && x.is_finite() && exponent.is_finite() && x != 0.0 {
        return Err(float_underflow());
    }
    if exponent.is_infinite() { Ok(result) } else { checked(result, x) }
}

/// GREATEST and LEAST: NULLs do not take part.
fn extreme(call: &Call<'_>, arguments: &[Value], wanted: Ordering) -> Value {
    let known = arguments.iter().filter(|value| !value.is_null());
    let data_type = call.types.first().copied().filter(|it| it.rules().is_some()).unwrap_or(call.result);
    let found = known.reduce(|best, value| if value.compare_as(best, data_type) == wanted { value } else { best });
    found.cloned().unwrap_or(Value::Null)
}

fn divisor(call: &Call<'_>, arguments: &[Value], least_multiple: bool) -> Result<Value> {
    if let [Value::Numeric(a), Value::Numeric(b)] = arguments {
        return Ok(Value::Numeric(match least_multiple {
            true => a.least_common_multiple(b)?,
            false => a.greatest_common_divisor(b),
        }));
    }
    let (a, b) = (i128::from(integer(arguments, 0)?), i128::from(integer(arguments, 1)?));
    let (mut larger, mut smaller) = (a.abs(), b.abs());
    while smaller != 0 {
        (larger, smaller) = (smaller, larger % smaller);
    }
    let result = match (least_multiple, larger) {
        (false, _) => larger,
        (true, 0) => 0,
        (true, _) => (a / larger * b).abs(),
    };
    match i64::try_from(result) {
        Ok(result) => narrow(result, call.result),
        Err(_) => Err(out_of_range(call.result)),
    }
}

fn width_bucket(arguments: &[Value]) -> Result<Value> {
    let invalid = |message: &str| Error::new(SqlState::INVALID_ARGUMENT_FOR_WIDTH_BUCKET, message);
    let count = integer(arguments, 3)?;
    if count <= 0 {
        return Err(invalid("count must be greater than zero"));
    }
    let [operand, low, high, _] = arguments else { return Err(Error::internal("width_bucket wants four arguments")) };
    let is_nan = |value: &Value| float(value).is_some_and(f64::is_nan);
    let is_infinite = |value: &Value| match value {
        Value::Numeric(number) => number.is_infinite(),
        other => float(other).is_some_and(f64::is_infinite),
    };
    if [operand, low, high].into_iter().any(is_nan) {
        return Err(invalid("operand, lower bound, and upper bound cannot be NaN"));
    }
    if is_infinite(low) || is_infinite(high) {
        return Err(invalid("lower and upper bounds must be finite"));
    }
    if low.compare(high).is_eq() {
        return Err(invalid("lower bound cannot equal upper bound"));
    }
    let descending = low.compare(high).is_gt();
    let (before, after) = match descending {
        false => (operand.compare(low).is_lt(), operand.compare(high).is_ge()),
        true => (operand.compare(low).is_gt(), operand.compare(high).is_le()),
    };
    let bucket = match (before, after) {
        (true, _) => 0,
        (_, true) => count + 1,
        _ => match (operand, low, high) {
            (Value::Numeric(operand), Value::Numeric(low), Value::Numeric(high)) => {
                let width = high.subtract(low)?;
                let place = operand.subtract(low)?.multiply(&Numeric::from(count))?;
                small_whole(&place.divide_whole(&width)?)? + 1
            }
            _ => {
                let [Some(operand), Some(low), Some(high)] = [operand, low, high].map(float) else {
                    return Err(Error::internal("width_bucket wants numbers"));
                };
                // Halved where the width would overflow. Rounding must not carry into the bucket past the upper bound.
                let scale = if (high - low).is_finite() { 1.0 } else { 0.5 };
                let share = (operand * scale - low * scale) / (high * scale - low * scale);
                ((share * count as f64) as i64).min(count - 1) + 1
            }
        },
    };
    narrow(bucket, DataType::of(TypeKind::Int4))
}
