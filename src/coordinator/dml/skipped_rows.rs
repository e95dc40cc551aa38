//! Changes the rows that the fragments of an UPDATE or DELETE have skipped (`recheck.rs`).
//!
//! It begins when all fragments have ended, since a tablet checks all of a transaction's running writes against one snapshot.
//! It keeps their statement number, so that a conflict undoes both together.

use super::{
    lock_order::{least_keys, spread_scan},
    modify::Scanned,
    recheck::{NewerRows, ROWS_AT_ONCE, lock, new_locks},
};
use crate::{
    base::{limits::LOCKS_BEFORE_CHANGE_MAX, sqlstate::SqlState},
    coordinator::execution::{
        Execution,
        query::kept::Kept,
        write::{batch_for, layout, route_writes, send_writes},
    },
    error::{Error, Result},
    fragment::row_writes::RowWrites,
    kv::LockPass,
    rpc::ModifyKind,
    sql::expr::{Context, Expr},
    txn::{ReadView, stale_snapshot},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Most holders end within these pauses, in milliseconds. Unlike a wait in a lock's queue, a pause cannot deadlock.
const PAUSES: [u64; 5] = [1, 2, 4, 8, 16];

/// The skipped rows of a statement.
pub struct SkippedRows<'a> {
    pub target: Scanned<'a>,
    pub kind: ModifyKind,
    pub returning: Option<&'a [Expr]>,
    pub context: &'a Arc<Context>,
    pub view: ReadView,
    pub keys: Vec<Vec<u8>>,
    /// The statement has not locked its first rows in order, so it must not wait for one of them.
    pub is_unordered: bool,
}

impl SkippedRows<'_> {
    /// Gives the number of rows that it has changed.
    pub async fn change(&self, execution: &mut Execution<'_>, returned: &mut Kept) -> Result<u64> {
        let changed = async {
            self.lock_all(execution).await?;
            self.change_locked(execution, returned).await
        };
        match changed.await {
            // Fragments need less memory and no explicit locks, and the next attempt leaves all rows to them.
            Err(error) if [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::OUT_OF_MEMORY].contains(&error.state()) => {
                execution.connection.open_transaction().locks_before_change = LOCKS_BEFORE_CHANGE_MAX;
                Err(stale_snapshot())
            }
            changed => changed,
        }
    }

    async fn lock_all(&self, execution: &mut Execution<'_>) -> Result<()> {
        let mut locks = new_locks(execution, self.target.table, matches!(self.kind, ModifyKind::Delete));
        let mut held = lock(execution, &mut locks, &self.keys, LockPass::Free).await?;
        for pause in PAUSES {
            if !held.is_empty() {
                execution.connection.core.shard.env().sleep(Duration::from_millis(pause)).await;
                held = lock(execution, &mut locks, &held, LockPass::Free).await?;
            }
        }
        if let Some(scan) = spread_scan(self.target.input).filter(|_| self.is_unordered && !held.is_empty()) {
            let first =
                BTreeSet::from_iter(least_keys(execution, (self.target.input, scan), self.context, self.view).await?);
            if held.iter().any(|key| first.contains(key)) {
                return Err(stale_snapshot());
            }
        }
        execution.connection.open_transaction().locks_before_change += self.keys.len();
        lock(execution, &mut locks, &held, LockPass::All).await.map(drop)
    }

    async fn change_locked(&self, execution: &mut Execution<'_>, returned: &mut Kept) -> Result<u64> {
        let (table, catalog) = (&**self.target.table, execution.connection.catalog());
        let recheck = self.target.recheck.ok_or_else(|| Error::internal("a fragment has skipped rows unasked"))?;
        let positions = &Vec::from_iter(table.live_columns().map(|(position, _)| position));
        let (kind, returning, context) = (&self.kind, self.returning, self.context);
        let row_writes = RowWrites { table, layout: layout(&catalog, table)?, kind, returning, positions, context };
        let mut count = 0;
        for keys in self.keys.chunks(ROWS_AT_ONCE) {
            let mut newer = NewerRows::read(execution, (table, recheck), keys, (context, self.view)).await?;
            while let Some(rows) = newer.next(execution).await? {
                count += rows.rows as u64;
                let write = async |execution: &mut Execution<'_>| {
                    let mut batch = batch_for(execution.connection, table);
                    // One at a time, since new values may be long.
                    for row in 0..rows.rows {
                        let mut writes = Vec::new();
                        let make = || row_writes.make(&rows.slice(row, 1), |of_row| writes = of_row);
                        if let Some(shown) = execution.connection.preemptible().run(make).await? {
                            returned.push(shown).await?;
                        }
                        route_writes(execution, &mut batch, writes).await?;
                    }
                    send_writes(execution, &mut batch, None).await
                };
                newer.write(execution, write).await?;
            }
        }
        Ok(count)
    }
}
