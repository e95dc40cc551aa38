//! CREATE TABLE, DROP TABLE, TRUNCATE.

use super::{
    alter::{Rows, run_action},
    column::{attach_generation, stored_column, stored_default},
    constraint::set_primary_key,
    edit::{change_table, current_table, new_storage, relation_exists, replace_table, skipping},
    keyspace, quorums, sequence,
};
use crate::{
    base::{boxed::boxed, ids::TableId, limits, sqlstate::SqlState},
    catalog::{Catalog, Engine, Partitioning, Replication, SQL_KEYSPACE, Table, publication::is_published},
    coordinator::{
        dml,
        execution::Execution,
        state::transaction::journal::{
            self,
            entry::{Emptied, Entry, Truncate},
        },
    },
    error::{Error, Result},
    sql::{
        define::CreateTable,
        syntax::table_change::{ColumnDefinition, Generation},
    },
};

/// Whether it is the built-in table of the key-value calls as pg_dump writes it. The target has that already, and the key too.
fn is_dumped_records(catalog: &Catalog, create: &CreateTable) -> bool {
    let given = create.columns.iter().map(|it| (&it.name, it.data_type, it.not_null, it.default.is_some()));
    let is_bare = create.primary_key.is_none() && create.steps.is_empty() && create.parameters.is_empty();
    let is_bare = is_bare && create.engine == Engine::Lsm && create.placement.replication == Replication::default();
    catalog.records_table().filter(|table| is_bare && catalog.is_built_in(table)).is_some_and(|table| {
        let own = table.live_columns().map(|(_, it)| (&it.name, it.data_type, it.not_null, it.default.is_some()));
        (table.schema, &table.name) == (create.schema, &create.name) && own.eq(given)
    })
}

