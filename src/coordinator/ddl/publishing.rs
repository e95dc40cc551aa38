//! Replica identities, and what a schema change means for the publications that exist.

use super::edit::change_table;
use crate::{
    base::sqlstate::SqlState,
    catalog::{
        Catalog, Table, TriggerEvent,
        publication::{self, ReplicaIdentity},
    },
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::edit::publication::left_out,
};

/// REPLICA IDENTITY.
pub fn set_identity(execution: &mut Execution<'_>, table: &Table, identity: ReplicaIdentity) -> Result<()> {
    change_table(execution, table.id, |table| table.replica_identity = identity).map(drop)
}

/// The identity of USING INDEX, for the name of one of the table's indexes.
pub fn index_identity(table: &Table, name: &str) -> Result<ReplicaIdentity> {
    let Some(index) = table.indexes.iter().find(|index| index.name == name) else {
        return Ok(table.primary_key.as_ref().map_or(ReplicaIdentity::Nothing, |key| ReplicaIdentity::Index(key.oid)));
    };
    let (state, reason) = if !index.unique || index.exclusion.is_some() {
        (SqlState::WRONG_OBJECT_TYPE, "it is not unique".to_owned())
    } else if !index.is_immediate() || !index.is_plain() || index.expression.is_some() {
        (SqlState::FEATURE_NOT_SUPPORTED, "it is deferrable, partial, invalid or on an expression".to_owned())
    } else {
        let mut columns = index.columns.iter().map(|key| &table.columns[usize::from(key.column.0)]);
        let Some(column) = columns.find(|column| !column.not_null) else {
            return Ok(ReplicaIdentity::Index(index.oid));
        };
        (SqlState::WRONG_OBJECT_TYPE, format!("column \"{}\" is nullable", column.name))
    };
    Err(Error::new(state, format!("index \"{name}\" cannot be used as replica identity because {reason}"))
        .with_hint("Choose a unique index on columns that are NOT NULL."))
}

/// Fails for DROP NOT NULL on a column that tells rows apart for subscribers.
pub fn check_may_be_null(table: &Table, position: usize) -> Result<()> {
    if table.replica_identity == ReplicaIdentity::Full || !publication::identity_columns(table).contains(&position) {
        return Ok(());
    }
    let message = format!("column \"{}\" is in index used as replica identity", table.columns[position].name);
    Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message).with_hint("Change REPLICA IDENTITY first."))
}

/// After any DDL statement: fails if it has broken a publication, and warns of the new tables that one leaves out.
pub fn review(execution: &mut Execution<'_>, before: &Catalog, warns: bool) -> Result<()> {
    let catalog = execution.connection.catalog();
    if execution.connection.catalog_change().is_none() || !publication::is_used(&catalog) {
        return Ok(());
    }
    check_namespaces(before, &catalog)?;
    let changed = Vec::from_iter(catalog.tables_changed_since(before).into_iter().filter_map(|id| catalog.table(id)));
    for old in changed.iter().filter(|table| table.unlogged).filter_map(|table| before.table(table.id)) {
        if let Some(found) = publication::of_table(before, old).next() {
            let message =
                format!("cannot change table \"{}\" to unlogged because it is part of a publication", old.name);
            return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_hint(format!("Take it out of publication \"{}\" first.", found.name)));
        }
    }
    for found in publication::of_database(&catalog, execution.connection.database).filter(|_| warns) {
        let was_covered = |table: &Table| before.table(table.id).is_some_and(|old| found.covers(before, old.schema));
        let added = changed.iter().copied().filter(|table| catalog.is_user_table(table) && !was_covered(table));
        if let Some(warning) = left_out(&catalog, found, added) {
            execution.connection.warning(warning);
        }
    }
    Ok(())
}

/// The key-value calls have no plan that could be refused, so their tables must always allow updates and deletes.
fn check_namespaces(before: &Catalog, catalog: &Catalog) -> Result<()> {
    let check = |catalog: &Catalog, id| {
        let Some(table) = catalog.table(id).filter(|table| catalog.is_namespace(table)) else { return Ok(()) };
        publication::check_change(catalog, table, TriggerEvent::Update)?;
        publication::check_change(catalog, table, TriggerEvent::Delete)
    };
    let tables = catalog.namespace_schema().into_iter().flat_map(|schema| catalog.tables_of(schema));
    tables.filter(|id| check(before, *id).is_ok()).try_for_each(|id| check(catalog, id)).map_err(|cause| {
        Error::new(cause.state(), format!("the key-value calls would fail: {}", cause.message()))
            .with_hint("Publish the replica identity of a namespace, and filter only by its columns.")
    })
}
