//! The unsent writes of the pipeline, and the statement numbers under which it sends them.

use super::row_locks::may_come_from_old_values;
use crate::{
    base::{
        boxed::boxed,
        ids::TableId,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::Table,
    coordinator::{
        dml::insert::Outlet,
        execution::{
            Execution,
            write::{batch_for, deliver_writes, end_load, fail_load, route_writes, send_lines, send_packs},
        },
    },
    error::{Error, Result},
    kv::Level,
    txn::{ReadView, Snapshot},
};
use std::{collections::BTreeMap, rc::Rc};

/// The keys whose lines are kept at a time.
const LINES_MAX: usize = 2048;

/// Collects writes, for one table at a time.
pub struct Output {
    pending: Option<(TableId, Outlet)>,
    /// The line of a COPY for each key that a pending batch inserts. A load knows its lines itself.
    lines: BTreeMap<Vec<u8>, u64>,
    /// The pipeline's latest statement number. Any later one belongs to a nested statement.
    statement: u32,
    /// How often nested statements were found to have written.
    nested_writes: u32,
    /// For ON CONFLICT: a key that was inserted since the snapshot only means that the snapshot is too old.
    pub retries_duplicates: bool,
    /// For COPY: see `copy_lock.rs`.
    pub ignores_snapshot: bool,
}

/// When some rows were read.
#[derive(Clone, Copy)]
pub struct Origin {
    pub snapshot: Timestamp,
    nested_writes: u32,
    /// Another part of a statement with WITH queries has changed their table since.
    pub follows_with_query: bool,
}

impl Origin {
    /// For rows that no other part has changed.
    pub fn ignoring_with_queries(self) -> Origin {
        Origin { follows_with_query: false, ..self }
    }
}

impl Output {
    pub(super) fn new(execution: &mut Execution<'_>) -> Output {
        let mut output = Output {
            pending: None,
            lines: BTreeMap::new(),
            statement: 0,
            nested_writes: 0,
            retries_duplicates: false,
            ignores_snapshot: false,
        };
        output.renumber(execution);
        output
    }

    /// Begins a statement number. Those since the last [`Output::claim`] count as the pipeline's own.
    pub fn renumber(&mut self, execution: &mut Execution<'_>) {
        let transaction = &mut execution.connection.open_transaction().kv;
        transaction.begin_statement();
        self.statement = transaction.statement();
    }

    /// The current statement number, which is a new one if a nested statement has used any.
    pub fn claim(&mut self, execution: &mut Execution<'_>) -> u32 {
        if execution.connection.open_transaction().kv.statement() != self.statement {
            self.nested_writes += 1;
            self.renumber(execution);
        }
        self.statement
    }

    /// The origin of rows that are read at a view that was just taken.
    pub fn origin(&self, view: ReadView) -> Origin {
        Origin { snapshot: view.snapshot, nested_writes: self.nested_writes, follows_with_query: false }
    }

    /// The origin of rows that are read at the view of the statement, whose subqueries may have written before the pipeline began.
    pub fn statement_origin(&mut self, view: ReadView) -> Origin {
        let origin = self.origin(view);
        self.nested_writes += u32::from(view.statement != self.statement);
        origin
    }

    /// Whether this transaction may have changed rows since they were read, other than by the stage that has them.
    pub fn may_be_outdated(&mut self, execution: &mut Execution<'_>, origin: Origin) -> bool {
        self.claim(execution);
        origin.follows_with_query || origin.nested_writes != self.nested_writes
    }

    /// Adds writes. With `may_load` they become a bulk load once they are many.
    pub async fn push(
        &mut self,
        execution: &mut Execution<'_>,
        table: &Table,
        (writes, line): (Vec<Write>, u64),
        may_load: bool,
    ) -> Result<()> {
        if self.pending.as_ref().is_some_and(|(other, _)| *other != table.id) {
            self.flush(execution).await?;
        }
        if line > 0 && !may_load {
            boxed(self.note_line(execution, &writes, line)).await?;
        }
        self.claim(execution);
        let (_, outlet) = self.pending.get_or_insert_with(|| {
            let mut batch = batch_for(execution.connection, table);
            (batch.ignores_snapshot, batch.has_chosen_order) = (self.ignores_snapshot, self.retries_duplicates);
            (table.id, Outlet::Few(batch))
        });
        let sent = match outlet {
            Outlet::Few(batch) if !may_load && line > 0 => {
                let mut is_full = false;
                for write in writes {
                    is_full |= batch.push(write)?.is_some();
                }
                return if is_full { boxed(self.flush(execution)).await } else { Ok(()) };
            }
            Outlet::Few(batch) if !may_load => route_writes(execution, batch, writes).await,
            _ => {
                // A load tells the line of a duplicate key.
                if line > 0 {
                    outlet.begin_load()?;
                }
                writes.into_iter().try_for_each(|write| outlet.push(write, line))?;
                match outlet {
                    Outlet::Many(loader) if loader.is_full() => send_packs(execution, loader).await,
                    _ => Ok(()),
                }
            }
        };
        sent.map_err(|error| self.explained(error))
    }

    async fn note_line(&mut self, execution: &mut Execution<'_>, writes: &[Write], line: u64) -> Result<()> {
        let keys = writes.iter().filter(|write| matches!(write.kind, WriteKind::Insert(_))).map(|write| &write.key);
        // If a batch had a key twice, its error would not tell which of the two has failed.
        if self.lines.len() >= LINES_MAX || keys.clone().any(|key| self.lines.contains_key(key)) {
            self.flush(execution).await?;
        }
        self.lines.extend(keys.map(|key| (key.clone(), line)));
        Ok(())
    }

    /// Sends all writes, and waits until they are checked.
    pub async fn flush(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        self.claim(execution);
        match &mut self.pending {
            None => return Ok(()),
            Some((_, Outlet::Few(batch))) => {
                let sent = send_lines(execution, batch, &self.lines).await;
                self.statement = execution.connection.open_transaction().kv.statement();
                sent.map_err(|error| self.explained(error))?;
            }
            Some((_, Outlet::Many(loader))) => {
                end_load(execution, loader).await?;
                // A load has its statement number for itself.
                self.renumber(execution);
            }
        }
        self.pending = None;
        self.lines.clear();
        Ok(())
    }

    /// The same when nothing follows in the statement: an implicit transaction may commit with the writes.
    pub async fn deliver(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        self.claim(execution);
        let Some((_, Outlet::Few(batch))) = &mut self.pending else { return self.flush(execution).await };
        let delivered = deliver_writes(execution, batch).await;
        self.pending = None;
        delivered.map_err(|error| self.explained(error))
    }

    /// Ends a bulk load of a statement that has failed; returns the error to answer with.
    pub async fn fail(&self, execution: &mut Execution<'_>, error: Error) -> Error {
        match &self.pending {
            Some((_, Outlet::Many(loader))) => fail_load(execution, &loader.flight(), error).await,
            _ => error,
        }
    }

    /// The same for a statement that can run again. If the error may come from a row that another transaction is changing, as in
    /// RETURNING or a view's check option, the unsent writes first wait for that transaction, and their conflict replaces the error.
    pub async fn fail_unless_stale(&mut self, execution: &mut Execution<'_>, error: Error) -> Error {
        if matches!(self.pending, Some((_, Outlet::Few(_))))
            && may_come_from_old_values(&error)
            && let Err(earlier) = self.flush(execution).await
            && !earlier.state().is_duplicate_key()
        {
            return earlier;
        }
        self.fail(execution, error).await
    }

    /// All writes of the transaction so far, over a snapshot that is no older than any at which they were made. Otherwise rows and
    /// index entries would not agree. The statement's own snapshot keeps the versions of a later one.
    pub async fn current_view(&mut self, execution: &mut Execution<'_>) -> Result<ReadView> {
        match execution.transaction().level() {
            Level::ReadCommitted => Ok(self.latest_view(execution).await?.0),
            Level::Snapshot | Level::Serializable => self.view_with_writes(execution).await,
        }
    }

    /// The statement's snapshot with all writes of the transaction so far, for reads of rows by their keys.
    pub async fn view_with_writes(&mut self, execution: &mut Execution<'_>) -> Result<ReadView> {
        self.flush(execution).await?;
        let view = execution.read_view();
        self.renumber(execution);
        Ok(view)
    }

    /// All that is committed by now, with the transaction's writes so far. It can be read while the snapshot lives.
    pub async fn latest_view(&mut self, execution: &mut Execution<'_>) -> Result<(ReadView, Rc<Snapshot>)> {
        self.flush(execution).await?;
        execution.transaction();
        let (view, snapshot) = execution.connection.latest_view().await?;
        self.renumber(execution);
        Ok((ReadView { schema: execution.schema_version(), ..view }, snapshot))
    }

    fn explained(&self, error: Error) -> Error {
        let is_late = error.state().is_duplicate_key() && error.is_stale_snapshot();
        if is_late && self.retries_duplicates { crate::txn::stale_snapshot() } else { error }
    }
}
