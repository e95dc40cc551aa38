//! The results of the functions that need OVER.

use super::layout::Place;
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        sqlstate::SqlState,
        value::Value,
    },
    error::{Error, Result},
    sql::{
        execute::aggregate::frames::{FrameRows, Results},
        expr::{Context, evaluate_borrowed},
        plan::window::{Computed, WindowCall, WindowFunction},
    },
};
use std::borrow::Cow;

/// Work of one result, in the units of [`fiber::charge`].
const RESULT_UNITS: usize = 50;

/// The results of a call for some rows. Their `frames` are computed only for the functions that look at them.
pub(super) fn results(
    call: &WindowCall,
    rows: &Batch,
    places: &[Place],
    frames: impl FnOnce() -> Result<Vec<FrameRows>>,
    context: &Context,
) -> Result<Column> {
    let Computed::Function(function, arguments) = &call.computed else {
        return Err(Error::internal("an aggregate is not a window function"));
    };
    let arguments = arguments.iter().map(|argument| evaluate_borrowed(argument, rows, context));
    let arguments = Arguments(arguments.collect::<Result<_>>()?);
    let uses_frame =
        matches!(function, WindowFunction::FirstValue | WindowFunction::LastValue | WindowFunction::NthValue);
    let frames = if uses_frame { frames()? } else { Vec::new() };
    let mut results = Results::new(call.data_type, context.memory_bytes_max);
    for (number, place) in places.iter().enumerate() {
        fiber::charge(RESULT_UNITS);
        let frame = frames.get(number).cloned().unwrap_or_default();
        results.push(arguments.result(*function, place, frame)?)?;
    }
    Ok(results.finish())
}

/// The arguments of a call, for all rows of the partitions.
struct Arguments<'a>(Vec<Cow<'a, Column>>);

impl Arguments<'_> {
    fn result(&self, function: WindowFunction, place: &Place, frame: FrameRows) -> Result<Value> {
        let Place { row, partition, peers, group, groups } = place;
        let ordinal = |from_zero: usize| Value::Int8(from_zero as i64 + 1);
        let part = |count: usize, all: usize| Value::Float8(count as f64 / all.max(1) as f64);
        let value_at = |row: Option<usize>| row.map_or(Value::Null, |row| self.value(0, row));
        Ok(match function {
            WindowFunction::RowNumber => ordinal(row - partition.start),
            WindowFunction::Rank => ordinal(peers.start - partition.start),
            WindowFunction::DenseRank => ordinal(group - groups.start),
            WindowFunction::PercentRank => part(peers.start - partition.start, partition.len() - 1),
            WindowFunction::CumeDist => part(peers.end - partition.start, partition.len()),
            WindowFunction::Ntile => self.bucket(place)?,
            WindowFunction::Lag => self.neighbour(place, -1),
            WindowFunction::Lead => self.neighbour(place, 1),
            WindowFunction::FirstValue => value_at(frame.into_iter().flatten().next()),
            WindowFunction::LastValue => value_at(frame.into_iter().flatten().next_back()),
            WindowFunction::NthValue => match self.value(1, *row).as_integer() {
                None => Value::Null,
                Some(nth @ 1..) => value_at(frame.into_iter().flatten().nth(nth as usize - 1)),
                Some(_) => return Err(not_positive(SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION, function)),
            },
        })
    }

    /// NULL for an argument that was left out.
    fn value(&self, argument: usize, row: usize) -> Value {
        self.0.get(argument).map_or(Value::Null, |column| column.value(row))
    }

    /// `lag` and `lead`.
    fn neighbour(&self, place: &Place, direction: i64) -> Value {
        let offset = if self.0.len() > 1 { self.value(1, place.row).as_integer() } else { Some(1) };
        let Some(offset) = offset else { return Value::Null };
        match place.row.checked_add_signed((offset * direction) as isize) {
            Some(row) if place.partition.contains(&row) => self.value(0, row),
            _ => self.value(2, place.row),
        }
    }

    /// `ntile`: the first buckets take one more row than the others.
    fn bucket(&self, place: &Place) -> Result<Value> {
        let buckets = match self.value(0, place.partition.start).as_integer() {
            None => return Ok(Value::Null),
            Some(buckets @ 1..) => buckets as usize,
            Some(_) => return Err(not_positive(SqlState::INVALID_ARGUMENT_FOR_NTILE_FUNCTION, WindowFunction::Ntile)),
        };
        let (row, rows) = (place.row - place.partition.start, place.partition.len());
        let (size, larger) = (rows / buckets, rows % buckets);
        let bucket = match row.checked_sub(larger * (size + 1)) {
            None => row / (size + 1),
            Some(after_larger) => larger + after_larger / size.max(1),
        };
        Ok(Value::Int4(bucket as i32 + 1))
    }
}

fn not_positive(state: SqlState, function: WindowFunction) -> Error {
    Error::new(state, format!("argument of {} must be greater than zero", function.name()))
}
