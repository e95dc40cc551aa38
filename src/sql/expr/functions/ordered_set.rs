//! Ordered-set aggregates.
//!
//! The binder collects the sorted keys of a group into an array of rows (`bind/ordered_set.rs`). The kernels here get the direct
//! arguments and then that array, which is NULL for a group without rows. For a percentile the array may have only the rows that
//! are read, each with its rank and the number of all.

use super::Call;
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::{Array, ArrayBuilder, Interval, Value},
    },
    error::{Error, Result},
    sql::expr::{
        function::Function,
        functions,
        kinds::{ANY, ELEMENT, FLOAT8, INT8, INTERVAL},
        registry::{Entry, ScalarKernel, scalar},
        resolve::Slot,
    },
};
use std::{cmp::Ordering, sync::Arc};

const FLOATS: Slot = Slot::Exact(DataType::array_of(TypeKind::Float8));
const INTERVALS: Slot = Slot::Exact(DataType::array_of(TypeKind::Interval));

const fn ordered(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).nullable().ordered_set()
}

pub(crate) const ENTRIES: &[Entry] = &[
    ordered("percentile_cont", &[FLOAT8, FLOAT8], FLOAT8, |call, it| percentiles(call, it, interpolated)),
    ordered("percentile_cont", &[FLOAT8, INTERVAL], INTERVAL, |call, it| percentiles(call, it, interpolated)),
    ordered("percentile_cont", &[FLOATS, FLOAT8], FLOATS, |call, it| percentiles(call, it, interpolated)),
    ordered("percentile_cont", &[FLOATS, INTERVAL], INTERVALS, |call, it| percentiles(call, it, interpolated)),
    ordered("percentile_disc", &[FLOAT8, ELEMENT], ELEMENT, |call, it| percentiles(call, it, discrete)),
    ordered("percentile_disc", &[FLOATS, ELEMENT], Slot::AnyArray, |call, it| percentiles(call, it, discrete)),
    ordered("mode", &[ELEMENT], ELEMENT, mode),
    ordered("rank", &[ANY], INT8, |call, it| Ok(Value::Int8(Position::of(call, it).before + 1))).variadic(),
    ordered("dense_rank", &[ANY], INT8, |call, it| Ok(Value::Int8(Position::of(call, it).distinct_before + 1)))
        .variadic(),
    ordered("percent_rank", &[ANY], FLOAT8, |call, it| Ok(Position::of(call, it).percent_rank())).variadic(),
    ordered("cume_dist", &[ANY], FLOAT8, |call, it| Ok(Position::of(call, it).cumulative_share())).variadic(),
];

/// The keys of each row of the group.
fn rows(arguments: &[Value]) -> impl Iterator<Item = &[Value]> {
    let rows = if let Some(Value::Array(array)) = arguments.last() { &array.values[..] } else { &[] };
    fiber::charge(10 * rows.len());
    rows.iter().filter_map(|row| if let Value::Record(keys) = row { Some(&keys[..]) } else { None })
}

fn values(arguments: &[Value]) -> Vec<&Value> {
    rows(arguments).filter_map(<[Value]>::first).filter(|value| !value.is_null()).collect()
}

/// The keys of a group that are not NULL, or some of them.
struct Sorted<'a> {
    count: usize,
    /// With their ranks, from 0.
    keys: Vec<(usize, &'a Value)>,
}

impl<'a> Sorted<'a> {
    fn of(arguments: &'a [Value]) -> Sorted<'a> {
        let mut sorted = Sorted { count: 0, keys: Vec::new() };
        for row in rows(arguments) {
            match row {
                [key, Value::Int8(rank), Value::Int8(count)] => {
                    sorted.keys.push((*rank as usize, key));
                    sorted.count = *count as usize;
                }
                [key] if !key.is_null() => {
                    sorted.keys.push((sorted.count, key));
                    sorted.count += 1;
                }
                _ => {}
            }
        }
        sorted
    }

    fn get(&self, rank: usize) -> Result<&'a Value> {
        let place = self.keys.binary_search_by_key(&rank, |key| key.0);
        place.map(|place| self.keys[place].1).map_err(|_| Error::internal("the key of a percentile was not collected"))
    }
}

type Pick = fn(&Call<'_>, &Sorted<'_>, f64) -> Result<Value>;

