//! Serves the host call of `WHERE CURRENT OF`.

use super::Execution;
use crate::{
    base::{batch::Column, row, value::Value},
    coordinator::state::cursor_rows::CurrentRow,
    error::{Error, Result},
    sql::expr::functions::current_of::CursorColumn,
};

/// One column of the primary key of a cursor's row; NULL if the transaction has deleted that row.
pub async fn serve(execution: &mut Execution<'_>, wanted: CursorColumn) -> Result<Value> {
    let key = match execution.connection.cursor_rows.find(&wanted, execution.state.depth > 0)? {
        CurrentRow::Value(value) => return Ok(value),
        CurrentRow::Key(key) => key,
    };
    let (catalog, cancel) = (execution.connection.catalog(), execution.connection.cancel.clone());
    let position = usize::from(wanted.column.0);
    let column = catalog.table(wanted.table).and_then(|table| table.columns.get(position));
    let column = column.ok_or_else(|| Error::internal("CURRENT OF names a column that does not exist"))?;
    if catalog.tablet_of_key(&key).is_none() {
        // The table was emptied.
        return Ok(Value::Null);
    }
    let Some(stored) = cancel.race(execution.transaction().get(key)).await? else { return Ok(Value::Null) };
    let mut values = vec![Column::new(column.data_type)];
    row::decode_columns(&stored, &[position], &[(column.data_type, column.missing_value()?)], &mut values)?;
    Ok(values[0].value(0))
}
