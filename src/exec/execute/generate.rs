//! Rows that depend on no input: a series, the elements of an array, or the records of a WITH query or a transition table.

use super::{Step, operator::Environment, spill::Run};
use crate::{
    base::{
        batch::{Batch, value_bytes},
        limits::BATCH_ROWS,
        types::DataType,
        value::Value,
    },
    error::{Error, Result},
    sql::{
        expr::{
            Context, Expr, constant,
            functions::{
                series::{elements, series},
                subquery::needed_by,
            },
            host::{self, HostCall},
            registry::Rows,
        },
        plan::{Generator, SubplanRuns},
    },
};

pub struct Generate {
    generator: Generator,
    types: Vec<DataType>,
    /// `None` before the arguments are evaluated.
    rows: Option<Rows>,
    /// Set after these, while spilled rows are read.
    reader: Option<Run>,
    /// How many rows have come out.
    read: usize,
}

impl Generate {
    pub fn new(generator: Generator, types: Vec<DataType>) -> Generate {
        Generate { generator, types, rows: None, reader: None, read: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if let Some((file, blocks)) = spilled_table(&self.generator, &environment.context) {
            return environment.spill.read_shared(self.reader.get_or_insert_default(), file, blocks).map(Step::from);
        }
        if self.reader.is_some() {
            return self.next_spilled(environment);
        }
        let (changing, is_new) = (changing_query(&self.generator, &environment.context), self.rows.is_none());
        let rows = match (self.rows.take(), changing) {
            (Some(rows), _) => rows,
            (None, Some(number)) => elements(host::call(HostCall::WithRows { number, read: self.read })?),
            (None, None) => start(&self.generator, &environment.context)?,
        };
        let rows = self.rows.insert(rows);
        let has_records =
            matches!(self.generator, Generator::Rows(_) | Generator::WorkTable(_) | Generator::Domain { .. });
        let (mut batch, mut bytes) = (Batch::new(self.types.iter().copied()), 0);
        while batch.rows < BATCH_ROWS && bytes < environment.memory.batch_bytes() {
            let Some(value) = rows.next().transpose()? else { break };
            bytes += value_bytes(&value);
            match value {
                Value::Record(fields) if has_records => batch.push_row(fields.iter().cloned()),
                value => batch.push_row([value]),
            }
        }
        self.read += batch.rows;
        match (batch.rows, changing) {
            (1.., _) => Ok(Step::Batch(batch)),
            (_, None) => self.next_spilled(environment),
            _ if is_new => Ok(Step::Done),
            // The query changes further rows only now that they are asked for.
            _ => {
                self.rows = None;
                self.next(environment)
            }
        }
    }

    fn next_spilled(&mut self, environment: &mut Environment) -> Result<Step> {
        let (Generator::Rows(rows) | Generator::WorkTable(rows)) = &self.generator else { return Ok(Step::Done) };
        let number = if let Expr::Subplan { number, .. } = rows { Some(*number) } else { needed_by(rows) };
        let spilled = number.and_then(|number| environment.context.spilled_rows_of(number));
        let Some(spilled) = spilled else { return Ok(Step::Done) };
        let reader = self.reader.get_or_insert_default();
        let records = match Step::from(environment.spill.read_shared(reader, spilled.file, spilled.blocks)?) {
            Step::Batch(records) => records,
            step => return Ok(step),
        };
        let mut batch = Batch::new(self.types.iter().copied());
        for record in records.columns.iter().flat_map(|column| column.values()) {
            let Value::Record(fields) = record else {
                return Err(Error::internal("a row of a WITH query is no record"));
            };
            batch.push_row(fields.iter().cloned());
        }
        Ok(Step::Batch(batch))
    }
}

/// The shared file of a transition table that has spilled, and how many blocks it has. Its parameter is a record of these numbers
/// instead of an array.
fn spilled_table(generator: &Generator, context: &Context) -> Option<(u64, u32)> {
    let Generator::Unnest(Expr::Parameter { number, .. }) = generator else { return None };
    let Value::Record(fields) = context.parameters.get(*number)? else { return None };
    let [Value::Int8(file), Value::Oid(blocks)] = &fields[..] else { return None };
    Some((*file as u64, *blocks))
}

/// The subplan whose rows these are, if it is a data-modifying WITH query.
fn changing_query(generator: &Generator, context: &Context) -> Option<usize> {
    let Generator::Rows(Expr::Subplan { number, .. }) = generator else { return None };
    (context.correlated.as_ref()?.get(*number)?.runs == SubplanRuns::WhenRead).then_some(*number)
}

fn start(generator: &Generator, context: &Context) -> Result<Rows> {
    match generator {
        Generator::Unnest(array)
        | Generator::Rows(array)
        | Generator::WorkTable(array)
        | Generator::Domain { rows: array, .. } => constant(array, context).map(elements),
        Generator::Series { start, stop, step } => {
            let values = [constant(start, context)?, constant(stop, context)?, constant(step, context)?];
            series(values, (start.data_type(), step.data_type()), context)
        }
    }
}
