//! Deleting all keys of a range, whatever there is: one record and one entry in the tree, however many keys that are.
//!
//! It is a blind commit, and what holds for those holds for each key of the range: it comes after whatever is there, dooms
//! transactions that have written there and not begun to commit, and waits for those that have promised to. Where a point write
//! looks for a key, this looks for its storage: open transactions that have spilled writes of it into the tree are a conflict
//! (40001), for only the tree knows of which keys these are.
//!
//! The range takes every key between its bounds, without a look at any. So all its positions must be owned here, and at rest.

use super::{
    Failure, Span, TableUse, Transactions,
    applying::{Changes, Work},
    blind::keep_last,
    commit::{Ticket, changes_of},
    failure::{conflict, too_many_ranges},
    gate::Gate,
    long_values::Splitter,
    pending::Pending,
    record::Encoder,
    spill::pairs,
    state::Counters,
    write::{Obstacle, Tried},
};
use crate::{
    base::{ids::StorageId, key, limits::DELETED_RANGES_MAX, sqlstate::SqlState, write::Write},
    error::Error,
    storage::lsm::DeletedRange,
};
use std::{mem, ops::Range, rc::Rc, time::Duration};

/// How long it waits until the tree has forgotten earlier ranges, and how often it looks.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

impl Transactions {
    /// Deletes all user keys of a range that lies in one storage, then makes other writes there, all or nothing; of several of
    /// one key the last counts. Returns when that is durable. `span` has the positions of all rows that the range may have.
    pub async fn delete_range(
        &self,
        keys: Range<Vec<u8>>,
        mut writes: Vec<Write>,
        span: &Span,
        tables: &[TableUse],
    ) -> Result<(), Failure> {
        keep_last(&mut writes);
        let bytes: usize = writes.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum();
        if bytes > self.0.options.buffer_bytes_max {
            return Err(too_long(self.0.options.buffer_bytes_max));
        }
        let Some((storage, ..)) = key::split(&keys.start) else {
            return Err(Error::internal("a range of keys without a storage").into());
        };
        let mut deadline = None;
        loop {
            self.room_for_range().await?;
            self.check_space()?;
            self.0.journal.room().await;
            self.0.lsm.throttle().await;
            let gate = self.admission_gate(writes.iter().map(|write| write.key.as_slice()), tables)?;
            if let Some(gate) = gate.or_else(|| self.ownership_change()) {
                self.await_admission(&gate, &mut deadline).await?;
                continue;
            }
            self.check_at_rest(span)?;
            match self.try_delete_range(storage, &keys, &mut writes)? {
                Tried::Done(ticket) => return self.applied(ticket).await.map(drop),
                Tried::Wait(obstacle) => self.wait(obstacle).await?,
                Tried::Read => {}
            }
        }
    }

    /// Fails unless all these positions are owned here, and none is being moved.
    fn check_at_rest(&self, span: &Span) -> Result<(), Failure> {
        let catalog = self.catalog();
        let moving = catalog.keyspace(span.keyspace).map(|map| map.positions(|_, it| it.target.is_some()));
        let is_kept_off = self.ownership_now().is_some_and(|row| {
            row.is_unreadable()
                || row.closed().is_some_and(|closed| closed.overlaps(span))
                || row.current(span.keyspace).is_some_and(|now| !now.owned.covers(&span.positions))
        });
        if is_kept_off || moving.is_none_or(|moving| moving.overlaps(&span.positions)) {
            let error = Error::new(SqlState::SERIALIZATION_FAILURE, "the partition is being moved");
            return Err(self.conflicts(error.with_hint("Try again when the move is over.").into()));
        }
        Ok(())
    }

