//! Rows whose values lie beyond all that ANALYZE saw, such as the newest ids and times of a growing table.
//!
//! The statistics cannot tell in which columns the new rows have new values. Too few expected rows make a scan read them all, and
//! too many make it give up its index. So a range beyond an end gets the rows that would lie there at the column's former density.

use crate::{
    base::{key, value::Value},
    catalog::ColumnStatistics,
};

/// Any plan is cheap for a table up to this size.
const SMALL_ROWS_MAX: f64 = 1000.0;
/// The part of a table, and the most rows, that are expected although no count shows them. Counts come late, and plans are cached.
const UNCOUNTED_PART: f64 = 0.01;
const UNCOUNTED_ROWS_MAX: f64 = 1000.0;
/// The most that is expected below the least value. Such a search is mostly for expired rows, and finds none.
const BELOW_PART_MAX: f64 = 0.03;
/// A column with fewer values is taken for a code, which gets no new ones.
const DISTINCT_MIN: f64 = 10.0;

/// The parts of a table's rows that may have come since ANALYZE.
#[derive(Clone, Copy, Default)]
pub struct Growth {
    counted: f64,
    assumed: f64,
}

impl Growth {
    /// From the rows that ANALYZE found, and those that there are now.
    pub fn of(then: f64, now: f64) -> Growth {
        if now <= SMALL_ROWS_MAX {
            return Growth::default();
        }
        Growth { counted: (1.0 - then / now).max(0.0), assumed: UNCOUNTED_PART.min(UNCOUNTED_ROWS_MAX / now) }
    }

    /// The least part of the rows that a range has. Its ends are key bytes, and `None` is an open end.
    pub fn in_range(self, found: &ColumnStatistics, low: Option<&[u8]>, high: Option<&[u8]>) -> f64 {
        let Some((first, last)) = self.ends(found) else { return 0.0 };
        let at = |bytes: &[u8]| number(found, bytes);
        let density = || Some((1.0 - self.counted) / (at(last)? - at(first)?)).filter(|it| it.is_normal());
        let between = |from: &[u8], to: &[u8]| Some(((at(to)? - at(from)?) * density()?).max(0.0));
        let beyond = |skipped: Option<f64>| skipped.map_or(0.0, |part| self.counted - part).max(self.assumed);
        let width = |from: Option<&[u8]>, to: Option<&[u8]>| match from.zip(to) {
            Some((from, to)) => between(from, to).unwrap_or(0.0),
            None => 1.0,
        };
        match (low, high) {
            (Some(from), _) if from >= last => beyond(between(last, from)).min(width(low, high)),
            (_, Some(to)) if to <= first => {
                // A sample misses the first few ids, but none lie below zero.
                let down_to_zero = at(to).filter(|to| *to > 1.0).zip(density()).map_or(1.0, |(to, each)| to * each);
                beyond(between(to, first)).min(width(low, high)).min(down_to_zero).min(BELOW_PART_MAX)
            }
            _ if high.is_none_or(|to| to > last) => self.counted.min(self.assumed).min(width(low, high)),
            _ => 0.0,
        }
    }

    /// The least part of the rows that have a value, such as today's date.
    pub fn at_value(self, found: &ColumnStatistics, bytes: &[u8]) -> f64 {
        // With a histogram, any value that is not common is expected anyway.
        let is_new = found.histogram.is_empty()
            && self.ends(found).is_some_and(|(_, last)| bytes > last && number(found, bytes).is_some());
        if is_new { self.counted.max(self.assumed).min(found.distinct.recip()) } else { 0.0 }
    }

    /// The least and the greatest sampled value, if rows are expected beyond them.
    fn ends(self, found: &ColumnStatistics) -> Option<(&[u8], &[u8])> {
        if self.assumed == 0.0 || found.distinct <= DISTINCT_MIN {
            return None;
        }
        let common = found.common.iter().map(|(value, _)| value);
        let values = common.chain(found.histogram.first()).chain(found.histogram.last()).map(Vec::as_slice);
        values.clone().min().zip(values.max())
    }
}

/// A value on a linear scale, if its type has one.
fn number(found: &ColumnStatistics, mut bytes: &[u8]) -> Option<f64> {
    let number = match key::decode_value(&mut bytes, found.data_type, false).ok()? {
        Value::Float4(number) => f64::from(number),
        Value::Float8(number) => number,
        Value::Numeric(number) => number.to_f64(),
        Value::Date(days) => f64::from(days),
        Value::Timestamp(micros) | Value::Timestamptz(micros) => micros as f64,
        other => other.as_integer()? as f64,
    };
    number.is_finite().then_some(number)
}
