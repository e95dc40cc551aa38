//! Computes the output columns from the input columns.

use super::{
    Step,
    operator::{Environment, Operator},
    portions::Portions,
};
use crate::{
    base::{batch::Batch, limits::COMPUTED_BYTES_MAX},
    error::Result,
    sql::expr::{Expr, project_at_once},
};

pub(crate) struct Project {
    pub input: Box<Operator>,
    pub expressions: Vec<Expr>,
    pub portions: Portions,
    /// Bytes of `portions` that are charged to the statement.
    pub held: usize,
}

impl Project {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let step = self.next_portion(environment)?;
        // Every projection of a deep plan may hold the rest of a batch. One long row is not charged: it cannot be split.
        let held = self.portions.bytes().min(COMPUTED_BYTES_MAX);
        if held != self.held {
            environment.memory.change(&mut self.held, held)?;
        }
        Ok(step)
    }

    fn next_portion(&mut self, environment: &mut Environment) -> Result<Step> {
        let context = environment.context.clone();
        let project = |batch: &Batch| project_at_once(&self.expressions, batch, &context).map(Some);
        if let Some(batch) = self.portions.next(project)? {
            return Ok(Step::Batch(batch));
        }
        match self.input.next(environment)? {
            // Work without rows, perhaps without columns too.
            Step::Batch(batch) if batch.rows == 0 => Ok(Step::Batch(batch)),
            Step::Batch(batch) => self.portions.begin(batch, project).map(Step::Batch),
            other => Ok(other),
        }
    }
}
