//! Key ranges in which a transaction has found no row, because its buffer deletes them. Its later scans seek past those.
//!
//! The tree's gaps cannot do that, because the rows are live in the tree. A range begins and ends with a buffered key, and no two
//! overlap, so they take less memory than the buffer.
//!
//! Invariant: the buffer cuts each key that gets a value out of the ranges, and forgets them when it rolls back or spills. The tree's
//! new keys are cut out before each use.

use super::buffer::Buffer;
use crate::{
    base::{ids::StorageId, key, time::Timestamp},
    storage::lsm::{Cursor, Lsm, View, WriteMark},
};
use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
    rc::Rc,
};

/// A range saves no step over a single delete.
const RUN_STEPS_MIN: u64 = 2;
/// A scan that has found more rows is no poll. Each new cursor would cost it about eight steps and its read-ahead.
const ROWS_MAX: u64 = 128;
/// Each write of a value searches the list of storages.
const STORAGES_MAX: usize = 16;
/// Beyond so many writes to the tree for each buffered key, and a few more, it costs less to find the ranges again.
const REPLAYED_PER_KEY: usize = 16;
const REPLAYED_WRITES: usize = 64;

/// The readers for which some ranges are empty.
#[derive(Clone, Debug)]
struct Readers {
    /// The oldest snapshot and statement.
    snapshot: Timestamp,
    statement: u32,
    /// The spilled versions that they see.
    own: Rc<[Timestamp]>,
    /// The ranges may have commits that the snapshot does not see, so no later one finds them empty.
    has_newer_commits: bool,
    /// If they may have any unseen version, the number of a decision up to which all commits are known.
    decision: Option<u64>,
}

impl Readers {
    fn include(&self, other: &Readers, lsm: &Lsm) -> bool {
        let may_see = |decision| lsm.retention().provisional.borrow().may_have_committed_by(other.snapshot, decision);
        (self.snapshot == other.snapshot || self.snapshot < other.snapshot && !self.has_newer_commits)
            && self.statement <= other.statement
            && self.own == other.own
            && !self.decision.is_some_and(may_see)
    }

    fn add_unseen(&mut self, has_newer_commits: bool, decision: Option<u64>) {
        self.has_newer_commits |= has_newer_commits;
        self.decision = self.decision.into_iter().chain(decision).min();
    }
}

/// The empty ranges of one storage.
#[derive(Clone, Debug)]
struct Ranges {
    storage: StorageId,
    readers: Readers,
    /// The tree's writes up to here are cut out.
    mark: WriteMark,
    /// The last key of each range by its first.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Ranges {
    fn around(&self, key: &[u8]) -> Option<(&Vec<u8>, &Vec<u8>)> {
        self.ends.range::<[u8], _>((Unbounded, Included(key))).next_back().filter(|(_, last)| key <= last.as_slice())
    }

    fn cut(&mut self, key: &[u8], buffer: &Buffer) {
        let found = self.around(key).map(|(first, _)| first.clone());
        let Some((first, last)) = found.and_then(|first| self.ends.remove_entry(&first)) else { return };
        if let Some((before, _)) = buffer.next_in((Excluded(&first), Excluded(key)), u32::MAX, true) {
            self.ends.insert(first, before.to_vec());
        }
        if let Some((after, _)) = buffer.next_in((Excluded(key), Excluded(&last)), u32::MAX, false) {
            self.ends.insert(after.to_vec(), last);
        }
    }

    /// Cuts out the keys that the tree has gained. False if those are not known.
    fn catch_up(&mut self, lsm: &Lsm, buffer: &Buffer) -> bool {
        let mark = std::mem::replace(&mut self.mark, WriteMark::now(lsm));
        let most = REPLAYED_WRITES + REPLAYED_PER_KEY * buffer.len();
        mark.replay(lsm, self.storage, most, |key| self.cut(key, buffer))
    }

    /// Adds a range, and joins it with those that it overlaps.
    fn add(&mut self, mut first: Vec<u8>, mut last: Vec<u8>) {
        if let Some((start, _)) = self.around(&first) {
            first.clone_from(start);
        }
        if let Some((_, end)) = self.around(&last) {
            last.clone_from(end);
        }
        self.ends.extract_if(&first..=&last, |_, _| true).for_each(drop);
        self.ends.insert(first, last);
    }
}

/// Those of one buffer, with the storage that was added first in front.
#[derive(Clone, Debug, Default)]
pub struct EmptyRanges(Vec<Ranges>);

impl EmptyRanges {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The transaction writes a value.
    pub fn cut(&mut self, key: &[u8], buffer: &Buffer) {
        let storage = storage_of(key);
        self.0.iter_mut().filter(|ranges| Some(ranges.storage) == storage).for_each(|ranges| ranges.cut(key, buffer));
    }

    /// The ranges of a storage, if they are empty for this reader.
    fn of(&mut self, storage: StorageId, reader: &Readers, lsm: &Lsm, buffer: &Buffer) -> Option<&mut Ranges> {
        let place =
            self.0.iter().position(|ranges| ranges.storage == storage && ranges.readers.include(reader, lsm))?;
        if self.0[place].catch_up(lsm, buffer) {
            return self.0.get_mut(place);
        }
        self.0.remove(place);
        None
    }

