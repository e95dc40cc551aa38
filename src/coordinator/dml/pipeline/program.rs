//! Evaluates a [`RowProgram`] for rows that the coordinator holds.

use crate::{
    base::{
        batch::{Batch, Column},
        boxed::boxed,
        value::Value,
    },
    catalog::{Object, Privileges},
    coordinator::execution::{Execution, query::kept::Kept},
    error::{Error, Result},
    sql::{
        execute::output_types,
        expr::{self, Context},
        plan::write::RowProgram,
    },
    txn::ReadView,
};
use std::sync::Arc;

/// What the expressions of a statement are evaluated with.
#[derive(Clone)]
pub struct StatementScope {
    pub context: Arc<Context>,
    /// What its subqueries read.
    pub view: ReadView,
}

/// The input of a program for some rows. `value` gives a row's value at a position.
pub fn input_of<R>(program: &RowProgram, rows: &[R], value: impl Fn(&R, usize) -> Value) -> Batch {
    let columns = program.inputs.iter().map(|&(position, data_type)| {
        let mut column = Column::new(data_type);
        rows.iter().for_each(|row| column.push(value(row, position)));
        column
    });
    Batch { rows: rows.len(), columns: columns.collect() }
}

/// The values of a program without subqueries. Fails with 42501 unless the role may execute its routines.
pub async fn evaluate(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    context: &Context,
) -> Result<Batch> {
    for oid in program.routines.iter().filter(|_| input.rows > 0) {
        let catalog = execution.connection.catalog();
        catalog.require(execution.connection.actor(&catalog).role, Object::Routine(*oid), Privileges::EXECUTE)?;
    }
    evaluate_unchecked(execution, program, input, context).await
}

/// The same without a check of privileges.
pub async fn evaluate_unchecked(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    context: &Context,
) -> Result<Batch> {
    execution.evaluate_for(&program.expressions, || expr::project(&program.expressions, &input, context)).await
}

/// The values of any program.
pub async fn evaluate_in(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    scope: &StatementScope,
) -> Result<Batch> {
    let Some((slot, plan)) = &program.query else { return evaluate(execution, program, input, &scope.context).await };
    let mut context = Context::clone(&scope.context);
    let rows = context.subplans.get_mut(*slot).ok_or_else(|| Error::internal("rows have no slot"))?;
    *rows = records(&input);
    let mut query = execution.query_at(plan, Arc::new(context), scope.view, None)?;
    let mut values = Batch::new(output_types(plan));
    while let Some(batch) = boxed(execution.next_batch(&mut query)).await? {
        values.append(&batch);
    }
    Ok(values)
}

/// Adds the values of a program to the rows that a statement returns.
pub async fn push_returned(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    input: Batch,
    scope: &StatementScope,
    returned: &mut Kept,
) -> Result<()> {
    if input.rows == 0 {
        return Ok(());
    }
    if program.query.is_some() {
        return returned.push(evaluate_in(execution, program, input, scope).await?).await;
    }
    returned.push_projected(execution, &program.expressions, &input, &scope.context).await
}

/// Whether a boolean column is true in a row.
pub fn is_true(values: &Batch, column: usize, row: usize) -> bool {
    matches!(values.columns[column].value(row), Value::Bool(true))
}

/// A row as a record.
pub fn record(batch: &Batch, row: usize) -> Value {
    Value::Record(batch.columns.iter().map(|column| column.value(row)).collect())
}

fn records(batch: &Batch) -> Value {
    Value::array((0..batch.rows).map(|row| record(batch, row)).collect())
}
