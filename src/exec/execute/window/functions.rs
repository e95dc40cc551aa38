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
        expr::{Context, Expr, evaluate_borrowed},
        plan::window::{Computed, WindowCall, WindowFunction},
    },
};
use std::borrow::Cow;

/// Work of one result, in the units of [`fiber::charge`].
pub(super) const RESULT_UNITS: usize = 50;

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
    let arguments = Arguments::new(arguments, rows, 0, context)?;
    let frames = if uses_frame(*function) { frames()? } else { Vec::new() };
    let mut results = Results::new(call.data_type, context.memory_bytes_max);
    for (number, place) in places.iter().enumerate() {
        fiber::charge(RESULT_UNITS);
        let frame = frames.get(number).cloned().unwrap_or_default();
        results.push(match arguments.outcome(*function, place, frame)? {
            Outcome::Value(value) => value,
            Outcome::Row(row) => arguments.value(0, row),
        })?;
    }
    Ok(results.finish())
}

pub(super) fn uses_frame(function: WindowFunction) -> bool {
    matches!(function, WindowFunction::FirstValue | WindowFunction::LastValue | WindowFunction::NthValue)
}

/// The result for one row.
pub(super) enum Outcome {
    Value(Value),
    /// The first argument in this row, which may be far away.
    Row(usize),
}

/// The arguments of a call for consecutive rows.
pub(super) struct Arguments<'a> {
    columns: Vec<Cow<'a, Column>>,
    first_row: usize,
    /// The argument of `ntile` in the first row of the partition, if that row is not among these.
    pub buckets: Option<Value>,
}

impl<'a> Arguments<'a> {
    pub fn new(arguments: &[Expr], rows: &'a Batch, first_row: usize, context: &'a Context) -> Result<Arguments<'a>> {
        let columns = arguments.iter().map(|argument| evaluate_borrowed(argument, rows, context));
        Ok(Arguments { columns: columns.collect::<Result<_>>()?, first_row, buckets: None })
    }

    pub fn outcome(&self, function: WindowFunction, place: &Place, frame: FrameRows) -> Result<Outcome> {
        let Place { row, partition, peers, group, groups } = place;
        let ordinal = |from_zero: usize| Outcome::Value(Value::Int8(from_zero as i64 + 1));
        let part = |count: usize, all: usize| Outcome::Value(Value::Float8(count as f64 / all.max(1) as f64));
        let value_at = |row: Option<usize>| row.map_or(Outcome::Value(Value::Null), Outcome::Row);
        Ok(match function {
            WindowFunction::RowNumber => ordinal(row - partition.start),
            WindowFunction::Rank => ordinal(peers.start - partition.start),
            WindowFunction::DenseRank => ordinal(group - groups.start),
            WindowFunction::PercentRank => part(peers.start - partition.start, partition.len() - 1),
            WindowFunction::CumeDist => part(peers.end - partition.start, partition.len()),
            WindowFunction::Ntile => Outcome::Value(self.bucket(place)?),
            WindowFunction::Lag => self.neighbour(place, -1),
            WindowFunction::Lead => self.neighbour(place, 1),
            WindowFunction::FirstValue => value_at(frame.into_iter().flatten().next()),
            WindowFunction::LastValue => value_at(frame.into_iter().flatten().next_back()),
            WindowFunction::NthValue => match self.value(1, *row).as_integer() {
                None => Outcome::Value(Value::Null),
                Some(nth @ 1..) => value_at(frame.into_iter().flatten().nth(nth as usize - 1)),
                Some(_) => return Err(not_positive(SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION, function)),
            },
        })
    }

    /// For a function without a frame: whether more rows at the end of the partition would leave the result as it is.
    pub fn is_certain(&self, function: WindowFunction, place: &Place) -> bool {
        let rows_after = (place.partition.end - place.row - 1) as i64;
        match function {
            WindowFunction::RowNumber | WindowFunction::Rank | WindowFunction::DenseRank => true,
            WindowFunction::Lag => self.offset(place).is_none_or(|offset| -offset <= rows_after),
            WindowFunction::Lead => self.offset(place).is_none_or(|offset| offset <= rows_after),
            _ => false,
        }
    }

    /// That of `lag` or `lead`; `None` for NULL.
    fn offset(&self, place: &Place) -> Option<i64> {
        if self.columns.len() > 1 { self.value(1, place.row).as_integer() } else { Some(1) }
    }

    /// NULL for an argument that was left out.
    fn value(&self, argument: usize, row: usize) -> Value {
        self.columns.get(argument).map_or(Value::Null, |column| column.value(row - self.first_row))
    }

    /// `lag` and `lead`.
    fn neighbour(&self, place: &Place, direction: i64) -> Outcome {
        let Some(offset) = self.offset(place) else { return Outcome::Value(Value::Null) };
        match place.row.checked_add_signed((offset * direction) as isize) {
            Some(row) if place.partition.contains(&row) => Outcome::Row(row),
            _ => Outcome::Value(self.value(2, place.row)),
        }
    }

    /// `ntile`: the first buckets take one more row than the others.
    fn bucket(&self, place: &Place) -> Result<Value> {
        let buckets = self.buckets.clone().unwrap_or_else(|| self.value(0, place.partition.start));
        let buckets = match buckets.as_integer() {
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
