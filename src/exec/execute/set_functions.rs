//! Set-returning functions over the rows of an input: in the select list, and in FROM.

use super::{
    Step,
    operator::{Environment, Operator},
};
use crate::{
    base::{
        batch::{Batch, Column, value_bytes},
        fiber,
        limits::BATCH_ROWS,
        types::DataType,
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Context, Expr,
            functions::{self, Call, Scratch},
            project,
            registry::Rows,
        },
        plan::coordinated::{SetCall, SetFunction, SetFunctions},
    },
};

/// Work of one result, in the units of [`fiber::charge`].
const RESULT_UNITS: usize = 50;

pub(crate) struct Unfold {
    input: Box<Operator>,
    functions: SetFunctions,
    batch: Batch,
    /// The row of `batch` whose results come next.
    row: usize,
    /// The calls of that row; `None` before they have started.
    running: Option<Vec<std::iter::Fuse<Rows>>>,
    /// Results of that row so far.
    count: i64,
    /// A function may have copied its arguments.
    argument_bytes: usize,
    held: usize,
}

impl Unfold {
    pub fn new(input: Box<Operator>, functions: SetFunctions) -> Unfold {
        let batch = Batch::default();
        Unfold { input, functions, batch, row: 0, running: None, count: 0, argument_bytes: 0, held: 0 }
    }

    pub fn next(&mut self, environment: &mut Environment) -> Result<Step> {
        if self.row >= self.batch.rows {
            (self.batch, self.row) = (Batch::default(), 0);
            environment.memory.change(&mut self.held, 0)?;
            match self.input.next(environment)? {
                Step::Batch(batch) if batch.rows > 0 => self.batch = batch,
                other => return Ok(other),
            }
        }
        let (mut sources, mut added, mut bytes) = (Vec::new(), Batch::new(self.functions.types()), 0);
        while self.row < self.batch.rows && added.rows < BATCH_ROWS && bytes < environment.memory.batch_bytes() {
            let row = self.row;
            if let Some(values) = self.next_result(&environment.context)? {
                bytes += self.batch.row_bytes(row) + values.iter().map(value_bytes).sum::<usize>();
                sources.push(row as u32);
                added.push_row(values);
            }
        }
        environment.memory.change(&mut self.held, self.batch.held_bytes() + 2 * self.argument_bytes)?;
        let mut batch = self.batch.take(&sources);
        batch.columns.extend(added.columns);
        Ok(Step::Batch(batch))
    }

    /// The added values of the next output row. Moves to the next input row after the last ones.
    fn next_result(&mut self, context: &Context) -> Result<Option<Vec<Value>>> {
        fiber::charge(RESULT_UNITS * self.functions.calls.len());
        if self.running.is_none() {
            self.start_calls(context)?;
        }
        let (mut values, mut has_result) = (Vec::with_capacity(self.functions.calls.len() + 1), false);
        for rows in self.running.iter_mut().flatten() {
            let value = rows.next().transpose()?;
            has_result |= value.is_some();
            values.push(value.unwrap_or(Value::Null));
        }
        if has_result {
            self.count += 1;
            values.extend(self.functions.has_ordinality.then_some(Value::Int8(self.count)));
            return Ok(Some(values));
        }
        (self.running, self.row) = (None, self.row + 1);
        values.extend(self.functions.has_ordinality.then_some(Value::Null));
        Ok((self.functions.keeps_empty && self.count == 0).then_some(values))
    }

    /// Arguments are evaluated row by row: each may be a long array or document.
    fn start_calls(&mut self, context: &Context) -> Result<()> {
        let (row, mut running) = (self.batch.slice(self.row, 1), Vec::new());
        (self.count, self.argument_bytes) = (0, 0);
        for call in &self.functions.calls {
            let arguments = project(&call.arguments, &row, context)?;
            self.argument_bytes += arguments.columns.iter().map(Column::bytes).sum::<usize>();
            running.push(start(call, arguments.row(0), context)?.fuse());
        }
        self.running = Some(running);
        Ok(())
    }
}

fn start(call: &SetCall, arguments: Vec<Value>, context: &Context) -> Result<Rows> {
    let types: Vec<DataType> = call.arguments.iter().map(Expr::data_type).collect();
    match call.function {
        SetFunction::Single => Ok(functions::rows_of(arguments)),
        SetFunction::Registered(function) => {
            let scratch = &Scratch::default();
            functions::rows(&Call { function, types: &types, result: call.data_type, context, scratch }, &arguments)
        }
    }
}
