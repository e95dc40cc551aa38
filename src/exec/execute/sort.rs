//! ORDER BY: keeps all rows, then puts them out in order. Stable.
//!
//! Rows that do not fit in memory are sorted and put aside as a run ([`super::spill`]); the runs are merged at the end, some
//! of them at once, in the order they were written, so that equal rows stay as they came. The values of keys that are
//! not columns are put aside with the rows: they are computed once.

use super::{
    Step,
    halves::keys_or_halve,
    keys::SortColumns,
    merge::Merge,
    normalized::SORTING_ROW_BYTES,
    operator::{Environment, Operator},
    spill::{Fetched, Run, RunWriter, Usage, block_bytes},
};
use crate::{
    base::{
        batch::{Batch, Column, rows_within},
        limits::{BATCH_ROWS, MERGE_RUNS_MAX, SPILL_BLOCK_ROWS_MAX},
    },
    error::Result,
    sql::{
        expr::{Context, Expr, evaluate},
        plan::SortKey,
    },
};
use std::borrow::Cow;

/// Blocks of a run that is being merged, and what is made of them, as shares of what an operator may hold.
const BLOCKS_PER_RUN: usize = 4;

pub struct Sort {
    input: Box<Operator>,
    keys: Vec<SortKey>,
    rows: Batch,
    /// Rows of the input that wait until those at hand are spilled.
    waiting: Option<Batch>,
    sort: Option<SortColumns>,
    /// What single values of the rows and keys hold.
    outside_bytes: usize,
    held: usize,
    phase: Phase,
    /// Sorted runs, in the order of the rows in them.
    runs: Vec<Run>,
    /// Where the next runs to be merged into one stand.
    place: usize,
    /// The longest block written: a single row may be longer than a block should be.
    block_bytes_max: usize,
    usage: Usage,
}

enum Phase {
    Taking,
    /// The rows at hand go to a run; `ended` if there will be no more.
    Writing {
        order: Vec<u32>,
        written: usize,
        run: Run,
        ended: bool,
    },
    /// All rows fit in memory.
    Emitting {
        order: Vec<u32>,
        emitted: usize,
    },
    Merging(Box<Merging>),
    Ended,
}

/// Runs that are merged: into another one, or those that are left, to be put out.
struct Merging {
    merge: Merge,
    inputs: Vec<Run>,
    into: Option<RunWriter>,
}

