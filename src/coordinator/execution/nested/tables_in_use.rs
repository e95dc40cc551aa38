//! Keeps DDL from redefining a table that a statement around it, or an open cursor of its transaction, uses. That statement would go
//! on with the columns, indexes and storage that it was planned for.

use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    catalog::{Catalog, Privileges, Table},
    coordinator::{
        execution::{Execution, StatementState},
        state::{
            connection::Connection,
            transaction::{lifecycle::tables_needing, open_cursors::CursorUse},
        },
    },
    error::{Error, Result},
    sql::statement::{Body, Statement},
};
use std::rc::Rc;

const ROW_PRIVILEGES: &[Privileges] = &[Privileges::SELECT, Privileges::INSERT, Privileges::UPDATE, Privileges::DELETE];

/// Records the tables of a statement that is about to run.
pub fn note(state: &mut StatementState, statement: &Statement) {
    if state.depth == 0 {
        state.tables_in_use.clear();
    }
    if !matches!(statement.body, Body::Define(_)) {
        tables_needing(statement, ROW_PRIVILEGES).for_each(|table| add(state, table));
    }
}

/// Records a table that the plan of the running statement does not name, such as that of a cascade.
pub fn add(state: &mut StatementState, table: TableId) {
    if !state.tables_in_use.contains(&table) {
        state.tables_in_use.push(table);
    }
}

/// Records the tables of a cursor that has just begun, until the result is dropped. `WHERE CURRENT OF` may ask for rows of `followed`.
pub fn note_cursor(connection: &mut Connection, query: &Statement, followed: Vec<TableId>) -> Rc<CursorUse> {
    let may_lock = !connection.settings.is_read_only();
    let open = connection.open_transaction();
    open.pending.cursors.open(tables_needing(query, ROW_PRIVILEGES).collect(), followed, open.kv.statement(), may_lock)
}

/// Whether `WHERE CURRENT OF` may ask for rows of a table.
pub fn is_followed(connection: &Connection, table: TableId) -> bool {
    connection.transaction.as_ref().is_some_and(|open| open.pending.cursors.follows(table))
}

/// After a DDL statement: fails with 55006 if a table that is in use differs from its definition in `before`.
pub fn check_unchanged(execution: &Execution<'_>, before: &Catalog, command: &str) -> Result<()> {
    let after = execution.connection.catalog();
    let of_cursors =
        execution.connection.transaction.as_ref().map(|open| open.pending.cursors.tables()).unwrap_or_default();
    let changed = |ids: &[TableId], is_alike: fn(&Table, &Table) -> bool| {
        let mut tables = ids.iter().filter_map(|id| before.table(*id));
        tables.find(|old| after.table(old.id).is_none_or(|new| !is_alike(old, new)))
    };
    // As in PostgreSQL, these may change the indexes, defaults and constraints of a table that is only read.
    let is_indirect = matches!(command, "REINDEX" | "ALTER INDEX") || command.starts_with("DROP ");
    let Some(table) = changed(&execution.state.tables_in_use, is_written_alike)
        .or_else(|| changed(&of_cursors, if is_indirect { is_read_alike } else { is_written_alike }))
    else {
        return Ok(());
    };
    let message =
        format!("cannot {command} \"{}\" because it is being used by active queries in this session", table.name);
    Err(Error::new(SqlState::OBJECT_IN_USE, message)
        .with_hint("Change the table before or after the statement that uses it, or close the cursor that reads it."))
}

/// A new name changes nothing for a statement that is planned already.
fn without_names(table: &Table) -> Table {
    let mut table = table.clone();
    table.columns.iter_mut().for_each(|column| column.name.clear());
    table.primary_key.iter_mut().for_each(|key| key.name.clear());
    table.indexes.iter_mut().for_each(|index| index.name.clear());
    table.checks.iter_mut().for_each(|check| check.name.clear());
    table.foreign_keys.iter_mut().for_each(|key| key.name.clear());
    table
}

fn is_read_alike(old: &Table, new: &Table) -> bool {
    old.storage == new.storage && old.live_columns().count() == new.live_columns().count()
}

fn is_written_alike(old: &Table, new: &Table) -> bool {
    if std::ptr::eq(old, new) {
        return true;
    }
    let (old, new) = (without_names(old), without_names(new));
    (old.storage, old.keyspace) == (new.storage, new.keyspace)
        && old.columns == new.columns
        && old.primary_key == new.primary_key
        && old.indexes == new.indexes
        && old.checks == new.checks
        && old.foreign_keys == new.foreign_keys
}
