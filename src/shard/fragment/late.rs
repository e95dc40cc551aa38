//! Late materialisation: a long scan decodes the columns of its filter first, and the others only for the rows that pass.
//!
//! Rows come as a [`Segment`], whose columns are decoded whole and cached, or one by one. Those are copied to a buffer until there
//! are enough to evaluate the filter on.
//!
//! Evaluating the filter here only saves work. If it fails, the rows go on unfiltered, and the executor raises the error or works
//! in smaller portions.

use super::owner::TabletContext;
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        boxed::boxed,
        limits::{BATCH_BYTES, BATCH_ROWS},
        row::{self, PackedColumn},
        types::DataType,
        value::Value,
    },
    error::Result,
    sql::{
        expr::{Context, Expr, select_at_once},
        plan::{
            Scan,
            expressions::{columns_of, is_volatile},
        },
    },
    storage::lsm::segment::Segment,
};
use std::{ops::Range, rc::Rc, sync::Arc};

const BUFFER_BYTES: usize = BATCH_BYTES / 2;
/// Copying rows that are longer than this on average costs more than decoding them late saves.
const BUFFERED_ROW_BYTES_MAX: usize = 1 << 10;

/// One of the columns that the scan puts out.
struct Output {
    /// Its place in a batch, and in a stored row.
    place: usize,
    position: usize,
    wanted: (DataType, Value),
    /// See [`cached_form`].
    form: Option<u8>,
}

/// Turns stored rows into the filtered batches of one scan.
pub(super) struct Late {
    filter: Option<Expr>,
    context: Arc<Context>,
    /// The columns that the filter reads, and the others.
    tested: Vec<Output>,
    others: Vec<Output>,
    with_key: bool,
    buffer: Buffer,
    has_long_rows: bool,
    /// The filter holds for all rows of the current batch.
    pub is_filtered: bool,
}

/// Copies of rows, and of their keys if the scan puts those out.
#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    rows: Vec<Range<usize>>,
    keys: Vec<Range<usize>>,
}

/// Where the rows are.
enum Stored<'a> {
    Buffer(&'a Buffer),
    Segment(Segment),
}

impl Late {
    /// To be called in a fiber. `wanted` has the type of each column, and its value in older rows.
    pub fn new(plan: &Scan, wanted: &[(DataType, Value)], context: Arc<Context>) -> Late {
        let reads_key = |filter: &Expr| columns_of(filter).last().is_some_and(|last| *last >= wanted.len());
        let filter = plan.filter.as_ref().filter(|filter| !is_volatile(filter) && !reads_key(filter)).cloned();
        let places = filter.as_ref().map(columns_of).unwrap_or_default();
        let output = |(place, (position, wanted)): (usize, (&usize, &(DataType, Value)))| Output {
            place,
            position: *position,
            wanted: wanted.clone(),
            form: cached_form(wanted),
        };
        let outputs = plan.columns.iter().zip(wanted).enumerate().map(output);
        let (tested, others) = outputs.partition(|output| places.contains(&output.place));
        let (with_key, buffer) = (plan.with_key, Buffer::default());
        Late { filter, context, tested, others, with_key, buffer, has_long_rows: false, is_filtered: false }
    }

    /// Begins a batch.
    pub fn begin(&mut self) {
        self.is_filtered = self.filter.is_some();
    }

    /// Whether single rows should be given to [`Late::push`]. If not, the caller decodes them, and the batch counts as unfiltered.
    #[inline]
    pub fn takes_rows(&mut self) -> bool {
        let takes_rows = self.filter.is_some() && !self.has_long_rows;
        self.is_filtered &= takes_rows;
        takes_rows
    }

    /// Buffers a row. Its key is ignored unless the scan puts it out.
    #[inline]
    pub fn push(&mut self, key: &[u8], row: &[u8]) {
        let Buffer { bytes, rows, keys } = &mut self.buffer;
        let mut copy = |from: &[u8]| {
            bytes.extend_from_slice(from);
            bytes.len() - from.len()..bytes.len()
        };
        rows.push(copy(row));
        if self.with_key {
            keys.push(copy(key));
        }
    }

    /// How many more rows may be buffered before a flush.
    #[inline]
    pub fn room(&self) -> usize {
        if self.buffer.bytes.len() < BUFFER_BYTES { BATCH_ROWS.saturating_sub(self.buffer.rows.len()) } else { 0 }
    }

