//! Rows that an operator has handed back to its input, because what it computes of all of them at once is too long.

use super::{
    Step,
    append::Append,
    operator::{Environment, Operator},
};
use crate::{
    base::batch::{Batch, Column},
    error::Result,
    sql::expr::{Context, Expr, evaluate_borrowed, is_too_much, project_at_once},
};
use std::borrow::Cow;

/// Gives the rows that were handed back, then those of the input.
pub(crate) struct Halves {
    input: Box<Operator>,
    /// The next one last.
    batches: Vec<Batch>,
}

impl Halves {
    /// An input with one more batch at its start.
    pub fn before(batch: Batch, input: Box<Operator>) -> Halves {
        Halves { input, batches: vec![batch] }
    }

    /// An input that has this batch and nothing else.
    pub fn only(batch: Batch) -> Halves {
        Halves { input: Box::new(Operator::Append(Append::new(Vec::new()))), batches: vec![batch] }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        match self.batches.pop() {
            Some(batch) => Ok(Step::Batch(batch)),
            None => self.input.next(environment),
        }
    }
}

/// The values of `keys` for a batch of `input`. `None` if they are too long together: then the input gives the batch again,
/// in two halves.
pub(super) fn keys_or_halve<'a, 'e>(
    keys: impl IntoIterator<Item = &'e Expr>,
    batch: &'a Batch,
    input: &mut Operator,
    context: &'a Context,
) -> Result<Option<Vec<Cow<'a, Column>>>> {
    match evaluate_at_once(keys, batch, context) {
        Err(error) if batch.rows > 1 && is_too_much(&error) => {}
        columns => return columns.map(Some),
    }
    let half = batch.rows / 2;
    let halves = [batch.slice(half, batch.rows), batch.slice(0, half)];
    if let Operator::Halves(earlier) = input {
        earlier.batches.extend(halves);
    } else {
        let below = Box::new(std::mem::replace(input, Operator::Append(Append::new(Vec::new()))));
        *input = Operator::Halves(Halves { input: below, batches: halves.into() });
    }
    Ok(None)
}

/// The values of some expressions, without a copy of plain columns. Fails with [`is_too_much`] where fewer rows may do.
pub(super) fn evaluate_at_once<'a, 'e>(
    expressions: impl IntoIterator<Item = &'e Expr>,
    batch: &'a Batch,
    context: &'a Context,
) -> Result<Vec<Cow<'a, Column>>> {
    let mut columns = Vec::new();
    for expression in expressions {
        match expression {
            Expr::Column { .. } => columns.push(evaluate_borrowed(expression, batch, context)?),
            _ => columns.extend(project_at_once([expression], batch, context)?.columns.into_iter().map(Cow::Owned)),
        }
    }
    Ok(columns)
}
