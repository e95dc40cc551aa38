//! Explicit row locks ([`WriteKind::Lock`]): keys that a transaction relies on without
//! writing them.
//!
//! Such a key is checked and locked like a written one (`write.rs`), and no other transaction commits it at a timestamp between the
//! holder's snapshot and the holder's commit. Either the lock holds, or the commit fails:
//!
//! | Event | Effect |
//! |---|---|
//! | Another transaction writes or locks the key | It waits |
//! | A blind commit writes the key | It is refused, and its caller tries again |
//! | An unsynced write or a range deletion takes the key | The holder is doomed |
//! | The leader fails, or the key moves, before the holder prepares | The holder's commit fails |
//! | The holder prepares | The keys go into the prepare record, and are pending on every leader until the decision |

use super::{Failure, Transactions, applying::Changes, pending::key_hash, state::State};
use crate::{
    base::{
        limits::LOCKED_BYTES_MAX,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    error::Error,
};
use std::{
    collections::BTreeMap,
    ops::{Bound, RangeInclusive},
};

/// Bytes that a lock takes besides its key.
const ENTRY_BYTES: usize = 96;

/// The keys that one transaction has locked on one tablet.
#[derive(Default)]
pub struct RowLocks {
    /// Each with the first statement that locked it.
    keys: BTreeMap<Vec<u8>, u32>,
    bytes: usize,
    /// The transaction has asked for a lock here. Set before it waits: a lock that is handed to it must keep blind commits off
    /// from that moment, and also while the transaction moves its snapshot.
    pub are_wanted: bool,
}

impl RowLocks {
    /// Fails with 54000 if there are too many: unlike writes, locks cannot be spilled.
    pub fn add(&mut self, key: Vec<u8>, statement: u32) -> Result<(), Failure> {
        if self.contains(&key) {
            return Ok(());
        }
        if self.bytes + key.len() + ENTRY_BYTES > LOCKED_BYTES_MAX {
            let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction locks too many rows");
            return Err(error.with_hint("Split the work over several transactions.").into());
        }
        self.insert(key, statement);
        Ok(())
    }

    /// Adds a new key without checking the bound.
    pub fn insert(&mut self, key: Vec<u8>, statement: u32) {
        self.bytes += key.len() + ENTRY_BYTES;
        self.keys.insert(key, statement);
    }

    /// Each key with the first statement that locked it.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.keys.iter().map(|(key, statement)| (key.as_slice(), *statement))
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.keys().map(Vec::as_slice)
    }

    /// The first key from `start` up to `end`, which is excluded.
    pub fn first_in(&self, start: &[u8], end: &[u8]) -> Option<&[u8]> {
        let first = self.keys.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).next();
        first.map(|(key, _)| key.as_slice()).filter(|key| *key < end)
    }

    /// Forgets the keys that these statements were the first to lock.
    pub fn rollback(&mut self, statements: &RangeInclusive<u32>) {
        for (key, _) in self.keys.extract_if(.., |_, statement| statements.contains(statement)) {
            self.bytes -= key.len() + ENTRY_BYTES;
        }
    }

    pub fn into_keys(self) -> Vec<Vec<u8>> {
        self.keys.into_keys().collect()
    }
}

/// The keys that are pending while a transaction is prepared.
pub(super) fn pending_keys<'k>(changes: &'k Changes, locked: &'k [Vec<u8>]) -> impl Iterator<Item = &'k [u8]> {
    changes.iter().map(|(key, _)| key).chain(locked).map(Vec::as_slice)
}

/// Whether a blind commit must leave a key alone, because its holder takes explicit locks.
pub(super) fn excludes_blind_commit(state: &State, key: &[u8]) -> bool {
    let holder = state.locks.holder(key_hash(key)).and_then(|holder| state.open.get(&holder));
    holder.is_some_and(|open| open.locked.are_wanted)
}

impl Transactions {
    /// See [`Options::ignore_row_locks`](super::Options::ignore_row_locks).
    #[inline]
    pub(super) fn is_ignored(&self, write: &Write) -> bool {
        self.0.options.ignore_row_locks && matches!(write.kind, WriteKind::Lock)
    }

    /// Whether a commit without writes needs a record all the same: only that proves that no other leader has let a writer past
    /// the locks.
    pub(super) fn must_prove(&self, locked: &RowLocks) -> bool {
        !locked.is_empty() && self.0.journal.is_replicated()
    }
}
