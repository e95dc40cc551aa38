//! The first step of VACUUM FULL: writes each row that has a value in a dropped column again, with NULL there.
//!
//! These are ordinary writes in short transactions. So they reach every replica, a concurrent change of the row conflicts with them,
//! and the old versions stay as long as history or a snapshot needs them. They change no visible value, and so need neither index
//! entries nor triggers. Only a transaction of one row waits for a lock, so it holds no other row meanwhile.

use super::backfill::is_transient;
use crate::{
    base::{
        ids::TableId,
        key::{PREFIX_BYTES, successor},
        row::{RowReader, replace_columns},
        sqlstate::SqlState,
        value::Value,
        write::{Write, WriteKind},
    },
    catalog::{Column, Table},
    coordinator::{execution::Execution, jobs::lost_tablets::has_lost_rows, state::connection::Connection},
    error::{Error, Result},
    kv::Transaction,
    txn::Broken,
};
use std::time::Duration;

/// The most rows of one transaction. The scan also bounds their bytes.
const CHUNK_ROWS: usize = 2048;
/// Failures in a row after which the statement fails, and the pause after each that is no conflict.
const FAILURES_MAX: usize = 60;
const PAUSE: Duration = Duration::from_millis(300);

/// Rewrites the rows of these tables. It warns of each table whose dropped columns stay.
pub async fn erase_dropped_columns(execution: &mut Execution<'_>, tables: Vec<TableId>) -> Result<()> {
    let connection = &mut *execution.connection;
    let mut with_dropped_indexes = Vec::new();
    for id in tables {
        let table = connection.catalog().table(id).cloned();
        let Some(table) = table.filter(|table| table.columns.iter().any(is_dropped)) else { continue };
        let mut erasure = Erasure { from: Vec::new(), limit: CHUNK_ROWS };
        let (reason, hint) = match obstacle(connection, &table) {
            Some(obstacle) => obstacle,
            None => match erasure.run(connection, id).await {
                // The compaction that follows may be what makes room.
                Err(error) if [SqlState::DISK_FULL, SqlState::OUT_OF_MEMORY].contains(&error.state()) => {
                    ("there is no room to write its rows again", "Free some space, and run VACUUM FULL again.")
                }
                Err(error) => return Err(error),
                Ok(()) => {
                    with_dropped_indexes.extend(table.dropped_indexes().next().map(|_| table.storage));
                    continue;
                }
            },
        };
        let message = format!("the dropped columns of \"{}\" are not erased: {reason}", table.name);
        connection.warning(Error::new(SqlState::WARNING, message).with_hint(hint));
    }
    if with_dropped_indexes.is_empty() {
        return Ok(());
    }
    // An index that was dropped with its column has the values too. The compaction removes it once the trees know of the drop.
    let control = connection.core.shard.control().clone();
    let released = connection.cancel.race(control.release_indexes(&with_dropped_indexes)).await;
    match released {
        Err(error) if error.state() == SqlState::OBJECT_IN_USE => {
            let message = format!("the values of dropped columns may remain: {}", error.message());
            connection
                .warning(Error::new(SqlState::WARNING, message).with_hint(error.hint().unwrap_or_default().to_owned()));
            Ok(())
        }
        released => released,
    }
}

/// The hidden columns of a multi-leader table count as dropped, but have no stored values.
fn is_dropped(column: &Column) -> bool {
    column.dropped && column.hidden.is_none()
}

/// Why the rows of a table cannot be rewritten, and a hint.
fn obstacle(connection: &Connection, table: &Table) -> Option<(&'static str, &'static str)> {
    if table.is_multi() {
        // With a new stamp the rewritten row could win over a concurrent write, and with its old one it would count as damaged.
        let hint = "Change its replication to 'raft', run VACUUM FULL, and change it back.";
        return Some(("it is a multi-leader table", hint));
    }
    if has_lost_rows(&connection.core.shard.control().topology(), &connection.catalog(), table) {
        let hint = "Rebuild it with `distdb partition rebuild`, or drop the table.";
        return Some(("a partition of it has lost too many replicas", hint));
    }
    // The drop may yet be rolled back, and the rewrite would wait for the session's own locks.
    let has_written = connection.kv().is_some_and(|kv| kv.statement() > 0 || kv.catalog_change().is_some());
    (has_written || connection.temporary.is_changed())
        .then_some(("the transaction has uncommitted changes", "Send VACUUM FULL as a query of its own."))
}

