//! Checks the rows of a change against the policies of its table.

use super::{
    program::{StatementScope, evaluate, evaluate_in, input_of},
    rows::Row,
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState, value::Value},
    catalog::trigger::TriggerEvent,
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{
        expr::Context,
        plan::write::{PolicyChecks, RowProgram},
    },
};
use std::sync::Arc;

/// The checks of one change, with the values of their subqueries.
#[derive(Clone)]
pub struct Policies {
    pub checks: Arc<PolicyChecks>,
    pub scope: StatementScope,
}

impl Policies {
    /// Fails with 42501 unless the rows may be updated or deleted.
    pub async fn check_old(&self, execution: &mut Execution<'_>, event: TriggerEvent, rows: &[Row]) -> Result<()> {
        let program =
            if event == TriggerEvent::Delete { &self.checks.before_delete } else { &self.checks.before_update };
        let Some(program) = program else { return Ok(()) };
        let input = input_of(program, rows, |row, position| row.old[position].clone());
        first_violation(&evaluate_in(execution, program, input, &self.scope).await?)
    }

    /// Fails with 42501 unless the rows may get their new values.
    pub async fn check_new(&self, execution: &mut Execution<'_>, event: TriggerEvent, rows: &[Row]) -> Result<()> {
        let program = if event == TriggerEvent::Insert { &self.checks.inserted } else { &self.checks.updated };
        let Some(program) = program else { return Ok(()) };
        let input = input_of(program, rows, |row, position| row.new[position].clone());
        first_violation(&evaluate_in(execution, program, input, &self.scope).await?)
    }
}

/// Checks one row, by stored position, with a program that has no correlated subquery.
pub async fn check_row(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    values: &[Value],
    context: &Context,
) -> Result<()> {
    first_violation(&messages_of_row(execution, program, values, context).await?)
}

/// The same with the program [`PolicyChecks::replaced`]. PostgreSQL would take the row, so this fails with 0A000.
pub async fn check_replaceable(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    values: &[Value],
    context: &Context,
) -> Result<()> {
    let messages = messages_of_row(execution, program, values, context).await?;
    let Some(message) = first_message(&messages) else { return Ok(()) };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail("An insert into a multi-leader table could replace a hidden row that has not arrived yet.")
        .with_hint("Let the policies for SELECT and UPDATE accept the new key, or use replication = 'raft'."))
}

async fn messages_of_row(
    execution: &mut Execution<'_>,
    program: &RowProgram,
    values: &[Value],
    context: &Context,
) -> Result<Batch> {
    let input = input_of(program, &[values], |values, position| values[position].clone());
    evaluate(execution, program, input, context).await
}

fn first_message(messages: &Batch) -> Option<String> {
    let mut all = messages.columns.iter().flat_map(|column| column.values());
    all.find_map(|message| message.as_text().map(str::to_owned))
}

fn first_violation(messages: &Batch) -> Result<()> {
    match first_message(messages) {
        Some(message) => Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .with_hint("pg_policies shows what the table's policies require.")),
        None => Ok(()),
    }
}
