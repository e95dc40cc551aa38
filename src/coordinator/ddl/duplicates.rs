//! Names the rows that keep a unique index from being built.

use super::fill::{ROWS_AT_ONCE, RowMaker, could_not_create, keys_of, scan_table, with_only_index};
use crate::{
    base::{ids::IndexId, sqlstate::SqlState, value::Value},
    catalog::{Table, show_value},
    coordinator::execution::{Execution, write::layout},
    error::{Error, Result},
};
use std::sync::Arc;

/// The rows that an error names, and the columns that are shown of a row without a primary key.
const ROWS_NAMED_MAX: usize = 10;
const COLUMNS_SHOWN_MAX: usize = 16;

/// `(a, b)=(1, 2)` for some stored positions of a row.
pub fn show_columns(table: &Table, positions: &[usize], row: &[Value]) -> String {
    let columns = positions.iter().map(|position| (&table.columns[*position], &row[*position]));
    let (names, values): (Vec<&str>, Vec<String>) =
        columns.map(|(column, value)| (column.name.as_str(), show_value(value, column.data_type))).unzip();
    format!("({})=({})", names.join(", "), values.join(", "))
}

/// A row as a statement can find it: by its primary key, or else by its columns.
pub fn show_row(table: &Table, row: &[Value]) -> String {
    let positions: Vec<usize> = match table.primary_key {
        Some(_) => table.key_positions().collect(),
        None => table.live_columns().map(|(position, _)| position).take(COLUMNS_SHOWN_MAX).collect(),
    };
    show_columns(table, &positions, row)
}

/// The error of a failed index build. For a duplicate key, its hint names the rows that have the key.
pub async fn explain(execution: &mut Execution<'_>, table: &Arc<Table>, index: IndexId, error: Error) -> Error {
    let key = error.key().filter(|_| error.state() == SqlState::UNIQUE_VIOLATION).map(<[u8]>::to_vec);
    let error = could_not_create(error);
    let Some(key) = key else { return error };
    // The duplicate is the error to report, even if its rows cannot be read now.
    let mut rows = Box::pin(rows_with_entry(execution, table, index, &key)).await.unwrap_or_default();
    if rows.len() < 2 {
        return error;
    }
    let more = if rows.len() > ROWS_NAMED_MAX { " and more" } else { "" };
    rows.truncate(ROWS_NAMED_MAX);
    rows.sort();
    error.with_hint(format!("Change or delete all but one of the rows with this key: {}{more}.", rows.join(", ")))
}

/// Reads the table, not an index, until it has found more rows than are named.
async fn rows_with_entry(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    index: IndexId,
    entry: &[u8],
) -> Result<Vec<String>> {
    let (narrowed, catalog) = (with_only_index(table, index), execution.connection.catalog());
    let (maker, layout) = (RowMaker::new(execution, table, &narrowed, Vec::new()).await?, layout(&catalog, &narrowed)?);
    let (mut query, mut found) = (scan_table(execution, table)?, Vec::new());
    while found.len() <= ROWS_NAMED_MAX
        && let Some(batch) = execution.next_batch(&mut query).await?
    {
        for start in (0..batch.rows).step_by(ROWS_AT_ONCE) {
            let scanned = batch.slice(start, ROWS_AT_ONCE.min(batch.rows - start));
            let rows = maker.rows(execution, &scanned).await?;
            for (number, key) in keys_of(&scanned)?.iter().enumerate() {
                let row = rows.row(number);
                layout
                    .index_entries(key, &row, |own, _| found.extend((own == entry).then(|| show_row(table, &row))))?;
            }
            execution.connection.core.shard.env().yield_if_needed().await;
        }
    }
    Ok(found)
}
