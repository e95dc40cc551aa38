//! Queries with a locking clause. One that meets a changed row runs again like a change, so its client must not have seen any of its
//! rows: all are read before the first is sent.

use super::{Session, prepared::Prepared, protocol::Started, run::Run};
use crate::{
    base::value::Value,
    catalog::Privileges,
    coordinator::execution::{kept::Kept, subplans::statement_context},
    error::{Error, Result},
    sql::{
        access::Need,
        plan::{Body, Statement},
    },
};

/// Whether it is a query that locks rows, for which it needs the UPDATE privilege.
pub(super) fn locks_rows(statement: &Statement) -> bool {
    let is_update = |need: &Need| match need {
        Need::Table(_, privileges) | Need::ThroughView(_, _, privileges) => privileges.contains(Privileges::UPDATE),
        _ => false,
    };
    matches!(statement.body, Body::Query(_)) && statement.needs.iter().any(is_update)
}

/// Runs a query to its end, and keeps its rows for `fetch`.
pub(super) async fn attempt(
    session: &mut Session,
    prepared: &Prepared,
    statement: &Statement,
    values: Vec<Value>,
) -> Result<Started> {
    let Body::Query(node) = &statement.body else { return Err(Error::internal("a statement is run as a query")) };
    let context = statement_context(&mut session.execution(), statement, values).await?;
    let mut query = session.connection.preemptible().run(|| session.execution().query(node, context)).await?;
    let (mut batches, mut rows) = (Kept::counted(session.connection.core.shard.scratch().budget()), 0);
    while let Some(batch) = session.execution().next_batch(&mut query).await? {
        rows += batch.rows;
        batches.push(batch)?;
    }
    drop(query);
    session.finish_command().await?;
    if let Some(open) = &mut session.connection.transaction {
        open.kv.release_unused_locks().await;
    }
    session.run = Run::Rows { batches, tag: format!("SELECT {rows}") };
    Ok(Started::Rows(prepared.fields_of(statement)))
}
