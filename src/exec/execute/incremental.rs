//! Sorting and aggregating rows that come sorted by the first keys.
//!
//! The input is cut into chunks that end where those keys change, about one for each batch. The ordinary operators then run anew for
//! each chunk, so a chunk that does not fit in memory is spilled as any other input is.

use super::{
    Step,
    aggregate::HashAggregate,
    compare_keys,
    operator::{Environment, Operator},
    sort::{Sort, key_columns},
    spill::Usage,
    top_n::TopN,
};
use crate::{
    base::{
        batch::{Batch, Column},
        fiber,
        types::DataType,
    },
    error::Result,
    sql::{
        expr::Context,
        plan::{AggregateMode, SortKey, coordinated::Incremental},
    },
};
use std::{cell::RefCell, rc::Rc};

/// Work of comparing one key of two rows, in the units of [`fiber::charge`].
const COMPARISON_UNITS: usize = 10;

pub(crate) struct Chunked {
    chunks: Rc<RefCell<Chunks>>,
    input_types: Vec<DataType>,
    plan: Incremental,
    /// The operators of the current chunk.
    running: Option<Operator>,
    /// Of the chunks before.
    usage: Usage,
}

/// The input as the operators of one chunk see it: it ends with that chunk.
pub(crate) struct Chunks {
    /// `None` once it has ended.
    input: Option<Box<Operator>>,
    keys: Vec<SortKey>,
    /// The keys of the last row that was read.
    last: Option<Vec<Column>>,
    /// The first rows of the next chunk.
    ahead: Option<Batch>,
    /// The current chunk has no more rows.
    is_cut: bool,
    held: usize,
}

impl Chunked {
    pub fn new(input: Box<Operator>, input_types: Vec<DataType>, plan: Incremental) -> Chunked {
        let keys = plan.presorted.clone();
        let chunks = Chunks { input: Some(input), keys, last: None, ahead: None, is_cut: true, held: 0 };
        Chunked { chunks: Rc::new(RefCell::new(chunks)), input_types, plan, running: None, usage: Usage::default() }
    }

    pub fn usage(&self) -> Usage {
        let mut usage = self.usage;
        usage.add(self.running.as_ref().map(Operator::usage).unwrap_or_default());
        usage
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if let Some(running) = &mut self.running {
                match running.next(environment)? {
                    Step::Done => (self.usage, self.running) = (self.usage(), None),
                    step => return Ok(step),
                }
            }
            // A chunk that was not cut is the last one, or a limit of zero has left it unread.
            if !std::mem::take(&mut self.chunks.borrow_mut().is_cut) {
                return Ok(Step::Done);
            }
            self.running = Some(self.operators(&environment.context)?);
        }
    }

    fn operators(&self, context: &Context) -> Result<Operator> {
        let Incremental { presorted: _, aggregation, keys, limit } = &self.plan;
        let mut input = Box::new(Operator::Chunk(self.chunks.clone()));
        if let Some((groups, calls)) = aggregation {
            let aggregate = HashAggregate::new(input, self.input_types.clone(), AggregateMode::Single, groups, calls)?;
            input = Box::new(Operator::Aggregate(Box::new(aggregate)));
        }
        Ok(match limit {
            Some(limit) => Operator::TopN(Box::new(TopN::new(input, keys.clone(), limit, context)?)),
            None => Operator::Sort(Box::new(Sort::new(input, keys.clone()))),
        })
    }
}

impl Chunks {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let Some(input) = self.input.as_mut().filter(|_| !self.is_cut) else { return Ok(Step::Done) };
        if let Some(batch) = self.ahead.take() {
            return environment.memory.change(&mut self.held, 0).map(|()| Step::Batch(batch));
        }
        let batch = match input.next(environment)? {
            Step::Batch(batch) if batch.rows > 0 => batch,
            Step::Done => {
                self.input = None;
                return Ok(Step::Done);
            }
            other => return Ok(other),
        };
        let Some(start) = self.start_of_last_value(&batch, &environment.context)? else {
            return Ok(Step::Batch(batch));
        };
        let ahead = batch.slice(start, batch.rows);
        environment.memory.note(&mut self.held, ahead.bytes());
        (self.ahead, self.is_cut) = (Some(ahead), true);
        Ok(Step::Batch(batch.slice(0, start)))
    }

    /// The first row with the keys of the last one. `None` if the keys have not changed.
    fn start_of_last_value(&mut self, batch: &Batch, context: &Context) -> Result<Option<usize>> {
        let (columns, end) = (key_columns(&self.keys, batch, context)?, batch.rows - 1);
        let before = self.last.replace(columns.iter().map(|column| column.slice(end, 1)).collect());
        let differs = |others: &[Column], row: usize| {
            fiber::charge(COMPARISON_UNITS * self.keys.len());
            let mut pairs = self.keys.iter().zip(columns.iter().zip(others));
            pairs.any(|(key, (own, other))| compare_keys(own, end, other, row, key).is_ne())
        };
        let within = (0..end).rev().find(|&row| differs(&columns, row)).map(|row| row + 1);
        Ok(within.or_else(|| before.filter(|before| differs(before, 0)).map(|_| 0)))
    }
}
