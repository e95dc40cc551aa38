//! The points at which a session seals the snapshots that outlive its statement (`state/transaction/sealing.rs`).

use super::{Session, run::Run};
use crate::{
    base::boxed::{Boxed, boxed},
    coordinator::{execution::nested::visibility::seal_query, state::transaction::sealing},
    error::Result,
};
use std::sync::Arc;

/// Whether the transaction ends with the running statement.
#[inline]
fn is_last(session: &Session) -> bool {
    (session.last_in_batch || session.ends_script) && !session.connection.is_in_block()
}

/// Whether the transaction's snapshot must be sealed before the running statement returns.
#[inline]
pub(super) fn is_due(session: &Session) -> bool {
    sealing::is_due(&session.connection) && !is_last(session)
}

/// Precedes the answer to a statement.
pub(super) async fn after_statement(session: &mut Session) -> Result<()> {
    if !is_due(session) {
        return Ok(());
    }
    let cancel = session.connection.cancel.clone();
    cancel.race(boxed(sealing::seal(&mut session.connection))).await
}

/// Precedes the answer that leaves a portal open.
pub(super) fn keep_portal<'a>(session: &'a mut Session, name: &'a str) -> Boxed<'a, Result<()>> {
    boxed(async move {
        if is_last(session) || session.connection.is_one_call {
            return Ok(());
        }
        after_statement(session).await?;
        let Some(portal) = session.portals.get_mut(name) else { return Ok(()) };
        let Some(Run::Query(query)) = &mut portal.suspended else { return Ok(()) };
        let statement = Arc::clone(&portal.prepared.plan().last_shared());
        seal_query(&session.connection, query, &statement).await
    })
}

/// Precedes the error of a statement. A rollback to a savepoint keeps its snapshot.
pub(super) async fn after_failure(session: &mut Session) {
    let goes_on = session.connection.transaction.as_ref().is_some_and(|open| open.savepoints() > 0);
    if goes_on && sealing::is_due(&session.connection) {
        // After another failure the rollback seals it.
        let _ = boxed(sealing::seal(&mut session.connection)).await;
    }
}
