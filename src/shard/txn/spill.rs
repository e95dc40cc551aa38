//! Large transactions: buffers that go into the tree before their transaction has ended.
//!
//! Each statement's writes become versions of a timestamp of their own, which the tree takes for *open*: only the
//! transaction itself sees them, and taking a statement back is to call its version aborted. The record in the log need not
//! be durable: if the node stops, the transaction is gone anyway.
//!
//! An open version takes the place of its key's lock. All keys of one timestamp are held in the same mode, so a statement that has
//! used both modes gets two timestamps, and the modes take no memory for each key.

use super::{
    Failure, Transactions,
    applying::{Changes, Work},
    buffer::Buffer,
    failure::{conflict, gone},
    locks::Locks,
    long_values::Splitter,
    pending::{Pending, key_hash, storages_of},
    record::Encoder,
    state::Counters,
    write::{Obstacle, Tried, Writer},
};
use crate::{
    base::{hash::HashSet, ids::TransactionId, lock_mode::LockMode, time::Timestamp},
    catalog::control_rows::is_control_row,
    storage::lsm::{Newest, Resolution, View},
};

/// Writes that are spilled under one timestamp.
struct SpilledWrites {
    statement: u32,
    changes: Changes,
    /// They are locked in the mode of an update, and not in that of a delete.
    preserves_keys: bool,
}

/// Groups a transaction's buffered writes by statement and lock mode. Index entries without a lock may be in either group.
fn group_writes(buffer: Buffer, locks: &Locks, transaction: TransactionId) -> Vec<SpilledWrites> {
    let modes = |key: &[u8]| locks.modes_of(key_hash(key), transaction);
    let is_strongest = |key: &[u8]| modes(key).contains(LockMode::of_write(true));
    let mut groups = Vec::new();
    for (statement, mut changes) in buffer.into_statements() {
        let preserves_keys = !changes.iter().any(|(key, _)| is_strongest(key));
        if !preserves_keys {
            let updates =
                Vec::from_iter(changes.extract_if(.., |(key, _)| !is_strongest(key) && !modes(key).is_empty()));
            if !updates.is_empty() {
                groups.push(SpilledWrites { statement, changes: updates, preserves_keys: true });
            }
        }
        groups.push(SpilledWrites { statement, changes, preserves_keys });
    }
    groups
}

impl Transactions {
    /// Whether a transaction's buffer is to be spilled, with so many bytes added.
    pub(super) fn is_large(&self, transaction: TransactionId, added: usize) -> bool {
        let (state, options) = (self.0.state.borrow(), &self.0.options);
        let Some(open) = state.open.get(&transaction) else { return false };
        let bytes = open.buffer.bytes() + added;
        // Under pressure from all together, small ones are left alone: spilling them frees little.
        bytes > options.buffer_bytes_max
            || (state.buffered_bytes + added > options.buffers_bytes_max && bytes > options.buffer_bytes_max / 16)
    }

    /// Moves a transaction's buffer into the tree.
    pub(super) async fn spill(&self, transaction: TransactionId) -> Result<(), Failure> {
        self.0.journal.room().await;
        loop {
            match self.try_spill(transaction)? {
                Tried::Wait(obstacle) => self.wait(obstacle).await?,
                Tried::Done(()) | Tried::Read => return Ok(()),
            }
        }
    }

