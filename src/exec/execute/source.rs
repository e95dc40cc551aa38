//! A leaf: takes what the driver fed, and filters it if it is a scan.

use super::{Step, filter, operator::Environment, portions::Portions};
use crate::{base::batch::Batch, error::Result, sql::expr::Expr};

pub(crate) struct Read {
    pub number: usize,
    pub filter: Option<Expr>,
    pub portions: Portions,
}

impl Read {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let keep = |batch: &Batch| match &self.filter {
            Some(predicate) => filter::keep(batch, predicate, &environment.context),
            None => Ok(None),
        };
        if let Some(batch) = self.portions.next(keep)? {
            return Ok(Step::Batch(batch));
        }
        let input = &mut environment.inputs[self.number];
        match input.queue.pop_front() {
            Some(batch) if input.is_filtered => Ok(Step::Batch(batch)),
            Some(batch) => self.portions.begin(batch, keep).map(Step::Batch),
            None if input.ended => Ok(Step::Done),
            None => Ok(Step::Need(self.number)),
        }
    }
}
