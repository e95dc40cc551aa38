//! When a nested statement runs again by itself: under READ COMMITTED, if it has a snapshot of its own and has met a conflict.
//!
//! The session could run the outermost statement again instead, but not one that has committed, changed the catalog, or taken rows
//! from the client.

use super::visibility;
use crate::{
    base::{ids::TransactionId, sqlstate::SqlState},
    coordinator::{
        execution::{Execution, host::runtime},
        state::transaction::checkpoint::Checkpoint,
    },
    error::{Error, Result},
    txn::is_interrupted,
};

/// After so many conflicts the statement locks its tables, as a statement of the client does.
const CONFLICTS_BEFORE_TABLE_LOCK: u32 = 20;
const CONFLICTS_MAX: u32 = 100;

/// The retry state of one nested statement.
pub(crate) struct NestedRetry {
    transaction: TransactionId,
    start: Checkpoint,
    notices: usize,
    cursors: u64,
    conflicts: u32,
}

impl NestedRetry {
    /// For a statement that `caller` is about to begin; `None` if it cannot run again.
    pub fn of(caller: &Execution<'_>) -> Option<Box<NestedRetry>> {
        let transaction = caller.connection.kv().filter(|_| visibility::has_own_snapshots(caller))?.id();
        Some(Box::new(NestedRetry {
            transaction,
            start: Checkpoint::of(caller.connection),
            notices: caller.connection.notices.mark(),
            cursors: caller.state.runtime.as_ref()?.cursor_mark(),
            conflicts: 0,
        }))
    }

    /// Undoes an attempt so that the next one may succeed, or returns the error.
    pub async fn recover(&mut self, caller: &mut Execution<'_>, error: Error) -> Result<()> {
        let is_stale = error.is_retryable() && error.is_stale_snapshot() && !is_interrupted(&error);
        // A CALL may have ended the transaction.
        if !is_stale || caller.connection.kv().is_none_or(|kv| kv.id() != self.transaction) {
            return Err(error);
        }
        // Another attempt would skip rows of the cursor, so the statement that opened it has to run again.
        if runtime(caller)?.has_fetched_since(self.cursors) {
            return Err(error);
        }
        self.conflicts += 1;
        if self.conflicts > CONFLICTS_MAX {
            // No longer marked as stale, or each statement around this one would try as often.
            return Err(Error::new(SqlState::SERIALIZATION_FAILURE, error.message().to_owned())
                .with_hint("Run the transaction again."));
        }
        runtime(caller)?.close_cursors_since(self.cursors);
        let connection = &mut *caller.connection;
        connection.notices.truncate(self.notices);
        self.start.restore(connection).await?;
        self.start.undo_definitions(connection).await?;
        if error.is_stale_catalog() {
            connection.refresh_catalog().await?;
            // Only another run of the enclosing DDL statement gets the new catalog.
            if crate::coordinator::execution::plan::pinned::outdated(connection).is_some() {
                return Err(error);
            }
        }
        if !connection.refresh_snapshot(self.start.mark).await? {
            return Err(error);
        }
        if self.conflicts == CONFLICTS_BEFORE_TABLE_LOCK - 1 {
            connection.contended.get_or_insert_default();
        } else if self.conflicts == CONFLICTS_BEFORE_TABLE_LOCK {
            connection.lock_contended_tables().await?;
        }
        // The statement around it goes on writing, which it must not do under a number that was rolled back.
        connection.begin_statement();
        Ok(())
    }

    /// After the last attempt: releases the locks that only earlier ones took.
    pub async fn finish(&self, caller: &mut Execution<'_>) -> Result<()> {
        if self.conflicts > 0 { caller.connection.release_unused_locks().await } else { Ok(()) }
    }
}
