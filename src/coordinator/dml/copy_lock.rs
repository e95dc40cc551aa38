//! COPY FROM cannot run again, since the client sends its rows only once. So under READ COMMITTED it avoids the conflicts that other
//! statements are retried for: it waits for schema changes before it takes any row, and its inserts are checked against no snapshot.

use crate::{
    base::{features::Feature, value::Value},
    catalog::Table,
    coordinator::{
        execution::{
            Execution,
            catch_up::current_plan,
            plan::{CachedPlan, PLAN_TRIES_MAX, catalog_keeps_changing},
        },
        state::connection::Connection,
    },
    error::Result,
    kv::Level,
    sql::{
        plan::{Body, Statement},
        utility::{Copy, CopySource, Utility},
    },
};
use std::sync::Arc;

/// Whether the inserts of a COPY may take keys that were deleted after its snapshot.
pub fn ignores_snapshot(connection: &Connection) -> bool {
    connection.settings.level() == Level::ReadCommitted
        && connection.core.shard.router().is_enabled(Feature::IntegrityChecks)
}

/// The table of a COPY FROM that has to hold it from the start.
pub fn table_to_hold<'s>(statement: &'s Statement, connection: &Connection) -> Option<&'s Table> {
    let Body::Utility(Utility::Copy(Copy { source: CopySource::Table { table, .. }, from: true, .. })) =
        &statement.body
    else {
        return None;
    };
    (connection.settings.level() == Level::ReadCommitted && !table.is_multi()).then_some(&**table)
}

/// Waits for schema changes of that table and keeps later ones out. Returns a plan for the table as it is then.
pub async fn hold_table(execution: &mut Execution<'_>, plan: &CachedPlan, values: &[Value]) -> Result<Arc<Statement>> {
    for _ in 0..PLAN_TRIES_MAX {
        let statement = current_plan(execution, plan, values).await?;
        let Some(table) = table_to_hold(&statement, execution.connection) else { return Ok(statement) };
        let (cancel, timeout) = (execution.connection.cancel.clone(), execution.connection.lock_timeout());
        match cancel.race(execution.transaction().use_table(table, timeout)).await {
            Err(error) if error.is_stale_catalog() => execution.connection.refresh_catalog().await?,
            used => return used.map(|()| statement),
        }
        execution.connection.open_transaction().kv.drop_snapshot();
    }
    Err(catalog_keeps_changing())
}
