//! Reads the rows of one scan into batches.
//!
//! Through the primary key rows come straight from the cursor. Through an index, entries are read until a batch is full,
//! then each entry's row: from this core, or from another one that a unique index points to.

use super::{
    covered::Covered,
    lanes::Lanes,
    ranges::{Range, is_point, primary_key_of_entry, ranges},
};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{IndexId, PartitionId, TabletId},
        key,
        limits::{BATCH_BYTES, BATCH_ROWS},
        row,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Keyspace,
    error::{Error, Result},
    shard::{ReadView, tablet::Tablet},
    sql::{expr::Context, plan},
    storage::lsm::Direction,
    txn::{Scan, Step},
};
use std::{ops::Bound, sync::Arc};

/// Rows between two looks at the clock.
const ROWS_BETWEEN_YIELDS: usize = 32;

/// Each batch may have so many times the rows of the one before: who wants few rows gets few, and who wants all is soon
/// given full batches.
const BATCH_GROWTH: usize = 4;

/// Rows of a first batch at most: how long they are is not known yet.
const FIRST_ROWS_MAX: usize = 256;

/// How many rows the next batch may have after one that could have so many: more, unless they are long.
fn rows_next(rows: usize, batch: &Batch) -> usize {
    let row_bytes = batch.bytes() / batch.rows.max(1);
    let most = BATCH_BYTES.checked_div(row_bytes).unwrap_or(BATCH_ROWS);
    (rows * BATCH_GROWTH).min(most).clamp(1, BATCH_ROWS)
}

/// A scan under way.
pub struct Source {
    tablet: Tablet,
    plan: plan::Scan,
    keyspace: Arc<Keyspace>,
    view: ReadView,
    /// What the ranges are made from, until they are.
    unevaluated: Option<(Vec<PartitionId>, Arc<Context>)>,
    /// Ranges not begun, last one first.
    ranges: Vec<Range>,
    scan: Option<Scan>,
    /// The only range begins with the only key there is to read.
    is_point: bool,
    /// Instead of the two above, where the order of the keys is kept over all partitions.
    lanes: Option<Lanes>,
    /// Where in an entry of the index the columns put out are, if rows are not read at all.
    covered: Option<Covered>,
    /// Rows that the next batch may have.
    batch_rows: usize,
    /// Type of each column put out, and its value in rows that are older than the column.
    wanted: Vec<(DataType, Value)>,
    /// How many rows the next batch is likely to have.
    expected_rows: usize,
}

impl Source {
    /// Nothing is read yet.
    pub fn new(
        tablet: Tablet,
        plan: plan::Scan,
        partitions: &[PartitionId],
        context: &Arc<Context>,
        view: ReadView,
    ) -> Result<Source> {
        let catalog = tablet.shard.catalog();
        let keyspace = catalog.keyspace(plan.table.keyspace).cloned();
        let keyspace = keyspace.ok_or_else(|| Error::internal("a table without a keyspace"))?;
        let covered = if plan.covered { Some(Covered::new(&plan)?) } else { None };
        let batch_rows = plan.first_rows.clamp(1, FIRST_ROWS_MAX);
        let wanted = wanted(&plan)?;
        let is_point = !plan.ordered && is_point(&plan)?;
        let scan = None;
        Ok(Source {
            tablet,
            plan,
            keyspace,
            view,
            unevaluated: Some((partitions.to_vec(), context.clone())),
            ranges: Vec::new(),
            scan,
            is_point,
            lanes: None,
            covered,
            batch_rows,
            wanted,
            expected_rows: 0,
        })
    }

    /// Turns the scan's bounds into key ranges, unless that was done.
    pub async fn evaluate_bounds(&mut self) -> Result<()> {
        let Some((partitions, context)) = &self.unevaluated else { return Ok(()) };
        let evaluate = || ranges(&self.plan, &self.keyspace, partitions, context);
        let mut ranges = self.tablet.shard.env().run_preemptible(evaluate).await?;
        self.lanes = self.plan.ordered.then(|| Lanes::new(std::mem::take(&mut ranges), self.plan.reverse));
        ranges.reverse();
        (self.ranges, self.unevaluated) = (ranges, None);
        Ok(())
    }

    /// The only key that will be read, if the evaluated bounds give one.
    pub fn only_key(&self) -> Option<&[u8]> {
        match (self.is_point, &self.ranges[..]) {
            (true, [(Bound::Included(key), _)]) => Some(key),
            _ => None,
        }
    }

    /// Reads at another snapshot. Before the first read.
    pub fn move_to(&mut self, snapshot: Timestamp) {
        self.view.snapshot = snapshot;
    }

