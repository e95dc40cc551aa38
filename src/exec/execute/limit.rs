//! LIMIT and OFFSET, and the end of a window whose further rows a filter would drop.

use super::{
    Step,
    filter::keep,
    operator::{Environment, Operator},
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState},
    error::{Error, Result},
    sql::expr::{Context, Expr, constant},
};

pub(crate) struct Limit {
    input: Box<Operator>,
    /// Rows still to pass over.
    skip: u64,
    /// Rows still to put out.
    left: u64,
}

impl Limit {
    pub fn new(input: Box<Operator>, limit: Option<&Expr>, offset: Option<&Expr>, context: &Context) -> Result<Limit> {
        let skip = offset.map(|offset| count(offset, context, "OFFSET")).transpose()?.flatten().unwrap_or(0);
        let left = limit.map(|limit| count(limit, context, "LIMIT")).transpose()?.flatten().unwrap_or(u64::MAX);
        Ok(Limit { input, skip, left })
    }

    /// The rows of the input that it takes to put out so many.
    pub fn rows_needed(&self, wanted: u64) -> u64 {
        self.skip.saturating_add(self.left.min(wanted))
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.left == 0 {
            return Ok(Step::Done);
        }
        let batch = match self.input.next(environment)? {
            Step::Batch(batch) => batch,
            other => return Ok(other),
        };
        let skipped = self.skip.min(batch.rows as u64);
        self.skip -= skipped;
        let taken = self.left.min(batch.rows as u64 - skipped);
        self.left -= taken;
        Ok(Step::Batch(match taken {
            0 => Batch::default(),
            _ if taken < batch.rows as u64 => batch.slice(skipped as usize, taken as usize),
            _ => batch,
        }))
    }
}

/// See [`Operation::RunCondition`](crate::sql::plan::coordinated::Operation::RunCondition).
pub(crate) struct Stop {
    pub input: Box<Operator>,
    pub condition: Expr,
    pub has_failed: bool,
}

impl Stop {
    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.has_failed {
            return Ok(Step::Done);
        }
        let step = self.input.next(environment)?;
        if let Step::Batch(batch) = &step
            && let Some(last) = batch.rows.checked_sub(1)
        {
            // The filter above reports an error, unless another of its conditions guards against it.
            self.has_failed = matches!(keep(&batch.slice(last, 1), &self.condition, &environment.context), Ok(Some(_)));
        }
        Ok(step)
    }
}

/// How many rows a LIMIT or OFFSET says; `None` for NULL, which means no restriction.
pub(super) fn count(expr: &Expr, context: &Context, clause: &str) -> Result<Option<u64>> {
    let value = constant(expr, context)?;
    if value.is_null() {
        return Ok(None);
    }
    let number = value.as_integer().ok_or_else(|| Error::internal(format!("{clause} is not an integer")))?;
    let state =
        if clause == "LIMIT" { SqlState::INVALID_ROW_COUNT_IN_LIMIT } else { SqlState::INVALID_ROW_COUNT_IN_OFFSET };
    u64::try_from(number).map(Some).map_err(|_| Error::new(state, format!("{clause} must not be negative")))
}