    fn add(&mut self, mut found: Ranges, lsm: &Lsm, buffer: &Buffer) {
        if !found.catch_up(lsm, buffer) {
            return;
        }
        if let Some(known) = self.of(found.storage, &found.readers, lsm, buffer) {
            found.readers.add_unseen(known.readers.has_newer_commits, known.readers.decision);
            known.readers = found.readers;
            return found.ends.into_iter().for_each(|(first, last)| known.add(first, last));
        }
        self.0.retain(|ranges| ranges.storage != found.storage);
        if self.0.len() == STORAGES_MAX {
            self.0.remove(0);
        }
        self.0.push(found);
    }
}

fn storage_of(key: &[u8]) -> Option<StorageId> {
    key::split(key).map(|(storage, ..)| storage)
}

/// Follows one scan over the buffered deletes of its transaction. It tells the scan where to seek, and records the runs that it passes.
pub struct DeleteRuns {
    /// The scan's own terms, with the unseen versions that it has passed.
    reader: Readers,
    is_repeated: bool,
    /// The tree and the buffer when the scan was opened.
    opened: WriteMark,
    decision: u64,
    revision: Option<u64>,
    /// The first key of the current run, and the steps in it.
    run: Option<(Vec<u8>, u64)>,
    rows: u64,
}

impl DeleteRuns {
    /// The scan's cursor must be opened in the same step.
    pub fn new(lsm: &Lsm, (view, is_repeated): (&View, bool), statement: u32, buffer: &Buffer) -> DeleteRuns {
        let (snapshot, own) = (view.snapshot, view.own.clone());
        DeleteRuns {
            reader: Readers { snapshot, statement, own, has_newer_commits: false, decision: None },
            is_repeated,
            opened: WriteMark::now(lsm),
            decision: lsm.retention().provisional.borrow().last_decision(),
            revision: buffer.revision_seen_by(statement),
            run: None,
            rows: 0,
        }
    }

    /// The view of the scan's cursors.
    pub fn view(&self) -> View {
        View { snapshot: self.reader.snapshot, own: self.reader.own.clone() }
    }

    /// Whether the scan may have passed a version that it does not see, with a seek or with an earlier cursor.
    pub fn has_passed_newer(&self) -> bool {
        self.reader.decision.is_some()
    }

    /// The scan has come to a row or to its end. Tells whether that ends a run, for which [`DeleteRuns::end`] must follow.
    #[inline]
    pub fn count_row(&mut self) -> bool {
        self.rows += 1;
        self.run.is_some()
    }

    /// The scan passes a delete. Returns the key behind which it may go on with a new cursor.
    pub fn pass(
        &mut self,
        key: &[u8],
        forward: bool,
        cursor: &Cursor,
        lsm: &Lsm,
        buffer: &mut Buffer,
    ) -> Option<Vec<u8>> {
        if self.rows > ROWS_MAX {
            return None;
        }
        self.run.get_or_insert_with(|| (key.to_vec(), 0)).1 += 1;
        // The first cursor keeps its SSTables. A new one might lack versions that a compaction has removed since.
        if !self.opened.has_same_sources(lsm) {
            return None;
        }
        let far = buffer.with_empty_ranges(|all, buffer| {
            let ranges = all.of(storage_of(key)?, &self.reader, lsm, buffer)?;
            let far = ranges.around(key).map(|(first, last)| if forward { last } else { first })?;
            self.reader.add_unseen(ranges.readers.has_newer_commits, ranges.readers.decision);
            (far != key).then(|| far.clone())
        })?;
        self.note_unseen(cursor);
        Some(far)
    }

    /// Records the current run, whose last key is `passed`.
    pub fn end(&mut self, passed: &[u8], cursor: &Cursor, lsm: &Lsm, buffer: &mut Buffer) {
        let Some((near, _)) = self.run.take().filter(|(_, steps)| *steps >= RUN_STEPS_MIN) else { return };
        self.note_unseen(cursor);
        // Ranges for a snapshot that is not read again would only displace the known ones.
        let is_useful = self.is_repeated || !self.reader.has_newer_commits;
        let is_current = self.revision.is_some() && self.revision == buffer.revision_seen_by(self.reader.statement);
        if let Some(storage) = storage_of(passed).filter(|it| is_useful && is_current && storage_of(&near) == Some(*it))
        {
            let range = if near.as_slice() < passed { (near, passed.to_vec()) } else { (passed.to_vec(), near) };
            let found = Ranges { storage, readers: self.reader.clone(), mark: self.opened, ends: [range].into() };
            buffer.with_empty_ranges(|all, buffer| all.add(found, lsm, buffer));
        }
    }

    fn note_unseen(&mut self, cursor: &Cursor) {
        self.reader.add_unseen(cursor.has_passed_newer_commit(), cursor.has_passed_newer().then_some(self.decision));
    }
}