fn percentiles(call: &Call<'_>, arguments: &[Value], pick: Pick) -> Result<Value> {
    let sorted = Sorted::of(arguments);
    let one = |fraction: &Value| match *fraction {
        Value::Float8(fraction) if !(0.0..=1.0).contains(&fraction) => {
            let message = format!("percentile value {fraction} is not between 0 and 1");
            Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
        }
        Value::Float8(fraction) if sorted.count > 0 => pick(call, &sorted, fraction),
        _ => Ok(Value::Null),
    };
    match arguments.first() {
        Some(Value::Array(fractions)) if sorted.count > 0 => {
            let values = ArrayBuilder::collect(fractions.values.iter().map(one))?;
            Ok(Value::Array(Arc::new(Array { dimensions: fractions.dimensions.clone(), values })))
        }
        fraction => fraction.map_or(Ok(Value::Null), one),
    }
}

fn discrete(_: &Call<'_>, sorted: &Sorted<'_>, fraction: f64) -> Result<Value> {
    let rank = (fraction * sorted.count as f64).ceil() as usize;
    sorted.get(rank.clamp(1, sorted.count) - 1).cloned()
}

fn interpolated(call: &Call<'_>, sorted: &Sorted<'_>, fraction: f64) -> Result<Value> {
    let exact = fraction * (sorted.count - 1) as f64;
    let (low, high, weight) = (sorted.get(exact.floor() as usize)?, sorted.get(exact.ceil() as usize)?, exact.fract());
    match (low, high) {
        _ if weight == 0.0 => Ok(low.clone()),
        (Value::Float8(low), Value::Float8(high)) => Ok(Value::Float8(low + weight * (high - low))),
        (Value::Interval(low), Value::Interval(high)) => between(call, *low, *high, weight),
        _ => Err(Error::internal("percentile_cont of an unexpected type")),
    }
}

fn between(call: &Call<'_>, low: Interval, high: Interval, weight: f64) -> Result<Value> {
    let interval = DataType::of(TypeKind::Interval);
    let compute = |function, left: Value, right: Value, right_type| {
        functions::call(&Call { function, types: &[interval, right_type], result: interval, ..*call }, &[left, right])
    };
    let distance = compute(Function::Subtract, Value::Interval(high), Value::Interval(low), interval)?;
    let part = compute(Function::Multiply, distance, Value::Float8(weight), DataType::of(TypeKind::Float8))?;
    compute(Function::Add, part, Value::Interval(low), interval)
}

/// Of equally frequent values the first one wins.
fn mode(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let sorted = values(arguments);
    let runs = sorted.chunk_by(|left, right| left.compare_as(right, call.result).is_eq());
    Ok(runs.rev().max_by_key(|run| run.len()).map_or(Value::Null, |run| run[0].clone()))
}

/// Where a hypothetical row would stand in the group.
#[derive(Default)]
struct Position {
    before: i64,
    distinct_before: i64,
    peers: i64,
    rows: i64,
}

impl Position {
    /// For each key the arguments have its value, whether it descends, and whether its NULLs come first.
    fn of(call: &Call<'_>, arguments: &[Value]) -> Position {
        let (keys, _) = arguments.as_chunks::<3>();
        let order = |left: &[Value], right: &[Value]| {
            let of_key = |(number, [_, descends, nulls_first]): (usize, &[Value; 3])| {
                let (order, is_reversed) = match (&left[number], &right[number]) {
                    (left, right) if left.is_null() || right.is_null() => {
                        (left.is_null().cmp(&right.is_null()), nulls_first)
                    }
                    (left, right) => (left.compare_as(right, call.types[3 * number]), descends),
                };
                if is_reversed.as_bool() == Some(true) { order.reverse() } else { order }
            };
            keys.iter().enumerate().map(of_key).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        };
        let hypothetical: Vec<Value> = keys.iter().map(|[value, ..]| value.clone()).collect();
        let (mut position, mut previous) = (Position::default(), None);
        for row in rows(arguments) {
            let place = order(row, &hypothetical);
            position.rows += 1;
            position.peers += i64::from(place.is_eq());
            position.before += i64::from(place.is_lt());
            let is_new = previous.replace(row).is_none_or(|previous| order(previous, row).is_ne());
            position.distinct_before += i64::from(place.is_lt() && is_new);
        }
        position
    }

    fn percent_rank(&self) -> Value {
        Value::Float8(self.before as f64 / self.rows.max(1) as f64)
    }

    fn cumulative_share(&self) -> Value {
        Value::Float8((self.before + self.peers + 1) as f64 / (self.rows + 1) as f64)
    }
}
