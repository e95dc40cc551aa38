//! Follows one scan over the buffered deletes of its transaction. It records the runs that the scan passes as the buffer's
//! [`EmptyRanges`](crate::storage::lsm::EmptyRanges), and tells the scan where to seek in the known ones.

use super::buffer::Buffer;
use crate::{
    base::key::successor,
    storage::lsm::{Cursor, Lsm, Readers, Unseen, View, WriteMark},
};
use std::ops::Bound::{Excluded, Included};

/// A range saves no step over a single delete.
const RUN_STEPS_MIN: usize = 2;
/// A scan that has found more rows is no poll. Each new cursor would cost it about eight steps and its read-ahead.
const ROWS_MAX: u64 = 128;

/// The runs of buffered deletes that one scan passes.
pub struct DeleteRuns {
    /// The scan's own terms, with the unseen versions that it has passed.
    reader: Readers,
    is_repeated: bool,
    /// The tree and the buffer when the scan was opened.
    opened: WriteMark,
    decision: u64,
    revision: Option<u64>,
    /// The first key of the current run, and the steps in it.
    run: Option<(Vec<u8>, usize)>,
    rows: u64,
}

impl DeleteRuns {
    /// The scan's cursor must be opened in the same step.
    pub fn new(lsm: &Lsm, (view, is_repeated): (&View, bool), statement: u32, buffer: &Buffer) -> DeleteRuns {
        DeleteRuns {
            reader: Readers { view: view.clone(), statement, unseen: Unseen::default() },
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
        self.reader.view.clone()
    }

    /// Whether the scan may have passed a version that it does not see, with a seek or with an earlier cursor.
    pub fn has_passed_newer(&self) -> bool {
        self.reader.unseen.decision.is_some()
    }

    /// Whether [`DeleteRuns::pass`] still wants the deletes.
    pub fn is_poll(&self) -> bool {
        self.rows <= ROWS_MAX
    }

    /// The scan has come to a row or to its end. Tells whether that ends a run, for which [`DeleteRuns::end`] must follow.
    #[inline]
    pub fn count_row(&mut self) -> bool {
        self.rows += 1;
        self.run.is_some()
    }

    /// The scan passes a delete. Returns the buffered key behind which it may go on with a new cursor.
    pub fn pass(&mut self, key: &[u8], forward: bool, cursor: &Cursor, lsm: &Lsm, buffer: &Buffer) -> Option<Vec<u8>> {
        self.run.get_or_insert_with(|| (key.to_vec(), 0)).1 += 1;
        // The first cursor keeps its SSTables. Below the horizon, a new one might lack versions that a compaction has removed since.
        if self.reader.view.snapshot < lsm.retention().horizon_of(key) {
            return None;
        }
        let far = buffer.empty_ranges.follow(key, &mut self.reader, lsm, |range| {
            let rest =
                if forward { (Excluded(key), Excluded(range.end)) } else { (Included(range.start), Excluded(key)) };
            buffer.next_in(rest, u32::MAX, forward).map(|(far, _)| far.to_vec())
        })?;
        self.note_unseen(cursor);
        Some(far)
    }

    /// Records the current run, whose last key is `passed`.
    pub fn end(&mut self, passed: &[u8], cursor: &Cursor, lsm: &Lsm, buffer: &mut Buffer) {
        let Some((near, steps)) = self.run.take().filter(|(_, steps)| *steps >= RUN_STEPS_MIN) else { return };
        self.note_unseen(cursor);
        // Ranges for a snapshot that is not read again would only displace the known ones.
        let is_useful = self.is_repeated || !self.reader.unseen.has_commits;
        if is_useful && self.revision.is_some() && self.revision == buffer.revision_seen_by(self.reader.statement) {
            let range = if *near < *passed { near..successor(passed) } else { passed.to_vec()..successor(&near) };
            buffer.empty_ranges.add((range, steps), &self.reader, self.opened, lsm);
        }
    }

    fn note_unseen(&mut self, cursor: &Cursor) {
        let decision = cursor.has_passed_newer().then_some(self.decision);
        self.reader.unseen.add(Unseen { has_commits: cursor.has_passed_newer_commit(), decision });
    }
}
