//! What a transaction has read at its snapshot, for moving that forward (`refresh.rs`).

use super::{FullScans, InnerReads, Recorder, Transaction, after_lock::Following};
use crate::{
    base::{
        ids::{StorageId, TabletId},
        limits::READS_REMEMBERED_MAX,
        sqlstate::SqlState,
    },
    catalog::Catalog,
    error::Error,
    rpc::Reread,
};
use std::{rc::Weak, sync::Arc};

/// Memory of the reads beyond [`READS_REMEMBERED_MAX`]. They are compared only after a lock, where a snapshot that stays is no error
/// and so would go unnoticed.
const FURTHER_BYTES_MAX: usize = 4 << 20;
/// An estimate of a fragment's plan and context, without their values.
const FRAGMENT_BYTES: usize = 2 << 10;
/// Memory of the keys in the remembered plans of constraint checks and cascades.
const LOOKUP_BYTES_MAX: u32 = 4 << 20;

/// What a transaction has read that others may change meanwhile.
#[derive(Default)]
pub struct ReadSet {
    list: Vec<(TabletId, Reread)>,
    /// See [`FURTHER_BYTES_MAX`].
    further_bytes: usize,
    /// See [`LOOKUP_BYTES_MAX`].
    lookup_bytes: u32,
    /// Reads of UPDATE and DELETE after a savepoint, in the order of their statements. They count once those are rolled back.
    undoable: Vec<(u32, TabletId, Reread)>,
    /// The last statement for which `undoable` had no room.
    unlisted_statement: Option<u32>,
    /// One for each query that starts further reads while it runs.
    inner: Vec<InnerReads>,
    /// More was read than is remembered, or what was read cannot be watched.
    unknown: bool,
    /// Alive while a running statement will read more at the snapshot; see [`Transaction::hold_snapshot`].
    pub(super) hold: Weak<()>,
    /// The same reads without that bound, for the commit of a serializable transaction.
    pub(super) recorder: Recorder,
    /// The committed catalog when the snapshot was taken or last moved.
    pub(super) catalog: Option<Arc<Catalog>>,
    pub(super) following: Following,
}

impl ReadSet {
    /// A row was read by its key.
    pub(super) fn key(&mut self, tablet: TabletId, key: Vec<u8>) {
        self.add(tablet, Reread::Key(key));
    }

    /// Records a read on a tablet.
    pub fn add(&mut self, tablet: TabletId, read: Reread) {
        if self.recorder.is_recording() {
            self.recorder.add(tablet, read.clone());
        }
        if !self.unknown && self.list.len() >= READS_REMEMBERED_MAX {
            self.further_bytes += bytes_of(&read, self.list.last().map(|(_, previous)| previous));
            self.unknown = self.further_bytes > FURTHER_BYTES_MAX;
        }
        if !self.unknown {
            self.list.push((tablet, read));
        }
    }

    /// Precedes a read whose plan lists keys of this size. Once such plans take too much memory, the snapshot stays and the whole
    /// storage counts as read.
    pub fn note_lookup(&mut self, storage: StorageId, bytes: usize) {
        self.lookup_bytes = self.lookup_bytes.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
        if self.lookup_bytes > LOOKUP_BYTES_MAX {
            self.recorder.add_whole(storage);
            self.pin();
        }
    }

    /// See [`Transaction::note_undoable_read`].
    pub(super) fn add_undoable(&mut self, statement: u32, tablet: TabletId, read: Reread) {
        if self.undoable.len() < READS_REMEMBERED_MAX {
            return self.undoable.push((statement, tablet, read));
        }
        self.recorder.add(tablet, read);
        self.unlisted_statement = Some(statement);
    }

    /// The statements from `first` on lose their row locks, so what they have read may change.
    pub(super) fn note_rollback(&mut self, first: u32) {
        let kept = self.undoable.partition_point(|(statement, ..)| *statement < first);
        for (_, tablet, read) in self.undoable.split_off(kept) {
            self.add(tablet, read);
        }
        if self.unlisted_statement >= Some(first) {
            self.pin();
        }
    }

    /// Follows a failed statement. A violated key tells of other rows, and the check's reads are not recorded.
    pub fn note_error(&mut self, error: &Error) {
        let of_keys = [
            SqlState::UNIQUE_VIOLATION,
            SqlState::EXCLUSION_VIOLATION,
            SqlState::FOREIGN_KEY_VIOLATION,
            SqlState::RESTRICT_VIOLATION,
        ];
        if of_keys.contains(&error.state()) {
            self.pin();
        }
    }

    /// Lets the next move of the snapshot within this statement compare all remembered reads.
    pub fn allow_further_reads(&mut self) {
        if self.following.full_scans == FullScans::None {
            self.following.full_scans = FullScans::Aggregated;
        }
    }

    /// No savepoint is left, so the row locks so far stay until the transaction ends.
    pub(super) fn forget_undoable(&mut self) {
        self.undoable.clear();
    }

    /// The key of the read at a position of [`ReadSet::before`] has moved to another tablet.
    pub(super) fn note_move(&mut self, position: usize, owner: TabletId) {
        self.list[position].0 = owner;
    }

