//! The merge join: both inputs are sorted by their keys, and are read side by side as far as rows are asked for.
//!
//! The right side is taken in chunks that end with a complete run of equal keys. The left rows below the key of the next run are
//! joined with the chunk, and then it is dropped. A run that does not fit in memory is spilled with the left rows of its key, and
//! the two are joined by a block nested loop. NULL keys match nothing.

use super::{
    Step,
    joined::{Joiner, NONE, Successors},
    keys::SortColumns,
    loop_join::LoopJoin,
    operator::{Environment, Operator},
    sort::key_columns,
    spill::{Run, RunWriter, Usage},
};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        types::DataType,
    },
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::{JoinKind, SortKey},
    },
};

/// Work of comparing two keys, in the units of [`fiber::charge`].
const COMPARISON_UNITS: usize = 10;

pub struct MergeJoin {
    left: SortedInput,
    right: SortedInput,
    residual: Option<Expr>,
    /// Has the chunk.
    joiner: Joiner,
    chunk_keys: SortColumns,
    /// The first row of the chunk that is not below the latest left row.
    cursor: usize,
    /// The right rows after the chunk. They have one key, and more of them may come.
    open: Batch,
    open_bytes: usize,
    /// That key, as columns of one row. `None` before the first right row, after a spilled run, and after the last row.
    bound: Option<Vec<Column>>,
    phase: Phase,
    held: usize,
    usage: Usage,
}

enum Phase {
    /// Reads the right side until a run of equal keys is complete.
    Filling,
    Probing,
    /// Spills the rest of a long run, and then the left rows of its key.
    SpillingRight(RunWriter),
    SpillingLeft(RunWriter, Run),
    Looping(Box<LoopJoin>),
    Ended,
}

/// One side, with the batch at hand.
struct SortedInput {
    /// `None` once it has ended.
    operator: Option<Box<Operator>>,
    types: Vec<DataType>,
    order: Vec<SortKey>,
    batch: Batch,
    keys: SortColumns,
    /// The first row of `batch` that is not taken.
    row: usize,
}

fn keys_of(order: &[SortKey], batch: &Batch, context: &Context) -> Result<SortColumns> {
    let columns = if batch.rows == 0 { Vec::new() } else { key_columns(order, batch, context)? };
    Ok(SortColumns::new(columns, &order.iter().collect::<Vec<_>>()))
}

fn has_null(keys: &[Column], row: usize) -> bool {
    keys.iter().any(|column| column.is_null(row))
}

impl SortedInput {
    fn new((operator, types): (Box<Operator>, Vec<DataType>), order: Vec<SortKey>) -> SortedInput {
        let keys = SortColumns::new(Vec::new(), &[]);
        SortedInput { operator: Some(operator), types, order, batch: Batch::default(), keys, row: 0 }
    }

    /// Rows at hand.
    fn remaining(&self) -> usize {
        self.batch.rows - self.row
    }

    /// Gets rows unless some are at hand or the input has ended. Gives the step that must be passed on first, if any.
    fn fill(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Some(operator) = self.operator.as_mut().filter(|_| self.row >= self.batch.rows) else { return Ok(None) };
        match operator.next(environment)? {
            Step::Batch(batch) if batch.rows > 0 => {
                self.keys = keys_of(&self.order, &batch, &environment.context)?;
                (self.batch, self.row) = (batch, 0);
            }
            Step::Done => self.operator = None,
            step => return Ok(Some(step)),
        }
        Ok(None)
    }

    /// How many of the rows at hand come before a key, or with `includes_equal` not after it.
    fn count_before(&self, key: &[Column], includes_equal: bool) -> usize {
        let (mut low, mut high) = (self.row, self.batch.rows);
        while low < high {
            let middle = low + (high - low) / 2;
            let order = self.keys.compare_with(middle, key, 0);
            (low, high) =
                if order.is_lt() || includes_equal && order.is_eq() { (middle + 1, high) } else { (low, middle) };
        }
        low - self.row
    }

