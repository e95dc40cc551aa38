//! An inner plan, as the operator that has it run sees it: a source that starts anew each time it is given values.

use super::{
    Step,
    operator::{Environment, Operator},
    portions::Portions,
    source::Read,
};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        types::DataType,
        value::Value,
    },
    error::Result,
};

pub(crate) struct Inner {
    pub source: usize,
    /// Of the columns that the plan puts out.
    pub types: Vec<DataType>,
}

impl Inner {
    /// Has the driver run the plan with these values in its slots. The run before must have ended.
    pub fn start(&self, values: Vec<Value>, environment: &mut Environment) {
        let column = |value| Column { data: ColumnData::Values(vec![value]), nulls: None };
        let input = &mut environment.inputs[self.source];
        input.asked = Some(Batch { rows: 1, columns: values.into_iter().map(column).collect() });
        input.ended = false;
    }

    /// Stands in for a run that is known to have no rows.
    pub fn skip(&self, environment: &mut Environment) {
        environment.inputs[self.source].ended = true;
    }

    /// The rows of the current run, as an input of another operator.
    pub fn reader(&self) -> Operator {
        Operator::Read(Read { number: self.source, filter: None, portions: Portions::default() })
    }

    /// The next rows of the current run.
    pub fn next(&self, environment: &mut Environment) -> Result<Step> {
        self.reader().next(environment)
    }
}