    fn try_spill(&self, transaction: TransactionId) -> Result<Tried<()>, Failure> {
        self.check_leads()?;
        // The group may refuse the record, which would lose the buffer.
        if self.is_paused() {
            return Ok(Tried::Done(()));
        }
        let (groups, times) = {
            let mut state = self.0.state.borrow_mut();
            let state = &mut *state;
            let open = state.open.get_mut(&transaction).ok_or_else(gone)?;
            if open.doomed.is_some() {
                return Err(conflict());
            }
            if open.buffer.is_empty() || open.buffer.keys().any(is_control_row) {
                return Ok(Tried::Done(()));
            }
            // From the spill on, the tree says that the keys are taken; who was before us must be through.
            let others = |pending: &Pending| pending.transaction != Some(transaction);
            let busy = open.buffer.keys().find_map(|key| state.pending.on_key(key, others));
            if let Some(pending) = busy {
                return Ok(Tried::Wait(Obstacle::Commit(pending.gate())));
            }
            let buffer = std::mem::take(&mut open.buffer);
            state.buffered_bytes -= buffer.bytes();
            open.spilled_storages = storages_of(buffer.keys(), &open.spilled_storages);
            let groups = group_writes(buffer, &state.locks, transaction);
            // From here on the open versions in the tree keep others off.
            let locked: HashSet<u64> = open.locked.keys().map(key_hash).collect();
            let claims = open.claims.extract_if(.., |claim| !locked.contains(claim)).collect();
            state.release(claims, transaction);
            let base = self.0.sequencer.draw_many(groups.len() as u64, self.0.env.wall_micros());
            let times = Vec::from_iter((0..groups.len() as u64).map(|it| Timestamp(base.0 + it * Timestamp::STEP)));
            (groups, times)
        };
        Counters::count(&self.0.statistics.spills);
        let (mut versions, mut key_preserving) = (Vec::with_capacity(groups.len()), Vec::new());
        for (at, SpilledWrites { statement, mut changes, preserves_keys }) in times.into_iter().zip(groups) {
            versions.push((statement, at));
            key_preserving.extend(preserves_keys.then_some(at));
            Splitter(self).split(&mut changes, &self.0.state.borrow(), Some(transaction));
            if let Err(failure) = self.apply_provisional(transaction, at, &changes) {
                // What was in the buffer is lost (the disk is full), and so is the transaction.
                versions.iter().for_each(|(_, version)| self.resolve(&[*version], Resolution::Aborted));
                self.abort_unilaterally(transaction);
                return Err(failure);
            }
        }
        if let Some(open) = self.0.state.borrow_mut().open.get_mut(&transaction) {
            open.spilled.extend_from_slice(&versions);
            open.update_own();
            open.key_preserving.extend(key_preserving);
            open.spills += 1;
        }
        Ok(Tried::Done(()))
    }

    /// The newest version that matters to the holder of a key's KEY SHARE lock. As with buffered writes, another transaction's open
    /// version matters only if that transaction has deleted a committed row or changed its keys.
    pub(super) async fn newest_for_key_share(&self, writer: &Writer, key: &[u8]) -> Result<Newest, Failure> {
        let (newest, lsm) = (self.newest(key).await?, &self.0.lsm);
        let Newest::Version { at, live } = newest else { return Ok(newest) };
        if self.0.retained.retention.provisional.borrow().get(at) != Some(Resolution::Open) {
            return Ok(newest);
        }
        let (snapshot, with_key_changes) = {
            let mut state = self.0.state.borrow_mut();
            let snapshot = writer.open(&mut state)?.snapshot;
            let owner = state.owner(at).filter(|owner| *owner != writer.transaction);
            let Some(owner) = owner.and_then(|owner| state.open.get(&owner)) else { return Ok(newest) };
            // The newest version may be an update on top of an earlier key change.
            let own = owner.own.iter().copied().filter(|it| owner.key_preserving.binary_search(it).is_err()).collect();
            (snapshot, View { snapshot: Timestamp::MAX, own })
        };
        let Some(committed) = lsm.get(&View::at(Timestamp::MAX), key).await?.map(|row| row.timestamp()) else {
            let is_deleted_since = lsm.get(&View::at(snapshot), key).await?.is_some();
            return Ok(if is_deleted_since { newest } else { Newest::Absent });
        };
        let keeps_key = live && lsm.get(&with_key_changes, key).await?.is_some_and(|row| row.timestamp() == committed);
        Ok(if keeps_key { Newest::Version { at: committed, live } } else { newest })
    }

    fn apply_provisional(&self, transaction: TransactionId, at: Timestamp, changes: &Changes) -> Result<(), Failure> {
        self.0.retained.retention.provisional.borrow_mut().set(at, Resolution::Open);
        self.0.retained.open.borrow_mut().insert(at, transaction);
        let end = {
            let mut record = self.0.record.borrow_mut();
            Encoder::provisional(&mut record, transaction, at).writes(pairs(changes));
            self.0.journal.append(&record)?
        };
        let applied = {
            let mut state = self.0.state.borrow_mut();
            state.applying.push(end, Work::Nothing);
            state.applying.applied()
        };
        self.0.lsm.apply(pairs(changes), at, applied);
        Ok(())
    }
}

/// Changes as the log and the tree take them.
pub(super) fn pairs(changes: &Changes) -> impl ExactSizeIterator<Item = (&[u8], Option<&[u8]>)> {
    changes.iter().map(|(key, value)| (key.as_slice(), value.as_deref()))
}
