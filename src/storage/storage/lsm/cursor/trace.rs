//! Tells a scan which writes it may have missed while it was open.
//!
//! Mostly none went to the tables that it has read. Otherwise they are in the active memtable of its state, unless the tree has
//! switched memtables or taken a load since.

use crate::base::ids::StorageId;
use crate::storage::lsm::{Lsm, arena::Mark, head::storage_of, memtable::Memtable};
use std::cell::Cell;

/// Storages are numbered serially, so few that are in use share a slot.
const SLOTS: usize = 256;

/// The states and the last writes of one tree.
pub struct Trace {
    /// Numbers the tree's states.
    state: Cell<u64>,
    /// The first state since which all new versions are in the active memtable.
    traced_state: Cell<u64>,
    /// Numbers the writes and loads.
    writes: Cell<u64>,
    /// The number of the last one to each storage.
    last_writes: Box<[Cell<u64>; SLOTS]>,
}

impl Default for Trace {
    fn default() -> Trace {
        let last_writes = Box::new(std::array::from_fn(|_| Cell::new(0)));
        Trace { state: Cell::new(0), traced_state: Cell::new(0), writes: Cell::new(0), last_writes }
    }
}

impl Trace {
    /// The number of the tree's current state.
    #[inline]
    pub fn state(&self) -> u64 {
        self.state.get()
    }

    /// The number of the last write.
    #[inline]
    pub fn last_write(&self) -> u64 {
        self.writes.get()
    }

    /// Whether the active memtable of that state has all versions that were added since.
    pub fn is_traced(&self, state: u64) -> bool {
        state >= self.traced_state.get()
    }

    /// False if the storage of this key has gained no version after the write of that number.
    pub fn may_be_written(&self, key: &[u8], after: u64) -> bool {
        self.last_write_to(storage_of(key)) > after
    }

    fn last_write_to(&self, storage: StorageId) -> u64 {
        self.last_writes[storage.0 as usize % SLOTS].get()
    }

    /// The tree has other memtables or SSTables now.
    pub fn note_new_state(&self, has_new_memtable: bool) {
        self.state.update(|state| state + 1);
        if has_new_memtable {
            self.traced_state.set(self.state.get());
        }
    }

    #[inline]
    pub(super) fn note_write(&self, key: &[u8]) {
        self.note_storage(storage_of(key).0);
    }

    /// The next state gains versions between two keys, which bypass the active memtable. `None` if they cannot be read yet.
    pub(super) fn note_load(&self, span: Option<(&[u8], &[u8])>) {
        self.traced_state.set(self.state.get() + 1);
        if let Some((first, last)) = span {
            (storage_of(first).0..=storage_of(last).0).take(SLOTS).for_each(|storage| self.note_storage(storage));
        }
    }

    #[inline]
    fn note_storage(&self, storage: u32) {
        self.writes.update(|writes| writes + 1);
        self.last_writes[storage as usize % SLOTS].set(self.writes.get());
    }
}

/// A point in the order of a tree's writes.
#[derive(Clone, Copy, Debug)]
pub struct WriteMark {
    state: u64,
    pub(super) last_write: u64,
    /// In the active memtable of that state.
    position: Mark,
}

impl WriteMark {
    /// The point behind the last write.
    pub fn now(lsm: &Lsm) -> WriteMark {
        WriteMark::of(&lsm.engine().cleanup.gaps.trace, &lsm.engine().current().active)
    }

    #[inline]
    pub(super) fn of(trace: &Trace, active: &Memtable) -> WriteMark {
        WriteMark { state: trace.state(), last_write: trace.last_write(), position: active.end() }
    }

    /// Shows `each` the later keys of a storage, and maybe those of others. False if they are not known, or more than `most`.
    pub fn replay(&self, lsm: &Lsm, storage: StorageId, most: usize, mut each: impl FnMut(&[u8])) -> bool {
        let (trace, active) = (&lsm.engine().cleanup.gaps.trace, &lsm.engine().current().active);
        let first = self.first_later(trace, active, [storage].into_iter(), most);
        first.map(|first| active.since(first).for_each(|written| each(written.key))).is_some()
    }

    /// Where the later writes to some storages begin. `None` if the memtable does not have them all, or has more than `most`.
    pub(super) fn first_later(
        &self,
        trace: &Trace,
        active: &Memtable,
        mut storages: impl Iterator<Item = StorageId>,
        most: usize,
    ) -> Option<Mark> {
        if !storages.any(|storage| trace.last_write_to(storage) > self.last_write) {
            return Some(active.end());
        }
        (trace.is_traced(self.state) && active.since(self.position).nth(most).is_none()).then_some(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::lsm::tests::row_key;

    #[test]
    fn a_load_counts_as_a_write_to_every_storage_that_it_spans() {
        for (first, last, written) in [(3, 3, vec![3]), (2, 4, vec![2, 3, 4]), (5, 1 << 31, Vec::from_iter(1..=6))] {
            let trace = Trace::default();
            trace.note_write(&row_key(1, 0));
            let before = trace.last_write();
            trace.note_load(Some((&row_key(first, 0), &row_key(last, 0))));
            assert_eq!(Vec::from_iter((1..=6).filter(|it| trace.may_be_written(&row_key(*it, 9), before))), written);
        }
    }
}
