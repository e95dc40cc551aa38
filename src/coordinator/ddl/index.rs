//! CREATE INDEX and DROP INDEX.

use super::{
    edit::{current_table, free_name, relation_exists, replace_table, skip_missing, skipping},
    fill::fill_indexes,
    table::new_index,
};
use crate::{
    base::{ids::TableId, sqlstate::SqlState},
    catalog::{Index, Table},
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::define::CreateIndex,
};

/// Indexes that one table may have.
const TABLE_INDEXES_MAX: usize = 64;

pub async fn create_index(execution: &mut Execution<'_>, create: &CreateIndex) -> Result<()> {
    if create.concurrently {
        execution.connection.not_in_a_block("CREATE INDEX CONCURRENTLY")?;
    }
    let table = current_table(execution, create.table)?;
    if table.indexes.len() >= TABLE_INDEXES_MAX {
        let message = format!("table \"{}\" has {TABLE_INDEXES_MAX} indexes already", table.name);
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let name = match &create.name {
        Some(name) if execution.connection.catalog().relation(table.schema, name).is_some() => {
            if create.if_not_exists {
                let message = format!("relation \"{name}\" already exists, skipping");
                skipping(execution, SqlState::DUPLICATE_TABLE, message);
                return Ok(());
            }
            return Err(relation_exists(name));
        }
        Some(name) => name.clone(),
        None => {
            let positions: Vec<usize> = create.columns.iter().map(|part| usize::from(part.column.0)).collect();
            free_name(execution, &table, &positions, "idx")
        }
    };
    let mut changed = Table::clone(&table);
    let index = new_index(execution, &mut changed, name, create.columns.clone(), create.unique)?;
    let fresh = index.id;
    changed.indexes.push(Index { hash: create.hash, expression: create.expression.clone(), ..index });
    let changed = replace_table(execution, changed)?;
    fill_indexes(execution, &changed, &[fresh]).await
}

pub async fn drop_indexes(execution: &mut Execution<'_>, indexes: &[(TableId, u32)], missing: &[String]) -> Result<()> {
    skip_missing(execution, "index", missing);
    for &(id, oid) in indexes {
        let table = current_table(execution, id)?;
        let Some(index) = table.indexes.iter().find(|index| index.oid == oid) else {
            let name = table.primary_key.as_ref().map_or("", |key| key.name.as_str());
            let message =
                format!("cannot drop index {name} because constraint {name} on table {} requires it", table.name);
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
        };
        if index.constraint {
            let message = format!(
                "cannot drop index {0} because constraint {0} on table {1} requires it",
                index.name, table.name
            );
            return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint(format!("You can drop constraint {} on table {} instead.", index.name, table.name)));
        }
        remove_index(execution, &table, oid).await?;
    }
    Ok(())
}

/// Takes an index out of a table's description. Each tree lets its entries go by itself (`tablet/gc.rs`).
pub async fn remove_index(execution: &mut Execution<'_>, table: &Table, oid: u32) -> Result<()> {
    let mut changed = table.clone();
    changed.indexes.retain(|index| index.oid != oid);
    replace_table(execution, changed)?;
    Ok(())
}
