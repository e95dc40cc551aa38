//! Hands the rows of a WITH query to its uses. They are records in a row store.

use crate::{
    base::{boxed::boxed, value::Value},
    coordinator::execution::{Execution, host::Served, nested::with_stack},
    error::{Error, Result},
    fragment::scratch::RowStore,
    sql::expr::Context,
};
use std::{rc::Weak, sync::Arc};

/// The data-modifying WITH queries of a running statement.
pub trait WithQueries {
    /// See [`HostCall::WithRows`](crate::sql::expr::host::HostCall::WithRows).
    fn rows<'a>(&'a self, execution: &'a mut Execution<'_>, number: usize, read: usize) -> Served<'a, Value>;
}

/// Serves the host call for the next rows of such a query.
pub async fn serve(execution: &mut Execution<'_>, number: usize, read: usize) -> Result<Value> {
    let queries = execution.state.with_queries.as_ref().and_then(Weak::upgrade);
    let queries = queries.ok_or_else(|| Error::internal("a WITH query is read outside of its statement"))?;
    let (before, counted) = (execution.connection.mark().next_statement(), execution.state.with_statements);
    let rows = with_stack(queries.rows(execution, number, read)).await?;
    execution.state.with_statements =
        counted.wrapping_add(execution.connection.mark().next_statement().wrapping_sub(before));
    Ok(rows)
}

/// The value of subplan `number`, a materialized WITH query. If its rows have spilled, that is empty and the context names their file.
pub async fn materialize(rows: RowStore, number: usize, context: &mut Arc<Context>) -> Result<Value> {
    if let Some(records) = rows.values_in_memory() {
        return Ok(Value::array(records));
    }
    let spilled = boxed(rows.into_shared()).await?;
    Arc::make_mut(context).spilled_rows.extend(spilled.map(|rows| (number, rows)));
    Ok(Value::array(Vec::new()))
}