    /// The next rows within the bounds; `None` at the end. (The executor applies the filter.)
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        self.evaluate_bounds().await?;
        let mut batch = self.empty();
        match self.plan.index {
            _ if self.is_point => self.read_row(&mut batch).await?,
            IndexId::PRIMARY => self.read_rows(&mut batch).await?,
            _ if self.covered.is_some() => self.read_entries(&mut batch).await?,
            _ => self.read_through_index(&mut batch).await?,
        }
        if batch.rows >= BATCH_ROWS {
            self.expected_rows = BATCH_ROWS + ROWS_BETWEEN_YIELDS;
        }
        self.batch_rows = rows_next(self.batch_rows, &batch);
        Ok((batch.rows > 0).then_some(batch))
    }

    fn empty(&self) -> Batch {
        empty(&self.plan, &self.wanted, self.expected_rows)
    }

    /// Goes to the next entry of any range; false at the end of all.
    async fn advance(&mut self) -> Result<bool> {
        if let Some(lanes) = &mut self.lanes {
            return lanes.advance(&self.tablet, self.view).await;
        }
        loop {
            if self.scan.is_none() {
                let Some(range) = self.ranges.pop() else { return Ok(false) };
                let direction = if self.plan.reverse { Direction::Backward } else { Direction::Forward };
                self.scan = Some(self.tablet.transactions.scan(self.view, range, direction).await);
            }
            let Some(scan) = &mut self.scan else { continue };
            match scan.try_next().map_err(|failure| self.tablet.error(failure))? {
                Step::Entry => return Ok(true),
                Step::Load => scan.load().await.map_err(|failure| self.tablet.error(failure))?,
                Step::End => self.scan = None,
            }
        }
    }

    /// Reads the only row, if there is one.
    async fn read_row(&mut self, batch: &mut Batch) -> Result<()> {
        let Some((Bound::Included(key), _)) = self.ranges.pop() else { return Ok(()) };
        let (plan, wanted) = (&self.plan, &self.wanted);
        let read = |row: &[u8]| push_row(batch, plan, wanted, &key, row);
        let read = self.tablet.transactions.get_with(&self.view, &key, read).await;
        read.map_err(|failure| self.tablet.error(failure))?.unwrap_or(Ok(()))
    }

    /// Fills a batch with rows in key order; one that is not full is the last. (A full one may have a few rows more.)
    async fn read_rows(&mut self, batch: &mut Batch) -> Result<()> {
        let mut looked_at = 0;
        while batch.rows < self.batch_rows && self.advance().await? {
            self.take_rows(batch)?;
            if batch.rows - looked_at >= ROWS_BETWEEN_YIELDS {
                looked_at = batch.rows;
                self.tablet.shard.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Takes the row that the scan stands on, and those behind it that can be had without looking at them one by one.
    fn take_rows(&mut self, batch: &mut Batch) -> Result<()> {
        let Some(scan) = self.current() else { return Ok(()) };
        push_row(batch, &self.plan, &self.wanted, scan.key(), scan.value())?;
        let Some(scan) = self.scan.as_mut().filter(|_| !self.plan.with_key) else { return Ok(()) };
        let mut rows = Vec::new();
        let drained = scan.drain(self.batch_rows.saturating_sub(batch.rows), &mut rows);
        drained.map_err(|failure| self.tablet.error(failure))?;
        batch.rows += rows.len();
        row::decode_rows(&rows, &self.plan.columns, &self.wanted, &mut batch.columns)
    }

    /// The scan that stands on the current entry.
    fn current(&self) -> Option<&Scan> {
        match &self.lanes {
            Some(lanes) => lanes.current(),
            None => self.scan.as_ref(),
        }
    }

    /// Fills a batch from the entries of an index alone; one that is not full is the last.
    async fn read_entries(&mut self, batch: &mut Batch) -> Result<()> {
        for number in 0..self.batch_rows {
            if !self.advance().await? {
                break;
            }
            let (Some(scan), Some(covered)) = (self.current(), &self.covered) else { break };
            covered.push(scan.key(), batch)?;
            if number % ROWS_BETWEEN_YIELDS == 0 {
                self.tablet.shard.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Fills a batch with the rows that index entries point to; one that is not full is the last.
    async fn read_through_index(&mut self, batch: &mut Batch) -> Result<()> {
        let mut keys: Vec<(TabletId, Vec<u8>)> = Vec::new();
        while keys.len() < self.batch_rows {
            if !self.advance().await? {
                break;
            }
            let Some(scan) = self.current() else { break };
            keys.push(self.row_key(scan.key(), scan.value())?);
            if keys.len().is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.tablet.shard.env().yield_if_needed().await;
            }
        }
        let (rows, _held) = self.tablet.shard.get_many(self.view, &keys).await?;
        for ((_, key), row) in keys.iter().zip(rows) {
            // Entry and row are written by the same transaction, so one snapshot sees both or none.
            let Some(row) = row else {
                return Err(Error::corrupt(format!(
                    "index {} of table \"{}\" has an entry without a row",
                    self.plan.index, self.plan.table.name
                )));
            };
            push_row(batch, &self.plan, &self.wanted, key, &row)?;
        }
        Ok(())
    }

    /// The row that an index entry points to: its tablet and user key.
    fn row_key(&self, entry: &[u8], value: &[u8]) -> Result<(TabletId, Vec<u8>)> {
        let Some((storage, index, partition, columns)) = key::split(entry) else {
            return Err(Error::corrupt("an index entry without a prefix"));
        };
        let unique = self.plan.table.index(index).is_some_and(|index| index.unique);
        let (primary_key, partition) = if unique {
            (value, key::partition_of(value, self.keyspace.partitions.len() as u16))
        } else {
            (primary_key_of_entry(&self.plan.table, index, columns)?, partition)
        };
        let tablet = self.keyspace.partitions.get(usize::from(partition.0)).copied();
        let tablet = tablet.ok_or_else(|| Error::internal("a row key without a tablet"))?;
        Ok((tablet, [&key::prefix(storage, IndexId::PRIMARY, partition), primary_key].concat()))
    }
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
    if plan.with_key
        && let Some(keys) = batch.columns.last_mut()
    {
        keys.push(Value::Bytea(key.into()));
    }
    batch.rows += 1;
    Ok(())
}
