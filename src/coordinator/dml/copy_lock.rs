//! COPY FROM cannot run again, since the client sends its rows only once. So under READ COMMITTED it avoids the conflicts that other
//! statements are retried for: it waits for schema changes before it takes any row, and its inserts are checked against no snapshot.
//! A cursor that locks rows as they are fetched cannot run again either, and waits in the same way.

use crate::{
    base::{lock_mode::LockMode, value::Value},
    catalog::Table,
    coordinator::{
        execution::{
            Execution,
            admission::{Admitted, Entry, admit},
            plan::{CachedPlan, PLAN_TRIES_MAX, catalog_keeps_changing},
        },
        state::connection::Connection,
    },
    error::Result,
    kv::Level,
    sql::{
        statement::{Body, Statement},
        utility::{Copy, CopySource, Utility},
    },
};
use std::sync::Arc;

/// Whether the inserts of a COPY may take keys that were deleted after its snapshot.
pub fn ignores_snapshot(connection: &Connection) -> bool {
    connection.settings.level() == Level::ReadCommitted
}

/// Whether it is a COPY TO of a query that locks rows. It takes all locks before it sends a row, so that it can run again.
pub fn is_locking_copy(copy: &Copy) -> bool {
    let CopySource::Query(statement) = &copy.source else { return false };
    matches!(statement.body, Body::Query(_)) && !statement.locked_tables.is_empty()
}

/// The tables that a statement has to hold from the start: that of a COPY FROM with those that it references, or those whose rows a
/// cursor locks as they are fetched.
fn tables_to_hold(statement: &Statement, connection: &Connection) -> Vec<Arc<Table>> {
    let catalog = connection.catalog();
    match &statement.body {
        Body::Utility(Utility::Copy(Copy { source: CopySource::Table { table, .. }, from: true, .. })) => {
            let parents = table.foreign_keys.iter().filter_map(|key| catalog.table(key.parent));
            std::iter::once(table).chain(parents).filter(|table| !table.is_multi()).cloned().collect()
        }
        Body::Query(_) => statement.locked_tables.iter().filter_map(|table| catalog.table(*table).cloned()).collect(),
        _ => Vec::new(),
    }
}

/// Whether it is a COPY FROM that needs [`hold_tables`].
pub fn holds_tables(statement: &Statement, connection: &Connection) -> bool {
    matches!(&statement.body, Body::Utility(Utility::Copy(Copy { from: true, .. })))
        && connection.settings.level() == Level::ReadCommitted
}

/// Waits for schema changes of those tables and keeps later ones out. Returns a plan for the tables as they are then.
pub async fn hold_tables(
    execution: &mut Execution<'_>,
    plan: &CachedPlan,
    values: &[Value],
    entry: Entry,
) -> Result<Admitted> {
    'plan: for _ in 0..PLAN_TRIES_MAX {
        let statement = admit(execution, plan, values, entry).await?;
        let (cancel, timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
        let mut is_current = true;
        for table in tables_to_hold(&statement, execution.connection) {
            match cancel.race(execution.transaction().use_table(&table, LockMode::RowExclusive, timeout)).await {
                Err(error) if error.is_stale_catalog() => {
                    execution.connection.refresh_catalog().await?;
                    execution.connection.open_transaction().kv.drop_snapshot();
                    continue 'plan;
                }
                used => is_current &= used?,
            }
        }
        if is_current {
            return Ok(statement);
        }
        execution.connection.open_transaction().kv.drop_snapshot();
    }
    Err(catalog_keeps_changing())
}
