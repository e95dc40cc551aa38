//! The row locks of a change that rechecks newer versions instead of running again.
//!
//! They only keep a row from changing once more. Its write is still checked against the snapshot at which it was read.

use super::{
    Transaction, all,
    lock::{RowLocking, positions_by_tablet},
};
use crate::{
    base::{ids::TabletId, lock_mode::LockMode, time::Timestamp},
    error::Result,
    rpc::calls,
    txn::{KeyState, LockRequest, TableUse},
};
use std::{collections::BTreeSet, time::Duration};

/// Which rows a request locks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LockPass {
    /// Those that are free, and unchanged since the snapshot.
    Unchanged,
    /// Those that are free.
    Free,
    /// All, which may take waiting.
    All,
}

/// Locks on rows of one table under one statement number.
pub struct RecheckLocks {
    statement: u32,
    table: Option<TableUse>,
    mode: LockMode,
    lock_timeout: Option<Duration>,
    tablets: BTreeSet<TabletId>,
}

impl RecheckLocks {
    /// The locks will belong to the running statement. For `table` see [`Transaction::table_use`].
    pub fn new(
        transaction: &Transaction,
        table: Option<TableUse>,
        mode: LockMode,
        lock_timeout: Option<Duration>,
    ) -> RecheckLocks {
        RecheckLocks { statement: transaction.statement, table, mode, lock_timeout, tablets: BTreeSet::new() }
    }

    /// Locks user keys, and returns those that it has skipped.
    pub async fn take(
        &mut self,
        transaction: &mut Transaction,
        keys: &[Vec<u8>],
        pass: LockPass,
    ) -> Result<Vec<Vec<u8>>> {
        let by_tablet = positions_by_tablet(&transaction.catalog(), keys)?;
        self.tablets.extend(by_tablet.keys());
        let snapshot = if pass == LockPass::Unchanged { transaction.view().snapshot } else { Timestamp::MAX };
        let request =
            LockRequest { mode: self.mode, waits: pass == LockPass::All, skips_changed: true, is_covered: false };
        let (statement, tables, lock_timeout) = (self.statement, Vec::from_iter(self.table), self.lock_timeout);
        let locking = RowLocking { statement, snapshot, tables, request, lock_timeout };
        let states = locking.send(transaction, keys, &by_tablet).await?;
        Ok(keys
            .iter()
            .zip(states)
            .filter(|(_, state)| *state == KeyState::Skipped)
            .map(|(key, _)| key.clone())
            .collect())
    }

    /// Whether any of a few locked rows may have been deleted after `snapshot`, so that its key now belongs to another row.
    pub async fn may_be_replaced(transaction: &Transaction, keys: &[Vec<u8>], snapshot: Timestamp) -> Result<bool> {
        let router = transaction.kv.router();
        let find = |tablet, keys| router.call(tablet, calls::FindDeletedKeys { snapshot, keys });
        Ok(transaction.ask_tablets(keys, find).await?.contains(&true))
    }

    /// Undoes their statement. A row that a later statement has written stays locked by that write.
    pub async fn release(self, transaction: &Transaction) -> Result<()> {
        let statements = || self.statement..=self.statement;
        let call = || calls::Rollback { transaction: transaction.id, statements: statements(), keep_locks: false };
        all(self.tablets.iter().map(|tablet| transaction.kv.router().call(*tablet, call())).collect()).await.map(drop)
    }
}
