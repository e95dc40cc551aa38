//! Window functions, over rows that are sorted by partition and order.
//!
//! The operator collects whole partitions in memory, and computes their results a batch at a time. A partition that does not
//! fit is spilled ([`pages`]). Calls that only number the rows need no partition in memory ([`numbering`]).
//!
//! Under a limit it does not wait for the end of a partition: each time that has doubled, it puts out the results which further rows
//! cannot change.

mod frame;
mod functions;
mod layout;
pub(super) mod numbering;
pub(crate) mod paged;
pub(crate) mod pages;

use super::{
    Step,
    aggregate::frames::FrameAggregate,
    operator::{Environment, Operator},
    spill::Usage,
};
use crate::{
    base::{
        batch::{Batch, Column, rows_within},
        limits::BATCH_ROWS,
    },
    error::Result,
    sql::{
        expr::Context,
        plan::window::{Computed, Exclusion, Frame, FrameBound, Window, WindowCall},
    },
};
use frame::Framing;
use layout::{Keys, Layout, Place};
use pages::{PageWriter, PagedPartition};

/// Rows of the first batch. Later ones grow while the results are short.
const FIRST_BATCH_ROWS: usize = 32;

pub(crate) struct WindowAggregate {
    /// `None` once it has ended.
    input: Option<Box<Operator>>,
    window: Window,
    /// By call; empty before the offsets are evaluated.
    framings: Vec<Framing>,
    /// The rows so far of a partition that may go on.
    open: Batch,
    open_outside_bytes: usize,
    /// The size of `open` from which results are put out early.
    early_rows: usize,
    /// Rows that were put out early: of `open`, and of a partition that has been spilled since.
    open_emitted: usize,
    spilled_emitted: usize,
    /// Takes the place of `open` for a partition that does not fit.
    spilling: Option<PageWriter>,
    /// A whole spilled partition. Its rows come before those of `complete`.
    spilled: Option<PagedPartition>,
    complete: Option<Partitions>,
    batch_rows: usize,
    held: usize,
    usage: Usage,
}

/// Whole partitions, or the start of one, whose results are being put out.
struct Partitions {
    rows: Batch,
    layout: Layout,
    /// By call, for those that are aggregates.
    aggregates: Vec<Option<FrameAggregate>>,
    emitted: usize,
    /// The rows from this one on have no results yet.
    end: usize,
    bytes: usize,
}

impl WindowAggregate {
    pub fn new(input: Box<Operator>, window: Window, is_limited: bool) -> WindowAggregate {
        WindowAggregate {
            input: Some(input),
            window,
            framings: Vec::new(),
            open: Batch::default(),
            open_outside_bytes: 0,
            early_rows: if is_limited { 1 } else { usize::MAX },
            open_emitted: 0,
            spilled_emitted: 0,
            spilling: None,
            spilled: None,
            complete: None,
            batch_rows: FIRST_BATCH_ROWS,
            held: 0,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.framings.is_empty() {
            let framings = self.window.calls.iter().map(|call| Framing::new(&call.frame, &environment.context));
            self.framings = framings.collect::<Result<_>>()?;
        }
        loop {
            if environment.spill.has_work() {
                return Ok(Step::Spill);
            }
            if let Some(spilled) = &mut self.spilled {
                match spilled.next(environment)? {
                    Step::Done => self.spilled = None,
                    Step::Batch(batch) if self.spilled_emitted > 0 => {
                        let repeated = self.spilled_emitted.min(batch.rows);
                        self.spilled_emitted -= repeated;
                        return self.count_memory(environment).map(|()| Step::Batch(batch.slice(repeated, batch.rows)));
                    }
                    step => return self.count_memory(environment).map(|()| step),
                }
                continue;
            }
            let emitted = self.emit(environment)?;
            self.count_memory(environment)?;
            if let Some(batch) = emitted {
                return Ok(Step::Batch(batch));
            }
            let Some(input) = &mut self.input else { return Ok(Step::Done) };
            match input.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => self.take(&batch, environment)?,
                Step::Done => {
                    self.input = None;
                    self.close_spilled(environment);
                    self.close(&environment.context)?;
                }
                other => return Ok(other),
            }
            if self.open.rows >= self.early_rows && self.complete.is_none() && self.spilled.is_none() {
                self.begin_early(&environment.context)?;
            }
            if self.complete.is_none() && environment.is_spent() {
                return self.count_memory(environment).map(|()| Step::Batch(Batch::default()));
            }
        }
    }

