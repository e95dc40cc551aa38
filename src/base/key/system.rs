//! The indexes of the system storage.
//!
//! Its primary index holds the catalog. Nodes write all of the following for themselves, so none of them may move
//! `pg_current_wal_lsn()`: a new one belongs in [`is_bookkeeping`] too. The numbers are on disk, and are never reused.

use crate::base::ids::{IndexId, StorageId};

/// The storage of the catalog and of these indexes.
pub const STORAGE: StorageId = StorageId(1);

/// The row that reserves epochs.
pub const EPOCHS: IndexId = IndexId(1);
/// The topology's row.
pub const TOPOLOGY: IndexId = IndexId(2);
/// A tablet's ownership row.
pub const OWNERSHIP: IndexId = IndexId(3);
/// The state and the op log of a multi-leader replica.
pub const REPLICA_STATE: IndexId = IndexId(4);
/// Operations that wait for an unreachable replica.
pub const HINTS: IndexId = IndexId(8);
/// The same by the hash of their key.
pub const HINTS_BY_KEY: IndexId = IndexId(9);
/// The counters of sequences.
pub const COUNTERS: IndexId = IndexId(12);
/// The storage numbers that nodes have reserved for temporary tables.
pub const RESERVATIONS: IndexId = IndexId(13);
/// Retired storages.
pub const RETIRED: IndexId = IndexId(20);
/// The outcomes of transactions.
pub const OUTCOMES: IndexId = IndexId(24);
/// The map from times to timestamps, for reads of the past.
pub const TIME_MAP: IndexId = IndexId(25);
/// The clock samples of `backup --follow`.
pub const CLOCK: IndexId = IndexId(26);
/// The last time that row expiry has counted on a single node.
pub const EXPIRY_CLOCK: IndexId = IndexId(27);
/// The lost conflicts of multi-leader tables.
pub const CONFLICTS: IndexId = IndexId(29);
/// Replication slots, by name.
pub const SLOTS: IndexId = IndexId(36);
/// The ledger of what slots retain.
pub const LEDGER: IndexId = IndexId(37);
/// The last answer of `pg_current_wal_lsn()`.
pub const LAST_END: IndexId = IndexId(38);
/// The marks that backups leave in their source.
pub const BACKUP_MARKS: IndexId = IndexId(43);

/// Whether nodes write this key for themselves. Such a write does not move `pg_current_wal_lsn()`.
#[inline]
pub fn is_bookkeeping(key: &[u8]) -> bool {
    const INDEXES: [IndexId; 18] = [
        EPOCHS,
        TOPOLOGY,
        OWNERSHIP,
        REPLICA_STATE,
        HINTS,
        HINTS_BY_KEY,
        COUNTERS,
        RESERVATIONS,
        RETIRED,
        OUTCOMES,
        TIME_MAP,
        CLOCK,
        EXPIRY_CLOCK,
        CONFLICTS,
        SLOTS,
        LEDGER,
        LAST_END,
        BACKUP_MARKS,
    ];
    let Some(&[a, b, c, d, high, low]) = key.first_chunk() else { return false };
    [a, b, c, d] == STORAGE.0.to_be_bytes() && INDEXES.contains(&IndexId(u16::from_be_bytes([high, low])))
}
