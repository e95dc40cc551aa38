//! Lists the changes of published tables in the transaction's change journal (`state/transaction/journal`).
//!
//! Only the write pipeline and the row programs by key change such tables, because the session must know each row.

use super::pipeline::rows::Row;
use crate::{
    base::{boxed::boxed, write::Write},
    catalog::{Table, publication::may_free_unique},
    coordinator::execution::nested::tables_in_use::is_followed,
    coordinator::state::{
        connection::Connection,
        transaction::journal::{entry::RowEntry, needs_old_row, record_row},
    },
    error::Result,
    sql::{
        modify::Layout,
        program::{ChangeProgram, InsertProgram, change::Action},
    },
};

/// A new row, whose own write is the first.
pub async fn record_insert(connection: &mut Connection, writes: &[Write]) -> Result<()> {
    match writes.first() {
        Some(row) => record_new_key(connection, &row.key).await,
        None => Ok(()),
    }
}

/// The same for a program's row, if its table is published.
#[inline]
pub async fn record_if_published(connection: &mut Connection, program: &InsertProgram, writes: &[Write]) -> Result<()> {
    if program.is_published { boxed(record_insert(connection, writes)).await } else { Ok(()) }
}

/// A new row, by its key.
pub async fn record_new_key(connection: &mut Connection, key: &[u8]) -> Result<()> {
    record_row(connection, RowEntry::insert(key), false).await
}

/// An updated or deleted row of the pipeline.
pub async fn record_change(
    connection: &mut Connection,
    (table, layout): (&Table, &Layout<'_>),
    row: &Row,
) -> Result<()> {
    let is_update = !row.new.is_empty();
    let key = (is_update && table.primary_key.is_some()).then(|| layout.row_key(&row.new, 0)).transpose()?;
    let new_key = is_update.then(|| key.as_deref().unwrap_or(&row.key));
    let old_row = needs_old_row(connection, &row.key).then(|| layout.encode(&row.old));
    let frees = is_update && may_free_unique(table, |position| row.old[position] != row.new[position]);
    record_row(connection, RowEntry { old_key: Some(&row.key), new_key, old_row: old_row.as_deref() }, frees).await
}

/// Whether a program must leave a row to the pipeline. Its call would not return the old row that the journal needs, and only the pipeline
/// tells cursors of a deleted row.
#[inline]
pub fn needs_pipeline(connection: &Connection, program: &ChangeProgram, key: &[u8]) -> bool {
    let is_under_cursor =
        || matches!(program.change.code.action, Action::Delete) && is_followed(connection, program.change.table.id);
    program.is_published && (needs_old_row(connection, key) || is_under_cursor())
}

/// The row that a program has changed.
pub async fn record_by_key(connection: &mut Connection, program: &ChangeProgram, key: &[u8]) -> Result<()> {
    let new_key = (!matches!(program.change.code.action, Action::Delete)).then_some(key);
    record_row(connection, RowEntry { old_key: Some(key), new_key, old_row: None }, program.frees_published_value).await
}
