//! The dependent join: runs an inner plan for each outer row.

use super::{
    Step,
    inner::Inner,
    joined::{beside, nulls},
    operator::{Environment, Operator},
};
use crate::{
    base::{batch::Batch, limits::BATCH_ROWS},
    error::Result,
    sql::{expr::project, plan::coordinated::Lateral},
};

pub(crate) struct LateralJoin {
    outer: Box<Operator>,
    inner: Inner,
    lateral: Lateral,
    batch: Batch,
    /// The row of `batch` that the inner plan runs for, or will.
    row: usize,
    /// Whether that run has had rows; `None` before it starts.
    has_rows: Option<bool>,
    /// Inner rows that are not joined yet: each takes a copy of the outer row, which may be long.
    pending: Batch,
    joined: usize,
    held: usize,
}

impl LateralJoin {
    pub fn new(outer: Box<Operator>, inner: Inner, lateral: Lateral) -> LateralJoin {
        let (batch, pending) = (Batch::default(), Batch::default());
        LateralJoin { outer, inner, lateral, batch, row: 0, has_rows: None, pending, joined: 0, held: 0 }
    }

    /// Whether it has one outer row, and passes on the inner ones.
    pub fn is_gate(&self) -> bool {
        self.lateral.is_gate
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        loop {
            if self.joined < self.pending.rows {
                let fitting = environment.memory.batch_bytes() / self.batch.row_bytes(self.row).max(1);
                let inner = self.pending.slice(self.joined, fitting.clamp(1, BATCH_ROWS));
                self.joined += inner.rows;
                return Ok(Step::Batch(beside(self.batch.take(&vec![self.row as u32; inner.rows]), inner)));
            }
            if self.row >= self.batch.rows {
                match self.outer.next(environment)? {
                    Step::Batch(batch) if batch.rows > 0 => (self.batch, self.row) = (batch, 0),
                    other => return Ok(other),
                }
                environment.memory.change(&mut self.held, self.batch.held_bytes())?;
            }
            if self.has_rows.is_none() {
                let keys = project(&self.lateral.keys, &self.batch.slice(self.row, 1), &environment.context)?;
                self.inner.start(keys.row(0), environment);
                self.has_rows = Some(false);
            }
            match self.inner.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => {
                    (self.pending, self.joined, self.has_rows) = (batch, 0, Some(true));
                }
                Step::Done => {
                    let (row, had_rows) = (self.row, self.has_rows.take() == Some(true));
                    self.row += 1;
                    if self.lateral.is_left && !had_rows {
                        return Ok(Step::Batch(beside(self.batch.slice(row, 1), nulls(&self.inner.types, 1))));
                    }
                }
                other => return Ok(other),
            }
        }
    }
}
