//! Random values in a range or from a distribution, and the aggregate that takes any value.

use super::{Call, float8, integer};
use crate::{
    base::{numeric::Numeric, sqlstate::SqlState, types::TypeKind, value::Value},
    error::{Error, Result},
    sql::expr::{
        kinds::{ELEMENT, FLOAT8, INT4, INT8, NUMERIC},
        registry::{AggregateKernel, Entry, aggregate, scalar},
    },
};
use num_bigint::{BigInt, Sign};

const ANY_VALUE: AggregateKernel = AggregateKernel {
    step: |state, arguments| {
        if state.is_empty() {
            state.extend(arguments.iter().find(|value| !value.is_null()).cloned());
        }
        Ok(())
    },
    finish: |state, _| Ok(state.first().cloned().unwrap_or(Value::Null)),
};

pub(crate) const ENTRIES: &[Entry] = &[
    scalar("random", &[INT4, INT4], INT4, whole_number).volatile().overridable(),
    scalar("random", &[INT8, INT8], INT8, whole_number).volatile().overridable(),
    scalar("random", &[NUMERIC, NUMERIC], NUMERIC, decimal).volatile().overridable(),
    scalar("random_normal", &[FLOAT8, FLOAT8], FLOAT8, normal).optional(2).volatile().overridable(),
    aggregate("any_value", &[ELEMENT], ELEMENT, ANY_VALUE),
];

fn bad_bounds() -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, "lower bound must be less than or equal to upper bound")
        .with_hint("Give two finite numbers, the lower one first.")
}

fn whole_number(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let (low, high) = (i128::from(integer(arguments, 0)?), i128::from(integer(arguments, 1)?));
    let width = u128::try_from(high - low).map_err(|_| bad_bounds())? + 1;
    let number = (low + (call.context.draw() % width) as i128) as i64;
    Ok(if call.result.kind == TypeKind::Int4 { Value::Int4(number as i32) } else { Value::Int8(number) })
}

/// It has as many digits after the point as the longer bound.
fn decimal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let [Value::Numeric(low), Value::Numeric(high)] = arguments else { return Err(super::mismatch(call)) };
    let width = high.subtract(low)?;
    let (steps, scale) = width.parts().filter(|_| width.sign() >= 0).ok_or_else(bad_bounds)?;
    // With 128 bits to spare, the remainder favours no value measurably.
    let bytes = (0..steps.bits() / 128 + 2).flat_map(|_| call.context.draw().to_le_bytes());
    let step = BigInt::from_bytes_le(Sign::Plus, &Vec::from_iter(bytes)) % (&*steps + 1);
    low.add(&Numeric::new(step, scale)).map(Value::Numeric)
}

/// The Box-Muller transform.
fn normal(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let given =
        |place: usize, default: f64| if place < arguments.len() { float8(arguments, place) } else { Ok(default) };
    let bits = call.context.draw();
    let [first, second] =
        [bits as u64, (bits >> 64) as u64].map(|half| ((half >> 11) + 1) as f64 / (1_u64 << 53) as f64);
    let standard = (-2.0 * first.ln()).sqrt() * (std::f64::consts::TAU * second).cos();
    Ok(Value::Float8(given(0, 0.0)? + given(1, 1.0)? * standard))
}
