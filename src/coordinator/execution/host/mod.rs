//! Serving the host calls of expressions, and the way from a running statement to the layers above it.

pub mod backend;
pub mod current_of;
pub mod given_statistics;
mod lock_batch;
pub mod locking;
pub mod messages;
pub mod outcomes;
pub mod slots;

use super::{
    Execution,
    admission::Admitted,
    nested::{Cursor, TriggerCall},
    plan::CachedPlan,
    query::kept::Kept,
};
use crate::{
    base::value::Value,
    error::Result,
    sql::expr::{
        Context,
        host::{self, HostCall},
    },
};
use std::{
    collections::BTreeMap,
    future::{Future, poll_fn},
    ops::ControlFlow,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
};

/// The future of a [`Runtime`] method. Statements nest, so their futures are recursive.
pub type Served<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + 'a>>;

/// What runs functions, triggers and nested statements for one session.
pub trait Runtime {
    /// Answers the request of a kernel.
    fn serve<'a>(&'a self, execution: &'a mut Execution<'_>, call: HostCall) -> Served<'a, Value>;

    /// Runs INSERT, UPDATE, DELETE or MERGE.
    fn change<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        statement: &'a Admitted,
        context: &'a Arc<Context>,
    ) -> Served<'a, (u64, Kept)>;

    /// Runs a DDL or utility statement.
    fn command<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        plan: &'a CachedPlan,
        values: Vec<Value>,
    ) -> Served<'a, Kept>;

    /// See [`call_trigger`](super::nested::call_trigger).
    fn trigger<'a>(&'a self, execution: &'a mut Execution<'_>, call: TriggerCall<'a>)
    -> Served<'a, Option<Vec<Value>>>;

    /// Whether functions have left cursors open.
    fn has_cursors(&self) -> bool;

    /// The cursors that functions have left open, by name.
    fn take_cursors(&self) -> BTreeMap<String, Cursor>;

    /// A mark for [`Runtime::close_cursors_since`].
    fn cursor_mark(&self) -> u64;

    /// Closes the cursors that a statement has opened before it was undone.
    fn close_cursors_since(&self, mark: u64);

    /// Whether a statement has fetched from a cursor that was open before it. That cannot be undone.
    fn has_fetched_since(&self, mark: u64) -> bool;
}

/// The runtime of the statement's session. Background jobs have none.
pub fn runtime(execution: &Execution<'_>) -> Result<Rc<dyn Runtime>> {
    execution.state.runtime.clone().ok_or_else(host::unavailable)
}

/// Polls `work` and serves its host calls in between. It is not polled while one is served.
pub(super) async fn drive<T, F: Future<Output = Result<T>>>(
    execution: &mut Execution<'_>,
    mut work: Pin<&mut F>,
) -> Result<T> {
    execution.state.check_policies(execution.connection)?;
    loop {
        let step = poll_fn(|context| match host::collect(|| work.as_mut().poll(context)) {
            (Poll::Ready(result), _) => Poll::Ready(ControlFlow::Break(result)),
            (Poll::Pending, requests) if requests.is_empty() => Poll::Pending,
            (Poll::Pending, requests) => Poll::Ready(ControlFlow::Continue(requests)),
        });
        let requests = match execution.connection.cancel.race(async { Ok(step.await) }).await? {
            ControlFlow::Break(result) => return result,
            ControlFlow::Continue(requests) => requests,
        };
        let runtime = runtime(execution)?;
        for (call, reply) in requests {
            // An error ends the work here. Inside it, a retry with fewer rows could repeat the effects of earlier calls.
            reply.send(Ok(runtime.serve(execution, call).await?));
            execution.state.check_policies(execution.connection)?;
        }
        execution.connection.core.shard.env().yield_if_needed().await;
    }
}
