//! What the DDL statements have in common: access to the transaction's copy of the catalog, names and notices.

use crate::{
    base::{
        boxed::boxed,
        ids::{StorageId, TableId},
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        text::cut_to_bytes,
    },
    catalog::{Catalog, IndexState, Table},
    coordinator::execution::{Execution, plan::with_bind_context},
    error::{Error, Result},
    sql::{
        BindContext,
        bind::{index_zones::current_rules, multi_rules::check_definition, outdated_indexes::common_revision},
    },
};
use std::{collections::BTreeSet, sync::Arc};

pub fn current_table(execution: &Execution<'_>, id: TableId) -> Result<Arc<Table>> {
    let catalog = execution.connection.catalog();
    let table = catalog.table(id).cloned();
    table.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, "the table does not exist any more"))
}

/// A storage for a table, which is never used again if the transaction rolls back.
pub async fn new_storage(execution: &mut Execution<'_>, table: TableId) -> Result<StorageId> {
    match table.is_temporary() {
        true => boxed(super::temporary::new_storage(execution.connection)).await,
        false => {
            let storage = execution.connection.catalog_mut()?.next_storage();
            execution.connection.catalog_change().map_or(Ok(()), |change| change.check()).map(|()| storage)
        }
    }
}

/// Puts a changed description in place of the old one.
pub fn replace_table(execution: &mut Execution<'_>, mut table: Table) -> Result<Arc<Table>> {
    check_writers_cope(&execution.connection.catalog(), &table)?;
    super::expiry::check(&table)?;
    record_zone_rules(execution, &mut table);
    record_collated_keys(execution, &mut table);
    super::index_placement::place_new_entries(execution, &mut table)?;
    table.version += 1;
    let id: TableId = table.id;
    execution.connection.catalog_mut()?.put_table(table);
    current_table(execution, id)
}

/// Entries lie under a storage and an index number. If either is new, this node is about to compute all of them.
fn record_zone_rules(execution: &Execution<'_>, table: &mut Table) {
    let (catalog, settings) = (execution.connection.catalog(), &execution.connection.settings);
    let old = catalog.table(table.id).filter(|old| old.storage == table.storage);
    // During a rolling upgrade, nodes with older functions add entries too.
    let revision = common_revision(|feature| execution.connection.core.shard.router().is_enabled(feature));
    for place in 0..table.indexes.len() {
        let index = &mut table.indexes[place];
        table.indexes[place].zone_rules = match old.and_then(|old| old.index(index.id)) {
            Some(filled) => filled.zone_rules.clone(),
            None => {
                if index.state == IndexState::Stale {
                    index.state = IndexState::Valid;
                }
                let new = (&*table, &table.indexes[place]);
                current_rules(&catalog, new, &|name| settings.get(name), settings.search_path(), revision).map(Box::new)
            }
        };
    }
}

/// New entries follow the collations of their keys, and older ones keep their order.
fn record_collated_keys(execution: &Execution<'_>, table: &mut Table) {
    let catalog = execution.connection.catalog();
    let old = catalog.table(table.id).filter(|old| old.storage == table.storage);
    for place in 0..table.indexes.len() {
        let index = &table.indexes[place];
        table.indexes[place].collated = match old.and_then(|old| old.index(index.id)) {
            Some(filled) => filled.collated.clone(),
            None => crate::catalog::collation::keys_of(&catalog, table, index),
        };
    }
}

/// Changes the description of a table that is locked.
pub fn change_table(execution: &mut Execution<'_>, id: TableId, change: impl FnOnce(&mut Table)) -> Result<Arc<Table>> {
    let mut table = Table::clone(&*current_table(execution, id)?);
    change(&mut table);
    replace_table(execution, table)
}

/// Makes a change that writers need not know. Unless they are locked out, the table keeps its version, so that they can commit.
pub fn annotate_table(execution: &mut Execution<'_>, id: TableId, change: impl FnOnce(&mut Table)) -> Result<()> {
    if execution.connection.open_transaction().kv.has_locked_table(id) {
        return change_table(execution, id, change).map(drop);
    }
    let mut table = Table::clone(&*current_table(execution, id)?);
    change(&mut table);
    execution.connection.catalog_mut()?.put_table(table);
    Ok(())
}

/// Whether rows are also written without SQL statements: by replicas that merge them, or by the key-value calls.
pub fn has_other_writers(catalog: &Catalog, table: &Table) -> bool {
    table.is_multi() || catalog.is_namespace(table)
}

/// Fails unless those writers can keep to a definition. The key-value calls evaluate no stored SQL, and know only indexes on columns
/// and fields.
pub fn check_writers_cope(catalog: &Catalog, table: &Table) -> Result<()> {
    if table.is_multi() {
        check_definition(catalog, table)?;
    }
    if !catalog.is_namespace(table) {
        return Ok(());
    }
    let feature = if !table.checks.is_empty() {
        "a CHECK constraint"
    } else if !table.triggers.is_empty() {
        "a trigger"
    } else if table.indexes.iter().any(|index| !index.is_plain() || index.has_extended_entries()) {
        "this kind of index"
    } else if table.has_index_keyspaces() {
        "an index with its own partitions"
    } else if table.needs_pipeline() {
        "a generated column, domain, foreign key or deferrable constraint"
    } else {
        return Ok(());
    };
    Err(Error::unsupported(format_args!("{feature} on key-value table \"{}\"", table.name))
        .with_detail("The key-value calls write its rows without evaluating SQL.")
        .with_hint("Use an ordinary table with replication = 'raft'."))
}

