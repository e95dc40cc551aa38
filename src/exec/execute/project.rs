//! Computes the output columns from the input columns.

use super::{
    Step,
    operator::{Environment, Operator},
    portions::Portions,
};
use crate::{
    base::{
        batch::{Batch, Column},
        limits::COMPUTED_BYTES_MAX,
    },
    error::Result,
    sql::expr::{Expr, project_at_once},
};

pub struct Project {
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

    /// Whether the expressions are plain columns, each named once. Long lists are not worth the check.
    fn only_moves(&self) -> bool {
        let mut named = 0_u128;
        self.expressions.iter().all(|expression| match expression {
            Expr::Column { position: position @ ..128, .. } => {
                let before = named;
                named |= 1 << *position;
                named != before
            }
            _ => false,
        })
    }

    fn moved(&self, batch: Batch) -> Batch {
        let mut columns: Vec<Option<Column>> = batch.columns.into_iter().map(Some).collect();
        let take = |expression: &Expr| match expression {
            Expr::Column { position, .. } => columns[*position].take(),
            _ => None,
        };
        Batch { rows: batch.rows, columns: self.expressions.iter().filter_map(take).collect() }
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
            Step::Batch(batch) if self.only_moves() => Ok(Step::Batch(self.moved(batch))),
            Step::Batch(batch) => self.portions.begin(batch, project).map(Step::Batch),
            other => Ok(other),
        }
    }
}
