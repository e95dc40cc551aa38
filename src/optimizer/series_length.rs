//! How many rows `generate_series` gives, if its arguments are known while a statement is planned.

use super::current_time;
use crate::{
    base::{datetime::MICROS_PER_DAY, value::Value},
    sql::{expr::Expr, plan::statistics::Statistics},
};

const DAYS_PER_MONTH: f64 = 30.0;

/// About how many, and at least one.
pub fn estimated([start, stop, step]: [&Expr; 3], known: &dyn Statistics) -> Option<f64> {
    let steps = (number(stop, known)? - number(start, known)?) / number(step, known)?;
    steps.is_finite().then(|| (steps.floor() + 1.0).max(1.0))
}

/// Times and intervals count in microseconds.
fn number(argument: &Expr, known: &dyn Statistics) -> Option<f64> {
    let computed = current_time::estimated(argument, argument.data_type(), known);
    let Expr::Literal { value, .. } = computed.as_ref().unwrap_or(argument) else { return None };
    match value {
        Value::Int4(number) => Some(f64::from(*number)),
        Value::Int8(number) | Value::Timestamp(number) | Value::Timestamptz(number) => Some(*number as f64),
        Value::Numeric(number) => Some(number.to_f64()),
        Value::Interval(interval) => {
            let days = f64::from(interval.months) * DAYS_PER_MONTH + f64::from(interval.days);
            Some(days * MICROS_PER_DAY as f64 + interval.micros as f64)
        }
        _ => None,
    }
}
