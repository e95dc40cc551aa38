//! Locks keys in a mode without writing them: locking clauses, foreign keys, table locks and advisory locks.
//!
//! A row's lock also checks its newest version, so that the caller does not rely on a row that has changed since its snapshot. Named
//! locks (`lock_names.rs`) have no versions. `row_locks.rs` says how long the locks hold.

use super::{
    Broken, Failure, TableUse, Transactions,
    buffer::Own,
    failure::stale,
    lock_names::is_name,
    pending::{Pending, key_hash},
    write::{Obstacle, Tried, Writer},
    write_lock::{acquire, is_buffered, reduce_lock, take_lock},
};
use crate::{
    base::{
        hash::HashSet,
        ids::TransactionId,
        lock_mode::{LockMode, LockModes},
        time::Timestamp,
    },
    storage::lsm::{Newest, Resolution},
};

/// How keys are to be locked.
#[derive(Clone, Copy, Debug)]
pub struct LockRequest {
    pub mode: LockMode,
    /// Otherwise a key that another transaction holds is skipped.
    pub waits: bool,
    /// A key that has changed since the snapshot is skipped, instead of making the statement stale.
    pub skips_changed: bool,
    /// The keys are checked but their locks are not kept, as when the transaction has locked the whole table. KEY SHARE then waits
    /// for the transactions that have written the key, and not for those that have only locked it.
    pub is_covered: bool,
}

/// What became of a key that was to be locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyState {
    Locked,
    /// It has no value, and is not locked.
    Missing,
    /// See [`LockRequest`].
    Skipped,
}

impl Transactions {
    /// Locks keys in their order. If one is stale, its lock is kept for the statement's next attempt.
    pub async fn lock_keys(
        &self,
        writer: &Writer,
        keys: Vec<Vec<u8>>,
        request: LockRequest,
        tables: &[TableUse],
    ) -> Result<Vec<KeyState>, Failure> {
        self.admit(writer, tables).await?;
        let mut states = Vec::with_capacity(keys.len());
        for key in keys {
            states.push(self.lock_key(writer, &key, request).await?);
            self.0.env.yield_if_needed().await;
        }
        Ok(states)
    }

    async fn lock_key(&self, writer: &Writer, key: &[u8], request: LockRequest) -> Result<KeyState, Failure> {
        self.wait_for_earlier_leases(writer, key).await?;
        let mut held = {
            let mut state = self.0.state.borrow_mut();
            let open = writer.open(&mut state)?;
            open.locked.are_wanted = true;
            key.clone_into(&mut open.locked.last_wanted);
            match open.buffer.newest(key) {
                Own::Deleted => return Ok(KeyState::Missing),
                Own::Value(_) if LockMode::of_write(false).covers(request.mode) => return Ok(KeyState::Locked),
                Own::Value(_) | Own::Nothing => state.locks.modes_of(key_hash(key), writer.transaction),
            }
        };
        let mut granted_at = None;
        let found = loop {
            let tried = match self.try_acquire(writer, key, request, &mut granted_at)? {
                Some(obstacle) => Tried::Wait(obstacle),
                None if is_name(key) => Tried::Done(KeyState::Locked),
                None if request.mode == LockMode::AccessShare && !request.is_covered => {
                    self.check_locked_row(writer, key, self.newest_for_key_share(writer, key).await?, request)?
                }
                None => self.check_locked_row(writer, key, self.newest(key).await?, request)?,
            };
            match tried {
                Tried::Done(KeyState::Missing) if request.mode == LockMode::SHARED_KEY => break KeyState::Locked,
                Tried::Done(found) => break found,
                Tried::Wait(Obstacle::Lock(..) | Obstacle::Version(_)) if !request.waits => break KeyState::Skipped,
                Tried::Wait(version @ Obstacle::Version(_)) => {
                    // The owner of the version needs the lock for its next write of the key.
                    self.unlock(writer, key);
                    (held, granted_at) =
                        (self.0.state.borrow().locks.modes_of(key_hash(key), writer.transaction), None);
                    self.wait_for(writer, version).await?;
                }
                Tried::Wait(obstacle) => self.wait_for(writer, obstacle).await?,
                Tried::Read => {}
            }
        };
        let mut state = self.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        if found != KeyState::Locked || request.is_covered {
            reduce_lock(&mut state, writer.transaction, key_hash(key), held);
        } else if !self.is_broken(Broken::IgnoresRowLocks) {
            if !request.waits && held.contains(request.mode) {
                open.locked.inherit(key, request.mode, writer.statement);
            }
            let added = open.locked.add(key.to_vec(), request.mode, writer.statement);
            if added.is_err() && !request.waits {
                reduce_lock(&mut state, writer.transaction, key_hash(key), held);
            }
            added?;
        }
        Ok(found)
    }

