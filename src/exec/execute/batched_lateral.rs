//! The dependent join with a [`Batched`] plan: runs that plan once for a chunk of outer rows, or else the inner plan for each of them.
//!
//! Either way the rows come out in the order of the outer rows.

use super::{
    Step,
    inner::Inner,
    joined::{beside, nulls},
    operator::{Environment, Operator},
};
use crate::{
    base::{batch::Batch, limits::BATCH_ROWS, value::Value},
    error::{Error, Result},
    sql::{
        expr::project,
        plan::coordinated::{Batched, Lateral},
    },
};

/// Each chunk may have so many times the rows of the one before. The first has one row, for a reader that wants few.
const CHUNK_GROWTH: usize = 16;

pub(crate) struct BatchedLateral {
    outer: Box<Operator>,
    single: Inner,
    batched: Inner,
    lateral: Lateral,
    rows_min: usize,
    /// Outer rows behind the chunk.
    waiting: Batch,
    chunk_rows: usize,
    chunk: Chunk,
    held: usize,
}

/// Outer rows at work.
#[derive(Default)]
struct Chunk {
    outer: Batch,
    is_batched: bool,
    is_running: bool,
    /// The outer rows before this one have got all their inner rows.
    finished: u32,
    /// The outer rows from this one on have not come out yet.
    unseen: u32,
    /// The inner rows that came last, and then a row of NULLs.
    inner: Batch,
    /// The outer row of each, ascending.
    numbers: Vec<u32>,
    /// How many of them have come out.
    joined: usize,
    /// Rows that may come out at once: each has a copy of its outer row, which may be long.
    rows_max: usize,
}

impl BatchedLateral {
    /// `batched` runs the plan for chunks of at least `rows_min` rows. It gives a row without columns if that has failed.
    pub fn new(outer: Box<Operator>, single: Inner, batched: Inner, lateral: Lateral, rows_min: usize) -> Self {
        let (waiting, chunk) = (Batch::default(), Chunk::default());
        BatchedLateral { outer, single, batched, lateral, rows_min, waiting, chunk_rows: 1, chunk, held: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if let Some(batch) = self.chunk.next_rows(self.lateral.is_left) {
                return Ok(Step::Batch(batch));
            }
            if self.chunk.finished as usize >= self.chunk.outer.rows {
                if self.waiting.rows == 0 {
                    match self.outer.next(environment)? {
                        Step::Batch(batch) if batch.rows > 0 => self.waiting = batch,
                        other => return Ok(other),
                    }
                }
                self.next_chunk(environment)?;
            }
            if !self.chunk.is_running {
                self.start(environment)?;
            }
            let chunk = &mut self.chunk;
            let running = if chunk.is_batched { &self.batched } else { &self.single };
            match running.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => chunk.take(batch)?,
                Step::Done => {
                    chunk.finished = if chunk.is_batched { chunk.outer.rows as u32 } else { chunk.finished + 1 };
                    chunk.is_running = false;
                }
                other => return Ok(other),
            }
        }
    }

    fn next_chunk(&mut self, environment: &mut Environment) -> Result<()> {
        let outer = self.waiting.slice(0, self.chunk_rows);
        self.waiting = self.waiting.slice(outer.rows, self.waiting.rows);
        self.chunk_rows = (CHUNK_GROWTH * self.chunk_rows).min(BATCH_ROWS);
        environment.memory.change(&mut self.held, outer.held_bytes() + self.waiting.held_bytes())?;
        let rows_max = (environment.memory.batch_bytes() / outer.row_bytes_max().max(1)).clamp(1, BATCH_ROWS);
        let (is_batched, inner) = (outer.rows >= self.rows_min, nulls(&self.single.types, 1));
        self.chunk = Chunk { outer, is_batched, inner, rows_max, ..Chunk::default() };
        Ok(())
    }

    fn start(&mut self, environment: &mut Environment) -> Result<()> {
        let chunk = &mut self.chunk;
        chunk.is_running = true;
        if chunk.is_batched {
            let keys = project(&self.lateral.keys, &chunk.outer, &environment.context)?;
            self.batched.start(vec![Batched::domain((0..keys.rows).map(|row| keys.row(row)))], environment);
        } else {
            let row = chunk.outer.slice(chunk.finished as usize, 1);
            let keys = project(&self.lateral.keys, &row, &environment.context)?;
            self.single.start(keys.row(0), environment);
        }
        Ok(())
    }
}

impl Chunk {
    /// Takes rows of the current run.
    fn take(&mut self, mut batch: Batch) -> Result<()> {
        self.numbers = if !self.is_batched {
            vec![self.finished; batch.rows]
        } else if let Some(numbers) = batch.columns.pop() {
            let number = |value: Value| u32::try_from(value.as_integer()?).ok();
            let numbers: Option<Vec<u32>> = numbers.values().map(number).collect();
            numbers.ok_or_else(|| Error::internal("a row of a batched plan has no outer row"))?
        } else {
            (self.is_batched, self.is_running) = (false, false);
            return Ok(());
        };
        batch.push_row(std::iter::repeat(Value::Null));
        (self.inner, self.joined) = (batch, 0);
        Ok(())
    }

    /// The rows that can come out without more inner rows.
    fn next_rows(&mut self, is_left: bool) -> Option<Batch> {
        let (mut lefts, mut rights) = (Vec::new(), Vec::new());
        while lefts.len() < self.rows_max {
            let next = self.numbers.get(self.joined).copied();
            if is_left && self.unseen < next.unwrap_or(self.finished) {
                lefts.push(self.unseen);
                rights.push(self.numbers.len() as u32);
                self.unseen += 1;
            } else if let Some(number) = next {
                lefts.push(number);
                rights.push(self.joined as u32);
                (self.joined, self.unseen) = (self.joined + 1, number + 1);
            } else {
                break;
            }
        }
        (!lefts.is_empty()).then(|| beside(self.outer.take(&lefts), self.inner.take(&rights)))
    }
}
