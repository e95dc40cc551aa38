//! Reads the rows of one scan into batches.
//!
//! Through the primary key rows come straight from the cursor. Through an index, entries are read until a batch is full,
//! then each entry's row: from this core, or from another one that a global index points to.

use super::{
    covered::Covered,
    owner::TabletContext,
    position::Position,
    ranges::{is_point, primary_key_of_entry, ranges},
    scans::Parked,
};
use crate::{
    base::{
        batch::{Batch, Column, value_bytes},
        ids::{IndexId, TabletId},
        key,
        limits::{BATCH_ROWS, SHORT_BATCH_BYTES},
        merge,
        position::Intervals,
        row,
        sqlstate::SqlState,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    sql::{expr::Context, plan, record::RecordReader},
    txn::{ReadView, Snapshot},
};
use std::{ops::Bound, sync::Arc};

/// Rows between two looks at the clock.
const ROWS_BETWEEN_YIELDS: usize = 32;

/// Each batch may have so many times the rows and bytes of the one before: a reader that wants few rows gets few, and one that
/// wants all is soon given full batches.
const BATCH_GROWTH: usize = 4;

/// Rows of a first batch at most: how long they are is not known yet.
const FIRST_ROWS_MAX: usize = 256;

/// Rows that may gain more than this from the defaults of added columns are decoded one by one.
const DRAINED_MISSING_BYTES_MAX: usize = 512;

/// Tells when a batch is full without measuring it after each row.
struct Gauge {
    rows_max: usize,
    bytes_max: usize,
    /// What the batch was last measured to hold, and the stored bytes of the rows since.
    estimate: usize,
}

impl Gauge {
    fn is_full(&mut self, batch: &Batch) -> bool {
        if batch.rows >= self.rows_max {
            return true;
        }
        if self.estimate < self.bytes_max {
            return false;
        }
        // Less than is stored if only some columns are read.
        self.estimate = batch.bytes();
        self.estimate >= self.bytes_max / 4 * 3
    }
}

/// A running scan.
pub struct Source {
    tablet: TabletContext,
    plan: plan::Scan,
    keyspace: Arc<Keyspace>,
    view: ReadView,
    positions: Intervals,
    /// Whether the key ranges may have entries at other positions. `None` until the tablet's ownership has been checked.
    has_strays: Option<bool>,
    /// What the ranges are made from, until they are.
    unevaluated: Option<Arc<Context>>,
    position: Position,
    /// Instead of `position` between two batches, if that has open cursors.
    parked: Option<Parked>,
    /// Whether the bounds give a whole key, which is in `point` until it is read.
    is_point: bool,
    point: Option<Vec<u8>>,
    /// Where in an entry of the index the columns put out are, if rows are not read at all.
    covered: Option<Covered>,
    /// Keys of rows that index entries point to and that are not read yet.
    row_keys: Vec<(TabletId, Vec<u8>)>,
    /// Rows and bytes that the next batch may have.
    batch_rows: usize,
    batch_bytes: usize,
    /// Type of each column put out, and its value in rows that are older than the column.
    wanted: Vec<(DataType, Value)>,
    /// Bytes of these values, which a row may have in a batch beyond what is stored.
    missing_bytes: usize,
    /// How many rows the next batch is likely to have.
    expected_rows: usize,
    /// Of a multi-leader table, whose stored values are records.
    records: Option<RecordReader>,
    /// The replica's own snapshot, which such a scan reads at.
    _snapshot: Option<Snapshot>,
}

impl Source {
    /// Nothing is read yet.
    pub fn new(
        tablet: TabletContext,
        plan: plan::Scan,
        positions: &Intervals,
        context: &Arc<Context>,
        view: ReadView,
    ) -> Result<Source> {
        let keyspace = keyspace_of(&tablet, &plan.table, context)?;
        let wanted = wanted(&plan)?;
        let reader = || RecordReader::new(&plan.table, plan.columns.clone(), tablet.fragments.router().topology());
        let records = plan.table.is_multi().then(reader).transpose()?;
        Ok(Source {
            records,
            _snapshot: None,
            tablet,
            keyspace,
            view,
            positions: positions.clone(),
            has_strays: None,
            unevaluated: Some(context.clone()),
            position: Position::default(),
            parked: None,
            is_point: !plan.ordered && is_point(&plan)?,
            point: None,
            covered: if plan.covered { Some(Covered::new(&plan)?) } else { None },
            row_keys: Vec::new(),
            batch_rows: plan.first_rows.clamp(1, FIRST_ROWS_MAX),
            batch_bytes: SHORT_BATCH_BYTES,
            missing_bytes: wanted.iter().map(|(_, value)| value_bytes(value) - size_of::<Value>()).sum(),
            wanted,
            expected_rows: 0,
            plan,
        })
    }

    /// Turns the scan's bounds into key ranges, unless that was done.
    pub async fn evaluate_bounds(&mut self) -> Result<()> {
        let Some(context) = &self.unevaluated else { return Ok(()) };
        let evaluate = || ranges(&self.plan, self.keyspace.partitioner(), &self.positions, context);
        let ranges = self.tablet.fragments.env().run_preemptible(evaluate).await?;
        self.unevaluated = None;
        if !self.is_point {
            self.position = Position::new(ranges, self.plan.ordered, self.plan.reverse);
        } else if let Some((Bound::Included(key), _)) = ranges.into_iter().next() {
            self.point = Some(key);
        }
        Ok(())
    }

    /// The only key that will be read, if the evaluated bounds give one.
    pub fn only_key(&self) -> Option<&[u8]> {
        self.point.as_deref()
    }

    /// Reads at another snapshot. Before the first read.
    pub fn move_to(&mut self, snapshot: Timestamp) {
        self.view.snapshot = snapshot;
    }

    /// The next rows within the bounds; `None` at the end. (The executor applies the filter.)
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        self.evaluate_bounds().await?;
        if self.has_strays.is_none() {
            let has_moved = self.records.is_some() && Box::pin(self.take_replica_snapshot()).await?;
            self.has_strays = Some(self.check_ownership(has_moved).await?);
        }
        if let Some(position) = self.parked.take().and_then(|parked| parked.take()) {
            self.position = position;
        }
        let budget = self.tablet.fragments.scratch().budget();
        let bytes_max = self.batch_bytes.min(budget.batch_bytes());
        let _reserved = budget.hold_result(bytes_max);
        let mut gauge = Gauge { rows_max: self.batch_rows, bytes_max, estimate: 0 };
        let mut batch = empty(&self.plan, &self.wanted, self.expected_rows);
        let read = match self.plan.index {
            _ if self.is_point => self.read_row(&mut batch).await,
            IndexId::PRIMARY => self.read_rows(&mut batch, &mut gauge).await,
            _ if self.covered.is_some() => self.read_entries(&mut batch, &mut gauge).await,
            _ => self.read_through_index(&mut batch).await,
        };
        self.position.release_permit();
        read?;
        self.park();
        self.size_next_batch(&batch, bytes_max * BATCH_GROWTH);
        Ok((batch.rows > 0).then_some(batch))
    }

    /// The snapshots of transactions mean nothing on a multi-leader replica. The coordinator has had it catch up. Tells whether
    /// the replica may have rows of other tablets.
    async fn take_replica_snapshot(&mut self) -> Result<bool> {
        let replicas = self.tablet.fragments.router().tablets().multi();
        let (snapshot, has_strays) =
            replicas.begin_scan(self.tablet.id, &self.plan.table, self.plan.index, &self.positions).await?;
        self.view = ReadView::at(snapshot.timestamp());
        self._snapshot = Some(snapshot);
        Ok(has_strays)
    }

    /// Fails unless the tablet owns the positions to read; tells whether entries must be filtered by position.
    async fn check_ownership(&self, has_strays: bool) -> Result<bool> {
        let checked = self.tablet.transactions.check_scan(&self.view, self.keyspace.id, &self.positions).await;
        let has_strays = checked.map_err(|failure| self.tablet.error(failure))? || has_strays;
        Ok(has_strays && !self.keyspace.partitioner().has_exact_ranges(self.plan.index, &self.positions))
    }

    /// Goes to the next entry at a wanted position that is no tombstone; false at the end.
    async fn advance(&mut self) -> Result<bool> {
        let mut skipped = 0usize;
        let has_strays = self.has_strays == Some(true);
        let has_tombstones = self.records.is_some() && self.plan.index == IndexId::PRIMARY;
        while self.position.advance(&self.tablet, self.view).await? {
            let Some(scan) = self.position.current().filter(|_| has_strays || has_tombstones) else { return Ok(true) };
            let position = || self.keyspace.partitioner().position_of_key(&self.plan.table, scan.key());
            let is_wanted = !has_strays || position().is_some_and(|position| self.positions.contains(&position));
            if is_wanted && (!has_tombstones || merge::header(scan.value())?.row.is_some()) {
                return Ok(true);
            }
            skipped += 1;
            if skipped.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        Ok(false)
    }

    fn park(&mut self) {
        if self.position.held_bytes() > 0 {
            self.parked = Some(self.tablet.fragments.scratch().scans().park(std::mem::take(&mut self.position)));
        }
    }

    /// More rows than this batch could have, unless they are long.
    fn size_next_batch(&mut self, batch: &Batch, bytes: usize) {
        self.batch_bytes = bytes.min(self.tablet.fragments.scratch().budget().batch_bytes());
        let most = self.batch_bytes.checked_div(batch.bytes() / batch.rows.max(1)).unwrap_or(BATCH_ROWS);
        self.batch_rows = (batch.rows * BATCH_GROWTH).min(most).clamp(1, BATCH_ROWS);
        self.expected_rows = if batch.rows >= BATCH_ROWS { self.batch_rows + ROWS_BETWEEN_YIELDS } else { 0 };
    }

    /// Reads the only row, if there is one.
    async fn read_row(&mut self, batch: &mut Batch) -> Result<()> {
        let Some(key) = self.point.take() else { return Ok(()) };
        let read = |stored: &[u8]| self.push(batch, &key, stored);
        let read = self.tablet.transactions.get_with(&self.view, &key, read).await;
        read.map_err(|failure| self.tablet.error(failure))?.unwrap_or(Ok(()))
    }

    /// Fills a batch with rows in key order; it may get a few more than it should. The last one is not drained, so that the
    /// position stands on it.
    async fn read_rows(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        let mut looked_at = 0;
        while self.advance().await? {
            let Some(scan) = self.position.current() else { break };
            self.push(batch, scan.key(), scan.value())?;
            gauge.estimate += scan.key().len() + scan.value().len() + self.missing_bytes;
            let is_long = scan.value().len() > SHORT_BATCH_BYTES;
            if gauge.is_full(batch) {
                break;
            }
            self.drain_rows(batch, gauge)?;
            if is_long || batch.rows - looked_at >= ROWS_BETWEEN_YIELDS {
                looked_at = batch.rows;
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Takes the rows behind the current one that can be had without looking at them one by one.
    fn drain_rows(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        let room = gauge.rows_max.saturating_sub(batch.rows + 1);
        let may_drain = room > 0
            && self.has_strays == Some(false)
            && !self.plan.with_key
            && !self.records.as_ref().is_some_and(RecordReader::reads_hidden)
            && self.missing_bytes <= DRAINED_MISSING_BYTES_MAX;
        let Some(scan) = self.position.only_scan().filter(|_| may_drain) else { return Ok(()) };
        let mut rows = Vec::new();
        scan.drain(room, &mut rows).map_err(|failure| self.tablet.error(failure))?;
        if self.records.is_some() {
            let visible = rows.into_iter().filter_map(|record| merge::header(record).map(|it| it.row).transpose());
            rows = visible.collect::<Result<_>>()?;
        }
        batch.rows += rows.len();
        gauge.estimate += rows.iter().map(|row| row.len() + self.missing_bytes).sum::<usize>();
        row::decode_rows(&rows, &self.plan.columns, &self.wanted, &mut batch.columns)
    }

    /// Fills a batch from the entries of an index alone.
    async fn read_entries(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        while !gauge.is_full(batch) && self.advance().await? {
            let (Some(scan), Some(covered)) = (self.position.current(), &self.covered) else { break };
            covered.push(scan.key(), scan.value(), batch)?;
            gauge.estimate += scan.key().len();
            if batch.rows % ROWS_BETWEEN_YIELDS == 1 {
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Fills a batch with the rows that index entries point to, as many as one answer of each tablet brings.
    async fn read_through_index(&mut self, batch: &mut Batch) -> Result<()> {
        let rows_max = self.batch_rows.min(self.batch_bytes / self.missing_bytes.max(1)).max(1);
        while self.row_keys.len() < rows_max && self.advance().await? {
            let Some(scan) = self.position.current() else { break };
            let row_key = self.row_key(scan.key(), scan.value())?;
            self.row_keys.push(row_key);
            if self.row_keys.len().is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        self.position.release_permit();
        let keys = &self.row_keys[..self.row_keys.len().min(rows_max)];
        let rows = self.tablet.fragments.router().get_prefix(self.view, keys).await?;
        let count = rows.len();
        for ((_, key), row) in self.row_keys.iter().zip(rows) {
            // Entry and row are written by the same transaction, so one snapshot sees both or none.
            let Some(row) = row else {
                return Err(Error::corrupt(format!(
                    "index {} of table \"{}\" has an entry without a row",
                    self.plan.index, self.plan.table.name
                )));
            };
            self.push(batch, key, &row)?;
        }
        self.row_keys.drain(..count);
        Ok(())
    }

    /// Adds what is stored under a row's key to a batch.
    #[inline]
    fn push(&self, batch: &mut Batch, key: &[u8], stored: &[u8]) -> Result<()> {
        let Some(records) = &self.records else { return push_row(batch, &self.plan, &self.wanted, key, stored) };
        if records.push(key, stored, &mut batch.columns)? {
            end_row(batch, &self.plan, key);
        }
        Ok(())
    }

    /// The row that an index entry points to: its tablet and user key.
    fn row_key(&self, entry: &[u8], value: &[u8]) -> Result<(TabletId, Vec<u8>)> {
        let Some((_, index, _, columns)) = key::split(entry) else {
            return Err(Error::corrupt("an index entry without a prefix"));
        };
        let table = &self.plan.table;
        let unique = table.index(index).filter(|index| index.unique);
        let primary_key = if let Some(unique) = unique {
            table.entry_row_key(unique, value)
        } else {
            primary_key_of_entry(table, index, columns)?
        };
        let position = self.keyspace.partitioner().position(table.partition_key(primary_key));
        let is_global = table.is_placed_by_own_columns(index);
        // A follower is sent only scans whose rows are in its own tablet.
        let is_elsewhere = is_global && self.tablet.id.as_follower().is_none();
        let tablet = if is_elsewhere { self.keyspace.tablet_at(&position) } else { self.tablet.id };
        Ok((tablet, [&key::prefix(table.storage, IndexId::PRIMARY, position.bucket()), primary_key].concat()))
    }
}

/// The keyspace of a table: from this core's catalog, unless the statement's transaction has created it.
pub(super) fn keyspace_of(tablet: &TabletContext, table: &Table, context: &Context) -> Result<Arc<Keyspace>> {
    let new = context.new_keyspaces.iter().find(|keyspace| keyspace.id == table.keyspace).cloned();
    new.or_else(|| tablet.transactions.with_catalog(|catalog| catalog.keyspace(table.keyspace).cloned())).ok_or_else(
        || {
            Error::new(
                SqlState::SERIALIZATION_FAILURE,
                format!("table \"{}\" was dropped or is not known here yet", table.name),
            )
            .with_hint("Run the transaction again.")
            .with_stale_catalog()
        },
    )
}

/// Type of each column that a scan puts out, and its value in rows that are older than the column.
pub(super) fn wanted(plan: &plan::Scan) -> Result<Vec<(DataType, Value)>> {
    let wanted = plan.columns.iter().map(|position| {
        let column = plan.table.columns.get(*position);
        let column = column.ok_or_else(|| Error::internal("a scan of a column that its table does not have"))?;
        Ok((column.data_type, column.missing_value()?))
    });
    wanted.collect()
}

/// A batch of a scan, with room for so many rows.
pub(super) fn empty(plan: &plan::Scan, wanted: &[(DataType, Value)], expected_rows: usize) -> Batch {
    let types = wanted.iter().map(|(data_type, _)| *data_type);
    let keys = plan.with_key.then_some(DataType::of(TypeKind::Bytea));
    let columns = types.chain(keys).map(|data_type| Column::with_capacity(data_type, expected_rows));
    Batch { rows: 0, columns: columns.collect() }
}

/// Adds a stored row to a batch of a scan.
pub(super) fn push_row(
    batch: &mut Batch,
    plan: &plan::Scan,
    wanted: &[(DataType, Value)],
    key: &[u8],
    row: &[u8],
) -> Result<()> {
    row::decode_columns(row, &plan.columns, wanted, &mut batch.columns)?;
    end_row(batch, plan, key);
    Ok(())
}

/// Counts a row whose columns were added, and adds its key if the scan puts that out.
#[inline]
fn end_row(batch: &mut Batch, plan: &plan::Scan, key: &[u8]) {
    if plan.with_key
        && let Some(keys) = batch.columns.last_mut()
    {
        keys.push(Value::Bytea(key.into()));
    }
    batch.rows += 1;
}
