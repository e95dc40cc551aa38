//! UPDATE and DELETE where the rows are.
//!
//! Each batch of rows becomes writes. Those for keys of this core go into the transaction's buffer; the few for other
//! cores (entries of global indexes, rows that get another primary key) are returned with the summary, or sent there from
//! here when they are many. The scan does not see any of them: they belong to the statement that reads.

use super::{keyspaces::TableKeyspaces, owner::TabletContext, row_writes::RowWrites};
use crate::{
    base::{
        batch::Batch, boxed::boxed, ids::TabletId, join::join_all, limits::LOCKED_BYTES_MAX, lock_mode::LockMode,
        time::Timestamp, write::Write,
    },
    error::{Error, Result},
    rpc::{Modify, ModifyKind, Summary, calls},
    sql::{
        expr::{self, Context},
        modify::{Layout, unique_positions},
        plan::{Scan, recheck::RECHECKED_ROWS_MIN},
    },
    txn::{Expected, ReadView, WriteLock, Writer, skipping::write_unchanged, stale_snapshot},
};
use std::{collections::BTreeMap, future::poll_fn, sync::Arc, task::Poll};

/// Bytes of writes for other cores that are kept for the summary; beyond it they are sent.
const REMOTE_BYTES_MAX: usize = 1 << 20;

/// The coordinator locks the skipped rows, so their number is bounded by the memory of locks. With more the statement runs again.
const SKIPPED_BYTES_MAX: usize = LOCKED_BYTES_MAX / 4;
const SKIPPED_KEY_BYTES: usize = 96;

/// A batch whose rows are being changed.
#[derive(Default)]
struct Pending {
    batch: Batch,
    done: usize,
    /// Rows that are changed at once.
    portion_rows: usize,
}

/// Turns rows into writes.
pub struct Modifier {
    tablet: TabletContext,
    modify: Modify,
    writer: Writer,
    keyspaces: TableKeyspaces,
    context: Arc<Context>,
    view: ReadView,
    /// Stored position of each column that the scan puts out, before the key.
    positions: Vec<usize>,
    pending: Pending,
    summary: Summary,
    remote_bytes: usize,
    skipped_bytes: usize,
    /// The key that was locked before its row was read.
    locked: Option<Vec<u8>>,
    /// The summary was taken: the coordinator knows of everything.
    told: bool,
}

impl Modifier {
    /// Nothing is changed yet.
    pub fn new(
        tablet: TabletContext,
        mut modify: Modify,
        writer: Writer,
        scan: &Scan,
        context: Arc<Context>,
        view: ReadView,
    ) -> Result<Modifier> {
        if !scan.with_key {
            return Err(Error::internal("a change of rows whose keys are not read"));
        }
        let keyspaces = TableKeyspaces::new(&tablet, &modify.table, &context)?;
        let (positions, summary) = (scan.columns.clone(), Summary::default());
        // The rows of a global index lie elsewhere.
        modify.may_skip = modify.may_skip && !scan.table.index(scan.index).is_some_and(|index| index.is_global());
        let writer = writer.using(&modify.tables);
        Ok(Modifier {
            tablet,
            modify,
            writer,
            keyspaces,
            context,
            view,
            positions,
            pending: Pending::default(),
            summary,
            remote_bytes: 0,
            skipped_bytes: 0,
            locked: None,
            told: false,
        })
    }

    /// Makes sure that the transaction writes to the tablet's current leader.
    pub async fn confirm_leader(&self) -> Result<()> {
        self.tablet.read_barrier_for(self.writer.transaction).await
    }

    /// Waits for the locks of the table and holds it from then on, whether or not a row is going to change.
    pub async fn hold_table(&self) -> Result<()> {
        let admitted = self.tablet.transactions.admit(&self.writer, &self.modify.tables.uses).await;
        admitted.map_err(|failure| self.tablet.error(failure))
    }

    /// Whether another transaction holds a row.
    pub async fn is_contended(&self, key: &[u8]) -> Result<bool> {
        let lock = WriteLock { transactions: &self.tablet.transactions, writer: &self.writer, key };
        lock.is_contended().await.map_err(|failure| self.tablet.error(failure))
    }