    fn take(&mut self, count: usize) -> Batch {
        self.row += count;
        self.batch.slice(self.row - count, count)
    }
}

impl MergeJoin {
    /// `order` is that of the left rows, with one entry for each key.
    pub fn new(
        left: (Box<Operator>, Vec<DataType>),
        right: (Box<Operator>, Vec<DataType>),
        kind: JoinKind,
        (keys, order): (&[(Expr, Expr)], &[SortKey]),
        residual: Option<Expr>,
    ) -> MergeJoin {
        let both = |((left, right), like): (&(Expr, Expr), &SortKey)| {
            (SortKey { expression: left.clone(), ..*like }, SortKey { expression: right.clone(), ..*like })
        };
        let (left_order, right_order) = keys.iter().zip(order).map(both).unzip();
        MergeJoin {
            joiner: Joiner::new(kind, residual.clone(), left.1.clone(), right.1.clone()),
            left: SortedInput::new(left, left_order),
            right: SortedInput::new(right, right_order),
            residual,
            chunk_keys: SortColumns::new(Vec::new(), &[]),
            cursor: 0,
            open: Batch::default(),
            open_bytes: 0,
            bound: None,
            phase: Phase::Filling,
            held: 0,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if environment.spill.has_work() {
                return Ok(Step::Spill);
            }
            let step = match &mut self.phase {
                Phase::Filling => self.fill(environment)?,
                Phase::Probing => self.probe(environment)?,
                Phase::SpillingRight(_) | Phase::SpillingLeft(..) => self.spill(environment)?,
                Phase::Looping(join) => match join.next(environment)? {
                    Step::Done => {
                        self.usage.add(join.usage());
                        self.phase = Phase::Filling;
                        None
                    }
                    step => Some(step),
                },
                Phase::Ended => return environment.memory.change(&mut self.held, 0).map(|()| Step::Done),
            };
            if let Some(step) = step {
                return Ok(step);
            }
        }
    }

    fn fill(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        if let Some(step) = self.right.fill(environment)? {
            return Ok(Some(step));
        }
        let remaining = self.right.remaining();
        let goes_on = |bound: &Vec<Column>| !has_null(bound, 0) && self.right.count_before(bound, true) == remaining;
        if remaining == 0 || !self.bound.as_ref().is_some_and(goes_on) {
            self.begin_chunk(&environment.context)?;
        }
        let rest = self.right.take(self.right.remaining());
        if rest.rows > 0 {
            self.open_bytes += rest.bytes();
            self.open.append(&rest);
        }
        // The rows are there twice while they become a chunk or are written.
        if matches!(self.phase, Phase::Filling) && environment.memory.is_tight(2 * self.open_bytes) {
            let mut writer = RunWriter::default();
            writer.push_blocks(&std::mem::take(&mut self.open), &mut environment.spill, &mut environment.memory);
            (self.phase, self.open_bytes) = (Phase::SpillingRight(writer), 0);
        }
        let held = self.joiner.bytes() + self.chunk_keys.held_bytes() + self.open_bytes;
        self.usage.note_memory(held);
        environment.memory.note(&mut self.held, held);
        Ok(environment.is_spent().then(|| Step::Batch(Batch::default())))
    }

    /// Makes a chunk of the open run and of the complete runs among the right rows at hand.
    fn begin_chunk(&mut self, context: &Context) -> Result<()> {
        self.bound = (self.right.remaining() > 0).then(|| self.right.keys.last_row());
        let count = match &self.bound {
            Some(bound) if !has_null(bound, 0) => self.right.count_before(bound, false),
            // Rows that match nothing need not be together.
            _ => self.right.remaining(),
        };
        self.joiner.add_right(&std::mem::take(&mut self.open));
        self.joiner.add_right(&self.right.take(count));
        let keys = keys_of(&self.right.order, &self.joiner.right, context)?;
        let rows = self.joiner.right.rows;
        let successor = |next: usize| {
            fiber::charge(COMPARISON_UNITS);
            if next < rows && keys.compare(next - 1, next).is_eq() { next as u32 } else { NONE }
        };
        self.joiner.successors = Successors::Chains((1..=rows).map(successor).collect());
        self.joiner.finish_right();
        self.joiner.keep_left_order();
        (self.chunk_keys, self.cursor, self.open_bytes, self.phase) = (keys, 0, 0, Phase::Probing);
        Ok(())
    }

