//! Groups of settings in the form in which statements use them.

use crate::base::modes::Quorum;
use std::time::Duration;

/// The `distdb.*` settings. `None` leaves the choice to the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    pub write_quorum: Option<Quorum>,
    pub read_quorum: Option<Quorum>,
    pub sloppy: Option<bool>,
    /// Leader-follower tables are read on this node's follower.
    pub read_from_any: bool,
    /// If set, Raft tables are read on this node's replicas, at a snapshot of at most this age.
    pub max_staleness: Option<Duration>,
    /// Multi-leader tables may be used in a transaction block.
    pub mixed_transactions: bool,
}

/// How long things may take; `None` is for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `statement_timeout`: from a statement's start to its end.
    pub statement: Option<Duration>,
    /// `lock_timeout`: waiting for a lock of another transaction.
    pub lock: Option<Duration>,
    /// `idle_in_transaction_session_timeout`: waiting for the client in an open transaction.
    pub idle_in_transaction: Option<Duration>,
    /// `idle_session_timeout`: waiting for the client outside of one.
    pub idle_session: Option<Duration>,
}

/// How much rows of a statement may take before they go elsewhere, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryLimits {
    /// `work_mem`: memory of an operator.
    pub work: usize,
    /// `temp_file_limit`: temporary files of a statement on one core.
    pub temporary: u64,
}
