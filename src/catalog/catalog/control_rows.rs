//! The rows of the system storage that leaders need before they can resolve any transaction.
//!
//! Replicas notice a change of these rows among the writes of a commit record, and readers wait for them by key. So a transaction
//! never spills them. Only internal transactions of a bounded size write them.

use super::SYSTEM_STORAGE;
use crate::base::key::{
    self,
    system::{EPOCHS, OWNERSHIP, TOPOLOGY},
};

/// Whether a key is that of one of these rows.
pub fn is_control_row(user_key: &[u8]) -> bool {
    key::split(user_key)
        .is_some_and(|(storage, index, ..)| storage == SYSTEM_STORAGE && [EPOCHS, TOPOLOGY, OWNERSHIP].contains(&index))
}
