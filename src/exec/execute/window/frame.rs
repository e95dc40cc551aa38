//! The rows in the frame of each row.

use super::{
    layout::{Layout, Place},
    pages::Pages,
};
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
use std::ops::Range;

/// Work of finding one end of a RANGE frame, in the units of [`fiber::charge`].
const SEARCH_UNITS: usize = 200;

/// A frame whose offsets are evaluated.
#[derive(Clone)]
pub(super) struct Framing {
    units: FrameUnits,
    start: Edge,
    end: Edge,
    exclusion: Exclusion,
}

/// One end of a frame.
#[derive(Clone)]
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
        let (starts, ends) =
            (self.limits(false, (rows, layout), places, context)?, self.ends(rows, layout, places, context)?);
        let frames = places.iter().zip(starts.into_iter().zip(ends));
        Ok(frames.map(|(place, (start, end))| self.without_excluded(place, start, end.max(start))).collect())
    }

    /// The first row after each of those frames.
    pub fn ends(&self, rows: &Batch, layout: &Layout, places: &[Place], context: &Context) -> Result<Vec<usize>> {
        self.limits(true, (rows, layout), places, context)
    }

    fn limits(
        &self,
        is_end: bool,
        (rows, layout): (&Batch, &Layout),
        places: &[Place],
        context: &Context,
    ) -> Result<Vec<usize>> {
        match if is_end { &self.end } else { &self.start } {
            Edge::Unbounded if is_end => Ok(places.iter().map(|place| place.partition.end).collect()),
            Edge::Unbounded => Ok(places.iter().map(|place| place.partition.start).collect()),
            Edge::Count(count) => {
                let count = count.saturating_add(i64::from(is_end));
                Ok(places.iter().map(|place| self.counted(layout, place, count)).collect())
            }
            Edge::Distance { key, offset, adds } => at_distance((key, offset, *adds), is_end, rows, places, context),
        }
    }

    /// The same in a spilled partition. `own` are those rows, and `cursors` the pages where the ends of the last frame were found.
    pub async fn paged_frames(
        &self,
        own: &Batch,
        places: &[Place],
        (pages, cursors): (&Pages, &mut [usize; 2]),
        context: &Context,
    ) -> Result<Vec<FrameRows>> {
        let mut limits = [Vec::new(), Vec::new()];
        for (side, edge) in [&self.start, &self.end].into_iter().enumerate() {
            let (is_end, limits) = (side == 1, &mut limits[side]);
            match edge {
                Edge::Unbounded => limits.resize(places.len(), if is_end { pages.rows() } else { 0 }),
                Edge::Count(count) => {
                    let moved =
                        |from: usize| from.saturating_add_signed(count.saturating_add(i64::from(is_end)) as isize);
                    for place in places {
                        limits.push(match self.units {
                            FrameUnits::Rows => moved(place.row).min(pages.rows()),
                            _ if *count == 0 && is_end => place.peers.end,
                            _ if *count == 0 => place.peers.start,
                            FrameUnits::Range | FrameUnits::Groups => pages.start_of(moved(place.group)).await,
                        });
                    }
                }
                Edge::Distance { key, offset, adds } => {
                    let keys = evaluate(&key.expression, own, context)?;
                    let targets = targets_of(keys, (key, offset, *adds), is_end, context)?;
                    for number in 0..places.len() {
                        let target = Target { key, values: &targets, number, is_end };
                        limits.push(target.find_in_pages(pages, &mut cursors[side], context).await?);
                    }
                }
            }
        }
        let [starts, ends] = limits;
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
    let own = keys.slice(places.first().map_or(0, |first| first.row), places.len());
    let targets = targets_of(own, (key, offset, adds), is_end, context)?;
    let search = |(number, place): (usize, &Place)| {
        Target { key, values: &targets, number, is_end }.find(&keys, place.partition.clone())
    };
    Ok(places.iter().enumerate().map(search).collect())
}

/// The values at a distance from some keys.
fn targets_of(
    keys: Column,
    (key, offset, adds): (&SortKey, &Expr, bool),
    is_end: bool,
    context: &Context,
) -> Result<Column> {
    let (own, data_type) = (Batch::from_columns(vec![keys]), key.expression.data_type());
    let function = if adds { Function::Add } else { Function::Subtract };
    let moved = Expr::Call { function, arguments: vec![column(0, data_type), offset.clone()], data_type };
    without_new_nans(evaluate(&moved, &own, context)?, &own.columns[0], data_type, is_end != key.descending)
}

/// The value at one end of a RANGE frame: row `number` of `values`.
struct Target<'a> {
    key: &'a SortKey,
    values: &'a Column,
    number: usize,
    is_end: bool,
}

impl Target<'_> {
    /// The first of some rows whose key is not before the value, or at the end of a frame after it.
    fn find(&self, keys: &Column, rows: Range<usize>) -> usize {
        fiber::charge(SEARCH_UNITS);
        let (mut low, mut high) = (rows.start, rows.end);
        while low < high {
            let middle = low + (high - low) / 2;
            let order = compare_keys(keys, middle, self.values, self.number, self.key);
            (low, high) =
                if order.is_lt() || self.is_end && order.is_eq() { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    /// The same among all pages, starting at `cursor`. It can lie before: adding a month does not always keep the order of times.
    async fn find_in_pages(&self, pages: &Pages, cursor: &mut usize, context: &Context) -> Result<usize> {
        let first = *cursor;
        loop {
            let page = pages.page(*cursor).await;
            let found = self.find(&*evaluate_borrowed(&self.key.expression, &page, context)?, 0..page.rows);
            if found == page.rows && *cursor >= first && *cursor + 1 < pages.count() {
                *cursor += 1;
            } else if found == 0 && *cursor <= first && *cursor > 0 {
                *cursor -= 1;
            } else {
                return Ok(pages.rows_of(*cursor).start + found);
            }
        }
    }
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
