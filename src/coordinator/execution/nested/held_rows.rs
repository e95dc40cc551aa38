//! Rows that routines have inserted one by one, and that are sent to their tablets together.
//!
//! A call to another core costs much more than the INSERT of a row. So a routine that inserts many rows holds their writes until it does
//! something that could show the difference: see [`before_effect`]. The AFTER triggers of a statement share the held rows.
//!
//! The writes are sent without waiting for locks. If that fails, they are undone and sent row by row, so that the waits and the error are
//! those of the single statements. No handler may lie between an INSERT and the routine or statement that holds its row, which returns
//! that error in place of any later one.

use crate::{
    base::{
        boxed::boxed,
        ids::{RoleId, TableId, TransactionId},
        write::Write,
    },
    catalog::Table,
    coordinator::{
        execution::{Execution, sequences::give_back, write::batch_for},
        state::connection::Connection,
    },
    error::{Error, Result},
    kv::{Level, WriteBatch},
    txn::is_interrupted,
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Statements of a routine, or calls of a statement's AFTER triggers, before any row is held.
pub const RUNS_BEFORE_HOLDING: u32 = 16;
const ROWS_MAX: usize = 512;
const BYTES_MAX: usize = 128 << 10;

/// The writes of one INSERT.
pub struct HeldRow {
    pub table: Arc<Table>,
    pub writes: Vec<Write>,
    /// The last value that it has drawn, after the oid of its sequence.
    pub drawn: Option<(u32, i64)>,
    /// The owner of the SECURITY DEFINER function that ran it, whose privileges decide what an error shows.
    pub definer: Option<RoleId>,
    /// Its routine, as the context of an error names it, and its line.
    pub place: (Rc<str>, u32),
}

/// The rows that are held for one routine or statement.
#[derive(Default)]
pub struct HeldRows {
    rows: RefCell<Vec<HeldRow>>,
    bytes: Cell<usize>,
    /// The versions of tables that the transaction has written directly.
    written: RefCell<Vec<(TransactionId, TableId, u32)>>,
    failure: RefCell<Option<Error>>,
}

/// Precedes whatever a routine does besides computing and inserting rows that are held: any other statement, a fetch, a notice or the
/// start of a subtransaction. It fails in a tentative call, which must leave no trace.
pub async fn before_effect(execution: &mut Execution<'_>) -> Result<()> {
    if execution.state.is_tentative {
        return Err(Error::internal("a tentative call of a trigger is about to have an effect"));
    }
    send_held_rows(execution).await
}

/// Sends the rows that are held for the running routine, if any.
pub async fn send_held_rows(execution: &mut Execution<'_>) -> Result<()> {
    match &execution.state.held_rows {
        Some(held) if !held.rows.borrow().is_empty() => boxed(held.send(execution.connection)).await,
        _ => Ok(()),
    }
}

impl HeldRows {
    /// Whether the next INSERT into a table may be held. The first is not: it takes the snapshot, and keeps schema changes out.
    pub fn admits(&self, connection: &Connection, table: &Table) -> bool {
        let Some(kv) = connection.kv() else { return false };
        let (mut written, used) = (self.written.borrow_mut(), (kv.id(), table.id, table.version));
        if written.contains(&used) {
            return true;
        }
        written.retain(|(transaction, other, _)| *transaction == kv.id() && *other != table.id);
        written.push(used);
        false
    }

    /// Adds a row, and sends all if they are enough.
    pub async fn push(&self, connection: &mut Connection, row: HeldRow) -> Result<()> {
        let bytes: usize = row.writes.iter().map(|write| write.key.len() + write.value().map_or(0, <[u8]>::len)).sum();
        // A long row goes alone, and is not copied.
        if self.bytes.get() + bytes > BYTES_MAX {
            boxed(self.send(connection)).await?;
        }
        self.bytes.set(self.bytes.get() + bytes);
        self.rows.borrow_mut().push(row);
        let is_full = bytes > BYTES_MAX || self.rows.borrow().len() >= ROWS_MAX;
        if is_full { boxed(self.send(connection)).await } else { Ok(()) }
    }

    /// For their owner: the outcome of its work, after the remaining rows are written.
    pub async fn finish<T>(&self, connection: &mut Connection, outcome: Result<T>) -> Result<T> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if !outcome.as_ref().is_err_and(|error| error.is_stale_snapshot() || is_lost(error)) {
            self.send(connection).await?;
        }
        outcome
    }

    /// Writes the rows.
    pub async fn send(&self, connection: &mut Connection) -> Result<()> {
        let rows = self.rows.take();
        if rows.is_empty() {
            return Ok(());
        }
        self.bytes.set(0);
        let has_snapshot = connection.open_transaction().kv.snapshot().is_some();
        let sent = write_rows(connection, rows).await;
        // The clock was not brought up to date for this one.
        if !has_snapshot {
            connection.open_transaction().end_statement_snapshot();
        }
        sent.inspect_err(|error| drop(self.failure.replace(Some(error.clone()))))
    }
}

/// Whether it is unknown which writes a tablet has taken.
fn is_lost(error: &Error) -> bool {
    error.has_lost_leader() || is_interrupted(error)
}

/// Under READ COMMITTED each INSERT would have had a snapshot of its own, so no version is too new for it.
fn batch_of(connection: &mut Connection, table: &Table) -> WriteBatch {
    let mut batch = batch_for(connection, table);
    batch.ignores_snapshot = connection.open_transaction().kv.level() == Level::ReadCommitted;
    batch
}

async fn write_rows(connection: &mut Connection, rows: Vec<HeldRow>) -> Result<()> {
    let cancel = connection.cancel.clone();
    if rows.len() > 1 {
        match cancel.race(write_together(connection, &rows)).await {
            Err(error) if !is_lost(&error) => cancel.check()?,
            written => return written,
        }
        let kv = &connection.open_transaction().kv;
        cancel.race(kv.release_statement(kv.statement())).await?;
    }
    let mut rows = rows.into_iter();
    while let Some(HeldRow { table, writes, drawn, definer, place: (routine, line) }) = rows.next() {
        connection.begin_statement();
        let (mut batch, lock_timeout) = (batch_of(connection, &table), connection.lock_timeout());
        batch.push_all(writes)?;
        let kv = &mut connection.open_transaction().kv;
        if let Err(error) = cancel.race(kv.send_in_row_order(&mut batch, lock_timeout)).await {
            // The later rows would not have been computed.
            if let Some((oid, value)) = drawn {
                let later = rows.filter_map(|row| row.drawn).filter(|(other, _)| *other == oid);
                give_back(connection, (oid, value), later.map(|(_, value)| value));
            }
            let caller = connection.set_definer(definer);
            let error = connection.named(error);
            connection.set_definer(caller);
            return Err(error.with_context(format!("PL/pgSQL function {routine} line {line} at SQL statement")));
        }
    }
    Ok(())
}

/// Writes copies of the rows as one statement that waits for no lock.
async fn write_together(connection: &mut Connection, rows: &[HeldRow]) -> Result<()> {
    connection.begin_statement();
    let mut done = BTreeSet::new();
    for HeldRow { table, .. } in rows {
        if !done.insert(table.id) {
            continue;
        }
        let mut batch = batch_of(connection, table);
        batch
            .push_all(rows.iter().filter(|row| row.table.id == table.id).flat_map(|row| row.writes.iter().cloned()))?;
        connection.open_transaction().kv.send(&mut batch, None, Some(Duration::ZERO)).await?;
    }
    Ok(())
}
