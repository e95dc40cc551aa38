//! The options of a key-value transaction, which the library, the HTTP API and the driver share.

use std::time::Duration;

const LOCK_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// When a transaction locks the keys that it reads and writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LockStrategy {
    /// At the commit, which fails with 40001 if one of them has changed.
    #[default]
    Optimistic,
    /// At once (two-phase locking). Others wait, and the commit does not conflict.
    TwoPhase,
}

/// The lock that a transaction has on a key, weakest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyLock {
    /// The commit validates the key.
    #[default]
    None,
    /// Excludes writes and exclusive locks.
    Shared,
    Exclusive,
}

/// How a key-value transaction locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionOptions {
    /// Optimistic by default.
    pub lock_strategy: LockStrategy,
    /// The longest wait for one lock, after which the call fails with 55P03. Five seconds by default, ten minutes at most.
    pub lock_timeout: Duration,
    /// Permits multi-leader tables, which are otherwise refused with 0A000. They are read outside of the snapshot. Writes to them
    /// are invisible to the transaction, and are sent after the rest has committed.
    pub mixed: bool,
    /// Reads take shared locks, so that readers do not wait for each other. It needs [`LockStrategy::TwoPhase`].
    pub shared_read_locks: bool,
}

impl Default for TransactionOptions {
    fn default() -> TransactionOptions {
        TransactionOptions {
            lock_strategy: LockStrategy::default(),
            lock_timeout: LOCK_TIMEOUT_DEFAULT,
            mixed: false,
            shared_read_locks: false,
        }
    }
}

impl TransactionOptions {
    /// The same options with another strategy.
    pub fn with_lock_strategy(self, lock_strategy: LockStrategy) -> TransactionOptions {
        TransactionOptions { lock_strategy, ..self }
    }

    /// The same options with another lock timeout.
    pub fn with_lock_timeout(self, lock_timeout: Duration) -> TransactionOptions {
        TransactionOptions { lock_timeout, ..self }
    }

    /// The same options, with or without multi-leader tables.
    pub fn with_mixed(self, mixed: bool) -> TransactionOptions {
        TransactionOptions { mixed, ..self }
    }

    /// The same options, with shared or exclusive locks for reads.
    pub fn with_shared_read_locks(self, shared_read_locks: bool) -> TransactionOptions {
        TransactionOptions { shared_read_locks, ..self }
    }
}
