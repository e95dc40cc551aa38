//! The unreplicated tablet of a single node's core. It is the core's own LSM tree, and appends directly to the core's log.

use crate::{
    base::ids::TabletId,
    env::Env,
    storage::log::Log,
    txn::{Common, Transactions},
};

/// A tablet that is always served here, so it needs no election and no read barrier.
pub struct LocalTablet {
    /// The core's number.
    pub(super) id: TabletId,
    pub(super) env: Env,
    pub(super) transactions: Transactions,
    log: Log,
}

impl LocalTablet {
    /// Serves the core's recovered tree.
    pub(super) fn new(common: &Common, log: Log, transactions: Transactions) -> LocalTablet {
        LocalTablet { id: TabletId(common.shard.0.into()), env: common.env.clone(), transactions, log }
    }

    /// The log is truncated behind each flush, so a log that is short of room needs a flush.
    pub(super) fn limit_log(&self) {
        if self.log.wants_release() {
            self.transactions.lsm().write_out();
        }
    }
}
