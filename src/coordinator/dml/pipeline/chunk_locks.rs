//! Locks the rows of a chunk (`chunks.rs`), and finds those that have changed since the snapshot.
//!
//! It waits for rows in the order of their primary keys, and holds no later row of the chunk meanwhile. Only the rows that were
//! found held cost a call each.

use crate::{
    base::{
        key,
        limits::{LOCKS_BEFORE_CHANGE_MAX, ORDERED_LOCKS_MAX},
        sqlstate::SqlState,
    },
    catalog::Table,
    coordinator::{
        dml::recheck::{lock, new_locks},
        execution::Execution,
    },
    error::Result,
    kv::{LockPass, RecheckLocks},
};

/// After so many rounds that each met other holders, it locks the first rows one by one and waits for the rest together.
const ROUNDS_MAX: usize = 8;
/// The held rows that a round adds to those that the next one waits for.
const AWAITED_PER_ROUND: usize = 32;

/// The locks of a chunk.
pub struct ChunkLocks {
    locks: RecheckLocks,
    rows: usize,
    /// The keys of the rows that may have a newer version, sorted by their bytes.
    pub changed: Vec<Vec<u8>>,
}

impl ChunkLocks {
    /// Begins statement numbers. `None` if the transaction has no room for the locks.
    pub async fn take(
        execution: &mut Execution<'_>,
        table: &Table,
        keys: &[Vec<u8>],
        deletes: bool,
    ) -> Result<Option<ChunkLocks>> {
        let mut awaited = Vec::new();
        for round in 0..=ROUNDS_MAX {
            execution.transaction().begin_statement();
            let mut chunk =
                ChunkLocks { locks: new_locks(execution, table, deletes), rows: keys.len(), changed: Vec::new() };
            let pass = if round == ROUNDS_MAX { LockPass::All } else { LockPass::Free };
            awaited = least(if round == ROUNDS_MAX { keys.to_vec() } else { awaited }, ORDERED_LOCKS_MAX);
            match chunk.try_round(execution, (keys, &awaited), pass).await {
                Ok(held) if held.is_empty() => return Ok(Some(chunk)),
                Ok(held) => awaited.extend(least(held, AWAITED_PER_ROUND)),
                Err(error) if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => {
                    return chunk.release(execution).await.map(|()| None);
                }
                Err(error) => return Err(error),
            }
            chunk.release(execution).await?;
        }
        Ok(None)
    }

    /// Returns the keys that other transactions hold.
    async fn try_round(
        &mut self,
        execution: &mut Execution<'_>,
        (keys, awaited): (&[Vec<u8>], &[Vec<u8>]),
        pass: LockPass,
    ) -> Result<Vec<Vec<u8>>> {
        for key in awaited.chunks(1) {
            lock(execution, &mut self.locks, key, LockPass::All).await?;
        }
        self.changed = lock(execution, &mut self.locks, keys, LockPass::Unchanged).await?;
        self.changed.sort_unstable();
        lock(execution, &mut self.locks, &self.changed, pass).await
    }

    /// Follows the writes of so many rows, which hold their own locks. Rows that were left alone stay locked: up to a bound,
    /// or all if triggers may have skipped them and the transaction goes on.
    pub async fn end(self, execution: &mut Execution<'_>, written: u64, has_triggers: bool) -> Result<()> {
        let keeps_all = has_triggers && !execution.state.admission.ends_transaction();
        let kept = &mut execution.connection.open_transaction().locks_before_change;
        if written < self.rows as u64 && (keeps_all || *kept < LOCKS_BEFORE_CHANGE_MAX) {
            *kept += self.rows;
            return Ok(());
        }
        self.release(execution).await
    }

    async fn release(self, execution: &mut Execution<'_>) -> Result<()> {
        let cancel = execution.connection.cancel.clone();
        cancel.race(self.locks.release(execution.transaction())).await
    }
}

/// The first keys by primary key. Their prefix has the bucket, which is no part of the order.
fn least(mut keys: Vec<Vec<u8>>, count: usize) -> Vec<Vec<u8>> {
    keys.sort_unstable_by(|left, right| left.get(key::PREFIX_BYTES..).cmp(&right.get(key::PREFIX_BYTES..)));
    keys.truncate(count);
    keys
}
