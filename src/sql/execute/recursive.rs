//! A recursive WITH query. Rows are put out as they are made, so a LIMIT above ends the recursion.
//!
//! The rows of the current and the previous iteration are in memory, and with UNION the keys of all rows so far.

use super::{
    Step,
    aggregate::groups::Groups,
    inner::Inner,
    operator::{Environment, Operator},
    spill::Usage,
};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        value::Value,
    },
    error::Result,
};

pub(crate) struct RecursiveUnion {
    /// `None` once it has ended.
    initial: Option<Box<Operator>>,
    inner: Inner,
    /// The rows so far, if duplicates are dropped.
    seen: Option<Groups>,
    /// The records of this iteration, which the next one reads.
    produced: Vec<Value>,
    produced_bytes: usize,
    /// Of the records that this iteration reads.
    working_bytes: usize,
    held: usize,
    usage: Usage,
}

impl RecursiveUnion {
    pub fn new(initial: Box<Operator>, inner: Inner, is_distinct: bool) -> RecursiveUnion {
        RecursiveUnion {
            initial: Some(initial),
            seen: is_distinct.then(|| Groups::new(inner.types.clone())),
            inner,
            produced: Vec::new(),
            produced_bytes: 0,
            working_bytes: 0,
            held: 0,
            usage: Usage { parts: 1, ..Usage::default() },
        }
    }

    pub fn usage(&self) -> Usage {
        self.usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            let step = match &mut self.initial {
                Some(initial) => initial.next(environment)?,
                None => self.inner.next(environment)?,
            };
            match step {
                Step::Batch(batch) if batch.rows > 0 => return self.take(batch, environment).map(Step::Batch),
                Step::Done if self.produced.is_empty() => {
                    self.seen = None;
                    environment.memory.change(&mut self.held, 0)?;
                    return Ok(Step::Done);
                }
                Step::Done => {
                    (self.initial, self.working_bytes) = (None, std::mem::take(&mut self.produced_bytes));
                    self.inner.start(vec![Value::array(std::mem::take(&mut self.produced))], environment);
                }
                other => return Ok(other),
            }
        }
    }

    /// Keeps the new rows of a batch for the next iteration, and gives them.
    fn take(&mut self, mut batch: Batch, environment: &mut Environment) -> Result<Batch> {
        if let Some(seen) = &mut self.seen {
            seen.assign(&batch.columns, batch.rows, &mut Vec::new());
            batch = batch.take(seen.fresh());
        }
        for row in 0..batch.rows {
            let record = Value::Record(batch.row(row).into());
            self.produced_bytes += value_bytes(&record);
            self.produced.push(record);
        }
        let held = self.produced_bytes + self.working_bytes + self.seen.as_ref().map_or(0, Groups::bytes);
        self.usage.note_memory(held);
        environment.memory.change(&mut self.held, held)?;
        Ok(batch)
    }
}
