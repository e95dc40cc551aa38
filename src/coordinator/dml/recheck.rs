//! Under READ COMMITTED, a large UPDATE or DELETE computes its input again for the rows that other transactions have updated.
//!
//! It locks these rows, reads them at a later snapshot, and writes them at that snapshot. All other rows and tables keep the
//! statement's snapshot. `skipped_rows.rs` does this after fragments, and `pipeline/chunks.rs` in the write pipeline.
//!
//! Invariant: a row and its index entries are written at the snapshot at which the row was read, so the tablets refuse a lost update.

use super::pipeline::bind;
use crate::{
    base::{
        batch::{Batch, Column},
        lock_mode::RowLockMode,
        row,
        time::Timestamp,
        value::Value,
    },
    catalog::Table,
    coordinator::execution::{Execution, host::locking::unrecorded_values, query::gather::Query},
    error::Result,
    kv::{Level, LockPass, ReadSet, RecheckLocks},
    sql::{bind::write_rules::rechecked_rows, expr::Context, plan::recheck::Recheck},
    txn::{Broken, ReadView, Snapshot, stale_snapshot},
};
use std::{rc::Rc, sync::Arc};

/// The most rows for one [`NewerRows`].
pub const ROWS_AT_ONCE: usize = 256;

/// Whether the running statement may recheck rows of a table, and other transactions can change any.
pub fn is_wanted(execution: &mut Execution<'_>, table: &Table) -> bool {
    let transaction = execution.transaction();
    transaction.level() == Level::ReadCommitted && !transaction.has_locked_table(table.id)
}

/// No locks yet, under the running statement number. The write of a row takes a stronger mode if it changes a key.
pub fn new_locks(execution: &mut Execution<'_>, table: &Table, deletes: bool) -> RecheckLocks {
    let mode = if deletes { RowLockMode::Update } else { RowLockMode::NoKeyUpdate };
    let (lock_timeout, transaction) = (execution.connection.lock_timeout(), execution.transaction());
    RecheckLocks::new(transaction, transaction.table_use(table), mode.into(), lock_timeout)
}

/// [`RecheckLocks::take`], until the statement is cancelled.
pub async fn lock(
    execution: &mut Execution<'_>,
    locks: &mut RecheckLocks,
    keys: &[Vec<u8>],
    pass: LockPass,
) -> Result<Vec<Vec<u8>>> {
    let cancel = execution.connection.cancel.clone();
    cancel.race(locks.take(execution.transaction(), keys, pass)).await
}

/// The input of a change for the latest versions of some rows.
pub struct NewerRows {
    query: Query,
    snapshot: Rc<Snapshot>,
}

impl NewerRows {
    /// Reads locked rows. The statement is stale if one is gone or replaced, because it may live on under another key.
    pub async fn read(
        execution: &mut Execution<'_>,
        (table, recheck): (&Table, &Recheck),
        keys: &[Vec<u8>],
        (context, view): (&Arc<Context>, ReadView),
    ) -> Result<NewerRows> {
        let (latest, snapshot) = execution.connection.latest_view().await?;
        let is_broken = execution.connection.core.shard.transactions().is_broken(Broken::RechecksOldVersions);
        // Like the statement's scan, it does not see what triggers have written since.
        let latest =
            ReadView { snapshot: if is_broken { view.snapshot } else { latest.snapshot }, schema: None, ..view };
        let stored = unrecorded_values(execution, keys, latest).await?;
        // After the read, which has waited for every commit that it sees.
        let cancel = execution.connection.cancel.clone();
        if cancel.race(RecheckLocks::may_be_replaced(execution.transaction(), keys, view.snapshot)).await? {
            return Err(stale_snapshot());
        }
        let rows = execution.connection.preemptible().run(|| decode(table, keys, stored)).await?;
        let plan = bind(execution, |context| Ok(rechecked_rows(recheck, rows, context))).await?;
        let query =
            execution.connection.preemptible().run(|| execution.query_at(&plan, context.clone(), view, None)).await?;
        Ok(NewerRows { query, snapshot })
    }

    /// The next rows that the statement still selects.
    pub async fn next(&mut self, execution: &mut Execution<'_>) -> Result<Option<Batch>> {
        execution.next_batch(&mut self.query).await
    }

    pub fn read_at(&self) -> Timestamp {
        self.snapshot.timestamp()
    }

    /// Runs `write` at the snapshot of these rows. It must send all of their writes, and no others.
    pub async fn write<'e>(
        &self,
        execution: &mut Execution<'e>,
        write: impl AsyncFnOnce(&mut Execution<'e>) -> Result<()>,
    ) -> Result<()> {
        let own = execution.transaction().replace_snapshot((Some(self.snapshot.clone()), ReadSet::default()));
        let _hold = execution.transaction().hold_snapshot();
        let written = write(execution).await;
        execution.transaction().replace_snapshot(own);
        written
    }
}

/// The live columns and the key of each row.
fn decode(table: &Table, keys: &[Vec<u8>], stored: Vec<Option<Vec<u8>>>) -> Result<Vec<Vec<Value>>> {
    let positions = Vec::from_iter(table.live_columns().map(|(position, _)| position));
    let wanted = table.live_columns().map(|(_, column)| Ok((column.data_type, column.missing_value()?)));
    let wanted = wanted.collect::<Result<Vec<_>>>()?;
    let rows = keys.iter().zip(stored).map(|(key, stored)| {
        let mut columns = Vec::from_iter(wanted.iter().map(|(data_type, _)| Column::new(*data_type)));
        row::decode_columns(&stored.ok_or_else(stale_snapshot)?, &positions, &wanted, &mut columns)?;
        Ok(columns.iter().map(|column| column.value(0)).chain([Value::Bytea(key.as_slice().into())]).collect())
    });
    rows.collect()
}
