//! Collects the mutations of a statement and sends them, and computes RETURNING.
//!
//! Nothing is sent before [`BUFFER_BYTES`] have gathered, so an error in a small statement leaves no row changed.

use super::positions_read;
use crate::{
    base::{
        batch::{Batch, value_bytes},
        merge::{Change, Mutation},
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    catalog::Table,
    coordinator::{
        dml::pipeline::changed::{key_map, load_keys},
        execution::{Execution, query::kept::Kept, write::ROWS_BETWEEN_YIELDS},
        state::{
            replicas::{ReplicaAccess, for_client},
            transaction::deferred::StatementWrites,
        },
    },
    error::{Effect, Error, Result},
    fragment::{records, scratch::KeyMap},
    kv::quorum::WriteOptions,
    sql::{
        execute::memory::Held,
        expr::{Context, Expr},
        mutation::Mutator,
    },
    txn::Counts,
};
use std::sync::Arc;

const BUFFER_BYTES: usize = 4 << 20;
/// What it takes to keep a mutation or a key, besides its bytes.
const ENTRY_BYTES: usize = 96;

/// The writes of one statement to one table.
pub struct Writer {
    pub table: Arc<Table>,
    pub access: ReplicaAccess,
    pub context: Arc<Context>,
    /// The statement has read each key at R by itself, and not with a scan.
    pub reads_by_key: bool,
    mutations: Vec<Mutation>,
    /// See [`StatementWrites::merged_rows`].
    merged_rows: Vec<Vec<u8>>,
    held: Held,
    /// Keys that the statement has dealt with.
    keys: KeyMap,
    returning: Option<Vec<Expr>>,
    /// For RETURNING: the row of each mutation, as far as it is known before the origin answers.
    shown: Batch,
    returned: Kept,
    /// The statement cannot see its own writes, so it may send some before its end.
    may_stream: bool,
    /// In a transaction block the writes wait for the commit.
    is_deferred: bool,
    has_sent: bool,
    rows: u64,
    /// Those of the rows that are known to be new, and those that are deleted.
    pub inserted: u64,
    deleted: u64,
}

fn is_delete(mutation: &Mutation) -> bool {
    matches!(mutation.change, Change::Delete | Change::DeleteVersions(_) | Change::Clear)
}

impl Writer {
    pub fn new(
        execution: &Execution<'_>,
        table: &Arc<Table>,
        returning: Option<Vec<Expr>>,
        context: &Arc<Context>,
        may_stream: bool,
    ) -> Writer {
        let budget = execution.connection.core.shard.scratch().budget();
        let is_deferred = execution.connection.is_in_block();
        let shown = table.readable_columns().filter(|_| returning.is_some()).map(|(_, column)| column.data_type);
        Writer {
            table: table.clone(),
            access: execution.connection.replicas(),
            context: context.clone(),
            reads_by_key: false,
            mutations: Vec::new(),
            merged_rows: Vec::new(),
            held: budget.hold(0),
            keys: key_map(execution),
            shown: Batch::new(shown),
            returned: Kept::for_change(execution.connection, returning.is_some()),
            returning,
            may_stream: may_stream && !is_deferred,
            is_deferred,
            has_sent: false,
            rows: 0,
            inserted: 0,
            deleted: 0,
        }
    }

    /// RETURNING also sees columns of these types, behind those of the table.
    pub fn return_also(&mut self, types: &[DataType]) {
        self.shown.columns.extend(Batch::new(types.iter().copied()).columns);
    }

    /// Lets [`Writer::note_key`] and [`Writer::has_key`] answer for these keys, until the next call.
    pub async fn load_keys(
        &mut self,
        execution: &Execution<'_>,
        keys: impl FnOnce() -> Result<Vec<Vec<u8>>>,
    ) -> Result<()> {
        load_keys(execution, &mut self.keys, keys).await
    }

    /// Remembers a key; false if it was known.
    pub fn note_key(&mut self, key: &[u8]) -> Result<bool> {
        let is_new = !self.has_key(key);
        self.keys.insert(key.to_vec(), true).map(|()| is_new)
    }

    pub fn has_key(&self, key: &[u8]) -> bool {
        self.keys.get(key).is_some()
    }

    /// Forgets the keys if all their writes have been sent: the session's reads find these rows from now on.
    pub fn forget_sent_keys(&mut self, execution: &Execution<'_>) {
        if self.mutations.is_empty() {
            self.keys = key_map(execution);
        }
    }

    /// Adds the mutation of a row, which RETURNING sees as `values`, by stored position, and `others`.
    pub fn push(
        &mut self,
        mutator: &Mutator<'_>,
        mutation: Mutation,
        values: &[Value],
        others: impl Iterator<Item = Value>,
    ) -> Result<()> {
        let mut bytes = ENTRY_BYTES + mutation.key.len() + mutation.change.bytes();
        if self.is_deferred {
            bytes += ENTRY_BYTES + mutation.key.len();
            if matches!(mutation.change, Change::Update { .. }) {
                let row = mutator.merged_row(values)?;
                bytes += row.len();
                self.merged_rows.push(row);
            }
        }
        if self.returning.is_some() {
            let own = self.table.readable_columns().map(|(position, _)| values[position].clone());
            self.shown.push_row(own.chain(others).inspect(|value| bytes += value_bytes(value)));
        }
        self.held.grow(bytes)?;
        self.deleted += u64::from(is_delete(&mutation));
        self.mutations.push(mutation);
        self.rows += 1;
        Ok(())
    }

    /// Sends what has gathered if that is much, and lets other tasks run now and then.
    pub async fn send_if_full(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        let shard = &execution.connection.core.shard;
        if self.rows.is_multiple_of(ROWS_BETWEEN_YIELDS as u64) {
            shard.env().yield_if_needed().await;
        }
        if !self.may_stream || self.held.bytes() < BUFFER_BYTES {
            return Ok(());
        }
        if !self.has_sent {
            self.access.quorums(shard.kv(), &self.table).check_writable().map_err(for_client)?;
        }
        self.send(execution).await
    }

    /// Ends the statement, which has made its mutations with this outcome; gives the number of rows and those of RETURNING.
    pub async fn finish(mut self, execution: &mut Execution<'_>, made: Result<()>) -> Result<(u64, Kept)> {
        let sent = match made {
            Ok(()) if !self.mutations.is_empty() => self.send(execution).await,
            made => made,
        };
        sent.map_err(|error| self.after_failure(error))?;
        let (inserted, deleted) = (self.inserted, self.deleted);
        let counts = Counts { inserted, deleted, updated: self.rows.saturating_sub(inserted + deleted) };
        execution.connection.core.shard.transactions().changed().add_batch(self.table.storage, counts);
        Ok((self.rows, self.returned))
    }

    /// The error of a statement that may have written some of its rows. It is not run again, which would repeat increments.
    pub fn after_failure(&self, error: Error) -> Error {
        if !self.has_sent {
            return error;
        }
        let error = match error.is_retryable() || error.has_lost_leader() || error.is_final() {
            true => Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, error.message()),
            false => error,
        };
        error.with_effect(Effect::Unknown).with_hint("Rows that the statement wrote before it failed stay written.")
    }

    async fn send(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        execution.connection.cancel.check()?;
        let core = execution.connection.core.clone();
        let wants_records = !self.is_deferred && self.returns_merged_columns();
        if !wants_records {
            self.project(execution).await?;
        }
        let mutations = std::mem::take(&mut self.mutations);
        let held = std::mem::replace(&mut self.held, core.shard.scratch().budget().hold(0));
        if self.is_deferred {
            let (table, access) = (self.table.clone(), self.access.clone());
            let open = execution.connection.open_transaction();
            if open.pending.cursors.follows(table.id) {
                open.kv.begin_statement();
                for deleted in mutations.iter().filter(|mutation| is_delete(mutation)) {
                    open.pending.cursors.note_move(
                        open.kv.statement(),
                        &deleted.key,
                        None,
                        core.shard.scratch().budget(),
                    );
                }
            }
            open.pending.deferred.push(StatementWrites {
                table,
                access,
                mutations,
                merged_rows: std::mem::take(&mut self.merged_rows),
                _held: held,
            });
            return Ok(());
        }
        let keys: Vec<Vec<u8>> = mutations.iter().filter(|_| wants_records).map(|it| it.key.clone()).collect();
        let is_restore = self.access.consistency.is_restore;
        let options = WriteOptions { wants_records, follows_read: self.reads_by_key, is_restore };
        // Not raced against a cancel: the wait is short, and the token must learn of the write.
        let writing = self.access.quorums(core.shard.kv(), &self.table).write_with(mutations, options);
        let receipts = writing.await.map_err(for_client)?;
        (self.has_sent, execution.connection.has_written_replicas) = (true, true);
        if !wants_records {
            return Ok(());
        }
        let positions = self.table.readable_columns().map(|(position, _)| position).collect();
        let reader =
            records::reader(core.shard.router(), &self.table, positions)?.using(Some(self.returned_positions()));
        let mut merged = reader.empty_columns();
        for (row, (key, receipt)) in keys.iter().zip(receipts).enumerate() {
            let is_read = receipt.record.map_or(Ok(false), |record| reader.push(key, &record, &mut merged))?;
            if !is_read {
                merged.iter_mut().zip(&self.shown.columns).for_each(|(column, known)| column.push(known.value(row)));
            }
        }
        reader.check_labels(&merged, None)?;
        self.shown.columns.iter_mut().zip(merged).for_each(|(known, column)| *known = column);
        self.project(execution).await
    }

    /// Whether RETURNING needs the new records: it reads a column that only the origin can compute. DELETE returns the old rows.
    fn returns_merged_columns(&self) -> bool {
        let is_merged = |position: usize| {
            let column = &self.table.columns[position];
            column.hidden.is_some() || column.crdt.is_some() || self.table.is_computed(position)
        };
        !self.mutations.first().is_some_and(is_delete) && self.returned_positions().into_iter().any(is_merged)
    }

    fn returned_positions(&self) -> Vec<usize> {
        self.returning.as_ref().map_or_else(Vec::new, |returning| positions_read(&self.table, returning.iter()))
    }

    async fn project(&mut self, execution: &mut Execution<'_>) -> Result<()> {
        let Some(returning) = &self.returning else { return Ok(()) };
        self.returned.push_projected(execution, returning, &self.shown, &self.context).await?;
        self.shown.clear();
        Ok(())
    }
}
