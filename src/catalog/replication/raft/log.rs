//! The part of the log that is in memory, and how far it is written, durable, committed and applied.
//!
//! ```text
//!   compacted | applied … given out to apply … committed … last
//!       base ^                              (durable and written lie anywhere behind base)
//! ```
//!
//! It does not know terms of office, members or messages. Committed entries are never cut off, and what is given out to
//! be applied is committed and durable here.

use super::entry::{Entry, EntryId, Index, Term};
use crate::base::limits::RAFT_APPEND_ENTRIES_MAX;
use std::collections::VecDeque;

/// Places at which the log on disk may begin lie apart by this part of how far away its beginning is.
const GONE_SPACING: u64 = 16;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The last entry that is no longer here.
    base: EntryId,
    /// Some of the entries that are no longer here, oldest first: the last that the driver let go of on disk, and places
    /// that it may let go up to later. The base is the last of them.
    gone: VecDeque<EntryId>,
    entries: VecDeque<Entry>,
    bytes: usize,
    uncommitted_bytes: usize,
    commit: Index,
    applied: Index,
    /// Given out to be applied up to here.
    applying: Index,
    /// Given out to be written up to here.
    written: Index,
    durable: Index,
    /// What was given out to be written is void from here on.
    cut: Option<Index>,
    /// The entries after `written` are a leader's own, and it neither writes nor sends them yet.
    is_holding: bool,
}

/// Why entries could not be merged.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// What should come before them is not here; the logs may agree up to this.
    Hint(EntryId),
    /// They contradict a committed entry.
    Committed(Index),
}

impl Log {
    /// A log as it was stored: entries behind `base`, all durable.
    pub fn restored(base: EntryId, entries: Vec<Entry>, commit: Index, applied: Index) -> Log {
        let mut log = Log { base, gone: [base].into(), commit: base.index, ..Log::default() };
        entries.into_iter().for_each(|entry| log.append(entry));
        let last = log.last().index;
        log.applied = applied.clamp(base.index, last);
        log.applying = log.applied;
        log.commit_to(commit.max(applied).min(last));
        (log.written, log.durable) = (last, last);
        log
    }

    pub fn base(&self) -> EntryId {
        self.base
    }

    pub fn last(&self) -> EntryId {
        self.entries.back().map_or(self.base, |entry| entry.id)
    }

    pub fn commit(&self) -> Index {
        self.commit
    }

    pub fn applied(&self) -> Index {
        self.applied
    }

    pub fn durable(&self) -> Index {
        self.durable
    }

    /// Bytes of the entries in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of those that are not committed.
    pub fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    fn position(&self, index: Index) -> Option<usize> {
        let position = index.0.checked_sub(self.base.index.0 + 1)? as usize;
        (position < self.entries.len()).then_some(position)
    }