    /// For a read that cannot be repeated. The snapshot stays from here on, and see [`Recorder::give_up`].
    pub fn give_up(&mut self) {
        self.recorder.give_up();
        self.pin();
    }

    /// For reads that begin later, without the transaction at hand. The snapshot stays while the result or a clone of it lives.
    pub fn inner_reads(&mut self) -> InnerReads {
        let reads = InnerReads::new(self.recorder.clone());
        if self.unknown || self.inner.iter().map(|it| it.count().max(1)).sum::<usize>() >= READS_REMEMBERED_MAX {
            self.pin();
        } else {
            self.inner.push(reads.clone());
        }
        reads
    }

    /// The remembered reads before a mark, or all of them. Those of `list` come first, at the same positions.
    pub(super) fn before(&self, mark: Option<Mark>) -> Vec<(TabletId, Reread)> {
        let (listed, inner) = mark.map_or((usize::MAX, usize::MAX), |mark| (mark.reads, mark.inner));
        let mut reads: Vec<(TabletId, Reread)> = self.list.iter().take(listed).cloned().collect();
        for query in self.inner.iter().take(inner) {
            query.append_to(&mut reads);
        }
        reads.extend(Reread::with_first_settings(&reads));
        reads
    }

    /// From here on the snapshot stays, unless the running statement is undone.
    pub fn pin(&mut self) {
        self.unknown = true;
    }

    /// Forgets what was read since a mark; false if more was read before it than is remembered.
    pub fn go_back(&mut self, mark: Mark) -> bool {
        (self.unknown, self.further_bytes) = (mark.unknown, mark.further_bytes as usize);
        self.undoable.retain(|(statement, ..)| *statement <= mark.statement);
        self.lookup_bytes = mark.lookup_bytes;
        self.recorder.truncate(mark.recorded);
        self.list.truncate(mark.reads);
        self.inner.truncate(mark.inner);
        !self.unknown
    }

    /// Whether the table that had a storage when it was read has been redefined by `now`.
    pub(super) fn is_redefined(&self, now: &Catalog, storages: impl FnOnce() -> Vec<StorageId>) -> bool {
        let Some(then) = self.catalog.as_ref().filter(|then| then.version() < now.version()) else { return false };
        let mut tables = storages().into_iter().filter_map(|storage| then.table_of_storage(storage));
        tables.any(|table| now.has_redefined_table(then, table.id))
    }

    /// Whether nothing was read, or is about to be.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty() && self.inner.is_empty() && self.is_complete()
    }

    /// Whether all reads are remembered that a later snapshot must agree with, and may be compared now.
    pub(super) fn is_complete(&self) -> bool {
        !self.unknown
            && (self.further_bytes == 0 || self.following.full_scans != FullScans::None)
            && self.hold.strong_count() == 0
            && self.inner.iter().all(InnerReads::is_complete)
    }
}

/// Where a transaction stood before a statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mark {
    reads: usize,
    inner: usize,
    recorded: usize,
    further_bytes: u32,
    lookup_bytes: u32,
    unknown: bool,
    pub(super) statement: u32,
}

impl Mark {
    /// Whether all reads were remembered by then. Otherwise the snapshot cannot move.
    #[inline]
    pub fn has_all_reads(self) -> bool {
        !self.unknown
    }

    /// The number of the first statement after it.
    pub fn next_statement(self) -> u32 {
        self.statement + 1
    }
}

pub(super) fn mark(transaction: &Transaction) -> Mark {
    let ReadSet { list, inner, further_bytes, lookup_bytes, unknown, recorder, .. } = &transaction.reads;
    Mark {
        reads: list.len(),
        inner: inner.len(),
        recorded: recorder.len(),
        further_bytes: u32::try_from(*further_bytes).unwrap_or(u32::MAX),
        lookup_bytes: *lookup_bytes,
        unknown: *unknown,
        statement: transaction.statement,
    }
}

/// The memory that a read keeps alive. The fragments of one query follow each other, and share their context.
fn bytes_of(read: &Reread, previous: Option<&Reread>) -> usize {
    let heap_bytes = match (read, previous) {
        (Reread::Key(key), _) => key.capacity(),
        (Reread::Scans { context, .. }, Some(Reread::Scans { context: same, .. })) if Arc::ptr_eq(context, same) => 0,
        (Reread::Scans { context, .. }, _) => {
            let values = context.parameters.iter().chain(&context.subplans);
            FRAGMENT_BYTES + values.map(|value| size_of_val(value) + value.heap_bytes()).sum::<usize>()
        }
    };
    size_of::<(TabletId, Reread)>() + heap_bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_looked_up_keys_count_as_a_read_of_their_table() {
        let mut reads = ReadSet { recorder: Recorder::recording(), ..ReadSet::default() };
        reads.note_lookup(StorageId(7), LOOKUP_BYTES_MAX as usize);
        assert!(reads.is_complete() && !reads.recorder.has_reads());
        reads.note_lookup(StorageId(7), 1);
        assert!(!reads.is_complete() && reads.recorder.has_reads());
    }
}
