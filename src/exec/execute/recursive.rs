//! A recursive WITH query. Rows are put out as they are made, so a LIMIT above ends the recursion.
//!
//! The recursive term runs once for each iteration and reads the rows of the previous one, its work table. The first of them are in
//! its slot. Those that do not fit in memory go to a file that the driver hands to the run.
//!
//! A driver whose term maps each row by itself may run several iterations at once. Their number doubles from run to run, so a LIMIT
//! wastes no more iterations than it has used. With UNION the driver may then expand a duplicate, but only into further duplicates.

use super::{
    Step,
    inner::Inner,
    operator::{Environment, Operator},
    seen_rows::SeenRows,
    spill::{Usage, block_bytes},
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData, value_bytes},
        fiber,
        limits::BATCH_ROWS,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
};

/// The rows that one run reads, those that it makes and the operators of the term share what an operator may hold.
const WORK_TABLE_SHARE: usize = 4;
/// The most iterations of one run.
const ITERATIONS_MAX: i64 = 256;

pub(crate) struct RecursiveUnion {
    /// `None` once it has ended.
    initial: Option<Box<Operator>>,
    inner: Inner,
    /// The rows so far, if duplicates are dropped.
    seen: Option<SeenRows>,
    /// The first rows of this iteration, which the next one reads.
    produced: Records,
    /// Set once `produced` is full: the rows of the next block to spill.
    overflow: Option<Records>,
    /// Of the records that the current run reads.
    working_bytes: usize,
    /// The initial plan or the latest run has not ended.
    is_running: bool,
    /// How many iterations the next run may do, and the most that this grows to.
    iterations: i64,
    iterations_max: i64,
    held: usize,
    usage: Usage,
}

#[derive(Default)]
struct Records {
    values: Vec<Value>,
    bytes: usize,
}

impl Records {
    fn add(&mut self, batch: &Batch, row: usize) {
        let record = Value::Record(batch.row(row).into());
        let bytes = value_bytes(&record);
        fiber::charge(bytes);
        self.bytes += bytes;
        self.values.push(record);
    }
}

impl RecursiveUnion {
    pub fn new(initial: Box<Operator>, inner: Inner, is_distinct: bool) -> RecursiveUnion {
        let may_run_ahead = !is_distinct || inner.types.iter().all(has_one_spelling);
        RecursiveUnion {
            iterations: 1,
            iterations_max: if may_run_ahead { ITERATIONS_MAX } else { 1 },
            initial: Some(initial),
            seen: is_distinct.then(|| SeenRows::new(inner.types.clone())),
            inner,
            produced: Records::default(),
            overflow: None,
            working_bytes: 0,
            is_running: true,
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
            if let Some(seen) = &mut self.seen {
                let is_full = seen.is_full(environment);
                if seen.has_candidates() && (is_full || !self.is_running || seen.is_checking()) {
                    return match seen.check(environment)? {
                        Step::Batch(batch) => self.keep((batch, 0), environment),
                        step => Ok(step),
                    };
                }
                if is_full {
                    self.usage.disk_bytes += seen.spill(environment);
                    self.count_memory(environment)?;
                    continue;
                }
            }
            if !self.is_running {
                match self.start_run(environment)? {
                    Some(step) => return Ok(step),
                    None => continue,
                }
            }
            let step = match &mut self.initial {
                Some(initial) => initial.next(environment)?,
                None => self.inner.next(environment)?,
            };
            match step {
                Step::Batch(batch) if batch.rows > 0 => {
                    let expanded = std::mem::take(&mut environment.inputs[self.inner.source].expanded);
                    let new = self.new_rows(batch, expanded);
                    return self.keep(new, environment);
                }
                Step::Done => (self.initial, self.is_running, self.working_bytes) = (None, false, 0),
                other => return Ok(other),
            }
        }
    }

    /// Starts the term on the rows of the iteration that has ended. Gives the last step if there are none.
    fn start_run(&mut self, environment: &mut Environment) -> Result<Option<Step>> {
        self.spill_block(environment);
        self.overflow = None;
        let records = std::mem::take(&mut self.produced);
        if records.values.is_empty() {
            self.seen.take().into_iter().for_each(|seen| seen.discard(environment));
            environment.memory.change(&mut self.held, 0)?;
            return Ok((!environment.spill.has_work()).then_some(Step::Done));
        }
        (self.working_bytes, self.is_running) = (records.bytes, true);
        self.inner.start(vec![Value::array(records.values), Value::Int8(self.iterations)], environment);
        self.iterations = self.iterations_max.min(2 * self.iterations);
        Ok(None)
    }

    /// Drops the duplicates from a batch whose first rows are expanded, and tells how many of those are left.
    fn new_rows(&mut self, batch: Batch, expanded: usize) -> (Batch, usize) {
        let Some(seen) = &mut self.seen else { return (batch, expanded) };
        let (new, expanded) = if expanded == 0 {
            (seen.add(&batch), 0)
        } else {
            let mut new = seen.add(&batch.slice(0, expanded));
            let left = new.rows;
            if expanded < batch.rows {
                new.append(&seen.add(&batch.slice(expanded, batch.rows)));
            }
            (new, left)
        };
        if new.rows < batch.rows {
            self.iterations = 1;
        }
        (new, expanded)
    }

    /// Gives new rows, and keeps those after the expanded ones for the next iteration.
    fn keep(&mut self, (batch, expanded): (Batch, usize), environment: &mut Environment) -> Result<Step> {
        let block_bytes = block_bytes(environment.memory.operator_bytes());
        for row in expanded..batch.rows {
            let Some(overflow) = &mut self.overflow else {
                self.produced.add(&batch, row);
                let is_full = environment.memory.is_tight(WORK_TABLE_SHARE * self.produced.bytes);
                self.overflow = is_full.then(Records::default);
                continue;
            };
            overflow.add(&batch, row);
            if overflow.bytes >= block_bytes || overflow.values.len() >= BATCH_ROWS {
                self.spill_block(environment);
            }
        }
        self.count_memory(environment).map(|()| Step::Batch(batch))
    }

    fn spill_block(&mut self, environment: &mut Environment) {
        let Some(block) = self.overflow.as_mut().map(std::mem::take).filter(|block| !block.values.is_empty()) else {
            return;
        };
        let block = Batch::from_columns(vec![Column { data: ColumnData::Values(block.values), nulls: None }]);
        self.usage.disk_bytes += environment.spill.write_work_table(self.inner.source, &block, &mut environment.memory);
    }

    fn count_memory(&mut self, environment: &mut Environment) -> Result<()> {
        let (seen, overflow) = (self.seen.as_ref().map(SeenRows::bytes), self.overflow.as_ref().map(|it| it.bytes));
        let held = self.produced.bytes + self.working_bytes + seen.unwrap_or(0) + overflow.unwrap_or(0);
        self.usage.note_memory(held);
        environment.memory.change(&mut self.held, held)
    }
}

/// Whether no expression can tell equal values of a type apart, as it can 1.0 and 1.00.
fn has_one_spelling(data_type: &DataType) -> bool {
    use TypeKind as K;
    let is_text = matches!(data_type.kind, K::Text | K::Varchar) && data_type.modifier == -1;
    let is_time = matches!(data_type.kind, K::Date | K::Timestamp | K::Timestamptz);
    is_text || is_time || data_type.kind.is_integer() || matches!(data_type.kind, K::Bool | K::Uuid)
}
