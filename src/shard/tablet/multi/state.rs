//! The rows in which a replica keeps its own state. They are in index 4 of the system storage:
//!
//! ```text
//! 0                                        ReplicaState
//! 1 · node u32 · last sequence u64         LogRow (`oplog.rs`)
//! 2 · storage u32 · stamp u64 · hash u64   the user key of a tombstone, in the order in which they are purged
//! 3 · storage u32 · index u16              nothing while the index is being built, then a timestamp (`index.rs`)
//! 4 · storage u32 · index u16 · hash u128  the user key of a row whose entry is too long (`long_entries.rs`)
//! 5 · stamp u64                            a LostWrite that is not in the conflict log yet (`losers.rs`)
//! ```
//!
//! Integers are big-endian.

use super::{fence::Fences, replica::purgeable_at};
use crate::{
    base::{
        ids::{KeyspaceId, PartitionId, StorageId},
        key,
        time::Timestamp,
    },
    catalog::{SYSTEM_STORAGE, Table},
    error::{Error, Result},
    replication::multi::{
        AppliedSet,
        proto::{ReplicaState, StorageCount},
    },
    storage::lsm::{Cursor, Direction, Lsm, View},
};
use prost::Message;
use std::{collections::BTreeMap, ops::Bound};
use xxhash_rust::xxh3::xxh3_64;

/// The kinds of rows; the numbers are on disk.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    State = 0,
    Log = 1,
    Tombstone = 2,
    Index = 3,
    LongEntry = 4,
    Loser = 5,
}

/// Bytes of a key before its parts.
pub(super) const HEAD_BYTES: usize = key::PREFIX_BYTES + 1;

pub(super) fn row_key(kind: Kind, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = key::prefix(SYSTEM_STORAGE, key::system::REPLICA_STATE, PartitionId(0)).to_vec();
    key.push(kind as u8);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

pub(super) fn tombstone_key(storage: StorageId, stamp: Timestamp, key: &[u8]) -> Vec<u8> {
    row_key(Kind::Tombstone, &[&storage.0.to_be_bytes(), &stamp.0.to_be_bytes(), &xxh3_64(key).to_be_bytes()])
}

/// The newest rows from `first` up to those that begin with `last`.
pub(super) fn rows_between(lsm: &Lsm, first: Vec<u8>, last: &[u8]) -> Cursor {
    let end = key::prefix_end(last).map_or(Bound::Unbounded, Bound::Excluded);
    lsm.cursor(View::at(Timestamp::MAX), (Bound::Included(first), end), Direction::Forward)
}

/// So many bytes of a key or value, from an offset on.
pub(super) fn field<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N]> {
    bytes.get(offset..).and_then(<[u8]>::first_chunk).copied().ok_or_else(damaged)
}

pub(super) fn damaged() -> Error {
    Error::corrupt("the state of a multi-leader replica cannot be decoded")
}

/// The state of a stopped replica, for `distdb recover`. That of another mode's replica is empty.
pub struct StoredState(State);

impl StoredState {
    pub async fn read(lsm: &Lsm) -> Result<StoredState> {
        State::read(lsm).await.map(StoredState)
    }

    /// The stamp up to which it may have purged tombstones.
    pub fn mark(&self) -> Timestamp {
        self.0.mark
    }

    /// Whether it has purged tombstones without waiting for a peer.
    pub fn has_left_behind(&self, peer: &StoredState) -> bool {
        self.0.mark > peer.0.mark.max(peer.0.promise)
    }

    /// Whether it has applied all operations of a peer.
    pub fn includes(&self, peer: &StoredState) -> bool {
        self.0.applied.covers(&peer.0.applied)
    }

    /// The stamp up to which a write to a table that it has not waited for could undo a purged delete.
    pub fn late_bound(&self, table: &Table) -> Timestamp {
        self.0.purged(table.keyspace).min(purgeable_at(self.0.promise, table.multi.as_ref()))
    }
}

/// The state row, decoded. The fields are those of [`ReplicaState`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct State {
    pub applied: AppliedSet,
    pub logged: AppliedSet,
    pub logged_bytes: u64,
    pub mark: Timestamp,
    pub tombstones: BTreeMap<StorageId, u64>,
    pub has_copied: bool,
    pub is_retired: bool,
    pub fences: Fences,
    pub losers: BTreeMap<StorageId, u64>,
    pub loser_bytes: u64,
    /// The row's own timestamp. Stamps come from the same clock, which recovery restores, so all later ones are above it.
    pub promise: Timestamp,
}

impl State {
    pub async fn read(lsm: &Lsm) -> Result<State> {
        let Some(row) = lsm.get(&View::at(Timestamp::MAX), &row_key(Kind::State, &[])).await? else {
            return Ok(State::default());
        };
        let stored = ReplicaState::decode(&*row).map_err(|cause| damaged().with_cause(cause))?;
        Ok(State {
            applied: AppliedSet::from_runs(&stored.applied),
            logged: AppliedSet::from_runs(&stored.logged),
            logged_bytes: stored.logged_bytes,
            mark: Timestamp(stored.mark),
            tombstones: stored.tombstones.iter().map(|it| (StorageId(it.storage), it.count)).collect(),
            has_copied: stored.has_copied,
            is_retired: stored.is_retired,
            fences: Fences::decode(&stored.fences)?,
            losers: stored.losers.iter().map(|it| (StorageId(it.storage), it.count)).collect(),
            loser_bytes: stored.loser_bytes,
            promise: row.timestamp(),
        })
    }

    pub fn to_row(&self) -> (Vec<u8>, Option<Vec<u8>>) {
        let count = |(storage, count): (&StorageId, &u64)| StorageCount { storage: storage.0, count: *count };
        let stored = ReplicaState {
            applied: self.applied.runs().collect(),
            logged: self.logged.runs().collect(),
            logged_bytes: self.logged_bytes,
            mark: self.mark.0,
            tombstones: self.tombstones.iter().map(count).collect(),
            losers: self.losers.iter().map(count).collect(),
            loser_bytes: self.loser_bytes,
            has_copied: self.has_copied,
            is_retired: self.is_retired,
            fences: self.fences.encode(),
        };
        (row_key(Kind::State, &[]), Some(stored.encode_to_vec()))
    }

    /// The stamp up to which tombstones of a keyspace may have been purged, here or before their partition moved here.
    pub fn purged(&self, keyspace: KeyspaceId) -> Timestamp {
        self.mark.max(self.fences.purged_elsewhere(keyspace))
    }

    /// Counts a tombstone of a storage more, or one less.
    pub fn count_tombstone(&mut self, storage: StorageId, step: i64) {
        let count = self.tombstones.remove(&storage).unwrap_or(0).saturating_add_signed(step);
        self.tombstones.extend((count > 0).then_some((storage, count)));
    }
}
