//! ANALYZE: every core draws a sample of its rows, the samples become statistics, and these become rows of the catalog.
//!
//! The rows are read before the catalog is fenced, so that a large table does not keep others from changing the catalog.
//! What was found is part of the transaction, as in PostgreSQL, and every core plans with it once that has committed.

use super::lost_tablets::has_lost_rows;
use crate::{
    base::{ids::ColumnId, sqlstate::SqlState},
    catalog::{Catalog, Table},
    coordinator::{
        execution::{
            Execution, READ_TRIES_MAX,
            sample::{TableSample, sample_table, store_statistics},
        },
        state::activity::live::tell_now,
    },
    error::{Error, Result},
    sql::utility::AnalyzeTable,
};
use std::sync::Arc;

/// Gathers the statistics of these tables, or of all tables of the database.
pub async fn analyze(execution: &mut Execution<'_>, asked: &[AnalyzeTable], verbose: bool) -> Result<()> {
    let catalog = execution.connection.catalog();
    let tables = match asked {
        [] => all_tables(&catalog, execution.connection.database),
        asked => asked.to_vec(),
    };
    // This updates the counts of the other tables too, which is not worth calls to other nodes.
    if !execution.connection.core.shard.router().has_other_nodes() {
        tell_now(&execution.connection.core).await?;
    }
    // A retry rolls back, which must not undo the statements before this one.
    let may_retry = execution.connection.transaction.is_none();
    let mut found = Vec::with_capacity(tables.len());
    for AnalyzeTable { table, columns } in &tables {
        let Some(table) = catalog.table(*table) else { continue };
        // One lost table must not keep the others from being analyzed.
        if asked.len() != 1 && has_lost_rows(&execution.connection.core.shard.control().topology(), &catalog, table) {
            let message = format!("skipping \"{}\": a partition of it has lost too many replicas", table.name);
            let hint = "Rebuild it with `distdb partition rebuild`, or drop the table.";
            execution.connection.warning(Error::new(SqlState::WARNING, message).with_hint(hint));
            continue;
        }
        let of_table = sample_with_retries(execution, table, columns, may_retry).await?;
        if verbose {
            let message =
                format!("analyzed \"{}\": {} live rows, {} columns", table.name, of_table.rows, of_table.columns.len());
            execution.connection.info(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
        }
        found.push(of_table);
    }
    if found.is_empty() {
        return Ok(());
    }
    match tables.iter().all(|one| one.table.is_temporary()) {
        true => execution.connection.begin_definition_of(true).await?,
        false => execution.connection.begin_definition(crate::kv::CatalogAccess::Metadata).await?,
    }
    let gathered_micros = execution.connection.core.shard.env().wall_micros();
    let catalog = execution.connection.catalog_mut()?;
    found.into_iter().for_each(|found| store_statistics(catalog, found, gathered_micros));
    Ok(())
}

/// Samples a table; with `may_retry`, again in a new transaction if one of its tablets changed its leader meanwhile.
async fn sample_with_retries(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    columns: &[ColumnId],
    may_retry: bool,
) -> Result<TableSample> {
    let mut tries = 1;
    loop {
        match sample_table(execution, table, columns).await {
            Err(error) if error.is_retryable() && may_retry && tries < READ_TRIES_MAX => {
                execution.connection.roll_back().await
            }
            outcome => return outcome,
        }
        execution.connection.cancel.check()?;
        tries += 1;
    }
}

/// The users' tables of a database, with all their columns.
pub fn all_tables(catalog: &Catalog, database: crate::base::ids::DatabaseId) -> Vec<AnalyzeTable> {
    let here = |table: &&Arc<Table>| catalog.schema(table.schema).is_some_and(|schema| schema.database == database);
    let tables = catalog.user_tables().filter(here).filter(|table| catalog.check_usable(table.id.0).is_ok());
    tables.map(|table| AnalyzeTable { table: table.id, columns: Vec::new() }).collect()
}
