//! The rows of the system storage that leaders need before they can resolve any transaction.
//!
//! Replicas notice a change of these rows among the writes of a commit record, and readers wait for them by key. So a transaction
//! never spills them. Only internal transactions of a bounded size write them.

use super::SYSTEM_STORAGE;
use crate::base::{ids::IndexId, key};

/// The index of the row that reserves epochs.
pub const EPOCHS: IndexId = IndexId(1);
/// The index of the topology's row.
pub const TOPOLOGY: IndexId = IndexId(2);
/// The index of a tablet's ownership row.
pub const OWNERSHIP: IndexId = IndexId(3);

/// Whether a key is that of one of these rows.
pub fn is_control_row(user_key: &[u8]) -> bool {
    key::split(user_key)
        .is_some_and(|(storage, index, ..)| storage == SYSTEM_STORAGE && [EPOCHS, TOPOLOGY, OWNERSHIP].contains(&index))
}