    /// Precedes [`Modifier::lock`] for such a row: waits for the mode that changing the version in `row` takes.
    pub async fn await_row(&self, key: &[u8], row: &Batch) -> Result<()> {
        let lock = WriteLock { transactions: &self.tablet.transactions, writer: &self.writer, key };
        let table = &*self.modify.table;
        let is_key = |position: usize| table.key_positions().chain(unique_positions(table)).any(|it| it == position);
        let mode = match &self.modify.kind {
            ModifyKind::Update { assignments } if assignments.iter().any(|(position, _)| is_key(*position)) => {
                // An error counts only if the locked version gives it too.
                let mut writes = Vec::new();
                let made = self.evaluate(|| self.writes(row, |of_row| writes.extend(of_row))).await;
                lock.mode_for(if made.is_ok() { &writes } else { &[] })
            }
            kind => LockMode::of_write(matches!(kind, ModifyKind::Delete)),
        };
        lock.acquire(mode).await.map_err(|failure| self.tablet.error(failure))
    }

    /// Locks the only row that is going to be changed; gives the snapshot to read it at.
    pub async fn lock(&mut self, key: &[u8]) -> Result<Timestamp> {
        let transactions = &self.tablet.transactions;
        let locked = transactions.lock(&self.writer, key, self.view.snapshot, self.modify.may_move).await;
        let snapshot = locked.map_err(|failure| self.tablet.error(failure))?;
        self.summary.locked = true;
        self.locked = Some(key.to_vec());
        if snapshot != self.view.snapshot {
            self.summary.moved = Some(snapshot);
            self.view.snapshot = snapshot;
        }
        Ok(snapshot)
    }

