//! The entries of one index in key order, merged from the pages of all its tablets. It decides what to read, and reads nothing.

use crate::{
    base::{
        ids::{IndexId, TabletId},
        key,
    },
    catalog::{Keyspace, Table},
    rpc::calls::{KeyValue, Version},
};
use std::{collections::VecDeque, ops::Range, sync::Arc};

/// About the bytes that the pages of all tablets have together.
const BUFFERED_BYTES: usize = 8 << 20;
/// Ranges that are read at the same time.
const RANGES_AT_ONCE: usize = 16;
/// Rows of a page before their size is known, and at most.
const FIRST_PAGE_ROWS: usize = 8;
const PAGE_ROWS_MAX: usize = 8192;
/// The memory of a buffered row beyond its bytes.
const ROW_OVERHEAD_BYTES: usize = 64;

/// One range of user keys on one tablet.
struct Cursor {
    tablet: TabletId,
    rows: VecDeque<KeyValue>,
    unread: Range<Vec<u8>>,
}

impl Cursor {
    /// No key to come is below this one. Of two equal cursors, one that has to be read comes first.
    fn rank(&self) -> (&[u8], bool) {
        self.rows.front().map_or((self.unread.start.as_slice(), false), |(key, _)| (key.as_slice(), true))
    }
}

/// A range that has to be read before the merge can go on.
pub(super) struct PageRequest {
    pub tablet: TabletId,
    pub keys: Range<Vec<u8>>,
    pub limit: u32,
    cursor: usize,
}

/// The state of the merge.
pub(super) struct Merge {
    pub table: Arc<Table>,
    pub keyspace: Arc<Keyspace>,
    index: IndexId,
    /// By descending rank, without those that have ended.
    cursors: Vec<Cursor>,
    page_rows: usize,
}

impl Merge {
    pub fn new(table: Arc<Table>, index: IndexId, keyspace: Arc<Keyspace>) -> Merge {
        let mut merge = Merge { table, keyspace, index, cursors: Vec::new(), page_rows: FIRST_PAGE_ROWS };
        merge.start_at(&[]);
        merge
    }

    /// Goes on by another partition map.
    pub fn reroute(&mut self, keyspace: Arc<Keyspace>) {
        self.keyspace = keyspace;
        if let Some(next) = self.cursors.last().map(|cursor| cursor.rank().0.to_vec()) {
            self.start_at(&next);
        }
    }

    fn start_at(&mut self, first: &[u8]) {
        self.cursors.clear();
        for (tablet, positions) in self.keyspace.tablets() {
            for range in self.keyspace.partitioner().key_ranges(&self.table, self.index, positions) {
                let unread = range.start.max(first.to_vec())..range.end;
                self.cursors.push(Cursor { tablet, rows: VecDeque::new(), unread });
            }
        }
        self.sort();
    }

    fn sort(&mut self) {
        self.cursors.retain(|cursor| !cursor.rows.is_empty() || !cursor.unread.is_empty());
        self.cursors.sort_by(|left, right| right.rank().cmp(&left.rank()));
    }

    pub fn has_ended(&self) -> bool {
        self.cursors.is_empty()
    }

    /// The next entry; `None` at the end, and if [`Merge::requests`] have to be read first.
    pub fn next(&mut self) -> Option<KeyValue> {
        let row = self.cursors.last_mut()?.rows.pop_front()?;
        if let Some(cursor) = self.cursors.pop().filter(|it| !it.rows.is_empty() || !it.unread.is_empty()) {
            let place = self.cursors.partition_point(|other| other.rank() > cursor.rank());
            self.cursors.insert(place, cursor);
        }
        Some(row)
    }

    pub fn requests(&self) -> Vec<PageRequest> {
        let nearest = self.cursors.iter().enumerate().rev().take(RANGES_AT_ONCE);
        let request = |(place, cursor): (usize, &Cursor)| PageRequest {
            tablet: cursor.tablet,
            keys: cursor.unread.clone(),
            limit: self.page_rows as u32,
            cursor: place,
        };
        nearest.filter(|(_, cursor)| cursor.rows.is_empty()).map(request).collect()
    }

    /// Takes the page of each request, and whether its range has more.
    pub fn supply(&mut self, requests: &[PageRequest], pages: Vec<(Vec<Version>, bool)>) {
        let (mut rows, mut bytes) = (0_usize, 0_usize);
        for (request, (page, has_more)) in requests.iter().zip(pages) {
            let Some(cursor) = self.cursors.get_mut(request.cursor) else { continue };
            cursor.unread.start = match page.last().filter(|_| has_more) {
                Some(((last, _), _)) => key::successor(last),
                None => cursor.unread.end.clone(),
            };
            for ((key, value), _) in page {
                (rows, bytes) = (rows + 1, bytes + key.len() + value.len() + ROW_OVERHEAD_BYTES);
                // A tablet can also hold rows that are moving to it, or have moved away.
                if self.keyspace.tablet_of_key(&self.table, &key) == Some(cursor.tablet) {
                    cursor.rows.push_back((key, value));
                }
            }
        }
        if let Some(row_bytes) = bytes.checked_div(rows) {
            let pages = self.keyspace.tablets().len().max(RANGES_AT_ONCE);
            self.page_rows = (BUFFERED_BYTES / pages / row_bytes).clamp(1, PAGE_ROWS_MAX);
        }
        self.sort();
    }
}
