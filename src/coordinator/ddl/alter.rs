//! ALTER TABLE.
//!
//! Adding and dropping columns changes the description only: rows say which version they were written with, and a row
//! from before a column existed has that column's `missing` value. A primary key decides where rows lie, so adding one
//! writes all rows again in a new storage; so does adding a column whose default differs from row to row.

use super::{
    edit::{current_table, free_name, new_storage, relation_exists, replace_table, skipping},
    fill::{fill_indexes, is_empty, rewrite, scan_table},
    index::remove_index,
    table::{default_to_keep, new_index, plain_part, set_primary_key, stored_column},
};
use crate::{
    base::{
        batch::value_bytes,
        ids::{ColumnId, IndexId, TableId},
        limits::MISSING_VALUE_BYTES_MAX,
        sqlstate::SqlState,
        value::Value,
    },
    catalog::{Index, Object, Table},
    coordinator::execution::{Execution, plan::bind_default},
    error::{Error, Result},
    sql::{
        self,
        define::{AlterTable, ColumnDefinition},
        expr::function::Volatility,
    },
};
use std::sync::Arc;

pub async fn alter_table(execution: &mut Execution<'_>, id: TableId, actions: &[AlterTable]) -> Result<()> {
    for action in actions {
        execution.connection.cancel.check()?;
        execution.connection.core.shard.env().yield_if_needed().await;
        let table = current_table(execution, id)?;
        match action {
            AlterTable::AddColumn { column } => add_column(execution, &table, column).await?,
            AlterTable::DropColumn { position } => drop_column(execution, &table, *position).await?,
            AlterTable::AddPrimaryKey { name, columns } => {
                add_primary_key(execution, &table, name.as_deref(), columns).await?;
            }
            AlterTable::AddUnique { name, columns } => add_unique(execution, &table, name.clone(), columns).await?,
            AlterTable::DropConstraint { name } => drop_constraint(execution, &table, name).await?,
            AlterTable::RenameTable { name } => rename_table(execution, &table, name)?,
            AlterTable::RenameColumn { position, name } => rename_column(execution, &table, *position, name)?,
            AlterTable::SetDefault { position, default } => {
                let mut changed = Table::clone(&table);
                let column = &mut changed.columns[*position];
                column.default = default_to_keep(execution, default.as_deref(), column.data_type)?;
                replace_table(execution, changed)?;
            }
            AlterTable::SetNotNull { position, not_null } => {
                set_not_null(execution, &table, *position, *not_null).await?;
            }
            AlterTable::SetQuorums { write, read, sloppy } => {
                super::quorums::change(execution, &table, (*write, *read), *sloppy)?;
            }
            AlterTable::SetOwner(owner) => execution.connection.catalog_mut()?.set_owner(Object::Table(id), *owner),
            AlterTable::Skip { state, notice } => skipping(execution, *state, notice.clone()),
        }
    }
    Ok(())
}

async fn add_column(execution: &mut Execution<'_>, table: &Arc<Table>, column: &ColumnDefinition) -> Result<()> {
    let stored = stored_column(execution, table.columns.len(), column)?;
    let default = stored
        .default
        .as_ref()
        .map(|text| bind_default(execution.connection, text.text(), column.data_type))
        .transpose()?;
    let mut changed = Table::clone(table);
    changed.columns.push(stored);
    if let Some(default) = &default
        && sql::expr::volatility(default) == Volatility::Volatile
    {
        changed.storage = new_storage(execution)?;
        let changed = replace_table(execution, changed)?;
        return rewrite(execution, table, &changed, Some(default)).await;
    }
    let missing = match &default {
        None => Value::Null,
        Some(default) => {
            execution
                .connection
                .preemptible()
                .run(|| sql::expr::constant(default, &execution.context(Vec::new())))
                .await?
        }
    };
    if value_bytes(&missing) > MISSING_VALUE_BYTES_MAX {
        // Rows may become too long with it, which only writing them shows.
        changed.storage = new_storage(execution)?;
        let changed = replace_table(execution, changed)?;
        let value = sql::expr::Expr::Literal { value: missing, data_type: column.data_type };
        return rewrite(execution, table, &changed, Some(&value)).await;
    }
    if column.not_null && matches!(missing, Value::Null) && !is_empty(execution, table).await? {
        return Err(contains_nulls(table, &column.name));
    }
    changed.columns[table.columns.len()].set_missing_value(&missing);
    replace_table(execution, changed)?;
    Ok(())
}