    /// Adds rows, and closes the partitions before the last one that begins among them.
    fn take(&mut self, batch: &Batch, environment: &mut Environment) -> Result<()> {
        let (context, partition) = (environment.context.clone(), self.window.partition.clone());
        let keys = Keys::of(&partition, batch, &context)?;
        let before = match &self.spilling {
            Some(writer) => writer.last_row().cloned(),
            None => self.open.rows.checked_sub(1).map(|last| self.open.slice(last, 1)),
        };
        let before = before.as_ref().map(|before| Keys::of(&partition, before, &context)).transpose()?;
        let begins = |&row: &usize| match row.checked_sub(1) {
            None => before.as_ref().is_some_and(|before| before.differ(0, &keys, 0)),
            Some(previous) => keys.differ(previous, &keys, row),
        };
        let mut first = 0;
        if let Some(writer) = &mut self.spilling {
            first = (0..batch.rows).find(begins).unwrap_or(batch.rows);
            writer.push(&batch.slice(0, first), &self.window.order, environment)?;
            if first == batch.rows {
                return Ok(());
            }
            self.close_spilled(environment);
        }
        if let Some(start) = (first..batch.rows).rev().find(begins) {
            self.append(&batch.slice(first, start - first));
            self.close(&context)?;
            first = start;
        }
        self.append(&batch.slice(first, batch.rows));
        // The rows are there twice while they are written.
        if environment.memory.is_tight(2 * (self.open.held_bytes() + self.open_outside_bytes)) {
            self.open_outside_bytes = 0;
            self.spilled_emitted += std::mem::take(&mut self.open_emitted);
            self.spilling.get_or_insert_default().push(
                &std::mem::take(&mut self.open),
                &self.window.order,
                environment,
            )?;
        }
        Ok(())
    }

    /// No more rows belong to the partition that is being spilled.
    fn close_spilled(&mut self, environment: &mut Environment) {
        let Some(writer) = self.spilling.take() else { return };
        let calls = self.window.calls.iter().cloned().zip(self.framings.iter().cloned()).collect();
        let (context, batch_bytes) = (environment.context.clone(), environment.memory.batch_bytes());
        let spilled = writer.finish(|pages| paged::compute(pages, calls, context, batch_bytes), environment);
        self.usage.disk_bytes += spilled.disk_bytes();
        self.spilled = Some(spilled);
    }

    fn append(&mut self, batch: &Batch) {
        self.open_outside_bytes += batch.outside_bytes();
        self.open.append(batch);
    }

    /// No more rows belong to the partitions in `open`.
    fn close(&mut self, context: &Context) -> Result<()> {
        let (rows, outside_bytes) = (std::mem::take(&mut self.open), std::mem::take(&mut self.open_outside_bytes));
        if rows.rows > 0 {
            self.complete = Some(self.partitions(rows, outside_bytes, context)?);
            self.open_emitted = 0;
        }
        Ok(())
    }

    /// Prepares the results of the open partition that are certain already.
    fn begin_early(&mut self, context: &Context) -> Result<()> {
        let mut start = self.partitions(self.open.clone(), self.open_outside_bytes, context)?;
        start.end = start.emitted;
        while start.end < start.rows.rows {
            let rows = start.end..start.rows.rows.min(start.end + BATCH_ROWS);
            let places: Vec<Place> = rows.map(|row| start.layout.place(row)).collect();
            let mut certain = places.len();
            for (call, framing) in self.window.calls.iter().zip(&self.framings) {
                certain = certain.min(start.certain_results(call, framing, &places, context)?);
            }
            start.end += certain;
            if certain < places.len() {
                break;
            }
        }
        (self.early_rows, self.open_emitted) = (2 * self.open.rows, start.end);
        self.complete = Some(start);
        Ok(())
    }

