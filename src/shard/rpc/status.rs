//! The statistics that a core reports.

use crate::{base::ids::ShardId, error::Error, tablet::raft::Ailing, txn};

/// The statistics and the health of one core.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub shard: ShardId,
    /// Version of the catalog in use.
    pub catalog_version: u64,
    pub transactions: txn::Statistics,
    /// Requests of other cores handled so far.
    pub requests: u64,
    /// Requests of other cores being handled now.
    pub requests_running: u64,
    /// Fragments started so far.
    pub fragments: u64,
    /// Temporary files, and the memory of statements.
    pub scratch: ScratchStatistics,
    /// Replicas that do not do their part, here and as leaders here know.
    pub ailing: Vec<Ailing>,
    pub log: crate::storage::log::Statistics,
    /// Of all trees on the core.
    pub lsm: crate::storage::lsm::Statistics,
    /// What keeps it from working as it should: a full disk, damaged tables.
    pub troubles: Vec<Error>,
}

/// The temporary files of a core, and the memory of its statements.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScratchStatistics {
    /// Files there are now.
    pub files: u64,
    /// Bytes they have on the disk.
    pub bytes: u64,
    /// Bytes written to such files so far.
    pub written_bytes: u64,
    /// Bytes that statements hold in memory, and may hold.
    pub memory_bytes: u64,
    pub memory_bytes_max: u64,
}