    /// Adds the buffered rows that pass the filter to a batch.
    pub async fn flush(&mut self, tablet: &TabletContext, batch: &mut Batch) -> Result<()> {
        if self.buffer.rows.is_empty() {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        self.has_long_rows = buffer.bytes.len() > buffer.rows.len() * BUFFERED_ROW_BYTES_MAX;
        self.add(tablet, Stored::Buffer(&buffer), batch).await?;
        if !self.has_long_rows {
            buffer.bytes.clear();
            buffer.rows.clear();
            buffer.keys.clear();
            self.buffer = buffer;
        }
        Ok(())
    }

    /// Ends a batch. The scan may wait for long now, and holds no buffer meanwhile.
    pub async fn end(&mut self, tablet: &TabletContext, batch: &mut Batch) -> Result<()> {
        self.flush(tablet, batch).await?;
        self.buffer = Buffer::default();
        Ok(())
    }

    /// Adds the rows of a segment that pass the filter to a batch. The buffer must be empty.
    pub async fn add_segment(&mut self, tablet: &TabletContext, segment: Segment, batch: &mut Batch) -> Result<()> {
        self.add(tablet, Stored::Segment(segment), batch).await
    }

    async fn add(&mut self, tablet: &TabletContext, mut stored: Stored<'_>, batch: &mut Batch) -> Result<()> {
        let (rows, placeholder) = (stored.rows(), Column { data: ColumnData::Bool(Vec::new()), nulls: None });
        let mut probe = Batch { rows, columns: vec![placeholder; self.tested.len() + self.others.len()] };
        stored.decode(tablet, &self.tested, None, |place, column| probe.columns[place] = column).await?;
        let selection = self.select(tablet, &probe).await.filter(|selection| selection.len() < rows);
        let selection = selection.as_deref();
        if selection.is_some_and(<[u32]>::is_empty) {
            return Ok(());
        }
        let mut append = |place: usize, column: Column| match &mut batch.columns[place] {
            to if to.is_empty() => *to = column,
            to => to.append(&column),
        };
        stored.decode(tablet, &self.others, selection, &mut append).await?;
        for (place, column) in probe.columns.into_iter().enumerate().filter(|(_, column)| !column.is_empty()) {
            match selection {
                Some(selection) => append(place, column.take(selection)),
                None => append(place, column),
            }
        }
        if let (Stored::Buffer(buffer), Some(keys)) = (&stored, batch.columns.last_mut().filter(|_| self.with_key)) {
            selected(buffer.slices(&buffer.keys), selection)
                .into_iter()
                .for_each(|key| keys.push(Value::Bytea(key.into())));
        }
        batch.rows += selection.map_or(rows, <[u32]>::len);
        Ok(())
    }

    /// The rows that pass; `None` if that is left to the executor, as it is for the rest of the scan after a failure.
    async fn select(&mut self, tablet: &TabletContext, probe: &Batch) -> Option<Vec<u32>> {
        let filter = self.filter.as_ref()?;
        let selection = tablet.env().run_preemptible(|| select_at_once(filter, probe, &self.context)).await.ok();
        if selection.is_none() {
            (self.filter, self.is_filtered) = (None, false);
        }
        selection
    }
}

impl Buffer {
    fn slices(&self, ranges: &[Range<usize>]) -> Vec<&[u8]> {
        ranges.iter().map(|range| &self.bytes[range.clone()]).collect()
    }
}

impl Stored<'_> {
    fn rows(&self) -> usize {
        match self {
            Stored::Buffer(buffer) => buffer.rows.len(),
            Stored::Segment(segment) => segment.rows(),
        }
    }

    /// Gives `take` the place of each output with its values in the selected rows.
    async fn decode(
        &mut self,
        tablet: &TabletContext,
        outputs: &[Output],
        selection: Option<&[u32]>,
        mut take: impl FnMut(usize, Column),
    ) -> Result<()> {
        let (mut whole, mut partial) = (Vec::new(), Vec::new());
        for output in outputs {
            match (&*self, output.form) {
                (Stored::Segment(segment), Some(form)) => match segment.column(output.position, form) {
                    Some(cached) => take(output.place, cached.unpack(selection)),
                    None => whole.push(output),
                },
                _ => partial.push(output),
            }
        }
        if whole.is_empty() && partial.is_empty() {
            return Ok(());
        }
        if let Stored::Segment(segment) = self
            && !segment.take_cached_blocks()
        {
            let _permit = tablet.fragments.scratch().scans().permit().await;
            boxed(segment.load(partial.is_empty())).await.map_err(|error| tablet.error(error.into()))?;
        }
        let rows = match &*self {
            Stored::Buffer(buffer) => buffer.slices(&buffer.rows),
            Stored::Segment(segment) => segment.values().map_err(|error| tablet.error(error.into()))?,
        };
        for (output, column) in whole.iter().zip(decode(&whole, &rows)?) {
            if let (Stored::Segment(segment), Some(form)) = (&*self, output.form) {
                segment.cache_column(output.position, form, Rc::new(PackedColumn::new(&column)));
            }
            take(output.place, selection.map(|rows| column.take(rows)).unwrap_or(column));
        }
        let columns = decode(&partial, &selected(rows, selection))?;
        partial.iter().zip(columns).for_each(|(output, column)| take(output.place, column));
        Ok(())
    }
}

fn selected<'a>(all: Vec<&'a [u8]>, selection: Option<&[u32]>) -> Vec<&'a [u8]> {
    match selection {
        Some(rows) => rows.iter().map(|row| all[*row as usize]).collect(),
        None => all,
    }
}

fn decode(outputs: &[&Output], rows: &[&[u8]]) -> Result<Vec<Column>> {
    let (positions, wanted): (Vec<_>, Vec<_>) = outputs.iter().map(|it| (it.position, it.wanted.clone())).unzip();
    let mut columns: Vec<_> = outputs.iter().map(|it| Column::with_capacity(it.wanted.0, rows.len())).collect();
    row::decode_rows(rows, &positions, &wanted, &mut columns)?;
    Ok(columns)
}

/// The number under which a column's vectors are cached: types with the same number decode alike. `None` for types that have no
/// vector of their own, and for a column whose values in older rows come from the catalog.
fn cached_form((data_type, missing): &(DataType, Value)) -> Option<u8> {
    let form = match Column::new(*data_type).data {
        ColumnData::Bool(_) => 0,
        ColumnData::Int2(_) => 1,
        ColumnData::Int4(_) => 2,
        ColumnData::Int8(_) => 3,
        ColumnData::Float8(_) => 4,
        ColumnData::Text(_) => 5,
        ColumnData::Date(_) => 6,
        ColumnData::Timestamp(_) => 7,
        ColumnData::Timestamptz(_) => 8,
        ColumnData::Decimal(_) => 9,
        ColumnData::Values(_) => return None,
    };
    missing.is_null().then_some(form)
}
