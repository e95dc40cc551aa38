//! Reads the rows of one scan into batches.
//!
//! Through the primary key rows come straight from the cursor, or once the scan has proved long, through `late.rs`. Whole keys are
//! looked up without a cursor. Through an index, entries are read until a batch is full, then each entry's row: from this core, or
//! from another one that a global index points to.

use super::{
    entries::RowKeys,
    gauge::{Gauge, LATE_ROWS_MIN},
    inverted::InvertedScan,
    keyspaces::keyspace_of,
    late::Late,
    long_entries::LongEntries,
    moves::read_keys,
    output::{empty, end_row, push_row, wanted},
    owner::TabletContext,
    position::{Part, Position},
    ranges::{has_whole_keys, is_one_value, ranges},
    scans::Parked,
    skip::Skip,
};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        boxed::boxed,
        ids::{IndexId, TabletId},
        limits::{BATCH_BYTES, BATCH_ROWS, SHORT_BATCH_BYTES},
        merge,
        position::Intervals,
        row::{self, long::Unread},
        time::Timestamp,
        types::DataType,
        value::Value,
    },
    catalog::Keyspace,
    error::{Error, Result},
    sql::{
        expr::{Context, constant},
        plan,
        program::covered::Covered,
        record::RecordReader,
    },
    txn::{Look, ReadView, Scan, Snapshot},
};
use std::{ops::Bound, sync::Arc};

/// Rows between two looks at the clock.
const ROWS_BETWEEN_YIELDS: usize = 32;

/// Each batch may have so many times the rows and bytes of the one before: a reader that wants few rows gets few, and one that
/// wants all is soon given full batches.
const BATCH_GROWTH: usize = 4;

/// Rows of a first batch at most: how long they are is not known yet.
const FIRST_ROWS_MAX: usize = 256;

/// Rows that are taken from a block at once may be so many more than were asked for.
const SURPLUS_ROWS: usize = 4;

/// Rows that may gain more than this from the defaults of added columns are decoded one by one.
const DRAINED_MISSING_BYTES_MAX: usize = 512;
/// Rows that are read at most for one batch, however few of them pass the filter.
const FILTERED_ROWS_MAX: usize = 16 * BATCH_ROWS;

