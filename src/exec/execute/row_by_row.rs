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
    /// It hands on as many rows at once as its reader is certain to take.
    pub follows_demand: bool,
}

impl RowByRow {
    /// The input, one row at a time.
    pub fn over(input: Box<Operator>) -> Box<Operator> {
        RowByRow::wrap(input, false)
    }

    pub fn wrap(input: Box<Operator>, follows_demand: bool) -> Box<Operator> {
        Box::new(Operator::RowByRow(RowByRow { input, batch: Batch::default(), row: 0, follows_demand }))
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let wanted = usize::try_from(environment.wanted).unwrap_or(usize::MAX).max(1);
        if self.row >= self.batch.rows {
            match self.input.next(environment)? {
                Step::Batch(batch) if batch.rows > wanted => (self.batch, self.row) = (batch, 0),
                other => return Ok(other),
            }
        }
        let rows = self.batch.slice(self.row, wanted.min(self.batch.rows - self.row));
        self.row += rows.rows;
        Ok(Step::Batch(rows))
    }
}
