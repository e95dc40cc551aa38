//! Serves the host call of `WHERE CURRENT OF`.

use crate::{
    base::{batch::Column, row, sqlstate::SqlState, value::Value},
    coordinator::{
        execution::{Execution, write::layout},
        state::transaction::cursor_rows::CurrentRow,
    },
    error::{Error, Result},
    sql::expr::functions::current_of::CursorColumn,
};

/// One column of the primary key that a cursor's row has now; NULL if that row was deleted.
pub async fn serve(execution: &mut Execution<'_>, wanted: CursorColumn) -> Result<Value> {
    let (catalog, cancel) = (execution.connection.catalog(), execution.connection.cancel.clone());
    let position = usize::from(wanted.column.0);
    let table = catalog.table(wanted.table).filter(|table| position < table.columns.len());
    let table = table.ok_or_else(|| crate::txn::stale_snapshot().with_stale_catalog())?;
    let cursor = execution.connection.cursor_rows.find(&wanted.cursor, execution.state.depth > 0)?;
    let open = &execution.connection.open_transaction().pending.cursors;
    let Some(usage) = cursor.usage.get().filter(|usage| open.contains(usage)) else {
        let message = format!("cursor \"{}\" is held from a previous transaction", wanted.cursor);
        return Err(Error::new(SqlState::INVALID_CURSOR_STATE, message).with_hint("Name the row by its primary key."));
    };
    let (read_at, selected) = match cursor.row_of(&wanted.cursor, table)? {
        CurrentRow::Values(mut values) => {
            (layout(&catalog, table)?.row_key(&values, 0)?, Some(values.swap_remove(position)))
        }
        CurrentRow::Key(key) => (key, None),
    };
    let Some(key) = open.present_key(usage, read_at.clone())? else { return Ok(Value::Null) };
    if let Some(value) = selected.filter(|_| key == read_at) {
        return Ok(value);
    }
    if catalog.tablet_of_key(&key).is_none() {
        // The table was emptied.
        return Ok(Value::Null);
    }
    let Some(stored) = cancel.race(execution.transaction().get(key)).await? else { return Ok(Value::Null) };
    let column = &table.columns[position];
    let mut values = vec![Column::new(column.data_type)];
    row::decode_columns(&stored, &[position], &[(column.data_type, column.missing_value()?)], &mut values)?;
    Ok(values[0].value(0))
}