    fn try_acquire(
        &self,
        writer: &Writer,
        key: &[u8],
        LockRequest { mode, is_covered, .. }: LockRequest,
        granted_at: &mut Option<Timestamp>,
    ) -> Result<Option<Obstacle>, Failure> {
        let mut state = self.0.state.borrow_mut();
        writer.open(&mut state)?;
        if self.is_broken(Broken::IgnoresRowLocks) {
            return Ok(None);
        }
        if mode != LockMode::AccessShare {
            return take_lock(&mut state, writer, key, mode);
        }
        // SHARE is the weakest mode that waits for an update too.
        let awaited = if is_covered { LockMode::RowShare } else { mode };
        let needs_lock = !is_covered || is_buffered(&state, key);
        if needs_lock && let Some(obstacle) = acquire(&mut state, writer, key, awaited)? {
            return Ok(Some(obstacle));
        }
        // Commits that begin under a KEY SHARE lock are no deletes, and on a hot row there is always one.
        let granted_at = *granted_at.get_or_insert_with(|| self.0.sequencer.last());
        let matters = |it: &Pending| it.transaction != Some(writer.transaction) && it.proposed <= granted_at;
        Ok(state.pending.on_key(key, matters).map(|pending| Obstacle::Commit(pending.gate())))
    }

    /// Judges a locked row by its newest version.
    fn check_locked_row(
        &self,
        writer: &Writer,
        key: &[u8],
        newest: Newest,
        request: LockRequest,
    ) -> Result<Tried<KeyState>, Failure> {
        let mut state = self.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        self.check_doom(open)?;
        let gate = self.check_place(key, open.snapshot)?.or_else(|| self.drain_gate(open, key));
        if let Some(gate) = gate {
            return Ok(Tried::Wait(Obstacle::Commit(gate)));
        }
        if open.buffer.newest(key) != Own::Nothing {
            return Ok(Tried::Done(KeyState::Locked));
        }
        let Newest::Version { at, live } = newest else { return Ok(Tried::Done(KeyState::Missing)) };
        let committed = match self.0.retained.retention.provisional.borrow().get(at) {
            None => at,
            Some(Resolution::Committed(at)) => at,
            Some(Resolution::Open) if open.own.binary_search(&at).is_ok() => Timestamp::MIN,
            Some(Resolution::Open) => return Ok(Tried::Wait(Obstacle::Version(at))),
            // It was rolled back during the read, and the tree skips it from now on.
            Some(Resolution::Aborted) => return Ok(Tried::Read),
        };
        let keeps_key = live && request.mode == LockMode::AccessShare;
        match committed > open.snapshot && !keeps_key {
            true if request.skips_changed => Ok(Tried::Done(KeyState::Skipped)),
            true => Err(self.conflicts(stale())),
            false => Ok(Tried::Done(if live { KeyState::Locked } else { KeyState::Missing })),
        }
    }

