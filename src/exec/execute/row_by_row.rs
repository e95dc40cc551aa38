//! Hands on the rows of its input one at a time, so that a function with effects is called only for the rows that are needed,
//! and all calls for one row come before those for the next.

use super::{
    Step,
    operator::{Environment, Operator},
};
use crate::{base::batch::Batch, error::Result};

pub(crate) struct RowByRow {
    input: Box<Operator>,
    batch: Batch,
    row: usize,
}

impl RowByRow {
    /// The input, one row at a time.
    pub fn over(input: Box<Operator>) -> Box<Operator> {
        Box::new(Operator::RowByRow(RowByRow { input, batch: Batch::default(), row: 0 }))
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.row >= self.batch.rows {
            match self.input.next(environment)? {
                Step::Batch(batch) if batch.rows > 1 => (self.batch, self.row) = (batch, 0),
                other => return Ok(other),
            }
        }
        self.row += 1;
        Ok(Step::Batch(self.batch.slice(self.row - 1, 1)))
    }
}