    /// Evaluates expressions of the statement. The work stops when the statement is rolled back.
    async fn evaluate<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        // It needs no waker: the work is ready again after each slice.
        let rolled_back = poll_fn(|_| match self.tablet.transactions.check_open(&self.writer) {
            Ok(()) => Poll::Pending,
            Err(failure) => Poll::Ready(Err(self.tablet.error(failure))),
        });
        futures_lite::future::or(self.tablet.fragments.env().run_preemptible(work), rolled_back).await
    }

    /// Takes rows for [`Modifier::change_more`], which has changed all earlier ones.
    pub fn take(&mut self, batch: Batch) {
        self.pending = Pending { done: 0, portion_rows: batch.rows, batch };
    }

    /// Changes the rows that were taken until RETURNING has some to show; `None` when all are changed. Long new values are
    /// made of fewer rows at once.
    pub async fn change_more(&mut self) -> Result<Option<Batch>> {
        while self.pending.done < self.pending.batch.rows {
            let Pending { batch, done, portion_rows } = &self.pending;
            let rows = (*portion_rows).min(batch.rows - done);
            let may_skip = self.modify.may_skip;
            let (mut writes, mut by_row) = (Vec::with_capacity(if may_skip { 0 } else { rows }), Vec::new());
            let each = |of_row: Vec<Write>| if may_skip { by_row.push(of_row) } else { writes.extend(of_row) };
            let made = self.evaluate(|| match rows == batch.rows {
                true => self.writes(batch, each),
                false => self.writes(&batch.slice(*done, rows), each),
            });
            let made = made.await;
            let mut returned = match made {
                Err(error) if rows > 1 && expr::is_too_much(&error) => {
                    self.pending.portion_rows = rows / 2;
                    continue;
                }
                made => made?,
            };
            self.pending.done += rows;
            if self.pending.done == self.pending.batch.rows {
                self.pending = Pending::default();
            }
            if may_skip {
                let is_written = boxed(self.write_unchanged(by_row)).await?;
                self.summary.rows += is_written.iter().filter(|it| **it).count() as u64;
                if is_written.contains(&false) {
                    returned = returned.map(|all| all.filter(&is_written)).filter(|rest| rest.rows > 0);
                }
            } else {
                self.write(writes).await?;
                self.summary.rows += rows as u64;
            }
            if returned.is_some() {
                return Ok(returned);
            }
        }
        Ok(None)
    }

    async fn write(&mut self, writes: Vec<Write>) -> Result<()> {
        let mut local = Vec::with_capacity(writes.len());
        for write in writes {
            if self.is_local(&write) {
                local.push(write);
            } else {
                self.remote_bytes += write.key.len() + write.value().map_or(0, <[u8]>::len) + size_of::<Write>();
                self.summary.remote.push(write);
            }
        }
        self.summary.wrote |= !local.is_empty();
        let written = self.tablet.transactions.write(&self.writer, local, &self.modify.tables.uses).await;
        written.map_err(|failure| self.tablet.error(failure))?;
        if self.remote_bytes > REMOTE_BYTES_MAX {
            self.send_remote().await?;
        }
        Ok(())
    }

    /// Writes the rows that no other transaction has changed, and tells for each whether it is one of them.
    async fn write_unchanged(&mut self, mut rows: Vec<Vec<Write>>) -> Result<Vec<bool>> {
        let (mut is_written, mut remote) = (vec![true; rows.len()], Vec::new());
        for (place, writes) in rows.iter_mut().enumerate() {
            remote.extend(writes.extract_if(1.., |write| !self.is_local(write)).map(|write| (place, write)));
        }
        let skip = |place: usize, key: Vec<u8>| {
            is_written[place] = false;
            self.skipped_bytes += key.len() + SKIPPED_KEY_BYTES;
            self.summary.skipped.push(key);
        };
        let written =
            write_unchanged(&self.tablet.transactions, (&self.writer, &self.modify.tables.uses), rows, skip).await;
        written.map_err(|failure| self.tablet.error(failure))?;
        if self.skipped_bytes > SKIPPED_BYTES_MAX {
            return Err(stale_snapshot());
        }
        self.summary.wrote |= is_written.contains(&true);
        self.write(remote.into_iter().filter(|(place, _)| is_written[*place]).map(|(_, write)| write).collect())
            .await?;
        Ok(is_written)
    }

    fn is_local(&self, write: &Write) -> bool {
        self.keyspaces.tablet_of_key(&self.modify.table, &write.key) == Some(self.tablet.id)
    }

    /// Replaces an error that the change of a skipped row might have prevented, so that the statement runs again.
    pub fn explain(&self, error: Error) -> Error {
        let is_doubtful = error.state().is_duplicate_key()
            || self.summary.rows < RECHECKED_ROWS_MIN as u64 && error.state().as_str().starts_with('2');
        if is_doubtful && !self.summary.skipped.is_empty() { stale_snapshot() } else { error }
    }

    /// See [`RowWrites::make`].
    fn writes(&self, batch: &Batch, each: impl FnMut(Vec<Write>)) -> Result<Option<Batch>> {
        let Modify { table, kind, returning, .. } = &self.modify;
        let layout = Layout::new(table, &self.keyspaces.rows);
        let (returning, positions, context) = (returning.as_deref(), &self.positions, &self.context);
        RowWrites { table, layout, kind, returning, positions, context }.make(batch, each)
    }

    /// Sends the writes for other cores there.
    async fn send_remote(&mut self) -> Result<()> {
        let mut by_tablet: BTreeMap<TabletId, Vec<Write>> = BTreeMap::new();
        for write in std::mem::take(&mut self.summary.remote) {
            let owner = self.keyspaces.tablet_of_key(&self.modify.table, &write.key);
            let owner = owner.ok_or_else(|| Error::internal("a write for a key without a tablet"))?;
            by_tablet.entry(owner).or_default().push(write);
        }
        self.remote_bytes = 0;
        let mut calls = Vec::with_capacity(by_tablet.len());
        for (owner, writes) in by_tablet {
            let has_written = self.summary.writers.contains(&owner);
            if !has_written {
                self.summary.writers.push(owner);
            }
            let request = calls::BufferWrites {
                transaction: self.modify.transaction,
                snapshot: self.view.snapshot,
                statement: self.modify.statement,
                writes,
                tables: self.modify.tables.clone(),
                lock_timeout: self.modify.patience,
                expected: if has_written { Expected::Open } else { Expected::Nothing },
            };
            calls.push(Box::pin(self.tablet.fragments.router().call(owner, request)));
        }
        for answer in join_all(calls).await {
            answer?;
        }
        Ok(())
    }

    /// What was changed, after the end. A row that was locked and then left alone is released.
    pub fn take_summary(&mut self) -> Summary {
        if let Some(key) = self.locked.take().filter(|_| self.summary.rows == 0) {
            self.tablet.transactions.unlock(&self.writer, &key);
        }
        self.told = true;
        std::mem::take(&mut self.summary)
    }
}

impl Drop for Modifier {
    /// The coordinator will not hear of the cores that were written to from here, so the writes are taken back.
    fn drop(&mut self) {
        if self.told || self.summary.writers.is_empty() {
            return;
        }
        let (fragments, writers) = (self.tablet.fragments.clone(), std::mem::take(&mut self.summary.writers));
        let (transaction, statement) = (self.modify.transaction, self.modify.statement);
        let taking_back = async move {
            for writer in writers {
                // It may be run again as another statement by now: only this one is taken back.
                let statements = statement..=statement;
                let request = calls::Rollback { transaction, statements, keep_locks: false };
                if let Err(error) = fragments.router().call(writer, request).await {
                    tracing::warn!(%error, "writes of a failed statement stay until their transaction ends");
                }
            }
        };
        self.tablet.fragments.env().spawn(crate::env::TaskClass::Query, taking_back).detach();
    }
}
