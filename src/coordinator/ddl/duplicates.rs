//! Names the rows that keep an index from being built: those that share a unique key, or one whose entry cannot be made.

use super::fill::{ROWS_AT_ONCE, RowMaker, could_not_create, keys_of, scan_table, with_only_index};
use crate::{
    base::{boxed::boxed, ids::IndexId, value::Value},
    catalog::{Table, show_value},
    coordinator::execution::{Execution, write::layout},
    error::{Error, Result},
    sql::expr::functions::bytes::hexadecimal,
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

/// A row as a statement can find it: by its primary key, or else by its columns and its `ctid`, which tells equal rows apart.
pub fn show_row(table: &Table, key: &[u8], row: &[Value]) -> String {
    if table.primary_key.is_some() {
        return show_columns(table, &Vec::from_iter(table.key_positions()), row);
    }
    let positions = Vec::from_iter(table.live_columns().map(|(position, _)| position).take(COLUMNS_SHOWN_MAX));
    let shown = show_columns(table, &positions, row);
    if table.is_multi() { shown } else { format!("{shown} with ctid '{}'", hexadecimal(key)) }
}

/// Whether the values of one row can cause an error: in an expression, in a user's function, or by their length.
fn is_of_row(error: &Error) -> bool {
    ["22", "P0", "54000"].iter().any(|class| error.state().as_str().starts_with(class))
}

/// The error of a failed index build. Its hint names the rows that have caused it.
pub async fn explain(execution: &mut Execution<'_>, table: &Arc<Table>, index: IndexId, error: Error) -> Error {
    if is_of_row(&error) {
        let Ok(Some(row)) = boxed(failing_row(execution, table, index, &error)).await else { return error };
        let advice = error.hint().unwrap_or("Change or delete it.").to_owned();
        return error.with_hint(format!("The index entry of the row {row} cannot be made. {advice}"));
    }
    let key = error.key().filter(|_| error.state().is_duplicate_key()).map(<[u8]>::to_vec);
    let error = could_not_create(error);
    let Some(key) = key else { return error };
    // The duplicate is the error to report, even if its rows cannot be read now.
    let mut rows = boxed(rows_with_entry(execution, table, index, &key)).await.unwrap_or_default();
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
                layout.index_entries(key, &row, |own, _| {
                    found.extend((own == entry).then(|| show_row(table, key, &row)))
                })?;
            }
            execution.connection.core.shard.env().yield_if_needed().await;
        }
    }
    Ok(found)
}

/// Reads the table until it has found a row whose entry fails with this error.
async fn failing_row(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    index: IndexId,
    cause: &Error,
) -> Result<Option<String>> {
    let (narrowed, catalog) = (with_only_index(table, index), execution.connection.catalog());
    let (maker, layout) = (RowMaker::new(execution, table, &narrowed, Vec::new()).await?, layout(&catalog, &narrowed)?);
    let mut query = scan_table(execution, table)?;
    while let Some(batch) = execution.next_batch(&mut query).await? {
        let starts = (0..batch.rows).step_by(ROWS_AT_ONCE);
        let mut pending = Vec::from_iter(starts.map(|start| (start, ROWS_AT_ONCE.min(batch.rows - start))));
        while let Some((start, count)) = pending.pop() {
            let scanned = batch.slice(start, count);
            let keys = keys_of(&scanned)?;
            let made = maker.rows(execution, &scanned).await.and_then(|rows| {
                keys.iter().enumerate().try_for_each(|(at, key)| layout.index_entries(key, &rows.row(at), |_, _| {}))
            });
            match made {
                Err(error) if !is_of_row(&error) => return Err(error),
                Err(_) if count > 1 => pending.extend((start..start + count).map(|at| (at, 1))),
                Err(error) if error.message() == cause.message() => {
                    let mut row = vec![Value::Null; table.columns.len()];
                    for ((position, _), value) in table.live_columns().zip(scanned.row(0)) {
                        row[position] = value;
                    }
                    return Ok(keys.first().map(|key| show_row(table, key, &row)));
                }
                _ => {}
            }
            execution.connection.core.shard.env().yield_if_needed().await;
        }
    }
    Ok(None)
}