/// A running scan.
pub struct Source {
    /// The tablet of the first part.
    tablet: TabletContext,
    parts: Vec<Part>,
    plan: plan::Scan,
    /// That of the scanned index, and that of the rows if it is another.
    keyspace: Arc<Keyspace>,
    row_keyspace: Option<Arc<Keyspace>>,
    view: ReadView,
    context: Arc<Context>,
    has_ranges: bool,
    is_ownership_checked: bool,
    position: Position,
    /// Instead of `position` between two batches, if that has open cursors.
    parked: Option<Parked>,
    /// If the bounds give whole keys: those that are not read yet, last one first, each with the number of its part.
    points: Option<Vec<(usize, Vec<u8>)>>,
    /// Stored rows and index entries that were read.
    rows_read: usize,
    late: Option<Box<Late>>,
    is_filtered: bool,
    /// Where in an entry of the index the columns put out are, if rows are not read at all.
    covered: Option<Covered>,
    /// Keys of rows that index entries point to and that are not read yet.
    row_keys: Vec<(TabletId, Vec<u8>)>,
    /// Rows and bytes that the next batch may have.
    batch_rows: usize,
    batch_bytes: usize,
    /// Type of each column put out, and its value in rows that are older than the column.
    wanted: Vec<(DataType, Value)>,
    unread: Unread,
    /// Bytes of these values, which a row may have in a batch beyond what is stored.
    missing_bytes: usize,
    /// How many rows the next batch is likely to have.
    expected_rows: usize,
    /// Of a multi-leader table, whose stored values are records.
    records: Option<RecordReader>,
    /// The replica's own snapshot, which such a scan reads at.
    replica_snapshot: Option<Snapshot>,
    /// Of an index of a multi-leader table.
    long_entries: LongEntries,
    inverted: Option<Box<InvertedScan>>,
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
        Source::over(vec![Part::new(tablet, positions.clone())], plan, context, view)
    }

    /// The same for one or more tablets of this core. A multi-leader table is read on one.
    pub(super) fn over(parts: Vec<Part>, plan: plan::Scan, context: &Arc<Context>, view: ReadView) -> Result<Source> {
        let tablet = parts.first().ok_or_else(|| Error::internal("a scan of no tablet"))?.tablet.clone();
        let keyspace = keyspace_of(&tablet, &plan.table, plan.index, context)?;
        let of_rows = || keyspace_of(&tablet, &plan.table, IndexId::PRIMARY, context);
        let row_keyspace = (keyspace.id != plan.table.keyspace).then(of_rows).transpose()?;
        let wanted = wanted(&plan)?;
        let reader = || super::records::reader(tablet.fragments.router(), &plan.table, plan.columns.clone());
        let records = plan.table.is_multi().then(reader).transpose()?;
        Ok(Source {
            records,
            replica_snapshot: None,
            long_entries: LongEntries::default(),
            inverted: None,
            tablet,
            keyspace,
            row_keyspace,
            view,
            parts,
            context: context.clone(),
            has_ranges: false,
            is_ownership_checked: false,
            position: Position::default(),
            parked: None,
            points: (!plan.ordered && has_whole_keys(&plan)?).then(Vec::new),
            rows_read: 0,
            late: None,
            is_filtered: false,
            covered: if plan.covered { Some(Covered::new(&plan)?) } else { None },
            row_keys: Vec::new(),
            batch_rows: plan.first_rows.clamp(1, FIRST_ROWS_MAX),
            batch_bytes: SHORT_BATCH_BYTES,
            missing_bytes: wanted.iter().map(|(_, value)| value_bytes(value) - size_of::<Value>()).sum(),
            wanted,
            unread: Unread::all_but(plan.columns.iter().copied()),
            expected_rows: if plan.first_rows < FIRST_ROWS_MAX { plan.first_rows + SURPLUS_ROWS } else { 0 },
            plan,
        })
    }

    /// Turns the scan's bounds into key ranges, unless that was done.
    pub async fn evaluate_bounds(&mut self) -> Result<()> {
        if !self.has_ranges && matches!(self.plan.bounds[..], [plan::Bound::Search(_)]) {
            let begin = InvertedScan::begin(&mut self.plan, &self.parts, &self.keyspace, &self.context);
            self.inverted = boxed(begin).await?;
            self.has_ranges = self.inverted.is_some();
        }
        if self.has_ranges {
            return Ok(());
        }
        let parts = self.parts.iter().map(|part| &part.positions);
        let evaluate = || {
            let skip = Skip::of(&self.plan, &self.context)?;
            ranges(&self.plan, self.keyspace.partitioner(), parts, &self.context).map(|ranges| (ranges, skip))
        };
        let (ranges, skip) = match self.plan.bounds.iter().all(is_one_value) {
            true => evaluate()?,
            false => self.tablet.fragments.env().run_preemptible(evaluate).await?,
        };
        let most = self.plan.rows_per_key.as_deref().map(|count| constant(count, &self.context)).transpose()?;
        self.has_ranges = true;
        if self.records.is_some() && self.plan.index != IndexId::PRIMARY {
            self.long_entries.ranges = ranges.iter().map(|(_, range)| range.clone()).collect();
        }
        match &mut self.points {
            None => {
                self.position = Position::new(ranges, self.plan.ordered, self.plan.reverse);
                (self.position.skip, self.position.unread) = (skip, self.unread);
                self.position.range_entries_max = most.and_then(|most| usize::try_from(most.as_integer()?).ok());
            }
            Some(points) => points.extend(ranges.into_iter().rev().filter_map(|(part, (start, _))| match start {
                Bound::Included(key) => Some((part, key)),
                Bound::Excluded(_) | Bound::Unbounded => None,
            })),
        }
        Ok(())
    }

    /// The only key that will be read, if the evaluated bounds give one and allow no other on any tablet.
    pub fn only_key(&self) -> Option<&[u8]> {
        let is_single = self.plan.bounds.iter().all(|bound| matches!(bound, plan::Bound::Equal(_)));
        self.points.as_ref()?.first().filter(|_| is_single).map(|(_, key)| key.as_slice())
    }

    /// Reads at another snapshot. Before the first read.
    pub fn move_to(&mut self, snapshot: Timestamp) {
        self.view.snapshot = snapshot;
    }

    /// Like [`Source::next`], but a long scan may leave out rows that fail its filter, even all of a batch.
    pub async fn next_filtered(&mut self) -> Result<Option<Batch>> {
        let is_plain = self.plan.index == IndexId::PRIMARY && self.points.is_none() && self.records.is_none();
        // While many results wait, batches are shorter than a segment may be.
        let is_late = self.rows_read >= LATE_ROWS_MIN
            && is_plain
            && self.missing_bytes <= DRAINED_MISSING_BYTES_MAX
            && !self.tablet.fragments.scratch().budget().has_many_results();
        if !is_late {
            self.late = None;
        } else if self.late.is_none() {
            let late = || Ok(Box::new(Late::new(&self.plan, &self.wanted, self.context.clone())));
            self.late = Some(boxed(self.tablet.fragments.env().run_preemptible(late)).await?);
        }
        self.next().await
    }

    /// Whether the filter holds for all rows of the last batch.
    pub fn is_filtered(&self) -> bool {
        self.is_filtered
    }

    /// The tablets that it reads.
    pub(super) fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// How many stored rows or index entries were read so far.
    pub(super) fn rows_read(&self) -> usize {
        self.rows_read
    }

    /// The next rows within the bounds; `None` at the end. (The executor applies the filter.)
    pub async fn next(&mut self) -> Result<Option<Batch>> {
        let batch = self.read().await?;
        self.park();
        Ok(batch)
    }

    /// The same with about so many rows, for a reader that asks again at once or never. So the cursors are not parked.
    pub(super) async fn next_few(&mut self, rows: usize) -> Result<Option<Batch>> {
        self.batch_rows = rows.clamp(1, FIRST_ROWS_MAX);
        self.expected_rows = self.batch_rows + SURPLUS_ROWS;
        self.read().await
    }

    async fn read(&mut self) -> Result<Option<Batch>> {
        self.evaluate_bounds().await?;
        if !self.is_ownership_checked {
            if self.records.is_some() && self.replica_snapshot.is_none() {
                self.read_at(boxed(self.begin_on_replica()).await?);
            }
            for part in &mut self.parts {
                part.check_ownership(&self.view, &self.keyspace, self.plan.index).await?;
            }
            if !self.long_entries.ranges.is_empty() {
                boxed(self.read_long_entries()).await?;
            }
            self.is_ownership_checked = true;
        }
        if let Some(position) = self.parked.take().and_then(|parked| parked.take()) {
            self.position = position;
        }
        let budget = self.tablet.fragments.scratch().budget();
        let bytes_max = self.batch_bytes.min(budget.batch_bytes());
        let _reserved = budget.hold_result(bytes_max);
        let read_max = self.rows_read.min(FILTERED_ROWS_MAX);
        let mut gauge = Gauge { rows_max: self.batch_rows, bytes_max, estimate: 0, read: 0, read_max };
        let mut batch = empty(&self.plan, &self.wanted, self.expected_rows);
        let mut late = self.late.take();
        let read = match (self.plan.index, &mut late) {
            _ if self.points.is_some() => self.read_points(&mut batch, &mut gauge).await,
            (_, Some(late)) => boxed(self.read_late(late, &mut batch, &mut gauge)).await,
            (IndexId::PRIMARY, None) => self.read_rows(&mut batch, &mut gauge).await,
            _ if self.covered.is_some() => self.read_entries(&mut batch, &mut gauge).await,
            _ => self.read_through_index(&mut batch).await,
        };
        self.position.release_permit();
        read?;
        if let Some(records) = &self.records {
            records.check_labels(&batch.columns, Some(&self.context.session.style.types))?;
        }
        self.is_filtered = late.as_ref().is_some_and(|late| late.is_filtered);
        self.late = late;
        let rows_read = gauge.read.max(batch.rows);
        if self.rows_read == 0 {
            super::saved_hops::count_fragment(&self.plan, &self.keyspace, &self.parts, rows_read);
        }
        self.rows_read += rows_read;
        self.tablet.fragments.router().traffic().scanned_rows.add(rows_read as u64);
        self.size_next_batch(&batch, rows_read, bytes_max * BATCH_GROWTH);
        Ok((rows_read > 0).then_some(batch))
    }

    /// The snapshots of transactions mean nothing on a multi-leader replica. The coordinator has had it catch up.
    pub(super) async fn begin_on_replica(&self) -> Result<(Snapshot, bool)> {
        let replicas = self.tablet.fragments.router().tablets().multi();
        replicas.begin_scan(self.tablet.id, &self.plan.table, self.plan.index, &self.parts[0].positions).await
    }

    /// Takes what [`Source::begin_on_replica`] gave a scan of the same rows. Before the first read.
    pub(super) fn read_at(&mut self, (snapshot, has_strays): (Snapshot, bool)) {
        (self.parts[0].has_strays, self.view) = (has_strays, ReadView::at(snapshot.timestamp()));
        self.replica_snapshot = Some(snapshot);
    }

    async fn read_long_entries(&mut self) -> Result<()> {
        let (replicas, table) = (self.tablet.fragments.router().tablets().multi(), &*self.plan.table);
        let is_wanted =
            |entry: &[u8]| self.long_entries.covers(entry) && self.parts[0].has(&self.keyspace, table, entry);
        let entries =
            replicas.long_entries(self.tablet.id, (table, self.plan.index), self.view.snapshot, is_wanted).await?;
        self.long_entries = LongEntries::new(entries, self.plan.reverse);
        Ok(())
    }

    /// Goes to the next entry at a wanted position that is no tombstone; false at the end.
    async fn advance(&mut self) -> Result<bool> {
        let mut skipped = 0usize;
        let has_tombstones = self.records.is_some() && self.plan.index == IndexId::PRIMARY;
        while self.position.advance(&self.parts, self.view).await? {
            let Some((scan, part)) = self.position.current() else { break };
            let is_wanted = self.parts[part].has(&self.keyspace, &self.plan.table, scan.key());
            if is_wanted && (!has_tombstones || merge::header(scan.value())?.row.is_some()) {
                self.position.count_entry();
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
    fn size_next_batch(&mut self, batch: &Batch, rows_read: usize, bytes: usize) {
        self.batch_bytes = bytes.min(self.tablet.fragments.scratch().budget().batch_bytes());
        let most = self.batch_bytes.checked_div(batch.bytes() / batch.rows.max(1)).unwrap_or(BATCH_ROWS);
        self.batch_rows = (rows_read * BATCH_GROWTH).min(most).clamp(1, BATCH_ROWS);
        self.expected_rows = if batch.rows >= BATCH_ROWS { self.batch_rows + ROWS_BETWEEN_YIELDS } else { 0 };
    }

    /// Fills a batch with the rows of whole keys.
    async fn read_points(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        let mut looked_up = 0usize;
        while !gauge.is_full(batch)
            && let Some((part, key)) = self.points.as_mut().and_then(Vec::pop)
        {
            let tablet = &self.parts[part].tablet;
            let read = |stored: &[u8]| self.push(batch, &key, stored).map(|()| stored.len());
            let read = tablet.transactions.get_columns(&self.view, &key, self.unread, read).await;
            let bytes = read.map_err(|failure| tablet.error(failure))?.transpose()?.unwrap_or(0);
            gauge.estimate += key.len() + bytes + self.missing_bytes;
            looked_up += 1;
            if bytes > SHORT_BATCH_BYTES || looked_up.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                tablet.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Fills a batch of a long scan. It ends on an entry that was taken, or behind a segment.
    async fn read_late(&mut self, late: &mut Late, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        let mut looked_at = 0;
        late.begin();
        while self.advance().await? {
            if !self.plan.with_key && self.position.only_scan(&self.parts).is_some_and(Scan::is_at_segment) {
                self.position.release_permit();
                late.flush(&self.tablet, batch).await?;
                if batch.rows >= LATE_ROWS_MIN {
                    self.position.put_back();
                    break;
                }
                let (segment, part) = self.position.take_segment(&self.parts).await?;
                gauge.read += segment.rows();
                late.add_segment(&self.parts[part].tablet, segment, batch).await?;
                if gauge.has_enough(batch) {
                    break;
                }
                self.tablet.fragments.env().yield_if_needed().await;
                continue;
            }
            let Some((scan, _)) = self.position.current() else { break };
            let is_long = scan.value().len() > SHORT_BATCH_BYTES;
            gauge.read += 1;
            if !late.takes_rows() {
                if self.take_rows(batch, gauge)? {
                    break;
                }
            } else if !self.buffer_rows(late, gauge)? {
                self.position.release_permit();
                late.flush(&self.tablet, batch).await?;
                if gauge.has_enough(batch) {
                    break;
                }
            }
            if is_long || gauge.read - looked_at >= ROWS_BETWEEN_YIELDS {
                looked_at = gauge.read;
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        self.position.release_permit();
        late.end(&self.tablet, batch).await
    }

    /// Buffers the current row and those that can be drained behind it. False if the buffer is full: then nothing was drained.
    fn buffer_rows(&mut self, late: &mut Late, gauge: &mut Gauge) -> Result<bool> {
        let Some((scan, part)) = self.position.current() else { return Ok(true) };
        late.push(scan.key(), scan.value());
        let room = late.room();
        if let Some(scan) = self.position.only_scan(&self.parts).filter(|_| room > 1 && !self.plan.with_key) {
            let mut rows = Vec::with_capacity(2 * ROWS_BETWEEN_YIELDS);
            scan.drain(room - 1, &mut rows).map_err(|failure| self.parts[part].tablet.error(failure))?;
            gauge.read += rows.len();
            rows.into_iter().for_each(|row| late.push(&[], row));
        }
        Ok(room > 0)
    }

    /// Fills a batch with rows in key order; it may get a few more than it should.
    async fn read_rows(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        let mut looked_at = 0;
        while self.advance().await? {
            let is_long = self.position.current().is_some_and(|(scan, _)| scan.value().len() > SHORT_BATCH_BYTES);
            if self.take_rows(batch, gauge)? {
                break;
            }
            if is_long || batch.rows - looked_at >= ROWS_BETWEEN_YIELDS {
                looked_at = batch.rows;
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        Ok(())
    }

    /// Decodes the current row, and those behind it that can be had without looking at them one by one. True if the batch is full:
    /// then nothing was drained, so that the position stands on its last row.
    fn take_rows(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<bool> {
        let Some((scan, part)) = self.position.current() else { return Ok(true) };
        self.push(batch, scan.key(), scan.value())?;
        gauge.estimate += scan.key().len() + scan.value().len() + self.missing_bytes;
        if gauge.is_full(batch) {
            return Ok(true);
        }
        let room = gauge.rows_max.saturating_sub(batch.rows + 1);
        let may_drain = room > 0
            && !self.plan.with_key
            && !self.records.as_ref().is_some_and(RecordReader::reads_hidden)
            && self.missing_bytes <= DRAINED_MISSING_BYTES_MAX;
        let Some(scan) = self.position.only_scan(&self.parts).filter(|_| may_drain) else { return Ok(false) };
        let mut rows = Vec::new();
        scan.drain(room, &mut rows).map_err(|failure| self.parts[part].tablet.error(failure))?;
        if self.records.is_some() {
            let visible = rows.into_iter().filter_map(|record| merge::header(record).map(|it| it.row).transpose());
            rows = visible.collect::<Result<_>>()?;
        }
        batch.rows += rows.len();
        gauge.read += rows.len();
        gauge.estimate += rows.iter().map(|row| row.len() + self.missing_bytes).sum::<usize>();
        row::decode_rows(&rows, &self.plan.columns, &self.wanted, &mut batch.columns).map(|()| false)
    }

    /// Fills a batch from the entries of an index alone.
    async fn read_entries(&mut self, batch: &mut Batch, gauge: &mut Gauge) -> Result<()> {
        while !gauge.is_full(batch) {
            let current = if self.advance().await? { self.position.current() } else { None };
            let Some(covered) = &self.covered else { break };
            while let Some(long) = self.long_entries.next_before(current.map(|(scan, _)| scan.key())) {
                covered.push(&long, &[], batch)?;
                gauge.estimate += long.len();
            }
            let Some((scan, _)) = current else { break };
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
        if let Some(inverted) = &mut self.inverted {
            boxed(inverted.find((&self.parts, &self.keyspace, self.view), &mut self.row_keys, rows_max)).await?;
        }
        let mut row_keys = RowKeys::new(&self.plan.table, self.plan.index)?;
        let is_local = !self.plan.table.is_placed_by_own_columns(self.plan.index);
        let (mut entries, mut bytes) = (0usize, 0);
        while batch.rows + self.row_keys.len() < rows_max && bytes < BATCH_BYTES {
            let current = if self.advance().await? { self.position.current() } else { None };
            while let Some(long) = self.long_entries.next_before(current.map(|(scan, _)| scan.key())) {
                let (tablet, key) = row_keys.of_entry(&self.plan.table, &self.keyspace, self.tablet.id, &long, &[])?;
                self.row_keys.push((tablet, key.to_vec()));
            }
            let Some((scan, part)) = current else { break };
            let (own, rows) = (&self.parts[part].tablet, self.row_keyspace.as_ref().unwrap_or(&self.keyspace));
            let (tablet, key) = row_keys.of_entry(&self.plan.table, rows, own.id, scan.key(), scan.value())?;
            // A row that is in memory is taken at once. The first that is not waits, and so do all behind it.
            let read = |stored: &[u8]| self.push(batch, key, stored).map(|()| stored.len());
            let look = || own.transactions.look_columns(&self.view, key, self.unread, read);
            match (is_local && self.row_keys.is_empty()).then(look) {
                Some(Ok(Look::Value(Some(read)) | Look::Own(Some(read)))) => bytes += read?,
                _ => self.row_keys.push((tablet, key.to_vec())),
            }
            entries += 1;
            if entries.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        self.position.release_permit();
        if self.row_keys.is_empty() {
            return Ok(());
        }
        boxed(self.read_waiting_rows(rows_max.saturating_sub(batch.rows).max(1), batch)).await
    }

    /// Adds some of the rows of `row_keys`, `rows_max` at most.
    async fn read_waiting_rows(&mut self, rows_max: usize, batch: &mut Batch) -> Result<()> {
        let keys = &self.row_keys[..self.row_keys.len().min(rows_max)];
        let count = self.read_own_rows(keys, batch).await?;
        if count > 0 {
            self.row_keys.drain(..count);
            return Ok(());
        }
        let keyspace = self.row_keyspace.as_mut().unwrap_or(&mut self.keyspace);
        let (wanted, scanned) = (keys.len(), (self.view, &*self.plan.table, keyspace));
        let rows = read_keys(self.tablet.fragments.router(), scanned, &mut self.row_keys, wanted).await?;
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

    /// Reads the first rows of a local index's entries from their own tablets, whose leadership and ownership the scan has checked.
    /// Returns their number. It stops at any failure, and leaves that row to a call, which also finds a new leader.
    async fn read_own_rows(&self, keys: &[(TabletId, Vec<u8>)], batch: &mut Batch) -> Result<usize> {
        let (mut count, mut bytes) = (0usize, 0);
        for (tablet, key) in keys.iter().filter(|_| !self.plan.table.is_placed_by_own_columns(self.plan.index)) {
            let Some(part) = self.parts.iter().find(|part| part.tablet.id == *tablet) else { break };
            let read = |stored: &[u8]| self.push(batch, key, stored).map(|()| stored.len());
            let found = part.tablet.transactions.get_columns(&self.view, key, self.unread, read).await;
            let Ok(Some(read)) = found else { break };
            (count, bytes) = (count + 1, bytes + read?);
            if bytes >= BATCH_BYTES {
                break;
            }
            if count.is_multiple_of(ROWS_BETWEEN_YIELDS) {
                self.tablet.fragments.env().yield_if_needed().await;
            }
        }
        Ok(count)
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
}
