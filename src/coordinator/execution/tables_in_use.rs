//! Keeps a function or trigger from redefining a table that a statement around it reads or writes. That statement would go on with
//! the columns, indexes and storage that it was planned for.

use super::{Execution, StatementState};
use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    catalog::{Catalog, Privileges, Table},
    coordinator::state::lifecycle::tables_needing,
    error::{Error, Result},
    sql::plan::{Body, Statement},
};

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

/// After a nested DDL statement: fails with 55006 if a table that is in use differs from its definition in `before`.
pub fn check_unchanged(execution: &Execution<'_>, before: &Catalog, command: &str) -> Result<()> {
    let after = execution.connection.catalog();
    let mut tables = execution.state.tables_in_use.iter().filter_map(|id| before.table(*id));
    let Some(table) = tables.find(|old| after.table(old.id).is_none_or(|new| !is_written_alike(old, new))) else {
        return Ok(());
    };
    let message =
        format!("cannot {command} \"{}\" because it is being used by active queries in this session", table.name);
    Err(Error::new(SqlState::OBJECT_IN_USE, message)
        .with_hint("Change the table before or after the statement that uses it."))
}

fn is_written_alike(old: &Table, new: &Table) -> bool {
    (old.storage, old.keyspace) == (new.storage, new.keyspace)
        && old.columns == new.columns
        && old.primary_key == new.primary_key
        && old.indexes == new.indexes
        && old.checks == new.checks
        && old.foreign_keys == new.foreign_keys
}