/// An oid for a part of a table.
pub fn next_oid(execution: &mut Execution<'_>, table: &Table) -> Result<u32> {
    Ok(execution.connection.catalog_mut()?.next_oid_in(table.schema))
}

/// Binds stored SQL, or checks new SQL, against the transaction's catalog. It can be cancelled.
pub async fn bound<T>(execution: &Execution<'_>, work: impl FnOnce(&BindContext<'_>) -> Result<T>) -> Result<T> {
    let connection = &*execution.connection;
    let (catalog, style) = (connection.catalog(), connection.style());
    connection.preemptible().run(|| with_bind_context(connection, &catalog, &style, work)).await
}

/// The stored position of a column; 42703 if there is none.
pub fn position_of(table: &Table, name: &str) -> Result<usize> {
    table.column_by_name(name).map(|(position, _)| position).ok_or_else(|| {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        Error::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

/// The names of a table's constraints, each with the oid by which it is dropped.
pub fn constraints(table: &Table) -> impl Iterator<Item = (&str, u32)> {
    let primary = table.primary_key.iter().map(|key| (key.name.as_str(), key.oid));
    let unique = table.indexes.iter().filter(|index| index.constraint).map(|index| (index.name.as_str(), index.oid));
    let checks = table.checks.iter().map(|check| (check.name.as_str(), check.oid));
    primary
        .chain(unique)
        .chain(checks)
        .chain(table.recorded.constraints())
        .chain(table.foreign_keys.iter().map(|key| (key.name.as_str(), key.oid)))
}

/// Whether a name is used in a table's schema, or by the table itself, which may not be in the catalog yet.
pub fn is_name_taken(execution: &Execution<'_>, table: &Table, name: &str) -> bool {
    table.name == name
        || table.primary_key.as_ref().is_some_and(|key| key.name == name)
        || table.indexes.iter().any(|index| index.name == name)
        || execution.connection.catalog().relation(table.schema, name).is_some()
}

/// Fails with 42710 if the table has a constraint of this name.
pub fn require_free_constraint(table: &Table, name: &str) -> Result<()> {
    if constraints(table).all(|(other, _)| other != name) {
        return Ok(());
    }
    let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    Err(Error::new(SqlState::DUPLICATE_OBJECT, message))
}

/// A free name for an index. Columns of the same name are numbered.
pub fn free_index_name(execution: &Execution<'_>, table: &Table, columns: &[String], suffix: &str) -> String {
    let mut names: Vec<String> = Vec::new();
    // Later ones cannot fit into the name.
    for column in columns.iter().take(IDENTIFIER_BYTES_MAX) {
        let mut candidates = std::iter::once(column.clone()).chain((1..).map(|number| format!("{column}{number}")));
        names.extend(candidates.find(|name| !names.contains(name)));
    }
    let is_taken = |name: &str| is_name_taken(execution, table, name) || constraints(table).any(|it| it.0 == name);
    free_name(&table.name, &names.join("_"), suffix, is_taken)
}

/// A name for a CHECK constraint or foreign key that no table of the schema uses.
pub fn free_constraint_name(execution: &Execution<'_>, table: &Table, columns: &[String], suffix: &str) -> String {
    let catalog = execution.connection.catalog();
    let tables = catalog.tables_of(table.schema);
    let taken = tables.iter().filter_map(|id| catalog.table(*id)).flat_map(|table| constraints(table));
    let taken: BTreeSet<&str> = taken.map(|(name, _)| name).filter(|name| name.contains(suffix)).collect();
    free_name(&table.name, &columns.join("_"), suffix, |name| taken.contains(name))
}

/// `<first>_<second>_<suffix>`, with a number after it if that is taken. As in PostgreSQL, the longer of the first two parts is
/// shortened until the name fits.
pub fn free_name(first: &str, second: &str, suffix: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut label = suffix.to_owned();
    let mut number = 0;
    loop {
        let room = IDENTIFIER_BYTES_MAX - label.len() - 1 - usize::from(!second.is_empty());
        let kept = second.len().min((room / 2).max(room.saturating_sub(first.len())));
        let parts = [cut_to_bytes(first, room - kept), cut_to_bytes(second, kept), label.as_str()];
        let name = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_");
        if !is_taken(&name) {
            return name;
        }
        number += 1;
        label = format!("{suffix}{number}");
    }
}

/// Applies SET and RESET to a list of `name=value`.
pub fn change_parameters(parameters: &mut Vec<String>, set: &[String], reset: &[String]) {
    let name = |parameter: &str| parameter.split('=').next().unwrap_or_default().to_owned();
    parameters.retain(|old| !set.iter().chain(reset).any(|new| name(new) == name(old)));
    parameters.extend_from_slice(set);
}

/// IF EXISTS turns the error about a missing object into a notice.
pub fn skip_or_fail(execution: &mut Execution<'_>, error: Error, if_exists: bool) -> Result<()> {
    if !if_exists {
        return Err(error);
    }
    skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("{}, skipping", error.message()));
    Ok(())
}

pub fn skipping(execution: &mut Execution<'_>, state: SqlState, message: String) {
    execution.connection.notice(Error::new(state, message));
}

pub fn relation_exists(name: &str) -> Error {
    Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}
