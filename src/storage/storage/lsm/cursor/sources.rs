//! Opens the memtables and runs that may have keys of a range.

use crate::base::time::Timestamp;
use crate::storage::lsm::{
    file::Table,
    memtable::MemoryCursor,
    merge::{MemorySource, Merge, Source},
    run::Reading,
    spare::Spare,
    version::Snapshot,
};
use std::{ops::Bound, rc::Rc};

/// A range of user keys.
pub type Range = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// Which way a cursor walks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Forward,
    Backward,
}

#[inline]
pub fn key_of(bound: &Bound<Vec<u8>>) -> Option<&[u8]> {
    match bound {
        Bound::Included(key) | Bound::Excluded(key) => Some(key),
        Bound::Unbounded => None,
    }
}

fn is_empty((start, end): &Range) -> bool {
    match (start, end) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => start >= end,
    }
}

/// Whether a key lies behind the limit.
#[inline]
pub fn is_beyond(limit: &Bound<Vec<u8>>, key: &[u8], forward: bool) -> bool {
    match limit {
        Bound::Unbounded => false,
        Bound::Included(limit) => {
            if forward {
                key > limit.as_slice()
            } else {
                key < limit.as_slice()
            }
        }
        Bound::Excluded(limit) => {
            if forward {
                key >= limit.as_slice()
            } else {
                key <= limit.as_slice()
            }
        }
    }
}

/// Where a walk over a range begins: at the first version at or after this, or, backward, at the last before it.
fn target(range: &Range, forward: bool) -> Option<(&[u8], Timestamp)> {
    let edge = if forward { &range.0 } else { &range.1 };
    match (edge, forward) {
        (Bound::Unbounded, _) => None,
        (Bound::Included(key), true) | (Bound::Excluded(key), false) => Some((key, Timestamp::MAX)),
        // Behind all versions of the key: there is none older than 0, which is never written.
        (Bound::Excluded(key), true) | (Bound::Included(key), false) => Some((key, Timestamp::MIN)),
    }
}

/// A merge of all that may hold keys of a range, aimed at its beginning.
pub fn merge_of(snapshot: &Snapshot, range: &Range, forward: bool, reading: Reading, spare: &Spare) -> Merge {
    let mut merge = spare.merge();
    if !is_empty(range) {
        merge.restart(forward, |sources| add_sources(snapshot, range, forward, reading, spare, sources));
    }
    merge
}

fn add_sources(
    snapshot: &Snapshot,
    range: &Range,
    forward: bool,
    reading: Reading,
    spare: &Spare,
    sources: &mut Vec<Source>,
) {
    let target = target(range, forward);
    let limit = if forward { &range.1 } else { &range.0 };
    for memtable in snapshot.memtables().filter(|memtable| !memtable.is_empty()) {
        let mut cursor = MemoryCursor::new(memtable.clone());
        match (target, forward) {
            (None, true) => cursor.seek(&[], Timestamp::MAX),
            (Some((key, timestamp)), true) => cursor.seek(key, timestamp),
            (before, false) => cursor.seek_before(before),
        }
        if cursor.entry().is_some_and(|entry| !is_beyond(limit, entry.key, forward)) {
            sources.push(Source::Memory(MemorySource::new(cursor, forward)));
        }
    }
    for tables in &snapshot.version.runs {
        let is_before = |table: &Rc<Table>| is_beyond(&range.0, table.meta.largest(), false);
        let first = tables.get(tables.partition_point(is_before));
        if first.is_some_and(|table| !is_beyond(&range.1, table.meta.smallest(), true)) {
            let mut run = spare.run();
            run.restart(tables.clone(), forward, limit, reading);
            run.seek(target);
            run.defer();
            sources.push(Source::Run(run));
        }
    }
}
