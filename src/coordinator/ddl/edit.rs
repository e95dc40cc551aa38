//! What the DDL statements have in common: access to the transaction's copy of the catalog, names and notices.

use crate::{
    base::{
        ids::{StorageId, TableId},
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        text::cut_to_bytes,
    },
    catalog::Table,
    coordinator::execution::Execution,
    error::{Error, Result},
};
use std::sync::Arc;

pub fn current_table(execution: &Execution<'_>, id: TableId) -> Result<Arc<Table>> {
    let catalog = execution.connection.catalog();
    let table = catalog.table(id).cloned();
    table.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more"))
}

/// A storage that nobody knows of if the transaction rolls back.
pub fn new_storage(execution: &mut Execution<'_>) -> Result<StorageId> {
    Ok(execution.connection.catalog_mut()?.next_storage())
}

/// Puts a changed description in place of the old one.
pub fn replace_table(execution: &mut Execution<'_>, mut table: Table) -> Result<Arc<Table>> {
    table.version += 1;
    let id: TableId = table.id;
    execution.connection.catalog_mut()?.put_table(table);
    current_table(execution, id)
}

/// Whether a name is used in a table's schema, or by the table itself, which may not be in the catalog yet.
pub fn is_name_taken(execution: &Execution<'_>, table: &Table, name: &str) -> bool {
    table.name == name
        || table.primary_key.as_ref().is_some_and(|key| key.name == name)
        || table.indexes.iter().any(|index| index.name == name)
        || execution.connection.catalog().relation(table.schema, name).is_some()
}

/// A free name for an index over these columns: `<table>_<columns>_<suffix>`, with a number after it if that is taken. As in
/// PostgreSQL, the longer of the first two parts is shortened until the name fits.
pub fn free_name(execution: &Execution<'_>, table: &Table, positions: &[usize], suffix: &str) -> String {
    let columns: Vec<&str> = positions.iter().map(|&position| table.columns[position].name.as_str()).collect();
    let columns = columns.join("_");
    let mut label = suffix.to_owned();
    let mut number = 0;
    loop {
        let room = IDENTIFIER_BYTES_MAX - label.len() - 1 - usize::from(!columns.is_empty());
        let second = columns.len().min((room / 2).max(room.saturating_sub(table.name.len())));
        let parts = [cut_to_bytes(&table.name, room - second), cut_to_bytes(&columns, second), label.as_str()];
        let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_");
        if !is_name_taken(execution, table, &name) {
            return name;
        }
        number += 1;
        label = format!("{suffix}{number}");
    }
}

pub fn skip_missing(execution: &mut Execution<'_>, kind: &str, missing: &[String]) {
    for name in missing {
        skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("{kind} \"{name}\" does not exist, skipping"));
    }
}

pub fn skipping(execution: &mut Execution<'_>, state: SqlState, message: String) {
    execution.connection.notice(Error::new(state, message));
}

pub fn relation_exists(name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}