    /// Waits until the tree may have another range.
    async fn room_for_range(&self) -> Result<(), Failure> {
        let begun = self.0.env.now();
        while self.ranges() >= DELETED_RANGES_MAX {
            if self.0.env.now().saturating_sub(begun) > PATIENCE {
                return Err(too_many_ranges(&self.0.lsm.damage()));
            }
            self.0.lsm.hurry_ranges();
            self.0.env.sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Whether the tree is close to its limit of deleted ranges.
    pub fn has_many_ranges(&self) -> bool {
        self.ranges() >= DELETED_RANGES_MAX / 4 * 3
    }

    /// Whether a deletion that has failed key by key may still take a range. The last few are for deletions that have begun.
    pub fn has_spare_range(&self) -> bool {
        self.ranges() < DELETED_RANGES_MAX / 16 * 15
    }

    fn ranges(&self) -> usize {
        self.0.lsm.deleted_ranges() + self.0.state.borrow().pending.ranges()
    }

    /// `Tried::Read`: the room is gone again.
    fn try_delete_range(
        &self,
        storage: StorageId,
        keys: &Range<Vec<u8>>,
        writes: &mut Vec<Write>,
    ) -> Result<Tried<Ticket>, Failure> {
        self.check_leads()?;
        if self.ranges() >= DELETED_RANGES_MAX {
            return Ok(Tried::Read);
        }
        if let Some(gate) = self.unsure(storage) {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        if self.has_spilled(storage) {
            return Err(self.conflicts(conflict()));
        }
        self.check_clock()?;
        let mut changes = changes_of(mem::take(writes));
        Splitter(self).split(&mut changes, &self.0.state.borrow(), None);
        let mut ticket = self.append_range(storage, keys, changes)?;
        // A table that was renamed to `kv.records` may have split rows. Each range needs a timestamp of its own. The rows go first,
        // so a failure in between only leaves values that no row refers to.
        for (start, end) in self.0.lsm.long_columns().ranges_with(&keys.start, &keys.end).into_iter().skip(1) {
            ticket = self.append_range(storage, &(start..end), Changes::new()).unwrap_or(ticket);
        }
        Counters::count(&self.0.statistics.committed);
        Ok(Tried::Done(ticket))
    }

    fn append_range(&self, storage: StorageId, keys: &Range<Vec<u8>>, changes: Changes) -> Result<Ticket, Failure> {
        let at = self.draw();
        let (start, behind) = (keys.start.as_slice().into(), keys.end.as_slice().into());
        let range = Rc::new(DeletedRange { start, end: behind, at });
        let end = {
            let mut record = self.0.record.borrow_mut();
            Encoder::delete_range(&mut record, at, &range.start, &range.end).writes(pairs(&changes));
            self.0.journal.append(&record)?
        };
        let pending = Rc::new(Pending {
            end,
            storages: vec![storage],
            spilled: true,
            range: Some(range.clone()),
            ..Pending::new(at, changes)
        });
        let mut state = self.0.state.borrow_mut();
        state.doom_holders(pending.changes.iter().map(|(key, value)| (key.as_slice(), value.is_some())));
        state.doom_writers(&range);
        state.deletions.note(super::deletions::Deleted::within(storage), at);
        let number = state.pending.insert(pending.clone(), pending.keys());
        state.applying.push(end, Work::DeleteRange { range, pending, number });
        Ok(Ticket { at, end })
    }

    /// The gate of a pending commit in a storage that is not sure of its place in time yet.
    fn unsure(&self, storage: StorageId) -> Option<Gate> {
        let state = self.0.state.borrow();
        let is_unsure = |pending: &Pending| pending.prepared || (pending.spilled && pending.range.is_none());
        state.pending.on_storage(storage, is_unsure).map(|pending| pending.gate())
    }

    /// Whether an open transaction has versions of a storage in the tree.
    fn has_spilled(&self, storage: StorageId) -> bool {
        let state = self.0.state.borrow();
        state
            .open
            .values()
            .any(|open| !open.spilled.is_empty() && open.spilled_storages.binary_search(&storage).is_ok())
    }

    /// The gate of a commit under way that deletes a range with this key. Who has the key's lock and has not written it yet
    /// is not doomed by that.
    pub(super) fn deleting(&self, key: &[u8]) -> Option<Gate> {
        let state = self.0.state.borrow();
        let pending = state.pending.on_key(key, |pending| pending.range.is_some());
        pending.map(|pending| pending.gate())
    }
}

/// What is written with a deleted range does not fit a record (54000).
fn too_long(bytes_max: usize) -> Failure {
    let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too much is written with the deletion of a range");
    error.with_detail(format!("The maximum is {bytes_max} bytes of keys and values.")).into()
}
