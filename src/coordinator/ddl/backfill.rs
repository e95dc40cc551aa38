//! Adds the entries of older rows to an index that writers already maintain, without locking the table.
//!
//! A scan lists the rows' keys. For each chunk a transaction of its own reads the rows again and writes the entries that are
//! missing. A writer that changes the entry of one of these rows meanwhile writes the same key, if only to delete it. So one of
//! the two conflicts, and no entry outlives its row. The backfill never waits for a lock, so it causes no deadlock.
//!
//! In a unique index, deleting a row that has no entry yet removes the entry of another row with the same values. Since each
//! entry has its row, counting both at one snapshot shows whether any is missing.

use super::{
    duplicates::explain,
    edit::current_table,
    fill::{ROWS_AT_ONCE, RowMaker, keys_of, scan_at, scan_table, with_only_index},
    index::place_of,
};
use crate::{
    base::{
        batch::Batch,
        ids::TableId,
        row,
        sqlstate::SqlState,
        write::{Write, WriteKind},
    },
    catalog::{Index, Table, duplicate_key},
    coordinator::execution::{Execution, write::layout},
    error::{Effect, Error, Result},
    kv::Transaction,
    sql::plan::Scan,
    txn::{TableUse, is_interrupted},
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

/// Rows that one transaction gives their entries, and the bytes of these rows.
const CHUNK_ROWS: usize = 512;
const CHUNK_BYTES: usize = 4 << 20;
/// The same for a GIN index, which may have an entry for each byte.
const INVERTED_CHUNK_BYTES: usize = 32 << 10;
/// Passes over the table. One is repeated if the table's definition changes or a leader is lost, and skips what is done.
const PASSES_MAX: usize = 30;
/// The pause before a row whose entry is locked is tried again, and before another pass.
const LOCKED_PAUSE: Duration = Duration::from_millis(10);
const PASS_PAUSE: Duration = Duration::from_millis(300);

/// Whether the same work may succeed later.
pub fn is_transient(error: &Error) -> bool {
    error.is_retryable() || error.has_lost_leader() || is_interrupted(error) || error.effect() == Effect::Unknown
}

/// Returns when the index has an entry for every row.
pub async fn backfill(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<()> {
    let mut last = Error::new(SqlState::SERIALIZATION_FAILURE, "rows with equal keys kept appearing");
    for _ in 0..PASSES_MAX {
        match pass(execution, id, oid).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(error) if is_transient(&error) => last = error,
            Err(error) => return Err(error),
        }
        execution.connection.core.shard.env().sleep(PASS_PAUSE).await;
        execution.connection.refresh_catalog().await?;
    }
    Err(last)
}

/// A table with only the index to fill.
struct Job {
    table: Arc<Table>,
    narrowed: Table,
    maker: RowMaker,
}

/// Tells whether the index is complete.
async fn pass(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<bool> {
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    cancel.race(core.shard.control().catch_up()).await?;
    let table = current_table(execution, id)?;
    let narrowed = with_only_index(&table, table.indexes[place_of(&table, oid)?].id);
    let job = Job { maker: RowMaker::new(execution, &table, &narrowed, Vec::new()).await?, table, narrowed };
    let mut query = scan_table(execution, &job.table)?;
    while let Some(batch) = cancel.race(query.next(&core)).await? {
        let bytes = if job.index().is_inverted() { INVERTED_CHUNK_BYTES } else { CHUNK_BYTES };
        let rows = (bytes / (batch.bytes() / batch.rows.max(1)).max(1)).clamp(1, CHUNK_ROWS);
        for keys in keys_of(&batch)?.chunks(rows) {
            job.fill(execution, keys).await?;
        }
    }
    drop(query);
    if job.index().unique { job.is_complete(execution).await } else { Ok(true) }
}

impl Job {
    fn index(&self) -> &Index {
        &self.narrowed.indexes[0]
    }

    /// After a conflict the halves are tried apart, so that a busy row holds up no others.
    async fn fill(&self, execution: &mut Execution<'_>, keys: &[Vec<u8>]) -> Result<()> {
        let mut pending = vec![keys];
        while let Some(keys) = pending.pop() {
            execution.connection.cancel.check()?;
            let Err(error) = self.try_to_fill(execution, keys).await else { continue };
            let is_conflict = error.is_retryable() || error.state() == SqlState::LOCK_NOT_AVAILABLE;
            if !is_conflict || error.is_stale_catalog() {
                return Err(error);
            }
            if keys.len() == 1 {
                execution.connection.core.shard.env().sleep(LOCKED_PAUSE).await;
                if current_table(execution, self.table.id)?.version != self.table.version {
                    return Err(error);
                }
            }
            pending.extend(keys.chunks(keys.len().div_ceil(2)));
        }
        Ok(())
    }

    async fn try_to_fill(&self, execution: &mut Execution<'_>, keys: &[Vec<u8>]) -> Result<()> {
        let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
        let mut transaction = cancel.race(Transaction::begin_current(core.shard.kv())).await?;
        let view = transaction.view();
        let rows = cancel.race(transaction.get_many(view, keys.to_vec(), |_| Ok(()))).await?;
        let mut entries = BTreeMap::new();
        for rows in rows.chunks(ROWS_AT_ONCE) {
            let made = match self.entries(execution, rows).await {
                Ok(made) => made,
                Err(error) => return Err(explain(execution, &self.table, self.index().id, error).await),
            };
            for (key, value) in made {
                if entries.insert(key.clone(), value).is_some() {
                    return Err(self.duplicated(execution, &key).await);
                }
            }
        }
        let present = cancel.race(transaction.get_many(view, entries.keys().cloned().collect(), |_| Ok(()))).await?;
        for (key, value) in present {
            if entries.remove(&key).is_some_and(|own| {
                self.index().unique
                    && self.table.entry_row_key(self.index(), &own) != self.table.entry_row_key(self.index(), &value)
            }) {
                return Err(self.duplicated(execution, &key).await);
            }
        }
        let writes = entries.into_iter().map(|(key, value)| Write { key, kind: WriteKind::Put(value) }).collect();
        let written =
            cancel.race(transaction.write(vec![TableUse::of(&self.table)], writes, Some(Duration::ZERO))).await;
        if written.is_err() {
            transaction.rollback_until(cancel.rollback_overdue(core.shard.router())).await;
            return written;
        }
        transaction.commit().await
    }

    /// The keys and values of the entries of stored rows.
    async fn entries(
        &self,
        execution: &mut Execution<'_>,
        rows: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let positions: Vec<usize> = self.table.live_columns().map(|(position, _)| position).collect();
        let wanted = self.table.live_columns().map(|(_, column)| Ok((column.data_type, column.missing_value()?)));
        let wanted = wanted.collect::<Result<Vec<_>>>()?;
        let mut batch = Batch::new(wanted.iter().map(|(data_type, _)| *data_type));
        for (_, stored) in rows {
            row::decode_columns(stored, &positions, &wanted, &mut batch.columns)?;
            batch.rows += 1;
        }
        let values = self.maker.rows(execution, &batch).await?;
        let (layout, mut entries) = (layout(&execution.connection.catalog(), &self.narrowed)?, Vec::new());
        for (row, (key, _)) in rows.iter().enumerate() {
            layout.index_entries(key, &values.row(row), |key, kind| {
                if let WriteKind::Insert(value) | WriteKind::Put(value) = kind {
                    entries.push((key, value));
                }
            })?;
            execution.connection.core.shard.env().yield_if_needed().await;
        }
        Ok(entries)
    }

    /// Whether there are as many entries as rows that need one.
    async fn is_complete(&self, execution: &mut Execution<'_>) -> Result<bool> {
        let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
        cancel.race(core.shard.control().catch_up()).await?;
        let (snapshot, is_partial) = (Rc::new(core.shard.begin_snapshot()), self.index().predicate.is_some());
        let columns = self.table.live_columns().map(|(position, _)| position).filter(|_| is_partial).collect();
        let mut query = scan_at(execution, Scan::whole(self.table.clone(), columns, false), snapshot.clone())?;
        let (mut rows, mut entries) = (0, 0);
        while let Some(batch) = cancel.race(query.next(&core)).await? {
            rows += if is_partial { self.count_matching(execution, &batch).await? } else { batch.rows };
        }
        let scan = Scan { index: self.index().id, covered: true, ..Scan::whole(self.table.clone(), Vec::new(), false) };
        let mut query = scan_at(execution, scan, snapshot)?;
        while let Some(batch) = cancel.race(query.next(&core)).await? {
            entries += batch.rows;
        }
        Ok(rows == entries)
    }

    /// The rows of a scan that meet the predicate, which is the last of the computed values.
    async fn count_matching(&self, execution: &mut Execution<'_>, batch: &Batch) -> Result<usize> {
        let mut count = 0;
        for start in (0..batch.rows).step_by(ROWS_AT_ONCE) {
            let values = self.maker.rows(execution, &batch.slice(start, ROWS_AT_ONCE.min(batch.rows - start))).await?;
            let truths = values.columns.last().into_iter().flat_map(|column| column.values());
            count += truths.filter(|truth| matches!(truth, crate::base::value::Value::Bool(true))).count();
        }
        Ok(count)
    }

    async fn duplicated(&self, execution: &mut Execution<'_>, key: &[u8]) -> Error {
        let error = duplicate_key(&execution.connection.catalog(), key);
        explain(execution, &self.table, self.index().id, error).await
    }
}
