//! Explicit locks: keys that a transaction relies on without writing them ([`WriteKind::Lock`], `lock_keys.rs`).
//!
//! No other transaction commits a conflicting write of such a key between the holder's snapshot and the holder's commit. Either the
//! lock holds, or the commit fails:
//!
//! | Event | Effect |
//! |---|---|
//! | Another transaction writes or locks the key in a conflicting mode | It waits |
//! | A blind commit writes the key | It is refused, and its caller tries again |
//! | An unsynced write or a range deletion takes the key | The holder is doomed |
//! | The leader fails, or the key moves, before the holder prepares | The holder's commit fails |
//! | The holder prepares | The keys go into the prepare record, and are pending on every leader until the decision |
//!
//! A prepared KEY SHARE lock must not delay updates, so its key is replaced by a marker that only deletes look for.

use super::{
    Broken, Failure, Transactions,
    applying::Changes,
    pending::key_hash,
    state::State,
    write::Writer,
    write_lock::{WriteLock, mode_of},
};
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key,
        limits::LOCKED_BYTES_MAX,
        lock_mode::{LockMode, LockModes},
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::SYSTEM_STORAGE,
    error::Error,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
};

/// Index numbers of the system storage under which nothing is stored. They are in prepare records.
const KEY_SHARE_INDEX: IndexId = IndexId(u16::MAX);
pub(super) const NAME_INDEX: IndexId = IndexId(u16::MAX - 1);

/// Bytes that a lock takes besides its key.
const ENTRY_BYTES: usize = 96;

/// The keys that one transaction has locked on one tablet.
#[derive(Default)]
pub struct RowLocks {
    /// Each mode of a key with the first statement that asked for it.
    keys: BTreeMap<Vec<u8>, Vec<(LockMode, u32)>>,
    bytes: usize,
    /// Statements with the hashes of keys whose mode the transaction held without an entry here, as from an earlier attempt.
    inherited: BTreeSet<(u32, u64)>,
    /// The transaction has asked for a lock here. Set before it waits: a lock that is handed to it must keep blind commits off
    /// from that moment, and also while the transaction moves its snapshot.
    pub are_wanted: bool,
    /// The key that it has last asked for explicitly, which names its wait in a list of locks.
    pub last_wanted: Vec<u8>,
}

impl RowLocks {
    /// Fails with 54000 if there are too many: unlike writes, locks cannot be spilled.
    pub fn add(&mut self, key: Vec<u8>, mode: LockMode, statement: u32) -> Result<(), Failure> {
        if self.modes_of(&key).contains(mode) {
            return Ok(());
        }
        if self.bytes + key.len() + ENTRY_BYTES > LOCKED_BYTES_MAX {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction locks too many rows");
            return Err(error.with_hint("Split the work over several transactions.").into());
        }
        self.insert(key, mode, statement);
        Ok(())
    }

    /// Adds a new mode of a key without checking the bound.
    pub fn insert(&mut self, key: Vec<u8>, mode: LockMode, statement: u32) {
        self.bytes += key.len() + ENTRY_BYTES;
        self.keys.entry(key).or_insert_with(|| Vec::with_capacity(1)).push((mode, statement));
    }

    /// Precedes [`RowLocks::add`] for a mode that the lock table had granted before the statement.
    pub fn inherit(&mut self, key: &[u8], mode: LockMode, statement: u32) {
        if !self.modes_of(key).contains(mode) {
            self.inherited.insert((statement, key_hash(key)));
        }
    }

    /// Forgets the mode of a key that a statement has newly taken, and returns it.
    pub fn take_back(&mut self, key: &[u8], statement: u32) -> Option<LockMode> {
        let &(mode, _) = self.keys.get(key)?.iter().find(|(_, by)| *by == statement)?;
        let is_inherited = self.inherited.remove(&(statement, key_hash(key)));
        self.forget(key, &(statement..=statement));
        (!is_inherited).then_some(mode)
    }

    /// Each key and mode with the first statement that asked for it.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], LockMode, u32)> {
        self.keys.iter().flat_map(|(key, modes)| modes.iter().map(move |(mode, by)| (key.as_slice(), *mode, *by)))
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn modes_of(&self, key: &[u8]) -> LockModes {
        self.keys.get(key).into_iter().flatten().fold(LockModes::default(), |modes, (mode, _)| modes.with(*mode))
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.keys().map(Vec::as_slice)
    }

