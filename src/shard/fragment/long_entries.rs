//! Merges the entries that a multi-leader replica cannot store in an index into a scan of it (`tablet/multi/long_entries.rs`).

use crate::{base::key::PREFIX_BYTES, sql::spans::Range};
use std::ops::RangeBounds;

/// Those of one scan.
#[derive(Default)]
pub(super) struct LongEntries {
    /// The scan's key ranges, until the entries are read.
    pub ranges: Vec<Range>,
    /// The next one last.
    entries: Vec<Vec<u8>>,
    reverse: bool,
}

impl LongEntries {
    /// Whether the scan's ranges have an entry.
    pub fn covers(&self, entry: &[u8]) -> bool {
        self.ranges.iter().any(|(start, end)| {
            RangeBounds::<[u8]>::contains(&(start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice)), entry)
        })
    }

    /// Entries in any order, for a scan in this direction.
    pub fn new(mut entries: Vec<Vec<u8>>, reverse: bool) -> LongEntries {
        entries.sort_unstable_by(|left, right| right[PREFIX_BYTES..].cmp(&left[PREFIX_BYTES..]));
        if reverse {
            entries.reverse();
        }
        LongEntries { ranges: Vec::new(), entries, reverse }
    }

    /// Takes the next entry if it comes before a stored one, or with `None` before the end.
    #[inline]
    pub fn next_before(&mut self, stored: Option<&[u8]>) -> Option<Vec<u8>> {
        let reverse = self.reverse;
        self.entries
            .pop_if(|long| stored.is_none_or(|stored| (long[PREFIX_BYTES..] < stored[PREFIX_BYTES..]) != reverse))
    }
}