    /// Rows that begin with those of `open`, ready for their results.
    fn partitions(&self, rows: Batch, outside_bytes: usize, context: &Context) -> Result<Partitions> {
        let layout = Layout::new(&self.window, &rows, context)?;
        let aggregate = |call: &WindowCall| match &call.computed {
            Computed::Aggregate(aggregate) => Some(FrameAggregate::new(aggregate, context.memory_bytes_max)),
            Computed::Function(..) => None,
        };
        let aggregates = self.window.calls.iter().map(aggregate).collect();
        let bytes = rows.held_bytes() + outside_bytes + layout.bytes();
        Ok(Partitions { emitted: self.open_emitted, end: rows.rows, rows, layout, aggregates, bytes })
    }

    /// The next rows of the complete partitions, with their results.
    fn emit(&mut self, environment: &Environment) -> Result<Option<Batch>> {
        self.complete.take_if(|complete| complete.emitted >= complete.end);
        let Some(complete) = &mut self.complete else { return Ok(None) };
        let (first, batch_bytes) = (complete.emitted, environment.memory.batch_bytes());
        let next = first..complete.end.min(first + self.batch_rows);
        let mut batch = complete.rows.slice(first, rows_within(&complete.rows.columns, next, batch_bytes));
        let places: Vec<Place> = (first..first + batch.rows).map(|row| complete.layout.place(row)).collect();
        for (number, (call, framing)) in self.window.calls.iter().zip(&self.framings).enumerate() {
            batch.columns.push(complete.results((number, call), framing, &places, &environment.context)?);
        }
        complete.emitted += batch.rows;
        self.batch_rows = next_batch_rows(self.batch_rows, &batch, batch_bytes);
        Ok(Some(batch))
    }

    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        let of_aggregates = |it: &Partitions| it.aggregates.iter().flatten().map(FrameAggregate::bytes).sum::<usize>();
        let complete = self.complete.as_ref().map_or(0, |complete| complete.bytes + of_aggregates(complete));
        let paged = self.spilling.as_ref().map_or(0, PageWriter::bytes)
            + self.spilled.as_ref().map_or(0, PagedPartition::bytes);
        let held = self.open.held_bytes() + self.open_outside_bytes + complete + paged;
        self.usage.note_memory(held);
        environment.memory.change(&mut self.held, held)
    }
}

impl Partitions {
    /// How many of some consecutive rows, from the first on, keep their result if the partition goes on.
    fn certain_results(
        &self,
        call: &WindowCall,
        framing: &Framing,
        places: &[Place],
        context: &Context,
    ) -> Result<usize> {
        if let Computed::Function(function, arguments) = &call.computed
            && !functions::uses_frame(*function)
        {
            let arguments = functions::Arguments::new(arguments, &self.rows, 0, context)?;
            return Ok(places.iter().take_while(|place| arguments.is_certain(*function, place)).count());
        }
        let ends = framing.ends(&self.rows, &self.layout, places, context)?;
        Ok(ends.into_iter().take_while(|&end| end < self.rows.rows).count())
    }

    /// The results of one call for some consecutive rows.
    fn results(
        &mut self,
        (number, call): (usize, &WindowCall),
        framing: &Framing,
        places: &[Place],
        context: &Context,
    ) -> Result<Column> {
        let frames = || framing.frames(&self.rows, &self.layout, places, context);
        let Some(aggregate) = &mut self.aggregates[number] else {
            return functions::results(call, &self.rows, places, frames, context);
        };
        match only_grows(&call.frame) {
            true => aggregate.growing(&self.rows, frames()?.into_iter().map(|[whole, ..]| whole), context),
            false => aggregate.sliding(&self.rows, &frames()?, context),
        }
    }
}

/// Whether each row's frame has all rows of the one before.
fn only_grows(frame: &Frame) -> bool {
    matches!(frame.start, FrameBound::Unbounded) && frame.exclusion == Exclusion::NoOthers
}

/// How many rows to take after `batch`, which was to have up to `batch_rows`.
fn next_batch_rows(batch_rows: usize, batch: &Batch, batch_bytes: usize) -> usize {
    let fitting = batch_bytes.saturating_mul(batch.rows) / batch.bytes().max(1);
    fitting.min(2 * batch_rows).clamp(1, BATCH_ROWS)
}
