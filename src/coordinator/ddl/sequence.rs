//! What the statements of tables do to the sequences of their columns.

use super::catalog_edit::edit_catalog;
use crate::{
    base::ids::{ColumnId, TableId},
    catalog::{Table, sequence::Sequence},
    coordinator::execution::Execution,
    error::Result,
    sql::{routines::sequence, syntax::sequence::SequenceClauses},
};

/// Adds the sequence of a serial or identity column of a table that is in the catalog, and gives its oid.
pub fn create_owned(
    execution: &mut Execution<'_>,
    table: &Table,
    column: ColumnId,
    is_identity: bool,
    clauses: &SequenceClauses,
) -> Result<u32> {
    let generation = execution.connection.open_transaction().kv.id().0;
    sequence::create_owned(execution.connection.catalog_mut()?, (table, column), is_identity, clauses, generation)
}

/// Changes the options of a column's sequence.
pub async fn alter(execution: &mut Execution<'_>, oid: u32, clauses: &SequenceClauses) -> Result<()> {
    edit_catalog(execution, |edit| sequence::alter(edit, oid, clauses)).await
}

/// TRUNCATE … RESTART IDENTITY.
pub fn restart_owned(execution: &mut Execution<'_>, table: TableId) -> Result<()> {
    let generation = execution.connection.open_transaction().kv.id().0;
    let catalog = execution.connection.catalog_mut()?;
    let users = catalog.users_of(table.0).filter_map(|oid| catalog.sequence(oid));
    let owned = users.filter(|sequence| sequence.owned_by.is_some_and(|owner| owner.table == table));
    for mut sequence in owned.map(|sequence| Sequence::clone(sequence)).collect::<Vec<_>>() {
        sequence.restart(sequence.options.start, generation);
        catalog.put_sequence(sequence);
    }
    Ok(())
}
