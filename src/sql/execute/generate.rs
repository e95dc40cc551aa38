//! Set-returning functions: generate_series and unnest.

use super::{Step, operator::Environment};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        limits::BATCH_ROWS,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{Interval, Value},
    },
    error::{Error, Result},
    sql::{
        expr::{Context, Expr, constant, function::Function, functions::rows_of, registry::Rows},
        plan::Generator,
    },
};
use std::{cmp::Ordering, sync::Arc};

pub(crate) struct Generate {
    generator: Generator,
    types: Vec<DataType>,
    /// `None` before the arguments are evaluated.
    rows: Option<Rows>,
}

struct Series {
    next: Value,
    stop: Value,
    step: Value,
    step_type: DataType,
    up: bool,
}

impl Generate {
    pub fn new(generator: Generator, types: Vec<DataType>) -> Generate {
        Generate { generator, types, rows: None }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let rows = match self.rows.take() {
            Some(rows) => rows,
            None => start(&self.generator, &environment.context)?,
        };
        let rows = self.rows.insert(rows);
        let has_records = matches!(self.generator, Generator::Rows(_) | Generator::WorkTable(_));
        let (mut batch, mut bytes) = (Batch::new(self.types.iter().copied()), 0);
        while batch.rows < BATCH_ROWS && bytes < environment.memory.batch_bytes() {
            let Some(value) = rows.next().transpose()? else { break };
            bytes += value_bytes(&value);
            match value {
                Value::Record(fields) if has_records => batch.push_row(fields.iter().cloned()),
                value => batch.push_row([value]),
            }
        }
        Ok(if batch.rows == 0 { Step::Done } else { Step::Batch(batch) })
    }
}

fn start(generator: &Generator, context: &Arc<Context>) -> Result<Rows> {
    match generator {
        Generator::Unnest(array) | Generator::Rows(array) | Generator::WorkTable(array) => {
            constant(array, context).map(elements)
        }
        Generator::Series { start, stop, step } => {
            let arguments = [start, stop, step].into_iter().map(|argument| constant(argument, context));
            series(arguments.collect::<Result<_>>()?, &[start, stop, step].map(Expr::data_type), context)
        }
    }
}

/// The elements of an array; none for NULL.
pub(super) fn elements(array: Value) -> Rows {
    let Value::Array(array) = array else { return rows_of(Vec::new()) };
    Box::new((0..array.values.len()).map(move |place| Ok(array.values[place].clone())))
}

/// generate_series of a start, a stop and a step of these types.
pub(super) fn series(arguments: Vec<Value>, types: &[DataType], context: &Arc<Context>) -> Result<Rows> {
    let (Ok([next, stop, step]), &[data_type, _, step_type]) = (<[Value; 3]>::try_from(arguments), types) else {
        return Err(Error::internal("a series takes three arguments"));
    };
    if next.is_null() || stop.is_null() || step.is_null() {
        return Ok(rows_of(Vec::new()));
    }
    for (value, what) in [(&next, "start value"), (&stop, "stop value"), (&step, "step size")] {
        check_finite(value, what)?;
    }
    let up = match step.compare(&zero(step_type)?) {
        Ordering::Equal => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "step size cannot equal zero")),
        order => order == Ordering::Greater,
    };
    let (mut series, context) = (Series { next, stop, step, step_type, up }, context.clone());
    Ok(Box::new(std::iter::from_fn(move || series.take(data_type, &context).transpose())))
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

fn zero(data_type: DataType) -> Result<Value> {
    Ok(match data_type.kind {
        TypeKind::Int4 => Value::Int4(0),
        TypeKind::Int8 => Value::Int8(0),
        TypeKind::Interval => Value::Interval(Interval::default()),
        _ => crate::base::text::parse("0", data_type)?,
    })
}

impl Series {
    fn take(&mut self, data_type: DataType, context: &Context) -> Result<Option<Value>> {
        let past = if self.up { Ordering::Greater } else { Ordering::Less };
        if self.next.is_null() || self.next.compare(&self.stop) == past {
            return Ok(None);
        }
        let after = self.after(data_type, context)?;
        Ok(Some(std::mem::replace(&mut self.next, after)))
    }

    /// The value after the next one; NULL when there is none in the type.
    fn after(&self, data_type: DataType, context: &Context) -> Result<Value> {
        match (&self.next, &self.step) {
            (Value::Int4(next), Value::Int4(step)) => Ok(next.checked_add(*step).map_or(Value::Null, Value::Int4)),
            (Value::Int8(next), Value::Int8(step)) => Ok(next.checked_add(*step).map_or(Value::Null, Value::Int8)),
            (next, step) => {
                let literal = |value: &Value, data_type| Expr::Literal { value: value.clone(), data_type };
                let arguments = vec![literal(next, data_type), literal(step, self.step_type)];
                constant(&Expr::Call { function: Function::Add, arguments, data_type }, context)
            }
        }
    }
}
