//! The points at which a snapshot follows a lock (`state/locks/granted.rs`): only between the client's statements, and never under an
//! open cursor.

use super::{Session, prepared::Prepared};
use crate::{
    base::boxed::boxed,
    error::{Error, Result},
    sql::{
        statement::{Body, MultiUse},
        utility::Utility,
    },
};

/// Precedes a client's statement. The one before it has not come to its end if a row limit has suspended it.
pub(super) async fn before_statement(session: &mut Session, prepared: &Prepared) -> Result<()> {
    if !session.connection.granted.is_pending() && !session.connection.advisory.is_in_use() {
        return Ok(());
    }
    let gives_locks_back = matches!(
        prepared.plan().last().body,
        Body::Utility(Utility::Commit { .. } | Utility::Rollback { .. } | Utility::RollbackTo(_))
    );
    session.connection.check_lease(gives_locks_back)?;
    if gives_locks_back || !session.connection.granted.is_pending() {
        return Ok(());
    }
    boxed(follow(session, false, false)).await
}

/// Follows a client's statement. With `is_unseen` the client has received nothing of it, and an error makes it run again.
pub(super) async fn after_statement(session: &mut Session, is_unseen: bool) -> Result<()> {
    if !session.connection.granted.is_pending() {
        return Ok(());
    }
    let may_run_again = is_unseen && can_be_undone(session);
    let is_last = session.last_in_batch && !session.connection.is_in_block();
    // Boxed: every statement would have to have room for it.
    boxed(follow(session, may_run_again, is_last)).await
}

/// The error for a change that has failed. It is stale if another attempt may succeed.
pub(super) async fn explain(session: &mut Session, error: Error) -> Error {
    if !can_be_undone(session) || session.portals.has_open_cursor() {
        return error;
    }
    session.connection.stale_if_outdated(error).await
}

fn can_be_undone(session: &Session) -> bool {
    let has_committed = session.state.has_ended_transaction.as_ref().is_some_and(|has_ended| has_ended.get());
    !has_committed && session.state.admission.multi_use() == MultiUse::None
}

async fn follow(session: &mut Session, may_run_again: bool, is_last: bool) -> Result<()> {
    // The writes of such a statement are stored already.
    if session.state.admission.multi_use() == MultiUse::Only {
        session.connection.transaction.iter_mut().for_each(|open| open.kv.forget_statement_locks());
    }
    if session.portals.has_open_cursor() {
        return session.connection.keep_snapshot().await;
    }
    session.shortcuts.discard_queries();
    session.connection.follow_locks(may_run_again, is_last).await
}
