//! generate_series and unnest.

use super::{Call, rows_of};
use crate::{
    base::{sqlstate::SqlState, text, types::DataType, value::Value},
    error::{Error, Result},
    sql::expr::{
        Context, Expr, constant,
        function::Function,
        kinds::{ARRAY, ELEMENT, INT4, INT8, INTERVAL, NUMERIC, TIMESTAMP, TIMESTAMPTZ},
        registry::{Entry, Rows, set_of},
    },
};
use std::cmp::Ordering;

/// The name of the function that counts.
pub const SERIES: &str = "generate_series";
/// The name of the function that gives the elements of an array.
pub const UNNEST: &str = "unnest";

pub(crate) const ENTRIES: &[Entry] = &[
    set_of(SERIES, &[INT4, INT4, INT4], INT4, generate_series).optional(1),
    set_of(SERIES, &[INT8, INT8, INT8], INT8, generate_series).optional(1),
    set_of(SERIES, &[NUMERIC, NUMERIC, NUMERIC], NUMERIC, generate_series).optional(1),
    set_of(SERIES, &[TIMESTAMP, TIMESTAMP, INTERVAL], TIMESTAMP, generate_series),
    set_of(SERIES, &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL], TIMESTAMPTZ, generate_series).stable(),
    set_of(UNNEST, &[ARRAY], ELEMENT, |_, arguments| Ok(elements(arguments.first().cloned().unwrap_or(Value::Null)))),
];

/// The elements of an array; none for NULL.
pub(crate) fn elements(array: Value) -> Rows {
    let Value::Array(array) = array else { return rows_of(Vec::new()) };
    Box::new((0..array.values.len()).map(move |place| Ok(array.values[place].clone())))
}

fn generate_series(call: &Call<'_>, arguments: &[Value]) -> Result<Rows> {
    let (values, step_type) = match (arguments, call.types) {
        ([start, stop], _) => ([start.clone(), stop.clone(), text::parse("1", call.result)?], call.result),
        ([start, stop, step], [_, _, step_type]) => ([start, stop, step].map(Value::clone), *step_type),
        _ => return Err(Error::internal("a series takes two or three arguments")),
    };
    series(values, (call.result, step_type), call.context)
}

/// The values from a start on that are not past a stop. `+` takes the two types as they are.
pub(crate) fn series([start, stop, step]: [Value; 3], types: (DataType, DataType), context: &Context) -> Result<Rows> {
    if start.is_null() || stop.is_null() || step.is_null() {
        return Ok(rows_of(Vec::new()));
    }
    for (value, what) in [(&start, "start value"), (&stop, "stop value"), (&step, "step size")] {
        check_finite(value, what)?;
    }
    let past = step.compare(&text::parse("0", types.1)?);
    if past == Ordering::Equal {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "step size cannot equal zero"));
    }
    // Times are added in the session's zone.
    let context = Context::of(context.session.clone());
    Ok(Box::new(Series { next: start, stop, step, types, past, context }))
}

/// A series of numerics that goes towards NaN or infinity would never end.
fn check_finite(value: &Value, what: &str) -> Result<()> {
    let reason = match value {
        Value::Numeric(number) if number.is_nan() => "NaN",
        Value::Numeric(number) if number.is_infinite() => "infinity",
        _ => return Ok(()),
    };
    Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("{what} cannot be {reason}")))
}

struct Series {
    /// NULL after the last value of the type.
    next: Value,
    stop: Value,
    step: Value,
    /// Of the values, and of the step.
    types: (DataType, DataType),
    /// How a value past the stop compares with it.
    past: Ordering,
    context: Context,
}

impl Iterator for Series {
    type Item = Result<Value>;

    fn next(&mut self) -> Option<Result<Value>> {
        if self.next.is_null() || self.next.compare(&self.stop) == self.past {
            return None;
        }
        let after = match (&self.next, &self.step) {
            (Value::Int4(next), Value::Int4(step)) => Ok(next.checked_add(*step).map_or(Value::Null, Value::Int4)),
            (Value::Int8(next), Value::Int8(step)) => Ok(next.checked_add(*step).map_or(Value::Null, Value::Int8)),
            (next, step) => {
                let literal = |value: &Value, data_type| Expr::Literal { value: value.clone(), data_type };
                let arguments = vec![literal(next, self.types.0), literal(step, self.types.1)];
                constant(&Expr::Call { function: Function::Add, arguments, data_type: self.types.0 }, &self.context)
            }
        };
        Some(after.map(|after| std::mem::replace(&mut self.next, after)))
    }
}
