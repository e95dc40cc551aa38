//! Literal rows.

use super::{Step, operator::Environment, value_draws::value_rows};
use crate::{
    base::{batch::Batch, fiber, limits::BATCH_ROWS, types::DataType},
    error::Result,
    sql::{
        expr::{Context, Expr},
        plan::expressions::effects,
    },
};

/// Work of one value, in the units of [`fiber::charge`].
pub(super) const VALUE_UNITS: usize = 50;
/// The same for adding it to a column.
const COPY_UNITS: usize = 10;

pub(crate) struct Values {
    rows: Vec<Vec<Expr>>,
    types: Vec<DataType>,
    next: usize,
}

impl Values {
    pub fn new(rows: Vec<Vec<Expr>>, types: Vec<DataType>) -> Values {
        Values { rows, types, next: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.next >= self.rows.len() {
            return Ok(Step::Done);
        }
        // A row with effects is computed only when it is asked for.
        let further = self.rows[self.next + 1..].iter().take(BATCH_ROWS - 1);
        let end = self.next + 1 + further.take_while(|row| row.iter().all(|expr| effects(expr) == 0)).count();
        let batch = values(&self.rows[self.next..end], &self.types, &environment.context)?;
        self.next += batch.rows;
        Ok(Step::Batch(batch))
    }
}

/// Rows of constant expressions as a batch: all of them, or the first ones if they are long.
pub fn values(rows: &[Vec<Expr>], types: &[DataType], context: &Context) -> Result<Batch> {
    let mut batch = Batch::new(types.iter().copied());
    let (count, values) = value_rows(rows, context)?;
    let mut values = values.into_iter();
    for row in &rows[..count] {
        batch.push_row(values.by_ref().take(row.len()));
        fiber::charge(COPY_UNITS * row.len());
    }
    Ok(batch)
}
