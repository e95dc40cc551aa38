//! Ordered-set aggregates.
//!
//! The binder collects the sorted keys of a group into an array of rows (`bind/ordered_set.rs`). The kernels here get the direct
//! arguments and then that array, which is NULL for a group without rows. For a percentile the array may have only the rows that
//! are read, each with its rank and the number of all. A hypothetical-set aggregate may get its finished [`Position`] instead.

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
    /// Those for which the keys were picked. They were computed from one row of the group, and equal keys may be written differently.
    fractions: Option<&'a Value>,
}

impl<'a> Sorted<'a> {
    fn of(arguments: &'a [Value]) -> Sorted<'a> {
        let mut sorted = Sorted { count: 0, keys: Vec::new(), fractions: None };
        for row in rows(arguments) {
            match row {
                [key, Value::Int8(rank), Value::Int8(count), fractions] => {
                    sorted.fractions.get_or_insert(fractions);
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
    match sorted.fractions.or(arguments.first()) {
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
#[derive(Clone, Default)]
pub(crate) struct Position {
    before: i64,
    /// It means nothing unless the rows came in order.
    distinct_before: i64,
    peers: i64,
    rows: i64,
    /// The keys of the latest row that comes before it.
    previous: Vec<Value>,
}

impl Position {
    fn of(call: &Call<'_>, arguments: &[Value]) -> Position {
        if let Some(Value::Record(counts)) = arguments.last()
            && let [Value::Int8(before), Value::Int8(distinct_before), Value::Int8(peers), Value::Int8(rows)] =
                counts[..]
        {
            return Position { before, distinct_before, peers, rows, previous: Vec::new() };
        }
        let mut position = Position::default();
        rows(arguments).for_each(|row| position.add(row, arguments, call.types));
        position
    }

    /// Counts a row of the group. For each of its keys the `direct` arguments, which have the given types, are the hypothetical value,
    /// whether the key descends, and whether its NULLs come first.
    pub(crate) fn add(&mut self, row: &[Value], direct: &[Value], types: &[DataType]) {
        let (keys, _) = direct.as_chunks::<3>();
        let place = order(row, keys.iter().map(|[value, ..]| value), keys, types);
        self.rows += 1;
        self.peers += i64::from(place.is_eq());
        if place.is_lt() {
            self.distinct_before += i64::from(self.before == 0 || order(row, &self.previous, keys, types).is_ne());
            self.before += 1;
            row.clone_into(&mut self.previous);
        }
    }

    /// The counts as a record.
    pub(crate) fn counts(&self) -> Value {
        Value::Record([self.before, self.distinct_before, self.peers, self.rows].map(Value::Int8).into())
    }

    /// Memory held outside of it.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.previous.iter().map(|value| size_of::<Value>() + value.heap_bytes()).sum()
    }

    fn percent_rank(&self) -> Value {
        Value::Float8(self.before as f64 / self.rows.max(1) as f64)
    }

    fn cumulative_share(&self) -> Value {
        Value::Float8((self.before + self.peers + 1) as f64 / (self.rows + 1) as f64)
    }
}

/// The order of two rows of keys; see [`Position::add`].
fn order<'a>(
    left: &[Value],
    right: impl IntoIterator<Item = &'a Value>,
    keys: &[[Value; 3]],
    types: &[DataType],
) -> Ordering {
    for (number, ((left, right), [_, descends, nulls_first])) in left.iter().zip(right).zip(keys).enumerate() {
        let (order, is_reversed) = if left.is_null() || right.is_null() {
            (left.is_null().cmp(&right.is_null()), nulls_first)
        } else {
            (left.compare_as(right, types[3 * number]), descends)
        };
        if order.is_ne() {
            return if is_reversed.as_bool() == Some(true) { order.reverse() } else { order };
        }
    }
    Ordering::Equal
}
