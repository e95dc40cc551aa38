//! `row_number`, `rank` and `dense_rank` alone. They depend only on the rows before, so partitions of any size stream through.

use super::layout::Keys;
use crate::{
    base::batch::{Batch, Column, ColumnData},
    error::Result,
    sql::{
        execute::{
            Step,
            operator::{Environment, Operator},
        },
        expr::Context,
        plan::window::{Computed, Window, WindowCall, WindowFunction},
    },
};

pub(crate) struct Numbering {
    input: Box<Operator>,
    window: Window,
    /// The last row so far, with its numbers.
    last: Option<(Batch, Numbers)>,
}

/// The row number, rank and dense rank of a row.
type Numbers = [i64; 3];

/// Which of the [`Numbers`] a call gives.
fn number_of(call: &WindowCall) -> Option<usize> {
    match call.computed {
        Computed::Function(WindowFunction::RowNumber, _) => Some(0),
        Computed::Function(WindowFunction::Rank, _) => Some(1),
        Computed::Function(WindowFunction::DenseRank, _) => Some(2),
        _ => None,
    }
}

impl Numbering {
    /// Whether it can compute all calls of a window.
    pub fn suffices(window: &Window) -> bool {
        window.calls.iter().all(|call| number_of(call).is_some())
    }

    pub fn new(input: Box<Operator>, window: Window) -> Numbering {
        Numbering { input, window, last: None }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let mut batch = match self.input.next(environment)? {
            Step::Batch(batch) if batch.rows > 0 => batch,
            other => return Ok(other),
        };
        let numbers = self.numbers(&batch, &environment.context)?;
        self.last = numbers.last().map(|&last| (batch.slice(batch.rows - 1, 1), last));
        for which in self.window.calls.iter().filter_map(number_of) {
            let data = ColumnData::Int8(numbers.iter().map(|of_row| of_row[which]).collect());
            batch.columns.push(Column { data, nulls: None });
        }
        Ok(Step::Batch(batch))
    }

    fn numbers(&self, batch: &Batch, context: &Context) -> Result<Vec<Numbers>> {
        let Window { partition, order, .. } = &self.window;
        let keys = (Keys::of(partition, batch, context)?, Keys::of(order, batch, context)?);
        let after = |before: &(Keys<'_>, Keys<'_>), before_row, [number, rank, dense]: Numbers, row| {
            if before.0.differ(before_row, &keys.0, row) {
                [1; 3]
            } else if before.1.differ(before_row, &keys.1, row) {
                [number + 1, number + 1, dense + 1]
            } else {
                [number + 1, rank, dense]
            }
        };
        let mut numbers = vec![match &self.last {
            None => [1; 3],
            Some((last, of_last)) => {
                after(&(Keys::of(partition, last, context)?, Keys::of(order, last, context)?), 0, *of_last, 0)
            }
        }];
        for row in 1..batch.rows {
            numbers.push(after(&keys, row - 1, numbers[row - 1], row));
        }
        Ok(numbers)
    }
}
