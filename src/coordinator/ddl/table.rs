//! CREATE TABLE, DROP TABLE, TRUNCATE.

use super::{
    edit::{current_table, free_name, is_name_taken, new_storage, relation_exists, skip_missing, skipping},
    keyspace, quorums,
};
use crate::{
    base::{
        ids::{ColumnId, IndexId, TableId},
        limits,
        sqlstate::SqlState,
        types::DataType,
        value::Value,
    },
    catalog::{Column, Index, IndexColumn, PrimaryKey, SQL_KEYSPACE, Table},
    coordinator::execution::{Execution, plan::with_bind_context},
    error::{Error, Result},
    sql::{
        bind::stored_default,
        define::{ColumnDefinition, CreateTable},
    },
};

pub async fn create_table(execution: &mut Execution<'_>, create: &CreateTable) -> Result<()> {
    let names = create.columns.iter().map(|column| column.name.as_str());
    if execution.connection.catalog().displaces_records(create.schema, &create.name, names)
        && let Some(name) = execution.connection.catalog_mut()?.rename_records()
    {
        let message = format!("the built-in table of the key-value calls is renamed to \"{name}\"");
        execution.connection.notice(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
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
    let storage = new_storage(execution)?;
    let id = TableId(execution.connection.catalog_mut()?.next_oid());
    let columns = create.columns.iter().enumerate();
    let columns = columns.map(|(position, column)| stored_column(execution, position, column));
    let columns = columns.collect::<Result<Vec<Column>>>()?;
    let mut table = Table {
        columns,
        partition_columns: create.partition_columns,
        engine: create.engine,
        ..Table::new(id, create.schema, &create.name, SQL_KEYSPACE, storage)
    };
    if let Some((name, positions)) = &create.primary_key {
        set_primary_key(execution, &mut table, name.as_deref(), positions)?;
    }
    for (name, positions) in &create.unique {
        let parts = positions.iter().map(|&position| plain_part(position)).collect();
        let name = name.clone().unwrap_or_else(|| free_name(execution, &table, positions, "key"));
        let index = new_index(execution, &mut table, name, parts, true)?;
        table.indexes.push(Index { constraint: true, ..index });
    }
    if let Some(options) = &create.multi {
        table.set_multi(options.clone());
    }
    quorums::check(execution, &table, &create.placement.replication)?;
    // Last, so that a statement that is refused creates no tablets.
    table.keyspace = keyspace::for_table(execution, &table, &create.placement).await?;
    execution.connection.catalog_mut()?.put_table(table);
    super::access::adopt(execution, crate::catalog::Object::Table(id))?;
    execution.connection.open_transaction().kv.note_new_table(id);
    let database = execution.connection.database;
    if create.placement.replication.mode == crate::catalog::ReplicationMode::Leader
        && let Some(id) = execution.connection.catalog_mut()?.add_divergent_ops(database)
    {
        execution.connection.open_transaction().kv.note_new_table(id);
    }
    Ok(())
}

/// A column as it is kept, at its place among the stored ones.
pub fn stored_column(execution: &mut Execution<'_>, position: usize, column: &ColumnDefinition) -> Result<Column> {
    let mut stored = Column {
        not_null: column.not_null,
        default: default_to_keep(execution, column.default.as_deref(), column.data_type)?,
        crdt: column.crdt,
        ..Column::new(ColumnId(position as u16), &column.name, column.data_type)
    };
    if let Some(kind) = column.crdt {
        stored.set_missing_value(&if kind.is_counter() { Value::Int8(0) } else { Value::array(Vec::new()) });
    }
    Ok(stored)
}

/// The text of a default to store, with its literals read now: `'now'` is the time at which the default is made.
pub fn default_to_keep(
    execution: &mut Execution<'_>,
    text: Option<&str>,
    data_type: DataType,
) -> Result<Option<crate::catalog::StoredSql>> {
    let Some(text) = text else { return Ok(None) };
    let context = execution.context(Vec::new());
    with_bind_context(
        execution.connection,
        &execution.connection.catalog(),
        execution.connection.settings.style(),
        |bind| Ok(stored_default(text, data_type, bind, &context)?.map(|text| text.as_str().into())),
    )
}

/// Gives a table its primary key; the columns become NOT NULL.
pub fn set_primary_key(
    execution: &mut Execution<'_>,
    table: &mut Table,
    name: Option<&str>,
    positions: &[usize],
) -> Result<()> {
    let name = match name {
        Some(name) if is_name_taken(execution, table, name) => return Err(relation_exists(name)),
        Some(name) => name.to_string(),
        None => free_name(execution, table, &[], "pkey"),
    };
    for &position in positions {
        table.columns[position].not_null = true;
    }
    let columns = positions.iter().map(|&position| ColumnId(position as u16)).collect();
    let oid = execution.connection.catalog_mut()?.next_oid();
    table.primary_key = Some(PrimaryKey::new(name, oid, columns));
    Ok(())
}

/// An index descriptor with the next free number of its table.
pub fn new_index(
    execution: &mut Execution<'_>,
    table: &mut Table,
    name: String,
    columns: Vec<IndexColumn>,
    unique: bool,
) -> Result<Index> {
    if is_name_taken(execution, table, &name) {
        return Err(relation_exists(&name));
    }
    let id = table.next_index;
    table.next_index = IndexId(id.0.checked_add(1).ok_or_else(|| {
        Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the table has had too many indexes")
            .with_hint("TRUNCATE or recreate the table.")
    })?);
    let oid = execution.connection.catalog_mut()?.next_oid();
    Ok(Index { unique, ..Index::new(id, oid, name, columns) })
}

pub async fn drop_tables(execution: &mut Execution<'_>, tables: &[TableId], missing: &[String]) -> Result<()> {
    skip_missing(execution, "table", missing);
    for &id in tables {
        current_table(execution, id)?;
        execution.connection.catalog_mut()?.remove_table(id);
    }
    Ok(())
}

/// Gives tables new, empty storages.
pub async fn truncate(execution: &mut Execution<'_>, tables: &[TableId]) -> Result<()> {
    for &id in tables {
        let mut table = Table::clone(&*current_table(execution, id)?);
        table.storage = new_storage(execution)?;
        table.version += 1;
        execution.connection.catalog_mut()?.put_table(table);
    }
    Ok(())
}

/// An ascending index column with NULLs last.
pub fn plain_part(position: usize) -> IndexColumn {
    IndexColumn { column: ColumnId(position as u16), descending: false, nulls_first: false }
}
