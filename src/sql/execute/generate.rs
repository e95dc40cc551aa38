//! Rows that depend on no input: a series, the elements of an array, or the records of a WITH query.

use super::{Step, operator::Environment};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        limits::BATCH_ROWS,
        types::DataType,
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Context, constant,
            functions::series::{elements, series},
            registry::Rows,
        },
        plan::Generator,
    },
};

pub(crate) struct Generate {
    generator: Generator,
    types: Vec<DataType>,
    /// `None` before the arguments are evaluated.
    rows: Option<Rows>,
}

impl Generate {
    pub fn new(generator: Generator, types: Vec<DataType>) -> Generate {
        Generate { generator, types, rows: None }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        let rows = match self.rows.take() {
            Some(rows) => rows,
            None => start(&self.generator, &environment.context)?,
        };
        let rows = self.rows.insert(rows);
        let has_records = matches!(self.generator, Generator::Rows(_) | Generator::WorkTable(_));
        let (mut batch, mut bytes) = (Batch::new(self.types.iter().copied()), 0);
        while batch.rows < BATCH_ROWS && bytes < environment.memory.batch_bytes() {
            let Some(value) = rows.next().transpose()? else { break };
            bytes += value_bytes(&value);
            match value {
                Value::Record(fields) if has_records => batch.push_row(fields.iter().cloned()),
                value => batch.push_row([value]),
            }
        }
        Ok(if batch.rows == 0 { Step::Done } else { Step::Batch(batch) })
    }
}

fn start(generator: &Generator, context: &Context) -> Result<Rows> {
    match generator {
        Generator::Unnest(array) | Generator::Rows(array) | Generator::WorkTable(array) => {
            constant(array, context).map(elements)
        }
        Generator::Series { start, stop, step } => {
            let values = [constant(start, context)?, constant(stop, context)?, constant(step, context)?];
            series(values, (start.data_type(), step.data_type()), context)
        }
    }
}
