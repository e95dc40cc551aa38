//! Where the rows of temporary tables lie, and which of them are still needed. No tablet has their descriptors.
//!
//! Their keys are hashed into buckets, and a bucket lies wherever one position of the default keyspace lies: its *anchor*. The
//! bucket is in the key, so a tablet can check and move such a row like any other. [`TEMPORARY_KEYSPACE`] is the partition map that
//! follows from the anchors. It is never stored.
//!
//! Their storages have numbers of their own, which are never used twice. A node reserves a block of them with a row of the system
//! tablet that names the node. So garbage collection knows which node to ask whether a storage is in use.

use super::{Catalog, Keyspace, SQL_KEYSPACE, SYSTEM_STORAGE};
use crate::base::{
    ids::{KeyspaceId, PartitionId, StorageId},
    key::{self, system::RESERVATIONS},
    position::{Intervals, Position},
};
use std::{
    collections::BTreeSet,
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The keyspace of all temporary tables.
pub const TEMPORARY_KEYSPACE: KeyspaceId = KeyspaceId(4);
/// Each costs a scan one seek. A prime, so that the anchors spread over partitions that were dealt round robin.
const BUCKETS: u16 = 13;
const BLOCK_STORAGES: u32 = 1 << 12;

/// The position of the default keyspace that a bucket of temporary rows lies with.
pub fn anchor(default: &Keyspace, bucket: PartitionId) -> Position<'static> {
    let whole = u128::from(default.partitioner().buckets()) << 64;
    let number = whole * u128::from(bucket.0 % BUCKETS) / u128::from(BUCKETS);
    Position::hashed(PartitionId((number >> 64) as u16), number as u64)
}

/// The map of [`TEMPORARY_KEYSPACE`] that goes with a map of the default keyspace.
pub(super) fn temporary_keyspace(default: &Keyspace) -> Keyspace {
    let tablets: Vec<_> = (0..BUCKETS).map(|bucket| default.tablet_at(&anchor(default, PartitionId(bucket)))).collect();
    Keyspace::hashed(TEMPORARY_KEYSPACE, "temporary", BUCKETS, tablets.len(), &tablets)
}

impl Catalog {
    /// Whether a tablet with the positions `owned` of the default keyspace has the temporary rows at the positions `wanted`.
    pub fn covers_temporary(&self, owned: &Intervals, wanted: &Intervals) -> bool {
        self.keyspace(SQL_KEYSPACE).zip(self.keyspace(TEMPORARY_KEYSPACE)).is_some_and(|(default, temporary)| {
            let mut buckets = temporary.partitioner().buckets_of(wanted).into_iter();
            buckets.all(|bucket| owned.contains(&anchor(default, PartitionId(bucket))))
        })
    }
}

/// The storages that a node reserves at once, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StorageBlock(pub u32);

impl StorageBlock {
    /// The block of a temporary storage.
    pub fn of(storage: StorageId) -> StorageBlock {
        StorageBlock(storage.0.saturating_sub(StorageId::FIRST_TEMPORARY.0) / BLOCK_STORAGES)
    }

    /// Its storages; `None` if there are not so many.
    pub fn storages(self) -> Option<Range<u32>> {
        let start = self.0.checked_mul(BLOCK_STORAGES)?.checked_add(StorageId::FIRST_TEMPORARY.0)?;
        Some(start..start.checked_add(BLOCK_STORAGES)?)
    }

    /// The key of the row with the number of blocks that are reserved.
    pub fn count_key() -> Vec<u8> {
        key::prefix(SYSTEM_STORAGE, RESERVATIONS, PartitionId(0)).to_vec()
    }

    /// The key of the row with the node that has reserved it.
    pub fn owner_key(self) -> Vec<u8> {
        [&StorageBlock::count_key()[..], &self.0.to_be_bytes()].concat()
    }
}

/// The temporary storages of one node since its start.
#[derive(Default)]
pub struct TemporaryStorages(Mutex<Storages>);

#[derive(Default)]
struct Storages {
    /// Reserved and never used.
    free: Vec<Range<u32>>,
    in_use: BTreeSet<StorageId>,
}

impl TemporaryStorages {
    fn lock(&self) -> MutexGuard<'_, Storages> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds storages whose reservation has committed.
    pub fn add(&self, reserved: Range<u32>) {
        self.lock().free.push(reserved);
    }

    /// A new storage, which is in use until it is released; `None` if none is reserved.
    pub fn take(&self) -> Option<StorageId> {
        let mut storages = self.lock();
        storages.free.retain(|range| !range.is_empty());
        let storage = StorageId(storages.free.first_mut()?.next()?);
        storages.in_use.insert(storage);
        Some(storage)
    }

    /// Ends the use of a storage for ever.
    pub fn release(&self, storage: StorageId) {
        self.lock().in_use.remove(&storage);
    }

    /// Whether a session of the node has a storage. One that has rows was taken before, so a no is final for it.
    pub fn is_in_use(&self, storage: StorageId) -> bool {
        self.lock().in_use.contains(&storage)
    }
}