    fn probe(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        if self.joiner.is_probing() {
            let batch = self.joiner.advance(&environment.context, environment.memory.batch_bytes())?;
            return Ok((batch.rows > 0 || environment.is_spent()).then_some(Step::Batch(batch)));
        }
        let is_past_right = self.bound.is_none() && self.cursor >= self.chunk_keys.rows();
        if !is_past_right || self.joiner.keeps_left() {
            if let Some(step) = self.left.fill(environment)? {
                return Ok(Some(step));
            }
            let count = self.bound.as_ref().map_or(self.left.remaining(), |bound| self.left.count_before(bound, false));
            if count > 0 {
                let starts = self.starts(count);
                self.joiner.probe(self.left.take(count), starts);
                return Ok(None);
            }
        }
        if let Some(batch) = self.joiner.sweep(environment.memory.batch_bytes()) {
            return Ok(Some(Step::Batch(batch)));
        }
        let has_ended = self.bound.is_none() || self.left.remaining() == 0 && !self.joiner.keeps_right();
        (self.joiner, self.chunk_keys) = (self.joiner.renewed(), SortColumns::new(Vec::new(), &[]));
        self.phase = if has_ended { Phase::Ended } else { Phase::Filling };
        Ok(None)
    }

    /// The first row of the chunk with the key of each of the next left rows.
    fn starts(&mut self, count: usize) -> Vec<u32> {
        let (keys, rows) = (self.left.keys.columns(), self.chunk_keys.rows());
        let start = |row: usize| {
            while self.cursor < rows {
                fiber::charge(COMPARISON_UNITS);
                let order = self.chunk_keys.compare_with(self.cursor, keys, row);
                if order.is_ge() {
                    return if order.is_eq() && !has_null(keys, row) { self.cursor as u32 } else { NONE };
                }
                self.cursor += 1;
            }
            NONE
        };
        (self.left.row..self.left.row + count).map(start).collect()
    }

    /// Spills more rows with the key of a long run. All rows before that key have been joined.
    fn spill(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let (input, writer) = match &mut self.phase {
            Phase::SpillingRight(writer) => (&mut self.right, writer),
            Phase::SpillingLeft(writer, _) => (&mut self.left, writer),
            _ => return Ok(None),
        };
        if let Some(step) = input.fill(environment)? {
            return Ok(Some(step));
        }
        let count = self.bound.as_ref().map_or(0, |bound| input.count_before(bound, true));
        if count > 0 {
            writer.push(&input.take(count), &mut environment.spill, &mut environment.memory);
            return Ok(environment.is_spent().then(|| Step::Batch(Batch::default())));
        }
        let run = std::mem::take(writer).finish(&mut environment.spill, &mut environment.memory);
        self.usage.disk_bytes += run.bytes;
        self.phase = match std::mem::replace(&mut self.phase, Phase::Ended) {
            Phase::SpillingLeft(_, right) => {
                self.bound = None;
                let left = (Box::new(Operator::Spilled(run)), self.left.types.clone());
                let right = (Box::new(Operator::Spilled(right)), self.right.types.clone());
                Phase::Looping(Box::new(LoopJoin::new(left, right, self.joiner.kind(), self.residual.clone())))
            }
            _ => Phase::SpillingLeft(RunWriter::default(), run),
        };
        Ok(None)
    }
}