/// The progress in one table.
struct Erasure {
    /// The encoded primary key to go on from.
    from: Vec<u8>,
    /// Rows of the next transaction. It shrinks after a conflict, so that a busy row holds up no others.
    limit: usize,
}

impl Erasure {
    async fn run(&mut self, connection: &mut Connection, id: TableId) -> Result<()> {
        let mut failures = 0;
        loop {
            connection.cancel.check()?;
            let Some(table) = connection.catalog().table(id).cloned() else { return Ok(()) };
            if table.is_multi() {
                let error = Error::new(SqlState::SERIALIZATION_FAILURE, "the replication of the table has changed");
                return Err(error.with_hint("Run the statement again."));
            }
            let error = match self.rewrite_chunk(connection, &table).await {
                Ok(false) => return Ok(()),
                Ok(true) => {
                    (self.limit, failures) = (CHUNK_ROWS.min(2 * self.limit), 0);
                    connection.core.shard.env().yield_if_needed().await;
                    continue;
                }
                Err(error) => error,
            };
            let is_locked = self.limit > 1 && error.state() == SqlState::LOCK_NOT_AVAILABLE;
            if failures == FAILURES_MAX || !(is_locked || is_transient(&error)) {
                return Err(error);
            }
            if self.limit == 1 || error.is_stale_catalog() {
                connection.core.shard.env().sleep(PAUSE).await;
                connection.refresh_catalog().await?;
            }
            (self.limit, failures) = (self.limit.div_ceil(4), failures + 1);
        }
    }

    /// Returns false at the end of the table.
    async fn rewrite_chunk(&mut self, connection: &Connection, table: &Table) -> Result<bool> {
        let (shard, cancel) = (&connection.core.shard, &connection.cancel);
        let mut transaction = cancel.race(Transaction::begin_current(shard.kv())).await?;
        transaction.set_session(connection.process_id);
        transaction.database = Some(connection.database);
        let rows = cancel.race(transaction.scan(table, &self.from, None, self.limit)).await?;
        let Some(next) = rows.last().and_then(|(key, _)| key.get(PREFIX_BYTES..)).map(successor) else {
            return Ok(false);
        };
        let mut writes = Vec::new();
        for (key, row) in rows {
            writes.extend(without_dropped(table, &row)?.map(|row| Write { key, kind: WriteKind::Put(row) }));
        }
        if shard.transactions().is_broken(Broken::ErasesBlindly) {
            shard.env().sleep(PAUSE).await;
            transaction = Transaction::begin_current(shard.kv()).await?;
        }
        if !writes.is_empty() {
            let wait = if self.limit == 1 { connection.settings.limits().lock } else { Some(Duration::ZERO) };
            let tables = Vec::from_iter(transaction.table_use(table));
            if let Err(error) = cancel.race(transaction.write(tables, writes, wait)).await {
                transaction.rollback_until(cancel.rollback_overdue(shard.router())).await;
                return Err(error);
            }
            transaction.commit().await?;
        }
        self.from = next;
        Ok(true)
    }
}

/// A stored row with NULL in the dropped columns, unless it has that already.
fn without_dropped(table: &Table, row: &[u8]) -> Result<Option<Vec<u8>>> {
    let reader = RowReader::new(row)?;
    let stored = table.columns.iter().take(reader.columns()).enumerate();
    let positions = Vec::from_iter(stored.filter(|(_, column)| is_dropped(column)).map(|(position, _)| position));
    let erased = replace_columns(row, reader.version(), &positions, &vec![Value::Null; reader.columns()]);
    let erased = erased.ok_or_else(|| Error::corrupt("a stored row cannot be decoded"))?;
    Ok((erased != row).then_some(erased))
}