pub async fn create_table(execution: &mut Execution<'_>, create: &CreateTable) -> Result<()> {
    let names = create.columns.iter().map(|column| column.name.as_str());
    if execution.connection.catalog().displaces_records(create.schema, &create.name, names)
        && let Some(name) = execution.connection.catalog_mut()?.rename_records()
    {
        let message = format!("the built-in table of the key-value calls is renamed to \"{name}\"");
        execution.connection.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
    }
    if is_dumped_records(&execution.connection.catalog(), create) {
        return Ok(());
    }
    if execution.connection.catalog().relation(create.schema, &create.name).is_some() {
        if create.if_not_exists {
            let message = format!("relation \"{}\" already exists, skipping", create.name);
            skipping(execution, SqlState::DUPLICATE_TABLE, message);
            return Ok(());
        }
        return Err(relation_exists(&create.name));
    }
    if create.columns.len() > limits::TABLE_COLUMNS_MAX {
        let message = format!("tables can have at most {} columns", limits::TABLE_COLUMNS_MAX);
        return Err(Error::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    if execution.connection.catalog().type_oid_named(create.schema, &create.name).is_some() {
        let error = Error::new(SqlState::DUPLICATE_OBJECT, format!("type \"{}\" already exists", create.name));
        return Err(error.with_hint("A table has a type of the same name, so choose a name that no type has."));
    }
    let mut table = descriptor(execution, create).await?;
    let id = table.id;
    quorums::check(execution, &table, &create.placement.replication)?;
    // Last of what the options decide, so that a statement that is refused for them creates no tablets.
    let shared = keyspace::of_parent(&execution.connection.catalog(), create);
    table.keyspace = match shared {
        _ if id.is_temporary() => super::temporary::keyspace_for(create)?,
        Some(shared) => shared,
        None => keyspace::for_table(execution, &table, &create.placement).await?,
    };
    replace_table(execution, table)?;
    super::access::adopt(execution, crate::catalog::Object::Table(id))?;
    execution.connection.open_transaction().kv.note_new_table(id);
    complete_columns(execution, id, &create.columns).await?;
    for step in &create.steps {
        run_action(execution, id, step, Rows::None).await?;
    }
    // Nothing has seen the versions that these steps made.
    change_table(execution, id, |table| table.version = 0)?;
    let database = execution.connection.database;
    if create.placement.replication.mode == crate::catalog::ReplicationMode::Leader
        && let Some(id) = execution.connection.catalog_mut()?.add_divergent_ops(database)
    {
        execution.connection.open_transaction().kv.note_new_table(id);
    }
    Ok(())
}

/// Adds sequences and expressions. Defaults come last, since they may name the table and its sequences.
async fn complete_columns(execution: &mut Execution<'_>, id: TableId, columns: &[ColumnDefinition]) -> Result<()> {
    let is_generated = |at: usize| {
        columns
            .get(at)
            .is_some_and(|it| matches!(it.generation, Some(Generation::Expression(_) | Generation::Virtual(_))))
    };
    for (position, column) in columns.iter().enumerate() {
        if let Some(generation) = &column.generation {
            attach_generation(execution, id, position, generation, is_generated).await?;
        }
    }
    let mut table = Table::clone(&*current_table(execution, id)?);
    for (stored, column) in table.columns.iter_mut().zip(columns).filter(|(_, column)| column.default.is_some()) {
        stored.default = stored_default(execution, stored, column.default.as_deref()).await?;
    }
    replace_table(execution, table).map(drop)
}

/// The description of a new table with its columns and primary key, before its first version.
async fn descriptor(execution: &mut Execution<'_>, create: &CreateTable) -> Result<Table> {
    let id = TableId(execution.connection.catalog_mut()?.next_oid_in(create.schema));
    let storage = new_storage(execution, id).await?;
    let mut table = Table {
        version: 0,
        kind: create.kind,
        partition_columns: create.partition_columns,
        engine: create.engine,
        is_auto: create.placement.partitioning == Partitioning::Auto,
        unlogged: create.unlogged,
        ..Table::new(id, create.schema, &create.name, SQL_KEYSPACE, storage)
    };
    for (position, column) in create.columns.iter().enumerate() {
        table.columns.push(stored_column(position, column));
    }
    if let Some((name, positions)) = &create.primary_key {
        set_primary_key(execution, &mut table, name.as_deref(), (positions, &create.primary_key_include))?;
    }
    if let Some(options) = &create.multi {
        table.set_multi(options.clone());
    }
    super::expiry::apply(execution, &mut table, &create.parameters, &[])?;
    Ok(table)
}

/// Gives tables new, empty storages. The last `cascaded` of them were not named by the statement.
pub async fn truncate(
    execution: &mut Execution<'_>,
    (tables, cascaded): (&[TableId], usize),
    cascade: bool,
    restart_identity: bool,
) -> Result<()> {
    for (place, &id) in tables.iter().enumerate() {
        let table = current_table(execution, id)?;
        dml::check_no_pending_events(execution, &table, "TRUNCATE")?;
        if place + cascaded >= tables.len() {
            skipping(
                execution,
                SqlState::SUCCESSFUL_COMPLETION,
                format!("truncate cascades to table \"{}\"", table.name),
            );
        }
    }
    for &id in tables {
        boxed(dml::fire_truncate_triggers(execution, id, true)).await?;
    }
    let mut published = Vec::new();
    for &id in tables {
        let (old, storage) = (current_table(execution, id)?, new_storage(execution, id).await?);
        if is_published(&execution.connection.catalog(), &old) {
            published.push(Emptied { table: id, old: old.storage, new: storage });
        }
        change_table(execution, id, |table| {
            (table.storage, table.truncations) = (storage, table.truncations.wrapping_add(1));
        })?;
        if restart_identity {
            sequence::restart_owned(execution, id)?;
        }
    }
    if !published.is_empty() {
        let entry = Entry::Truncate(Truncate { cascade, restart_identity, tables: published });
        boxed(journal::record(execution.connection, &entry)).await?;
    }
    for &id in tables {
        boxed(dml::fire_truncate_triggers(execution, id, false)).await?;
    }
    Ok(())
}
