//! The rows with the lowest priorities among those that pass by.
//!
//! Most rows that enter are displaced later, so entering must be cheap. The rows lie in one buffer in the order of their arrival, and
//! the surplus is removed in one pass whenever it has grown to half the sample.

use super::sample::VALUE_UNITS;
use crate::base::{
    fiber,
    limits::{SAMPLE_BYTES_MAX, SAMPLE_ROWS},
};

/// Longer key bytes of a value are counted, but no candidates for the most common values or the histogram, as in
/// PostgreSQL: they cost much and are nearly always unique.
const VALUE_BYTES_MAX: usize = 256;
/// In place of a value's length.
const NULL: u16 = u16::MAX;
/// What a value takes beside its bytes once the sample is turned into statistics.
const VALUE_OVERHEAD_BYTES: usize = 24;

/// See the module.
pub(super) struct Reservoir {
    /// The priority of each row, and where it ends in `values`.
    rows: Vec<(u64, usize)>,
    /// Each value as its length in two bytes, and its key bytes. A long one has none.
    values: Vec<u8>,
    columns: usize,
    rows_max: usize,
    /// Rows with this priority have been displaced.
    displaced: u64,
}

impl Reservoir {
    pub fn new(columns: usize) -> Reservoir {
        Reservoir { rows: Vec::new(), values: Vec::new(), columns, rows_max: SAMPLE_ROWS, displaced: u64::MAX }
    }

    /// About how many bytes its rows take.
    pub fn bytes(&self) -> usize {
        self.values.len() + self.rows.len() * (self.columns + 1) * VALUE_OVERHEAD_BYTES
    }

    /// Whether a row of this priority may belong to the sample.
    #[inline]
    pub fn wants(&self, priority: u64) -> bool {
        priority < self.displaced
    }

    /// Adds the key bytes of the next value of a row. `None` is NULL, and no bytes stand for a long value.
    #[inline]
    pub fn push_value(&mut self, value: Option<&[u8]>) {
        let value = value.map(|bytes| if bytes.len() > VALUE_BYTES_MAX { &bytes[..0] } else { bytes });
        self.values.extend_from_slice(&value.map_or(NULL, |bytes| bytes.len() as u16).to_le_bytes());
        self.values.extend_from_slice(value.unwrap_or_default());
    }

    /// Ends the row whose values have been added.
    pub fn end_row(&mut self, priority: u64) {
        fiber::charge(2 * VALUE_UNITS * self.columns);
        self.rows.push((priority, self.values.len()));
        if self.bytes() > SAMPLE_BYTES_MAX && self.rows.len() > 1 {
            self.rows_max = self.rows_max.min(self.rows.len() / 2);
        }
        if self.rows.len() > self.rows_max + self.rows_max / 2 {
            self.trim();
        }
    }

    /// Removes the rows beyond the size of the sample.
    fn trim(&mut self) {
        if self.rows.len() <= self.rows_max {
            return;
        }
        let mut priorities: Vec<u64> = self.rows.iter().map(|(priority, _)| *priority).collect();
        let (lower, &mut displaced, _) = priorities.select_nth_unstable(self.rows_max);
        let mut ties = lower.iter().filter(|priority| **priority == displaced).count();
        let (values, mut start, mut kept_end) = (&mut self.values, 0, 0);
        self.rows.retain_mut(|(priority, end)| {
            let row = std::mem::replace(&mut start, *end)..*end;
            let is_tie = *priority == displaced && ties > 0;
            ties -= usize::from(is_tie);
            if *priority >= displaced && !is_tie {
                return false;
            }
            let length = row.len();
            fiber::charge(VALUE_UNITS + length / 8);
            values.copy_within(row, kept_end);
            kept_end += length;
            *end = kept_end;
            true
        });
        self.values.truncate(kept_end);
        self.displaced = displaced;
    }

    /// The sample: each row's priority and its values, as they were added.
    pub fn rows(&mut self) -> impl ExactSizeIterator<Item = (u64, Values<'_>)> {
        self.rows_from(0)
    }

    /// The same without the rows before `first`.
    pub fn rows_from(&mut self, first: usize) -> impl ExactSizeIterator<Item = (u64, Values<'_>)> {
        self.trim();
        let (rows, values) = (&self.rows, &self.values);
        (first..rows.len()).map(move |row| {
            let start = row.checked_sub(1).map_or(0, |before| rows[before].1);
            (rows[row].0, Values(&values[start..rows[row].1]))
        })
    }
}

/// The values of one row.
pub(super) struct Values<'a>(&'a [u8]);

impl<'a> Iterator for Values<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Option<&'a [u8]>> {
        let (length, rest) = self.0.split_first_chunk::<2>()?;
        let length = Some(u16::from_le_bytes(*length)).filter(|length| *length != NULL);
        let (value, rest) = rest.split_at_checked(length.map_or(0, usize::from))?;
        self.0 = rest;
        Some(length.map(|_| value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_with_the_lowest_priorities_stay_with_their_values() {
        let mut reservoir = Reservoir { rows_max: 10, ..Reservoir::new(3) };
        // Each priority comes three times, so the sample ends amid equal ones.
        for priority in (0..300_u64).map(|row| row * 37 % 100) {
            if reservoir.wants(priority) {
                reservoir.push_value(Some(&vec![7; priority as usize + 1]));
                reservoir.push_value(None);
                reservoir.push_value(Some(&[0; VALUE_BYTES_MAX + 1]));
                reservoir.end_row(priority);
            }
        }
        let mut priorities = Vec::new();
        for (priority, values) in reservoir.rows() {
            assert_eq!(Vec::from_iter(values), [Some(&vec![7_u8; priority as usize + 1][..]), None, Some(&[][..])]);
            priorities.push(priority);
        }
        priorities.sort_unstable();
        assert_eq!(priorities, [0, 0, 0, 1, 1, 1, 2, 2, 2, 3]);
    }
}