    /// Gives back what one statement, which did not wait, has newly locked of these keys. All that was held before it stays.
    pub fn unlock_keys(&self, transaction: TransactionId, statement: u32, keys: &[Vec<u8>]) -> Result<(), Failure> {
        self.check_accepts()?;
        let state = &mut *self.0.state.borrow_mut();
        let Some(open) = state.open.get_mut(&transaction) else { return Ok(()) };
        let mut released: HashSet<u64> = HashSet::default();
        for key in keys {
            let Some(taken) = open.locked.take_back(key, statement) else { continue };
            let others = state.locks.modes_of(key_hash(key), transaction).iter().filter(|mode| *mode != taken);
            let mut kept = others.fold(open.locked.modes_of(key), LockModes::with);
            if open.buffer.newest(key) != Own::Nothing {
                kept = kept.with(LockMode::of_write(open.buffer.has_deleted(key)));
            }
            state.locks.reduce(key_hash(key), transaction, kept);
            released.extend(kept.is_empty().then(|| key_hash(key)));
        }
        open.drop_claims(released);
        state.note_grants();
        Ok(())
    }

    /// Marks the keys that [`Transactions::lock_keys`] would certainly skip, and takes no lock. It ends after `free_max` other keys.
    pub async fn find_skipped(
        &self,
        (transaction, snapshot): (TransactionId, Timestamp),
        keys: &[Vec<u8>],
        request: LockRequest,
        mut free_max: u32,
    ) -> Result<Vec<KeyState>, Failure> {
        self.check_accepts()?;
        let mut states = Vec::new();
        for key in keys {
            if free_max == 0 {
                break;
            }
            let is_skipped = self.would_skip((transaction, snapshot), key, request).await?;
            states.push(if is_skipped { KeyState::Skipped } else { KeyState::Locked });
            free_max -= u32::from(!is_skipped);
            self.0.env.yield_if_needed().await;
        }
        Ok(states)
    }

    async fn would_skip(
        &self,
        (transaction, snapshot): (TransactionId, Timestamp),
        key: &[u8],
        request: LockRequest,
    ) -> Result<bool, Failure> {
        if self.0.state.borrow().locks.holders_against(key_hash(key), request.mode).any(|it| it != transaction) {
            return Ok(true);
        }
        let Newest::Version { at, live } = self.newest(key).await? else { return Ok(false) };
        if live && request.mode == LockMode::AccessShare || !matches!(self.check_place(key, snapshot), Ok(None)) {
            return Ok(false);
        }
        let state = self.0.state.borrow();
        let open = state.open.get(&transaction);
        if open.is_some_and(|open| open.buffer.newest(key) != Own::Nothing || open.own.binary_search(&at).is_ok()) {
            return Ok(false);
        }
        Ok(match self.0.retained.retention.provisional.borrow().get(at).unwrap_or(Resolution::Committed(at)) {
            Resolution::Committed(at) => request.skips_changed && at > snapshot,
            Resolution::Open => true,
            Resolution::Aborted => false,
        })
    }

    /// Marks those of some locked keys as skipped that may have a version after the snapshot.
    pub async fn find_changed(&self, snapshot: Timestamp, keys: Vec<Vec<u8>>) -> Result<Vec<KeyState>, Failure> {
        self.check_accepts()?;
        let mut states = Vec::with_capacity(keys.len());
        for key in keys {
            let is_old = match self.newest(&key).await? {
                Newest::Version { at, .. } => {
                    let resolution = self.0.retained.retention.provisional.borrow().get(at);
                    matches!(resolution.unwrap_or(Resolution::Committed(at)), Resolution::Committed(at) if at <= snapshot)
                }
                _ => false,
            };
            let is_unchanged = is_old && matches!(self.check_place(&key, snapshot), Ok(None));
            states.push(if is_unchanged { KeyState::Locked } else { KeyState::Skipped });
            self.0.env.yield_if_needed().await;
        }
        Ok(states)
    }

    /// Whether a transaction is still open here, with all its locks. It counts as used.
    pub fn renew_locks(&self, transaction: TransactionId) -> Result<bool, Failure> {
        self.check_accepts()?;
        let mut state = self.0.state.borrow_mut();
        Ok(state.open.get_mut(&transaction).map(|open| open.used = self.0.env.now()).is_some())
    }
}