    /// The term of an entry; also of the last that was compacted. `None`: not here, or not any more.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.position(index).map(|position| self.entries[position].id.term)
    }

    pub fn id_at(&self, index: Index) -> Option<EntryId> {
        self.term_at(index).map(|term| EntryId { term, index })
    }

    /// The last place up to `bound` whose term is not later than that of `bound`. Behind it, two logs of which one has
    /// `bound` cannot agree. A place that was compacted is given back as it is: what lay there was committed.
    pub fn hint(&self, bound: EntryId) -> EntryId {
        if bound.index <= self.base.index {
            return bound;
        }
        let count = (bound.index.min(self.last().index).0 - self.base.index.0) as usize;
        let not_later = self.entries.partition_point(|entry| entry.id.term <= bound.term);
        match not_later.min(count).checked_sub(1) {
            Some(position) => self.entries[position].id,
            None => self.base,
        }
    }

    /// Adds an entry behind the last.
    pub fn append(&mut self, entry: Entry) {
        debug_assert_eq!(entry.id.index, self.last().index.next());
        self.bytes += entry.size();
        self.uncommitted_bytes += entry.size();
        self.entries.push_back(entry);
        self.release();
    }

    /// Holds back all unwritten entries, until the next one is appended.
    pub fn hold(&mut self) {
        self.is_holding = true;
    }

    /// Ends [`Log::hold`].
    pub fn release(&mut self) {
        self.is_holding = false;
    }

    /// Whether all entries from `index` on are held back.
    pub fn holds_from(&self, index: Index) -> bool {
        self.is_holding && index > self.written
    }

    /// Takes over a leader's entries that follow `previous`, which is not before what is committed. Cuts off what
    /// contradicts them, and only then; what is here already stays, for a message may be late. Gives the index up to
    /// which the logs now agree, and from where on entries were replaced or added, if any were.
    pub fn merge(&mut self, previous: EntryId, entries: Vec<Entry>) -> Result<(Index, Option<Index>), Mismatch> {
        if self.term_at(previous.index) != Some(previous.term) {
            let committed = previous.index <= self.commit;
            return Err(if committed {
                Mismatch::Committed(previous.index)
            } else {
                Mismatch::Hint(self.hint(previous))
            });
        }
        let agreed = Index(previous.index.0 + entries.len() as u64);
        let fresh = entries.iter().position(|entry| self.term_at(entry.id.index) != Some(entry.id.term));
        let Some(fresh) = fresh else { return Ok((agreed, None)) };
        let from = entries[fresh].id.index;
        if from <= self.commit {
            return Err(Mismatch::Committed(from));
        }
        self.truncate(from);
        entries.into_iter().skip(fresh).for_each(|entry| self.append(entry));
        Ok((agreed, Some(from)))
    }

    fn truncate(&mut self, from: Index) {
        let Some(position) = self.position(from) else { return };
        for entry in self.entries.drain(position..) {
            self.bytes -= entry.size();
            self.uncommitted_bytes -= entry.size();
        }
        if from <= self.written {
            self.cut = Some(self.cut.map_or(from, |cut| cut.min(from)));
            self.written = from.previous();
            self.durable = self.durable.min(self.written);
        }
    }

    /// Entries from a place on: as many as fit, and at least one.
    pub fn slice(&self, from: Index, bytes_max: usize) -> Vec<Entry> {
        let Some(first) = self.position(from) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let fits = bytes == 0 || bytes + entry.size() <= bytes_max;
            bytes += entry.size();
            fits
        };
        self.entries.range(first..).take(RAFT_APPEND_ENTRIES_MAX).take_while(fits).cloned().collect()
    }

    /// The entries in memory after an index.
    pub fn after(&self, index: Index) -> impl Iterator<Item = &Entry> {
        self.entries.range(self.position(index.next()).unwrap_or(self.entries.len())..)
    }

    /// Tells whether this is news.
    pub fn commit_to(&mut self, index: Index) -> bool {
        let index = index.min(self.last().index);
        if index <= self.commit {
            return false;
        }
        let first = (self.commit.0 - self.base.index.0) as usize;
        let end = (index.0 - self.base.index.0) as usize;
        self.uncommitted_bytes -= self.entries.range(first..end).map(Entry::size).sum::<usize>();
        self.commit = index;
        true
    }

    /// Whether entries wait to be given out for writing, or a cut does.
    pub fn has_unwritten(&self) -> bool {
        self.cut.is_some() || (!self.is_holding && self.written < self.last().index)
    }

    /// Gives out what is to be written: where to cut before, and the entries.
    pub fn take_unwritten(&mut self) -> (Option<Index>, Vec<Entry>) {
        let first = self.position(self.written.next()).unwrap_or(self.entries.len());
        self.written = self.last().index;
        self.release();
        (self.cut.take(), self.entries.range(first..).cloned().collect())
    }

    /// What is written up to `index` is durable.
    pub fn durable_to(&mut self, index: Index) {
        self.durable = self.durable.max(index.min(self.written));
    }

    /// Whether there is something to apply.
    pub fn has_unapplied(&self) -> bool {
        self.applying < self.commit.min(self.durable)
    }

    /// Gives out what is committed, durable and not given out yet: as much as fits, and at least one.
    pub fn take_committed(&mut self, bytes_max: usize, into: &mut Vec<Entry>) {
        let end = self.commit.min(self.durable);
        let mut bytes = 0;
        while self.applying < end {
            let Some(position) = self.position(self.applying.next()) else { return };
            let entry = &self.entries[position];
            if bytes > 0 && bytes + entry.size() > bytes_max {
                return;
            }
            bytes += entry.size();
            into.push(entry.clone());
            self.applying = self.applying.next();
        }
    }

    /// What was given out is applied up to `index`.
    pub fn applied_to(&mut self, index: Index) {
        self.applied = self.applied.max(index.min(self.applying));
    }

    /// Lets go of applied, durable entries up to `to`.
    pub fn compact(&mut self, to: Index) {
        let to = to.min(self.applied).min(self.durable);
        while let Some(entry) = self.entries.front()
            && entry.id.index <= to
        {
            self.base = entry.id;
            self.bytes -= entry.size();
            self.entries.pop_front();
            self.note_gone();
        }
    }

    /// Remembers the base, and so few of the places before that their number grows with the logarithm of what is gone.
    fn note_gone(&mut self) {
        let spacing = self.gone.front().map_or(0, |first| self.base.index.0 - first.index.0) / GONE_SPACING;
        let before_last = self.gone.len().checked_sub(2).map(|place| self.gone[place].index.0);
        if before_last.is_some_and(|before| self.base.index.0 - before <= spacing) {
            self.gone.pop_back();
        }
        self.gone.push_back(self.base);
    }

    /// The last place up to `to` at which the log on disk may begin. What lies between it and the base is not in memory any
    /// more but still on disk, for the state may not have all of it there.
    pub fn let_go(&mut self, to: Index) -> EntryId {
        while self.gone.get(1).is_some_and(|next| next.index <= to) {
            self.gone.pop_front();
        }
        self.gone.front().copied().unwrap_or(self.base)
    }

    /// Lets go of applied entries up to `to`, oldest first, until no more than so many bytes are left.
    pub fn shrink(&mut self, bytes_max: usize, to: Index) {
        while self.bytes > bytes_max && self.base.index < self.applied.min(self.durable).min(to) {
            self.compact(self.base.index.next());
        }
    }

    /// Begins anew behind a snapshot. Nothing of the old log counts as durable beyond what is known to be the same.
    pub fn reset(&mut self, base: EntryId) {
        let index = base.index;
        let durable = self.durable.min(self.commit);
        *self = Log {
            base,
            gone: [base].into(),
            commit: index,
            applied: index,
            applying: index,
            written: index,
            durable,
            ..Log::default()
        };
    }

    /// Gives memory back that is not in use.
    pub fn release_memory(&mut self) {
        self.entries.shrink_to_fit();
        self.gone.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::raft::Payload;

    /// Memory may be given back long before the state has everything on disk.
    #[test]
    fn the_log_on_disk_begins_no_later_than_it_may() {
        let entry = |index| Entry { id: EntryId::new(1, index), payload: Payload::Command(vec![0; 100].into()) };
        let mut log = Log::restored(EntryId::default(), (1..=1000).map(entry).collect(), Index(1000), Index(1000));
        log.shrink(1000, Index(u64::MAX));
        assert!(log.base().index > Index(980));
        for to in [0, 1, 400, 900] {
            let beginning = log.let_go(Index(to)).index;
            assert!(beginning <= Index(to) && beginning.0 + 100 >= to, "{to}: {beginning:?}");
        }
        assert_eq!(log.let_go(Index(1000)), log.base());
    }
}
