//! Holds the rows of a routine's INSERT statements, once it has run many (`execution/nested/held_rows.rs`).

use super::frame::Frame;
use crate::{
    coordinator::{
        dml::writes_to_hold,
        execution::{
            admission::ahead::admit_ahead,
            nested::{
                held_rows::{HeldRow, RUNS_BEFORE_HOLDING, before_effect},
                visibility,
            },
        },
    },
    error::Result,
    kv::Level,
    sql::{program::Program, syntax::program::Sql},
};

/// Counts a statement that is written out and has no INTO, and tells whether [`hold`] should try it.
pub fn is_due(frame: &mut Frame<'_>) -> bool {
    frame.statements = frame.statements.saturating_add(1);
    let state = &*frame.execution.state;
    // Such a procedure cannot run again after a schema change, but an INSERT that is not held can.
    let is_final = || {
        state.has_ended_transaction.as_ref().is_some_and(|has_ended| has_ended.get())
            && frame.execution.connection.settings.level() == Level::ReadCommitted
    };
    (frame.statements > RUNS_BEFORE_HOLDING || state.held_rows.is_some())
        // A handler would see what has become of the variables after the failed INSERT.
        && frame.guarded_blocks == 0
        && frame.code.may_write()
        && !state.is_tentative
        && !is_final()
}

/// Runs an INSERT of one row up to its writes. Returns false, with nothing done, for any other statement.
pub async fn hold(frame: &mut Frame<'_>, sql: &Sql) -> Result<bool> {
    visibility::next_statement(&mut frame.execution);
    let (plan, values) = frame.prepare(sql).await?;
    let execution = &mut frame.execution;
    let Some(statement) = admit_ahead(execution.connection, &plan) else { return Ok(false) };
    let Some(Program::Insert(program)) = &statement.program else { return Ok(false) };
    if !program.may_be_held {
        return Ok(false);
    }
    let held = execution.state.held_rows.get_or_insert_default().clone();
    if !held.admits(execution.connection, &program.table) {
        return Ok(false);
    }
    execution.connection.check_writable(statement.body.command())?;
    let (context, drawn_before) = (execution.context(values), execution.connection.sequences.last());
    let writes = writes_to_hold(execution, (&statement, program), &context).await?;
    if context.has_effects() {
        before_effect(execution).await?;
        execution.apply_effects().await?;
    }
    drop(context);
    execution.state.release_context();
    if let Some(writes) = writes {
        let (definer, line) = (execution.connection.definer, frame.place.map_or(0, |(line, _)| line));
        let drawn = execution.connection.sequences.last().filter(|last| Some(*last) != drawn_before);
        let row = HeldRow { table: program.table.clone(), writes, drawn, definer, place: (frame.code.shown(), line) };
        held.push(execution.connection, row).await?;
    }
    Ok(true)
}
