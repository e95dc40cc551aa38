//! Runs a DDL statement beside the open schema changes of other transactions.
//!
//! Only the result of a statement shows all objects that it concerns. So it runs on a pinned version of the catalog, and locks them
//! afterwards. If another transaction has changed one of them by then, the statement is undone and runs again under those locks.
//! A statement within another DDL statement is a part of that one.

use crate::{
    base::{boxed::boxed, value::Value},
    coordinator::{
        execution::{
            Execution,
            plan::{CachedPlan, pinned},
        },
        state::{connection::Connection, transaction::checkpoint::Checkpoint},
    },
    error::Result,
    kv::{CatalogLocks, concurrent_change},
};

/// Each attempt keeps its locks, so a further one fails only on further objects.
const ATTEMPTS_MAX: usize = 100;

/// Whether a statement pins the transaction's catalog, or is a part of other work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Nesting {
    Outermost,
    Inner,
}

impl Nesting {
    /// See [`CatalogLocks::set_pinned`].
    pub fn set_pinned(self, connection: &mut Connection, is_pinned: bool) {
        if self == Nesting::Outermost {
            CatalogLocks(&mut connection.open_transaction().kv).set_pinned(is_pinned);
        }
    }
}

/// Carries out a DDL statement with the values of its parameters; gives the command tag.
pub async fn run_define_with(execution: &mut Execution<'_>, plan: &CachedPlan, values: &[Value]) -> Result<String> {
    let tag = match execution.connection.catalog_change().is_some_and(|change| change.pinned().is_some()) {
        true => boxed(super::attempt(execution, plan, values, Nesting::Inner)).await?,
        false => run_outermost(execution, plan, values).await?,
    };
    if execution.state.depth > 0 {
        boxed(execution.connection.renew_unused_snapshot()).await?;
        // Any other snapshot follows the table locks only after the client's statement.
        boxed(execution.connection.check_own_indexes()).await?;
    }
    Ok(tag)
}

async fn run_outermost(execution: &mut Execution<'_>, plan: &CachedPlan, values: &[Value]) -> Result<String> {
    let transaction = execution.connection.open_transaction().kv.id();
    let (start, notices) = (Checkpoint::of(execution.connection), execution.connection.notices.mark());
    for _ in 0..ATTEMPTS_MAX {
        let outcome = boxed(super::attempt(execution, plan, values, Nesting::Outermost)).await;
        let connection = &mut *execution.connection;
        let (cancel, timeout) = (connection.cancel.clone(), connection.settings.limits().lock);
        // With CONCURRENTLY it has committed.
        let Some(open) = connection.transaction.as_mut().filter(|open| open.kv.id() == transaction) else {
            return outcome;
        };
        let is_final = match &outcome {
            Ok(_) => cancel.race(CatalogLocks(&mut open.kv).lock_changed(timeout)).await?,
            Err(error) => !error.is_stale_catalog() || pinned::outdated(connection).is_none(),
        };
        if is_final {
            return outcome;
        }
        connection.notices.truncate(notices);
        start.restore(connection).await?;
        start.undo_definitions(connection).await?;
    }
    Err(concurrent_change())
}
