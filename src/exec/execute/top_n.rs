//! The first rows of the order without sorting the rest.
//!
//! Rows are collected until there are well more than wanted, then the best are kept. From then on the worst of those
//! kept is a boundary that a new row must beat, so that nearly all rows cost one comparison.
//!
//! If those that are wanted do not fit in memory, they and all that follow are sorted after all, on disk.

use super::{
    Step,
    append::Append,
    keys::SortColumns,
    limit::count,
    normalized::SORTING_ROW_BYTES,
    operator::{Environment, Operator},
    sort::{Sort, keys_of_input},
    spill::Usage,
};
use crate::{
    base::{
        batch::{Batch, Column, rows_within},
        limits::BATCH_ROWS,
    },
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::SortKey,
    },
};

pub struct TopN {
    input: Box<Operator>,
    keys: Vec<SortKey>,
    limit: usize,
    rows: Batch,
    sort: Option<SortColumns>,
    /// Keys (as columns of one row) of the last of the rows that are kept, once there are enough.
    boundary: Option<Vec<Column>>,
    /// What single values of the rows hold, about.
    outside_bytes: usize,
    held: usize,
    ended: bool,
    emitted: usize,
    /// Instead of all this, when the rows do not fit in memory.
    sorted: Option<Box<Sort>>,
    usage: Usage,
}

impl TopN {
    pub fn new(input: Box<Operator>, keys: Vec<SortKey>, limit: &Expr, context: &Context) -> Result<TopN> {
        let limit = count(limit, context, "LIMIT")?.map_or(usize::MAX, |limit| limit.min(usize::MAX as u64) as usize);
        Ok(TopN {
            input,
            keys,
            limit,
            rows: Batch::default(),
            sort: None,
            boundary: None,
            outside_bytes: 0,
            held: 0,
            ended: false,
            emitted: 0,
            sorted: None,
            usage: Usage { parts: 1, ..Usage::default() },
        })
    }

    pub fn usage(&self) -> Usage {
        self.sorted.as_ref().map_or(self.usage, |sorted| sorted.usage())
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        while !self.ended && self.limit > 0 {
            if self.sorted.is_some() {
                return self.next_sorted(environment);
            }
            match self.input.next(environment)? {
                Step::Batch(batch) => {
                    self.take(batch, environment)?;
                    if environment.is_spent() {
                        return Ok(Step::Batch(Batch::default()));
                    }
                }
                step @ (Step::Need(_) | Step::Spill) => return Ok(step),
                Step::Done => {
                    self.keep_best();
                    self.ended = true;
                }
            }
        }
        if self.emitted >= self.rows.rows {
            self.rows = Batch::default();
            environment.memory.change(&mut self.held, 0)?;
            return Ok(Step::Done);
        }
        let next = self.emitted..self.rows.rows.min(self.emitted + BATCH_ROWS);
        let count = rows_within(&self.rows.columns, next, environment.memory.batch_bytes());
        let batch = self.rows.slice(self.emitted, count);
        self.emitted += batch.rows;
        Ok(Step::Batch(batch))
    }

    /// The next of all rows in order, up to the limit.
    fn next_sorted(&mut self, environment: &mut Environment) -> Result<Step> {
        let Some(sorted) = &mut self.sorted else { return Ok(Step::Done) };
        if self.emitted >= self.limit {
            sorted.stop(environment);
        }
        let step = sorted.next(environment)?;
        let Step::Batch(batch) = step else { return Ok(step) };
        let batch = batch.slice(0, self.limit - self.emitted);
        self.emitted += batch.rows;
        Ok(Step::Batch(batch))
    }

    /// Gives the rows at hand, and the input, to a sort.
    fn begin_sort(&mut self, environment: &mut Environment) {
        let input = std::mem::replace(&mut self.input, Box::new(Operator::Append(Append::new(Vec::new()))));
        let mut sorted = Sort::new(input, self.keys.clone());
        environment.memory.note(&mut self.held, 0);
        let keys = self.sort.take().map_or_else(Vec::new, SortColumns::into_columns);
        sorted.take(&std::mem::take(&mut self.rows), keys, environment);
        self.sorted = Some(Box::new(sorted));
    }

    fn take(&mut self, mut batch: Batch, environment: &mut Environment) -> Result<()> {
        let Some(mut columns) = keys_of_input(&self.keys, &batch, &mut self.input, &environment.context)? else {
            return Ok(());
        };
        if let (Some(boundary), true) = (&self.boundary, !columns.is_empty()) {
            let incoming = SortColumns::new(columns, &self.keys.iter().collect::<Vec<_>>());
            let better = incoming.before(boundary);
            if better.is_empty() {
                return Ok(());
            }
            columns = incoming.columns().iter().map(|column| column.take(&better)).collect();
            batch = batch.take(&better);
        }
        let columns_outside_bytes = columns.iter().map(Column::outside_bytes).sum::<usize>();
        match &mut self.sort {
            Some(sort) => sort.append(&columns),
            None => self.sort = Some(SortColumns::new(columns, &self.keys.iter().collect::<Vec<_>>())),
        }
        self.outside_bytes += batch.outside_bytes() + columns_outside_bytes;
        self.rows.append(&batch);
        let is_many = self.rows.rows > 2 * BATCH_ROWS || environment.memory.is_tight(self.bytes());
        if is_many && self.rows.rows > self.limit.saturating_mul(2) {
            self.keep_best();
        }
        let held = self.bytes();
        self.usage.note_memory(held);
        environment.memory.note(&mut self.held, held);
        if environment.memory.is_tight(held) {
            self.begin_sort(environment);
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let keys = self.sort.as_ref().map_or(0, SortColumns::held_bytes);
        self.rows.held_bytes() + keys + self.outside_bytes + self.rows.rows * SORTING_ROW_BYTES
    }

    /// Sorts what was collected and drops what is beyond the limit.
    fn keep_best(&mut self) {
        let Some(sort) = &mut self.sort else { return };
        let mut order = sort.sorted();
        if order.is_empty() {
            // No keys at all: any rows will do.
            order = (0..self.rows.rows as u32).collect();
        }
        order.truncate(self.limit);
        self.rows = self.rows.take(&order);
        sort.take(&order);
        self.outside_bytes = self.rows.outside_bytes() + sort.outside_bytes();
        if self.rows.rows == self.limit {
            self.boundary = Some(sort.last_row());
        }
    }
}
