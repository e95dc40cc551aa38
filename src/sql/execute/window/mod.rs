//! Window functions, over rows that are sorted by partition and order.
//!
//! The operator collects whole partitions in memory, and computes their results a batch at a time. Calls that only number the
//! rows need no partition in memory ([`numbering`]).

mod frame;
mod functions;
mod layout;
pub(super) mod numbering;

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
        plan::window::{Computed, Exclusion, FrameBound, Window, WindowCall},
    },
};
use frame::Framing;
use layout::{Keys, Layout, Place};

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
    complete: Option<Partitions>,
    batch_rows: usize,
    held: usize,
    usage: Usage,
}

/// Whole partitions whose results are being put out.
struct Partitions {
    rows: Batch,
    layout: Layout,
    /// By call, for those that are aggregates.
    aggregates: Vec<Option<FrameAggregate>>,
    emitted: usize,
    bytes: usize,
}

impl WindowAggregate {
    pub fn new(input: Box<Operator>, window: Window) -> WindowAggregate {
        WindowAggregate {
            input: Some(input),
            window,
            framings: Vec::new(),
            open: Batch::default(),
            open_outside_bytes: 0,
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
            let emitted = self.emit(environment)?;
            self.count_memory(environment)?;
            if let Some(batch) = emitted {
                return Ok(Step::Batch(batch));
            }
            let Some(input) = &mut self.input else { return Ok(Step::Done) };
            match input.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => self.take(&batch, &environment.context)?,
                Step::Done => {
                    self.input = None;
                    self.close(&environment.context)?;
                }
                other => return Ok(other),
            }
            if self.complete.is_none() && environment.is_spent() {
                return self.count_memory(environment).map(|()| Step::Batch(Batch::default()));
            }
        }
    }

    /// Adds rows, and closes the partitions before the last one that begins among them.
    fn take(&mut self, batch: &Batch, context: &Context) -> Result<()> {
        let keys = Keys::of(&self.window.partition, batch, context)?;
        let mut last_start = (1..batch.rows).rev().find(|&row| keys.differ(row - 1, &keys, row));
        if last_start.is_none() && self.open.rows > 0 {
            let before = self.open.slice(self.open.rows - 1, 1);
            last_start = Keys::of(&self.window.partition, &before, context)?.differ(0, &keys, 0).then_some(0);
        }
        let Some(start) = last_start else {
            self.append(batch);
            return Ok(());
        };
        self.append(&batch.slice(0, start));
        self.close(context)?;
        self.append(&batch.slice(start, batch.rows));
        Ok(())
    }

    fn append(&mut self, batch: &Batch) {
        self.open_outside_bytes += batch.outside_bytes();
        self.open.append(batch);
    }

    /// No more rows belong to the partitions in `open`.
    fn close(&mut self, context: &Context) -> Result<()> {
        let (rows, outside_bytes) = (std::mem::take(&mut self.open), std::mem::take(&mut self.open_outside_bytes));
        if rows.rows == 0 {
            return Ok(());
        }
        let layout = Layout::new(&self.window, &rows, context)?;
        let aggregate = |call: &WindowCall| match &call.computed {
            Computed::Aggregate(aggregate) => Some(FrameAggregate::new(aggregate, context.memory_bytes_max)),
            Computed::Function(..) => None,
        };
        let aggregates = self.window.calls.iter().map(aggregate).collect();
        let bytes = rows.held_bytes() + outside_bytes + layout.bytes();
        self.complete = Some(Partitions { rows, layout, aggregates, emitted: 0, bytes });
        Ok(())
    }

    /// The next rows of the complete partitions, with their results.
    fn emit(&mut self, environment: &Environment) -> Result<Option<Batch>> {
        self.complete.take_if(|complete| complete.emitted >= complete.rows.rows);
        let Some(complete) = &mut self.complete else { return Ok(None) };
        let (first, batch_bytes) = (complete.emitted, environment.memory.batch_bytes());
        let next = first..complete.rows.rows.min(first + self.batch_rows);
        let mut batch = complete.rows.slice(first, rows_within(&complete.rows.columns, next, batch_bytes));
        let places: Vec<Place> = (first..first + batch.rows).map(|row| complete.layout.place(row)).collect();
        for (number, (call, framing)) in self.window.calls.iter().zip(&self.framings).enumerate() {
            batch.columns.push(complete.results((number, call), framing, &places, &environment.context)?);
        }
        complete.emitted += batch.rows;
        let fitting = batch_bytes.saturating_mul(batch.rows) / batch.bytes().max(1);
        self.batch_rows = fitting.min(2 * self.batch_rows).clamp(1, BATCH_ROWS);
        Ok(Some(batch))
    }

    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        let of_aggregates = |it: &Partitions| it.aggregates.iter().flatten().map(FrameAggregate::bytes).sum::<usize>();
        let complete = self.complete.as_ref().map_or(0, |complete| complete.bytes + of_aggregates(complete));
        let held = self.open.held_bytes() + self.open_outside_bytes + complete;
        self.usage.note_memory(held);
        let hint = "A partition of a window must fit in memory. Select fewer columns, or use smaller partitions.";
        environment.memory.change(&mut self.held, held).map_err(|error| error.with_hint(hint))
    }
}

impl Partitions {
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
        let only_grows =
            matches!(call.frame.start, FrameBound::Unbounded) && call.frame.exclusion == Exclusion::NoOthers;
        match only_grows {
            true => aggregate.growing(&self.rows, frames()?.into_iter().map(|[whole, ..]| whole), context),
            false => aggregate.sliding(&self.rows, &frames()?, context),
        }
    }
}