async fn drop_column(execution: &mut Execution<'_>, table: &Arc<Table>, position: usize) -> Result<()> {
    let column = ColumnId(position as u16);
    if table.primary_key.as_ref().is_some_and(|key| key.columns.contains(&column)) {
        let message = format!(
            "cannot drop column {} of table {} because it is part of the primary key",
            table.columns[position].name, table.name
        );
        let hint = "Drop the primary key first, with DROP CONSTRAINT.";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(hint));
    }
    let mut changed = Table::clone(table);
    // As in PostgreSQL, indexes over the column go with it.
    changed.indexes.retain(|index| !index.columns.iter().any(|part| part.column == column));
    let dropped = &mut changed.columns[position];
    dropped.dropped = true;
    dropped.not_null = false;
    dropped.default = None;
    dropped.name = format!("........pg.dropped.{}........", position + 1);
    replace_table(execution, changed)?;
    Ok(())
}

async fn add_primary_key(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: Option<&str>,
    columns: &[usize],
) -> Result<()> {
    for &position in columns {
        if !table.columns[position].not_null {
            check_no_nulls(execution, table, position).await?;
        }
    }
    let mut changed = Table::clone(table);
    set_primary_key(execution, &mut changed, name, columns)?;
    changed.storage = new_storage(execution)?;
    let changed = replace_table(execution, changed)?;
    rewrite(execution, table, &changed, None).await
}

async fn add_unique(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    name: Option<String>,
    columns: &[usize],
) -> Result<()> {
    let name = name.unwrap_or_else(|| free_name(execution, table, columns, "key"));
    let parts = columns.iter().map(|&position| plain_part(position)).collect();
    let mut changed = Table::clone(table);
    let index = new_index(execution, &mut changed, name, parts, true)?;
    let fresh: IndexId = index.id;
    changed.indexes.push(Index { constraint: true, ..index });
    let changed = replace_table(execution, changed)?;
    fill_indexes(execution, &changed, &[fresh]).await
}

async fn drop_constraint(execution: &mut Execution<'_>, table: &Arc<Table>, name: &str) -> Result<()> {
    if table.primary_key.as_ref().is_some_and(|key| key.name == name) {
        let mut changed = Table::clone(table);
        changed.primary_key = None;
        changed.storage = new_storage(execution)?;
        let changed = replace_table(execution, changed)?;
        return rewrite(execution, table, &changed, None).await;
    }
    match table.indexes.iter().find(|index| index.constraint && index.name == name) {
        Some(index) => remove_index(execution, table, index.oid).await,
        None => {
            let message = format!("constraint \"{name}\" of relation \"{}\" does not exist", table.name);
            Err(Error::new(SqlState::UNDEFINED_OBJECT, message))
        }
    }
}

fn rename_table(execution: &mut Execution<'_>, table: &Arc<Table>, name: &str) -> Result<()> {
    if execution.connection.catalog().relation(table.schema, name).is_some() {
        return Err(relation_exists(name));
    }
    let mut changed = Table::clone(table);
    changed.name = name.to_string();
    replace_table(execution, changed)?;
    Ok(())
}

fn rename_column(execution: &mut Execution<'_>, table: &Arc<Table>, position: usize, name: &str) -> Result<()> {
    if table.column_by_name(name).is_some() {
        let message = format!("column \"{name}\" of relation \"{}\" already exists", table.name);
        return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
    }
    let mut changed = Table::clone(table);
    changed.columns[position].name = name.to_string();
    replace_table(execution, changed)?;
    Ok(())
}

async fn set_not_null(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    position: usize,
    not_null: bool,
) -> Result<()> {
    let column = ColumnId(position as u16);
    if !not_null && table.primary_key.as_ref().is_some_and(|key| key.columns.contains(&column)) {
        let message = format!("column \"{}\" is in a primary key", table.columns[position].name);
        return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    if not_null {
        check_no_nulls(execution, table, position).await?;
    }
    let mut changed = Table::clone(table);
    changed.columns[position].not_null = not_null;
    replace_table(execution, changed)?;
    Ok(())
}

/// Fails with 23502 if any row has NULL there.
async fn check_no_nulls(execution: &mut Execution<'_>, table: &Arc<Table>, position: usize) -> Result<()> {
    let live = table.live_columns().position(|(stored, _)| stored == position);
    let live = live.ok_or_else(|| Error::internal("a dropped column"))?;
    let mut query = scan_table(execution, table)?;
    let cancel = execution.connection.cancel.clone();
    while let Some(batch) = cancel.race(query.next(&execution.connection.core)).await? {
        if (0..batch.rows).any(|row| batch.columns[live].is_null(row)) {
            return Err(contains_nulls(table, &table.columns[position].name));
        }
    }
    Ok(())
}

fn contains_nulls(table: &Table, column: &str) -> Error {
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    Error::new(SqlState::NOT_NULL_VIOLATION, message).with_table("public", &table.name).with_column(column)
}
