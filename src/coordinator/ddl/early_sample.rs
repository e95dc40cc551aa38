//! Samples the bounds for CREATE INDEX CONCURRENTLY in a transaction of its own.
//!
//! The scan must not keep writers out. And the wait for them must come before the change of the catalog, which holds up all moves.

use super::{
    concurrent::{check_alone, is_possible},
    duplicates::explain,
    edit::{current_table, free_index_name, is_name_taken},
    fill::{RowMaker, all_rows, with_only_index},
    index::{declare_index, place_of},
    index_placement::wants_keyspace,
    sample,
};
use crate::{
    catalog::{Index, Table},
    coordinator::{execution::Execution, jobs::home},
    error::Result,
    sql::define::CreateIndex,
};
use std::sync::Arc;

/// Bounds, and the definitions that they were sampled for.
pub struct Sampled {
    table: Arc<Table>,
    index: Index,
    bounds: Vec<Vec<u8>>,
}

impl Sampled {
    /// Empty if the keys may have changed while the table was not locked.
    pub fn bounds_for(self, table: &Table, index: &Index) -> Vec<Vec<u8>> {
        let is_same = (self.table.id, self.table.version) == (table.id, table.version) && self.index == *index;
        if is_same { self.bounds } else { Vec::new() }
    }
}

/// Whether the statement builds an index with its own keyspace online.
pub fn is_needed(execution: &Execution<'_>, create: &CreateIndex) -> bool {
    create.concurrently
        && current_table(execution, create.table).is_ok_and(|table| {
            is_possible(execution, &table, &create.index)
                && !create.name.as_ref().is_some_and(|name| is_name_taken(execution, &table, name))
                && matches!(wants_keyspace(execution, &table, &create.index, false), Ok(true))
        })
}

/// Declares the index on trial, scans the table, and rolls the transaction back. The caller then locks and binds anew.
pub async fn take(execution: &mut Execution<'_>, create: &CreateIndex) -> Result<Option<Sampled>> {
    check_alone(execution, "CREATE INDEX CONCURRENTLY")?;
    // The table may have changed while the statement waited for its first lock.
    if !is_needed(execution, create) {
        return Ok(None);
    }
    let table = current_table(execution, create.table)?;
    let name = create.name.clone().unwrap_or_else(|| free_index_name(execution, &table, &create.column_names, "idx"));
    let oid = declare_index(execution, table.id, Index { name, ..create.index.clone() })?;
    let trial = current_table(execution, table.id)?;
    let index = &trial.indexes[place_of(&trial, oid)?];
    let into = with_only_index(&trial, index.id);
    let maker = RowMaker::new(execution, &trial, &into, Vec::new()).await?;
    if let Err(error) = sample::cut(execution, (&all_rows(&trial), &into), &maker).await {
        return Err(explain(execution, &trial, index.id, error).await);
    }
    let catalog = execution.connection.catalog();
    let bounds = index.keyspace.and_then(|id| catalog.keyspace(id)).map(|cut| home::bounds_of(cut)).unwrap_or_default();
    execution.connection.roll_back().await;
    Ok(Some(Sampled { table, index: create.index.clone(), bounds }))
}