impl Sort {
    pub fn new(input: Box<Operator>, keys: Vec<SortKey>) -> Sort {
        Sort {
            input,
            keys,
            rows: Batch::default(),
            waiting: None,
            sort: None,
            outside_bytes: 0,
            held: 0,
            phase: Phase::Taking,
            runs: Vec::new(),
            place: 0,
            block_bytes_max: 0,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// No more rows are wanted.
    pub fn stop(&mut self, environment: &mut Environment) {
        (self.rows, self.sort, self.phase) = (Batch::default(), None, Phase::Ended);
        environment.memory.note(&mut self.held, 0);
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            let step = match &mut self.phase {
                Phase::Taking => self.take_more(environment)?,
                Phase::Writing { .. } => self.write_block(environment)?,
                Phase::Emitting { .. } => Some(self.emit(environment.memory.batch_bytes())),
                Phase::Merging(_) => self.merge(environment)?,
                Phase::Ended => {
                    environment.memory.change(&mut self.held, 0)?;
                    Some(Step::Done)
                }
            };
            match step {
                None => {}
                Some(Step::Done) if !matches!(self.phase, Phase::Ended) => self.phase = Phase::Ended,
                Some(step) => return Ok(step),
            }
        }
    }

    fn take_more(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        match self.waiting.take().map_or_else(|| self.input.next(environment), |batch| Ok(Step::Batch(batch)))? {
            Step::Batch(batch) if environment.memory.is_tight(self.held) => {
                self.waiting = Some(batch);
                self.begin_run(false);
                Ok(None)
            }
            Step::Batch(batch) => {
                if let Some(columns) = keys_of_input(&self.keys, &batch, &mut self.input, &environment.context)? {
                    self.take(&batch, columns, environment);
                }
                if environment.memory.is_tight(self.held) {
                    self.begin_run(false);
                }
                Ok(environment.is_spent().then(|| Step::Batch(Batch::default())))
            }
            Step::Done if self.runs.is_empty() => {
                self.phase = Phase::Emitting { order: self.order(), emitted: 0 };
                Ok(None)
            }
            Step::Done => {
                self.begin_run(true);
                Ok(None)
            }
            step => Ok(Some(step)),
        }
    }

    /// Takes rows with the values of their keys.
    pub fn take(&mut self, batch: &Batch, columns: Vec<Column>, environment: &mut Environment) {
        self.outside_bytes += batch.outside_bytes() + columns.iter().map(Column::outside_bytes).sum::<usize>();
        match &mut self.sort {
            Some(sort) => sort.append(&columns),
            None => self.sort = Some(SortColumns::new(columns, &self.keys.iter().collect::<Vec<_>>())),
        }
        self.rows.append(batch);
        let sort = self.sort.as_ref().map_or(0, SortColumns::held_bytes);
        let held = self.rows.held_bytes() + sort + self.outside_bytes + self.rows.rows * SORTING_ROW_BYTES;
        self.usage.note_memory(held);
        environment.memory.note(&mut self.held, held);
    }

    /// Takes rows from another operator instead of the input, which must be empty. They are spilled by [`Sort::write_pushed`].
    pub fn push(&mut self, batch: &Batch, columns: Vec<Column>, environment: &mut Environment) {
        self.take(batch, columns, environment);
        if environment.memory.is_tight(self.held) {
            self.begin_run(false);
        }
    }

    /// Spills some of the pushed rows if that is due. Before more are pushed, it must be called until it gives false.
    pub fn write_pushed(&mut self, environment: &mut Environment) -> Result<bool> {
        if !matches!(self.phase, Phase::Writing { ended: false, .. }) {
            return Ok(false);
        }
        self.write_block(environment).map(|_| true)
    }

    /// The order of the rows at hand.
    fn order(&self) -> Vec<u32> {
        let sorted = self.sort.as_ref().map(SortColumns::sorted).filter(|order| !order.is_empty());
        // Without keys the rows stay as they came.
        sorted.unwrap_or_else(|| (0..self.rows.rows as u32).collect())
    }

    fn emit(&mut self, batch_bytes: usize) -> Step {
        let Phase::Emitting { order, emitted } = &mut self.phase else { return Step::Done };
        self.sort = None;
        let next = order[*emitted..].iter().take(BATCH_ROWS).map(|&row| row as usize);
        let end = *emitted + rows_within(&self.rows.columns, next, batch_bytes);
        if *emitted >= end {
            self.rows = Batch::default();
            return Step::Done;
        }
        let batch = self.rows.take(&order[*emitted..end]);
        *emitted = end;
        Step::Batch(batch)
    }

    /// Puts the rows at hand aside.
    fn begin_run(&mut self, ended: bool) {
        self.phase = Phase::Writing { order: self.order(), written: 0, run: Run::default(), ended };
    }

    /// Writes the next block of a run; after the last, goes on with more rows or with merging.
    fn write_block(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Phase::Writing { order, written, run, ended } = &mut self.phase else { return Ok(None) };
        if *written < order.len() {
            let block = block_bytes(environment.memory.operator_bytes());
            let keys = self.keys.iter().zip(self.sort.iter().flat_map(SortColumns::columns));
            let computed: Vec<&Column> = keys.filter(|(key, _)| !is_column(key)).map(|(_, column)| column).collect();
            let next = order[*written..].iter().take(SPILL_BLOCK_ROWS_MAX).map(|&row| row as usize);
            let end = *written + rows_within(self.rows.columns.iter().chain(computed.iter().copied()), next, block);
            let rows = &order[*written..end];
            let mut batch = self.rows.take(rows);
            batch.columns.extend(computed.iter().map(|column| column.take(rows)));
            self.block_bytes_max = self.block_bytes_max.max(batch.bytes());
            environment.spill.write(run, &batch, &mut environment.memory);
            *written = end;
            return Ok(Some(Step::Spill));
        }
        let (run, ended) = (std::mem::take(run), *ended);
        if run.rows > 0 {
            self.usage.disk_bytes += run.bytes;
            self.runs.push(run);
        }
        (self.rows, self.sort, self.outside_bytes) = (self.rows.slice(0, 0), None, 0);
        environment.memory.change(&mut self.held, 0)?;
        self.usage.parts = self.usage.parts.max(self.runs.len() as u32);
        match ended {
            true => self.begin_merge(environment),
            false => self.phase = Phase::Taking,
        }
        Ok(None)
    }

    /// Merges all runs if they are few; else some of them into one.
    fn begin_merge(&mut self, environment: &mut Environment) {
        let operator_bytes = environment.memory.operator_bytes();
        // A block of long rows is there twice at most, as rows and as keys.
        let run_bytes = (block_bytes(operator_bytes) * BLOCKS_PER_RUN).max(2 * self.block_bytes_max);
        let most = (environment.memory.spilling_bytes() / run_bytes).clamp(2, MERGE_RUNS_MAX);
        let (inputs, into) = if self.runs.len() <= most {
            (std::mem::take(&mut self.runs), None)
        } else {
            // Neighbours only, and from front to back, so that the order of equal rows stays and runs grow evenly.
            if self.place + 2 > self.runs.len() {
                self.place = 0;
            }
            let count = most.min(self.runs.len() - most + 1).min(self.runs.len() - self.place);
            (self.runs.drain(self.place..self.place + count).collect(), Some(RunWriter::default()))
        };
        let merge = Merge::new(self.stored_keys(), inputs.len(), environment.context.clone());
        self.phase = Phase::Merging(Box::new(Merging { merge, inputs, into }));
    }

    /// The keys over rows as runs have them.
    fn stored_keys(&self) -> Vec<SortKey> {
        let mut position = self.rows.columns.len();
        let stored = |key: &SortKey| {
            if is_column(key) {
                return key.clone();
            }
            let expression = Expr::Column { position, data_type: key.expression.data_type() };
            position += 1;
            SortKey { expression, ..key.clone() }
        };
        self.keys.iter().map(stored).collect()
    }

    fn merge(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        let Phase::Merging(merging) = &mut self.phase else { return Ok(None) };
        let Merging { merge, inputs, into } = &mut **merging;
        let batch_bytes = match into {
            Some(_) => block_bytes(environment.memory.operator_bytes()),
            None => environment.memory.batch_bytes(),
        };
        match merge.next_within(batch_bytes)? {
            Step::Need(number) => {
                match environment.spill.read(&mut inputs[number])? {
                    Fetched::Wait => return Ok(Some(Step::Spill)),
                    Fetched::Batch(batch) => merge.feed(number, Some(batch))?,
                    Fetched::End => merge.feed(number, None)?,
                }
                let held = merge.bytes() + into.as_ref().map_or(0, RunWriter::bytes);
                self.usage.note_memory(held);
                environment.memory.change(&mut self.held, held)?;
                Ok(None)
            }
            Step::Batch(mut batch) => {
                let Some(writer) = into else {
                    batch.columns.truncate(self.rows.columns.len());
                    return Ok(Some(Step::Batch(batch)));
                };
                writer.push(&batch, &mut environment.spill, &mut environment.memory);
                Ok(environment.spill.has_work().then_some(Step::Spill))
            }
            step => {
                let Some(writer) = into.take() else { return Ok(Some(step)) };
                let run = writer.finish(&mut environment.spill, &mut environment.memory);
                self.usage.disk_bytes += run.bytes;
                self.runs.insert(self.place, run);
                self.place += 1;
                self.begin_merge(environment);
                Ok(environment.spill.has_work().then_some(Step::Spill))
            }
        }
    }
}

/// Whether a key stands in a column of the rows.
fn is_column(key: &SortKey) -> bool {
    matches!(key.expression, Expr::Column { .. })
}

/// The values of the keys for a batch of `input`; `None` if it has no rows, or comes again in halves.
pub(super) fn keys_of_input(
    keys: &[SortKey],
    batch: &Batch,
    input: &mut Operator,
    context: &Context,
) -> Result<Option<Vec<Column>>> {
    if batch.rows == 0 {
        return Ok(None);
    }
    let columns = keys_or_halve(keys.iter().map(|key| &key.expression), batch, input, context)?;
    Ok(columns.map(|columns| columns.into_iter().map(Cow::into_owned).collect()))
}

/// The values of the keys for each row.
pub(super) fn key_columns(keys: &[SortKey], batch: &Batch, context: &Context) -> Result<Vec<Column>> {
    keys.iter().map(|key| evaluate(&key.expression, batch, context)).collect()
}
