//! The rows in the frame of each row.

use super::layout::{Layout, Place};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        sqlstate::SqlState,
        text,
        types::DataType,
        value::Value,
    },
    error::{Error, Result},
    sql::{
        execute::{aggregate::frames::FrameRows, compare_keys},
        expr::{Context, Expr, constant, evaluate, evaluate_borrowed, function::Function},
        plan::{
            SortKey,
            expressions::column,
            window::{Exclusion, Frame, FrameBound, FrameUnits},
        },
    },
};

/// Work of finding one end of a RANGE frame, in the units of [`fiber::charge`].
const SEARCH_UNITS: usize = 200;

/// A frame whose offsets are evaluated.
pub(super) struct Framing {
    units: FrameUnits,
    start: Edge,
    end: Edge,
    exclusion: Exclusion,
}

/// One end of a frame.
enum Edge {
    Unbounded,
    /// So many rows or peer groups after the current one; negative before it.
    Count(i64),
    /// Where the sort key is the current row's plus or minus an offset.
    Distance {
        key: SortKey,
        offset: Expr,
        adds: bool,
    },
}

impl Framing {
    pub fn new(frame: &Frame, context: &Context) -> Result<Framing> {
        let start = Edge::new(frame, &frame.start, "starting", context)?;
        let end = Edge::new(frame, &frame.end, "ending", context)?;
        Ok(Framing { units: frame.units, start, end, exclusion: frame.exclusion })
    }

    /// The frames of some consecutive rows.
    pub fn frames(&self, rows: &Batch, layout: &Layout, places: &[Place], context: &Context) -> Result<Vec<FrameRows>> {
        let limits = |edge: &Edge, is_end: bool| match edge {
            Edge::Unbounded if is_end => Ok(places.iter().map(|place| place.partition.end).collect()),
            Edge::Unbounded => Ok(places.iter().map(|place| place.partition.start).collect()),
            Edge::Count(count) => {
                let count = count.saturating_add(i64::from(is_end));
                Ok(places.iter().map(|place| self.counted(layout, place, count)).collect())
            }
            Edge::Distance { key, offset, adds } => at_distance((key, offset, *adds), is_end, rows, places, context),
        };
        let (starts, ends): (Vec<usize>, Vec<usize>) = (limits(&self.start, false)?, limits(&self.end, true)?);
        let frames = places.iter().zip(starts.into_iter().zip(ends));
        Ok(frames.map(|(place, (start, end))| self.without_excluded(place, start, end.max(start))).collect())
    }

    /// The first row of the row or peer group that is so far from the current one, within the partition.
    fn counted(&self, layout: &Layout, place: &Place, count: i64) -> usize {
        let moved = |from: usize| from.saturating_add_signed(count as isize);
        match self.units {
            FrameUnits::Rows => moved(place.row).clamp(place.partition.start, place.partition.end),
            FrameUnits::Range | FrameUnits::Groups => {
                layout.start_of(moved(place.group).clamp(place.groups.start, place.groups.end))
            }
        }
    }

    fn without_excluded(&self, place: &Place, start: usize, end: usize) -> FrameRows {
        let within = |row: usize| row.clamp(start, end);
        let own = within(place.row)..within(place.row + 1);
        let (before, after) = (start..within(place.peers.start), within(place.peers.end)..end);
        match self.exclusion {
            Exclusion::NoOthers => [start..end, 0..0, 0..0],
            Exclusion::CurrentRow => [start..own.start, 0..0, own.end..end],
            Exclusion::Group => [before, 0..0, after],
            Exclusion::Ties => [before, own, after],
        }
    }
}

impl Edge {
    fn new(frame: &Frame, bound: &FrameBound, side: &str, context: &Context) -> Result<Edge> {
        let (offset, follows) = match bound {
            FrameBound::Unbounded => return Ok(Edge::Unbounded),
            FrameBound::CurrentRow => return Ok(Edge::Count(0)),
            FrameBound::Preceding(offset) => (offset, false),
            FrameBound::Following(offset) => (offset, true),
        };
        let (value, data_type) = (constant(offset, context)?, offset.data_type());
        if value.is_null() {
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("frame {side} offset must not be null")));
        }
        let invalid = |message: String| Error::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message);
        let Some(key) = &frame.range_key else {
            return match value.as_integer() {
                Some(count @ 0..) => Ok(Edge::Count(if follows { count } else { -count })),
                _ => Err(invalid(format!("frame {side} offset must not be negative"))),
            };
        };
        if is_nan(&value) || value.compare(&text::parse("0", data_type)?).is_lt() {
            return Err(invalid("invalid preceding or following size in window function".to_owned()));
        }
        Ok(Edge::Distance {
            key: key.clone(),
            offset: Expr::Literal { value, data_type },
            adds: follows != key.descending,
        })
    }
}

/// For each row, the first row whose key is at a distance from its own, or with `is_end` beyond that distance. A NULL is at no
/// distance from other NULLs, and infinitely far from all values.
fn at_distance(
    (key, offset, adds): (&SortKey, &Expr, bool),
    is_end: bool,
    rows: &Batch,
    places: &[Place],
    context: &Context,
) -> Result<Vec<usize>> {
    let keys = evaluate_borrowed(&key.expression, rows, context)?;
    let own = Batch::from_columns(vec![keys.slice(places.first().map_or(0, |first| first.row), places.len())]);
    let data_type = key.expression.data_type();
    let function = if adds { Function::Add } else { Function::Subtract };
    let moved = Expr::Call { function, arguments: vec![column(0, data_type), offset.clone()], data_type };
    let targets =
        without_new_nans(evaluate(&moved, &own, context)?, &own.columns[0], data_type, is_end != key.descending)?;
    let search = |(number, place): (usize, &Place)| {
        fiber::charge(SEARCH_UNITS);
        let (mut low, mut high) = (place.partition.start, place.partition.end);
        while low < high {
            let middle = low + (high - low) / 2;
            let order = compare_keys(&keys, middle, &targets, number, key);
            (low, high) = if order.is_lt() || is_end && order.is_eq() { (middle + 1, high) } else { (low, middle) };
        }
        low
    };
    Ok(places.iter().enumerate().map(search).collect())
}

/// Infinity minus infinity is NaN, but as a limit of a frame it excludes no number.
fn without_new_nans(targets: Column, keys: &Column, data_type: DataType, is_upper: bool) -> Result<Column> {
    if !targets.values().any(|target| is_nan(&target)) {
        return Ok(targets);
    }
    let infinity = text::parse(if is_upper { "Infinity" } else { "-Infinity" }, data_type)?;
    let mut mended = Column::new(data_type);
    for (target, key) in targets.values().zip(keys.values()) {
        mended.push(if is_nan(&target) && !is_nan(&key) { infinity.clone() } else { target });
    }
    Ok(mended)
}

fn is_nan(value: &Value) -> bool {
    match value {
        Value::Float8(number) => number.is_nan(),
        Value::Numeric(number) => number.is_nan(),
        _ => false,
    }
}
