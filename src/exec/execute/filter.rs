//! Keeps the rows for which a condition is true.

use super::{
    Step,
    operator::{Environment, Operator},
    portions::Portions,
};
use crate::{
    base::batch::Batch,
    error::Result,
    sql::expr::{Context, Expr, select_at_once},
};

pub(crate) struct Filter {
    pub input: Box<Operator>,
    pub predicate: Expr,
    pub portions: Portions,
}

impl Filter {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let context = environment.context.clone();
        let keep = |batch: &Batch| keep(batch, &self.predicate, &context);
        if let Some(batch) = self.portions.next(keep)? {
            return Ok(Step::Batch(batch));
        }
        match self.input.next(environment)? {
            Step::Batch(batch) => self.portions.begin(batch, keep).map(Step::Batch),
            other => Ok(other),
        }
    }
}

/// The rows of a batch for which the condition is true; `None` if these are all.
pub(super) fn keep(batch: &Batch, condition: &Expr, context: &Context) -> Result<Option<Batch>> {
    if batch.rows == 0 {
        return Ok(None);
    }
    let rows = select_at_once(condition, batch, context)?;
    Ok((rows.len() < batch.rows).then(|| batch.take(&rows)))
}
