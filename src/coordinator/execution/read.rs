//! Starts a read, of a client or of a nested statement, on the shortest path that can serve it.

use super::{Execution, gather::Query, keyed, page, plan::CachedPlan, point::point_read};
use crate::{
    base::batch::Batch,
    error::{Error, Result},
    sql::{
        expr::Context,
        plan::{Body, Statement},
    },
};
use std::sync::Arc;

/// The rows of a read that has started.
pub enum ReadRows {
    /// All of them, in one batch at most.
    Complete(Option<Batch>),
    /// A plan that makes them while they are fetched.
    Streamed(Box<Query>),
}

/// Whether [`start_read`] takes a statement.
pub fn is_read(statement: &Statement) -> bool {
    matches!(statement.body, Body::PointRead(_) | Body::Query(_))
}

/// Starts a read. With `cached`, which the statement came from, a query by keys or for one page runs without operators.
pub async fn start_read(
    execution: &mut Execution<'_>,
    statement: &Statement,
    context: Arc<Context>,
    cached: Option<&CachedPlan>,
) -> Result<ReadRows> {
    let node = match &statement.body {
        Body::PointRead(read) => return Ok(ReadRows::Complete(Some(point_read(execution, read, &context).await?))),
        Body::Query(node) => node,
        _ => return Err(Error::internal("not a read")),
    };
    // The followers of a leader-follower table each have their own snapshot, which the general path keeps track of.
    if cached.is_some_and(CachedPlan::is_keyed)
        && (!execution.state.reads_followers || execution.state.closed.is_some())
    {
        return keyed::run(execution, node, &context).await.map(ReadRows::Complete);
    }
    if let Some(plan) = cached.and_then(|cached| cached.page(statement))
        && let Some(rows) = Box::pin(page::read(execution, &plan, &context)).await?
    {
        return Ok(ReadRows::Complete(Some(rows)));
    }
    let fibers = execution.connection.preemptible();
    fibers.run(|| execution.query(node, context).map(Box::new)).await.map(ReadRows::Streamed)
}