    /// The first key from `start` up to `end`, which is excluded.
    pub fn first_in(&self, start: &[u8], end: &[u8]) -> Option<&[u8]> {
        let first = self.keys.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next();
        first.map(|(key, _)| key.as_slice()).filter(|key| *key < end)
    }

    /// Forgets the locks that these statements were the first to take.
    pub fn rollback(&mut self, statements: &RangeInclusive<u32>) {
        self.inherited.clear();
        self.keys.retain(|key, modes| {
            let undone = modes.extract_if(.., |(_, statement)| statements.contains(statement)).count();
            self.bytes -= undone * (key.len() + ENTRY_BYTES);
            !modes.is_empty()
        });
    }

    /// The same for one key.
    pub fn rollback_key(&mut self, key: &[u8], statements: &RangeInclusive<u32>) {
        self.inherited.clear();
        self.forget(key, statements);
    }

    fn forget(&mut self, key: &[u8], statements: &RangeInclusive<u32>) {
        let Some(modes) = self.keys.get_mut(key) else { return };
        let undone = modes.extract_if(.., |(_, statement)| statements.contains(statement)).count();
        self.bytes -= undone * (key.len() + ENTRY_BYTES);
        if modes.is_empty() {
            self.keys.remove(key);
        }
    }

    /// Memory in use, roughly.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The keys for the prepare record.
    pub fn into_keys(self) -> Vec<Vec<u8>> {
        let prepared = |(key, modes): (Vec<u8>, Vec<(LockMode, u32)>)| {
            let is_key_share = modes.iter().all(|(mode, _)| *mode == LockMode::AccessShare);
            if is_key_share { key_share_marker(&key) } else { key }
        };
        self.keys.into_iter().map(prepared).collect()
    }
}

/// What stands for a KEY SHARE lock of a key among the pending keys.
pub(super) fn key_share_marker(key: &[u8]) -> Vec<u8> {
    [key::prefix(SYSTEM_STORAGE, KEY_SHARE_INDEX, PartitionId(0)), key_hash(key).to_be_bytes()].concat()
}

/// The keys that are pending while a transaction is prepared.
pub(super) fn pending_keys<'k>(changes: &'k Changes, locked: &'k [Vec<u8>]) -> impl Iterator<Item = &'k [u8]> {
    changes.iter().map(|(key, _)| key).chain(locked).map(Vec::as_slice)
}

/// Whether a blind commit must leave a key alone, because its holder takes explicit locks.
pub(super) fn excludes_blind_commit(state: &State, write: &Write) -> bool {
    let mut holders = state.locks.holders_against(key_hash(&write.key), mode_of(write));
    holders.any(|holder| state.open.get(&holder).is_some_and(|open| open.locked.are_wanted))
}

impl Transactions {
    /// Locks a row in the mode of a delete, for the update that follows: one that changes a unique key.
    ///
    /// A statement may change any number of rows, so only the first locks are recorded. The others hold until a rollback to a
    /// savepoint or a handover leaves them the mode of an update.
    pub(super) async fn lock_for_key_change(&self, writer: &Writer, key: Vec<u8>) -> Result<(), Failure> {
        WriteLock { transactions: self, writer, key: &key }.acquire(LockMode::of_write(true)).await?;
        let mut state = self.0.state.borrow_mut();
        let locked = &mut writer.open(&mut state)?.locked;
        if locked.bytes < LOCKED_BYTES_MAX / 8 {
            locked.add(key, LockMode::of_write(true), writer.statement)?;
        }
        Ok(())
    }

    /// See [`Broken::IgnoresRowLocks`].
    #[inline]
    pub(super) fn is_ignored(&self, write: &Write) -> bool {
        self.is_broken(Broken::IgnoresRowLocks) && matches!(write.kind, WriteKind::Lock)
    }

    /// Whether a commit without writes needs a record all the same: only that proves that no other leader has let a writer past
    /// the locks.
    pub(super) fn must_prove(&self, locked: &RowLocks) -> bool {
        !locked.is_empty() && self.0.journal.is_replicated()
    }
}
