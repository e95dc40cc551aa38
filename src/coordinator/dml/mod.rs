//! INSERT, UPDATE, DELETE, MERGE and COPY, as functions of an [`Execution`].
//!
//! [`pipeline`] can make any change of a transactional table. `insert`, `modify` and `copy` are shorter paths for changes
//! that involve no stored SQL and no other table, and `multi` writes multi-leader tables. `one_row` and `by_key` run the row
//! programs of statements that change a single row, and `by_prefix` those for a few adjacent rows.

pub mod batch;
mod by_key;
mod by_prefix;
mod claim;
pub mod copy;
mod copy_errors;
pub mod copy_lock;
mod copy_rows;
mod insert;
pub mod journaling;
mod lock_order;
mod modify;
mod multi;
mod one_row;
mod parents;
mod pipeline;
mod recheck;
mod skipped_rows;

pub use by_prefix::changed_rows;
pub use claim::run_claim;
pub use one_row::{changed_one, writes_to_hold};
pub use pipeline::{
    Reference,
    deferred::{check_no_pending_events, run_deferred, set_constraints},
    triggers::fire_truncate_triggers,
    validate::{validate_check, validate_foreign_key},
};

use self::{
    insert::run_insert,
    modify::{run_delete, run_update},
};
use crate::{
    base::{boxed::boxed, sqlstate::SqlState},
    catalog::Table,
    coordinator::execution::{
        Execution,
        admission::{
            Admitted,
            clock::{before_nested_reads, reads_latest},
        },
        host::locking::hold_locked_tables,
        nested::visibility::restart_command,
        query::kept::Kept,
    },
    error::{Error, Result},
    sql::{
        expr::Context,
        program::{Program, change::Applied},
        statement::Body,
    },
};
use std::sync::Arc;

/// Runs a change by its row program, or else by its plan. Gives the number of changed rows, and what RETURNING asks for.
pub async fn run_statement(
    execution: &mut Execution<'_>,
    statement: &Admitted,
    context: &Arc<Context>,
) -> Result<(u64, Kept)> {
    match &statement.program {
        Some(Program::Insert(program)) => return one_row::insert_row(execution, (statement, program), context).await,
        Some(Program::Change(program)) => match by_key::run_by_key(execution, (statement, program), context).await? {
            Applied::Changed(returned) => return Ok(changed_one(statement, returned)),
            Applied::Unchanged => return Ok((0, Kept::default())),
            Applied::GaveUp => restart_command(execution),
        },
        Some(Program::ChangePrefix(program)) => {
            match boxed(by_prefix::run_by_prefix(execution, (statement, program), context)).await? {
                Some(changed) => return Ok(changed),
                None => restart_command(execution),
            }
        }
        _ => {}
    }
    if reads_latest(execution) && !matches!(statement.body, Body::Insert(_)) {
        // Only a program can change the latest row without a current snapshot.
        boxed(before_nested_reads(execution)).await?;
    }
    if !statement.locked_tables.is_empty() {
        boxed(hold_other_tables(execution, statement)).await?;
    }
    // Boxed: it is much larger than a program.
    boxed(run_change(execution, &statement.body, context)).await
}

/// Holds the tables of a change's locking clauses, except the one that it changes and so holds anyway.
async fn hold_other_tables(execution: &mut Execution<'_>, statement: &Admitted) -> Result<()> {
    let target = match &statement.body {
        Body::Insert(insert) => Some(insert.table.id),
        Body::Update(update) => Some(update.table.id),
        Body::Delete(delete) => Some(delete.table.id),
        Body::Write(write) => write.change.as_ref().map(|change| change.rules.table.id),
        _ => None,
    };
    let others = Vec::from_iter(statement.locked_tables.iter().copied().filter(|table| Some(*table) != target));
    hold_locked_tables(execution, &others).await
}

/// The same by the plan.
pub async fn run_change(execution: &mut Execution<'_>, body: &Body, context: &Arc<Context>) -> Result<(u64, Kept)> {
    let (table, changed) = match body {
        Body::Insert(insert) if insert.table.is_multi() => {
            (&insert.table, boxed(multi::run_insert(execution, insert, context)).await)
        }
        Body::ChangeFound(change) => (&change.table, boxed(multi::run_modify(execution, change, context)).await),
        Body::Insert(insert) => (&insert.table, boxed(run_insert(execution, insert, context)).await),
        Body::Update(update) => (&update.table, run_update(execution, update, context).await),
        Body::Delete(delete) => (&delete.table, run_delete(execution, delete, context).await),
        // Boxed: it is much larger than the rest.
        Body::Write(plan) => return boxed(pipeline::statement::run_write(execution, plan, context)).await,
        _ => return Err(Error::internal("not a change")),
    };
    changed.map_err(|error| with_schema(execution, table, error))
}

/// Adds the schema to a violation of NOT NULL, which is found where only the table's descriptor is at hand. Also removes the
/// values that the role may not read.
fn with_schema(execution: &Execution<'_>, table: &Table, error: Error) -> Error {
    let is_own = error.state() == SqlState::NOT_NULL_VIOLATION && error.table() == Some(&table.name);
    let error = match is_own && !execution.connection.may_show_values(table.id) {
        true => error.without_detail(),
        false => error,
    };
    match execution.connection.catalog().schema(table.schema).filter(|_| is_own) {
        Some(schema) => error.with_table(&schema.name, &table.name),
        None => error,
    }
}
