//! The range of an index that a program reads, and what earlier runs have shown of its length.

use super::{
    Arguments, Input, Limit,
    key_list::{Choices, values_of},
};
use crate::{
    base::key::prefix_end,
    sql::spans::{KeyColumn, PRESENT},
};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// How often a statement asks the oracle after two runs in a row without one have failed.
const ORACLE_RUNS: u32 = 16;
/// How often the number of entries that are read for a page may be doubled.
const DOUBLINGS_MAX: u32 = 3;

/// One end of the range of a column, and whether it is included.
pub(super) type End = Option<(Input, bool)>;

/// Entries that lie side by side in an index, or such entries for each value of a list.
#[derive(Debug)]
pub struct RangeRead {
    pub(super) equal: Vec<(KeyColumn, Input)>,
    /// The start and the end of the next column, in the order of the keys. Further ones come from a comparison of rows.
    pub(super) ranges: Vec<(KeyColumn, [End; 2])>,
    /// The values of the one column that has [`Input::Listed`].
    pub(super) list: Option<Choices>,
    pub route: Route,
    pub reverse: bool,
    /// The bounds leave no end open or the table is small, so the range may be short without a limit.
    pub is_closed: bool,
    /// The limit that lets the read stop early.
    pub limit: Option<Limit>,
    pub has_filter: bool,
    /// Each entry leads to a read by key, which may go to another core.
    pub has_lookups: bool,
    pub(super) has_join: bool,
    /// See [`Gather::reads_few`](crate::sql::plan::Gather::reads_few).
    pub(super) reads_few: bool,
    pub(super) oracle_runs: AtomicU32,
    pub(super) doublings: AtomicU32,
}

/// The tablets that have the entries.
#[derive(Debug)]
pub enum Route {
    All,
    /// That of one partition key for each range.
    One(PartitionKey),
    /// The range is one of positions too, so its partitions are read one after the other.
    InOrder,
}

/// The columns of a partition key.
#[derive(Debug)]
pub struct PartitionKey(pub(super) Vec<(KeyColumn, Input)>);

/// Encoded key columns from `start` up to `end`, which is excluded.
#[derive(Clone, Debug)]
pub struct KeyBounds {
    pub start: Vec<u8>,
    pub end: Option<Vec<u8>>,
}

fn encode(columns: &[(KeyColumn, Input)], arguments: Arguments<'_>) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(32);
    columns.iter().all(|(column, input)| column.push(input.value(arguments), &mut bytes)).then_some(bytes)
}

impl PartitionKey {
    /// `None` if no key has these values.
    pub fn encode(&self, arguments: Arguments<'_>) -> Option<Vec<u8>> {
        encode(&self.0, arguments)
    }
}

impl RangeRead {
    /// Whether it takes [`RangeRead::listed`].
    #[inline]
    pub fn has_list(&self) -> bool {
        self.list.is_some()
    }

    /// The ranges of the values of its list, each once and in the order of the scan, with the arguments that give its partition key.
    /// `None` if there are more than `values_max`, or if no value of its column meets an end.
    pub fn listed<'a>(
        &'a self,
        arguments: Arguments<'a>,
        values_max: usize,
    ) -> Option<Vec<(KeyBounds, Arguments<'a>)>> {
        let mut values = self.list.iter().flatten().flat_map(|choice| values_of(choice, arguments));
        let mut all = Vec::new();
        for arguments in values.by_ref().take(values_max).map(|joined| Arguments { joined, ..arguments }) {
            if let Some(equal) = encode(&self.equal, arguments) {
                let bounds = self.bounds_behind(equal, arguments)?;
                all.extend(bounds.end.as_ref().is_none_or(|end| bounds.start < *end).then_some((bounds, arguments)));
            }
        }
        all.sort_unstable_by(|(one, _), (other, _)| one.start.cmp(&other.start));
        all.dedup_by(|(one, _), (other, _)| one.start == other.start);
        if self.reverse {
            all.reverse();
        }
        values.next().is_none().then_some(all)
    }

    /// The range of a read without a list. `None` if no value of its column meets a bound.
    pub fn bounds(&self, arguments: Arguments<'_>) -> Option<KeyBounds> {
        self.bounds_behind(encode(&self.equal, arguments)?, arguments)
    }

    fn bounds_behind(&self, equal: Vec<u8>, arguments: Arguments<'_>) -> Option<KeyBounds> {
        if self.ranges.is_empty() {
            return Some(KeyBounds { end: prefix_end(&equal), start: equal });
        }
        let (start, has_start) = self.end(0, equal.clone(), arguments)?;
        let (end, has_end) = self.end(1, equal, arguments)?;
        Some(KeyBounds {
            start: if has_start { start } else { prefix_end(&start)? },
            end: if has_end { prefix_end(&end) } else { Some(end) },
        })
    }

    /// What the keys at one end begin with, and whether those keys are in the range.
    fn end(&self, side: usize, mut bytes: Vec<u8>, arguments: Arguments<'_>) -> Option<(Vec<u8>, bool)> {
        let ((column, ends), further) = self.ranges.split_first()?;
        let Some((input, is_included)) = &ends[side] else {
            bytes.push(PRESENT);
            return Some((bytes, true));
        };
        if !column.push(input.value(arguments), &mut bytes) {
            // An integer beyond the values of the column leaves this end open, or the range empty.
            let is_upper = (side == 1) != column.descending;
            bytes.push(PRESENT);
            return ((input.value(arguments).as_integer()? > 0) == is_upper).then_some((bytes, true));
        }
        for (column, ends) in further.iter().filter(|_| *is_included) {
            if !ends[side].as_ref().is_some_and(|(input, _)| column.push(input.value(arguments), &mut bytes)) {
                break;
            }
        }
        Some((bytes, *is_included))
    }

    /// Counts a run of the statement.
    pub fn count_run(&self) {
        let _ = self.oracle_runs.try_update(Relaxed, Relaxed, |runs| runs.checked_sub(1));
    }

    /// Whether a run without the oracle is possible, and likely to succeed.
    pub fn may_skip_oracle(&self) -> bool {
        !self.has_join && self.oracle_runs.load(Relaxed) <= 1
    }

    /// Notes that such a run has failed, as a rule because the range has just changed. That costs about as much as the oracle, so one
    /// failure alone changes nothing: its repetition counts as a run, and leaves a 1 that the next success clears.
    pub fn prefer_oracle(&self) {
        let is_first = self.oracle_runs.load(Relaxed) == 0;
        self.oracle_runs.store(if is_first { 2 } else { ORACLE_RUNS + 1 }, Relaxed);
    }

    /// Forgets how often a page was widened.
    pub(super) fn narrow(&self) {
        self.doublings.store(0, Relaxed);
    }

    /// How many entries to read for a page that ends with this row.
    pub fn entries_for(&self, rows: usize) -> usize {
        // One more, because the filter of keyset paging drops the last row of the page before.
        (rows + usize::from(self.has_filter)) << self.doublings.load(Relaxed)
    }

    /// Notes that too few entries have passed the conditions. False if no more are to be read.
    pub fn widen(&self) -> bool {
        self.doublings.try_update(Relaxed, Relaxed, |times| (times < DOUBLINGS_MAX).then_some(times + 1)).is_ok()
    }
}
